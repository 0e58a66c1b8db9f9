//! The frames that a server receives: the reader fiber decodes and handles them.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use fiber_runtime::{cache, time, yield_now};

use super::{Connection, Outbound};
use crate::disconnect::{self, Disconnect};
use crate::flow::ConnectionFlow;
use crate::frame::credit::{cost, cost_of};
use crate::frame::{Decoded, Frame, Header, Kind, flags};
use crate::frame_io::{FrameReader, ReadPace};
use crate::handshake::{self, Rejection};
use crate::message::Message;
use crate::outbox::Items;
use crate::server::Shared;
use crate::server::dispatch::Call;
use crate::server::reserved::Reserved;
use crate::status::{Code, Status};

/// Payloads above the limit are skipped up to this many times the limit; beyond that the connection
/// is closed.
const SKIP_FACTOR: u64 = 16;

/// While much arrives, the server shows at this interval that it is alive. On a slow link, the
/// client's ping may wait behind its other bytes for longer than its timeout.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(250);

/// The server sums the time in which a message is incomplete, and reports progress for each such
/// interval. A short message on a fast link adds almost nothing, even if a read cuts it.
const REPORT_INTERVAL: Duration = Duration::from_millis(250);

impl Connection {
    /// Reads until the connection ends. The time for its greeting counts from `since`.
    pub(super) fn read_frames(self: &Arc<Self>, shared: &Arc<Shared>, since: Instant) -> Disconnect {
        let limits = &shared.limits;
        let pace = ReadPace {
            frame_timeout: limits.frame_timeout,
            min_bytes_per_second: limits.min_bytes_per_second,
        };
        let mut reader = FrameReader::new(limits.frame, pace);
        let mut reserved = Reserved::new(shared, self);
        let mut replies = Items::new();
        let mut idle = limits.handshake_timeout;
        let mut idle_since = since;
        if let Some(admission) = &shared.admission {
            let logged_in = self.await_login(shared, &**admission, &mut reader, &mut reserved, since);
            let handled =
                logged_in.and_then(|()| self.handle_all(shared, &mut reader, &mut reserved, time::now()));
            self.outbox().release_writer();
            if let Err(cause) = handled {
                return cause;
            }
            idle = limits.idle_timeout;
            idle_since = time::now();
        }
        let mut next_keepalive = idle_since + KEEPALIVE_INTERVAL;
        let mut incomplete_since = None;
        let (mut unreported, mut unreported_bytes) = (Duration::ZERO, 0);
        loop {
            if self.outbox().is_over() {
                let Some(waited) = self.wait_for_room() else { return Disconnect::Closed };
                reader.add_pause(waited);
                idle_since += waited;
            }
            let bytes = match reader.read(&self.stream, Some(idle_since + idle), idle) {
                Ok(bytes) => bytes,
                // A connection with running calls is not closed as idle.
                Err(Disconnect::Idle(_)) if self.calls_running() > 0 => {
                    idle_since = time::now();
                    continue;
                }
                Err(cause) => return cause,
            };
            // With many connections, this one has left the cache during the wait.
            cache::prefetch(&**self);
            let now = time::now();
            let frames = match self.handle_all(shared, &mut reader, &mut reserved, now) {
                Ok(frames) => frames,
                Err(cause) => return cause,
            };
            if frames > 0 {
                idle = limits.idle_timeout;
                idle_since = now;
            }
            if let Some(since) = incomplete_since {
                unreported += now.saturating_duration_since(since);
                unreported_bytes += bytes as u64;
            }
            incomplete_since = reader.is_in_message().then_some(now);
            if !reader.is_quiet() && self.client.get().is_some() {
                if unreported >= REPORT_INTERVAL {
                    unreported = Duration::ZERO;
                    next_keepalive = now + KEEPALIVE_INTERVAL;
                    self.push(Outbound::Probe { bytes: std::mem::take(&mut unreported_bytes) });
                } else if now >= next_keepalive {
                    next_keepalive = now + KEEPALIVE_INTERVAL;
                    self.push(Outbound::Keepalive);
                }
            }
            // Lets the writer and the calls run even if the socket always has more bytes, also
            // within one long message. Inline replies to a quiet peer leave at once, while the
            // connection is still in the CPU's cache.
            if !reader.is_quiet() || self.calls_running() > 0 {
                if shared.turns.are_taken() {
                    // It may take long until this fiber runs again.
                    self.outbox().release_writer();
                }
                yield_now();
            }
            self.sending.flush(&self.stream, &mut replies, |reply, queue, _| self.encode(reply, queue));
        }
    }

