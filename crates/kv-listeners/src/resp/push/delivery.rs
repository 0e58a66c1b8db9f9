//! The fiber that gives the events of applied entries to the clients of this node, in their order.
//!
//! Subscribers and caches depend on the log. While that is not current, they are sent away.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::{FiberBuilder, time};
use kv_process::runtime::stop::Stop;
use kv_process::runtime::{HOME, spawn_for};
use kv_protocol::command::events::{EVENTS_SETTING, Events};
use kv_store::keyspace::apply_events::ApplyEvent;

use super::blocked::Blocked;
use super::burst::Burst;
use super::registration::Registration;
use super::revoker::Revoker;
use super::subscriptions::Subscriptions;
use super::tracking::{KeyChanges, TrackingTable};
use crate::api::NodeApi;
use crate::listener::Listener;
use crate::resp::client::Client;
use crate::resp::error_line::ErrorLine;

/// The number of events after which the fiber yields to others of its worker.
const TURN_EVENTS: usize = 64;

/// Pause between two looks whether the log is current.
const LAG_PERIOD: Duration = Duration::from_millis(500);

/// How long a client waits for the log to become current, and the pause between two looks then.
/// After a stall or an election, the node needs that time to measure its lag again.
const LAG_WAIT: (Duration, Duration) = (Duration::from_millis(1500), Duration::from_millis(20));

const NOT_CURRENT: &str = "the log of this node is not current";

pub(in crate::resp) struct Delivery {
    pub(in crate::resp) node: Arc<NodeApi>,
    pub(in crate::resp) listener: Arc<Listener<Client>>,
    pub(in crate::resp) stop: Arc<Stop>,
    pub(in crate::resp) blocked: Arc<Blocked>,
    pub(in crate::resp) subscriptions: Arc<Subscriptions>,
    pub(in crate::resp) own: Arc<Registration>,
    pub(in crate::resp) tracking_table: Arc<TrackingTable>,
    pub(in crate::resp) revoker: Arc<Revoker>,
}

impl Delivery {
    pub(in crate::resp) fn start(self: &Arc<Self>) {
        // This is the worker of apply, which then wakes no thread.
        let builder = FiberBuilder::new().name("deliver-notices").worker(HOME);
        let this = Arc::clone(self);
        builder.spawn(move || this.deliver_events()).detach();
        spawn_for(self, "watch-lag", |it| it.watch_lag());
    }

    /// Returns when the server stops.
    pub(in crate::resp) fn deliver_events(&self) {
        // Blocked clients need their replies until they have ended.
        while !self.stop.has_begun() {
            self.node.store().apply_events.deliver(|apply_events| {
                apply_events.last().into_iter().for_each(|(index, _)| self.node.announce(*index));
                self.deliver(&self.own, apply_events);
            });
        }
    }

    /// # Errors
    /// The log is not current. The text is for a client that wants to subscribe or to cache.
    pub(in crate::resp) fn await_current_log(&self) -> Result<(), ErrorLine> {
        let deadline = time::now() + LAG_WAIT.0;
        while !self.node.has_current_log() {
            if time::now() >= deadline || self.listener.is_stopping() {
                return Err(ErrorLine::Transient(format!("TRYAGAIN {NOT_CURRENT}").into()));
            }
            time::sleep(LAG_WAIT.1);
        }
        Ok(())
    }

    /// Disconnects subscribers and caches while the log is not current, until the server stops.
    pub(in crate::resp) fn watch_lag(&self) {
        while !self.stop.has_begun() {
            let has_clients = !self.subscriptions.is_empty() || self.tracking_table.clients() > 0;
            if has_clients && self.await_current_log().is_err() {
                self.subscriptions.disconnect(NOT_CURRENT);
                self.tracking_table.disconnect(NOT_CURRENT);
            }
            self.stop.tick(LAG_PERIOD);
        }
    }

    /// Delivers events of the shard of `registration`.
    pub(in crate::resp) fn deliver(&self, registration: &Registration, apply_events: Vec<(u64, ApplyEvent)>) {
        self.revoker.enforce();
        let mut changed = BTreeMap::new();
        let mut events = None;
        let mut burst = Burst::default();
        for (count, (index, event)) in apply_events.into_iter().enumerate() {
            if count % TURN_EVENTS == TURN_EVENTS - 1 {
                std::mem::take(&mut burst).finish();
                fiber_runtime::yield_now();
            }
            match event {
                ApplyEvent::Message(message) => {
                    self.subscriptions.deliver((registration.shard, index), &message, &mut burst)
                }
                ApplyEvent::Served { request_id, reply } => self.blocked.deliver(request_id, index, reply),
                ApplyEvent::Expired { .. } => {
                    let events = *events
                        .get_or_insert_with(|| Events(self.node.setting(EVENTS_SETTING).unwrap_or(0) as u16));
                    let messages = event.expiry_messages(events).into_iter();
                    messages.for_each(|message| {
                        self.subscriptions.deliver((registration.shard, index), &message, &mut burst)
                    });
                }
                ApplyEvent::Changed { database, key, author } => {
                    changed.entry(key).or_insert(KeyChanges::by(author)).add(database, author);
                }
                ApplyEvent::Flushed => self.tracking_table.invalidate_all(),
                ApplyEvent::Gap => {
                    self.subscriptions
                        .disconnect("this node has fallen behind the log, and messages are missing");
                    self.tracking_table.invalidate_all();
                    self.blocked.wake_all();
                    registration.end(None);
                }
            }
        }
        self.tracking_table.invalidate(&changed);
        burst.finish();
    }
}
