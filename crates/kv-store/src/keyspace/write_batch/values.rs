//! The changes of a write batch that depend on what a key holds: edits, patches, and swapped
//! databases.

use bytes::{Bytes, BytesMut};
use kv_protocol::command::edit::Edit;
use kv_protocol::command::effect::Effect;
use kv_protocol::turn;
use kv_values::value::{Collection, Editor, Kind, Pace, Value, put_patch};

use super::lookup::Source;
use super::{CHANGE_WORK, KEY_WORK, WriteBatch};
use crate::keyspace::contents::Item;
use crate::keyspace::edit_run::MAX_PATCH_BYTES;
use crate::keyspace::effort::edits_ns;
use crate::keyspace::footprint::Footprint;
use crate::keyspace::key::HashedKey;
use crate::keyspace::pending::Origin;
use crate::keyspace::reserved::{RESERVED_DATABASE, is_hidden};

impl WriteBatch<'_> {
    /// Returns the collection of a key and its deadline, for a command that edits it as a `kind`.
    /// The error is whether the key exists, with another type.
    #[inline(always)]
    pub(crate) fn open(
        &mut self,
        database: u8,
        key: HashedKey<'_>,
        kind: Kind,
    ) -> Result<(Collection, u64, Origin), bool> {
        match self.open_value(database, key, kind)? {
            (Value::Collection(own), deadline, origin) => Ok((own.for_editing(), deadline, origin)),
            // Edits of pieces replace a whole string.
            (Value::String(_), ..) => Err(true),
        }
    }

    /// Returns the value of a key with its deadline and origin, for a command that edits it as a
    /// [`kind`](Value::kind). The error is whether the key exists, with another type.
    #[inline(always)]
    fn open_value(
        &mut self,
        database: u8,
        key: HashedKey<'_>,
        kind: Kind,
    ) -> Result<(Value, u64, Origin), bool> {
        let source = self.source(database, key);
        let Source::Change(change) = source else { return self.open_shared(source, database, key, kind) };
        let Some(number) = self.pending().and_then(|pending| pending.number_in_open_set(change)) else {
            return self.open_shared(source, database, key, kind);
        };
        let time = self.time;
        if let Some(lent) = self.pending_mut().lend(number, kind, time) {
            return Ok(lent);
        }
        let source = Source::Change(self.pending().expect("it has the change").open_change(number));
        let (own, deadline, origin) = self.open_shared(source, database, key, kind)?;
        Ok((own, deadline, if matches!(origin, Origin::Steady) { Origin::Follows(number) } else { origin }))
    }

    /// [Opens](WriteBatch::open_value) a clone of the version in `source`, which stays where it is.
    #[inline(never)]
    fn open_shared(
        &self,
        source: Source<'_>,
        database: u8,
        key: HashedKey<'_>,
        kind: Kind,
    ) -> Result<(Value, u64, Origin), bool> {
        let (Item { value, deadline }, is_steady) = self.item_to_edit(source, database, key).ok_or(false)?;
        let origin = if is_steady { Origin::Steady } else { Origin::Other };
        if value.kind() == kind { Ok((value, deadline, origin)) } else { Err(true) }
    }

    /// Returns an editor that has the memory of an earlier one.
    #[inline(always)]
    pub(crate) fn editor(&mut self, collection: Collection) -> Editor {
        Editor::reusing(collection, self.pending.as_mut().map(|it| it.take_spare()).unwrap_or_default())
    }

    /// Takes back an editor without changes. That only saves work.
    #[inline]
    pub(crate) fn give_back(&mut self, Editor { collection, edits, .. }: Editor, origin: Origin) {
        let Some(pending) = &mut self.pending else { return };
        pending.keep_spare(edits);
        pending.give_back(origin, Value::Collection(collection));
    }

    /// Makes the edits of a command that has begun with what `key` holds now, and keeps `deadline`.
    /// It equals [`Effect::Edit`], whose result the editor has already.
    #[inline]
    pub(crate) fn save(&mut self, key: HashedKey<'_>, editor: Editor, deadline: u64, origin: Origin) {
        let Editor { collection, edits, .. } = editor;
        let database = self.database;
        // Any other origin is a value of which nothing has expired.
        if self.adds_details() && matches!(origin, Origin::Other) {
            self.report_if_expired(database, key.bytes);
        }
        let is_logged =
            self.log(&Effect::Edit { database, key: key.bytes, kind: collection.kind(), edits: &edits });
        if is_logged {
            if self.adds_details() {
                self.report_edits(key.bytes, &collection, &edits);
            }
            self.put_edited(database, key, (collection, deadline, origin), &edits);
            self.pending_mut().keep_spare(edits);
        }
    }

    pub(super) fn edit(&mut self, database: u8, key: HashedKey<'_>, kind: Kind, edits: &[u8]) {
        let edited = match self.open(database, key, kind) {
            Ok((mut own, deadline, origin)) => {
                // They were checked when the entry was read.
                for edit in Edit::joined(edits) {
                    self.take_turn(4 * KEY_WORK);
                    own.apply(&edit);
                }
                (own, deadline, origin)
            }
            Err(_) => {
                let pass = || {
                    self.take_turn(4 * KEY_WORK);
                    true
                };
                (
                    Collection::of_edits(kind, edits, &Pace::new(&pass)).expect("nothing stops it"),
                    0,
                    Origin::Other,
                )
            }
        };
        self.put_edited(database, key, edited, edits);
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn put_edited(
        &mut self,
        database: u8,
        key: HashedKey<'_>,
        (mut edited, deadline, origin): (Collection, u64, Origin),
        edits: &[u8],
    ) {
        self.pending_mut().count_edits(edits_ns(edited.kind(), edits));
        // The run of a string holds patches, and no edits of its pieces.
        if edited.is_empty() || edited.next_expiry() != 0 || edited.kind() == Kind::Pieces {
            let item = (!edited.is_empty()).then_some(Item { value: Value::Collection(edited), deadline });
            return self.put(database, key, item);
        }
        let allocated = edited.take_allocated();
        let edited = Value::Collection(edited);
        self.count_change(database, key, allocated, || Some(Footprint::of(&edited, deadline)));
        self.pending_mut().put_edited(database, key, (edited, deadline, origin), edits);
    }

    /// Counts the work of a patch that takes the string of `key` from `before` to `length` bytes.
    #[inline]
    pub(crate) fn count_patch(&self, key: &[u8], string: &Value, before: usize, length: usize) {
        // An old entry copies a value once, unless it grows.
        if !self.is_old() || length > before || !self.has_set(key) {
            self.count_work(string.patch_cost(before, length));
        }
    }

    pub(super) fn patch(&mut self, database: u8, key: HashedKey<'_>, offset: usize, bytes: &[u8]) {
        if self.is_old() {
            return self.patch_whole(database, key, offset, bytes);
        }
        let may_run = bytes.len() < MAX_PATCH_BYTES;
        let Some(Ok((old, deadline, origin))) = may_run.then(|| self.open_value(database, key, Kind::Pieces))
        else {
            return self.patch_copy(database, key, offset, bytes);
        };
        // If a reply or another key shares a lent string, that has counted the version it keeps.
        let kept_bytes =
            if let (Value::String(old), Origin::Lent(_)) = (&old, origin) { old.len() } else { 0 };
        let mut patched = old.patched(offset, bytes, false);
        let allocated = patched.take_allocated().saturating_sub(kept_bytes);
        self.count_change(database, key, allocated, || Some(Footprint::of(&patched, deadline)));
        let pending = self.pending_mut();
        let mut patches = pending.take_spare();
        put_patch(&mut patches, offset, bytes);
        pending.put_edited(database, key, (patched, deadline, origin), &patches);
        pending.keep_spare(patches);
    }

    /// Patches a string without an [edit run](crate::keyspace::edit_run).
    #[inline(never)]
    fn patch_copy(&mut self, database: u8, key: HashedKey<'_>, offset: usize, bytes: &[u8]) {
        let Item { value, deadline } = self.item(database, key).unwrap_or(Item::lasting(Bytes::new()));
        self.put(database, key, Some(Item { value: value.patched(offset, bytes, false), deadline }));
    }

    /// Patches a string for an old entry, which never cuts a string into pieces.
    #[cold]
    fn patch_whole(&mut self, database: u8, key: HashedKey<'_>, offset: usize, bytes: &[u8]) {
        let end = offset + bytes.len();
        // The commands that change the same long value copy it once.
        if let Some(value) = self.pending_mut().string_mut(database, key)
            && end <= value.len()
        {
            let mut own = BytesMut::from(std::mem::take(value));
            own[offset..end].copy_from_slice(bytes);
            *value = own.freeze();
            return;
        }
        let Item { value, deadline } = self.item(database, key).unwrap_or(Item::lasting(Bytes::new()));
        self.put(database, key, Some(Item { value: value.patched(offset, bytes, true), deadline }));
    }

    /// Whether a key of the database `from` would be hidden in the database `to`.
    pub(crate) fn would_hide(&self, from: u8, to: u8) -> bool {
        to == RESERVED_DATABASE
            && turn::paced(self.items(from).into_iter()).any(|(key, _)| is_hidden(to, &key))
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
            turn::push(&mut keys, Bytes::copy_from_slice(key));
            true
        });
        let item = |key: Bytes| {
            self.count_work(CHANGE_WORK);
            self.get_from(database, &key).filter(|_| !is_hidden(database, &key)).map(|item| (key, item))
        };
        let mut items = Vec::with_capacity(keys.len());
        items.extend(keys.into_iter().filter_map(item));
        items
    }
}
