//! Client-side caching: which clients of this node have read which keys, and their invalidation.
//!
//! A key is noted before its read is sent to the leader, and invalidated when this node applies a
//! change of it. An invalidation waits in the [push queue](super::queue) for the replies of its
//! client's batch, so it never overtakes the value that it is about.
//!
//! A script may read keys that it does not declare, and only the node that runs it knows them. So
//! its client counts as a reader of any key: it empties its cache at the next change that is not
//! reported to it by name.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use fiber_runtime::sync::Spin;
use kv_protocol::command::program::DATABASES;
use kv_store::acl::{Directory, Sight, Visibility};
use kv_store::redis::renames::Renames;
use kv_values::budget::{Budget, Charge, Part};
use smallvec::SmallVec;

use super::queue::PushQueues;
use super::redirects::{Reader, Receiver, Redirects};
use crate::api::NodeApi;
use crate::listener::Listener;
use crate::resp::access::Access;
use crate::resp::client::Client;
use crate::resp::settings::{Setting, Settings};

/// About the memory of a key beside its bytes, and of one of its readers.
const KEY_BYTES: usize = 128;
const READER_BYTES: usize = 16;

/// The options of `CLIENT TRACKING ON`.
#[derive(Clone, Debug, Default)]
pub(in crate::resp) struct Tracking {
    /// The connection that gets the invalidations in place of this one.
    pub(in crate::resp) redirect: Option<Receiver>,
    /// With `BCAST`: all changes of readable keys with these prefixes are reported.
    pub(in crate::resp) prefixes: Option<BTreeSet<Bytes>>,
    /// The length of the prefixes together.
    pub(in crate::resp) prefix_bytes: usize,
    /// `Some(true)` for `OPTIN`, `Some(false)` for `OPTOUT`.
    pub(in crate::resp) opts_in: Option<bool>,
    pub(in crate::resp) no_loop: bool,
    /// Whether the client has read a key since it turned tracking on.
    pub(in crate::resp) has_read: Arc<AtomicBool>,
}

/// The changes of the keys with one name, in a series of entries.
#[derive(Clone, Copy)]
pub(in crate::resp) struct KeyChanges {
    /// The connection with `NOLOOP` that has made all of them, or a number that no connection has.
    author: u64,
    /// One bit for each database with a change.
    databases: u16,
}

impl KeyChanges {
    pub(in crate::resp) fn by(author: u64) -> KeyChanges {
        KeyChanges { author, databases: 0 }
    }

    pub(in crate::resp) fn add(&mut self, database: u8, author: u64) {
        self.databases |= 1_u16.unbounded_shl(database.into());
        if self.author != author {
            self.author = 0;
        }
    }

    /// The most that a user may learn of one of the keys.
    fn visibility(self, key: &[u8], sight: &Sight<'_>) -> Visibility {
        let databases = (0..DATABASES).filter(|database| self.databases & 1 << database != 0);
        databases.map(|database| sight.of_key(database, key)).max().unwrap_or(Visibility::Hidden)
    }
}

#[derive(Default)]
struct Table {
    clients: BTreeMap<u64, Arc<Tracking>>,
    broadcasts: BTreeMap<u64, Arc<Tracking>>,
    /// The connections that have read each key. Some may have ended.
    keys: BTreeMap<Bytes, SmallVec<u64, 2>>,
    /// The connections that may have read keys beyond those in `keys`.
    readers_of_any_key: BTreeSet<u64>,
    /// The readers in `keys`, for all keys together.
    items: usize,
    key_bytes: usize,
    charge: Option<Charge>,
}

pub(in crate::resp) struct TrackingTable {
    node: Arc<NodeApi>,
    settings: Arc<Settings>,
    budget: Arc<Budget>,
    access: Arc<Access>,
    listener: Arc<Listener<Client>>,
    push_queues: Arc<PushQueues>,
    redirects: Arc<Redirects>,
    table: Spin<Table>,
}

impl TrackingTable {
    pub(in crate::resp) fn new(
        node: &Arc<NodeApi>,
        settings: &Arc<Settings>,
        budget: &Arc<Budget>,
        access: &Arc<Access>,
        listener: &Arc<Listener<Client>>,
        push_queues: &Arc<PushQueues>,
        redirects: &Arc<Redirects>,
    ) -> Arc<TrackingTable> {
        Arc::new(TrackingTable {
            node: Arc::clone(node),
            settings: Arc::clone(settings),
            budget: Arc::clone(budget),
            access: Arc::clone(access),
            listener: Arc::clone(listener),
            push_queues: Arc::clone(push_queues),
            redirects: Arc::clone(redirects),
            table: Spin::default(),
        })
    }

    pub(in crate::resp) fn clients(&self) -> usize {
        self.table.lock(|table| table.clients.len())
    }

