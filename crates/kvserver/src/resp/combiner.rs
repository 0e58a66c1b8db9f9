//! `Combiner`: executes the single commands of many connections as one batch.
//!
//! Most of the cost of a command without a pipeline is that of its batch: the job, its timer, the
//! read barrier. So the connections of a busy worker at the leader share one:
//!
//! ```text
//!   connection ─┐                                      ┌─► connection
//!   connection ─┼─► batch ──► its own fiber ──► group ─┼─► connection
//!   connection ─┘                                      └─► connection
//! ```
//!
//! The batch has one attempt, and waits for no leader. If its outcome is unknown, so is that of all
//! its commands. Otherwise the connections go on alone with those that it has not executed. Reads
//! and writes have separate batches, so no read waits for a commit.

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use fiber_runtime::{Fiber, FiberBuilder, time};
use kv_protocol::command::program::MAX_PROGRAMS;
use kv_protocol::command::received::{Checked, Received, SharedInput};
use kv_protocol::command::{Error, Limits, Program, ReadMode, Refusal};
use kv_store::budget::{Part, SMALL_BYTES};
use kv_store::redis::spec::FAST;
use kv_store::tunable::Tunable;

use super::reply::Answer;
use crate::group::{Forwarding, Group, List, Operation, RequestOptions};

/// A batch begins only if so many other commands may join it, because its fiber has a cost, too.
const MIN_EXPECTED: Tunable = Tunable::new(3, &[3, 0, 0]);

/// In the simulator, where few requests arrive at once, a batch waits so many microseconds.
const GATHERING_MICROS: Tunable = Tunable::new(0, &[0, 2000, 20_000]);

/// Most commands of a batch, and most bytes of each.
const MAX_COMMANDS: Tunable = Tunable::new(256, &[256, 3]);
const MAX_COMMAND_BYTES: usize = 4 << 10;

/// When the replies of a batch have so many bytes, its other commands take the usual way.
const REPLY_BYTES: Tunable = Tunable::new(1 << 20, &[1 << 20, 1 << 20, 40]);

thread_local! {
    /// The batches of reads and of writes that this worker's connections can still join.
    static OPEN: RefCell<[Weak<Batch>; 2]> = const { RefCell::new([Weak::new(), Weak::new()]) };
}

pub(super) struct Combiner {
    group: Arc<Group>,
    limits: Limits,
    /// Most bytes of the commands of one job.
    job_bytes: usize,
    /// The commands of the last batch of writes, whose clients tend to return together. Relaxed: it
    /// is a hint.
    last_writes: AtomicUsize,
}

/// What has become of a command in a batch.
#[derive(Clone, Copy)]
pub(super) enum Combined {
    /// Its waiter has the answer.
    Answered,
    /// It has no effect, and its connection may execute it until `deadline`. Unless the batch
    /// `has_failed`, it has only ended before this command.
    NotExecuted { deadline: Instant, has_failed: bool },
}

/// Where a connection waits for its command.
pub(super) struct Waiter {
    fiber: Fiber,
    outcome: Cell<Option<Combined>>,
    pub(super) answer: Cell<Option<Answer>>,
    /// Whether its last command was the first of its batch.
    pub(super) is_first: Cell<bool>,
}

struct Batch {
    combiner: Arc<Combiner>,
    writes: bool,
    deadline: Instant,
    /// Each command has the waiter at the same index.
    members: RefCell<(Vec<Program>, Vec<Rc<Waiter>>)>,
}

impl Combiner {
    pub(super) fn new(group: &Arc<Group>, limits: Limits, job_bytes: usize) -> Arc<Combiner> {
        Arc::new(Combiner { group: Arc::clone(group), limits, job_bytes, last_writes: AtomicUsize::new(0) })
    }

    /// Returns the group, if it takes the commands of one connection as they are.
    #[inline]
    pub(super) fn group_for(&self, commands: &[Checked]) -> Option<&Group> {
        let mut bytes = 0;
        let is_usual = |command: &Checked| {
            bytes += command.payload_bytes();
            command.is_short(&self.limits)
        };
        let fit =
            self.group.executes_all() && commands.len() <= MAX_PROGRAMS && commands.iter().all(is_usual);
        (fit && bytes <= self.job_bytes).then_some(&self.group)
    }

    /// Executes a command together with those of other connections. `None` if it does not join
    /// them. `waiter` belongs to the calling fiber, and `timeout` returns the time for a new batch.
    #[inline]
    pub(super) fn execute(
        self: &Arc<Self>,
        input: &SharedInput,
        command: &Checked,
        waiter: &Rc<Waiter>,
        timeout: impl FnOnce() -> Duration,
    ) -> Option<Combined> {
        let writes = command.writes();
        // The executor runs one write at a time in any case. A slow read would delay the others.
        let is_quick = !command.needs_lua() && (writes || command.signature().has(FAST));
        if !is_quick || command.payload_bytes() > MAX_COMMAND_BYTES || !command.is_short(&self.limits) {
            return None;
        }
        // Only the fiber of a batch may hold it while others run.
        let takes_more =
            |batch: &Rc<Batch>| Arc::ptr_eq(&batch.combiner, self) && batch.len() < MAX_COMMANDS.get();
        let batch = match OPEN.with_borrow(|open| open[usize::from(writes)].upgrade()).filter(takes_more) {
            Some(batch) => batch,
            None if self.expected(writes) < MIN_EXPECTED.get() => return None,
            None => self.open(writes, timeout())?,
        };
        batch.add(input, command, waiter);
        drop(batch);
        loop {
            fiber_runtime::park();
            if let outcome @ Some(_) = waiter.outcome.take() {
                return outcome;
            }
        }
    }

