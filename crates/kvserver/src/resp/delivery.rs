//! The fiber that gives the notices of applied entries to the clients of this node, in their order.

use std::collections::BTreeMap;
use std::time::Duration;

use fiber_runtime::time;

use super::lease::Lease;
use super::server::Door;
use crate::command::events::{EVENTS_SETTING, Events};
use crate::keyspace::notices::Notice;

/// Other fibers of the worker get their turn after so many notices.
const TURN_NOTICES: usize = 64;

/// Pause between two looks whether the last connection has ended.
const STOP_PAUSE: Duration = Duration::from_millis(1);

impl Door {
    /// Returns when the server stops.
    pub(super) fn deliver_notices(&self) {
        let Some(link) = &self.link else { return };
        // Blocked clients need their replies until they have ended.
        while !self.front.is_stopping() || self.front.len() > 0 {
            link.notices().deliver(|notices| {
                notices.last().into_iter().for_each(|(index, _)| link.announce(*index));
                self.deliver(&self.leases.own, notices);
            });
            if self.front.is_stopping() {
                time::sleep(STOP_PAUSE);
                link.notices().wake();
            }
        }
    }

    /// Delivers notices of the shard of `lease`.
    pub(super) fn deliver(&self, lease: &Lease, notices: Vec<(u64, Notice)>) {
        let (mut changed, mut events) = (BTreeMap::new(), None);
        for (count, (index, notice)) in notices.into_iter().enumerate() {
            if count % TURN_NOTICES == TURN_NOTICES - 1 {
                fiber_runtime::yield_now();
            }
            match notice {
                Notice::Message(message) => self.subscriptions.deliver((lease.shard, index), &message),
                Notice::Served { ticket, reply } => self.blocked.deliver(ticket, reply),
                Notice::Expired { database, key, has_fields, is_gone } => {
                    let events = *events.get_or_insert_with(|| {
                        Events(self.backend.setting(EVENTS_SETTING).unwrap_or(0) as u16)
                    });
                    let all = [
                        (!has_fields, b'x', "expired"),
                        (has_fields, b'h', "hexpired"),
                        (has_fields && is_gone, b'g', "del"),
                    ];
                    let messages = all
                        .into_iter()
                        .filter(|it| it.0)
                        .flat_map(|(_, class, event)| events.messages(class, event, database, &key));
                    messages.for_each(|message| self.subscriptions.deliver((lease.shard, index), &message));
                }
                Notice::Changed { key, author } => {
                    changed
                        .entry(key)
                        .and_modify(|first| *first = if *first == author { author } else { 0 })
                        .or_insert(author);
                }
                Notice::Flushed => self.invalidate_all(),
                Notice::Gap => {
                    self.subscriptions
                        .disconnect("this node has fallen behind the log, and messages are missing");
                    self.invalidate_all();
                    self.blocked.note_gap();
                    self.end_lease(lease, None);
                }
            }
        }
        self.invalidate(&changed);
    }
}
