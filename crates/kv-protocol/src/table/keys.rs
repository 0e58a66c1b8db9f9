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
    pub places: Places,
    pub uses: u8,
    /// Set if some requests need less than `uses`.
    pub narrow: Option<Narrowing>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Places {
    /// A negative `last` counts from the end.
    Range { first: usize, last: isize, step: usize },
    /// The number of keys is at `place`, and they follow it.
    Counted { place: usize },
    /// `keyword` is only for `COMMAND INFO`: the word before the keys, and where to look for it.
    Found { keyword: (&'static str, usize), search: KeySearch },
}

/// Keys whose places depend on the options of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeySearch {
    /// None: only `COMMAND INFO` shows such an entry.
    Nothing,
    SortDestination,
    /// Its options begin at this place.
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
                sort_values(words, &["store"]).last().map_or(0..0, |place| place..place + 1)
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

impl Places {
    /// A request whose keys cannot be found has none: it fails when it is executed.
    pub(super) fn of(self, words: &impl AsWords) -> impl Iterator<Item = usize> {
        let count = words.count();
        let (first, end, step) = match self {
            Places::Range { first, last: last @ 0.., step } => (first, last as usize + 1, step),
            Places::Range { first, last, step } => (first, count.saturating_add_signed(last + 1), step),
            Places::Found { search, .. } => {
                let Range { start, end } = search.of(words);
                (start, end, 1)
            }
            Places::Counted { place } => {
                let keys = if place < count { parse_integer(words.word(place)) } else { None };
                let keys =
                    keys.and_then(|keys| usize::try_from(keys).ok()).filter(|keys| *keys < count - place);
                (place + 1, place + 1 + keys.unwrap_or(0), 1)
            }
        };
        (first..end.min(count)).step_by(step)
    }
}

/// The places of the values of the options of `SORT` with these names.
pub fn sort_values<'a>(words: &'a dyn AsWords, names: &'a [&str]) -> impl Iterator<Item = usize> + 'a {
    let is = move |place: usize, names: &[&str]| {
        names.iter().any(|it| words.word(place).eq_ignore_ascii_case(it.as_bytes()))
    };
    let within = move |place: &usize| place + 1 < words.count();
    let next = move |place: &usize| {
        let length =
            if is(*place, &["limit"]) { 3 } else { 1 + usize::from(is(*place, &["by", "get", "store"])) };
        Some(place + length).filter(within)
    };
    std::iter::successors(Some(2).filter(within), next)
        .filter(move |place| is(*place, names))
        .map(|place| place + 1)
}

/// The place of the key after the last `STORE` or `STOREDIST`.
fn geo_destination(words: &dyn AsWords, mut place: usize) -> Range<usize> {
    let mut found = 0..0;
    while place + 1 < words.count() {
        if [&b"store"[..], b"storedist"].iter().any(|name| words.word(place).eq_ignore_ascii_case(name)) {
            place += 1;
            found = place..place + 1;
        }
        place += 1;
    }
    found
}

/// The places of the keys of `XREAD` and `XREADGROUP`.
fn streams(words: &dyn AsWords) -> Range<usize> {
    let mut place = 1;
    let count = words.count();
    while place < count {
        let is = |name: &str| words.word(place).eq_ignore_ascii_case(name.as_bytes());
        if is("streams") {
            return place + 1..place + 1 + (count - place - 1) / 2;
        }
        place += if is("group") { 3 } else { 1 + usize::from(!is("noack")) };
    }
    0..0
}

/// A `SET` whose reply shows nothing of the value needs no right to read.
fn set_uses(words: &dyn AsWords) -> Option<u8> {
    let reads = |place| {
        ["get", "ifeq", "ifne"].iter().any(|it| words.word(place).eq_ignore_ascii_case(it.as_bytes()))
    };
    (!(3..words.count()).any(reads)).then_some(OW | UPDATE)
}

/// A `BITFIELD` that only has `GET`s needs no right to write.
fn bitfield_uses(words: &dyn AsWords) -> Option<u8> {
    let reads = |place| words.word(place).eq_ignore_ascii_case(b"get") && place + 2 < words.count();
    (2..words.count()).step_by(3).all(reads).then_some(RO | ACCESS)
}
