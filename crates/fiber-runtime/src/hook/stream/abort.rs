//! Keeps a simulated fiber from aborting the test program.
//!
//! `std` aborts if a destructor panics during an unwinding. A correct destructor does that when it
//! unwraps a lock that a simulated crash has poisoned. The panic hook cannot leak the fiber,
//! because `std` holds a lock around that hook. It holds none when it writes its last message.

use libc::c_void;

use crate::engine::fiber::foreign;
use crate::engine::scheduler::worker::Worker;

const LAST_MESSAGE: &[u8] = b"thread caused non-unwinding panic. aborting.\n";

/// Leaks the calling fiber if it is simulated, and `std` announces an abort with these bytes.
///
/// # Safety
/// `buffer` has `length` bytes.
pub(super) unsafe fn prevent_in_simulation(buffer: *const c_void, length: usize) {
    Worker::with_current_fiber(|worker, fiber| {
        let Some(sim) = worker.sim().filter(|_| cfg!(panic = "unwind") && std::thread::panicking()) else {
            return;
        };
        // SAFETY: the caller meets this function's conditions.
        if length > 0 && unsafe { std::slice::from_raw_parts(buffer.cast::<u8>(), length) } == LAST_MESSAGE {
            sim.blame(fiber, "panicked in a destructor or another place that cannot unwind; see above");
            foreign::halt();
        }
    });
}
