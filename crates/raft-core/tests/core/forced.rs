//! A node that returns after an operator has forced an election.

use raft_core::core::{EntryId, FORCED_TERM_GAP, Membership, Term};

use crate::harness::{Node, append, at, entry, id, plain, snapshot, stored, voters};

const FORCED: Term = 2 + FORCED_TERM_GAP;

/// It has four entries of term 2, and knows of no commit.
fn returned() -> Node {
    let mut node = Node::new(plain(1, 3), stored(2, &[2, 2, 2, 2]));
    node.core.guard_against_forced_leaders();
    node
}

#[test]
fn only_a_forced_leader_may_not_cut_entries_off() {
    let stops = |term, first: EntryId| {
        let mut node = returned();
        node.receive(2, term, append(at(2, first.index - 1), vec![entry(first.term, first.index)], 0));
        node.fatal.is_some()
    };
    assert!(stops(FORCED, at(FORCED, 3)));
    assert!(!stops(FORCED, at(FORCED, 5)), "nothing is cut off");
    assert!(!stops(3, at(3, 3)));
    assert!(!stops(FORCED, at(3, 3)), "a leader before the forced one has replaced them");
}

#[test]
fn a_snapshot_from_after_a_forced_election_replaces_only_a_log_that_its_leader_has() {
    let stops = |mut node: Node, term| {
        node.core.receive_snapshot(id(2), FORCED, snapshot(term, 9, 3), Membership::of_voters(&voters(3)));
        node.flush();
        node.fatal.is_some()
    };
    assert!(stops(returned(), FORCED));
    assert!(!stops(returned(), 2));
    let mut following = returned();
    following.receive(2, FORCED, append(at(2, 4), vec![entry(2, 5)], 0));
    assert!(!stops(following, FORCED));
}
