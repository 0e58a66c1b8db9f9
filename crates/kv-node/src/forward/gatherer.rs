//! `Gatherer` merges the batches that the connections of a worker have for one shard into one job.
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
//! run. A batch with no other batch to [share](sharing) a job with runs as its own job, on the
//! fiber of its connection.
//!
//! A small job of writes also [waits](pace) for more clients.
//!
//! The gatherer does not handle failures. Like any batch, a job ends early after a large, slow or
//! refused command. Each batch that the job has not begun then runs as its own job.
//!
//! If the outcome of a job is unknown, so is the outcome of all its writes.

mod pace;
mod sender;
mod sharing;

use std::cell::{Cell, OnceCell, RefCell};
use std::ops::Range;
use std::ptr;
use std::rc::{Rc, Weak};
use std::sync::{self, Arc};
use std::time::{Duration, Instant};

use fiber_runtime::{Fiber, FiberBuilder, time};
use kv_protocol::command::{Error, Origin, Program, ReadMode, Refusal};
use kv_values::budget::Charge;
use kv_values::tunable::Tunable;

use super::dispatcher::Dispatcher;
use super::forwarder::Destination;
use super::leaders::identity;
use crate::group::{Answer, Answers, Forwarding, Group, RequestOptions};
use pace::Pace;
use sender::Sender;
use sharing::{Kind, classify};

/// Even in an idle lane, a shared job begins if this number of other fibers is ready to run.
const MIN_READY: Tunable = Tunable::new(3, &[3, 0, 0]);

/// After a job with this number of members, the next job always looks for more members.
const CROWD: Tunable = Tunable::new(8, &[8, 2]);

/// After this number of jobs in a row, a lane counts as the only one of its worker.
const LONG_STREAK: Tunable = Tunable::new(3, &[3, 1]);

/// A job is full with this number of programs, or of bytes. A larger batch is a job of its own.
const FULL_PROGRAMS: Tunable = Tunable::new(256, &[256, 3]);
const FULL_BYTES: usize = 128 << 10;

/// A job with this number of programs waits for no more clients. It is faster to execute it during
/// the fsync of the previous job.
const ENOUGH_PROGRAMS: usize = 64;

/// A shared job ends when its replies have this number of bytes.
const REPLY_BYTES: Tunable = Tunable::new(1 << 20, &[1 << 20, 1 << 20, 40]);

/// The batches of a job share the deadline of the first batch. The deadline of each other batch may
/// be later by at most this time.
const DEADLINE_SLACK: Duration = Duration::from_millis(25);

/// A worker with this number of lanes drops those without a job before it adds another lane.
const MANY_LANES: usize = 32;

thread_local! {
    /// The lanes in which this worker has had jobs: a few for each shard.
    static LANES: RefCell<Vec<(Key, Rc<Lane>)>> = const { RefCell::new(Vec::new()) };

    /// The lane of this worker's last jobs, and the number of those jobs. The pointer is only
    /// compared.
    static STREAK: Cell<(*const Lane, usize)> = const { Cell::new((ptr::null(), 0)) };
}

#[derive(Clone)]
pub struct Gatherer {
    /// An allocation whose address distinguishes the nodes that share a worker.
    identity: Arc<()>,
    group: Arc<Group>,
    pub(crate) dispatcher: Arc<Dispatcher>,
}

/// What the batches of a lane have in common.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Key {
    /// The address of [`Gatherer::identity`].
    gatherer: usize,
    to: Destination,
    shard: u64,
    kind: Kind,
    read_mode: ReadMode,
    forwarding: Forwarding,
}

/// The jobs of a worker that have the same [`Key`].
#[derive(Default)]
struct Lane {
    /// A reference that keeps the address in the lane's key from being reused.
    owner: sync::Weak<()>,
    open: RefCell<Weak<SharedJob>>,
    /// Whether the small jobs of this lane wait for more clients.
    waits: bool,
    pace: RefCell<Pace>,
    /// The number of members of the last shared job. The next job is likely to have as many.
    last_members: Cell<usize>,
    /// The number of clients that arrived while the last job was in flight.
    late_clients: Cell<usize>,
}

