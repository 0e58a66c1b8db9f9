//! `KeySpec`: where the keys of a request are, and what the command does with them. Rights, slots
//! and `COMMAND GETKEYS` follow from it.

use std::ops::Range;

use super::{AsWords, parse_integer};

/// The command reads the key, changes it, overwrites it, or removes it.
pub const RO: u8 = 1;
pub const RW: u8 = 1 << 1;
pub const OW: u8 = 1 << 2;
pub const RM: u8 = 1 << 3;
/// It returns or copies data of the value. That needs the right to read.
pub const ACCESS: u8 = 1 << 4;
/// It changes, adds or deletes data. Each needs the right to write.
pub const UPDATE: u8 = 1 << 5;
pub const INSERT: u8 = 1 << 6;
pub const DELETE: u8 = 1 << 7;

/// Returns the names of uses, as `COMMAND` shows them.
pub fn use_names(uses: u8) -> impl Iterator<Item = &'static str> {
    let names = ["RO", "RW", "OW", "RM", "access", "update", "insert", "delete"];
    names.into_iter().enumerate().filter(move |(bit, _)| uses >> bit & 1 == 1).map(|(_, name)| name)
}

/// Some keys of a command that it uses alike.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeySpec {
    pub positions: Positions,
    pub uses: u8,
    /// Set if some requests need less than `uses`.
    pub narrow: Option<Narrowing>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Positions {
    /// A negative `last` counts from the end.
    Range { first: usize, last: isize, step: usize },
    /// The number of keys is at `index`, and they follow it, one in `step` words.
    Counted { index: usize, step: usize },
    /// `keyword` is only for `COMMAND INFO`: the word before the keys, and where to look for it.
    Found { keyword: (&'static str, usize), search: KeySearch },
}

/// Keys whose indices depend on the options of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeySearch {
    /// None: only `COMMAND INFO` shows such an entry.
    Nothing,
    SortDestination,
    /// The destination of `GEORADIUS` or `GEORADIUSBYMEMBER`, whose options begin at this index.
    GeoDestination(usize),
    Streams,
}

/// The commands whose options decide what they do with a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Narrowing {
    Set,
    Bitfield,
    Delex,
}

impl KeySearch {
    fn of(self, words: &dyn AsWords) -> Range<usize> {
        match self {
            KeySearch::Nothing => 0..0,
            KeySearch::SortDestination => {
                sort_values(words, &["store"]).last().map_or(0..0, |index| index..index + 1)
            }
            KeySearch::GeoDestination(first) => geo_destination(words, first),
            KeySearch::Streams => streams(words),
        }
    }
}

impl Narrowing {
    /// Returns the uses of a request that needs less than its command may.
    pub(super) fn of(self, words: &dyn AsWords) -> Option<u8> {
        match self {
            Narrowing::Set => set_uses(words),
            Narrowing::Bitfield => bitfield_uses(words),
            Narrowing::Delex => (words.count() <= 2).then_some(RM | DELETE),
        }
    }
}

impl Positions {
    /// The index of the key, if each request has it at the same one and `words` reach it.
    #[inline(always)]
    pub(super) fn only(self, words: usize) -> Option<usize> {
        match self {
            Positions::Range { first, last, .. } if first as isize == last && first < words => Some(first),
            _ => None,
        }
    }

    /// A request whose keys cannot be found has none: it fails when it is executed.
    #[inline(always)]
    pub(super) fn of(self, words: &impl AsWords) -> impl Iterator<Item = usize> {
        let count = words.count();
        let (first, end, step) = match self {
            Positions::Range { first, last: last @ 0.., step } => (first, last as usize + 1, step),
            Positions::Range { first, last, step } => (first, count.saturating_add_signed(last + 1), step),
            Positions::Found { search, .. } => {
                let Range { start, end } = search.of(words);
                (start, end, 1)
            }
            Positions::Counted { index, step } => {
                let keys = if index < count { parse_integer(words.word(index)) } else { None };
                let keys =
                    keys.and_then(|keys| usize::try_from(keys).ok()).filter(|keys| *keys < count - index);
                (index + 1, index + 1 + step * keys.unwrap_or(0), step)
            }
        };
        // `step_by` would divide.
        let end = end.min(count);
        let mut next = first;
        std::iter::from_fn(move || {
            let index = next;
            next = next.saturating_add(step);
            (index < end).then_some(index)
        })
    }
}

/// The indices of the values of the options of `SORT` with these names.
pub fn sort_values<'a>(words: &'a dyn AsWords, names: &'a [&str]) -> impl Iterator<Item = usize> + 'a {
    let is = move |index: usize, names: &[&str]| {
        names.iter().any(|it| words.word(index).eq_ignore_ascii_case(it.as_bytes()))
    };
    let within = move |index: &usize| index + 1 < words.count();
    let next = move |index: &usize| {
        let length =
            if is(*index, &["limit"]) { 3 } else { 1 + usize::from(is(*index, &["by", "get", "store"])) };
        Some(index + length).filter(within)
    };
    std::iter::successors(Some(2).filter(within), next)
        .filter(move |index| is(*index, names))
        .map(|index| index + 1)
}

/// The index of the key after the last `STORE` or `STOREDIST`.
fn geo_destination(words: &dyn AsWords, mut index: usize) -> Range<usize> {
    let mut found = 0..0;
    while index + 1 < words.count() {
        if [&b"store"[..], b"storedist"].iter().any(|name| words.word(index).eq_ignore_ascii_case(name)) {
            index += 1;
            found = index..index + 1;
        }
        index += 1;
    }
    found
}

/// The indices of the keys of `XREAD` and `XREADGROUP`.
fn streams(words: &dyn AsWords) -> Range<usize> {
    let mut index = 1;
    let count = words.count();
    while index < count {
        let is = |name: &str| words.word(index).eq_ignore_ascii_case(name.as_bytes());
        if is("streams") {
            return index + 1..index + 1 + (count - index - 1) / 2;
        }
        index += if is("group") { 3 } else { 1 + usize::from(!is("noack")) };
    }
    0..0
}

/// A `SET` whose reply shows nothing of the value needs no right to read.
fn set_uses(words: &dyn AsWords) -> Option<u8> {
    let reads = |index| {
        ["get", "ifeq", "ifne", "ifdeq", "ifdne"]
            .iter()
            .any(|it| words.word(index).eq_ignore_ascii_case(it.as_bytes()))
    };
    (!(3..words.count()).any(reads)).then_some(OW | UPDATE)
}

/// A `BITFIELD` that only has `GET`s needs no right to write.
fn bitfield_uses(words: &dyn AsWords) -> Option<u8> {
    let reads = |index| words.word(index).eq_ignore_ascii_case(b"get") && index + 2 < words.count();
    (2..words.count()).step_by(3).all(reads).then_some(RO | ACCESS)
}
