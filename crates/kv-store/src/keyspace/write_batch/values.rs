//! The changes of a write batch that depend on what a key holds: edits, patches, and swapped
//! databases.

use std::ops::Bound;

use bytes::{Bytes, BytesMut};
use kv_protocol::command::edit::Edit;
use kv_protocol::command::effect::Effect;

use super::{CHANGE_WORK, KEY_WORK, WriteBatch};
use crate::keyspace::contents::Item;
use crate::keyspace::reserved::{RESERVED_DATABASE, is_hidden};
use crate::value::{Collection, Editor, Kind, Pace, Value};

impl WriteBatch<'_> {
    /// Makes the edits of a command that has begun with what `key` holds now, and keeps `deadline`.
    /// It equals [`Effect::Edit`], whose result the editor has already.
    pub(crate) fn save(&mut self, key: &Bytes, Editor { collection, edits, .. }: Editor, deadline: u64) {
        let database = self.database;
        let kind = collection.kind();
        if self.log(&Effect::Edit { database, key: key.clone(), kind, edits: edits.into() }) {
            self.put_collection(database, key.clone(), collection, deadline);
        }
    }

    pub(super) fn edit(&mut self, database: u8, key: Bytes, kind: Kind, edits: &[u8]) {
        let (mut collection, deadline) = match self.get_from(database, &key) {
            Some(Item { value: Value::Collection(own), deadline }) if own.kind() == kind => (own, deadline),
            _ => return self.create(database, key, kind, edits),
        };
        // They were checked when the entry was read.
        for edit in Edit::all(edits).map_while(Result::ok) {
            self.take_turn(4 * KEY_WORK);
            collection.apply(&edit);
        }
        self.put_collection(database, key, collection, deadline);
    }

    fn create(&mut self, database: u8, key: Bytes, kind: Kind, edits: &[u8]) {
        let pass = || {
            self.take_turn(4 * KEY_WORK);
            true
        };
        let collection = Collection::of_edits(kind, edits, &Pace::new(&pass)).expect("nothing stops it");
        self.put_collection(database, key, collection, 0);
    }

    fn put_collection(&mut self, database: u8, key: Bytes, collection: Collection, deadline: u64) {
        let item =
            (!collection.is_empty()).then_some(Item { value: Value::Collection(collection), deadline });
        self.put(database, key, item);
    }

    pub(super) fn patch(&mut self, database: u8, key: Bytes, offset: usize, bytes: &[u8]) {
        let end = offset + bytes.len();
        let is_old = self.is_old();
        // The commands of an old entry that change the same long value copy it once.
        if let Some(Some(Item { value: Value::String(value), .. })) =
            self.changes.keys.get_mut(database, &key)
            && is_old
            && end <= value.len()
        {
            let mut own = BytesMut::from(std::mem::take(value));
            own[offset..end].copy_from_slice(bytes);
            *value = own.freeze();
            return;
        }
        let Item { value, deadline } = self.get_from(database, &key).unwrap_or(Item::lasting(Bytes::new()));
        self.put(database, key, Some(Item { value: value.patched(offset, bytes, is_old), deadline }));
    }

    /// Whether a key of the database `from` would be hidden in the database `to`.
    pub(crate) fn would_hide(&self, from: u8, to: u8) -> bool {
        to == RESERVED_DATABASE && self.items(from).iter().any(|(key, _)| is_hidden(to, key))
    }

    /// Takes time for each key of both databases.
    pub(super) fn swap(&mut self, one: u8, other: u8) {
        let items = [(other, self.items(one)), (one, self.items(other))];
        self.empty(one);
        self.empty(other);
        for (database, items) in items {
            for (key, item) in items.into_iter().filter(|(key, _)| !is_hidden(database, key)) {
                self.pass_key();
                self.put(database, key, Some(item));
            }
        }
    }

    /// The keys of a database that clients see. Some may come twice.
    fn items(&self, database: u8) -> Vec<(Bytes, Item)> {
        let mut keys: Vec<Bytes> = self.unstored(database).map(|(key, _)| key.clone()).collect();
        self.contents.database(database).visit(Bound::Unbounded, self.revision, |key, _, _| {
            keys.push(Bytes::copy_from_slice(key));
            true
        });
        let item = |key: Bytes| {
            self.count_work(CHANGE_WORK);
            self.get_from(database, &key).filter(|_| !is_hidden(database, &key)).map(|item| (key, item))
        };
        keys.into_iter().filter_map(item).collect()
    }
}
