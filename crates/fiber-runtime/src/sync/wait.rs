//! The wait queue under every primitive, and under the hooked locks of `std`: keeps the waiters in
//! order and ends their waits.
//!
//! A queue is a list of nodes that live on the stacks of the waiters, so that waiting allocates
//! nothing. The list is guarded by the [`Spin`] of its owner, which is never held across a
//! suspension.
//!
//! ```text
//!   waiter                                      waker
//!   lock { look; not yet: link the node }
//!                                               lock { unlink the node; its fiber is of this
//!                                                      worker: wake it, else take a handle;
//!   wait                                               set its flag: the last touch }
//!   flag set: the node is ours again            wake the handle, if there is one
//!   flag not set: a stray wake, wait again
//! ```
//!
//! A fiber of the waker's own worker is woken under the lock: that puts it into the ready queue and
//! no more, and saves counting a reference. A wake between the linking and the wait is kept
//! ([`crate::engine::waiter`]). A wait ends in one of three ways: it is notified; its deadline
//! passes; or its fiber is cancelled and unwinds. In the latter two the node is unlinked under the
//! lock first, and the owner of the queue learns whether the notification had already arrived, so
//! that it can pass it on.

use std::ptr;
use std::time::Instant;

use super::Spin;
use crate::engine::fiber::cancel;
use crate::engine::waiter::{self, Sleeper, Waiter, Woken};
use crate::primitive::{AtomicBool, Ordering, UnsafeCell};

/// The wake-up of a waiter that was notified under a lock. It is due once the lock is released.
#[must_use = "a notified waiter may have to be woken"]
pub(crate) struct Wakeup(Option<Waiter>);

impl Wakeup {
    /// The waiter to be woken, unless it is of the calling worker and has been woken.
    #[allow(dead_code, reason = "for the hooked locks of `std`")]
    #[inline(always)]
    pub(crate) fn into_handle(self) -> Option<Waiter> {
        self.0
    }

    #[inline(always)]
    pub(super) fn wake(self) {
        if let Some(waiter) = self.0 {
            waiter.wake();
        }
    }
}

/// Several wake-ups that are due once a lock is released. Usually there is none, so an empty value
/// is cheap to create and to drop.
pub(super) struct Wakes {
    first: Option<Waiter>,
    #[expect(
        clippy::box_collection,
        reason = "one word, not three, in every operation that wakes no waiter"
    )]
    more: Option<Box<Vec<Waiter>>>,
}

impl Wakes {
    #[inline(always)]
    pub(super) fn new() -> Self {
        Self { first: None, more: None }
    }

    #[inline(always)]
    pub(super) fn push(&mut self, wakeup: Option<Wakeup>) {
        if let Some(Wakeup(Some(waiter))) = wakeup {
            self.push_handle(waiter);
        }
    }

    #[cold]
    fn push_handle(&mut self, waiter: Waiter) {
        match self.first {
            None => self.first = Some(waiter),
            Some(_) => self.more.get_or_insert_default().push(waiter),
        }
    }

    #[inline(always)]
    pub(super) fn wake(self) {
        if self.first.is_some() {
            self.wake_handles();
        }
    }

    #[cold]
    fn wake_handles(self) {
        for waiter in self.first.into_iter().chain(self.more.into_iter().flat_map(|more| *more)) {
            waiter.wake();
        }
    }
}

/// A list of waiters, first in, first out. `P` is what each brings along and what the waker may
/// change: its kind, its share, the value it wants to hand over.
///
/// # Invariants
/// Every linked node is alive: [`wait`] unlinks its node before it returns or unwinds. Links and
/// payloads are touched only under the lock of the list's owner.
pub(crate) struct WaitList<P> {
    head: *const Node<P>,
    tail: *const Node<P>,
}

// SAFETY: the list reaches nodes of other threads, always under its owner's lock, and moves
// payloads between threads.
unsafe impl<P: Send> Send for WaitList<P> {}

pub(crate) struct Node<P> {
    /// Set by the waker as its last touch of the node; from then on the waiter owns all of it.
    pub(crate) notified: AtomicBool,
    pub(crate) slot: UnsafeCell<Slot<P>>,
}

