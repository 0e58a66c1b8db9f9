//! Changing the members (paper §6, thesis §4), with the cases that other implementations got wrong.

use crate::harness::{self, Cluster, Node, at, id, plain, stored, vote};
use crate::membership::members;
use raft_core::core::{
    Body, ChangeRefused, Core, EntryKind, Event, Member, Membership, MembershipError, PROTOCOL, Restored,
    Role, Standing, TransferRefused,
};

/// Nodes 1 to `count` with a leader at node 1, and empty nodes up to `all` that are not members.
fn cluster(count: u64, all: u64) -> Cluster {
    let mut cluster = Cluster::new(count);
    for n in count + 1..=all {
        cluster.nodes.insert(n, joining(n));
    }
    assert!(cluster.campaign(1));
    cluster.tick(1);
    cluster
}

/// An empty node that waits to become a member.
fn joining(n: u64) -> Node {
    let core = Core::with_members(plain(n, n), Restored::default(), Membership::default());
    Node::of(core.expect("an empty node can start"))
}

/// Asks node `n` for the next step towards `target`.
fn change(cluster: &mut Cluster, n: u64, target: &Membership) -> Result<(), ChangeRefused> {
    let core = &mut cluster.node(n).core;
    let next = core.membership().towards(target).expect("there is a way");
    core.change_members(&next)?;
    cluster.node(n).flush();
    cluster.settle();
    Ok(())
}

fn shown(cluster: &mut Cluster, n: u64) -> String {
    cluster.node(n).core.membership().to_string()
}

#[test]
fn a_cluster_moves_to_entirely_other_nodes_and_keeps_its_log() {
    let mut cluster = cluster(3, 6);
    cluster.propose(1, "before");
    change(&mut cluster, 1, &members(&[4, 5, 6], &[])).unwrap();
    cluster.tick(2);
    // The old leader was removed from the list, so it has transferred the leadership.
    let leader = cluster.leader().unwrap().0;
    assert!((4..=6).contains(&leader), "node {leader} leads");
    cluster.propose(leader, "after");
    cluster.tick(2);
    for n in 4..=6 {
        assert_eq!(shown(&mut cluster, n), "voters=(4 5 6)");
        let commands: Vec<_> =
            cluster.node(n).applied.iter().filter(|it| it.kind == EntryKind::Command).collect();
        assert_eq!(commands.iter().map(|it| &it.data[..]).collect::<Vec<_>>(), [&b"before"[..], b"after"]);
    }
}

#[test]
fn a_joint_membership_commits_with_both_majorities_only() {
    let mut cluster = cluster(3, 5);
    let commit = cluster.node(1).core.commit_index();
    // Without nodes 4 and 5 the new half {1 4 5} has no majority.
    cluster.isolate(4);
    cluster.isolate(5);
    let joint = cluster.node(1).core.membership().enter(&members(&[1, 4, 5], &[]), false).unwrap();
    cluster.node(1).core.change_members(&joint).unwrap();
    cluster.node(1).flush();
    cluster.tick(3);
    assert_eq!(shown(&mut cluster, 2), "voters=(1 4 5)&&(1 2 3)");
    assert_eq!(cluster.node(1).core.commit_index(), commit);
    cluster.heal();
    cluster.tick(3);
    assert_eq!(cluster.node(1).core.commit_index(), commit + 1);
    // Now the old half has none.
    cluster.isolate(2);
    cluster.isolate(3);
    cluster.propose(1, "waits");
    assert_eq!(cluster.node(1).core.commit_index(), commit + 1);
    cluster.heal();
    cluster.tick(3);
    assert_eq!(cluster.node(1).core.commit_index(), commit + 2);
}

