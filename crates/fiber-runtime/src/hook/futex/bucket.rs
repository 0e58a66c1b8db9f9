//! `Bucket`: the fibers that wait for futex words. Each word has a queue of its own, and several
//! words share a bucket.
//!
//! The queues are [`WaitList`]s, whose nodes live on the stacks of the waiters, so that neither a
//! wait nor a wake allocates. The first waiter of each queue links the queues to each other, so
//! that a wake passes over the queues of other words and not over every waiter in them.
//!
//! ```text
//!   bucket -> queue of word A: first - second - ... - last
//!                |
//!             queue of word B: first - last
//! ```
//!
//! A waiter and a waker must not miss each other. So each first writes and then reads:
//!
//! ```text
//!   waiter, under the bucket's lock               waker
//!   waiters += 1                                  word = something else   (its user's, in whatever order)
//!   fence                         (SeqCst)        fence                   (SeqCst)
//!   word is as expected?  link, release, park     waiters == 0?  no waiter
//!   else waiters -= 1, release                    else lock; wake the first in line
//! ```
//!
//! One of the two fences comes first. If the waker's does, the waiter sees the new word and does
//! not wait. If the waiter's does, the waker sees the count and takes the lock. It then finds the
//! node there, or the waiter takes the lock later and sees the new word. The kernel does the same
//! for threads. Without waiters, a wake costs a fence and a load.
//!
//! [`crate::sync::wait`] shows how a wait ends.
//!
//! If both fibers and threads wait for a word, wake-ups serve the two kinds in turns.

use std::ptr;
use std::time::Instant;

use crate::engine::waiter::{self, Sleeper, Waiter, Woken};
use crate::primitive::{AtomicBool, AtomicU32, Ordering, fence};
use crate::spin::Spin;
use crate::sync::wait::{self, WaitList, Wakeup};

/// The most fibers of other workers that are woken in one critical section. Their handles are kept
/// until that section ends.
const HANDLES: usize = 8;
/// The most fibers that are woken in one critical section. A wake of more fibers takes several
/// sections.
const BATCH: usize = 64;
/// While fibers wait and no thread was found waiting, one wake in `PROBE` asks for threads first
/// anyway.
const PROBE: u32 = 8;

/// How a wait ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Ended {
    /// There was no wait: the word was not as expected.
    Changed,
    Woken,
    TimedOut,
}

/// What a wake has found.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Found {
    /// How many were woken, fibers and threads; or the kernel's error, when only the kernel had
    /// waiters.
    pub(crate) result: isize,
    /// Whether a fiber of the calling worker is among them.
    pub(crate) neighbour: bool,
}

/// The queues of the fibers that wait for the words of one hash value.
pub(crate) struct Bucket {
    /// The number of waiters that are queued or about to be. Written under the lock.
    waiters: AtomicU32,
    /// Whether the last wake in the kernel found a thread. Threads and fibers then take turns. This
    /// is only a hint.
    threads_wait: AtomicBool,
    lines: Spin<Lines>,
}

/// # Invariants
/// Every linked node is alive: [`Bucket::wait`] does not return before its node is unlinked. Slots
/// are touched under the bucket's lock only.
struct Lines {
    first: *const Node,
    /// The number of waiters that have ever arrived, which gives each its place in the order.
    arrivals: u64,
    wakes: u32,
}

// SAFETY: the nodes that it leads to are reached under the bucket's lock only, and the waiters wait
// until they are unlinked.
unsafe impl Send for Lines {}

type Node = wait::Node<Place>;

/// A waiter's place in a bucket.
struct Place {
    word: usize,
    arrival: u64,
    /// The last waiter for this word, and the neighbouring queues. Only the first waiter for a word
    /// has these links.
    last: *const Node,
    line_before: *const Node,
    line_after: *const Node,
}

/// Fibers to be woken once the lock is released.
type Handles = [Option<Waiter>; HANDLES];

