//! Settings of a runtime, and its start.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_deque::Worker as Deque;

use super::{CallerWorker, Runtime};
#[cfg(feature = "diagnostics")]
use crate::diagnostics::monitor::{HogReport, OnHog};
use crate::engine::config::Config;
use crate::engine::fiber::header::Unstarted;
use crate::engine::scheduler::port::{Port, State};
use crate::engine::scheduler::shared::{Shared, SharedRef};
use crate::engine::scheduler::worker::Worker;
use crate::engine::stack::{self, overflow};
use crate::profile;
use crate::spawning::{CancelToken, Handle};

/// Settings for a [`Runtime`].
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until `start`"]
pub struct Builder {
    config: Config,
    #[cfg(feature = "diagnostics")]
    on_hog: Option<OnHog>,
}

impl Builder {
    pub(super) fn new() -> Self {
        Builder {
            config: Config::default(),
            #[cfg(feature = "diagnostics")]
            on_hog: None,
        }
    }

    /// The number of workers, 1 to 1024. Default: one per available processor.
    pub fn workers(mut self, workers: usize) -> Self {
        self.config.workers = workers;
        self
    }

    /// Whether the thread that calls [`start`](Builder::start) is worker 0 while it is inside
    /// `block_on` or `stop`. Then one thread fewer is started. Default: no. Between these calls the
    /// fibers of worker 0 do not run. At the end of the thread, its started fibers are cancelled,
    /// and the thread waits for them, because they may use its thread-locals.
    pub fn use_caller(mut self, use_caller: bool) -> Self {
        self.config.use_caller = use_caller;
        self
    }

    /// The name, from which those of the threads derive. Default: `moon`.
    pub fn name(mut self, name: &str) -> Self {
        self.config.name = name.to_owned();
        self
    }

    /// Bytes of stack a fiber gets, the guard not counted, rounded up to a power of two between
    /// 16 KiB and 64 MiB, and to a page. Default: 1 MiB. Only what is touched costs memory: see
    /// [`stacks`](crate::stacks).
    pub fn stack_size(mut self, bytes: usize) -> Self {
        self.config.stack_class = stack::class_of(bytes);
        self
    }

    /// The most threads [`offload`](crate::offload) may use. Default: 64. They start when needed.
    pub fn blocking_threads(mut self, threads: usize) -> Self {
        self.config.blocking_threads = threads;
        self
    }

    /// The most threads of the blocking pool that look names up at the same time, so that files can
    /// be read while a name server does not answer. Default: half of
    /// [`blocking_threads`](Self::blocking_threads).
    pub fn blocking_lookups(mut self, threads: usize) -> Self {
        self.config.blocking_lookups = Some(threads);
        self
    }

    /// The most calls that may wait for a thread of the blocking pool; further callers wait for
    /// room. As many name lookups may wait besides. Default: 1024.
    pub fn blocking_queue(mut self, calls: usize) -> Self {
        self.config.blocking_queue = calls;
        self
    }

    /// How long a thread of the blocking pool waits for work before it ends. Default: 10 seconds.
    pub fn blocking_keep_alive(mut self, keep_alive: Duration) -> Self {
        self.config.blocking_keep_alive = keep_alive;
        self
    }

    /// Whether the libc calls of this runtime's fibers are hooked ([`hook`](crate::hook)). Default:
    /// yes, if the crate was built with its feature `hook`. Without hooks, ordinary blocking code
    /// blocks the worker, and only this crate's own types park; a fiber cannot switch them on
    /// again.
    pub fn hooks(mut self, hooks: bool) -> Self {
        self.config.hooks = hooks;
        self
    }

    /// Whether to measure how deep fibers use their stacks, for
    /// [`Handle::stack_usage`](crate::Handle::stack_usage). Default: no. It makes the end of each
    /// fiber cost about 60 µs for each MiB of its stack; see
    /// [`diagnostics`](crate::diagnostics#stack-sizes).
    #[cfg(feature = "diagnostics")]
    pub fn stack_probe(mut self, probe: bool) -> Self {
        self.config.stack_probe = probe;
        self
    }

