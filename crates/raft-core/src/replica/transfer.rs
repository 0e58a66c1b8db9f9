//! Sends a snapshot to a peer, with a window of chunks in flight.
//!
//! A *burst* sends consecutive chunks, each on a fiber of its own, while the answers keep up. If a
//! chunk is lost, the burst ends, and the next one begins at the byte that the receiver wants, with
//! a window of one chunk.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use fiber_runtime::sync::channel;
use fiber_runtime::{offload, time};

use crate::core::{EntryId, NodeId, SnapshotMeta, Term, WITNESS_WINDOW_BYTES};
use crate::snapshot::{
    CHECKSUM_BYTES, ChunkRefusal, SnapshotAck, SnapshotChunk, SnapshotError, SnapshotFile, SnapshotStore,
    WINDOW_BYTES,
};
use crate::wal::Disk;

use super::config::ReplicaConfig;
use super::shared::Shared;
use super::transport::{Transport, TransportError};

/// Bursts in a row without progress after which a transfer ends.
const MAX_STALLED_CHUNKS: u32 = 3;

/// Ticks to wait after a failed transfer before the core may ask for another, and after a lost
/// chunk.
const RETRY_TICKS: u32 = 20;

/// The most times that [`RETRY_TICKS`] double, once for each failure, while the peer refuses.
const MAX_DOUBLINGS: u32 = 4;

/// A transfer without answers ends after this many times the timeout of one chunk.
const MAX_CHUNK_TIMEOUTS: u32 = 3;

/// The most chunks in flight, however small they are.
const MAX_CHUNKS: u64 = 64;

/// Chunks in flight at the beginning. Each timely answer adds one, so that chunks on a narrow link
/// do not all time out.
const FIRST_CHUNKS: u64 = 4;

/// The timeout of a chunk doubles when it has passed, up to this factor. Otherwise no chunk would
/// ever cross a narrow link.
const MAX_TIMEOUT_FACTOR: u32 = 4;

/// How many chunks may be in flight, and for how long.
struct Window {
    chunks: u64,
    /// The factor of [`ReplicaConfig::chunk_timeout`].
    timeout_factor: u32,
    /// The most that the receiver takes.
    limit: u64,
    /// The shortest time that an answer took. What the transport knows may be from before the peer
    /// went away.
    round_trip: Duration,
}

impl Window {
    fn new(chunk_bytes: usize, is_to_witness: bool) -> Window {
        let bytes = if is_to_witness { WITNESS_WINDOW_BYTES as u64 } else { WINDOW_BYTES };
        let limit = (bytes / chunk_bytes as u64).clamp(1, MAX_CHUNKS);
        Window { chunks: limit.min(FIRST_CHUNKS), timeout_factor: 1, limit, round_trip: Duration::MAX }
    }

    /// Allows at most one chunk on a near link, and one more for each millisecond of a round trip.
    fn answered(&mut self, took: Duration, timeout: Duration) {
        self.round_trip = self.round_trip.min(took);
        let chunks = if took < timeout / 4 { self.chunks + 1 } else { self.chunks - 1 };
        self.chunks = chunks.clamp(1, self.limit.min(1 + self.round_trip.as_millis() as u64));
        if took < timeout / 4 {
            self.timeout_factor = 1;
        }
    }

    fn lost(&mut self, took: Duration, timeout: Duration) {
        self.chunks = 1;
        if took >= timeout * self.timeout_factor {
            self.timeout_factor = MAX_TIMEOUT_FACTOR.min(2 * self.timeout_factor);
        }
    }
}

/// Why a transfer has failed.
struct GaveUp {
    reason: String,
    /// The peer could not be reached, or could not accept more. It keeps the part that it has.
    is_cut_off: bool,
    /// The peer has answered that it cannot store the snapshot now.
    is_refused: bool,
    /// The own file of this snapshot is damaged.
    damaged: Option<EntryId>,
}

impl GaveUp {
    /// The own file of the snapshot `id` cannot be read.
    fn unreadable(id: EntryId, error: &SnapshotError) -> GaveUp {
        let damaged = error.is_damage().then_some(id);
        GaveUp { reason: error.to_string(), is_cut_off: false, is_refused: false, damaged }
    }
}

