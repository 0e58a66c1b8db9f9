//! `fiber/join/word.rs`: a fiber ends while its handle waits, gives up, or is dropped.

use std::sync::Arc;

use loom::sync::atomic::{AtomicUsize, Ordering};
use loom::thread;

use super::explore;
use crate::engine::fiber::word::{Completed, JoinWord};
use crate::engine::waiter::{Waiter, wait};
use crate::primitive::UnsafeCell;

/// The word, and the result that it guards.
struct Meeting {
    word: JoinWord,
    result: UnsafeCell<u32>,
    dropped: AtomicUsize,
}

// SAFETY: the word says which thread may use the result; loom watches the cell.
unsafe impl Sync for Meeting {}
// SAFETY: as above.
unsafe impl Send for Meeting {}

impl Meeting {
    fn new() -> Arc<Meeting> {
        let word = JoinWord::new();
        Arc::new(Meeting { word, result: UnsafeCell::new(0), dropped: AtomicUsize::new(0) })
    }

    /// Ends the fiber. This copies the shipped code of `Worker::complete`.
    fn end(&self) {
        // SAFETY: the fiber has not completed, so the result is its own.
        unsafe { *self.result.get() = 7 };
        match self.word.complete() {
            Completed::Wake(waiter) => waiter.wake(),
            Completed::Kept => {}
            Completed::Unwanted => self.drop_result(),
        }
    }

    fn drop_result(&self) {
        // SAFETY: the word gave the result to the caller.
        assert_eq!(unsafe { *self.result.get() }, 7);
        self.dropped.fetch_add(1, Ordering::Relaxed);
    }
}

/// Seen failing (a race) with `Relaxed` for the `AcqRel` of `complete` and of `add_waiter`, and
/// with `Relaxed` in `is_complete`.
#[test]
fn a_joiner_is_woken_and_reads_the_result() {
    explore(3, || {
        let meeting = Meeting::new();
        let fiber = {
            let meeting = Arc::clone(&meeting);
            thread::spawn(move || meeting.end())
        };
        if !meeting.word.is_complete() && meeting.word.add_waiter(Waiter::current()) {
            while !meeting.word.is_complete() {
                let _ = wait("join", None);
            }
        }
        // SAFETY: complete, and the handle is there.
        assert_eq!(unsafe { *meeting.result.get() }, 7);
        fiber.join().unwrap();
    });
}

/// A joiner whose deadline passes withdraws and enrols again; the fiber takes the one or the other
/// waiter, or none.
///
/// Seen failing when `withdraw` clears the cell whatever it finds.
#[test]
fn a_joiner_that_gives_up_can_wait_again() {
    explore(3, || {
        let meeting = Meeting::new();
        let fiber = {
            let meeting = Arc::clone(&meeting);
            thread::spawn(move || meeting.end())
        };
        if !meeting.word.is_complete() && meeting.word.add_waiter(Waiter::current()) {
            // The deadline has passed. This copies the shipped code of `Withdraw`.
            if !meeting.word.is_complete() {
                meeting.word.withdraw();
            }
        }
        if !meeting.word.is_complete() && meeting.word.add_waiter(Waiter::current()) {
            while !meeting.word.is_complete() {
                let _ = wait("join", None);
            }
        }
        // SAFETY: complete, and the handle is there.
        assert_eq!(unsafe { *meeting.result.get() }, 7);
        fiber.join().unwrap();
    });
}

/// Seen failing with `Relaxed` for the `AcqRel` of `abandon`, and with a load and a store in its
/// place.
#[test]
fn an_unwanted_result_is_dropped_once() {
    explore(3, || {
        let meeting = Meeting::new();
        let fiber = {
            let meeting = Arc::clone(&meeting);
            thread::spawn(move || meeting.end())
        };
        // This copies the shipped code of the handle's `Drop`.
        if meeting.word.is_complete() || meeting.word.abandon() {
            meeting.drop_result();
        }
        fiber.join().unwrap();
        assert_eq!(meeting.dropped.load(Ordering::Relaxed), 1);
    });
}