    /// Whether SIGUSR1 makes the process write a dump of its fibers to the standard error. Default:
    /// no. See [`diagnostics::dump_on_signal`](crate::diagnostics::dump_on_signal), which takes
    /// other signals too.
    #[cfg(feature = "diagnostics")]
    pub fn dump_on_signal(mut self, dump: bool) -> Self {
        self.config.dump_on_signal = dump;
        self
    }

    /// How long a fiber may compute, or block its worker in a system call, before it is a hog:
    /// reported as a warning through `tracing`, to [`on_hog`](Builder::on_hog), and in
    /// [`WorkerMetrics::hogs`](crate::WorkerMetrics::hogs). Zero switches it off. Default: 10 ms.
    /// See [`diagnostics`](crate::diagnostics#hogs).
    #[cfg(feature = "diagnostics")]
    pub fn hog_limit(mut self, limit: Duration) -> Self {
        self.config.hog_limit = limit;
        self
    }

    /// Calls `callback` for every hog, on the monitor's thread. It must not block for long, because
    /// the monitor does not work meanwhile. The report contains the stack of the fiber. To read it,
    /// the monitor [interrupts](crate::diagnostics#the-signal-and-system-calls) the fiber.
    #[cfg(feature = "diagnostics")]
    pub fn on_hog(mut self, callback: impl Fn(&HogReport) + Send + Sync + 'static) -> Self {
        self.on_hog = Some(OnHog(Arc::new(callback)));
        self
    }

    /// Whether [`start`](Builder::start) accepts a program that was built with `panic = "abort"`.
    /// Default: no. Timeouts and cancellations unwind, so in such a program these abort the process
    /// if they meet a fiber that waits: [`with_timeout`](crate::with_timeout),
    /// [`Fiber::cancel`](crate::Fiber::cancel), and stopping or dropping the runtime.
    pub fn allow_panic_abort(mut self, allow: bool) -> Self {
        self.config.allow_panic_abort = allow;
        self
    }

    /// Whether [`start`](Builder::start) accepts a program without symbols (`strip = true`), or one
    /// whose symbols it cannot use, as with a statically linked libc. Default: no. In such a
    /// program `std::sync::mpsc`, `std::thread::park` and `parking_lot` block the worker, fibers
    /// share the thread-locals of tokio, and fibers must not call `rayon`. The types of this crate,
    /// sockets, sleeps and the locks of `std::sync` work as usual.
    pub fn allow_stripped(mut self, allow: bool) -> Self {
        self.config.allow_stripped = allow;
        self
    }

    /// Starts the workers.
    ///
    /// ```
    /// // SAFETY: no fiber waits while it uses a thread-local.
    /// let runtime = unsafe { fiber_runtime::Runtime::builder().workers(2).start() }?;
    /// assert_eq!(runtime.block_on(|| fiber_runtime::spawn(|| 6 * 7).join().unwrap()), 42);
    /// # Ok::<(), std::io::Error>(())
    /// ```
    ///
    /// # Safety
    /// The fibers of a worker share the thread-locals of its thread, and take turns wherever one
    /// waits. So no code that runs in a fiber of this runtime, libraries included, may wait
    /// - in the initialiser of a `thread_local!`, or
    /// - while unsafe code relies on having a thread-local for itself. `scoped-tls` does, and so do
    ///   `wasmtime`, `pyo3` and LMDB, and `rayon` in a program without symbols.
    ///
    /// A wait is any call that can block or yield: I/O, a sleep, a channel, and also a lock of
    /// `std::sync` that is held elsewhere. Inside [`no_yield`](crate::no_yield) and
    /// [`offload`](crate::offload) code may do both. [`soundness`](crate::soundness) has the
    /// details.
    ///
    /// # Errors
    /// - `Unsupported` for a program that was built with `panic = "abort"` or has no symbols,
    ///   unless [`allow_panic_abort`](Builder::allow_panic_abort) or
    ///   [`allow_stripped`](Builder::allow_stripped) accepts that.
    /// - `InvalidInput` for settings outside their limits.
    /// - The system's error if it has no threads or descriptors left, or refuses a guarded stack.
    pub unsafe fn start(self) -> io::Result<Runtime> {
        self.config.validate()?;
        // Symbols are read once for the process, so a lack of descriptors must show before that.
        drop(crate::sys::eventfd()?);
        profile::check(&self.config)?;
        stack::check(self.config.stack_class).map_err(failure_to("make a stack for a fiber"))?;
        self.start_workers(None)
    }

