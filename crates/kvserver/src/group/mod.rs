//! The leader of one Raft group: it executes each write once, and answers reads.
//!
//! ```text
//!   batch with a write ──► queue ──► executor ──► entries ──► log ──► apply
//!                                        └── answers ──► replier ◄── committed ──► client
//!   batch of reads ──► read barrier ──► pinned revision ──► client
//! ```
//!
//! - `executor`: one order for all writes, over the changes that are not applied yet.
//! - `job`: a batch on its way through the executor, and the fiber that answers it.
//! - `operation`: what programs and the requests of clerks have in common; `requests`: the latter
//!   as commands.
//! - `reads`: batches without a write. `scripts`: what runs Lua, and stops it.

mod executor;

mod job;

mod operation;

mod reads;

mod requests;

mod scripts;

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_runtime::sync::channel;
use fiber_runtime::{FiberBuilder, time};
use raft_core::core::{Role, Term};
use raft_core::replica::{ProposeError, ReadError, Replica};

use crate::command::{KvError, ReadMode, Refusal};
use crate::keyspace::{Bounds, Store};
use crate::machine::KvMachine;
use crate::redis::Needs;
use job::{Failure, Job, Task};
use operation::Chore;
pub(crate) use operation::{Answer, Operation};
pub(crate) use scripts::Scripts;

/// Batches that wait for the executor. Beyond it clients wait for room.
const MAX_WAITING: usize = 4096;

/// What a group needs of its node.
pub(crate) trait Host: Send + Sync + 'static {
    /// Called only after recovery.
    fn replica(&self) -> &Replica<KvMachine>;

    fn store(&self) -> &Store;

    /// Reads the clock of the cluster, in milliseconds since 1970.
    ///
    /// # Errors
    /// This node does not lead, or has no clock until `deadline`.
    fn now(&self, deadline: Instant) -> Result<u64, KvError>;

    /// Waits until the store has everything that was acknowledged before this call.
    ///
    /// # Errors
    /// This node does not lead, or no majority confirms it until `deadline`.
    fn confirm(&self, deadline: Instant, mode: ReadMode) -> Result<(), KvError>;

    /// The version of the application that all members understand.
    fn version(&self) -> u16;

    /// The limits of one operation, without that on memory.
    fn bounds(&self) -> Bounds;

    /// `max_memory`; 0 is no limit.
    fn memory_limit(&self) -> u64;

    /// The error for writes that add data, if the disk is full.
    fn full_disk(&self) -> Option<String>;
}

/// How a batch is executed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Terms {
    pub(crate) deadline: Instant,
    /// About how many bytes of answers are wanted. The operations after them are not started.
    pub(crate) reply_bytes: usize,
    pub(crate) read_mode: ReadMode,
}

/// See the module's documentation.
pub(crate) struct Group {
    jobs: channel::Sender<Box<dyn Task>>,
    queue: channel::Receiver<Box<dyn Task>>,
    scripts: Arc<Scripts>,
}

impl Group {
    pub(crate) fn new(scripts: Scripts) -> Group {
        let (jobs, queue) = channel::bounded(MAX_WAITING);
        Group { jobs, queue, scripts: Arc::new(scripts) }
    }

    /// Starts the fibers of the group. They end after [`Group::close`].
    pub(crate) fn start(&self, host: Arc<dyn Host>) {
        let (rounds, executed) = channel::bounded(MAX_WAITING);
        let (queue, scripts) = (self.queue.clone(), Arc::clone(&self.scripts));
        FiberBuilder::new()
            .name("executor")
            .spawn(move || executor::run(&*host, &scripts, &queue, rounds))
            .detach();
        FiberBuilder::new().name("replier").spawn(move || job::answer_rounds(&executed)).detach();
    }

    /// Takes no further batch, and stops the scripts that run.
    pub(crate) fn close(&self) {
        self.queue.close();
        self.scripts.kill(Duration::ZERO);
    }

