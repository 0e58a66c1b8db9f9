//! Nodes whose state machine hangs or loads, and followers of earlier releases.

use std::time::Duration;

use crate::harness::{Node, accepted, append, at, bodies, echo, entry, id, snapshot};
use raft_core::core::{Body, Event, Heartbeat, Role, TransferRefused};

#[test]
fn an_echoed_question_moves_no_leadership_and_confirms_no_read() {
    let mut node = Node::fresh(3);
    node.core.watch_apply(50);
    node.lead_steadily();
    let term = node.core.term();
    node.propose(1, "hangs");
    node.persist();
    node.receive(2, term, accepted(node.core.last().index));
    node.step(Event::Read { tag: 2 });
    let mut questions = 0;
    for _ in 0..500 {
        node.tick(1);
        for message in node.take_sent() {
            assert_ne!(message.body, Body::TimeoutNow);
            if let Body::Heartbeat(heartbeat) = message.body
                && heartbeat.read_token >> 44 == 1
            {
                // An earlier release commits the entry in question, so the peer must have it.
                assert_eq!(message.to, id(2));
                questions += 1;
                node.receive(2, term, echo(heartbeat.read_token));
            }
        }
    }
    assert!(questions > 0);
    assert_eq!(node.core.role(), Role::Leader);
    assert_eq!(node.ready, []);
}

const APPLIED: u64 = 0b101 << 42;
const STALLED: u64 = 0b110 << 42;

#[test]
fn a_leader_asks_stalled_peers_to_take_over_only_if_it_hangs_for_long_and_hears_no_other() {
    for (report_of_3, ticks, expected) in [(STALLED, 100, true), (STALLED, 50, false), (APPLIED, 100, false)]
    {
        let mut node = Node::fresh(3);
        node.core.watch_apply(50);
        node.core.watch_links_and_disk(Duration::from_millis(10));
        node.lead_steadily();
        let term = node.core.term();
        node.propose(1, "hangs");
        node.persist();
        node.receive(2, term, accepted(node.core.last().index));
        for _ in 0..ticks {
            node.receive(2, term, echo(STALLED));
            node.receive(3, term, echo(report_of_3));
            [2, 3].into_iter().for_each(|peer| node.receive(peer, term, echo(0)));
            node.tick(1);
        }
        let question = Body::Heartbeat(Heartbeat { commit_index: 0, read_token: 0b100 << 42 });
        assert_eq!(bodies(node.take_sent()).contains(&question), expected);
    }
}

/// A follower of node 2 in term 1 that has applied entry 1.
fn follower() -> Node {
    let mut node = Node::fresh(3);
    node.core.watch_apply(5000);
    store(&mut node, 1);
    node.apply();
    node.take_sent();
    node
}

/// The follower stores entry `index`, which is committed.
fn store(node: &mut Node, index: u64) {
    node.receive(2, 1, append(at(u64::from(index > 1), index - 1), vec![entry(1, index)], index));
    node.persist();
}

#[test]
fn a_node_takes_over_only_when_it_has_applied_what_is_committed() {
    let mut node = follower();
    store(&mut node, 2);
    node.receive(2, 1, Body::TimeoutNow);
    assert_eq!(node.core.role(), Role::Follower);
    node.apply();
    assert_eq!(node.core.role(), Role::Candidate);
}

#[test]
fn a_request_to_take_over_expires_unless_the_leader_repeats_it() {
    let mut node = follower();
    store(&mut node, 2);
    node.receive(2, 1, Body::TimeoutNow);
    node.tick(5);
    node.apply();
    assert_eq!(node.core.role(), Role::Follower);
}

#[test]
fn a_node_reports_its_load_before_it_acknowledges_the_snapshot_and_then_the_end() {
    let mut node = follower();
    node.step(Event::SnapshotReceived { from: id(2), term: 1, meta: snapshot(1, 9, 3) });
    node.persist();
    let sent = bodies(node.take_sent());
    assert_eq!((sent.first(), sent.last()), (Some(&echo(STALLED)), Some(&accepted(9))));
    node.receive(2, 1, Body::TimeoutNow);
    node.step(Event::Applied { index: 9 });
    assert_eq!((node.core.role(), bodies(node.take_sent())), (Role::Follower, vec![echo(APPLIED)]));
}

#[test]
fn a_node_that_makes_progress_far_behind_its_log_reports_that() {
    let mut node = follower();
    (2..=100).for_each(|index| store(&mut node, index));
    for index in 2..100 {
        node.receive(2, 1, append(at(1, 100), Vec::new(), 100));
        node.step(Event::Applied { index });
        node.tick(1);
    }
    assert!(bodies(node.take_sent()).contains(&echo(STALLED)));
    node.apply();
    assert_eq!(bodies(node.take_sent()), [echo(APPLIED)]);
}

#[test]
fn a_transfer_is_refused_only_after_a_load_has_lasted() {
    for (ticks, expected) in [(1, Ok(())), (50, Err(TransferRefused::Stalled { to: id(2) }))] {
        let mut node = Node::fresh(3);
        node.lead_steadily();
        let term = node.core.term();
        for _ in 0..ticks {
            node.receive(2, term, echo(STALLED));
            node.tick(1);
        }
        assert_eq!(node.core.transfer(id(2)), expected);
    }
}
