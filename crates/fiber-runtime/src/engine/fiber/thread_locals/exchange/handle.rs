//! A handle of the thread for each fiber that waits by `std::thread::park`.
//!
//! A thread has one handle, and `park` waits for a word in it. One waiter at a time may do so: when
//! two fibers of a worker share the handle, the second spins on the word of the first, and takes
//! wakes that are not its own. So a fiber that waits keeps the handle that it has, because others
//! may have copies of it by which they wake the fiber. The thread gets a new one for its other
//! fibers:
//!
//! ```text
//!                                        the thread's handle       fiber A has      fiber B has
//!   A: current() gives a copy of H1      H1
//!   A: park, leaves the processor        H2, a new one             H1
//!   B: current() gives a copy of H2      H2                        H1
//!   B: park, leaves the processor        H3                        H1               H2
//!   another thread: H1.unpark() wakes A
//! ```
//!
//! Fibers that never wait so share one handle. All handles of a thread have the same number and
//! name. The handle is in a thread-local of `std`, whose place is known from its symbol.
//!
//! # Copies that are older
//! A fiber may make a copy, wait for something else, and park later: `std::thread::scope` does so.
//! If another fiber parked meanwhile, it would keep the handle of that copy, and the wake-up would
//! arrive there. So a fiber also keeps the handle when it waits for a descriptor, a lock of `std`
//! or a time while there are copies ([`keep_copied_handle`]). Each fiber also has its own
//! thread-locals in which libraries keep copies ([`super::KNOWN`]).
//!
//! Other waits do not look for copies. To make up for that, a fiber that parks looks at its
//! condition again and again: `park` returns after an eighth of the time that the fiber has waited,
//! as `park` may at any time. A simulation looks for copies after every step instead
//! ([`give_copied_handle`]), so there `park` returns only for a reason.

use std::cell::Cell;
use std::ffi::{CString, c_char};
use std::ptr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use super::Map;
use crate::engine::fiber::header::Header;
use crate::engine::scheduler::worker::Worker;

/// How long a fiber waits before it looks at its condition again, at least and at most.
const SHORTEST: Duration = Duration::from_millis(10);
const LONGEST: Duration = Duration::from_secs(1);
/// A wait that begins more than this long after the last check of the condition counts as a new
/// wait.
const SAME_WAIT: Duration = Duration::from_millis(1);

/// The count of a handle's copies lies this many bytes before its data.
const COUNT: usize = 2 * size_of::<usize>();
/// Smaller values of the thread-local are not handles. They say that the thread has no handle yet,
/// or has dropped it.
const FIRST: usize = 8;

/// The handle that a fiber or a worker has for itself.
///
/// # Invariants
/// The pointer is null if the owner has no handle of its own. Otherwise, while the owner runs, its
/// own handle is in the thread-local and the thread's is here. While it does not run, they are the
/// other way round.
#[derive(Default)]
pub(super) struct OwnHandle {
    handle: Cell<*mut ()>,
    /// Begin and end of the last wait, if it ended without a wake-up.
    waited: Cell<Option<(Instant, Instant)>>,
    /// The number of a simulated thread, which is exchanged as the handle is.
    #[cfg(feature = "sim-std")]
    thread_id: Cell<Option<u64>>,
}

impl OwnHandle {
    /// Exchanges the owner's handle and the thread's, when the owner is suspended or resumed.
    pub(super) fn exchange(&self, map: &Map) {
        if let Some(current) = map.current().filter(|_| !self.handle.get().is_null()) {
            // A simulated thread that C code has started has no handle yet.
            #[cfg(feature = "sim-std")]
            if current.get().is_null() {
                drop(std_handle());
            }
            self.handle.set(current.replace(self.handle.get()));
        }
        #[cfg(feature = "sim-std")]
        if let (Some(aside), Some(id)) = (self.thread_id.get(), map.thread_id()) {
            self.thread_id.set(Some(id.replace(aside)));
        }
    }

    /// Drops the owner's handle. The owner must not be running.
    pub(super) fn end(&self, map: &Map) {
        #[cfg(feature = "sim-std")]
        self.thread_id.set(None);
        let own = self.handle.replace(ptr::null_mut());
        if let Some(current) = map.current().filter(|_| !own.is_null()) {
            let others = current.replace(own);
            let copy = std_handle();
            current.set(others);
            // SAFETY: the thread-local counted as one copy, which is now this one.
            drop(unsafe { ptr::read(&raw const copy) });
        }
    }

