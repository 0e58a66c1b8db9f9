//! The leader names expired keys in entries of their own, which end with [`Effect::Expiries`].
//!
//! An entry with a time and without details removes [`EXPIRY_STEP`] expired keys by itself. The
//! leader names keys where that is not enough: for the readers of changes, for a backlog, and for a
//! write that needs their memory, which counts as free from that entry on.
//!
//! Named keys need no order that all nodes can find. So they come page by page, and no node
//! searches a page again after each key.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use kv_protocol::command::effect::Effect;
use kv_protocol::command::program::DATABASES;
use kv_protocol::command::reserved::is_hidden;
use kv_protocol::slots::{Phase, slot};
use kv_values::feed::detail::Detail;

use super::WriteBatch;
use crate::keyspace::footprint::Footprint;
use crate::keyspace::item::Item;
use crate::keyspace::summary::Summary;

/// The expired keys that an entry removes by itself. Part of the state machine: equal on every
/// node.
pub(crate) const EXPIRY_STEP: usize = 256;

/// The executor's side of expiry.
#[derive(Default)]
pub(super) struct Expiries {
    /// An entry of this length takes no further key; 0 if keys must not be named.
    entry_bytes: usize,
    /// See [`WriteBatch::may_have_expired`].
    may_remain: bool,
    /// No stored key or field expires before this time.
    first_due: u64,
    /// The expired keys that [must stay](WriteBatch::is_held_back), with the memory that counts as
    /// free for them.
    held_back: BTreeMap<(u8, Bytes), i64>,
}

