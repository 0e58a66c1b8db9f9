//! Questions about all keys of a database: those of the store, and those that are not stored yet.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use kv_protocol::command::position::position;
use kv_protocol::command::program::{DATABASES, Rules};
use kv_protocol::command::read::{KeyPageBuilder, MAX_SCAN_KEYS};
use kv_protocol::command::{KeyPage, Reply};
use kv_protocol::turn;
use kv_values::value::Pace;

use super::{CHANGE_WORK, KEY_WORK, MAX_REPLY_BYTES, Role, WriteBatch};
use crate::keyspace::change_set::Changed;
use crate::keyspace::item::Item;
use crate::keyspace::pending::Pending;
use crate::keyspace::reserved::{RESERVED, RESERVED_DATABASE, is_hidden};

/// Changed keys by their databases and positions. Without it, a script that scans and writes in
/// turns would look at all its changes for each page.
#[derive(Default)]
pub(super) struct ByPosition(BTreeSet<(u8, u64, Bytes)>);

impl ByPosition {
    pub(super) fn insert(&mut self, database: u8, key: &[u8]) {
        self.0.insert((database, position(key), Bytes::copy_from_slice(key)));
    }
}

impl WriteBatch<'_> {
    /// The keys of a database that differ from the store, with what they hold, in no order.
    pub fn unstored(&self, database: u8) -> impl Iterator<Item = Changed<'_>> {
        self.pending().into_iter().flat_map(move |pending| pending.changes(database))
    }

    /// How many there are in all databases, at most.
    pub fn unstored_count(&self) -> usize {
        self.pending().map_or(0, Pending::len)
    }

    /// Counts the work of a pass over them. Pending entries may have many versions of one key.
    fn count_unstored(&self) {
        let own = self.change_count();
        self.count_work(own * KEY_WORK + (self.unstored_count() - own) * CHANGE_WORK);
    }

    /// The [`RESERVED`] keys of a database.
    pub(super) fn reserved(&self, database: u8) -> Vec<(Bytes, Item)> {
        if database != RESERVED_DATABASE {
            return Vec::new();
        }
        let mut found = BTreeMap::new();
        if !self.is_emptied(database) {
            let keys = self.contents.database(database);
            keys.visit(Bound::Included(RESERVED), self.revision, |key, _, string| {
                let is_reserved = key.starts_with(RESERVED);
                if is_reserved {
                    found.insert(Bytes::copy_from_slice(key), Some(string.datum().item));
                }
                is_reserved
            });
        }
        let changed = self.unstored(database).filter(|it| it.key().starts_with(RESERVED));
        found.extend(changed.map(|it| (Bytes::copy_from_slice(it.key()), it.item())));
        found.into_iter().filter_map(|(key, item)| Some((key, item?))).collect()
    }

    /// How many keys the database has, with those that have expired and were not removed yet.
    pub(crate) fn len(&self) -> u64 {
        self.count_unstored();
        let is_emptied = self.is_emptied(self.database);
        let stored = if is_emptied { 0 } else { self.counts[usize::from(self.database)].keys };
        let foreign = if is_emptied { 0 } else { self.foreign_keys() };
        let own = self
            .unstored(self.database)
            .filter(|it| is_hidden(self.database, it.key()) || self.serves(it.key()));
        let all = own.fold(stored, |count, change| {
            let was_there = !is_emptied && self.stored(self.database, change.hashed_key()).is_some();
            count + u64::from(!change.is_removal()) - u64::from(was_there)
        });
        (all - self.reserved(self.database).len() as u64).saturating_sub(foreign)
    }

    /// The keys with a prefix that `is_wanted` chooses, in ascending order; `None` if they are too
    /// many for one reply.
    ///
    /// In an old entry all keys with the prefix count, and more than [`MAX_SCAN_KEYS`] are too
    /// many.
    pub(crate) fn keys(&self, prefix: &[u8], is_wanted: impl Fn(&[u8]) -> bool) -> Option<Vec<Bytes>> {
        let is_too_much = |keys: usize, bytes: usize| match self.is_old() {
            true => keys > MAX_SCAN_KEYS as usize,
            false => bytes > MAX_REPLY_BYTES || self.stopped().is_some(),
        };
        let is_candidate = |key: &[u8]| key.starts_with(prefix) && (self.is_old() || is_wanted(key));
        // The sort seldom reads a key if it has the first bytes after the prefix.
        let with_head = |key: &[u8]| {
            let mut head = [0; 16];
            head.iter_mut().zip(&key[prefix.len()..]).for_each(|(own, byte)| *own = *byte);
            (u128::from_be_bytes(head), Bytes::copy_from_slice(key))
        };
        let mut found = Vec::new();
        let mut bytes = 0;
        let mut all_exist = self.unstored_count() == 0;
        if !self.is_emptied(self.database) {
            let keys = self.contents.database(self.database);
            keys.visit_prefix(prefix, self.revision, |key, held| {
                if is_candidate(key) {
                    all_exist &= held.due() == 0;
                    bytes += key.len() + 16;
                    self.hold(Reply::ELEMENT_BYTES + key.len());
                    turn::push(&mut found, with_head(key));
                } else if !key.starts_with(prefix) {
                    self.take_turn(CHANGE_WORK);
                } else if !self.is_old() {
                    self.count_work(CHANGE_WORK);
                }
                !is_too_much(found.len(), bytes)
            });
        }
        found.extend(
            self.unstored(self.database).map(Changed::key).filter(|key| is_candidate(key)).map(with_head),
        );
        self.count_work(found.len() * KEY_WORK + self.unstored_count() * CHANGE_WORK);
        if is_too_much(found.len(), bytes) {
            return None;
        }
        let pass = || {
            self.take_turn(4 * KEY_WORK);
            true
        };
        Pace::new(&pass).sort(&mut found, Ord::cmp)?;
        found.dedup();
        found.retain(|(_, key)| {
            self.pass_key();
            let is_shown =
                if is_hidden(self.database, key) { prefix.starts_with(RESERVED) } else { self.serves(key) };
            is_shown && (all_exist || self.get(key).is_some()) && (!self.is_old() || is_wanted(key))
        });
        Some(found.into_iter().map(|(_, key)| key).collect())
    }

    /// Returns about `limit` keys from the position `from` on.
    pub(crate) fn scan(&self, from: u64, limit: u32) -> KeyPage {
        let mut page = KeyPage::default();
        let has_unstored = self.unstored_count() > 0;
        if !self.is_emptied(self.database) {
            let exists = |key: &[u8], is_lasting| match has_unstored {
                true => self.is_shown(key) && self.is_stored(key),
                false if is_lasting => !is_hidden(self.database, key) && self.serves(key),
                false => self.is_shown(key),
            };
            // An old entry must have the same reply on every node: its size decides how many
            // programs are executed. Which removed keys are still in memory differs.
            page =
                self.contents.database(self.database).scan(from, limit, self.revision, self.is_old(), exists);
        }
        if has_unstored && !matches!(self.role, Role::OldEntry(Rules::Original)) {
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

    /// Draws a stored key at random. `None` if that one does not exist, or if other keys may be
    /// missing in the store.
    pub(crate) fn draw_key(&self) -> Option<Bytes> {
        if self.unstored_count() > 0 {
            return None;
        }
        self.contents.database(self.database).sample().filter(|key| self.is_shown(key))
    }

    /// Returns a page of the keys with positions in `from..to` that exist and are not stored.
    fn added(&self, from: u64, to: u64, limit: u32) -> KeyPage {
        let mut by_position = self.by_position.take().unwrap_or_else(|| {
            self.count_unstored();
            let mut all = ByPosition::default();
            for database in 0..DATABASES {
                self.unstored(database).for_each(|it| all.insert(database, it.key()));
            }
            all
        });
        let mut page = KeyPageBuilder::new(limit);
        let mut others = Vec::new();
        let bound = |position| (self.database, position, Bytes::new());
        for changed @ (_, position, key) in by_position.0.range(bound(from)..bound(to)) {
            self.count_work(KEY_WORK);
            if self.is_stored(key) || !self.is_shown(key) {
                others.push(changed.clone());
                continue;
            }
            let has_room = page.push(*position, || Some(key.clone()));
            if !has_room {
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

    /// Whether the store has a key that has not expired.
    fn is_stored(&self, key: &[u8]) -> bool {
        !self.is_emptied(self.database)
            && self.stored(self.database, key.into()).is_some_and(|(_, item)| item.lasts(self.time))
    }

    /// Whether a key exists for clients.
    fn is_shown(&self, key: &[u8]) -> bool {
        !is_hidden(self.database, key) && self.serves(key) && self.get(key).is_some()
    }
}
