//! The executor is the one fiber that executes writes. Each write sees the changes of earlier ones.
//!
//! It takes all waiting jobs as one batch, makes one entry for each operation with an effect, and
//! queues the entries for the log. It does not wait for them: the next batch builds on
//! [`Pending`]. Batches that build on each other are a pipeline. The log takes a pipeline's entries
//! only at the indices that the executor has assumed. If it refuses one, it refuses the rest, and a
//! new pipeline begins on the applied state.
//! Apply stores the changes that the executor has made, once their entries are committed.
//! When the pending entries have allocated their share of the budget, the executor waits for apply.

mod replies;
mod room;
pub(super) mod task;

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_runtime::sync::channel::RecvTimeoutError;
use fiber_runtime::{Batch, FiberBuilder, run_stage, time};
use kv_process::runtime;
use kv_process::runtime::date::CLOCK;
use kv_protocol::command::effect::Effect;
use kv_protocol::command::events::{EVENTS_SETTING, Events};
use kv_protocol::command::program::MAX_PROGRAMS;
use kv_protocol::command::since::{CHECKPOINTS_SINCE, DETAILS_SINCE};
use kv_protocol::command::stop::Stop;
use kv_protocol::command::{Error, Origin, Refusal};
use kv_store::keyspace::{Bounds, ChangeSet, Pending, Store, SubscriberCounts, WriteBatch};
use kv_store::machine::KvMachine;
use kv_store::pace::{self, Work};
use kv_store::redis;
use kv_values::budget::{Budget, Charge, Part};
use kv_values::tunable::Tunable;
use raft_core::core::{EntryId, Packer, Term};
use raft_core::replica::Appender;

use super::early_reads::{EarlyReads, WrittenKeys};
use super::eviction::Policy;
use super::operation::{Answer, Operation, placeholder};
use super::presence::BlockedClients;
use super::scripts::{Context, Texts, Trials};
use super::{Group, from_read, roll_calls};
use replies::{Executed, Replies};
use room::Room;
use task::{Head, JobError, Task};

/// Most jobs of one batch.
const BATCH_JOBS: Tunable = Tunable::new(1024, &[1024, 2]);

/// The total size of entries at which a batch ends.
const BATCH_BYTES: usize = 256 << 10;

/// The operations, or their bytes, for which the executor [borrows a spare worker](run_stage).
const LARGE_OPERATIONS: usize = 256;
const LARGE_BYTES: usize = 128 << 10;

/// A batch also ends after this time, because all its commands see the time at which it began. The
/// executor reads the clock only after scripts or much work.
const BATCH_TIME: Duration = Duration::from_millis(2);

/// The pause between two checks whether entries are applied.
const PAUSE: Duration = Duration::from_micros(500);

/// An idle executor frees the applied changes after this time.
const IDLE: Duration = Duration::from_millis(200);

/// The room that the log must have before the next blocked client is served.
const SERVING_BYTES: usize = 1 << 20;

/// The stack of the executor. Lua needs as much as a thread has.
const STACK_BYTES: usize = 2 << 20;

type Jobs = VecDeque<Box<dyn Task>>;

/// Batches that build on each other, in one term.
struct Pipeline {
    number: u64,
    appender: Appender<KvMachine>,
    pending: Pending,
    written: WrittenKeys,
    /// The log's time, as of the last entry of the pipeline.
    time: u64,
}

struct Executor<'a> {
    group: &'a Group,
    replies: Arc<Replies>,
    pipeline: Option<Pipeline>,
    pipelines: u64,
    room: Room,
    trials: Trials,
    /// Memory for the entry that is being made.
    entry: Vec<u8>,
    /// Memory for [`Output::entries`].
    entries: Packer,
    /// The blocked clients of all nodes.
    blocked_clients: BlockedClients,
    subscriber_counts: SubscriberCounts,
    /// The term for which `blocked_clients` and `subscriber_counts` are valid.
    term: Option<Term>,
}

