//! The word of `std::thread::park`, for which two fibers of a thread must not wait.
//!
//! Each handle of a thread has one, and `park` assumes a single waiter for it: `park` decrements
//! the word, so that 0 becomes [`PARKED`], and waits while it is `PARKED`. Suppose that a fiber
//! inside `park` were suspended as if it waited for a lock, and that another fiber of the thread
//! called `park` with the same handle:
//!
//! ```text
//!   fiber A              fiber B, same thread                     word
//!   park: takes one                                              PARKED
//!   waits for it
//!                        park: takes one                         PARKED - 1
//!                        waits while it is PARKED: returns at once, and again, and again
//!                                          some thread: unpark   1, and no wake, for the word was not PARKED
//!                        finds the 1, takes it, goes on          0
//!   sleeps on, although the wake was perhaps its own
//! ```
//!
//! Nothing here could help: B does not get as far as a system call before it has changed the word,
//! and a token says for which thread it is, not for which fiber. A wake is lost, and `park`
//! promises that none is. So each fiber that parks gets a handle of its own
//! ([`Parking`](crate::engine::fiber::thread_locals::Parking)). Where that is not possible, the
//! wait is a plain one, and blocks every fiber of the worker. `std::sync::mpsc`,
//! `std::thread::scope` and crossbeam-channel wait by `park`.
//!
//! # Which word it is
//! The wait looks like any other except for its expected value, and a lock may expect that value,
//! too. The word's place in the handle depends on the release of `std`. So when a thread that
//! drives a worker first waits for that value, it is made to park once with a timeout of zero and a
//! spare handle, and the offset of the word for which it then waits is noted.
//!
//! If the handle is not known, the thread parks with its only one, and the word's address is noted.
//! That also works inside `park`: the first attempt finds the word at `PARKED - 1` and gives up
//! without waiting, which leaves it at 0, and the second attempt waits. One of the attempts may
//! consume an `unpark` that arrives meanwhile. To make up for that, the thread's next `park`
//! returns spuriously, as it is allowed to.
//!
//! A library with a `std` of its own (a `cdylib` that was loaded) has parkers of its own, which are
//! not known here.

use std::cell::Cell;
use std::time::Duration;

use crate::engine::fiber::thread_locals;
use crate::hook::outcome::Errno;

/// The value of the word while its thread is parked.
pub(super) const PARKED: u32 = u32::MAX;

/// Attempts to see the thread wait for its word. Two are enough, unless others keep on waking it.
const ATTEMPTS: usize = 100;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Parker {
    Unknown,
    /// The thread is being made to park, to find its word.
    Sought,
    /// The word's [`offset`].
    At(usize),
}

thread_local! {
    static PARKER: Cell<Parker> = const { Cell::new(Parker::Unknown) };
}

/// Why a thread waits for a word while it is [`PARKED`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reason {
    /// The thread is in `std::thread::park`.
    Parks,
    /// The thread is being made to park, to find the word for which it waits. The wait times out.
    Sought,
    /// The word is that of a lock.
    Lock,
}

/// Why the calling thread is about to wait for `word` while it is [`PARKED`].
#[cold]
pub(super) fn reason(word: usize) -> Reason {
    let of_park = match PARKER.get() {
        Parker::At(offset) => Some(offset),
        Parker::Sought => {
            PARKER.set(Parker::At(offset(word)));
            return Reason::Sought;
        }
        Parker::Unknown => seek(),
    };
    // If all attempts fail, the wait counts as `park`.
    if of_park.is_none_or(|it| it == offset(word)) { Reason::Parks } else { Reason::Lock }
}

/// The distance of a word from the thread's handle, or its address if no handle is known.
fn offset(word: usize) -> usize {
    word.wrapping_sub(thread_locals::handle_of_thread().unwrap_or(0))
}

fn seek() -> Option<usize> {
    let errno = Errno::save();
    PARKER.set(Parker::Sought);
    let park = || {
        for _ in (0..ATTEMPTS).take_while(|_| PARKER.get() == Parker::Sought) {
            // This call reaches `reason`, which notes the word. It does not block.
            std::thread::park_timeout(Duration::ZERO);
        }
    };
    if thread_locals::with_spare_handle(park).is_none() {
        park();
        std::thread::current().unpark();
    }
    let _: isize = errno.finish(Ok(0), 0);
    match PARKER.get() {
        Parker::At(offset) => Some(offset),
        Parker::Sought | Parker::Unknown => {
            PARKER.set(Parker::Unknown);
            None
        }
    }
}
