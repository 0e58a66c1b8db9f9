//! The changes of a write batch that depend on what a key holds: edits, patches, and swapped
//! databases.

use bytes::{Bytes, BytesMut};
use kv_protocol::command::edit::Edit;
use kv_protocol::command::effect::Effect;

use super::{CHANGE_WORK, KEY_WORK, WriteBatch};
use crate::keyspace::contents::Item;
use crate::keyspace::footprint::Footprint;
use crate::keyspace::key::HashedKey;
use crate::keyspace::pending::Loan;
use crate::keyspace::reserved::{RESERVED_DATABASE, is_hidden};
use crate::value::{Collection, Editor, Kind, Pace, Value};

impl WriteBatch<'_> {
    /// Returns the collection of a key and its deadline, if a command can edit it as a `kind` in
    /// place: nothing shares it.
    #[inline(always)]
    pub(crate) fn lend(
        &mut self,
        database: u8,
        key: HashedKey<'_>,
        kind: Kind,
    ) -> Option<(Collection, u64, Loan)> {
        self.pending.as_mut()?.lend(database, key, kind, self.time)
    }

    /// Returns an editor that has the memory of an earlier one.
    #[inline(always)]
    pub(crate) fn editor(&mut self, collection: Collection) -> Editor {
        Editor::reusing(collection, self.pending.as_mut().map(|it| it.take_spare()).unwrap_or_default())
    }

    /// Takes back an editor without changes. That only saves work.
    #[inline]
    pub(crate) fn give_back(&mut self, Editor { collection, edits, .. }: Editor, loan: Option<Loan>) {
        let Some(pending) = &mut self.pending else { return };
        pending.keep_spare(edits);
        if let Some(loan) = loan {
            pending.give_back(loan, collection);
        }
    }

    /// Makes the edits of a command that has begun with what `key` holds now, and keeps `deadline`.
    /// It equals [`Effect::Edit`], whose result the editor has already.
    #[inline]
    pub(crate) fn save(&mut self, key: HashedKey<'_>, editor: Editor, deadline: u64, loan: Option<Loan>) {
        let Editor { collection, edits, .. } = editor;
        let database = self.database;
        let is_logged =
            self.log(&Effect::Edit { database, key: key.bytes, kind: collection.kind(), edits: &edits });
        if is_logged {
            self.put_edited(database, key, (collection, deadline, loan), &edits);
            self.pending_mut().keep_spare(edits);
        }
    }

    pub(super) fn edit(&mut self, database: u8, key: HashedKey<'_>, kind: Kind, edits: &[u8]) {
        let lent = self.lend(database, key, kind).map(|(own, deadline, loan)| (own, deadline, Some(loan)));
        let found = lent.or_else(|| match self.item(database, key)? {
            Item { value: Value::Collection(own), deadline } if own.kind() == kind => {
                Some((own, deadline, None))
            }
            _ => None,
        });
        let edited = match found {
            Some((mut own, deadline, loan)) => {
                // They were checked when the entry was read.
                for edit in Edit::all(edits).map_while(Result::ok) {
                    self.take_turn(4 * KEY_WORK);
                    own.apply(&edit);
                }
                (own, deadline, loan)
            }
            None => {
                let pass = || {
                    self.take_turn(4 * KEY_WORK);
                    true
                };
                (Collection::of_edits(kind, edits, &Pace::new(&pass)).expect("nothing stops it"), 0, None)
            }
        };
        self.put_edited(database, key, edited, edits);
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn put_edited(
        &mut self,
        database: u8,
        key: HashedKey<'_>,
        (mut edited, deadline, loan): (Collection, u64, Option<Loan>),
        edits: &[u8],
    ) {
        if edited.is_empty() || edited.next_expiry() != 0 {
            let item = (!edited.is_empty()).then_some(Item { value: Value::Collection(edited), deadline });
            return self.put(database, key, item);
        }
        let allocated = edited.take_allocated();
        self.count_change(database, key, allocated, || Some(Footprint::of(&edited, deadline)));
        let time = self.time;
        self.pending_mut().put_edited(database, key, (edited, deadline, loan), edits, time);
    }

    pub(super) fn patch(&mut self, database: u8, key: HashedKey<'_>, offset: usize, bytes: &[u8]) {
        let end = offset + bytes.len();
        let is_old = self.is_old();
        // The commands of an old entry that change the same long value copy it once.
        if is_old
            && let Some(value) = self.pending_mut().string_mut(database, key)
            && end <= value.len()
        {
            let mut own = BytesMut::from(std::mem::take(value));
            own[offset..end].copy_from_slice(bytes);
            *value = own.freeze();
            return;
        }
        let Item { value, deadline } = self.item(database, key).unwrap_or(Item::lasting(Bytes::new()));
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
                self.put(database, (&key).into(), Some(item));
            }
        }
    }

    /// The keys of a database that clients see. Some may come twice.
    fn items(&self, database: u8) -> Vec<(Bytes, Item)> {
        let mut keys: Vec<Bytes> =
            self.unstored(database).map(|it| Bytes::copy_from_slice(it.key())).collect();
        self.contents.database(database).visit_stored(self.revision, false, |key, _, _| {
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
