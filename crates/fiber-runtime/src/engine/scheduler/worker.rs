//! A worker's own state, and how code on its thread reaches it.
//!
//! One thread-local pointer leads to the worker the thread is driving. It is `const`-initialised,
//! so reading it is one instruction, and no reference obtained through it is kept across a change
//! of worker: fibers do not change threads.

use std::cell::{Cell, RefCell};
use std::io;
use std::ptr::{NonNull, null};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_deque::Worker as Deque;
use slab::Slab;

use super::ids::IdBlock;
use super::poll_pace::PollPace;
use super::port::Port;
use super::run_queues::RunQueues;
use super::shared::{Shared, SharedRef};
use super::simulated::SimState;
use super::yield_clock::YieldClock;
use crate::engine::clock::Clock;
use crate::engine::fiber::Placement;
use crate::engine::fiber::blocks::BlockCache;
use crate::engine::fiber::group::GroupCore;
use crate::engine::fiber::header::{Header, Phase, Unstarted};
use crate::engine::fiber::park::OPERATION_BUDGET;
use crate::engine::fiber::run_timer::RunTimer;
#[cfg(feature = "hook")]
use crate::engine::fiber::thread_locals::Private;
use crate::engine::fiber::{foreign, spans, unwinding};
use crate::engine::reactor::poller::Poller;
use crate::engine::stack::{StackCache, Trimmed};
use crate::engine::timer::{TimerNode, Wheel};
use crate::metrics::Counters;

/// How long a stack stays unused before its memory goes back to the kernel. Bursts that recur
/// within this time find their stacks resident.
const STACK_REST: Duration = Duration::from_secs(1);

thread_local! {
    static CURRENT: Cell<*const Worker> = const { Cell::new(null()) };
}

/// One worker. Used by one thread only; others see its [`Port`].
pub(crate) struct Worker {
    /// The fiber on the processor, or null.
    pub(super) current: Cell<*const Header>,
    /// The fibers that can run.
    pub(super) queues: RunQueues,
    /// Whether the runtime has no other worker.
    pub(super) alone: bool,
    pub(super) timers: RefCell<Wheel>,
    /// A lower bound of the earliest deadline in the timer wheel.
    pub(super) next_timer: Cell<u64>,
    /// The latest time at which the worker must wake from sleep, on behalf of the thread that
    /// drives it.
    pub(super) alarm: Cell<u64>,
    pub(super) stacks: RefCell<StackCache>,
    blocks: BlockCache,
    /// Every started fiber that has not ended. Changed on the worker's own stack only, never on a
    /// fiber's: dumps rely on it (see [`super::fibers`]).
    pub(super) alive: RefCell<Slab<NonNull<Header>>>,
    /// Resumes left until the worker looks at clock, timers, inbox and events.
    pub(super) budget: Cell<u32>,
    /// The number of looks until the next timed run.
    pub(super) sample_in: Cell<u32>,
    /// How many resumes the next budget has; adapts to how long resumes take.
    pub(super) interval: Cell<u32>,
    /// The number of operations that fibers may still complete without waiting. The fiber that
    /// completes the last one yields.
    pub(super) operation_budget: Cell<u32>,
    pub(super) last_look: Cell<u64>,
    pub(super) last_poll: Cell<u64>,
    pub(super) yield_clock: YieldClock,
    /// The last reading of the system's clock, with the count of switches then.
    reading: Cell<Option<(u64, Instant)>>,
    pub(crate) poll_pace: PollPace,
    pub(crate) run_timer: RunTimer,
    /// Whether this worker has cancelled its fibers because the runtime cancels.
    pub(super) has_cancelled: Cell<bool>,
    /// Whether the thread that drives the worker is ending. Fibers that would start are then
    /// cancelled.
    pub(crate) ending: Cell<bool>,
    ids: IdBlock,
    /// Thread-locals of libraries that code on this thread uses outside fibers.
    #[cfg(feature = "hook")]
    pub(crate) thread_locals: Private,
    clock: Clock,
    pub(super) sim: Option<Box<SimState>>,
    poller: Option<Poller>,
    port: &'static Port,
    shared: SharedRef,
    index: usize,
}

impl Worker {
    /// A worker of a real runtime.
    pub(crate) fn new(shared: SharedRef, index: usize, fresh: Deque<Unstarted>) -> io::Result<Self> {
        let port = shared.ports()[index];
        let poller = Poller::new(port.eventfd()?)?;
        Ok(Self::assemble(shared, index, fresh, Some(poller), None))
    }

    /// The worker of a simulation.
    pub(crate) fn simulated(shared: SharedRef, fresh: Deque<Unstarted>, sim: Box<SimState>) -> Self {
        Self::assemble(shared, 0, fresh, None, Some(sim))
    }

