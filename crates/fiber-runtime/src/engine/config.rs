//! The settings of a runtime, with defaults and limits.

use std::io;
use std::time::Duration;

use crate::engine::stack;

/// Bytes of stack a fiber gets by default, the guard not counted. It is the same in all profiles,
/// so a program's tests meet the limit of its release. A page table of 4 KiB covers 2 MiB: with the
/// 2 MiB of a thread, each fiber would have its own, and a parked one would take more than 8 KiB.
pub(crate) const DEFAULT_STACK: usize = 1 << 20;

/// The most workers of a runtime. A larger number is surely a mistake.
pub(crate) const MAX_WORKERS: usize = 1024;

/// Threads of the blocking pool by default. Calls may take seconds, and files must be
/// read meanwhile.
const DEFAULT_BLOCKING_THREADS: usize = 64;
/// By default, name lookups use one in `LOOKUP_SHARE` threads of the blocking pool.
const LOOKUP_SHARE: usize = 2;
/// Calls that may wait for a thread of the blocking pool; a caller beyond that waits for room.
const DEFAULT_BLOCKING_QUEUE: usize = 1024;
/// How long a thread of the blocking pool waits for work before it leaves.
const DEFAULT_BLOCKING_KEEP_ALIVE: Duration = Duration::from_secs(10);
/// How long a fiber may hold its worker by default. Go preempts a goroutine after the same time.
const DEFAULT_HOG_LIMIT: Duration = Duration::from_millis(10);

/// A validated configuration.
#[derive(Clone, Debug)]
pub(crate) struct Config {
    pub(crate) workers: usize,
    pub(crate) use_caller: bool,
    pub(crate) name: String,
    /// Whether this is the runtime of a dedicated thread whose fibers spawn on the outer workers.
    pub(crate) spawns_outside: bool,
    pub(crate) stack_class: u8,
    pub(crate) blocking_threads: usize,
    /// The most threads that look names up at the same time.
    pub(crate) blocking_lookups: Option<usize>,
    pub(crate) blocking_queue: usize,
    pub(crate) blocking_keep_alive: Duration,
    /// Whether libc calls of its fibers are hooked.
    pub(crate) hooks: bool,
    /// Whether the program may start although it has `panic = "abort"`.
    pub(crate) allow_panic_abort: bool,
    /// Whether the program may start although it has no symbols.
    pub(crate) allow_stripped: bool,
    /// Whether to measure how deep stacks are used.
    pub(crate) stack_probe: bool,
    /// Whether SIGUSR1 gives a dump.
    pub(crate) dump_on_signal: bool,
    /// How long a fiber may hold its worker before it is reported. Zero turns the reports off.
    pub(crate) hog_limit: Duration,
}

impl Config {
    /// The configuration of a simulation: one worker, the calling thread.
    pub(crate) fn for_simulation() -> Self {
        Config { workers: 1, use_caller: true, name: "sim".to_owned(), ..Config::default() }
    }

    /// The most threads that look names up at the same time, at least one.
    pub(crate) fn lookup_threads(&self) -> usize {
        self.blocking_lookups.unwrap_or(self.blocking_threads / LOOKUP_SHARE).max(1)
    }

    /// Checks the limits.
    pub(crate) fn validate(&self) -> io::Result<()> {
        let refuse = |message: String| Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        if self.workers == 0 || self.workers > MAX_WORKERS {
            return refuse(format!("a runtime has 1 to {MAX_WORKERS} workers, not {}", self.workers));
        }
        if self.blocking_lookups == Some(0) {
            return refuse("name lookups need a thread of the blocking pool, not 0".to_owned());
        }
        if self.blocking_threads == 0 || self.blocking_queue == 0 {
            return refuse(format!(
                "the blocking pool needs threads and a queue, not {} and {}",
                self.blocking_threads, self.blocking_queue
            ));
        }
        Ok(())
    }
}

impl Default for Config {
    fn default() -> Self {
        Config {
            workers: std::thread::available_parallelism().map_or(1, usize::from),
            use_caller: false,
            name: "moon".to_owned(),
            spawns_outside: false,
            stack_class: stack::class_of(DEFAULT_STACK),
            blocking_threads: DEFAULT_BLOCKING_THREADS,
            blocking_lookups: None,
            blocking_queue: DEFAULT_BLOCKING_QUEUE,
            hooks: true,
            allow_panic_abort: false,
            allow_stripped: false,
            stack_probe: false,
            dump_on_signal: false,
            hog_limit: DEFAULT_HOG_LIMIT,
            blocking_keep_alive: DEFAULT_BLOCKING_KEEP_ALIVE,
        }
    }
}
