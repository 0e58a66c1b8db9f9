//! Values that one fiber writes and every request reads. Readers on different workers write to no
//! common cache line.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering, fence};

use fiber_runtime::sync::Spin;

/// Copies of a [`Copies`]. With more threads, some share one.
const COPIES: usize = 32;

/// Keeps a value in cache lines of its own.
#[derive(Default)]
#[repr(align(128))]
pub(super) struct Apart<T>(pub(super) T);

/// Numbers that are read together: a sequence lock.
///
/// # Invariants
/// There is one writer. `sequence` is odd while it writes.
#[repr(align(128))]
pub(super) struct Numbers<const N: usize> {
    sequence: AtomicU64,
    numbers: [AtomicU64; N],
}

impl<const N: usize> Numbers<N> {
    pub(super) fn new() -> Numbers<N> {
        Numbers { sequence: AtomicU64::new(0), numbers: std::array::from_fn(|_| AtomicU64::new(0)) }
    }

    /// Replaces the numbers. Writes nothing if they are the same.
    pub(super) fn set(&self, numbers: [u64; N]) {
        if self.load() == numbers {
            return;
        }
        let sequence = self.sequence.load(Ordering::Relaxed);
        self.sequence.store(sequence + 1, Ordering::Relaxed);
        // Pairs with the fence of `get`: a reader that sees a new number sees the odd sequence.
        fence(Ordering::Release);
        self.numbers.iter().zip(numbers).for_each(|(place, number)| place.store(number, Ordering::Relaxed));
        // Pairs with the first load of `get`.
        self.sequence.store(sequence + 2, Ordering::SeqCst);
    }

    /// Returns the numbers of one call of [`Numbers::set`].
    #[inline]
    pub(super) fn get(&self) -> [u64; N] {
        loop {
            let before = self.sequence.load(Ordering::SeqCst);
            let numbers = self.load();
            fence(Ordering::Acquire);
            if before.is_multiple_of(2) && self.sequence.load(Ordering::Relaxed) == before {
                return numbers;
            }
            std::hint::spin_loop();
        }
    }

    #[inline]
    fn load(&self) -> [u64; N] {
        std::array::from_fn(|at| self.numbers[at].load(Ordering::Relaxed))
    }
}

/// A value that seldom changes, with one copy for each thread. So threads share neither a lock nor
/// a reference count.
pub(super) struct Copies<T>(Box<[Apart<Spin<Arc<T>>>]>);

impl<T: Clone> Copies<T> {
    pub(super) fn new(value: &T) -> Copies<T> {
        Copies((0..COPIES).map(|_| Apart(Spin::new(Arc::new(value.clone())))).collect())
    }

    /// Replaces the copies, one after the other.
    pub(super) fn set(&self, value: &T) {
        for copy in &self.0 {
            let next = Arc::new(value.clone());
            drop(copy.0.lock(|present| std::mem::replace(present, next)));
        }
    }

    pub(super) fn get(&self) -> Arc<T> {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        // Relaxed: any number will do.
        thread_local!(static COPY: usize = THREADS.fetch_add(1, Ordering::Relaxed) % COPIES);
        self.0[COPY.with(|copy| *copy)].0.lock(|present| Arc::clone(present))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_never_sees_numbers_of_two_writes() {
        const LAST: u64 = 100_000;
        let numbers = Numbers::<3>::new();
        std::thread::scope(|scope| {
            scope.spawn(|| (1..=LAST).for_each(|number| numbers.set([number; 3])));
            let mut seen = 0;
            while seen < LAST {
                let read = numbers.get();
                assert!(read == [read[0]; 3] && read[0] >= seen, "{read:?} after {seen}");
                seen = read[0];
            }
        });
    }

    #[test]
    fn every_thread_gets_the_newest_value() {
        let copies = Copies::new(&1);
        copies.set(&2);
        for _ in 0..=COPIES {
            assert_eq!(std::thread::scope(|scope| *scope.spawn(|| copies.get()).join().unwrap()), 2);
        }
    }
}
