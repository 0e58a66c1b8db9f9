//! The questions of a leader whose state machine hangs, and followers of earlier releases.

use crate::harness::{Node, accepted, echo, id};
use raft_core::core::{Body, Event, Role};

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
