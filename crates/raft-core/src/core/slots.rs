//! A queue of runs whose memory grows and shrinks in steps: it may have millions of them.

use std::collections::VecDeque;

use super::run::Run;

/// Runs in a block.
const BLOCK: usize = 128;

/// Blocks that are freed at once. Freeing a million runs would stop a node for tens of
/// milliseconds.
const FREED_BLOCKS: usize = 64;

/// A run, with the bytes of the log up to its end: the size of any range is a subtraction.
#[derive(Debug)]
pub(super) struct Slot {
    pub(super) run: Run,
    pub(super) end: u64,
}

/// The queue.
///
/// # Invariants
/// - All blocks but the last one are full, and none is empty.
/// - The first `removed` slots of the first block are no part of the queue. `removed < BLOCK`.
#[derive(Debug, Default)]
pub(super) struct Slots {
    blocks: VecDeque<Vec<Slot>>,
    removed: usize,
    /// Removed blocks whose memory is not free yet.
    obsolete: Vec<Vec<Slot>>,
}

impl Slots {
    pub(super) fn len(&self) -> usize {
        let last = self.blocks.back().map_or(0, Vec::len);
        (self.blocks.len().saturating_sub(1) * BLOCK + last) - self.removed
    }

    pub(super) fn get(&self, place: usize) -> Option<&Slot> {
        let place = place + self.removed;
        self.blocks.get(place / BLOCK)?.get(place % BLOCK)
    }

    pub(super) fn back(&self) -> Option<&Slot> {
        let last = self.blocks.back()?;
        // All of the only block may be removed.
        last.last().filter(|_| self.blocks.len() > 1 || last.len() > self.removed)
    }

    pub(super) fn get_mut(&mut self, position: usize) -> Option<&mut Slot> {
        let position = position + self.removed;
        self.blocks.get_mut(position / BLOCK)?.get_mut(position % BLOCK)
    }

    pub(super) fn push(&mut self, slot: Slot) {
        if self.blocks.back().is_none_or(|block| block.len() == BLOCK) {
            self.free_some();
            self.blocks.push_back(Vec::with_capacity(BLOCK));
        }
        self.blocks.back_mut().expect("there is a block with room").push(slot);
    }

    /// Keeps the first `length` slots.
    pub(super) fn truncate(&mut self, length: usize) {
        if length >= self.len() {
            return;
        }
        let length = length + self.removed;
        self.blocks.truncate(length.div_ceil(BLOCK));
        if let Some(last) = self.blocks.back_mut()
            && !length.is_multiple_of(BLOCK)
        {
            last.truncate(length % BLOCK);
        }
        if self.blocks.is_empty() {
            self.removed = 0;
        }
    }

    /// Removes the first `count` slots.
    pub(super) fn remove_first(&mut self, count: usize) {
        assert!(count <= self.len(), "{count} of {} slots are removed", self.len());
        let removed = self.removed + count;
        self.obsolete.extend(self.blocks.drain(..removed / BLOCK));
        self.free_some();
        let before = if removed < BLOCK { self.removed } else { 0 };
        self.removed = removed % BLOCK;
        if let Some(first) = self.blocks.front_mut() {
            first[before..self.removed].iter_mut().for_each(|slot| slot.run.free());
        }
    }

    /// Frees the memory of some removed slots.
    pub(super) fn free_some(&mut self) {
        self.obsolete.truncate(self.obsolete.len().saturating_sub(FREED_BLOCKS));
    }

    pub(super) fn clear(&mut self) {
        *self = Slots::default();
    }

    /// How many slots at the beginning fulfil `predicate`. Those that do stand before the others.
    pub(super) fn partition_point(&self, predicate: impl Fn(&Slot) -> bool) -> usize {
        let full = self.blocks.partition_point(|block| block.last().is_some_and(&predicate));
        let rest = self.blocks.get(full).map_or(0, |block| {
            let first = if full == 0 { self.removed } else { 0 };
            first + block[first..].partition_point(&predicate)
        });
        (full * BLOCK + rest).min(self.len() + self.removed) - self.removed
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use moon_testkit::random::Random;

    use super::*;
    use crate::core::types::{Entry, EntryId, EntryKind};

    fn slot(number: u64) -> Slot {
        slot_of(number, Bytes::new())
    }

    fn slot_of(number: u64, data: Bytes) -> Slot {
        let id = EntryId { term: 1, index: number };
        Slot { run: Entry { id, kind: EntryKind::Command, data }.into(), end: number }
    }

    #[test]
    fn many_removed_entries_are_freed_in_steps() {
        let mut slots = Slots::default();
        let count = 3 * FREED_BLOCKS * BLOCK;
        (0..count).for_each(|number| slots.push(slot(number as u64)));
        slots.remove_first(count);
        assert_eq!((slots.len(), slots.obsolete.len()), (0, 2 * FREED_BLOCKS));
        slots.push(slot(count as u64));
        assert_eq!(slots.obsolete.len(), FREED_BLOCKS, "a growing log frees more than it takes");
        slots.free_some();
        assert!(slots.obsolete.is_empty());
    }

    #[test]
    fn it_agrees_with_a_simple_queue() {
        let (mut slots, mut model) = (Slots::default(), VecDeque::new());
        let mut random = Random::new(1);
        let mut next = 0;
        for step in 0..3000 {
            match random.below(8) {
                0 => {
                    let count = random.below(model.len() + 1);
                    slots.remove_first(count);
                    model.drain(..count);
                }
                1 => {
                    let length = model.len().saturating_sub(random.below(BLOCK + 10));
                    slots.truncate(length);
                    model.truncate(length);
                }
                _ => {
                    for _ in 0..random.below([10, BLOCK, 3 * BLOCK][step % 3]) {
                        next += 1 + random.below(3) as u64;
                        model.push_back(next);
                        slots.push(slot(next));
                    }
                }
            }
            assert_eq!(slots.len(), model.len(), "step {step}");
            assert_eq!(slots.back().map(|slot| slot.end), model.back().copied(), "step {step}");
            let place = random.below(model.len() + 3);
            assert_eq!(slots.get(place).map(|slot| slot.end), model.get(place).copied(), "step {step}");
            let some = model.get(place).copied().unwrap_or(next);
            for value in [0, some, some + 1, next + 1] {
                let expected = model.partition_point(|number| *number < value);
                assert_eq!(slots.partition_point(|slot| slot.end < value), expected, "step {step}");
            }
            assert!(slots.blocks.iter().all(|block| !block.is_empty()), "step {step}");
        }
    }

    /// A removed entry does not keep its data, though its block stays.
    #[test]
    fn removed_entries_free_their_data() {
        let mut slots = Slots::default();
        let data = Bytes::from(vec![1; 100]);
        for number in 0..3 {
            slots.push(slot_of(number, data.clone()));
        }
        slots.remove_first(1);
        slots.remove_first(2);
        assert!(data.is_unique());
        assert_eq!((slots.len(), slots.back().is_none()), (0, true));
    }
}
