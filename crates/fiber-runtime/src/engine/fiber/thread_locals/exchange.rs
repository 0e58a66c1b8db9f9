//! Thread-locals of libraries that each fiber has for itself: tokio's, those by which `std`,
//! `crossbeam-channel` and `futures` wait, and that by which `tracing-subscriber` finds the spans.
//!
//! A blocking client that is made of an asynchronous one (`postgres`, `reqwest::blocking`) runs
//! `block_on` of a tokio runtime in each call. tokio notes in thread-locals which runtime the
//! *thread* is in. Fibers of a worker share them: while one waits in `epoll_wait`, the next that
//! enters `block_on` gets the error that it cannot start a runtime from within a runtime. So each
//! fiber gets thread-locals of its own, without a change to the library:
//!
//! ```text
//!   TLS block of the worker's thread        buffers of the fibers that use such thread-locals
//!   +-----------------------------+         fiber A (waits):  A's CONTEXT, A's CURRENT_PARKER, A's CURRENT
//!   | ...                         |         fiber B (runs):   the thread's, while B's are in the block
//!   | tokio's CONTEXT         (B) |
//!   | tokio's CURRENT_PARKER  (B) |         a switch from B to A: exchange(block, B's buffer),
//!   | tokio's task CURRENT    (B) |                               exchange(block, A's buffer)
//!   +-----------------------------+
//! ```
//!
//! # Where they are
//! On ELF, `thread_local!` is a symbol of type TLS: an offset in the block that each thread has for
//! the executable (or the shared object that this crate is part of). [`elf`] reads the names of
//! those symbols, once per process, when the first worker begins: a millisecond for a debug
//! executable of 30 MB with 23,000 symbols. The block of a thread is found by a thread-local of our
//! own, whose offset is known.
//!
//! # Which fibers have their own
//! A fiber gets its own copies when it uses one of these thread-locals for the first time. std then
//! registers a destructor, with libc's `__cxa_thread_atexit_impl`, which is defined here: a
//! destructor of one of these thread-locals, registered in a fiber, belongs to that fiber. From
//! then on, the fiber's bytes are exchanged for the thread's whenever the fiber is suspended or
//! resumed. At its end the destructors run on its own stack, the last one first, and the thread's
//! bytes are restored. A fiber that never touches such a thread-local pays nothing, and what other
//! libraries register goes to libc.
//!
//! Every thread-local on the list but four ([`WITHOUT_DESTRUCTOR`], [`NUMBER`]) has a destructor
//! and is only reached through `LocalKey::with`, which registers it before the first use. So this
//! module notices each of them before it is changed.
//!
//! A thread that drives a worker (`use_caller`, a simulation) may be in a tokio runtime itself. Its
//! bytes are put aside while it does, and fibers find what a new thread would. What the worker's
//! own thread uses outside fibers is kept apart in the same way, and ends when it stops driving.
//!
//! # Why it is sound
//! Suspended code may have a reference to such a value. That code notices nothing if the bytes are
//! moved away, and are back at the same address before it continues. No other code may notice the
//! move either, so:
//! - No other *thread* may have a pointer into the block. A thread-local that lends itself to
//!   others, as the queue nodes of `parking_lot` do, must never be on the list.
//! - No code of the same thread that runs meanwhile may have a pointer to the moved value. Other
//!   fibers see their own value at that address, and their pointers refer to their own value.
//! - std's list of destructors must not have the value, or std would drop the wrong one. That is
//!   why this module intercepts the registration.
//!
//! So the list names thread-locals, not crates, and gives the reason for each; see [`KNOWN`]. They
//! were looked at in tokio 1.54, std 1.95, crossbeam-channel 0.5, futures-executor 0.3, async-io
//! 2.7, event-listener 5.4 and thread_local 1.1. A thread-local that a later version of tokio adds
//! is shared by the fibers of a worker, as all others are, and `tests/libraries` fails until it has
//! been reviewed. `task_local!` makes thread-locals of the crate that calls it, which are shared.
//!
//! # What is more than bytes
//! Waits by `std::thread::park` need a handle of the thread for each fiber ([`handle`]), and
//! channels refuse to connect two fibers of one thread ([`channel`]). `parking_lot` has a queue
//! node for each thread, which must not be exchanged ([`node`]), and `rayon` a latch and a place to
//! sleep ([`rayon`]).
//!
//! # When there are none
//! [`private_thread_locals`](super::private_thread_locals) returns the reason if fibers get no
//! copies: the program was stripped of its symbols (`strip = true`), its file cannot be read, or
//! libc is linked statically, so that calls cannot be forwarded to libc's own function. A user then
//! sees tokio's own panic.

