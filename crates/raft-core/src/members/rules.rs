//! The rules: from what the directory holds, what the conf file says and what the peers have
//! answered, to one step. No I/O, clock or thread is in them.
//!
//! Once a cluster exists, the members are those of the *newest list*: the last one in the most
//! recent log among this node and all that answer. The conf file never counts then.
//!
//! In general, a starting node asks all nodes that it knows from its log and its configuration
//! file, all nodes that connect to it, and all nodes that the answers name. The most recent log
//! among them decides who the members are. The node then follows the first row that applies.
//! Its status reports what a node is waiting for.
//!
//! | its data directory | what the node learns | what the node does |
//! |---|---|---|
//! | any | A member runs a release that is too old. | It counts that member as down, and names it. It neither bootstraps nor votes by force. |
//! | empty or damaged | A leader sends it messages, and a member cannot be asked because of its release. | It joins without a vote. |
//! | empty | No node has data, and this node joins. Or a running cluster connects to it. | It waits. |
//! | empty | All nodes of the configuration file answer, have no data, and name the same nodes. | It bootstraps a cluster. |
//! | empty | No node has data, and some nodes do not answer. | It waits, and names these nodes. |
//! | empty | It is not a member. | It waits to be added, or refuses to start: see `Program::needs_join`. |
//! | empty or damaged | Another process runs as this member. | It waits. |
//! | empty or damaged | A majority of the voters have their data. | It joins without a vote. |
//! | empty or damaged | The cluster has two voters, and all other members have their data. | It joins, and votes for the other voter. |
//! | empty | All members answer, and no log has an entry yet. | It joins, and votes. |
//! | empty or damaged | Fewer voters have their data. | It waits for a recovery. |
//! | has data | The directory is an old copy, belongs to another cluster, or is a second recovered survivor. | It stops. |
//! | has data | The members know this node with another data directory. | It does not vote until the leader has recorded this directory. |
//! | has data | Anything else. | It serves clients. It warns if the configuration file names other nodes than the log. |

use std::collections::BTreeSet;
use std::hash::BuildHasher;
use std::time::Duration;

use crate::core::{EntryId, FORCED_TERM_GAP, Member, Membership, NodeId, PROTOCOL, Term};
use rustc_hash::FxBuildHasher;

use super::changes;
use super::claims::Round;
use super::facts::{
    Answer, Data, Facts, Holds, NodeInfo, Peer, Silence, StandIn, ids, is_majority, is_recorded, numbers,
    recency,
};
use super::gate::Votes;
use super::occasion::Occasion;
use super::refusals::{START_EMPTY, is_rival, refusal, rivalry};
use super::situation::{Shortage, Situation};
use super::step::{Loss, PEER_TIMEOUT, Service, Step};
use super::upkeep::{Upkeep, upkeep};

/// How long a node listens before it founds a cluster. A running cluster that has it as a member
/// reconnects within 200 ms.
pub(crate) const LISTENING: Duration = Duration::from_millis(300);

/// Added to the highest known term if a voter has not reported its own. Each further term needs the
/// PreVote of a majority, so a silent voter cannot be far ahead of a majority that answers.
const UNKNOWN_TERMS: Term = 1 << 16;

/// Decides the next step of a node.
pub(crate) fn decide(facts: Facts<'_>) -> Step {
    let peers = facts.peers_of(facts.own.data().map_or(0, |data| data.cluster));
    let known =
        peers.iter().filter(|peer| peer.answer.is_expected).map(|peer| peer.data).chain(facts.own.data());
    if let Some(reason) = changes::objection_to_witness(facts, newest(known).map(|data| &data.members)) {
        return Step::Refuse { reason, is_final: false };
    }
    match &facts.own.holds {
        Holds::Nothing => without_data(facts),
        Holds::Damage => with_damage(facts),
        Holds::Data(data) => refusal(facts, data).unwrap_or_else(|| with_data(facts, data)),
    }
}

