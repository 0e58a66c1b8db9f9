//! The rules by which a node refuses its own directory: an older copy, or the data of a cluster
//! that another one has replaced. Pure, as all rules.

use super::facts::{Data, Facts, Peer, PeerAddress, is_majority, recorded_address};
use super::notes;
use super::program::Program;
use super::step::{PEER_TIMEOUT, Step};

/// What to do with a directory that must not be used.
pub(super) const START_EMPTY: &str = "move this directory away, keep it, and start the node without data";

/// Why a directory with data must not be used. One stranger never stops a cluster that has others.
pub(super) fn refusal(facts: Facts<'_>, data: &Data) -> Option<Step> {
    let refuse = |reason, is_final| Some(Step::Refuse { reason, is_final });
    let own = facts.own;
    let cluster = data.cluster;
    let Program { recover, backup, undo, join, .. } = facts.conf.program;
    let says_outdated = |peer: &&Peer<'_>| peer.answer.reply.as_ref().is_ok_and(|reply| reply.is_outdated);
    if let Some(peer) = facts.peers_of(cluster).iter().find(says_outdated) {
        let reason = format!(
            "its directory is an older copy: node {} knows a later start of it. Since then the node may have promised what is \
             missing here. Restore the newest directory, or {START_EMPTY}",
            peer.node.id
        );
        return refuse(reason, true);
    }
    let has_other_directory = |peer: &Peer<'_>| {
        peer.answer.is_expected
            && peer.data.cluster != 0
            && peer.data.members.get(own.id).is_some()
            && !peer.data.counts(own)
    };
    if data.is_of_unknown_cluster() && facts.peers().any(|peer| has_other_directory(&peer)) {
        let reason = format!(
            "the members know this node with another directory, and this one names no cluster ID. It may have data of another \
             cluster. Restore the right directory, or {START_EMPTY}"
        );
        return refuse(reason, false);
    }
    let strangers: Vec<Peer<'_>> = facts.peers().filter(|peer| !peer.data.is_of(cluster)).collect();
    let is_member = |peer: &&Peer<'_>| {
        peer.answer.is_expected && (data.members.is_empty() || data.members.get(peer.node.id).is_some())
    };
    // A member may have moved to an address that only others know.
    let is_reached = |peer: &Peer<'_>| {
        let address = (peer.node.id, peer.answer.address.clone());
        facts
            .peers_of(cluster)
            .iter()
            .map(|it| it.data)
            .chain([data])
            .any(|it| it.addresses.contains(&address))
    };
    for stranger in &strangers {
        let id = stranger.node.id;
        let other = stranger.data.cluster;
        if stranger.data.succeeds(data) && (is_member(&stranger) || is_reached(stranger)) {
            let reason = format!(
                "{recover} has made node {id} {}. If it \
                 has later writes, save them with {backup}. To add this node to it, {START_EMPTY}, with {join}. \
                 If the recovery was a mistake, stop that cluster, and run `{undo} {other:016x}` on each node",
                notes::succeeded_by(other)
            );
            return refuse(reason, true);
        }
        let is_of_other =
            |id| strangers.iter().filter(is_member).any(|it| it.node.id == id && it.data.cluster == other);
        if !data.succeeds(stranger.data) && is_majority(&data.members, is_of_other) {
            let reason = format!(
                "its data directory holds data of another cluster with the same name: cluster ID {cluster:016x}, and most of its members \
                 have {other:016x}. If they started empty by mistake, this may be the last copy: stop them and run \
                 {recover} here. If the configuration file and their data are right, {START_EMPTY}"
            );
            return refuse(reason, false);
        }
        // Only a cluster to which a member was added records addresses.
        let has_grown = |data: &Data| data.members.members().iter().any(|it| recorded_address(it).is_some());
        let is_own = |address: &String| own.addresses.first() == Some(address) || stranger.answer.is_expected;
        let is_claimed =
            stranger.data.members.get(own.id).is_some_and(|listed| match recorded_address(listed) {
                Some(address) => is_own(address),
                None => {
                    let reaches = |(id, address): &PeerAddress| *id == own.id && is_own(address);
                    has_grown(stranger.data) && stranger.data.addresses.iter().any(reaches)
                }
            });
        let is_alone = data.members.members().len() == 1;
        // The one that runs already may have clients.
        if is_alone && facts.uptime < PEER_TIMEOUT && is_rival(data, stranger) {
            return refuse(rivalry(facts, *stranger), false);
        }
        if is_claimed
            && !has_grown(data)
            && !data.succeeds(stranger.data)
            && !data.members.is_empty()
            && (is_alone || stranger.data.leader.is_some())
        {
            let reason = format!(
                "it is a member of the cluster {other:016x} of node {id} at {}, but has begun a second cluster, {cluster:016x}, \
                 without data. Save what was written here with {backup}; then {START_EMPTY}, with {join}",
                stranger.answer.address
            );
            return refuse(reason, true);
        }
    }
    None
}

/// Whether `recover` has made both clusters of the same one.
pub(super) fn is_rival(data: &Data, peer: &Peer<'_>) -> bool {
    peer.answer.is_expected && data.rivals(peer.data)
}

pub(super) fn rivalry(facts: Facts<'_>, rival: Peer<'_>) -> String {
    let Program { recover, backup, join, .. } = facts.conf.program;
    format!(
        "{recover} was run on this node and also on node {} at {}, which makes two clusters. Keep one. On each node of \
         the other, save what was written with {backup}; then {START_EMPTY}, with {join}",
        rival.node.id, rival.answer.address
    )
}