use std::cell::{Cell, RefCell};
use std::mem::MaybeUninit;
use std::ptr;
use std::sync::OnceLock;

use super::{PrivateThreadLocals, ThreadLocalsError};
use crate::engine::fiber::header::Header;
use crate::engine::scheduler::worker::Worker;

mod channel;
mod elf;
mod functions;
mod handle;
mod landmarks;
mod node;
mod rayon;

use channel::Numbers;
use handle::OwnHandle;
pub(crate) use handle::{
    Parking, give_copied_handle, handle_of_thread, has_copied_handle, keep_copied_handle, with_spare_handle,
};
#[cfg(feature = "sim-std")]
pub(crate) use handle::{begin_thread, can_begin_thread};
pub(crate) use landmarks::{Function, exiting_thread};
use node::Node;
pub(crate) use node::queue_lock_functions;
use rayon::Rayon;
pub(crate) use rayon::{rayon_search_functions, rayon_sleep_functions};

/// Thread-locals that may be exchanged under a suspended fiber, by the path of the static, and why
/// each may.
const KNOWN: &[&str] = &[
    // The runtime that the thread is in: handle, scheduler, task, budget, random numbers. All its
    // fields are `Cell`s, so it is not `Sync` and no reference leaves the thread. The scheduler's
    // pointer is to the stack of the fiber in `block_on`, and is set back by its guard, on the same
    // stack. Handles are counted references. Dropping it drops the handle.
    "tokio::runtime::context::CONTEXT",
    // The parker of a thread that waits in `block_on` of a runtime that other threads drive. Wakers
    // get a counted reference to its contents, never its address. Dropping it gives that reference
    // up.
    "tokio::runtime::park::CURRENT_PARKER",
    // The `LocalSet` that is being polled: a counted reference, and a flag. Guards on the stack of
    // the polling fiber have its address and are gone before the poll ends.
    "tokio::task::local::CURRENT",
    // The parker of a thread in `block_on` of `futures` and of `async-io`, and of one that waits
    // for an event of `event-listener`, as blocking calls of `async-channel` do. Wakers get counted
    // references to its contents, never its address. Dropping it gives one up.
    "futures_executor::local_pool::CURRENT_THREAD_NOTIFY",
    "async_io::driver::block_on::CACHE",
    "event_listener::InnerListener::wait_internal::PARKER",
    // The number under which the crate `thread_local` keeps the values of a thread, such as the
    // entered spans of `tracing-subscriber`. It is only ever copied out. Dropping the guard frees
    // the number, and its next owner inherits the values.
    "thread_local::thread_id::THREAD_GUARD",
    WITHOUT_DESTRUCTOR[0],
    WITHOUT_DESTRUCTOR[1],
    WITHOUT_DESTRUCTOR[2],
    // The context through which a channel finds the thread that waits for it. Channels get counted
    // references to its contents, never its address. Dropping it gives up one reference.
    CHANNELS[0],
    CHANNELS[1],
    // A number that is only ever copied out.
    NUMBER,
];

/// Entries of [`KNOWN`] that have no destructor: two flags that say whether the thread is in
/// `block_on`, and a number. Each is set only in a fiber that has created another thread-local of
/// the same library, or is about to, and [`Private::begin`] then gives the value to that fiber.
const WITHOUT_DESTRUCTOR: [&str; 3] = [
    "futures_executor::enter::ENTERED",
    "async_io::driver::block_on::IO_POLLING",
    "thread_local::thread_id::THREAD",
];

/// Entries of [`KNOWN`] that belong to channels: see [`channel`].
const CHANNELS: [&str; 2] = [
    "std::sync::mpmc::context::Context::with::CONTEXT",
    "crossbeam_channel::context::Context::with::CONTEXT",
];

/// The copy of the thread's number with which a channel compares contexts: see [`channel`].
const NUMBER: &str = "crossbeam_channel::waker::current_thread_id::THREAD_ID";

/// The queue nodes of `parking_lot`: see [`node`].
const NODES: &[&str] = &["parking_lot_core::parking_lot::with_thread_data::THREAD_DATA"];

/// The handle that `std` has for the thread: see [`handle`].
const HANDLE: &str = "std::thread::current::CURRENT";

