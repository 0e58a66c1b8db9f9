//! Code that both ends of a connection share: the write loop, and reads with deadlines.
//!
//! Each end has two fibers on one socket. Both run on one worker, so the reader handles everything
//! that is ready in its buffer before the writer runs, and one send takes all of it. Only
//! the writer of a channel [borrows another worker](fiber_runtime::run_stage) for large batches.

use std::cell::LazyCell;
use std::io;
use std::mem::MaybeUninit;
use std::net::Shutdown;
use std::ops::ControlFlow::{self, Break, Continue};
use std::time::{Duration, Instant};

use fiber_runtime::sync::Mutex;
use fiber_runtime::{Batch, cache, time, yield_last, yield_now};

use crate::disconnect::{Disconnect, HTTP2_PREFACE};
use crate::frame::{Decoded, Decoder, FrameError, FrameLimits, SendQueue};
use crate::outbox::{Items, Outbox, Taken};
use crate::transport::Transport;

/// Bytes the writer takes from the outbox at once. More would only delay a ping that is queued
/// meanwhile.
const MAX_BATCH: usize = 1 << 20;

/// The bytes of a [large batch](Batch::Large).
const LARGE_BATCH: usize = 128 << 10;

/// The time at which a batch is encoded. The clock is read when the first item asks for it.
pub(crate) type BatchTime = LazyCell<Instant>;

/// The sending side of a connection: the queued frames and those being sent. The writer fiber sends
/// them. The reader sends, too, when it has handled what arrived and the socket has room.
pub(crate) struct Sending<T> {
    pub(crate) outbox: Outbox<T>,
    /// The holder of this lock may take items and write to the socket, so frames never interleave.
    queue: Mutex<SendQueue>,
}

impl<T> Sending<T> {
    pub(crate) fn new(outbox: Outbox<T>) -> Sending<T> {
        Sending { outbox, queue: Mutex::new(SendQueue::default()) }
    }

    /// Returns the step that the writer fiber repeats. It breaks when the outbox is finished or
    /// closed, or the socket fails. `encode` turns an item into frames, given the time, or drops an
    /// item that is no longer wanted.
    pub(crate) fn writer(
        &self,
        stream: &Transport,
        mut encode: impl FnMut(T, &mut SendQueue, &BatchTime),
    ) -> impl FnMut() -> ControlFlow<Result<(), Disconnect>, Batch> {
        let mut items = Items::new();
        let mut idle = true;
        move || {
            // While long messages are being sent the writer does not wait: new frames are sent
            // between two of their parts.
            if idle {
                self.outbox.wait();
                // Other fibers are about to push as well, and one send takes all of it.
                yield_last();
            }
            let mut queue = self.queue.lock();
            match self.outbox.take(&mut items, MAX_BATCH) {
                Taken::Closed => return Break(Ok(())),
                Taken::Finished if queue.is_idle() => {
                    // The peer may have closed the connection already; then there is nothing to
                    // report.
                    let _ = stream.shutdown(Shutdown::Write);
                    return Break(Ok(()));
                }
                Taken::Some | Taken::Nothing | Taken::Finished => {}
            }
            let bytes = queue.waiting() + encode_all(&mut items, &mut queue, &mut encode);
            if let Err(error) = queue.write_to(&mut &*stream) {
                return Break(Err(Disconnect::Write(error)));
            }
            self.outbox.set_sending(queue.waiting());
            idle = queue.is_idle();
            drop(queue);
            if !idle {
                // If the socket always has room, the loop would starve the other fibers of this
                // worker.
                yield_now();
            }
            Continue(if bytes >= LARGE_BATCH { Batch::Large } else { Batch::Small })
        }
    }

