//! The clients that wait for entries. An entry does not name its client: a waiting client is
//! matched by the index and term at which its command was appended. Terms never fall along a log,
//! so a client whose term has ended gets its answer with the first entry of a later term.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use fiber_rpc::trace::{OpenSpan, SpanKind};

use crate::core::{EntryId, Index, NodeId, Term};

use super::error::ProposeError;
use super::event::ProposalReply;
use super::reads::Reply;

/// Counts the pending commands. The count is bounded: further commands are refused.
#[derive(Debug)]
pub(super) struct Gauge {
    commands: AtomicUsize,
    bytes: AtomicUsize,
    max_commands: usize,
    max_bytes: usize,
}

/// Room in a [`Gauge`], returned when it is dropped.
pub(super) struct Admission {
    gauge: Arc<Gauge>,
    commands: usize,
    bytes: usize,
}

impl Gauge {
    pub(super) fn new(max_commands: usize, max_bytes: usize) -> Gauge {
        Gauge { commands: AtomicUsize::new(0), bytes: AtomicUsize::new(0), max_commands, max_bytes }
    }

    /// Takes room if there is enough. A batch that is too large for an empty gauge is admitted
    /// alone.
    pub(super) fn admit(self: &Arc<Gauge>, commands: usize, bytes: usize) -> Option<Admission> {
        // Relaxed: these are counters, and publish no other data.
        let commands_before = self.commands.fetch_add(commands, Ordering::Relaxed);
        let bytes_before = self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let admission = Admission { gauge: self.clone(), commands, bytes };
        let fits = commands_before + commands <= self.max_commands && bytes_before + bytes <= self.max_bytes;
        (fits || commands_before == 0).then_some(admission)
    }

    /// Whether [`Gauge::admit`] would take them now.
    pub(super) fn has_room(&self, commands: usize, bytes: usize) -> bool {
        let (before, bytes_before) = (self.commands(), self.bytes.load(Ordering::Relaxed));
        before == 0 || (before + commands <= self.max_commands && bytes_before + bytes <= self.max_bytes)
    }

    pub(super) fn commands(&self) -> usize {
        self.commands.load(Ordering::Relaxed)
    }
}

