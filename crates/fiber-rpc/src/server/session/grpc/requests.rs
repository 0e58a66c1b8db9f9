//! The requests of a gRPC session: from an HTTP/2 stream to [`Call::handle`].
//!
//! A unary call begins when its request is complete. A stream begins with its headers, and its
//! messages follow as its handler takes them. Whatever waits here counts for the limits of calls.

use std::mem::take;
use std::sync::atomic::Ordering;
use std::task::Context;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::time;
use h2::RecvStream;
use h2::server::SendResponse;
use http::{Method, StatusCode};

use super::{Exchange, Response, Session};
use crate::frame::credit::cost;
use crate::frame::{Frame, Header, flags};
use crate::grpc::headers::{self, Properties};
use crate::grpc::{BadMessage, Chunk, Inbox};
use crate::message::Message;
use crate::reflection::MethodKind;
use crate::server::dispatch::Call;
use crate::server::grpc_services::health;
use crate::server::reserved::Reserved;
use crate::server::session::stranger::MAX_MESSAGE_BYTES;
use crate::status::{Code, Status};

/// The memory of a stream in h2 and in the session, beside its metadata and its messages.
const STREAM_BYTES: usize = 1 << 10;

/// The incoming direction of an [`Exchange`].
pub(super) struct Request {
    stage: Stage,
    /// When the message in progress is too slow; `None` while the peer is not the one to act.
    due: Option<Instant>,
}

enum Stage {
    /// The call has not begun.
    Waiting(Box<Waiting>),
    /// The call is a stream whose messages still arrive.
    Streaming(Inbox),
    /// Nothing more is read.
    Read,
}

struct Waiting {
    header: Header,
    inbox: Inbox,
    since: Instant,
    /// The memory that the call holds without its message.
    bytes: usize,
}

/// Why a request is not read to its end.
enum Refusal {
    /// The peer has reset the stream.
    Reset,
    Message(BadMessage),
    Status(Status),
}

impl From<h2::Error> for Refusal {
    fn from(_: h2::Error) -> Refusal {
        Refusal::Reset
    }
}

impl From<BadMessage> for Refusal {
    fn from(error: BadMessage) -> Refusal {
        Refusal::Message(error)
    }
}

impl From<Status> for Refusal {
    fn from(status: Status) -> Refusal {
        Refusal::Status(status)
    }
}

