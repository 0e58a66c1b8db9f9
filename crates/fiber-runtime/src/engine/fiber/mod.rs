//! A fiber: its memory, how it waits, how it ends.
//!
//! - [`header`] has the state of a fiber, [`content`] its closure and result, and [`blocks`] their
//!   memory.
//! - [`spawn`] creates a fiber, [`park`] suspends it, and [`wake`] lets other threads wake it.
//! - [`join`] returns its result. [`tracker`] follows it for scopes, sets and tokens, and [`group`]
//!   for its simulated machine.
//! - [`cancel`] and [`deadline`] end its waits, and [`unwinding`] lets it wait in a destructor.
//!   [`sleep`] ends the sleeps of other libraries, and [`foreign`] has the simulated waits of libc.
//! - [`hold`] keeps other fibers from its worker, and [`plain_calls`] switches its hooks off.
//!   [`run_timer`] measures how long it keeps the worker.
//! - `held_locks` lists the locks of C libraries that it holds, and `lock_marks` shows them to
//!   others.
//! - [`extras`]: state that few fibers have: [`priority`], [`local`], [`spans`] and
//!   [`thread_locals`].

pub(crate) mod blocks;
pub(crate) mod cancel;
pub(crate) mod content;
pub(crate) mod deadline;
pub(crate) mod extras;
pub(crate) mod foreign;
pub(crate) mod group;
pub(crate) mod header;
#[cfg(feature = "hook")]
#[cfg_attr(target_feature = "crt-static", allow(dead_code, reason = "locks have no hooks there"))]
pub(crate) mod held_locks;
mod hold;
mod join;
mod local;
#[cfg(feature = "hook")]
#[cfg_attr(target_feature = "crt-static", allow(dead_code, reason = "locks have no hooks there"))]
pub(crate) mod lock_marks;
pub(crate) mod park;
pub(crate) mod plain_calls;
mod priority;
pub(crate) mod run_timer;
#[cfg(feature = "hook")]
pub(crate) mod sleep;
pub(crate) mod spans;
mod spawn;
pub(crate) mod thread_locals;
mod tracker;
pub(crate) mod unwinding;
pub(crate) mod wake;

use std::fmt;
use std::ptr::NonNull;
use std::sync::atomic::Ordering;
use std::time::Instant;

pub use cancel::{Cancelled, shielded};
pub use deadline::{Elapsed, current_deadline, with_deadline, with_timeout};
pub use hold::no_yield;
pub(crate) use join::Completed;
pub use join::{JoinError, JoinFuture, JoinHandle};
pub use local::{AccessError, FiberLocal};
pub use priority::Priority;
pub(crate) use spawn::{Placement, SpawnOptions, Spawner, spawn_unchecked};
pub(crate) use tracker::{Members, Tracker};

use crate::engine::scheduler::worker::Worker;
use crate::engine::waiter::Woken;
use header::Header;
use wake::{Post, Signals};

/// A reference to a fiber: it can wake and cancel the fiber, and has its name. Clones refer to the
/// same fiber.
///
/// `park` and `unpark` work as in `std::thread`: an `unpark` leaves a token, and a `park` takes the
/// token or waits for it. A fiber has at most one token. A token from another worker or thread
/// arrives a little later, when the fiber's worker reads its inbox. So a `park` may end because of
/// an earlier `unpark`: check your condition after each `park`.
pub struct Fiber {
    header: NonNull<Header>,
}

// SAFETY: a `Fiber` uses the header's atomics and fixed fields from any thread. It uses the other
// fields only on the thread of the fiber's worker, which `signal` checks.
unsafe impl Send for Fiber {}
// SAFETY: as above.
unsafe impl Sync for Fiber {}

impl Fiber {
    /// Takes over one reference to `header`.
    #[inline]
    pub(crate) fn from_counted(header: NonNull<Header>) -> Self {
        Fiber { header }
    }

    #[inline]
    pub(crate) fn header(&self) -> &Header {
        // SAFETY: this handle's reference keeps the block alive.
        unsafe { self.header.as_ref() }
    }

    #[inline]
    pub(crate) fn pointer(&self) -> NonNull<Header> {
        self.header
    }

