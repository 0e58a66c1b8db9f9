//! Counts the simulations that run, and keeps the program from ending with success meanwhile.
//!
//! A test harness takes the status 0 for success, also if the program has ended in the middle of a
//! test. The hooks see most calls of `exit`. A handler of `atexit` sees the others: those without
//! the feature `hook`, and those inside libc, as in `err`.

use std::sync::Once;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};

use super::{SimState, leak};
use crate::sys::{self, thread_end};

/// The status of a Rust program that has panicked, or whose tests have failed.
pub(crate) const FAILURE: i32 = 101;

// Relaxed, for both: they order nothing else, and a simulation reads what its own thread has
// stored.
static COUNT: AtomicUsize = AtomicUsize::new(0);
/// The process that has begun the last simulation.
static PROCESS: AtomicU32 = AtomicU32::new(0);

/// Counts a simulation until it is dropped.
pub(crate) struct Running(());

impl Running {
    pub(crate) fn begin() -> Self {
        static REGISTER: Once = Once::new();

        if !cfg!(miri) {
            // SAFETY: the handler may run at any time. The call fails only for lack of memory.
            REGISTER.call_once(|| _ = unsafe { libc::atexit(fail_unseen_exit) });
        }
        PROCESS.store(std::process::id(), Ordering::Relaxed);
        COUNT.fetch_add(1, Ordering::Relaxed);
        Running(())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        COUNT.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Whether any thread runs a simulation. False in a child that was forked meanwhile.
pub(crate) fn is_any() -> bool {
    COUNT.load(Ordering::Relaxed) > 0 && is_same_process()
}

/// Whether this process has begun the last simulation, and is not a forked child of that one.
pub(crate) fn is_same_process() -> bool {
    PROCESS.load(Ordering::Relaxed) == std::process::id()
}

/// Prints that `call` ends the program in the middle of a simulation.
pub(crate) fn report_end(call: &str) {
    match SimState::with_current(|_, sim| sim.seed) {
        Some(seed) => {
            leak::print(format_args!("{call} ends the program in the simulation with MOON_SEED={seed}"))
        }
        None => leak::print(format_args!("{call} on a real thread ends the program in a simulation")),
    }
}

extern "C" fn fail_unseen_exit() {
    if is_any() && !thread_end::is_exit() && SimState::with_current(|_, _| ()).is_some() {
        report_end("exit");
        sys::exit_at_once(FAILURE);
    }
}
