//! A call's request and reply.

mod tried;

use std::borrow::Cow;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::time;

pub use self::tried::Tried;

use crate::compress::Compression;
use crate::error::{CallError, Unknown};
use crate::metadata::Metadata;

/// A deadline so far away that the wire carries none.
const FOREVER: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// How a call is made: everything except its arguments.
///
/// A deadline is all that is needed, and an [`Instant`] becomes options by itself:
///
/// ```
/// use std::time::Duration;
///
/// use fiber_rpc::CallOptions;
///
/// let options = CallOptions::within(Duration::from_secs(2)).idempotent(true).metadata("tenant", "blue");
/// assert_eq!(options.metadata.get("tenant"), Some(&b"blue"[..]));
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CallOptions {
    /// When the caller stops waiting, by the clock of [`time::now`].
    pub deadline: Instant,
    /// Names and values for the server, beside the arguments.
    pub metadata: Metadata,
    /// How to compress the arguments, if the peer can undo it; `None` leaves it to the channel.
    pub compression: Option<Compression>,
    /// Executing the call twice has the same effect as executing it once. Such a call may be
    /// retried even if its outcome is unknown.
    pub idempotent: bool,
    /// A one-way call arrives after all earlier ones of its connection that have this option.
    /// Without it a short call overtakes a long one. Methods that the server runs on fibers of
    /// their own may still finish in another order. Other calls ignore it.
    pub in_order: bool,
    /// W3C trace context of the caller, empty for none.
    pub trace_context: Bytes,
    /// The peers that earlier attempts of the call went to. A caller that makes several attempts
    /// sets it. It is not sent.
    pub tried: Option<Tried>,
}

impl CallOptions {
    /// Sets the deadline only, by the clock of [`time::now`].
    pub fn new(deadline: Instant) -> CallOptions {
        CallOptions {
            deadline,
            metadata: Metadata::new(),
            compression: None,
            idempotent: false,
            in_order: false,
            trace_context: Bytes::new(),
            tried: None,
        }
    }

    /// Sets the deadline to `timeout` from now; [`Duration::MAX`] means none.
    pub fn within(timeout: Duration) -> CallOptions {
        CallOptions::new(time::now() + timeout.min(FOREVER))
    }

    /// Sets no deadline: for streams that live as long as both sides like.
    pub fn unlimited() -> CallOptions {
        CallOptions::within(FOREVER)
    }

    /// Adds a name and its value for the server.
    pub fn metadata(mut self, name: impl Into<Bytes>, value: impl Into<Bytes>) -> CallOptions {
        self.metadata.push(name, value);
        self
    }

    /// Compresses the arguments this way.
    pub fn compression(mut self, compression: Compression) -> CallOptions {
        self.compression = Some(compression);
        self
    }

    /// Sets whether executing the call twice has the same effect as executing it once.
    pub fn idempotent(mut self, idempotent: bool) -> CallOptions {
        self.idempotent = idempotent;
        self
    }

    /// Sets whether a one-way call arrives after earlier ones with this option.
    pub fn in_order(mut self, in_order: bool) -> CallOptions {
        self.in_order = in_order;
        self
    }
}

impl From<Instant> for CallOptions {
    fn from(deadline: Instant) -> CallOptions {
        CallOptions::new(deadline)
    }
}

/// A call to be made. Cloning it copies no payload.
#[derive(Clone, Debug)]
pub struct Request {
    /// Full name of the service, as in `moon.echo.Echo`.
    pub service: Cow<'static, str>,
    /// Name of the method in its .proto file.
    pub method: Cow<'static, str>,
    /// The encoded arguments.
    pub payload: Bytes,
    /// How to make the call.
    pub options: CallOptions,
}

impl Request {
    /// Makes a request to `method` of `service` with these arguments.
    pub fn new(
        service: impl Into<Cow<'static, str>>,
        method: impl Into<Cow<'static, str>>,
        payload: impl Into<Bytes>,
        options: impl Into<CallOptions>,
    ) -> Request {
        Request {
            service: service.into(),
            method: method.into(),
            payload: payload.into(),
            options: options.into(),
        }
    }
}

/// The answer to a call.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reply {
    /// The encoded result.
    pub payload: Bytes,
    /// Names and values that the server sent beside the result.
    pub metadata: Metadata,
    /// The peer that answered.
    pub peer: SocketAddr,
}

impl Reply {
    /// Makes a reply without metadata, for a [`Caller`](crate::Caller) in a test.
    pub fn new(peer: SocketAddr, payload: impl Into<Bytes>) -> Reply {
        Reply { payload: payload.into(), metadata: Metadata::new(), peer }
    }

    /// Decodes the message in the reply. The error is [`Unknown::BadReply`], since the call was
    /// executed.
    pub(crate) fn decode<R: prost::Message + Default>(self) -> Result<R, CallError> {
        R::decode(self.payload).map_err(|error| CallError::OutcomeUnknown {
            peer: self.peer,
            reason: Unknown::BadReply { cause: error.to_string().into() },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_timeout_is_a_deadline_that_is_never_met() {
        let deadline = CallOptions::within(Duration::MAX).deadline;
        assert!(deadline > time::now() + FOREVER / 2);
    }
}
