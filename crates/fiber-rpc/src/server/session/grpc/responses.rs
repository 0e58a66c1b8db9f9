//! The responses of a gRPC session: from the items of the outbox to HTTP/2 streams.
//!
//! h2 refuses to send in a stream that the peer has reset. Such errors are ignored here, because
//! the reset also wakes the stream, which cancels its call.

use std::mem::take;
use std::slice;
use std::task::Context;

use bytes::Buf;
use h2::server::SendResponse;
use h2::{Reason, SendStream};
use http::HeaderMap;

use super::Session;
use crate::compress::Compression;
use crate::frame::credit::cost;
use crate::grpc::{Chunk, Event, headers, status};
use crate::metadata::Metadata;
use crate::outbox::{Items, Taken};
use crate::server::session::Outbound;
use crate::status::{Code, Status};

/// The outgoing direction of an [`Exchange`](super::Exchange).
pub(super) struct Response {
    respond: SendResponse<Chunk>,
    /// `None` until the headers are sent.
    body: Option<SendStream<Chunk>>,
    /// Metadata for the headers, and after those for the trailers.
    metadata: Metadata,
    encoding: Compression,
    is_stream: bool,
    /// gRPC reports a message above the limit as "resource exhausted".
    is_too_large: bool,
}

impl Session<'_> {
    /// Hands all items of the outbox to h2.
    pub(super) fn send_queued(&mut self) {
        let mut items = Items::new();
        if self.connection.outbox().take(&mut items, usize::MAX) == Taken::Some {
            while let Some((item, _)) = items.pop_front() {
                self.send(item);
            }
        }
    }

    fn send(&mut self, item: Outbound) {
        match item {
            Outbound::Response { call_id, message, metadata } => {
                let Some(mut response) = self.take_response(call_id) else { return };
                if !response.is_stream {
                    let chunk = Chunk::reply(message, &self.events);
                    self.unsent.add_reply(chunk.remaining());
                    response.send(chunk);
                }
                response.succeed(&metadata);
            }
            Outbound::Failure { call_id, status, metadata } => {
                if let Some(response) = self.take_response(call_id) {
                    response.fail_with(&status, &metadata, self.is_going_away);
                }
            }
            Outbound::Message { call_id, message } => {
                self.unsent.add_message(cost(message.payload.len()));
                let chunk = Chunk::of_stream(call_id, message, &self.events);
                if let Some(exchange) = self.exchanges.get_mut(&call_id) {
                    exchange.response.send(chunk);
                }
            }
            Outbound::Header { call_id, entry } => {
                if let Some(exchange) = self.exchanges.get_mut(&call_id) {
                    exchange.response.metadata.push(entry.name, entry.value);
                }
            }
            // A handler has taken messages, so there is room for more.
            Outbound::Window { call_id: 0, .. } => self.wake_all(),
            Outbound::Window { call_id, .. } => self.events.push(Event::Call(call_id)),
            Outbound::GoAway(_) => self.go_away(),
            // h2 drops the rest of a stream that was reset. The others answer native frames.
            Outbound::Stop { .. }
            | Outbound::Pong { .. }
            | Outbound::Probe { .. }
            | Outbound::Keepalive
            | Outbound::Hello => {}
        }
    }

    /// Removes a stream from the table, and drops the rest of its request.
    fn take_response(&mut self, call_id: u64) -> Option<Response> {
        self.reserved.release(call_id);
        self.exchanges.remove(&call_id).map(|exchange| exchange.response)
    }
}

impl Response {
    pub(super) fn new(respond: SendResponse<Chunk>, encoding: Compression, is_stream: bool) -> Response {
        Response { respond, body: None, metadata: Metadata::new(), encoding, is_stream, is_too_large: false }
    }

    /// Whether the peer has reset the stream. If not, a reset wakes `cx`.
    pub(super) fn is_reset(&mut self, cx: &mut Context<'_>) -> bool {
        match &mut self.body {
            None => self.respond.poll_reset(cx).is_ready(),
            Some(body) => body.poll_reset(cx).is_ready(),
        }
    }

    pub(super) fn note_too_large(&mut self) {
        self.is_too_large = true;
    }

    /// Ends the call with a failure.
    pub(super) fn fail(self, status: &Status) {
        self.fail_with(status, &Metadata::new(), false);
    }

    /// Ends the call with a failure, and with `metadata` in its trailers.
    fn fail_with(mut self, status: &Status, metadata: &Metadata, is_going_away: bool) {
        let is_untouched = self.body.is_none() && self.metadata.is_empty();
        if is_going_away && is_untouched && status.is_turned_away() {
            // Clients of all libraries send such a call again, on their next connection.
            return self.respond.send_reset(Reason::REFUSED_STREAM);
        }
        let is_too_large = self.is_too_large && status.code() == Code::InvalidArgument;
        let shown = if is_too_large { Code::Overloaded } else { status.code() };
        // Clients retry only a call whose status has come without separate headers.
        let mut trailers = if is_untouched {
            headers::refusing()
        } else {
            self.open();
            HeaderMap::new()
        };
        status::write(status, shown, &mut trailers);
        for entry in self.metadata.entries().iter().chain(metadata.entries()) {
            // An entry that HTTP cannot carry must not hide the status.
            let _ = headers::write_metadata(slice::from_ref(entry), &mut trailers);
        }
        if is_untouched {
            let _ = self.respond.send_response(response(trailers), true);
        } else {
            self.close(trailers);
        }
    }

    fn send(&mut self, chunk: Chunk) {
        if let Some(body) = self.open() {
            let _ = body.send_data(chunk, false);
        }
    }

    fn succeed(mut self, metadata: &Metadata) {
        self.open();
        let mut trailers = HeaderMap::new();
        status::write_ok(&mut trailers);
        let mut write = |metadata: &Metadata| headers::write_metadata(metadata.entries(), &mut trailers);
        match write(&self.metadata).and_then(|()| write(metadata)) {
            Ok(()) => self.close(trailers),
            Err(error) => self.fail(&Status::new(Code::Internal, error.to_string())),
        }
    }

    /// Sends the headers, unless they are sent.
    fn open(&mut self) -> Option<&mut SendStream<Chunk>> {
        if self.body.is_none() {
            let mut headers = headers::opening(self.encoding);
            // Metadata that HTTP cannot carry stays, and fails the call at its end.
            let metadata = take(&mut self.metadata);
            if headers::write_metadata(metadata.entries(), &mut headers).is_err() {
                self.metadata = metadata;
            }
            self.body = self.respond.send_response(response(headers), false).ok();
        }
        self.body.as_mut()
    }

    fn close(self, trailers: HeaderMap) {
        if let Some(mut body) = self.body {
            let _ = body.send_trailers(trailers);
        }
    }
}

fn response(headers: HeaderMap) -> http::Response<()> {
    let mut response = http::Response::new(());
    *response.headers_mut() = headers;
    response
}