impl Bucket {
    /// Returns an empty bucket.
    #[cfg(not(fiber_model))]
    pub(crate) const fn new() -> Self {
        Bucket {
            waiters: AtomicU32::new(0),
            threads_wait: AtomicBool::new(false),
            lines: Spin::new(Lines { first: ptr::null(), arrivals: 0, wakes: 0 }),
        }
    }

    /// Returns an empty bucket. The atomics of a model cannot be created in a `const fn`.
    #[cfg(fiber_model)]
    pub(crate) fn new() -> Self {
        Bucket {
            waiters: AtomicU32::new(0),
            threads_wait: AtomicBool::new(false),
            lines: Spin::new(Lines { first: ptr::null(), arrivals: 0, wakes: 0 }),
        }
    }

    /// In a forked child: drops the waiters, whose fibers and threads it does not have.
    ///
    /// # Safety
    /// There is no other thread yet.
    pub(crate) unsafe fn forget(&self) {
        // An empty bucket is not written, so that its page stays shared with the parent.
        if self.waiters.load(Ordering::Relaxed) != 0 || self.lines.is_locked() {
            self.waiters.store(0, Ordering::Relaxed);
            // SAFETY: the caller meets this function's conditions; the caller is not in the
            // critical section, which does not fork.
            unsafe { self.lines.renew(Lines { first: ptr::null(), arrivals: 0, wakes: 0 }) };
        }
    }

    /// Parks the calling fiber until `word` is woken, if it is `expected`. Neither cancellation nor
    /// the deadline of a scope ends it: the caller would wait again at once.
    ///
    /// This is inlined, like all code between a fiber's call and the switch. `park::switch`
    /// explains why.
    #[inline(always)]
    pub(crate) fn wait(&self, word: &AtomicU32, expected: u32, deadline: Option<Instant>) -> Ended {
        let node = new_node(ptr::from_ref(word).addr());
        // SAFETY: the node stays in this frame, which is not left before it is unlinked: nothing
        // below unwinds.
        if !unsafe { self.enter(&node, || word.load(Ordering::Relaxed) == expected) } {
            return Ended::Changed;
        }
        self.wait_in_line(&node, deadline)
    }

    /// Works as [`Bucket::wait`], for a condition variable. The caller holds the lock that guards
    /// its condition, and `release` unlocks it once no wake can be missed. If `release` returns
    /// false, there is no wait.
    #[cfg(not(fiber_model))]
    pub(crate) fn wait_after(
        &self,
        address: usize,
        release: impl FnOnce() -> bool,
        deadline: Option<Instant>,
    ) -> Ended {
        let node = new_node(address);
        // SAFETY: as in `wait`; `release` does not unwind.
        unsafe { self.enter(&node, || true) };
        if !release() {
            self.leave(&node);
            return Ended::Changed;
        }
        self.wait_in_line(&node, deadline)
    }

    /// Parks the calling fiber, whose node is linked here, until it is woken.
    #[inline(always)]
    fn wait_in_line(&self, node: &Node, deadline: Option<Instant>) -> Ended {
        let mut ended = Woken::Signal;
        while ended == Woken::Signal && !node.is_notified() {
            ended = waiter::wait_uncancelled(waiter::STD_LOCK, deadline);
        }
        if node.is_notified() || self.leave(node) { Ended::Woken } else { Ended::TimedOut }
    }

    /// Links the node, if the fiber still has to wait.
    ///
    /// # Safety
    /// The node is new, and stays where it is, alive, until it is unlinked.
    #[inline(always)]
    unsafe fn enter(&self, node: &Node, must_wait: impl FnOnce() -> bool) -> bool {
        let sleeper = Sleeper::current();
        self.lines.lock(|lines| {
            // A relaxed load and store suffice, because writers hold the lock, and the fence orders
            // the store for wakers.
            let waiters = self.waiters.load(Ordering::Relaxed);
            self.waiters.store(waiters + 1, Ordering::Relaxed);
            // Pairs with the fence in `wake`: see the picture above.
            fence(Ordering::SeqCst);
            if !must_wait() {
                self.waiters.store(waiters, Ordering::Relaxed);
                return false;
            }
            // SAFETY: the caller meets this function's conditions; the lock is held.
            unsafe {
                (*node.slot.get()).sleeper = Some(sleeper);
                lines.link(node);
            }
            true
        })
    }