/// Executes jobs until the queue is closed.
pub(super) fn run(group: &Group) {
    let mut executor = Executor {
        group,
        replies: Replies::new(&group.liveness),
        pipeline: None,
        pipelines: 0,
        room: Room::default(),
        trials: Trials::default(),
        entry: Vec::new(),
        entries: Packer::default(),
        blocked_clients: BlockedClients::default(),
        subscriber_counts: SubscriberCounts::default(),
        term: None,
    };
    let mut taken = Vec::new();
    run_stage(fiber, |_| executor.take_jobs(&mut taken));
}

pub(super) fn fiber() -> FiberBuilder {
    FiberBuilder::new().name("executor").stack_size(STACK_BYTES)
}

fn size_of_batch(jobs: &Jobs) -> Batch {
    let add = |(operations, bytes), head: &Head| (operations + head.operations, bytes + head.payload_bytes);
    let (operations, bytes) = jobs.iter().map(|job| job.head()).fold((0, 0), add);
    if operations >= LARGE_OPERATIONS || bytes >= LARGE_BYTES { Batch::Large } else { Batch::Small }
}

impl Executor<'_> {
    /// Waits for jobs, and executes all that wait. `taken` is memory for them.
    fn take_jobs(&mut self, taken: &mut Vec<Box<dyn Task>>) -> ControlFlow<(), Batch> {
        let group = self.group;
        let received = match &self.pipeline {
            Some(_) => group.queue.recv_many_until(taken, BATCH_JOBS.get(), time::now() + IDLE),
            None => group.queue.recv_many(taken, BATCH_JOBS.get()).map_err(|_| RecvTimeoutError::Closed),
        };
        match received {
            Ok(_) => {}
            Err(RecvTimeoutError::Timeout) => self.rest(),
            Err(RecvTimeoutError::Closed) => return ControlFlow::Break(()),
        }
        let is_idle = taken.is_empty();
        group.liveness.set_has_jobs(!is_idle);
        if group.holds_writes() {
            taken.extract_if(.., |job| job.is_held()).for_each(|job| job.finish(Err(JobError::Again)));
        } else if group.paused_until().is_some() {
            taken.extract_if(.., |job| job.changes_keys()).for_each(|job| job.finish(Err(JobError::Again)));
        }
        let mut jobs = Jobs::from_iter(taken.drain(..));
        let size = size_of_batch(&jobs);
        while let Some(deadline) = jobs.iter().map(|job| job.head().deadline).max() {
            if let Err(error) = self.batch(&mut jobs, deadline) {
                group.liveness.note_refusal(&error);
                jobs.drain(..).for_each(|job| job.finish(Err(JobError::Final(error.clone()))));
            }
        }
        group.liveness.set_has_jobs(false);
        self.continue_eviction(is_idle);
        ControlFlow::Continue(size)
    }

    /// Ends the pipeline and frees its changes, if nothing builds on the pipeline any more.
    fn rest(&mut self) {
        let applied = self.group.store.summary().applied_index;
        let term = self.group.leading_term().ok();
        self.pipeline.take_if(|pipeline| {
            pipeline.appender.next().index <= applied + 1 || Some(pipeline.appender.next().term) != term
        });
    }

    /// Executes the first jobs.
    ///
    /// # Errors
    /// No job can be executed until `deadline`.
    fn batch(&mut self, jobs: &mut Jobs, deadline: Instant) -> Result<(), Error> {
        let group = self.group;
        group.await_load(deadline)?;
        if self.pipeline.is_none() {
            // A new leader asks for the dates while its first entry is committed.
            group.now(deadline)?;
        }
        let mut pipeline = self.ready_pipeline(jobs[0].head(), deadline)?;
        let now = group.now(deadline);
        let (pin, summary) = group.keys()?.pin_with_summary();
        if summary.applied_index >= pipeline.appender.next().index {
            // Another entry has taken the next index.
            return Ok(());
        }
        let term = Some(pipeline.appender.next().term);
        let has_failed = self.replies.take_failure();
        let is_new_term = self.term != term;
        if has_failed || is_new_term {
            self.blocked_clients = BlockedClients::new(group.store.receipts.base());
            self.subscriber_counts.clear();
            self.term = term;
        }
        if is_new_term && group.resume_pause() {
            let (held, others): (Jobs, Jobs) = jobs.drain(..).partition(|job| job.changes_keys());
            held.into_iter().for_each(|job| job.finish(Err(JobError::Again)));
            *jobs = others;
            self.pipeline = Some(pipeline);
            return Ok(());
        }
        let result = now.map(|now| {
            let blocked_clients = &mut self.blocked_clients;
            blocked_clients.begin_batch(group.versions.all_understand(CHECKPOINTS_SINCE));
            let subscriber_counts = &mut self.subscriber_counts;
            subscriber_counts.settled_round = group.roll_calls.settled_round();
            subscriber_counts.events = Events(group.setting(EVENTS_SETTING).unwrap_or(0) as u16);
            self.room.begin(group);
            let bounds = Bounds { memory_bytes: self.room.limit, ..group.config.bounds };
            let full_disk = group.host.full_disk();
            let entry_bytes = group.replica().config().max_command_bytes;
            let (mut needs_lua, mut operations, mut payload_bytes) = (false, 0, 0);
            for head in jobs.iter().map(|job| job.head()) {
                needs_lua |= head.needs_lua;
                operations = MAX_PROGRAMS.min(operations + head.operations);
                payload_bytes += head.payload_bytes;
            }
            let has_trials = needs_lua && self.trials.begin_batch(time::now());
            let Pipeline { number, appender, pending, written, time } = &mut pipeline;
            let mut execute = || {
                let write_batch = WriteBatch::for_reads(&pin, &summary, now, bounds).for_writes(
                    pending,
                    &mut self.entry,
                    *time,
                );
                let mut write_batch = write_batch.with_subscriber_counts(subscriber_counts);
                if self.room.policy().is_some_and(Policy::needs_usage) {
                    write_batch.begin_usage();
                }
                write_batch.note_usage();
                write_batch.stopwatch = group.store.stopwatch();
                if group.adds_details(now) {
                    write_batch.add_details(entry_bytes / 4, &summary);
                }
                if group.versions.all_understand(DETAILS_SINCE) {
                    write_batch.allow_expiries(room::expiry_bytes(entry_bytes), &summary);
                }
                write_batch.set_budget(&group.store.budget);
                write_batch.obey(|| group.permits.present());
                if !needs_lua {
                    write_batch.reserve(operations, payload_bytes);
                }
                let output = Output {
                    appender,
                    replies: &self.replies,
                    pipeline: *number,
                    jobs: Vec::with_capacity(jobs.len()),
                    entries: &mut self.entries,
                    bytes: 0,
                    store: &group.store,
                    allocated: 0,
                    deadline: None,
                };
                let full_disk = full_disk.as_deref();
                JobBatch {
                    write_batch,
                    output,
                    group,
                    blocked_clients,
                    room: &mut self.room,
                    written,
                    trials: has_trials.then_some(&mut self.trials),
                    full_disk,
                    entry_bytes,
                    time,
                    receipt: Vec::new(),
                }
                .run(jobs);
            };
            group.liveness.set_executing(true);
            pace::take_time(Work::Execute);
            if has_trials {
                fiber_runtime::shielded(execute)
            } else if needs_lua {
                runtime::offload_scripts(Some(&group.scripts.thread), execute)
            } else {
                execute()
            }
            group.liveness.set_executing(false);
        });
        group.blocked_clients.lock(|counts| *counts = self.blocked_clients.counts());
        self.entry.clear();
        self.entry.shrink_to(BATCH_BYTES);
        assert_eq!(pipeline.number, self.pipelines, "only the newest pipeline goes on");
        self.pipeline = Some(pipeline);
        if std::mem::take(&mut self.room.is_outdated) {
            // The next batch needs the revision that apply is about to publish.
            drop(pin);
            time::sleep(PAUSE);
        }
        result
    }

    /// Returns a pipeline on which the job with `head` can be executed.
    fn ready_pipeline(&mut self, head: &Head, deadline: Instant) -> Result<Pipeline, Error> {
        let replica = self.group.replica();
        let store = &self.group.store;
        let most_pending = store.budget.share();
        loop {
            let term = self.group.leading_term()?;
            self.pipeline
                .take_if(|pipeline| pipeline.appender.is_broken() || pipeline.appender.next().term != term);
            match &mut self.pipeline {
                Some(pipeline) => {
                    let serving_bytes = if self.blocked_clients.has_ready() { SERVING_BYTES } else { 0 };
                    let removals = usize::from(self.room.owes());
                    let removal_bytes = removals * room::expiry_bytes(replica.config().max_command_bytes);
                    let bytes = head.payload_bytes + serving_bytes + removal_bytes;
                    if pipeline.pending.allocated_bytes() >= most_pending {
                        pipeline.pending.advance(store.view().published());
                    }
                    let has_room = pipeline.pending.allocated_bytes() < most_pending
                        && !self.group.memory.defragmenter.holds_executor()
                        && self.replies.has_room()
                        && pipeline.appender.has_room(head.operations + removals, bytes);
                    if has_room {
                        return Ok(self.pipeline.take().expect("it is there"));
                    }
                }
                // An entry of this term is applied only after all that earlier leaders have
                // committed.
                None if replica.last_entry().term != term => {}
                None => {
                    let last = replica.last_entry().index;
                    let summary = store.summary();
                    if summary.applied_index >= last {
                        self.pipelines += 1;
                        let replies = Arc::clone(&self.replies);
                        let appender = replica
                            .append_at(EntryId { term, index: summary.applied_index + 1 })
                            .on_outcome(move || replies.answer_decided());
                        self.pipeline = Some(Pipeline {
                            number: self.pipelines,
                            appender,
                            pending: Pending::default(),
                            written: WrittenKeys::default(),
                            time: summary.time,
                        });
                        continue;
                    }
                    // The barrier also fails as soon as this node is no longer the leader.
                    replica.read_barrier(deadline).map_err(from_read)?;
                    if store.summary().applied_index >= last {
                        continue;
                    }
                }
            }
            if time::now() >= deadline {
                return Err(Error::refused(Refusal::Overloaded));
            }
            time::sleep(PAUSE);
        }
    }
}