fn without_data(facts: Facts<'_>) -> Step {
    let own = facts.own;
    let lists_own = |peer: &Peer<'_>| peer.data.members.get(own.id).is_some();
    let is_former = |peer: &Peer<'_>| facts.peers().any(|other| other.data.succeeds(peer.data));
    let mut peers: Vec<Peer<'_>> = facts
        .peers()
        .filter(|peer| (peer.answer.is_expected || lists_own(peer)) && !is_former(peer))
        .collect();
    if let Some(loss) = loss_beside_old_release(facts) {
        return Step::Join(loss);
    }
    if peers.is_empty() {
        return found(facts);
    }
    let is_founder =
        |founders: &&Membership| founders.get(own.id).is_some_and(|it| it.incarnation == own.incarnation);
    if let Some(founders) = peers.iter().map(|peer| &peer.data.founders).find(is_founder) {
        return Step::Found(founders.clone());
    }
    let mut clusters = clusters_of(peers.iter().filter(|peer| lists_own(peer)));
    if clusters.is_empty() {
        clusters = clusters_of(peers.iter());
    }
    if clusters.len() > 1 {
        let of = |peer: &Peer<'_>| format!("{} has {:016x}", peer.answer.address, peer.data.cluster);
        return Step::Wait(Situation::without_data(format!(
            "this node has no data, and nodes of several clusters with the same name answer: {}. Correct the addresses in the \
             configuration file, or stop the nodes of the wrong cluster",
            peers.iter().map(of).collect::<Vec<_>>().join(", ")
        )));
    }
    let cluster = clusters.first().copied().unwrap_or(0);
    peers.retain(|peer| peer.data.is_of(cluster));
    let Some(newest) = newest(peers.iter().map(|peer| peer.data)) else {
        return Step::Wait(Situation::without_data(format!(
            "this node has no data, and waits for a node that knows the members. Node {} has not received them yet",
            numbers(peers.iter().map(|peer| peer.node.id).collect::<BTreeSet<_>>())
        )));
    };
    match newest.members.get(own.id) {
        Some(listed) if listed.incarnation == own.incarnation => Step::Enter { cluster },
        Some(_) => rejoin(facts, &peers, newest, cluster),
        // Without a leader the list may be an old one.
        None if newest.leader.is_none() => Step::Wait(Situation::without_data(format!(
            "this node has no data and is not among the members {}. It waits until they have a leader",
            numbers(ids(&newest.members))
        ))),
        None if facts.conf.joins || !facts.conf.program.needs_join => Step::Enter { cluster },
        None => Step::Refuse {
            reason: format!(
                "the cluster's members are the nodes {}, but the configuration file names {}. Members do not change by an edited configuration \
                 file. To add node {} start it with {}, and use {}",
                numbers(ids(&newest.members)),
                numbers(own.configured.iter().copied()),
                own.id,
                facts.conf.program.join,
                facts.conf.program.add
            ),
            is_final: false,
        },
    }
}

/// Members of an old release report no terms, but the messages of their leader have one. The other
/// of two voters could not be elected without the vote of this node.
fn loss_beside_old_release(facts: Facts<'_>) -> Option<Loss> {
    let founders = facts.conf.founders();
    let is_beside = facts.answers.iter().any(|answer| answer.is_silent_by(Silence::OldRelease));
    let term = facts.calling_term.filter(|_| is_beside && founders.quorum().voters().count() != 2)?;
    Some(Loss { term: term + UNKNOWN_TERMS, founders, stand_in: None, is_forced: false })
}

