//! What the rules of users name: rows of the table of commands, and sets of them.

use std::sync::LazyLock;

use kv_protocol::table::{self, MAX_ROWS};

pub(super) const SYNTAX: &str = "Syntax error";
pub(super) const UNKNOWN: &str = "Unknown command or category name in ACL";

/// Categories of Redis 8 and its modules that have no command here.
const EMPTY_CATEGORIES: [&str; 9] =
    ["array", "bloom", "cms", "cuckoo", "json", "search", "tdigest", "timeseries", "topk"];

/// What the name in a rule stands for.
pub(super) enum Named {
    /// A command with its subcommands, one subcommand, or a category.
    Rows(Vec<usize>),
    /// A command of which only requests with this first argument are meant.
    First(usize, String),
}

/// Finds what a rule names: `@read`, `get`, `config|get` or `select|0`, in lower case.
///
/// # Errors
/// Redis' text for a name that stands for nothing.
pub(super) fn find(name: &str) -> Result<Named, &'static str> {
    let mut rows = table::signatures().iter().filter(|row| !row.has(table::flags::INTERNAL));
    if let Some(category) = name.strip_prefix('@') {
        if table::flags::category(category).is_none() && !EMPTY_CATEGORIES.contains(&category) {
            return Err(UNKNOWN);
        }
        return Ok(Named::Rows(rows.filter(|row| row.is_in(category)).map(|row| row.id).collect()));
    }
    let mut parts = name.splitn(2, '|');
    let name = parts.next();
    let part = parts.next();
    let command = rows.find(|row| Some(row.name) == name).ok_or(UNKNOWN)?;
    let subcommand = |word: &str| command.subcommand(word.as_bytes());
    match part {
        None => Ok(Named::Rows(command.subcommands().iter().chain([command]).map(|row| row.id).collect())),
        Some(part) if command.subcommands().is_empty() => Ok(Named::First(command.id, part.to_owned())),
        Some(part) if part.split_once('|').is_some_and(|(word, _)| subcommand(word).is_some()) => {
            Err("Allowing first-arg of a subcommand is not supported")
        }
        Some(part) => Ok(Named::Rows(vec![subcommand(part).ok_or(UNKNOWN)?.id])),
    }
}

/// Refuses the first arguments that Redis refuses in a new rule: an empty one, and one with a `|`.
/// Stored users may have them.
///
/// # Errors
/// Redis' text.
pub(super) fn check_new(name: &str, is_allowed: bool) -> Result<(), &'static str> {
    let Some((command, argument)) = name.rsplit_once('|').filter(|_| is_allowed) else { return Ok(()) };
    match find(command)? {
        Named::First(..) => Err(UNKNOWN),
        Named::Rows(_) if argument.is_empty() && !command.contains('|') => Err(SYNTAX),
        Named::Rows(_) => Ok(()),
    }
}

/// Whether a row is a Redis command that reads keys itself. A script needs rights for its commands.
pub(super) fn reads(row: usize) -> bool {
    use table::flags::{INTERNAL, LUA, READONLY};
    let row = &table::signatures()[row];
    row.has(READONLY) && !row.has(LUA | INTERNAL) && row.is_in("read")
}

/// A set of rows.
#[derive(Clone, Debug, Default)]
pub(super) struct Rights([u64; MAX_ROWS / 64]);

impl Rights {
    pub(super) fn has(&self, row: usize) -> bool {
        self.0[row / 64] & 1 << (row % 64) != 0
    }

    /// Whether one of the rows [`reads`].
    pub(super) fn reads(&self) -> bool {
        static READING: LazyLock<Rights> = LazyLock::new(|| {
            let mut rows = Rights::default();
            (0..table::signatures().len()).for_each(|row| rows.set(row, reads(row)));
            rows
        });
        self.0.iter().zip(&READING.0).any(|(own, reading)| own & reading != 0)
    }

    pub(super) fn set(&mut self, row: usize, is_in: bool) {
        let bit = 1 << (row % 64);
        if is_in { self.0[row / 64] |= bit } else { self.0[row / 64] &= !bit }
    }

    pub(super) fn set_all(&mut self, is_in: bool) {
        self.0.fill(if is_in { u64::MAX } else { 0 });
    }
}
