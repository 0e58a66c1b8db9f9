//! The blocking pool: threads for calls that would block a worker, such as file I/O, name look-ups
//! and long computations.
//!
//! The calling fiber parks until its call is done. So the call is on the fiber's stack, may borrow
//! from it, and needs no allocation.
//!
//! # Limits
//! | Limit | Setting ([`crate::Builder`]) | At the limit |
//! |---|---|---|
//! | threads | `blocking_threads`, 64 | calls wait in a queue, first come, first served |
//! | threads that look names up | `blocking_lookups`, half of the threads | further lookups wait; other calls pass them |
//! | calls in the queue; lookups are counted apart | `blocking_queue`, 1024 | further callers wait for room, in their order |
//! | time a thread waits for work | `blocking_keep_alive`, 10 s | it leaves; the next call starts one again |
//! | threads the system gives | | calls wait for the threads there are; if there is none, the caller runs its call itself |
//!
//! # Shutdown
//! `Runtime::stop` waits for calls that run, as it waits for the fibers that made them. A call
//! cannot be interrupted: at the deadline its fiber is cancelled, and ends when the call has; one
//! that takes longer still is reported.
//!
//! [`crate::Metrics`] has the pool's figures: its threads, the queued and the finished calls, how
//! long calls waited, and how often the queue was full.

use std::any::Any;
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::Thread;
use std::time::{Duration, Instant};

use crate::engine::config::Config;
use crate::engine::fiber::cancel::Shield;
use crate::engine::fiber::wake::Signals;
use crate::engine::fiber::{group, park, unwinding};
use crate::engine::host::DEFAULT_HOST;
use crate::engine::scheduler::worker::Worker;
use crate::engine::waiter::{self, Waiter, Woken};
use crate::metrics::Metrics;
use crate::spin::Spin;

/// On a simulated host, a call waits at most this long before it runs, and again after it.
const SIMULATED_DELAY_NANOS: usize = 100_000;

/// Runs `body` on a thread of the blocking pool and waits for it. Meanwhile the worker runs other
/// fibers. `body` may borrow from the caller, because the caller always waits until it has ended.
///
/// `body` runs on the calling thread in three cases: in a plain thread, in a simulation (which must
/// be deterministic), and in a fiber that must not yield. If `body` panics, the caller panics, too.
/// A cancelled fiber ends after `body` has ended. On a simulated host the call takes up to 0.2 ms
/// of virtual time.
///
/// ```
/// # let runtime = unsafe { fiber_runtime::Runtime::builder().workers(1).start() }.unwrap();
/// # runtime.block_on(|| {
/// let name = String::from("/proc/self/status");
/// let length = fiber_runtime::offload(|| std::fs::read(&name)).unwrap().len();
/// assert!(length > 0);
/// # });
/// ```
pub fn offload<F, T>(body: F) -> T
where
    F: FnOnce() -> T + Send,
    T: Send,
{
    run(Kind::Call, body)
}

/// A blocking pool of one thread, for calls that keep state in thread-locals.
///
/// The thread starts with the first call, and leaves after 10 s without one. The metrics of the
/// runtime do not count it.
///
/// ```
/// use fiber_runtime::{OffloadThread, Runtime};
///
/// // SAFETY: no fiber waits while it uses a thread-local.
/// unsafe { Runtime::builder().workers(1).start() }.unwrap().block_on(|| {
///     let thread = OffloadThread::new("interpreter");
///     let first = thread.offload(|| std::thread::current().id());
///     assert_eq!(thread.offload(|| std::thread::current().id()), first);
///     assert_ne!(fiber_runtime::offload(|| std::thread::current().id()), first);
/// });
/// ```
pub struct OffloadThread(Pool);

impl OffloadThread {
    /// Returns a pool whose thread is called `name`.
    pub fn new(name: &str) -> OffloadThread {
        OffloadThread(Pool::with_threads(&Config::default(), 1, name.to_owned()))
    }

    /// Works as [`offload`]. Calls wait for each other.
    pub fn offload<T: Send>(&self, body: impl FnOnce() -> T + Send) -> T {
        run_in(Some(&self.0), Kind::Call, body)
    }
}

impl std::fmt::Debug for OffloadThread {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("OffloadThread").field(&self.0.inner.name).finish()
    }
}

/// Works as [`offload`], for a call that looks up a name.
pub(crate) fn offload_lookup<F, T>(body: F) -> T
where
    F: FnOnce() -> T + Send,
    T: Send,
{
    run(Kind::Lookup, body)
}

fn run<F, T>(kind: Kind, body: F) -> T
where
    F: FnOnce() -> T + Send,
    T: Send,
{
    run_in(None, kind, body)
}

