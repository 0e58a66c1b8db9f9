//! `HandlerThreads` run the calls that [may hold their thread](super::placement), away from the
//! workers and their connections.
//!
//! ```text
//!   reader ──► queue of the method ──► a thread of that method takes a call ──► a fiber on that thread
//! ```
//!
//! A thread serves one method at a time, so a slow method delays no other. A method gets as many
//! threads as the runtime has workers. Its calls are fibers, so any number of them can wait. A call
//! stays in the queue until a thread is free to start it, and never waits behind a held thread
//! while another one is free. Threads start when they are needed, and end after [`KEEP_ALIVE`].
//!
//! A call that has started cannot leave a thread that another call holds. So a method with rare
//! slow calls gets a thread for each call, up to half of all threads.

use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_runtime::sync::Spin;
use fiber_runtime::{Fiber, FiberBuilder, Handle, park_until, time, yield_now};
use rustc_hash::FxHashMap;

use super::fairness::PeerKey;
use super::methods::Method;
use super::turns::Queues;

/// How long a thread without calls waits for a new one.
const KEEP_ALIVE: Duration = Duration::from_secs(10);

/// A new call wakes the thread with the fewest calls, which may be held. So for [`WATCH`] after a
/// call, the other threads of the method look at the queue at this interval.
const LOOK: Duration = Duration::from_millis(5);
const WATCH: Duration = Duration::from_millis(50);

/// A thread with calls takes further ones at the pace at which it can compute them, and at least
/// one in this time. Otherwise one thread would take all calls that wait before they compute.
const LONGEST_PAUSE: Duration = Duration::from_millis(10);
/// A thread may be ahead of its pace by these calls, so that it computes while others wait.
const CALLS_AHEAD: u32 = 2;
/// It may also be ahead by this time, because shorter sleeps are not precise.
const SLACK: Duration = Duration::from_millis(1);

/// A call that can run on any thread.
pub(super) trait Task: Send + 'static {
    /// The body of the call's fiber.
    fn run(self);
}

/// The handler threads of one server.
pub(super) struct HandlerThreads<T> {
    /// The most threads; `None` for the default. At the limit, calls of further methods run on the
    /// workers.
    most: Option<usize>,
    state: Spin<State<T>>,
}

/// # Invariants
/// - Each thread is in `free` or in the `threads` of exactly one crew.
/// - Each crew has a thread, and only a thread of a crew has calls.
struct State<T> {
    threads: FxHashMap<ThreadId, Thread>,
    /// The thread that became free last is used first, so that the others can end.
    free: Vec<ThreadId>,
    crews: FxHashMap<CrewId, Crew<T>>,
    last_id: ThreadId,
    /// Whether the server has stopped, so that free threads end at once.
    is_closed: bool,
}

type ThreadId = u64;
/// The address of a method, which its crew keeps alive.
type CrewId = usize;

/// The threads that serve one method, and its calls that have not started.
struct Crew<T> {
    method: Arc<Method>,
    threads: Vec<ThreadId>,
    queue: Queues<T>,
    queued: usize,
    last_call: Instant,
}

struct Thread {
    crew: Option<CrewId>,
    calls: usize,
    /// The fiber that takes calls, while it sleeps.
    sleeper: Option<Fiber>,
    /// Whether that sleep ends within [`LOOK`].
    is_watching: bool,
    /// When the thread will have computed the calls that it has taken, at the method's pace.
    paused_until: Instant,
    free_since: Instant,
}

/// What a thread does next.
enum Step<T> {
    Start(T),
    Sleep(Instant),
    /// The thread has become free. An empty crew may own a service, so drop it outside the lock.
    Left(Option<Crew<T>>),
    End,
}

impl<T: Task> HandlerThreads<T> {
    pub(super) fn new(most: Option<usize>) -> HandlerThreads<T> {
        let state = State {
            threads: FxHashMap::default(),
            free: Vec::new(),
            crews: FxHashMap::default(),
            last_id: 0,
            is_closed: false,
        };
        HandlerThreads { most, state: Spin::new(state) }
    }

