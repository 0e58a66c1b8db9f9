//! The appends of a leader to one peer: from memory, from entries that the driver has read back, or
//! in their place a snapshot.

use crate::core::config::Config;
use crate::core::effect::Effect;
use crate::core::log::Log;
use crate::core::message::{AppendEntries, Body, Message};
use crate::core::progress::{Progress, ReplicationState};
use crate::core::run::Run;
use crate::core::types::{Entry, EntryId, Index, NodeId};

/// The most bytes of entries, and of a snapshot, that are in flight to a witness. They take about
/// three times as much of its memory.
pub(crate) const WITNESS_WINDOW_BYTES: usize = 2 << 20;

/// Sends appends to one peer.
pub(super) struct Sender<'a> {
    pub(super) from: NodeId,
    pub(super) to: NodeId,
    pub(super) term: u64,
    pub(super) config: &'a Config,
    pub(super) is_to_witness: bool,
}

impl Sender<'_> {
    /// Sends the entries that the peer lacks and for which its window has room.
    pub(super) fn send_appends(&self, log: &Log, progress: &mut Progress, effects: &mut Vec<Effect>) {
        let most_bytes = if self.is_to_witness { WITNESS_WINDOW_BYTES } else { usize::MAX };
        let (messages, bytes) =
            (self.config.max_inflight_messages, self.config.max_inflight_bytes.min(most_bytes));
        while progress.may_send(messages, bytes) {
            let last = log.last().index;
            let unverified =
                progress.state == ReplicationState::Probe && progress.match_index + 1 < progress.next_index;
            if progress.next_index > last && !unverified {
                return;
            }
            let Some(prev) = entry_before(log, progress.next_index) else {
                return self.send_snapshot(log, progress, effects);
            };
            let entries = if progress.next_index > log.edge() {
                Run::unpack(&log.slice(progress.next_index, last, self.config.max_append_bytes))
            } else if progress.state == ReplicationState::Probe {
                // The disk is read only for a peer that has answered.
                Vec::new()
            } else {
                match progress.take_loaded(self.config.max_append_bytes) {
                    entries if entries.is_empty() => return,
                    entries => entries,
                }
            };
            self.send(log, prev, entries, progress, effects);
        }
    }

    /// Sends an append without entries after the last entry that was sent. If the log was compacted
    /// past it meanwhile, the peer needs a snapshot.
    pub(super) fn send_empty(&self, log: &Log, progress: &mut Progress, effects: &mut Vec<Effect>) {
        match entry_before(log, progress.next_index) {
            Some(prev) => self.send(log, prev, Vec::new(), progress, effects),
            None => self.send_snapshot(log, progress, effects),
        }
    }

    /// Shows a peer that needs a snapshot how far behind it is, which a heartbeat cannot. The peer
    /// will most likely reject this append.
    pub(super) fn send_commit_index(&self, log: &Log, progress: &mut Progress, effects: &mut Vec<Effect>) {
        self.send(log, log.base(), Vec::new(), progress, effects);
    }

    fn send(
        &self,
        log: &Log,
        prev: EntryId,
        entries: Vec<Entry>,
        progress: &mut Progress,
        effects: &mut Vec<Effect>,
    ) {
        let commit_index = log.commit();
        let last = prev.index + entries.len() as Index;
        progress.sent_commit = progress.sent_commit.max(commit_index.min(last));
        progress.sent(last, entries.iter().map(|entry| entry.size() as u64).sum());
        let body = Body::AppendEntries(AppendEntries { prev, entries, commit_index });
        let message = Message { from: self.from, to: self.to, term: self.term, body };
        effects.push(Effect::Send(message));
    }

    /// Called when the peer needs entries that were dropped. Starts no transfer to a peer that has
    /// not been heard.
    fn send_snapshot(&self, log: &Log, progress: &mut Progress, effects: &mut Vec<Effect>) {
        if progress.recent_active {
            self.send_commit_index(log, progress, effects);
            progress.become_snapshot(log.base().index);
            effects.push(Effect::SendSnapshot { to: self.to, term: self.term });
        } else {
            progress.become_probe();
            progress.paused = true;
        }
    }
}

/// The entry before `next`, if it is known.
fn entry_before(log: &Log, next: Index) -> Option<EntryId> {
    let index = next - 1;
    log.term_at(index).map(|term| EntryId { term, index })
}
