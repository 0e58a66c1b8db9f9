//! The calls that end the process. In a simulated fiber they end only its host.
//!
//! This holds also where the hooks are switched off, because the status 0 would let a failing test
//! pass. Without the feature `sim`, only `exit` is defined.

mod of_std;

use std::ops::Range;

use libc::{c_int, c_void};

use crate::engine::fiber::header::Header;
use crate::engine::scheduler::simulated::{SimState, running};
use crate::engine::scheduler::worker::Worker;
use crate::engine::stack::{overflow, registers};
#[cfg(feature = "sim")]
use crate::engine::{host::DEFAULT_HOST, scheduler::simulated::leak};
use crate::hook::libc_symbol::LibcSymbol;
use crate::hook::symbols::Symbol;
use crate::sys::{self, thread_end};

/// The libc function that every program gets from this file.
pub(crate) const SYMBOLS: &[Symbol] = &[Symbol::new("exit", exit as *const ())];

/// The libc functions that only simulations need.
#[cfg(feature = "sim")]
pub(super) const SIMULATED: &[*const ()] = &[_exit as _, _Exit as _, quick_exit as _, abort as _, pause as _];

/// # Safety
/// The conditions of libc's `exit` apply.
#[unsafe(no_mangle)]
unsafe extern "C" fn exit(status: c_int) -> ! {
    static EXIT: LibcSymbol = LibcSymbol::new(c"exit");

    // SAFETY: the caller meets this function's conditions.
    unsafe { end_program(&EXIT, simulate("exit", status)) }
}

/// # Safety
/// The conditions of libc's `quick_exit` apply.
#[cfg(feature = "sim")]
#[unsafe(no_mangle)]
unsafe extern "C" fn quick_exit(status: c_int) -> ! {
    static EXIT: LibcSymbol = LibcSymbol::versioned(c"quick_exit", c"GLIBC_2.24");

    // SAFETY: the caller meets this function's conditions.
    unsafe { end_program(&EXIT, simulate("quick_exit", status)) }
}

#[cfg_attr(feature = "sim", unsafe(no_mangle))]
pub(super) extern "C" fn _exit(status: c_int) -> ! {
    sys::exit_at_once(simulate("_exit", status))
}

#[cfg(feature = "sim")]
#[unsafe(no_mangle)]
extern "C" fn _Exit(status: c_int) -> ! {
    _exit(status)
}

/// Ends a host as `exit` does. An abort during a panic, or outside a host, still ends the program:
/// its status cannot be taken for success, and nothing can be relied on afterwards.
#[cfg(feature = "sim")]
#[unsafe(no_mangle)]
extern "C" fn abort() -> ! {
    static ABORT: LibcSymbol = LibcSymbol::new(c"abort");

    if running::is_any() && !thread_end::is_exit() {
        Worker::with_current_fiber(|worker, fiber| {
            let Some(sim) = worker.sim() else { return };
            if fiber.host() != DEFAULT_HOST && !std::thread::panicking() && !is_in_signal_handler(fiber) {
                leak::print(format_args!(
                    "fiber {} aborts its host, with MOON_SEED={}",
                    fiber.describe(),
                    sim.seed
                ));
                sim.exit(worker, fiber, "abort");
            }
            running::report_end("abort");
        });
    }
    match ABORT.address() {
        // SAFETY: libc's function of that name has this type, and no condition.
        Some(address) => unsafe { std::mem::transmute::<*const c_void, extern "C" fn() -> !>(address)() },
        None => sys::exit_at_once(running::FAILURE),
    }
}

/// `std::process::exit` calls this for ever while another thread exits: see [`of_std`].
#[cfg(feature = "sim")]
#[unsafe(no_mangle)]
extern "C" fn pause() -> c_int {
    if SimState::with_current(|_, _| ()).is_some() && running::is_any() && of_std::is_caller() {
        exit_in_fiber("exit");
    }
    // SAFETY: there are no descriptors, no timeout and no mask, so only a signal ends the call.
    crate::hook::outcome::plain(unsafe { sys::syscall6(libc::SYS_ppoll, 0, 0, 0, 0, 0, 0) }) as c_int
}

/// Does not return in a simulated fiber. Otherwise returns the status with which the program ends.
fn simulate(call: &str, status: c_int) -> c_int {
    if !running::is_any() || thread_end::is_exit() {
        return status;
    }
    exit_in_fiber(call);
    // The main thread may end its program beside a simulation, as it does when it returns.
    let is_in_test = SimState::with_current(|_, _| ()).is_some() || !thread_end::is_main_thread();
    if !is_in_test {
        return status;
    }
    running::report_end(call);
    // A parent sees only the lowest byte.
    if status & 0xff == 0 { running::FAILURE } else { status }
}

/// Does not return in a simulated fiber.
fn exit_in_fiber(call: &str) {
    Worker::with_current_fiber(|worker, fiber| {
        if let Some(sim) = worker.sim().filter(|_| !is_in_signal_handler(fiber)) {
            if call == "exit" {
                of_std::undo();
            }
            sim.exit(worker, fiber, call);
        }
    });
}

/// # Safety
/// `function` is one of libc's functions that end the program with a status, and may be called.
unsafe fn end_program(function: &LibcSymbol, status: c_int) -> ! {
    thread_end::begin_exit();
    let Some(address) = function.address() else { sys::exit_at_once(status) };
    // SAFETY: the caller meets this function's conditions.
    unsafe { std::mem::transmute::<*const c_void, unsafe extern "C" fn(c_int) -> !>(address)(status) }
}

/// Whether a signal has interrupted the calling `fiber`. A call in a signal handler acts on the
/// real process, and not on the simulated host.
fn is_in_signal_handler(fiber: &Header) -> bool {
    /// The addresses of the fiber's stack, and the result.
    type Search = (Range<u64>, bool);
    unsafe extern "C" {
        fn _Unwind_Backtrace(
            look: extern "C" fn(*mut c_void, *mut c_void) -> c_int,
            search: *mut c_void,
        ) -> c_int;
        fn _Unwind_GetIPInfo(frame: *mut c_void, is_interrupted: *mut c_int) -> usize;
        fn _Unwind_GetCFA(frame: *mut c_void) -> usize;
    }

    /// Any result but zero ends the search.
    extern "C" fn look(frame: *mut c_void, search: *mut c_void) -> c_int {
        let mut is_interrupted = 0;
        // SAFETY: the unwinder passes its frame, and the pointer from below.
        unsafe {
            let (stack, is_found) = &mut *search.cast::<Search>();
            _Unwind_GetIPInfo(frame, &raw mut is_interrupted);
            // The frame of the worker that has resumed the fiber looks interrupted, too.
            *is_found = is_interrupted != 0 && stack.contains(&(_Unwind_GetCFA(frame) as u64));
        }
        is_interrupted
    }

    if overflow::is_on_alternate_stack() {
        return true;
    }
    let mut search: Search = (registers::frames_of(fiber), false);
    // SAFETY: the callback has the expected signature, and the search lives through the call.
    unsafe { _Unwind_Backtrace(look, (&raw mut search).cast()) };
    search.1
}
