//! A job is a list of operations that the executor executes together. Its answers wait for the
//! commit of its batch. So do its errors, because they reflect a state that may never be committed.

mod mailbox;

use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_rpc::trace::TraceContext;
use fiber_runtime::sync::channel::RecvTimeoutError;
use fiber_runtime::time;
use kv_protocol::command::{Error, Refusal};
use kv_values::budget::{Charge, SMALL_BYTES};
use raft_core::core::Term;
use raft_core::replica::ProposeError;

use super::early_reads::EarlyReads;
use super::executor::task::{End, Head, JobError, Task};
use super::executor::{Appended, JobBatch};
use super::operation::{Answer, Operation, Operations, placeholder};
use super::{RequestOptions, from_propose};

/// The most work in one turn of a job, which also ends after [`TURN`]. The rest waits for another
/// turn.
const TURN_WORK: usize = 64 << 20;
const TURN: Duration = Duration::from_millis(100);

/// The work after which a job without scripts reads the clock.
const TIMED_WORK: usize = 256 << 10;

/// A receipt has the answers since the last entry of its job. A shared job ends when these answers
/// have this number of bytes. Otherwise the write of one client would log what other clients have
/// read.
pub(super) const UNLOGGED_BYTES: usize = 8 << 10;

/// The number of operations whose keys are loaded into the cache at a time.
pub(super) const PREFETCHED: usize = 32;

/// The answers, and the term of [`End::Unconfirmed`].
type Finished<T> = Result<(Vec<Answer<T>>, Option<Term>), JobError>;

pub(super) struct Job<T: Operation> {
    head: Head,
    /// A list whose first [`Head::operations`] operations belong to the job.
    operations: Arc<Vec<T>>,
    reply_bytes: usize,
    early_reads: Option<Box<EarlyReads<Answer<T>>>>,
    answers: Vec<Answer<T>>,
    /// The memory budget's charge for the answers, unless they are small.
    charge: Option<Charge>,
    is_taken: bool,
    has_entries: bool,
    reply: mailbox::Sender<Finished<T>>,
}

/// The client's end of a job.
pub(super) struct JobHandle<T: Operation>(mailbox::Receiver<Finished<T>>);

impl<T: Operation> Job<T> {
    #[inline(always)]
    pub(super) fn new(
        operations: &Operations<'_, T>,
        needs_lua: bool,
        early_reads: Option<Box<EarlyReads<Answer<T>>>>,
        RequestOptions { deadline, reply_bytes, origin, .. }: RequestOptions,
    ) -> (Box<Job<T>>, JobHandle<T>) {
        let (reply, client) = mailbox::new();
        let answers = Vec::with_capacity(if early_reads.is_some() { 0 } else { operations.len() });
        let arrived = origin.arrived(time::recent());
        let payload_bytes = operations.iter().map(T::payload_bytes).sum();
        let trace = TraceContext::current().map(Box::new);
        // Allocating first lets the compiler build the job in place, without a copy from the stack.
        let memory = Box::new_uninit();
        let job = Job {
            head: Head {
                arrived,
                deadline: origin.start_by(deadline),
                needs_lua,
                operations: operations.len(),
                payload_bytes,
                origin,
                trace,
            },
            operations: operations.to_owner(),
            reply_bytes,
            early_reads,
            answers,
            charge: None,
            is_taken: false,
            has_entries: false,
            reply,
        };
        (Box::write(memory, job), JobHandle(client))
    }
}

impl<T: Operation> Task for Job<T> {
    fn head(&self) -> &Head {
        &self.head
    }

    fn is_held(&self) -> bool {
        T::IS_THROTTLED
    }

    fn changes_keys(&self) -> bool {
        self.operations[..self.head.operations].iter().any(T::changes_keys)
    }

    fn take(&mut self) -> bool {
        self.is_taken = self.is_taken || self.reply.take();
        self.is_taken
    }