    /// Begins a batch, if this node executes all commands itself.
    #[inline(never)]
    fn open(self: &Arc<Self>, writes: bool, timeout: Duration) -> Option<Rc<Batch>> {
        if !self.group.executes_all() {
            return None;
        }
        let expected = MAX_COMMANDS.get().min(1 + self.expected(writes));
        let batch = Rc::new(Batch {
            combiner: Arc::clone(self),
            writes,
            deadline: time::recent() + timeout,
            members: RefCell::new((Vec::with_capacity(expected), Vec::with_capacity(expected))),
        });
        OPEN.with_borrow_mut(|open| open[usize::from(writes)] = Rc::downgrade(&batch));
        let own = Rc::clone(&batch);
        // No connection runs it, because each of them may be killed meanwhile.
        FiberBuilder::new().name("combined-batch").spawn_local(move || own.gather().execute()).detach();
        Some(batch)
    }

    /// Returns how many other commands may join a new batch.
    fn expected(&self, writes: bool) -> usize {
        fiber_runtime::ready_fibers().max(if writes { self.last_writes.load(Ordering::Relaxed) } else { 0 })
    }
}

impl Waiter {
    pub(super) fn for_this_fiber() -> Rc<Waiter> {
        Rc::new(Waiter {
            fiber: fiber_runtime::current(),
            outcome: Cell::new(None),
            answer: Cell::new(None),
            is_first: Cell::new(false),
        })
    }

    #[inline(always)]
    fn give(&self, answer: Answer) {
        self.answer.set(Some(answer));
        self.wake(Combined::Answered);
    }

    #[inline(always)]
    fn wake(&self, outcome: Combined) {
        self.outcome.set(Some(outcome));
        self.fiber.unpark();
    }
}

impl Batch {
    fn len(&self) -> usize {
        self.members.borrow().1.len()
    }

    #[inline(always)]
    fn add(&self, input: &SharedInput, command: &Checked, waiter: &Rc<Waiter>) {
        let (programs, waiters) = &mut *self.members.borrow_mut();
        waiter.is_first.set(waiters.is_empty());
        programs.push(Program::Received(Received::new(input, *command)));
        waiters.push(Rc::clone(waiter));
    }

    /// Lets the connections join that are ready, and closes the batch.
    fn gather(self: Rc<Batch>) -> Batch {
        match GATHERING_MICROS.get() {
            // A write that comes a moment later would cost a sync of its own.
            0 if self.writes => {
                let before = self.len();
                fiber_runtime::yield_last();
                if self.len() > before {
                    fiber_runtime::yield_last();
                }
            }
            // A new fiber starts after a few others. If none of these has joined, the ready fibers
            // have other work, such as pipelines, and a read does not wait for them.
            0 if self.len() == 1 => {}
            0 => fiber_runtime::yield_now(),
            micros => time::sleep(Duration::from_micros(micros as u64)),
        }
        Rc::into_inner(self).expect("no connection waits while it holds the batch")
    }

    fn execute(mut self) {
        let Combiner { group, last_writes, .. } = &*self.combiner;
        let (programs, waiters) = self.members.get_mut();
        let options =
            RequestOptions::new(self.deadline, REPLY_BYTES.get(), ReadMode::Configured, Forwarding::Off);
        // They are dropped before their connections go on, which use the memory again.
        let programs = std::mem::take(programs);
        let answers = if self.writes {
            last_writes.store(programs.len(), Ordering::Relaxed);
            match group.write_once(List(programs), false, options) {
                Err(error @ Error::OutcomeUnknown { .. }) => Some(vec![Err(error); waiters.len()]),
                result => result.unwrap_or(None),
            }
        } else {
            group.read_without_executor(&mut List(programs), options).unwrap_or(None)
        };
        let mut answers = answers.unwrap_or_default();
        // No command is executed after such an error.
        answers.pop_if(|last| last.as_ref().is_err_and(Error::is_retried));
        let has_failed = answers.is_empty();
        let bytes = answers.iter().map(Program::answer_memory).sum();
        let mut waiters = waiters.drain(..);
        answers.into_iter().zip(&mut waiters).for_each(|(answer, waiter)| waiter.give(answer));
        waiters.for_each(|waiter| waiter.wake(Combined::NotExecuted { deadline: self.deadline, has_failed }));
        if bytes >= SMALL_BYTES {
            // They count until their connections have run.
            let _charge = group.store.budget.charge(Part::Replies).of(bytes);
            fiber_runtime::yield_now();
        }
    }
}

impl Drop for Batch {
    /// Waiters are left only if the fiber of the batch is cancelled.
    fn drop(&mut self) {
        for waiter in &self.members.get_mut().1 {
            waiter.give(Err(match self.writes {
                true => Error::OutcomeUnknown { reason: "the node stopped".to_owned() },
                false => Error::refused(Refusal::Stopping),
            }));
        }
    }
}

#[cfg(test)]
mod tests;
