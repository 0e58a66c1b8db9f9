//! What the store adds to the rules of `raft_core::members`: the names of its commands and flags,
//! and the Redis and HTTP ports in the list of members.
//!
//! The first added member makes the cluster record the addresses of all members, so that new ones
//! learn where the others are.

use std::time::Instant;

use kv_protocol::command::since::{OLDEST_VERSION, release_refusal};
use raft_core::core::{ChangeRefused, Member, Membership, NodeId, Standing};
use raft_core::members::{NodeInfo, Program};
use raft_core::replica::{ChangeError, Replica, StateMachine};
use serde::{Deserialize, Serialize};

/// The flag that lets a node without data vote at once.
pub const VOTE_FLAG: &str = "--vote-without-data";

/// The releases and the controls of `kvserver`.
pub const PROGRAM: Program = Program {
    oldest_version: OLDEST_VERSION,
    true_incarnations_since: 7,
    // With fewer, the loss of one machine would stop a cluster that has a witness.
    min_data_voters: 2,
    needs_join: true,
    too_old: release_refusal,
    end_witness: |id| format!("remove node{id}witness"),
    join: "--join",
    add: "`kvctl member add`",
    remove: "`kvctl member remove`",
    force: "--force",
    vote: VOTE_FLAG,
    recover: "`kvserver recover`",
    undo: "kvserver recover --undo",
    backup: "`kvserver backup`",
};

/// The data that a node waits for, as the Kubernetes operator reads it in `/status`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Shortage {
    pub has_no_data: bool,
    pub survivor: Option<u64>,
}

impl From<raft_core::members::Shortage> for Shortage {
    fn from(shortage: raft_core::members::Shortage) -> Shortage {
        Shortage { has_no_data: shortage.has_no_data, survivor: shortage.survivor }
    }
}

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

impl From<ChangeError> for ChangeFailure {
    fn from(error: ChangeError) -> ChangeFailure {
        match error {
            ChangeError::Refused(ChangeRefused::NotLeader { .. }) => {
                ChangeFailure::Again("the leader has changed".to_owned())
            }
            ChangeError::Busy | ChangeError::Stopped | ChangeError::OutcomeUnknown { .. } => {
                ChangeFailure::Again(error.to_string())
            }
            _ => ChangeFailure::Refused(error.to_string()),
        }
    }
}

/// Changes member `id` at the leader. It may be repeated. `admit` may refuse the new node that has
/// answered at an address.
pub fn change<S: StateMachine>(
    replica: &Replica<S>,
    admit: &dyn Fn(&str) -> Result<(), String>,
    id: NodeId,
    change: &Change,
    is_forced: bool,
    deadline: Instant,
) -> Result<(), ChangeFailure> {
    let roster = replica.roster().expect("the replica of a store has a roster");
    let conf = roster.conf();
    let members = replica.members();
    check_witness(&members, id, change).map_err(ChangeFailure::Refused)?;
    let newcomer = match (change, members.get(id)) {
        (Change::Add { addresses, .. }, Some(known))
            if known.addresses.first().or(conf.nodes.get(&id).and_then(|it| it.first()))
                == addresses.first() =>
        {
            None
        }
        (Change::Add { addresses, is_witness, .. }, known) => {
            let node = replica.meet(id, &addresses[0], deadline)?;
            if known.is_none() && node.as_ref().is_some_and(|node| node.is_witness != *is_witness) {
                return Err(ChangeFailure::Refused(match is_witness {
                    false => format!("node {id} runs as a witness. Add it with --witness"),
                    true => format!("node {id} runs as a data node. Start it with node{id}witness=on"),
                }));
            }
            // A witness never reads the archive.
            if known.is_none() && !is_witness {
                admit(&addresses[0]).map_err(ChangeFailure::Refused)?;
            }
            node
        }
        // Also what a repeated removal finds.
        (Change::Remove, None) => return Ok(()),
        (_, None) => return Err(ChangeFailure::Refused(format!("node {id} is no member of this cluster"))),
        (_, Some(_)) => None,
    };
    let addresses_of = |member: &Member| {
        let mut addresses = conf.nodes.get(&member.id).cloned().unwrap_or_default();
        addresses.splice(..addresses.len().min(1), roster.address(member.id));
        (member.id, addresses)
    };
    let known: Vec<(NodeId, Vec<String>)> = members.members().iter().map(addresses_of).collect();
    let edit = |members: &mut Membership| edit(members, id, change, newcomer.as_ref(), &known);
    let members = if is_forced {
        replica.force_members(edit, deadline)
    } else {
        replica.change_members(edit, deadline)
    }?;
    if matches!(change, Change::Add { .. }) && members.get(id).is_none() {
        return Err(ChangeFailure::Again("the members have changed meanwhile".to_owned()));
    }
    Ok(())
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
    let newcomer = newcomer.map(|node| {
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

#[cfg(test)]
mod tests {
    use super::*;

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