/// No node with data answers. One node alone makes the list, so that there is one cluster.
fn found(facts: Facts<'_>) -> Step {
    let Facts { conf, own, .. } = facts;
    if let Some(reason) = outdated(facts, |id| conf.nodes.contains_key(&id)) {
        return Step::Wait(reason.into());
    }
    if conf.joins {
        return Step::Wait(Situation::without_data(
            "this node waits for a cluster that it can join".to_owned(),
        ));
    }
    if facts.is_called {
        return Step::Wait(Situation::without_data(
            "this node has no data, and a running cluster sends it messages. Name the nodes of that cluster in the configuration file"
                .to_owned(),
        ));
    }
    let is_unheard =
        |answer: &&Answer| answer.is_expected && answer.reply.is_err() && conf.address(answer.id).is_none();
    let unheard: Vec<NodeId> = facts.answers.iter().filter(is_unheard).map(|answer| answer.id).collect();
    if !unheard.is_empty() {
        return Step::Wait(Situation::without_data(format!(
            "this node has no data, and waits for the members in its file `peers`: {}. If they are lost for good, \
             {START_EMPTY}",
            silence(facts, &unheard)
        )));
    }
    let is_configured = |id, address| id != own.id && conf.address(id) == Some(address);
    let empty = facts
        .others()
        .filter(|(answer, node)| is_configured(node.id, &answer.address) && node.holds == Holds::Nothing);
    let listed = conf.founders();
    let is_founder = |id: &NodeId| listed.get(*id).is_some();
    let (empty, joiners): (Vec<_>, Vec<_>) =
        empty.map(|(_, node)| node).partition(|node| is_founder(&node.id));
    if let Some(other) =
        empty.iter().find(|node| !node.configured.is_empty() && node.configured != own.configured)
    {
        return Step::Wait(Situation::without_data(format!(
            "this node has no data. Its configuration file names the nodes {}, and that of node {} names {}. A new cluster begins when \
             all configuration files name the same nodes",
            numbers(own.configured.iter().copied()),
            other.id,
            numbers(other.configured.iter().copied())
        )));
    }
    let is_missing = |id: &NodeId| *id != own.id && !empty.iter().chain(&joiners).any(|node| node.id == *id);
    let (mut missing, later): (Vec<_>, Vec<_>) =
        conf.nodes.keys().copied().filter(is_missing).partition(is_founder);
    let has_majority = 2 * missing.len() < listed.members().len();
    // Nodes that are to join later may have joined already, and have half of the directories.
    if later.len() >= listed.members().len() {
        missing.extend(later);
    }
    let is_first = empty.iter().all(|node| node.id > own.id);
    // A restart of any other node changes the occasion, so it fits one node at most.
    let occasion = Occasion::Bootstrap(empty.iter().fold(0, |sum, node| sum ^ node.incarnation));
    let has_rival = empty.iter().any(|node| node.is_forced && (node.id < own.id || !own.is_forced));
    let may_force = conf.forces(occasion) && !has_rival && has_majority;
    let is_elsewhere =
        facts.others().any(|(_, node)| missing.contains(&node.id) && node.holds == Holds::Nothing);
    let advice = if is_elsewhere {
        " A node answers at another address than this node's configuration file gave it at the start. If the file was \
         wrong, restart all nodes with the same, corrected file."
    } else {
        ""
    };
    match missing.is_empty() {
        true if is_first && facts.uptime >= LISTENING => Step::Found(founders(facts, &empty)),
        true => Step::Wait(Situation::default()),
        false if may_force && facts.uptime >= PEER_TIMEOUT => Step::Found(founders(facts, &empty)),
        false => Step::Wait(Situation::without_data(format!(
            "this node has no data, and waits for {}.{advice} A new cluster begins when all its nodes can be reached. Only if none of \
             them has ever had data, and these are to join later: once a majority runs, restart this node with \
             {}={occasion}",
            silence(facts, &missing),
            conf.program.vote
        ))),
    }
}

/// The members of a new cluster, and its number. A founder that is missing gets the lowest version
/// of the others, so the cluster serves every command without it. It cannot join with an older one.
fn founders(facts: Facts<'_>, empty: &[&NodeInfo]) -> Membership {
    let all = || empty.iter().chain([&facts.own]);
    let lowest = all().fold(facts.own.application, |lowest, node| lowest.min(node.application));
    // The leader records a witness later if a founder is missing.
    let listed = facts.conf.founders();
    let marks_witnesses = all().filter(|node| !node.is_witness).count() >= facts.conf.program.min_data_voters
        && all().count() == listed.members().len();
    let founder = |member: &Member| {
        let mut member = member.clone();
        member.protocol = PROTOCOL;
        member.application = lowest;
        if let Some(node) = all().find(|node| node.id == member.id) {
            member.incarnation = node.incarnation;
            member.application = node.application;
            member.witness = node.is_witness && marks_witnesses;
        }
        member
    };
    let mut members = Membership::new(0, listed.members().iter().map(founder));
    members.set_cluster(FxBuildHasher.hash_one(members.encode()).max(1));
    members
}