    /// Counts a waiter that was unlinked. The caller holds the lock.
    #[inline(always)]
    fn count_down(&self) {
        // Relaxed: as in `enter`. A waker that reads the old number looks in vain.
        self.waiters.store(self.waiters.load(Ordering::Relaxed) - 1, Ordering::Relaxed);
    }

    /// Unlinks a waiter whose deadline has passed. Returns true if the waiter had been woken first.
    #[cold]
    fn leave(&self, node: &Node) -> bool {
        self.lines.lock(|lines| {
            if node.is_notified() {
                return true;
            }
            // SAFETY: the node was linked in this bucket, and only a waker, which sets the flag,
            // unlinks it otherwise.
            unsafe { lines.unlink(node) };
            self.count_down();
            false
        })
    }

    /// Wakes up to `count` waiters for the word at address `word`, which the caller has already
    /// changed. Fibers are woken here, and threads by `kernel`, which gets a count and returns how
    /// many it woke, or its error.
    #[inline]
    pub(crate) fn wake(&self, word: usize, count: u32, kernel: impl Fn(u32) -> isize) -> Found {
        // Pairs with the fence in `enter`: see the picture above.
        fence(Ordering::SeqCst);
        if self.waiters.load(Ordering::Relaxed) == 0 {
            return Found { result: kernel(count), neighbour: false };
        }
        self.wake_fibers(word, count, kernel)
    }

    #[cold]
    fn wake_fibers(&self, word: usize, count: u32, kernel: impl Fn(u32) -> isize) -> Found {
        // Later callers have seen the changed word, and are not to be woken.
        let (until, threads_first) =
            self.lines.lock(|lines| (lines.arrivals, self.is_threads_turn(lines, word)));
        let mut found = Found { result: 0, neighbour: false };
        let mut asked = None;
        if threads_first {
            asked = Some(self.ask(count, &kernel));
        }
        let mut left = count - asked.map_or(0, |woken| woken.max(0) as u32);
        while left > 0 {
            let mut handles = Handles::default();
            let woken = self.lines.lock(|lines| self.notify(lines, word, (left, until), &mut handles));
            found.neighbour |= woken.neighbour;
            found.result += woken.result;
            left -= woken.result as u32;
            handles.into_iter().flatten().for_each(|waiter| waiter.wake());
            if woken.result == 0 {
                break;
            }
        }
        if left > 0 && asked.is_none() {
            asked = Some(self.ask(left, &kernel));
        }
        match asked {
            // The kernel's error is reported only if no waiter was woken.
            Some(error @ ..0) if found.result == 0 => found.result = error,
            Some(woken) => found.result += woken.max(0),
            None => {}
        }
        found
    }

    /// Wakes threads, and notes whether there are any.
    fn ask(&self, count: u32, kernel: impl Fn(u32) -> isize) -> isize {
        let woken = kernel(count);
        // Relaxed: a hint.
        self.threads_wait.store(woken > 0, Ordering::Relaxed);
        woken
    }

    /// Whether this wake tries threads before fibers. While threads wait, every other wake does, so
    /// that neither kind starves. Otherwise an occasional wake does, to notice a thread that has
    /// begun to wait.
    fn is_threads_turn(&self, lines: &mut Lines, word: usize) -> bool {
        lines.wakes = lines.wakes.wrapping_add(1);
        let every = if self.threads_wait.load(Ordering::Relaxed) { 2 } else { PROBE };
        lines.wakes.is_multiple_of(every) || lines.line(word).is_null()
    }

