//! The clients that wait for entries. An entry does not name its client: a waiting client is
//! matched by the index and term at which its command was appended. If another entry was committed
//! there, the client gets an error.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use fiber_rpc::trace::{OpenSpan, SpanKind};

use crate::core::{EntryId, Index, NodeId};

use super::error::ProposeError;
use super::event::{ProposalReply, ReadReply};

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
/// `current` is of one term and ascends by index without overlap. `earlier` holds the batches of
/// older leaderships of this node, in no order; it is short, and mostly empty.
pub(super) struct Waiting<O> {
    current: VecDeque<Expectation<O>>,
    earlier: Vec<Expectation<O>>,
    /// Answers that are sent once readers can see the applied state.
    due: Vec<Answer<O>>,
    /// For traces: when the entries that are being applied came.
    began: Option<Instant>,
}

impl<O> Waiting<O> {
    pub(super) fn new() -> Waiting<O> {
        Waiting { current: VecDeque::new(), earlier: Vec::new(), due: Vec::new(), began: None }
    }

    /// Adds a batch that the core has appended.
    pub(super) fn expect(&mut self, expectation: Expectation<O>) {
        if self.current.back().is_some_and(|last| last.first.term != expectation.first.term) {
            self.earlier.extend(self.current.drain(..));
            // The clients of these have given up.
            self.earlier.retain(|earlier| !earlier.reply.is_closed());
        }
        self.current.push_back(expectation);
    }

    /// Says when the entries came that are applied next. Only needed for traces.
    pub(super) fn begin(&mut self, now: Instant) {
        self.began = Some(now);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.current.is_empty() && self.earlier.is_empty()
    }

    /// Takes the outputs of the commands from `first` on, if they all belong to the oldest batch.
    /// Otherwise each must be given to [`Waiting::applied`].
    pub(super) fn take_all(&mut self, first: EntryId, outputs: &mut Vec<O>) -> bool {
        let Some(front) = self.current.front_mut().filter(|front| front.next() == first) else {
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
        if let Some(front) = self.current.front_mut()
            && front.next().index == id.index
        {
            if front.first.term != id.term {
                self.lose_current(leader);
            } else if let Some(output) = output {
                let is_complete = front.add(output);
                if is_complete {
                    self.complete_front();
                }
                return None;
            }
        }
        if self.earlier.is_empty() { output } else { self.applied_earlier(id, output, leader) }
    }

    /// Called when the oldest batch has all its outputs.
    #[inline(never)]
    fn complete_front(&mut self) {
        let done = self.current.pop_front().expect("a batch has its outputs");
        if let (Some(span), Some(began)) = (&done.span, self.began) {
            span.child("raft apply", SpanKind::Internal).began(began);
        }
        self.due.push(done.answer());
    }

    /// Called when another leader's entry is committed in the place of the oldest batch. A log that
    /// has it cannot have any later entry of this node's term either: the term's entries are
    /// contiguous (log matching, paper §5.3).
    #[cold]
    fn lose_current(&mut self, leader: Option<NodeId>) {
        self.due.extend(self.current.drain(..).map(|lost| lose(lost, leader)));
    }

    #[cold]
    fn applied_earlier(&mut self, id: EntryId, mut output: Option<O>, leader: Option<NodeId>) -> Option<O> {
        let mut position = 0;
        while position < self.earlier.len() {
            let expectation = &mut self.earlier[position];
            let is_decided = if expectation.next() == id {
                output.take().is_some_and(|output| expectation.add(output))
            } else {
                expectation.next().index == id.index
            };
            if !is_decided {
                position += 1;
                continue;
            }
            let decided = self.earlier.swap_remove(position);
            if decided.applied == decided.count {
                self.due.push(decided.answer());
            } else {
                self.due.push(lose(decided, leader));
            }
        }
        output
    }

    /// Called when the state was replaced by a snapshot up to `index`: the outcome of earlier
    /// batches is not known here.
    pub(super) fn restored(&mut self, index: Index) {
        let everything = self.earlier.drain(..).chain(self.current.drain(..));
        let (unknown, later): (Vec<_>, Vec<_>) =
            everything.partition(|expectation| expectation.next().index <= index);
        let reason = "a snapshot replaced the log";
        self.due.extend(
            unknown.into_iter().map(|lost| (lost.reply, Err(ProposeError::OutcomeUnknown { reason }))),
        );
        self.earlier = later;
    }

    /// Sends the answers that are due.
    pub(super) fn answer(&mut self) {
        for (reply, result) in self.due.drain(..) {
            // The client may have given up.
            let _ = reply.send(result);
        }
    }
}

/// Groups of readers that may wait before those that gave up are searched for.
const MIN_GROUPS: usize = 64;

/// Readers that wait until an index is applied, in groups.
#[derive(Default)]
pub(super) struct Readers {
    groups: Vec<(Index, Vec<ReadReply>)>,
    /// How many groups were left after the last search for readers that gave up.
    groups_left: usize,
}

impl Readers {
    /// Adds readers that wait for `index`.
    pub(super) fn add(&mut self, index: Index, replies: Vec<ReadReply>) {
        self.groups.push((index, replies));
        // While the own disk hangs nothing is applied, and readers give up one after the other.
        if self.groups.len() >= 2 * self.groups_left.max(MIN_GROUPS) {
            self.groups.retain_mut(|(_, replies)| {
                replies.retain(|reply| !reply.is_closed());
                !replies.is_empty()
            });
            self.groups_left = self.groups.len();
        }
    }

    /// Wakes the readers that may read now that everything up to `applied` is applied.
    pub(super) fn wake(&mut self, applied: Index) {
        for (index, replies) in self.groups.extract_if(.., |(index, _)| *index <= applied) {
            for reply in replies {
                let _ = reply.send(Ok(index));
            }
        }
    }
}

/// The answer to a batch whose next entry will never commit.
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
