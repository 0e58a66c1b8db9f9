//! `Task`: what the executor needs of a job.

use std::time::Instant;

use fiber_rpc::trace::TraceContext;
use kv_protocol::command::{Error, Origin};
use raft_core::core::Term;

use super::JobBatch;

/// A job, whatever its operations are.
pub(in crate::group) trait Task: Send {
    fn head(&self) -> &Head;

    /// Whether a closed [gate](crate::group::gate) holds it.
    fn is_held(&self) -> bool;

    /// Whether one of its operations may change the keys of clients, so that a pause holds it.
    fn changes_keys(&self) -> bool;

    /// Returns whether the client still waits. From now on it cannot take the job back.
    fn take(&mut self) -> bool;

    /// Executes its first operations. Returns false if the first one must wait for the next batch.
    fn run(&mut self, batch: &mut JobBatch<'_>) -> bool;

    /// Sends the answers, or why there are none.
    fn finish(self: Box<Self>, end: Result<End, JobError>);
}

/// What the executor must know before it runs a job.
pub(in crate::group) struct Head {
    pub(in crate::group) arrived: Instant,
    /// From this time on, no entry of the job enters the log.
    pub(in crate::group) deadline: Instant,
    pub(in crate::group) needs_lua: bool,
    pub(in crate::group) operations: usize,
    pub(in crate::group) payload_bytes: usize,
    pub(in crate::group) origin: Origin,
    pub(in crate::group) trace: Option<Box<TraceContext>>,
}

/// Why a job has no answers.
#[derive(Clone, Debug)]
pub(in crate::group) enum JobError {
    /// It has no effect, because the state that it saw is not that of the log.
    Again,
    Final(Error),
}

/// How a batch has ended well.
#[derive(Clone, Copy)]
pub(in crate::group) enum End {
    /// Its entries are applied.
    Committed,
    /// It has no entry, and all before it are applied. It was executed in this term.
    Unconfirmed(Term),
}
