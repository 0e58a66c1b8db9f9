//! Reports a thread-local that two fibers of a worker initialise at once.
//!
//! `std` assumes that no code refers to a thread-local while its initialiser runs. If the
//! initialiser waits, a neighbour may make the value as well, and borrow it:
//!
//! ```text
//!   fiber A                              fiber B, same worker
//!   initialiser begins, and waits
//!                                        initialiser begins, and ends: registers the destructor
//!                                        borrows the value, and waits
//!   initialiser ends: std drops
//!   the value, and keeps the new one
//!                                        reads freed memory
//! ```
//!
//! No function is called at the beginning of an initialiser, so this cannot be prevented. But the
//! destructor is registered when the first initialiser ends. A suspended fiber is in the same
//! initialiser if its stack has the address of the thread-local, and a return address in the
//! function that calls the initialiser. So the program is warned before the harm is done. The
//! warning is given only once, because the search takes time. A simulation always searches, and
//! stops the other fiber.

use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::engine::fiber::header::Header;
use crate::engine::fiber::thread_locals::Function;
use crate::engine::scheduler::worker::Worker;
use crate::engine::stack::registers;
use crate::hook::outcome::Errno;
use crate::trace;

/// The most fibers whose stacks are searched, which takes about a millisecond.
const MOST_FIBERS: usize = 1_000;

static IS_REPORTED: AtomicBool = AtomicBool::new(false);

/// Checks the thread-local at `address`, which the calling thread has just created, and whose
/// destructor it is registering.
pub(super) fn check(address: usize) {
    let is_simulated = Worker::with_current_fiber(|worker, fiber| {
        let Some(sim) = worker.sim() else { return false };
        let errno = Errno::save();
        sim.stop_other_initialisers(worker, fiber, address);
        let _: isize = errno.finish(Ok(0), 0);
        true
    });
    // Relaxed: a warning too many does no harm.
    if is_simulated == Some(true) || IS_REPORTED.load(Ordering::Relaxed) {
        return;
    }
    let errno = Errno::save();
    let warning = Worker::with_current_fiber(|worker, fiber| warning(worker, fiber, address)).flatten();
    if let Some(warning) = warning
        && !IS_REPORTED.swap(true, Ordering::Relaxed)
    {
        // The report is made on another thread, because the caller may be in the middle of a
        // subscriber.
        let publish = move || match trace::has_subscriber() {
            true => tracing::warn!("{warning}"),
            false => drop(std::io::stderr().write_all(format!("fiber-runtime: {warning}.\n").as_bytes())),
        };
        trace::report_on_thread(publish);
    }
    let _: isize = errno.finish(Ok(0), 0);
}

fn warning(worker: &Worker, fiber: &Header, address: usize) -> Option<String> {
    let mut other = None;
    let mut left = MOST_FIBERS;
    worker.for_each_started(0, |neighbour| {
        left -= 1;
        if registers::is_on_stack(neighbour, |word| word == address) && shares_initialiser(neighbour) {
            other = Some(neighbour.id);
        }
        other.is_none() && left > 0
    });
    Some(format!(
        "fibers #{} and #{} of worker {} of '{}' initialise the same thread-local at once, because its initialiser waits. \
         They may read freed memory. Run the initialiser in `fiber_runtime::no_yield`, or use `fiber_runtime::fiber_local!`",
        other?,
        fiber.id,
        worker.index(),
        worker.shared().config().name,
    ))
}

/// Whether `neighbour` seems to be in the initialiser that the calling fiber is in. The address of
/// the value proves too little: other code can leave the same word on a stack, and a `const`
/// thread-local registers its destructor without any initialiser.
fn shares_initialiser(neighbour: &Header) -> bool {
    let initialisers = Function::Initialiser.addresses();
    match initialisers.entered() {
        // Each thread-local has its own instance of the function.
        Some(own) => registers::is_on_stack(neighbour, |word| own.contains(&word)),
        // Without symbols there is only the address.
        None => initialisers.is_empty(),
    }
}
