//! `Response`: the answer of a gRPC server to one call, from its headers to its outcome.

use std::mem::take;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use fiber_runtime::time;
use h2::Reason;
use h2::client::ResponseFuture;
use http::{HeaderMap, StatusCode};

use crate::channel::call_table::{Arrived, Outcome, StreamCall};
use crate::channel::session::Connection;
use crate::error::{CallError, Unknown};
use crate::flow::Delivered;
use crate::frame::credit::cost;
use crate::grpc::{BadMessage, Inbox, headers, status};
use crate::message::Message;
use crate::metadata::Metadata;
use crate::status::{Code, Status};

pub(super) struct Response {
    future: ResponseFuture,
    /// `None` until the headers have arrived.
    inbox: Option<Inbox>,
    /// `None` for a unary call.
    stream: Option<Arc<StreamCall>>,
    /// The message of a unary call.
    reply: Option<Message>,
    /// The metadata of the headers, followed by the metadata of the trailers.
    metadata: Metadata,
    deadline: Instant,
}

/// Why a call has not succeeded.
enum Failure {
    Status(Status),
    Message(BadMessage),
    Stream(h2::Error),
}

impl From<BadMessage> for Failure {
    fn from(error: BadMessage) -> Failure {
        Failure::Message(error)
    }
}

impl Response {
    pub(super) fn new(
        future: ResponseFuture,
        stream: Option<Arc<StreamCall>>,
        deadline: Instant,
    ) -> Response {
        Response { future, inbox: None, stream, reply: None, metadata: Metadata::new(), deadline }
    }

    /// Reads what has arrived, with messages of up to `limit` bytes. The result is `None` if the
    /// whole connection has failed.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        connection: &Connection,
        limit: usize,
    ) -> Poll<Option<Outcome>> {
        let peer = connection.peer;
        let arrived = ready!(self.read(cx, connection, limit)).and_then(|()| {
            let message = self.reply.take().or_else(|| self.stream.is_some().then(Message::default));
            let message = message.ok_or(BadMessage::Malformed("a unary call has no reply"))?;
            Ok(Arrived { message, metadata: take(&mut self.metadata), peer })
        });
        Poll::Ready(match arrived {
            Ok(arrived) => Some(Ok(arrived)),
            Err(failure) => self.error(failure, peer).map(Err),
        })
    }

    fn read(
        &mut self,
        cx: &mut Context<'_>,
        connection: &Connection,
        limit: usize,
    ) -> Poll<Result<(), Failure>> {
        let inbox = match &mut self.inbox {
            Some(inbox) => inbox,
            None => {
                let (head, body) =
                    ready!(Pin::new(&mut self.future).poll(cx)).map_err(Failure::Stream)?.into_parts();
                headers::read_metadata(&head.headers, &mut self.metadata);
                if let Some(result) = status::read(&head.headers) {
                    return Poll::Ready(result.map_err(Failure::Status));
                }
                if head.status != StatusCode::OK || !headers::is_grpc(&head.headers) {
                    return Poll::Ready(Err(Failure::Status(status::of_http(head.status))));
                }
                let unknown = BadMessage::Malformed("the encoding of the reply is not supported");
                self.inbox.insert(Inbox::new(body, headers::encoding(&head.headers).or(Err(unknown))?, limit))
            }
        };
        let filled = inbox.fill(cx);
        match &self.stream {
            Some(stream) => deliver(inbox, stream, connection, filled.is_err())?,
            None => {
                while let Some(message) = inbox.take()? {
                    if self.reply.replace(message).is_some() {
                        return Poll::Ready(
                            Err(BadMessage::Malformed("a unary call has two replies").into()),
                        );
                    }
                }
            }
        }
        filled.map_err(Failure::Stream)?;
        if !inbox.has_ended() {
            return Poll::Pending;
        }
        let trailers: HeaderMap = inbox.trailers(cx).unwrap_or_default();
        headers::read_metadata(&trailers, &mut self.metadata);
        let result =
            status::read(&trailers).ok_or(BadMessage::Malformed("the call ends without a status"))?;
        Poll::Ready(result.map_err(Failure::Status))
    }

    /// Says what is known about the execution of a call that has failed.
    fn error(&self, failure: Failure, peer: SocketAddr) -> Option<CallError> {
        let reason = match failure {
            Failure::Status(status) => return Some(status.into()),
            Failure::Message(BadMessage::TooLarge { size, limit }) => {
                Unknown::ReplyTooLarge { size: size as u64, limit }
            }
            Failure::Message(error) => Unknown::BadReply { cause: error.to_string().into() },
            Failure::Stream(error) if self.inbox.is_none() && is_refusal(&error) => {
                return Some(Status::refusal(Code::Unavailable, "the server has refused the stream").into());
            }
            Failure::Stream(error) if !error.is_reset() => return None,
            // Servers reset a stream at its deadline.
            Failure::Stream(_) if self.deadline <= time::now() => Unknown::DeadlineExceeded,
            Failure::Stream(error) => Unknown::Reset { cause: error.to_string().into() },
        };
        Some(CallError::OutcomeUnknown { peer, reason })
    }
}

/// Whether the server promises that it has not processed the stream (RFC 9113, section 8.7). h2
/// reports a GOAWAY only to the streams after the last one that the server has taken.
fn is_refusal(error: &h2::Error) -> bool {
    error.is_remote() && (error.is_go_away() || error.reason() == Some(Reason::REFUSED_STREAM))
}

/// Passes messages to a stream while it has room. After the end of the response, all are passed:
/// they are in memory anyway, and the server may close the connection before they are taken.
fn deliver(
    inbox: &mut Inbox,
    stream: &StreamCall,
    connection: &Connection,
    has_failed: bool,
) -> Result<(), BadMessage> {
    while has_failed || inbox.has_ended() || (stream.core.has_room() && connection.flow.has_room()) {
        let Some(message) = inbox.take()? else { break };
        let cost = cost(message.payload.len());
        let _ = connection.flow.arrive(cost);
        if stream.core.deliver_anyway(message) != Delivered::Kept {
            connection.return_credit(cost);
        }
    }
    Ok(())
}
