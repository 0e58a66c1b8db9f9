//! The snapshots that the owner knows: the newest one, and those that peers are being sent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use fiber_runtime::sync::channel::Sender;
use fiber_runtime::{offload, time};

use crate::core::{Core, EntryId, Index, NodeId, SnapshotMeta, Term};
use crate::replica::apply::ApplyJob;
use crate::replica::config::ReplicaConfig;
use crate::replica::disk_use::Release;
use crate::replica::event::ReplicaEvent;
use crate::replica::outbox::Outbox;
use crate::replica::shared::Shared;
use crate::replica::transfer::Transfer;
use crate::replica::transport::Transport;
use crate::snapshot::SnapshotStore;
use crate::wal::Disk;

/// How long a requested snapshot waits for the reader of
/// [`hold_log_after`](crate::replica::Replica::hold_log_after) to pass its last entry.
const READER_TIMEOUT: Duration = Duration::from_secs(5);

/// The snapshots that are in use.
///
/// # Invariants
/// At most one transfer to a peer is in progress, and it ends once.
pub(super) struct Snapshots<D: Disk> {
    config: Arc<ReplicaConfig>,
    shared: Arc<Shared>,
    store: Arc<SnapshotStore<D>>,
    transport: Arc<dyn Transport>,
    /// The newest durable snapshot, unless its file is lost.
    newest: Option<SnapshotMeta>,
    /// Peers that a snapshot is being sent to.
    transfers: BTreeSet<NodeId>,
    /// For each peer that a snapshot is being sent to, or that lost its connection meanwhile: the
    /// snapshot.
    parts: BTreeMap<NodeId, SnapshotMeta>,
    /// The newest snapshot that the log has named since the start.
    named: Option<EntryId>,
    /// On a witness: a snapshot that has arrived before its last entry counted as applied.
    fetched: Option<SnapshotMeta>,
    /// For each peer whose requested snapshot is ready and not being sent yet: since when.
    offered: BTreeMap<NodeId, Instant>,
    /// For each peer: the transfers that have failed since the last complete one.
    failures: BTreeMap<NodeId, u32>,
}

impl<D: Disk> Snapshots<D> {
    pub(super) fn new(
        config: Arc<ReplicaConfig>,
        shared: Arc<Shared>,
        store: Arc<SnapshotStore<D>>,
        transport: Arc<dyn Transport>,
        newest: Option<SnapshotMeta>,
    ) -> Snapshots<D> {
        shared.disk.note_named(newest.as_ref().map_or_else(EntryId::default, |meta| meta.last));
        Snapshots {
            config,
            shared,
            store,
            transport,
            newest,
            transfers: BTreeSet::new(),
            parts: BTreeMap::new(),
            named: None,
            fetched: None,
            offered: BTreeMap::new(),
            failures: BTreeMap::new(),
        }
    }

    /// Called when the log names a snapshot, so that a restart needs no older one.
    pub(super) fn note_named(&mut self, named: EntryId) {
        self.named = Some(named);
    }

    /// Called when a snapshot is durable. An own one may be finished after a newer one was
    /// installed.
    pub(super) fn note_durable(&mut self, meta: &SnapshotMeta) {
        if self.newest.as_ref().is_none_or(|newest| newest.last.index <= meta.last.index) {
            self.newest = Some(meta.clone());
            self.shared.newest_snapshot.lock(|newest| *newest = meta.last);
        }
    }

    /// Takes a new snapshot because the file of `lost` cannot be used, unless there is a newer one.
    pub(super) fn replace<O>(&mut self, lost: EntryId, apply: &mut Outbox<ApplyJob<O>>) {
        match &self.newest {
            Some(newest) if newest.last != lost => return,
            Some(_) => {
                tracing::error!(id = %self.config.core.id, ?lost, "the snapshot is damaged or missing; a new one is taken");
            }
            None => {}
        }
        self.newest = None;
        apply.push(ApplyJob::Snapshot { is_needed: true });
    }

    pub(super) fn newest_index(&self) -> Index {
        self.newest.as_ref().map_or(0, |meta| meta.last.index)
    }