#[test]
fn a_learner_receives_everything_and_decides_nothing() {
    let mut cluster = cluster(1, 3);
    change(&mut cluster, 1, &members(&[1], &[2, 3])).unwrap();
    cluster.propose(1, "to learners");
    cluster.tick(1);
    assert_eq!(cluster.node(3).core.last(), cluster.node(1).core.last());
    cluster.isolate(2);
    cluster.isolate(3);
    let commit = cluster.node(1).core.commit_index();
    cluster.propose(1, "alone");
    assert_eq!(cluster.node(1).core.commit_index(), commit + 1);
    // A learner does not campaign, however long it hears from no leader.
    cluster.node(2).tick(100);
    assert_eq!((cluster.node(2).core.role(), cluster.node(2).core.term()), (Role::Follower, 1));
}

#[test]
fn a_learner_that_missed_its_promotion_votes_when_it_is_asked() {
    // etcd issue 10998: the leader has failed, node 3 is needed, and does not know that it is a
    // voter.
    let mut cluster = cluster(2, 3);
    change(&mut cluster, 1, &members(&[1, 2], &[3])).unwrap();
    cluster.tick(1);
    cluster.cut_link(1, 3);
    change(&mut cluster, 1, &members(&[1, 2, 3], &[])).unwrap();
    cluster.tick(1);
    assert_eq!(shown(&mut cluster, 2), "voters=(1 2 3)");
    assert_eq!(shown(&mut cluster, 3), "voters=(1 2) learners=(3)");
    cluster.isolate(1);
    assert!(cluster.campaign(2), "node 3 votes");
    cluster.tick(2);
    assert_eq!(shown(&mut cluster, 3), "voters=(1 2 3)");
}

#[test]
fn a_node_follows_a_leader_that_it_does_not_know_yet() {
    let mut cluster = cluster(3, 4);
    cluster.isolate(3);
    change(&mut cluster, 1, &members(&[1, 2, 3, 4], &[])).unwrap();
    cluster.tick(1);
    assert!(cluster.campaign(4));
    cluster.heal();
    cluster.tick(2);
    assert_eq!(cluster.node(3).core.leader(), Some(id(4)));
    assert_eq!(shown(&mut cluster, 3), "voters=(1 2 3 4)");
}

#[test]
fn a_removed_leader_leads_until_its_removal_is_committed_and_hands_over() {
    let mut cluster = cluster(3, 3);
    cluster.isolate(1);
    let next = members(&[2, 3], &[]);
    cluster.node(1).core.change_members(&next).unwrap();
    cluster.node(1).flush();
    cluster.settle();
    assert_eq!(cluster.node(1).core.role(), Role::Leader);
    cluster.heal();
    cluster.tick(2);
    assert_eq!(cluster.node(1).core.role(), Role::Follower);
    let leader = cluster.leader().expect("no node waits for an election timeout").0;
    assert!(leader > 1);
    assert_eq!(shown(&mut cluster, leader), "voters=(2 3)");
    // It does not return.
    cluster.node(1).tick(100);
    assert_eq!(cluster.node(1).core.role(), Role::Follower);
}

/// Returns a membership of `voters`, whose programs know changes of the members.
fn current_members(voters: &[u64]) -> Membership {
    let current = |n: &u64| {
        let mut member = Member::new(id(*n)).with(Standing::Voter);
        member.protocol = PROTOCOL;
        member
    };
    Membership::new(0, voters.iter().map(current))
}

#[test]
fn a_leader_hands_over_before_a_change_removes_it_and_learns_the_outcome_of_its_entries() {
    let mut cluster = cluster(3, 4);
    change(&mut cluster, 1, &current_members(&[1, 2, 3])).unwrap();
    cluster.tick(1);
    let target = current_members(&[2, 3, 4]);
    let joint = cluster.node(1).core.membership().towards(&target).unwrap();
    cluster.node(1).core.change_members(&joint).unwrap();
    cluster.node(1).flush();
    // The entry follows the change directly, while node 1 still leads.
    cluster.propose(1, "the last one");
    for _ in 0..4 {
        cluster.tick(1);
    }
    let leader = cluster.leader().expect("no node waits for an election timeout").0;
    assert!(leader > 1);
    assert_eq!(shown(&mut cluster, leader), "voters=(2 3 4)");
    assert_eq!(shown(&mut cluster, 1), "voters=(2 3 4)", "it is told that it was removed");
    let applied = &cluster.node(1).applied;
    assert!(applied.iter().any(|entry| &entry.data[..] == b"the last one"));
}

