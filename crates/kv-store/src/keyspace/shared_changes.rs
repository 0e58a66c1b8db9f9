//! `SharedChanges` finds the shared keys that the copy of another shard lacks, without a look at
//! all of them.
//!
//! The *checksum* is the sum of a digest of each [shared](super::reserved::is_shared) key with its
//! value. It has no revisions, so a complete copy has the checksum that the original had at some
//! time. The original remembers which keys have changed since each of its last checksums.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use fiber_runtime::sync::Spin;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The most changed keys that are remembered. A copy that is further behind compares all keys.
const MAX_KEYS: usize = 256;

/// What readers see. It changes before a publication, so it is never older than a reader's keys.
#[derive(Debug, Default)]
pub(crate) struct SharedChanges(Spin<Journal>);

#[derive(Debug, Default)]
struct Journal {
    checksum: u64,
    /// The keys that each publication has changed, with the checksum before it. The oldest is
    /// first.
    steps: VecDeque<(u64, Vec<Bytes>)>,
}

impl SharedChanges {
    pub(crate) fn checksum(&self) -> u64 {
        self.0.lock(|journal| journal.checksum)
    }

    /// Returns the keys that may have changed since the shared keys had `checksum`. Returns `None`
    /// if that is too long ago, or if they never had it.
    pub(crate) fn since(&self, checksum: u64) -> Option<BTreeSet<Bytes>> {
        self.0.lock(|journal| {
            let mut steps = journal.steps.iter().skip_while(|(before, _)| *before != checksum).peekable();
            let is_known = steps.peek().is_some() || journal.checksum == checksum;
            is_known.then(|| steps.flat_map(|(_, keys)| keys).cloned().collect())
        })
    }
}

/// The writer's side of [`SharedChanges`].
#[derive(Debug, Default)]
pub(crate) struct SharedDigests {
    digests: BTreeMap<Bytes, u64>,
    /// The keys that may have changed since the last publication.
    noted: BTreeSet<Bytes>,
}

impl SharedDigests {
    pub(crate) fn note(&mut self, key: &[u8]) {
        self.noted.insert(Bytes::copy_from_slice(key));
    }

    /// Notes that each key may be gone.
    pub(crate) fn note_all(&mut self) {
        self.noted.extend(self.digests.keys().cloned());
    }

    #[inline]
    pub(crate) fn has_notes(&self) -> bool {
        !self.noted.is_empty()
    }

    /// Adds the noted keys to `changes`. `value` returns the present value of a key.
    #[cold]
    pub(crate) fn publish(&mut self, changes: &SharedChanges, value: impl Fn(&[u8]) -> Option<Bytes>) {
        let before = changes.checksum();
        let mut checksum = before;
        let mut changed = Vec::new();
        for key in std::mem::take(&mut self.noted) {
            let new = value(&key).map(|value| xxh3_64_with_seed(&value, xxh3_64(&key)));
            let old = match new {
                Some(digest) => self.digests.insert(key.clone(), digest),
                None => self.digests.remove(&key),
            };
            checksum = checksum.wrapping_sub(old.unwrap_or(0)).wrapping_add(new.unwrap_or(0));
            changed.extend((old != new).then_some(key));
        }
        if changed.is_empty() {
            return;
        }
        let forgotten = changes.0.lock(|journal| {
            journal.checksum = checksum;
            journal.steps.push_back((before, changed));
            let mut count = 0;
            let kept = journal.steps.iter().rev().take_while(|(_, keys)| {
                count += keys.len();
                count <= MAX_KEYS
            });
            let surplus = journal.steps.len() - kept.count();
            Vec::from_iter(journal.steps.drain(..surplus))
        });
        drop(forgotten);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct Shard {
        values: BTreeMap<Vec<u8>, Bytes>,
        digests: SharedDigests,
        changes: SharedChanges,
    }

    impl Shard {
        /// Publishes one change, and returns the new checksum.
        fn set(&mut self, key: &str, value: Option<&'static str>) -> u64 {
            match value {
                Some(value) => self.values.insert(key.into(), value.into()),
                None => self.values.remove(key.as_bytes()),
            };
            self.digests.note(key.as_bytes());
            self.digests.publish(&self.changes, |key| self.values.get(key).cloned());
            self.changes.checksum()
        }
    }

    #[test]
    fn a_copy_lacks_the_keys_that_have_changed_since_the_original_had_its_checksum() {
        let mut original = Shard::default();
        original.set("a", Some("1"));
        original.set("b", Some("2"));
        let mut copy = Shard::default();
        copy.set("b", Some("2"));
        let copied = copy.set("a", Some("1"));
        assert_eq!(original.changes.since(copied), Some(BTreeSet::new()));
        original.set("a", None);
        original.set("c", Some("3"));
        assert_eq!(original.changes.since(copied), Some(["a".into(), "c".into()].into()));
        assert_eq!(original.changes.since(copy.set("b", Some("other"))), None);
        for number in 0..MAX_KEYS {
            original.set(&number.to_string(), Some("v"));
        }
        assert_eq!(original.changes.since(copied), None);
    }
}
