//! Removes all keys of a database. [`sweeps`](super::sweeps) frees their memory later.
//!
//! A flush takes constant time, because it only records a revision before which no key exists.

use std::sync::atomic::Ordering;

use super::KvMachine;
use crate::keyspace::apply_events::ApplyEvent;
use crate::keyspace::contents::Contents;
use crate::keyspace::{Hidden, RESERVED_DATABASE};

/// The most versions for which a flush notes each key for `WATCH`. After a larger flush, `EXEC`
/// cannot judge the keys that did not exist.
const MAX_RECORDED_FLUSH: usize = 16 << 10;

impl KvMachine {
    /// Removes all keys of a database, in bounded time.
    pub(super) fn empty(&mut self, index: u64, database: u8) {
        if self.store.apply_events.wants_changes()
            && !matches!(self.apply_events.last(), Some((_, ApplyEvent::Flushed)))
        {
            self.apply_events.push((index, ApplyEvent::Flushed));
        }
        self.has_changed_users = true;
        self.contents.departed.note_flush(database, index);
        let totals = &mut self.databases[usize::from(database)];
        if totals.counts.keys == 0 {
            return;
        }
        let counts = std::mem::take(totals).counts;
        if database == RESERVED_DATABASE {
            // The entry sets the reserved keys again.
            self.hidden = Hidden::default();
            self.shared.note_all();
        }
        if database == 0 {
            // Naming each key would take longer the more of them are still in memory.
            self.fresh.note_all_removed(index);
        }
        if self.time > 0 {
            self.note_flush(index, database);
        }
        self.contents.empty(database, index);
        if let Some(counter) = &mut self.shard.counter {
            counter.empty(database);
        }
        self.sweeps.push(database, index, counts.record_bytes);
        self.revision = index;
        if self.databases.iter().all(|totals| totals.counts.keys == 0) {
            self.store.cleared_at.store(index, Ordering::Relaxed);
        }
    }

    /// Notes for `WATCH` that entry `index` is about to remove all keys of a database.
    fn note_flush(&self, index: u64, database: u8) {
        let Contents { removals, departed, .. } = &*self.contents;
        removals.note_all(database, index);
        let keys = self.contents.database(database);
        if keys.versions() > MAX_RECORDED_FLUSH {
            return departed.unrecorded.note_all(database, index);
        }
        keys.visit_stored(u64::MAX, false, |key, written, _| {
            departed.note(database, key, written);
            true
        });
    }
}