#[test]
fn a_removed_member_learns_of_its_removal_and_gets_no_more_messages() {
    let mut cluster = cluster(3, 3);
    change(&mut cluster, 1, &current_members(&[1, 2, 3])).unwrap();
    cluster.tick(1);
    change(&mut cluster, 1, &current_members(&[1, 2])).unwrap();
    cluster.tick(2);
    let removal = cluster.node(1).core.members_index();
    assert!(cluster.node(3).core.commit_index() >= removal);
    assert_eq!(shown(&mut cluster, 3), "voters=(1 2)");
    assert_eq!(cluster.node(1).core.status().peers.len(), 1);
    cluster.tick(100);
    let last = cluster.node(3).core.last();
    cluster.propose(1, "after the removal");
    cluster.tick(5);
    assert_eq!(cluster.node(3).core.last(), last);
    assert_eq!(cluster.leader(), Some(id(1)));
}

#[test]
fn a_lost_request_to_take_over_is_repeated() {
    let mut cluster = cluster(3, 3);
    cluster.cut_link(1, 2);
    cluster.node(1).core.transfer(id(2)).unwrap();
    assert_eq!(cluster.node(1).core.transferring(), Some(id(2)));
    cluster.node(1).flush();
    cluster.settle();
    assert_eq!(cluster.leader(), Some(id(1)));
    cluster.heal();
    cluster.tick(1);
    cluster.settle();
    assert_eq!(cluster.leader(), Some(id(2)));
}

#[test]
fn a_transfer_that_must_fail_is_not_begun() {
    let mut cluster = cluster(3, 4);
    change(&mut cluster, 1, &members(&[1, 2, 3], &[4])).unwrap();
    let core = &mut cluster.node(1).core;
    assert_eq!(core.transfer(id(4)), Err(TransferRefused::NoVoter { to: id(4) }));
    assert_eq!(core.transfer(id(9)), Err(TransferRefused::NoVoter { to: id(9) }));
    let refused = cluster.node(2).core.transfer(id(3));
    assert_eq!(refused, Err(TransferRefused::NotLeader { leader: Some(id(1)) }));
}

#[test]
fn a_removed_node_does_not_disturb_the_others() {
    let mut cluster = Cluster::with(3, |config| (config.pre_vote, config.check_quorum) = (true, true));
    assert!(cluster.campaign(1));
    cluster.isolate(3);
    change(&mut cluster, 1, &members(&[1, 2], &[])).unwrap();
    cluster.heal();
    let term = cluster.node(1).core.term();
    cluster.tick(100);
    assert_eq!(cluster.leader(), Some(id(1)));
    assert_eq!(cluster.node(1).core.term(), term, "node 3 still thinks that it votes, and asks in vain");
}

#[test]
fn the_members_change_one_step_at_a_time() {
    let mut cluster = cluster(3, 5);
    cluster.isolate(1);
    let core = &mut cluster.node(1).core;
    let first = core.change_members(&members(&[1, 2, 3, 4], &[])).unwrap();
    let again = core.change_members(&members(&[1, 2, 3, 5], &[]));
    assert_eq!(again, Err(ChangeRefused::Pending { index: first.index }));
    let refused = cluster.node(2).core.change_members(&members(&[1, 2], &[]));
    assert_eq!(refused, Err(ChangeRefused::NotLeader { leader: Some(id(1)) }));
    cluster.heal();
    cluster.tick(3);
    let skipped = cluster.node(1).core.change_members(&members(&[1, 2], &[]));
    assert!(matches!(skipped, Err(ChangeRefused::Unsafe { .. })), "{skipped:?}");
}

