//! A *transient* key is a list or a sorted set that one entry creates and the next one removes.
//! Each push to a queue with a blocked client makes one.
//!
//! If both entries are published together, no reader can see the key, and the store does not get
//! it. Watches, caches and the tables for `WATCH` still learn of both changes. So the state does
//! not depend on where a node has ended its change sets.

use kv_values::value::Kind;

use super::KvMachine;
use crate::keyspace::change_set::Changed;
use crate::keyspace::page::HeldValue;
use crate::keyspace::{ChangeSet, hashes, is_hidden};

/// The most changes of the entry that removes the key. `BLMOVE` has two keys and its kept reply.
const MAX_CHANGES: usize = 3;

impl KvMachine {
    /// Returns the removal of the key if `change`, which sets it to `value`, makes it transient.
    /// The entries of `set` are stored together up to `last`.
    #[inline(never)]
    pub(super) fn removal_of_transient<'a>(
        &self,
        (set, last): (&'a ChangeSet, u64),
        change: Changed<'_>,
        value: &HeldValue<'_>,
    ) -> Option<Changed<'a>> {
        let index = change.index();
        let is_queue = matches!(value.kind, Some(Kind::List | Kind::SortedSet)) && value.due() == 0;
        if !is_queue || index >= last || self.time == 0 || hashes::is_compared(index..index + 1) {
            return None;
        }
        let next = &set.entries[set.entries.binary_search_by_key(&(index + 1), |it| it.index).ok()?];
        if next.emptied != 0 || next.changes.len() > MAX_CHANGES {
            return None;
        }
        let removal =
            set.changes(next.changes.range()).find(|it| it.is_removal() && it.order() == change.order())?;
        // This also finds a key that has expired, and is not removed yet.
        let former = self.contents.database(change.database()).read(change.hashed_key(), u64::MAX, |_, _| ());
        (former.is_none() && !is_hidden(change.database(), change.key())).then_some(removal)
    }

    /// Reports the creation or the removal of a transient key.
    #[inline(never)]
    pub(super) fn report_transient(&mut self, change: Changed<'_>) {
        let (database, key) = change.order();
        let index = change.index();
        if change.is_removal() {
            self.note_removal(index, database, key, index - 1);
        } else if self.is_in_history(database, key) {
            self.fresh.note_changed(index, key);
        }
        self.report_change(index, database, key);
        self.revision = index;
    }
}
