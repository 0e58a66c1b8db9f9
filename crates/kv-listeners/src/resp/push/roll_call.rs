//! The [roll call](kv_node::group::RollCalls) of a leader: each node that is up reports its
//! subscribers now, and not at its next renewal.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use fiber_runtime::time;
use kv_protocol::command::Error;
use kv_protocol::slots::ShardId;
use kv_store::redis::parse_integer;

use super::registrar::Registrar;
use super::registration::number;
use crate::resp::other_nodes::{OtherNodes, Silence};

/// The question to the other nodes. With shards, the leader's shard follows it.
pub(in crate::resp) const REPORT: &str = "report";

/// Calls the roll whenever a command waits for that, until the server stops.
pub(in crate::resp) fn call_rolls(registrar: &Arc<Registrar>, other_nodes: &OtherNodes) {
    let roll_calls = registrar.node.roll_calls();
    while !registrar.stop.has_begun() {
        roll_calls.wanted.wait();
        let Some(roll_call) = roll_calls.pending() else { continue };
        let shard = registrar.node.routes().map(|routes| number(routes.own.shard.into()));
        let words: Vec<Bytes> = [REPORT.into()].into_iter().chain(shard).collect();
        let has_own = report(registrar, None, roll_call.deadline).is_ok();
        let answers = other_nodes.ask_all(|_| true, &words, roll_call.deadline);
        // A node whose report has failed reports by itself before the deadline.
        if has_own && !answers.iter().any(|(_, answer)| matches!(answer, Err(Silence::Refused))) {
            roll_calls.settle(roll_call);
        }
    }
}

/// Answers the roll call of another node.
///
/// # Errors
/// The report has failed.
pub(in crate::resp) fn answer(registrar: &Arc<Registrar>, words: &[Bytes]) -> Result<(), String> {
    let shard = words.first().and_then(|word| ShardId::try_from(parse_integer(word)?).ok());
    // Without a map, this node is in the only shard that it knows.
    let shard = shard.filter(|_| registrar.node.routes().is_some());
    report(registrar, shard, time::now() + registrar.timeouts.request()).map_err(|error| error.to_string())
}

fn report(registrar: &Arc<Registrar>, shard: Option<ShardId>, deadline: Instant) -> Result<(), Error> {
    if registrar.subscriptions.is_empty() {
        return Ok(());
    }
    let registration = registrar.registration_in(shard);
    // The renewal finds out that the grant is that of a former leader.
    registrar.renew(&registration, deadline)?;
    registrar.report_subscribers(&registration, deadline)
}