/// A guard that counts a job as in flight until the guard is dropped.
struct Flight<'a> {
    lane: &'a Lane,
    members: usize,
    sent: Instant,
}

/// A job with the batches of several connections, which are its *members*.
///
/// # Invariants
/// The [`Sender`] has one reference to the job, and so has each member whose connection still
/// waits.
struct SharedJob {
    options: RequestOptions,
    /// The deadlines of the batches that may join.
    deadlines: Range<Instant>,
    opened: Instant,
    /// The fiber of the job's sender, while it waits for more clients.
    waiting: RefCell<Option<Fiber>>,
    /// The batches of the members, one after the other.
    programs: RefCell<Vec<Program>>,
    payload_bytes: Cell<usize>,
    members: RefCell<Vec<Member>>,
    /// The answers to the first programs, until their members take them.
    answers: RefCell<Vec<Option<Answer<Program>>>>,
    /// Set when the job has its answers. An error applies to all members.
    end: OnceCell<Result<(), Error>>,
    /// The memory budget's charge for large answers, until all connections have taken theirs.
    charge: Cell<Option<Charge>>,
}

/// A connection that has a batch in a job.
struct Member {
    fiber: Fiber,
    client: u64,
}

impl Gatherer {
    pub fn new(group: &Arc<Group>, dispatcher: &Arc<Dispatcher>) -> Gatherer {
        Gatherer { identity: Arc::new(()), group: Arc::clone(group), dispatcher: Arc::clone(dispatcher) }
    }

    /// Has a shard execute the first programs of a batch, at least one.
    pub(crate) fn run(&self, to: Destination, batch: &[Program], options: &RequestOptions) -> Answers {
        let Some((kind, bytes)) = classify(batch, options) else {
            STREAK.take();
            return self.run_alone(to, batch, options);
        };
        let shard = self.shard_of(to, options);
        let RequestOptions { read_mode, forwarding, .. } = *options;
        let key =
            Key { gatherer: Arc::as_ptr(&self.identity).addr(), to, shard, kind, read_mode, forwarding };
        let lane = Lane::of(key, self);
        let open = lane.open.borrow().upgrade().filter(|job| job.takes(options.deadline));
        let job = match open {
            Some(job) => job,
            None if lane.is_idle(time::recent()) => {
                let _flight = lane.begin_flight(1);
                return self.run_alone(to, batch, options);
            }
            None => self.open(key, &lane, options),
        };
        let own = job.add(batch, bytes, options.origin.client);
        if lane.waits && (job.has_enough() || lane.pace.borrow().is_complete(job.members.borrow().len())) {
            job.end_wait();
        }
        while job.end.get().is_none() {
            fiber_runtime::park();
        }
        if let Some([only @ Some(Ok(_))]) = job.answers.borrow_mut().get_mut(own.clone()) {
            return Answers::inline([only.take().expect("it is there")]);
        }
        let began = job.opened;
        match job.take_answers(own) {
            Ok(answers) if answers.iter().all(is_skipped) => self.run_again(key, batch, options, began),
            result => self.dispatcher.complete(to, batch, result).into(),
        }
    }

    /// Returns the [shard](Origin::shard) that a batch is meant for.
    #[inline(always)]
    fn shard_of(&self, to: Destination, options: &RequestOptions) -> u64 {
        match to {
            Destination::Own => {
                self.group.store.routes().map_or(0, |it| identity(it.own.cluster, it.own.shard))
            }
            Destination::Shard(_) => options.origin.shard,
        }
    }

    /// Executes a batch as a job of its own.
    #[inline(never)]
    fn run_alone(&self, to: Destination, batch: &[Program], options: &RequestOptions) -> Answers {
        let began = time::recent();
        let origin = Origin { shard: self.shard_of(to, options), ..options.origin };
        self.dispatcher.execute_at(to, batch, RequestOptions { origin, ..*options }, began).into()
    }