    /// Unlinks up to `left` fibers that wait for the word and came no later than `until`, and wakes
    /// them or takes their handles. `result` is their number.
    fn notify(
        &self,
        lines: &mut Lines,
        word: usize,
        (left, until): (u32, u64),
        handles: &mut Handles,
    ) -> Found {
        let mut found = Found { result: 0, neighbour: false };
        let mut free = handles.iter_mut();
        let mut room = free.next();
        for _ in 0..BATCH.min(left as usize) {
            let Some(handle) = room.take() else { break };
            let Some(wakeup) = lines.notify_first(word, until) else { break };
            self.count_down();
            *handle = wakeup.into_handle();
            found.result += 1;
            match handle {
                Some(_) => room = free.next(),
                None => {
                    found.neighbour = true;
                    room = Some(handle);
                }
            }
        }
        found
    }
}

impl Lines {
    /// Returns the first waiter for the word, or null.
    fn line(&self, word: usize) -> *const Node {
        let mut first = self.first;
        while !first.is_null() {
            // SAFETY: what is linked is alive (invariant), and the borrow stands for the lock.
            let place = unsafe { place_of(first) };
            if place.word == word {
                break;
            }
            first = place.line_after;
        }
        first
    }

    /// # Safety
    /// The node is linked nowhere and stays where it is, alive, until it is unlinked.
    unsafe fn link(&mut self, node: &Node) {
        self.arrivals += 1;
        // SAFETY: the node is not linked yet, so it is the caller's alone.
        let word = unsafe {
            let place = place_of(node);
            place.arrival = self.arrivals;
            place.word
        };
        // SAFETY: the caller meets this function's conditions.
        self.change(word, |line| unsafe { line.link(node, false) });
    }

    /// # Safety
    /// The node is linked here.
    unsafe fn unlink(&mut self, node: &Node) {
        // SAFETY: what is linked is alive, and the borrow stands for the lock.
        let word = unsafe { place_of(node) }.word;
        // SAFETY: the caller meets this function's conditions.
        self.change(word, |line| unsafe { line.unlink(node) });
    }

    /// Unlinks the first waiter for the word and notifies it, if it came no later than `until`.
    #[inline(always)]
    fn notify_first(&mut self, word: usize, until: u64) -> Option<Wakeup> {
        self.change(word, |line| {
            if line.front()?.arrival > until {
                return None;
            }
            line.notify_front()
        })
    }

    /// Calls `body` with the queue of a word, and remembers where the queue begins and ends.
    #[inline(always)]
    fn change<R>(&mut self, word: usize, body: impl FnOnce(&mut WaitList<Place>) -> R) -> R {
        let first = self.line(word);
        // These links are read now, because a waiter that `body` notifies may be gone afterwards.
        let (last, before, after) = if first.is_null() {
            (ptr::null(), ptr::null(), self.first)
        } else {
            // SAFETY: what is linked is alive (invariant), and the borrow stands for the lock.
            let place = unsafe { place_of(first) };
            (place.last, place.line_before, place.line_after)
        };
        let mut line = WaitList::between(first, last);
        let result = body(&mut line);
        let (new_first, last) = line.ends();
        if new_first.is_null() && first.is_null() {
            return result;
        }
        // SAFETY: as above; no two of these references are to the same place.
        unsafe {
            if !new_first.is_null() {
                place_of(new_first).last = last;
            }
            if new_first == first {
                return result;
            }
            // The queue is new, or has another first waiter, or has ended.
            let (next, previous) = if new_first.is_null() {
                (after, before)
            } else {
                let place = place_of(new_first);
                (place.line_before, place.line_after) = (before, after);
                (new_first, new_first)
            };
            if before.is_null() {
                self.first = next;
            } else {
                place_of(before).line_after = next;
            }
            if !after.is_null() {
                place_of(after).line_before = previous;
            }
        }
        result
    }
}

/// # Safety
/// The node is alive, the lock of its bucket is held, and there is no other reference to its place.
#[inline(always)]
unsafe fn place_of<'a>(node: *const Node) -> &'a mut Place {
    // SAFETY: the caller meets this function's conditions.
    unsafe { &mut (*(*node).slot.get()).payload }
}

fn new_node(word: usize) -> Node {
    let none = ptr::null();
    Node::new(Place { word, arrival: 0, last: none, line_before: none, line_after: none })
}
