//! `CLIENT PAUSE` and `CLIENT UNPAUSE`. Every node takes writes, so a pause is for all nodes.
//!
//! ```text
//!   CLIENT PAUSE ──► each node of each shard ──┬─► its Redis clients wait
//!                                              └─► its gate holds the writes of all other callers
//! ```
//!
//! The reply is `OK` when each leader has applied the writes that were in flight. The pause is
//! recorded in the log before that, for the leaders that follow.

use std::time::Duration;

use bytes::Bytes;
use fiber_runtime::time;
use kv_protocol::slots;
use kv_protocol::wire::proto::ClientsResponse;
use serde::{Deserialize, Serialize};

use super::cluster::NO_SLOT_MAP;
use super::{Context, integer, lower};
use crate::resp::decode::Arguments;
use crate::resp::error_line::ErrorLine;
use crate::resp::other_nodes::Silence;
use crate::resp::state::ServerState;

/// The first word of an [`Order`] for another node.
pub(in crate::resp) const QUESTION: &str = "pause";

/// A longer pause is as good as one for ever.
const MAX_MILLISECONDS: i64 = 1 << 40;

/// What each node is to do.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum Order {
    /// With `holds_all`, reads wait as well. Without `closes_gate`, only Redis clients wait.
    Begin {
        milliseconds: u64,
        holds_all: bool,
        closes_gate: bool,
    },
    End,
}

/// `CLIENT PAUSE timeout [WRITE|ALL]`
pub(super) fn pause(context: &mut Context<'_>, words: Arguments<'_>) {
    let holds_all = match (words.len() > 3).then(|| lower(words, 3)).as_deref() {
        None | Some("all") => true,
        Some("write") => false,
        _ => return context.out.error("ERR CLIENT PAUSE mode must be WRITE or ALL"),
    };
    let milliseconds = match integer(words.get(2)) {
        Ok(time @ 0..) => time.min(MAX_MILLISECONDS) as u64,
        Ok(_) => return context.out.error("ERR timeout is negative"),
        Err(_) => return context.out.error("ERR timeout is not an integer or out of range"),
    };
    let order = |closes_gate| Order::Begin { milliseconds, holds_all, closes_gate };
    // The writes of the client's own transaction have yet to pass the gate.
    let is_in_exec = context.session.is_in_exec;
    context.session.scheduled_pause = is_in_exec.then(|| order(true));
    reply(context, order(!is_in_exec));
}

/// `CLIENT UNPAUSE`
pub(super) fn unpause(context: &mut Context<'_>) {
    context.session.scheduled_pause = None;
    reply(context, Order::End);
}

/// Carries out the order of another node. The count is 1 if this node leads and confirms it.
///
/// # Errors
/// The word is no order.
pub(in crate::resp) fn answer_node(server: &ServerState, order: &[u8]) -> Result<ClientsResponse, String> {
    let order: Order = serde_json::from_slice(order).map_err(|error| error.to_string())?;
    Ok(ClientsResponse { count: order.carry_out(server).into(), ..ClientsResponse::default() })
}

fn reply(context: &mut Context<'_>, order: Order) {
    match order.give(context.server) {
        Ok(()) => context.out.ok(),
        Err(line) => context.reply_error(&line),
    }
}

impl Order {
    /// Gives the order of a transaction again after its writes. The client has its reply already.
    pub(super) fn complete(self, server: &ServerState) {
        if let Err(line) = self.give(server) {
            let problem = line.text();
            tracing::warn!(target: "kvserver::resp::local::pausing", problem, "CLIENT PAUSE is incomplete");
        }
    }

    /// Has all nodes that are up carry out the order.
    fn give(self, server: &ServerState) -> Result<(), ErrorLine> {
        if server.node.lacks_slot_map() {
            return Err(NO_SLOT_MAP);
        }
        let deadline = time::now() + server.timeouts.request();
        let recorded = match self {
            Order::Begin { closes_gate: false, .. } => Ok(()),
            Order::Begin { milliseconds, holds_all, .. } => {
                server.node.record_pause(Some(Duration::from_millis(milliseconds)), holds_all, deadline)
            }
            Order::End => server.node.record_pause(None, false, deadline),
        };
        let words = [Bytes::from(QUESTION), slots::encode(&self)];
        let mut leaders = u64::from(self.carry_out(server));
        let answers = server.other_nodes.ask_all(|_| true, &words, time::now() + server.timeouts.request());
        for (node, answer) in answers {
            let rest = match (answer, self) {
                (Ok(answer), _) => {
                    leaders += answer.count;
                    continue;
                }
                (Err(Silence::Down), _) | (Err(Silence::Refused), Order::End) => continue,
                (Err(Silence::Refused), _) => format!("{node} runs a release that pauses only by itself"),
                (Err(Silence::Unreachable), _) => format!("{node} does not answer"),
            };
            return Err(format!("ERR {rest}. The command has taken effect at the other nodes").into());
        }
        let shards = server.node.routes().map_or(1, |routes| routes.map.shards.len() as u64);
        if matches!(self, Order::Begin { .. }) && leaders < shards {
            return Err("ERR a leader has not confirmed the pause. The nodes that answer are paused".into());
        }
        recorded.map_err(|error| {
            format!("ERR the command has taken effect, but the next leader may not know of it: {error}")
                .into()
        })
    }

    /// Returns whether this node leads, and has applied the writes that the order lets pass.
    fn carry_out(self, server: &ServerState) -> bool {
        let Order::Begin { milliseconds, holds_all, closes_gate } = self else {
            server.node.end_pause();
            server.pause.end();
            return false;
        };
        let length = Duration::from_millis(milliseconds.min(MAX_MILLISECONDS as u64));
        server.pause.begin(length, holds_all);
        if !closes_gate {
            return server.node.leads();
        }
        let now = time::now();
        server.node.pause_writes(now + length, now + server.timeouts.request())
    }
}