    /// The tracked keys, their readers, and the prefixes of `BCAST`.
    pub(in crate::resp) fn counts(&self) -> [usize; 3] {
        let (keys, items, broadcasts) =
            self.table.lock(|table| (table.keys.len(), table.items, table.broadcasts.clone()));
        let prefixes: BTreeSet<_> = broadcasts.values().flat_map(|it| it.prefixes.iter().flatten()).collect();
        [keys, items, prefixes.len()]
    }

    /// Turns the tracking of a connection on or off.
    pub(in crate::resp) fn track(&self, connection: u64, tracking: Option<&Arc<Tracking>>) {
        self.node.store().apply_events.want();
        let forgotten = self.table.lock(|table| {
            table.clients.remove(&connection);
            table.broadcasts.remove(&connection);
            if tracking.is_none() {
                table.readers_of_any_key.remove(&connection);
            }
            let own = tracking.map(|tracking| (connection, Arc::clone(tracking)));
            table.broadcasts.extend(own.clone().filter(|(_, tracking)| tracking.prefixes.is_some()));
            table.clients.extend(own);
            self.node.store().apply_events.caches.store(table.clients.len(), Ordering::SeqCst);
            table.clients.is_empty().then(|| table.take_keys())
        });
        drop(forgotten);
    }

    /// Notes that a connection is about to read a key.
    pub(in crate::resp) fn note_read(&self, connection: u64, key: &[u8]) {
        let key = Bytes::copy_from_slice(key);
        self.table.lock(|table| table.add_reader(key, connection, &self.budget));
        self.trim();
    }

    /// Notes that a connection is about to read keys that this node does not know.
    pub(in crate::resp) fn note_read_of_any_key(&self, connection: u64) {
        self.table.lock(|table| table.readers_of_any_key.insert(connection));
    }

    /// Invalidates a key after the reply to a blocked read. An invalidation may have overtaken that
    /// reply, which would then stay in the cache.
    pub(in crate::resp) fn follow_blocked_read(&self, connection: u64, key: &[u8]) {
        let key = Bytes::copy_from_slice(key);
        let may_be_overtaken = self.table.lock(|table| {
            match table.broadcasts.get(&connection).and_then(|tracking| tracking.prefixes.as_ref()) {
                Some(prefixes) => prefixes.iter().any(|prefix| key.starts_with(prefix)),
                None => table.keys.get(&key).is_none_or(|readers| !readers.contains(&connection)),
            }
        });
        if may_be_overtaken {
            self.send_invalidation(connection, &[&key]);
        }
    }

    /// Invalidates the keys beyond `tracking-table-max-keys`, or beyond a share of the budget.
    pub(in crate::resp) fn trim(&self) {
        let most = self.settings.get(Setting::TrackedKeys) as usize;
        let surplus = |table: &mut Table| {
            let is_full = (most > 0 && table.keys.len() > most) || table.bytes() > self.budget.share();
            if !is_full {
                return None;
            }
            let key = table.keys.keys().next()?.clone();
            Some((table.take_readers(&key, 0), key))
        };
        while let Some((readers, key)) = self.table.lock(surplus) {
            readers.into_iter().for_each(|reader| self.send_invalidation(reader, &[&key]));
        }
    }

    /// Reports keys that have changed, each to all but its author.
    pub(in crate::resp) fn invalidate(&self, keys: &BTreeMap<Bytes, KeyChanges>) {
        if keys.is_empty() {
            return;
        }
        for (key, changes) in keys {
            let (readers, unnamed) = self.table.lock(|table| {
                let readers = table.take_readers(key, changes.author);
                let is_unaware = |it: &u64| *it != changes.author && readers.binary_search(it).is_err();
                let unnamed = Vec::from_iter(table.readers_of_any_key.extract_if(.., is_unaware));
                (readers, unnamed)
            });
            unnamed.into_iter().for_each(|reader| self.send_invalidation(reader, &[]));
            // One that has changed to `BCAST` since its read hears of the key below, or not at all.
            let reads = |reader: &u64| !self.table.lock(|table| table.broadcasts.contains_key(reader));
            readers.into_iter().filter(reads).for_each(|reader| self.send_invalidation(reader, &[key]));
        }
        let mut users = None;
        for (connection, tracking) in self.table.lock(|table| table.broadcasts.clone()) {
            for prefix in tracking.prefixes.iter().flatten() {
                let all = keys.range(prefix.clone()..).take_while(|(key, _)| key.starts_with(prefix));
                let own = Vec::from_iter(all.filter(|(_, changes)| changes.author != connection));
                if !own.is_empty() {
                    self.broadcast(connection, own, users.get_or_insert_with(|| self.access.users()));
                }
            }
        }
    }

