//! A map that keeps the past: every key has a chain of versions, newest first, in one skip list. It
//! holds the sessions. Keys are numbers.
//!
//! ```text
//!   (1, 9) "x"   (1, 4) "w"   (2, 7) gone   (2, 2) "v"   (3, 5) "u"
//!   a read at revision 6:  1 -> "w" (first version not newer than 6),  2 -> nothing,  3 -> "u"
//! ```
//!
//! One writer inserts and removes; readers run at the same time without a lock. No entry of the
//! skip list leaves this file: an entry pins an epoch of its thread and must not live across a
//! suspension.

use std::cmp::Reverse;
use std::ops::Bound;

use crossbeam_skiplist::SkipMap;

/// A key at a revision. Ordered by key, then newest first.
type Slot = (u128, Reverse<u64>);

/// The chains of all keys. `None` is a tombstone: the key was removed at that revision.
///
/// # Invariants
/// Revisions are at least 1.
pub(crate) struct Versions<V> {
    slots: SkipMap<Slot, Option<V>>,
}

impl<V> std::fmt::Debug for Versions<V> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Versions").field("len", &self.slots.len()).finish()
    }
}

impl<V: Clone + Send + 'static> Versions<V> {
    pub(crate) fn new() -> Versions<V> {
        Versions { slots: SkipMap::new() }
    }

    /// Versions of all keys, tombstones included.
    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    /// Adds a version, or replaces the one of the same revision. Gives the version that is newest
    /// below it.
    pub(crate) fn insert(&self, key: u128, revision: u64, value: Option<V>) -> Option<(u64, Option<V>)> {
        assert!(revision > 0, "revision 0 is before every version");
        let entry = self.slots.insert((key, Reverse(revision)), value);
        // The chain runs from new to old, so what is below comes next.
        let below = entry.next()?;
        let (below_key, Reverse(revision)) = *below.key();
        (below_key == key).then(|| (revision, below.value().clone()))
    }

    /// Removes one version. Readers that may still want it are the caller's concern.
    pub(crate) fn remove(&self, key: u128, revision: u64) {
        let removed = self.slots.remove(&(key, Reverse(revision)));
        assert!(removed.is_some(), "{key:x} has no version at revision {revision}");
    }

    /// The newest version that is not newer than `at`, with its revision.
    pub(crate) fn newest(&self, key: u128, at: u64) -> Option<(u64, Option<V>)> {
        let entry = self.slots.lower_bound(Bound::Included(&(key, Reverse(at))))?;
        let (found, Reverse(revision)) = *entry.key();
        (found == key).then(|| (revision, entry.value().clone()))
    }

    /// The value at revision `at`.
    pub(crate) fn get(&self, key: u128, at: u64) -> Option<V> {
        self.newest(key, at).and_then(|(_, value)| value)
    }

    /// Calls `visit(key, revision, value)` for each key that exists at revision `at`, in ascending
    /// order from `from`, until it returns false.
    pub(crate) fn visit(&self, from: Bound<u128>, at: u64, mut visit: impl FnMut(u128, u64, &V) -> bool) {
        let from = match from {
            Bound::Unbounded => Bound::Unbounded,
            // A chain runs from revision u64::MAX down to 1: 0 is past its end.
            Bound::Included(key) => Bound::Included((key, Reverse(u64::MAX))),
            Bound::Excluded(key) => Bound::Excluded((key, Reverse(0))),
        };
        let mut decided = None;
        let mut next = self.slots.lower_bound(from.as_ref());
        while let Some(entry) = next {
            let (key, Reverse(revision)) = *entry.key();
            if revision <= at && decided != Some(key) {
                decided = Some(key);
                if let Some(value) = entry.value()
                    && !visit(key, revision, value)
                {
                    return;
                }
            }
            // If the entry was removed meanwhile, this searches for the first key after its own.
            next = entry.next();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::{Duration, Instant};

    use super::*;

    /// Waits until no copy of `token` is left but the one of the test. What was removed from a skip
    /// list is dropped a while later, when threads use skip lists again.
    fn assert_all_dropped(token: &Arc<()>) {
        let others: Versions<u32> = Versions::new();
        let deadline = Instant::now() + Duration::from_secs(30);
        while Arc::strong_count(token) > 1 {
            assert!(Instant::now() < deadline, "{} values were never dropped", Arc::strong_count(token) - 1);
            for number in 0..1000 {
                others.insert(number, 1, Some(0));
                others.remove(number, 1);
            }
        }
    }

    #[test]
    fn values_that_were_visited_are_dropped_when_they_are_removed() {
        let versions = Versions::new();
        let token = Arc::new(());
        for number in 0..1000_u128 {
            versions.insert(number, 1, Some(token.clone()));
        }
        let mut seen = 0;
        versions.visit(Bound::Unbounded, 1, |_, _, _| {
            seen += 1;
            true
        });
        versions.visit(Bound::Included(500), 1, |number, _, _| number < 600);
        assert_eq!((seen, Arc::strong_count(&token)), (1000, 1001));
        for number in 0..1000 {
            versions.remove(number, 1);
        }
        assert_all_dropped(&token);
    }

    #[test]
    fn a_visit_goes_on_when_entries_are_removed_under_it() {
        let versions = Versions::new();
        let token = Arc::new(());
        for number in 0..1000_u128 {
            versions.insert(number, 1, Some(token.clone()));
        }
        let mut seen = Vec::new();
        versions.visit(Bound::Unbounded, 1, |number, _, _| {
            versions.remove(number, 1);
            versions.remove(number + 1, 1);
            seen.push(number);
            true
        });
        let expected: Vec<u128> = (0..1000).step_by(2).collect();
        assert_eq!(seen, expected);
        assert_all_dropped(&token);
    }

    #[test]
    fn insert_gives_what_is_below() {
        let versions: Versions<u32> = Versions::new();
        assert_eq!(versions.insert(2, 3, Some(1)), None);
        assert_eq!(versions.insert(1, 4, Some(2)), None);
        assert_eq!(versions.insert(2, 5, None), Some((3, Some(1))));
        assert_eq!(versions.insert(2, 7, Some(3)), Some((5, None)));
        assert_eq!(versions.insert(2, 7, Some(4)), Some((5, None)));
        assert_eq!(versions.newest(2, 6), Some((5, None)));
        assert_eq!(versions.get(2, 9), Some(4));
    }
}
