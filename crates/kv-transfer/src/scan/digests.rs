//! `Digests`: what the second pass has read, for a server whose counters do not distinguish a write
//! from an expiry. A third pass compares the keys with them. They take about 100 bytes a key.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};

use kv_values::value::{Kind, Value};

use super::reader::{Content, Entry, Reader, now_ms};

/// How far the clock of the server may be from that of kvctl, or fall behind it between two passes.
const SLACK_MS: u64 = 2000;

#[derive(Default)]
pub(super) struct Digests {
    hasher: RandomState,
    /// By the hash of the database and the name.
    keys: HashMap<u64, Digest>,
}

/// Times are in milliseconds since 1970, and `u64::MAX` without a TTL.
struct Digest {
    value: u64,
    /// The earliest and the latest time of the deadline, which is only known as a TTL.
    deadline: u64,
    latest_deadline: u64,
    /// The earliest time at which the key or its first field expires.
    first_expiry: u64,
    is_seen_again: bool,
}

impl Digests {
    pub(super) fn add(&mut self, entry: &Entry) {
        self.keys.insert(self.name(entry), self.digest(entry));
    }

    /// Whether the server still has these keys and no others, apart from what has expired.
    pub(super) fn are_those_of(mut self, mut reader: Reader<'_>) -> Result<bool, String> {
        while let Some(entries) = reader.next_entries()? {
            if !entries.iter().all(|entry| self.matches(entry)) {
                return Ok(false);
            }
        }
        Ok(self.has_only_expired_rest(now_ms()))
    }

    fn matches(&mut self, entry: &Entry) -> bool {
        let now = self.digest(entry);
        let name = self.name(entry);
        let Some(before) = self.keys.get_mut(&name) else { return false };
        before.is_seen_again = true;
        let has_lost_fields = before.first_expiry < before.deadline.min(entry.answered_ms + SLACK_MS);
        let gap_ms =
            before.deadline.max(now.deadline).saturating_sub(before.latest_deadline.min(now.latest_deadline));
        (before.value == now.value || has_lost_fields) && gap_ms <= SLACK_MS
    }

    /// Whether each key that the third pass has not found may have expired by `now_ms`.
    fn has_only_expired_rest(&self, now_ms: u64) -> bool {
        self.keys.values().all(|digest| digest.is_seen_again || digest.first_expiry <= now_ms + SLACK_MS)
    }

    fn name(&self, entry: &Entry) -> u64 {
        self.hasher.hash_one((entry.database, &entry.key))
    }

    fn digest(&self, entry: &Entry) -> Digest {
        let deadline_from =
            |time_ms: u64| entry.ttl_ms.map_or(u64::MAX, |ttl_ms| time_ms.saturating_add(ttl_ms));
        let deadline = deadline_from(entry.asked_ms);
        let mut first_expiry = deadline;
        let value = match &entry.content {
            // `PFCOUNT` updates the count that bytes 8 to 15 of a HyperLogLog cache.
            Content::Value(Value::String(string)) if string.starts_with(b"HYLL") && string.len() >= 16 => {
                self.hasher.hash_one((&string[..8], &string[16..]))
            }
            Content::Value(Value::String(string)) => self.hasher.hash_one(string),
            Content::Value(Value::Collection(collection)) => {
                if collection.next_expiry() != 0 {
                    first_expiry = deadline.min(collection.next_expiry());
                }
                // A server may dump the members of a hash table in another order each time.
                let kind = collection.kind();
                let hash = |(rank, record)| {
                    self.hasher.hash_one((kind as u8, (kind == Kind::List).then_some::<usize>(rank), record))
                };
                collection.iter().enumerate().map(hash).fold(0, u64::wrapping_add)
            }
            // The cluster has not got it.
            Content::Length(_) | Content::Foreign(_) => 0,
        };
        Digest {
            value,
            deadline,
            latest_deadline: deadline_from(entry.answered_ms),
            first_expiry,
            is_seen_again: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether `first`, at the time 0, and `later`, after a minute, count as the same keys. Each
    /// key is a name, a value, and a TTL in seconds or 0.
    fn is_same(
        first: &[(&'static str, &'static str, u64)],
        later: &[(&'static str, &'static str, u64)],
    ) -> bool {
        let entry = |(key, value, ttl): (&'static str, &'static str, u64), asked_ms| Entry {
            database: 0,
            key: key.into(),
            content: Content::Value(Value::String(value.into())),
            ttl_ms: (ttl > 0).then_some(ttl * 1000),
            asked_ms,
            answered_ms: asked_ms + 5000,
        };
        let mut digests = Digests::default();
        first.iter().for_each(|key| digests.add(&entry(*key, 0)));
        later.iter().all(|key| digests.matches(&entry(*key, 60_000))) && digests.has_only_expired_rest(60_000)
    }

    #[test]
    fn only_an_expiry_leaves_the_keys_the_same() {
        let lasting = ("a", "1", 0);
        let session = ("b", "2", 40);
        let first = [lasting, ("b", "2", 100), ("c", "3", 10)];
        assert!(is_same(&first, &[lasting, session, lasting]));
        assert!(is_same(&first, &[lasting, ("b", "2", 44)]), "the first reply may have been late");
        for later in [
            &[lasting][..],
            &[session],
            &[("a", "9", 0), session],
            &[("a", "1", 500), session],
            &[lasting, ("b", "2", 100)],
            &[lasting, session, ("d", "4", 0)],
        ] {
            assert!(!is_same(&first, later), "{later:?}");
        }
    }
}
