//! The leader's knowledge of one follower's log, and the limits for sending.
//!
//! ```text
//!                 accepted                    needed entry is compacted
//!      ┌─────────────────────────► Replicate ──────────────┐
//!      │                               │                   ▼
//!    Probe ◄───────────────────────────┘               Snapshot
//!      ▲  ▲     rejected, unreachable                    │   │
//!      │  └──────────────────────────────────────────────┘   │
//!      │        transfer ended                               │
//!      └─────────────────────────────────────────────────────┘  (accepted past the compaction point: Replicate)
//! ```
//!
//! - *Probe*: where the logs agree is not known. One append at a time is sent; the next one follows
//!   after an answer. It also follows after the answer to a heartbeat, which shows that the peer is
//!   alive and the probe may be lost. A large or slow probe is followed by an empty one.
//! - *Replicate*: appends are pipelined (thesis §10.2.1) within a window of messages and bytes.
//!   `next_index` runs ahead of `match_index`.
//! - *Snapshot*: the peer needs entries that were dropped; none are sent until the transfer ends.
//!
//! # A peer that has lost entries
//!
//! A peer that restarts with an empty or an older disk lacks entries that it has acknowledged. It
//! rejects appends after them. A late answer from before the acknowledgement is a rejection as
//! well, but must change nothing. The leader distinguishes the two with a *question*: an append
//! after an entry that no log has, at an index that is used once. Every peer rejects it, and the
//! rejection contains that index and the end of the peer's log at that moment:
//!
//! ```text
//!   leader, match_index 9                                peer, restarted empty
//!     append after 9         ─────────────────────────►  rejects 9: in doubt, nothing is sent
//!     next heartbeat: append after QUESTIONS + 1  ────►  rejects QUESTIONS + 1, the log ends at 0
//!     match_index 0, probe after 0  ──────────────────►  accepts
//! ```

use std::collections::VecDeque;

use super::message::{AppendRejection, ReadToken};
use super::types::{Entry, EntryId, Index};

/// Questions are appends after indices above this one. No log reaches them.
pub(super) const QUESTIONS: Index = 1 << 61;

/// How a peer is being replicated to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicationState {
    /// Looking for the place where the logs agree.
    Probe,
    /// Streaming entries.
    Replicate,
    /// Waiting for a snapshot transfer.
    Snapshot,
}

/// See the module's documentation.
///
/// # Invariants
/// - `match_index < next_index`.
/// - Outside of `Replicate` the window is empty, and nothing is loaded.
/// - The first loaded entry is that at `next_index`.
#[derive(Debug)]
pub(super) struct Progress {
    /// Highest index at which the peer's durable log is known to agree (paper Figure 2).
    pub(super) match_index: Index,
    /// Next entry to send (paper Figure 2).
    pub(super) next_index: Index,
    /// How the peer is being replicated to.
    pub(super) state: ReplicationState,
    /// In `Probe`: an append was sent and has no answer yet.
    pub(super) paused: bool,
    /// A timed heartbeat was sent: its answer replaces those to appends that were lost.
    pub(super) resume_on_response: bool,
    /// Whether the peer was heard since the last CheckQuorum.
    pub(super) recent_active: bool,
    /// Newest round of heartbeats that the peer has answered.
    pub(super) acked_token: ReadToken,
    /// The newest round that it has answered with a promise, see `node/lease`.
    pub(super) promised_round: ReadToken,
    /// Highest commit index sent to the peer.
    pub(super) sent_commit: Index,
    /// Ticks since the removal of this member was committed, if it was removed. It still receives
    /// the log for a while, so that it learns of its removal, and its clients learn of writes that
    /// were committed before.
    pub(super) removed_ticks: Option<u32>,
    /// The peer was sent a snapshot or evicted entries in this term: the entries after this one are
    /// kept for it.
    pub(super) needed_after: Option<Index>,
    /// The peer rejected an append after an entry that it has acknowledged: it is asked with the
    /// next heartbeat.
    pub(super) is_in_doubt: bool,
    /// The question without an answer, and the entry at `match_index` when it was sent.
    question: Option<(Index, EntryId)>,
    /// In `Probe`: the last index and the bytes of the append without an answer.
    probed: Option<(Index, u64)>,
    window: Window,
    /// In `Replicate`: evicted entries from `next_index` on that the driver has read back.
    pub(super) loaded: VecDeque<Entry>,
}