#[test]
fn a_new_leader_commits_an_entry_of_its_term_before_the_members_change() {
    // The fault of single-server changes (Ongaro, raft-dev, July 2015): two leaders change the
    // members in turn, each with a majority that has no node in common with the other's.
    let mut node = Node::fresh(4);
    node.lead();
    let removal = node.core.change_members(&members(&[1, 2, 3], &[]));
    assert_eq!(removal, Err(ChangeRefused::Pending { index: 1 }));
    for peer in 2..=3 {
        node.receive(peer, 1, harness::accepted(1));
    }
    assert!(node.core.change_members(&members(&[1, 2, 3], &[])).is_ok());
}

#[test]
fn a_new_leader_ends_the_joint_membership_of_an_earlier_one() {
    let mut cluster = cluster(3, 5);
    let target = members(&[1, 2, 3, 4, 5], &[]);
    let joint = cluster.node(1).core.membership().towards(&target).unwrap();
    assert!(joint.is_joint() && joint.leaves_by_itself());
    cluster.node(1).core.change_members(&joint).unwrap();
    cluster.node(1).flush();
    // The entry reaches the others, and the leader fails before it knows that the entry is
    // committed.
    cluster.collect();
    for _ in 0..cluster.network.len() {
        let message = cluster.network.pop_front().unwrap();
        cluster.node(message.to.0).step(Event::Message(message));
    }
    cluster.isolate(1);
    assert!(cluster.campaign(2));
    cluster.tick(3);
    assert_eq!(shown(&mut cluster, 2), "voters=(1 2 3 4 5)");
    assert_eq!(shown(&mut cluster, 5), "voters=(1 2 3 4 5)");
}

#[test]
fn a_restarted_node_uses_the_last_members_of_its_log_committed_or_not() {
    let lists = [members(&[1, 2, 3, 4], &[]), members(&[1, 2, 3, 4, 5], &[])];
    let mut restored = stored(1, &[1, 1, 1, 1]);
    for (place, list) in [1, 3].into_iter().zip(&lists) {
        restored.entries[place].kind = EntryKind::ConfChange;
        restored.entries[place].data = list.encode();
    }
    let mut node = Node::new(plain(1, 3), restored);
    assert_eq!(node.core.membership(), &lists[1]);
    // A leader of the next term does not have the second change: this node returns to the first.
    node.receive(2, 2, harness::append(at(1, 3), vec![harness::entry(2, 4)], 3));
    assert_eq!((node.core.membership(), node.core.members_index()), (&lists[0], 2));
}

#[test]
fn a_removed_leader_does_not_keep_the_others_from_electing_one() {
    // Found by the simulator (seed 4) when memberships took effect at their commit: node 3 did not
    // know that it was alone, asked node 1 for a vote, and node 1 had the longer log.
    let mut cluster = cluster(1, 3);
    change(&mut cluster, 1, &members(&[1], &[3])).unwrap();
    cluster.tick(1);
    change(&mut cluster, 1, &members(&[3], &[])).unwrap();
    for _ in 0..3 {
        cluster.tick(1);
    }
    assert_eq!(cluster.leader(), Some(id(3)));

    let mut cluster = self::cluster(1, 3);
    change(&mut cluster, 1, &members(&[1], &[3])).unwrap();
    cluster.tick(1);
    let joint = cluster.node(1).core.membership().enter(&members(&[3], &[]), false).unwrap();
    cluster.node(1).core.change_members(&joint).unwrap();
    cluster.node(1).flush();
    cluster.tick(1);
    // Node 3 has the end of the change, and never learns that it is committed.
    let alone = cluster.node(1).core.membership().leave().unwrap();
    cluster.node(1).core.change_members(&alone).unwrap();
    cluster.node(1).flush();
    cluster.collect();
    while let Some(message) = cluster.network.pop_front() {
        cluster.node(message.to.0).step(Event::Message(message));
    }
    cluster.isolate(1);
    for _ in 0..5 {
        cluster.node(1).propose(1, "never replicated");
    }
    assert!(cluster.campaign(3));
}

