//! The catalog: the rows of all families, and their lookup by name.

use std::sync::LazyLock;

use kv_protocol::command::received::Received;
use kv_protocol::table::{self, Signature};

use super::spec::{ALWAYS, INTERNAL, LOCAL, MISSING, Run, Spec, UNLISTED, plain};
use super::{AsWords, ErrorReply, Reply, Result, Words, wrong_arguments};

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
    super::load::rows,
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
    super::follow::rows,
    super::missing::rows,
];

/// Most bytes of a client's word in an error.
const SHOWN_BYTES: usize = 128;

static ROWS: LazyLock<Vec<Spec>> = LazyLock::new(|| link(FAMILIES.iter().flat_map(|rows| rows()).collect()));

/// [`ROWS`], checked against the generated table through which a lookup goes. The test that writes
/// the table cannot use these.
static CHECKED_ROWS: LazyLock<&[Spec]> = LazyLock::new(|| {
    let is_current = ROWS.iter().map(|row| &row.signature).eq(table::signatures());
    assert!(is_current, "a row has changed; run: MOON_WRITE_DOCS=1 cargo test -p kv-store --lib manual");
    &ROWS
});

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
        let command = &mut rows[id];
        let prefix = format!("{}|", command.name);
        let mut own: Vec<_> = subcommands.extract_if(.., |row| row.name.starts_with(&prefix)).collect();
        if !own.is_empty() && !own.iter().any(|row| row.word() == "help") {
            let help = plain((prefix + "help").leak(), help).flags(ALWAYS).doc("Lists the subcommands.");
            let Signature { categories, since, .. } = command.signature;
            let signature = Signature { categories, since, ..help.signature };
            own.push(Spec { group: command.group, signature, ..help });
        }
        if matches!(command.run, Run::Nothing) {
            command.signature.categories = 0;
        }
        let needs_store = |row: &Spec| matches!(row.run, Run::Read(_) | Run::Write(_) | Run::Watch);
        let is_local = !needs_store(command) && !own.iter().any(needs_store);
        let flags = command.flags & MISSING | if is_local { LOCAL } else { 0 };
        command.signature.flags |= flags;
        rows.extend(own.into_iter().map(|row| row.flags(flags)));
    }
    assert!(subcommands.is_empty(), "{} has no command", subcommands[0].name);
    table::number(rows.iter_mut().map(|row| &mut row.signature).collect());
    rows.into_iter().map(Spec::with_derived_categories).collect()
}

/// Returns all rows, also those of [missing](super::missing) commands. Each is at its `id`.
pub fn rows() -> &'static [Spec] {
    &ROWS
}

/// Returns the commands of Redis clients, without subcommands. Each is at its `id`.
pub fn commands() -> impl Iterator<Item = &'static Spec> {
    rows().iter().take_while(|row| row.id == row.command_id && !row.has(MISSING | INTERNAL))
}

/// Returns the command with this name, in any case.
pub fn command(name: &[u8]) -> Option<&'static Spec> {
    table::command(name).map(|found| &CHECKED_ROWS[found.id])
}

/// Returns the row of a request: that of its subcommand if it names one, otherwise that of its
/// command. [`Spec::check`] says whether it can be executed.
pub fn find(words: &impl AsWords) -> Option<&'static Spec> {
    table::find(words).map(|found| &CHECKED_ROWS[found.id])
}

#[inline]
pub(super) fn row_of(received: &Received) -> &'static Spec {
    &CHECKED_ROWS[received.row()]
}

impl Spec {
    /// Returns its command: itself, unless it is a subcommand.
    pub fn command(&self) -> &'static Spec {
        &rows()[self.command_id]
    }

    /// Returns its subcommands, also the missing ones.
    pub(crate) fn subcommands(&self) -> &'static [Spec] {
        &rows()[self.subcommands.clone()]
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

    /// Checks the subcommand and the number of words of a request for which this row was found.
    #[inline]
    pub fn check(&self, words: &impl AsWords) -> Result<()> {
        if self.lacks_subcommand(words) {
            return Err(self.unknown_subcommand(words, SHOWN_BYTES));
        }
        if self.fits(words.count()) { Ok(()) } else { Err(wrong_arguments(self.name)) }
    }

    #[cold]
    pub(crate) fn unknown_subcommand(&self, words: &impl AsWords, most_bytes: usize) -> ErrorReply {
        let word = String::from_utf8_lossy(&words.word(1)[..words.word(1).len().min(most_bytes)]);
        format!("ERR unknown subcommand '{word}'. Try {} HELP.", self.command().name.to_ascii_uppercase())
            .into()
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
