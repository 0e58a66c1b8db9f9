//! The hooks of the feature `sim-std`, which lead the libc calls of a simulated fiber to its
//! simulation. For all other callers they are the plain calls.
//!
//! - [`descriptor`] has the numbers of simulated sockets, and the waits of their calls.
//! - [`connection`], [`transfer`], [`options`] and [`poll`] have those calls. [`address`] has their
//!   addresses, and the names of hosts.
//! - [`clock`], [`random`] and [`thread`] simulate the clocks, `getrandom` and `pthread_create`.
//!
//! A function that is hooked in every program begins with a test of [`owns`]. The other functions
//! are defined in these modules.

pub(super) mod address;
mod clock;
pub(super) mod connection;
pub(super) mod descriptor;
pub(super) mod options;
pub(super) mod poll;
pub(super) mod random;
#[cfg(not(target_feature = "crt-static"))]
pub(super) mod thread;
pub(super) mod transfer;

use libc::{c_int, c_long};

pub(super) use self::descriptor::owns;
use crate::engine::fiber::header::Header;
use crate::engine::scheduler::simulated::{SimState, StdLevel, files};
use crate::engine::scheduler::worker::Worker;
use crate::hook::outcome::{Errno, plain};
use crate::net::op::Stop;

/// Makes the linker take the functions that these modules define.
pub(super) fn link() {
    std::hint::black_box([
        clock::SYMBOLS,
        connection::SYMBOLS,
        descriptor::SYMBOLS,
        options::SYMBOLS,
        poll::SYMBOLS,
        random::SYMBOLS,
        #[cfg(not(target_feature = "crt-static"))]
        thread::SYMBOLS,
    ]);
}

/// Prepares the calling thread for a simulation.
pub(crate) fn begin_run() {
    clock::begin_run();
    // Initialises the tables outside any fiber, where `initialiser` does not search stacks.
    end_run();
}

/// Forgets the sockets and threads of the calling thread's simulation.
pub(crate) fn end_run() {
    descriptor::forget_all();
    #[cfg(not(target_feature = "crt-static"))]
    thread::forget_all();
}

/// Whether the caller's sockets, clocks and random numbers are simulated.
pub(super) fn is_active() -> bool {
    with_active(|_, _| ()).is_some()
}

/// Calls `body` if the caller is a fiber with hooks, in a simulation that includes `std`.
#[inline]
fn with_active<R>(body: impl FnOnce(&SimState, &Header) -> R) -> Option<R> {
    Worker::with_current_fiber(|worker, fiber| {
        let sim = worker.sim()?;
        (sim.std_level >= StdLevel::System && fiber.hooks_off.get() == 0).then(|| body(sim, fiber))
    })?
}

/// Fails the run because `call` cannot be simulated. Returns -1, with `EOPNOTSUPP` in `errno`.
pub(super) fn refuse(call: &str, remedy: &str) -> c_int {
    with_active(|sim, fiber| sim.blame(fiber, &format!("calls {call}, which is not simulated. {remedy}")));
    finish(|| Err(libc::EOPNOTSUPP))
}

/// Runs `call`, and returns its result as libc does: the value, or -1 and `errno`.
fn finish<T: TryFrom<i64>>(call: impl FnOnce() -> Result<usize, c_int>) -> T {
    Errno::save().finish(call().map_err(Stop::Errno), 0)
}

/// Makes a plain system call.
///
/// # Safety
/// The arguments are as the system call wants them.
unsafe fn kernel<const N: usize>(number: c_long, arguments: [usize; N]) -> isize {
    let arguments = std::array::from_fn(|index| arguments.get(index).copied().unwrap_or(0));
    // SAFETY: the caller meets this function's conditions.
    plain(unsafe { files::system_call(number, arguments) })
}