pub(crate) struct Slot<P> {
    prev: *const Node<P>,
    next: *const Node<P>,
    pub(crate) linked: bool,
    pub(crate) sleeper: Option<Sleeper>,
    pub(crate) payload: P,
}

impl<P> WaitList<P> {
    pub(crate) const fn new() -> Self {
        Self { head: ptr::null(), tail: ptr::null() }
    }

    /// The list from one linked node to another, or an empty one: for an owner that keeps the ends
    /// elsewhere.
    #[allow(dead_code, reason = "for the hooked locks of `std`")]
    pub(crate) fn between(head: *const Node<P>, tail: *const Node<P>) -> Self {
        Self { head, tail }
    }

    /// The first node and the last, or null.
    #[allow(dead_code, reason = "for the hooked locks of `std`")]
    pub(crate) fn ends(&self) -> (*const Node<P>, *const Node<P>) {
        (self.head, self.tail)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.head.is_null()
    }

    /// The data of the first waiter.
    pub(crate) fn front(&mut self) -> Option<&mut P> {
        if self.head.is_null() {
            return None;
        }
        // SAFETY: a linked node is alive (invariant), and the exclusive borrow of the list stands
        // for its owner's lock.
        Some(unsafe { &mut (*(*self.head).slot.get()).payload })
    }

    /// Unlinks the first waiter and sets its flag. The caller finishes the wake-up once the lock is
    /// released.
    #[inline(always)]
    pub(crate) fn notify_front(&mut self) -> Option<Wakeup> {
        if self.head.is_null() {
            return None;
        }
        let node = self.head;
        // SAFETY: a linked node is alive, and stays so until `notified` is set, which is the last
        // access here; its waiter does not return from `wait` before that, or before it gets the
        // lock the caller holds.
        unsafe {
            self.unlink(&*node);
            let sleeper = (*(*node).slot.get()).sleeper.take();
            let wakeup = Wakeup(sleeper.and_then(|sleeper| sleeper.wake_or_handle()));
            // Pairs with the acquiring load in `Node::is_notified`.
            (*node).notified.store(true, Ordering::Release);
            Some(wakeup)
        }
    }

    /// Notifies all waiters.
    pub(super) fn notify_all(&mut self, wakes: &mut Wakes) {
        while !self.is_empty() {
            wakes.push(self.notify_front());
        }
    }

    /// # Safety
    /// The node is not linked anywhere and stays where it is, alive, until it is unlinked.
    #[inline(always)]
    pub(crate) unsafe fn link(&mut self, node: &Node<P>, at_front: bool) {
        // SAFETY: neighbours are linked and thus alive; slots are touched under the owner's lock,
        // which the exclusive borrow of the list stands for; no two of these references are to the
        // same slot.
        unsafe {
            let slot = &mut *node.slot.get();
            assert!(!slot.linked, "a waiter is linked once");
            slot.linked = true;
            if at_front {
                (slot.prev, slot.next) = (ptr::null(), self.head);
                match self.head.as_ref() {
                    Some(head) => (*head.slot.get()).prev = node,
                    None => self.tail = node,
                }
                self.head = node;
            } else {
                (slot.prev, slot.next) = (self.tail, ptr::null());
                match self.tail.as_ref() {
                    Some(tail) => (*tail.slot.get()).next = node,
                    None => self.head = node,
                }
                self.tail = node;
            }
        }
    }

    /// # Safety
    /// The node is linked in this list.
    #[inline(always)]
    pub(crate) unsafe fn unlink(&mut self, node: &Node<P>) {
        // SAFETY: as in `link`.
        unsafe {
            let (prev, next) = {
                let slot = &mut *node.slot.get();
                assert!(slot.linked, "a waiter is unlinked once");
                slot.linked = false;
                (slot.prev, slot.next)
            };
            match prev.as_ref() {
                Some(prev) => (*prev.slot.get()).next = next,
                None => self.head = next,
            }
            match next.as_ref() {
                Some(next) => (*next.slot.get()).prev = prev,
                None => self.tail = prev,
            }
        }
    }
}

impl<P> Node<P> {
    pub(crate) fn new(payload: P) -> Self {
        let slot = Slot { prev: ptr::null(), next: ptr::null(), linked: false, sleeper: None, payload };
        Self { notified: AtomicBool::new(false), slot: UnsafeCell::new(slot) }
    }

