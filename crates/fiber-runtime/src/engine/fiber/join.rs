//! `JoinHandle`: waits for the end of a fiber and returns its result. [`word`] synchronises both.

mod future;
mod word;

use std::any::Any;
use std::fmt;
use std::marker::PhantomData;
use std::mem::ManuallyDrop;
use std::ptr::NonNull;
use std::time::{Duration, Instant};

use super::cancel::Shield;
use super::header::Header;
use super::{Fiber, content};
use crate::engine::waiter::{self, Waiter};

pub use future::JoinFuture;
pub(crate) use word::{Completed, JoinWord};

/// Why a fiber has no result.
pub enum JoinError {
    /// It panicked; the payload is what `std::panic::catch_unwind` would have given. A fiber that
    /// has got [no stack](crate::stacks) ends like this, too, with the cause as its message.
    Panicked(Box<dyn Any + Send + 'static>),
    /// It was cancelled: through its handle, its group, or because its runtime stopped.
    Cancelled,
}

impl JoinError {
    /// The panic's message, when the payload is text.
    pub fn message(&self) -> Option<&str> {
        match self {
            JoinError::Panicked(payload) => payload
                .downcast_ref::<&'static str>()
                .copied()
                .or_else(|| payload.downcast_ref::<String>().map(String::as_str)),
            JoinError::Cancelled => None,
        }
    }

    /// Whether the fiber was cancelled.
    pub fn is_cancelled(&self) -> bool {
        matches!(self, JoinError::Cancelled)
    }

    /// Whether the fiber panicked.
    pub fn is_panic(&self) -> bool {
        matches!(self, JoinError::Panicked(_))
    }

    /// Continues the panic of the fiber in the caller. If the fiber was cancelled, panics with a
    /// message that says so.
    pub fn resume(self) -> ! {
        match self {
            JoinError::Panicked(payload) => std::panic::resume_unwind(payload),
            JoinError::Cancelled => panic!("the joined fiber was cancelled"),
        }
    }
}

impl fmt::Debug for JoinError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            JoinError::Panicked(_) => {
                f.debug_tuple("Panicked").field(&self.message().unwrap_or("(not text)")).finish()
            }
            JoinError::Cancelled => f.write_str("Cancelled"),
        }
    }
}

impl fmt::Display for JoinError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            JoinError::Panicked(_) => {
                write!(f, "the fiber panicked: {}", self.message().unwrap_or("(the payload is not text)"))
            }
            JoinError::Cancelled => f.write_str("the fiber was cancelled"),
        }
    }
}

impl std::error::Error for JoinError {}

/// The right to wait for a fiber and to take its result.
///
/// Dropping the handle detaches the fiber: it runs on, and its result is dropped when it ends.
/// Asynchronous code awaits the handle: see [`JoinFuture`].
#[must_use = "dropping a JoinHandle detaches the fiber; say so with `drop` or `detach`"]
pub struct JoinHandle<T> {
    fiber: Fiber,
    result: PhantomData<T>,
}

// SAFETY: the handle gives away the `T` it stands for, and otherwise only uses the header's
// atomics.
unsafe impl<T: Send> Send for JoinHandle<T> {}
// SAFETY: a shared handle gives no access to the `T`.
unsafe impl<T: Send> Sync for JoinHandle<T> {}

impl<T> JoinHandle<T> {
    /// # Safety
    /// `header` is of a block with result type `T`, and the caller hands over the join handle's
    /// reference to it.
    pub(super) unsafe fn from_counted(header: NonNull<Header>) -> Self {
        JoinHandle { fiber: Fiber::from_counted(header), result: PhantomData }
    }

    /// Waits until the fiber has ended and returns its result. Works in a fiber, which parks, and
    /// in a plain thread.
    ///
    /// # Errors
    /// Returns [`JoinError::Panicked`] with the payload if the fiber has panicked, and
    /// [`JoinError::Cancelled`] if it was cancelled.
    ///
    /// # Panics
    /// Panics when a fiber joins itself, which would never end.
    #[track_caller]
    #[inline(always)]
    pub fn join(self) -> Result<T, JoinError> {
        let complete = self.wait(None);
        debug_assert!(complete, "a wait without a deadline ends with completion");
        self.into_result()
    }

    /// Works as [`join`](JoinHandle::join), but waits at most for `timeout`. A timeout that is too
    /// long for the clock never expires.
    ///
    /// # Errors
    /// Returns the handle if the timeout expires.
    ///
    /// # Panics
    /// Panics as [`join`](JoinHandle::join) does.
    #[track_caller]
    pub fn join_timeout(self, timeout: Duration) -> Result<Result<T, JoinError>, Self> {
        let deadline = crate::engine::clock::now().checked_add(timeout);
        if self.wait(deadline) { Ok(self.into_result()) } else { Err(self) }
    }