    fn assemble(
        shared: SharedRef,
        index: usize,
        fresh: Deque<Unstarted>,
        poller: Option<Poller>,
        sim: Option<Box<SimState>>,
    ) -> Self {
        let clock = Clock::new();
        let now = sim.as_ref().map_or_else(|| clock.system_nanos(), |sim| sim.now());
        let port = shared.ports()[index];
        let probed = shared.probe.is_some();
        port.set_has_worker(poller.is_some());
        Worker {
            current: Cell::new(null()),
            queues: RunQueues::new(fresh),
            alone: shared.ports().len() == 1,
            timers: RefCell::new(Wheel::new(now)),
            next_timer: Cell::new(u64::MAX),
            alarm: Cell::new(u64::MAX),
            stacks: RefCell::new(StackCache::new(probed)),
            blocks: BlockCache::new(),
            alive: RefCell::new(Slab::new()),
            budget: Cell::new(super::run_loop::MAX_INTERVAL),
            sample_in: Cell::new(0),
            interval: Cell::new(super::run_loop::MAX_INTERVAL),
            operation_budget: Cell::new(OPERATION_BUDGET),
            last_look: Cell::new(now),
            last_poll: Cell::new(now),
            yield_clock: YieldClock::default(),
            reading: Cell::new(None),
            poll_pace: PollPace::new(),
            run_timer: RunTimer::default(),
            has_cancelled: Cell::new(false),
            ending: Cell::new(false),
            ids: IdBlock::new(),
            #[cfg(feature = "hook")]
            thread_locals: Private::default(),
            clock,
            sim,
            poller,
            port,
            shared,
            index,
        }
    }

