//! What the state machine of a shard does beside applying entries. None of it changes the state:
//! the leader has checked the slots of each entry.

use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use kv_protocol::command::effect::{self, Effect};
use kv_protocol::slots::{self, Phase, Routes, SlotEpoch, slot};

use super::KvMachine;
use super::counter::Counter;
use super::handover::Handover;
use crate::keyspace::WriteBatch;
use crate::keyspace::apply_events::ApplyEvent;
use crate::keyspace::capture::Captured;
use crate::keyspace::reserved::{
    self, MAP, OWNERSHIP, RESERVED, RESERVED_DATABASE, SETTING, SOURCE, is_shared,
};

#[derive(Debug, Default)]
pub(super) struct Shard {
    /// The routes before the present entry. `None` in a cluster without shards.
    pub(super) routes: Option<Arc<Routes>>,
    /// The present entry has changed the ownership or the map.
    pub(super) has_changed: bool,
    /// Readers do not have `routes` yet.
    is_unpublished: bool,
    /// `None` in a cluster without shards.
    pub(super) counter: Option<Box<Counter>>,
    pub(super) handover: Handover,
}

impl Shard {
    /// The shard's slots from entry `index` on.
    pub(super) fn epoch(&self, index: u64) -> SlotEpoch {
        SlotEpoch::of(index, self.routes.as_ref().map(|routes| &*routes.own))
    }

    /// Whether a key is on its way in or out. Its owner notifies clients of it.
    #[inline]
    pub(super) fn is_foreign(&self, key: &[u8]) -> bool {
        self.routes.as_ref().is_some_and(|it| it.own.foreign.is_some() && !it.own.slots.contains(slot(key)))
    }
}

impl KvMachine {
    /// For a forced recovery: applies an entry `index` that suspends the shard, if this is one.
    pub fn mark_recovered(&mut self, index: u64, incarnation: u64) {
        let Some(routes) = &self.shard.routes else { return };
        let value = slots::encode(&routes.own.suspended(incarnation, index - 1));
        let mut entry = Vec::new();
        effect::put_header(&mut entry, None);
        Effect::Set { database: RESERVED_DATABASE, key: OWNERSHIP.into(), value, deadline: 0 }
            .put(&mut entry);
        self.apply_command(index, entry.into());
    }

    pub(super) fn load_routes(&mut self) {
        let counts = Default::default();
        let mut write_batch = WriteBatch::for_entry(&self.contents, &counts, self.index, self.time);
        write_batch.load_ownership();
        self.shard.routes = write_batch.routes().map(Arc::new);
        if let Some(routes) = &self.shard.routes {
            self.contents.is_shard.store(true, Ordering::Relaxed);
            self.contents.arrivals.note(self.index, &routes.own);
            self.shard.counter.get_or_insert_default().follow(&routes.own);
        }
    }

    /// Counts all keys of a state that no reader has yet.
    pub(super) fn complete_census(&mut self) {
        while let Some(counter) = self.shard.counter.as_mut().filter(|counter| !counter.is_complete()) {
            counter.publish(&self.contents, self.index);
            fiber_runtime::yield_now();
        }
    }

    /// Makes a move fail during which the time of the log goes back: keys have expired in only one
    /// of its shards.
    pub(super) fn note_set_back(&mut self) {
        self.captured.iter_mut().for_each(Captured::note_set_back);
        if let Some(open) = self.shard.routes.as_ref().and_then(|it| it.own.moving(Phase::Importing)) {
            self.contents.arrivals.set_back_in.lock(|last| *last = Some(open.number));
        }
    }

    /// Notes that the present entry changes a reserved key.
    pub(super) fn note_reserved(&mut self, key: &[u8]) {
        if reserved::is_reply(RESERVED_DATABASE, key) {
            return;
        }
        let setting = reserved::name(SETTING, key);
        self.contents.may_have_settings.fetch_or(setting.is_some(), Ordering::Relaxed);
        self.shard.has_changed |= key == OWNERSHIP || key == MAP;
        self.contents.may_have_source.fetch_or(key == SOURCE, Ordering::Relaxed);
        if is_shared(key) {
            self.store.apply_events.shared_changes.fetch_add(1, Ordering::SeqCst);
            self.shared.note(key);
        }
    }

    /// Computes the checksum of the shared keys of a state that was restored.
    pub(super) fn load_shared(&mut self) {
        let shared = &mut self.shared;
        self.contents.database(RESERVED_DATABASE).visit(
            Bound::Included(RESERVED),
            self.index,
            |key, _, _| {
                if is_shared(key) {
                    shared.note(key);
                }
                key.starts_with(RESERVED)
            },
        );
        self.publish_shared();
    }

    pub(super) fn publish_shared(&mut self) {
        let counts = Default::default();
        let batch = WriteBatch::for_entry(&self.contents, &counts, self.index, self.time);
        let value = |key: &[u8]| batch.get_from(RESERVED_DATABASE, key)?.value.into_string();
        self.shared.publish(&self.contents.shared_changes, value);
    }

    /// Takes over what entry `index` has changed about the shards.
    pub(super) fn follow_routes(&mut self, index: u64) {
        let held = self.shard.epoch(index).slots;
        let former = self.shard.routes.take();
        self.load_routes();
        let epoch = self.shard.epoch(index);
        if epoch.slots != held {
            self.fresh.note_epoch(epoch);
        }
        self.shard.has_changed = false;
        self.shard.is_unpublished = true;
        let Some((former, new)) = former.zip(self.shard.routes.clone()) else { return };
        self.follow_handover(&former.own, &new.own);
        if new.own.slots.len() < former.own.slots.len() && self.store.apply_events.wants_changes() {
            // Further changes of these keys do not pass this log.
            self.apply_events.push((index, ApplyEvent::Flushed));
        }
    }

    /// Whether a client may want to know that a key has expired.
    pub(super) fn wants_expiry(&self) -> bool {
        self.store.apply_events.is_wanted() || self.shard.routes.is_some() || self.captured.is_some()
    }

    /// Follows a publication.
    pub(super) fn publish_shard(&mut self) {
        let store = &self.store;
        if self.shard.is_unpublished {
            self.shard.is_unpublished = false;
            store.set_routes(&self.shard.routes);
        }
        if self.shard.routes.is_some() {
            if let Some(clock) = store.clock {
                store.apply_events.relay.expire_interest(clock.now());
            }
            store
                .apply_events
                .relay
                .publish(self.index, &self.apply_events, |author| store.receipts.author(author));
        }
    }
}
