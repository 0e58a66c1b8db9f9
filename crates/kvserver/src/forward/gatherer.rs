//! `Gatherer`: makes one job of the batches that the connections of a worker have for a shard.
//!
//! Most of the cost of a short batch is fixed: the hand-off to the executor, the read barrier, or
//! the call to the leader. So connections share it:
//!
//! ```text
//!   connection ─┐                                         ┌─► connection
//!   connection ─┼─► job ──► its own fiber ──► dispatcher ─┼─► connection
//!   connection ─┘                                         └─► connection
//! ```
//!
//! A worker has one open job in each [`Lane`]. The job stays open while the previous one is in
//! flight, for at most [`GATHERING_MICROS`]. A batch that has nobody to share with is a job of its
//! own, on the fiber of its connection.
//!
//! The gatherer judges no failure. A job ends early after a large, slow or refused command, as any
//! batch does, and each batch that it has not begun then becomes a job of its own.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_rpc::trace::TraceContext;
use fiber_runtime::{Fiber, FiberBuilder, Wake, time};
use kv_protocol::command::{Error, Program, ReadMode, Refusal, Reply};
use kv_store::budget::{Charge, Part, SMALL_BYTES};
use kv_store::redis::Needs;
use kv_store::redis::spec::FAST;
use kv_store::tunable::Tunable;

use super::batch::Routed;
use super::dispatcher::Dispatcher;
use super::forwarder::Destination;
use super::leaders::identity;
use crate::group::{Answer, Forwarding, Group, Operation, Operations, RequestOptions};

/// In an idle lane, a shared job begins only if this number of other fibers is ready to run.
const MIN_READY: Tunable = Tunable::new(3, &[3, 0, 0]);

/// A job waits for the previous one of its lane until that has been in flight for this time.
const GATHERING_MICROS: Tunable = Tunable::new(1000, &[1000, 1000, 5000]);

/// Few requests arrive at once in the simulator, so there each job stays open for this time, too.
const DELAY_MICROS: Tunable = Tunable::new(0, &[0, 2000, 20_000]);

/// A job is full with this number of programs, or of bytes. A larger batch is a job of its own.
const FULL_PROGRAMS: Tunable = Tunable::new(256, &[256, 3]);
const FULL_BYTES: usize = 128 << 10;

/// A shared job ends when its replies have this number of bytes.
const REPLY_BYTES: Tunable = Tunable::new(1 << 20, &[1 << 20, 1 << 20, 40]);

/// The batches of a job have the deadline of the first one. Their own is at most this much later.
const DEADLINE_SLACK: Duration = Duration::from_millis(25);

thread_local! {
    /// The lanes in which this worker has jobs.
    static LANES: RefCell<Vec<(Key, Weak<Lane>)>> = const { RefCell::new(Vec::new()) };
}

pub(crate) struct Gatherer {
    pub(crate) group: Arc<Group>,
    pub(crate) dispatcher: Arc<Dispatcher>,
}

/// Batches of different kinds share no job. So no read waits for a commit, no `GET` for a `KEYS`,
/// and no other write gets the error of a script whose leader was lost.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    FastReads,
    Reads,
    Writes,
    Scripts,
}

/// What the batches of a lane have in common.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Key {
    /// The address of the gatherer, because several nodes may share a worker.
    node: usize,
    to: Destination,
    shard: u64,
    kind: Kind,
    read_mode: ReadMode,
    forwarding: Forwarding,
}

/// The jobs of a worker that have the same [`Key`].
#[derive(Default)]
struct Lane {
    open: RefCell<Weak<SharedJob>>,
    /// When the newest job was sent, until it has returned.
    sent: Cell<Option<Instant>>,
}

/// Marks the newest job of a lane as in flight, until it is dropped.
struct Flight<'a> {
    lane: &'a Lane,
    sent: Instant,
}

struct SharedJob {
    options: RequestOptions,
    /// The deadlines of the batches that may join.
    deadlines: Range<Instant>,
    opened: Instant,
    /// Sends the job. No connection does, because each of them may be killed meanwhile.
    fiber: RefCell<Option<Fiber>>,
    programs: RefCell<Vec<Program>>,
    payload_bytes: Cell<usize>,
    /// The fiber and the ID of each connection.
    clients: RefCell<Vec<(Fiber, u64)>>,
    result: RefCell<Option<Result<Vec<Answer<Program>>, Error>>>,
    /// Large answers count until all connections have taken theirs.
    charge: Cell<Option<Charge>>,
}

/// The job's own fiber holds it by this, which wakes the connections when it is dropped.
struct Sender(Rc<SharedJob>);

