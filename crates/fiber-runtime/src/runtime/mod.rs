//! The runtime: starts workers, spawns on them, and ends them.
//!
//! - [`builder`] has the settings and the start, and [`caller`] the worker of the thread that built
//!   the runtime.
//!   [`dedicated`] gives a fiber its own thread, and [`stop`] ends the runtime.

mod builder;
mod caller;
mod dedicated;
mod stop;

use std::fmt;
use std::thread::JoinHandle as ThreadHandle;
use std::time::Duration;

pub use builder::Builder;
use caller::CallerWorker;
pub use stop::StopReport;

#[cfg(feature = "diagnostics")]
use crate::diagnostics::{RuntimeDump, StackUsageTable};
use crate::engine::fiber::{
    JoinError, JoinHandle, Placement, SpawnOptions, Spawner, cancel, spawn_unchecked,
};
use crate::engine::scheduler::shared::SharedRef;
use crate::engine::scheduler::worker::Worker;
use crate::metrics::Metrics;
use crate::spawning::{CancelToken, FiberBuilder, Handle, spawn_from_outside, stop_token_of};

/// How long dropping a runtime waits for its fibers before it cancels them.
const DROP_DEADLINE: Duration = Duration::from_millis(100);

/// Worker threads and everything that runs on them.
///
/// ```
/// // SAFETY: no fiber waits while it uses a thread-local.
/// let runtime = unsafe { fiber_runtime::Runtime::builder().workers(2).name("demo").start() }.unwrap();
/// let sum = runtime.block_on(|| {
///     let halves: Vec<_> = (0..2).map(|half| fiber_runtime::spawn(move || half * 21)).collect();
///     halves.into_iter().map(|half| half.join().unwrap()).sum::<i32>() * 2
/// });
/// assert_eq!(sum, 42);
/// let report = runtime.stop(std::time::Duration::from_secs(1));
/// assert!(report.is_clean());
/// ```
///
/// Dropping a runtime stops it, with a short deadline.
pub struct Runtime {
    shared: SharedRef,
    threads: Vec<Option<ThreadHandle<()>>>,
    caller: Option<CallerWorker>,
    stopped: bool,
}

impl Runtime {
    /// Settings for a runtime. [`Builder::start`] starts it.
    pub fn builder() -> Builder {
        Builder::new()
    }

    /// A handle that spawns here and can be kept, cloned and sent.
    pub fn handle(&self) -> Handle {
        Handle { shared: self.shared.clone() }
    }