    /// Handles the frames that have arrived, and returns their number. It is not inlined, so that
    /// its variables lie in the part of the stack that the read has prefetched.
    #[inline(never)]
    fn handle_all(
        self: &Arc<Self>,
        shared: &Arc<Shared>,
        reader: &mut FrameReader,
        reserved: &mut Reserved,
        now: Instant,
    ) -> Result<usize, Disconnect> {
        let mut frames = 0;
        self.outbox().hold_writer();
        loop {
            let handled = match &mut reader.next_frame() {
                Ok(None) => return Ok(frames),
                Ok(Some(decoded)) if self.client.get().is_some() => {
                    self.handle(shared, decoded, reader, reserved, now)
                }
                Ok(Some(Decoded::Frame(frame))) => self.greet(frame),
                Ok(Some(_)) => Err(Rejection::NoGreeting.into()),
                Err(error) if self.client.get().is_none() => {
                    Err(disconnect::not_a_frame(error.clone(), reader.first_bytes()))
                }
                Err(error) => Err(error.clone().into()),
            };
            handled?;
            frames += 1;
            if self.outbox().is_over() {
                let waited = self.wait_for_room().ok_or(Disconnect::Closed)?;
                reader.add_pause(waited);
                self.outbox().hold_writer();
            }
        }
    }

    /// Handles the first frame: it must be a greeting, and is answered with the server's greeting.
    #[cold]
    pub(super) fn greet(&self, frame: &Frame) -> Result<(), Disconnect> {
        let client = handshake::accept(frame)?;
        let flow = ConnectionFlow::new(self.windows, client.windows);
        assert!(self.client.set((client, flow)).is_ok(), "only the reader greets, and once");
        self.push(Outbound::Hello);
        Ok(())
    }

    /// Handles a decoded frame, on the reader fiber.
    #[inline(always)]
    pub(super) fn handle(
        self: &Arc<Self>,
        shared: &Arc<Shared>,
        decoded: &mut Decoded,
        reader: &mut FrameReader,
        reserved: &mut Reserved,
        now: Instant,
    ) -> Result<(), Disconnect> {
        let frame = match decoded {
            Decoded::Frame(frame) => frame,
            Decoded::Begin(header) => return self.begin_long(header, reader, reserved, now),
            Decoded::Skipped { size, .. } => {
                self.return_credit(cost_of(*size));
                return Ok(());
            }
            Decoded::Oversize(header) => {
                self.charge_credit(header)?;
                return self.refuse_oversize(shared, header);
            }
        };
        let Some(kind @ (Kind::Request | Kind::OneWay)) = frame.header.kind() else {
            return self.handle_other(shared, frame, reserved);
        };
        let call_id = frame.header.call_id;
        let arrived = reserved.release(call_id);
        Call::handle(shared, self, frame, kind == Kind::OneWay, arrived.as_ref().map_or(now, |it| it.since))?;
        if let Some(reservation) = arrived.and_then(|it| it.reservation) {
            drop(self.running.with(|running| running.hold(call_id, reservation)));
        }
        Ok(())
    }

    /// Handles the header of a long message: reserves room for the message, or refuses it.
    #[inline(never)]
    fn begin_long(
        &self,
        header: &Header,
        reader: &mut FrameReader,
        reserved: &mut Reserved,
        now: Instant,
    ) -> Result<(), Disconnect> {
        self.charge_credit(header)?;
        let wanted = match header.kind() {
            Some(Kind::Request | Kind::OneWay) => reserved.reserve(header, now),
            Some(Kind::Data) => self.check_stream(header).and_then(|()| reserved.reserve(header, now)),
            // No other kind of frame needs a long payload.
            _ => Err(Status::invalid_argument("a frame of this kind has no long payload")),
        };
        if let Err(status) = wanted {
            reader.refuse(header.call_id);
            self.refuse(header, status);
        }
        Ok(())
    }

