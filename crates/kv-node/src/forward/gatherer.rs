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
//! A worker has one open job in each [`Lane`]. The job stays open until the ready connections have
//! run, and waits for no timer. A batch that has nobody to share with is a job of its own, on the
//! fiber of its connection.
//!
//! The gatherer judges no failure. A job ends early after a large, slow or refused command, as any
//! batch does, and each batch that it has not begun then becomes a job of its own.
//!
//! If the outcome of a job is unknown, so is the outcome of all its writes. Waiting for more
//! clients would save a tenth of the CPU time, and cost as much throughput.

use std::cell::{Cell, OnceCell, RefCell};
use std::ops::Range;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_rpc::trace::TraceContext;
use fiber_runtime::{Fiber, FiberBuilder, time};
use kv_protocol::command::{Error, Program, ReadMode, Refusal};
use kv_store::redis::Needs;
use kv_store::redis::spec::FAST;
use kv_values::budget::{Charge, Part, SMALL_BYTES};
use kv_values::tunable::Tunable;

use super::batch::Routed;
use super::dispatcher::Dispatcher;
use super::forwarder::Destination;
use super::leaders::identity;
use crate::group::{Answer, Forwarding, Group, Operation, Operations, RequestOptions};

/// In an idle lane, a shared job begins only if this number of other fibers is ready to run.
const MIN_READY: Tunable = Tunable::new(3, &[3, 0, 0]);

/// Few requests arrive at once in the simulator, so there each job stays open for this time.
const DELAY_MICROS: Tunable = Tunable::new(0, &[0, 2000, 20_000]);

/// A job is full with this number of programs, or of bytes. A larger batch is a job of its own.
const FULL_PROGRAMS: Tunable = Tunable::new(256, &[256, 3]);
const FULL_BYTES: usize = 128 << 10;

/// This number of reads is a job of its own: to copy them would cost more than it saves.
const MANY_READS: usize = 8;

/// A shared job ends when its replies have this number of bytes.
const REPLY_BYTES: Tunable = Tunable::new(1 << 20, &[1 << 20, 1 << 20, 40]);

/// The batches of a job have the deadline of the first one. Their own is at most this much later.
const DEADLINE_SLACK: Duration = Duration::from_millis(25);

thread_local! {
    /// The lanes in which this worker has jobs.
    static LANES: RefCell<Vec<(Key, Weak<Lane>)>> = const { RefCell::new(Vec::new()) };
}

#[derive(Clone)]
pub struct Gatherer {
    pub group: Arc<Group>,
    pub dispatcher: Arc<Dispatcher>,
}

/// Batches of different kinds share no job. So no read waits for a commit, and no other write gets
/// the error of a script whose leader was lost.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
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

/// The jobs of a worker that have the same [`Key`]. Each of them holds the lane until it returns.
#[derive(Default)]
struct Lane {
    open: RefCell<Weak<SharedJob>>,
}

/// # Invariants
/// Its references are the [`Sender`], and one for each member whose connection still waits.
struct SharedJob {
    options: RequestOptions,
    /// The deadlines of the batches that may join.
    deadlines: Range<Instant>,
    opened: Instant,
    /// The batches of the members, one after the other.
    programs: RefCell<Vec<Program>>,
    payload_bytes: Cell<usize>,
    members: RefCell<Vec<Member>>,
    /// Set when the members have their answers. An error is that of all members.
    end: OnceCell<Result<(), Error>>,
    /// Large answers count until all connections have taken theirs.
    charge: Cell<Option<Charge>>,
}

/// The batch of one connection in a job.
struct Member {
    fiber: Fiber,
    client: u64,
    programs: usize,
    answers: Vec<Answer<Program>>,
}