    fn run(&mut self, batch: &mut JobBatch<'_>) -> bool {
        assert!(self.answers.is_empty(), "a job with {} answers runs again", self.answers.len());
        if self.head.origin.request_id != 0 && !batch.leaves_receipts(self.head.origin.term) {
            // The forwarding node would find no receipt, and conclude that the job was not
            // executed. So the job must not be executed.
            self.answers.push(Err(Error::refused(Refusal::NotLeader)));
            return true;
        }
        let began = time::recent();
        let turn_end = began + TURN;
        let mut bytes = 0;
        let mut work = 0;
        let mut logged = 0;
        let mut logged_bytes = 0;
        let shares_receipts = self.head.origin.shares_receipts();
        if began >= self.head.deadline {
            tracing::debug!(
                target: "kvserver::group::job",
                "a batch reaches the executor after its deadline"
            );
            self.answers.push(Err(Error::refused(Refusal::DeadlineExceeded)));
            return true;
        }
        let reply_bytes = batch.budget().batch_bytes(self.reply_bytes);
        let operations = &self.operations[..self.head.operations];
        let mut early = self.early_reads.take().filter(|early| batch.accepts(early));
        if let Some(early) = &mut early {
            self.answers = std::mem::take(&mut early.answers);
        }
        let mut answered = 0;
        for (position, operation) in operations.iter().enumerate() {
            if position % PREFETCHED == 1 {
                let next = (position..).zip(&operations[position..]).take(PREFETCHED);
                let is_early = |position| early.as_ref().is_some_and(|early| early.has(position));
                batch.prefetch(next.filter(|(position, _)| !is_early(*position)).map(|(_, next)| next));
            }
            if let Some(early_bytes) = early.as_mut().and_then(|early| batch.confirm(early, position)) {
                bytes += early_bytes;
            } else {
                let is_timed = self.head.needs_lua || work >= TIMED_WORK;
                let is_long = work >= TURN_WORK || (is_timed && time::now() >= turn_end);
                if position > 0 && (is_long || !batch.takes_more()) {
                    break;
                }
                match self.answers.get_mut(position) {
                    Some(outdated) => *outdated = placeholder(),
                    None => self.answers.push(placeholder()),
                }
                let Some(appended) =
                    batch.execute(operation, &self.head, &mut self.answers[logged..=position])
                else {
                    break;
                };
                let answer = &self.answers[position];
                bytes += T::answer_bytes(answer);
                work += batch.work();
                if let Some(early) = &mut early {
                    early.memory_bytes += T::answer_memory(answer);
                }
                if appended != Appended::Nothing {
                    self.has_entries = true;
                    logged = position + 1;
                    logged_bytes = bytes;
                }
                if T::ends_batch(answer) {
                    answered += 1;
                    break;
                }
            }
            answered += 1;
            if bytes >= reply_bytes || (shares_receipts && bytes - logged_bytes >= UNLOGGED_BYTES) {
                break;
            }
        }
        self.answers.truncate(answered);
        if bytes >= SMALL_BYTES {
            let memory_bytes = match early {
                Some(early) => early.memory_bytes,
                None => self.answers.iter().map(T::answer_memory).sum(),
            };
            self.charge = Some(batch.charge_answers(memory_bytes));
        }
        answered > 0
    }

    fn finish(self: Box<Self>, end: Result<End, JobError>) {
        let finished = match end {
            Ok(End::Committed) => Ok((self.answers, None)),
            Ok(End::Unconfirmed(term)) => {
                assert!(!self.has_entries, "a write of term {term} is answered without a commit");
                Ok((self.answers, Some(term)))
            }
            Err(JobError::Final(Error::OutcomeUnknown { .. })) if !self.has_entries => Err(JobError::Again),
            Err(failure) => Err(failure),
        };
        // The operations are released before the reply, so that the connection can reuse their
        // memory.
        drop(self.operations);
        self.reply.send(finished);
    }
}

impl<T: Operation> JobHandle<T> {
    pub(super) fn wait(self, deadline: Instant) -> Finished<T> {
        let (refusal, reason) = match self.0.recv_until(deadline) {
            Ok(finished) => return finished,
            Err(RecvTimeoutError::Timeout) => (Refusal::DeadlineExceeded, "the deadline passed"),
            Err(RecvTimeoutError::Closed) => (Refusal::Stopping, "the node stopped"),
        };
        Err(JobError::Final(match self.0.take_back() {
            true => Error::refused(refusal),
            false => from_propose(&ProposeError::OutcomeUnknown { reason }),
        }))
    }
}