    /// For the reader, after [`Outbox::hold_writer`]: sends as much as the socket takes at once.
    /// The writer handles the rest, and every error.
    pub(crate) fn flush(
        &self,
        stream: &Transport,
        items: &mut Items<T>,
        mut encode: impl FnMut(T, &mut SendQueue, &BatchTime),
    ) {
        if let Some(mut queue) = self.queue.try_lock()
            && queue.is_idle()
            && self.outbox.take(items, MAX_BATCH) == Taken::Some
        {
            encode_all(items, &mut queue, &mut encode);
            queue.try_write(|slices| stream.try_write_vectored(slices));
            if !queue.is_idle() {
                self.outbox.set_sending(queue.waiting());
                self.outbox.kick();
            }
        }
        self.outbox.release_writer();
    }
}

/// Returns the bytes of the items.
#[inline(never)]
fn encode_all<T>(
    items: &mut Items<T>,
    queue: &mut SendQueue,
    encode: &mut impl FnMut(T, &mut SendQueue, &BatchTime),
) -> usize {
    let now = BatchTime::new(time::now);
    let mut bytes = 0;
    while let Some((item, size)) = items.pop_front() {
        encode(item, queue, &now);
        bytes += size;
    }
    bytes
}

/// The minimum pace at which a frame must arrive.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadPace {
    /// A frame must be complete this long after its first byte ...
    pub(crate) frame_timeout: Duration,
    /// ... plus its size at this many bytes per second.
    pub(crate) min_bytes_per_second: u64,
}

/// Decodes the frames of a stream, and fails if the peer is slower than the minimum pace.
pub(crate) struct FrameReader {
    decoder: Decoder,
    pace: ReadPace,
    /// When the frame in progress must be complete.
    frame_deadline: Option<Instant>,
    /// Whether the size of the frame in progress is part of its deadline already.
    size_known: bool,
    /// While messages are arriving in parts: since when, and how many bytes of parts had arrived by
    /// then.
    parts_since: Option<(Instant, u64)>,
    /// The first frame, which is the greeting, has not come yet.
    greeting: bool,
    /// The first bytes of the connection. If the peer does not speak this protocol, they show which
    /// one it speaks.
    first: Vec<u8>,
}

/// How many first bytes are kept to recognise another protocol.
const FIRST: usize = 8;

impl FrameReader {
    pub(crate) fn new(limits: FrameLimits, pace: ReadPace) -> FrameReader {
        FrameReader {
            decoder: Decoder::new(limits),
            pace,
            frame_deadline: None,
            size_known: false,
            parts_since: None,
            greeting: true,
            first: Vec::new(),
        }
    }

    /// Reads once. Between frames it waits until `idle_deadline` (and then fails with `idle`),
    /// inside a frame as long as the frame may take. The greeting must meet both deadlines: an
    /// unknown peer gets no more time by sending one byte. Returns the bytes that have arrived.
    pub(crate) fn read(
        &mut self,
        stream: &Transport,
        idle_deadline: Option<Instant>,
        idle: Duration,
    ) -> Result<usize, Disconnect> {
        let pace_deadline = earlier(self.frame_deadline, self.parts_deadline());
        let deadline = if self.greeting {
            earlier(pace_deadline, idle_deadline)
        } else {
            pace_deadline.or(idle_deadline)
        };
        stream.set_read_deadline(deadline);
        let read = self.decoder.read_from_source(&mut &*stream);
        cache::prefetch(self);
        prefetch_stack();
        if self.first.is_empty() {
            let seen = self.decoder.buffered();
            self.first.extend_from_slice(&seen[..seen.len().min(FIRST)]);
            // A gRPC client waits for an answer before it has sent the bytes of a whole frame.
            if self.first.starts_with(HTTP2_PREFACE) {
                return Err(Disconnect::OtherProtocol("gRPC (HTTP/2)"));
            }
        }
        match read {
            Ok(0) if self.decoder.is_in_message() => Err(Disconnect::EofInFrame),
            Ok(0) => Err(Disconnect::Eof),
            Ok(bytes) => Ok(bytes),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(0),
            Err(error) if error.kind() == io::ErrorKind::TimedOut && pace_deadline.is_some() => {
                let timeout = self.pace.frame_timeout;
                Err(Disconnect::SlowFrame(if self.greeting { timeout.min(idle) } else { timeout }))
            }
            Err(error) if error.kind() == io::ErrorKind::TimedOut => Err(Disconnect::Idle(idle)),
            Err(error) => Err(Disconnect::Read(error)),
        }
    }

