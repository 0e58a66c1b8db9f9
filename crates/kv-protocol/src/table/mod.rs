//! The table of commands: their names, keys, flags and ACL categories, without their functions.
//! Clients, routers and the rules of users need no more.
//!
//! A command is declared once, as a row beside its function. A test writes `generated/` from these
//! rows, and a node does not execute a command while the two differ.

pub mod flags;
mod forwarded;
#[rustfmt::skip]
mod generated;
pub mod keys;
mod needs;
mod routes;
mod signature;
mod words;

use std::sync::LazyLock;

pub use crate::command::error::CROSS_SLOT;
use flags::MISSING;
pub use forwarded::receive_programs;
pub use needs::{Needs, needs, only_reads, runs_lua, runs_scripts};
pub use routes::Route;
pub use signature::Signature;
pub(crate) use words::Behind;
pub use words::{AsWords, parse_integer};

/// Returns all signatures, also those of missing commands. Each is at its `id`.
#[inline]
pub fn signatures() -> &'static [Signature] {
    TABLE.rows
}

/// Returns the command with this name, in any case.
pub fn command(name: &[u8]) -> Option<&'static Signature> {
    TABLE.command(name)
}

/// Returns the signature of a request: that of its subcommand if it names one, otherwise that of
/// its command.
pub fn find(words: &impl AsWords) -> Option<&'static Signature> {
    let command = command(if words.count() > 0 { words.word(0) } else { b"" })?;
    if command.subcommands.is_empty() || words.count() < 2 {
        return Some(command);
    }
    Some(command.subcommand(words.word(1)).unwrap_or(command))
}

/// Gives signatures their IDs. The subcommands of a command must stand together.
pub fn number(mut all: Vec<&mut Signature>) {
    for id in 0..all.len() {
        all[id].id = id;
        all[id].command_id = id;
        let Some((name, _)) = all[id].name.split_once('|') else { continue };
        let command_id = all.iter().position(|it| it.name == name).expect("a subcommand has its command");
        all[id].command_id = command_id;
        let earlier = all[command_id].subcommands.len();
        all[command_id].subcommands = id - earlier..id + 1;
    }
}

/// Most rows. It is also the number of slots of the index, which has only commands.
pub const MAX_ROWS: usize = 1024;

struct Table {
    /// First the commands of Redis clients. The subcommands of a command stand together.
    rows: &'static [Signature],
    /// One for each row.
    slots: &'static [Slot],
    /// The commands with a function, by open addressing.
    index: &'static [Option<&'static Slot>; MAX_ROWS],
}

#[derive(Clone, Copy)]
struct Slot {
    name: Name,
    /// Has the bit of lower case in each byte that is a letter of the name.
    letters: Name,
    row: &'static Signature,
}

/// Recognises the name of one command without a lookup.
#[derive(Clone, Copy)]
pub struct Spelling(&'static Slot);

impl Spelling {
    /// Whether `word` is that name, in any case.
    #[inline(always)]
    pub fn matches(self, word: &[u8]) -> bool {
        self.0.matches(Name::of(word), word)
    }
}

impl Signature {
    /// Returns the spelling of its name.
    #[inline]
    pub fn spelling(&self) -> Spelling {
        Spelling(&TABLE.slots[self.id])
    }
}

impl Slot {
    fn of(row: &'static Signature) -> Slot {
        let case = |byte: u8| if byte.is_ascii_lowercase() { 0x20 } else { 0 };
        let letters = Name::of(&row.name.bytes().map(case).collect::<Vec<_>>());
        Slot { name: Name::of(row.name.as_bytes()), letters, row }
    }

    /// `wanted` is the [`Name`] of `word`.
    #[inline(always)]
    fn matches(&self, wanted: Name, word: &[u8]) -> bool {
        let lower = Name(wanted.0, wanted.1 | self.letters.1, wanted.2 | self.letters.2);
        lower == self.name && (word.len() <= 16 || self.matches_long(word))
    }

    #[cold]
    fn matches_long(&self, word: &[u8]) -> bool {
        word.eq_ignore_ascii_case(self.row.name.as_bytes())
    }
}

static TABLE: LazyLock<Table> = LazyLock::new(|| Table::of(generated::SIGNATURES.to_vec()));

impl Table {
    fn of(mut declared: Vec<Signature>) -> Table {
        number(declared.iter_mut().collect());
        let rows = &*declared.leak();
        assert!(rows.len() < MAX_ROWS, "{} rows", rows.len());
        let slots = &*Vec::from_iter(rows.iter().map(Slot::of)).leak();
        let mut index = vec![None; MAX_ROWS];
        for own in slots.iter().filter(|Slot { row, .. }| row.id == row.command_id && !row.has(MISSING)) {
            let free = (own.name.slot()..).map(|slot| slot % MAX_ROWS).find(|slot| index[*slot].is_none());
            index[free.expect("there are more slots than rows")] = Some(own);
        }
        Table { rows, slots, index: index.leak().first_chunk().expect("the index has all its slots") }
    }

    fn command(&self, name: &[u8]) -> Option<&'static Signature> {
        let wanted = Name::of(name);
        let mut slot = wanted.slot();
        loop {
            let known = self.index[slot % MAX_ROWS]?;
            if known.matches(wanted, name) {
                return Some(known.row);
            }
            slot += 1;
        }
    }
}

/// The length of a name, and its first and last bytes: all of them if it has at most 16.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Name(usize, u64, u64);

impl Name {
    #[inline(always)]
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_may_have_any_length() {
        let names = ["georadiusbymember_ro", "georadiuZZZZember_ro"];
        let table = Table::of(names.map(|name| Signature { name, ..Signature::EMPTY }).to_vec());
        assert_eq!(table.command(b"GEORADIUSBYMEMBER_RO").map(|row| row.id), Some(0));
        assert_eq!(table.command(b"georadiuzzzzember_ro").map(|row| row.id), Some(1));
        assert!(table.command(b"georadiuyyyyember_ro").is_none());
    }
}
