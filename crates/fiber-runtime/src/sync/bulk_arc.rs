//! `BulkArc`: an `Arc` whose references can be made and dropped in bulk, through a [`Stock`].
//!
//! The requests of a pipeline share the buffer in which they have arrived. With `std::sync::Arc`,
//! each of them would cost two atomic operations for each of its copies.

use std::fmt;
use std::marker::PhantomData;
use std::mem::ManuallyDrop;
use std::ops::Deref;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicUsize, Ordering, fence};

/// The most references that a stock makes at a time.
const STEP: usize = 1024;

/// # Invariants
/// `references` is the number of its `BulkArc`s plus the counts of its stocks.
struct Inner<T> {
    references: AtomicUsize,
    value: T,
}

/// A shared value, which is dropped with its last reference.
pub struct BulkArc<T>(NonNull<Inner<T>>, PhantomData<Inner<T>>);

// SAFETY: as for `Arc`, threads share the value, and any of them may drop it.
unsafe impl<T: Send + Sync> Send for BulkArc<T> {}
// SAFETY: a shared reference can be cloned, so it needs the same bounds.
unsafe impl<T: Send + Sync> Sync for BulkArc<T> {}

/// Spare references to the value that it has seen last. They count until the stock is dropped.
pub struct Stock<T> {
    /// It may dangle while `count` is 0.
    inner: NonNull<Inner<T>>,
    count: usize,
    owns: PhantomData<Inner<T>>,
}

impl<T> BulkArc<T> {
    /// Moves `value` to the heap.
    pub fn new(value: T) -> BulkArc<T> {
        let inner = Box::new(Inner { references: AtomicUsize::new(1), value });
        BulkArc(NonNull::from(Box::leak(inner)), PhantomData)
    }

    /// Returns the value, if `this` is its only reference.
    #[inline]
    pub fn get_mut(this: &mut BulkArc<T>) -> Option<&mut T> {
        // Acquire: pairs with the subtraction in `Stock::drop`.
        let is_unique = this.inner().references.load(Ordering::Acquire) == 1;
        // SAFETY: no other reference exists, and none can be made while `this` is borrowed.
        if is_unique { Some(unsafe { &mut this.0.as_mut().value }) } else { None }
    }

    #[inline]
    fn inner(&self) -> &Inner<T> {
        // SAFETY: this reference keeps the allocation.
        unsafe { self.0.as_ref() }
    }

    #[inline]
    fn add_references(&self, count: usize) {
        // Relaxed: the caller has a reference already.
        let before = self.inner().references.fetch_add(count, Ordering::Relaxed);
        if before > isize::MAX.cast_unsigned() {
            // Only leaked references get here. A count that wrapped would free the value early.
            std::process::abort();
        }
    }
}

impl<T> Stock<T> {
    /// Returns a clone of `shared`. If the stock has none, it makes about `wanted` of them.
    #[inline]
    pub fn clone_of(&mut self, shared: &BulkArc<T>, wanted: usize) -> BulkArc<T> {
        if self.count == 0 || self.inner != shared.0 {
            let count = wanted.clamp(1, STEP);
            shared.add_references(count);
            *self = Stock { inner: shared.0, count, owns: PhantomData };
        }
        self.count -= 1;
        BulkArc(shared.0, PhantomData)
    }

    /// Takes a reference that is no longer needed.
    #[inline]
    pub fn put(&mut self, shared: BulkArc<T>) {
        let inner = ManuallyDrop::new(shared).0;
        if self.count > 0 && self.inner == inner {
            self.count += 1;
        } else {
            *self = Stock { inner, count: 1, owns: PhantomData };
        }
    }

    /// # Safety
    /// The caller has dropped the last reference.
    #[inline(never)]
    unsafe fn free(inner: NonNull<Inner<T>>) {
        // Pairs with the subtractions of all other references.
        fence(Ordering::Acquire);
        // SAFETY: it comes from a box, and the caller has dropped its last reference.
        drop(unsafe { Box::from_raw(inner.as_ptr()) });
    }
}

impl<T> Default for Stock<T> {
    fn default() -> Stock<T> {
        Stock { inner: NonNull::dangling(), count: 0, owns: PhantomData }
    }
}

impl<T> Drop for Stock<T> {
    #[inline]
    fn drop(&mut self) {
        if self.count == 0 {
            return;
        }
        // SAFETY: the references of this stock keep the allocation.
        let references = unsafe { &(*self.inner.as_ptr()).references };
        let before = references.fetch_sub(self.count, Ordering::Release);
        if before == self.count {
            // SAFETY: these were the last references.
            unsafe { Stock::free(self.inner) };
        }
    }
}

impl<T> Drop for BulkArc<T> {
    #[inline]
    fn drop(&mut self) {
        drop(Stock { inner: self.0, count: 1, owns: PhantomData });
    }
}

impl<T> Clone for BulkArc<T> {
    #[inline]
    fn clone(&self) -> BulkArc<T> {
        self.add_references(1);
        BulkArc(self.0, PhantomData)
    }
}

impl<T> Deref for BulkArc<T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        &self.inner().value
    }
}

impl<T: Default> Default for BulkArc<T> {
    fn default() -> BulkArc<T> {
        BulkArc::new(T::default())
    }
}

impl<T: fmt::Debug> fmt::Debug for BulkArc<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        T::fmt(self, f)
    }
}

impl<T> fmt::Debug for Stock<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stock").field("count", &self.count).finish_non_exhaustive()
    }
}

#[cfg(all(test, not(fiber_model)))]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn a_value_is_unique_again_when_all_clones_and_stocks_are_gone() {
        let mut values = [0, 1].map(BulkArc::new);
        for (run, wanted) in [(1, 0), (3, 2), (3, 3), (3, 100), (2 * STEP, usize::MAX)] {
            let mut stock = Stock::default();
            let owner = |index: usize| index / run % 2;
            let clones = Vec::from_iter((0..4 * run).map(|it| stock.clone_of(&values[owner(it)], wanted)));
            assert!(clones.iter().enumerate().all(|(index, clone)| **clone == owner(index)));
            assert!(values.iter_mut().all(|value| BulkArc::get_mut(value).is_none()));
            clones.into_iter().for_each(|clone| stock.put(clone));
            assert!(BulkArc::get_mut(&mut values[1]).is_none());
            drop(stock);
            assert!(values.iter_mut().all(|value| BulkArc::get_mut(value).is_some()));
        }
    }

    #[test]
    fn the_last_reference_of_any_thread_drops_the_value() {
        let probe = Arc::new(());
        for _ in 0..100 {
            let shared = BulkArc::new(Arc::clone(&probe));
            std::thread::scope(|scope| {
                for own in [shared.clone(), shared] {
                    scope.spawn(|| {
                        let mut stock = Stock::default();
                        drop(stock.clone_of(&own, 5));
                        stock.put(own);
                        assert_eq!(Arc::strong_count(&probe), 2);
                    });
                }
            });
            assert_eq!(Arc::strong_count(&probe), 1);
        }
    }
}