/// The number that `std` has for the thread, or zero if it has none yet.
const THREAD_ID: &str = "std::thread::current::id::ID";

/// The crates whose other thread-locals are reported as not reviewed.
const CRATES: &[&str] = &["tokio"];

/// Thread-locals, each a `Cell<bool>`, that are true while a library regards its thread as the
/// owner of a lock, or is about to take that lock. The library would let another fiber of the
/// thread past the lock. So a fiber that waits or yields in a call of `std::sync` meanwhile keeps
/// its worker.
const FLAGS: &[&str] = &["backtrace::lock::LOCK_HELD"];

/// A destructor that std registered: the function, and the value.
type Destructor = (unsafe extern "C" fn(*mut u8), *mut u8);

/// Where the thread-locals of [`KNOWN`] are in the block of every thread.
struct Map {
    names: PrivateThreadLocals,
    /// Offset of [`BLOCK`].
    anchor: usize,
    /// Bytes of the block.
    size: usize,
    /// The parts of the block that are exchanged. They do not overlap.
    ranges: Vec<Range>,
    /// The bytes of the ranges in a new thread, one range after the other.
    fresh: Box<[u8]>,
    /// Offsets of [`FLAGS`].
    flags: Vec<usize>,
    /// Offsets of [`WITHOUT_DESTRUCTOR`], [`CHANNELS`], and [`HANDLE`].
    without_destructor: Vec<usize>,
    channels: Vec<usize>,
    handle: Option<usize>,
    /// Offset of [`THREAD_ID`].
    #[cfg_attr(not(feature = "sim-std"), allow(dead_code, reason = "only simulated threads need it"))]
    thread_id: Option<usize>,
    numbers: Numbers,
    nodes: Vec<Node>,
    /// Addresses of the functions of [`node::QUEUE_LOCK`].
    queue_locks: Vec<std::ops::Range<usize>>,
    rayon: Option<Rayon>,
}

/// A part of a thread's block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Range {
    offset: usize,
    length: usize,
}

impl Range {
    fn contains(&self, offset: usize) -> bool {
        (self.offset..self.offset + self.length).contains(&offset)
    }
}

static MAP: OnceLock<Result<Map, ThreadLocalsError>> = OnceLock::new();

thread_local! {
    /// Marks the block: its offset is known from the symbols, its address from the thread.
    static ANCHOR: Cell<u8> = const { Cell::new(0) };
}

/// See [`super::private_thread_locals`]. Looks for them now, if no worker has begun yet.
pub(crate) fn found() -> Result<PrivateThreadLocals, ThreadLocalsError> {
    match map() {
        Ok(map) => Ok(map.names.clone()),
        Err(error) => Err(error.clone()),
    }
}

fn map() -> &'static Result<Map, ThreadLocalsError> {
    MAP.get_or_init(|| {
        if cfg!(target_feature = "crt-static") {
            return Err(ThreadLocalsError::NotBuilt);
        }
        let anchor = ANCHOR.with(|anchor| ptr::from_ref(anchor).addr());
        elf::module_of(anchor)?.map(anchor)
    })
}

impl Map {
    fn get() -> Option<&'static Map> {
        MAP.get()?.as_ref().ok()
    }

    /// The calling thread's block.
    fn block(&self) -> *mut u8 {
        ANCHOR.with(|anchor| ptr::from_ref(anchor).cast_mut().cast::<u8>().wrapping_sub(self.anchor))
    }

    /// The place of `object` in the calling thread's block, if it is there.
    fn offset_of(&self, object: *mut u8) -> usize {
        object.addr().wrapping_sub(self.block().addr())
    }

    /// Whether `object` lies in one of the calling thread's ranges.
    fn contains(&self, object: *mut u8) -> bool {
        let offset = self.offset_of(object);
        self.ranges.iter().any(|range| range.contains(offset))
    }

    /// Each range's place in the calling thread's block, its place in a buffer, and its length.
    fn places(&self) -> impl Iterator<Item = (*mut u8, usize, usize)> {
        let block = self.block();
        self.ranges.iter().scan(0, move |at, range| {
            let place = (block.wrapping_add(range.offset), *at, range.length);
            *at += range.length;
            Some(place)
        })
    }
}

/// Whether a library regards the calling thread as the owner of a lock. See [`FLAGS`].
pub(crate) fn thread_owns_a_lock() -> bool {
    let Some(Ok(map)) = MAP.get() else { return false };
    let block = map.block();
    // SAFETY: a byte in this thread's block, which only this thread writes, through a `Cell`.
    map.flags.iter().any(|&offset| unsafe { block.wrapping_add(offset).read_volatile() } != 0)
}

