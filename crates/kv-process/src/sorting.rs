//! `SharedSort`: a stable sort for code that no request waits for.
//!
//! The sorts of `std` are compiled again for each closure, to about 7 KB of code each. These
//! methods sort indices through one function instead. They are slower, and take a word of memory
//! for each item.

use std::cmp::Ordering;

/// The stable sorts of a slice, with one copy of the algorithm for all callers.
pub trait SharedSort<T> {
    /// As `sort_by`.
    fn shared_sort_by(&mut self, compare: impl Fn(&T, &T) -> Ordering);

    /// As `sort_by_key`.
    fn shared_sort_by_key<K: Ord>(&mut self, key: impl Fn(&T) -> K) {
        self.shared_sort_by(|one, other| key(one).cmp(&key(other)));
    }

    /// As `sort`.
    fn shared_sort(&mut self)
    where
        T: Ord,
    {
        self.shared_sort_by(T::cmp);
    }
}

impl<T> SharedSort<T> for [T] {
    fn shared_sort_by(&mut self, compare: impl Fn(&T, &T) -> Ordering) {
        let order = sorted_indices(self.len(), &|one, other| compare(&self[one], &self[other]));
        permute(order, &mut |one, other| self.swap(one, other));
    }
}

/// Returns for each position the index of the item that belongs there.
#[inline(never)]
fn sorted_indices(count: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<usize> {
    let mut order: Vec<usize> = (0..count).collect();
    order.sort_by(|one, other| compare(*one, *other));
    order
}

/// Brings the items into such an order, one cycle of the permutation after the other.
#[inline(never)]
fn permute(mut order: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..order.len() {
        let mut position = start;
        while order[position] != start {
            let source = std::mem::replace(&mut order[position], position);
            swap(position, source);
            position = source;
        }
        order[position] = position;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_short_list_gets_the_order_of_the_stable_sort() {
        for length in 0..=6 {
            for digits in 0..4_u32.pow(length) {
                let mut items = Vec::from_iter((0..length).map(|index| ((digits >> (2 * index)) & 3, index)));
                let mut expected = items.clone();
                expected.sort_by_key(|(key, _)| *key);
                items.shared_sort_by_key(|(key, _)| *key);
                assert_eq!(items, expected);
            }
        }
    }
}