/// What an operation has added to the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Appended {
    Nothing,
    Entry,
}

/// What must happen before an operation.
enum Precondition {
    /// Keys are removed or evicted. The value is the room that is needed, in bytes.
    Memory(u64),
    /// Expired keys are removed, and none is evicted.
    Expiry,
    /// Blocked clients must first get the elements that the operation would discard.
    Clients,
}

/// Jobs that are executed at one time of the log, on one revision of the store.
pub(super) struct JobBatch<'a> {
    write_batch: WriteBatch<'a>,
    output: Output<'a>,
    group: &'a Group,
    blocked_clients: &'a mut BlockedClients,
    room: &'a mut Room,
    written: &'a mut WrittenKeys,
    /// Set if the scripts of this batch run on the executor's fiber.
    trials: Option<&'a mut Trials>,
    full_disk: Option<&'a str>,
    /// The limit on the size of one entry.
    entry_bytes: usize,
    time: &'a mut u64,
    /// Memory for the receipt that is being made.
    receipt: Vec<u8>,
}

impl JobBatch<'_> {
    /// Executes the first job, and those after it while there is room.
    fn run(mut self, jobs: &mut Jobs) {
        let end = time::now() + BATCH_TIME;
        while let Some(mut job) = jobs.pop_front() {
            let is_awaited = job.take();
            let head = job.head();
            let needs_lua = head.needs_lua;
            if is_awaited {
                // A script may take long, and the spans of a trace belong to one job.
                let trace = head.trace.clone();
                if head.needs_lua || trace.is_some() {
                    self.flush();
                    self.write_batch.reserve(head.operations, head.payload_bytes);
                }
                if !self.remove_owed(head) {
                    self.output.note_deadline(head.deadline);
                    jobs.push_front(job);
                    break;
                }
                if self.blocked_clients.has_ready() {
                    // These clients are still unserved, because the log has had no room for their
                    // entries.
                    self.serve_clients(0);
                }
                let deadline = head.deadline;
                let entries_before = self.output.entries.len();
                let has_answers = job.run(&mut self);
                if self.output.entries.len() > entries_before {
                    self.output.note_deadline(deadline);
                }
                if has_answers {
                    self.output.jobs.push(job);
                } else {
                    // Entries that serve blocked clients may precede this job, and they need its
                    // deadline.
                    self.output.note_deadline(deadline);
                    jobs.push_front(job);
                }
                if let Some(trace) = trace {
                    trace.in_scope(|| self.flush());
                }
            }
            let goes_on = |next: &Head| self.takes_more() && self.output.has_room(next);
            if self.output.bytes >= BATCH_BYTES
                || self.needs_thread()
                || self.room.is_outdated
                || ((needs_lua || self.write_batch.has_taken_turn()) && time::now() >= end)
                || !jobs.front().is_some_and(|next| goes_on(next.head()))
            {
                break;
            }
        }
        self.flush();
    }

    /// Whether the last operation must be executed again, on the thread for scripts.
    fn needs_thread(&self) -> bool {
        self.trials.as_deref().is_some_and(Trials::have_ended)
    }

    /// Queues the entries and the jobs that the batch has so far.
    fn flush(&mut self) {
        let changes = self.write_batch.close();
        self.output.flush(changes);
    }

    /// Whether a further operation overtakes no blocked client, and need not wait for apply or for
    /// eviction.
    pub(super) fn takes_more(&self) -> bool {
        !self.blocked_clients.has_ready()
            && self.write_batch.pending_bytes() < self.budget().share()
            && !self.room.is_behind
    }

    /// Prefetches the keys of the next `operations`, if the last operation has read the store: a
    /// client mostly repeats one command.
    pub(super) fn prefetch<'o, T: Operation>(&self, operations: impl Iterator<Item = &'o T> + Clone) {
        if self.write_batch.has_looked_up() {
            T::prefetch(&self.write_batch, operations);
        }
    }

    /// Begins a job with early reads. Returns false if one of their keys has expired since, or if
    /// another permit has admitted them.
    pub(super) fn accepts<A>(&mut self, early: &EarlyReads<A>) -> bool {
        tracing::debug!(target: "kvserver::group::executor", "a job has early reads");
        self.written.begin(early, self.output.next_index() - 1);
        self.write_batch.now() < early.expiry
            && early.permit.as_ref().map(Arc::as_ptr) == self.write_batch.permit().map(Arc::as_ptr)
    }

    /// See [`WrittenKeys::confirm`].
    #[inline(always)]
    pub(super) fn confirm<A>(&self, early: &mut EarlyReads<A>, position: usize) -> Option<usize> {
        self.written.confirm(early, position)
    }

    /// Whether the entries of this batch have receipts that a forwarding node finds if it searches
    /// the log up to the end of `term`.
    pub(super) fn leaves_receipts(&self, term: Term) -> bool {
        self.output.appender.next().term <= term
    }

    pub(super) fn budget(&self) -> &Arc<Budget> {
        &self.group.store.budget
    }

    /// Charges the answers of a job, in place of the reply of its last operation.
    pub(super) fn charge_answers(&self, bytes: usize) -> Charge {
        self.write_batch.set_held(0);
        self.budget().charge(Part::Replies).of(bytes)
    }

    /// The work of the last operation.
    pub(super) fn work(&self) -> usize {
        self.write_batch.work() + self.write_batch.effect_bytes()
    }

    /// Executes one operation: all of it, or nothing if it passes a limit. Keys are evicted before
    /// it, and blocked clients are served after it, in entries of their own. `answers` are those of
    /// its job since the last one with an entry, and the last of them is replaced by its own.
    ///
    /// Returns `None` if the operation needs the thread for scripts, or a newer revision. Its
    /// answer is then invalid.
    #[inline(always)]
    pub(super) fn execute<T: Operation>(
        &mut self,
        operation: &T,
        head: &Head,
        answers: &mut [Answer<T>],
    ) -> Option<Appended> {
        let answer = answers.last_mut().expect("an operation has a place for its answer");
        if self.room.policy().is_some() {
            self.evict_excess();
        }
        let mut may_free = true;
        let mut is_repeated = false;
        let texts = loop {
            let texts = self.attempt(operation, head, answer);
            if self.needs_thread() {
                self.write_batch.take_stop();
                self.write_batch.undo();
                return None;
            }
            match self.postponement(operation, may_free) {
                None => break texts,
                Some(Precondition::Memory(bytes)) => {
                    may_free = self.make_room(bytes, is_repeated);
                    is_repeated = true;
                }
                Some(Precondition::Expiry) => _ = self.free_expired(),
                Some(Precondition::Clients) => self.serve_clients(head.origin.request_id),
            }
            if self.room.is_outdated {
                return None;
            }
            *answer = placeholder();
        };
        let appended = self.conclude(operation, head, answers, texts);
        if self.blocked_clients.has_ready() {
            self.serve_clients(head.origin.request_id);
        }
        Some(appended)
    }

    /// Serves the blocked clients whose keys have changed, as far as the log has room.
    #[inline(never)]
    fn serve_clients(&mut self, forwarded: u64) {
        while self.blocked_clients.has_ready() && self.output.has_room_for(1, SERVING_BYTES) {
            self.write_batch.begin(self.output.next_index());
            self.blocked_clients.serve_some(
                &mut self.write_batch,
                forwarded,
                &self.group.sockets,
                |write_batch| {
                    let is_too_long = write_batch.entry().is_some_and(|entry| entry.len() > self.entry_bytes);
                    !is_too_long && (self.full_disk.is_none() || !write_batch.adds_data())
                },
            );
            if self.write_batch.entry().is_some() {
                self.append(|| true);
            }
        }
    }

    /// Ends the write batch's entry, and queues it.
    #[inline(always)]
    fn append(&mut self, only_consumes: impl FnOnce() -> bool) {
        self.written.note(&self.write_batch, self.output.next_index());
        self.output.push(self.write_batch.entry().expect("it has effects"));
        if self.blocked_clients.has_waiters() {
            self.blocked_clients.note_changes(&self.write_batch, only_consumes());
        }
        self.write_batch.last_slot().into_iter().for_each(|slot| self.group.load.note(slot));
        self.output.allocated += self.write_batch.seal();
        *self.time = self.write_batch.time();
    }

    /// Begins an entry, runs an operation in it, and stores its `answer`. Returns the
    /// texts of its scripts that are to be kept.
    #[inline(always)]
    fn attempt<T: Operation>(&mut self, operation: &T, head: &Head, answer: &mut Answer<T>) -> Option<Texts> {
        self.write_batch.begin(self.output.next_index());
        self.write_batch.limit_time(CLOCK, self.group.config.write_time, Stop::Time);
        let mut context = Context {
            scripts: &self.group.scripts,
            blocked_clients: Some(self.blocked_clients),
            arrived: head.arrived,
            deadline: head.deadline,
            has_lua: head.needs_lua,
            trials: self.trials.as_deref_mut(),
            texts: None,
            has_missed: false,
        };
        *answer = operation.execute(&mut self.write_batch, &mut context);
        context.texts
    }

    /// Returns what must happen first, if the attempt is to be dropped and made again.
    #[inline(always)]
    fn postponement<T: Operation>(&mut self, operation: &T, may_free: bool) -> Option<Precondition> {
        let write_batch = &mut self.write_batch;
        if write_batch.has_no_room() && write_batch.may_have_expired() {
            return Some(Precondition::Expiry);
        }
        if write_batch.stopped() == Some(Stop::Memory) {
            if may_free && (self.room.policy().is_some() || write_batch.may_have_expired()) {
                return Some(Precondition::Memory(write_batch.growth_bytes().max(1).cast_unsigned()));
            }
            // The refusal of a very large write does not show that smaller writes fail, so it is
            // not noted.
            if write_batch.growth_bytes() <= (self.room.limit / 10).cast_signed() {
                self.group.memory.note_refusal();
            }
        }
        // If clients are ready, the log has had no room to serve them.
        let may_discard = self.blocked_clients.has_waiters()
            && self.blocked_clients.has_offers()
            && !self.blocked_clients.has_ready()
            && write_batch.stopped().is_none();
        let has_claimed =
            may_discard && self.blocked_clients.claim_discarded(write_batch, operation.commands());
        has_claimed.then_some(Precondition::Clients)
    }

    /// Queues the entry of an attempt, or replaces its answer by a refusal. `answers` are those of
    /// its job since the last one with an entry, and end with its own.
    #[inline(always)]
    fn conclude<T: Operation>(
        &mut self,
        operation: &T,
        head: &Head,
        answers: &mut [Answer<T>],
        texts: Option<Texts>,
    ) -> Appended {
        let (answer, unlogged) = answers.split_last_mut().expect("an attempt has an answer");
        let write_batch = &mut self.write_batch;
        let is_refused =
            write_batch.stopped().is_some() || (self.full_disk.is_some() && write_batch.adds_data());
        if is_refused {
            *answer = match write_batch.take_stop() {
                Some(Stop::Uncounted) => {
                    let round = write_batch.subscriber_counts_mut().map_or(0, |counts| counts.round());
                    self.group.roll_calls.ask(round, self.group.round_trip());
                    Err(roll_calls::POSTPONED)
                }
                Some(stop) => operation.stopped(stop),
                None => Err(Error::from_reply(self.full_disk.unwrap_or_default())),
            };
            write_batch.undo();
        }
        if let Some(texts) = texts
            && self.full_disk.is_none()
            && !roll_calls::is_postponed(answer)
        {
            // The client expects these texts to be cached, even if its script has failed.
            redis::keep_scripts(write_batch, &texts);
        }
        if write_batch.entry().is_none() {
            return Appended::Nothing;
        }
        let Origin { request_id, author, .. } = head.origin;
        if request_id != 0 {
            self.receipt.clear();
            T::put_receipt(&mut self.receipt, unlogged, answer);
            write_batch.annotate(Effect::Receipt { request_id, answers: &self.receipt });
        }
        if author != 0 {
            write_batch.annotate(Effect::Author(author));
        }
        if write_batch.entry().is_some_and(|entry| entry.len() > self.entry_bytes) {
            *answer = operation.stopped(Stop::Effects);
            return Appended::Nothing;
        }
        self.room.note_entry(&self.write_batch);
        self.append(|| operation.only_consumes());
        Appended::Entry
    }
}

