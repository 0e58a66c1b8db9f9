//! Logins: calls that a channel makes on each new connection, before it sends any other.
//!
//! They are ordinary calls of an ordinary service. That service keeps the result in
//! [`CallContext::connection_state`](crate::CallContext::connection_state), where an
//! [`Interceptor`](crate::intercept::Interceptor) finds it for every later call.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fiber_runtime::time;

use super::{Channel, Shared};
use crate::disconnect::Disconnect;
use crate::frame::{Decoded, HeaderRef, Kind, SendQueue};
use crate::frame_io::FrameReader;
use crate::status::{Code, Status};
use crate::transport::Transport;

/// Authenticates the connections of a [`Channel`] or a [`Pool`](crate::Pool).
///
/// ```
/// use fiber_rpc::{Login, LoginCalls, Status};
///
/// struct Token(&'static str);
///
/// impl Login for Token {
///     fn log_in(&self, calls: &mut LoginCalls<'_>) -> Result<(), Status> {
///         calls.call("shop.Sessions", "Open", self.0.into()).map(drop)
///     }
/// }
/// ```
pub trait Login: Send + Sync + 'static {
    /// Runs on each new connection. Calls of the channel wait meanwhile.
    ///
    /// # Errors
    /// The attempt to connect has failed: calls fail as not sent, with the message of the status,
    /// and the channel tries again after its backoff.
    fn log_in(&self, calls: &mut LoginCalls<'_>) -> Result<(), Status>;
}

/// A new connection during its [`Login`].
pub struct LoginCalls<'a> {
    call: &'a mut (dyn FnMut(&str, &str, Bytes) -> Result<Bytes, Status> + Send),
}

/// A native connection whose fibers do not run yet.
struct Unstarted<'a> {
    stream: &'a Transport,
    reader: &'a mut FrameReader,
    timeout: Duration,
    /// Counts down from the largest number, because later calls count up from 1.
    call_id: u64,
}

impl LoginCalls<'_> {
    /// Makes a unary call, and waits for its reply for up to
    /// [`connect_timeout`](super::ChannelConfig::connect_timeout).
    ///
    /// # Errors
    /// The status of the server, or [`Code::Unavailable`] if it does not answer.
    pub fn call(&mut self, service: &str, method: &str, payload: Bytes) -> Result<Bytes, Status> {
        (self.call)(service, method, payload)
    }
}

impl Unstarted<'_> {
    fn call(&mut self, service: &str, method: &str, payload: Bytes) -> Result<Bytes, Status> {
        let lost = |cause: Disconnect| Status::new(Code::Unavailable, cause.to_string());
        self.call_id -= 1;
        let (service_name, method_name) = (service.as_bytes(), method.as_bytes());
        let mut queue = SendQueue::default();
        queue.push(
            HeaderRef { service_name, method_name, ..HeaderRef::new(Kind::Request, self.call_id) },
            payload,
        );
        queue.write_to(&mut self.stream).map_err(|error| lost(Disconnect::Write(error)))?;
        let deadline = time::now() + self.timeout;
        while time::now() < deadline {
            match self.reader.next_frame().map_err(|error| lost(error.into()))? {
                Some(Decoded::Frame(frame)) => {
                    match (frame.header.kind(), Status::from_wire(&frame.header)) {
                        (Some(Kind::Response), status) if frame.header.call_id == self.call_id => {
                            return status.map_or(Ok(frame.payload), Err);
                        }
                        (Some(Kind::GoAway), status) => {
                            return Err(lost(status.map_or(Disconnect::Eof, Disconnect::WentAway)));
                        }
                        _ => {}
                    }
                }
                Some(_) => {}
                None => _ = self.reader.read(self.stream, Some(deadline), self.timeout).map_err(lost)?,
            }
        }
        Err(lost(Disconnect::Idle(self.timeout)))
    }
}

impl std::fmt::Debug for LoginCalls<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LoginCalls").finish_non_exhaustive()
    }
}

impl Channel {
    /// Makes this channel log in on each connection; `None` changes nothing. Call it before the
    /// channel is used.
    ///
    /// # Panics
    /// If the channel has a login already.
    #[must_use]
    pub fn with_login(self, login: Option<Arc<dyn Login>>) -> Channel {
        if let Some(login) = login {
            assert!(self.shared().login.set(login).is_ok(), "a channel has one login");
        }
        self
    }
}

/// Runs the login of a channel, if it has one, on a connection whose greetings are exchanged.
pub(super) fn run(shared: &Shared, stream: &Transport, reader: &mut FrameReader) -> Result<(), Status> {
    let Some(login) = shared.login.get() else { return Ok(()) };
    let mut unstarted =
        Unstarted { stream, reader, timeout: shared.config.connect_timeout, call_id: u64::MAX };
    login.log_in(&mut LoginCalls {
        call: &mut |service, method, payload| unstarted.call(service, method, payload),
    })
}

/// As [`run`], on a connection that makes calls but is not published yet.
#[cfg(feature = "grpc")]
pub(super) fn run_on(shared: &Shared, connection: &super::session::Connection) -> Result<(), Status> {
    let Some(login) = shared.login.get() else { return Ok(()) };
    let call = &mut |service: &str, method: &str, payload| {
        let deadline = time::now() + shared.config.connect_timeout;
        let request = crate::request::Request::new(service.to_owned(), method.to_owned(), payload, deadline);
        match shared.call_on(connection, request).map_err(|failure| failure.at(connection.peer)) {
            Ok(reply) => Ok(reply.payload),
            Err(crate::error::CallError::Remote(status)) => Err(status),
            Err(error) => Err(Status::new(Code::Unavailable, error.to_string())),
        }
    };
    login.log_in(&mut LoginCalls { call })
}