/// Runs `body` in the `own` pool, or in that of the runtime.
fn run_in<F, T>(own: Option<&Pool>, kind: Kind, body: F) -> T
where
    F: FnOnce() -> T + Send,
    T: Send,
{
    let mut body = Some(body);
    let mut value = None;
    run_erased(own, kind, &mut || value = body.take().map(|body| body()));
    value.expect("a call that returns has run its closure")
}

/// The part of [`run_in`] that is compiled once, and not for each closure.
fn run_erased(own: Option<&Pool>, kind: Kind, body: &mut (dyn FnMut() + Send)) {
    let pool = Worker::with_current_fiber(|worker, _| {
        (worker.sim().is_none() && !unwinding::keeps_worker()).then(|| worker.shared_ref().clone())
    })
    .flatten();
    match pool {
        Some(shared) => own.unwrap_or(&shared.pool).run(kind, body),
        None => {
            simulate_delay();
            body();
            simulate_delay();
        }
    }
}

/// On a simulated host, lets other fibers run for as long as a thread takes to wake.
#[cold]
fn simulate_delay() {
    Worker::with_current_fiber(|worker, fiber| {
        let Some(sim) = worker.sim() else { return };
        if fiber.host() == DEFAULT_HOST || unwinding::keeps_worker() {
            return;
        }
        let until = worker.now_nanos() + sim.below(SIMULATED_DELAY_NANOS) as u64;
        while park::wait_nanos(worker, fiber, Signals::NONE, "offload", Some(until)) == Woken::Signal {}
        group::unwind_if_process_ended();
    });
}

/// The kinds of calls, which have separate limits.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Call = 0,
    /// A name lookup, which a slow name server can delay for long.
    Lookup = 1,
}

const KINDS: usize = 2;

/// A call waiting for a thread: a pointer to a `Call<F, T>` on the caller's stack, and how to run
/// it.
struct Job {
    call: *const (),
    run: unsafe fn(*const ()),
    /// Points into the call.
    completion: *const Completion,
    kind: Kind,
    queued: Instant,
}

// SAFETY: a job is made from a `Call` whose closure and result are `Send`, and the caller waits for
// its end.
unsafe impl Send for Job {}

struct Call<F, T> {
    body: Spin<Option<F>>,
    result: Spin<Option<Result<T, Box<dyn Any + Send>>>>,
    completion: Completion,
}

/// How the caller learns that its call is done.
struct Completion {
    done: AtomicBool,
    caller: Spin<Option<Waiter>>,
}

impl<F: FnOnce() -> T, T> Call<F, T> {
    /// # Safety
    /// `call` points to a `Call<F, T>` whose caller waits for its end.
    unsafe fn run(call: *const ()) {
        // SAFETY: the caller meets this function's conditions.
        let this = unsafe { &*call.cast::<Self>() };
        let body = this.body.lock(Option::take).expect("a call runs once");
        let result = catch_unwind(AssertUnwindSafe(body));
        this.result.lock(|slot| *slot = Some(result));
    }
}

impl Completion {
    /// Counts the call as done, and lets its caller go on.
    ///
    /// # Safety
    /// `completion` belongs to a call whose caller waits for it.
    unsafe fn announce(completion: *const Completion, count: &AtomicU64) {
        // SAFETY: the caller meets this function's conditions.
        let this = unsafe { &*completion };
        let caller = this.caller.lock(Option::take).expect("the caller is stored before the call is queued");
        count.fetch_add(1, Ordering::Relaxed);
        // Release pairs with the Acquire in `Pool::run`. After this store the call may be gone.
        this.done.store(true, Ordering::Release);
        caller.wake();
    }
}

struct Queue {
    jobs: VecDeque<Job>,
    /// How many jobs there are, by [`Kind`].
    queued: [usize; KINDS],
    /// Threads that look a name up.
    lookups: usize,
    idle: Vec<Thread>,
    threads: usize,
    /// Fibers waiting for room, by the [`Kind`] of their calls.
    waiting: [VecDeque<Waiter>; KINDS],
    closed: bool,
}

impl Queue {
    /// The oldest job that may run now.
    fn next(&mut self, max_lookups: usize) -> Option<Job> {
        let at = if self.lookups < max_lookups {
            0
        } else {
            self.jobs.iter().position(|job| job.kind == Kind::Call)?
        };
        let job = self.jobs.remove(at)?;
        self.queued[job.kind as usize] -= 1;
        self.lookups += usize::from(job.kind == Kind::Lookup);
        Some(job)
    }
}

