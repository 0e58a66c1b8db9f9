//! New fibers that only this worker can start, and the started fibers that have yielded to them.
//!
//! A fiber that forks into ten, each of which forks into ten, should not end up as a thousand
//! stacks: children start before their parents' siblings, so that a tree of fibers is walked in
//! depth and its stacks are used again while they are warm (the space bound of Cilk's schedulers,
//! Blumofe and Leiserson 1999). Each fiber is one level deeper than the one that spawned it. The
//! deepest level comes first, and those of one level start in the order in which they were spawned,
//! by any fiber: two connections whose readers spawn a fiber for each call are served fairly.
//!
//! ```text
//!   F spawns a b c             level 1: a b c                 next to start: a
//!   a spawns d e, and ends     level 1: b c   level 2: d e    then d, e, b, c
//! ```
//!
//! Other levels would starve while new fibers keep arriving at the deepest one. So they take turns
//! to get one start in [`OTHERS_SHARE`].
//!
//! A fiber that yields first lets the new fibers of that moment start, but at most
//! [`MAX_STARTS_FIRST`]. If it waited until there are none, an overload would become a collapse: a
//! fiber that finishes old work would wait for fibers that begin new work.

use std::cell::{Cell, UnsafeCell};
use std::collections::VecDeque;
use std::ptr::NonNull;

use crate::engine::fiber::header::Header;

/// One start in `OTHERS_SHARE` is not from the deepest level.
const OTHERS_SHARE: u64 = 256;
/// How many new fibers start before a fiber that has yielded, at most.
const MAX_STARTS_FIRST: usize = 64;
/// The number of levels that are distinguished. All deeper fibers share the last level.
const LEVELS: usize = 64;

/// The depth of a fiber in the tree of spawns, limited to the last level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Level(u8);

impl Level {
    /// Returns the level of the children.
    #[inline]
    pub(crate) fn deeper(self) -> Level {
        Level((self.0 + 1).min(LEVELS as u8 - 1))
    }
}

/// The new fibers of a worker, by level. The queue owns the runtime's reference to each fiber in
/// it.
///
/// # Invariants
/// - Bit n of `filled` is set if and only if level n is not empty; `len` is the number of fibers in
///   all of them.
/// - `yielded` is sorted by the start that each of its fibers waits for, and none of those starts
///   has happened yet. So it is empty if all levels are.
pub(crate) struct UnstartedQueue {
    /// The levels are boxed. Inline, their 2 KiB would separate the worker's fields that a switch
    /// touches, which costs a switch a fifth of its time.
    levels: UnsafeCell<Box<[VecDeque<NonNull<Header>>; LEVELS]>>,
    filled: Cell<u64>,
    yielded: UnsafeCell<VecDeque<Yielded>>,
    len: Cell<usize>,
    /// How many have started so far.
    starts: Cell<u64>,
    /// The level that gets the next start which is not from the deepest level. If it is empty, the
    /// next deeper level with fibers gets it.
    turn: Cell<u32>,
}

/// A fiber that yielded.
struct Yielded {
    fiber: NonNull<Header>,
    /// The count of starts at which the fiber continues.
    until: u64,
}

impl UnstartedQueue {
    pub(crate) fn new() -> Self {
        UnstartedQueue {
            levels: UnsafeCell::new(Box::new([const { VecDeque::new() }; LEVELS])),
            filled: Cell::new(0),
            yielded: UnsafeCell::new(VecDeque::new()),
            len: Cell::new(0),
            starts: Cell::new(0),
            turn: Cell::new(0),
        }
    }

    /// The number of fibers that have not started.
    #[inline(always)]
    pub(crate) fn len(&self) -> usize {
        self.len.get()
    }

    /// Returns whether there is no new fiber. Then no fiber has yielded to one, either.
    #[inline(always)]
    pub(crate) fn is_empty(&self) -> bool {
        self.len.get() == 0
    }

    /// The number of fibers that have yielded.
    pub(crate) fn waiting(&self) -> usize {
        // SAFETY: as in `push`.
        unsafe { &*self.yielded.get() }.len()
    }

    /// Adds a fiber that was spawned just now.
    #[inline]
    pub(crate) fn push(&self, fiber: NonNull<Header>, level: Level) {
        let level = usize::from(level.0) % LEVELS;
        // SAFETY: the type is `!Sync` and no reference to the levels outlives a method: none exists
        // now.
        let levels = unsafe { &mut *self.levels.get() };
        levels[level].push_back(fiber);
        self.filled.set(self.filled.get() | 1 << level);
        self.len.set(self.len.get() + 1);
    }

    /// Calls `each` on those that have not started, at most `limit` of them.
    pub(crate) fn for_each(&self, limit: usize, each: impl FnMut(NonNull<Header>)) {
        // SAFETY: as in `push`; `each` reads the fibers and does not come back here.
        unsafe { &*self.levels.get() }.iter().flatten().take(limit).copied().for_each(each);
    }

    /// Adds a started fiber that yields to the new ones. There must be at least one.
    #[cold]
    pub(crate) fn push_yielded(&self, fiber: NonNull<Header>) {
        debug_assert!(!self.is_empty(), "there is a fiber to yield to");
        let until = self.starts.get() + self.len().min(MAX_STARTS_FIRST) as u64;
        // SAFETY: as in `push`.
        unsafe { &mut *self.yielded.get() }.push_back(Yielded { fiber, until });
    }

