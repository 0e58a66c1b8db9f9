//! Which shard reports the expiry of a key that moves. For a while both have the key, and each
//! removes it by its own clock.
//!
//! ```text
//!   source   reports ──── Freeze: holds back ──── End: reports what was due until T ──── Clean
//!   target   is silent ──────────────── Own, at time T: reports what is due after T
//! ```
//!
//! T is [`Ownership::handover`]. If the move is aborted, the source reports all that it has held.

use bytes::Bytes;
use kv_protocol::slots::{Ownership, Phase, Slots, slot};
use kv_protocol::turn;
use kv_values::value::Pace;

use super::KvMachine;
use crate::keyspace::apply_events::ApplyEvent;
use crate::keyspace::due;
use crate::keyspace::item::Item;

#[derive(Debug, Default)]
pub(super) struct Handover {
    /// The expiries in frozen slots, each with its deadline. These slots get no further keys.
    held: Vec<(u64, ApplyEvent)>,
    /// Whether the state was loaded while slots were frozen, so that `held` may lack some.
    pub(super) is_partial: bool,
    /// Whether the key that expires now stays out of the history.
    pub(super) is_silent: bool,
    /// The last `Own` of this shard.
    gain: Option<Gain>,
}

#[derive(Debug)]
struct Gain {
    slots: Slots,
    index: u64,
    time: u64,
}

impl KvMachine {
    /// Reports that a key or some of its fields have expired, unless another shard does.
    pub(super) fn report_expiry(&mut self, database: u8, key: &[u8], item: &Item, is_gone: bool) {
        let has_fields = !item.has_expired(self.time);
        let due = if has_fields { item.value.next_expiry() } else { item.deadline };
        let event = ApplyEvent::Expired { database, key: Bytes::copy_from_slice(key), has_fields, is_gone };
        let Some(routes) = &self.shard.routes else { return self.apply_events.push((self.index, event)) };
        let is_in = |phase| routes.own.moving(phase).is_some_and(|open| open.slots.contains(slot(key)));
        let reports = if self.shard.is_foreign(key) {
            is_in(Phase::Released) && due <= routes.own.handover
        } else {
            !self.has_expired_at_source(database, key, item, due)
        };
        if reports && is_in(Phase::Frozen) {
            self.shard.handover.held.push((due, event));
        } else if reports {
            self.apply_events.push((self.index, event));
        }
    }

    /// Whether the history gets the expiry of a key now, and not later or from another shard.
    pub(super) fn has_history_of_expiry(&self, database: u8, key: &[u8], item: &Item) -> bool {
        let Some(routes) = &self.shard.routes else { return true };
        let due = if item.has_expired(self.time) { item.deadline } else { item.value.next_expiry() };
        let is_frozen = routes.own.moving(Phase::Frozen).is_some_and(|open| open.slots.contains(slot(key)));
        !is_frozen && !self.has_expired_at_source(database, key, item, due)
    }

    /// Notes in the history the held expiries that were due until `time`.
    fn note_held_in_history(&mut self, time: u64) {
        if std::mem::take(&mut self.shard.handover.is_partial) {
            self.fresh.note_gap(self.index);
        }
        for (_, event) in self.shard.handover.held.iter().filter(|(due, _)| *due <= time) {
            match event {
                ApplyEvent::Expired { database: 0, key, is_gone: true, .. } => {
                    self.fresh.note_removed(self.index, key)
                }
                ApplyEvent::Expired { database: 0, key, .. } => self.fresh.note_changed(self.index, key),
                _ => {}
            }
        }
    }

    /// Whether a key was imported, had expired before `Own`, and is removed only now.
    fn has_expired_at_source(&self, database: u8, key: &[u8], item: &Item, due: u64) -> bool {
        let Some(gain) = &self.shard.handover.gain else { return false };
        let written = || self.contents.database(database).get(key, u64::MAX).map(|(revision, _)| revision);
        due <= gain.time
            && gain.slots.contains(slot(key))
            && !item.expires_within(gain.time, self.time)
            && written().is_some_and(|revision| revision <= gain.index)
    }

    /// Notes in the history the keys of `slots` that are due until `time`, and not removed yet.
    /// The target has dropped them silently, and the history of this shard ends with its slots.
    /// A node without a watch does this, too, because a watch may continue there.
    fn note_due_in_history(&mut self, slots: &Slots, time: u64) {
        let mut all = Vec::new();
        self.contents.database(0).table().visit_all_due(time, |key, held| {
            all.extend(held.string.map(|value| due::entry(value.due(), key)));
            true
        });
        Pace::sort_in_turns(&mut all, Ord::cmp);
        for key in turn::paced(all.iter().map(|entry| due::parts(entry).1)) {
            let found = self.contents.database(0).read(key.into(), u64::MAX, |_, held| held.deadline);
            match found.filter(|_| slots.contains(slot(key))) {
                Some(deadline) if (1..=time).contains(&deadline) => self.fresh.note_removed(self.index, key),
                // Fields of a hash are due.
                Some(_) => self.fresh.note_changed(self.index, key),
                None => {}
            }
        }
    }

    /// Follows a change of the ownership by the present entry.
    pub(super) fn follow_handover(&mut self, former: &Ownership, own: &Ownership) {
        if let Some(frozen) = own.moving(Phase::Frozen).filter(|_| own.handover > former.handover) {
            self.note_held_in_history(own.handover);
            self.note_due_in_history(&frozen.slots, own.handover);
        } else if former.moving(Phase::Frozen).is_some() && own.moving(Phase::Frozen).is_none() {
            // The move is aborted, or its target has named no time.
            if own.handover == 0 || own.moving(Phase::Released).is_none() {
                self.note_held_in_history(u64::MAX);
            }
            self.shard.handover.is_partial = false;
        }
        let handover = &mut self.shard.handover;
        if let Some(gained) = own.moving(Phase::Owned)
            && own.gained != former.gained
        {
            handover.gain = Some(Gain { slots: gained.slots.clone(), index: self.index, time: own.handover });
        }
        if own.moving(Phase::Frozen).is_none() {
            // 0.3.0 names no time. An event that comes twice is better than one that is lost.
            let is_handed_over = own.moving(Phase::Released).is_some() && own.handover > 0;
            let mut held = std::mem::take(&mut handover.held);
            held.retain(|(due, _)| !is_handed_over || *due <= own.handover);
            self.apply_events.extend(held.into_iter().map(|(_, event)| (self.index, event)));
        }
    }
}
