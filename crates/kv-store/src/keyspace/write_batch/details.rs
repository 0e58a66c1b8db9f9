//! While a cluster has readers of changes, the executor adds [`Detail`]s to each entry.
//!
//! A detailed entry removes no expired key by itself: the leader
//! [names](WriteBatch::remove_expired) each one. Around a move, the source names the keys that
//! expire until [`Ownership::handover`], and the target the later ones. So a reader learns of each
//! expiry once.

use std::collections::BTreeSet;

use bytes::Bytes;
use kv_protocol::command::edit::{Edit, Kind};
use kv_protocol::command::effect::Effect;
use kv_protocol::command::reserved::is_hidden;
use kv_protocol::slots::{self, Ownership, Phase, SlotEpoch, Slots, slot};
use kv_values::feed::Happening;
use kv_values::feed::commands::{Commands, UNKNOWN, text};
use kv_values::feed::detail::Detail;
use kv_values::value::stream::Stream;
use kv_values::value::{Collection, Value};

use super::WriteBatch;
use super::lookup::Source;
use crate::keyspace::item::Item;
use crate::keyspace::summary::Summary;

/// Up to this size, the log gets the value that a key takes over from another. A reader that does
/// not see the other key needs it.
const MAX_COPIED_BYTES: usize = 256 << 10;

/// The gains of slots from none that a shard remembers.
const MAX_BEGINNINGS: usize = 64;

/// The executor's side of the details.
#[derive(Default)]
pub(super) struct Details {
    /// The most bytes in one entry. They do not count against the limit on effects.
    limit: usize,
    /// The bytes in the entry so far.
    pub(super) bytes: usize,
    has_gap: bool,
}

impl Details {
    #[inline(always)]
    pub(super) fn begin_entry(&mut self) {
        self.bytes = 0;
        self.has_gap = false;
    }
}