/// Whether `word` is in the calling thread's queue node of `parking_lot`. One fiber at most uses
/// it.
pub(crate) fn is_queue_node(word: usize) -> bool {
    Map::get().is_some_and(|map| map.nodes.iter().any(|node| node.contains(map, word)))
}

/// Whether `address` is in a thread-local of the calling thread that each fiber has for itself.
pub(crate) fn is_private(address: usize) -> bool {
    Map::get().is_some_and(|map| map.contains(ptr::without_provenance_mut(address)))
}

/// The bytes of an owner's thread-locals while they are not in the thread's block.
type Bytes = Box<[MaybeUninit<u8>]>;

/// The thread-locals of a fiber, or those that a worker's thread uses outside fibers.
///
/// # Invariants
/// `aside` is empty, and there are no destructors, until the owner uses such a thread-local. From
/// then on, the owner's bytes are in the thread's block and the thread's are in `aside` while the
/// owner runs. While it does not run, they are the other way round.
#[derive(Default)]
pub(crate) struct Private {
    aside: Cell<Bytes>,
    destructors: RefCell<Vec<Destructor>>,
    handle: OwnHandle,
    in_use: Cell<bool>,
}

impl Private {
    /// Whether there is something to exchange.
    #[inline(always)]
    pub(crate) fn are_in_use(&self) -> bool {
        self.in_use.get()
    }

    /// The owner is about to leave the processor, or is back on it: exchanges its bytes for the
    /// thread's. Does not suspend or unwind.
    #[cold]
    pub(crate) fn exchange(&self) {
        let Some(map) = Map::get() else { return };
        let mut aside = self.aside.take();
        assert_eq!(aside.len(), map.fresh.len(), "the bytes of all ranges are aside");
        for (place, at, length) in map.places() {
            // SAFETY: the place is in this thread's block, `length` bytes of a static that is on
            // the list, and the buffer has as many from `at` on. The list promises that the place
            // is not looked at meanwhile; see the module's documentation. Bytes are exchanged as
            // what they are, padding and pointers included.
            unsafe {
                ptr::swap_nonoverlapping(place.cast::<MaybeUninit<u8>>(), aside.as_mut_ptr().add(at), length);
            }
        }
        self.aside.set(aside);
        self.handle.exchange(map);
    }

    /// Begins the owner's use, so that the contents of the block belong to the owner from now on.
    /// `made` is the thread-local that the owner has just created, if any. In that case the
    /// thread's saved bytes do not get that thread-local, and say that the thread is in no
    /// `block_on`.
    fn begin(&self, map: &Map, made: Option<*mut u8>) {
        let made = made.map(|object| map.offset_of(object));
        let is_new = |range: &Range| {
            made.is_some_and(|offset| {
                map.without_destructor.contains(&range.offset) || range.contains(offset)
            })
        };
        let mut aside: Bytes = Box::new_uninit_slice(map.fresh.len());
        for ((place, at, length), range) in map.places().zip(&map.ranges) {
            let source = if is_new(range) { map.fresh[at..].as_ptr() } else { place.cast_const() };
            // SAFETY: as in `exchange`; the block is only read.
            unsafe {
                ptr::copy_nonoverlapping(source.cast::<MaybeUninit<u8>>(), aside.as_mut_ptr().add(at), length)
            };
        }
        self.aside.set(aside);
        self.in_use.set(true);
    }

    /// Ends the owner's use. Runs the destructors in reverse order, and those that they register,
    /// and then restores the thread's bytes. This runs on the owner's stack. As at a thread's end,
    /// a destructor that panics aborts the process.
    #[cold]
    pub(crate) fn end(&self) {
        if !self.in_use.get() {
            return;
        }
        while let Some((destroy, object)) = { self.destructors.borrow_mut().pop() } {
            // SAFETY: std registers a destructor to be called once, on the thread of the value,
            // which a fiber does not leave. The value is the owner's, whose bytes are in the block.
            unsafe { destroy(object) };
        }
        // Afterwards the buffer has the owner's values, which have been dropped.
        self.exchange();
        self.in_use.set(false);
        drop(self.aside.take());
        if let Some(map) = Map::get() {
            self.handle.end(map);
        }
    }
}