struct Inner {
    queue: Spin<Queue>,
    max_threads: usize,
    max_lookups: usize,
    max_jobs: usize,
    keep_alive: Duration,
    name: String,
    /// Calls finished.
    done: AtomicU64,
    /// Times a caller found the queue full.
    full: AtomicU64,
    /// The total and the longest time that calls have waited for a thread.
    wait_nanos: AtomicU64,
    max_wait_nanos: AtomicU64,
}

/// The threads of a blocking pool, and its queue of calls.
pub(crate) struct Pool {
    inner: Arc<Inner>,
}

impl Pool {
    pub(crate) fn new(config: &Config) -> Self {
        Pool::with_threads(config, config.blocking_threads, format!("{}-blocking", config.name))
    }

    fn with_threads(config: &Config, max_threads: usize, name: String) -> Self {
        let queue = Queue {
            jobs: VecDeque::new(),
            queued: [0; KINDS],
            lookups: 0,
            idle: Vec::new(),
            threads: 0,
            waiting: [const { VecDeque::new() }; KINDS],
            closed: false,
        };
        Pool {
            inner: Arc::new(Inner {
                queue: Spin::new(queue),
                max_threads,
                max_lookups: config.lookup_threads(),
                max_jobs: config.blocking_queue,
                keep_alive: config.blocking_keep_alive,
                name,
                done: AtomicU64::new(0),
                full: AtomicU64::new(0),
                wait_nanos: AtomicU64::new(0),
                max_wait_nanos: AtomicU64::new(0),
            }),
        }
    }

    /// Writes the pool's figures into `metrics`.
    pub(crate) fn measure(&self, metrics: &mut Metrics) {
        let inner = &*self.inner;
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        (metrics.blocking_threads, metrics.blocking_idle, metrics.blocking_queued) = inner
            .queue
            .lock(|queue| (queue.threads as u64, queue.idle.len() as u64, queue.jobs.len() as u64));
        metrics.blocking_done = count(&inner.done);
        metrics.blocking_full = count(&inner.full);
        metrics.blocking_wait = Duration::from_nanos(count(&inner.wait_nanos));
        metrics.blocking_wait_max = Duration::from_nanos(count(&inner.max_wait_nanos));
    }

    /// Lets the threads go when they have nothing left to do.
    pub(crate) fn close(&self) {
        let idle = self.inner.queue.lock(|queue| {
            queue.closed = true;
            std::mem::take(&mut queue.idle)
        });
        for thread in idle {
            thread.unpark();
        }
    }

    fn run<F, T>(&self, kind: Kind, body: F) -> T
    where
        F: FnOnce() -> T + Send,
        T: Send,
    {
        let call = Call {
            body: Spin::new(Some(body)),
            result: Spin::new(None),
            completion: Completion {
                done: AtomicBool::new(false),
                caller: Spin::new(Some(Waiter::current())),
            },
        };
        if !self.submit(kind, &call) {
            // The pool is closed, or the system can start no thread. So the caller runs the call
            // itself.
            let body = call.body.lock(Option::take).expect("a refused call has not run");
            return body();
        }
        let mut shield = None;
        // Acquire pairs with the Release in `Completion::announce`.
        while !call.completion.done.load(Ordering::Acquire) {
            // The call is on this stack: a cancelled fiber waits for it anyway.
            if waiter::wait("offload", None) == waiter::Woken::Cancelled {
                shield.get_or_insert_with(Shield::raise);
            }
        }
        let cancelled = shield.take().is_some();
        let result = call.result.lock(Option::take).expect("a call that is done has a result");
        match result {
            Ok(_) if cancelled => crate::engine::fiber::cancel::unwind(),
            Ok(value) => value,
            Err(payload) => resume_unwind(payload),
        }
    }

