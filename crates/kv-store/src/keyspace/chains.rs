//! `Chains`: finds the changes of a key by its database and its hash, the newest first.
//!
//! Changes have consecutive positions, from 1 on. Each links to the one before it in its bucket. So
//! adding one compares no keys, and the oldest ones are forgotten without a visit to their buckets.

use std::collections::VecDeque;
use std::hash::BuildHasher;

use crate::hash::Seed;

const MIN_BUCKETS: usize = 256;
/// The number of buckets that are kept however few changes there are.
const KEPT_BUCKETS: usize = 8192;

#[derive(Debug, Default)]
pub(super) struct Chains {
    /// The newest position of each bucket.
    heads: Vec<usize>,
    /// The hash of each change after the forgotten ones, and the position that it links to.
    links: VecDeque<(u64, usize)>,
    forgotten: usize,
    /// Odd and random: clients can choose the hashes of keys, but not their buckets.
    factor: u64,
}

impl Chains {
    pub(super) fn len(&self) -> usize {
        self.links.len()
    }

    /// The position that the next change gets.
    pub(super) fn next(&self) -> usize {
        self.forgotten + self.links.len() + 1
    }

    /// Makes room for `more` changes, as far as buckets are kept anyway.
    pub(super) fn reserve(&mut self, more: usize) {
        let wanted = (self.links.len() + more).min(KEPT_BUCKETS / 4);
        if wanted > self.heads.len() {
            self.resize(wanted);
        }
    }

    #[inline(always)]
    pub(super) fn push(&mut self, database: u8, hash: u64) {
        let hash = hash ^ u64::from(database);
        if self.links.len() == self.heads.len() {
            self.resize(self.links.len());
        }
        let position = self.next();
        let bucket = self.bucket(hash);
        self.links.push_back((hash, std::mem::replace(&mut self.heads[bucket], position)));
    }

    /// Removes the newest change.
    pub(super) fn pop(&mut self) {
        let (hash, previous) = self.links.pop_back().expect("there is a change");
        let bucket = self.bucket(hash);
        self.heads[bucket] = previous;
    }

    /// Removes the oldest changes.
    pub(super) fn forget(&mut self, count: usize) {
        self.links.drain(..count);
        self.forgotten += count;
        if self.heads.len() > KEPT_BUCKETS.max(16 * self.links.len()) {
            self.resize(self.links.len());
        }
    }

    /// Calls `accept` with the positions that have a hash, down to `oldest`, until it returns one.
    #[inline(always)]
    pub(super) fn find<T>(
        &self,
        database: u8,
        hash: u64,
        oldest: usize,
        accept: impl Fn(usize) -> Option<T>,
    ) -> Option<T> {
        let hash = hash ^ u64::from(database);
        let mut position = *self.heads.get(self.bucket(hash))?;
        while position >= oldest && position > self.forgotten {
            let (own, previous) = self.links[position - self.forgotten - 1];
            if own == hash
                && let Some(found) = accept(position)
            {
                return Some(found);
            }
            position = previous;
        }
        None
    }

    #[inline]
    fn bucket(&self, hash: u64) -> usize {
        ((u128::from(hash.wrapping_mul(self.factor)) * self.heads.len() as u128) >> u64::BITS) as usize
    }

    /// Makes the buckets anew, for about `changes`.
    #[cold]
    fn resize(&mut self, changes: usize) {
        self.factor = Seed::default().hash_one(0) | 1;
        self.heads = vec![0; MIN_BUCKETS.max(4 * changes)];
        let links = std::mem::replace(&mut self.links, VecDeque::with_capacity(changes));
        links.into_iter().for_each(|(hash, _)| self.push(0, hash));
    }
}
