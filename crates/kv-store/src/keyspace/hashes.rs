//! The state hashes at recent indices, which nodes compare with each other.
//!
//! The writer keeps the hash up to date with each change, so noting it takes constant time. Nodes
//! publish at different indices. So the hash is also noted at each multiple of [`STEP`].

use std::collections::VecDeque;

use fiber_runtime::sync::Spin;

/// A node notes the hash at the multiples of this index, unless it skips a version of a value
/// there: see [`edit_run`](super::edit_run) and `machine/transients.rs`.
pub(crate) const STEP: u64 = 64;
/// No node skips one at the multiples of this index.
const LONG_STEP: u64 = 16 * STEP;

/// Hashes that are kept: some seconds under the heaviest load. Beyond it the oldest is dropped.
const KEPT: usize = 16 << 10;

/// Indices with their hashes, in ascending order.
#[derive(Debug, Default)]
pub(crate) struct Hashes(Spin<VecDeque<(u64, u64)>>);

impl Hashes {
    pub(crate) fn note(&self, index: u64, hash: u64) {
        self.0.lock(|hashes| {
            if hashes.back().is_none_or(|(last, _)| *last < index) {
                if hashes.len() == KEPT {
                    hashes.pop_front();
                }
                hashes.push_back((index, hash));
            }
        });
    }

    /// Returns the hash at `index`, if it was noted and is still kept.
    pub(crate) fn at(&self, index: u64) -> Option<u64> {
        self.0.lock(|hashes| Some(hashes[hashes.binary_search_by_key(&index, |(at, _)| *at).ok()?].1))
    }

    /// Returns the indices and hashes that other nodes are likely to note, too: the last, which
    /// they reach when the cluster is idle, and the multiple of each step before it.
    pub(crate) fn newest(&self) -> Vec<(u64, u64)> {
        let Some(last @ (index, _)) = self.0.lock(|hashes| hashes.back().copied()) else { return Vec::new() };
        let steps = [STEP, LONG_STEP].map(|step| index.saturating_sub(1) / step * step);
        let mut newest = vec![last];
        newest.extend(steps.into_iter().filter_map(|step| Some((step, self.at(step)?))));
        newest.dedup();
        newest
    }
}

/// Whether all nodes note the hash at one of these indices.
pub(crate) fn is_compared(indices: std::ops::Range<u64>) -> bool {
    indices.start.next_multiple_of(LONG_STEP) < indices.end
}