    /// Executes a batch that its shared job has not begun.
    #[cold]
    fn run_again(&self, key: Key, batch: &[Program], options: &RequestOptions, began: Instant) -> Answers {
        tracing::debug!(target: "kvserver::forward::gatherer", "a job has ended before the batch of a client");
        let waited_ms = time::now().saturating_duration_since(began).as_millis() as u32;
        let origin = Origin { shard: key.shard, waited_ms, ..options.origin };
        self.dispatcher.execute_at(key.to, batch, RequestOptions { origin, ..*options }, began).into()
    }

    /// Opens a new job in a lane, and thereby closes the previous job to further members.
    #[cold]
    fn open(&self, key: Key, lane: &Rc<Lane>, options: &RequestOptions) -> Rc<SharedJob> {
        let expected =
            FULL_PROGRAMS.get().min(lane.last_members.get().max(1 + fiber_runtime::ready_fibers()));
        let job = Rc::new(SharedJob::new(key.shard, options, expected));
        let former = lane.open.replace(Rc::downgrade(&job));
        former.upgrade().iter().for_each(|former| former.end_wait());
        let sender = Sender { gatherer: self.clone(), key, lane: Rc::clone(lane), job: Rc::clone(&job) };
        FiberBuilder::new().name("shared-job").spawn_local(move || sender.run()).detach();
        job
    }
}

fn is_skipped(answer: &Answer<Program>) -> bool {
    matches!(answer, Err(Error::NotExecuted { reason: Refusal::Skipped, .. }))
}

impl Lane {
    #[inline(always)]
    fn of(key: Key, gatherer: &Gatherer) -> Rc<Lane> {
        let found =
            LANES.with_borrow(|lanes| Some(Rc::clone(&lanes.iter().rfind(|(other, _)| *other == key)?.1)));
        found.unwrap_or_else(|| Lane::add(key, gatherer))
    }

    #[cold]
    fn add(key: Key, gatherer: &Gatherer) -> Rc<Lane> {
        let lane = Rc::new(Lane {
            owner: Arc::downgrade(&gatherer.identity),
            waits: key.kind != Kind::Reads,
            ..Lane::default()
        });
        LANES.with_borrow_mut(|lanes| {
            lanes.retain(|(_, lane)| lane.owner.strong_count() > 0);
            if lanes.len() >= MANY_LANES {
                lanes.retain(|(_, lane)| Rc::strong_count(lane) > 1);
            }
            lanes.push((key, Rc::clone(&lane)));
        });
        lane
    }

    /// Whether a batch that comes at `now` is unlikely to find others to share a job with.
    fn is_idle(&self, now: Instant) -> bool {
        self.pace.borrow().is_idle(now)
            && !self.is_crowded()
            && fiber_runtime::ready_fibers() < MIN_READY.get()
    }

    /// Whether the next batch is likely to be the first of many, which are still in their sockets.
    fn is_crowded(&self) -> bool {
        self.last_members.get() >= CROWD.get()
    }

    /// Whether the last jobs of the worker were all in this lane.
    fn has_worker(&self) -> bool {
        self.streak() >= LONG_STREAK.get()
    }

    fn streak(&self) -> usize {
        let (lane, jobs) = STREAK.get();
        if ptr::eq(lane, self) { jobs } else { 0 }
    }

    fn begin_flight(&self, members: usize) -> Flight<'_> {
        STREAK.set((self, self.streak().saturating_add(1)));
        self.pace.borrow_mut().note_sent(members);
        Flight { lane: self, members, sent: time::recent() }
    }
}

impl Drop for Flight<'_> {
    fn drop(&mut self) {
        let mut pace = self.lane.pace.borrow_mut();
        pace.note_return();
        if self.lane.waits {
            let open = self.lane.open.borrow().upgrade();
            let late_clients = open.as_ref().map_or(0, |job| job.members.borrow().len());
            self.lane.late_clients.set(late_clients);
            pace.expect(self.members + late_clients, self.sent, time::recent());
            open.iter().for_each(|job| job.end_wait());
        }
    }
}

