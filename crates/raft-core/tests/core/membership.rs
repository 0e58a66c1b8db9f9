//! Lists of members (paper §6, thesis §4): the allowed successors of a list, and its binary form.

use std::collections::BTreeSet;

use crate::harness::{id, voters};
use raft_core::core::{MAX_ZONE_BYTES, Member, Membership, MembershipError, NodeId, Standing};

/// Returns a membership of `voters` and `learners`.
pub(crate) fn members(voters: &[u64], learners: &[u64]) -> Membership {
    let voters = voters.iter().map(|n| Member::new(id(*n)).with(Standing::Voter));
    Membership::new(0, voters.chain(learners.iter().map(|n| Member::new(id(*n)))))
}

/// All subsets of `voters` that are a majority of it.
fn majorities(voters: &[NodeId]) -> Vec<BTreeSet<NodeId>> {
    (0_u32..1 << voters.len())
        .map(|mask| {
            let chosen = voters.iter().enumerate().filter(|(place, _)| mask & (1 << place) != 0);
            chosen.map(|(_, voter)| *voter).collect::<BTreeSet<_>>()
        })
        .filter(|chosen| chosen.len() > voters.len() / 2)
        .collect()
}

/// All smallest sets that decide for a membership.
fn quorums(membership: &Membership) -> Vec<BTreeSet<NodeId>> {
    let new = majorities(membership.quorum().incoming.voters());
    if !membership.is_joint() {
        return new;
    }
    let old = majorities(membership.quorum().outgoing.voters());
    new.iter().flat_map(|new| old.iter().map(move |old| new | old)).collect()
}

#[test]
fn every_step_between_any_two_sets_keeps_two_majorities_from_missing_each_other() {
    let sets: Vec<Vec<u64>> =
        (1_u64..32).map(|mask| (0..5).filter(|n| mask & (1 << n) != 0).collect()).collect();
    for from in &sets {
        for to in &sets {
            let (mut now, target) = (members(from, &[]), members(to, &[]));
            let mut steps = 0;
            while now != target {
                let next = if now.is_joint() { now.leave() } else { now.towards(&target) }.unwrap();
                for before in quorums(&now) {
                    let missed = quorums(&next).into_iter().find(|after| before.is_disjoint(after));
                    assert_eq!(missed, None, "{now} to {next}: {before:?} decides without it");
                }
                now = next;
                steps += 1;
                assert!(steps <= 2, "{from:?} to {to:?} ends");
            }
        }
    }
}

#[test]
fn memberships_are_decoded_from_their_bytes_and_from_no_others() {
    let mut second = Member::new(id(2)).with(Standing::Voter);
    (second.incarnation, second.priority, second.promote) = (u64::MAX, -7, true);
    (second.protocol, second.application) = (2, 9);
    second.addresses = vec!["db-2.example.com:21920".to_owned(), String::new()];
    second.zone = "eu-west".to_owned();
    let plain =
        Membership::new(77, [Member::new(id(1)).with(Standing::Voter), second.clone(), Member::new(id(9))]);
    let mut target = members(&[3, 9], &[]);
    target.set(second.with(Standing::Learner));
    let joint = plain.enter(&target, true).unwrap();
    for membership in [Membership::default(), plain, joint] {
        let bytes = membership.encode();
        assert_eq!(Membership::decode(&bytes).unwrap(), membership);
        for cut in 0..bytes.len() {
            assert!(Membership::decode(&bytes[..cut]).is_err(), "cut at {cut}");
        }
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            // The decoded list may differ, but decoding never panics, and the result can be encoded
            // again.
            if let Ok(other) = Membership::decode(&damaged) {
                assert_eq!(Membership::decode(&other.encode()).unwrap(), other);
            }
        }
    }
    assert_eq!(voters(3), Membership::of_voters(&voters(3)).conf_state().voters);
}

#[test]
fn fields_of_later_versions_are_passed_over_and_other_versions_refused() {
    let membership = members(&[1, 2], &[3]);
    let bytes = membership.encode().to_vec();
    let mut longer = bytes.clone();
    longer[2] += 3;
    longer.splice(14..14, [7, 7, 7]);
    // The first member is 24 bytes long.
    longer[17] += 2;
    longer.splice(17 + 26..17 + 26, [9, 9]);
    assert_eq!(Membership::decode(&longer).unwrap(), membership);
    let mut newer = bytes;
    newer[0] = 4;
    let error = Membership::decode(&newer).unwrap_err().to_string();
    assert!(error.contains("version 4"), "{error}");
}

#[test]
fn a_list_without_voters_follows_nothing() {
    let one = members(&[1], &[]);
    assert!(!members(&[], &[1]).may_follow(&one));
    assert!(!Membership::default().may_follow(&one));
    assert!(one.may_follow(&Membership::default()));
}

/// Voters in these zones, numbered from `first`.
fn zoned(first: u64, zones: &[&str]) -> Membership {
    let voter = |(zone, number): (&&str, u64)| {
        let mut member = Member::new(id(number)).with(Standing::Voter);
        member.zone = (*zone).to_owned();
        member
    };
    Membership::new(0, zones.iter().zip(first..).map(voter))
}

#[test]
fn a_zone_may_fail_if_the_others_have_a_majority() {
    let survived = |members: &Membership| ["a", "b", "c"].map(|zone| members.survives_loss_of(zone));
    let five = zoned(1, &["a", "a", "b", "b", "c"]);
    assert_eq!((survived(&five), five.tolerated_failures()), ([true; 3], 2));
    assert_eq!(five.zones(), ["a", "b", "c"]);
    let four = zoned(1, &["a", "a", "b", "c"]);
    assert_eq!((survived(&four), four.tolerated_failures()), ([false, true, true], 1));
    let joint = five.enter(&zoned(6, &["b", "b", "c"]), true).unwrap();
    assert_eq!((survived(&joint), joint.tolerated_failures()), ([true, false, true], 1));
    assert_eq!(survived(&Membership::default()), [false; 3]);
}

#[test]
fn only_a_list_with_zones_needs_a_newer_program() {
    let versions = |members: Membership| (members.encode()[0], members.needed_protocol());
    assert_eq!(versions(zoned(1, &["", ""])), (1, 1));
    assert_eq!(versions(zoned(1, &["", "a"])), (2, 2));
    let long = zoned(1, &[&"z".repeat(MAX_ZONE_BYTES + 1)]);
    assert_eq!(zoned(1, &[""]).towards(&long), Err(MembershipError::Zone(id(1))));
}