    /// Spawns a fiber on the less loaded of two workers.
    pub fn spawn<F, T>(&self, body: F) -> JoinHandle<T>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        spawn_from_outside(&self.shared, FiberBuilder::new(), body)
    }

    /// Spawns a fiber on worker `worker`.
    ///
    /// # Panics
    /// Panics when that worker does not exist.
    #[track_caller]
    pub fn spawn_on<F, T>(&self, worker: usize, body: F) -> JoinHandle<T>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        spawn_from_outside(&self.shared, FiberBuilder::new().worker(worker), body)
    }

    /// Runs `body` as a fiber, waits for it and returns its result. With `use_caller`, and on the
    /// thread that built the runtime, the thread is worker 0 meanwhile; otherwise it sleeps. Called
    /// in a fiber, it parks that fiber.
    ///
    /// If the calling fiber is cancelled, or the deadline of a scope around the call passes, the
    /// fiber that runs `body` is cancelled; the call ends when that fiber has.
    ///
    /// # Panics
    /// Panics if `body` panics, and if the fiber is cancelled because the runtime stops. Also
    /// panics in a simulation, whose clock cannot wait for threads.
    #[track_caller]
    pub fn block_on<F, T>(&self, body: F) -> T
    where
        F: FnOnce() -> T + Send,
        T: Send,
    {
        let (mut body, mut value) = (Some(body), None);
        // SAFETY: the closure and its value are `Send`.
        let outcome = unsafe { self.run_to_end(&mut || value = body.take().map(|body| body())) };
        // A fiber that was cancelled before its start has not taken the closure. It is dropped
        // here, because a panic of its destructor would abort the process once another panic is
        // unwinding.
        drop(body);
        if let Err(error) = outcome {
            error.resume();
        }
        value.expect("a fiber that ends well has called its closure")
    }

    /// Runs the closure of [`block_on`](Runtime::block_on), of any type. Compiled once.
    ///
    /// # Safety
    /// `body` may be called on another thread.
    #[track_caller]
    unsafe fn run_to_end(&self, body: &mut dyn FnMut()) -> Result<(), JoinError> {
        let is_simulated = Worker::with_current(|worker| worker.sim().is_some()) == Some(true);
        assert!(!is_simulated, "Runtime::block_on is called in a simulation");
        let options = SpawnOptions { name: Some("block_on".into()), ..SpawnOptions::default() };
        match self.caller_here() {
            Some(caller) => {
                let _driving = caller.drive();
                // SAFETY: this function does not return before the fiber has ended, and the fiber
                // stays on this thread.
                let main = unsafe {
                    spawn_unchecked(&Spawner::Worker(caller.worker()), options, Placement::Here, body)
                };
                let main = AbortOnUnwind::guard(main);
                caller.worker().run_until(&|_| main.is_finished());
                main.release().join()
            }
            None => {
                // SAFETY: the caller meets this function's conditions, and this function does not
                // return before the fiber has ended.
                let main = unsafe {
                    spawn_unchecked(&Spawner::Outside(&self.shared), options, Placement::Anywhere, body)
                };
                let main = AbortOnUnwind::guard(main);
                let cut_short = main.wait_lent();
                let result = main.release().join();
                match result {
                    // The caller goes on as a cancelled fiber does.
                    Err(JoinError::Cancelled) if cut_short => Err(JoinError::Panicked(cancel::payload())),
                    result => result,
                }
            }
        }
    }

    /// Returns a token that is cancelled when the runtime begins to stop. Fibers that would serve
    /// for ever can watch it, and then have until the deadline to end by themselves. Cancelling the
    /// token by hand does not stop the runtime.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// // SAFETY: no fiber waits while it uses a thread-local.
    /// let runtime = unsafe { fiber_runtime::Runtime::builder().workers(1).start() }.unwrap();
    /// let stop = runtime.stop_token();
    /// let server = runtime.spawn(move || stop.cancelled());
    /// assert!(runtime.stop(Duration::from_secs(10)).is_clean());
    /// server.join().unwrap();
    /// ```
    pub fn stop_token(&self) -> CancelToken {
        stop_token_of(&self.shared).child_token()
    }

    /// A reading of the counters.
    pub fn metrics(&self) -> Metrics {
        self.shared.metrics()
    }

    /// Describes every fiber; see [`diagnostics::dump`](crate::diagnostics::dump).
    #[cfg(feature = "diagnostics")]
    pub fn dump(&self) -> RuntimeDump {
        self.handle().dump()
    }

    /// How deep fibers have used their stacks, by name. Empty unless the runtime was built with
    /// [`stack_probe`](Builder::stack_probe).
    #[cfg(feature = "diagnostics")]
    pub fn stack_usage(&self) -> StackUsageTable {
        self.handle().stack_usage()
    }

    /// The number of workers.
    pub fn workers(&self) -> usize {
        self.shared.ports().len()
    }

    /// The caller's worker, if the calling thread may drive it now.
    fn caller_here(&self) -> Option<&CallerWorker> {
        self.caller.as_ref().filter(|caller| caller.is_free_here())
    }
}

/// Holds a join handle whose fiber borrows from the caller: leaving by unwinding would be unsound.
struct AbortOnUnwind(Option<JoinHandle<()>>);

impl AbortOnUnwind {
    fn guard(handle: JoinHandle<()>) -> Self {
        AbortOnUnwind(Some(handle))
    }

    fn release(mut self) -> JoinHandle<()> {
        self.0.take().expect("the handle is there until it is released")
    }
}

impl std::ops::Deref for AbortOnUnwind {
    type Target = JoinHandle<()>;

    fn deref(&self) -> &JoinHandle<()> {
        self.0.as_ref().expect("the handle is there until it is released")
    }
}

impl Drop for AbortOnUnwind {
    fn drop(&mut self) {
        if self.0.is_some() {
            eprintln!("block_on unwinds while its fiber runs");
            std::process::abort();
        }
    }
}

impl fmt::Debug for Runtime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Runtime")
            .field("name", &self.shared.config().name)
            .field("workers", &self.workers())
            .finish()
    }
}

#[cfg(test)]
mod tests;
