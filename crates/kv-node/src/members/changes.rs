//! The changes of the members that operators ask for, as the leader makes them. Each may be
//! repeated.
//!
//! The first added member makes the cluster record the addresses of all members, so that new ones
//! learn where the others are.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use fiber_runtime::time;
use kv_process::net::attempts::Attempts;
use kv_protocol::command::health::spare_voters;
use kv_protocol::command::since::lowest_version;
use raft_core::core::{ChangeRefused, Member, Membership, NodeId, Standing};
use raft_core::replica::{ChangeError, Replica, StateMachine};

use super::facts::{NodeInfo, is_majority, is_recorded, numbers, recorded_address};
use super::roster::Roster;
use super::witnesses;

/// Pause between two attempts to reach a node.
const PAUSE: Duration = Duration::from_millis(20);

/// How long a node that is to be added may take to answer. It may be about to start, or far away.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);

type Ask<'a> = dyn Fn(NodeId, &str, Instant) -> Result<NodeInfo, String> + 'a;

/// A change of one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Adds a node, or gives a member other addresses.
    Add {
        addresses: Vec<String>,
        votes: bool,
        is_witness: bool,
    },
    Remove,
    Promote,
    Demote,
    Prioritize(i8),
}

/// Why an attempt at a change has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChangeFailure {
    /// It may be made again.
    Again(String),
    Refused(String),
}

/// Changes member `id` at the leader. Unless `is_forced`, the voters that answer must be a majority
/// afterwards, and each zone that may fail still may. `ask` asks for a node at an address, until a
/// deadline. `admit` may refuse the new node that has answered at an address.
pub fn change<S: StateMachine>(
    roster: &Roster<S>,
    ask: &Ask<'_>,
    admit: &dyn Fn(&str) -> Result<(), String>,
    id: NodeId,
    change: Change,
    is_forced: bool,
    deadline: Instant,
) -> Result<(), ChangeFailure> {
    let replica =
        roster.replica.get().ok_or_else(|| ChangeFailure::Again("the node is starting".to_owned()))?;
    let members = replica.members();
    check_witness(&members, id, &change).map_err(ChangeFailure::Refused)?;
    let newcomer = match (&change, members.get(id)) {
        (Change::Add { addresses, .. }, Some(known))
            if recorded_address(known).or(roster.conf.address(id)) == addresses.first() =>
        {
            None
        }
        (Change::Add { addresses, is_witness, .. }, known) => {
            let node = meet(ask, &roster.conf.name, replica, id, &addresses[0], deadline)?;
            if known.is_none() && node.is_witness != *is_witness {
                return Err(ChangeFailure::Refused(match node.is_witness {
                    true => format!("node {id} runs as a witness. Add it with --witness"),
                    false => format!("node {id} runs as a data node. Start it with node{id}witness=on"),
                }));
            }
            // A witness never reads the archive.
            if known.is_none() && !is_witness {
                admit(&addresses[0]).map_err(ChangeFailure::Refused)?;
            }
            Some(node)
        }
        // Also what a repeated removal finds.
        (Change::Remove, None) => return Ok(()),
        (_, None) => return Err(ChangeFailure::Refused(format!("node {id} is no member of this cluster"))),
        (_, Some(_)) => None,
    };
    let addresses_of = |member: &Member| {
        let mut addresses = roster.conf.nodes.get(&member.id).cloned().unwrap_or_default();
        addresses.splice(..addresses.len().min(1), roster.address(member.id));
        (member.id, addresses)
    };
    let known: Vec<(NodeId, Vec<String>)> = members.members().iter().map(addresses_of).collect();
    let is_addition = matches!(change, Change::Add { .. });
    let edit = move |members: &mut Membership| edit(members, id, &change, newcomer.as_ref(), &known);
    if !members.is_joint() {
        let mut target = Membership::clone(&members);
        edit(&mut target);
        if let Some(reason) = witnesses::objection_to_change(&members, &target, is_forced) {
            return Err(ChangeFailure::Refused(reason));
        }
    }
    if !is_forced {
        check_zones(&members, &edit)?;
        check_majority(roster, replica, ask, &edit, deadline)?;
    }
    match replica.change_members(edit, deadline) {
        Ok(members) if is_addition && members.get(id).is_none() => {
            Err(ChangeFailure::Again("the members have changed meanwhile".to_owned()))
        }
        Ok(_) => Ok(()),
        Err(
            error @ (ChangeError::Busy
            | ChangeError::Stopped
            | ChangeError::OutcomeUnknown { .. }
            | ChangeError::Refused(ChangeRefused::NotLeader { .. })),
        ) => Err(ChangeFailure::Again(error.to_string())),
        Err(error) => Err(ChangeFailure::Refused(error.to_string())),
    }
}

