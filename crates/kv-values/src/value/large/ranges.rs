//! The removal of a long range of ranks from a sorted set.
//!
//! The range is one piece of `ordered`, but lies all over `by_hash`. If it is a large part of the
//! set, one pass over `by_hash` takes far less time than a search for each member.

use std::ops::Range;

use super::{HASH_BYTES, Large, ORDER_BYTES, Share, hash};
use crate::tunable::Tunable;
use crate::value::record;
use crate::value::tree::Leaves;

/// About how many members a pass visits in the time that the removal of one member takes.
const PASSED_PER_REMOVAL: usize = 32;

/// Fewer members are always removed one by one.
const MIN_MEMBERS: Tunable = Tunable::new(1024, &[8, 1024]);

/// The members that are passed between two yields.
const TURN_MEMBERS: usize = 8192;

/// Whether [`Large::remove_members`] is the faster way to remove `count` of `len` members.
pub(in crate::value) fn is_worth_a_pass(count: usize, len: usize) -> bool {
    count >= MIN_MEMBERS.get() && count >= len / PASSED_PER_REMOVAL
}

impl Large {
    /// Removes the members with these ranks from a sorted set. There is at least one. It may yield.
    pub(in crate::value) fn remove_members(&mut self, ranks: Range<usize>) {
        let mut removed = Share::default();
        let mut kept = Leaves::default();
        let order = self.order_at(ranks.start)..=self.order_at(ranks.end - 1);
        for (count, (own, score)) in (1_usize..).zip(self.by_hash.range(0..self.len())) {
            let member = &own[HASH_BYTES..];
            if order.contains(&(record::ordinal_of(score), member)) {
                let order_bytes = record::size_of_lengths(ORDER_BYTES + member.len(), 0);
                removed.add(hash((member, score)), record::size((own, score)) + order_bytes);
            } else {
                kept.push((own, score));
            }
            if count.is_multiple_of(TURN_MEMBERS) {
                fiber_runtime::yield_now();
            }
        }
        self.by_hash = kept.into_tree();
        self.allocated += self.by_hash.memory_bytes();
        for start in ranks.clone().step_by(TURN_MEMBERS).rev() {
            self.allocated += self.ordered.splice(start..ranks.end.min(start + TURN_MEMBERS), None);
            fiber_runtime::yield_now();
        }
        assert_eq!(self.by_hash.len(), self.ordered.len(), "after the removal of {ranks:?}");
        self.count(removed, Share::default());
    }

    /// Returns the ordinal and the member at a rank.
    fn order_at(&self, rank: usize) -> (u64, &[u8]) {
        let (key, _) = self.ordered.range(rank..rank + 1).next().expect("the rank is below the length");
        (record::ordinal_of(key), &key[ORDER_BYTES..])
    }
}