    /// Makes this worker the calling thread's until the guard drops.
    pub(crate) fn enter(&self) -> Entered<'_> {
        CURRENT.with(|current| {
            assert!(current.get().is_null(), "a thread drives one worker at a time");
            current.set(self);
        });
        self.port.set_driven(true);
        prepare_deques();
        unwinding::locate();
        #[cfg(feature = "hook")]
        crate::sys::remember_thread_blocks();
        // A subscriber finds the spans of the thread by the thread-locals that are set aside next.
        let spans = spans::leave_thread();
        #[cfg(feature = "hook")]
        self.set_thread_locals_aside();
        Entered { worker: self, _spans: spans }
    }

    /// Calls `body` with the worker the calling thread drives, if it does.
    #[inline(always)]
    pub(crate) fn with_current<R>(body: impl FnOnce(&Worker) -> R) -> Option<R> {
        let worker = CURRENT.with(Cell::get);
        // SAFETY: null, or set by `enter` to a worker that outlives the guard, on this thread.
        unsafe { worker.as_ref() }.map(body)
    }

    /// Makes the calling thread forget its worker, in a forked child.
    pub(crate) fn abandon() {
        CURRENT.with(|current| current.set(null()));
    }

    /// Calls `body` with the calling thread's worker and the fiber it runs, if it runs one.
    #[inline(always)]
    pub(crate) fn with_current_fiber<R>(body: impl FnOnce(&Worker, &Header) -> R) -> Option<R> {
        // SAFETY: the references do not leave `body`, during which the fiber does not end.
        unsafe { Self::current_fiber() }.map(|(worker, fiber)| body(worker, fiber))
    }

    /// Works as [`Worker::with_current_fiber`], for code that suspends: a closure that suspends may
    /// end up as a function of its own, and a frame between a wait and its caller costs more than
    /// the switch (see `park::switch`).
    ///
    /// # Safety
    /// The caller drops the references before it returns to its fiber. Until then they stay valid
    /// across suspensions, because a fiber does not change its worker, which outlives it, and the
    /// runtime's reference to a fiber lasts until its end.
    #[inline(always)]
    pub(crate) unsafe fn current_fiber<'a>() -> Option<(&'a Worker, &'a Header)> {
        let worker = CURRENT.with(Cell::get);
        // SAFETY: as in `with_current`; the current fiber is alive while it is current.
        unsafe {
            let worker = worker.as_ref()?;
            Some((worker, worker.current.get().as_ref()?))
        }
    }

    #[inline]
    pub(crate) fn shared(&self) -> &Shared {
        &self.shared
    }

    #[inline]
    pub(crate) fn shared_ref(&self) -> &SharedRef {
        &self.shared
    }

    #[inline]
    pub(crate) fn port(&self) -> &'static Port {
        self.port
    }

    #[inline]
    pub(crate) fn index(&self) -> usize {
        self.index
    }

    #[inline]
    pub(crate) fn counters(&self) -> &'static Counters {
        &self.port.counters
    }

    #[inline]
    pub(crate) fn blocks(&self) -> &BlockCache {
        &self.blocks
    }

    #[inline]
    pub(crate) fn poller(&self) -> Option<&Poller> {
        self.poller.as_ref()
    }

    #[inline]
    pub(crate) fn sim(&self) -> Option<&SimState> {
        if cfg!(feature = "sim") { self.sim.as_deref() } else { None }
    }

    #[inline]
    pub(crate) fn clock(&self) -> &Clock {
        &self.clock
    }

    /// The time on this worker's clock, in nanoseconds.
    #[inline]
    pub(crate) fn now_nanos(&self) -> u64 {
        match &self.sim {
            None => self.clock.system_nanos(),
            Some(sim) => sim.host_now(self),
        }
    }

    /// When the worker last looked at its clock, in nanoseconds: at most a busy interval or one
    /// long resume ago.
    #[inline]
    pub(crate) fn last_look(&self) -> u64 {
        self.last_look.get()
    }

    /// The time as an instant.
    #[inline]
    pub(crate) fn now(&self) -> Instant {
        match &self.sim {
            None => {
                let now = Instant::now();
                self.reading.set(Some((self.counters().switches.get(), now)));
                now
            }
            Some(sim) => self.clock.instant(sim.host_now(self)),
        }
    }

    /// Returns the time that [`recent`](crate::time::recent) reports.
    #[inline]
    pub(crate) fn recent(&self) -> Instant {
        match self.reading.get() {
            Some((switches, instant))
                if switches == self.counters().switches.get() && !self.current.get().is_null() =>
            {
                instant
            }
            _ => self.now(),
        }
    }

    #[inline]
    pub(crate) fn next_fiber_id(&self) -> u64 {
        match &self.sim {
            None => self.ids.take(),
            Some(sim) => sim.next_fiber_id(),
        }
    }

    /// The group of the current fiber, which its children inherit.
    #[inline]
    pub(crate) fn current_group(&self) -> Option<Arc<GroupCore>> {
        // SAFETY: as in `with_current_fiber`.
        unsafe { self.current.get().as_ref() }.and_then(|fiber| fiber.group.clone())
    }

    /// Puts a fiber spawned on this worker where it can start.
    #[inline]
    pub(crate) fn place(&self, fiber: Unstarted, placement: Placement) {
        self.counters().spawned.add(1);
        // SAFETY: as in `with_current_fiber`.
        if let Some(parent) = unsafe { self.current.get().as_ref() } {
            // SAFETY: the caller hands over the runtime's reference, and no other worker has seen
            // the fiber.
            unsafe { fiber.0.as_ref() }.level.set(parent.level.get().deeper());
        }
        match placement {
            Placement::Anywhere if !self.alone => {
                self.queues.stealable.push(fiber);
                self.shared.wake_searcher();
            }
            Placement::On(worker) if worker != self.index && self.shared.is_shut_down() => {
                // This fiber has outlived its runtime, and the other worker is gone.
                self.counters().ended.add(1);
                fiber.abandon();
            }
            Placement::On(worker) if worker != self.index => {
                // SAFETY: the runtime's reference goes to the inbox, which is the first to get it.
                unsafe { self.shared.ports()[worker].post(fiber.0) };
            }
            Placement::Anywhere | Placement::Here | Placement::On(_) => self.push_unstarted(fiber.0),
        }
    }

    /// Called when the current fiber has completed an operation without waiting. Returns whether
    /// the fiber must yield. All fibers of the worker share one count. So a switch costs nothing
    /// more, and a fiber may yield a little early.
    #[inline]
    pub(crate) fn spend_operation(&self) -> bool {
        let left = self.operation_budget.get();
        self.operation_budget.set(if left == 0 { OPERATION_BUDGET } else { left - 1 });
        left == 0
    }

    /// Arms a fiber's timer; false when `deadline` is not in the future of the wheel.
    pub(crate) fn arm(&self, fiber: &Header, deadline: u64) -> bool {
        let deadline = self.sim().map_or(deadline, |sim| sim.virtual_deadline(fiber, deadline));
        let mut timers = self.timers.borrow_mut();
        if timers.is_empty() {
            timers.skip_to(self.last_look.get());
        }
        // SAFETY: the node is in the header of a fiber that is about to wait; it is disarmed, or
        // has fired, before the wait returns, so before the fiber can end. Only this thread touches
        // it.
        match unsafe { timers.arm(timer_of(fiber), deadline) } {
            Some(deadline) => {
                self.next_timer.set(self.next_timer.get().min(deadline));
                self.counters().armed.add(1);
                true
            }
            None => false,
        }
    }

    /// Disarms a fiber's timer if it is armed.
    pub(crate) fn disarm(&self, fiber: &Header) {
        if fiber.timer.is_armed() {
            // SAFETY: a fiber's timer is armed in its own worker's wheel.
            unsafe { self.timers.borrow_mut().disarm(&fiber.timer) };
        }
    }

    /// The earliest deadline of the wheel, or a little before.
    pub(crate) fn next_deadline(&self) -> Option<u64> {
        self.timers.borrow().next_deadline_nanos()
    }

    /// Makes the worker's next sleep end after `after` at the latest.
    pub(crate) fn set_alarm(&self, after: Duration) {
        let alarm = self.now_nanos().saturating_add(crate::engine::clock::saturating_nanos(after));
        self.alarm.set(self.alarm.get().min(alarm));
    }

    /// How many stacks the worker keeps for its next fibers.
    pub(crate) fn cached_stacks(&self) -> usize {
        self.stacks.borrow().len()
    }

    /// Gives the memory of some unused stacks back to the kernel. Returns true if it has done so,
    /// in which case there may be more. If stacks will be old enough later, the worker wakes up for
    /// them.
    pub(super) fn trim_stacks(&self) -> bool {
        self.stacks.borrow_mut().shrink();
        match crate::engine::stack::trim(STACK_REST) {
            Trimmed::Nothing => false,
            Trimmed::Later(after) => {
                self.set_alarm(after);
                false
            }
            Trimmed::Some => {
                self.budget.set(0);
                true
            }
        }
    }

    /// Whether a fiber of this worker has started and not ended.
    pub(crate) fn has_started_fibers(&self) -> bool {
        !self.alive.borrow().is_empty()
    }

    /// Fires the timers that are due at `now`.
    #[inline]
    pub(crate) fn fire_timers(&self, now: u64) {
        if now >= self.next_timer.get() {
            self.advance_timers(now);
        }
    }

    fn advance_timers(&self, now: u64) {
        let mut timers = self.timers.borrow_mut();
        let mut fired = 0;
        timers.advance(now, |node| {
            fired += 1;
            self.expire(fiber_of(node));
        });
        self.next_timer.set(timers.next_deadline_nanos().unwrap_or(u64::MAX));
        self.counters().timers.add(fired);
    }

    /// Names of the fibers that have started and not ended.
    pub(crate) fn leftovers(&self) -> Vec<String> {
        let describe = |fiber: &NonNull<Header>| {
            // SAFETY: the table holds fibers of this worker that have not ended; the runtime's
            // reference keeps them.
            let fiber = unsafe { fiber.as_ref() };
            let state = match fiber.phase.get() {
                Phase::Parked => {
                    format!("waits: {}", foreign::wait_of(fiber).map_or(fiber.label.get(), |wait| wait.label))
                }
                phase => format!("{phase:?}").to_lowercase(),
            };
            format!("{} ({state})", fiber.describe())
        };
        self.alive.borrow().iter().map(|(_, fiber)| describe(fiber)).collect()
    }
}