    /// Handles a frame that begins no call.
    #[inline(never)]
    fn handle_other(
        &self,
        shared: &Shared,
        frame: &mut Frame,
        reserved: &mut Reserved,
    ) -> Result<(), Disconnect> {
        let call_id = frame.header.call_id;
        match frame.header.kind() {
            Some(Kind::Ping) => self.push(Outbound::Pong { call_id }),
            Some(Kind::Data) => {
                if !frame.header.is_announced() {
                    self.charge_credit(&frame.header)?;
                } else {
                    reserved.release(call_id);
                }
                let message = Message::of(&frame.header, std::mem::take(&mut frame.payload));
                match self.running.read(|running| running.stream(call_id)) {
                    Some(stream) => {
                        if !stream.deliver(message) {
                            return Err(Disconnect::Window { call_id });
                        }
                    }
                    // The call has ended.
                    None => self.return_credit(cost(message.payload.len())),
                }
            }
            Some(Kind::End) => {
                if let Some(stream) = self.running.read(|running| running.stream(call_id)) {
                    stream.core.finish(false);
                }
            }
            Some(Kind::Window) => self.grant(call_id, frame.header.credit),
            Some(Kind::Cancel) => {
                if frame.header.message_size > 0 {
                    self.flow().forget(cost_of(frame.header.message_size));
                }
                reserved.release(call_id);
                self.cancel(shared, call_id);
            }
            // Responses are invalid here, and ignored; kinds of a newer version are skipped.
            _ => {}
        }
        Ok(())
    }

    /// Adds credit for the messages of a stream, or with 0 for those of all streams together.
    pub(super) fn grant(&self, call_id: u64, credit: u64) {
        if call_id == 0 {
            self.flow().grant(credit);
        } else if let Some(stream) = self.running.read(|running| running.stream(call_id)) {
            stream.core.grant(credit);
        }
    }

    /// Handles Cancel: notifies the call's method and drops the unsent rest of its reply.
    pub(super) fn cancel(&self, shared: &Shared, call_id: u64) {
        if let Some(interrupted) = self.running.with(|running| running.cancel(call_id)) {
            shared.counters.cancelled.fetch_add(1, Ordering::Relaxed);
            interrupted.notify();
        }
        self.push(Outbound::Stop { call_id });
    }

    /// Stops reading from a peer that does not read its replies; the write timeout ends this wait.
    /// Returns how long it took, `None` if the connection has ended.
    #[cold]
    fn wait_for_room(&self) -> Option<Duration> {
        self.outbox().release_writer();
        let begin = time::now();
        self.outbox().wait_crowd();
        (!self.outbox().is_closed()).then(|| time::now().saturating_duration_since(begin))
    }

    /// Refuses a message that is too large: answers its request, or ends its stream. Its bytes are
    /// skipped. If there are too many to skip, the connection is closed.
    #[cold]
    fn refuse_oversize(&self, shared: &Shared, header: &Header) -> Result<(), Disconnect> {
        let (size, limit) = (header.total_size(), shared.limits.frame.max_payload);
        let message = format!("a message of {size} bytes exceeds the limit of {limit}");
        self.refuse(header, Status::refusal(Code::InvalidArgument, message));
        let hopeless = header.args_size > SKIP_FACTOR.saturating_mul(limit as u64);
        if hopeless {
            return Err(crate::frame::FrameError::PayloadTooLarge { size: header.args_size, limit }.into());
        }
        Ok(())
    }

    /// Sends the reason why a message is refused.
    #[cold]
    fn refuse(&self, header: &Header, status: Status) {
        let call_id = header.call_id;
        match header.kind() {
            Some(Kind::Request) => self.push(Outbound::failure(call_id, status)),
            Some(Kind::Data) => {
                if let Some(stream) = self.running.read(|running| running.stream(call_id)) {
                    stream.fail(Status::invalid_argument(status.message().to_owned()));
                }
                // The client may still cancel the rest of a message in parts.
                if !header.has(flags::MORE) {
                    self.return_credit(cost_of(header.total_size()));
                }
            }
            _ => {}
        }
    }

    /// Called when a message begins to arrive: a message of a stream needs credit.
    fn charge_credit(&self, header: &Header) -> Result<(), Disconnect> {
        if header.kind() == Some(Kind::Data) {
            let call_id = header.call_id;
            self.flow().arrive(cost_of(header.total_size())).map_err(|_| Disconnect::Window { call_id })?;
        }
        Ok(())
    }

    /// Checks whether a long message of a stream is still wanted, and not too large.
    fn check_stream(&self, header: &Header) -> Result<(), Status> {
        if header.kind() != Some(Kind::Data) {
            return Ok(());
        }
        match self.running.read(|running| running.stream(header.call_id)) {
            Some(stream) => stream.check_size(header.total_size()),
            None => Err(Status::cancelled()),
        }
    }
}