    /// Queues a call of `method`. Returns the call if no thread is left for it.
    pub(super) fn submit(self: &Arc<Self>, method: &Arc<Method>, peer: PeerKey, task: T) -> Option<T> {
        let runtime = Handle::current();
        let workers = runtime.workers();
        let most = self.most.unwrap_or(64 + 2 * workers);
        let crew_size = if method.is_uneven() { workers.max(most / 2) } else { workers };
        let now = time::now();
        let (new, sleepers) = match self.state.lock(|state| {
            let id = Arc::as_ptr(method).addr();
            let is_granted = state.needs_thread(id, crew_size, most);
            let new = if is_granted { state.add_thread(id, method, now) } else { None };
            let Some(crew) = state.crews.get_mut(&id) else { return Err(task) };
            crew.queue.push(peer, task);
            crew.queued += 1;
            crew.last_call = now;
            Ok((new, state.take_sleepers(id)))
        }) {
            Ok(queued) => queued,
            Err(task) => return Some(task),
        };
        sleepers.iter().for_each(Fiber::unpark);
        if let Some(id) = new {
            Post { threads: Arc::clone(self), id, runtime }.start();
        }
        None
    }

    /// Lets each thread end as soon as it is free.
    pub(super) fn close(&self) {
        let sleepers: Vec<_> = self.state.lock(|state| {
            state.is_closed = true;
            state.threads.values_mut().filter_map(|thread| thread.sleeper.take()).collect()
        });
        sleepers.iter().for_each(Fiber::unpark);
    }
}

impl<T> State<T> {
    /// Whether a new call gets a further thread for its method. The last quarter of the threads is
    /// left to methods that have none.
    fn needs_thread(&self, id: CrewId, crew_size: usize, most: usize) -> bool {
        let in_use = self.threads.len() - self.free.len();
        let Some(crew) = self.crews.get(&id) else { return in_use < most };
        self.idle_threads(crew) <= crew.queued && crew.threads.len() < crew_size && in_use < most - most / 4
    }

    fn idle_threads(&self, crew: &Crew<T>) -> usize {
        crew.threads.iter().filter(|id| self.threads[id].calls == 0).count()
    }

    /// Adds a thread to a method's crew. Returns the thread if it has yet to be started.
    fn add_thread(&mut self, crew: CrewId, method: &Arc<Method>, now: Instant) -> Option<ThreadId> {
        let free = self.free.pop();
        let id = free.unwrap_or(self.last_id + 1);
        self.last_id = self.last_id.max(id);
        let new = Thread {
            crew: None,
            calls: 0,
            sleeper: None,
            is_watching: false,
            paused_until: now,
            free_since: now,
        };
        self.threads.entry(id).or_insert(new).crew = Some(crew);
        let new = || Crew {
            method: Arc::clone(method),
            threads: Vec::new(),
            queue: Queues::new(),
            queued: 0,
            last_call: now,
        };
        self.crews.entry(crew).or_insert_with(new).threads.push(id);
        free.is_none().then_some(id)
    }

    /// Returns the fibers that a new call wakes: that of the thread with the fewest calls, and
    /// those that would not look at the queue soon.
    fn take_sleepers(&mut self, crew: CrewId) -> Vec<Fiber> {
        let State { threads, crews, .. } = self;
        let ids = &crews[&crew].threads;
        let asleep = ids.iter().filter(|id| threads[id].sleeper.is_some());
        let best = asleep.min_by_key(|id| threads[id].calls);
        let take = |id| {
            let thread = threads.get_mut(id)?;
            let is_woken = Some(id) == best || !thread.is_watching;
            thread.sleeper.take_if(|_| is_woken)
        };
        ids.iter().filter_map(take).collect()
    }

