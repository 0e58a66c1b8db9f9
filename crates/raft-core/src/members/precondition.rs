//! The precondition of a recovery: the cluster cannot go on without it. Pure, as all rules.
//!
//! It is checked before the directory is changed, and again before the recovered node first starts:
//! the members may have come back in between, and would stop when they meet it.

use std::collections::BTreeSet;

use super::facts::{Facts, NoAnswer, Peer, Silence, recency, succeeds};
use super::rules::{deadlock, newest};

/// Why the stopped node of `facts` must not be recovered.
pub(crate) fn objection(facts: Facts<'_>) -> Option<String> {
    let data = facts.own.data()?;
    let peers = facts.peers_of(data.cluster);
    // For a moment the others still name a leader that was stopped.
    let leader = peers.iter().filter_map(|peer| peer.data.leader).find(|leader| *leader != facts.own.id);
    if let Some(leader) = leader {
        return Some(format!(
            "its cluster is alive, and node {leader} leads it. These nodes answer: {}. Start this node as usual",
            names(&peers)
        ));
    }
    let newest = newest(peers.iter().map(|peer| peer.data).chain([data]));
    if !peers.is_empty() && newest.is_some_and(|newest| deadlock(facts, &peers, newest).is_none()) {
        return Some(format!(
            "a majority of the voters have their data. These nodes answer: {}. Start this node as usual",
            names(&peers)
        ));
    }
    if let Some(peer) = facts.peers().find(|peer| peer.data.succeeds(data)) {
        return Some(format!(
            "its cluster was recovered already: {} runs as the cluster {:016x}. Add this node to that one",
            names(&[peer]),
            peer.data.cluster
        ));
    }
    for answer in facts.answers {
        if let Err(NoAnswer { reason, kind: Silence::Refusal | Silence::OldRelease }) = &answer.reply {
            return Some(format!(
                "node {} at {} runs, but cannot be asked: {reason}. Use the settings and the environment of the node",
                answer.id, answer.address
            ));
        }
    }
    let best = peers.iter().max_by_key(|peer| recency(peer.data.last))?;
    (recency(best.data.last) > recency(data.last)).then(|| {
        format!(
            "{} has a newer log, up to term {}, index {}. Recover that node",
            names(&[*best]),
            best.data.last.term,
            best.data.last.index
        )
    })
}

/// Why a node that `recover` has made of the clusters `ancestors` must not begin to serve.
pub(crate) fn objection_to_start(facts: Facts<'_>, ancestors: &[u64], cluster: u64) -> Option<String> {
    let former: Vec<Peer<'_>> = facts
        .peers()
        .filter(|peer| succeeds(cluster, peer.data.cluster) || ancestors.contains(&peer.data.cluster))
        .collect();
    let has_leader = former.iter().any(|peer| peer.data.leader.is_some_and(|leader| leader != facts.own.id));
    let has_majority = deadlock(facts, &former, newest(former.iter().map(|peer| peer.data))?).is_none();
    (has_leader || has_majority).then(|| {
        format!(
            "it was recovered, but its former cluster is alive again. These nodes answer: {}. To return to them, run \
             `{} {cluster:016x}` here. To go on without them and their writes, stop them first",
            names(&former),
            facts.conf.program.undo
        )
    })
}

fn names(peers: &[Peer<'_>]) -> String {
    let names: BTreeSet<String> =
        peers.iter().map(|peer| format!("node {} at {}", peer.node.id, peer.answer.address)).collect();
    Vec::from_iter(names).join(", ")
}
