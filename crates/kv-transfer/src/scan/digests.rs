//! `Digests`: what the second pass has read, for a server whose counters do not distinguish a write
//! from an expiry. A third pass compares the keys with them. They take about 60 bytes for each key.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};

use kv_process::runtime::date::unix_time;
use kv_values::value::{Kind, Value};

use super::reader::{Content, Entry, Reader};

/// How far two deadlines may differ and be the same. Each is a TTL that was added to the time of
/// its request.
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
    deadline: u64,
    /// When the key or its first field expires.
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
        Ok(self.has_only_expired_rest(unix_time().as_millis() as u64))
    }

    fn matches(&mut self, entry: &Entry) -> bool {
        let now = self.digest(entry);
        let name = self.name(entry);
        let Some(before) = self.keys.get_mut(&name) else { return false };
        before.is_seen_again = true;
        let has_lost_fields = before.first_expiry < before.deadline.min(entry.asked_ms + SLACK_MS);
        (before.value == now.value || has_lost_fields) && before.deadline.abs_diff(now.deadline) <= SLACK_MS
    }

    /// Whether each key that the third pass has not found may have expired by `now_ms`.
    fn has_only_expired_rest(&self, now_ms: u64) -> bool {
        self.keys.values().all(|digest| digest.is_seen_again || digest.first_expiry <= now_ms + SLACK_MS)
    }

    fn name(&self, entry: &Entry) -> u64 {
        self.hasher.hash_one((entry.database, &entry.key))
    }

    fn digest(&self, entry: &Entry) -> Digest {
        let deadline = entry.ttl_ms.map_or(u64::MAX, |ttl_ms| entry.asked_ms.saturating_add(ttl_ms));
        let mut first_expiry = deadline;
        let value = match &entry.content {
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
        Digest { value, deadline, first_expiry, is_seen_again: false }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether `first`, at the time 0, and `later`, after a minute, count as the same keys. Each key
    /// is a name, a value, and a TTL in seconds or 0.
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
        };
        let mut digests = Digests::default();
        first.iter().for_each(|key| digests.add(&entry(*key, 0)));
        later.iter().all(|key| digests.matches(&entry(*key, 60_000))) && digests.has_only_expired_rest(60_000)
    }

    #[test]
    fn only_an_expiry_leaves_the_keys_the_same() {
        let (lasting, session) = (("a", "1", 0), ("b", "2", 40));
        let first = [lasting, ("b", "2", 100), ("c", "3", 10)];
        assert!(is_same(&first, &[lasting, session, lasting]));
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