/// The node is a member and has lost its directory.
fn rejoin(facts: Facts<'_>, peers: &[Peer<'_>], newest: &Data, cluster: u64) -> Step {
    let own = facts.own;
    if let Some(reason) = twin(facts, peers, newest) {
        return Step::Wait(reason.into());
    }
    let silent = silent_voters(facts, newest);
    if !silent.is_empty() && facts.uptime < PEER_TIMEOUT {
        return Step::Wait(format!(
            "this node has lost its data. Before it joins again it asks the others for their terms, and waits for {}",
            silence(facts, &silent)
        ).into());
    }
    let may_force =
        own.holds == Holds::Nothing && occasion(facts, peers, newest).is_some_and(|it| facts.conf.forces(it));
    let is_lossless = stand_in(facts, peers, newest, false).is_some();
    let stand_in = match is_majority(&newest.members, |id| holder(peers, newest, id).is_some()) {
        true => None,
        false if let Some(reason) = outdated(facts, |id| newest.members.get(id).is_some()) => {
            return Step::Wait(reason.into());
        }
        false => match stand_in(facts, peers, newest, may_force) {
            Some(stand_in) => Some(stand_in),
            None => {
                return Step::Wait(
                    lost_majority(facts, peers, newest).after("this node has lost its data, and "),
                );
            }
        },
    };
    let highest = peers.iter().map(|peer| peer.data.term).max().unwrap_or(0).max(1);
    let is_forced = stand_in.is_some() && !is_lossless;
    // The log records a forced election by its term.
    let gap = if is_forced { FORCED_TERM_GAP } else { UNKNOWN_TERMS };
    let term = match stand_in {
        // Lost directories may have gone on without the survivor. If one returns, no entry of it
        // must have the index and term of another.
        Some(_) => highest + gap + facts.random % UNKNOWN_TERMS,
        None if silent.is_empty() => highest,
        None => highest + UNKNOWN_TERMS,
    };
    let known = peers.iter().rfind(|peer| !peer.data.founders.is_empty());
    let founders = known.map_or_else(|| Membership::new(cluster, []), |peer| peer.data.founders.clone());
    Step::Join(Loss { term, founders, stand_in, is_forced })
}

/// The claim of a voter whose cluster has lost its majority, if it may make one.
fn stand_in(facts: Facts<'_>, peers: &[Peer<'_>], newest: &Data, is_forced: bool) -> Option<StandIn> {
    let own = facts.own;
    let members = &newest.members;
    let survivor = survivor(peers, newest)?;
    // The log of a leader still grows.
    if !members.quorum().contains(own.id) || peers.iter().any(|peer| peer.data.leader.is_some()) {
        return None;
    }
    // A learner may have become a voter without the survivor. Then it has the newest list.
    let is_known = |id: NodeId| id == own.id || holder(peers, newest, id).is_some();
    let is_one_of_two = !members.is_joint()
        && members.quorum().voters().count() == 2
        && ids(members).into_iter().all(is_known);
    // Founders that restart during the bootstrap come back with other directories than the listed.
    let is_unused =
        |node: &NodeInfo| node.holds == Holds::Nothing || node.data().is_some_and(|it| it.last.index == 0);
    let nodes = || facts.others().map(|(_, node)| node).chain([own]);
    let is_new = nodes().all(is_unused) && ids(members).iter().all(|id| nodes().any(|node| node.id == *id));
    let is_forced = is_forced && recency(survivor.data.last) >= recency(newest.last);
    (is_one_of_two || is_new || is_forced).then(|| StandIn {
        node: own.id,
        former: newest.voting_directory(own.id),
        incarnation: own.incarnation,
        survivor: survivor.node.id,
        last: survivor.data.last,
    })
}

/// The occasion on which this node could be forced to vote now.
fn occasion(facts: Facts<'_>, peers: &[Peer<'_>], newest: &Data) -> Option<Occasion> {
    stand_in(facts, peers, newest, true)
        .map(|claim| Occasion::Loss { cluster: newest.cluster, last: claim.last })
}

