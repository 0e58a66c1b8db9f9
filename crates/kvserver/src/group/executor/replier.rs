//! The replier: the fiber that waits for the log, so that the executor does not.

use std::sync::atomic::{AtomicBool, Ordering};

use fiber_runtime::sync::channel::Receiver;
use kv_protocol::command::Outcome;
use kv_store::budget::Charge;
use kv_store::pace::{self, Work};
use raft_core::core::EntryId;
use raft_core::replica::{Appending, ProposeError};

use super::task::{End, JobError, Task};
use crate::group::from_propose;
use crate::group::watchdog::Signs;

/// Jobs that were executed together.
pub(super) struct Executed {
    pub(super) jobs: Vec<Box<dyn Task>>,
    /// Their entries, if they have any.
    pub(super) appending: Option<Appending<Outcome>>,
    /// Their changes count against the budget until they are applied.
    pub(super) write_batches: Charge,
    /// Batches with the same number build on each other.
    pub(super) pipeline: u64,
    /// The term of the pipeline, and the entry after those that the jobs have seen or made.
    pub(super) next: EntryId,
}

/// Answers the jobs of each batch when its entries are applied, in order, until the executor ends.
pub(super) fn answer_batches(batches: &Receiver<Executed>, has_failed: &AtomicBool, signs: &Signs) {
    let mut failed_pipeline = None;
    while let Ok(Executed { jobs, appending, write_batches, pipeline, next }) = batches.recv() {
        #[cfg(test)]
        if crate::group::tests::REPLIES_EARLY.get() {
            jobs.into_iter().for_each(|job| job.finish(Ok(End::Committed(&[]))));
            continue;
        }
        assert!(failed_pipeline <= Some(pipeline), "pipeline {pipeline} follows {failed_pipeline:?}");
        signs.note_awaited(next.index - 1);
        let outcomes = appending.map(Appending::wait);
        pace::take_time(Work::Reply);
        drop(write_batches);
        let end = match &outcomes {
            Some(Ok(outcomes)) => Ok(End::Committed(outcomes)),
            Some(Err(ProposeError::Overloaded)) => Err(JobError::Again),
            Some(Err(error)) => Err(JobError::Final(from_propose(error))),
            None if failed_pipeline == Some(pipeline) => Err(JobError::Again),
            None => Ok(End::Unconfirmed(next.term)),
        };
        if end.is_err() {
            failed_pipeline = Some(pipeline);
            // Relaxed: a job that comes again passes the queue.
            has_failed.store(true, Ordering::Relaxed);
        }
        signs.note_replied(!matches!(end, Err(JobError::Again)));
        jobs.into_iter().for_each(|job| job.finish(end.clone()));
    }
}