    /// The calling worker gets a new handle, and leaves the thread's aside.
    pub(super) fn replace_current(&self, map: &Map) {
        if let Some(current) = map.current()
            && let Some(new) = another(current)
        {
            self.handle.set(current.replace(new));
        }
    }

    /// The calling fiber keeps the handle that the thread has, and the thread gets a new one.
    pub(super) fn keep_current(&self, map: &Map) {
        let is_shared =
            Worker::with_current(|worker| worker.thread_locals.handle.handle.get().is_null()) == Some(false);
        if self.handle.get().is_null()
            && is_shared
            && let Some(current) = map.current()
            && let Some(new) = another(current)
        {
            self.handle.set(new);
        }
    }
}

impl Map {
    /// The thread-local of the calling thread that has its handle.
    fn current(&self) -> Option<&Cell<*mut ()>> {
        let place = self.block().wrapping_add(self.handle?).cast::<Cell<*mut ()>>();
        // SAFETY: a static of std's of this size, a `Cell` that only this thread uses.
        Some(unsafe { &*place })
    }

    /// The thread-local of the calling thread that has its number.
    #[cfg(feature = "sim-std")]
    fn thread_id(&self) -> Option<&Cell<u64>> {
        let place = self.block().wrapping_add(self.thread_id?).cast::<Cell<u64>>();
        // SAFETY: a static of std's of this size, a `Cell` that only this thread uses.
        Some(unsafe { &*place })
    }
}

/// Calls `thread::current`, which reads the thread-local that [`Map::current`] gives access to. The
/// compiler regards the two as different variables. So it must not know which function is called
/// here, or it could move a write to the one after a read of the other.
fn std_handle() -> Thread {
    std::hint::black_box(thread::current as fn() -> Thread)()
}

/// Creates another handle of the calling thread, which belongs to the caller. Returns `None` if std
/// lays its handles out in an unknown way, or if the thread is ending.
fn another(current: &Cell<*mut ()>) -> Option<*mut ()> {
    if (1..FIRST).contains(&current.get().addr()) {
        return None;
    }
    let model = std_handle();
    let model_at = current.get().cast::<usize>();
    let name = name_in(model_at, &model);
    let bytes = name.and_then(|_| CString::new(model.name()?).ok());

    let kept = current.replace(ptr::null_mut());
    let new = std_handle();
    let new_at = current.replace(kept);
    if let (Some(at), Some(bytes)) = (name, bytes) {
        let length = bytes.as_bytes_with_nul().len();
        let place = new_at.cast::<usize>().wrapping_add(at);
        // SAFETY: the new handle has no name, and no other thread has a copy. Where `model` has its
        // name, as a `CString`, the new one gets such a name of its own, and drops it.
        unsafe {
            place.cast::<*mut c_char>().write(bytes.into_raw());
            place.add(1).write(length);
        }
    }
    // The two copies are `new` and the one in the thread-local.
    let is_known = copies(new_at) == 2 && new.id() == model.id() && new.name() == model.name();
    // A handle with an unknown layout is leaked, because freeing it might be unsound.
    is_known.then_some(new_at)
}

/// The word of a handle at which its name begins, if it has one: its address, then its length with
/// the zero at its end.
fn name_in(handle: *const usize, thread: &Thread) -> Option<usize> {
    let name = thread.name()?;
    // SAFETY: the handle is alive, and these words are name and number in any order.
    let word = |at: usize| unsafe { handle.add(at).read() };
    (0..2).find(|&at| word(at) == name.as_ptr().addr() && word(at + 1) == name.len() + 1)
}

/// How many copies of a handle there are.
fn copies(handle: *mut ()) -> usize {
    let count = handle.wrapping_byte_sub(COUNT).cast::<AtomicUsize>();
    // Relaxed: the count is only a hint, unless the caller alone has the handle.
    // SAFETY: the handle is alive, behind the two counts of its `Arc`.
    unsafe { (*count).load(Ordering::Relaxed) }
}

