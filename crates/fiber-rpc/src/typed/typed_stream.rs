//! Streams of messages instead of bytes, on both sides.
//!
//! | method | the client gets | the server gets |
//! |---|---|---|
//! | server streaming | [`TypedReceiver`] of replies | the request, [`TypedOutgoing`] for replies |
//! | client streaming | [`TypedUpload`]: sends requests, ends with the reply | [`TypedIncoming`] of requests |
//! | bidirectional | [`TypedSender`] and [`TypedReceiver`] | [`TypedIncoming`] and [`TypedOutgoing`] |

use std::fmt;
use std::marker::PhantomData;
use std::time::Instant;

use bytes::Bytes;
use prost::Message;

use crate::call::{CallOptions, Caller, Request};
use crate::channel::{ClientStream, StreamReceiver, StreamSender};
use crate::error::{CallError, Unknown};
use crate::metadata::Metadata;
use crate::service::{Incoming, Outgoing};
use crate::status::Status;

/// Opens a call and sends its one request; the replies come one by one.
///
/// # Errors
/// As [`Caller::open`], and why the request was not sent. The receiver returns the errors of the
/// server.
pub fn server_streaming<R: Message + Default>(
    caller: &(impl Caller + ?Sized),
    service: &'static str,
    method: &'static str,
    request: &impl Message,
    options: impl Into<CallOptions>,
) -> Result<TypedReceiver<R>, CallError> {
    let ClientStream { sender, receiver } = open(caller, service, method, options)?;
    match sender.send(request.encode_to_vec()).and_then(|()| sender.finish()) {
        // A server may answer before it has read everything.
        Err(error) if error.status().is_none() => return Err(error),
        _ => {}
    }
    Ok(TypedReceiver::new(receiver))
}

/// Opens a call that takes messages and ends with one reply.
///
/// # Errors
/// As [`Caller::open`].
pub fn client_streaming<Q: Message, R: Message + Default>(
    caller: &(impl Caller + ?Sized),
    service: &'static str,
    method: &'static str,
    options: impl Into<CallOptions>,
) -> Result<TypedUpload<Q, R>, CallError> {
    let ClientStream { sender, receiver } = open(caller, service, method, options)?;
    Ok(TypedUpload { sender: TypedSender::new(sender), receiver: TypedReceiver::new(receiver) })
}

/// Opens a call with messages both ways.
///
/// # Errors
/// As [`Caller::open`].
pub fn bidirectional<Q: Message, R: Message + Default>(
    caller: &(impl Caller + ?Sized),
    service: &'static str,
    method: &'static str,
    options: impl Into<CallOptions>,
) -> Result<(TypedSender<Q>, TypedReceiver<R>), CallError> {
    let ClientStream { sender, receiver } = open(caller, service, method, options)?;
    Ok((TypedSender::new(sender), TypedReceiver::new(receiver)))
}

fn open(
    caller: &(impl Caller + ?Sized),
    service: &'static str,
    method: &'static str,
    options: impl Into<CallOptions>,
) -> Result<ClientStream, CallError> {
    caller.open(Request::new(service, method, Bytes::new(), options))
}

/// Sends typed messages to the server. Dropping it before [`finish`](Self::finish) cancels the
/// call.
pub struct TypedSender<Q> {
    inner: StreamSender,
    message: PhantomData<fn(Q)>,
}

impl<Q: Message> TypedSender<Q> {
    /// Sends messages through `inner`.
    pub fn new(inner: StreamSender) -> TypedSender<Q> {
        TypedSender { inner, message: PhantomData }
    }

    /// Sends a message; waits while the server takes no more.
    ///
    /// # Errors
    /// As [`StreamSender::send`].
    pub fn send(&self, message: &Q) -> Result<(), CallError> {
        self.inner.send(message.encode_to_vec())
    }

    /// Ends the messages of the client.
    ///
    /// # Errors
    /// As [`StreamSender::finish`].
    pub fn finish(self) -> Result<(), CallError> {
        self.inner.finish()
    }
}

/// Receives the typed replies of a stream. Dropping it before the end cancels the call.
///
/// It is an iterator as well: it ends after the last reply, or after the error that ended the call.
pub struct TypedReceiver<R> {
    inner: StreamReceiver,
    /// The iterator has ended.
    done: bool,
    message: PhantomData<fn() -> R>,
}

impl<R: Message + Default> TypedReceiver<R> {
    /// Decodes what `inner` receives.
    pub fn new(inner: StreamReceiver) -> TypedReceiver<R> {
        TypedReceiver { inner, done: false, message: PhantomData }
    }

    /// Waits for the next reply; `None` once the server has ended the call with success.
    ///
    /// # Errors
    /// As [`StreamReceiver::recv`]; a reply that is not an `R` is [`Unknown::BadReply`].
    pub fn recv(&mut self) -> Result<Option<R>, CallError> {
        let Some(reply) = self.inner.recv()? else { return Ok(None) };
        R::decode(reply).map(Some).map_err(|error| self.bad_reply(error.to_string()))
    }

    /// The metadata that the server sent with the end of the call; empty before.
    pub fn trailers(&self) -> Metadata {
        self.inner.trailers()
    }

    /// See [`StreamReceiver::wait_until`].
    pub fn wait_until(&self, until: Instant) -> bool {
        self.inner.wait_until(until)
    }

    fn bad_reply(&self, cause: String) -> CallError {
        let reason = Unknown::BadReply { cause: cause.into() };
        CallError::OutcomeUnknown { peer: self.inner.peer(), reason }
    }
}

