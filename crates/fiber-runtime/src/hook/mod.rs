//! The libc symbols that blocking code calls, defined here so that they park the fiber instead of
//! the thread.
//!
//! `std::net`, `std::os::unix::net`, `std::thread::sleep` and C libraries that are linked in call
//! libc by name, and the linker prefers a definition in the program to the one in the C library. So
//! code that was not written for fibers works with them. The hooks call the kernel by raw system
//! calls, so they never call each other. `dlsym` is used only for functions without a system call
//! of their own.
//!
//! [`guide`] says which code works in fibers, and what to avoid.
//!
//! # What is hooked
//! In a fiber, a hook tries the operation without blocking (`MSG_DONTWAIT`; the descriptor itself
//! stays blocking), and parks the fiber if it would block, by the functions that [`crate::net`]
//! uses. Outside of fibers the call is the plain system call. The last section of [`guide`] lists
//! the symbols, the exceptions, and functions that are not hooked. Run those of them that block the
//! worker on the blocking pool: [`offload`](crate::offload()).
//!
//! # Locks
//! `Mutex`, `RwLock`, `Condvar`, `Once`, `OnceLock`, `LazyLock` and `Barrier` of `std::sync` park
//! the fiber and do not block its worker. Fibers of any worker and plain threads may share one, and
//! a fiber may hold one during any wait. Neither cancellation nor the deadline of a scope ends such
//! a wait. The types of [`crate::sync`] cost less, and wake waiters in order of arrival.
//!
//! `parking_lot`, `std::thread::park`, and all that waits by it (`std::sync::mpsc`,
//! `std::thread::scope`, `crossbeam-channel`) make a fiber wait, too. This needs the program's
//! symbols: see below. `park` may return without a reason, and in a fiber it does so every second.
//!
//! In a program without symbols they block the worker. Other fibers of this worker may be woken
//! meanwhile, but run only afterwards. Threads that depend on them wait as long.
//!
//! A global allocator must wait for locks of `std` inside [`no_yield`](crate::no_yield), because
//! the runtime also allocates at moments when it cannot switch to another fiber.
//!
//! ```
//! use fiber_runtime::{Runtime, spawn};
//! use std::io::{Read, Write};
//! use std::net::{TcpListener, TcpStream};
//! use std::sync::{Arc, Mutex};
//!
//! // One thread; a lock of std held while waiting for a socket; forty conversations at once.
//! // SAFETY: no fiber waits while it uses a thread-local.
//! let runtime = unsafe { Runtime::builder().workers(1).start() }.unwrap();
//! let total = runtime.block_on(|| {
//!     let listener = TcpListener::bind("127.0.0.1:0").unwrap();
//!     let address = listener.local_addr().unwrap();
//!     let echo = spawn(move || {
//!         for stream in listener.incoming().take(40) {
//!             let mut stream = stream.unwrap();
//!             spawn(move || {
//!                 let mut word = [0; 4];
//!                 stream.read_exact(&mut word).unwrap();
//!                 stream.write_all(&word).unwrap();
//!             });
//!         }
//!     });
//!     let total = Arc::new(Mutex::new(0));
//!     let clients: Vec<_> = (0..40_u32)
//!         .map(|number| {
//!             let total = Arc::clone(&total);
//!             spawn(move || {
//!                 let mut stream = TcpStream::connect(address).unwrap();
//!                 let mut sum = total.lock().unwrap();
//!                 stream.write_all(&number.to_be_bytes()).unwrap();
//!                 let mut word = [0; 4];
//!                 stream.read_exact(&mut word).unwrap();
//!                 *sum += u32::from_be_bytes(word);
//!             })
//!         })
//!         .collect();
//!     clients.into_iter().for_each(|client| client.join().unwrap());
//!     echo.join().unwrap();
//!     *total.lock().unwrap()
//! });
//! assert_eq!(total, (0..40).sum::<u32>());
//! ```
//!
//! # Thread-locals
//! The fibers of a worker share the values of `thread_local!`. A library that records there what
//! its *thread* does is wrong about its fibers. There are exceptions: each fiber has its own copy
//! of the thread-locals of tokio, and of those by which `std`, `crossbeam-channel` and `futures`
//! wait. So blocking clients that use asynchronous ones inside (`postgres`) work in any number of
//! fibers. This needs the program's symbols, which `strip = true` removes:
//! [`private_thread_locals`] says which were found. `tokio::task_local!` remains shared.
//!
//! # What callers may rely on
//! - `errno` and return values are the kernel's: `SO_RCVTIMEO` and `SO_SNDTIMEO` expire with
//!   `EAGAIN`, a descriptor with `O_NONBLOCK` gives `EAGAIN` at once, reads are short when less is
//!   there, `clock_nanosleep` returns the error number. A call that succeeds leaves `errno` as it
//!   was.
//! - No signal ends the wait of a fiber: `EINTR` comes from plain calls only, such as `ppoll` with
//!   a mask that lets blocked signals in. Handlers run on the worker's thread meanwhile, or on any
//!   other.
//! - `O_NONBLOCK` and socket timeouts are asked of the kernel when a call first has to wait for a
//!   descriptor, and again after the process has set either on any descriptor. A change that
//!   bypasses libc (by a library's own system call instruction, or in another process that shares
//!   the open file) after a fiber has waited for that descriptor is not noticed until then.
//! - `connect` of a blocking socket makes its open file `O_NONBLOCK` for the microseconds that the
//!   system call takes, because it has no flag of its own for that. Another thread that uses the
//!   same socket just then may get `EAGAIN`, and one that sets `O_NONBLOCK` just then sets it in
//!   vain.
//! - A call on a descriptor that another fiber or thread closes, or of a fiber that is cancelled,
//!   fails with `ECANCELED`; but a cancelled fiber still writes to descriptors with `O_NONBLOCK`,
//!   as signal handlers do. The first sleep of a cancelled fiber ends early and reports success,
//!   because no caller expects anything else. Later ones take their time.
//! - Past the deadline of a scope ([`crate::with_deadline`]) a call fails as if a time-out of its
//!   own had expired: `EAGAIN` for sockets and pipes, `EINPROGRESS` for `connect`; `poll`, `select`
//!   and `epoll_wait` report nothing ready, the first sleep ends early. A call on a descriptor with
//!   `O_NONBLOCK` never waits, and works as usual.
//! - A hook never unwinds, and blocks the thread instead of switching while its fiber runs the
//!   panic hook.
//! - A fiber may hold a lock of `std::sync` across a hooked call. Writes to a log file or to
//!   descriptors 0 to 2 are plain.
//! - There is no non-blocking `accept` for a blocking descriptor, so a connection that a fiber has
//!   seen must not be gone when it takes it: once a fiber has accepted through its hook, all fibers
//!   and threads of the process that accept from the same listener take turns. Two cases are left
//!   in which the worker may block until the next connection: a listener that another *process*
//!   accepts from, and a thread that was inside `accept` before the first fiber came. Use
//!   [`crate::net::TcpListener`], or `O_NONBLOCK`, there.
//! - An `accept` that fails for lack of descriptors or memory returns its error after a
//!   millisecond, so that a loop that goes on accepting does not keep the worker.