    /// Returns the next frame of the received bytes. Call it until it returns `None` before the
    /// next [`read`](Self::read).
    #[inline(always)]
    pub(crate) fn next_frame(&mut self) -> Result<Option<Decoded>, FrameError> {
        let decoded = self.decoder.next_frame();
        self.note_progress(matches!(decoded, Ok(Some(_))));
        decoded
    }

    /// Starts and ends the deadlines of frames and of messages in parts.
    fn note_progress(&mut self, has_frame: bool) {
        self.greeting &= !has_frame;
        if has_frame || !self.decoder.is_partial() {
            // The next frame has a deadline of its own. The skipped payload of an oversize frame
            // counts as one.
            self.frame_deadline = None;
            self.size_known = false;
        } else {
            self.run_clock();
        }
        if !self.decoder.has_parts() {
            self.parts_since = None;
        } else if self.parts_since.is_none() {
            self.parts_since = Some((time::now(), self.decoder.part_bytes()));
        }
    }

    /// The deadline by which messages that arrive in parts must have made progress: together they
    /// must keep the pace of one.
    fn parts_deadline(&self) -> Option<Instant> {
        let (since, before) = self.parts_since?;
        let arrived = self.decoder.part_bytes() - before;
        let allowed =
            self.pace.frame_timeout + Duration::from_secs(arrived / self.pace.min_bytes_per_second.max(1));
        since.checked_add(allowed)
    }

    /// Called when this side did not read for `time`, for reasons of its own: the peer's deadlines
    /// are extended by it.
    pub(crate) fn add_pause(&mut self, time: Duration) {
        self.frame_deadline = self.frame_deadline.and_then(|deadline| deadline.checked_add(time));
        self.parts_since = self.parts_since.map(|(since, before)| (since + time, before));
    }

    /// See [`Decoder::is_quiet`].
    pub(crate) fn is_quiet(&self) -> bool {
        self.decoder.is_quiet()
    }

    /// See [`Decoder::is_in_message`].
    pub(crate) fn is_in_message(&self) -> bool {
        self.decoder.is_in_message()
    }

    /// Returns the decoder, to change its limits.
    pub(crate) fn decoder(&mut self) -> &mut Decoder {
        &mut self.decoder
    }

    /// Returns the first bytes of the connection.
    pub(crate) fn first_bytes(&self) -> &[u8] {
        &self.first
    }

    /// Refuses the message of this call.
    pub(crate) fn refuse(&mut self, call_id: u64) {
        self.decoder.refuse(call_id);
    }

    /// Called when a frame is incomplete: starts its deadline, and extends it once when the size
    /// becomes known.
    #[cold]
    fn run_clock(&mut self) {
        let deadline = match self.frame_deadline {
            Some(deadline) => deadline,
            None => time::now() + self.pace.frame_timeout,
        };
        let missing = self.decoder.missing();
        let extension = if self.size_known || missing == 0 {
            Duration::ZERO
        } else {
            self.size_known = true;
            // Computed in fractions of a second, or a payload that takes less than one would get
            // none.
            let micros = u128::from(missing) * 1_000_000 / u128::from(self.pace.min_bytes_per_second.max(1));
            Duration::from_micros(u64::try_from(micros).unwrap_or(u64::MAX))
        };
        self.frame_deadline = Some(deadline.checked_add(extension).unwrap_or(deadline));
    }
}

/// Prefetches the stack below the caller, as much as the handling of a frame uses. With many
/// connections it leaves the cache during each wait, and would come back one line at a time.
#[inline(never)]
fn prefetch_stack() {
    cache::prefetch(&MaybeUninit::<[u8; 2800]>::uninit());
}

fn earlier(one: Option<Instant>, other: Option<Instant>) -> Option<Instant> {
    match (one, other) {
        (Some(one), Some(other)) => Some(one.min(other)),
        (one, other) => one.or(other),
    }
}
