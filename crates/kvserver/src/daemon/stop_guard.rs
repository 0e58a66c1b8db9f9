//! With `stop_guard`, a node that gets a signal serves until the other voters can spare it.
//!
//! ```text
//!   signal ──► asked ──► could the others spare it? ──► claims ──► asks again ──► drains, stops
//!                ▲                 │ no                                │ no
//!                └─────────────────┴───────────────────────────────────┘
//! ```
//!
//! Kubernetes stops pods without a look at the other voters, and cannot take that back. A node
//! claims its turn before it asks again, and nobody counts on a node that claims. So of two nodes
//! that decide at the same time, at least one sees the claim of the other.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use fiber_runtime::time;
use kv_config::look_up;
use kv_listeners::api::Silence;
use kv_node::status::IS_READY;
use kv_process::runtime::at_once;
use kv_protocol::command::health::{Health, spare_voters};

use super::Node;
use crate::service::clients::Leaving;

/// How long the node serves in any case. Meanwhile a Service takes it out, and it learns whether
/// all nodes are asked to stop.
const NOTICE: Duration = Duration::from_secs(2);

/// The longest pause between two looks at the other voters. Random pauses end a tie of two claims.
const PERIOD: Duration = Duration::from_millis(400);

/// The time for an answer, beside the round trips.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);

/// For how long a wait must be useless before it ends, or ten election timeouts if that is longer.
const USELESS_TIMEOUT: Duration = Duration::from_secs(10);

/// Pause between two equal warnings.
const REMINDER: Duration = Duration::from_secs(60);

/// Another voter, as it has answered.
struct Voter {
    id: u64,
    is_witness: bool,
    is_asked: bool,
    /// Why the majority cannot count on it.
    absence: Option<String>,
}

/// Returns when the node may stop. `pause` sleeps, and returns false if the node cannot go on.
/// Called in a fiber.
pub(super) fn await_turn(node: &Node, mut pause: impl FnMut(Duration) -> bool) {
    let settings = &node.config.settings;
    let Some(guard) = &settings.stop_guard else { return };
    let Leaving { is_asked, claims } = &*node.leaving;
    is_asked.store(true, SeqCst);
    let earliest = time::now() + NOTICE;
    let timeout = USELESS_TIMEOUT.max(settings.election_ms * 10);
    let mut useful_at = time::now();
    let mut do_all_stop = false;
    let mut warned = (String::new(), time::now());
    while pause(PERIOD.mul_f64((fiber_runtime::random() % 100 + 1) as f64 / 100.0)) {
        let health = node.api().health();
        let voters = ask(node, &health);
        // A witness has its own StatefulSet, so a rollback during a restart can signal all three.
        do_all_stop |= health.witnesses.is_empty() && voters.iter().all(|voter| voter.is_asked);
        if time::now() < earliest {
            continue;
        }
        if do_all_stop || !is_replaceable_voter(node.id.0, &health) {
            return;
        }
        if can_spare(&voters) {
            claims.store(true, SeqCst);
            if can_spare(&ask(node, &health)) {
                return;
            }
            claims.store(false, SeqCst);
        } else if health.spare_voters().is_none() || look_up(&format!("{guard}:1")).is_err() {
            if time::now() >= useful_at + timeout {
                return tracing::warn!("no longer waiting: no majority is up, or {guard} does not resolve");
            }
            continue;
        }
        useful_at = time::now();
        let absent = |it: &Voter| Some(format!("node {}: {}", it.id, it.absence.as_ref()?));
        let reason = Vec::from_iter(voters.iter().filter_map(absent)).join("; ");
        if !reason.is_empty() && (reason != warned.0 || time::now() >= warned.1 + REMINDER) {
            tracing::warn!(
                "the majority needs this node, so it waits to stop, as long as {guard} resolves: {reason}"
            );
            warned = (reason, time::now());
        }
    }
}

/// Whether node `own` votes, and the other voters would be enough if all were up.
fn is_replaceable_voter(own: u64, health: &Health) -> bool {
    let voters = health.members.iter().filter(|member| member.votes);
    health.get(own).is_some_and(|member| member.votes)
        && spare_voters(voters.map(|it| (it.id != own, health.witnesses.contains(&it.id)))).is_some()
}

/// Whether those of the other voters that stay are a majority, with a data node.
fn can_spare(others: &[Voter]) -> bool {
    let others = others.iter().map(|voter| (voter.absence.is_none(), voter.is_witness));
    spare_voters(others.chain([(false, false)])).is_some()
}

fn ask(node: &Node, health: &Health) -> Vec<Voter> {
    let deadline = time::now() + ANSWER_TIMEOUT + node.group.round_trip() * 2;
    let others = node.members.member_entries().into_iter().filter(|it| it.votes && it.id != node.id.0);
    at_once(others, |member| {
        let question = vec![IS_READY.into(), node.id.0.to_string().into()];
        let answer = node.api().ask_about_clients(&member.rpc, question, deadline);
        let absence = match &answer {
            Ok(answer) if !answer.lines.is_empty() => Some(answer.lines.clone()),
            // A data node of the previous release refuses the question.
            Ok(_) | Err(Silence::Refused) if !health.is_down(member.id) => None,
            _ => Some("it is down".to_owned()),
        };
        Voter {
            id: member.id,
            is_witness: health.witnesses.contains(&member.id),
            is_asked: answer.is_ok_and(|answer| answer.count > 0),
            absence,
        }
    })
}
