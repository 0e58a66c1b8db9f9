//! What a watch reports about keys.

use bytes::Bytes;

/// A change of the first database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The revision that has made it: the index of its entry in the log. Several changes may have
    /// the same.
    pub revision: u64,
    /// What has happened.
    pub event: Event,
}

/// What has happened to a key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// It was set, or its deadline was changed.
    Set {
        /// The key.
        key: Bytes,
        /// The key's value now.
        value: Bytes,
        /// When it ends, in milliseconds since 1970; 0 if it does not end.
        deadline: u64,
    },
    /// It is a hash, list, set, sorted set or stream, and was made or changed.
    Changed {
        /// The key.
        key: Bytes,
    },
    /// It was removed, or has expired.
    Removed {
        /// The key.
        key: Bytes,
    },
    /// All keys were removed at once, and there were too many to name each of them.
    AllRemoved,
}

/// The keys that a watch is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scope {
    pub key: Bytes,
    /// Whether all keys are meant that begin with `key`.
    pub is_prefix: bool,
}

impl Scope {
    pub fn has(&self, key: &[u8]) -> bool {
        if self.is_prefix { key.starts_with(&self.key) } else { key == self.key }
    }
}
