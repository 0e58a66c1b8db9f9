//! Rolling upgrades: one pod at a time, read replicas and followers first, the leader last.

use crate::step::{act, wait};
use crate::{Action, Facts, Leader, NodeId, Phase, Shard, ShardId, Standing, Step};

/// Replaces an outdated pod whose container does not run. That takes nothing from its shard, and it
/// is the way back from an image or a setting that does not start. A shard that has not formed has
/// no clients, so there a running container is replaced, too.
pub(crate) fn replace_broken_pod(facts: Facts<'_>) -> Option<Step> {
    facts.shards().filter(|(_, entry, _)| entry.phase != Phase::Removed).find_map(|(id, entry, shard)| {
        let is_unformed = entry.phase == Phase::Founding && shard.leader.is_none();
        let mut outdated = shard.pods.iter().filter(|(_, pod)| !pod.is_current && !pod.is_terminating);
        let (node, _) = outdated.find(|(_, pod)| !pod.is_running || is_unformed)?;
        act(Action::RestartPod(id, *node))
    })
}

/// Restarts the next outdated pod.
pub(crate) fn roll(facts: Facts<'_>) -> Option<Step> {
    let shards = || facts.formed();
    let (id, _, shard) = shards().find(|(_, _, shard)| shard.pods.values().any(|pod| !pod.is_current))?;
    // A move that is stuck may need the new template, for example a higher `max_memory`.
    if facts.map().is_some_and(|map| map.is_moving && map.problem.is_empty()) {
        return wait(id, "its upgrade waits for the slots to move");
    }
    // A template that does not work stops the rollout at its first pod.
    for (id, entry, shard) in shards() {
        let is_member = |node| shard.leader.as_ref().is_none_or(|it| it.members.contains_key(&node));
        let is_back = |node| {
            shard.pods.get(&node).is_some_and(|pod| pod.is_ready || !pod.is_current && !pod.is_terminating)
        };
        if let Some(node) = (0..entry.size).find(|node| is_member(*node) && !is_back(*node)) {
            return wait(id, format!("the upgrade waits for node {node} to become ready"));
        }
    }
    restart_next(id, shard, shard.leader.as_ref()?)
}

fn restart_next(id: ShardId, shard: &Shard, leader: &Leader) -> Option<Step> {
    let votes = |node: NodeId| leader.voters().any(|voter| voter == node);
    let outdated = shard.pods.iter().filter(|(_, pod)| !pod.is_current && !pod.is_terminating);
    let (&node, _) =
        outdated.min_by_key(|(node, pod)| (**node == leader.node, votes(**node), pod.is_ready))?;
    if !votes(node) {
        return act(Action::RestartPod(id, node));
    }
    let others: Vec<NodeId> = leader.voters().filter(|voter| *voter != node).collect();
    let serves = |voter: NodeId| leader.members[&voter] == Standing::Voter && shard.is_ready(voter);
    if let Some(other) = others.iter().find(|voter| !serves(**voter)) {
        return wait(id, format!("the upgrade waits for node {other} to become ready"));
    }
    match others[..] {
        [_] => wait(id, "the upgrade waits, because one of two voters cannot stop"),
        [heir, ..] if node == leader.node => act(Action::Transfer(id, heir)),
        // The only voter of a shard cannot be upgraded without a pause.
        _ => act(Action::RestartPod(id, node)),
    }
}
