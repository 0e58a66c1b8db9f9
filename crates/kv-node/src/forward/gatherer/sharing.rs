//! Decides which batches may share a job. A batch that may not is a job of its own, and takes the
//! same way to the dispatcher.

use fiber_rpc::trace::TraceContext;
use kv_protocol::command::{Origin, Program};
use kv_store::redis::Needs;

use super::{FULL_BYTES, FULL_PROGRAMS};
use crate::forward::batch::Routed;
use crate::group::{Operation, RequestOptions};

/// This number of reads is a job of its own: to copy them would cost more than it saves.
const MANY_READS: usize = 8;

/// Batches of different kinds share no job. So no read waits for a commit, and no other write gets
/// the error of a script whose leader was lost.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Reads,
    Writes,
    Scripts,
}

/// Returns the kind and the bytes of a batch, if it can share a job.
#[inline(always)]
pub(super) fn classify(batch: &[Program], options: &RequestOptions) -> Option<(Kind, usize)> {
    if !are_shareable(options) || !(1..=FULL_PROGRAMS.get()).contains(&batch.len()) {
        return None;
    }
    let is_fast = |program: &Program| matches!(program, Program::Received(it) if it.is_fast());
    let add =
        |(needs, bytes): (Needs, usize), it: &Program| (needs.with(it.needs()), bytes + it.payload_bytes());
    let (needs, bytes) = batch.iter().fold((Needs::default(), 0), add);
    let kind = match needs {
        Needs { writes: true, lua: false } => Kind::Writes,
        Needs { writes: true, lua: true } if batch.iter().any(Program::runs_lua) => Kind::Scripts,
        Needs { lua: false, .. } if batch.len() < MANY_READS && batch.iter().all(is_fast) => Kind::Reads,
        // Slow reads run side by side, and `SCRIPT KILL` must overtake all scripts.
        _ => return None,
    };
    (bytes <= FULL_BYTES).then_some((kind, bytes))
}

/// Whether a batch loses nothing if its job has the options of another one. The patterns name all
/// fields, so a new option does not compile until it has its place here.
#[inline(always)]
fn are_shareable(options: &RequestOptions) -> bool {
    let RequestOptions {
        may_share,
        origin,
        // The key of the lane has them.
        read_mode: _,
        forwarding: _,
        // A job takes only batches with about its deadline, and has its own limit for replies.
        deadline: _,
        reply_bytes: _,
    } = options;
    let Origin {
        author,
        // The key of the lane has it.
        shard: _,
        // The job has that of each member.
        client: _,
        // They are set after the gatherer, or by another node, whose batches may not share.
        request_id: _,
        term: _,
        is_shared: _,
        waited_ms: _,
        deadline: _,
    } = origin;
    // A job has one author and one trace.
    *may_share && *author == 0 && TraceContext::current().is_none()
}
