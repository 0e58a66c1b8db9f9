//! The members of one shard. The lowest node ids vote, and the rest are read replicas.
//!
//! ```text
//!   grow     pod ──► learner ──► voter
//!   shrink   leader elsewhere ──► learner ──► no member ──► no pod ──► no volume
//! ```

use crate::step::{act, wait};
use crate::{Action, Claim, Entry, Facts, Leader, NodeId, Shard, ShardId, Standing, Step};

/// Gives a node whose volume is gone a new one. The node then fetches its data by itself.
pub(crate) fn replace_volume(id: ShardId, shard: &Shard) -> Option<Step> {
    let leader = shard.leader.as_ref()?;
    let is_gone = |node: &NodeId| matches!(shard.claims.get(node), Some(Claim::Lost | Claim::Terminating));
    let gone = shard.pods.iter().filter(|(node, _)| is_gone(node));
    let (&node, pod) =
        gone.min_by_key(|(node, pod)| (!pod.is_terminating, pod.is_ready, **node == leader.node))?;
    if pod.is_terminating {
        return wait(id, format!("waiting for node {node} to release its volume"));
    }
    // A node that has lost its volume before it got its vote takes nothing from the majority.
    let is_without_vote =
        leader.members.get(&node) == Some(&Standing::CatchingUp) && shard.claims[&node] == Claim::Lost;
    if leader.voters().any(|voter| voter == node) && !is_without_vote {
        let others = || leader.voters().filter(|voter| *voter != node);
        let serves = |voter: &NodeId| leader.members[voter] == Standing::Voter && shard.is_ready(*voter);
        // One at a time: a voter that has got a new volume must have its data back.
        let is_recovering = others().any(|voter| !serves(&voter) && !is_gone(&voter));
        if is_recovering || 2 * others().filter(serves).count() <= leader.voters().count() {
            return wait(id, format!("node {node} needs a new volume, but too few other voters are ready"));
        }
        if node == leader.node {
            return act(Action::Transfer(id, others().find(serves)?));
        }
    }
    act(Action::ReplaceVolume(id, node))
}

/// Takes the members and the size of the StatefulSet one step towards the wish.
pub(crate) fn adjust(facts: Facts<'_>, id: ShardId, entry: &Entry, shard: &Shard) -> Option<Step> {
    let leader = shard.leader.as_ref().filter(|_| entry.serves())?;
    let voters = facts.wish.voters;
    let wanted = voters + facts.wanted_replicas();
    let resize = |size| {
        let message = format!("scaling from {} to {size} pods", entry.size);
        facts.change_shard(id, Entry { size, ..entry.clone() }, "ScalePods", message)
    };

    // A removed node leaves no directory behind for the next node with its id.
    let is_former = |node: &NodeId| *node >= entry.size && !leader.members.contains_key(node);
    if let Some(node) = shard.pods.keys().chain(shard.claims.keys()).copied().find(is_former) {
        if shard.pods.contains_key(&node) || shard.claims.get(&node) == Some(&Claim::Terminating) {
            return wait(id, format!("waiting for former node {node} to stop"));
        }
        return act(Action::DeleteClaim(id, node));
    }
    if entry.size < wanted {
        return resize(wanted);
    }
    let is_surplus = |node: NodeId, standing: Standing| node >= wanted && standing == Standing::Learner;
    if let Some((node, _)) = leader.members.iter().rfind(|(node, standing)| is_surplus(**node, **standing)) {
        return act(Action::RemoveMember(id, *node));
    }
    let needed = leader.members.keys().last().map_or(0, |node| node + 1).max(wanted);
    if entry.size > needed {
        return resize(needed);
    }
    let newcomers = || (0..wanted).filter(|node| !leader.members.contains_key(node));
    let is_up = |node: &NodeId| shard.pods.get(node).is_some_and(|pod| pod.is_running && !pod.is_terminating);
    if let Some(node) = newcomers().find(is_up) {
        return act(Action::AddLearner(id, node));
    }
    change_votes(id, shard, leader, voters)
        .or_else(|| wait(id, format!("waiting for the pod of node {}", newcomers().next()?)))
}

fn change_votes(id: ShardId, shard: &Shard, leader: &Leader, voters: u32) -> Option<Step> {
    let promotion = (0..voters).find(|node| leader.members.get(node) == Some(&Standing::Learner));
    let demotion = leader.voters().filter(|node| *node >= voters).last();
    promotion.or(demotion)?;
    // An even number of voters tolerates less, so the change begins only when it can be finished.
    let is_prepared = |node: &NodeId| {
        shard.is_ready(*node) && leader.members.get(node).is_some_and(|it| *it != Standing::CatchingUp)
    };
    if let Some(node) = (0..voters).find(|node| !is_prepared(node)) {
        return wait(id, format!("waiting for node {node} before the voters change"));
    }
    if let Some(node) = promotion {
        return act(Action::Promote(id, node));
    }
    if leader.node >= voters {
        return act(Action::Transfer(id, 0));
    }
    // Voters that are down go first, so that those that answer stay a majority.
    let down = leader.voters().find(|node| *node >= voters && !shard.is_ready(*node));
    act(Action::Demote(id, down.or(demotion)?))
}

/// Reports a pod that is not ready.
pub(crate) fn needs_pods(id: ShardId, entry: &Entry, shard: &Shard) -> Option<Step> {
    let node = (0..entry.size).find(|node| !shard.is_ready(*node))?;
    wait(id, format!("waiting for node {node} to become ready"))
}