impl Progress {
    /// Makes the progress of an unknown peer, in a term that starts with `next_index` (paper Figure
    /// 2).
    pub(super) fn new(next_index: Index) -> Progress {
        Progress {
            match_index: 0,
            next_index,
            state: ReplicationState::Probe,
            paused: false,
            resume_on_response: false,
            recent_active: false,
            acked_token: 0,
            promised_round: 0,
            sent_commit: 0,
            removed_ticks: None,
            needed_after: None,
            is_in_doubt: false,
            question: None,
            probed: None,
            window: Window::default(),
            loaded: VecDeque::new(),
        }
    }

    /// Appends in flight.
    pub(super) fn inflight(&self) -> usize {
        self.window.sent.len()
    }

    /// The bytes of the appends in flight.
    pub(super) fn inflight_bytes(&self) -> u64 {
        self.window.bytes + self.probed_bytes()
    }

    /// The bytes of all streamed appends that the peer has acknowledged.
    pub(super) fn acknowledged_bytes(&self) -> u64 {
        self.window.freed_bytes
    }

    /// Whether entries may be sent, given the limits of the window.
    pub(super) fn may_send(&self, max_messages: usize, max_bytes: usize) -> bool {
        match self.state {
            ReplicationState::Probe => !self.paused,
            ReplicationState::Replicate => {
                self.window.sent.len() < max_messages && self.window.bytes < max_bytes as u64
            }
            ReplicationState::Snapshot => false,
        }
    }