impl Session<'_> {
    /// Handles a new stream.
    pub(super) fn accept(&mut self, request: http::Request<RecvStream>, mut respond: SendResponse<Chunk>) {
        let (head, body) = request.into_parts();
        if head.method != Method::POST || !headers::is_grpc(&head.headers) {
            let mut response = http::Response::new(());
            *response.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
            // It fails if the peer has reset the stream.
            let _ = respond.send_response(response, true);
            return;
        }
        let call_id = u64::from(respond.stream_id().as_u32());
        let path = head.uri.path().strip_prefix('/').unwrap_or_default();
        let (service, method) = path.rsplit_once('/').unwrap_or((path, ""));
        let checked = Properties::read(&head.headers).and_then(|properties| {
            let limit = self.check_login(service, method)?;
            Ok((properties, limit, self.kind_of(service, method)?))
        });
        let (properties, limit, kind) = match checked {
            Ok(checked) => checked,
            Err(status) => {
                self.count_refusal(service, method, &status);
                return Response::new(respond, Default::default(), false).fail(&status);
            }
        };
        let Properties { deadline_us, encoding, trace_context, metadata } = properties;
        let is_stream = kind != MethodKind::Unary;
        let bytes = STREAM_BYTES + path.len() + trace_context.len() + metadata.memory();
        let header = Header {
            service_name: Bytes::copy_from_slice(service.as_bytes()),
            method_name: Bytes::copy_from_slice(method.as_bytes()),
            call_id,
            deadline_us,
            compression: encoding.to_wire(),
            flags: if is_stream { flags::STREAM } else { 0 },
            trace_context,
            metadata: metadata.into_entries(),
            ..Header::default()
        };
        let limit = limit.min(self.shared.limit_of(&header.service_name, &header.method_name));
        let waiting = Waiting { header, inbox: Inbox::new(body, encoding, limit), since: time::now(), bytes };
        let exchange = Exchange {
            request: Request { stage: Stage::Waiting(Box::new(waiting)), due: None },
            response: Response::new(respond, encoding, is_stream),
            waker: self.events.call_waker(call_id),
        };
        self.advance(call_id, Box::new(exchange));
    }

    /// Handles whatever has happened to a stream.
    pub(super) fn receive(&mut self, call_id: u64) {
        if let Some(exchange) = self.exchanges.remove(&call_id) {
            self.advance(call_id, exchange);
        }
    }

    /// Refuses the messages that arrive more slowly than `frame_timeout` allows.
    pub(super) fn refuse_slow_requests(&mut self, now: Instant) {
        let is_late =
            |_: &u64, exchange: &mut Box<Exchange>| exchange.request.due.is_some_and(|due| due <= now);
        for (call_id, exchange) in Vec::from_iter(self.exchanges.extract_if(is_late)) {
            let status = Status::refusal(Code::DeadlineExceeded, "a message was not complete in time");
            self.refuse(call_id, exchange, status.into());
        }
    }

    /// Applies the server's [`Admission`](crate::Admission). Returns the longest message that it
    /// allows.
    fn check_login(&mut self, service: &str, method: &str) -> Result<usize, Status> {
        let Some(admission) = self.shared.admission.as_ref().filter(|_| !self.has_logged_in) else {
            return Ok(usize::MAX);
        };
        let cx = self.connection.context();
        let Err(mut status) = admission.check_login(&cx) else {
            self.has_logged_in = true;
            return Ok(usize::MAX);
        };
        if service == admission.login_service() || health::is_probe(service, method) {
            // A call that was reset has left the table, but its handler may still run. So may that
            // of the previous answer.
            if self.exchanges.is_empty() && self.unsent.is_empty() && self.connection.calls_running() <= 1 {
                return Ok(MAX_MESSAGE_BYTES);
            }
            status =
                Status::refusal(Code::Overloaded, "a connection makes one call at a time before its login");
        }
        admission.note_refusal(&cx, service, &status);
        Err(status)
    }

    /// HTTP/2 does not show whether a call is a stream, so its service is asked. A method that does
    /// not exist is refused at once: the caller of a stream may wait before it sends anything.
    fn kind_of(&self, service: &str, method: &str) -> Result<MethodKind, Status> {
        let methods = self.shared.services.get(service.as_bytes());
        let service = &methods.ok_or_else(|| Status::unknown_service(service))?.service;
        let kind = service.method_kind(method);
        if kind == MethodKind::Unary && service.descriptor().is_some_and(|it| it.method(method).is_none()) {
            return Err(Status::unknown_method(service.name(), method));
        }
        Ok(kind)
    }

    /// Reads what a stream has received, and puts it into the table unless it has ended.
    fn advance(&mut self, call_id: u64, mut exchange: Box<Exchange>) {
        match self.read(call_id, &mut exchange) {
            Ok(()) => drop(self.exchanges.insert(call_id, exchange)),
            Err(refusal) => self.refuse(call_id, exchange, refusal),
        }
        // An inline method has answered already, and its reply may pause the next call.
        self.send_queued();
    }

    fn read(&mut self, call_id: u64, exchange: &mut Exchange) -> Result<(), Refusal> {
        let Exchange { request: Request { stage, due }, response, waker } = exchange;
        let cx = &mut Context::from_waker(waker);
        if response.is_reset(cx) {
            return Err(Refusal::Reset);
        }
        if let Stage::Waiting(waiting) = stage {
            waiting.inbox.fill(cx)?;
            let Some(message) = self.await_request(waiting, due)? else { return Ok(()) };
            let is_stream = waiting.header.has(flags::STREAM);
            self.begin(take(&mut waiting.header), message, waiting.since);
            *due = None;
            *stage = match std::mem::replace(stage, Stage::Read) {
                Stage::Waiting(waiting) if is_stream => Stage::Streaming(waiting.inbox),
                _ => Stage::Read,
            };
        }
        if let Stage::Streaming(inbox) = stage {
            inbox.fill(cx)?;
            if self.deliver(call_id, inbox, due)? {
                *stage = Stage::Read;
            }
        }
        Ok(())
    }

    /// Returns the arguments of a call that can begin. Those of a stream are empty.
    fn await_request(
        &mut self,
        waiting: &mut Waiting,
        due: &mut Option<Instant>,
    ) -> Result<Option<Message>, Refusal> {
        let Waiting { header, inbox, bytes, .. } = waiting;
        let service = str::from_utf8(&header.service_name).unwrap_or_default();
        if self.unsent.pauses_calls() {
            *due = None;
            self.reserved.resize(header.call_id, service, 0, *bytes + inbox.len())?;
            return Ok(None);
        }
        if header.has(flags::STREAM) {
            return Ok(Some(Message { compression: header.compression, ..Message::default() }));
        }
        if inbox.has_second() {
            return Err(BadMessage::Malformed("a unary call has more than one message").into());
        }
        let size = inbox.next_size()?.unwrap_or(0);
        if !inbox.has_ended() || Reserved::is_long(size) {
            self.await_message(header.call_id, service, (size, *bytes), due)?;
        }
        if !inbox.has_ended() {
            inbox.ask_for_rest()?;
            return Ok(None);
        }
        Ok(Some(inbox.take()?.ok_or(BadMessage::Malformed("a unary call has no message"))?))
    }

    /// Reserves the memory of a message that is arriving, and sets the time by which it is due.
    fn await_message(
        &mut self,
        call_id: u64,
        service: &str,
        (size, beside): (usize, usize),
        due: &mut Option<Instant>,
    ) -> Result<(), Status> {
        if self.reserved.resize(call_id, service, size, beside)? || due.is_none() {
            let limits = &self.shared.limits;
            let transfer = Duration::from_secs(size as u64 / limits.min_bytes_per_second.max(1));
            *due = time::now().checked_add(limits.frame_timeout.saturating_add(transfer));
        }
        Ok(())
    }

    /// Hands a call to the dispatch. Its answer, or its refusal, comes through the outbox.
    fn begin(&mut self, mut header: Header, message: Message, since: Instant) {
        let call_id = header.call_id;
        self.has_begun_call = true;
        self.early_resets = self.early_resets.saturating_sub(1);
        let reservation = self.reserved.release(call_id).and_then(|arrived| arrived.reservation);
        header.original_size = message.original_size;
        let frame = &mut Frame { header, payload: message.payload };
        Call::handle(self.shared, self.connection, frame, false, since).expect("h2 uses no number twice");
        if let Some(reservation) = reservation {
            drop(self.connection.running.with(|running| running.hold(call_id, reservation)));
        }
    }

    /// Passes messages to a stream while it has room. Returns whether the last one is passed.
    fn deliver(
        &mut self,
        call_id: u64,
        inbox: &mut Inbox,
        due: &mut Option<Instant>,
    ) -> Result<bool, Refusal> {
        // Without a stream, the call has ended and its status is in the outbox.
        let Some(stream) = self.connection.running.read(|running| running.stream(call_id)) else {
            return Ok(true);
        };
        let flow = self.connection.flow();
        while inbox.len() > 0 {
            if !stream.core.has_room() || !flow.has_room() {
                *due = None;
                return Ok(false);
            }
            let size = inbox.next_size()?.unwrap_or(0);
            if !inbox.has_first() || Reserved::is_long(size) {
                self.await_message(call_id, "", (size, 0), due)?;
            }
            let Some(message) = inbox.take()? else { return Ok(false) };
            self.reserved.release(call_id);
            *due = None;
            let had_room = flow.arrive(cost(message.payload.len())).is_ok() && stream.deliver(message);
            // A stream that its handler closes meanwhile gets more room, not less.
            assert!(had_room, "only the session takes the room of call {call_id}");
        }
        if inbox.has_ended() {
            stream.core.finish(false);
        }
        Ok(inbox.has_ended())
    }

    /// Ends a request early. If its handler runs, the handler gets the error and ends the call.
    fn refuse(&mut self, call_id: u64, mut exchange: Box<Exchange>, refusal: Refusal) {
        self.reserved.release(call_id);
        let status = match refusal {
            Refusal::Reset => {
                self.early_resets += usize::from(matches!(exchange.request.stage, Stage::Waiting(_)));
                return self.connection.cancel(self.shared, call_id);
            }
            Refusal::Message(error @ BadMessage::TooLarge { .. }) => {
                exchange.response.note_too_large();
                Status::refusal(Code::InvalidArgument, error.to_string())
            }
            Refusal::Message(error) => Status::refusal(Code::Internal, error.to_string()),
            Refusal::Status(status) => status,
        };
        if let Stage::Waiting(waiting) = &exchange.request.stage {
            let name = |name| str::from_utf8(name).unwrap_or_default();
            self.count_refusal(
                name(&waiting.header.service_name),
                name(&waiting.header.method_name),
                &status,
            );
            return exchange.response.fail(&status);
        }
        if let Some(stream) = self.connection.running.read(|running| running.stream(call_id)) {
            stream.fail(Status::new(status.code(), status.message().to_owned()));
        }
        exchange.request = Request { stage: Stage::Read, due: None };
        self.exchanges.insert(call_id, exchange);
    }

    /// Counts a call that does not reach the dispatch.
    fn count_refusal(&self, service: &str, method: &str, status: &Status) {
        self.shared.counters.calls.fetch_add(1, Ordering::Relaxed);
        self.shared.count_refusal(service, method, status.code());
    }
}
