//! `Header`: the state that every fiber has. [`content`](super::content) describes the memory
//! behind the header.
//!
//! References are counted: one belongs to the runtime until the fiber has ended, one to the
//! `JoinHandle`, one to each [`Fiber`].

use std::borrow::Cow;
use std::cell::{Cell, OnceCell, UnsafeCell};
use std::mem::ManuallyDrop;
use std::ptr::NonNull;
use std::sync::Arc;
use std::sync::atomic::{AtomicPtr, AtomicU32, Ordering};

use corosensei::{Coroutine, Yielder};

use super::Fiber;
use super::cancel::Flags;
use super::content::{self, Holds, VTable};
use super::extras::Extras;
use super::group::GroupCore;
use super::join::{Completed, JoinWord};
use super::wake::{Signals, WakeWord};
use crate::engine::scheduler::port::Port;
use crate::engine::scheduler::run_queues::unstarted::Level;
use crate::engine::stack::FiberStack;
use crate::engine::timer::TimerNode;

/// Why a fiber gave its worker back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Suspend {
    /// It stays ready and goes to the end of the queue.
    Yield,
    /// It waits for one of the signals in its mask, or for its timer.
    Park,
}

pub(crate) type FiberCoroutine = Coroutine<(), Suspend, (), FiberStack>;
pub(crate) type FiberYielder = Yielder<(), Suspend>;

/// Where a fiber is in its life. Only its worker reads or writes it; before the start, the owner of
/// the reference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// In a queue of un-started fibers; may still move to another worker.
    Unstarted,
    /// In its worker's ready queue.
    Ready,
    /// On the processor, or in a wait that blocks the thread for real.
    Running,
    /// Off its stack, in no queue, until a signal or its timer.
    Parked,
    /// The fiber has ended, and its stack is gone.
    Done,
}

/// A fiber without its closure and its result.
///
/// The first cache line holds exactly the fields that every switch touches. With ten thousand
/// fibers taking turns, the cost of a switch is mostly that of the cache lines that it loads.
#[repr(C, align(64))]
pub(crate) struct Header {
    // The next fields are touched at every resume.
    pub(crate) coroutine: UnsafeCell<Option<ManuallyDrop<FiberCoroutine>>>,
    pub(crate) phase: Cell<Phase>,
    pub(crate) tokens: Cell<Signals>,
    pub(crate) mask: Cell<Signals>,
    pub(crate) timed_out: Cell<bool>,
    pub(crate) flags: Flags,
    pub(crate) wake: WakeWord,
    pub(crate) class: u8,
    /// The fiber's depth in the tree of spawns; set before it is queued.
    pub(crate) level: Cell<Level>,
    pub(crate) yielder: Cell<*const FiberYielder>,
    /// State that only some fibers have.
    pub(crate) extras: OnceCell<Box<Extras>>,
    /// Where on its stack it was suspended: a hint for prefetching.
    pub(crate) resume_at: Cell<*const u8>,

    // The next fields are touched when the fiber waits or is waited for.
    /// The name of what the fiber waits for, shown in dumps.
    pub(crate) label: Cell<&'static str>,
    /// When the fiber began to wait, on the worker's clock. The time is a little early, because it
    /// is the worker's last reading of the clock.
    pub(crate) since: Cell<u64>,
    pub(crate) join: JoinWord,
    pub(crate) home: AtomicPtr<Port>,
    refs: AtomicU32,
    /// Index in its worker's table of started fibers.
    pub(crate) slot: Cell<u32>,

    /// The content of the memory behind the header.
    pub(super) holds: Cell<Holds>,

    // The next fields are touched at the fiber's start and end, and by timers, hooks and inboxes.
    pub(super) vtable: &'static VTable,
    pub(crate) id: u64,
    pub(crate) timer: TimerNode,
    pub(crate) link: AtomicPtr<Header>,
    /// The addresses below the usable stack, for the overflow report.
    pub(crate) stack_guard: Cell<(usize, usize)>,
    /// Nested calls of [`crate::hook::disabled`].
    pub(crate) hooks_off: Cell<u32>,
    pub(crate) name: Option<Cow<'static, str>>,
    pub(crate) group: Option<Arc<GroupCore>>,
}

// Under AddressSanitizer a coroutine is larger, and speed does not matter.
const _: () = assert!(
    std::mem::offset_of!(Header, label) == 64 || size_of::<FiberCoroutine>() > 32,
    "what a switch touches fits the first cache line of a fiber"
);

