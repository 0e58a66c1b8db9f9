//! What a key holds for a command: its newest pending change, or else the version in the store.

use std::cell::Cell;

use bytes::Bytes;
use kv_protocol::command::effect::Effect;
use kv_protocol::command::program::DATABASES;
use kv_protocol::command::{Program, position};
use kv_values::value::parse_integer;

use super::WriteBatch;
use crate::keyspace::change_set::Changed;
use crate::keyspace::item::Item;
use crate::keyspace::key::HashedKey;
use crate::keyspace::page::HeldValue;
use crate::keyspace::pending::Pending;
use crate::keyspace::sessions::SessionRecord;

/// The first argument of the command that runs, so that it is hashed once. The command borrows that
/// word, so a slice with the same address and length has the same bytes.
#[derive(Default)]
pub(super) struct FirstKey {
    address: (usize, usize),
    hash: Cell<Option<u64>>,
    /// See [`WriteBatch::answers_connection`].
    is_received: bool,
}

/// Where to find what a key holds.
#[derive(Clone, Copy)]
pub(super) enum Source<'a> {
    Change(Changed<'a>),
    /// This pending entry empties its database.
    Flush(u64),
    Store,
}

fn address(key: &[u8]) -> (usize, usize) {
    (key.as_ptr().addr(), key.len())
}

impl<'a> WriteBatch<'a> {
    /// Runs a command whose first argument is `key`. Only a received command brings its `hash`.
    #[inline(always)]
    pub(crate) fn with_first_key<T>(
        &mut self,
        key: &[u8],
        hash: Option<u64>,
        run: impl FnOnce(&mut Self) -> T,
    ) -> T {
        self.first_key =
            FirstKey { address: address(key), hash: Cell::new(hash), is_received: hash.is_some() };
        let result = run(self);
        self.first_key = FirstKey::default();
        result
    }

    /// Whether the reply to the command that runs goes straight to a connection of this node, and
    /// not to a script or another node.
    pub(crate) fn answers_connection(&self) -> bool {
        self.first_key.is_received
    }

