//! `no_yield`: a fiber keeps its worker during all waits of a piece of code.
//!
//! Most code works if other fibers run while it waits. Some does not, such as a global allocator,
//! or a change of a thread-local in two steps. Inside `no_yield` a wait blocks the thread: events,
//! timers and wakes are served, but no other fiber of the worker runs.

use std::marker::PhantomData;

use crate::engine::scheduler::worker::Worker;

/// Runs `body` without letting other fibers of the worker run. A wait in `body` blocks the worker's
/// thread, and [`yield_now`](crate::yield_now) does nothing. Neither cancellation nor the deadline
/// of a scope ends its waits or unwinds it. Outside of fibers this function has no effect.
///
/// It allocates nothing, so a global allocator may use it. If `body` waits for a fiber of the same
/// worker, this is a deadlock: it may only wait for other workers, threads, the kernel or timers.
/// Hooked libc calls in `body` block the worker, too. To make them plain system calls, see
/// [`hook::disabled`](crate::hook::disabled).
///
/// ```
/// use std::{cell::Cell, time::Duration};
/// use fiber_runtime::{Runtime, no_yield, spawn_local, time};
///
/// thread_local!(static DEPTH: Cell<u32> = const { Cell::new(0) });
///
/// // SAFETY: no fiber waits while it uses a thread-local.
/// let runtime = unsafe { Runtime::builder().workers(1).start() }.unwrap();
/// runtime.block_on(|| {
///     let other = spawn_local(|| DEPTH.get());
///     no_yield(|| {
///         DEPTH.set(1);
///         time::sleep(Duration::from_millis(2)); // No fiber of this worker sees the 1.
///         DEPTH.set(0);
///     });
///     assert_eq!(other.join().unwrap(), 0);
/// });
/// ```
pub fn no_yield<T>(body: impl FnOnce() -> T) -> T {
    let _hold = Hold::take();
    body()
}

/// Whether the calling fiber is inside [`no_yield`].
pub(super) fn is_held() -> bool {
    Worker::with_current_fiber(|_, fiber| fiber.flags.is_held()) == Some(true)
}

/// While a `Hold` exists, the calling fiber keeps its worker.
struct Hold {
    /// Whether this is the outermost hold.
    first: bool,
    not_send: PhantomData<*mut ()>,
}

impl Hold {
    fn take() -> Self {
        let first = Worker::with_current_fiber(|_, fiber| fiber.flags.hold()) == Some(true);
        Hold { first, not_send: PhantomData }
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        if self.first {
            Worker::with_current_fiber(|_, fiber| fiber.flags.let_go());
        }
    }
}
