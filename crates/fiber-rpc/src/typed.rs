//! Typed calls and services over raw bytes; generated clients and servers use these functions.

mod typed_stream;

use bytes::Bytes;
use prost::Message;

use crate::call::{CallOptions, Caller, Reply, Request};
use crate::channel::pending::PendingMessage;
use crate::error::CallError;
use crate::status::Status;

pub use self::typed_stream::{
    TypedIncoming, TypedOutgoing, TypedReceiver, TypedSender, TypedUpload, bidirectional, client_streaming,
    serve_bidirectional, serve_client_streaming, serve_server_streaming, server_streaming,
};

/// Calls a method with a message and decodes the reply.
///
/// # Errors
/// As [`Caller::unary`]; a reply that is not an `R` is [`Unknown::BadReply`], since the call was
/// executed.
///
/// [`Unknown::BadReply`]: crate::Unknown::BadReply
pub fn call<R: Message + Default>(
    caller: &(impl Caller + ?Sized),
    service: &'static str,
    method: &'static str,
    request: &impl Message,
    options: impl Into<CallOptions>,
) -> Result<R, CallError> {
    caller.unary(Request::new(service, method, request.encode_to_vec(), options)).and_then(Reply::decode)
}

/// As [`call`], without waiting. The handle is waited on later; dropping it cancels the call.
pub fn call_async<R: Message + Default>(
    caller: &(impl Caller + Clone),
    service: &'static str,
    method: &'static str,
    request: &impl Message,
    options: impl Into<CallOptions>,
) -> PendingMessage<R> {
    PendingMessage::new(caller.call_async(Request::new(service, method, request.encode_to_vec(), options)))
}

/// Decodes the arguments, runs the method and encodes its reply.
///
/// # Errors
/// The method's own, or [`Code::InvalidArgument`](crate::Code::InvalidArgument) for arguments that
/// are not a `Q`.
pub fn serve<Q: Message + Default, R: Message>(
    payload: Bytes,
    method: impl FnOnce(Q) -> Result<R, Status>,
) -> Result<Bytes, Status> {
    let request = Q::decode(payload)
        .map_err(|error| Status::invalid_argument(format!("the arguments cannot be decoded: {error}")))?;
    Ok(method(request)?.encode_to_vec().into())
}