    /// The fiber's number: unique within the process (within the run, in a simulation).
    pub fn id(&self) -> u64 {
        self.header().id
    }

    /// The name it was given.
    pub fn name(&self) -> Option<&str> {
        self.header().name.as_deref()
    }

    /// Makes the fiber's current or next [`park`](crate::park) return. From a fiber of the same
    /// worker this is a queue operation without atomics; from elsewhere it goes through the
    /// worker's inbox.
    #[inline]
    pub fn unpark(&self) {
        self.signal(Signals::UNPARK);
    }

    /// Ends an internal wait; see [`crate::engine::waiter`].
    #[inline]
    pub(crate) fn wake(&self) {
        self.signal(Signals::EVENT);
    }

    /// Asks the fiber to end.
    ///
    /// - The current or next native I/O call (one that returns `io::Result`) fails once with
    ///   [`Cancelled`], so that the fiber can clean up and return.
    /// - Any other wait, and the second I/O call, unwinds the fiber and runs its destructors. Then
    ///   `join` returns [`JoinError::Cancelled`].
    /// - A hooked libc call fails with `ECANCELED`. Nothing unwinds through it.
    /// - A fiber that has not started never starts.
    ///
    /// Unwinding does not poison locks of [`crate::sync`]. It poisons a `std::sync::Mutex` or
    /// `RwLock` whose guard it drops, because `std::thread::panicking()` is true then.
    pub fn cancel(&self) {
        self.header().flags.set_cancelled();
        self.signal(Signals::CANCEL);
    }

    /// Returns whether it was cancelled.
    pub fn is_cancelled(&self) -> bool {
        self.header().is_cancelled()
    }

    #[inline]
    fn signal(&self, signals: Signals) {
        // SAFETY: this handle's reference keeps the block alive.
        if !unsafe { Self::signal_if_local(self.header, signals) } {
            self.post(signals);
        }
    }

    /// Works as [`Fiber::wake`] if the calling worker is the fiber's. Otherwise does nothing and
    /// returns false.
    ///
    /// # Safety
    /// The header is alive.
    #[inline(always)]
    pub(crate) unsafe fn wake_if_local(header: NonNull<Header>) -> bool {
        // SAFETY: the caller meets this function's conditions.
        unsafe { Self::signal_if_local(header, Signals::EVENT) }
    }

    /// # Safety
    /// The header is alive.
    #[inline(always)]
    unsafe fn signal_if_local(header: NonNull<Header>, signals: Signals) -> bool {
        // Relaxed: the fiber's worker writes `home` once. If this thread is that worker, it reads
        // its own write. Any other value leads to the path through the inbox, which has its own
        // ordering.
        // SAFETY: the caller meets this function's conditions.
        let home = unsafe { header.as_ref() }.home.load(Ordering::Relaxed);
        // The closure only returns a pointer, so that it is small enough to be inlined into every
        // caller.
        let local =
            Worker::with_current(|worker| std::ptr::eq(worker.port(), home).then_some(NonNull::from(worker)));
        if let Some(Some(worker)) = local {
            // SAFETY: the worker this thread drives, and no other code ran since it was asked for.
            unsafe { worker.as_ref() }.deliver(header, signals);
            return true;
        }
        false
    }

    #[cold]
    fn post(&self, signals: Signals) {
        let header = self.header();
        if header.join.is_complete() {
            return;
        }
        match header.wake.post(signals) {
            Post::Deliver => {
                header.retain();
                // Relaxed: `Post::Deliver` means the start was seen, with Acquire.
                let home = header.home.load(Ordering::Relaxed);
                // SAFETY: a started fiber has a home, ports are never freed, and the inbox takes
                // the new reference.
                unsafe { (*home).post(self.header) };
            }
            Post::Merged | Post::Early => {}
        }
    }
}

impl Clone for Fiber {
    #[inline]
    fn clone(&self) -> Self {
        self.header().retain();
        Fiber { header: self.header }
    }
}

impl Drop for Fiber {
    #[inline]
    fn drop(&mut self) {
        // SAFETY: this handle's reference, given up once.
        unsafe { Header::release(self.header) }
    }
}

impl PartialEq for Fiber {
    fn eq(&self, other: &Self) -> bool {
        self.header == other.header
    }
}