// SAFETY (for the uses of `Header` across threads; the type itself stays !Sync): other threads
// reach a header through `Fiber` and `JoinHandle` only, which touch the atomics, the fixed fields,
// and nothing of the owner's.

impl Header {
    /// Creates a header from the values that differ among fibers. All other fields get their
    /// initial state.
    #[inline]
    pub(super) fn new(
        vtable: &'static VTable,
        id: u64,
        name: Option<Cow<'static, str>>,
        class: u8,
        group: Option<Arc<GroupCore>>,
    ) -> Self {
        Header {
            coroutine: UnsafeCell::new(None),
            phase: Cell::new(Phase::Unstarted),
            tokens: Cell::new(Signals::NONE),
            mask: Cell::new(Signals::NONE),
            timed_out: Cell::new(false),
            flags: Flags::new(),
            wake: WakeWord::new(),
            join: JoinWord::new(),
            class,
            level: Cell::default(),
            yielder: Cell::new(std::ptr::null()),
            hooks_off: Cell::new(0),
            resume_at: Cell::new(std::ptr::null()),
            extras: OnceCell::new(),
            label: Cell::new(""),
            since: Cell::new(0),
            home: AtomicPtr::new(std::ptr::null_mut()),
            refs: AtomicU32::new(2),
            stack_guard: Cell::new((0, 0)),
            slot: Cell::new(u32::MAX),
            holds: Cell::new(Holds::Nothing),
            link: AtomicPtr::new(std::ptr::null_mut()),
            vtable,
            id,
            timer: TimerNode::new(),
            name,
            group,
        }
    }

    /// Whether this fiber, or the group it belongs to, was cancelled.
    #[inline]
    pub(crate) fn is_cancelled(&self) -> bool {
        self.flags.is_cancelled()
    }

    #[inline]
    pub(crate) fn retain(&self) {
        // Relaxed: the caller has a reference, so the count cannot reach zero meanwhile.
        let before = self.refs.fetch_add(1, Ordering::Relaxed);
        assert!(before < u32::MAX / 2, "{before} references to one fiber");
    }

    /// Gives up one reference.
    ///
    /// # Safety
    /// The caller owns one and does not use the header afterwards.
    #[inline]
    pub(crate) unsafe fn release(header: NonNull<Header>) {
        // SAFETY: the caller's reference keeps the block alive up to here.
        let this = unsafe { header.as_ref() };
        // If this is the last reference, nobody can clone it meanwhile, so the count need not be
        // written. Acquire, here and in the fence, pairs with the Release of earlier calls, so
        // every use of the block precedes its end.
        if this.refs.load(Ordering::Acquire) == 1 || this.refs.fetch_sub(1, Ordering::Release) == 1 {
            std::sync::atomic::fence(Ordering::Acquire);
            // SAFETY: that was the last reference.
            unsafe { content::free(header) }
        }
    }

    /// Returns the fiber's number and name.
    pub(crate) fn identify(&self) -> (u64, Option<String>) {
        (self.id, self.name.as_deref().map(str::to_owned))
    }

    /// Returns the fiber's name for messages, or its number if it has no name.
    pub(crate) fn describe(&self) -> String {
        match &self.name {
            Some(name) => format!("'{name}' (#{})", self.id),
            None => format!("#{}", self.id),
        }
    }
}

/// The runtime's own reference to an un-started fiber, on its way through a deque or an inbox.
pub(crate) struct Unstarted(pub(crate) NonNull<Header>);

// SAFETY: an un-started fiber is a closure that is `Send` (or it is never put where another thread
// takes it), and nothing of it has been pinned to a thread yet.
unsafe impl Send for Unstarted {}

impl Unstarted {
    /// Ends a fiber that will never start, because its runtime is gone.
    pub(crate) fn abandon(self) {
        // SAFETY: the runtime's reference, which this value is; the fiber is in no queue.
        unsafe {
            let header = self.0.as_ref();
            content::abandon(self.0, None);
            if let Some(group) = &header.group {
                group.leave(header.id);
            }
            match header.join.complete() {
                Completed::Wake(waiter) => waiter.wake(),
                Completed::Kept => {}
                Completed::Unwanted => content::discard(self.0),
            }
            if let Some(extras) = header.extras.get() {
                extras.end(header.id);
            }
            Header::release(self.0);
        }
    }
}

/// A counted handle for a header.
///
/// # Safety
/// `header` must be alive: the caller has or borrows a reference.
pub(crate) unsafe fn handle(header: NonNull<Header>) -> Fiber {
    // SAFETY: the caller meets this function's conditions.
    unsafe { header.as_ref() }.retain();
    Fiber::from_counted(header)
}
