//! `Offers`: the executor's change sets on their way to the state machine, so that a leader
//! executes each write once.
//!
//! The state machine takes a set only when the log gives it the very bytes that the executor has
//! proposed. So the store never holds what is not committed, and a deposed leader undoes nothing.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use fiber_runtime::sync::Spin;
use raft_core::core::Run;

use super::change_set::ChangeSet;

#[derive(Debug, Default)]
pub struct Offers {
    /// In the order of the log.
    queue: Spin<VecDeque<Offer>>,
    /// Saves a follower the lock. Relaxed: an entry passes the log's queues after its offer.
    has_any: AtomicBool,
}

#[derive(Debug)]
struct Offer {
    /// The run that contains the first entry of `set`.
    run: Run,
    set: Arc<ChangeSet>,
}

impl Offers {
    /// Offers the changes of entries that are about to be proposed together. The log has refused
    /// those that were offered for the same indices before.
    pub fn offer(&self, set: Arc<ChangeSet>, runs: &[Run]) {
        assert_eq!(set.entries.len(), runs.iter().map(Run::len).sum::<usize>(), "each entry has its changes");
        // What a flush keeps depends on which expired keys the state machine has removed by then.
        if set.entries.iter().any(|entry| entry.emptied != 0) {
            return;
        }
        let index = set.entries[0].index;
        let refused = self.queue.lock(|queue| {
            let refused = queue.split_off(queue.partition_point(|offer| offer.run.first().index < index));
            queue.push_back(Offer { run: runs[0].clone(), set });
            self.has_any.store(true, Ordering::Relaxed);
            refused
        });
        drop(refused);
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.has_any.load(Ordering::Relaxed)
    }

    /// Returns the set that begins with a committed entry, and drops those before it.
    #[inline]
    pub(crate) fn take(&self, index: u64, command: &[u8]) -> Option<Arc<ChangeSet>> {
        while !self.is_empty() {
            let offer = self.queue.lock(|queue| {
                let first = queue.pop_front_if(|offer| offer.run.first().index <= index);
                self.has_any.store(!queue.is_empty(), Ordering::Relaxed);
                first
            })?;
            if offer.run.first().index == index && std::ptr::eq(offer.run.payload(0), command) {
                return Some(offer.set);
            }
        }
        None
    }
}
