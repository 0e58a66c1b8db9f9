//! `Due`: when a key expires, and its entry in the [expiry index](super::deadlines).

use smallvec::SmallVec;

/// When a key is to be looked at.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Due {
    /// See [`HeldValue::due`](super::page::HeldValue::due).
    pub(crate) time: u64,
    /// Whether the key has a deadline of its own.
    pub(crate) has_ttl: bool,
}

/// A time in milliseconds since 1970, and a key.
pub(crate) type Entry = SmallVec<u8, 128>;

#[inline]
pub(super) fn entry(time: u64, key: &[u8]) -> Entry {
    let mut entry = Entry::from(time.to_be_bytes());
    entry.insert_from_slice_copy(size_of::<u64>(), key);
    entry
}

pub(crate) fn parts(entry: &[u8]) -> (u64, &[u8]) {
    let (time, key) = entry.split_first_chunk().expect("a time stands before each key");
    (u64::from_be_bytes(*time), key)
}