/// Sends a job, and wakes the members when it is dropped. It has a fiber of its own, because each
/// connection may be killed meanwhile.
struct Sender {
    gatherer: Gatherer,
    key: Key,
    lane: Rc<Lane>,
    job: Rc<SharedJob>,
}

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
        let alone = |options| self.dispatcher.execute_at(to, batch, options, began);
        let Some((kind, bytes)) = classify(batch, &options) else { return alone(options) };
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
            None if Rc::strong_count(&lane) == 1 && fiber_runtime::ready_fibers() < MIN_READY.get() => {
                return alone(options);
            }
            None => self.open(key, lane, options),
        };
        let member = job.add(batch, bytes, origin.client);
        match job.await_answers(member) {
            Ok(answers) if answers.iter().all(is_skipped) => {
                tracing::debug!(
                    target: "kvserver::forward::gatherer",
                    "a job has ended before the batch of a client"
                );
                options.origin.waited_ms = time::now().saturating_duration_since(began).as_millis() as u32;
                alone(options)
            }
            result => self.dispatcher.complete(to, batch, result),
        }
    }

    /// Begins the open job of a lane, which closes the former one.
    #[inline(never)]
    fn open(&self, key: Key, lane: Rc<Lane>, options: RequestOptions) -> Rc<SharedJob> {
        let expected = FULL_PROGRAMS.get().min(1 + fiber_runtime::ready_fibers());
        let job = Rc::new(SharedJob {
            options: RequestOptions { reply_bytes: REPLY_BYTES.get(), ..options },
            deadlines: options.deadline..options.deadline + DEADLINE_SLACK,
            opened: time::recent(),
            programs: RefCell::default(),
            payload_bytes: Cell::new(0),
            members: RefCell::new(Vec::with_capacity(expected)),
            end: OnceCell::new(),
            charge: Cell::default(),
        });
        lane.open.replace(Rc::downgrade(&job));
        let sender = Sender { gatherer: self.clone(), key, lane, job: Rc::clone(&job) };
        FiberBuilder::new().name("shared-job").spawn_local(move || sender.run()).detach();
        job
    }
}

fn is_skipped(answer: &Answer<Program>) -> bool {
    matches!(answer, Err(Error::NotExecuted { reason: Refusal::Skipped, .. }))
}

/// Returns the kind and the bytes of a batch, if it can share a job.
#[inline(always)]
fn classify(batch: &[Program], options: &RequestOptions) -> Option<(Kind, usize)> {
    // A job has one author and one trace.
    let is_anonymous = options.may_share && options.origin.author == 0 && TraceContext::current().is_none();
    if !is_anonymous || !(1..=FULL_PROGRAMS.get()).contains(&batch.len()) {
        return None;
    }
    let is_fast = |program: &Program| matches!(program, Program::Received(it) if it.signature().has(FAST));
    let add =
        |(needs, bytes): (Needs, usize), it: &Program| (needs.with(it.needs()), bytes + it.payload_bytes());
    let (needs, bytes) = batch.iter().fold((Needs::default(), 0), add);
    let kind = match needs {
        Needs { writes: true, lua: false } => Kind::Writes,
        Needs { writes: true, lua: true } if batch.iter().any(Program::runs_lua) => Kind::Scripts,
        Needs { lua: false, .. } if batch.len() < MANY_READS && batch.iter().all(is_fast) => Kind::Reads,
        // Slow reads run side by side, and `SCRIPT KILL` must overtake all scripts.
        _ => return None,
    };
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
}

impl SharedJob {
    /// Whether a batch with this deadline may join.
    #[inline(always)]
    fn takes(&self, deadline: Instant) -> bool {
        self.programs.borrow().len() < FULL_PROGRAMS.get()
            && self.payload_bytes.get() < FULL_BYTES
            && self.deadlines.contains(&deadline)
    }

