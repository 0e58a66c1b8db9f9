//! Cancellation: ends a fiber from outside.
//!
//! It sets a bit of the fiber and wakes it. How the fiber ends depends on what it does:
//!
//! ```text
//!   a native call that returns io::Result     fails with an error around `Cancelled`, once; the next one unwinds
//!   any other native wait (sleep, lock, ...)  unwinds
//!   a hooked libc call                        fails with ECANCELED; nothing ever unwinds through it
//! ```
//!
//! Unwinding is a panic with a private payload, so destructors run. It ends at the fiber's entry as
//! `JoinError::Cancelled`. A fiber that already unwinds is not cancelled again. If a fiber catches
//! the payload and continues, its next wait unwinds again. A deadline that has passed
//! ([`super::deadline`]) ends the code in its scope in the same way.

use std::any::Any;
use std::io::{self, Write};
use std::marker::PhantomData;
use std::panic::resume_unwind;
use std::sync::atomic::{AtomicU8, Ordering};

use super::deadline;
use super::header::Header;
use super::join::JoinError;
use crate::engine::reactor::block::Stop;
use crate::engine::scheduler::worker::Worker;

/// The error of the first native I/O call of a cancelled fiber, inside an [`io::Error`] of kind
/// `Other`. [`CancelToken::check`](crate::CancelToken::check) returns it, too.
///
/// After this error the fiber can clean up and return. If it ignores the error, the next call
/// unwinds it.
///
/// ```
/// # use fiber_runtime::{Cancelled, net::TcpListener, spawn, yield_now};
/// # let runtime = unsafe { fiber_runtime::Runtime::builder().workers(1).start() }.unwrap();
/// # runtime.block_on(|| {
/// let listener = TcpListener::bind("127.0.0.1:0").unwrap();
/// let server = spawn(move || listener.accept().map(drop));
/// yield_now();
/// server.cancel();
/// let error = server.join().unwrap().unwrap_err();
/// assert!(Cancelled::is_in(&error));
/// # });
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the fiber was cancelled")]
pub struct Cancelled;

impl Cancelled {
    /// Whether `error` says that the calling fiber was cancelled.
    pub fn is_in(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|inner| inner.is::<Cancelled>())
    }
}

impl From<Cancelled> for io::Error {
    fn from(cancelled: Cancelled) -> io::Error {
        io::Error::other(cancelled)
    }
}

/// Runs `body` to its end, also if the fiber is cancelled or the deadline of a scope passes
/// meanwhile. The first wait after `body` notices them. Deadlines that `body` itself sets are
/// effective.
///
/// ```
/// # let runtime = unsafe { fiber_runtime::Runtime::builder().workers(1).start() }.unwrap();
/// # runtime.block_on(|| {
/// let fiber = fiber_runtime::spawn(|| {
///     fiber_runtime::shielded(|| fiber_runtime::time::sleep(std::time::Duration::from_millis(5)));
///     "complete"
/// });
/// fiber_runtime::yield_now();
/// fiber.cancel();
/// assert_eq!(fiber.join().unwrap(), "complete");
/// # });
/// ```
pub fn shielded<T>(body: impl FnOnce() -> T) -> T {
    let _shield = Shield::raise();
    body()
}

/// While a `Shield` exists, the calling fiber notices neither its cancellation nor the deadlines
/// that were set before.
pub(crate) struct Shield {
    /// Whether this is the outermost shield.
    first: bool,
    _limits: deadline::Saved,
    not_send: PhantomData<*mut ()>,
}

impl Shield {
    pub(crate) fn raise() -> Self {
        let first = Worker::with_current_fiber(|_, fiber| fiber.flags.raise_shield()) == Some(true);
        Shield { first, _limits: deadline::Saved::lift(), not_send: PhantomData }
    }
}

impl Drop for Shield {
    fn drop(&mut self) {
        if self.first {
            Worker::with_current_fiber(|_, fiber| fiber.flags.lower_shield());
        }
    }
}

/// One byte with the reasons why a wait or a switch of a fiber needs extra work. If there is none,
/// the check is one comparison.
pub(crate) struct Flags(AtomicU8);

const CANCELLED: u8 = 1;
/// A deadline scope is open.
const LIMITED: u8 = 2;
/// The fiber does not notice that it is cancelled.
const SHIELDED: u8 = 4;
/// The fiber has entered spans, which its extras keep, or has timed its runs.
const SPANNED: u8 = 8;
/// The fiber has thread-locals of its own, which its extras swap at each switch.
#[cfg(feature = "hook")]
const PRIVATE: u8 = 32;
/// The fiber may hold locks of C libraries, which a switch sets aside.
#[cfg(feature = "hook")]
const LOCKS: u8 = 64;
/// The fiber does not yield. See [`super::hold`].
const HELD: u8 = 128;
/// The fiber has low priority, and so yields in another way.
const LOW: u8 = 16;

