//! Snapshots: writing and reading them for the state machine, and receiving them from a leader.
//!
//! Snapshots are written with pauses, and large files are removed in steps. At full speed, both
//! would multiply the p99 latency of requests. A snapshot takes twice as long, unless the log grows
//! quickly.

use std::io::Write;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use std::{io, thread};

use fiber_runtime::sync::Mutex;
use fiber_runtime::sync::channel::Sender;
use fiber_runtime::{offload, sim};

use crate::core::{EntryId, Index, Membership, NodeId, SnapshotMeta};
use crate::snapshot::{
    CHECKSUM_BYTES, ChunkRefusal, SnapshotAck, SnapshotChunk, SnapshotError, SnapshotStore, Spool,
};
use crate::wal::Disk;

use super::error::ReplicaError;
use super::event::ReplicaEvent;
use super::loading::{LoadProgress, LoadStage, Reported};
use super::shared::Shared;
use super::snapshot_health::SnapshotCheck;
use super::state_machine::{FrozenState, StateMachine};

/// The priority of the thread that saves a snapshot. With a much lower one it would hardly get
/// ahead on a busy machine, and the log would grow long meanwhile.
const SAVING_NICENESS: i32 = 5;

/// How long the thread that saves a snapshot works between two pauses.
const WORK: Duration = Duration::from_micros(100);

/// It pauses as long as it has worked, but not longer than this: the log grows meanwhile.
const MAX_PAUSE: Duration = Duration::from_millis(3);

/// Divides the pauses of a snapshot that is late. Without any, a request may wait for a whole time
/// slice of the kernel.
const LATE_DIVISOR: u32 = 4;

/// Writes a frozen state as the snapshot `meta`. Returns the size of its file. Blocks the thread.
pub(super) fn save<D: Disk>(
    store: &SnapshotStore<D>,
    meta: &SnapshotMeta,
    members: &Membership,
    frozen: Box<dyn FrozenState>,
) -> io::Result<u64> {
    let mut writer = store.create_with(meta, members).map_err(io::Error::other)?;
    frozen.write_to(&mut writer)?;
    writer.finish().map_err(io::Error::other)
}

/// Whether this thread has no seccomp filter. One such as systemd's `SystemCallFilter=~@resources`
/// kills the process at `setpriority`, and a process cannot read its filters.
pub(super) fn may_change_priority() -> bool {
    let is_unfiltered = |line: &str| line.split_whitespace().eq(["Seccomp:", "0"]);
    std::fs::read_to_string("/proc/thread-self/status").is_ok_and(|status| status.lines().any(is_unfiltered))
}

/// As [`save`], on a thread that lets others go first and pauses again and again. So requests wait
/// less while a snapshot is written. If it `is_late` its pauses are shorter.
pub(super) fn save_aside<D: Disk>(
    store: Arc<SnapshotStore<D>>,
    meta: SnapshotMeta,
    members: Membership,
    frozen: Box<dyn FrozenState>,
    is_late: Arc<AtomicBool>,
) -> io::Result<u64> {
    if sim::is_simulated() {
        return save(&store, &meta, &members, frozen);
    }
    let work = move || {
        if may_change_priority()
            && let Err(error) = rustix::process::nice(SAVING_NICENESS)
        {
            tracing::debug!(%error, "a snapshot is written with the usual priority");
        }
        let writer = store.create_with(&meta, &members).map_err(io::Error::other)?;
        let mut paced = Paced { writer, since: Instant::now(), is_late };
        frozen.write_to(&mut paced)?;
        paced.writer.finish().map_err(io::Error::other)
    };
    let thread = thread::Builder::new().name("raft-snapshot".to_owned()).spawn(work)?;
    thread.join().unwrap_or_else(|panic| resume_unwind(panic))
}

/// Pauses between the writes of a snapshot.
struct Paced<W> {
    writer: W,
    /// When the last pause ended.
    since: Instant,
    is_late: Arc<AtomicBool>,
}

impl<W: Write> Write for Paced<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.writer.write(bytes)?;
        let worked = self.since.elapsed();
        if worked >= WORK {
            let divisor = if self.is_late.load(Ordering::Relaxed) { LATE_DIVISOR } else { 1 };
            thread::sleep(worked.min(MAX_PAUSE) / divisor);
            self.since = Instant::now();
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.writer.flush()
    }
}

/// Counts the bytes of a frozen state in [`Shared::saved_bytes`].
pub(super) fn counting_bytes(frozen: Box<dyn FrozenState>, shared: Arc<Shared>) -> Box<dyn FrozenState> {
    Box::new(move |sink: &mut dyn Write| frozen.write_to(&mut Counted { sink, bytes: &shared.saved_bytes }))
}

struct Counted<'a> {
    sink: &'a mut dyn Write,
    bytes: &'a AtomicU64,
}

impl Write for Counted<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.sink.write(bytes)?;
        self.bytes.fetch_add(written as u64, Ordering::Relaxed);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.sink.flush()
    }
}

/// Runs what builds a whole state, on a thread that ends with it. Allocators keep a heap for each
/// thread: what apply frees in that of an idle thread of the pool would not be used again.
pub(super) fn load_aside<T: Send + 'static>(load: impl FnOnce() -> T + Send + 'static) -> T {
    if sim::is_simulated() {
        return offload(load);
    }
    offload(|| thread::spawn(load).join().unwrap_or_else(|panic| resume_unwind(panic)))
}

