//! The catalog: the rows of all families, and their lookup by name.

use std::sync::LazyLock;

use super::spec::{ALWAYS, INTERNAL, LOCAL, MISSING, Run, Spec, UNLISTED, plain};
use super::{AsWords, Behind, Failure, Reply, Result, Words, wrong_arguments};

/// The rows of each file, in the order of the manual.
const FAMILIES: &[fn() -> Vec<Spec>] = &[
    super::strings::rows,
    super::lcs::rows,
    super::bits::rows,
    super::bitfield::rows,
    super::hashes::rows,
    super::lists::rows,
    super::sets::rows,
    super::sorted_sets::rows,
    super::streams::rows,
    super::hyperloglog::rows,
    super::geo::rows,
    super::keys::rows,
    super::expiry::rows,
    super::sort::rows,
    super::payloads::rows,
    super::pubsub::rows,
    super::blocking::rows,
    super::connection::rows,
    super::server::rows,
    super::introspection::rows,
    super::transactions::rows,
    super::once::rows,
    super::scripts::rows,
    super::functions::rows,
    super::shards::rows,
    super::missing::rows,
];

/// Most rows. It is also the number of slots of the index, which has only commands.
pub(crate) const MAX_ROWS: usize = 1024;

/// Most bytes of a client's word in an error.
const SHOWN_BYTES: usize = 128;

struct Catalog {
    /// First the commands of Redis clients. The subcommands of a command stand together.
    rows: &'static [Spec],
    /// The commands with a function, by open addressing.
    index: &'static [Option<Slot>; MAX_ROWS],
}

#[derive(Clone, Copy)]
struct Slot {
    name: Name,
    /// Has the bit of lower case in each byte that is a letter of the name.
    letters: Name,
    row: &'static Spec,
}

static CATALOG: LazyLock<Catalog> =
    LazyLock::new(|| Catalog::of(FAMILIES.iter().flat_map(|rows| rows()).collect()));

impl Catalog {
    fn of(declared: Vec<Spec>) -> Catalog {
        let rows = &*link(declared).leak();
        assert!(rows.len() < MAX_ROWS, "{} rows", rows.len());
        let mut index = vec![None; MAX_ROWS];
        for row in rows.iter().filter(|row| row.id == row.command_id && !row.has(MISSING)) {
            let name = Name::of(row.name.as_bytes());
            let case = |byte: u8| if byte.is_ascii_lowercase() { 0x20 } else { 0 };
            let letters = Name::of(&row.name.bytes().map(case).collect::<Vec<_>>());
            let free = (name.slot()..).map(|slot| slot % MAX_ROWS).find(|slot| index[*slot].is_none());
            index[free.expect("there are more slots than rows")] = Some(Slot { name, letters, row });
        }
        Catalog { rows, index: index.leak().first_chunk().expect("it has so many slots") }
    }

    fn command(&self, name: &[u8]) -> Option<&'static Spec> {
        let wanted = Name::of(name);
        let mut slot = wanted.slot();
        loop {
            let Slot { name: known, letters, row } = self.index[slot % MAX_ROWS].as_ref()?;
            let lower = Name(wanted.0, wanted.1 | letters.1, wanted.2 | letters.2);
            if lower == *known && (name.len() <= 16 || name.eq_ignore_ascii_case(row.name.as_bytes())) {
                return Some(row);
            }
            slot += 1;
        }
    }
}

/// Numbers the rows, and connects commands with their subcommands.
fn link(declared: Vec<Spec>) -> Vec<Spec> {
    let mut unique: Vec<Spec> = Vec::new();
    for row in declared {
        match unique.iter_mut().find(|other| other.name == row.name) {
            None => unique.push(row),
            Some(other) if other.has(MISSING) => *other = row,
            Some(_) => assert!(row.has(MISSING), "{} has two rows", row.name),
        }
    }
    let (mut subcommands, mut rows): (Vec<_>, Vec<_>) =
        unique.into_iter().partition(|row| row.name.contains('|'));
    rows.sort_by_key(|row| row.has(MISSING | INTERNAL));
    for id in 0..rows.len() {
        let (first, command) = (rows.len(), &mut rows[id]);
        let prefix = format!("{}|", command.name);
        let mut own: Vec<_> = subcommands.extract_if(.., |row| row.name.starts_with(&prefix)).collect();
        if !own.is_empty() && !own.iter().any(|row| row.word() == "help") {
            let help = plain((prefix + "help").leak(), help).flags(ALWAYS).doc("Lists the subcommands.");
            let Spec { group, categories, since, .. } = *command;
            own.push(Spec { group, categories, since, ..help });
        }
        if matches!(command.run, Run::Nothing) {
            command.categories = 0;
        }
        let needs_store = |row: &Spec| matches!(row.run, Run::Read(_) | Run::Write(_) | Run::Watch);
        let is_local = !needs_store(command) && !own.iter().any(needs_store);
        let flags = command.flags & MISSING | if is_local { LOCAL } else { 0 };
        command.flags |= flags;
        (command.command_id, command.subcommands) = (id, first..first + own.len());
        rows.extend(own.into_iter().map(|row| Spec { command_id: id, ..row.flags(flags) }));
    }
    assert!(subcommands.is_empty(), "{} has no command", subcommands[0].name);
    rows.into_iter().enumerate().map(|(id, row)| Spec { id, ..row.with_derived_categories() }).collect()
}

