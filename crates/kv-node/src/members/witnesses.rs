//! The rules for witnesses. Pure, as all rules.
//!
//! A node runs as a witness if its own configuration file says so, and the leader records that in
//! the list of members. A witness that is not recorded yet is safe: to the others it is a node that
//! loads. So these rules only keep an operator from building a cluster that cannot serve.

use raft_core::core::{Member, Membership, NodeId};

use super::facts::Facts;

/// With fewer data voters, the loss of one machine would stop a cluster that has a witness.
pub(super) const MIN_DATA_VOTERS: usize = 2;

/// Learners that are to vote count as they will.
fn will_vote(member: &Member) -> bool {
    member.votes() || member.promote
}

fn data_voters(members: &Membership) -> usize {
    members.members().iter().filter(|member| will_vote(member) && !member.witness).count()
}

pub(super) fn lacks_data_voters(members: &Membership) -> bool {
    members.members().iter().any(|member| will_vote(member) && member.witness)
        && data_voters(members) < MIN_DATA_VOTERS
}

fn with_witness(members: &Membership, id: NodeId) -> Membership {
    let mark = |member: &Member| {
        let mut member = member.clone();
        member.witness |= member.id == id;
        member
    };
    Membership::new(members.cluster(), members.members().iter().map(mark))
}

/// Says why this node must not run as a witness. `newest` is the newest list that it has heard of.
pub(super) fn objection(facts: Facts<'_>, newest: Option<&Membership>) -> Option<String> {
    let id = facts.own.id;
    let listed = newest.and_then(|members| members.get(id));
    if !facts.own.is_witness || listed.is_some_and(|member| member.witness) {
        return None;
    }
    let next = with_witness(newest.filter(|_| listed.is_some_and(will_vote))?, id);
    lacks_data_voters(&next).then(|| {
        format!(
            "this node cannot be a witness, because only {} of the voters would have the data in memory, and at least \
             {MIN_DATA_VOTERS} must. Add a data node first, or remove node{id}witness",
            data_voters(&next)
        )
    })
}

/// Says why an operator's change from `members` to `target` is refused.
pub(super) fn objection_to_change(
    members: &Membership,
    target: &Membership,
    is_forced: bool,
) -> Option<String> {
    let left = data_voters(target);
    let is_worse = left < data_voters(members) || !lacks_data_voters(members);
    if !lacks_data_voters(target) || !is_worse {
        None
    } else if left == 0 {
        Some("only witnesses would vote, and no node could serve clients".to_owned())
    } else {
        let remedy = if left < data_voters(members) { ", or use --force" } else { "" };
        (!is_forced).then(|| {
            format!("a witness would have only one data voter beside it. Add a data node first{remedy}")
        })
    }
}

#[cfg(test)]
mod tests {
    use raft_core::core::Standing;

    use super::*;

    /// Makes members of letters: `d` is a data voter, `w` a witness, and `l` a learner.
    fn members(kinds: &str) -> Membership {
        let member = |(id, kind)| {
            let mut member = Member::new(NodeId(id));
            member.standing = if kind == 'l' { Standing::Learner } else { Standing::Voter };
            member.witness = kind == 'w';
            member
        };
        Membership::new(1, (0..).zip(kinds.chars()).map(member))
    }

    #[test]
    fn a_change_keeps_two_data_voters_beside_a_witness_unless_it_is_forced() {
        for (before, after, is_allowed, is_allowed_by_force) in [
            ("dd", "ddw", true, true),
            ("ddw", "dd", true, true),
            ("dd", "d", true, true),
            ("dw", "dwl", true, true),
            ("wdd", "wd", false, true),
            ("wdd", "wdl", false, true),
            ("d", "dw", false, true),
            ("wd", "w", false, false),
        ] {
            let allows =
                |is_forced| objection_to_change(&members(before), &members(after), is_forced).is_none();
            assert_eq!(
                [allows(false), allows(true)],
                [is_allowed, is_allowed_by_force],
                "{before} to {after}"
            );
        }
    }
}
