//! `Counter`: keeps the [census](crate::keyspace::census) of a shard.
//!
//! A cluster may have many keys when it becomes a shard. They are counted in the order of their
//! hashes, some with each publication. A change counts only if its key has been passed.

use kv_protocol::command::position::hash;
use kv_protocol::command::program::DATABASES;
use kv_protocol::slots::{Ownership, Phase, Slots, slot};

use super::share::share;
use crate::keyspace::census::{Size, Tally};
use crate::keyspace::contents::Contents;
use crate::keyspace::database::Share;
use crate::keyspace::is_hidden;

/// Keys of a database that are passed with one publication.
const STEP_KEYS: usize = 4096;

#[derive(Debug, Default)]
pub(super) struct Counter {
    tally: Tally,
    /// The database and the hash of the first key that is not counted.
    next: (u8, u64),
}

impl Counter {
    /// Counts a version of a key that comes, with `sign` 1, or that goes, with -1.
    // Out of line, so that a write without shards pays only for one branch.
    #[inline(never)]
    pub(super) fn count(&mut self, database: u8, key: &[u8], share: &Share, sign: i64) {
        if self.is_complete() || (database, hash(key)) < self.next {
            self.add(database, key, share, sign);
        }
    }

    pub(super) fn empty(&mut self, database: u8) {
        self.tally.empty(database);
    }

    /// Frozen slots count as foreign: the executor knows of their release before it is applied.
    pub(super) fn follow(&mut self, own: &Ownership) {
        let frozen = own.moving(Phase::Frozen).map(|open| open.slots.clone()).unwrap_or_default();
        self.tally.foreign = Some(Slots::all().without(&own.slots).with(&frozen));
    }

    pub(super) fn is_complete(&self) -> bool {
        self.next.0 == DATABASES
    }

    /// Counts some more keys, and gives readers the census after entry `index`.
    pub(super) fn publish(&mut self, contents: &Contents, index: u64) {
        while !self.is_complete() {
            let (database, from) = self.next;
            let rest = contents.database(database).visit_from(
                from,
                u64::MAX,
                |keys| keys >= STEP_KEYS,
                |key, revision, held| {
                    self.add(database, key, &share(database, key, revision, held), 1);
                },
            );
            self.next = rest.map_or((database + 1, 0), |from| (database, from));
            if rest.is_some() {
                break;
            }
        }
        self.tally.is_partial = !self.is_complete();
        contents.publish_census(&mut self.tally, index);
    }

    fn add(&mut self, database: u8, key: &[u8], share: &Share, sign: i64) {
        if !is_hidden(database, key) {
            let bytes = sign * share.memory_bytes.cast_signed();
            self.tally.add(database, slot(key), Size { keys: sign, bytes });
        }
    }
}