    /// Queues the call, and waits for room if the queue is full. Returns false if the pool refuses
    /// the call.
    fn submit<F: FnOnce() -> T + Send, T: Send>(&self, kind: Kind, call: &Call<F, T>) -> bool {
        enum Next {
            Wake(Thread),
            Start,
            Queued,
            Full,
            Closed,
        }
        let me = Waiter::current();
        loop {
            let next = self.inner.queue.lock(|queue| {
                // After a spurious wake, the caller is still in the list of waiters, and must not
                // be listed twice.
                let waiting = &mut queue.waiting[kind as usize];
                waiting.retain(|waiter| *waiter != me);
                if queue.closed {
                    return Next::Closed;
                }
                if queue.queued[kind as usize] >= self.inner.max_jobs {
                    waiting.push_back(me.clone());
                    return Next::Full;
                }
                let completion = &raw const call.completion;
                let call = std::ptr::from_ref(call).cast();
                let job = Job { call, run: Call::<F, T>::run, completion, kind, queued: Instant::now() };
                queue.jobs.push_back(job);
                queue.queued[kind as usize] += 1;
                if kind == Kind::Lookup && queue.lookups >= self.inner.max_lookups {
                    // One of the threads that look names up takes it next.
                    Next::Queued
                } else if let Some(thread) = queue.idle.pop() {
                    Next::Wake(thread)
                } else if queue.threads < self.inner.max_threads {
                    queue.threads += 1;
                    Next::Start
                } else {
                    Next::Queued
                }
            });
            match next {
                Next::Wake(thread) => {
                    thread.unpark();
                    return true;
                }
                Next::Start => return self.start_thread(kind, std::ptr::from_ref(call).cast()),
                Next::Queued => return true,
                Next::Closed => return false,
                Next::Full => {
                    self.inner.full.fetch_add(1, Ordering::Relaxed);
                    if waiter::wait("room in the blocking pool", None) == waiter::Woken::Cancelled {
                        self.leave_line(kind, &me);
                        crate::engine::fiber::cancel::unwind();
                    }
                }
            }
        }
    }

    /// Removes a cancelled caller from those that wait for room. If it has been woken already, the
    /// next caller is woken in its place.
    #[cold]
    fn leave_line(&self, kind: Kind, me: &Waiter) {
        let next = self.inner.queue.lock(|queue| {
            let waiting = &mut queue.waiting[kind as usize];
            let before = waiting.len();
            waiting.retain(|waiter| waiter != me);
            if waiting.len() == before { waiting.pop_front() } else { None }
        });
        if let Some(next) = next {
            next.wake();
        }
    }

    /// Starts a thread. If the system refuses and the pool has no other thread, removes the call
    /// from the queue and returns false.
    #[cold]
    fn start_thread(&self, kind: Kind, call: *const ()) -> bool {
        let inner = self.inner.clone();
        let started = std::thread::Builder::new().name(inner.name.clone()).spawn(move || inner.work());
        if started.is_ok() {
            return true;
        }
        self.inner.queue.lock(|queue| {
            queue.threads -= 1;
            if queue.threads > 0 {
                return true;
            }
            let before = queue.jobs.len();
            queue.jobs.retain(|job| job.call != call);
            queue.queued[kind as usize] -= before - queue.jobs.len();
            queue.jobs.len() == before
        })
    }
}

impl Inner {
    /// Runs the loop of a thread of the pool.
    fn work(&self) {
        enum Next {
            Run(Job, Option<Waiter>),
            Wait,
            Leave,
        }
        let me = std::thread::current();
        let mut waited = Duration::ZERO;
        // The last job stays here until its caller knows that it is done.
        let mut last: Option<Job> = None;
        loop {
            let next = self.queue.lock(|queue| {
                // Whoever wakes an idle thread removes it from the list. A thread that wakes by
                // itself removes itself here.
                queue.idle.retain(|thread| thread.id() != me.id());
                queue.lookups -= usize::from(last.as_ref().is_some_and(|job| job.kind == Kind::Lookup));
                match queue.next(self.max_lookups) {
                    Some(job) => {
                        let waiter = queue.waiting[job.kind as usize].pop_front();
                        Next::Run(job, waiter)
                    }
                    None if queue.closed || waited >= self.keep_alive => {
                        queue.threads -= 1;
                        Next::Leave
                    }
                    None => {
                        queue.idle.push(me.clone());
                        Next::Wait
                    }
                }
            });
            // The thread is listed as idle first, so that the caller's next call starts no other.
            if let Some(job) = last.take() {
                // SAFETY: the job's caller waits for it.
                unsafe { Completion::announce(job.completion, &self.done) };
            }
            match next {
                Next::Run(job, waiter) => {
                    waited = Duration::ZERO;
                    if let Some(waiter) = waiter {
                        waiter.wake();
                    }
                    self.count_wait(job.queued.elapsed());
                    // SAFETY: the job's caller waits for it.
                    unsafe { (job.run)(job.call) };
                    last = Some(job);
                }
                Next::Wait => {
                    let began = Instant::now();
                    std::thread::park_timeout(self.keep_alive.saturating_sub(waited));
                    waited += began.elapsed();
                }
                Next::Leave => return,
            }
        }
    }

    fn count_wait(&self, waited: Duration) {
        let nanos = crate::engine::clock::saturating_nanos(waited);
        self.wait_nanos.fetch_add(nanos, Ordering::Relaxed);
        self.max_wait_nanos.fetch_max(nanos, Ordering::Relaxed);
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.close();
    }
}

#[cfg(test)]
mod tests;
