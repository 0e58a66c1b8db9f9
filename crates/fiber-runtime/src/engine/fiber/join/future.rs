//! `JoinFuture`: a task of any executor waits for the end of a fiber.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use super::{JoinError, JoinHandle};
use crate::engine::waiter::Waiter;

/// The result of a fiber as a future. `handle.await` makes one, and blocks no thread.
///
/// Dropping it detaches the fiber, as dropping the handle does.
///
/// ```
/// async fn answer(fibers: &fiber_runtime::Handle) -> u32 {
///     let blocking = || {
///         std::thread::sleep(std::time::Duration::from_millis(5));
///         42
///     };
///     fibers.spawn(blocking).await.expect("the fiber does not panic")
/// }
/// ```
#[must_use = "a future does nothing until it is polled"]
pub struct JoinFuture<T> {
    /// `None` once the result has been returned.
    handle: Option<JoinHandle<T>>,
}

impl<T> IntoFuture for JoinHandle<T> {
    type Output = Result<T, JoinError>;
    type IntoFuture = JoinFuture<T>;

    fn into_future(self) -> JoinFuture<T> {
        JoinFuture { handle: Some(self) }
    }
}

impl<T> JoinFuture<T> {
    /// Cancels the fiber, as [`JoinHandle::cancel`] does.
    pub fn cancel(&self) {
        if let Some(handle) = &self.handle {
            handle.cancel();
        }
    }
}

/// The result is in the fiber's memory, and is never pinned.
impl<T> Unpin for JoinFuture<T> {}

impl<T> Future for JoinFuture<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let handle = self.handle.take().expect("a JoinFuture is not polled after it was ready");
        // The task may have another waker than at the last poll. A fiber that has ended meanwhile
        // may be taking the old one, so no new one is stored then.
        handle.withdraw();
        if handle.is_finished() || !handle.add_waiter(Waiter::Task(Arc::new(context.waker().clone()))) {
            return Poll::Ready(handle.into_result());
        }
        self.handle = Some(handle);
        Poll::Pending
    }
}

impl<T> Drop for JoinFuture<T> {
    fn drop(&mut self) {
        // A fiber that finds a waiter leaves its result to the handle.
        if let Some(handle) = &self.handle {
            handle.withdraw();
        }
    }
}

impl<T> fmt::Debug for JoinFuture<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinFuture").field("handle", &self.handle).finish()
    }
}