impl WriteBatch<'_> {
    /// Makes the next entries detailed, each with up to `limit` bytes of details. `summary` is that
    /// of the batch's revision.
    pub fn add_details(&mut self, limit: usize, summary: &Summary) {
        self.is_detailed = true;
        self.role.writer_mut().expect("only the executor makes entries").details =
            Details { limit, ..Details::default() };
        self.allow_expiries(limit / 4, summary);
    }

    /// Whether this is the executor's batch, and it adds details.
    #[inline(always)]
    pub(crate) fn adds_details(&self) -> bool {
        self.is_detailed && self.role.is_executor()
    }

    pub(super) fn detail(&mut self, detail: Detail<'_>) {
        let writer = self.role.writer_mut().expect("only the executor makes entries");
        if writer.details.has_gap {
            return;
        }
        let mut bytes = Vec::new();
        detail.put(&mut bytes);
        let before = writer.entry.len();
        writer.details.has_gap = writer.details.bytes + bytes.len() > writer.details.limit;
        if writer.details.has_gap {
            bytes.clear();
            Detail::Gap.put(&mut bytes);
        }
        Effect::Detail(&bytes[..]).put(writer.entry);
        writer.details.bytes += writer.entry.len() - before;
    }

    /// Half of the limit is for commands, and the rest for names.
    fn has_room_for(&self, commands: &[u8]) -> bool {
        let details = &self.role.writer().expect("only the executor makes entries").details;
        details.bytes + commands.len() <= details.limit / 2
    }

    /// Reports a change that no effect shows.
    fn report(&mut self, database: u8, key: &[u8], happening: Happening, commands: &[u8]) {
        // Only the readers of this key's values lose their cursor.
        let fits = self.has_room_for(commands) || commands.len() <= UNKNOWN.len();
        self.detail(Detail::Change {
            database,
            key,
            happening,
            commands: if fits { commands } else { UNKNOWN },
        });
    }

    /// Reports the last effect, which has changed `key`, as these commands.
    fn report_as(&mut self, database: u8, key: &[u8], happening: Happening, commands: &[u8]) {
        self.detail(Detail::Skip);
        self.report(database, key, happening, commands);
    }

    /// Reports the edits of `key` that were just saved as the command `words`, unless they have
    /// emptied it. Commands that change a list in its middle call this.
    pub(crate) fn report_edits_as(&mut self, key: &[u8], words: &[&[u8]]) {
        let database = self.database;
        if self.adds_details() && self.has_set(key) && self.stopped().is_none() {
            let mut commands = Commands::default();
            commands.put(words);
            // The first one takes back the length of the list.
            self.detail(Detail::Skip);
            self.report_as(database, key, Happening::Written, commands.as_bytes());
        }
    }

    /// Whether the readers of this shard learn of the changes of a key.
    pub(super) fn is_reported(&self, database: u8, key: &[u8]) -> bool {
        !is_hidden(database, key)
            && self
                .ownership
                .as_ref()
                .is_none_or(|own| own.foreign.is_none() || own.slots.contains(slot(key)))
    }

    /// Makes a change, and adds its details.
    #[inline(never)]
    pub(super) fn apply_detailed(&mut self, effect: Effect<&[u8]>) {
        let Some((database, &key)) = effect.key() else { return self.apply_to_databases(effect) };
        let is_reported = self.is_reported(database, key);
        let was_gone = is_reported && self.report_if_expired(database, key);
        if let Effect::Copy { from_database, from, .. } = effect
            && self.is_reported(from_database, from)
        {
            self.report_if_expired(from_database, from);
        }
        if !self.apply_plain(effect.clone()) || is_hidden(database, key) {
            return;
        }
        match effect {
            _ if !is_reported => self.detail(Detail::Skip),
            Effect::Remove { .. } if was_gone => self.detail(Detail::Skip),
            Effect::Remove { .. } => {}
            Effect::Set { deadline, .. } if deadline == 0 || deadline > self.time => {}
            _ if self.changed(database, key).is_none_or(|change| change.is_removal()) => {
                self.report_as(database, key, Happening::Deleted, &[]);
            }
            Effect::Copy { .. } => self.report_value(database, key, MAX_COPIED_BYTES),
            // No `SETRANGE` makes an empty string.
            Effect::Patch { offset: 0, bytes: [], .. } => self.report_value(database, key, 0),
            _ => {}
        }
    }

    /// Reports the last effect as the whole value of its key, if that has at most `bytes`.
    fn report_value(&mut self, database: u8, key: &[u8], bytes: usize) {
        if let Some(item) = self.get_from(database, key).filter(|item| item.value.len() <= bytes) {
            let mut commands = Commands::default();
            commands.value(key, (&item.value, item.deadline), 0, usize::MAX);
            // Without room the effect stays, which most readers can follow.
            if bytes == 0 || self.has_room_for(commands.as_bytes()) {
                self.report_as(database, key, Happening::Written, commands.as_bytes());
            }
        }
    }

    /// Adds the details of the edits that were just logged, and have left `edited`.
    #[inline(never)]
    pub(super) fn report_edits(&mut self, key: &[u8], edited: &Collection, edits: &[u8]) {
        let is_removal = |edit| matches!(edit, Edit::Remove { .. });
        match edited.kind() {
            _ if is_hidden(self.database, key) => {}
            _ if edited.is_empty()
                || edited.has_expired_fields(self.time)
                    && edited.count_expired(self.time) == edited.len() =>
            {
                self.report_as(self.database, key, Happening::Deleted, &[]);
            }
            Kind::List => self.detail(Detail::Length(edited.len())),
            Kind::Stream if Edit::joined(edits).any(is_removal) => {
                self.detail(Detail::Length(Stream(edited).len()))
            }
            _ => {}
        }
    }

    fn apply_to_databases(&mut self, effect: Effect<&[u8]>) {
        let (databases, is_swap) = match effect {
            Effect::Flush { database } => (vec![database], false),
            Effect::Swap { one, other } => (vec![one, other], true),
            _ => {
                self.apply_plain(effect);
                return;
            }
        };
        let slots = self.ownership.as_ref().map_or_else(Slots::all, |own| own.slots.clone());
        let mut commands = Commands::default();
        if is_swap {
            self.report_due(&databases, &slots, self.time);
            commands.put(&[b"SWAPDB", &text(databases[0]), &text(databases[1])]);
        } else {
            commands.flush(&slots);
        }
        let has_keys = |batch: &mut WriteBatch<'_>, database: u8| {
            batch.unstored(database).any(|change| !is_hidden(database, change.key()))
                || batch.without_work(|batch| batch.within(database, |batch| batch.len() > 0))
        };
        let emptied = Vec::from_iter(databases.iter().copied().filter(|it| has_keys(self, *it)));
        if !self.apply_plain(effect) {
            return;
        }
        for (rank, database) in emptied.into_iter().enumerate() {
            let commands = if rank == 0 { commands.as_bytes() } else { &[] };
            self.report(database, slots.to_string().as_bytes(), Happening::Flushed, commands);
        }
        if is_swap {
            let is_moved = |database, key: &[u8]| databases.contains(&database) && !is_hidden(database, key);
            let moved = self.changes().filter(|it| !it.is_removal() && is_moved(it.database(), it.key()));
            for (database, key) in Vec::from_iter(moved.map(|it| (it.database(), it.key().to_vec()))) {
                self.pass_key();
                self.report(database, &key, Happening::Written, &[]);
            }
        }
    }

    /// What a key holds if it, or one of its fields, has expired at `time` and is not removed yet.
    pub(super) fn due(&self, database: u8, key: &[u8], time: u64) -> Option<Item> {
        let key = self.hashed(key);
        let is_due = |due: u64| (1..=time).contains(&due);
        match self.source(database, key) {
            Source::Change(change) => is_due(change.due()).then(|| change.item())?,
            Source::Store if self.may_store_due(time) => {
                self.has_looked_up.set(true);
                let keys = self.contents.database(database);
                keys.read(key, self.revision, |_, held| is_due(held.due()).then(|| held.datum().item))?
            }
            Source::Store | Source::Flush(_) => None,
        }
    }

    /// Reports what has expired of a key that is about to change. Returns whether that is all.
    #[inline(never)]
    pub(super) fn report_if_expired(&mut self, database: u8, key: &[u8]) -> bool {
        let Some(item) = self.due(database, key, self.time).filter(|_| !is_hidden(database, key)) else {
            return false;
        };
        self.report_expiry(database, key, &item, self.time);
        !item.lasts(self.time)
    }

    pub(super) fn report_expiry(&mut self, database: u8, key: &[u8], item: &Item, time: u64) {
        if let Some(own) = self.ownership.as_deref()
            && own.moving(Phase::Owned).is_some_and(|gained| gained.slots.contains(slot(key)))
            && !item.expires_within(own.handover, time)
        {
            return;
        }
        match &item.value {
            Value::Collection(hash) if item.lasts(time) => {
                let mut commands = Commands::default();
                for field in hash.expired(time) {
                    self.pass_key();
                    commands.add("HDEL", key, &[field]);
                }
                self.report(database, key, Happening::Written, commands.as_bytes());
            }
            _ => self.report(database, key, Happening::Expired, &[]),
        }
    }

    /// Reports the keys and fields of `slots` that expire until `time`, and removes none.
    pub(crate) fn report_due(&mut self, databases: &[u8], slots: &Slots, time: u64) {
        for &database in databases {
            let mut keys =
                BTreeSet::from_iter(self.unstored(database).map(|it| Bytes::copy_from_slice(it.key())));
            self.contents.database(database).table().visit_all_due(time, |key, _| {
                self.pass_key();
                keys.insert(Bytes::copy_from_slice(key));
                true
            });
            for key in keys.iter().filter(|key| slots.contains(slot(key)) && !is_hidden(database, key)) {
                self.pass_key();
                if let Some(item) = self.due(database, key, time) {
                    self.report_expiry(database, key, &item, time);
                }
            }
        }
    }

    /// Reports a change of the shard's slots, and notes in `next` where readers find it.
    pub(super) fn report_ownership(&mut self, next: &mut Ownership) {
        let former = SlotEpoch::of(0, self.ownership.as_deref()).slots;
        if former != next.slots {
            next.changed_at = self.index;
            if former.is_empty() {
                next.beginnings.drain(..next.beginnings.len().saturating_sub(MAX_BEGINNINGS - 1));
                next.beginnings.push((next.gained, self.index));
            }
            self.detail(Detail::Epoch(&slots::encode(&SlotEpoch::of(self.index, Some(next)))));
        }
    }
}
