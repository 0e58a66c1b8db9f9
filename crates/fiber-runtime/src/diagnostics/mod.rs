//! Shows what fibers do, and reports those that block a worker.
//!
//! # Dumps
//! [`dump`] (or [`Handle::dump`](crate::Handle::dump), for one runtime) lists every fiber: number,
//! name, state, what it waits for and since when, and the functions it is in. [`dump_on_signal`]
//! prints that whenever the process gets a signal. Nothing is recorded in advance, so a program
//! that is not asked pays nothing.
//!
//! A worker lists its fibers between two resumes. A worker that stays in one fiber for a fifth of a
//! second is interrupted by a signal (SIGURG, to that thread alone), and the handler reads its
//! fibers.
//!
//! # Hogs
//! A fiber gives its worker back when it waits. A fiber that computes for long, or blocks in a
//! system call that is not hooked, keeps all other fibers of its worker waiting. The monitor, a
//! thread of the process, looks at each worker every half [limit](crate::Builder::hog_limit) and
//! reports a fiber that has computed or blocked for the limit:
//! - as a warning of one line through `tracing`, at most once a second, with the fiber's stack as a
//!   second event of the level `DEBUG`;
//! - to the runtime's [callback](crate::Builder::on_hog) as a [`HogReport`] with the stack;
//! - in [`WorkerMetrics::hogs`](crate::WorkerMetrics::hogs).
//!
//! It is reported again when it has gone on for ten times as long. Stacks are read only for the
//! callback and for subscribers to `DEBUG`. A program without a `tracing` subscriber and without a
//! callback gets a line on standard error when a system call blocks a worker for a tenth of a
//! second, or a computation holds it for a fifth, at most every ten minutes.
//!
//! What to do: call [`yield_now`](crate::yield_now) in long loops, or run the work in
//! [`offload`](crate::offload). Other workers take the un-started fibers that are queued behind a
//! hog. Those that have started wait for it: a fiber never changes its worker.
//!
//! The kernel reports what the worker's thread did. Time in which it was ready and the system ran
//! other threads does not count: a busy machine causes no reports. The monitor costs a worker
//! nothing. It looks some hundred times a second while the process is busy, twenty times while it
//! has little to do, and not at all while no fiber runs.
//!
//! # Waits that block the worker
//! The hooks cannot park the fiber in some waits: for wakes of a futex that name certain bits, and
//! for words in thread-locals, which `rayon` uses. In a program without symbols, this also concerns
//! `parking_lot` and `std::thread::park`, and all that waits by it (`std::sync::mpsc`,
//! `std::thread::scope`, crossbeam-channel). The first wait of each kind is reported with the name
//! of the fiber and a replacement: as a warning through `tracing`, with its stack at the level
//! `DEBUG`, and in [`blocking_waits`].
//! [`WorkerMetrics::blocking_waits`](crate::WorkerMetrics::blocking_waits) counts all of them.
//!
//! # Stack sizes
//! A stack costs address space, and memory only as far as it is used: the size matters little as
//! long as it is enough. To choose one, build the runtime with
//! [`stack_probe`](crate::Builder::stack_probe), let it do everything it does at its deepest
//! (errors, panics with `RUST_BACKTRACE=1`, the largest inputs, the build that is shipped:
//! unoptimised frames are several times larger), and print
//! [`Handle::stack_usage`](crate::Handle::stack_usage):
//!
//! ```
//! # let runtime = unsafe { fiber_runtime::Runtime::builder().workers(1).stack_probe(true).start() }.unwrap();
//! # runtime.handle().spawn_with(fiber_runtime::FiberBuilder::new().name("parser"), || ()).join().unwrap();
//! let table = runtime.stack_usage();
//! println!("{table}");
//! let parser = table.get("parser").expect("a fiber of this name has ended");
//! assert!(parser.used <= parser.size);
//! ```
//!
//! Twice the used size is a good choice. Sizes are powers of two. If the fibers of one name use far
//! more than the others, give them a size of their own
//! ([`FiberBuilder::stack_size`](crate::FiberBuilder::stack_size)), or move their deep calls to
//! [`offload`](crate::offload). A fiber that runs off its stack ends the process with a report of
//! its name and size.
//!
//! # The signal and system calls
//! The handler runs on the alternate stack and is installed with `SA_RESTART`, so `read`, `write`,
//! `recv`, `send`, `accept`, `connect`, `open`, `wait4`, `ioctl`, `flock` and waits for a `Mutex`
//! go on by themselves. As `signal(7)` has it, the kernel fails some calls with `EINTR` all the
//! same: `poll`, `select`, `epoll_wait`, `nanosleep`, `sleep`, `pause`, `sigtimedwait`, `semop`,
//! `msgrcv`, `io_getevents`, and socket calls with `SO_RCVTIMEO` or `SO_SNDTIMEO`. `std` retries
//! those of them that it calls. This affects only calls that block a worker: a fiber that waits
//! through the runtime or a hook is off its worker and is never interrupted. A worker is
//! interrupted only when it has been in one fiber for long, by a dump or by a monitor that is to
//! report stacks.
//!
//! # Processors
//! Backtraces are known on x86-64 Linux. On aarch64 a dump has everything else.

#[cfg(feature = "hook")]
pub(crate) mod blocking;
pub(crate) mod dump;
pub(crate) mod monitor;
pub(crate) mod stack_usage;

#[cfg(feature = "hook")]
pub use blocking::{BlockingKind, BlockingWait, blocking_waits};
pub use dump::{
    Answer, Backtrace, Dump, FiberDump, FiberState, Frame, RuntimeDump, WorkerDump, dump, dump_on_signal,
};
pub use monitor::HogReport;
pub use stack_usage::{StackUsage, StackUsageTable};

use crate::spawning::Handle;

impl Handle {
    /// Describes every fiber; see [`diagnostics::dump`](crate::diagnostics::dump).
    pub fn dump(&self) -> RuntimeDump {
        dump::dump_one(&self.shared)
    }

    /// How deep fibers have used their stacks, by name. Empty unless the runtime was built with
    /// [`stack_probe`](crate::Builder::stack_probe).
    pub fn stack_usage(&self) -> StackUsageTable {
        stack_usage::table(&self.shared)
    }
}