    pub(crate) fn is_notified(&self) -> bool {
        // Pairs with the releasing store in `WaitList::notify_front`.
        self.notified.load(Ordering::Acquire)
    }
}

/// The result of a look under the lock before a wait.
pub(super) enum Enter<R> {
    /// No need to wait.
    Ready(R),
    /// Wait behind all others.
    Back,
    /// Wait before all others, because this waiter was woken before and came too late.
    Front,
}

/// How a wait ended. The payload is as the waker left it.
pub(super) enum Waited<R, P> {
    /// There was no wait.
    Ready(R),
    Notified(P),
    TimedOut(P),
}

/// Which list of an owner's state a waiter goes into.
pub(super) type ListOf<S, P> = fn(&mut S) -> &mut WaitList<P>;

/// Looks under the lock and, if need be, waits in the list. Unwinds when the fiber is cancelled.
///
/// - `label` says in a dump of fibers what this one waits for.
/// - `enter` looks, and takes what it came for if it is there.
/// - `before_wait` runs once the waiter is queued and the lock released.
/// - `abandoned` runs under the lock when the waiter leaves without what it came for, by deadline
///   or by cancellation. Its flag says that the notification had arrived (only by cancellation) and
///   must be passed on.
///
/// This is inlined, like all code between a fiber's call and the switch. `park::switch` explains
/// why.
#[inline(always)]
pub(super) fn wait<S, P, R>(
    (lock, list): (&Spin<S>, ListOf<S, P>),
    label: &'static str,
    payload: P,
    deadline: Option<Instant>,
    enter: impl FnOnce(&mut S, &mut P) -> Enter<R>,
    before_wait: impl FnOnce(),
    abandoned: impl FnOnce(&mut S, bool, &mut P, &mut Wakes),
) -> Waited<R, P> {
    let node = Node::new(payload);

    let ready = lock.lock(|state| {
        // SAFETY: the node is not linked yet, so it is ours alone.
        let decision = enter(state, unsafe { &mut (*node.slot.get()).payload });
        let at_front = match decision {
            Enter::Ready(ready) => return Some(ready),
            Enter::Front => true,
            Enter::Back => false,
        };
        let sleeper = Sleeper::current();
        // SAFETY: as above for the slot; `node` stays in this frame, which is not left before it is
        // unlinked: from here on nothing unwinds until `cancel::unwind` below.
        unsafe {
            (*node.slot.get()).sleeper = Some(sleeper);
            list(state).link(&node, at_front);
        }
        None
    });
    if let Some(ready) = ready {
        return Waited::Ready(ready);
    }

    before_wait();
    let mut ended = Woken::Signal;
    while ended == Woken::Signal && !node.is_notified() {
        ended = waiter::wait(label, deadline);
    }
    let mut notified = node.is_notified();
    if ended == Woken::Cancelled || !notified {
        notified = leave(lock, list, &node, ended, abandoned);
    }
    let payload = node.slot.into_inner().payload;
    if ended == Woken::Cancelled {
        drop(payload);
        cancel::unwind();
    }
    if notified { Waited::Notified(payload) } else { Waited::TimedOut(payload) }
}

/// Unlinks a waiter whose deadline has passed, or whose fiber was cancelled. Returns true if a
/// notification had come first.
#[cold]
fn leave<S, P>(
    lock: &Spin<S>,
    list: ListOf<S, P>,
    node: &Node<P>,
    ended: Woken,
    abandoned: impl FnOnce(&mut S, bool, &mut P, &mut Wakes),
) -> bool {
    let mut wakes = Wakes::new();
    let notified = lock.lock(|state| {
        let notified = node.is_notified();
        if notified && ended != Woken::Cancelled {
            return true;
        }
        if !notified {
            // SAFETY: the node was linked in this list, and only a notification unlinks it.
            unsafe { list(state).unlink(node) };
        }
        // SAFETY: the node is out of the list, so its payload is ours alone.
        abandoned(state, notified, unsafe { &mut (*node.slot.get()).payload }, &mut wakes);
        notified
    });
    wakes.wake();
    notified
}