impl Flags {
    pub(crate) const fn new() -> Self {
        Flags(AtomicU8::new(0))
    }

    /// Whether any flag is set.
    #[inline(always)]
    pub(crate) fn is_needed(&self) -> bool {
        // Relaxed: the flags are a hint until a signal or a queue orders them. A fiber that misses
        // a flag now sees it when it is woken.
        self.0.load(Ordering::Relaxed) != 0
    }

    /// Marks the fiber as cancelled. Any thread may call this.
    pub(crate) fn set_cancelled(&self) {
        // Relaxed: the signal that follows orders it.
        self.0.fetch_or(CANCELLED, Ordering::Relaxed);
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        self.0.load(Ordering::Relaxed) & CANCELLED != 0
    }

    /// Records whether a deadline scope is open. Only the fiber itself calls this. The operation is
    /// atomic, because `set_cancelled` may run at the same time.
    pub(super) fn set_limited(&self, limited: bool) {
        if limited {
            self.0.fetch_or(LIMITED, Ordering::Relaxed);
        } else {
            self.0.fetch_and(!LIMITED, Ordering::Relaxed);
        }
    }

    /// Records that the fiber has entered a span, so that every switch consults its extras. Only
    /// the fiber itself calls this.
    pub(crate) fn set_spanned(&self) {
        if self.0.load(Ordering::Relaxed) & SPANNED == 0 {
            self.0.fetch_or(SPANNED, Ordering::Relaxed);
        }
    }

    /// Records that the fiber times its runs, which needs the same switch as spans do. Only the
    /// fiber itself calls this.
    pub(super) fn set_timed(&self) {
        self.set_spanned();
    }

    /// Records that the fiber has thread-locals of its own, so that every switch consults its
    /// extras. Only the fiber itself calls this.
    #[cfg(feature = "hook")]
    pub(crate) fn set_private(&self) {
        self.0.fetch_or(PRIVATE, Ordering::Relaxed);
    }

    #[cfg(feature = "hook")]
    pub(crate) fn is_private(&self) -> bool {
        self.0.load(Ordering::Relaxed) & PRIVATE != 0
    }

    /// Records whether the fiber may hold locks of C libraries. Only the fiber itself calls this.
    #[cfg(feature = "hook")]
    pub(super) fn set_locks(&self, has_locks: bool) {
        if has_locks {
            self.0.fetch_or(LOCKS, Ordering::Relaxed);
        } else {
            self.0.fetch_and(!LOCKS, Ordering::Relaxed);
        }
    }

    #[cfg(feature = "hook")]
    #[inline(always)]
    pub(super) fn has_locks(&self) -> bool {
        self.0.load(Ordering::Relaxed) & LOCKS != 0
    }

    /// Shields the fiber, and returns false if it was shielded already. Only the fiber itself calls
    /// this.
    fn raise_shield(&self) -> bool {
        self.0.fetch_or(SHIELDED, Ordering::Relaxed) & SHIELDED == 0
    }

    /// Ends the shielding. Only the fiber itself calls this.
    fn lower_shield(&self) {
        self.0.fetch_and(!SHIELDED, Ordering::Relaxed);
    }

    /// Shields a fiber whose closure has returned, so that its remaining destructors run to their
    /// end.
    pub(crate) fn shield_for_good(&self) {
        // A load and a store are cheaper than one atomic update. They can lose a concurrent
        // cancellation, which is harmless because the fiber is ending.
        self.0.store(self.0.load(Ordering::Relaxed) | SHIELDED, Ordering::Relaxed);
    }

    /// Marks a fiber as one of low priority, while it is being created.
    pub(super) fn set_low(&self) {
        self.0.fetch_or(LOW, Ordering::Relaxed);
    }

    pub(super) fn is_low(&self) -> bool {
        self.0.load(Ordering::Relaxed) & LOW != 0
    }

    /// Whether the fiber is shielded or held, so that it does not notice a cancellation.
    pub(super) fn is_protected(&self) -> bool {
        self.0.load(Ordering::Relaxed) & (SHIELDED | HELD) != 0
    }

    fn asks_to_end(&self) -> bool {
        self.0.load(Ordering::Relaxed) & (CANCELLED | SHIELDED | HELD) == CANCELLED
    }

    /// Keeps the fiber from yielding, and returns false if it was held already. Only the fiber
    /// itself calls this.
    pub(super) fn hold(&self) -> bool {
        self.0.fetch_or(HELD, Ordering::Relaxed) & HELD == 0
    }

