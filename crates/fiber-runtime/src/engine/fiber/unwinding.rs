//! How a fiber that unwinds yields: std's count of the thread's panics is set aside while other
//! fibers run.
//!
//! A destructor may wait: a pooled connection takes the pool's lock when it is dropped, and a
//! neighbour may hold that lock. If the fiber kept its worker, the neighbour would never release
//! it. But std counts panics per *thread*. A fiber that ran meanwhile would see itself panicking,
//! poison what it unlocks, and abort when it panics itself. So each fiber has the count for itself:
//!
//! ```text
//!   fiber A                         the thread's count          fiber B, same worker
//!   panics                          1
//!   a destructor waits: takes it    0
//!                                   0                           runs, unlocks, may panic and catch that
//!   is woken: puts it back          1
//!   unwinds on                      0  (caught at its end)
//! ```
//!
//! # Where the count is
//! std keeps the count in a thread-local, a `Cell<(usize, bool)>` whose `bool` says that the panic
//! hook runs. It has no public name. When a thread first drives a worker, [`locate`] unwinds in
//! three nested destructors and looks for the one word that is equal to the depth at each step. So
//! it is found in stripped programs, too. The search writes to no other word, because other threads
//! may borrow those.
//!
//! # When a fiber keeps its worker
//! While the panic hook runs, and where the count was not found, a wait blocks the thread (rule R3
//! of [`soundness`](crate::soundness)).

use std::cell::Cell;
use std::mem::offset_of;
use std::ops::Range;
use std::panic::AssertUnwindSafe;
use std::ptr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use crate::sys;

/// The value of std's thread-local.
type Counted = (usize, bool);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Unknown,
    Missing,
    /// The address of the count in this thread's thread-locals.
    At(*const AtomicUsize),
}

thread_local! {
    static PLACE: Cell<Place> = const { Cell::new(Place::Unknown) };
}

/// Whether the calling fiber unwinds and must not yield.
#[inline(always)]
pub(crate) fn keeps_worker() -> bool {
    std::thread::panicking() && count().is_none()
}

/// The calling thread's count, unless the panic hook runs.
#[cold]
fn count() -> Option<&'static AtomicUsize> {
    let (count, runs_hook) = counted()?;
    (!runs_hook.load(Ordering::Relaxed)).then_some(count)
}

/// The calling thread's count, and the flag that says whether the panic hook runs.
fn counted() -> Option<(&'static AtomicUsize, &'static AtomicBool)> {
    let Place::At(count) = PLACE.get() else { return None };
    let runs_hook = count.wrapping_byte_add(offset_of!(Counted, 1)).wrapping_byte_sub(offset_of!(Counted, 0));
    // SAFETY: `locate` has found the count in this thread's thread-locals, where it stays until the
    // thread ends; the flag is in the same value. Only this thread touches either, through a
    // `Cell`.
    Some(unsafe { (&*count, &*runs_hook.cast::<AtomicBool>()) })
}

/// Takes the panics of the calling fiber, which never runs again, from its thread.
pub(super) fn forget_panics() {
    if let Some((count, runs_hook)) = counted() {
        count.store(0, Ordering::Relaxed);
        runs_hook.store(false, Ordering::Relaxed);
    }
}

/// The panics of the calling fiber while other fibers run. Restored when it is dropped.
pub(crate) struct SetAside {
    count: &'static AtomicUsize,
    panics: usize,
}

impl SetAside {
    /// `None` if the calling fiber unwinds and must not yield.
    #[cold]
    pub(crate) fn begin() -> Option<SetAside> {
        // Relaxed, here and below: the value is this thread's alone.
        count().map(|count| SetAside { count, panics: count.swap(0, Ordering::Relaxed) })
    }
}

impl Drop for SetAside {
    fn drop(&mut self) {
        let others = self.count.swap(self.panics, Ordering::Relaxed);
        assert_eq!(others, 0, "a fiber yields with the thread's count of panics at zero");
    }
}

/// Finds the count for the calling thread, once.
pub(crate) fn locate() {
    // miri does not model the thread's block of thread-locals. A program that aborts instead of
    // unwinding does not need the count.
    if PLACE.get() != Place::Unknown || cfg!(any(miri, not(panic = "unwind"))) || std::thread::panicking() {
        return;
    }
    let count = match words_that_count_panics()[..] {
        [word] => Some(ptr::with_exposed_provenance(word)).filter(|&word| is_read_by_std(word)),
        _ => None,
    };
    PLACE.set(count.map_or(Place::Missing, Place::At));
}

/// How many panics are nested in the search.
const DEPTH: usize = 3;

/// The addresses of the calling thread's thread-local words that rise and fall with its panics.
fn words_that_count_panics() -> Vec<usize> {
    fn follow(words: &mut Vec<usize>, panics: usize) {
        // SAFETY: aligned words of this thread's blocks, which stay until the thread ends.
        let keep_equal = |words: &mut Vec<usize>| words.retain(|&word| unsafe { sys::peek(word) } == panics);
        keep_equal(words);
        if panics < DEPTH {
            while_unwinding(|| follow(words, panics + 1));
        }
        // An allocator may keep a count that rises with each panic's allocation. This extra
        // allocation changes such a count, so the search does not mistake it for std's.
        let _allocated = std::hint::black_box(Box::new(0_u8));
        keep_equal(words);
    }

    const WORD: usize = size_of::<usize>();
    let words_of =
        |block: Range<usize>| (block.start.next_multiple_of(WORD)..block.end / WORD * WORD).step_by(WORD);
    let mut words = sys::thread_blocks().into_iter().flat_map(words_of).collect();
    follow(&mut words, 0);
    words
}

/// Whether [`std::thread::panicking`] follows `count`, the one word that has followed the panics.
fn is_read_by_std(count: *const AtomicUsize) -> bool {
    let mut is_read = false;
    while_unwinding(|| {
        // SAFETY: std's count, which only this thread uses. Nothing else runs on the thread before
        // it has its value again.
        let count = unsafe { &*count };
        let panics = count.swap(0, Ordering::Relaxed);
        is_read = !std::thread::panicking();
        count.store(panics, Ordering::Relaxed);
    });
    is_read
}

/// Calls `body` with one more panic on the thread. The panic hook is not called.
fn while_unwinding(body: impl FnMut()) {
    struct OnDrop<F: FnMut()>(F);

    impl<F: FnMut()> Drop for OnDrop<F> {
        fn drop(&mut self) {
            (self.0)();
        }
    }

    drop(std::panic::catch_unwind(AssertUnwindSafe(|| {
        let _body = OnDrop(body);
        std::panic::resume_unwind(Box::new(()));
    })));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_local_that_another_thread_changes_is_not_taken_for_the_count() {
        thread_local! {
            static LENT: AtomicUsize = const { AtomicUsize::new(0) };
        }
        let is_done = AtomicBool::new(false);
        LENT.with(|lent| {
            std::thread::scope(|scope| {
                scope.spawn(|| {
                    while !is_done.load(Ordering::Relaxed) {
                        assert_eq!(lent.swap(1, Ordering::Relaxed), 0);
                        assert_eq!(lent.swap(0, Ordering::Relaxed), 1);
                    }
                });
                let search = |_| {
                    PLACE.set(Place::Unknown);
                    locate();
                    count().is_some_and(|count| !ptr::eq(count, lent))
                };
                let is_found = (0..1000).all(search);
                is_done.store(true, Ordering::Relaxed);
                assert!(is_found);
            });
        });
    }
}