    /// Takes the next fiber to start. Gives `ready` the fibers that have yielded up to this start.
    pub(crate) fn pop(&self, mut ready: impl FnMut(NonNull<Header>)) -> Option<NonNull<Header>> {
        let filled = self.filled.get();
        let starts = self.starts.get() + 1;
        let level = match starts.is_multiple_of(OTHERS_SHARE) {
            true => self.next_in_turn(filled),
            false => filled.checked_ilog2()?,
        };
        // SAFETY: as in `push`; `ready` does not come back here.
        let (levels, yielded) = unsafe { (&mut *self.levels.get(), &mut *self.yielded.get()) };
        let queue = levels.get_mut(level as usize)?;
        let fiber = queue.pop_front()?;
        if queue.is_empty() {
            self.filled.set(filled & !(1 << level));
        }
        self.len.set(self.len.get() - 1);
        self.starts.set(starts);
        while let Some(waiting) = yielded.pop_front_if(|waiting| waiting.until <= starts) {
            ready(waiting.fiber);
        }
        Some(fiber)
    }

    /// The next of the levels that are not empty, going round.
    #[cold]
    fn next_in_turn(&self, filled: u64) -> u32 {
        let turn = self.turn.get();
        let deeper = filled & (u64::MAX << turn);
        let level = if deeper == 0 { filled } else { deeper }.trailing_zeros();
        self.turn.set((level + 1) % LEVELS as u32);
        level
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fiber(number: usize) -> NonNull<Header> {
        NonNull::without_provenance(std::num::NonZeroUsize::new(number).unwrap())
    }

    fn pop(queue: &UnstartedQueue, ready: &mut Vec<usize>) -> Option<usize> {
        queue.pop(|fiber| ready.push(fiber.addr().get())).map(|fiber| fiber.addr().get())
    }

    #[test]
    fn siblings_start_in_order_and_children_before_their_parents_siblings() {
        let (queue, mut ready) = (UnstartedQueue::new(), Vec::new());
        let parent = Level::default();
        (1..=3).for_each(|number| queue.push(fiber(number), parent));
        assert_eq!(pop(&queue, &mut ready), Some(1));
        (4..=5).for_each(|number| queue.push(fiber(number), parent.deeper()));
        let rest: Vec<_> = std::iter::from_fn(|| pop(&queue, &mut ready)).collect();
        assert_eq!(rest, [4, 5, 2, 3]);
        assert!(queue.is_empty());
    }

    #[test]
    fn a_fiber_that_yields_runs_after_all_that_have_not_started() {
        let (queue, mut ready) = (UnstartedQueue::new(), Vec::new());
        (1..=2).for_each(|number| queue.push(fiber(number), Level::default()));
        queue.push_yielded(fiber(90));
        assert_eq!(pop(&queue, &mut ready), Some(1));
        queue.push_yielded(fiber(91));
        assert_eq!((ready.len(), pop(&queue, &mut ready)), (0, Some(2)));
        assert_eq!(ready, [90, 91]);
    }

    /// Readers of connections do this: they spawn a fiber for each call, and yield.
    #[test]
    fn a_fiber_that_yields_to_its_own_does_not_wait_for_those_that_others_spawn_meanwhile() {
        let (queue, mut ready) = (UnstartedQueue::new(), Vec::new());
        let level = Level::default();
        (1..=2).for_each(|number| queue.push(fiber(number), level));
        queue.push_yielded(fiber(90));
        (3..=9).for_each(|number| queue.push(fiber(number), level));
        assert_eq!([pop(&queue, &mut ready), pop(&queue, &mut ready)], [Some(1), Some(2)]);
        assert_eq!(ready, [90]);
    }

    #[test]
    fn no_level_starves_and_no_fiber_that_yielded() {
        let (queue, mut ready) = (UnstartedQueue::new(), Vec::new());
        let levels = [Level(0), Level(1), Level(2), Level(63)];
        let add = |level: usize| queue.push(fiber(1 + level), levels[level]);
        (0..levels.len()).for_each(add);
        queue.push_yielded(fiber(90));
        let mut started = [0; 4];
        // Each start brings another fiber of the same level, for ever.
        for starts in 1..=100 * OTHERS_SHARE as usize {
            let level = pop(&queue, &mut ready).unwrap() - 1;
            started[level] += 1;
            add(level);
            assert_eq!(ready.len(), usize::from(starts >= 4), "it yielded to four");
        }
        assert!(started[..3].iter().all(|&starts| starts >= 24), "{started:?}");
        assert!(started[3] > 99 * OTHERS_SHARE as usize, "{started:?}");
    }

    #[test]
    fn a_fiber_that_yields_to_many_does_not_wait_for_all_of_them() {
        let (queue, mut ready) = (UnstartedQueue::new(), Vec::new());
        (1..=1000).for_each(|number| queue.push(fiber(number), Level::default()));
        queue.push_yielded(fiber(2000));
        for _ in 0..MAX_STARTS_FIRST {
            assert!(ready.is_empty());
            pop(&queue, &mut ready);
        }
        assert_eq!(ready, [2000]);
    }
}
