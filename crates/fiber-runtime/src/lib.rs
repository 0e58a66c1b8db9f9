//! Stackful fibers for Rust that make ordinary blocking code scale.
//!
//! A fiber is a function with its own stack. Where a thread would block, a fiber parks, and its
//! thread runs other fibers. A [`Runtime`] runs any number of fibers on a few threads, its workers.
//!
//! A fiber stays on the worker that starts it, so its stack never changes threads. Idle workers
//! steal only fibers that have not started. The fibers of a worker share its thread-locals, so no
//! fiber may wait in the middle of some uses of those. A program promises that once, when it calls
//! the unsafe [`Builder::start`]. Under this condition [`spawn`] and all else is safe.
//!
//! ```
//! use fiber_runtime::{Runtime, spawn, time};
//! use std::time::Duration;
//!
//! // SAFETY: no fiber waits while it uses a thread-local.
//! let runtime = unsafe { Runtime::builder().workers(2).start() }.unwrap();
//! let total: u64 = runtime.block_on(|| {
//!     let sleepers: Vec<_> = (0..1000)
//!         .map(|n| spawn(move || { time::sleep(Duration::from_millis(5)); n }))
//!         .collect();
//!     sleepers.into_iter().map(|sleeper| sleeper.join().unwrap()).sum()
//! });
//! assert_eq!(total, 499_500);
//! ```
//!
//! Contents:
//! - [`spawn`], [`spawn_local`], [`spawn_on`], [`FiberBuilder`], [`JoinHandle`], [`Fiber`]: fibers;
//!   [`park`], [`yield_now`], [`yield_last`], [`time`]: waiting; [`offload`]: blocking work.
//! - [`scope`](scope()): fibers that borrow; [`JoinSet`]: many, joined as they end;
//!   [`fiber_local!`]: what each has for itself; [`run_stage`]: a loop that borrows a worker.
//! - [`Fiber::cancel`], [`CancelToken`], [`Cancelled`], [`shielded`], [`with_deadline`],
//!   [`with_timeout`]: ending what waits.
//! - [`Runtime`], [`Handle`], [`Metrics`] (as a table, or for Prometheus): the runtime.
//! - [`sync`], [`select!`], [`net`], [`hook`]: locks and channels, waiting for several at once,
//!   sockets, and the libc calls of code that knows nothing of fibers.
//! - [`pipe`], [`process`], [`signal`], [`fs`], [`fd`]: the rest of the system; descriptors of any
//!   other kind.
//! - [`io_manager`]: descriptor events and timers with callbacks, for programs written for monsoon.
//! - [`diagnostics`]: what every fiber does and where, which fiber holds a worker, how deep stacks
//!   are used; [`trace`]: `tracing` spans that belong to fibers; [`time_runs`]: how long code keeps
//!   its worker.
//! - [`stacks`]: the size of stacks, and how many fibers can have one.
//! - [`exposition`]: metrics as text, for people and for Prometheus.
//! - [`cache`]: a prefetch for code without `unsafe`.
//! - [`sim`]: the same runtime on virtual time, with simulated hosts and TCP, from a seed;
//!   [`random()`] and [`time::date`] follow it.
//! - [`soundness`]: when all this is safe, and which test shows it.
//!
//! # Features
//! All features but `sim-std` are on by default.
//!
//! | feature | what it adds |
//! |---|---|
//! | `hook` | the libc calls of other code park the fiber; without it, only this crate's types do |
//! | `diagnostics` | [`diagnostics`], its settings of [`Builder`], and the list of fibers in a [`StopReport`] |
//! | `io_manager` | [`io_manager`] |
//! | `sim` | running simulations: [`sim::Sim`], [`sim::Explorer`], [`sim::Host`], [`sim::network`], [`sim::Group`] |
//! | `sim-std` | in a simulation, `std::net`, `Instant`, `SystemTime` and `HashMap` follow the seed |

pub mod cpu;
#[cfg(feature = "diagnostics")]
pub mod diagnostics;
mod engine;
pub mod exposition;
pub mod fd;
mod forked;
pub mod fs;
mod histogram;
pub mod hook;
#[cfg(feature = "io_manager")]
pub mod io_manager;
mod metrics;
pub mod net;
mod panic_hook;
pub mod pipe;
mod primitive;
pub mod process;
mod profile;
mod random;
mod runtime;
pub mod signal;
pub mod sim;
mod splitmix;
#[doc = include_str!("../docs/soundness.md")]
#[doc = ""]
#[doc = include_str!("soundness_rules.md")]
pub mod soundness {}
mod spawning;
mod spin;
pub mod stacks;
pub mod sync;
mod sys;
#[cfg(test)]
mod testing;
pub mod time;
pub mod trace;

pub use engine::blocking::{OffloadThread, offload};
pub use engine::cache;
pub use engine::fiber::run_timer::{Runs, time_runs};
pub use engine::fiber::{
    AccessError, Cancelled, Elapsed, Fiber, FiberLocal, JoinError, JoinFuture, JoinHandle, Priority, Wake,
    current, current_deadline, in_fiber, no_yield, park, park_until, ready_fibers, shielded, try_current,
    with_deadline, with_timeout, yield_last, yield_now,
};
pub use engine::reactor::deferral::{IoDeferral, defer_io};
pub use engine::scheduler::random::random;
#[cfg(feature = "io_manager")]
pub use io_manager::IoManager;
pub use metrics::{Metrics, RunTimes, WorkerMetrics};
pub use runtime::{Builder, Runtime, StopReport};
pub use spawning::{
    Batch, CancelToken, FiberBuilder, Handle, JoinSet, Scope, ScopedJoinHandle, run_stage, scope, spawn,
    spawn_local, spawn_on,
};
