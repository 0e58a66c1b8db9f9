//! The partial quicksort that Redis uses when a command wants only a part of a sorted result.
//!
//! The sort is not stable, and a master sends its replicas the command and not its result. So a
//! store that follows a source must move equal items in the same way. The algorithm is that of
//! Bentley and McIlroy, "Engineering a Sort Function", with the thresholds and the order of swaps
//! that `pqsort.c` of Redis and Valkey has from NetBSD's `qsort` (BSD licence).

use std::cmp::Ordering;
use std::ops::Range;

/// Sorts `items` until those with the `wanted` ranks are in order.
pub fn sort_part<T>(items: &mut [T], wanted: &Range<usize>, order: &impl Fn(&T, &T) -> Ordering) {
    let mut parts = Vec::new();
    parts.push(0..items.len());
    while let Some(Range { start, end }) = parts.pop() {
        let part = &mut items[start..end];
        if end <= wanted.start || start >= wanted.end {
            continue;
        } else if part.len() < 7 {
            // `sort_by` may panic if the order changes, as it does when a command is stopped.
            for next in 1..part.len() {
                let greater = part[..next].iter().rev().take_while(|item| order(item, &part[next]).is_gt());
                let first = next - greater.count();
                part[first..=next].rotate_right(1);
            }
            continue;
        }
        let pivot = pivot(part, order);
        part.swap(0, pivot);
        let (less, greater) = partition(part, order);
        parts.extend([start..start + less, end - greater..end]);
    }
}

/// Returns the index of the middle item, of the median of three, or of that of three medians.
fn pivot<T>(items: &[T], order: &impl Fn(&T, &T) -> Ordering) -> usize {
    let median = |first: usize, second: usize, third: usize| {
        let compare = |one: usize, other: usize| order(&items[one], &items[other]);
        match (compare(first, second).is_lt(), compare(second, third), compare(first, third).is_lt()) {
            (true, Ordering::Less, _) | (false, Ordering::Greater, _) => second,
            (true, _, true) | (false, _, false) => third,
            _ => first,
        }
    };
    let middle = items.len() / 2;
    let last = items.len() - 1;
    let step = items.len() / 8;
    let around = |index: usize| median(index - step, index, index + step);
    match items.len() {
        ..=7 => middle,
        8..=40 => median(0, middle, last),
        _ => median(around(step), around(middle), around(last - step)),
    }
}

/// Moves the items that are less than the first one to the front, and the greater ones to the end.
/// Returns the numbers of both.
///
/// ```text
///   equal | less | not seen | greater | equal
///      front    low        high      back
/// ```
fn partition<T>(items: &mut [T], order: &impl Fn(&T, &T) -> Ordering) -> (usize, usize) {
    let length = items.len();
    let mut front = 1;
    let mut low = 1;
    let mut high = length;
    let mut back = length;
    while low < high {
        let left = order(&items[low], &items[0]);
        if left.is_le() {
            if left.is_eq() {
                items.swap(front, low);
                front += 1;
            }
            low += 1;
            continue;
        }
        high -= 1;
        match order(&items[high], &items[0]) {
            Ordering::Greater => {}
            Ordering::Equal => {
                back -= 1;
                items.swap(high, back);
            }
            Ordering::Less => {
                items.swap(low, high);
                low += 1;
            }
        }
    }
    let less = low - front;
    let greater = back - high;
    let mut exchange = |first: usize, end: usize, count: usize| {
        (0..count).for_each(|index| items.swap(first + index, end - count + index));
    };
    exchange(0, low, front.min(less));
    exchange(high, length, greater.min(length - back));
    (less, greater)
}

#[cfg(test)]
mod tests {
    use fiber_runtime::sim::SplitMix64;

    use super::*;

    #[test]
    fn the_wanted_ranks_are_those_of_a_whole_sort() {
        let mut random = SplitMix64::new(1);
        for length in 1..200 {
            let mut items = Vec::from_iter((0..length).map(|_| random.next() % 20));
            let mut whole = items.clone();
            whole.sort_unstable();
            let wanted = length / 3..length / 2 + 1;
            sort_part(&mut items, &wanted, &u64::cmp);
            assert_eq!(items[wanted.clone()], whole[wanted]);
        }
    }
}
