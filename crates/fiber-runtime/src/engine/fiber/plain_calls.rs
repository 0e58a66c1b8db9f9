//! Turns the hooks off for a piece of code, so that its libc calls are plain system calls.

use std::cell::Cell;

use crate::engine::scheduler::worker::Worker;

/// Runs `body` with plain system calls, so blocking calls in it block the worker. Use it for code
/// that other fibers of the worker must not interrupt. It affects only the calling fiber. The calls
/// of a plain thread are plain anyway, and there it only keeps `accept` from taking turns with
/// fibers.
///
/// To turn the hooks off permanently, use [`FiberBuilder::hooks`](crate::FiberBuilder::hooks) for
/// one fiber, and [`Builder::hooks`](crate::Builder::hooks) for the threads and fibers of one
/// runtime.
pub fn disabled<T>(body: impl FnOnce() -> T) -> T {
    /// Restores the state also when `body` unwinds.
    struct Restore;

    impl Drop for Restore {
        fn drop(&mut self) {
            count(u32::wrapping_sub);
        }
    }

    fn count(change: fn(u32, u32) -> u32) {
        let in_fiber =
            Worker::with_current_fiber(|_, fiber| fiber.hooks_off.set(change(fiber.hooks_off.get(), 1)));
        if in_fiber.is_none() {
            THREAD_OFF.set(change(THREAD_OFF.get(), 1));
        }
    }

    count(u32::wrapping_add);
    let _restore = Restore;
    body()
}

thread_local! {
    /// Nested calls of [`disabled`] outside a fiber.
    static THREAD_OFF: Cell<u32> = const { Cell::new(0) };
}

/// Whether the caller is in a fiber that has not switched its hooks off. They are also off inside
/// the dynamic loader, whose locks know only threads.
#[inline]
pub(crate) fn is_cooperative() -> bool {
    let is_on = Worker::with_current_fiber(|_, fiber| fiber.hooks_off.get() == 0) == Some(true);
    #[cfg(feature = "hook")]
    if is_on && crate::sys::loader::is_inside_loader() {
        return false;
    }
    is_on
}

/// Whether a plain thread called [`disabled`].
#[cfg(feature = "hook")]
pub(crate) fn is_off_for_thread() -> bool {
    THREAD_OFF.get() != 0
}