    /// Lets the fiber yield again. Only the fiber itself calls this.
    pub(super) fn let_go(&self) {
        self.0.fetch_and(!HELD, Ordering::Relaxed);
    }

    pub(crate) fn is_held(&self) -> bool {
        self.0.load(Ordering::Relaxed) & HELD != 0
    }
}

impl Header {
    /// Whether this fiber is to end now: it was cancelled, and is neither unwinding already nor
    /// shielded nor held.
    #[inline(always)]
    pub(crate) fn must_end(&self) -> bool {
        self.flags.is_needed() && self.must_end_indeed()
    }

    #[cold]
    fn must_end_indeed(&self) -> bool {
        self.flags.asks_to_end() && !std::thread::panicking()
    }
}

/// The payload that unwinds a cancelled fiber.
struct Unwinding;

/// Unwinds the current fiber if it is cancelled, or else the scope whose deadline has passed. Waits
/// that cannot return an error call this after they have cleaned up. Neither case is a failure, so
/// `resume_unwind` is used, which does not call the panic hook.
#[cold]
pub(crate) fn unwind() -> ! {
    resume_unwind(payload())
}

/// The panic payload of [`unwind`].
pub(crate) fn payload() -> Box<dyn Any + Send> {
    if cfg!(panic = "abort") {
        let reason =
            b"fiber-runtime: a timeout or a cancellation must unwind a stack, but the program was built \
            with panic = \"abort\": aborting\n";
        let _ = io::stderr().write_all(reason);
    }
    let must_end = Worker::with_current_fiber(|_, fiber| fiber.must_end()) == Some(true);
    if !must_end && let Some(elapsed) = deadline::elapsed() {
        return elapsed;
    }
    Box::new(Unwinding)
}

/// Whether a payload is that of [`unwind`], and no panic.
pub(crate) fn is_unwinding(payload: &(dyn Any + Send)) -> bool {
    is_cancellation(payload) || deadline::is_unwinding(payload)
}

/// Whether a payload is that of a cancellation, and no panic.
pub(crate) fn is_cancellation(payload: &(dyn Any + Send)) -> bool {
    payload.is::<Unwinding>()
}

/// The meaning of the payload with which a fiber unwinds.
pub(super) fn classify(payload: Box<dyn Any + Send>) -> JoinError {
    if is_cancellation(&*payload) { JoinError::Cancelled } else { JoinError::Panicked(payload) }
}

/// Whether an I/O call that begins now has to fail at once: the fiber is cancelled, or the deadline
/// of its scope has passed. The call fails even if its descriptor is ready, so that a loop over a
/// stream that always has data ends, too.
#[inline]
pub(crate) fn stop_of_call() -> Option<Stop> {
    match Worker::with_current_fiber(|worker, fiber| {
        if fiber.flags.is_needed() { stop_of_fiber(worker, fiber) } else { None }
    }) {
        Some(stop) => stop,
        None => deadline::is_over().then_some(Stop::TimedOut),
    }
}

#[cold]
fn stop_of_fiber(worker: &Worker, fiber: &Header) -> Option<Stop> {
    if fiber.must_end() {
        return Some(Stop::Errno(libc::ECANCELED));
    }
    let limit = fiber.extras.get().and_then(|extras| extras.limit())?;
    (limit <= worker.now_nanos() && !fiber.flags.is_held() && !std::thread::panicking())
        .then_some(Stop::TimedOut)
}

/// Converts the reason why a native call stops into an error. Unwinds instead if the fiber, or the
/// code in a deadline's scope, has already got an error for that reason.
impl From<Stop> for io::Error {
    fn from(stop: Stop) -> io::Error {
        match stop {
            Stop::TimedOut if deadline::is_over() => deadline::report_timeout(),
            Stop::TimedOut => io::ErrorKind::TimedOut.into(),
            Stop::Errno(libc::ECANCELED) => report_cancel(),
            Stop::Errno(errno) => io::Error::from_raw_os_error(errno),
        }
    }
}

/// Returns the error for a call that has ended with `ECANCELED`, because its fiber was cancelled or
/// its descriptor was closed during the call.
#[cold]
fn report_cancel() -> io::Error {
    let is_reported = Worker::with_current_fiber(|_, fiber| {
        fiber.must_end().then(|| fiber.extras().is_cancel_reported.replace(true))
    })
    .flatten();
    match is_reported {
        None => io::Error::from_raw_os_error(libc::ECANCELED),
        Some(false) => Cancelled.into(),
        Some(true) => unwind(),
    }
}