impl<R: Into<String>> From<R> for GaveUp {
    fn from(reason: R) -> GaveUp {
        GaveUp { reason: reason.into(), is_cut_off: false, is_refused: false, damaged: None }
    }
}

/// How a transfer has ended.
pub(super) struct TransferEnd {
    /// The snapshot that was sent, if all of it arrived.
    pub(super) sent: Option<SnapshotMeta>,
    /// The snapshot of which the peer may have a part.
    pub(super) part: Option<SnapshotMeta>,
    /// The own file of this snapshot is damaged.
    pub(super) damaged: Option<EntryId>,
}

/// One transfer to one peer.
pub(super) struct Transfer<D: Disk> {
    pub(super) config: Arc<ReplicaConfig>,
    pub(super) shared: Arc<Shared>,
    pub(super) store: Arc<SnapshotStore<D>>,
    pub(super) transport: Arc<dyn Transport>,
    pub(super) to: NodeId,
    pub(super) term: Term,
    /// The snapshot that is sent.
    pub(super) snapshot: Option<SnapshotMeta>,
    /// The transfers to this peer that have failed since the last complete one.
    pub(super) failures: u32,
}

impl<D: Disk> Transfer<D> {
    /// Streams the snapshot.
    pub(super) fn run(self) -> TransferEnd {
        match self.stream() {
            Ok(meta) => {
                let whose =
                    if self.shared.is_witness { "the snapshot of this witness" } else { "a snapshot" };
                tracing::info!(to = %self.to, index = meta.last.index, "sent {whose}");
                self.shared.snapshots_sent.fetch_add(1, Ordering::Relaxed);
                self.shared.snapshot_failures.lock(|failures| failures.send.remove(&self.to));
                TransferEnd { sent: Some(meta), part: None, damaged: None }
            }
            Err(GaveUp { reason, is_cut_off, is_refused, damaged }) => {
                tracing::warn!(to = %self.to, reason, "gave up sending a snapshot");
                if !is_cut_off && self.shared.term() == self.term {
                    self.shared.snapshot_failures.lock(|failures| failures.send.insert(self.to, reason));
                }
                self.rest(if is_refused { 1 << self.failures.min(MAX_DOUBLINGS) } else { 1 });
                TransferEnd { sent: None, part: self.snapshot.filter(|_| is_cut_off), damaged }
            }
        }
    }

    /// Waits for `periods` times [`RETRY_TICKS`], or for fewer if the term ends.
    fn rest(&self, periods: u32) {
        for _ in 0..periods {
            time::sleep(self.config.tick * RETRY_TICKS);
            if self.shared.is_stopping() || self.shared.term() != self.term {
                return;
            }
        }
    }

    fn stream(&self) -> Result<SnapshotMeta, GaveUp> {
        let id = self.snapshot.as_ref().ok_or("this node has no usable snapshot")?.last;
        let unreadable = |error| GaveUp::unreadable(id, &error);
        let store = self.store.clone();
        let file = Arc::new(offload(move || store.file(id)).map_err(unreadable)?);
        // Sends the checksum first: a receiver that has a part of this very file needs only the
        // rest.
        let (mut offset, mut stalled) = (file.bytes() - CHECKSUM_BYTES, 0);
        let is_to_witness = self.shared.members().get(self.to).is_some_and(|member| member.witness);
        let (mut window, mut heard) = (Window::new(self.config.chunk_bytes, is_to_witness), time::now());
        loop {
            let ack = match self.burst(&file, offset, &mut window)? {
                Ok(ack) => ack,
                Err(error) if time::now() >= heard + self.timeout(&window) * MAX_CHUNK_TIMEOUTS => {
                    return Err(GaveUp { is_cut_off: true, ..error.to_string().into() });
                }
                Err(_) => {
                    time::sleep(self.config.tick * RETRY_TICKS);
                    continue;
                }
            };
            heard = time::now();
            match ack {
                SnapshotAck::Complete(meta) if meta == *file.meta() => return Ok(meta),
                SnapshotAck::Complete(meta) => {
                    return Err(format!("the peer has another one: {meta:?}").into());
                }
                SnapshotAck::Wanted { offset: next } if next >= file.bytes() => {
                    return Err(format!("the peer wants byte {next} of {}", file.bytes()).into());
                }
                SnapshotAck::Wanted { offset: next } => {
                    stalled = if next > offset { 0 } else { stalled + 1 };
                    if stalled > MAX_STALLED_CHUNKS {
                        return Err(format!("the peer keeps asking for byte {next}").into());
                    }
                    offset = next;
                }
                SnapshotAck::Refused(reason) => {
                    if reason == ChunkRefusal::Damaged {
                        let store = self.store.clone();
                        offload(move || store.reader(id)).map_err(unreadable)?;
                    }
                    // A peer that is about to end, or has just started, keeps its part.
                    let is_cut_off = reason == ChunkRefusal::Unavailable;
                    return Err(GaveUp {
                        is_cut_off,
                        is_refused: is_cut_off,
                        ..format!("the peer refused it: {reason:?}").into()
                    });
                }
            }
        }
    }

