//! One connection of a channel: its reader, its writer, and the events that they report to its
//! supervisor.

use std::net::{Shutdown, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::{time, yield_now};

use super::call_table::{Arrived, Calls, Unsent};
use super::ping::Pings;
use super::{Counters, Shared};
use crate::deadline;
use crate::disconnect::Disconnect;
use crate::error::{CallError, NotSent, Unknown};
use crate::flow::{ConnectionFlow, Delivered};
use crate::frame::credit::{cost, cost_of};
use crate::frame::{Decoded, Frame, Header, HeaderRef, Kind, LONG, SendQueue, flags};
use crate::frame_io::{FrameReader, Sending};
use crate::handshake::Peer;
use crate::message::Message;
use crate::outbox::{Items, Outbox};
use crate::signalled::Signalled;
use crate::status::{Code, Status};
use crate::target::Place;
use crate::transport::Transport;

/// Replies that are handed out before their callers run: the memory that waking them touched is
/// still in the processor's cache then.
const TURN: usize = 32;

/// A frame to be sent.
pub(super) enum Outbound {
    /// The request of an open call, or of a stream. The writer checks right before sending whether
    /// it is still wanted.
    Call(u64, Unsent),
    OneWay(Unsent),
    /// A one-way message whose payload the writer makes.
    Unencoded(Box<dyn FnOnce() -> Unsent + Send>),
    Ping(u64),
    /// A call that was sent is no longer wanted.
    Cancel(u64),
    /// A message of a stream; its credit is spent.
    Message(u64, Message),
    /// No more messages in this stream.
    End(u64),
    /// More credit for a stream, or with 0 for all of them together.
    Window(u64, u64),
}

/// Events for the supervisor.
#[derive(Default)]
pub(super) struct Events {
    /// The reader or the writer ended, for this reason.
    pub(super) ended: Option<Disconnect>,
    pub(super) pong: bool,
    /// A call was not answered in time.
    pub(super) suspect: bool,
    /// The owner closes the channel.
    pub(super) close: bool,
    /// The server has sent its first go-away.
    pub(super) going_away: bool,
    /// The last call of a connection that is going away ended.
    pub(super) drained: bool,
}

impl Events {
    fn any(&self) -> bool {
        self.ended.is_some() || self.pong || self.suspect || self.close || self.going_away || self.drained
    }
}

pub(super) struct Connection {
    pub(super) stream: Transport,
    /// The place of the target that answered, and its address.
    pub(super) place: Place,
    pub(super) peer: SocketAddr,
    /// The content of the server's greeting.
    pub(super) server: Peer,
    sending: Sending<Outbound>,
    pub(super) calls: Calls,
    pub(super) pings: Pings,
    /// The number of all one-way calls that keep their order.
    in_order_id: OnceLock<u64>,
    pub(super) flow: ConnectionFlow,
    pub(super) events: Signalled<Events>,
    /// Why the server accepts no new calls on this connection.
    going_away: OnceLock<Status>,
    start: Instant,
    /// Nanoseconds after `start` at which the last bytes arrived.
    received: AtomicU64,
}

impl Connection {
    pub(super) fn new(
        stream: Transport,
        place: Place,
        peer: SocketAddr,
        server: Peer,
        shared: &Shared,
    ) -> Connection {
        let config = &shared.config;
        Connection {
            stream,
            place,
            peer,
            sending: Sending::new(Outbox::new(config.outbox_frames, config.outbox_bytes, LONG)),
            calls: Calls::new(config.max_calls),
            pings: Pings::default(),
            in_order_id: OnceLock::new(),
            flow: ConnectionFlow::new(config.windows, server.windows),
            server,
            events: Signalled::new(Events::default()),
            going_away: OnceLock::new(),
            start: time::now(),
            received: AtomicU64::new(0),
        }
    }

    pub(super) fn outbox(&self) -> &Outbox<Outbound> {
        &self.sending.outbox
    }

    pub(super) fn is_going_away(&self) -> bool {
        self.going_away.get().is_some()
    }

    /// The server's reason, if it has sent a go-away.
    pub(super) fn went_away(&self) -> Option<Disconnect> {
        self.going_away.get().cloned().map(Disconnect::WentAway)
    }

    /// Whether a call has failed only because it raced with the go-away. Such a call was not
    /// executed, and may go to the next connection.
    pub(super) fn has_turned_away(&self, error: &CallError) -> bool {
        self.is_going_away()
            && match error {
                CallError::NotSent { reason, .. } => {
                    matches!(reason, NotSent::GoingAway | NotSent::Disconnected { .. })
                }
                CallError::Remote(status) => status.is_turned_away(),
                CallError::OutcomeUnknown { .. } => false,
            }
    }

    /// When the last bytes arrived; the start of the connection if none did.
    pub(super) fn last_received(&self) -> Instant {
        // Relaxed: a time stamp that guards nothing.
        self.start + Duration::from_nanos(self.received.load(Ordering::Relaxed))
    }

    pub(super) fn stamp(&self) {
        let nanos = time::now().saturating_duration_since(self.start).as_nanos();
        self.received.store(u64::try_from(nanos).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Waits for an event, at most until `deadline`.
    pub(super) fn next_event(&self, deadline: Option<Instant>) -> Option<Events> {
        self.events.wait(deadline, |events| events.any().then(|| std::mem::take(events)))
    }

    /// Called when a caller's deadline passed. The peer becomes suspect if it has been silent since
    /// the call began.
    pub(super) fn missed_deadline(&self, call_began: Instant) {
        if self.last_received() < call_began {
            self.events.update(|events| events.suspect = true);
        }
    }

    /// Called when a call ended. After the last call of a connection that is going away, the
    /// supervisor closes it.
    pub(super) fn call_ended(&self) {
        if self.is_going_away() && self.calls.len() == 0 {
            self.events.update(|events| events.drained = true);
        }
    }

    /// Notifies the server that this call is no longer wanted. This goes over the bound of the
    /// outbox, since a stream need not have a deadline by which the server would find out. Only
    /// calls that were sent are cancelled, so no more of these frames wait than calls may be open.
    pub(super) fn cancel(&self, id: u64) {
        self.outbox().push_over(Outbound::Cancel(id), 0);
    }

    /// Called when a message was taken out of a stream, or dropped: grants the server as much
    /// credit again.
    pub(super) fn return_credit(&self, cost: u64) {
        if cost > 0
            && let Some(credit) = self.flow.take(cost)
        {
            self.outbox().push_over(Outbound::Window(0, credit), 0);
        }
    }

    /// Ends the connection: wakes the fibers that wait for the socket, and fails the open calls.
    pub(super) fn end(&self, cause: &Arc<str>) {
        self.outbox().close();
        self.pings.end();
        self.flow.close();
        // It may be closed already.
        let _ = self.stream.shutdown(Shutdown::Both);
        let peer = self.peer;
        self.calls.fail_all(cause, |sent| {
            let cause = Arc::clone(cause);
            if sent {
                CallError::OutcomeUnknown { peer, reason: Unknown::ConnectionLost { cause } }
            } else {
                CallError::NotSent { peer, reason: NotSent::Disconnected { cause } }
            }
        });
    }

    /// Makes the supervisor end the connection.
    pub(super) fn report(&self, cause: Disconnect) {
        // The first of reader and writer to fail reports the cause; the other one only fails as a
        // result.
        self.events.update(|events| {
            events.ended.get_or_insert(cause);
        });
    }

    /// Returns the builder of this connection's fiber with that `task`.
    pub(super) fn fiber(&self, task: &str) -> fiber_runtime::FiberBuilder {
        fiber_runtime::FiberBuilder::new().name(format!("rpc {task} of the channel to {}", self.peer))
    }

    /// Body of the writer fiber.
    pub(super) fn write(&self) {
        let mut write = self.sending.writer(&self.stream, |item, queue, now| self.encode(item, queue, **now));
        if let Err(cause) = fiber_runtime::run_stage(|| self.fiber("writer"), |_| write()) {
            self.report(cause);
        }
    }

    fn encode(&self, item: Outbound, queue: &mut SendQueue, now: Instant) {
        match item {
            // The server would refuse the call, or close the connection before it answers.
            Outbound::Call(id, _) if self.is_going_away() => {
                self.calls
                    .complete(id, Err(CallError::NotSent { peer: self.peer, reason: NotSent::GoingAway }));
                self.call_ended();
            }
            Outbound::Call(id, unsent) => {
                let deadline = unsent.request.options.deadline;
                if self.calls.depart(id, deadline, now) {
                    let deadline_us = deadline::to_wire(Some(deadline), now);
                    push_request(
                        queue,
                        HeaderRef { deadline_us, ..HeaderRef::new(Kind::Request, id) },
                        unsent,
                    );
                }
            }
            Outbound::OneWay(unsent) => {
                // The parts need a call id, and messages with the same one keep their order.
                let id = match unsent.request.options.in_order {
                    true => *self.in_order_id.get_or_init(|| self.calls.spare_id()),
                    false if SendQueue::is_long(&unsent.message.payload) => self.calls.spare_id(),
                    false => 0,
                };
                push_request(queue, HeaderRef::new(Kind::OneWay, id), unsent);
            }
            Outbound::Unencoded(make) => self.encode(Outbound::OneWay(make()), queue, now),
            Outbound::Ping(id) => queue.push(HeaderRef::new(Kind::Ping, id), Bytes::new()),
            Outbound::Cancel(id) => {
                if let Some(credit) = queue.cancel(id) {
                    self.flow.grant(credit);
                }
                queue.push(HeaderRef::new(Kind::Cancel, id), Bytes::new());
            }
            Outbound::Message(id, Message { payload, compression, original_size }) => {
                let header = HeaderRef { compression, original_size, ..HeaderRef::new(Kind::Data, id) };
                queue.push(header, payload);
            }
            Outbound::End(id) => queue.push(HeaderRef::new(Kind::End, id), Bytes::new()),
            Outbound::Window(id, credit) => {
                queue.push(HeaderRef { credit, ..HeaderRef::new(Kind::Window, id) }, Bytes::new());
            }
        }
    }

    /// Body of the reader fiber. `reader` may hold bytes that followed the greeting.
    pub(super) fn read(&self, shared: &Shared, reader: FrameReader) {
        let cause = self.read_frames(shared, reader);
        self.outbox().release_writer();
        self.report(cause);
    }

    fn read_frames(&self, shared: &Shared, mut reader: FrameReader) -> Disconnect {
        let mut items = Items::new();
        loop {
            self.outbox().hold_writer();
            let mut handled = 0;
            loop {
                handled += 1;
                if handled % TURN == 0 {
                    yield_now();
                }
                match reader.next_frame() {
                    Err(error) => return error.into(),
                    Ok(None) => break,
                    Ok(Some(Decoded::Frame(frame))) => {
                        if let Err(cause) = self.handle(frame, shared) {
                            return cause;
                        }
                    }
                    Ok(Some(Decoded::Begin(header))) => {
                        if let Err(cause) = self.charge_credit(&header) {
                            return cause;
                        }
                        // A message that no caller waits for takes no memory.
                        if !self.calls.is_open(header.call_id) {
                            reader.refuse(header.call_id);
                            if header.kind() == Some(Kind::Data) && !header.has(flags::MORE) {
                                self.return_credit(cost_of(header.total_size()));
                            }
                        }
                    }
                    Ok(Some(Decoded::Skipped { size, .. })) => self.return_credit(cost_of(size)),
                    Ok(Some(Decoded::Oversize(header))) => {
                        if let Err(cause) = self.refuse_oversize(&header, shared) {
                            return cause;
                        }
                    }
                }
            }
            // The callers that were woken run first, so that their next calls leave in one send.
            yield_now();
            self.sending.flush(&self.stream, &mut items, |item, queue, now| self.encode(item, queue, **now));
            // Between frames there is no deadline: pings detect a silent peer.
            match reader.read(&self.stream, None, Duration::ZERO) {
                Ok(_) => {}
                Err(Disconnect::Eof) => return self.went_away().unwrap_or(Disconnect::Eof),
                Err(cause) => return cause,
            }
            self.stamp();
        }
    }

    fn handle(&self, frame: Frame, shared: &Shared) -> Result<(), Disconnect> {
        let Frame { header, payload } = frame;
        let call_id = header.call_id;
        match header.kind() {
            Some(Kind::Response) => {
                let outcome = match Status::from_wire(&header) {
                    None => {
                        let message = Message::of(&header, payload);
                        Ok(Arrived { message, metadata: header.metadata.into(), peer: self.peer })
                    }
                    Some(status) => Err(CallError::Remote(status)),
                };
                if !self.calls.complete(call_id, outcome) {
                    Counters::add(&shared.counters.late_replies);
                }
                self.call_ended();
            }
            Some(Kind::Data) => {
                if !header.is_announced() {
                    self.charge_credit(&header)?;
                }
                let message = Message::of(&header, payload);
                let cost = cost(message.payload.len());
                let delivered = match self.calls.stream(call_id) {
                    None => Ok(Delivered::Dropped(None)),
                    Some(stream) => stream.core.deliver(message),
                };
                match delivered {
                    Ok(Delivered::Kept) => {}
                    // The stream has ended on this side, and the server is notified: it needs no
                    // credit.
                    Ok(Delivered::Dropped(_)) => self.return_credit(cost),
                    Err(_) => return Err(Disconnect::Window { call_id }),
                }
            }
            Some(Kind::Window) => self.grant(call_id, header.credit),
            // The server has stopped in the middle of a message.
            Some(Kind::Cancel) if header.message_size > 0 => self.flow.forget(cost_of(header.message_size)),
            // Padding with a payload aligns the next frame, or is only a sign of life.
            Some(Kind::Padding) if payload.is_empty() => shared.counters.note_progress(call_id),
            Some(Kind::Pong) => {
                self.pings.answered(header.call_id);
                self.events.update(|events| events.pong = true);
            }
            Some(Kind::GoAway) => {
                let unexplained = || Status::new(Code::Unavailable, "no reason is given");
                self.note_go_away(Status::from_wire(&header).unwrap_or_else(unexplained));
            }
            // Requests are invalid here, and ignored; kinds of a newer version are skipped.
            _ => {}
        }
        Ok(())
    }

    /// Called when the server accepts no new calls on this connection.
    pub(super) fn note_go_away(&self, reason: Status) {
        if self.going_away.set(reason).is_ok() {
            self.events.update(|events| events.going_away = true);
        }
        // Without open calls the channel closes its side now, else after the last one.
        self.call_ended();
    }

    /// Adds credit for the messages of a stream, or with 0 for those of all streams together.
    pub(super) fn grant(&self, call_id: u64, credit: u64) {
        if call_id == 0 {
            self.flow.grant(credit);
        } else if let Some(stream) = self.calls.stream(call_id) {
            stream.core.grant(credit);
        }
    }

    /// Called when a message begins to arrive: a message of a stream needs credit.
    fn charge_credit(&self, header: &Header) -> Result<(), Disconnect> {
        if header.kind() == Some(Kind::Data) {
            let call_id = header.call_id;
            self.flow.arrive(cost_of(header.total_size())).map_err(|_| Disconnect::Window { call_id })?;
        }
        Ok(())
    }

    fn refuse_oversize(&self, header: &Header, shared: &Shared) -> Result<(), Disconnect> {
        self.charge_credit(header)?;
        let reason =
            Unknown::ReplyTooLarge { size: header.total_size(), limit: shared.config.frame.max_payload };
        let error = CallError::OutcomeUnknown { peer: self.peer, reason };
        let call_id = header.call_id;
        match header.kind() {
            Some(Kind::Response) => {
                self.calls.complete(call_id, Err(error));
            }
            // A message that this side refuses ends its stream.
            Some(Kind::Data) => {
                if self.calls.complete(call_id, Err(error)) {
                    self.cancel(call_id);
                }
                // The server may still cancel the rest of a message in parts.
                if !header.has(flags::MORE) {
                    self.return_credit(cost_of(header.total_size()));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

fn push_request(queue: &mut SendQueue, header: HeaderRef<'_>, unsent: Unsent) {
    let Unsent { request, message, stream } = unsent;
    let header = HeaderRef {
        service_name: request.service.as_bytes(),
        method_name: request.method.as_bytes(),
        trace_context: &request.options.trace_context,
        metadata: request.options.metadata.entries(),
        compression: message.compression,
        original_size: message.original_size,
        flags: if stream { flags::STREAM } else { 0 },
        ..header
    };
    queue.push(header, message.payload);
}
