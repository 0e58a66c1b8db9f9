//! `Receipts`: the replies to this node's forwarded writes, as its own log has them.
//!
//! The leader adds the reply to the entry of each forwarded write. If the leader does not answer,
//! the node takes the reply from here. After an entry of a later term, a write has either left its
//! receipt, or will never be executed. Receipts are no part of the state.
//!
//! A node of another shard does not have this log. So each node keeps the latest receipts of such
//! request IDs, and that node asks for them.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use bytes::Bytes;
use fiber_runtime::sync::Spin;
use kv_protocol::command::random;
use kv_values::clock::Clock;
use kv_values::tunable::Tunable;

use crate::hash::HashMap;

/// Marks the request ID of a node in another shard.
const REMOTE: u64 = 1 << 63;

/// Most bytes that the receipts of such request IDs take, and what each takes beside its answers.
const REMOTE_BYTES: Tunable = Tunable::new(8 << 20, &[8 << 20, 8 << 20, 1 << 10]);
const RECEIPT_BYTES: usize = 64;

#[derive(Debug)]
pub struct Receipts {
    /// Random, so that the request IDs and the authors of all nodes and all their starts differ.
    base: u64,
    /// Relaxed: a request ID passes the network before its entry is applied.
    issued: AtomicU64,
    /// The last entry with a receipt for one of them. Relaxed: it is read after `open`.
    last_index: AtomicU64,
    /// By request ID. `None` if a snapshot has replaced entries that may have had receipts.
    open: Spin<HashMap<u64, Option<Collected>>>,
    remote: Spin<Remote>,
    /// Without a clock, no receipts are kept for other shards.
    clock: Option<Clock>,
}

/// The receipts of one batch. Few are ever read, so they share a buffer.
#[derive(Clone, Debug, Default)]
struct Collected {
    bytes: Vec<u8>,
    lengths: Vec<usize>,
}

#[derive(Debug, Default)]
struct Remote {
    /// When each was applied, its request ID, and its answers.
    receipts: VecDeque<(Instant, u64, Bytes)>,
    bytes: usize,
    /// Receipts that were applied until then may be missing.
    lost: Option<Instant>,
}

/// Collects the receipts of one batch until it is dropped.
pub struct ReceiptCollector<'a> {
    receipts: &'a Receipts,
    pub number: u64,
}

impl Receipts {
    pub(super) fn new(clock: Option<Clock>) -> Receipts {
        Receipts {
            base: (random::any() >> 2) + 1,
            issued: AtomicU64::new(0),
            last_index: AtomicU64::new(0),
            open: Spin::default(),
            remote: Spin::default(),
            clock,
        }
    }

    /// The first request ID of this process.
    pub fn base(&self) -> u64 {
        self.base
    }

    /// Whether a request ID is of the process with that base.
    pub fn has_issued(base: u64, request_id: u64) -> bool {
        /// A process issues fewer request IDs, and the bases of two differ by far more.
        const REQUEST_IDS: u64 = 1 << 40;
        (request_id & !REMOTE).wrapping_sub(base) < REQUEST_IDS
    }

    pub fn collector(&self) -> ReceiptCollector<'_> {
        let number = self.base + self.issued.fetch_add(1, Ordering::Relaxed);
        self.open.lock(|open| open.insert(number, Some(Collected::default())));
        ReceiptCollector { receipts: self, number }
    }

    /// A request ID for a batch that another shard executes.
    pub fn remote_request_id(&self) -> u64 {
        REMOTE | (self.base + self.issued.fetch_add(1, Ordering::Relaxed))
    }

    /// The receipts of such a request ID of another node, whose batch was not sent before `since`.
    /// `None` if some may be missing.
    pub fn of_remote(&self, request_id: u64, since: Instant) -> Option<Vec<Bytes>> {
        self.remote.lock(|Remote { receipts, lost, .. }| {
            let own = receipts
                .iter()
                .filter(|(_, other, _)| *other == request_id)
                .map(|(.., answers)| answers.clone());
            let is_complete = self.clock.is_some() && lost.is_none_or(|lost| lost < since);
            is_complete.then(|| own.collect())
        })
    }

    pub(crate) fn note(&self, index: u64, request_id: u64, answers: &[u8]) {
        if request_id & REMOTE != 0 {
            let Some(clock) = self.clock else { return };
            let receipt = (clock.now(), request_id, Bytes::copy_from_slice(answers));
            self.remote.lock(|remote| {
                remote.bytes += answers.len() + RECEIPT_BYTES;
                remote.receipts.push_back(receipt);
                while remote.bytes > REMOTE_BYTES.get()
                    && let Some((applied, _, answers)) = remote.receipts.pop_front()
                {
                    remote.bytes -= answers.len() + RECEIPT_BYTES;
                    remote.lost = remote.lost.max(Some(applied));
                }
            });
        } else if request_id.wrapping_sub(self.base) < self.issued.load(Ordering::Relaxed) {
            self.last_index.store(index, Ordering::Relaxed);
            self.open.lock(|open| {
                if let Some(Some(Collected { bytes, lengths })) = open.get_mut(&request_id) {
                    bytes.extend_from_slice(answers);
                    lengths.push(answers.len());
                }
            });
        }
    }

    /// An index that no receipt of a [`ReceiptCollector`] has gone beyond.
    pub fn last_index(&self) -> u64 {
        self.last_index.load(Ordering::Relaxed)
    }

    pub(crate) fn note_gap(&self) {
        self.open.lock(|open| open.values_mut().for_each(|all| *all = None));
        self.remote.lock(|remote| remote.lost = self.clock.map(Clock::now));
    }

    /// What the log calls a connection of this node.
    pub fn author(&self, connection: u64) -> u64 {
        self.base.wrapping_add(connection)
    }

    /// Returns the connection for which the log has this [author](Receipts::author). The authors of
    /// other nodes give numbers that no connection has.
    pub fn connection(&self, author: u64) -> u64 {
        author.wrapping_sub(self.base)
    }
}

impl ReceiptCollector<'_> {
    /// The receipts so far, in order. `None` if some may be missing.
    pub fn receipts(&self) -> Option<Vec<Bytes>> {
        let Collected { bytes, lengths } = self.receipts.open.lock(|open| open[&self.number].clone())?;
        let mut rest = Bytes::from(bytes);
        Some(lengths.into_iter().map(|length| rest.split_to(length)).collect())
    }
}

impl Drop for ReceiptCollector<'_> {
    fn drop(&mut self) {
        drop(self.receipts.open.lock(|open| open.remove(&self.number)));
    }
}