impl Gatherer {
    /// Has a shard execute the first programs of a batch, at least one.
    pub(crate) fn run(
        &self,
        to: Destination,
        batch: &[Program],
        mut options: RequestOptions,
    ) -> Vec<Answer<Program>> {
        if to == Destination::Own {
            options.origin.shard =
                self.group.store.routes().map_or(0, |it| identity(it.own.cluster, it.own.shard));
        }
        let began = time::recent();
        let alone = || self.dispatcher.execute_at(to, batch, options, began);
        let Some((kind, bytes)) = classify(batch, &options) else { return alone() };
        let RequestOptions { read_mode, forwarding, origin, .. } = options;
        let key = Key {
            node: std::ptr::from_ref(self).addr(),
            to,
            shard: origin.shard,
            kind,
            read_mode,
            forwarding,
        };
        let lane = Lane::of(key);
        let open = lane.open.borrow().upgrade().filter(|job| job.takes(options.deadline));
        let job = match open {
            Some(job) => job,
            None if lane.sent.get().is_none() && fiber_runtime::ready_fibers() < MIN_READY.get() => {
                let _flight = lane.begin_flight();
                return alone();
            }
            None => self.open(key, lane, options),
        };
        let positions = job.add(batch, bytes, origin.client);
        match job.await_answers(positions) {
            Some(result) => self.dispatcher.complete(to, batch, result),
            None => alone(),
        }
    }

    /// Begins the open job of a lane. The former one leaves at once.
    #[inline(never)]
    fn open(&self, key: Key, lane: Rc<Lane>, options: RequestOptions) -> Rc<SharedJob> {
        let expected = 16.max(1 + fiber_runtime::ready_fibers()).min(FULL_PROGRAMS.get());
        let job = Rc::new(SharedJob {
            options: RequestOptions { reply_bytes: REPLY_BYTES.get(), ..options },
            deadlines: options.deadline..options.deadline + DEADLINE_SLACK,
            opened: time::recent(),
            fiber: RefCell::default(),
            programs: RefCell::new(Vec::with_capacity(expected)),
            payload_bytes: Cell::new(0),
            clients: RefCell::new(Vec::with_capacity(expected)),
            result: RefCell::default(),
            charge: Cell::default(),
        });
        lane.wake_open();
        lane.open.replace(Rc::downgrade(&job));
        let sender = Sender(Rc::clone(&job));
        let this = Gatherer { group: Arc::clone(&self.group), dispatcher: Arc::clone(&self.dispatcher) };
        let send = move || {
            let sender = sender;
            lane.gather(&sender.0, key.kind);
            let _flight = lane.begin_flight();
            this.send(key.to, &sender.0);
        };
        let handle = FiberBuilder::new().name("shared-job").spawn_local(send);
        job.fiber.replace(Some(handle.fiber().clone()));
        handle.detach();
        job
    }

    fn send(&self, to: Destination, job: &Rc<SharedJob>) {
        let clients = job.clients.borrow();
        if clients.len() > 1 {
            tracing::debug!("a job has the batches of several clients");
        }
        // No attempt begins for a client that is gone. The others then go on without it.
        let refusal = || {
            let is_killed = Rc::strong_count(job) <= clients.len();
            let ids = clients.iter().map(|(_, id)| *id);
            (is_killed || self.dispatcher.clients().has_any_left(ids, job.opened)).then_some(Refusal::Skipped)
        };
        // They are dropped before their connections go on, which use the memory again.
        let programs = Arc::new(job.programs.take());
        let result = self.dispatcher.dispatch(to, &Operations::shared(&programs), job.options, &refusal);
        let bytes = result.iter().flatten().map(Program::answer_memory).sum();
        job.charge
            .set((bytes >= SMALL_BYTES).then(|| self.group.store.budget.charge(Part::Replies).of(bytes)));
        job.result.replace(Some(result));
    }
}

/// Returns the kind and the bytes of a batch, if it can share a job.
#[inline(always)]
fn classify(batch: &[Program], options: &RequestOptions) -> Option<(Kind, usize)> {
    // A job has one author and one trace.
    let is_anonymous = options.is_shared && options.origin.author == 0 && TraceContext::current().is_none();
    if !is_anonymous || !(1..=FULL_PROGRAMS.get()).contains(&batch.len()) {
        return None;
    }
    let is_fast = |program: &Program| matches!(program, Program::Received(it) if it.signature().has(FAST));
    let kind = match batch.iter().map(Program::needs).fold(Needs::default(), Needs::with) {
        Needs { writes: true, lua: false } => Kind::Writes,
        Needs { writes: true, lua: true } if batch.iter().any(Program::runs_lua) => Kind::Scripts,
        // Scripts that only read run side by side, and `SCRIPT KILL` must overtake all scripts.
        Needs { lua: true, .. } => return None,
        _ if batch.iter().all(is_fast) => Kind::FastReads,
        _ => Kind::Reads,
    };
    let bytes = batch.iter().map(Program::payload_bytes).sum();
    (bytes <= FULL_BYTES).then_some((kind, bytes))
}

