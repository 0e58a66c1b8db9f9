//! A table of the process: the locks of C libraries that suspended fibers hold or wait for.
//!
//! An allocator's calls of `pthread_mutex_lock` and `pthread_mutex_unlock` read the table. So
//! nothing is allocated or freed while a part of it is locked.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use crossbeam_utils::CachePadded;
use rustc_hash::FxBuildHasher;

use crate::engine::scheduler::worker::Worker;
use crate::spin::Spin;

/// What a suspended fiber has to do with a lock.
///
/// The numbers are those of [`scope`]. A simulation must not depend on fibers outside it.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Mark {
    /// It holds the lock.
    Holder(usize),
    /// It waits for the lock.
    Waiter,
    /// It waits to write, for a read-write lock that prefers writers.
    Writer(usize),
}

impl Mark {
    pub(crate) fn holder() -> Mark {
        Mark::Holder(scope())
    }

    pub(crate) fn writer() -> Mark {
        Mark::Writer(scope())
    }
}

/// Returns a number for the thread of the calling simulation, or 0 outside simulations.
fn scope() -> usize {
    match Worker::with_current(|worker| worker.sim().is_some()) {
        // SAFETY: the call has no conditions.
        Some(true) => unsafe { libc::pthread_self() as usize },
        Some(false) | None => 0,
    }
}

/// How many fibers have left each mark on each lock.
type Counts = HashMap<(usize, Mark), usize, FxBuildHasher>;

struct Part {
    /// The length of `counts`, which can be read without the lock.
    length: AtomicUsize,
    counts: Spin<Counts>,
}

const PARTS: usize = 64;

static TABLE: [CachePadded<Part>; PARTS] = [const {
    CachePadded::new(Part {
        length: AtomicUsize::new(0),
        counts: Spin::new(Counts::with_hasher(FxBuildHasher)),
    })
}; PARTS];

#[inline]
fn part_of(lock: usize) -> &'static Part {
    // Locks at the same place of different pages get different parts.
    &TABLE[((lock >> 6) ^ (lock >> 12)) % PARTS]
}

/// Adds one `mark` to `lock`.
pub(crate) fn add(lock: usize, mark: Mark) {
    let part = part_of(lock);
    let mut spare = Counts::default();
    loop {
        let wanted = part.counts.lock(|counts| {
            if counts.len() == counts.capacity() {
                if spare.capacity() <= counts.len() {
                    return Some(2 * counts.len() + 2);
                }
                counts.drain().for_each(|(key, count)| _ = spare.insert(key, count));
                std::mem::swap(counts, &mut spare);
            }
            *counts.entry((lock, mark)).or_default() += 1;
            // Relaxed: a waiter and a releaser each have a fence between their write and their
            // read.
            part.length.store(counts.len(), Ordering::Relaxed);
            None
        });
        let Some(capacity) = wanted else { return };
        spare = Counts::with_capacity_and_hasher(capacity, FxBuildHasher);
    }
}

/// Undoes one [`add`].
pub(crate) fn remove(lock: usize, mark: Mark) {
    let part = part_of(lock);
    part.counts.lock(|counts| {
        match counts.get_mut(&(lock, mark)) {
            Some(count @ 2..) => *count -= 1,
            Some(_) | None => _ = counts.remove(&(lock, mark)),
        }
        part.length.store(counts.len(), Ordering::Relaxed);
    });
}

/// Returns false if `lock` has no mark at all. It takes no lock.
#[inline]
pub(crate) fn may_have(lock: usize) -> bool {
    part_of(lock).length.load(Ordering::Relaxed) != 0
}

/// Whether `lock` has `mark`.
pub(crate) fn has(lock: usize, mark: Mark) -> bool {
    may_have(lock) && part_of(lock).counts.lock(|counts| counts.contains_key(&(lock, mark)))
}

/// Drops all marks in a forked child, which has no suspended fibers.
///
/// # Safety
/// There is no other thread yet.
pub(crate) unsafe fn forget() {
    for part in &TABLE {
        // An empty part is not written, so that its page stays shared with the parent.
        if part.length.load(Ordering::Relaxed) != 0 || part.counts.is_locked() {
            part.length.store(0, Ordering::Relaxed);
            // SAFETY: the caller meets this function's conditions, and no critical section forks.
            unsafe { part.counts.renew(Counts::default()) };
        }
    }
}
