//! Explains the wait of a thread for a lock that a leaked fiber of a simulation may hold.
//!
//! The owner of a lock cannot be seen, so a long wait gets only a warning. But a test program
//! cannot even report a failure without standard output and standard error. A long wait for their
//! locks aborts it.

use std::io::{self, Stderr, Stdout};
use std::mem::transmute;
use std::os::fd::RawFd;
use std::sync::atomic::{AtomicBool, Ordering};

use super::parker::PARKED;
use super::simulated::is_lock;
use super::slices::{Futex, after};
use crate::engine::fiber::plain_calls::disabled;
use crate::engine::reactor::block;
use crate::engine::scheduler::simulated::{self, leak};

/// A wait of this length is reported.
const LONG_NANOS: i64 = 5_000_000_000;
/// The lock of a standard stream begins with its owner, its futex and its count.
const LOCK_BYTES: usize = 16;

/// Calls `wait`, which blocks the thread, with `futex` or with copies that have valid deadlines.
#[inline]
pub(super) fn watch(futex: &Futex, wait: impl Fn(&Futex) -> isize) -> isize {
    let is_untimed_lock = futex.deadline.is_null() && is_lock(futex.expected) && futex.expected != PARKED;
    if !is_untimed_lock || !simulated::has_any_run_begun() {
        return wait(futex);
    }
    loop {
        let end = disabled(|| after(LONG_NANOS, futex.clock));
        let result = wait(&Futex { deadline: &raw const end, ..*futex });
        if result != -(libc::ETIMEDOUT as isize) {
            return result;
        }
        report(futex.word);
    }
}

#[cold]
fn report(word: usize) {
    static HAS_WARNED: AtomicBool = AtomicBool::new(false);

    let Some(note) = leak::LockNote::get() else { return };
    // If the stream is full, the owner of its lock may be waiting for the reader.
    if stream_of(word).is_some_and(|fd| block::is_ready(fd, libc::POLLOUT) == Ok(true)) {
        leak::print(format_args!("standard output or standard error stays locked: aborting\n{note}"));
        crate::sys::thread_end::abort();
    }
    // Relaxed: the flag orders nothing else.
    if !HAS_WARNED.swap(true, Ordering::Relaxed) {
        leak::print(format_args!("warning: a thread is still waiting for a lock of std\n{note}"));
    }
}

/// Returns the standard stream whose lock contains `word`.
fn stream_of(word: usize) -> Option<RawFd> {
    // SAFETY: each handle is one reference to its lock. The addresses are only compared.
    let locks = unsafe {
        [
            (libc::STDOUT_FILENO, transmute::<Stdout, *const u8>(io::stdout())),
            (libc::STDERR_FILENO, transmute::<Stderr, *const u8>(io::stderr())),
        ]
    };
    locks.into_iter().find(|(_, lock)| word.wrapping_sub(lock.addr()) < LOCK_BYTES).map(|(fd, _)| fd)
}
