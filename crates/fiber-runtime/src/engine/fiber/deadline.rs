//! Deadlines of scopes: they end every wait in a piece of code, also in functions that it calls.
//!
//! Each fiber (or plain thread) has a *limit*: the earliest deadline of its scopes, and the scope
//! that set it. Every wait checks the limit ([`super::park`]). If the limit ends a wait, this
//! happens:
//!
//! ```text
//!   a native call that returns io::Result     fails with TimedOut around `Elapsed`, once a scope; the next one unwinds
//!   any other native wait (sleep, lock, ...)  unwinds to the scope, which returns Err(Elapsed)
//!   a hooked libc call                        fails as if its own time-out had passed; nothing unwinds through it
//! ```
//!
//! The payload that unwinds names its scope, so that it passes through inner ones and stops at the
//! right one.

use std::any::Any;
use std::cell::Cell;
use std::io;
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::engine::clock::{self, Clock};
use crate::engine::scheduler::worker::Worker;

/// The deadline of a [`with_deadline`] has passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the deadline has passed")]
pub struct Elapsed;

impl From<Elapsed> for io::Error {
    fn from(elapsed: Elapsed) -> io::Error {
        io::Error::new(io::ErrorKind::TimedOut, elapsed)
    }
}

/// Runs `body`. At `deadline` (of the clock of [`time::now`](crate::time::now)) its waits end.
///
/// - A native call that returns `io::Result` fails with [`TimedOut`](io::ErrorKind::TimedOut), also
///   if it need not wait. The second such call after the deadline unwinds `body`, so that loops
///   that ignore errors end.
/// - Any other wait (sleep, park, join, a lock, a channel) unwinds `body` and runs destructors. If
///   the wait has its own deadline and that is earlier, the wait returns as usual.
/// - A hooked libc call fails as if its own time-out had passed: `EAGAIN` (`WouldBlock` of std) for
///   sockets and pipes, `EINPROGRESS` for `connect`, 0 for `poll`. The first sleep ends early,
///   and later ones take their time. Such a call never unwinds. The deadline has no effect on plain
///   system calls, and on hooked calls outside of fibers.
/// - Code that does not wait is not interrupted. [`yield_now`](crate::yield_now) counts as a wait.
/// - Some waits continue after the deadline, because another thread uses data of the caller, or the
///   caller expects no error: [`offload`](crate::offload) and [`fs`](crate::fs), the end of a
///   thread (`std::thread::JoinHandle::join`), and locks of `std::sync`. Name lookups end in time.
///
/// If scopes are nested, the earliest deadline counts, and the scope that set it returns
/// `Err(Elapsed)`. The deadline does not apply to fibers that `body` spawns. But if it ends the
/// wait of a [`scope`](crate::scope()), the fibers of that scope are cancelled. If `body` catches
/// all panics, its next wait unwinds it again.
///
/// Works in plain threads, too.
///
/// ```
/// use fiber_runtime::{Elapsed, sync::Semaphore, with_timeout};
/// # use std::time::Duration;
///
/// # let runtime = unsafe { fiber_runtime::Runtime::builder().workers(1).start() }.unwrap();
/// # runtime.block_on(|| {
/// let none = Semaphore::new(0);
/// let outcome = with_timeout(Duration::from_millis(5), || { let _permit = none.acquire(); });
/// assert_eq!(outcome, Err(Elapsed));
/// # });
/// ```
///
/// # Errors
/// Returns `Elapsed` if `body` was unwound. If `body` gets an error instead, its own result is
/// returned.
pub fn with_deadline<T>(deadline: Instant, body: impl FnOnce() -> T) -> Result<T, Elapsed> {
    static NEXT_SCOPE: AtomicU64 = AtomicU64::new(1);

    let scope = NEXT_SCOPE.fetch_add(1, Ordering::Relaxed);
    let saved = Saved::narrow(Clock::new().nanos(deadline), scope);
    // The caller is responsible for unwind safety. The unwound code leaves its data as any panic
    // would.
    let result = catch_unwind(AssertUnwindSafe(body));
    drop(saved);
    result.or_else(|payload| match payload.downcast::<Unwinding>() {
        Ok(unwinding) if unwinding.scope == scope => Err(Elapsed),
        Ok(unwinding) => resume_unwind(unwinding),
        Err(payload) => resume_unwind(payload),
    })
}

/// Works as [`with_deadline`], with a deadline `timeout` from now. A timeout that is too long for
/// the clock never expires.
///
/// # Errors
/// Fails as [`with_deadline`] does.
pub fn with_timeout<T>(timeout: Duration, body: impl FnOnce() -> T) -> Result<T, Elapsed> {
    match clock::now().checked_add(timeout) {
        Some(deadline) => with_deadline(deadline, body),
        None => Ok(body()),
    }
}

/// The deadline that bounds the caller, if one does.
pub fn current_deadline() -> Option<Instant> {
    with_limits(|limits| limits.get()).map(|until| Clock::new().instant(until))
}

/// The payload that unwinds a scope.
struct Unwinding {
    scope: u64,
}

