//! The rules that refuse a list of members: for its witnesses, zones and versions. Pure, as all
//! rules.
//!
//! A node runs as a witness if its own settings say so, and the leader records that in the list of
//! members. A witness that is not recorded yet is safe: to the others it is a node that loads. So
//! these rules only keep an operator from building a cluster that cannot serve.

use crate::core::{Member, Membership, NodeId};

use super::facts::Facts;
use super::program::Program;

/// Learners that are to vote count as they will.
fn will_vote(member: &Member) -> bool {
    member.votes() || member.promote
}

fn voters(members: &Membership) -> impl Iterator<Item = &Member> {
    members.members().iter().filter(|member| will_vote(member))
}

fn data_voters(members: &Membership) -> usize {
    voters(members).filter(|member| !member.witness).count()
}

pub(crate) fn lacks_data_voters(program: &Program, members: &Membership) -> bool {
    voters(members).any(|member| member.witness) && data_voters(members) < program.min_data_voters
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
pub(crate) fn objection_to_witness(facts: Facts<'_>, newest: Option<&Membership>) -> Option<String> {
    let id = facts.own.id;
    let listed = newest.and_then(|members| members.get(id));
    if !facts.own.is_witness || listed.is_some_and(|member| member.witness) {
        return None;
    }
    let next = with_witness(newest.filter(|_| listed.is_some_and(will_vote))?, id);
    let program = &facts.conf.program;
    lacks_data_voters(program, &next).then(|| {
        format!(
            "this node cannot be a witness, because only {} of the voters would have the data in memory, and at least \
             {} must. Add a data node first, or {}",
            data_voters(&next),
            program.min_data_voters,
            (program.end_witness)(id)
        )
    })
}

/// Says why an operator's change from `members` to `target` is refused.
pub(crate) fn objection_to_change(
    program: &Program,
    members: &Membership,
    target: &Membership,
    is_forced: bool,
) -> Option<String> {
    let is_too_old =
        |it: &&Member| members.get(it.id).is_none() && program.is_too_old(it.application, members);
    if let Some(member) = target.members().iter().find(is_too_old) {
        return Some(too_old(member.id));
    }
    let zone = || {
        Some(format!(
            "the cluster survives the loss of the zone {} now, and would not afterwards. Use {} if that is meant",
            endangered_zone(members, target).filter(|_| !is_forced)?,
            program.force
        ))
    };
    objection_to_data_voters(program, members, target, is_forced).or_else(zone)
}

pub(crate) fn too_old(id: NodeId) -> String {
    format!("node {id} runs an older release than the cluster. Start it with the release of the others")
}

/// A zone whose loss would stop the cluster after a change of its voters, but not before.
fn endangered_zone<'a>(members: &'a Membership, target: &Membership) -> Option<&'a str> {
    let survives = |members: &Membership, zone: &str| {
        let others = || voters(members).filter(|member| member.zone != zone);
        2 * others().count() > voters(members).count() && others().any(|member| !member.witness)
    };
    let has_other_voters = !voters(members).map(|it| it.id).eq(voters(target).map(|it| it.id));
    let mut zones = voters(members).map(|member| &*member.zone).filter(|zone| !zone.is_empty());
    zones.find(|zone| has_other_voters && survives(members, zone) && !survives(target, zone))
}

fn objection_to_data_voters(
    program: &Program,
    members: &Membership,
    target: &Membership,
    is_forced: bool,
) -> Option<String> {
    let left = data_voters(target);
    let is_worse = left < data_voters(members) || !lacks_data_voters(program, members);
    if !lacks_data_voters(program, target) || !is_worse {
        None
    } else if left == 0 {
        Some("only witnesses would vote, and no node could serve clients".to_owned())
    } else {
        let remedy =
            if left < data_voters(members) { format!(", or use {}", program.force) } else { String::new() };
        (!is_forced).then(|| {
            format!("a witness would have only one data voter beside it. Add a data node first{remedy}")
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::core::Standing;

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
        let program = Program { min_data_voters: 2, ..Program::default() };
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
            let allows = |is_forced| {
                objection_to_change(&program, &members(before), &members(after), is_forced).is_none()
            };
            assert_eq!(
                [allows(false), allows(true)],
                [is_allowed, is_allowed_by_force],
                "{before} to {after}"
            );
        }
    }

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
            endangered_zone(&before, &after).is_none()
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
}