/// The length of a name, and its first and last bytes: all of them if it has at most 16.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Name(usize, u64, u64);

impl Name {
    fn of(name: &[u8]) -> Name {
        let length = name.len();
        if let (Some(head), Some(tail)) = (name.first_chunk(), name.last_chunk()) {
            return Name(length, u64::from_le_bytes(*head), u64::from_le_bytes(*tail));
        }
        let (head, tail) = match (name.first_chunk(), name.last_chunk(), name) {
            (Some(head), Some(tail), _) => (u32::from_le_bytes(*head), u32::from_le_bytes(*tail)),
            (.., []) => (0, 0),
            _ => (u32::from(name[0]) | u32::from(name[length / 2]) << 8, u32::from(name[length - 1])),
        };
        Name(length, u64::from(head) << 32 | u64::from(tail), 0)
    }

    /// Returns the first slot to look at. It is the same in any case of the letters.
    fn slot(self) -> usize {
        let folded = (self.1 ^ self.2.rotate_left(24)) | 0x2020_2020_2020_2020;
        (folded.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (64 - MAX_ROWS.ilog2())) as usize
    }
}

/// Returns all rows, also those of [missing](super::missing) commands. Each is at its `id`.
pub(crate) fn rows() -> &'static [Spec] {
    CATALOG.rows
}

/// Returns the commands of Redis clients, without subcommands. Each is at its `id`.
pub(crate) fn commands() -> impl Iterator<Item = &'static Spec> {
    rows().iter().take_while(|row| row.id == row.command_id && !row.has(MISSING | INTERNAL))
}

/// Returns the command with this name, in any case.
pub(crate) fn command(name: &[u8]) -> Option<&'static Spec> {
    CATALOG.command(name)
}

/// Returns the row of a request: that of its subcommand if it names one, otherwise that of its
/// command. [`Spec::check`] says whether it can be executed.
pub(crate) fn find(words: &impl AsWords) -> Option<&'static Spec> {
    let command = command(if words.count() > 0 { words.word(0) } else { b"" })?;
    if command.subcommands.is_empty() || words.count() < 2 {
        return Some(command);
    }
    Some(command.subcommand(words.word(1)).unwrap_or(command))
}

impl Spec {
    /// Returns its command: itself, unless it is a subcommand.
    pub(crate) fn command(&self) -> &'static Spec {
        &rows()[self.command_id]
    }

    /// Returns its subcommands, also the missing ones.
    pub(crate) fn subcommands(&self) -> &'static [Spec] {
        &rows()[self.subcommands.clone()]
    }

    pub(crate) fn subcommand(&self, word: &[u8]) -> Option<&'static Spec> {
        self.subcommands()
            .iter()
            .find(|row| row.name.as_bytes()[self.name.len() + 1..].eq_ignore_ascii_case(word))
    }

    /// Returns the last word of its name.
    fn word(&self) -> &'static str {
        self.name.rsplit('|').next().unwrap_or_default()
    }

    /// Whether `COMMAND` and the manual show it.
    pub(super) fn is_listed(&self) -> bool {
        !self.has(UNLISTED | INTERNAL | MISSING)
    }

    /// Returns the line of the manual, such as `CONFIG GET pattern...`.
    pub(super) fn usage(&self) -> String {
        format!("{} {}", self.name.to_ascii_uppercase().replace('|', " "), self.syntax).trim_end().to_owned()
    }

    /// Whether a request for which this row was [found](find) names no subcommand that is here.
    pub(crate) fn lacks_subcommand(&self, words: &impl AsWords) -> bool {
        self.has(MISSING) || (!self.subcommands.is_empty() && words.count() > 1)
    }

    /// Checks the subcommand and the number of words of a request for which this row was found.
    pub(crate) fn check(&self, words: &impl AsWords) -> Result<()> {
        if self.lacks_subcommand(words) {
            return Err(self.unknown_subcommand(words, SHOWN_BYTES));
        }
        if self.fits(words.count()) { Ok(()) } else { Err(wrong_arguments(self.name)) }
    }

    pub(super) fn unknown_subcommand(&self, words: &impl AsWords, most_bytes: usize) -> Failure {
        let word = String::from_utf8_lossy(&words.word(1)[..words.word(1).len().min(most_bytes)]);
        format!("ERR unknown subcommand '{word}'. Try {} HELP.", self.command().name.to_ascii_uppercase())
            .into()
    }

    /// Returns the words of the command that a request executes, as `ONCE` does.
    pub(crate) fn inner<'a>(&self, words: &'a dyn AsWords) -> Option<Behind<'a>> {
        self.inner.filter(|place| *place < words.count()).map(|place| Behind(words, place))
    }
}

fn help(words: Words<'_>) -> Result {
    let command = command(words.get(0)).expect("it was found before");
    let name = command.name.to_ascii_uppercase();
    let mut lines = vec![format!("{name} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:")];
    for row in command.subcommands().iter().filter(|row| row.is_listed()) {
        lines.extend([row.usage().split_off(name.len() + 1), format!("    {}", row.summary)]);
    }
    Ok(Reply::Array(lines.into_iter().map(|line| Reply::Status(line.into())).collect()))
}

#[cfg(test)]
mod tests;