/// Whether a payload is that of a deadline, and no panic.
pub(super) fn is_unwinding(payload: &(dyn Any + Send)) -> bool {
    payload.is::<Unwinding>()
}

/// The limit of a fiber or a plain thread.
pub(super) struct Limits {
    /// The deadline, in nanoseconds of the workers' clock. `u64::MAX` means no deadline.
    until: Cell<u64>,
    /// The scope that set the deadline.
    scope: Cell<u64>,
    /// Whether an I/O call in that scope has already failed because of the deadline.
    is_reported: Cell<bool>,
}

impl Default for Limits {
    fn default() -> Self {
        Limits::new()
    }
}

impl Limits {
    const fn new() -> Self {
        Limits { until: Cell::new(u64::MAX), scope: Cell::new(0), is_reported: Cell::new(false) }
    }

    pub(super) fn get(&self) -> Option<u64> {
        Some(self.until.get()).filter(|&until| until != u64::MAX)
    }
}

thread_local! {
    /// The limit of code that runs on this thread outside of fibers.
    static OF_THREAD: Limits = const { Limits::new() };
}

fn with_limits<R>(body: impl Fn(&Limits) -> R) -> R {
    Worker::with_current_fiber(|_, fiber| body(&fiber.extras().limits))
        .unwrap_or_else(|| OF_THREAD.with(|limits| body(limits)))
}

/// Works as [`with_limits`], but allocates no extras for a fiber that has no limit.
fn with_limits_in_use<R>(body: impl Fn(&Limits) -> Option<R>) -> Option<R> {
    match Worker::with_current_fiber(|_, fiber| fiber.extras.get().and_then(|extras| body(&extras.limits))) {
        Some(result) => result,
        None => OF_THREAD.with(|limits| body(limits)),
    }
}

/// The limit as it was before a scope, to be restored at its end.
pub(super) struct Saved {
    until: u64,
    scope: u64,
    is_reported: bool,
    /// A saved limit belongs to the calling fiber, so it must stay on this thread.
    not_send: PhantomData<*mut ()>,
}

impl Saved {
    fn narrow(until: u64, scope: u64) -> Self {
        Saved::replace(|before| if until < before.until { (until, scope, false) } else { before.parts() })
    }

    /// Removes the limit until the returned value is dropped.
    pub(super) fn lift() -> Self {
        Saved::replace(|_| (u64::MAX, 0, false))
    }

    fn replace(change: impl Fn(&Saved) -> (u64, u64, bool)) -> Self {
        let saved = with_limits(|limits| Saved {
            until: limits.until.get(),
            scope: limits.scope.get(),
            is_reported: limits.is_reported.get(),
            not_send: PhantomData,
        });
        store(change(&saved));
        saved
    }

    fn parts(&self) -> (u64, u64, bool) {
        (self.until, self.scope, self.is_reported)
    }
}

impl Drop for Saved {
    fn drop(&mut self) {
        // If an inner scope shares this deadline and has reported an error for it, the error counts
        // for this scope, too.
        let is_reported = with_limits(|limits| limits.scope.get() == self.scope && limits.is_reported.get());
        store((self.until, self.scope, self.is_reported || is_reported));
    }
}

fn store((until, scope, is_reported): (u64, u64, bool)) {
    with_limits(|limits| {
        limits.until.set(until);
        limits.scope.set(scope);
        limits.is_reported.set(is_reported);
    });
    Worker::with_current_fiber(|_, fiber| fiber.flags.set_limited(until != u64::MAX));
}

/// Returns the earlier of a call's own deadline and the limit, and whether that is the limit.
pub(crate) fn bound(deadline: Option<Instant>) -> (Option<Instant>, bool) {
    let limit = with_limits_in_use(Limits::get).filter(|_| !std::thread::panicking());
    match limit.map(|until| Clock::new().instant(until)) {
        Some(limit) if deadline.is_none_or(|deadline| limit < deadline) => (Some(limit), true),
        Some(_) | None => (deadline, false),
    }
}

/// Whether the caller's limit has passed. It is false while the caller is held, and while it
/// unwinds from a panic, so that destructors run to their end.
pub(super) fn is_over() -> bool {
    with_limits_in_use(Limits::get).is_some_and(|until| until <= Clock::new().nanos(clock::now()))
        && !super::hold::is_held()
        && !std::thread::panicking()
}

/// The scope that the limit belongs to.
pub(super) fn scope() -> Option<u64> {
    with_limits_in_use(|limits| limits.get().map(|_| limits.scope.get()))
}

/// The payload for the scope that the limit belongs to.
pub(super) fn elapsed() -> Option<Box<dyn Any + Send>> {
    Some(Box::new(Unwinding { scope: scope()? }))
}

/// Handles a limit that has passed. The first call returns an error, and later calls unwind.
#[cold]
pub(super) fn report_timeout() -> io::Error {
    if with_limits(|limits| limits.is_reported.replace(true)) {
        super::cancel::unwind();
    }
    Elapsed.into()
}