#[test]
fn a_member_with_a_new_data_directory_starts_from_nothing() {
    let with = |n: u64, incarnation: u64, standing| {
        let mut member = Member::new(id(n)).with(standing);
        member.incarnation = incarnation;
        member
    };
    let old = Membership::new(7, (1..=3).map(|n| with(n, n * 10, Standing::Voter)));
    let core = Core::with_members(plain(1, 3), Restored::default(), old.clone()).unwrap();
    let mut node = Node::of(core);
    node.lead_steadily();
    assert_eq!(node.core.status().peers[1].match_index, 1);

    let mut reborn = old.clone();
    reborn.set(with(3, 31, Standing::Voter));
    assert_eq!(old.towards(&reborn), Err(MembershipError::Reincarnated(id(3))));
    reborn.set(with(3, 31, Standing::Learner));
    node.core.change_members(&old.towards(&reborn).unwrap()).unwrap();
    node.flush();
    node.persist();
    node.receive(2, 1, harness::accepted(2));
    let peers = node.core.status().peers;
    assert_eq!((peers[0].match_index, peers[1].match_index), (2, 0));
    assert_eq!(node.core.membership().to_string(), "voters=(1 2) learners=(3)");
}

#[test]
fn an_answer_of_a_node_that_is_no_member_counts_for_nothing() {
    let mut node = Node::fresh(3);
    node.step(Event::Campaign);
    node.persist();
    node.receive(9, 1, vote(true));
    node.receive(9, 5, vote(false));
    assert_eq!((node.core.role(), node.core.term()), (Role::Candidate, 1));
    node.receive(2, 1, vote(true));
    assert_eq!(node.core.role(), Role::Leader);
}

#[test]
fn an_empty_node_waits_and_votes_only_when_asked() {
    let mut node = joining(4);
    node.tick(1000);
    assert!(node.take_sent().is_empty());
    let answer = node.answer(1, 3, harness::ask_vote(at(2, 5)));
    node.persist();
    let bodies: Vec<Body> = harness::bodies(answer.into_iter().chain(node.take_sent()).collect());
    assert_eq!(bodies, [vote(true)]);
}

#[test]
fn votes_of_a_lost_election_do_not_count_after_the_members_have_changed() {
    let mut config = plain(1, 5);
    config.pre_vote = true;
    let mut node = Node::new(config, Restored::default());
    node.step(Event::Campaign);
    for peer in [2, 3] {
        node.receive(peer, 1, harness::pre_vote(true));
    }
    node.persist();
    node.receive(2, 1, vote(true));
    assert_eq!((node.core.role(), node.core.term()), (Role::Candidate, 1));
    // Node 3 wins with nodes 4 and 5, and removes these two. Nodes 1 and 2 are a majority of the
    // remaining three.
    let mut entries: Vec<_> = (1..=3).map(|index| harness::entry(1, index)).collect();
    for (place, list) in [(1, members(&[1, 2, 3, 4], &[])), (2, members(&[1, 2, 3], &[]))] {
        entries[place].kind = EntryKind::ConfChange;
        entries[place].data = list.encode();
    }
    node.receive(3, 1, harness::append(at(0, 0), entries, 0));
    node.persist();
    assert_eq!(node.core.membership().to_string(), "voters=(1 2 3)");
    node.tick(100);
    assert_eq!((node.core.role(), node.core.term()), (Role::PreCandidate, 1));
    node.receive(2, 1, vote(true));
    assert_eq!(node.core.role(), Role::PreCandidate, "node 3 has led term 1");
}
