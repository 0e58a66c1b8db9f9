//! Leases (thesis §6.4.1): reads without a round of messages, and the promises that they depend on.

use std::time::Duration;

use crate::harness::{
    Node, accepted, append, ask_pre_vote, ask_vote, at, bodies, id, log, plain, stored, vote,
};
use raft_core::core::{Body, Event, Message, RequestVote, Restored, Role};

/// The election timeout of [`plain`] with ticks of 10 ms.
const TIMEOUT: Duration = ms(100);

const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// Node `n` of three with leases, started one second after its machine.
fn node(n: u64, restored: Restored) -> Node {
    let mut node = Node::new(plain(n, 3), restored);
    node.core.set_time(ms(1_000));
    node.core.use_leases(TIMEOUT, true);
    node
}

/// Node 2 with a log; without one it would give no promise.
fn follower() -> Node {
    let mut node = node(2, Restored::default());
    node.receive(1, 1, append(at(0, 0), log(&[1]), 0));
    node.persist();
    node
}

/// A leader whose first entry is committed and applied.
fn leader() -> Node {
    let mut node = node(1, Restored::default());
    node.lead_steadily();
    node
}

/// The heartbeat of the next tick to node 2.
fn heartbeat(leader: &mut Node) -> Message {
    leader.sent.clear();
    leader.tick(1);
    let mut sent = leader.take_sent().into_iter();
    let heartbeat = sent.find(|message| message.to == id(2) && matches!(message.body, Body::Heartbeat(_)));
    heartbeat.expect("each tick sends a heartbeat")
}

/// Returns the answer of `follower` to a message.
fn answer(follower: &mut Node, message: Message) -> Message {
    follower.sent.clear();
    follower.step(Event::Message(message));
    follower.persist();
    follower.take_sent().into_iter().next().expect("a heartbeat is answered")
}

#[test]
fn a_lease_begins_with_the_round_that_a_majority_has_answered() {
    let (mut leader, mut follower) = (leader(), follower());
    assert_eq!(leader.core.lease_until(), None);
    let first = heartbeat(&mut leader);
    leader.core.set_time(ms(1_030));
    let second = heartbeat(&mut leader);
    let answers = [answer(&mut follower, first), answer(&mut follower, second)];
    leader.core.set_time(ms(1_050));
    leader.step(Event::Message(answers[0].clone()));
    assert_eq!(leader.core.lease_until(), Some(ms(1_080)), "four fifths of the election timeout");
    leader.step(Event::Message(answers[1].clone()));
    assert_eq!(leader.core.lease_until(), Some(ms(1_110)));
    leader.core.set_time(ms(1_110));
    assert_eq!(leader.core.lease_until(), None);
}

#[test]
fn the_lease_of_a_slow_leader_ends_before_the_promise_of_a_fast_follower() {
    let (mut leader, mut follower) = (leader(), follower());
    let promise = answer(&mut follower, heartbeat(&mut leader));
    leader.step(Event::Message(promise));
    let lease = leader.core.lease_until().unwrap() - ms(1_000);
    // The clock of the leader is slewed by -10 %, that of the follower by +10 %.
    follower.core.set_time(ms(1_000) + lease * 11 / 9);
    assert_eq!(follower.answer(3, 2, ask_vote(at(9, 9))), []);
}

#[test]
fn a_follower_that_does_not_know_leases_gives_none() {
    let mut leader = leader();
    let question = heartbeat(&mut leader);
    for mut follower in [
        Node::new(plain(2, 3), Restored::default()),
        // A node that would forget the promise too early.
        {
            let mut node = Node::new(plain(2, 3), Restored::default());
            node.core.use_leases(TIMEOUT / 2, true);
            node
        },
    ] {
        let answer = answer(&mut follower, question.clone());
        leader.step(Event::Message(answer));
        assert_eq!(leader.core.lease_until(), None);
    }
    // Its log is empty, so it may forget the term.
    let answer_of_new_node = answer(&mut node(2, Restored::default()), question.clone());
    leader.step(Event::Message(answer_of_new_node));
    assert_eq!(leader.core.lease_until(), None);
    leader.step(Event::Read { tag: 1 });
    let question = leader.take_sent().into_iter().find(|message| message.to == id(2)).unwrap();
    let mut follower = Node::new(plain(2, 3), Restored::default());
    let answer = answer(&mut follower, question);
    leader.step(Event::Message(answer));
    assert_eq!(leader.ready, [(1, 1)], "its answers confirm reads all the same");
}

#[test]
fn a_promise_outlasts_newer_terms_and_a_restart() {
    let mut leader = leader();
    let question = heartbeat(&mut leader);
    let promised = || {
        let mut follower = follower();
        answer(&mut follower, question.clone());
        follower
    };
    let restarted = || node(2, stored(1, &[]));
    for mut follower in [promised(), restarted()] {
        follower.core.set_time(ms(1_099));
        assert_eq!(follower.answer(3, 2, ask_pre_vote(at(9, 9))), []);
        assert_eq!(follower.answer(3, 2, ask_vote(at(9, 9))), []);
        // A refusal from a node in a newer term moves the follower to that term, without a leader.
        follower.receive(3, 5, vote(false));
        assert_eq!(follower.core.term(), 5);
        assert_eq!(bodies(follower.answer(3, 5, ask_vote(at(9, 9)))), [vote(false)]);
        follower.tick(100);
        follower.step(Event::Campaign);
        assert_eq!((follower.core.role(), follower.core.term()), (Role::Follower, 5));
        follower.core.set_time(ms(1_100));
        follower.tick(1);
        assert_eq!(follower.core.role(), Role::Candidate, "the election was only postponed");
    }
}

#[test]
fn a_leader_that_hands_over_has_no_lease_in_that_term() {
    let (mut leader, mut follower) = (leader(), follower());
    let question = heartbeat(&mut leader);
    let promise = answer(&mut follower, question);
    leader.step(Event::Message(promise.clone()));
    assert!(leader.core.lease_until().is_some());
    leader.receive(3, 1, accepted(1));
    leader.core.step(Event::TransferLeadership { to: id(3) });
    assert_eq!(leader.core.lease_until(), None, "it ends before node 3 hears of it");
    leader.flush();
    leader.tick(20);
    let question = heartbeat(&mut leader);
    leader.step(Event::Message(answer(&mut follower, question)));
    assert_eq!((leader.core.role(), leader.core.lease_until()), (Role::Leader, None));
    // The follower votes although it has promised not to.
    let request = RequestVote { last: at(9, 9), pre_vote: false, leader_transfer: true };
    follower.receive(3, 2, Body::RequestVote(request));
    follower.persist();
    assert_eq!(bodies(follower.take_sent()).last(), Some(&vote(true)));
}