/// Refuses what a witness cannot be given.
fn check_witness(members: &Membership, id: NodeId, change: &Change) -> Result<(), String> {
    match (change, members.get(id).map(|member| member.witness)) {
        (Change::Prioritize(priority), Some(true)) if *priority != 0 => {
            Err(format!("node {id} is a witness, and cannot serve as the leader"))
        }
        (Change::Add { is_witness: true, .. }, Some(false)) => {
            Err(format!("node {id} is a data node. To make it a witness, restart it with node{id}witness=on"))
        }
        _ => Ok(()),
    }
}

fn edit(
    members: &mut Membership,
    id: NodeId,
    change: &Change,
    newcomer: Option<&NodeInfo>,
    known: &[(NodeId, Vec<String>)],
) {
    let announced = newcomer.map_or(&[][..], |node| &node.addresses);
    // The others may have been upgraded since the new node was asked.
    let newcomer = newcomer.filter(|node| !is_too_old(node, members)).map(|node| {
        let mut member = Member::new(id);
        member.incarnation = node.incarnation;
        member.witness = node.is_witness;
        member.application = node.application;
        member.zone.clone_from(&node.zone.name);
        member
    });
    let Some(mut member) = members.get(id).cloned().or(newcomer) else { return };
    match change {
        Change::Remove => return members.remove(id),
        Change::Add { addresses, votes, .. } => {
            for (other, addresses) in known {
                if let Some(mut other) =
                    members.get(*other).filter(|other| other.addresses.is_empty()).cloned()
                {
                    other.addresses.clone_from(addresses);
                    members.set(other);
                }
            }
            // Of the ports that the request leaves out, a member gets those that it names itself.
            let before = members.get(id).map(|member| member.addresses.clone()).unwrap_or_default();
            let kept = |port: usize| before.get(port).map(|before| announced.get(port).unwrap_or(before));
            let address = |(port, given): (usize, &String)| {
                kept(port).filter(|_| given.is_empty()).unwrap_or(given).clone()
            };
            member.addresses = addresses.iter().enumerate().map(address).collect();
            member.promote |= *votes && !member.votes();
        }
        Change::Promote => member.promote = !member.votes(),
        Change::Demote => {
            member.standing = Standing::Learner;
            member.promote = false;
        }
        Change::Prioritize(priority) => member.priority = *priority,
    }
    members.set(member);
}

/// Asks the node whose address is to be recorded. A wrong address would cut it off.
fn meet<S: StateMachine>(
    ask: &Ask<'_>,
    name: &str,
    replica: &Replica<S>,
    id: NodeId,
    address: &str,
    deadline: Instant,
) -> Result<NodeInfo, ChangeFailure> {
    let end = deadline.min(time::now() + ASK_TIMEOUT);
    let members = replica.members();
    let mut attempts = Attempts::until(end, PAUSE);
    let node = loop {
        match ask(id, address, end) {
            Ok(node) => break node,
            Err(reason) => attempts.pause(reason).map_err(|reason| {
                let how = if members.get(id).is_some() { "there first" } else { "first, with --join" };
                ChangeFailure::Refused(format!(
                    "node {id} does not answer at {address} ({reason}). Start it {how}"
                ))
            })?,
        }
    };
    let stranger = if node.name != name {
        format!("a node of the cluster {:?}", node.name)
    } else if node.data().is_some_and(|data| !data.is_of(replica.cluster())) {
        "a node with data of another cluster".to_owned()
    } else if node.id != id {
        format!("node {}", node.id)
    } else if is_too_old(&node, &members) {
        let reason = format!(
            "node {id} runs an older release than the cluster. Start it with the release of the others"
        );
        return Err(ChangeFailure::Refused(reason));
    } else {
        return Ok(node);
    };
    Err(ChangeFailure::Refused(format!("{stranger} answers at {address}, not node {id}")))
}

fn is_too_old(node: &NodeInfo, members: &Membership) -> bool {
    node.application < lowest_version(members)
}

/// Refuses a change after which the loss of a zone would stop the cluster, if it does not now.
fn check_zones(members: &Membership, edit: &dyn Fn(&mut Membership)) -> Result<(), ChangeFailure> {
    // Learners that are to vote count as they will.
    let survives = |members: &Membership, zone: &str| {
        let voters = members.members().iter().filter(|member| member.votes() || member.promote);
        spare_voters(voters.map(|member| (member.zone != zone, member.witness))).is_some()
    };
    let mut target = members.clone();
    edit(&mut target);
    let mut zones = members
        .members()
        .iter()
        .filter(|member| member.votes() || member.promote)
        .map(|member| &member.zone)
        .filter(|zone| !zone.is_empty());
    match zones.find(|zone| survives(members, zone) && !survives(&target, zone)) {
        None => Ok(()),
        Some(zone) => Err(ChangeFailure::Refused(format!(
            "the cluster survives the loss of the zone {zone} now, and would not afterwards. Use --force if that is meant"
        ))),
    }
}

