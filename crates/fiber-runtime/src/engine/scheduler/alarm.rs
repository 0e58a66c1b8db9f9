//! Wakes the monitor's thread when a worker wakes. The monitor sleeps while all workers do.
//!
//! The worker and the monitor each write their own state and then read the other's, so neither
//! misses the other.
//!
//! ```text
//!   monitor                                   worker that wakes
//!   ASLEEP = true          (SeqCst)           state = Running      (SeqCst)
//!   fence                  (SeqCst)           fence                (SeqCst)
//!   every worker asleep?   sleep              ASLEEP? -> false, and unpark the monitor
//! ```

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::thread::Thread;

/// Set while the monitor sleeps without a timeout.
static ASLEEP: AtomicBool = AtomicBool::new(false);

/// The monitor's thread, once it has started.
static MONITOR: OnceLock<Thread> = OnceLock::new();

/// Notes which thread is to be woken.
pub(crate) fn set_monitor(thread: Thread) {
    MONITOR.get_or_init(|| thread);
}

/// Wakes the monitor if it sleeps. Called by a worker that has woken, after it has said so.
#[inline]
pub(crate) fn worker_awake() {
    // Pairs with the fence in `sleep_if`.
    fence(Ordering::SeqCst);
    if ASLEEP.load(Ordering::Relaxed) {
        wake();
    }
}

#[cold]
fn wake() {
    if ASLEEP.swap(false, Ordering::SeqCst)
        && let Some(monitor) = MONITOR.get()
    {
        monitor.unpark();
    }
}

/// Lets the monitor's next sleep, or the present one, end. The caller unparks its thread.
pub(crate) fn cancel_sleep() {
    ASLEEP.store(false, Ordering::SeqCst);
}

/// Sleeps until a worker wakes or [`cancel_sleep`] is called, if `may_sleep` holds. Called by the
/// monitor.
pub(crate) fn sleep_if(may_sleep: impl FnOnce() -> bool) {
    ASLEEP.store(true, Ordering::SeqCst);
    // Pairs with the fence in `worker_awake`.
    fence(Ordering::SeqCst);
    if !may_sleep() {
        ASLEEP.store(false, Ordering::SeqCst);
        return;
    }
    while ASLEEP.load(Ordering::SeqCst) {
        std::thread::park();
    }
}