impl Admission {
    pub(super) fn commands(&self) -> usize {
        self.commands
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Drop for Admission {
    fn drop(&mut self) {
        self.gauge.commands.fetch_sub(self.commands, Ordering::Relaxed);
        self.gauge.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// A batch of commands that was appended at `first` and the entries after it, and the client that
/// waits for it.
pub(super) struct Expectation<O> {
    pub(super) first: EntryId,
    pub(super) count: u64,
    /// How many of them are applied, and their results if the client wants them.
    pub(super) applied: u64,
    pub(super) outputs: Option<Vec<O>>,
    pub(super) reply: ProposalReply<O>,
    pub(super) admission: Admission,
    pub(super) span: Option<OpenSpan>,
}

impl<O> Expectation<O> {
    /// The entry it waits for next.
    fn next(&self) -> EntryId {
        EntryId { term: self.first.term, index: self.first.index + self.applied }
    }

    /// Takes the result of the next entry. Returns whether that was the last.
    fn add(&mut self, output: O) -> bool {
        self.applied += 1;
        if let Some(outputs) = &mut self.outputs {
            outputs.push(output);
        }
        self.applied == self.count
    }

    fn answer(self) -> Answer<O> {
        drop(self.admission);
        (self.reply, Ok((self.first.index, self.outputs.unwrap_or_default())))
    }
}

/// A client and its answer.
type Answer<O> = (ProposalReply<O>, Result<(Index, Vec<O>), ProposeError>);

/// All batches that wait, on the apply fiber.
///
/// # Invariants
/// `batches` ascends by term, and within a term by index without overlap. No batch is of an earlier
/// term than the last applied entry.
pub(super) struct Waiting<O> {
    batches: VecDeque<Expectation<O>>,
    /// Answers that are sent once readers can see the applied state.
    due: Vec<Answer<O>>,
    /// For traces: when the entries that are being applied came.
    began: Option<Instant>,
}

impl<O> Waiting<O> {
    pub(super) fn new() -> Waiting<O> {
        Waiting { batches: VecDeque::new(), due: Vec::new(), began: None }
    }

    /// Adds a batch that the core has appended.
    pub(super) fn expect(&mut self, expectation: Expectation<O>) {
        let last = self.batches.back().map(|last| (last.first.term, last.first.index));
        let EntryId { term, index } = expectation.first;
        assert!(last < Some((term, index)), "the batch at {:?} follows {last:?}", expectation.first);
        self.batches.push_back(expectation);
    }

    /// Says when the entries came that are applied next. Only needed for traces.
    pub(super) fn begin(&mut self, now: Instant) {
        self.began = Some(now);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Takes the outputs of the commands from `first` on, if they all belong to the oldest batch.
    /// Otherwise each must be given to [`Waiting::applied`].
    pub(super) fn take_all(&mut self, first: EntryId, outputs: &mut Vec<O>) -> bool {
        let Some(front) = self.batches.front_mut().filter(|front| front.next() == first) else {
            return false;
        };
        let applied = front.applied + outputs.len() as u64;
        if applied > front.count {
            return false;
        }
        front.applied = applied;
        front.outputs.iter_mut().for_each(|kept| kept.append(outputs));
        if applied == front.count {
            self.complete_front();
        }
        true
    }

    /// Called when the entry `id` was applied, with this output if it was a command. Returns the
    /// output if no batch waits for it.
    pub(super) fn applied(&mut self, id: EntryId, output: Option<O>, leader: Option<NodeId>) -> Option<O> {
        self.end_terms_before(id.term, leader);
        let Some(front) = self.batches.front_mut().filter(|front| front.next() == id) else {
            return output;
        };
        let is_complete = front.add(output.expect("a batch has only commands"));
        if is_complete {
            self.complete_front();
        }
        None
    }

    /// Called when the oldest batch has all its outputs.
    #[inline(never)]
    fn complete_front(&mut self) {
        let done = self.batches.pop_front().expect("a batch has its outputs");
        if let (Some(span), Some(began)) = (&done.span, self.began) {
            span.child("raft apply", SpanKind::Internal).began(began);
        }
        self.due.push(done.answer());
    }

    /// Called when an entry of `term` is committed. No entry of an earlier term can follow it.
    fn end_terms_before(&mut self, term: Term, leader: Option<NodeId>) {
        while let Some(lost) = self.batches.pop_front_if(|batch| batch.first.term < term) {
            self.due.push(lose(lost, leader));
        }
    }

    /// Called when the state was replaced by a snapshot up to `last`. The outcome of the batches up
    /// to its index is not known here.
    pub(super) fn restored(&mut self, last: EntryId, leader: Option<NodeId>) {
        let (unknown, later): (VecDeque<_>, _) =
            self.batches.drain(..).partition(|batch| batch.next().index <= last.index);
        let reason = "a snapshot replaced the log";
        self.due.extend(
            unknown.into_iter().map(|lost| (lost.reply, Err(ProposeError::OutcomeUnknown { reason }))),
        );
        self.batches = later;
        self.end_terms_before(last.term, leader);
    }

    /// Sends the answers that are due.
    pub(super) fn answer(&mut self) {
        for (reply, result) in self.due.drain(..) {
            reply.send(result);
        }
    }
}

/// Groups of readers that may wait before those that gave up are searched for.
const MIN_GROUPS: usize = 64;

/// Readers that wait until an index is applied, in groups.
#[derive(Default)]
pub(super) struct Readers {
    groups: Vec<(Index, Reply<Index>)>,
    /// How many groups were left after the last search for readers that gave up.
    groups_left: usize,
}

impl Readers {
    /// Adds readers that wait for `index`.
    pub(super) fn add(&mut self, index: Index, reply: Reply<Index>) {
        self.groups.push((index, reply));
        // While the own disk hangs nothing is applied, and readers give up one after the other.
        if self.groups.len() >= 2 * self.groups_left.max(MIN_GROUPS) {
            self.groups.retain(|(_, reply)| !reply.is_closed());
            self.groups_left = self.groups.len();
        }
    }

    /// Wakes the readers that may read now that everything up to `applied` is applied.
    pub(super) fn wake(&mut self, applied: Index) {
        for (index, reply) in self.groups.extract_if(.., |(index, _)| *index <= applied) {
            reply.send(Ok(index));
        }
    }
}

/// The answer to a batch whose next entry will never commit.
#[cold]
fn lose<O>(mut lost: Expectation<O>, leader: Option<NodeId>) -> Answer<O> {
    if let Some(span) = &mut lost.span {
        span.fail("leader_changed");
    }
    let error = if lost.applied == 0 {
        ProposeError::NotLeader { leader }
    } else {
        ProposeError::OutcomeUnknown { reason: "a new leader kept only the first commands of the batch" }
    };
    (lost.reply, Err(error))
}

#[cfg(test)]
mod tests;