    /// Sends chunks from `start` on, until the file ends or the receiver does not follow. Returns
    /// the answer that says most, or the error of a lost chunk if nothing was gained.
    fn burst(
        &self,
        file: &Arc<SnapshotFile<D>>,
        start: u64,
        window: &mut Window,
    ) -> Result<Result<SnapshotAck, TransportError>, GaveUp> {
        let length = self.config.chunk_bytes as u64;
        let (answer, answers) = channel::bounded(MAX_CHUNKS as usize);
        let (mut next, mut in_flight, mut wanted, mut lost) = (start, 0, None, None);
        loop {
            if self.shared.is_stopping() || self.shared.term() != self.term {
                return Err(format!("term {} is over", self.term).into());
            }
            let received = wanted.unwrap_or(start);
            let is_following = lost.is_none() && (start..=next).contains(&received);
            let end = file.bytes().min(received.saturating_add(window.chunks * length));
            while is_following && next < end && in_flight < window.chunks {
                let (chunk, answer) = (self.chunk(file, next)?, answer.clone());
                let (transport, timeout) = (self.transport.clone(), self.timeout(window));
                self.shared.spawn("snapshot-chunk", move || {
                    let sent = time::now();
                    let result = transport.snapshot_chunk(chunk, sent + timeout);
                    // The burst may have ended.
                    let _ = answer.send((result, time::now().saturating_duration_since(sent)));
                });
                (next, in_flight) = (file.bytes().min(next + length), in_flight + 1);
            }
            if in_flight == 0 {
                break;
            }
            in_flight -= 1;
            // The wait ends even if the fiber of the chunk has panicked.
            let ended =
                answers.recv_until(time::now() + self.config.chunk_timeout * (MAX_TIMEOUT_FACTOR + 1));
            match ended.map_err(|_| "the transport does not keep its deadline")? {
                (Ok(SnapshotAck::Wanted { offset }), took) => {
                    wanted = wanted.max(Some(offset));
                    window.answered(took, self.config.chunk_timeout);
                }
                (Ok(ack), _) => return Ok(Ok(ack)),
                (Err(error), took) => {
                    lost = Some(error);
                    window.lost(took, self.config.chunk_timeout);
                }
            }
        }
        let offset = wanted.unwrap_or(start);
        if lost.is_none() && next - start > length && (start..next).contains(&offset) {
            window.limit = (window.chunks / 4).max(1);
            window.chunks = window.limit;
        }
        Ok(lost.filter(|_| offset == start).map_or(Ok(SnapshotAck::Wanted { offset }), Err))
    }

    fn timeout(&self, window: &Window) -> Duration {
        self.config.chunk_timeout * window.timeout_factor
    }

    fn chunk(&self, file: &Arc<SnapshotFile<D>>, offset: u64) -> Result<SnapshotChunk, GaveUp> {
        let (source, length, meta) = (file.clone(), self.config.chunk_bytes, file.meta().clone());
        let data = offload(move || source.chunk(offset, length))
            .map_err(|error| GaveUp::unreadable(meta.last, &error))?;
        Ok(SnapshotChunk {
            from: self.config.core.id,
            to: self.to,
            term: self.term,
            meta,
            total: file.bytes(),
            offset,
            data,
        })
    }
}
