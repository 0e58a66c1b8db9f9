//! Pages of keys for `SCAN` and `RANDOMKEY`: stored keys, and those that were added but not stored.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{KEY_WORK, Keyspace, RESERVED, RESERVED_DATABASE};
use crate::command::KeyPage;
use crate::command::position::position;
use crate::command::program::Rules;
use crate::command::read::KeyPageBuilder;

/// Changed keys by their databases and positions. Without it, a script that scans and writes in
/// turns would look at all its changes for each page.
#[derive(Default)]
pub(super) struct ByPosition(BTreeSet<(u8, u64, Bytes)>);

impl ByPosition {
    pub(super) fn insert(&mut self, database: u8, key: &Bytes) {
        self.0.insert((database, position(key), key.clone()));
    }
}

impl Keyspace<'_> {
    /// Returns about `limit` keys from the position `from` on.
    pub(crate) fn scan(&self, from: u64, limit: u32) -> KeyPage {
        self.note_all();
        let mut page = KeyPage::default();
        if !self.emptied[usize::from(self.database)] {
            let exists = |key: &Bytes| self.stored(self.database, key).is_some() && self.is_shown(key);
            // An entry must have the same reply on every node: its size decides how many programs
            // are executed. Which removed keys are still in memory differs.
            page = self.contents.database(self.database).scan(from, limit, self.is_newest(), exists);
        }
        if self.rules >= Rules::Corrected && !self.changes.is_empty() {
            let added = self.added(from, page.next.unwrap_or(u64::MAX), limit);
            if let Some(next) = added.next {
                page.keys.retain(|key| position(key) < next);
                page.next = Some(next);
            }
            page.keys.extend(added.keys);
        }
        self.count_work(page.keys.len() * KEY_WORK);
        self.take_turn(limit as usize * KEY_WORK);
        page
    }

    /// Returns a page of the keys with positions in `from..to` that exist and are not stored.
    fn added(&self, from: u64, to: u64, limit: u32) -> KeyPage {
        let mut by_position = self.by_position.take().unwrap_or_else(|| {
            self.count_work(self.changes.len() * KEY_WORK);
            let mut all = ByPosition::default();
            self.changes.keys().for_each(|(database, key)| all.insert(*database, key));
            all
        });
        let (mut page, mut others) = (KeyPageBuilder::new(limit), Vec::new());
        let bound = |position| (self.database, position, Bytes::new());
        for changed @ (_, position, key) in by_position.0.range(bound(from)..bound(to)) {
            self.count_work(KEY_WORK);
            if self.stored(self.database, key).is_some() || !self.is_shown(key) {
                others.push(changed.clone());
            } else if !page.push(*position, || Some(key.clone())) {
                break;
            }
        }
        // Later pages skip them, unless they are set again.
        for other in &others {
            by_position.0.remove(other);
        }
        self.by_position.replace(Some(by_position));
        page.finish()
    }

    /// Whether a key exists for clients.
    fn is_shown(&self, key: &Bytes) -> bool {
        !(self.database == RESERVED_DATABASE && key.starts_with(RESERVED)) && self.get(key).is_some()
    }
}
