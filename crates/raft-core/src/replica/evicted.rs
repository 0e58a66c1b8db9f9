//! Reads entries that are only on disk: for followers that lag, and for the state machine after a
//! start. The reads run on the blocking pool, so neither the owner fiber nor the log waits for
//! them.
//!
//! The entries are checked against the terms that the core keeps. A follower whose entries cannot
//! be read gets a snapshot.

use std::collections::BTreeSet;
use std::sync::Arc;

use fiber_runtime::offload;
use fiber_runtime::sync::channel::{self, Receiver, Sender};

use crate::core::{Core, Entry, Index, Marks, NodeId};
use crate::wal::{Disk, LogReader, WalError};

use super::event::ReplicaEvent;
use super::shared::Shared;

/// The most memory of applied entries. Older ones are evicted.
pub(super) const LOG_MEMORY_BYTES: u64 = 8 << 20;

/// The end of a read for a follower.
pub(super) struct Loaded {
    to: NodeId,
    first: Index,
    result: Result<Option<Vec<Entry>>, WalError>,
}

/// The reads for followers, one at a time for each.
pub(super) struct Loads<D> {
    pub(super) reader: Arc<LogReader<D>>,
    shared: Arc<Shared>,
    loading: BTreeSet<NodeId>,
}

impl<D: Disk> Loads<D> {
    pub(super) fn new(reader: Arc<LogReader<D>>, shared: Arc<Shared>) -> Loads<D> {
        Loads { reader, shared, loading: BTreeSet::new() }
    }

    /// Starts the reads that the core wants.
    pub(super) fn start<O: Send + 'static>(&mut self, core: &Core, events: &Sender<ReplicaEvent<O>>) {
        for (to, first) in core.wanted_entries().filter(|(to, _)| self.loading.insert(*to)) {
            let (reader, events) = (Arc::clone(&self.reader), events.clone());
            self.shared.spawn("log-reader", move || {
                let result = offload(move || reader.read(first));
                // The owner may have ended; then the event is not needed.
                let _ = events.send(ReplicaEvent::Loaded(Loaded { to, first, result }));
            });
        }
    }

    /// Gives the core what was read. Entries that cannot be read leave its log, so that the
    /// follower gets a snapshot. The newest one ends at `snapshot`.
    pub(super) fn finish(&mut self, core: &mut Core, Loaded { to, first, result }: Loaded, snapshot: Index) {
        self.loading.remove(&to);
        let reason = match result {
            _ if first <= core.compacted().index => return,
            // The disk was full, and the log has removed all that the snapshot covers.
            Ok(None) => return core.drop_evicted(snapshot.max(first)),
            Ok(Some(entries)) => match core.entries_loaded(to, entries) {
                true => return self.shared.log_read_failure.lock(|failure| *failure = None),
                false => "the log on disk has an entry of another term".to_owned(),
            },
            Err(error) => error.to_string(),
        };
        tracing::error!(%to, index = first, reason, "cannot read old entries; a snapshot replaces them");
        self.shared.log_read_failure.lock(|failure| *failure = Some(reason));
        core.drop_evicted(Index::MAX);
    }
}

/// The entries that were evicted when the log was opened.
pub(super) struct Backlog<D> {
    pub(super) reader: Arc<LogReader<D>>,
    pub(super) marks: Marks,
}

impl<D: Disk> Backlog<D> {
    /// Reads the entries after `index` beside their receiver, at most two spans ahead of it.
    pub(super) fn read_ahead(
        self,
        mut index: Index,
        shared: &Arc<Shared>,
    ) -> Receiver<Result<Vec<Entry>, WalError>> {
        let (sender, spans) = channel::bounded(1);
        let edge = self.marks.edge().index;
        if index >= edge {
            return spans;
        }
        shared.spawn("log-reader", move || {
            while index < edge
                && let Some(read) = self.after(index).transpose()
            {
                index =
                    read.as_ref().ok().and_then(|entries| entries.last()).map_or(edge, |last| last.id.index);
                let Ok(()) = sender.send(read) else { return };
            }
        });
        spans
    }

    /// Returns the next entries after `index`, or none at the end. `None` if a snapshot of the
    /// leader has replaced them.
    ///
    /// # Errors
    /// The log is damaged, or cannot be read.
    pub(super) fn after(&self, index: Index) -> Result<Option<Vec<Entry>>, WalError> {
        let edge = self.marks.edge().index;
        if index >= edge {
            return Ok(Some(Vec::new()));
        }
        let reader = Arc::clone(&self.reader);
        let Some(mut entries) = offload(move || reader.read(index + 1))? else { return Ok(None) };
        entries.truncate((edge - index) as usize);
        match entries.iter().find(|entry| self.marks.term_at(entry.id.index) != Some(entry.id.term)) {
            None => Ok(Some(entries)),
            Some(other) => Err(self.reader.unexpected(other.id)),
        }
    }
}
