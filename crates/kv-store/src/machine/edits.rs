//! Edits of a collection with one lookup, without a write batch, and in place.
//!
//! A new version of a large collection copies a path of its tree, as long as an older one shares
//! that path. Readers see only published versions. So the entries of a batch that edit the same key
//! hand one version on, and copy each path once.

use kv_protocol::command::edit::{Edit, Kind};

use super::{KvMachine, share};
use crate::keyspace::contents::{Datum, Value};
use crate::keyspace::page::HeldValue;

/// Longer edits take the way of other effects, which lets other fibers run meanwhile.
const MAX_EDIT_BYTES: usize = 16 << 10;

impl KvMachine {
    /// Applies an entry that has only these edits. False, with nothing changed, unless the key
    /// holds such a collection without an expiry that is due, and a large one keeps a record.
    pub(super) fn edit_collection(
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
        if held.kind != Some(kind) || edits.len() > MAX_EDIT_BYTES || (1..=self.time).contains(&held.due()) {
            return false;
        }
        if let Some(large) = held.large() {
            if large.len() <= max_removed(all()) {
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
            self.edits.push(index);
        }
        let Datum { mut item, .. } = datum;
        let Value::Collection(collection) = &mut item.value else { unreachable!("it is a {kind:?}") };
        all().for_each(|edit| collection.apply(&edit));
        let item = if collection.is_empty() { None } else { item.at(self.time) };
        self.store_key(index, database, key, item, true);
        true
    }
}

/// The most records that edits remove. A `Put` may give its field a deadline that has passed.
fn max_removed<'a>(edits: impl Iterator<Item = Edit<'a>>) -> usize {
    let removed = edits.map(|edit| match edit {
        Edit::Remove { ranks } => ranks.len(),
        _ => 1,
    });
    removed.fold(0, usize::saturating_add)
}
