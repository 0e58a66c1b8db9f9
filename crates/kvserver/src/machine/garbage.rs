//! `Garbage`: the queue of replaced versions, which the writer removes when no reader needs them.
//!
//! While a snapshot is written, the queue may get millions of versions. It consists of blocks, so
//! that no write waits for a copy of all of them.

use std::collections::VecDeque;
use std::sync::Arc;

/// Versions in a block.
const BLOCK: usize = 1024;

/// The name of a version. Its revision comes last.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Version {
    Datum(u8, Arc<[u8]>, u64),
    Tombstone(u8, Arc<[u8]>, u64),
    Session(u128, u64),
    Time(u64),
}

/// Versions with the revisions that have superseded them.
///
/// # Invariants
/// A block is empty only if it is the only one.
#[derive(Debug, Default)]
pub(super) struct Garbage {
    blocks: VecDeque<VecDeque<(u64, Version)>>,
    /// Versions that were added since [`Garbage::take_added`].
    added: usize,
}

impl Garbage {
    pub(super) fn push(&mut self, superseded_at: u64, version: Version) {
        self.added += 1;
        match self.blocks.back_mut().filter(|block| block.len() < BLOCK) {
            Some(block) => block.push_back((superseded_at, version)),
            None => self.blocks.push_back(VecDeque::from([(superseded_at, version)])),
        }
    }

    /// Takes the first version, unless it was superseded after `horizon`.
    pub(super) fn pop(&mut self, horizon: u64) -> Option<Version> {
        let block = self.blocks.front_mut()?;
        let (_, version) = block.pop_front_if(|(superseded_at, _)| *superseded_at <= horizon)?;
        if block.is_empty() && self.blocks.len() > 1 {
            self.blocks.pop_front();
        }
        Some(version)
    }

    /// Returns how many versions were added since the last call.
    pub(super) fn take_added(&mut self) -> usize {
        std::mem::take(&mut self.added)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_leave_in_order_up_to_the_horizon() {
        let mut garbage = Garbage::default();
        for (added, due) in [(0..3000, 0..1024), (3000..3001, 1024..3001), (3001..5000, 3001..5000)] {
            added.for_each(|revision| garbage.push(revision + 1, Version::Time(revision)));
            let horizon = due.end;
            assert!(std::iter::from_fn(|| garbage.pop(horizon)).eq(due.map(Version::Time)));
        }
        assert_eq!((garbage.blocks.len(), garbage.take_added(), garbage.take_added()), (1, 5000, 0));
    }
}