/// Verifies the snapshot of `id` and passes it to the state machine. Returns the members at the
/// snapshot. Blocks the thread.
pub(super) fn restore<D: Disk, S: StateMachine>(
    store: &SnapshotStore<D>,
    id: EntryId,
    machine: &mut S,
    durable: Index,
    progress: &LoadProgress,
) -> Result<Membership, ReplicaError> {
    if id.index <= durable {
        // The state includes the snapshot already.
        return Ok(store.file(id)?.members().clone());
    }
    let mut reader =
        store.reader_with(id, &|done, total| progress.note_read(LoadStage::Check, done, total))?;
    let total = reader.state_bytes();
    let (meta, members) = (reader.meta().clone(), reader.members().clone());
    let buffered = io::BufReader::with_capacity(1 << 16, &mut reader);
    let restored = machine.restore(&mut Reported::new(buffered, total, progress));
    match restored {
        Ok(()) => Ok(members),
        Err(source) => Err(reader.take_damage().map_or(ReplicaError::Restore { meta, source }, Into::into)),
    }
}

/// Receives chunks and checks files; hides the type of the disk.
pub(super) trait SnapshotFiles: Send + Sync {
    /// Stores a chunk. Blocks the calling fiber only.
    fn receive(&self, chunk: SnapshotChunk) -> SnapshotAck;

    /// Checks the file of a snapshot. Blocks the calling fiber only.
    fn check(&self, id: EntryId, check: SnapshotCheck) -> Result<(), SnapshotError>;
}

/// The receiving side of transfers.
pub(super) struct Receiving<D: Disk, O> {
    pub(super) shared: Arc<Shared>,
    pub(super) store: Arc<SnapshotStore<D>>,
    pub(super) events: Sender<ReplicaEvent<O>>,
    pub(super) id: NodeId,
    /// `None` while a chunk is being written.
    pub(super) spool: Mutex<Option<Spool<D>>>,
}

impl<D: Disk, O: Send + 'static> SnapshotFiles for Receiving<D, O> {
    fn receive(&self, chunk: SnapshotChunk) -> SnapshotAck {
        // A leader may have become a member by a change that this node has not heard of.
        let is_known =
            self.shared.leader() == Some(chunk.from) || self.shared.members().get(chunk.from).is_some();
        if chunk.to != self.id || chunk.from == self.id || !is_known {
            return SnapshotAck::Refused(ChunkRefusal::Unavailable);
        }
        if chunk.term < self.shared.term() {
            return SnapshotAck::Refused(ChunkRefusal::Stale);
        }
        if self.shared.is_stopping() || !(self.shared.is_witness || self.shared.disk.may_receive()) {
            return SnapshotAck::Refused(ChunkRefusal::Unavailable);
        }
        let (from, term) = (chunk.from, chunk.term);
        let index = chunk.meta.last.index;
        let total = chunk.total;
        // A transfer begins with the checksum. Later chunks have taken a part of the room already.
        let is_first = chunk.offset == total.saturating_sub(CHECKSUM_BYTES);
        if let Some(room) = self.shared.disk.lacking_room(total).filter(|_| is_first) {
            return self.refuse(
                from,
                index,
                format!("it has {total} bytes, and the disk has room for {room}"),
            );
        }
        // A witness that only shortens its log does not load meanwhile.
        let is_fetched = self.shared.is_witness && index <= self.shared.last_entry().index;
        if is_fetched {
            self.shared.saved_bytes.fetch_add(chunk.data.len() as u64, Ordering::Relaxed);
        }
        match self.store_chunk(chunk) {
            Ok((SnapshotAck::Complete(meta), members)) => {
                self.shared.snapshot_failures.lock(|failures| failures.receive = None);
                let event = ReplicaEvent::SnapshotReceived { from, term, meta: meta.clone(), members };
                match self.events.send(event) {
                    Ok(()) => SnapshotAck::Complete(meta),
                    Err(_) => SnapshotAck::Refused(ChunkRefusal::Unavailable),
                }
            }
            Ok((ack, _)) => {
                if let SnapshotAck::Wanted { offset } = ack
                    && !is_fetched
                {
                    self.shared.progress.note_received(index, offset, total);
                }
                ack
            }
            Err(error) => self.refuse(from, index, error.to_string()),
        }
    }

    fn check(&self, id: EntryId, check: SnapshotCheck) -> Result<(), SnapshotError> {
        let store = self.store.clone();
        offload(move || match check {
            SnapshotCheck::Ends => store.file(id)?.check_length(),
            SnapshotCheck::Whole => store.reader(id).map(drop),
        })
    }
}

impl<D: Disk, O> Receiving<D, O> {
    /// Reports why the snapshot at `index` cannot be stored.
    fn refuse(&self, from: NodeId, index: Index, error: String) -> SnapshotAck {
        tracing::warn!(error, %from, "cannot store a snapshot");
        self.shared.snapshot_failures.lock(|failures| {
            failures.receive = Some(error);
            failures.receive_index = index;
        });
        SnapshotAck::Refused(ChunkRefusal::Unavailable)
    }

    /// Returns also the members at the snapshot, if it is complete.
    fn store_chunk(&self, chunk: SnapshotChunk) -> Result<(SnapshotAck, Membership), SnapshotError> {
        let mut guard = self.spool.lock();
        // `None` if a fiber was cancelled while it wrote: then the transfer starts over.
        let mut spool = guard.take().unwrap_or_else(|| Spool::new(self.store.clone()));
        let store = self.store.clone();
        let (spool, result) = offload(move || {
            let result = spool.receive(&chunk).and_then(|ack| match &ack {
                SnapshotAck::Complete(meta) => match store.file(meta.last) {
                    Ok(file) => Ok((ack, file.members().clone())),
                    // The snapshot was received before, and a later one has replaced it.
                    Err(SnapshotError::Missing { .. }) => Ok((ack, Membership::default())),
                    Err(error) => Err(error),
                },
                _ => Ok((ack, Membership::default())),
            });
            (spool, result)
        });
        *guard = Some(spool);
        result
    }
}
