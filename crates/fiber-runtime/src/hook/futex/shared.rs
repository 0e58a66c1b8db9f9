//! Waits for a word that other processes may share.
//!
//! libstdc++ waits in this way for the initialiser of a `static` and for a `std::future`, although
//! their words are private. A wake by another process reaches no hook, so a fiber polls the word.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use super::slices::Futex;
use super::{deadline_of, is_word, may_park};
use crate::engine::fiber::{park, shielded};
use crate::hook::backoff;
use crate::hook::outcome::{Errno, plain};
use crate::net::op::Stop;
use crate::sys;

/// After this time a wait returns without a wake, which the system call may do. So the caller also
/// notices a wake that has left the word as it was.
const LOOK: Duration = Duration::from_secs(1);

/// Whether the caller may let other fibers run while it waits for `word`.
pub(super) fn may_poll(word: usize) -> bool {
    is_word(word) && may_park() && backoff::may_yield() && !sys::is_thread_local(word)
}

/// Parks the calling fiber until the word changes.
///
/// # Safety
/// The conditions of the system call apply, and [`may_poll`] is true for the word.
#[cold]
pub(super) unsafe fn wait(futex: &Futex) -> isize {
    // SAFETY: the caller meets this function's conditions.
    let Ok(deadline) = (unsafe { deadline_of(futex) }) else { return plain(-libc::EINVAL as isize) };
    // SAFETY: the caller waits for an aligned word, which others change atomically.
    let word = unsafe { AtomicU32::from_ptr(futex.word as *mut u32) };
    // Relaxed: the caller reads the word again, as it does after the system call.
    let has_changed = || word.load(Ordering::Relaxed) != futex.expected;
    if has_changed() {
        return plain(-libc::EAGAIN as isize);
    }
    let errno = Errno::save();
    let look = Instant::now() + LOOK;
    let attempt = || match Instant::now() {
        now if has_changed() || look <= now => Some(Ok(0)),
        now => deadline.filter(|&deadline| deadline <= now).map(|_| Err(Stop::TimedOut)),
    };
    let outcome = shielded(|| backoff::until(attempt)).unwrap_or(Ok(0));
    // A caller that asks again and again without waiting would keep the worker.
    park::operation_budget(may_park);
    errno.finish(outcome, libc::ETIMEDOUT)
}