/// Says that too few voters have their data, and what to do.
fn lost_majority(facts: Facts<'_>, peers: &[Peer<'_>], newest: &Data) -> Situation {
    let own = facts.own;
    let is_holder = |id: NodeId| held(facts, peers, newest, id).is_some();
    let voters: Vec<NodeId> = newest.members.quorum().voters().collect();
    let missing: Vec<NodeId> = voters.iter().copied().filter(|id| *id != own.id && !is_holder(*id)).collect();
    let mut text = format!(
        "only {} of {} voting nodes have theirs",
        voters.iter().filter(|id| is_holder(**id)).count(),
        voters.len()
    );
    if !missing.is_empty() {
        text += &format!(". It waits for {}", silence(facts, &missing));
    }
    text += ". Start these nodes or fix the connection to them, and bring back missing directories. ";
    let mut situation = last_resort(facts, peers).after(&text);
    if let Some(occasion) = occasion(facts, peers, newest).filter(|_| own.holds == Holds::Nothing) {
        situation.text += &format!(", or start this node with {}={occasion}", facts.conf.program.vote);
    }
    situation
}

/// Says how to go on with the most recent log.
fn last_resort(facts: Facts<'_>, peers: &[Peer<'_>]) -> Situation {
    let own = facts.own;
    let logs =
        peers.iter().map(|peer| (peer.node.id, peer.data)).chain(own.data().map(|data| (own.id, data)));
    let logs = logs.filter(|(_, data)| !data.members.is_empty() || data.last != EntryId::default());
    let best = logs.max_by_key(|(id, data)| (recency(data.last), *id)).map_or(own.id, |(id, _)| id);
    let text = format!(
        "If they are lost for good, acknowledged writes may be lost: to go on with what is left, stop node {best} and run \
         {} there",
        facts.conf.program.recover
    );
    Situation { text, shortage: Shortage { has_no_data: false, survivor: Some(best.0) }, is_outside: false }
}

/// Damaged files may be the last copy, so they give way only to data of the others.
fn with_damage(facts: Facts<'_>) -> Step {
    let is_alone = facts.conf.nodes.len() == 1 && !facts.is_called && facts.peers().next().is_none();
    let reason = match without_data(facts) {
        Step::Found(_) if is_alone => return Step::Refuse { reason: String::new(), is_final: false },
        Step::Found(_) => "no other node has data".to_owned(),
        Step::Enter { .. } | Step::Refuse { .. } => "it is no member of the cluster any more".to_owned(),
        Step::Wait(situation) if situation.text.is_empty() => return Step::Wait(situation),
        Step::Wait(mut situation) => {
            situation.shortage.has_no_data = false;
            return Step::Wait(situation.after("the data of this node is damaged; "));
        }
        step => return step,
    };
    Step::Wait(format!("the data of this node is damaged, and {reason}. Restore the damaged file").into())
}