impl<R: Message + Default> Iterator for TypedReceiver<R> {
    type Item = Result<R, CallError>;

    fn next(&mut self) -> Option<Result<R, CallError>> {
        if self.done {
            return None;
        }
        let next = self.recv().transpose();
        self.done = !matches!(next, Some(Ok(_)));
        next
    }
}

/// A call that takes messages and ends with one reply. Dropping it cancels the call.
pub struct TypedUpload<Q, R> {
    sender: TypedSender<Q>,
    receiver: TypedReceiver<R>,
}

impl<Q: Message, R: Message + Default> TypedUpload<Q, R> {
    /// Sends a message; waits while the server takes no more.
    ///
    /// # Errors
    /// As [`StreamSender::send`]. After [`Unknown::StreamEnded`] the server has answered already:
    /// [`finish`](Self::finish) returns the answer.
    pub fn send(&self, message: &Q) -> Result<(), CallError> {
        self.sender.send(message)
    }

    /// Ends the messages of the client, and waits for the reply.
    ///
    /// # Errors
    /// As [`StreamReceiver::recv`]; a server that gives none or more than one reply is
    /// [`Unknown::BadReply`].
    pub fn finish(self) -> Result<R, CallError> {
        let TypedUpload { sender, mut receiver } = self;
        sender.finish()?;
        let reply = receiver.recv()?.ok_or_else(|| receiver.bad_reply("there is none".to_owned()))?;
        match receiver.inner.recv()? {
            None => Ok(reply),
            Some(_) => Err(receiver.bad_reply("there is more than one".to_owned())),
        }
    }
}

/// The messages of a client, decoded, for the implementation of a method.
pub struct TypedIncoming<Q> {
    inner: Incoming,
    message: PhantomData<fn() -> Q>,
}

impl<Q: Message + Default> TypedIncoming<Q> {
    /// Decodes what `inner` receives.
    pub fn new(inner: Incoming) -> TypedIncoming<Q> {
        TypedIncoming { inner, message: PhantomData }
    }

    /// Waits for the next message; `None` once the client has sent its last one.
    ///
    /// # Errors
    /// As [`Incoming::recv`], or [`Code::InvalidArgument`](crate::Code::InvalidArgument) for a
    /// message that is not a `Q`.
    pub fn recv(&mut self) -> Result<Option<Q>, Status> {
        let Some(message) = self.inner.recv()? else { return Ok(None) };
        Q::decode(message)
            .map(Some)
            .map_err(|error| Status::invalid_argument(format!("a message cannot be decoded: {error}")))
    }
}

/// Sends typed messages to the client, for the implementation of a method. Clones send to the same
/// client.
pub struct TypedOutgoing<R> {
    inner: Outgoing,
    message: PhantomData<fn(R)>,
}

impl<R: Message> TypedOutgoing<R> {
    /// Sends messages through `inner`.
    pub fn new(inner: Outgoing) -> TypedOutgoing<R> {
        TypedOutgoing { inner, message: PhantomData }
    }

    /// Sends a message; waits while the client takes no more.
    ///
    /// # Errors
    /// As [`Outgoing::send`].
    pub fn send(&self, message: &R) -> Result<(), Status> {
        self.inner.send(message.encode_to_vec())
    }
}

impl<R> Clone for TypedOutgoing<R> {
    fn clone(&self) -> TypedOutgoing<R> {
        TypedOutgoing { inner: self.inner.clone(), message: PhantomData }
    }
}

impl<Q> fmt::Debug for TypedSender<Q> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.fmt(f)
    }
}

impl<R> fmt::Debug for TypedReceiver<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.fmt(f)
    }
}

impl<Q, R> fmt::Debug for TypedUpload<Q, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.sender.fmt(f)
    }
}

impl<Q> fmt::Debug for TypedIncoming<Q> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.fmt(f)
    }
}

impl<R> fmt::Debug for TypedOutgoing<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.fmt(f)
    }
}

/// Takes the one request of a stream and runs a method that answers it with many replies.
///
/// # Errors
/// The method's own, or [`Code::InvalidArgument`](crate::Code::InvalidArgument) if there is no
/// request.
pub fn serve_server_streaming<Q: Message + Default, R: Message>(
    incoming: Incoming,
    outgoing: Outgoing,
    method: impl FnOnce(Q, TypedOutgoing<R>) -> Result<(), Status>,
) -> Result<(), Status> {
    let request = TypedIncoming::new(incoming).recv()?;
    let request = request.ok_or_else(|| Status::invalid_argument("the stream has no request"))?;
    method(request, TypedOutgoing::new(outgoing))
}

/// Runs a method that takes many messages, and sends its one reply.
///
/// # Errors
/// The method's own, or that of sending the reply.
pub fn serve_client_streaming<Q: Message + Default, R: Message>(
    incoming: Incoming,
    outgoing: Outgoing,
    method: impl FnOnce(TypedIncoming<Q>) -> Result<R, Status>,
) -> Result<(), Status> {
    let reply = method(TypedIncoming::new(incoming))?;
    TypedOutgoing::new(outgoing).send(&reply)
}

/// Runs a method with messages both ways.
///
/// # Errors
/// The method's own.
pub fn serve_bidirectional<Q: Message + Default, R: Message>(
    incoming: Incoming,
    outgoing: Outgoing,
    method: impl FnOnce(TypedIncoming<Q>, TypedOutgoing<R>) -> Result<(), Status>,
) -> Result<(), Status> {
    method(TypedIncoming::new(incoming), TypedOutgoing::new(outgoing))
}
