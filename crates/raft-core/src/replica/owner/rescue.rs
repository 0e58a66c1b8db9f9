//! `Rescue`: a follower whose log waits for room replaces that log by a snapshot of the leader.
//!
//! ```text
//!   the log waits ──► asks for a snapshot beyond its last entry ──► installs it ──► the log drops
//!                     and takes no further entries                                  what it covers
//! ```
//!
//! Only a snapshot after the commit index is installed, so the entries must not get ahead of it.

use std::time::Instant;

use fiber_runtime::time;

use crate::core::{Body, Index, Message, Role};
use crate::wal::Disk;

use super::Owner;

/// A request of [`Replica::replace_log`](crate::replica::Replica::replace_log). It ends when the
/// log makes progress.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rescue {
    /// The entry that the snapshot must include.
    wanted: Index,
    /// The last durable entry when the request began.
    persisted: Index,
    ask_at: Instant,
}

impl<O: Send + 'static, D: Disk> Owner<O, D> {
    /// Begins a rescue. One in progress keeps its entry, or a leader that saves slowly would never
    /// reach it. It gets the new entry only if the leader's snapshot could not be stored.
    pub(super) fn begin_rescue(&mut self, index: Index) {
        let persisted = self.core.persisted_index();
        let last = self.core.last().index;
        if persisted >= last || self.core.role() == Role::Leader {
            return;
        }
        let has_failed = self.shared.snapshot_failures.lock(|failures| failures.receive.take()).is_some();
        if self.rescue.is_none() || has_failed {
            self.rescue = Some(Rescue { wanted: index.max(last + 1), persisted, ask_at: time::now() });
        }
    }

    /// Repeats the request after each election timeout, until the snapshot has arrived.
    pub(super) fn continue_rescue(&mut self) {
        self.rescue.take_if(|rescue| rescue.persisted != self.core.persisted_index());
        let Some(rescue) = &mut self.rescue else { return };
        if self.core.last().index < rescue.wanted && time::now() >= rescue.ask_at {
            rescue.ask_at = time::now() + self.config.tick * self.config.core.election_ticks;
            self.core.ask_for_snapshot(rescue.wanted);
        }
    }
}

pub(super) fn has_entries(message: &Message) -> bool {
    matches!(&message.body, Body::AppendEntries(append) if !append.entries.is_empty())
}