/// The jobs and entries of a batch that are not queued yet.
struct Output<'a> {
    appender: &'a mut Appender<KvMachine>,
    replies: &'a Replies,
    pipeline: u64,
    jobs: Vec<Box<dyn Task>>,
    entries: &'a mut Packer,
    bytes: usize,
    store: &'a Store,
    /// The bytes that the write batches of the entries have allocated.
    allocated: usize,
    /// The earliest deadline of the jobs that have made entries.
    deadline: Option<Instant>,
}

impl Output<'_> {
    fn next_index(&self) -> u64 {
        self.appender.next().index + self.entries.len() as u64
    }

    fn has_room(&self, head: &Head) -> bool {
        self.has_room_for(head.operations, head.payload_bytes)
    }

    fn has_room_for(&self, entries: usize, bytes: usize) -> bool {
        self.appender.has_room(self.entries.len() + entries, self.bytes + bytes)
    }

    fn note_deadline(&mut self, deadline: Instant) {
        self.deadline = Some(self.deadline.map_or(deadline, |earlier| earlier.min(deadline)));
    }

    #[inline(always)]
    fn push(&mut self, entry: &[u8]) {
        self.bytes += entry.len();
        self.entries.push(entry);
    }

    /// Queues the entries for the log, their changes for apply, and the jobs for their answers.
    fn flush(&mut self, changes: Option<Arc<ChangeSet>>) {
        // No write may enter the log after its deadline. If one is late, the log refuses the batch,
        // and the other jobs are executed again.
        let latest = || self.jobs.iter().map(|job| job.head().deadline).max();
        let Some(deadline) = self.deadline.take().or_else(latest) else {
            assert!(self.entries.is_empty(), "{} entries have no job", self.entries.len());
            return;
        };
        let entries = self.entries.take(self.appender.next());
        self.bytes = 0;
        if let Some(changes) = changes {
            self.store.offers.offer(changes, &entries);
        }
        let appending = (!entries.is_empty()).then(|| self.appender.append_runs(entries, false, deadline));
        let jobs = std::mem::take(&mut self.jobs);
        let next = self.appender.next();
        let write_batches =
            self.store.budget.charge(Part::WriteBatches).of(std::mem::take(&mut self.allocated));
        self.replies.add(Executed { jobs, appending, write_batches, pipeline: self.pipeline, next });
    }
}
