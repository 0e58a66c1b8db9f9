//! Stacks waiting to be used again: a LIFO per worker, and a depot shared by all.
//!
//! A worker takes the stack that it released last, because its top is still in the processor's
//! cache. It exchanges stacks with the depot in batches, so one lock serves many stacks. If the
//! depot has more than [`RESIDENT_BUDGET`], the memory of further stacks is released with
//! `MADV_DONTNEED`, which keeps the guard markers. Workers do that before they sleep ([`trim`]),
//! and only with stacks that were not used for a while. Otherwise repeated bursts would cost a
//! system call and a page fault for each stack every time.
//!
//! A fiber may have touched all of its stack, so both limits for idle memory count whole stacks.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use super::{CLASSES, FiberStack, arena, slot_size, stack_size};
use crate::spin::StaticLock;
use crate::sys;

/// Stacks of one class a worker keeps before it gives a batch away.
const LOCAL_MAX: usize = if cfg!(fiber_model) { 2 } else { 128 };
/// Bytes of stacks of one class that a worker keeps while it sleeps. The depot gets the others.
const IDLE_BUDGET: usize = 32 << 20;
/// Stacks moved between worker and depot at a time.
const BATCH: usize = if cfg!(fiber_model) { 1 } else { 64 };
/// Bytes of slots, over all classes, that the depot keeps possibly resident while workers have time
/// to empty them. Most stacks have touched a page or two of their slot, so far less is
/// usually resident.
const RESIDENT_BUDGET: usize = 64 << 20;
/// Stacks that [`trim`] empties at a time.
const TRIM: usize = if cfg!(fiber_model) { 1 } else { 16 };

/// The stacks a worker has at hand.
pub(crate) struct StackCache {
    free: [Vec<FiberStack>; CLASSES],
    /// Whether the runtime measures how deep stacks are used. All stacks in `free` are then zeroed.
    probed: bool,
    /// How often the worker has found no stack in the depot, up to [`LOCAL_MAX`].
    misses: usize,
    /// Whether the worker gets new stacks in batches. A worker with few fibers would not use them.
    batches: bool,
}

impl StackCache {
    pub(crate) const fn new(probed: bool) -> Self {
        StackCache { free: [const { Vec::new() }; CLASSES], probed, misses: 0, batches: false }
    }

    /// How many stacks are at hand.
    pub(crate) fn len(&self) -> usize {
        self.free.iter().map(Vec::len).sum()
    }

    /// A stack of `class`: the last one given back, else one of the depot, else a new one.
    #[inline]
    pub(crate) fn take(&mut self, class: u8) -> io::Result<FiberStack> {
        match self.free[usize::from(class)].pop() {
            Some(stack) => Ok(stack),
            None => self.refill(class),
        }
    }

    #[cold]
    fn refill(&mut self, class: u8) -> io::Result<FiberStack> {
        let local = &mut self.free[usize::from(class)];
        local.reserve(LOCAL_MAX);
        let warm = DEPOT.lock(|depot| depot.take(class, local));
        WARM_BYTES.fetch_sub(warm * slot_size(class), Ordering::Relaxed);
        if self.probed {
            local.iter().for_each(empty);
        }
        if local.is_empty() && self.batches {
            self.batches = arena::carve_batch(class, local);
        }
        if let Some(stack) = local.pop() {
            return Ok(stack);
        }
        if self.misses < LOCAL_MAX {
            self.misses += 1;
            self.batches = self.misses == LOCAL_MAX && arena::may_batch();
        }
        loop {
            let error = match arena::carve(class) {
                Ok(stack) => return Ok(stack),
                Err(error) => error,
            };
            // Unused stacks of other classes hold address space and mappings.
            let other = DEPOT.lock(Depot::pop).or_else(|| self.free.iter_mut().find_map(Vec::pop));
            arena::release(other.ok_or(error)?);
        }
    }

    /// Takes back a stack nothing runs on any more.
    #[inline]
    pub(crate) fn give(&mut self, stack: FiberStack) {
        let class = stack.class();
        let local = &mut self.free[usize::from(class)];
        local.push(stack);
        if local.len() > LOCAL_MAX {
            self.spill(class, BATCH);
        }
    }

    /// Moves what exceeds [`IDLE_BUDGET`] to the depot, where [`trim`] finds it.
    #[inline]
    pub(crate) fn shrink(&mut self) {
        for class in 0..CLASSES as u8 {
            let kept = IDLE_BUDGET / stack_size(class);
            let cached = self.free[usize::from(class)].len();
            if kept < LOCAL_MAX && cached > kept {
                self.spill(class, cached - kept);
            }
        }
    }