/// Initialises the global and thread-local state that the deques create at their first use.
/// crossbeam-epoch does that under a lock of std. A spawning fiber that waited for this lock would
/// leave its worker in the middle of a push. The worker would then take from the same deque, and
/// fibers in it would run twice or never.
fn prepare_deques() {
    // Stealing from an empty deque causes the initialisation, and does nothing else.
    let _: crossbeam_deque::Steal<()> = Deque::new_lifo().stealer().steal();
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.port.set_has_worker(false);
    }
}

/// The guard that [`Worker::enter`] returns.
pub(crate) struct Entered<'a> {
    worker: &'a Worker,
    _spans: spans::ThreadSpans,
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        #[cfg(feature = "hook")]
        self.worker.restore_thread_locals();
        self.worker.port.set_driven(false);
        CURRENT.with(|current| current.set(null()));
    }
}

/// Returns a pointer to the timer in a fiber's header, from which the header can be recovered.
fn timer_of(fiber: &Header) -> NonNull<TimerNode> {
    // SAFETY: the field is inside the header.
    unsafe { NonNull::from(fiber).byte_add(std::mem::offset_of!(Header, timer)).cast() }
}

/// The fiber whose header holds this timer.
fn fiber_of(node: NonNull<TimerNode>) -> NonNull<Header> {
    // SAFETY: timers are armed by `Worker::arm` only, with a pointer that `timer_of` made from the
    // header's.
    unsafe { node.byte_sub(std::mem::offset_of!(Header, timer)).cast() }
}

/// Name, number and stack size of the fiber this thread runs, if `address` is in its guard. For the
/// signal handler: reads plain memory of this thread only.
pub(crate) fn fiber_whose_guard_holds(address: usize) -> Option<(Option<&'static str>, u64, usize)> {
    Worker::with_current_fiber(|_, fiber| {
        let guard = fiber.stack_guard.get();
        if !(guard.0..guard.1).contains(&address) {
            return None;
        }
        // SAFETY: the process aborts after the report, so the fiber lives for the rest of it.
        let name = fiber.name.as_deref().map(|name| unsafe { &*std::ptr::from_ref(name) });
        Some((name, fiber.id, crate::engine::stack::stack_size(fiber.class)))
    })
    .flatten()
}
