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
use fiber_runtime::sync::oneshot;

use crate::core::{EntryId, Index};

use super::error::ProposeError;
use super::handle::Replica;
use super::state_machine::StateMachine;

/// Appends consecutive entries in one term. See [`Replica::append_at`].
///
/// # Invariants
/// Once a batch is refused, the appender is broken: no later batch of it enters the log.
pub struct Appender<S: StateMachine> {
    replica: Replica<S>,
    next: EntryId,
    is_broken: Arc<AtomicBool>,
}

/// The outcome of [`Appender::append`], which is not known yet.
pub struct Appending<O>(Result<Outcome<O>, ProposeError>);

pub(super) type Outcome<O> = oneshot::Receiver<Result<(Index, Vec<O>), ProposeError>>;

/// Where a proposal must be appended.
pub(super) struct Place {
    first: EntryId,
    is_broken: Arc<AtomicBool>,
}

impl<S: StateMachine> Replica<S> {
    /// Returns an appender whose first entry is `first`: it must directly follow the last entry of
    /// the log, and this node must lead in its term. It never forwards.
    pub fn append_at(&self, first: EntryId) -> Appender<S> {
        Appender { replica: self.clone(), next: first, is_broken: Arc::default() }
    }
}

impl<S: StateMachine> Appender<S> {
    /// The entry that the next command becomes.
    pub fn next(&self) -> EntryId {
        self.next
    }

    /// Whether a batch was refused. Make a new appender then, on the state that the log has.
    pub fn is_broken(&self) -> bool {
        // Relaxed here and in `Place`: the queue of events orders the batches.
        self.is_broken.load(Ordering::Relaxed)
    }

    /// Whether the limits on pending commands have room for so many more.
    pub fn has_room(&self, commands: usize, bytes: usize) -> bool {
        self.replica.shared.gauge.has_room(commands, bytes)
    }

    /// Queues commands for the log, one entry each. They are refused if they are still queued at
    /// `deadline`. May be called on any thread.
    ///
    /// # Panics
    /// If there are no commands.
    pub fn append(&mut self, commands: Vec<Bytes>, deadline: Instant) -> Appending<S::Output> {
        assert!(!commands.is_empty(), "a batch at {:?} has no commands", self.next);
        let place = Place { first: self.next, is_broken: Arc::clone(&self.is_broken) };
        self.next.index += commands.len() as u64;
        let queued = self.replica.queue_proposal(commands, Some(place), deadline);
        self.is_broken.fetch_or(queued.is_err(), Ordering::Relaxed);
        Appending(queued)
    }
}

impl<O> Appending<O> {
    /// Waits until the commands are applied here, or cannot be, or the replica stops. Returns their
    /// results.
    ///
    /// # Errors
    /// As [`Replica::propose`]. A batch whose place is taken gets [`ProposeError::Overloaded`]: it
    /// is not appended, and may be executed again.
    pub fn wait(self) -> Result<Vec<O>, ProposeError> {
        let stopped = Err(ProposeError::OutcomeUnknown { reason: "the replica stopped" });
        self.0?.recv().unwrap_or(stopped).map(|(_, outputs)| outputs)
    }
}

impl Place {
    /// Whether the proposal may become the entries from `next` on.
    pub(super) fn is(&self, next: EntryId) -> bool {
        self.first == next && !self.is_broken.load(Ordering::Relaxed)
    }

    /// Breaks the appender.
    pub(super) fn refuse(&self) {
        self.is_broken.store(true, Ordering::Relaxed);
    }
}
