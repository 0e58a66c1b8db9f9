//! `PerThread`: state that every request touches, in one copy for each core, so that workers do not
//! wait for each other's locks.
//!
//! The cost is that apply, or a reader of statistics, must visit each copy.

use std::cell::Cell;
use std::num::NonZero;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use crossbeam_utils::CachePadded;
use fiber_runtime::sync::Spin;

/// A change visits all copies, so more threads than this share them.
const MAX_SLOTS: usize = 16;

static SLOTS: LazyLock<usize> =
    LazyLock::new(|| std::thread::available_parallelism().map_or(1, NonZero::get).min(MAX_SLOTS));

/// Returns the slot of this thread. Threads get theirs in turns.
#[inline]
pub fn slot() -> usize {
    thread_local!(static OWN: Cell<Option<usize>> = const { Cell::new(None) });
    #[cold]
    fn assign() -> usize {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        let own = NEXT.fetch_add(1, Ordering::Relaxed) % *SLOTS;
        OWN.set(Some(own));
        own
    }
    OWN.get().unwrap_or_else(assign)
}

/// One value behind a lock for each [slot].
#[derive(Debug)]
pub struct PerThread<T>(Box<[CachePadded<Spin<T>>]>);

impl<T> PerThread<T> {
    pub(crate) fn new(make: impl Fn() -> T) -> PerThread<T> {
        PerThread((0..*SLOTS).map(|_| CachePadded::new(Spin::new(make()))).collect())
    }

    pub(crate) fn lock<R>(&self, slot: usize, body: impl FnOnce(&mut T) -> R) -> R {
        self.0[slot].lock(body)
    }

    /// Locks the value of this thread.
    #[inline(always)]
    pub fn lock_own<R>(&self, body: impl FnOnce(&mut T) -> R) -> R {
        self.0[slot()].lock(body)
    }

    /// Locks one value after the other.
    pub fn for_each(&self, mut body: impl FnMut(&mut T)) {
        self.0.iter().for_each(|value| value.lock(&mut body));
    }
}

impl<T: Clone> PerThread<T> {
    pub fn get(&self) -> T {
        self.lock_own(|value| value.clone())
    }

    /// Until it returns, some threads may see the former value.
    pub fn set(&self, new: &T) {
        for value in &self.0 {
            drop(value.lock(|value| std::mem::replace(value, new.clone())));
        }
    }
}

impl<T: Default> Default for PerThread<T> {
    fn default() -> PerThread<T> {
        PerThread::new(T::default)
    }
}