impl SharedJob {
    /// Returns a job for about `expected` members. `options` are those of the first member.
    fn new(shard: u64, options: &RequestOptions, expected: usize) -> SharedJob {
        SharedJob {
            options: RequestOptions {
                reply_bytes: REPLY_BYTES.get(),
                origin: Origin { shard, ..options.origin },
                ..*options
            },
            deadlines: options.deadline..options.deadline + DEADLINE_SLACK,
            opened: time::recent(),
            waiting: RefCell::default(),
            programs: RefCell::default(),
            payload_bytes: Cell::new(0),
            members: RefCell::new(Vec::with_capacity(expected)),
            answers: RefCell::default(),
            end: OnceCell::new(),
            charge: Cell::default(),
        }
    }

    /// Waits until [`SharedJob::end_wait`] or `until`. An early wake-up only makes the job smaller.
    fn wait(&self, until: Instant) {
        // A timer is rounded up, so it would suspend the fiber even for the present moment.
        if until <= time::recent() {
            return;
        }
        self.waiting.replace(Some(fiber_runtime::current()));
        fiber_runtime::park_until(Some(until));
        self.waiting.take();
    }

    fn end_wait(&self) {
        self.waiting.take().iter().for_each(Fiber::unpark);
    }

    /// Whether the job is large enough that its fixed cost is a small part of its total cost.
    #[inline(always)]
    fn has_enough(&self) -> bool {
        self.programs.borrow().len() >= ENOUGH_PROGRAMS || self.payload_bytes.get() >= FULL_BYTES
    }

    /// Whether a batch with this deadline may join.
    #[inline(always)]
    fn takes(&self, deadline: Instant) -> bool {
        self.programs.borrow().len() < FULL_PROGRAMS.get()
            && self.payload_bytes.get() < FULL_BYTES
            && self.deadlines.contains(&deadline)
    }

    /// Adds the batch of the calling fiber, and returns the indices of its programs.
    #[inline(always)]
    fn add(&self, batch: &[Program], bytes: usize, client: u64) -> Range<usize> {
        let mut members = self.members.borrow_mut();
        let mut programs = self.programs.borrow_mut();
        if members.is_empty() {
            // Clients tend to send batches of one length.
            programs.reserve(FULL_PROGRAMS.get().min(members.capacity() * batch.len()));
        }
        Program::clone_all(batch, &mut programs);
        self.payload_bytes.update(|sum| sum + bytes);
        members.push(Member { fiber: fiber_runtime::current(), client });
        programs.len() - batch.len()..programs.len()
    }

    /// Returns the answers to the first programs of a member, after the job has ended. There are
    /// none if the job has not begun these programs.
    fn take_answers(self: Rc<Self>, programs: Range<usize>) -> Result<Vec<Answer<Program>>, Error> {
        self.end.get().expect("the job has ended").clone()?;
        let mut all = self.answers.borrow_mut();
        let end = programs.end.min(all.len());
        let own = all.get_mut(programs.start..end).unwrap_or_default();
        Ok(own.iter_mut().map(|it| it.take().expect("an answer has one member")).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_job_of_another_lane_takes_the_worker_from_a_lane() {
        let [writes, reads] = [Lane::default(), Lane::default()];
        let writes_have_worker = |lane: &Lane| {
            drop(lane.begin_flight(1));
            writes.has_worker()
        };
        for _ in 0..2 {
            let jobs = [&writes, &writes, &writes, &writes, &reads];
            assert_eq!(jobs.map(writes_have_worker), [false, false, true, true, false]);
        }
    }

    /// The benchmarks that count instructions stop the clock, and no timer expires there.
    #[test]
    fn a_wait_until_the_present_moment_needs_no_timer() {
        kv_process::runtime::start(fiber_runtime::Runtime::builder().workers(1)).unwrap().block_on(|| {
            let job = SharedJob::new(0, &RequestOptions::until(time::now()), 1);
            let other = fiber_runtime::spawn_local(|| ());
            job.wait(time::now());
            assert!(!other.is_finished(), "the fiber was suspended");
        });
    }

    #[test]
    fn the_first_batch_after_a_crowd_looks_for_others() {
        let lane = Lane::default();
        for (members, is_idle) in [(0, true), (8, false), (7, true)] {
            lane.last_members.set(members);
            assert_eq!(lane.is_idle(Instant::now()), is_idle, "{members} members");
        }
    }
}