impl Eq for Fiber {}

impl std::hash::Hash for Fiber {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.header.hash(state);
    }
}

impl fmt::Debug for Fiber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Fiber").field("id", &self.id()).field("name", &self.name()).finish()
    }
}

/// Name and number, for messages: `'parser' (#17)`, or `#17` without a name.
impl fmt::Display for Fiber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name() {
            Some(name) => write!(f, "'{name}' (#{})", self.id()),
            None => write!(f, "#{}", self.id()),
        }
    }
}

/// Why a timed [`park_until`] returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wake {
    /// The fiber had a token, or got one during the wait.
    Unparked,
    /// The deadline passed.
    TimedOut,
}

/// The calling fiber, if the caller is in one.
#[inline]
pub fn try_current() -> Option<Fiber> {
    Worker::with_current_fiber(|_, fiber| {
        fiber.retain();
        Fiber::from_counted(NonNull::from(fiber))
    })
}

/// The calling fiber.
///
/// # Panics
/// Panics outside a fiber.
#[inline]
#[track_caller]
pub fn current() -> Fiber {
    try_current().expect("fiber_runtime::current() is called in a fiber")
}

/// Whether the caller is in a fiber.
#[inline]
pub fn in_fiber() -> bool {
    Worker::with_current_fiber(|_, _| ()).is_some()
}

/// Returns how many other fibers of the calling worker have started, and wait for their turn. It is
/// 0 in a plain thread.
///
/// Use it to decide whether others may add to a batch soon. Fibers of low priority do not count.
#[inline]
pub fn ready_fibers() -> usize {
    Worker::with_current(Worker::ready_fibers).unwrap_or(0)
}

// `yield_now`, `park` and what they call are inlined into the caller on purpose, as `park::switch`
// explains. A switch then costs 9 ns, and 20 ns more with one frame in between.

/// Yields: every other ready fiber of this worker runs before this one continues. So do up to 64
/// new fibers that only this worker can start. In a plain thread, `std::thread::yield_now`.
///
/// The worker also looks at its sockets and timers, at the latest at the first yield after a tick
/// of the kernel, which comes every 1 to 10 ms. After many runs of under 250 ns it may be the
/// fourth yield. The fibers that the worker then wakes join the ready queue.
#[inline(always)]
pub fn yield_now() {
    park::yield_now();
}

/// Yields until this worker has no other ready fiber. Fibers that become ready meanwhile run first,
/// too, for instance because a socket is readable. After a tenth of a millisecond, or up to 4 ms
/// behind a long ready queue, the caller only waits for its turn, as with [`yield_now`].
///
/// Use it in a fiber that collects the results of others and does something costly with all of them
/// together, such as sending them. On an idle worker it costs very little, on a busy one it
/// collects more. In a plain thread, `std::thread::yield_now`.
pub fn yield_last() {
    park::yield_last();
}

/// Waits for a token ([`Fiber::unpark`]) and takes it. In a plain thread, `std::thread::park`.
#[inline(always)]
pub fn park() {
    let _ = park_until(None);
}

/// Waits for a token until `deadline` (of [`time::now`](crate::time::now)'s clock); `None` waits
/// for ever.
#[inline(always)]
pub fn park_until(deadline: Option<Instant>) -> Wake {
    // SAFETY: the references end with this function.
    let Some((worker, fiber)) = (unsafe { Worker::current_fiber() }) else { return park_thread(deadline) };
    match park::wait(worker, fiber, Signals::UNPARK, "park", deadline) {
        Woken::Signal => Wake::Unparked,
        Woken::TimedOut => Wake::TimedOut,
        Woken::Cancelled => cancel::unwind(),
    }
}

#[cold]
fn park_thread(deadline: Option<Instant>) -> Wake {
    let (deadline, is_limit) = deadline::bound(deadline);
    let Some(deadline) = deadline else {
        std::thread::park();
        return Wake::Unparked;
    };
    std::thread::park_timeout(deadline.saturating_duration_since(Instant::now()));
    match Instant::now() < deadline {
        true => Wake::Unparked,
        false if is_limit => cancel::unwind(),
        false => Wake::TimedOut,
    }
}