    /// Starts one worker with the settings of `outer`. Its fibers count as those of `outer`, so the
    /// caller of [`start`](Builder::start) has vouched for them.
    pub(super) fn start_inner(outer: &Handle, name: &str, spawns_outside: bool) -> io::Result<Runtime> {
        let mut builder = Builder::new();
        builder.config =
            Config { hog_limit: Duration::ZERO, dump_on_signal: false, ..outer.shared.config().clone() };
        builder.config.spawns_outside = spawns_outside;
        builder.workers(1).use_caller(false).name(name).start_workers(Some(outer.shared.clone()))
    }

    fn start_workers(self, outer: Option<SharedRef>) -> io::Result<Runtime> {
        let config = self.config;
        overflow::install();
        crate::panic_hook::install();
        crate::forked::install();
        crate::hook::link();
        if config.hooks {
            crate::hook::check_at_start();
        }
        #[cfg(feature = "diagnostics")]
        if config.dump_on_signal {
            crate::diagnostics::dump::dump_on_signal(libc::SIGUSR1)?;
        }
        let count = config.workers;
        let use_caller = config.use_caller;
        let name = config.name.clone();
        let ports: Box<[&'static Port]> = (0..count).map(|_| Port::acquire()).collect();
        let deques: Vec<Deque<Unstarted>> = (0..count).map(|_| Deque::new_lifo()).collect();
        let stealers = deques.iter().map(Deque::stealer).collect();
        let mut shared = Shared::new(config, ports, stealers, Box::new(CancelToken::new()));
        shared.outer = outer;
        let shared = Arc::new(shared);
        #[cfg(feature = "diagnostics")]
        crate::diagnostics::dump::register(&shared);
        // From here on dropping `runtime` ends the workers started so far.
        let mut runtime = Runtime { shared, threads: Vec::new(), caller: None, stopped: false };
        for (index, deque) in deques.into_iter().enumerate() {
            if index == 0 && use_caller {
                runtime.caller = Some(CallerWorker::new(Worker::new(runtime.shared.clone(), 0, deque)?));
                continue;
            }
            // The eventfd exists before other threads can post.
            runtime.shared.ports()[index].eventfd()?;
            // The worker counts as running already, although its thread may start a little later.
            // So fibers that are placed by load can be sent there at once.
            runtime.shared.ports()[index].set_state(crate::engine::scheduler::port::State::Running);
            let shared = runtime.shared.clone();
            let (report, started) = std::sync::mpsc::sync_channel(1);
            let thread = std::thread::Builder::new().name(format!("{name}-{index}")).spawn(move || {
                let worker = match Worker::new(shared, index, deque) {
                    Ok(worker) => worker,
                    Err(error) => return drop(report.send(Err(error))),
                };
                drop(report.send(Ok(())));
                drop(report);
                run_worker(&worker);
            });
            runtime.threads.push(Some(thread.map_err(failure_to("start a thread"))?));
            started.recv().unwrap_or_else(|_| Err(io::Error::other("a worker ended before it started")))?;
        }
        #[cfg(feature = "diagnostics")]
        if !runtime.shared.config().hog_limit.is_zero() {
            crate::diagnostics::monitor::watch(&runtime.shared, self.on_hog)?;
        }
        Ok(runtime)
    }
}

/// Returns a function that adds to an error what the runtime was doing.
fn failure_to(action: &'static str) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("the runtime cannot {action}: {error}"))
}

/// Runs a worker on its own thread, until the runtime ends.
fn run_worker(worker: &Worker) {
    let _alternate = overflow::AlternateStack::for_this_thread();
    let _entered = worker.enter();
    worker.port().set_state(State::Running);
    worker.run_until(&|worker| worker.shared().is_shut_down() && worker.is_empty());
    worker.port().set_state(State::Away);
}