    /// Adds the batch of the calling fiber, and returns the index of its member.
    #[inline(always)]
    fn add(&self, batch: &[Program], bytes: usize, client: u64) -> usize {
        let mut members = self.members.borrow_mut();
        let mut programs = self.programs.borrow_mut();
        if members.is_empty() {
            // Clients tend to send batches of one length.
            programs.reserve(FULL_PROGRAMS.get().min(members.capacity() * batch.len()));
        }
        programs.extend_from_slice(batch);
        self.payload_bytes.update(|sum| sum + bytes);
        members.push(Member {
            fiber: fiber_runtime::current(),
            client,
            programs: batch.len(),
            answers: Vec::new(),
        });
        members.len() - 1
    }

    /// Returns the answers to the first programs of a member. There may be none.
    #[inline(always)]
    fn await_answers(self: Rc<Self>, member: usize) -> Result<Vec<Answer<Program>>, Error> {
        loop {
            match self.end.get() {
                None => fiber_runtime::park(),
                Some(Ok(())) => return Ok(std::mem::take(&mut self.members.borrow_mut()[member].answers)),
                Some(Err(error)) => return Err(error.clone()),
            }
        }
    }
}

impl Sender {
    fn run(self) {
        if self.is_open() {
            self.gather();
        }
        if self.is_open() {
            self.lane.open.take();
        }
        let end = self.send().map(|answers| self.distribute(answers));
        let unsent = self.job.programs.borrow().len();
        assert_eq!(unsent, 0, "programs have joined a job after it was sent");
        self.job.end.set(end).expect("a job ends once");
    }

    fn is_open(&self) -> bool {
        self.lane.open.borrow().as_ptr() == Rc::as_ptr(&self.job)
    }

    fn members(&self) -> usize {
        self.job.members.borrow().len()
    }

    /// Lets the connections join that are ready.
    fn gather(&self) {
        match DELAY_MICROS.get() {
            // A write that comes a moment later would cost an fsync of its own.
            0 if matches!(self.key.kind, Kind::Writes | Kind::Scripts) => fiber_runtime::yield_last(),
            // A new fiber starts after a few others. If none of these has joined, the ready fibers
            // have other work, and a read does not wait for them.
            0 if self.members() == 1 => {}
            0 => fiber_runtime::yield_now(),
            micros => time::sleep(Duration::from_micros(micros as u64)),
        }
    }

    fn send(&self) -> Result<Vec<Answer<Program>>, Error> {
        let Sender { gatherer: Gatherer { dispatcher, .. }, job, key, .. } = self;
        let mut options = job.options;
        options.origin.is_shared = self.members() > 1;
        if options.origin.is_shared {
            tracing::debug!(
                target: "kvserver::forward::gatherer",
                "a job has the batches of several clients"
            );
        }
        // No attempt begins for a client that is gone. The others then go on without it.
        let refusal = || {
            let members = job.members.borrow();
            let is_killed = Rc::strong_count(job) <= members.len();
            let clients = members.iter().map(|member| member.client);
            (is_killed || dispatcher.clients().has_any_left(clients, job.opened)).then_some(Refusal::Skipped)
        };
        // They are dropped before their connections go on, which use the memory again.
        let programs = Arc::new(job.programs.take());
        dispatcher.dispatch(key.to, &Operations::shared(&programs), options, &refusal)
    }

    fn distribute(&self, answers: Vec<Answer<Program>>) {
        if answers.iter().map(Program::answer_bytes).sum::<usize>() >= SMALL_BYTES {
            let bytes = answers.iter().map(Program::answer_memory).sum();
            self.job.charge.set(Some(self.gatherer.group.store.budget.charge(Part::Replies).of(bytes)));
        }
        let mut answers = answers.into_iter();
        for member in self.job.members.borrow_mut().iter_mut() {
            member.answers = answers.by_ref().take(member.programs).collect();
        }
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        // The job has no end only if this fiber is cancelled.
        self.job.end.get_or_init(|| Err(Error::OutcomeUnknown { reason: "the node stopped".to_owned() }));
        self.job.members.borrow().iter().for_each(|member| member.fiber.unpark());
    }
}
