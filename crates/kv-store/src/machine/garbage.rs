//! `Garbage`: the replaced versions, which the writer removes when no reader needs them.
//!
//! A [long pin](crate::keyspace::horizon::Reach::Long) holds only the versions that it sees. So no
//! queue here grows with the writes during a snapshot or a backup.

use std::collections::VecDeque;

use crate::keyspace::contents::Contents;
use crate::keyspace::database::Retained;
use crate::keyspace::database_set::DatabaseSet;
use crate::keyspace::horizon::Horizon;
use crate::keyspace::key::HashedKey;
use crate::keyspace::table::PREFETCH_KEYS;

/// Versions removed per published batch beyond four for each one the batch superseded: the queues
/// shrink faster than they grow, and no batch pays for a long pin all at once.
const COMPACTION_STEP: usize = 256;

/// The versions that are removed between two yields.
const TURN_VERSIONS: usize = 4096;

/// The name of a version that is no value of a key. Its revision comes last.
#[derive(Debug)]
pub(super) enum Version {
    Tombstone(Tombstone),
    Time(u64),
}

/// The mark of a removed key.
#[derive(Debug)]
pub(super) struct Tombstone {
    pub(super) database: u8,
    pub(super) key: Box<[u8]>,
    pub(super) hash: u64,
    pub(super) revision: u64,
}

#[derive(Debug, Default)]
pub(super) struct Garbage {
    /// The values in the past of each database.
    values: VecDeque<(u8, Retained)>,
    /// The versions that are no values of keys, with the revisions that have superseded them.
    versions: VecDeque<(u64, Version)>,
    /// The versions that have left `versions` and wait for the end of a long pin.
    held: VecDeque<(u64, Version)>,
    /// Versions that were added since the last collection.
    added: usize,
}

impl Garbage {
    pub(super) fn push(&mut self, superseded_at: u64, version: Version) {
        self.added += 1;
        self.versions.push_back((superseded_at, version));
    }

    /// Adds a value that a reader still needs.
    pub(super) fn retain(&mut self, database: u8, value: Retained) {
        self.added += 1;
        self.values.push_back((database, value));
    }

    /// Versions in all queues.
    pub(super) fn len(&self) -> usize {
        self.values.len() + self.versions.len() + self.held.len()
    }

    /// Removes some of the versions that no reader can see any more, and at least `least` of them.
    pub(super) fn collect(
        &mut self,
        contents: &Contents,
        used: DatabaseSet,
        horizon: &Horizon,
        least: usize,
    ) {
        let step = least.max(COMPACTION_STEP + 4 * std::mem::take(&mut self.added));
        for _ in in_turns(step.min(self.values.len())) {
            let (database, value) = self.values.pop_front().expect("they were counted");
            if horizon.sees_briefly(value.revision, value.replaced_at) {
                self.values.push_back((database, value));
            } else {
                contents.database(database).retire(&value, horizon);
            }
        }
        for _ in in_turns(step.min(self.held.len())) {
            let (at, version) = self.held.pop_front().expect("they were counted");
            self.remove_unless_held(contents, horizon, at, version);
        }
        for count in in_turns(step) {
            if count % PREFETCH_KEYS == 1 && self.versions.len() >= PREFETCH_KEYS {
                self.prefetch_tombstones(contents, horizon);
            }
            let Some((at, version)) = self.versions.pop_front_if(|(at, _)| *at <= horizon.brief) else {
                break;
            };
            self.remove_unless_held(contents, horizon, at, version);
        }
        used.into_iter().for_each(|database| contents.database(database).release(horizon, step));
        shrink(&mut self.values);
        shrink(&mut self.versions);
        shrink(&mut self.held);
    }

    /// Loads the records of the next tombstones into the cache. Most are of one database.
    fn prefetch_tombstones(&self, contents: &Contents, horizon: &Horizon) {
        let due = self.versions.iter().take(PREFETCH_KEYS).take_while(|(at, _)| *at <= horizon.brief);
        let tombstones = due.filter_map(|(_, version)| match version {
            Version::Tombstone(tombstone) => Some(tombstone),
            Version::Time(_) => None,
        });
        if let Some(first) = tombstones.clone().next() {
            contents.database(first.database).prefetch_hashes(tombstones.map(|it| it.hash));
        }
    }

    fn remove_unless_held(
        &mut self,
        contents: &Contents,
        horizon: &Horizon,
        superseded_at: u64,
        version: Version,
    ) {
        match version {
            _ if is_held(horizon, &version, superseded_at) => self.held.push_back((superseded_at, version)),
            Version::Tombstone(Tombstone { database, ref key, hash, revision }) => {
                let is_done =
                    contents.database(database).remove_tombstone(HashedKey { bytes: key, hash }, revision);
                if !is_done {
                    // It comes again after the next publication.
                    self.versions.push_back((horizon.brief + 1, version));
                }
            }
            Version::Time(revision) => contents.times.remove(revision),
        }
    }
}

/// Whether a version must stay for a long pin.
fn is_held(horizon: &Horizon, version: &Version, superseded_at: u64) -> bool {
    match *version {
        // Its database keeps it for as long as it leads to a value.
        Version::Tombstone(..) => false,
        Version::Time(revision) => horizon.sees(revision, superseded_at),
    }
}

/// Counts to `steps`, and lets other fibers run now and then.
fn in_turns(steps: usize) -> impl Iterator<Item = usize> {
    (1..steps + 1).inspect(|step| {
        if step.is_multiple_of(TURN_VERSIONS) {
            fiber_runtime::yield_now();
        }
    })
}

/// Gives back the memory of a queue that was long.
fn shrink<T>(queue: &mut VecDeque<T>) {
    if queue.capacity() > TURN_VERSIONS.max(8 * queue.len()) {
        queue.shrink_to(2 * queue.len());
    }
}