use crate::engine::fiber::plain_calls::is_cooperative;
#[cfg(feature = "hook")]
use crate::engine::fiber::plain_calls::is_off_for_thread;

mod self_test;

#[cfg(feature = "hook")]
mod backoff;
#[cfg(feature = "hook")]
mod closing;
#[cfg(all(feature = "hook", not(target_feature = "crt-static")))]
mod condition;
#[cfg(feature = "hook")]
mod descriptor;
#[cfg(feature = "hook")]
mod destructor;
#[cfg(all(feature = "hook", not(target_feature = "crt-static")))]
mod exit;
#[cfg(feature = "hook")]
mod fortify;
#[cfg(feature = "hook")]
pub(crate) mod futex;
#[cfg(feature = "hook")]
mod initialiser;
#[cfg(feature = "hook")]
mod libc_symbol;
#[cfg(feature = "hook")]
mod lock;
#[cfg(all(feature = "hook", not(target_feature = "crt-static")))]
mod mutex;
#[cfg(all(feature = "hook", not(target_feature = "crt-static")))]
mod name;
#[cfg(all(feature = "hook", feature = "sim", not(target_feature = "crt-static")))]
mod opening;
#[cfg(feature = "hook")]
mod outcome;
#[cfg(feature = "hook")]
mod process;
#[cfg(feature = "hook")]
mod readiness;
#[cfg(feature = "hook")]
mod report;
#[cfg(feature = "sim-std")]
pub(crate) mod simulated;
#[cfg(feature = "hook")]
pub(crate) mod socket;
#[cfg(feature = "hook")]
mod stream;
#[cfg(feature = "hook")]
mod symbols;
#[cfg(feature = "hook")]
mod time;
#[cfg(feature = "hook")]
mod transfer;

#[doc = include_str!("../../docs/blocking-code.md")]
#[doc = ""]
#[doc = include_str!("symbols.md")]
pub mod guide {}

pub use crate::engine::fiber::plain_calls::disabled;
pub use crate::engine::fiber::thread_locals::{
    PrivateThreadLocals, ThreadLocalsError, private_thread_locals,
};
pub use self_test::{HookError, self_test};
pub(crate) use self_test::{check_at_start, sees_closes};

/// Whether blocking libc calls of the caller park its fiber: it is in one, hooks are compiled in,
/// and it is neither inside [`disabled`] nor in code that the dynamic loader runs.
pub fn enabled() -> bool {
    cfg!(feature = "hook") && is_cooperative()
}

/// The names of the symbols that are defined, in the order of the table in [`guide`]. None without
/// the feature `hook`. The symbols that only simulations need are not listed.
pub fn symbols() -> impl Iterator<Item = &'static str> {
    #[cfg(feature = "hook")]
    return symbols::TABLE.iter().copied().flatten().map(|symbol| symbol.name);
    #[cfg(not(feature = "hook"))]
    std::iter::empty()
}

/// Makes the linker take the symbols into every program that makes a runtime: an object file of an
/// archive is taken only if something refers to it. Also finds the locks of the dynamic loader.
pub(crate) fn link() {
    #[cfg(feature = "hook")]
    crate::sys::loader::find_loader_locks();
    #[cfg(feature = "hook")]
    for symbol in symbols::TABLE.iter().copied().flatten() {
        std::hint::black_box(symbol.address);
    }
    #[cfg(all(feature = "hook", feature = "sim", not(target_feature = "crt-static")))]
    std::hint::black_box((exit::SIMULATED, opening::SYMBOLS));
    #[cfg(feature = "sim-std")]
    simulated::link();
}

#[cfg(all(test, feature = "hook"))]
mod tests {
    use std::collections::BTreeSet;

    /// The first column of the documented table.
    fn documented() -> BTreeSet<&'static str> {
        let page = include_str!("symbols.md");
        let table = page.split("| Symbol | In a fiber | Outside a fiber |").nth(1).expect("it has the table");
        let rows = table.lines().skip(2).take_while(|line| !line.is_empty());
        rows.flat_map(|row| row.split('|').nth(1).unwrap_or_default().split('`').skip(1).step_by(2)).collect()
    }

    #[test]
    fn the_documented_table_has_just_the_symbols_that_are_defined() {
        let defined: BTreeSet<_> = super::symbols().collect();
        assert_eq!(documented(), defined);
    }
}
