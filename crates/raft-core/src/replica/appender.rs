//! `Appender` appends commands at indices that are known beforehand, without waiting.
//!
//! It is for a leader that executes commands before they are committed, each on the results of
//! those before it. Such a command is right only at its own place, after exactly those entries:
//!
//! ```text
//!   appender   [7 8] [9]       [10 11] [12]
//!   log        [7 8] [9] [10: a change of members]      [10 11] is refused, and so is all after it
//! ```

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use bytes::Bytes;
use fiber_runtime::sync::channel::TryRecvError;
use fiber_runtime::sync::oneshot;

use crate::core::{Entry, EntryId, EntryKind, Index, Run};

use super::error::ProposeError;
use super::event::{Commands, OnOutcome, ProposalResult};
use super::handle::Replica;
use super::state_machine::StateMachine;

const STOPPED: ProposeError = ProposeError::OutcomeUnknown { reason: "the replica stopped" };

/// Appends consecutive entries in one term. See [`Replica::append_at`].
///
/// # Invariants
/// Once a batch is refused, the appender is broken: no later batch of it enters the log.
pub struct Appender<S: StateMachine> {
    replica: Replica<S>,
    next: EntryId,
    broken: Broken,
    on_outcome: Option<OnOutcome>,
}

/// The outcome of [`Appender::append`], which is not known yet.
pub struct Appending<O>(Result<Outcome<O>, ProposeError>);

pub(super) type Outcome<O> = oneshot::Receiver<ProposalResult<O>>;

/// Whether a batch of an appender was refused. Relaxed: the queue of events orders the batches.
#[derive(Clone, Default)]
pub(super) struct Broken(Arc<AtomicBool>);

impl<S: StateMachine> Replica<S> {
    /// Returns an appender whose first entry is `first`: it must directly follow the last entry of
    /// the log, and this node must lead in its term. It never forwards.
    pub fn append_at(&self, first: EntryId) -> Appender<S> {
        Appender { replica: self.clone(), next: first, broken: Broken::default(), on_outcome: None }
    }
}

impl<S: StateMachine> Appender<S> {
    /// Has `callback` called whenever a queued batch gets its outcome, so that no fiber has to wait
    /// for it: see [`Appending::try_wait`]. The call may come before [`Appender::append`] returns,
    /// and a batch that is refused at once may cause none.
    ///
    /// The callback runs on the fibers of the replica. It must be short, and must not wait.
    pub fn on_outcome(self, callback: impl Fn() + Send + Sync + 'static) -> Appender<S> {
        Appender { on_outcome: Some(Arc::new(callback)), ..self }
    }

    /// The entry that the next command becomes.
    pub fn next(&self) -> EntryId {
        self.next
    }

    /// Whether a batch was refused. Make a new appender then, on the state that the log has.
    pub fn is_broken(&self) -> bool {
        self.broken.is_set()
    }

    /// Whether the limits on pending commands have room for `commands` more, of size `bytes`.
    pub fn has_room(&self, commands: usize, bytes: usize) -> bool {
        self.replica.shared.gauge.has_room(commands, bytes)
    }

    /// Queues commands for the log, one entry each. They are refused if they are still queued at
    /// `deadline`. May be called on any thread.
    ///
    /// # Panics
    /// If there are no commands.
    pub fn append(&mut self, commands: Vec<Bytes>, deadline: Instant) -> Appending<S::Output> {
        let term = self.next.term;
        let entry = |(index, data)| Entry { id: EntryId { term, index }, kind: EntryKind::Command, data };
        let runs = (self.next.index..).zip(commands).map(entry).map(Run::from).collect();
        self.append_runs(runs, true, deadline)
    }

    /// As [`Appender::append`], for the runs of a [`Packer`](crate::core::Packer). Unless it
    /// `wants_results`, [`Appending::wait`] returns none.
    ///
    /// # Panics
    /// Unless they are consecutive commands from [`Appender::next`] on, at least one.
    pub fn append_runs(
        &mut self,
        runs: Vec<Run>,
        wants_results: bool,
        deadline: Instant,
    ) -> Appending<S::Output> {
        assert!(!runs.is_empty(), "a batch at {:?} has no commands", self.next);
        let first = self.next.index;
        for run in &runs {
            assert_eq!((run.first(), run.kind()), (self.next, EntryKind::Command));
            self.next.index += run.len() as Index;
        }
        let bytes = runs.iter().map(Run::payload_bytes).sum();
        let lengths = runs.iter().flat_map(Run::payloads).map(<[u8]>::len);
        let queued = self.replica.admit_lengths((self.next.index - first) as usize, bytes, lengths).and_then(
            |admission| {
                self.replica.queue_proposal(
                    Commands::Numbered { runs, broken: self.broken.clone(), wants_results },
                    admission,
                    self.on_outcome.clone(),
                    deadline,
                )
            },
        );
        if queued.is_err() {
            self.broken.set();
        }
        Appending(queued)
    }
}

impl<O> Appending<O> {
    /// Waits until the commands are applied here, or an entry or a snapshot of a later term is, or
    /// the replica stops. Returns their results.
    ///
    /// # Errors
    /// As [`Replica::propose`]. A batch whose place is taken gets [`ProposeError::Overloaded`]: it
    /// is not appended, and may be executed again.
    pub fn wait(self) -> Result<Vec<O>, ProposeError> {
        self.0?.recv().unwrap_or(Err(STOPPED)).map(|(_, outputs)| outputs)
    }

    /// Takes the result of [`Appending::wait`], or returns `None` if that would have to wait. Do
    /// not call it again after a result.
    pub fn try_wait(&mut self) -> Option<Result<Vec<O>, ProposeError>> {
        match self.0.as_ref().map(Outcome::try_recv) {
            Ok(Ok(result)) => Some(result.map(|(_, outputs)| outputs)),
            Ok(Err(TryRecvError::Empty)) => None,
            Ok(Err(TryRecvError::Closed)) => Some(Err(STOPPED)),
            Err(refusal) => Some(Err(refusal.clone())),
        }
    }
}

impl Broken {
    pub(super) fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    pub(super) fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