/// Intercepts a destructor that std registers for the thread's end, if it belongs to a thread-local
/// that the calling fiber or worker has for itself.
pub(crate) fn keep(destroy: unsafe extern "C" fn(*mut u8), object: *mut u8) -> bool {
    let Some(map) = Map::get() else { return false };
    if !map.contains(object) {
        return map.nodes.iter().any(|node| node.has_registered(map, destroy, object));
    }
    let of_fiber = Worker::with_current_fiber(|_, fiber| {
        fiber.keep_destructor(map, (destroy, object));
    });
    of_fiber.or_else(|| Worker::with_current(|worker| worker.thread_locals.push((destroy, object)))).is_some()
}

impl Header {
    fn keep_destructor(&self, map: &Map, destructor: Destructor) {
        let private = self.begin_private(map, Some(destructor.1));
        private.push(destructor);
        if map.channels.contains(&map.offset_of(destructor.1)) {
            // The fiber's address serves as its number, because no thread and no other fiber has
            // that number.
            channel::renumber(map, destructor.1, ptr::from_ref(self).addr());
        }
        // Several of these thread-locals keep a handle of the thread, so the fiber keeps that
        // handle, too.
        private.handle.keep_current(map);
    }

    /// Gives the fiber thread-locals of its own, and returns them.
    fn begin_private(&self, map: &Map, made: Option<*mut u8>) -> &Private {
        let private = &self.extras().thread_locals;
        if !private.in_use.get() {
            private.begin(map, made);
            self.flags.set_private();
        }
        private
    }
}

impl Private {
    fn push(&self, destructor: Destructor) {
        self.destructors.borrow_mut().push(destructor);
    }
}

impl Worker {
    /// Sets the thread-locals of a thread aside when it begins to drive this worker, so that fibers
    /// find those of a new thread. [`Worker::restore_thread_locals`] undoes this.
    pub(crate) fn set_thread_locals_aside(&self) {
        // The map is built before any fiber runs here, so that the first use of each thread-local
        // is noticed.
        if map().is_err() {
            return;
        }
        let Some(map) = Map::get() else { return };
        self.thread_locals.begin(map, None);
        for (place, at, length) in map.places() {
            // SAFETY: as in `Private::exchange`. These are the bytes that libc gives a new thread.
            unsafe { ptr::copy_nonoverlapping(map.fresh.as_ptr().add(at), place, length) };
        }
        self.thread_locals.handle.replace_current(map);
        map.nodes.iter().for_each(|node| node.leave_out(map, self.sim().is_some()));
    }

    /// Restores the thread's own thread-locals when it stops driving this worker.
    pub(crate) fn restore_thread_locals(&self) {
        self.thread_locals.end();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_symbols_of_this_program_are_found_and_are_its_own() {
        let map = map().as_ref().expect("tests are not stripped");
        assert_eq!(map.block().wrapping_add(map.anchor).addr(), ANCHOR.with(|own| ptr::from_ref(own).addr()));
        let of_another_thread = std::thread::spawn(|| map.block().addr()).join().unwrap();
        assert_ne!(of_another_thread, map.block().addr());
        assert!(map.handle.is_some() && !map.channels.is_empty(), "std is part of every program");
    }

    #[test]
    fn what_the_thread_has_is_kept_and_what_the_fiber_has_made_is_not() {
        thread_local! {
            static ENTERED: Cell<u8> = const { Cell::new(0) };
        }
        let of_program = map().as_ref().unwrap();
        let offset = ENTERED.with(|entered| of_program.offset_of(ptr::from_ref(entered).cast_mut().cast()));
        let map = Map {
            names: PrivateThreadLocals::default(),
            ranges: vec![Range { offset, length: 1 }],
            fresh: Box::new([0]),
            flags: Vec::new(),
            without_destructor: vec![offset],
            channels: Vec::new(),
            handle: None,
            numbers: Numbers::default(),
            nodes: Vec::new(),
            queue_locks: Vec::new(),
            rayon: None,
            ..*of_program
        };
        ENTERED.set(1);
        let kept = |made: Option<*mut u8>| {
            let private = Private::default();
            private.begin(&map, made);
            // SAFETY: `begin` has written the byte.
            unsafe { private.aside.take()[0].assume_init() }
        };
        // A thread that is in `block_on` of `futures` begins to drive a worker.
        assert_eq!(kept(None), 1);
        // A fiber has entered `block_on`, and has made another thread-local since.
        assert_eq!(kept(Some(ptr::null_mut())), 0);
    }
}
