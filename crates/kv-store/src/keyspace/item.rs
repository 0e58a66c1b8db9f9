//! `Item`: what a key holds, and what is left of it at a time.

use bytes::Bytes;
use kv_values::value::{Collection, Value};

/// What a key holds, and until when.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    pub value: Value,
    /// The time at which the key expires, in milliseconds since 1970; 0 for no expiry.
    pub deadline: u64,
}

impl Item {
    /// A string that does not end.
    pub(crate) fn lasting(value: Bytes) -> Item {
        Item { value: Value::String(value), deadline: 0 }
    }

    /// False if it is the same at all times.
    #[inline]
    pub(crate) fn may_expire(&self) -> bool {
        self.deadline != 0 || self.value.next_expiry() != 0
    }

    pub(crate) fn has_expired(&self, time: u64) -> bool {
        self.deadline != 0 && self.deadline <= time
    }

    /// Whether the key or one of its fields expires after `after`, and not after `until`.
    pub fn expires_within(&self, after: u64, until: u64) -> bool {
        let is_within = |deadline| deadline > after && deadline <= until;
        let fields = |hash: &Collection| match hash.next_expiry() {
            _ if self.has_expired(after) => 0,
            next if (1..=after).contains(&next) => hash.expiry_after(after),
            next => next,
        };
        after < until
            && (is_within(self.deadline)
                || matches!(&self.value, Value::Collection(hash) if is_within(fields(hash))))
    }

    /// Whether something is left of it at a time.
    pub fn lasts(&self, time: u64) -> bool {
        let is_emptied = |hash: &Collection| {
            (1..=time).contains(&hash.next_expiry()) && hash.count_expired(time) == hash.len()
        };
        !self.has_expired(time) && !matches!(&self.value, Value::Collection(hash) if is_emptied(hash))
    }

    /// What is left of it at a time. Fields expire as keys do: by the clock of the log, before they
    /// are removed.
    #[inline]
    pub fn at(mut self, time: u64) -> Option<Item> {
        if self.has_expired(time) {
            return None;
        }
        if let Value::Collection(hash) = &mut self.value
            && (1..=time).contains(&hash.next_expiry())
        {
            hash.expire(time);
            if hash.is_empty() {
                return None;
            }
        }
        Some(self)
    }
}

/// What a key holds at a revision.
#[derive(Clone, Debug)]
pub struct Datum {
    pub item: Item,
    /// The item's share of the state hash. Short values do not keep it, because computing it takes
    /// less time than reading it from memory.
    pub(crate) hash: Option<u64>,
}