    /// Starts a transfer to a peer, unless one is in progress.
    pub(super) fn send<O: Send + 'static>(
        &mut self,
        to: NodeId,
        term: Term,
        core: &Core,
        apply: &mut Outbox<ApplyJob<O>>,
        sender: &Sender<ReplicaEvent<O>>,
    ) {
        let is_new = self.transfers.insert(to);
        if !is_new {
            return;
        }
        // The rest of an older snapshot is enough if the log still has the entries after it.
        let part = self.parts.remove(&to).filter(|part| is_continued(core, part));
        let snapshot = part.or_else(|| self.newest.clone().filter(|newest| is_continued(core, newest)));
        if let Some(snapshot) = &snapshot {
            self.parts.insert(to, snapshot.clone());
        } else {
            // It is damaged, or the log after it is. The transfer fails, and a later one succeeds.
            apply.push(ApplyJob::Snapshot { is_needed: true });
        }
        let transfer = Transfer {
            config: self.config.clone(),
            shared: self.shared.clone(),
            store: self.store.clone(),
            transport: self.transport.clone(),
            to,
            term,
            snapshot,
            failures: self.failures.get(&to).copied().unwrap_or(0),
        };
        let sender = sender.clone();
        self.shared.spawn("snapshot-send", move || {
            let end = transfer.run();
            // The owner may have ended; then the event is not needed.
            let _ = sender.send(ReplicaEvent::SnapshotSent { to, end });
        });
    }

    /// Handles the request of a peer for a snapshot that includes the entry `wanted`, and takes one
    /// if needed. Returns whether it can be sent now. The peer repeats its request.
    ///
    /// A second reader of the log, such as an archive, still needs the entries after `held`. If the
    /// leader failed while only a witness's snapshot had them, that reader would never get them.
    pub(super) fn offer<O>(
        &mut self,
        to: NodeId,
        wanted: Index,
        held: Index,
        apply: &mut Outbox<ApplyJob<O>>,
    ) -> bool {
        if self.transfers.contains(&to) {
            return false;
        }
        let Some(newest) = self.newest.as_ref().filter(|newest| newest.last.index >= wanted) else {
            if self.shared.applied() >= wanted && !self.shared.is_saving.load(Ordering::SeqCst) {
                apply.push(ApplyJob::SnapshotForPeer(wanted));
            }
            return false;
        };
        let chosen = self.parts.entry(to).or_insert_with(|| newest.clone());
        if chosen.last.index < wanted {
            *chosen = newest.clone();
        }
        let since = *self.offered.entry(to).or_insert_with(time::now);
        let is_ready = chosen.last.index <= held.saturating_add(1) || time::now() >= since + READER_TIMEOUT;
        if is_ready {
            self.offered.remove(&to);
        }
        is_ready
    }

    /// On a witness: the entry that its next snapshot must include, until such a one has arrived.
    pub(super) fn wanted(&self) -> Option<Index> {
        let arrived = self.fetched.as_ref().map_or(0, |meta| meta.last.index).max(self.newest_index());
        Some(self.shared.wanted_snapshot.load(Ordering::Relaxed)).filter(|wanted| *wanted > arrived)
    }

    /// Called when a witness has received a snapshot.
    pub(super) fn note_fetched(&mut self, meta: &SnapshotMeta) {
        self.fetched = Some(meta.clone());
    }

    /// Returns the snapshot that a witness has received, as soon as it can replace a part of the
    /// log. One that the core has installed is the newest already.
    pub(super) fn take_fetched(&mut self, core: &Core, applied: Index) -> Option<SnapshotMeta> {
        let meta = self.fetched.take_if(|meta| meta.last.index <= applied)?;
        let newest = self.shared.newest_snapshot.lock(|newest| newest.index);
        (meta.last.index > newest && is_continued(core, &meta)).then_some(meta)
    }

    /// Called when a transfer has ended. `part` is the snapshot that a later one may continue.
    pub(super) fn end_transfer(&mut self, to: NodeId, is_complete: bool, part: Option<SnapshotMeta>) {
        let was_running = self.transfers.remove(&to);
        assert!(was_running, "a transfer to {to} ends, but those in progress are {:?}", self.transfers);
        if is_complete {
            self.failures.remove(&to);
        } else {
            let failures = self.failures.entry(to).or_default();
            *failures = failures.saturating_add(1);
        }
        match part {
            Some(part) => self.parts.insert(to, part),
            None => self.parts.remove(&to),
        };
    }

    /// Removes the old snapshots that `release` names. Returns the newest one, if the log names it.
    pub(super) fn release(&mut self, release: Release, core: &Core) -> Option<SnapshotMeta> {
        let newest_index = self.newest_index();
        self.parts.retain(|to, part| {
            part.last.index >= newest_index || release == Release::Unused && self.transfers.contains(to)
        });
        // The log's event is lost if the queue is full, and the next snapshot may need the room.
        self.named = Some(self.shared.disk.named());
        self.prune(core);
        self.newest.clone().filter(|newest| Some(newest.last) == self.named)
    }

    /// Removes old snapshots in the background, because removing a large file takes long. Snapshots
    /// stay that are being sent, or of which a peer has a part.
    pub(super) fn prune(&self, core: &Core) {
        let Some(named) = self.named else { return };
        let store = self.store.clone();
        let applied = self.shared.applied();
        let parts =
            self.parts.iter().filter(|(to, part)| self.transfers.contains(to) || is_continued(core, part));
        let needed: Vec<EntryId> = parts.map(|(_, part)| part.last).collect();
        let shared = self.shared.clone();
        self.shared.spawn("snapshot-prune", move || {
            let result = offload(move || store.prune_except(named, applied, &needed));
            let reason = result.err().map(|error| error.to_string());
            if let Some(error) = &reason {
                tracing::warn!(error, "cannot remove old snapshots");
            }
            shared.snapshot_failures.lock(|failures| failures.prune = reason);
        });
    }
}

/// Whether the log has the entries after a snapshot.
fn is_continued(core: &Core, snapshot: &SnapshotMeta) -> bool {
    core.term_at(snapshot.last.index) == Some(snapshot.last.term)
}