    /// Reports to a client with `BCAST` the changes of the keys that its user may read. If the user
    /// may not list one of them, the client empties its whole cache instead, and learns no name.
    fn broadcast(&self, connection: u64, keys: Vec<(&Bytes, &KeyChanges)>, users: &Directory) {
        let Some(client) = self.listener.get(connection) else { return };
        let Some(login) = client.data.login() else { return };
        let selected = client.data.shown.lock(|shown| shown.database);
        // Tracking is a command of Redis, which renaming other commands does not restrict.
        let sight = Sight::of(login.user(users), &Renames::default()).with_selected(selected);
        let shows_everything = sight.shows_everything();
        let mut names = Vec::with_capacity(keys.len());
        for (key, changes) in keys {
            match if shows_everything { Visibility::Listed } else { changes.visibility(key, &sight) } {
                Visibility::Hidden => {}
                Visibility::Unlisted => return self.send_invalidation(connection, &[]),
                Visibility::Listed => names.push(key),
            }
        }
        if !names.is_empty() {
            self.send_invalidation(connection, &names);
        }
    }

    /// Has all clients empty their caches.
    pub(in crate::resp) fn invalidate_all(&self) {
        let (clients, keys) = self.table.lock(|table| (table.clients.clone(), table.take_keys()));
        drop(keys);
        clients.into_keys().for_each(|connection| self.send_invalidation(connection, &[]));
    }

    /// Ends the connections of all clients that cache.
    pub(in crate::resp) fn disconnect(&self, reason: &str) {
        let clients = self.table.lock(|table| table.clients.clone());
        clients
            .into_keys()
            .filter_map(|connection| self.push_queues.push_queue(connection))
            .for_each(|push_queue| push_queue.cut_off(reason));
    }

    /// No keys stand for all keys.
    fn send_invalidation(&self, connection: u64, keys: &[&Bytes]) {
        if let Some(tracking) = self.table.lock(|table| table.clients.get(&connection).cloned()) {
            self.send_to(connection, &tracking, keys);
        }
    }

    /// A read that is in flight may return a newer value, whose key is no longer tracked. So an
    /// invalidation for another connection waits for the reply, too.
    fn send_to(&self, connection: u64, tracking: &Tracking, keys: &[&Bytes]) {
        let reader = Reader { id: connection, has_read: Arc::clone(&tracking.has_read) };
        let may_overtake = tracking.redirect.is_some() && tracking.prefixes.is_none();
        let own = may_overtake.then(|| self.push_queues.push_queue(connection)).flatten();
        let Some(own) = own.filter(|own| own.holds_pushes()) else {
            return self.redirects.send(&reader, tracking.redirect.as_ref(), keys);
        };
        let redirects = Arc::clone(&self.redirects);
        let receiver = tracking.redirect.clone();
        let keys = Vec::from_iter(keys.iter().map(|key| Bytes::copy_from_slice(key)));
        own.after_replies(Box::new(move || {
            redirects.send(&reader, receiver.as_ref(), &Vec::from_iter(&keys))
        }));
    }
}

impl Table {
    fn bytes(&self) -> usize {
        self.key_bytes + self.keys.len() * KEY_BYTES + self.items * READER_BYTES
    }

    fn add_reader(&mut self, key: Bytes, connection: u64, budget: &Arc<Budget>) {
        let length = key.len();
        let readers = self.keys.entry(key).or_default();
        if readers.is_empty() {
            self.key_bytes += length;
        }
        if let Err(index) = readers.binary_search(&connection) {
            readers.insert(index, connection);
            self.items += 1;
        }
        let bytes = self.bytes();
        self.charge.get_or_insert_with(|| budget.charge(Part::Tracking)).set(bytes);
    }

    fn take_keys(&mut self) -> impl Sized + use<> {
        self.items = 0;
        self.key_bytes = 0;
        self.charge = None;
        self.readers_of_any_key.clear();
        std::mem::take(&mut self.keys)
    }

    /// Removes the readers of a key and returns them. `author` stays: it may have read the key
    /// again by now.
    fn take_readers(&mut self, key: &Bytes, author: u64) -> SmallVec<u64, 2> {
        let Some((key, mut readers)) = self.keys.remove_entry(key) else { return SmallVec::new() };
        if let Ok(index) = readers.binary_search(&author) {
            self.keys.insert(key, SmallVec::from([readers.remove(index)]));
        } else {
            self.key_bytes -= key.len();
        }
        assert!(readers.len() <= self.items, "a key has {} of {} readers", readers.len(), self.items);
        self.items -= readers.len();
        assert!(self.keys.len() <= self.items, "{} keys have {} readers", self.keys.len(), self.items);
        let bytes = self.bytes();
        self.charge.iter_mut().for_each(|charge| charge.set(bytes));
        readers
    }
}