    /// Takes the next loaded entries, as many as fit into `max_bytes`, but at least one if there is
    /// one.
    pub(super) fn take_loaded(&mut self, max_bytes: usize) -> Vec<Entry> {
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            bytes += entry.size();
            bytes <= max_bytes
        };
        let count = self.loaded.iter().take_while(fits).count().max(1).min(self.loaded.len());
        let entries = self.loaded.drain(..count).collect();
        if self.loaded.is_empty() {
            self.loaded = VecDeque::new();
        }
        entries
    }

    /// In `Probe`: the bytes of the append without an answer.
    pub(super) fn probed_bytes(&self) -> u64 {
        self.probed.map_or(0, |(_, bytes)| bytes)
    }

    /// The bytes of the oldest append without an answer, or 0.
    pub(super) fn oldest_bytes(&self) -> u64 {
        self.window.sent.front().map_or(self.probed_bytes(), |(_, bytes)| *bytes)
    }

    /// Notes that an append with entries up to `last` (possibly none) was sent.
    pub(super) fn sent(&mut self, last: Index, bytes: u64) {
        match self.state {
            ReplicationState::Probe => {
                self.paused = true;
                if bytes > 0 || self.probed.is_none() {
                    self.probed = Some((last, bytes));
                }
            }
            ReplicationState::Replicate if last >= self.next_index => {
                self.next_index = last + 1;
                self.window.add(last, bytes);
            }
            ReplicationState::Replicate | ReplicationState::Snapshot => {}
        }
    }

    /// Notes that the peer's log agrees up to `index`. Returns whether that was not known before.
    pub(super) fn accepted(&mut self, index: Index) -> bool {
        let news = index > self.match_index;
        self.match_index = self.match_index.max(index);
        self.next_index = self.next_index.max(index + 1);
        self.window.free_to(index);
        while self.loaded.pop_front_if(|entry| entry.id.index <= index).is_some() {}
        news
    }

    /// Handles the rejection of an append after `rejected`; `retry_at` is where the logs might
    /// agree. A late answer to an append that was followed by newer ones changes nothing, and
    /// nothing is sent because of it.
    pub(super) fn rejected(&mut self, rejected: Index, retry_at: Index) {
        if rejected <= self.match_index {
            self.is_in_doubt = self.match_index > 0;
            return;
        }
        match self.state {
            ReplicationState::Replicate => self.become_probe(),
            // Only one probe is in flight at a time, so an answer to another one is late.
            ReplicationState::Probe if rejected == self.next_index - 1 => {
                self.next_index = rejected.min(retry_at + 1).max(self.match_index + 1);
                self.paused = false;
                self.probed = None;
            }
            ReplicationState::Probe | ReplicationState::Snapshot => {}
        }
    }

    /// Notes that the question `index` was sent while the leader assumed that the peer holds
    /// `matched`.
    pub(super) fn asked(&mut self, index: Index, matched: EntryId) {
        self.is_in_doubt = false;
        self.question = Some((index, matched));
    }

    /// Whether the answer to the newest question shows that the peer has lost an entry that it had
    /// acknowledged.
    pub(super) fn shows_loss(&mut self, rejection: &AppendRejection) -> bool {
        let answered = self.question.take_if(|(index, _)| *index == rejection.rejected_index);
        let hint = rejection.hint;
        // The hint is the peer's last entry of a term up to that of `matched`. Logs that have an
        // entry of one term in common agree before it, so a peer that holds `matched` answers with
        // it, or with a later one.
        answered.is_some_and(|(_, matched)| (hint.term, hint.index) < (matched.term, matched.index))
    }

    /// Called when the peer has lost entries that it had acknowledged. All that is known about its
    /// log is that it might agree up to `retry_at`. A snapshot transfer that is in progress goes
    /// on.
    pub(super) fn start_over(&mut self, retry_at: Index) {
        self.match_index = 0;
        self.sent_commit = 0;
        if self.state != ReplicationState::Snapshot {
            self.enter(ReplicationState::Probe);
            self.next_index = retry_at + 1;
        }
    }

    /// Starts over after the last known match.
    pub(super) fn become_probe(&mut self) {
        self.enter(ReplicationState::Probe);
        self.next_index = self.match_index + 1;
    }

    /// Starts to stream entries, because the place where the logs agree is known. The entries of
    /// the probe are in flight already.
    pub(super) fn become_replicate(&mut self) {
        let probed = self.probed;
        self.enter(ReplicationState::Replicate);
        if let Some((last, bytes)) = probed {
            self.sent(last, bytes);
        }
    }

    /// Called when the peer needs entries up to `base`, which were dropped. The snapshot that it
    /// gets is not older than `base`.
    pub(super) fn become_snapshot(&mut self, base: Index) {
        self.enter(ReplicationState::Snapshot);
        self.needed_after = Some(base);
    }

    fn enter(&mut self, state: ReplicationState) {
        self.state = state;
        self.paused = false;
        self.probed = None;
        self.window.clear();
        self.loaded = VecDeque::new();
    }
}

/// The appends in flight to one peer: the last index and the bytes of each. An answer frees every
/// append up to its index, because answers are cumulative.
#[derive(Debug, Default)]
struct Window {
    sent: VecDeque<(Index, u64)>,
    bytes: u64,
    /// The sum of all that answers have freed.
    freed_bytes: u64,
}

impl Window {
    fn add(&mut self, last: Index, bytes: u64) {
        self.sent.push_back((last, bytes));
        self.bytes += bytes;
    }

    fn free_to(&mut self, index: Index) {
        while let Some((last, bytes)) = self.sent.front().copied()
            && last <= index
        {
            self.sent.pop_front();
            self.bytes -= bytes;
            self.freed_bytes += bytes;
        }
    }

    fn clear(&mut self) {
        self.sent.clear();
        self.bytes = 0;
    }
}
