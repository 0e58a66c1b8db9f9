//! The snapshots that the owner knows: the newest one, and those that peers are being sent.

use fiber_runtime::{FiberBuilder, offload};

use crate::core::{EntryId, Index, NodeId, SnapshotMeta, Term};
use crate::replica::apply::ApplyJob;
use crate::replica::event::ReplicaEvent;
use crate::replica::transfer::Transfer;
use crate::wal::Disk;

use super::Owner;

impl<O: Send + 'static, D: Disk> Owner<O, D> {
    /// Called when a snapshot is durable. An own one may be finished after a newer one was
    /// installed.
    pub(super) fn note_snapshot(&mut self, meta: &SnapshotMeta) {
        if self.newest.as_ref().is_none_or(|newest| newest.last.index <= meta.last.index) {
            self.newest = Some(meta.clone());
            self.shared.newest_snapshot.lock(|newest| *newest = meta.last);
        }
    }

    /// Takes a new snapshot because the file of `lost` cannot be used, unless there is a newer one.
    pub(super) fn replace_snapshot(&mut self, lost: EntryId) {
        match &self.newest {
            Some(newest) if newest.last != lost => return,
            Some(_) => {
                tracing::error!(id = %self.config.core.id, ?lost, "the snapshot is damaged or missing; a new one is taken");
            }
            None => {}
        }
        self.newest = None;
        self.apply.push(ApplyJob::Snapshot { is_needed: true });
    }

    pub(super) fn snapshot_index(&self) -> Index {
        self.newest.as_ref().map_or(0, |meta| meta.last.index)
    }

    /// Starts a transfer to a peer, unless one is under way.
    pub(super) fn send_snapshot(&mut self, to: NodeId, term: Term) {
        if !self.transfers.insert(to) {
            return;
        }
        // The rest of an older snapshot is enough if the log still has the entries after it.
        let part = self.parts.remove(&to).filter(|part| self.is_continued(part));
        let snapshot = part.or_else(|| self.newest.clone().filter(|newest| self.is_continued(newest)));
        if snapshot.is_none() {
            // It is damaged, or the log after it is. The transfer fails, and a later one succeeds.
            self.apply.push(ApplyJob::Snapshot { is_needed: true });
        }
        self.parts.extend(snapshot.clone().map(|snapshot| (to, snapshot)));
        let transfer = Transfer {
            config: self.config.clone(),
            shared: self.shared.clone(),
            store: self.store.clone(),
            transport: self.transport.clone(),
            to,
            term,
            snapshot,
        };
        let sender = self.sender.clone();
        drop(FiberBuilder::new().name(format!("snapshot-to-{to}")).spawn(move || {
            let end = transfer.run();
            // The owner may have ended; then the event is not needed.
            let _ = sender.send(ReplicaEvent::SnapshotSent { to, end });
        }));
    }

    /// Whether the log has the entries after a snapshot.
    fn is_continued(&self, snapshot: &SnapshotMeta) -> bool {
        self.core.term_at(snapshot.last.index) == Some(snapshot.last.term)
    }

    /// Removes old snapshots in the background, because removing a large file takes long. Snapshots
    /// stay that are being sent, or of which a peer has a part.
    pub(super) fn prune_snapshots(&self) {
        let Some(named) = self.named else { return };
        let (store, applied) = (self.store.clone(), self.shared.applied());
        let parts =
            self.parts.iter().filter(|(to, part)| self.transfers.contains(to) || self.is_continued(part));
        let needed: Vec<EntryId> = parts.map(|(_, part)| part.last).collect();
        let shared = self.shared.clone();
        drop(FiberBuilder::new().name("snapshot-prune").spawn(move || {
            let result = offload(move || store.prune_except(named, applied, &needed));
            let reason = result.err().map(|error| error.to_string());
            if let Some(error) = &reason {
                tracing::warn!(error, "cannot remove old snapshots");
            }
            shared.snapshot_failures.lock(|failures| failures.prune = reason);
        }));
    }
}
