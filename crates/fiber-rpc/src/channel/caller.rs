//! The trait of everything that can make calls. Its streams and pending calls are those of a
//! channel, however many callers wrap that channel.

use std::sync::Arc;

use fiber_runtime::Handle;

use super::ClientStream;
use super::pending::PendingCall;
use crate::error::CallError;
use crate::request::{Reply, Request};

/// Something that can make calls: a [`Channel`](crate::Channel), or a wrapper that decides how,
/// where and how often.
pub trait Caller: Send + Sync + 'static {
    /// Makes a call and waits for its reply, at most until its deadline.
    ///
    /// # Errors
    /// See [`CallError`] for what each allows the caller to conclude.
    fn unary(&self, request: Request) -> Result<Reply, CallError>;

    /// Opens a call with streams of messages in both directions. The payload of `request` is
    /// ignored. It waits for a connection only; the stream reports whether the server accepts the
    /// call.
    ///
    /// # Errors
    /// [`CallError::NotSent`].
    fn open(&self, request: Request) -> Result<ClientStream, CallError>;

    /// Sends a call that is not answered, without waiting. Success means that the call was queued,
    /// not that it arrives.
    ///
    /// # Errors
    /// [`CallError::NotSent`] if it cannot be queued now.
    fn one_way(&self, request: Request) -> Result<(), CallError>;

    /// Starts a call without waiting for anything. Its handle is waited on later; dropping the
    /// handle cancels the call.
    ///
    /// By default a fiber of its own makes the call.
    ///
    /// # Panics
    /// As [`PendingCall::spawn`].
    fn call_async(&self, request: Request) -> PendingCall
    where
        Self: Clone + Sized,
    {
        PendingCall::spawn(self.clone(), request)
    }

    /// Prepares for calls, without waiting: a channel that was never used connects.
    fn connect(&self) {}

    /// How soon a call made now can be sent. Balancers prefer callers that are ready.
    fn readiness(&self) -> Readiness {
        Readiness::Ready
    }

    /// The runtime of this caller's own fibers, if it has any. Fibers that are started for it from
    /// a plain thread run there, too.
    fn runtime(&self) -> Option<Handle> {
        None
    }
}

/// How soon a call made now can be sent; smaller is sooner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Readiness {
    /// It is sent at once.
    Ready,
    /// It waits for a connection that is being made, or that it would start.
    Connecting,
    /// It fails at once: the peer is disconnected, or the caller was closed.
    Unavailable,
}

/// A pointer to a caller is a caller.
macro_rules! forward {
    ($pointer:ident) => {
        impl<C: Caller + ?Sized> Caller for $pointer<C> {
            fn unary(&self, request: Request) -> Result<Reply, CallError> {
                (**self).unary(request)
            }

            fn open(&self, request: Request) -> Result<ClientStream, CallError> {
                (**self).open(request)
            }

            fn one_way(&self, request: Request) -> Result<(), CallError> {
                (**self).one_way(request)
            }

            fn connect(&self) {
                (**self).connect();
            }

            fn readiness(&self) -> Readiness {
                (**self).readiness()
            }

            fn runtime(&self) -> Option<Handle> {
                (**self).runtime()
            }
        }
    };
}

forward!(Arc);
forward!(Box);
