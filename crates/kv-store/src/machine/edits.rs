//! Edits of a large collection in place.
//!
//! A new version of a collection copies a path of its tree, as long as an older one shares that
//! path. Readers see only published versions. So the entries of a batch that edit the same key hand
//! one version on, and copy each path once.

use kv_protocol::command::edit::{Edit, Kind};

use super::{KvMachine, share};
use crate::keyspace::contents::{Datum, Value};
use crate::keyspace::page::HeldValue;

/// Longer edits take the way of other effects, which lets other fibers run meanwhile.
const MAX_EDIT_BYTES: usize = 16 << 10;

impl KvMachine {
    /// Applies an entry that has only these edits. False, with nothing changed, unless the key
    /// holds a large collection before and after them, without an expiry that is due.
    pub(super) fn edit_large(
        &mut self,
        index: u64,
        database: u8,
        key: &[u8],
        kind: Kind,
        edits: &[u8],
    ) -> bool {
        // They were checked when the entry was read.
        let all = || Edit::all(edits).map_while(Result::ok);
        let Some((revision, datum)) = self.contents.database(database).get(key, u64::MAX) else {
            return false;
        };
        let held = HeldValue::of(&datum);
        let removed = all().map(|edit| match edit {
            Edit::Remove { ranks } => ranks.len(),
            _ => 1,
        });
        let removed = removed.fold(0, usize::saturating_add);
        let fits = held.large().is_some_and(|large| large.kind() == kind && large.len() > removed);
        if !fits || edits.len() > MAX_EDIT_BYTES || (1..=self.time).contains(&held.due()) {
            return false;
        }
        // A deadline is needed to decide what the next version changes about expiry.
        if held.due() == 0
            && self.edits.binary_search(&revision).is_ok()
            && !self.contents.is_pinned_early(revision)
        {
            self.discount(database, key, &share(database, key, revision, held));
            self.contents.database(database).withdraw(key);
        }
        let Datum { mut item, .. } = datum;
        if let Value::Collection(collection) = &mut item.value {
            all().for_each(|edit| collection.apply(&edit));
        }
        self.edits.push(index);
        self.store_key(index, database, key, item.at(self.time), true);
        true
    }
}
