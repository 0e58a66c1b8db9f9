//! `Earliest`: the key of a page that expires first, and its entry in the
//! [expiry index](super::deadlines).
//!
//! A key is *due* at the first deadline of itself and its fields.

use smallvec::SmallVec;

/// What a page knows of its keys that are due. Only the index reads and changes it.
#[derive(Clone, Debug, Default)]
pub(super) struct Earliest {
    /// The number of flushes before the other fields were set. After a further one they are void.
    pub(super) flushes: u32,
    /// The keys of the page that are due at any time.
    pub(super) keys: u32,
    /// The time of the page's entry; 0 if it has none.
    pub(super) time: u64,
    pub(super) name: Option<Box<Name>>,
}

/// The part of [`Earliest`] that most writes do not need.
#[derive(Clone, Debug, Default)]
pub(super) struct Name {
    /// The key of the page's entry.
    pub(super) key: SmallVec<u8, 48>,
    /// Whether that key has been removed, or has got another deadline.
    pub(super) is_stale: bool,
}

/// A time in milliseconds since 1970, and a key.
pub(crate) type Entry = SmallVec<u8, 128>;

#[inline]
pub(crate) fn entry(time: u64, key: &[u8]) -> Entry {
    let mut entry = Entry::from(time.to_be_bytes());
    entry.insert_from_slice_copy(size_of::<u64>(), key);
    entry
}

pub(crate) fn parts(entry: &[u8]) -> (u64, &[u8]) {
    let (time, key) = entry.split_first_chunk().expect("a time stands before each key");
    (u64::from_be_bytes(*time), key)
}
