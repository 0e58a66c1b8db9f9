//! The rules by which a leader keeps the list of members true to what the nodes answer: their
//! directories, addresses, zones and versions, and the number of the cluster. Pure, as all rules.
//!
//! The lowest version among the members decides which commands the log may have. It never falls:
//! versions are recorded when all have risen, and an older node is neither added nor replaced. So
//! every later member understands each command that was written.

use std::time::Duration;

use crate::core::{FORCED_TERM_GAP, Member, Membership, NodeId, Standing};

use super::changes::lacks_data_voters;
use super::facts::{Data, Facts, NodeInfo, Peer, is_majority, is_recorded, recorded_address};

/// The delay after a start before an upgraded cluster records facts about itself. Until then, nodes
/// that are compared have equal logs.
const SETTLING: Duration = if cfg!(test) { Duration::ZERO } else { Duration::from_secs(2) };

/// The priority of the members in the preferred zone, unless an operator has given them another.
const PREFERRED: i8 = 64;

/// What a node does about the list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Upkeep {
    /// The list is true.
    Done,
    /// It is not, and cannot be changed yet.
    Later,
    /// Change the list to this one. The text is for the log.
    Record(Membership, String),
    /// The leader is a stand-in. Another voter must lead to record its directory.
    TransferLeadership(NodeId),
}

/// Decides for a leader. `peers` are those of its cluster.
pub(crate) fn upkeep(facts: Facts<'_>, data: &Data, peers: &[Peer<'_>]) -> Upkeep {
    if data.members.is_joint() {
        return Upkeep::Later;
    }
    let steps = [
        addresses(facts, data, peers),
        directories(facts, data, peers),
        upgrade(facts, data, peers),
        witnesses(facts, data, peers),
        if facts.conf.zone.is_some() { zones(facts, data, peers) } else { Upkeep::Done },
    ];
    let rank = |step: &Upkeep| match step {
        Upkeep::Record(..) | Upkeep::TransferLeadership(_) => 0,
        Upkeep::Later => 1,
        Upkeep::Done => 2,
    };
    steps.into_iter().min_by_key(rank).unwrap_or(Upkeep::Done)
}

/// Records one member that has become a witness or a data node.
fn witnesses(facts: Facts<'_>, data: &Data, peers: &[Peer<'_>]) -> Upkeep {
    let own = facts.own;
    let mut step = Upkeep::Done;
    for member in data.members.members() {
        let node =
            if member.id == own.id { Some(own) } else { process(data, peers, member.id).map(|it| it.node) };
        let Some(node) = node.filter(|node| data.counts(node) && node.is_witness != member.witness) else {
            continue;
        };
        let mut member = member.clone();
        member.witness = node.is_witness;
        member.priority = 0;
        // A member that was added as a witness has no recorded address for clients.
        for (recorded, named) in member.addresses.iter_mut().zip(&node.addresses).skip(1) {
            if recorded.is_empty() {
                recorded.clone_from(named);
            }
        }
        let text =
            format!("node {} is a {}", member.id, if member.witness { "witness" } else { "data node" });
        let mut next = data.members.clone();
        next.set(member);
        // The node ends by itself if it must not be a witness.
        if !lacks_data_voters(&facts.conf.program, &next) || !node.is_witness {
            return Upkeep::Record(next, text);
        }
        step = Upkeep::Later;
    }
    step
}

/// The process that is member `id`: one with the directory that counts before any other, and then
/// one at the recorded address.
pub(crate) fn process<'a>(data: &Data, peers: &[Peer<'a>], id: NodeId) -> Option<Peer<'a>> {
    let recorded = data.members.get(id).and_then(recorded_address);
    let rank = |peer: &Peer<'_>| {
        (!data.counts(peer.node), Some(&peer.answer.address) != recorded, !peer.answer.is_expected)
    };
    peers.iter().copied().filter(|peer| peer.node.id == id).min_by_key(rank)
}

/// Records a member that answers with another directory as a learner. It gets its vote back, if it
/// had one, when it has caught up. One voter at a time, and only if the others have a majority.
fn directories(facts: Facts<'_>, data: &Data, peers: &[Peer<'_>]) -> Upkeep {
    let own = facts.own;
    let members = &data.members;
    let node = |id| if id == own.id { Some(own) } else { process(data, peers, id).map(|peer| peer.node) };
    let is_listed = |member: &Member| node(member.id).is_some_and(|it| is_recorded(member, it.incarnation));
    let is_promoting =
        members.members().iter().any(|member| member.promote && !member.votes() && is_listed(member));
    // A node whose log ends before a forced election may yet have to set its files aside.
    let may_be_overruled = |node: &NodeInfo| {
        node.data().is_some_and(|it| it.last.index > 0 && it.last.term + FORCED_TERM_GAP / 2 <= data.term)
    };
    let mut step = Upkeep::Done;
    for member in members.members().iter().filter(|member| !is_listed(member)) {
        let Some(new) = node(member.id) else { continue };
        step = Upkeep::Later;
        // The node refuses such a directory.
        if data.cluster != 0 && new.data().is_some_and(Data::is_of_unknown_cluster) {
            continue;
        }
        let mut learner = member.clone().with(Standing::Learner);
        learner.incarnation = new.incarnation;
        if new.application != 0 {
            learner.application = new.application;
        }
        learner.promote |= member.votes();
        let mut next = members.clone();
        next.set(learner);
        let keeps_majority = is_majority(&next, |id| {
            node(id).is_some_and(|it| data.counts(it) && it.can_vote() && !may_be_overruled(it))
        });
        let is_too_old = facts.conf.program.is_too_old(new.application, members);
        if is_too_old || !keeps_majority || member.votes() && is_promoting {
            continue;
        }
        if member.id != own.id {
            return Upkeep::Record(next, format!("node {} has another data directory", member.id));
        }
        if let Some(transferee) =
            next.members().iter().find(|member| member.is_data_voter() && is_listed(member))
        {
            return Upkeep::TransferLeadership(transferee.id);
        }
    }
    step
}

