//! The replier: the fiber that waits for the log, so that the executor does not.

use std::sync::atomic::{AtomicBool, Ordering};

use fiber_runtime::sync::channel::Receiver;
use kv_protocol::command::Outcome;
use kv_store::budget::Charge;
use raft_core::core::Term;
use raft_core::replica::{Appending, ProposeError};

use super::task::{End, Failure, Task};
use crate::group::from_propose;

/// Jobs that were executed together.
pub(super) struct Executed {
    pub(super) jobs: Vec<Box<dyn Task>>,
    /// Their entries, if they have any.
    pub(super) appending: Option<Appending<Outcome>>,
    /// Their changes count against the budget until they are applied.
    pub(super) drafts: Charge,
    /// Rounds with the same number build on each other.
    pub(super) chain: u64,
    pub(super) term: Term,
}

/// Answers the jobs of each round when its entries are applied, in order, until the executor ends.
pub(super) fn answer_rounds(rounds: &Receiver<Executed>, has_failed: &AtomicBool) {
    let mut failed_chain = None;
    while let Ok(Executed { jobs, appending, drafts, chain, term }) = rounds.recv() {
        #[cfg(test)]
        if crate::group::tests::REPLIES_EARLY.get() {
            jobs.into_iter().for_each(|job| job.finish(Ok(End::Committed(&[]))));
            continue;
        }
        assert!(failed_chain <= Some(chain), "pipeline {chain} follows {failed_chain:?}");
        let outcomes = appending.map(Appending::wait);
        drop(drafts);
        let end = match &outcomes {
            Some(Ok(outcomes)) => Ok(End::Committed(outcomes)),
            Some(Err(ProposeError::Overloaded)) => Err(Failure::Again),
            Some(Err(error)) => Err(Failure::Final(from_propose(error))),
            None if failed_chain == Some(chain) => Err(Failure::Again),
            None => Ok(End::Unconfirmed(term)),
        };
        if end.is_err() {
            failed_chain = Some(chain);
            // Relaxed: a job that comes again passes the queue.
            has_failed.store(true, Ordering::Relaxed);
        }
        jobs.into_iter().for_each(|job| job.finish(end.clone()));
    }
}
