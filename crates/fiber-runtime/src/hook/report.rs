//! Counts the waits that block the worker, and shows some of them to `diagnostics`.
//!
//! To unwind a stack takes microseconds. So only the first waits are shown, and later ones more and
//! more rarely.

use crate::engine::fiber::plain_calls::is_cooperative;
use crate::engine::scheduler::worker::Worker;

/// The system call that a wait was made by.
#[derive(Clone, Copy)]
#[repr(usize)]
pub(super) enum By {
    /// What `std::thread::park` does.
    Park = 0,
    /// Any other wait for a futex.
    Futex = 1,
}

/// The calling fiber, if there is one and it has not asked for plain calls, is about to block its
/// worker.
#[inline]
pub(super) fn note(by: By) {
    if is_cooperative() {
        note_wait(by);
    }
}

#[cold]
fn note_wait(by: By) {
    let may_look = Worker::with_current_fiber(|worker, fiber| {
        worker.counters().blocking_waits.add(1);
        // A fiber that unwinds or is held may be inside an allocator.
        !fiber.flags.is_held() && !std::thread::panicking()
    });
    if may_look == Some(true) {
        show(by);
    }
}

#[cfg(feature = "diagnostics")]
fn show(by: By) {
    use std::sync::atomic::{AtomicU32, Ordering};

    use crate::diagnostics::{BlockingKind, blocking};
    use crate::hook::outcome::Errno;

    /// The first `LOOKS` waits of each sort are shown, and later those whose number is a power of
    /// two.
    const LOOKS: u32 = 64;
    static WAITS: [AtomicU32; 2] = [const { AtomicU32::new(0) }; 2];

    // Relaxed: the count orders nothing else.
    let count = WAITS[by as usize].fetch_add(1, Ordering::Relaxed);
    if count < LOOKS || count.is_power_of_two() {
        let errno = Errno::save();
        blocking::look(match by {
            By::Park => BlockingKind::ThreadPark,
            By::Futex => BlockingKind::Futex,
        });
        let _: isize = errno.finish(Ok(0), 0);
    }
}

#[cfg(not(feature = "diagnostics"))]
fn show(_: By) {}