    /// Executes the first operations of a batch, at least one, and returns their answers.
    ///
    /// # Errors
    /// [`KvError::OutcomeUnknown`] if any of the batch may take effect, otherwise why none does.
    pub(crate) fn execute<T: Operation>(
        &self,
        host: &dyn Host,
        batch: &[T],
        terms: Terms,
    ) -> Result<Vec<Answer<T>>, KvError> {
        if let Some(answer) = batch[0].answer_at_once(&self.scripts) {
            return Ok(vec![Ok(answer)]);
        }
        let batch = &batch[..T::together(batch)];
        let Needs { writes, lua } = batch.iter().map(T::needs).fold(Needs::default(), Needs::with);
        if !writes && let Some(answers) = T::read(self, host, batch, lua, terms)? {
            return Ok(answers);
        }
        self.write(host, batch, lua, terms)
    }

    /// Gives the log the leader's time, in `entries` entries. Each removes some expired keys.
    ///
    /// # Errors
    /// Never [`KvError::OutcomeUnknown`]: it may be repeated.
    pub(crate) fn log_time(&self, host: &dyn Host, entries: usize, deadline: Instant) -> Result<(), KvError> {
        let terms = Terms { deadline, reply_bytes: usize::MAX, read_mode: ReadMode::Configured };
        match self.write(host, &vec![Chore::Time; entries], false, terms) {
            Err(KvError::OutcomeUnknown { .. }) => Err(KvError::refused(Refusal::DeadlineExceeded)),
            result => result.map(drop),
        }
    }

    /// Sends a batch through the executor.
    fn write<T: Operation>(
        &self,
        host: &dyn Host,
        batch: &[T],
        needs_lua: bool,
        terms: Terms,
    ) -> Result<Vec<Answer<T>>, KvError> {
        loop {
            let (job, ticket) = Job::new(batch.to_vec(), needs_lua, terms);
            match self.jobs.send_until(job, terms.deadline) {
                Ok(()) => {}
                Err(channel::SendTimeoutError::Timeout(_)) => {
                    return Err(KvError::refused(Refusal::Overloaded));
                }
                Err(channel::SendTimeoutError::Closed(_)) => return Err(KvError::refused(Refusal::Stopping)),
            }
            match ticket.wait(terms.deadline) {
                Ok((answers, None)) => return Ok(answers),
                // No entry shows that this node still led when it executed the batch.
                Ok((answers, Some(term))) => {
                    host.confirm(terms.deadline, terms.read_mode)?;
                    if leading_term(host)? == term {
                        return Ok(answers);
                    }
                }
                Err(Failure::Again) => {}
                Err(Failure::Final(error)) => return Err(error),
            }
            if time::now() >= terms.deadline {
                return Err(KvError::refused(Refusal::Overloaded));
            }
        }
    }
}

fn leading_term(host: &dyn Host) -> Result<Term, KvError> {
    match host.replica().standing() {
        (Role::Leader, term, _) => Ok(term),
        (_, _, leader) => Err(KvError::NotAppended { reason: Refusal::NotLeader, leader }),
    }
}

/// Converts the error of a proposal into that of the client.
fn from_propose(error: &ProposeError) -> KvError {
    match *error {
        ProposeError::NotLeader { leader } => KvError::NotAppended { reason: Refusal::NotLeader, leader },
        ProposeError::Overloaded => KvError::refused(Refusal::Overloaded),
        ProposeError::Transferring { to } => {
            KvError::NotAppended { reason: Refusal::Transferring, leader: Some(to) }
        }
        ProposeError::TooLarge { .. } => KvError::Invalid { message: error.to_string() },
        ProposeError::Stopped => KvError::refused(Refusal::Stopping),
        ProposeError::OutcomeUnknown { .. } => KvError::OutcomeUnknown { reason: error.to_string() },
    }
}

/// What a failed barrier means for the client. Reading has no effect: trying again is always safe.
pub(crate) fn from_read(error: ReadError) -> KvError {
    match error {
        ReadError::NotLeader { leader } => KvError::NotAppended { reason: Refusal::NotLeader, leader },
        ReadError::Stopped => KvError::refused(Refusal::Stopping),
        ReadError::Overloaded => KvError::refused(Refusal::Overloaded),
        ReadError::TimedOut => KvError::refused(Refusal::DeadlineExceeded),
    }
}