impl Lane {
    #[inline(always)]
    fn of(key: Key) -> Rc<Lane> {
        LANES.with_borrow_mut(|lanes| {
            let found = lanes.iter().find(|(other, _)| *other == key).and_then(|(_, lane)| lane.upgrade());
            found.unwrap_or_else(|| {
                lanes.retain(|(_, lane)| lane.strong_count() > 0);
                let lane = Rc::default();
                lanes.push((key, Rc::downgrade(&lane)));
                lane
            })
        })
    }

    fn begin_flight(&self) -> Flight<'_> {
        let sent = time::recent();
        self.sent.set(Some(sent));
        Flight { lane: self, sent }
    }

    fn wake_open(&self) {
        if let Some(job) = self.open.borrow().upgrade() {
            job.fiber.borrow().iter().for_each(Fiber::unpark);
        }
    }

    /// Lets other connections join a job, and closes it.
    fn gather(&self, job: &Rc<SharedJob>, kind: Kind) {
        let is_open = || self.open.borrow().as_ptr() == Rc::as_ptr(job);
        let limit = Duration::from_micros(GATHERING_MICROS.get() as u64);
        let mut wake = Wake::Unparked;
        while let Some(sent) = self.sent.get().filter(|_| is_open() && wake != Wake::TimedOut) {
            wake = fiber_runtime::park_until(Some(sent.min(job.opened) + limit));
        }
        match DELAY_MICROS.get() {
            _ if !is_open() => {}
            // A write that comes a moment later would cost an fsync of its own.
            0 if matches!(kind, Kind::Writes | Kind::Scripts) => {
                for _ in 0..2 {
                    let before = job.clients.borrow().len();
                    fiber_runtime::yield_last();
                    if job.clients.borrow().len() == before {
                        break;
                    }
                }
            }
            // A new fiber starts after a few others. If none of these has joined, the ready fibers
            // have other work, and a read does not wait for them.
            0 if job.clients.borrow().len() == 1 => {}
            0 => fiber_runtime::yield_now(),
            micros => time::sleep(Duration::from_micros(micros as u64)),
        }
        if is_open() {
            self.open.take();
        }
    }
}

impl Drop for Flight<'_> {
    fn drop(&mut self) {
        if self.lane.sent.get() == Some(self.sent) {
            self.lane.sent.set(None);
            self.lane.wake_open();
        }
    }
}

impl SharedJob {
    /// Whether a batch with this deadline may join.
    #[inline(always)]
    fn takes(&self, deadline: Instant) -> bool {
        self.programs.borrow().len() < FULL_PROGRAMS.get()
            && self.payload_bytes.get() < FULL_BYTES
            && self.deadlines.contains(&deadline)
    }

    /// Adds the batch of the calling fiber, and returns the positions of its programs.
    #[inline(always)]
    fn add(&self, batch: &[Program], bytes: usize, client: u64) -> Range<usize> {
        self.clients.borrow_mut().push((fiber_runtime::current(), client));
        self.payload_bytes.update(|sum| sum + bytes);
        let mut programs = self.programs.borrow_mut();
        programs.extend_from_slice(batch);
        programs.len() - batch.len()..programs.len()
    }

    /// Returns the result of the batch at `positions`. `None` if the job has not begun that batch.
    #[inline(always)]
    fn await_answers(self: Rc<Self>, positions: Range<usize>) -> Option<Result<Vec<Answer<Program>>, Error>> {
        loop {
            fiber_runtime::park();
            match &mut *self.result.borrow_mut() {
                None => {}
                Some(Ok(answers)) => return take_answers(answers, positions).map(Ok),
                Some(Err(error)) => return Some(Err(error.clone())),
            }
        }
    }
}

/// Takes the answers at `positions`, unless there are none or all of them say "skipped".
#[inline(always)]
fn take_answers(answers: &mut [Answer<Program>], positions: Range<usize>) -> Option<Vec<Answer<Program>>> {
    let end = positions.end.min(answers.len());
    let own = &mut answers[positions.start.min(end)..end];
    if own.iter().all(|answer| matches!(answer, Err(Error::NotExecuted { reason: Refusal::Skipped, .. }))) {
        tracing::debug!("a job has ended before the batch of a client");
        return None;
    }
    Some(own.iter_mut().map(|answer| std::mem::replace(answer, Ok(Reply::Null))).collect())
}

impl Drop for Sender {
    fn drop(&mut self) {
        // There is no result only if the fiber is cancelled.
        let stopped = || Err(Error::OutcomeUnknown { reason: "the node stopped".to_owned() });
        self.0.result.borrow_mut().get_or_insert_with(stopped);
        self.0.fiber.take();
        self.0.clients.take().iter().for_each(|(fiber, _)| fiber.unpark());
    }
}