impl WriteBatch<'_> {
    /// Lets entries name expired keys, until they have `entry_bytes`. `summary` is that of the
    /// batch's revision.
    pub fn allow_expiries(&mut self, entry_bytes: usize, summary: &Summary) {
        let first_due = if summary.has_ended { 0 } else { summary.next_deadline };
        *self.expiries() = Expiries { entry_bytes, may_remain: true, first_due, ..Expiries::default() };
    }

    /// Whether the batch's revision may have a key or field that expires until `time`.
    pub(super) fn may_store_due(&self, time: u64) -> bool {
        self.role.writer().is_some_and(|writer| writer.expiries.first_due <= time)
    }

    fn expiries(&mut self) -> &mut Expiries {
        &mut self.role.writer_mut().expect("only the executor makes entries").expiries
    }

    /// Whether expired keys may count against `max_memory`. It holds until
    /// [`WriteBatch::free_expired`] has found them all.
    #[inline]
    pub fn may_have_expired(&self) -> bool {
        self.role.writer().is_some_and(|writer| writer.expiries.may_remain)
    }

    /// The most expired keys that the entry removes without naming them.
    #[inline]
    pub fn unnamed_expiries(&self) -> usize {
        if self.entry_time > 0 && !self.is_detailed { EXPIRY_STEP } else { 0 }
    }

    /// Fills the entry with the removal of up to `most` expired keys of the store, or of their
    /// expired fields. It names none if the entry removes as many by itself.
    pub fn remove_expired(&mut self, mut most: usize) {
        if most > self.unnamed_expiries() {
            self.name_stored(&mut most);
            self.end_expiries();
        }
    }

    /// As [`WriteBatch::remove_expired`], and also finds the keys that pending entries have set.
    ///
    /// Returns false if the batch is outdated. Either apply has removed keys that still count here,
    /// and only a later revision shows their memory as free. Or the search has found nothing, but
    /// apply has disturbed it. Both end when the pending entries are applied.
    pub fn free_expired(&mut self, mut most: usize) -> bool {
        let has_all = self.name_stored(&mut most) && self.name_pending(&mut most);
        self.end_expiries();
        let is_outdated =
            if has_all { self.has_unnamed_after(self.revision) } else { self.change_count() == 0 };
        self.expiries().may_remain = !has_all || is_outdated;
        !is_outdated
    }

    /// Whether an entry after `revision` has removed an expired key without naming it.
    fn has_unnamed_after(&self, revision: u64) -> bool {
        self.contents.unnamed_expiry.load(Ordering::Relaxed) > revision
    }

    /// Counts again what the pending removals free, which was last done at revision `counted_at`.
    /// Apply may have removed the same keys since, and their memory must not count as free twice.
    pub(super) fn recount_expiries(&mut self, counted_at: u64) {
        if !self.counts_memory() || counted_at == self.revision || !self.has_unnamed_after(counted_at) {
            return;
        }
        let pending = self.pending().expect("the executor has pending changes");
        let mut growth = BTreeMap::new();
        for change in pending.expiries() {
            self.pass_key();
            let database = change.database();
            let old = match pending.previous(change) {
                Some(previous) => previous.footprint(),
                None => self.contents.database(database).footprint(change.hashed_key(), self.revision),
            };
            let bytes = |footprint: Footprint| footprint.bytes(database, change.key()).cast_signed();
            *growth.entry((change.index(), database)).or_default() +=
                change.footprint().map_or(0, bytes) - old.map_or(0, bytes);
        }
        self.pending_mut().replace_growth(&growth);
    }

    /// Returns whether it is certain that no key was left out.
    fn name_stored(&mut self, most: &mut usize) -> bool {
        let contents = self.contents;
        let time = self.time;
        if !self.may_store_due(time) {
            return true;
        }
        let mut has_room = true;
        let mut is_steady = true;
        for database in 0..DATABASES {
            if has_room {
                is_steady &= contents.database(database).table().visit_first_due(time, |key, _| {
                    has_room = self.name(database, key, most);
                    has_room
                });
            }
        }
        has_room && is_steady
    }

    /// Returns whether the entry has had room for all keys.
    fn name_pending(&mut self, most: &mut usize) -> bool {
        let due = self.pending().into_iter().flat_map(|pending| pending.due_until(self.time));
        let keys = Vec::from_iter(due.map(|it| (it.database(), Bytes::copy_from_slice(it.key()))));
        keys.iter().all(|(database, key)| self.name(*database, key, most))
    }

    /// Removes what has expired of a key. Returns false if the entry is full.
    fn name(&mut self, database: u8, key: &[u8], most: &mut usize) -> bool {
        if *most == 0 || self.role.writer().is_none_or(|it| it.entry.len() >= it.expiries.entry_bytes) {
            return false;
        }
        self.pass_key();
        let Some(item) = self.due(database, key, self.time) else { return true };
        if self.is_held_back(database, key) {
            self.discount(database, key, item);
            return true;
        }
        *most -= 1;
        // The limits on effects and on the disk do not apply.
        self.annotate(match item.lasts(self.time) {
            true => Effect::Expire { database, key, deadline: item.deadline },
            false => Effect::Remove { database, key },
        });
        if self.is_detailed {
            self.detail(Detail::Skip);
            if self.is_reported(database, key) {
                self.report_expiry(database, key, &item, self.time);
            }
        }
        true
    }

    /// With readers of changes, the keys of frozen slots stay: only the end of the move shows which
    /// shard reports them.
    fn is_held_back(&self, database: u8, key: &[u8]) -> bool {
        let frozen = self.ownership.as_deref().and_then(|own| own.moving(Phase::Frozen));
        self.is_detailed && frozen.is_some_and(|it| it.slots.contains(slot(key)) && !is_hidden(database, key))
    }

    /// Counts what has expired of a key as free, although it stays. No write changes such a key.
    fn discount(&mut self, database: u8, key: &[u8], item: Item) {
        if !self.counts_memory() {
            return;
        }
        let bytes = |item: &Item| item.memory_bytes(database, key).cast_signed();
        let freed = bytes(&item) - item.at(self.time).as_ref().map_or(0, bytes);
        let writer = self.role.writer_mut().expect("only the executor counts memory");
        let before = writer.expiries.held_back.insert((database, Bytes::copy_from_slice(key)), freed);
        writer.stored_bytes -= freed - before.unwrap_or(0);
    }

    /// Counts the keys that were held back again, because their slots may no longer be frozen.
    pub(super) fn forget_held_back(&mut self) {
        let Some(writer) = self.role.writer_mut() else { return };
        let held_back = std::mem::take(&mut writer.expiries.held_back);
        writer.expiries.may_remain |= !held_back.is_empty();
        writer.stored_bytes += held_back.values().sum::<i64>();
    }

    fn end_expiries(&mut self) {
        if self.effect_bytes() > 0 {
            self.annotate(Effect::Expiries);
        }
    }
}
