//! The slots that a write batch serves. A command for another one is stopped, and the keys of other
//! slots are not listed. The executor's write batch has the [`Ownership`] at the place of its entry
//! in the log.

use std::cell::RefCell;
use std::sync::Arc;

use bytes::Bytes;
use kv_protocol::command::effect::Effect;
use kv_protocol::command::stop::Stop;
use kv_protocol::slots::{self, Map, Ownership, Permit, Phase, Redirect, Routes, SHARD_BIT, slot};

use super::{Bounds, WriteBatch};
use crate::keyspace::census::Census;
use crate::keyspace::pin::Pin;
use crate::keyspace::reserved::{MAP, OWNERSHIP, RESERVED_DATABASE, is_hidden};
use crate::keyspace::shared_changes::SharedChanges;

/// Reads a record, unless this thread has read the same one last.
macro_rules! parsed {
    ($kind:ty, $bytes:expr) => {{
        thread_local!(static LAST: RefCell<Option<(Bytes, Arc<$kind>)>> = const { RefCell::new(None) });
        LAST.with_borrow_mut(|last| {
            let bytes: Bytes = $bytes;
            last.take_if(|(known, _)| *known != bytes);
            let read = || (Bytes::copy_from_slice(&bytes), Arc::new(slots::decode(&bytes).unwrap_or_default()));
            Arc::clone(&last.get_or_insert_with(read).1)
        })
    }};
}

impl WriteBatch<'_> {
    fn record(&self, key: &'static [u8]) -> Option<Bytes> {
        self.get_from(RESERVED_DATABASE, key)?.value.into_string()
    }

    /// A record that cannot be read serves no slot.
    pub(crate) fn load_ownership(&mut self) {
        self.ownership = self.record(OWNERSHIP).map(|it| parsed!(Ownership, it));
        self.has_changed_records = false;
    }

    /// In a shard, admits only the slots of the node's permit.
    pub fn obey(&mut self, permit: impl FnOnce() -> Option<Arc<Permit>>) {
        if self.ownership.is_some() {
            self.permit = permit();
        }
    }

    /// The permit that the write batch [obeys](WriteBatch::obey).
    #[inline]
    pub fn permit(&self) -> Option<&Arc<Permit>> {
        self.permit.as_ref()
    }

    /// `None` in a cluster without shards.
    pub fn ownership(&self) -> Option<&Arc<Ownership>> {
        self.ownership.as_ref()
    }

    pub(crate) fn map(&self) -> Arc<Map> {
        self.record(MAP).map_or_else(Arc::default, |it| parsed!(Map, it))
    }

    pub(crate) fn routes(&self) -> Option<Routes> {
        Some(Routes { own: self.ownership.clone()?, map: self.map() })
    }

    pub(crate) fn set_ownership(&mut self, mut ownership: Ownership) {
        if self.adds_details() {
            self.report_ownership(&mut ownership);
        }
        let value = slots::encode(&ownership);
        self.apply(Effect::Set { database: RESERVED_DATABASE, key: OWNERSHIP, value: &value, deadline: 0 });
        self.ownership = Some(Arc::new(ownership));
        self.forget_held_back();
        self.has_changed_records = true;
    }

    /// Whether a command may use a key. Stops the entry if not.
    pub(crate) fn admit(&self, database: u8, key: &[u8]) -> bool {
        if self.ownership.is_none() || is_hidden(database, key) {
            return true;
        }
        let slot = slot(key);
        let redirect = self.redirect(slot);
        match redirect {
            Some(redirect) => self.stop(Stop::Redirect(redirect)),
            None => self.last_slot.set(Some(slot)),
        }
        redirect.is_none()
    }

    /// Where a slot is, unless it is served here.
    pub fn redirect(&self, slot: u16) -> Option<Redirect> {
        let own = self.ownership.as_ref()?;
        if own.serves(slot) && self.permit.as_ref().is_none_or(|permit| permit.allows(own, slot)) {
            return None;
        }
        let owner = self.routes().and_then(|routes| routes.owner(slot)).filter(|owner| *owner != own.shard);
        Some(Redirect { slot, owner })
    }

    /// Returns whether a command on all keys may run. While some of the shard's slots are not
    /// served, it stops the write batch, and the command waits.
    pub(crate) fn admit_all(&self) -> bool {
        let Some(own) = &self.ownership else { return true };
        let stopped = match own.moving(Phase::Frozen) {
            _ if !own.is_active() => own.slots.first(),
            Some(frozen) => frozen.slots.first(),
            None => self.permit.as_ref().and_then(|permit| permit.objection(own)),
        };
        if let Some(slot) = stopped {
            self.stop(Stop::Redirect(Redirect { slot, owner: None }));
        }
        stopped.is_none()
    }

    /// The slot of the last key that the entry was admitted to.
    pub fn last_slot(&self) -> Option<u16> {
        self.last_slot.get()
    }

    /// Whether a key that exists is of a slot that is served here.
    pub(crate) fn serves(&self, key: &[u8]) -> bool {
        self.ownership.as_ref().is_none_or(|own| !own.hides_keys() || own.serves(slot(key)))
    }

    /// How many of the stored keys of the database are of other shards.
    pub(super) fn foreign_keys(&self) -> u64 {
        let Some(estimate) = self.ownership.as_ref().and_then(|own| own.foreign) else { return 0 };
        self.census().foreign_keys(self.revision).unwrap_or(estimate)[usize::from(self.database)]
    }

    pub(crate) fn census(&self) -> &Census {
        &self.contents.census
    }

    pub(crate) fn shared_changes(&self) -> &SharedChanges {
        &self.contents.shared_changes
    }

    /// Whether the time of the log was set back while the keys of a move were imported.
    pub(crate) fn was_set_back_in(&self, number: u64) -> bool {
        self.contents.arrivals.set_back_in.lock(|last| *last == Some(number))
    }

    /// An index of the log as clients see it.
    pub fn shown_revision(&self, index: u64) -> u64 {
        index | self.ownership.as_ref().map_or(0, |own| u64::from(own.shard) << SHARD_BIT)
    }

    /// Gives the entry a time that is at least `time`.
    pub(crate) fn advance_time(&mut self, time: u64) {
        self.time = self.time.max(time);
        self.now = self.now.max(time);
        assert_eq!(self.effect_bytes(), 0, "the time of an entry comes before its effects");
        self.put_header(self.time);
    }
}

impl Pin {
    /// What this revision knows of the shards; `None` if the cluster has none.
    pub fn routes(&self) -> Option<Routes> {
        WriteBatch::for_reads(self, &Default::default(), 0, Bounds::WIDEST).routes()
    }
}
