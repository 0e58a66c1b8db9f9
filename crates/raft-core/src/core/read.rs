//! Linearizable reads without writing to the log: ReadIndex (thesis §6.4).
//!
//! A read is linearizable if the state it sees includes every write that was acknowledged before
//! the read began. The leader's commit index covers those writes, provided that
//!
//! 1. an entry of its own term is committed: before that it may not know the newest commit index
//!    (thesis §6.4, step 1). Reads that come earlier wait here;
//! 2. it was still the leader after the read began: it sends a heartbeat that carries a *token* and
//!    waits until a majority has echoed it.
//!
//! The leader makes the tokens: numbers, one per round of heartbeats. All reads that wait when a
//! round starts share its token. An echo confirms its own token and smaller ones only, so a late
//! answer to an older round never confirms a newer read. Implementations that identified rounds by
//! a value from the client served stale reads (etcd-io/raft pull request 397). Tokens of another
//! term never arrive here, because each message carries its term.
//!
//! On near links one round is in flight at a time, so reads are batched under load. On far links
//! several are, or a read would wait for the rest of a round before its own (`node/distance`).
//!
//! With leases no round is needed, where clocks are reliable: see `node/lease`.

use std::collections::VecDeque;

use super::message::ReadToken;
use super::types::{Index, Tag};

/// The waiting reads of one leader.
///
/// # Invariants
/// - `confirmed <= newest`.
/// - Tokens of `waiting` never decrease and are at most `newest + 1`; those with `newest + 1` wait
///   for a round.
#[derive(Debug, Default)]
pub(super) struct ReadQueue {
    /// Reads that arrived before the first commit of the term.
    early: Vec<Tag>,
    waiting: VecDeque<WaitingRead>,
    newest: ReadToken,
    confirmed: ReadToken,
}

#[derive(Debug)]
struct WaitingRead {
    tag: Tag,
    /// The commit index when the read began.
    index: Index,
    token: ReadToken,
}

impl ReadQueue {
    /// Number of waiting reads of all kinds.
    pub(super) fn len(&self) -> usize {
        self.early.len() + self.waiting.len()
    }

    /// The newest token that was sent.
    pub(super) fn newest(&self) -> ReadToken {
        self.newest
    }

    /// Adds a read that must wait until an entry of the term is committed.
    pub(super) fn push_early(&mut self, tag: Tag) {
        self.early.push(tag);
    }

    /// Adds a read. It will be ready at `commit`, once a round that starts from now on is
    /// confirmed.
    pub(super) fn push(&mut self, tag: Tag, commit: Index) {
        self.waiting.push_back(WaitingRead { tag, index: commit, token: self.newest + 1 });
    }

    /// Called when the first entry of the term is committed: early reads wait for a round now.
    pub(super) fn admit_early(&mut self, commit: Index) {
        for tag in std::mem::take(&mut self.early) {
            self.push(tag, commit);
        }
    }

    /// Whether reads wait for a round and fewer than `max_rounds` are in flight.
    pub(super) fn wants_round(&self, max_rounds: u64) -> bool {
        self.newest - self.confirmed < max_rounds && self.has_unsent()
    }

    /// Whether reads wait for a round.
    pub(super) fn has_unsent(&self) -> bool {
        self.waiting.back().is_some_and(|read| read.token > self.newest)
    }

    /// Starts a round for all reads that wait for one; its token is [`ReadQueue::newest`].
    pub(super) fn start_round(&mut self) {
        self.newest += 1;
    }

    /// Called when a majority has echoed `token`: passes each confirmed read to `ready`.
    pub(super) fn confirm(&mut self, token: ReadToken, mut ready: impl FnMut(Tag, Index)) {
        assert!(token <= self.newest, "token {token} is confirmed, but only {} was sent", self.newest);
        self.confirmed = self.confirmed.max(token);
        while let Some(read) = self.waiting.pop_front_if(|read| read.token <= token) {
            ready(read.tag, read.index);
        }
    }

    /// Empties the queue because the leadership has ended.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = Tag> + '_ {
        self.early.drain(..).chain(self.waiting.drain(..).map(|read| read.tag))
    }
}
