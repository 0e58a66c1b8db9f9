//! Pending calls for async tasks of any executor. A fiber waits for the call and checks its
//! deadline, so the task needs no timer.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use fiber_runtime::{FiberBuilder, JoinError, JoinFuture};

use super::pending::{PendingCall, PendingMessage};
use crate::error::{CallError, NO_PEER, Unknown};
use crate::request::Reply;

/// The future of a [`PendingCall`] or a [`PendingMessage`]. Dropping it cancels the call.
///
/// ```
/// use std::time::Duration;
///
/// use fiber_rpc::{Bytes, CallError, CallOptions, Caller, Channel, Request};
///
/// async fn echo(channel: &Channel) -> Result<Bytes, CallError> {
///     let options = CallOptions::within(Duration::from_secs(5));
///     Ok(channel.call_async(Request::new("moon.Echo", "Echo", "hello", options)).await?.payload)
/// }
/// ```
#[must_use = "dropping a CallFuture cancels the call"]
pub struct CallFuture<T> {
    waiting: Waiting,
    convert: fn(Reply) -> Result<T, CallError>,
}

enum Waiting {
    InFiber(JoinFuture<Result<Reply, CallError>>),
    /// The call failed at once. `None` after that was returned.
    Ended(Option<Box<PendingCall>>),
}

impl<T> CallFuture<T> {
    fn new(call: PendingCall, convert: fn(Reply) -> Result<T, CallError>) -> CallFuture<T> {
        let waiting = match call.runtime() {
            None => Waiting::Ended(Some(Box::new(call))),
            Some(runtime) => {
                let builder = FiberBuilder::new().name("rpc call of a task");
                Waiting::InFiber(runtime.spawn_with(builder, move || call.wait()).into_future())
            }
        };
        CallFuture { waiting, convert }
    }
}

impl IntoFuture for PendingCall {
    type Output = Result<Reply, CallError>;
    type IntoFuture = CallFuture<Reply>;

    fn into_future(self) -> CallFuture<Reply> {
        CallFuture::new(self, Ok)
    }
}

impl<R: prost::Message + Default> IntoFuture for PendingMessage<R> {
    type Output = Result<R, CallError>;
    type IntoFuture = CallFuture<R>;

    fn into_future(self) -> CallFuture<R> {
        CallFuture::new(self.call, Reply::decode)
    }
}

impl<T> Future for CallFuture<T> {
    type Output = Result<T, CallError>;

    /// # Panics
    /// As [`PendingCall::wait`].
    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let outcome = match &mut self.waiting {
            Waiting::Ended(call) => {
                call.take().expect("a CallFuture is not polled after it was ready").wait()
            }
            Waiting::InFiber(fiber) => match ready!(Pin::new(fiber).poll(context)) {
                Ok(outcome) => outcome,
                Err(error @ JoinError::Panicked(_)) => error.resume(),
                // The runtime of the call stopped.
                Err(_) => Err(CallError::OutcomeUnknown { peer: NO_PEER, reason: Unknown::Closed }),
            },
        };
        Poll::Ready(outcome.and_then(self.convert))
    }
}

impl<T> Drop for CallFuture<T> {
    fn drop(&mut self) {
        if let Waiting::InFiber(fiber) = &self.waiting {
            fiber.cancel();
        }
    }
}

impl<T> fmt::Debug for CallFuture<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CallFuture").finish_non_exhaustive()
    }
}