fn with_data(facts: Facts<'_>, data: &Data) -> Step {
    let own = facts.own;
    let peers = facts.peers_of(data.cluster);
    let newest = newest(peers.iter().map(|peer| peer.data).chain([data])).unwrap_or(data);
    let newest = &Round { own, data, peers: &peers }.without_void_claims(newest);
    let has_leader = data.leader.is_some() || peers.iter().any(|peer| peer.data.leader.is_some());
    // The data of a refused member is not lost, so no recovery is advised beside it.
    let refused = outdated(facts, |id| newest.members.get(id).is_some());
    let problem = (!has_leader && refused.is_none() && facts.waited >= PEER_TIMEOUT)
        .then(|| deadlock(facts, &peers, newest))
        .flatten();

    // A leader must transfer its leadership before its directory can be recorded. One of an
    // upgraded cluster may have been elected while any directory counted.
    if newest.members.get(own.id).is_some() && !newest.counts(own) && data.leader != Some(own.id) {
        if newest.members.get(own.id).is_some_and(|listed| listed.incarnation == own.incarnation) {
            let reason = format!(
                "another directory has voted in the place of this one since it ran last. To go on, {START_EMPTY}"
            );
            return Step::Refuse { reason, is_final: true };
        }
        let twin = twin(facts, &peers, newest);
        if let Some(claim) =
            stand_in(facts, &peers, newest, false).filter(|_| twin.is_none() && data.remembers)
        {
            return Step::StandIn(claim);
        }
        let situation = twin.map(Situation::from).unwrap_or_else(|| match problem {
            Some(problem) => problem.after("the members know this node with other data, and "),
            None => "its earlier data is lost; it gets it back from the others, and votes after that"
                .to_owned()
                .into(),
        });
        return Step::Replace(situation);
    }

    let claim = data.stand_ins.iter().rfind(|it| (it.node, it.incarnation) == (own.id, own.incarnation));
    let is_listed = data.members.get(own.id).is_some_and(|listed| listed.incarnation == own.incarnation);
    // The old log of a former directory lists it, too.
    let claim = claim.filter(|_| !(is_listed && data.remembers));
    let votes = match claim {
        // It has no log by which to judge a candidate, so it takes that of the best survivor.
        Some(claim) if !data.remembers => {
            match holder(&peers, newest, claim.survivor).and(survivor(&peers, newest)) {
                Some(best) => Votes::From(best.data.last),
                None => Votes::None,
            }
        }
        _ => Votes::From(EntryId::default()),
    };
    let is_there = |id: &NodeId| {
        *id == own.id || peers.iter().any(|peer| peer.node.id == *id && newest.counts(peer.node))
    };
    let absent: Vec<NodeId> = ids(&newest.members).into_iter().filter(|id| !is_there(id)).collect();
    // Members that have moved are not expected, so their word does not refuse the directory.
    let claimant = facts.peers().find(|peer| {
        !peer.data.is_of(data.cluster)
            && peer.data.leader.is_some()
            && peer.data.members.get(own.id).is_some()
    });
    let situation = match problem {
        _ if let Some(reason) = refused => reason.into(),
        _ if newest.members.is_empty() && !has_leader && facts.waited >= PEER_TIMEOUT => format!(
            "it has not received the members yet, and none of them answers. Start them. If all their directories are lost \
             for good, {START_EMPTY}"
        ).into(),
        Some(problem) if let Some(peer) = claimant => problem.after(&format!(
            "the cluster {:016x} of node {} at {} has this node as a member. If that is right, this directory is a foreign \
             one: start the node with an empty one. Otherwise no leader can be elected without more data: ",
            peer.data.cluster, peer.node.id, peer.answer.address
        )),
        Some(problem) => problem.after("no leader can be elected without more data: "),
        None if claim.is_some() && has_leader && !absent.is_empty() => format!(
            "it votes in the place of its lost directory, and waits for node {}. Start that node, or use {}",
            numbers(absent.iter().copied()),
            facts.conf.program.remove
        ).into(),
        None => facts.peers().find(|peer| is_rival(data, peer)).map(|rival| rivalry(facts, rival)).unwrap_or_default().into(),
    };
    let situation = Situation { is_outside: newest.members.get(own.id).is_none(), ..situation };
    let is_unrecorded = data.members.get(own.id).is_some_and(|listed| !is_recorded(listed, own.incarnation));
    let upkeep = match data.leader {
        Some(leader) if leader == own.id => upkeep(facts, data, &peers),
        Some(_) if is_unrecorded => Upkeep::Later,
        _ => Upkeep::Done,
    };
    let is_settled = data.leader.is_some()
        && situation.text.is_empty()
        && data.remembers
        && absent.is_empty()
        && claim.is_none()
        && upkeep == Upkeep::Done;
    Step::Serve(Service { votes, situation, upkeep, is_settled })
}

/// Says why the voters cannot elect a leader with the data that they have, if that is so.
pub(crate) fn deadlock(facts: Facts<'_>, peers: &[Peer<'_>], newest: &Data) -> Option<Situation> {
    let members = &newest.members;
    let held = |id| held(facts, peers, newest, id);
    if members.is_empty() {
        None
    } else if !is_majority(members, |id| held(id).is_some()) {
        Some(lost_majority(facts, peers, newest))
    } else if members.quorum().voters().filter_map(held).all(|data| data.members != *members) {
        Some(last_resort(facts, peers).after(
            "no voter that answers has the newest list of members, so some directories are older copies. Bring back the newest \
             ones. ",
        ))
    } else {
        None
    }
}

