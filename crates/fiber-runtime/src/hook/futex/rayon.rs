//! Waits of `rayon`, in which a fiber keeps its worker.
//!
//! A thread that gives `rayon` a job waits for a latch in its thread-locals. The library assumes
//! that the thread does nothing else until the latch is set. If a fiber parked meanwhile, a
//! neighbour could take the wrong result, which is not there yet:
//!
//! ```text
//!   fiber A                    fiber B, same thread         threads of the pool
//!   gives them job A
//!   waits for a lock                                        end job A, set the latch
//!                              gives them job B
//!                              finds that the latch is set
//!                              takes the result of job B    still run job B
//! ```
//!
//! So a fiber keeps its worker from the job to the end of the wait. The wait for the latch itself
//! is known by its address: it is in a thread-local of the calling thread. The other wait is for a
//! lock of a thread of the pool, and is known by the function that it is made in
//! ([`rayon_sleep_functions`]). It lasts microseconds: these locks are held by running threads
//! only.
//!
//! A thread of the pool that drives a worker sleeps in the same functions, and so do its fibers.
//!
//! A program without symbols cannot recognise these functions, so its fibers park in these waits.

use crate::engine::fiber::thread_locals::{rayon_search_functions, rayon_sleep_functions};
use crate::engine::stack::frames;

/// Whether the calling fiber is in one of these waits.
#[inline]
pub(super) fn is_waiting() -> bool {
    frames::is_inside(rayon_sleep_functions())
}

/// Whether `hook`, which is called when the thread yields, is called by `rayon` itself, on a thread
/// of a pool that has no work.
pub(in crate::hook) fn yields(hook: *const ()) -> bool {
    let functions = rayon_search_functions();
    if functions.is_empty() {
        return false;
    }
    let yield_now = std::thread::yield_now as *const ();
    // The search finds the caller of the hook. If std's function has called the hook, it finds the
    // caller of that function.
    let (mut is_caller, mut caller) = (false, 0);
    frames::walk(|frame| {
        let function = frame.symbol_address().cast_const().cast::<()>();
        if is_caller && function != yield_now {
            caller = frame.ip() as usize;
        }
        is_caller |= function == hook;
        caller == 0
    });
    functions.iter().any(|function| function.contains(&caller))
}
