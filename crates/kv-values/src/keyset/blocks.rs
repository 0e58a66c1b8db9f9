//! `Blocks`: the blocks of a set by their lower bounds, with the sum of their keys.

use std::collections::BTreeMap;
use std::ops::Bound;

use fiber_runtime::cache::prefetch;
use kv_protocol::command::random;

use super::{Block, Lower, MAX_BYTES};
use crate::value::Mover;
use crate::value::record::ordinal_of;

/// Defragmentation builds the tree of up to this number of blocks anew, in about a millisecond. The
/// nodes of a larger tree stay where they are.
const MAX_REBUILT_BLOCKS: usize = 16 << 10;

#[derive(Default)]
pub(super) struct Blocks {
    /// Each block with the position of its bound in `bounds`.
    by_bound: BTreeMap<Ordered, (Block, usize)>,
    /// The lower bounds of the blocks, in no order. A tree cannot choose one of its elements at
    /// random.
    bounds: Vec<Lower>,
    keys: usize,
}

/// A key or a bound after its first 16 bytes as numbers, which are filled with zeros. These decide
/// most comparisons without a call of `memcmp`.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Ordered(u64, u64, Lower);

impl Ordered {
    fn new(key: &[u8]) -> Ordered {
        Ordered(ordinal_of(key), ordinal_of(key.get(8..).unwrap_or_default()), Lower::from(key))
    }
}

impl Blocks {
    pub(super) fn empty() -> Blocks {
        Blocks::from_iter([(Lower::new(), vec![0])])
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.bounds.len()
    }

    #[inline]
    pub(super) fn keys(&self) -> usize {
        self.keys
    }

    /// Returns the block that has a key or would have it.
    pub(super) fn of(&self, key: &[u8]) -> &Block {
        let (_, (block, _)) =
            self.by_bound.range(..=Ordered::new(key)).next_back().expect("every key has a block");
        block
    }

    /// Calls `change` with that block and its lower bound.
    pub(super) fn change<T>(&mut self, key: &[u8], change: impl FnOnce(&Lower, &mut Block) -> T) -> T {
        let (lower, (block, _)) =
            self.by_bound.range_mut(..=Ordered::new(key)).next_back().expect("every key has a block");
        prefetch(&block[..block.len().min(MAX_BYTES)]);
        counted(block, &mut self.keys, |block| change(&lower.2, block))
    }

    /// Calls `change` with the first block.
    pub(super) fn change_first<T>(&mut self, change: impl FnOnce(&mut Block) -> T) -> T {
        let (block, _) = self.by_bound.first_entry().expect("a set has a block").into_mut();
        counted(block, &mut self.keys, change)
    }

    /// The first lower bound after a key.
    pub(super) fn next_bound(&self, key: &[u8]) -> Option<Lower> {
        let (lower, _) =
            self.by_bound.range((Bound::Excluded(Ordered::new(key)), Bound::Unbounded)).next()?;
        Some(lower.2.clone())
    }

    /// The last lower bound before a key.
    pub(super) fn previous_bound(&self, key: &[u8]) -> Option<Lower> {
        let (lower, _) = self.by_bound.range(..Ordered::new(key)).next_back()?;
        Some(lower.2.clone())
    }

    pub(super) fn random(&self) -> &Block {
        self.of(&self.bounds[random::below(self.len())])
    }

    /// Adds a block with a new lower bound.
    pub(super) fn insert(&mut self, lower: Lower, block: Block) {
        self.keys += usize::from(block[0]);
        let other = self.by_bound.insert(Ordered::new(&lower), (block, self.bounds.len()));
        assert!(other.is_none(), "two of {} blocks have one lower bound", self.bounds.len());
        self.bounds.push(Lower::from(&lower[..]));
    }

    pub(super) fn remove(&mut self, lower: &[u8]) -> Block {
        let (block, position) = self.by_bound.remove(&Ordered::new(lower)).expect("a bound has its block");
        self.bounds.swap_remove(position);
        self.keys -= usize::from(block[0]);
        if let Some(moved) = self.bounds.get(position) {
            self.by_bound.get_mut(&Ordered::new(moved)).expect("a bound has its block").1 = position;
        }
        if self.bounds.len() < self.bounds.capacity() / 4 {
            self.bounds.shrink_to(2 * self.bounds.len());
        }
        block
    }

    /// Replaces the first block by the second one, if there is one.
    pub(super) fn remove_first(&mut self) {
        if let Some(lower) = self.next_bound(&[]) {
            let second = self.remove(&lower);
            self.change(&[], |_, first| *first = second);
        }
    }

    /// See [`KeySet::relocate`](super::KeySet::relocate).
    pub(super) fn relocate(&mut self, from: &mut Vec<u8>, mover: &mut Mover<'_>) -> bool {
        let rest = self.by_bound.range_mut(Ordered::new(from)..);
        for (Ordered(.., lower), (block, position)) in rest {
            if mover.is_spent() {
                *from = lower.to_vec();
                return true;
            }
            mover.list(block);
            if self.bounds[*position].spilled() && mover.takes(&self.bounds[*position][..]) {
                self.bounds[*position] = Lower::from(&lower[..]);
            }
        }
        if self.len() <= MAX_REBUILT_BLOCKS && self.by_bound.keys().any(|lower| mover.takes_around(lower)) {
            let all = std::mem::take(&mut self.by_bound).into_iter();
            self.by_bound = all.map(|(lower, block)| (Ordered::new(&lower.2), block)).collect();
        }
        false
    }

    #[inline]
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Lower, &Block)> {
        self.by_bound.iter().map(|(lower, (block, _))| (&lower.2, block))
    }
}

impl FromIterator<(Lower, Block)> for Blocks {
    fn from_iter<I: IntoIterator<Item = (Lower, Block)>>(all: I) -> Blocks {
        let mut blocks = Blocks::default();
        all.into_iter().for_each(|(lower, block)| blocks.insert(lower, block));
        blocks
    }
}

/// Changes a block, and with it the sum of all keys.
#[inline]
fn counted<T>(block: &mut Block, keys: &mut usize, change: impl FnOnce(&mut Block) -> T) -> T {
    *keys -= usize::from(block[0]);
    let result = change(block);
    *keys += usize::from(block[0]);
    result
}