/// The address of the calling thread's handle, if that is known.
pub(crate) fn handle_of_thread() -> Option<usize> {
    Some(Map::get()?.current()?.get().addr()).filter(|handle| *handle >= FIRST)
}

/// Runs `body`, which must not suspend, while the thread has a new handle without copies. Returns
/// `None`, and runs nothing, if the thread's handle is not known.
pub(crate) fn with_spare_handle(body: impl FnOnce()) -> Option<()> {
    let map = Map::get().filter(|_| handle_of_thread().is_some())?;
    let spare = OwnHandle::default();
    spare.handle.set(map.current()?.replace(ptr::null_mut()));
    drop(std_handle());
    body();
    spare.exchange(map);
    spare.end(map);
    Some(())
}

/// Lets the calling fiber keep the thread's handle if that handle has copies, because one of them
/// may be the fiber's. Call it before a fiber lets others run.
#[inline]
pub(crate) fn keep_copied_handle() {
    if has_copied_handle() {
        keep_handle();
    }
}

/// Whether the handle that the calling thread has now has copies.
#[inline]
pub(crate) fn has_copied_handle() -> bool {
    let Some(current) = Map::get().and_then(Map::current) else { return false };
    current.get().addr() >= FIRST && copies(current.get()) > 1
}

/// Gives the thread's handle to the simulated fiber that has just run, unless it has one. The fiber
/// was suspended with its private flag set, so it exchanges its thread-locals when it continues.
pub(crate) fn give_copied_handle(fiber: &Header) {
    let Some(map) = Map::get() else { return };
    let own = &fiber.begin_private(map, None).handle;
    if own.handle.get().is_null() {
        own.replace_current(map);
    }
}

/// Whether the program has the symbols that [`begin_thread`] needs.
#[cfg(feature = "sim-std")]
pub(crate) fn can_begin_thread() -> bool {
    Map::get().is_some_and(|map| map.handle.is_some() && map.thread_id.is_some())
}

/// Makes the calling fiber, which has just started, look like a new thread to `std`: it has no
/// handle and no number. Those that it gets are its own.
#[cfg(feature = "sim-std")]
pub(crate) fn begin_thread() {
    let begin = |fiber: &Header| {
        let map = Map::get()?;
        let own = &fiber.begin_private(map, None).handle;
        own.handle.set(map.current()?.replace(ptr::null_mut()));
        own.thread_id.set(Some(map.thread_id()?.replace(0)));
        Some(())
    };
    Worker::with_current_fiber(|_, fiber| begin(fiber)).flatten().expect("the symbols were checked");
}

#[cold]
fn keep_handle() {
    let Some(map) = Map::get() else { return };
    Worker::with_current_fiber(|worker, fiber| {
        let may_keep = worker.sim().is_none() && !worker.thread_locals.handle.handle.get().is_null();
        if may_keep && !fiber.flags.is_held() {
            fiber.begin_private(map, None).handle.keep_current(map);
        }
    });
}

/// A fiber that waits by `std::thread::park` and may leave its worker meanwhile.
pub(crate) struct Parking {
    /// When the fiber began to wait.
    since: Instant,
    /// When the fiber checks its condition again.
    pub(crate) look: Instant,
}

impl Parking {
    /// The calling fiber is about to wait by `std::thread::park`. None if that must block the
    /// thread, because the handle is not found.
    pub(crate) fn begin() -> Option<Parking> {
        let map = Map::get()?;
        Worker::with_current_fiber(|_, fiber| {
            let own = &fiber.begin_private(map, None).handle;
            own.keep_current(map);
            let now = Instant::now();
            let since = match own.waited.take() {
                Some((since, ended)) if now < ended + SAME_WAIT => since,
                _ => now,
            };
            let look = now + (now.saturating_duration_since(since) / 8).clamp(SHORTEST, LONGEST);
            (!own.handle.get().is_null()).then_some(Parking { since, look })
        })?
    }

    /// Records that the wait has ended without a wake-up, so that the next wait continues it.
    pub(crate) fn end_without_wake(self) {
        Worker::with_current_fiber(|_, fiber| {
            fiber.extras().thread_locals.handle.waited.set(Some((self.since, Instant::now())));
        });
    }
}