    /// Works as [`join`](JoinHandle::join), at most until `deadline` of
    /// [`time::now`](crate::time::now)'s clock.
    ///
    /// # Errors
    /// Returns the handle if the deadline passes.
    ///
    /// # Panics
    /// Panics as [`join`](JoinHandle::join) does.
    #[track_caller]
    pub fn join_until(self, deadline: Instant) -> Result<Result<T, JoinError>, Self> {
        if self.wait(Some(deadline)) { Ok(self.into_result()) } else { Err(self) }
    }

    /// Whether the fiber has ended, so that `join` would return at once.
    pub fn is_finished(&self) -> bool {
        self.fiber.header().join.is_complete()
    }

    /// The fiber.
    pub fn fiber(&self) -> &Fiber {
        &self.fiber
    }

    /// Cancels the fiber, as [`Fiber::cancel`] does. The handle can still be joined, which shows
    /// how the fiber has ended.
    #[doc(alias = "abort")]
    pub fn cancel(&self) {
        self.fiber.cancel();
    }

    /// Drops the handle and lets the fiber run on.
    pub fn detach(self) {
        drop(self);
    }

    /// Leaves a waiter to be woken when the fiber ends; false if it has ended. The caller holds the
    /// handle alone until it calls [`JoinHandle::withdraw`].
    pub(crate) fn add_waiter(&self, waiter: Waiter) -> bool {
        self.fiber.header().join.add_waiter(waiter)
    }

    /// Takes the waiter back.
    pub(crate) fn withdraw(&self) {
        drop(Withdraw(&self.fiber.header().join));
    }

    /// Takes the result of a fiber that is complete.
    #[inline]
    pub(crate) fn into_result(self) -> Result<T, JoinError> {
        debug_assert!(self.fiber.header().join.is_complete());
        // SAFETY: the fiber is complete, the handle exists, so the result is its own; `T` is the
        // type of the value.
        let result = unsafe { content::take::<T>(self.fiber.pointer()) };
        // The result is gone, so all that is left to drop is the reference.
        let this = ManuallyDrop::new(self);
        // SAFETY: `this` is not used again, and its other field has no destructor.
        drop(unsafe { std::ptr::read(&this.fiber) });
        result.expect("a complete fiber has a result, and its handle takes it once")
    }

    /// Waits for the fiber's end in any case, for a caller whose stack the fiber borrows from. If
    /// the caller is cancelled or its deadline passes meanwhile, this cancels the fiber and returns
    /// true.
    pub(crate) fn wait_lent(&self) -> bool {
        let join = &self.fiber.header().join;
        if join.is_complete() || !join.add_waiter(Waiter::current()) {
            return false;
        }
        let mut shield = None;
        while !join.is_complete() {
            if waiter::wait("block_on", None) == waiter::Woken::Cancelled {
                self.cancel();
                shield.get_or_insert_with(Shield::raise);
            }
        }
        shield.is_some()
    }

    /// Waits for the fiber. Returns true when it is complete, or false if the deadline passes
    /// first.
    ///
    /// This is inlined, like all code that leads to a switch. `park::switch` explains why.
    #[track_caller]
    #[inline(always)]
    fn wait(&self, deadline: Option<Instant>) -> bool {
        let join = &self.fiber.header().join;
        if join.is_complete() {
            return true;
        }
        let me = Waiter::current();
        let joins_itself = matches!(&me, Waiter::Fiber(current) if *current == self.fiber);
        assert!(!joins_itself, "fiber {} joins itself", self.fiber);
        if !join.add_waiter(me) {
            return true;
        }
        let _withdraw = Withdraw(join);
        while !join.is_complete() {
            match waiter::wait(waiter::JOIN, deadline) {
                waiter::Woken::Signal => {}
                waiter::Woken::TimedOut => return join.is_complete(),
                waiter::Woken::Cancelled => super::cancel::unwind(),
            }
        }
        true
    }
}

/// Takes the waiter back however the wait ends, by unwinding too.
struct Withdraw<'a>(&'a JoinWord);

impl Drop for Withdraw<'_> {
    fn drop(&mut self) {
        if !self.0.is_complete() {
            self.0.withdraw();
        }
    }
}

impl<T> Drop for JoinHandle<T> {
    fn drop(&mut self) {
        let header = self.fiber.header();
        // A complete fiber no longer reads the join word, so the word need not be updated.
        if header.join.is_complete() || header.join.abandon() {
            // SAFETY: the fiber is complete and the handle had the right to its result.
            unsafe { content::discard(self.fiber.pointer()) };
        }
    }
}

impl<T> fmt::Debug for JoinHandle<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinHandle")
            .field("fiber", &self.fiber)
            .field("finished", &self.is_finished())
            .finish()
    }
}
