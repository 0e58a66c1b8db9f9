//! `Garbage`: the queue of replaced versions, which the writer removes when no reader needs them.
//!
//! While a snapshot is written, the queue may get millions of versions. It consists of blocks, so
//! that no write waits for a copy of all of them.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::keyspace::contents::Contents;
use crate::keyspace::database::Retained;
use crate::keyspace::horizon::Horizon;

/// Versions removed per published batch beyond four for each one the batch superseded: the queue
/// shrinks faster than it grows, and no batch pays for a long pin all at once.
const COMPACTION_STEP: usize = 256;

/// Other fibers of the worker get their turn after so many versions were removed.
const TURN_VERSIONS: usize = 4096;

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
    /// The values among them that are newer than the oldest pin, with their databases. They need
    /// not wait for the end of that pin.
    young: VecDeque<(u8, Retained)>,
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

    /// Adds a value that one of the readers of `horizon` needs.
    pub(super) fn retain(&mut self, database: u8, value: Retained, horizon: &Horizon) {
        if value.revision > horizon.revision && horizon.revision < horizon.floor {
            self.young.push_back((database, value.clone()));
        }
        self.push(value.replaced_at, Version::Datum(database, value.key, value.revision));
    }

    /// Removes some of the versions that no reader can see any more, and at least `least` of them.
    pub(super) fn collect(&mut self, contents: &Contents, horizon: &Horizon, least: usize) {
        let step = COMPACTION_STEP + 4 * self.take_added();
        for _ in 0..step.min(self.young.len()) {
            let (database, value) = self.young.pop_front().expect("they were counted");
            if horizon.sees(value.revision, value.replaced_at) {
                self.young.push_back((database, value));
            } else {
                contents.database(database).remove(&value.key, value.revision);
            }
        }
        for count in 1..=step.max(least) {
            let Some(version) = self.pop(horizon.revision) else { return };
            if count.is_multiple_of(TURN_VERSIONS) {
                fiber_runtime::yield_now();
            }
            match version {
                Version::Datum(database, key, revision) => contents.database(database).remove(&key, revision),
                Version::Tombstone(database, key, revision) => {
                    contents.database(database).remove_tombstone(&key, revision);
                }
                Version::Time(revision) => contents.clock.remove(0, revision),
                Version::Session(client_id, revision) => contents.sessions.remove(client_id, revision),
            }
        }
    }

    /// Takes the first version, unless it was superseded after `horizon`.
    fn pop(&mut self, horizon: u64) -> Option<Version> {
        let block = self.blocks.front_mut()?;
        let (_, version) = block.pop_front_if(|(superseded_at, _)| *superseded_at <= horizon)?;
        if block.is_empty() && self.blocks.len() > 1 {
            self.blocks.pop_front();
        }
        Some(version)
    }

    /// Returns how many versions were added since the last call.
    fn take_added(&mut self) -> usize {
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