    /// Decides what a thread does next. `taker` is the fiber that asks.
    fn step(&mut self, id: ThreadId, taker: &Fiber, now: Instant) -> Step<T> {
        let crew = self.threads.get(&id).and_then(|thread| self.crews.get(&thread.crew?));
        let idle = crew.map_or(0, |crew| self.idle_threads(crew));
        let thread = self.threads.get_mut(&id).expect("a thread is listed until it ends");
        thread.sleeper = None;
        if let Some(crew) = thread.crew.and_then(|crew| self.crews.get_mut(&crew)) {
            let pause = crew.method.least_run().min(LONGEST_PAUSE);
            let is_due = thread.paused_until <= now + SLACK + CALLS_AHEAD * pause;
            // Threads without calls are served first.
            let may_take = thread.calls == 0 || (is_due && crew.queued > idle);
            if may_take && let Some(task) = crew.queue.pop() {
                let from = if thread.calls == 0 { now } else { thread.paused_until.max(now) };
                thread.paused_until = from + pause;
                thread.calls += 1;
                crew.queued -= 1;
                return Step::Start(task);
            }
            let wake_at = if crew.queued > 0 {
                Some(now + pause.clamp(SLACK, LOOK))
            } else {
                (now < crew.last_call + WATCH).then(|| now + LOOK)
            };
            if thread.calls > 0 {
                thread.is_watching = wake_at.is_some();
                thread.sleeper = Some(taker.clone());
                return Step::Sleep(wake_at.unwrap_or(now + KEEP_ALIVE));
            }
            thread.free_since = now;
            self.free.push(id);
            return Step::Left(self.leave_crew(id));
        }
        if self.is_closed || now >= thread.free_since + KEEP_ALIVE {
            self.remove(id);
            return Step::End;
        }
        thread.is_watching = false;
        thread.sleeper = Some(taker.clone());
        Step::Sleep(thread.free_since + KEEP_ALIVE)
    }

    /// Takes a thread out of its crew. Returns the crew if that was its last thread.
    fn leave_crew(&mut self, id: ThreadId) -> Option<Crew<T>> {
        let crew = self.threads.get_mut(&id)?.crew.take()?;
        let threads = &mut self.crews.get_mut(&crew)?.threads;
        threads.retain(|other| *other != id);
        if threads.is_empty() { self.crews.remove(&crew) } else { None }
    }

    /// Forgets a thread. Returns its crew if no thread is left for that.
    fn remove(&mut self, id: ThreadId) -> Option<Crew<T>> {
        let crew = self.leave_crew(id);
        self.free.retain(|other| *other != id);
        self.threads.remove(&id);
        crew
    }
}

/// The place of one thread. If the thread cannot start, or is cancelled, the drop of its post
/// gives the calls that no other thread would take to the workers.
struct Post<T: Task> {
    threads: Arc<HandlerThreads<T>>,
    id: ThreadId,
    runtime: Handle,
}

impl<T: Task> Post<T> {
    /// Starts the thread from a new fiber, because the start waits.
    fn start(self) {
        let start = move || {
            let builder = FiberBuilder::new().name("rpc handler thread");
            if let Err(error) = builder.spawn_beside_workers("rpc-handler", move || self.serve()) {
                tracing::debug!(%error, "cannot start a handler thread");
            }
        };
        FiberBuilder::new().name("rpc handler start").spawn_local(start).detach();
    }

    /// The body of the fiber that takes calls. It cannot run while a call holds the thread.
    fn serve(&self) {
        let taker = fiber_runtime::current();
        loop {
            let now = time::now();
            match self.threads.state.lock(|state| state.step(self.id, &taker, now)) {
                Step::Start(task) => {
                    let seat = Seat { threads: Arc::clone(&self.threads), id: self.id };
                    let call = move || {
                        let _seat = seat;
                        task.run();
                    };
                    FiberBuilder::new().name("rpc call").spawn_local(call).detach();
                    yield_now();
                }
                Step::Sleep(until) => _ = park_until(Some(until)),
                Step::Left(crew) => drop(crew),
                Step::End => return,
            }
        }
    }
}

impl<T: Task> Drop for Post<T> {
    fn drop(&mut self) {
        let Some(mut crew) = self.threads.state.lock(|state| state.remove(self.id)) else { return };
        while let Some(task) = crew.queue.pop() {
            self.runtime.spawn_with(FiberBuilder::new().name("rpc call"), move || task.run()).detach();
        }
    }
}

/// Counts a call on its thread, however the call ends.
struct Seat<T> {
    threads: Arc<HandlerThreads<T>>,
    id: ThreadId,
}

impl<T> Drop for Seat<T> {
    fn drop(&mut self) {
        let sleeper = self.threads.state.lock(|state| {
            let thread = state.threads.get_mut(&self.id)?;
            thread.calls -= 1;
            thread.sleeper.take_if(|_| thread.calls == 0)
        });
        sleeper.iter().for_each(Fiber::unpark);
    }
}