    /// Moves the `count` stacks unused longest to the depot.
    #[cold]
    fn spill(&mut self, class: u8, count: usize) {
        let local = &mut self.free[usize::from(class)];
        let count = count.min(local.len());
        WARM_BYTES.fetch_add(count * slot_size(class), Ordering::Relaxed);
        let since = Instant::now();
        let resting = local.drain(..count).map(|stack| Resting { stack, since });
        DEPOT.lock(|depot| depot.warm[usize::from(class)].extend(resting));
    }
}

impl Drop for StackCache {
    fn drop(&mut self) {
        for class in 0..CLASSES as u8 {
            while !self.free[usize::from(class)].is_empty() {
                self.spill(class, BATCH);
            }
        }
        while trim(Duration::ZERO) == Trimmed::Some {}
    }
}

/// Returns the number of stacks in the depot.
pub(crate) fn in_depot() -> usize {
    DEPOT.lock(|depot| (0..CLASSES).map(|class| depot.warm[class].len() + depot.cold[class].len()).sum())
}

/// The result of [`trim`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trimmed {
    /// No stack was emptied, because the depot is within its budget.
    Nothing,
    /// Some stacks were emptied, and there may be more.
    Some,
    /// No stack was emptied yet. The next one will have been unused for long enough after this
    /// time.
    Later(Duration),
}

/// Empties a few stacks of the depot, those unused longest and at least for `rest`, if it holds
/// more than its budget.
pub(crate) fn trim(rest: Duration) -> Trimmed {
    // Relaxed: the count is a hint, and does not guard the stacks.
    if WARM_BYTES.load(Ordering::Relaxed) <= RESIDENT_BUDGET {
        return Trimmed::Nothing;
    }
    let now = Instant::now();
    let mut later = None;
    for class in 0..CLASSES {
        let taken: Vec<FiberStack> = DEPOT.lock(|depot| {
            let warm = &mut depot.warm[class];
            let left = |resting: &Resting| rest.saturating_sub(now.saturating_duration_since(resting.since));
            let count = warm.iter().take(TRIM).take_while(|resting| left(resting).is_zero()).count();
            if count == 0 {
                later = later.into_iter().chain(warm.front().map(left)).min();
            }
            warm.drain(..count).map(|resting| resting.stack).collect()
        });
        if taken.is_empty() {
            continue;
        }
        WARM_BYTES.fetch_sub(taken.len() * slot_size(class as u8), Ordering::Relaxed);
        taken.iter().for_each(empty);
        DEPOT.lock(|depot| depot.cold[class].extend(taken));
        return Trimmed::Some;
    }
    later.map_or(Trimmed::Nothing, Trimmed::Later)
}

/// Gives the pages of an unused stack back to the kernel.
pub(super) fn empty(stack: &FiberStack) {
    let low = stack.guard().end;
    let length = stack.size() - stack.guard().len();
    // SAFETY: the stack is in a cache, so nothing lives on it. It reads as zeroes from now on, and
    // the next fiber expects nothing of its contents.
    let _ = unsafe { sys::madvise(low, length, libc::MADV_DONTNEED) };
}

/// A stack that may have resident pages.
struct Resting {
    stack: FiberStack,
    since: Instant,
}

/// Stacks that no worker has in its cache.
struct Depot {
    /// The stacks that may have resident pages, longest unused first. [`WARM_BYTES`] counts them.
    warm: [VecDeque<Resting>; CLASSES],
    /// The stacks whose pages have gone back to the kernel.
    cold: [Vec<FiberStack>; CLASSES],
}

static DEPOT: StaticLock<Depot> = StaticLock::new(Depot {
    warm: [const { VecDeque::new() }; CLASSES],
    cold: [const { Vec::new() }; CLASSES],
});

/// The bytes of the depot's slots that may be resident. The count rises before stacks are added,
/// and falls after they are removed. So it may be too high for a moment, but is never negative.
static WARM_BYTES: AtomicUsize = AtomicUsize::new(0);

impl Depot {
    /// Removes a stack of any class, an emptied one first.
    fn pop(&mut self) -> Option<FiberStack> {
        self.cold.iter_mut().find_map(Vec::pop).or_else(|| {
            let Resting { stack, .. } = self.warm.iter_mut().find_map(VecDeque::pop_front)?;
            WARM_BYTES.fetch_sub(stack.size(), Ordering::Relaxed);
            Some(stack)
        })
    }

    /// Moves a batch to `into`, warm ones first. Returns how many of them are warm.
    fn take(&mut self, class: u8, into: &mut Vec<FiberStack>) -> usize {
        let warm = &mut self.warm[usize::from(class)];
        let count = warm.len().min(BATCH);
        into.extend(warm.drain(warm.len() - count..).map(|resting| resting.stack));
        if count == 0 {
            let cold = &mut self.cold[usize::from(class)];
            let count = cold.len().min(BATCH);
            into.extend(cold.drain(cold.len() - count..));
        }
        count
    }
}
