//! `Times`: the time of the log at each revision that can be read.

use std::collections::VecDeque;

use fiber_runtime::sync::Spin;

/// The revisions that have changed the time, in ascending order, each with its time. Without a pin
/// there are only a few.
#[derive(Debug, Default)]
pub(crate) struct Times(Spin<VecDeque<(u64, u64)>>);

impl Times {
    /// Sets the time from `revision` on. Returns the earlier revision that this supersedes.
    pub(crate) fn set(&self, revision: u64, time: u64) -> Option<u64> {
        let former = self.0.lock(|times| {
            let former = times.back().map(|(former, _)| *former);
            times.push_back((revision, time));
            former
        });
        assert!(former < Some(revision), "the time of revision {revision} follows that of {former:?}");
        former
    }

    /// Returns the time at a revision, or 0 if the log has had none.
    pub(crate) fn at(&self, revision: u64) -> u64 {
        self.0.lock(|times| {
            let later = times.partition_point(|(since, _)| *since <= revision);
            later.checked_sub(1).map_or(0, |index| times[index].1)
        })
    }

    /// Removes the time that `revision` has set. No reader may need it.
    pub(crate) fn remove(&self, revision: u64) {
        let removed =
            self.0.lock(|times| times.remove(times.binary_search_by_key(&revision, |it| it.0).ok()?));
        assert!(removed.is_some(), "revision {revision} has set no time");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pinned_revision_keeps_its_time_while_later_ones_are_removed() {
        let times = Times::default();
        assert_eq!([times.set(2, 200), times.set(5, 500), times.set(9, 400)], [None, Some(2), Some(5)]);
        assert_eq!([1, 2, 4, 5, 10].map(|at| times.at(at)), [0, 200, 200, 500, 400]);
        times.remove(5);
        assert_eq!([4, 9].map(|at| times.at(at)), [200, 400]);
    }
}
