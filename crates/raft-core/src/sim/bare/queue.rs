//! The events of a run in the order of virtual time.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::core::{Index, Message, NodeId, SnapshotMeta, Term, Ticket};

/// An event of the run. The number after a node identifies its life: a crash makes the events of
/// that life void.
#[derive(Debug)]
pub(super) enum What {
    Tick(usize, u64),
    Flush(usize, u64),
    Deliver(Message),
    Synced(usize, u64, Ticket),
    Applied(usize, u64, Index),
    SnapshotSaved(usize, u64, SnapshotMeta),
    SnapshotArrives { from: NodeId, to: NodeId, term: Term, meta: SnapshotMeta },
    SnapshotSent(usize, u64, NodeId, Option<SnapshotMeta>),
    Unreachable(usize, u64, NodeId),
    Start(usize),
    Crash,
    CrashOne(usize, u64),
    Partition,
    Heal,
    Request,
    Transfer,
    ChangeMembers,
    ChangeOnce(usize, u64),
    ChaosEnds,
    CopyDisks,
    MessagesArrive,
}

impl What {
    /// Returns two numbers that distinguish events of the same time.
    fn fingerprint(&self) -> (u64, u64) {
        match self {
            What::Tick(node, life) => (1, (*node as u64) << 32 | life),
            What::Flush(node, life) => (2, (*node as u64) << 32 | life),
            What::Deliver(message) => (3, message.from.0 << 48 | message.to.0 << 32 | message.term),
            What::Synced(node, _, ticket) => (4, (*node as u64) << 32 | ticket),
            What::Applied(node, _, index) => (5, (*node as u64) << 32 | index),
            What::SnapshotSaved(node, _, meta) => (6, (*node as u64) << 32 | meta.last.index),
            What::SnapshotArrives { to, meta, .. } => (7, to.0 << 32 | meta.last.index),
            What::SnapshotSent(node, ..) => (8, *node as u64),
            What::Start(node) | What::CrashOne(node, _) => (9, *node as u64),
            What::Crash | What::Partition | What::Heal | What::Request | What::Transfer | What::ChaosEnds => {
                (10, 0)
            }
            What::CopyDisks | What::MessagesArrive => (12, 0),
            What::ChangeMembers => (13, 0),
            What::ChangeOnce(node, _) => (14, *node as u64),
            What::Unreachable(node, _, peer) => (11, (*node as u64) << 32 | peer.0),
        }
    }
}

/// Waiting events, and the time of the last one that was taken out.
#[derive(Default)]
pub(super) struct Queue {
    now: Duration,
    /// Events of the same time happen in the order in which they were added.
    waiting: BTreeMap<(Duration, u64), What>,
    count: u64,
    trace_hash: u64,
}

impl Queue {
    pub(super) fn now(&self) -> Duration {
        self.now
    }

    /// Returns a fingerprint of all events that were taken out.
    pub(super) fn trace_hash(&self) -> u64 {
        self.trace_hash
    }

    /// Schedules `what` for the time `at`.
    pub(super) fn push(&mut self, at: Duration, what: What) {
        self.count += 1;
        self.waiting.insert((at, self.count), what);
    }

    /// Drops the messages in flight to `id`.
    pub(super) fn drop_messages_to(&mut self, id: NodeId) {
        self.waiting.retain(|_, what| !matches!(what, What::Deliver(message) if message.to == id));
    }

    /// Takes the next event out and advances the time to it.
    pub(super) fn pop(&mut self) -> Option<What> {
        let ((now, _), what) = self.waiting.pop_first()?;
        self.now = now;
        let (kind, number) = what.fingerprint();
        for part in [now.as_nanos() as u64, kind, number] {
            self.trace_hash = (self.trace_hash.rotate_left(5) ^ part).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        }
        Some(what)
    }
}