/// Refuses a change after which nothing could be written.
fn check_majority<S: StateMachine>(
    roster: &Roster<S>,
    replica: &Replica<S>,
    ask: &Ask<'_>,
    edit: &dyn Fn(&mut Membership),
    deadline: Instant,
) -> Result<(), ChangeFailure> {
    let mut target = Membership::clone(&replica.members());
    if target.is_joint() {
        return Err(ChangeFailure::Again("an earlier member change is still in progress".to_owned()));
    }
    edit(&mut target);
    let voters = target.conf_state().voters;
    if voters.is_empty() {
        return Ok(());
    }
    let own = roster.node_info();
    let Some(data) = own.data() else { return Ok(()) };
    // A node that was heard a moment ago may have ended or lost its disk since.
    let directory = |id: NodeId| {
        let node = ask(id, &roster.address(id)?, deadline.min(time::now() + ASK_TIMEOUT)).ok()?;
        (node.id == id && node.data()?.is_of(data.cluster) && data.counts(&node)).then_some(node.incarnation)
    };
    // Each node counts as silent at the beginning of an election timeout, until it answers. Only
    // the pauses count: while this node does not run, it hears nobody.
    let mut left = replica.config().tick * replica.config().core.election_ticks;
    let mut answered = BTreeMap::from([(own.id, own.incarnation)]);
    loop {
        for peer in replica.status().peers.iter().filter(|peer| peer.recent_active) {
            if voters.contains(&peer.id) && !answered.contains_key(&peer.id) {
                answered.extend(directory(peer.id).map(|directory| (peer.id, directory)));
            }
        }
        // A leader cannot record its own directory, so a sole voter must have the listed one.
        let is_listed = |member: &Member| {
            member.votes()
                && answered.get(&member.id).is_some_and(|directory| is_recorded(member, *directory))
        };
        let has_majority = is_majority(&target, |id| answered.contains_key(&id));
        if has_majority && (voters.len() > 1 || target.members().iter().any(is_listed)) {
            return Ok(());
        }
        // Only a leader hears the other voters.
        let (_, _, leader) = replica.standing();
        if leader != Some(own.id) {
            return Err(ChangeFailure::Again("the leader has changed".to_owned()));
        }
        if left.is_zero() || time::now() >= deadline {
            let silent: Vec<NodeId> =
                voters.iter().copied().filter(|id| !answered.contains_key(id)).collect();
            return Err(match has_majority {
                true => ChangeFailure::Again(format!(
                    "the new directory of node {} is not recorded yet",
                    voters[0]
                )),
                false => ChangeFailure::Refused(format!(
                    "{} of {} voters would be left without an answer (node {}), and nothing could be written",
                    silent.len(),
                    voters.len(),
                    numbers(silent)
                )),
            });
        }
        time::sleep(PAUSE);
        left = left.saturating_sub(PAUSE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_that_ends_the_tolerance_of_a_zone_is_refused() {
        let member = |(id, zone): (u64, char)| {
            let mut member = Member::new(NodeId(id)).with(Standing::Voter);
            member.zone = zone.into();
            member
        };
        let allows = |before: &str, after: &str| {
            let [before, after] =
                [before, after].map(|zones| Membership::new(1, (0..).zip(zones.chars()).map(member)));
            check_zones(&before, &|members| members.clone_from(&after)).is_ok()
        };
        assert!(
            !allows("abc", "ab")
                && !allows("abc", "abca")
                && !allows("aabbc", "aabb")
                && !allows("aabbc", "aabbca")
        );
        assert!(
            allows("a", "ab")
                && allows("abc", "abcd")
                && allows("ab", "abc")
                && allows("aaa", "aa")
                && allows("aabbc", "aabbcc")
        );
    }

    #[test]
    fn a_member_that_is_added_again_keeps_the_ports_that_the_request_leaves_out() {
        let id = NodeId(0);
        let list = |addresses: [&str; 3]| addresses.map(str::to_owned).to_vec();
        let mut members = Membership::of_voters(&[id]);
        let mut add = |given, node: Option<&NodeInfo>| {
            let known = [(id, list(["a:1", "a:2", "a:3"]))];
            edit(
                &mut members,
                id,
                &Change::Add { addresses: list(given), votes: true, is_witness: false },
                node,
                &known,
            );
            members.get(id).unwrap().addresses.clone()
        };
        assert_eq!(add(["a:1", "", ""], None), ["a:1", "a:2", "a:3"]);
        let moved = NodeInfo { addresses: list(["b:1", "b:2", "b:3"]), ..NodeInfo::default() };
        assert_eq!(add(["b:1", "", "c:3"], Some(&moved)), ["b:1", "b:2", "c:3"]);
    }
}
