//! `Receipts`: the replies to this node's forwarded writes, as its own log has them.
//!
//! The leader adds the reply to the entry of each forwarded write. If the leader dies before it has
//! answered, the node waits for an entry of a later term. A write has then either left its receipt
//! here, or will never be executed. Receipts are no part of the state.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use fiber_runtime::sync::Spin;
use foldhash::HashMap;

use crate::command::random;

#[derive(Debug)]
pub(crate) struct Receipts {
    /// Random, so that the tickets and the authors of all nodes and all their starts differ.
    base: u64,
    /// Relaxed: a ticket passes the network before its entry is applied.
    issued: AtomicU64,
    /// By ticket. `None` if a snapshot has replaced entries that may have had receipts.
    open: Spin<HashMap<u64, Option<Vec<Bytes>>>>,
}

/// Collects the receipts of one batch until it is dropped.
pub(crate) struct Ticket<'a> {
    receipts: &'a Receipts,
    pub(crate) number: u64,
}

impl Default for Receipts {
    fn default() -> Receipts {
        Receipts { base: (random::any() >> 2) + 1, issued: AtomicU64::new(0), open: Spin::default() }
    }
}

impl Receipts {
    pub(crate) fn ticket(&self) -> Ticket<'_> {
        let number = self.base + self.issued.fetch_add(1, Ordering::Relaxed);
        self.open.lock(|open| open.insert(number, Some(Vec::new())));
        Ticket { receipts: self, number }
    }

    pub(crate) fn note(&self, ticket: u64, answers: Bytes) {
        if ticket.wrapping_sub(self.base) < self.issued.load(Ordering::Relaxed) {
            self.open.lock(|open| open.get_mut(&ticket)?.as_mut().map(|all| all.push(answers)));
        }
    }

    pub(crate) fn note_gap(&self) {
        self.open.lock(|open| open.values_mut().for_each(|all| *all = None));
    }

    /// What the log calls a connection of this node.
    pub(crate) fn author(&self, connection: u64) -> u64 {
        self.base + connection
    }

    /// The reverse. The authors of other nodes give numbers that no connection has.
    pub(crate) fn connection(&self, author: u64) -> u64 {
        author.wrapping_sub(self.base)
    }
}

impl Ticket<'_> {
    /// The receipts so far, in order. `None` if some may be missing.
    pub(crate) fn receipts(&self) -> Option<Vec<Bytes>> {
        self.receipts.open.lock(|open| open[&self.number].clone())
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        drop(self.receipts.open.lock(|open| open.remove(&self.number)));
    }
}
