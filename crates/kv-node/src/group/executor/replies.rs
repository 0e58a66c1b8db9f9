//! `Replies` holds the executed batches whose answers wait for the log. No fiber waits here. The
//! apply fiber answers a batch when it has applied its entries, and the Raft owner answers it when
//! it refuses them.

use std::collections::VecDeque;
use std::sync::Arc;

use fiber_runtime::sync::Spin;
use kv_protocol::command::Outcome;
use kv_values::budget::Charge;
use raft_core::core::EntryId;
use raft_core::replica::{Appending, ProposeError};

use super::task::{End, JobError, Task};
use crate::group::watchdog::Liveness;
use crate::group::{MAX_WAITING, from_propose};

/// Jobs that were executed together.
pub(super) struct Executed {
    pub(super) jobs: Vec<Box<dyn Task>>,
    /// The log entries of the jobs, if they have any.
    pub(super) appending: Option<Appending<Outcome>>,
    /// The memory budget's charge for the changes of the jobs, until they are applied.
    pub(super) write_batches: Charge,
    /// The number of the pipeline. Batches with the same number build on each other.
    pub(super) pipeline: u64,
    /// The term of the pipeline, and the entry after those that the jobs have seen or made.
    pub(super) next: EntryId,
}

pub(super) struct Replies {
    waiting: Spin<Waiting>,
    liveness: Arc<Liveness>,
}

/// The executed batches that the log has not decided yet, in order.
///
/// # Invariants
/// A batch is decided after all earlier ones, because it may have seen their changes.
#[derive(Default)]
struct Waiting {
    batches: VecDeque<Executed>,
    failed_pipeline: Option<u64>,
    /// A batch has failed, and the executor has not noticed it yet.
    has_failed: bool,
}

impl Replies {
    pub(super) fn new(liveness: &Arc<Liveness>) -> Arc<Replies> {
        Arc::new(Replies { waiting: Spin::default(), liveness: Arc::clone(liveness) })
    }

    /// Whether the executor may begin another batch. Otherwise it waits.
    pub(super) fn has_room(&self) -> bool {
        self.waiting.lock(|waiting| waiting.batches.len() < MAX_WAITING)
    }

    /// Returns whether a batch has failed since the last call. The blocked clients that a failed
    /// batch has served count as not served.
    pub(super) fn take_failure(&self) -> bool {
        self.waiting.lock(|waiting| std::mem::take(&mut waiting.has_failed))
    }

    pub(super) fn add(&self, batch: Executed) {
        #[cfg(test)]
        if crate::group::tests::REPLIES_EARLY.get() {
            return batch.jobs.into_iter().for_each(|job| job.finish(Ok(End::Committed)));
        }
        self.waiting.lock(|waiting| waiting.batches.push_back(batch));
        self.answer_decided();
    }

    /// Answers the jobs of the oldest batches, as far as the log has decided them.
    pub(super) fn answer_decided(&self) {
        while let Some((batch, end)) = self.waiting.lock(|waiting| waiting.take_oldest(&self.liveness)) {
            drop(batch.write_batches);
            batch.jobs.into_iter().for_each(|job| job.finish(end.clone()));
        }
    }
}

impl Waiting {
    /// Takes the oldest batch, if it is decided.
    fn take_oldest(&mut self, liveness: &Liveness) -> Option<(Executed, Result<End, JobError>)> {
        let oldest = self.batches.front_mut()?;
        let pipeline = Some(oldest.pipeline);
        assert!(self.failed_pipeline <= pipeline, "pipeline {pipeline:?} follows {:?}", self.failed_pipeline);
        liveness.note_awaited(oldest.next.index - 1);
        let decided = match &mut oldest.appending {
            Some(appending) => appending.try_wait()?.map(|_| End::Committed).map_err(|error| match error {
                ProposeError::Overloaded => JobError::Again,
                error => JobError::Final(from_propose(&error)),
            }),
            None if self.failed_pipeline == pipeline => Err(JobError::Again),
            None => Ok(End::Unconfirmed(oldest.next.term)),
        };
        if decided.is_err() {
            self.failed_pipeline = pipeline;
            self.has_failed = true;
        }
        liveness.note_replied(!matches!(decided, Err(JobError::Again)));
        Some((self.batches.pop_front()?, decided))
    }
}