    #[inline]
    pub(crate) fn hashed<'k>(&self, key: &'k [u8]) -> HashedKey<'k> {
        if address(key) != self.first_key.address {
            return key.into();
        }
        let hash = self.first_key.hash.get().unwrap_or_else(|| position::hash(key));
        self.first_key.hash.set(Some(hash));
        HashedKey { bytes: key, hash }
    }

    /// Returns a key with its hash. If the last change has this key, its hash is reused.
    #[inline(always)]
    pub(super) fn hashed_again<'k>(&self, key: &'k [u8]) -> HashedKey<'k> {
        match self.pending().and_then(Pending::last_change).filter(|last| last.key() == key) {
            Some(last) => HashedKey { bytes: key, hash: last.hash() },
            None => self.hashed(key),
        }
    }

    /// What a key holds.
    #[inline]
    pub(crate) fn get(&self, key: &[u8]) -> Option<Item> {
        self.get_from(self.database, key)
    }

    /// What a key holds in `database`, which need not be the selected one.
    #[inline]
    pub fn get_from(&self, database: u8, key: &[u8]) -> Option<Item> {
        self.item(database, self.hashed(key))
    }

    /// What a key whose hash is known holds in `database`.
    pub fn item(&self, database: u8, key: HashedKey<'_>) -> Option<Item> {
        match self.source(database, key) {
            Source::Change(change) if self.is_own(change) => change.item(),
            source => self.read(source, database, key).map(|(_, item)| item),
        }
    }

    /// As [`WriteBatch::item`], and whether it has had no field with a TTL.
    #[inline(always)]
    pub(super) fn item_to_edit(
        &self,
        source: Source<'_>,
        database: u8,
        key: HashedKey<'_>,
    ) -> Option<(Item, bool)> {
        let is_own = matches!(source, Source::Change(change) if self.is_own(change));
        let (_, item) = self.with_expired(source, database, key)?;
        let is_steady = item.value.next_expiry() == 0;
        let is_current = is_own || (is_steady && item.deadline == 0);
        Some((if is_current { item } else { self.unexpired(item)? }, is_steady))
    }

    /// The integer that a key holds and its deadline, without a copy; zeros if it does not exist.
    /// `None` leaves the rarer cases to [`WriteBatch::get`].
    #[inline]
    pub(crate) fn counter(&self, key: &[u8]) -> Option<(i64, u64)> {
        self.with_string(key, (0, 0), |held| Some((parse_integer(held.value)?, held.deadline)))
    }

    /// The string that a key holds and its deadline; `Some(None)` if the key does not exist. `None`
    /// leaves the rarer cases to [`WriteBatch::get`].
    #[inline(always)]
    pub(crate) fn plain_string(&self, key: &[u8]) -> Option<Option<(Bytes, u64)>> {
        self.with_string(
            key,
            None,
            #[inline(always)]
            |held| Some(Some((held.to_bytes(), held.deadline))),
        )
    }

    /// Whether a key exists. A string is not copied for that.
    pub(crate) fn has(&self, key: &[u8]) -> bool {
        self.with_string(key, false, |_| Some(true)).unwrap_or_else(|| self.get(key).is_some())
    }

    /// Returns what `read` makes of a string that has not expired, or `missing`.
    #[inline(always)]
    fn with_string<T>(&self, key: &[u8], missing: T, read: impl Fn(HeldValue<'_>) -> Option<T>) -> Option<T> {
        let key = self.hashed(key);
        let is_plain = |held: &HeldValue<'_>| {
            held.kind.is_none() && (held.deadline == 0 || held.deadline > self.now.max(self.time))
        };
        match self.source(self.database, key) {
            Source::Change(change) => read(change.short().filter(is_plain)?),
            Source::Flush(_) => None,
            Source::Store => {
                self.has_looked_up.set(true);
                let found = self.contents.database(self.database).read(
                    key,
                    self.revision,
                    #[inline(always)]
                    |_, held| if is_plain(&held) { read(held) } else { None },
                );
                found.unwrap_or(Some(missing))
            }
        }
    }

    /// What a key held before this entry, and since which revision.
    pub(super) fn before(&self, database: u8, key: &[u8]) -> Option<(u64, Item)> {
        let key = self.hashed(key);
        self.read(self.source_by(database, |pending| pending.newest_sealed(database, key)), database, key)
    }

    #[inline(always)]
    pub(super) fn source(&self, database: u8, key: HashedKey<'_>) -> Source<'_> {
        self.source_by(
            database,
            #[inline(always)]
            |pending| pending.newest(database, key),
        )
    }

    #[inline(always)]
    fn source_by<'s>(
        &'s self,
        database: u8,
        find: impl FnOnce(&'s Pending) -> Option<Changed<'s>>,
    ) -> Source<'s> {
        let Some(pending) = self.pending() else { return Source::Store };
        match (find(pending), pending.emptied_at(database)) {
            (Some(change), emptied) if change.index() >= emptied => Source::Change(change),
            (_, 0) => Source::Store,
            (_, emptied) => Source::Flush(emptied),
        }
    }

    #[inline(always)]
    fn read(&self, source: Source<'_>, database: u8, key: HashedKey<'_>) -> Option<(u64, Item)> {
        let (revision, item) = self.with_expired(source, database, key)?;
        Some((revision, self.unexpired(item)?))
    }

    #[inline(always)]
    fn with_expired(&self, source: Source<'_>, database: u8, key: HashedKey<'_>) -> Option<(u64, Item)> {
        match source {
            Source::Change(change) => Some((change.index(), change.item()?)),
            Source::Flush(_) => None,
            Source::Store => self.stored(database, key),
        }
    }

    #[inline(always)]
    fn unexpired(&self, item: Item) -> Option<Item> {
        if !item.may_expire() {
            return Some(item);
        }
        if item.expires_within(self.logged_time, self.now) {
            self.needs_time.set(true);
        }
        item.at(self.time)
    }

    /// What a key holds in the store, whether it has expired or not, and since which revision.
    #[inline(always)]
    pub(super) fn stored(&self, database: u8, key: HashedKey<'_>) -> Option<(u64, Item)> {
        self.has_looked_up.set(true);
        self.contents.database(database).read(
            key,
            self.revision,
            #[inline(always)]
            |revision, held| (revision, held.datum().item),
        )
    }

    /// Returns when a key of the store or the first of its fields expires, if any does.
    pub fn expiry(&self, database: u8, key: HashedKey<'_>) -> Option<u64> {
        self.contents.database(database).read(key, self.revision, |_, held| held.due()).filter(|due| *due > 0)
    }

    fn is_own(&self, change: Changed<'_>) -> bool {
        self.pending().is_some_and(|pending| pending.is_in_entry(change))
    }

    /// This entry's change of a key.
    pub(super) fn changed(&self, database: u8, key: &[u8]) -> Option<Changed<'_>> {
        self.pending()?.newest(database, self.hashed(key)).filter(|change| self.is_own(*change))
    }

    /// Whether this entry has set a key.
    pub(super) fn has_set(&self, key: &[u8]) -> bool {
        self.changed(self.database, key).is_some_and(|change| !change.is_removal())
    }

    /// The revision that has set a key last, as clients see it; 0 if it does not exist.
    pub(crate) fn set_at(&self, key: &[u8]) -> u64 {
        match self.changed(self.database, key) {
            Some(change) if change.is_removal() => 0,
            Some(_) => self.shown_revision(self.index),
            None => self.before(self.database, key).map_or(0, |(revision, _)| self.shown_revision(revision)),
        }
    }

    /// Whether the database was flushed after a [revision](WriteBatch::shown_revision). That of
    /// another shard counts as later than all entries of this one.
    pub(crate) fn was_flushed_after(&self, revision: u64) -> bool {
        let pending = self.pending().map_or(0, |pending| pending.emptied_at(self.database));
        pending.max(self.contents.departed.last_flush(self.database)) > revision ^ self.shown_revision(0)
    }

    /// The changes of this entry.
    pub fn changes(&self) -> impl Iterator<Item = Changed<'_>> {
        self.pending().into_iter().flat_map(Pending::entry_changes)
    }

    pub fn change_count(&self) -> usize {
        self.pending().map_or(0, |pending| pending.entry_changes().len())
    }

    /// The databases that this entry empties.
    pub fn emptied(&self) -> impl Iterator<Item = u8> {
        let end = if self.pending().is_some_and(Pending::entry_empties_any) { DATABASES } else { 0 };
        (0..end).filter(|database| self.empties(*database))
    }

    pub(super) fn empties(&self, database: u8) -> bool {
        self.pending().is_some_and(|pending| pending.entry_empties(database))
    }

    /// Whether the keys that the store has in a database are gone.
    pub(super) fn is_emptied(&self, database: u8) -> bool {
        self.pending().is_some_and(|pending| pending.emptied_at(database) > 0)
    }

    /// What is remembered of a session.
    pub fn session(&self, client_id: u128) -> Option<SessionRecord> {
        let pending = self.pending().and_then(|pending| pending.session(client_id)).cloned();
        pending.or_else(|| self.contents.sessions.get(client_id))
    }

    /// Whether the entry has read a key of the store. A plain `SET` does not.
    pub fn has_looked_up(&self) -> bool {
        self.has_looked_up.get()
    }

    /// Loads the keys of effects into the cache. Most use one database.
    pub(crate) fn prefetch_effects(&self, effects: &[Effect<&[u8]>]) {
        if let Some((database, _)) = effects.first().and_then(Effect::key) {
            self.contents
                .database(database)
                .prefetch(effects.iter().filter_map(Effect::key).map(|(_, key)| key));
        }
    }

    /// Loads the keys that programs are likely to read into the cache.
    pub fn prefetch<'p>(&self, programs: impl Iterator<Item = &'p Program> + Clone) {
        // Most commands use one database, and their first argument is their key.
        if let Some(first) = programs.clone().find_map(|it| it.received()?.first()) {
            let database = self.contents.database(first.database());
            if database.has_slow_lookups() {
                let commands = programs.filter_map(Program::received).flatten();
                database.prefetch_hashes(commands.filter_map(|it| it.key_hash()));
            }
            return;
        }
        let calls = programs.flat_map(Program::calls);
        let database = calls.clone().next().map_or(0, |call| call.database);
        self.contents.database(database).prefetch(calls.filter_map(|call| call.words.get(1)));
    }
}