/// Records the address that a member names as its own, once it was reached there and not at the
/// recorded one. All at once and first: each new list sends the nodes to its addresses again.
fn addresses(facts: Facts<'_>, data: &Data, peers: &[Peer<'_>]) -> Upkeep {
    let own = facts.own;
    let moved = |member: &Member| {
        let recorded = recorded_address(member)?;
        let (node, is_reached) = if member.id == own.id {
            let reaches = |peer: &Peer<'_>| {
                peer.data
                    .addresses
                    .iter()
                    .any(|(id, address)| *id == own.id && own.addresses.first() == Some(address))
            };
            // No peer confirms the address of the only member, but clients and other shards use it.
            (own, data.members.members().len() == 1 || peers.iter().any(reaches))
        } else {
            let peer = process(data, peers, member.id).filter(|peer| data.counts(peer.node))?;
            (peer.node, peer.node.addresses.first() == Some(&peer.answer.address))
        };
        node.addresses.first().filter(|address| is_reached && *address != recorded)?;
        let mut moved = member.clone();
        moved
            .addresses
            .splice(..node.addresses.len().min(moved.addresses.len()), node.addresses.iter().cloned());
        Some(moved)
    };
    let moved: Vec<Member> = data.members.members().iter().filter_map(moved).collect();
    if moved.is_empty() {
        return Upkeep::Done;
    }
    let addresses: Vec<String> =
        moved.iter().map(|member| format!("node {} to {}", member.id, member.addresses[0])).collect();
    let mut next = data.members.clone();
    moved.into_iter().for_each(|member| next.set(member));
    Upkeep::Record(next, format!("members have moved: {}", addresses.join(", ")))
}

/// Records what an earlier release has left out: the number of the cluster, incarnations, and
/// versions that have risen.
fn upgrade(facts: Facts<'_>, data: &Data, peers: &[Peer<'_>]) -> Upkeep {
    let own = facts.own;
    let members = &data.members;
    let node = |id| if id == own.id { Some(own) } else { process(data, peers, id).map(|peer| peer.node) };
    let is_listed =
        |node: &NodeInfo| members.get(node.id).is_some_and(|it| is_recorded(it, node.incarnation));
    let whole = |id| node(id).filter(|it| is_listed(it) && it.data().is_some_and(|data| data.remembers));
    let lowest = members.application();
    let version =
        |member: &Member| whole(member.id).map_or(member.application, |it: &NodeInfo| it.application);
    let have_risen = members.members().iter().all(|member| version(member) > lowest);
    let complete = |member: &Member| {
        let mut member = member.clone();
        if have_risen {
            member.application = version(&member);
        }
        if member.incarnation == 0 {
            member.incarnation = whole(member.id).map_or(0, |it| it.incarnation);
        }
        member
    };
    let cluster = if members.cluster() == 0 { facts.random } else { members.cluster() };
    let next = Membership::new(cluster, members.members().iter().map(complete));
    let is_incomplete =
        lowest < own.application || members.members().iter().any(|member| member.incarnation == 0);
    match next == *members {
        true if !is_incomplete => Upkeep::Done,
        false if facts.uptime >= SETTLING => {
            let text = format!(
                "the cluster {cluster:016x} understands the commands of version {}",
                facts.conf.program.lowest_version(&next)
            );
            Upkeep::Record(next, text)
        }
        _ => Upkeep::Later,
    }
}

/// Records the zone that each member names, and the priority that follows from it.
fn zones(facts: Facts<'_>, data: &Data, peers: &[Peer<'_>]) -> Upkeep {
    let own = facts.own;
    let mut next = data.members.clone();
    for mut member in data.members.members().iter().cloned() {
        let node =
            if member.id == own.id { Some(own) } else { process(data, peers, member.id).map(|it| it.node) };
        let Some(zone) = node.filter(|node| data.counts(node)).map(|node| &node.zone) else { continue };
        member.priority = match (member.priority, zone.is_preferred && !member.witness) {
            (0, true) => PREFERRED,
            (PREFERRED, false) if !member.zone.is_empty() => 0,
            (priority, _) => priority,
        };
        member.zone.clone_from(&zone.name);
        next.set(member);
    }
    if next == data.members {
        return Upkeep::Done;
    }
    let zones = next
        .members()
        .iter()
        .filter(|it| !it.zone.is_empty())
        .map(|it| format!("node {} {}", it.id, it.zone));
    let text = format!("the zones of the members are: {}", zones.collect::<Vec<_>>().join(", "));
    Upkeep::Record(next, text)
}
