//! Entries that are only on disk, and the driver's part in sending them to a peer that lags.
//!
//! ```text
//!   core                                          driver
//!   wanted_entries: peer 3 from index 500  ─────► reads the log beside the core
//!   entries_loaded: 500 to 4,200           ◄───── or `drop_evicted`, and the peer gets a snapshot
//!   sends them as the peer's window allows
//! ```
//!
//! The core knows the term of each evicted entry, and sends only entries that have it. So what was
//! read is right (Log Matching), however late it comes.

use crate::core::progress::{Progress, ReplicationState};
use crate::core::types::{Entry, Index, NodeId};

use super::{Core, RoleState};

impl Core {
    /// Keeps at most `bytes` of applied entries in memory. The driver must serve
    /// [`Core::wanted_entries`] then, and obey [`Core::stored_after`].
    pub(crate) fn limit_log_memory(&mut self, bytes: u64) {
        self.log.limit_memory(bytes);
    }

    /// Bytes that the entries in memory take, their bookkeeping included.
    pub(crate) fn log_memory_bytes(&self) -> u64 {
        self.log.memory_between(0, self.log.last().index)
    }

    /// Storage must keep the entries after this index, even if a snapshot covers them.
    pub(crate) fn stored_after(&self) -> Index {
        self.log.stored_after()
    }

    /// The peers that wait for evicted entries, each with the first of these.
    pub(crate) fn wanted_entries(&self) -> impl Iterator<Item = (NodeId, Index)> + '_ {
        let peers = match &self.role {
            RoleState::Leader(leader) => &leader.peers[..],
            _ => &[],
        };
        let evicted = self.log.base().index + 1..=self.log.edge();
        // The next entry is not read until one that is much larger than the window has arrived.
        // Each takes twice its size of memory, and a witness has room for only one.
        let most_bytes = (self.config.max_inflight_bytes as u64).saturating_mul(2);
        let waits = move |progress: &Progress| {
            let is_streaming =
                progress.state == ReplicationState::Replicate && progress.inflight_bytes() < most_bytes;
            is_streaming && evicted.contains(&progress.next_index) && progress.loaded.is_empty()
        };
        peers
            .iter()
            .filter(move |(_, progress)| waits(progress))
            .map(|(id, progress)| (*id, progress.next_index))
    }

    /// Takes consecutive entries that were read for the peer `to`. Returns false if the log has
    /// another entry in the place of the first one.
    pub(crate) fn entries_loaded(&mut self, to: NodeId, entries: Vec<Entry>) -> bool {
        let Some(first) = entries.first().map(|entry| entry.id) else { return false };
        if !self.wanted_entries().any(|wanted| wanted == (to, first.index)) {
            return true;
        }
        let log = &self.log;
        if let RoleState::Leader(leader) = &mut self.role
            && let Some(progress) = leader.peer(to)
        {
            let is_evicted = |entry: &Entry| entry.id.index <= log.edge() && log.contains(entry.id);
            progress.loaded = entries.into_iter().take_while(is_evicted).collect();
            progress.needed_after = Some(progress.match_index);
        }
        log.contains(first)
    }

    /// Drops the evicted entries up to `index`, because they cannot be read. The driver must have
    /// or take a snapshot that covers them.
    pub(crate) fn drop_evicted(&mut self, index: Index) {
        self.log.drop_to(index.min(self.log.edge()));
    }
}