/// The node with the most recent log among those that know members. Of equal ones, one with a
/// leader, and then the last.
pub(crate) fn newest<'a>(nodes: impl Iterator<Item = &'a Data>) -> Option<&'a Data> {
    nodes
        .filter(|data| !data.members.is_empty())
        .max_by_key(|data| (recency(data.last), data.leader.is_some()))
}

/// Member `id`, if it answers with the directory that counts and has forgotten nothing.
fn holder<'a>(peers: &[Peer<'a>], newest: &Data, id: NodeId) -> Option<Peer<'a>> {
    peers.iter().copied().find(|peer| peer.node.id == id && peer.data.remembers && newest.counts(peer.node))
}

/// The data of member `id`, which may be this node, if it is a [`holder`].
fn held<'a>(facts: Facts<'a>, peers: &[Peer<'a>], newest: &Data, id: NodeId) -> Option<&'a Data> {
    match facts.own.data() {
        Some(data) if id == facts.own.id => (data.remembers && newest.counts(facts.own)).then_some(data),
        _ => holder(peers, newest, id).map(|peer| peer.data),
    }
}

/// The voter with the most recent log among the holders.
fn survivor<'a>(peers: &[Peer<'a>], newest: &Data) -> Option<Peer<'a>> {
    let holders = newest.members.quorum().voters().filter_map(|id| holder(peers, newest, id));
    holders.max_by_key(|peer| recency(peer.data.last))
}

/// Says so if another process runs as this node, with the directory that counts.
fn twin(facts: Facts<'_>, peers: &[Peer<'_>], newest: &Data) -> Option<String> {
    let twin = peers.iter().find(|peer| peer.node.id == facts.own.id && newest.counts(peer.node))?;
    Some(format!(
        "node {} of this cluster runs at {}. Stop one of the two, or give this one another id",
        twin.node.id, twin.answer.address
    ))
}

/// Says what to do if some of the nodes for which `matters` is true run a release that is too old.
fn outdated(facts: Facts<'_>, matters: impl Fn(NodeId) -> bool) -> Option<String> {
    let nodes: Vec<NodeId> = facts.outdated.iter().copied().filter(|id| matters(*id)).collect();
    (!nodes.is_empty()).then(|| (facts.conf.program.too_old)(&format!("node {}", numbers(nodes))))
}

/// The other voters that have not answered.
fn silent_voters(facts: Facts<'_>, newest: &Data) -> Vec<NodeId> {
    let is_silent = |id: &NodeId| *id != facts.own.id && !facts.others().any(|(_, node)| node.id == *id);
    newest.members.quorum().voters().filter(is_silent).collect()
}

fn clusters_of<'a>(peers: impl Iterator<Item = &'a Peer<'a>>) -> BTreeSet<u64> {
    peers.map(|peer| peer.data.cluster).filter(|cluster| *cluster != 0).collect()
}

/// Names nodes, each with the reason why it is of no help.
fn silence(facts: Facts<'_>, nodes: &[NodeId]) -> String {
    let describe = |id: &NodeId| {
        let answers = facts.answers.iter().filter(|answer| answer.id == *id);
        let reason = match answers
            .min_by_key(|answer| (answer.reply.is_err(), !answer.is_expected))
            .map(|answer| &answer.reply)
        {
            None => "its address is not known",
            Some(Err(no_answer)) => &no_answer.reason,
            Some(Ok(reply)) => match (reply.node.data(), facts.own.data()) {
                (Some(theirs), Some(own)) if !theirs.is_of(own.cluster) => "it has data of another cluster",
                (Some(_), _) => "it has another directory than the members know",
                (None, _) => "it has no data",
            },
        };
        format!("node {id} ({reason})")
    };
    nodes.iter().map(describe).collect::<Vec<_>>().join(", ")
}
