//! A node that has lost its data directory and returns with an empty one.

use raft_core::core::{HardState, Restored, Role};

use crate::harness::{
    Cluster, Node, append, ask_pre_vote, ask_vote, at, bodies, entry, plain, pre_vote, snapshot, vote,
};

/// Node `n` of three with an empty directory. Its earlier one may have voted in terms up to `term`.
fn emptied(n: u64, term: u64) -> Node {
    let hard_state = HardState { term: term + 1, ..HardState::default() };
    let mut node = Node::new(plain(n, 3), Restored { hard_state, ..Restored::default() });
    node.core.withhold_votes(term);
    node
}

/// Nodes 1 and 2 have committed an entry that node 3 lacks. Node 2 loses its disk, and node 1 is
/// unreachable.
fn lost_majority() -> Cluster {
    let mut cluster = Cluster::new(3);
    assert!(cluster.campaign(1));
    cluster.tick(1);
    cluster.isolate(3);
    cluster.propose(1, "acknowledged");
    assert_eq!(cluster.commits()[0], 2);
    cluster.heal();
    cluster.isolate(1);
    let term = cluster.node(1).core.term();
    cluster.nodes.insert(2, emptied(2, term));
    cluster
}

#[test]
fn an_emptied_node_elects_no_leader_without_the_entries_that_it_acknowledged() {
    let mut cluster = lost_majority();
    assert!(!cluster.campaign(3), "the vote of node 2 would lose an acknowledged entry");
    assert!(!cluster.campaign(2));
    cluster.tick(100);
    assert_eq!(cluster.leader().map(|leader| leader.0), Some(1), "which is cut off, and the only one");
    cluster.heal();
    cluster.tick(100);
    let applied = cluster.applied();
    assert!(applied.iter().all(|log| log.iter().any(|entry| entry.data == "acknowledged")), "{applied:?}");
}

#[test]
fn an_emptied_node_votes_again_once_it_has_an_entry_of_a_later_term() {
    let mut cluster = lost_majority();
    cluster.heal();
    cluster.tick(100);
    let terms = cluster.node(2).terms();
    assert!(cluster.node(2).core.remembers(), "{terms:?}");
    cluster.isolate(1);
    cluster.tick(100);
    assert!(cluster.campaign(3) || cluster.campaign(2), "the other two are a majority");
}

#[test]
fn an_emptied_node_acknowledges_nothing_to_a_leader_that_it_may_have_voted_out() {
    let mut node = emptied(2, 7);
    let heartbeat = crate::harness::heartbeat(0, 0);
    let answers = node.answer(1, 7, heartbeat);
    assert!(answers.iter().all(|answer| answer.term == 8), "{answers:?}");
    assert_eq!(node.core.leader(), None);
}

#[test]
fn an_emptied_node_refuses_votes_and_questions_and_does_not_campaign() {
    let mut node = emptied(2, 7);
    assert_eq!(bodies(node.answer(3, 9, ask_pre_vote(at(7, 100)))), [pre_vote(false)]);
    assert_eq!(bodies(node.answer(3, 9, ask_vote(at(7, 100)))), [vote(false)]);
    node.tick(100);
    assert_eq!((node.core.role(), node.core.term()), (Role::Follower, 9));
}

#[test]
fn a_node_that_votes_without_its_data_does_not_campaign() {
    let mut node = emptied(2, 7);
    node.core.note_loss(7);
    node.tick(100);
    assert_eq!((node.core.role(), node.core.term()), (Role::Follower, 8));
    node.receive(3, 9, ask_vote(at(7, 100)));
    node.persist();
    assert_eq!(bodies(node.take_sent()), [vote(true)]);
}

#[test]
fn a_leader_that_contradicts_the_snapshot_is_fatal() {
    let hard_state = HardState { term: 2, ..HardState::default() };
    let restored = Restored { hard_state, snapshot: Some(snapshot(2, 30, 3)), ..Restored::default() };
    let mut node = Node::new(plain(1, 3), restored);
    node.receive(2, 3, append(at(0, 0), vec![entry(3, 1)], 0));
    assert!(node.fatal.is_some_and(|message| message.contains("replaces a committed one")));
}
