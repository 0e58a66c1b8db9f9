//! The events of other shards. This node fetches them from their leaders, see
//! [`Relay`](kv_store::keyspace::relay::Relay).
//!
//! A leader leaves out the messages without a subscriber here. So an answer that is in flight may
//! lack those of a new subscription. Once that is confirmed or counted, such an answer is dropped.

use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_runtime::time;
use kv_process::background::Job;
use kv_process::runtime::stop::Stop;
use kv_protocol::command::Error;
use kv_protocol::wire::proto::RelayRequest;
use kv_store::keyspace::apply_events::ApplyEvent;

use super::blocked::Blocked;
use super::delivery::Delivery;
use super::registration::{PAUSE, PERIOD, Registration, Relayed, late};
use super::subscriptions::Subscriptions;
use super::tracking::TrackingTable;
use crate::api::NodeApi;
use crate::listener::Listener;
use crate::resp::client::Client;
use crate::resp::config::{REMOTE_TIME, Timeouts};

pub(in crate::resp) struct Relay {
    pub(in crate::resp) node: Arc<NodeApi>,
    pub(in crate::resp) timeouts: Arc<Timeouts>,
    pub(in crate::resp) listener: Arc<Listener<Client>>,
    pub(in crate::resp) stop: Arc<Stop>,
    pub(in crate::resp) blocked: Arc<Blocked>,
    pub(in crate::resp) subscriptions: Arc<Subscriptions>,
    pub(in crate::resp) tracking_table: Arc<TrackingTable>,
    pub(in crate::resp) delivery: Arc<Delivery>,
}

impl Relay {
    /// Delivers the events of another shard after `index` from now on, unless it does already.
    pub(in crate::resp) fn begin_relay(&self, registration: &Registration, index: u64) {
        let mut delivered = registration.delivered.lock();
        if delivered.is_none() {
            self.subscriptions.disconnect("a shard was not reached, and its messages may be missing");
            self.tracking_table.invalidate_all();
            *delivered = Some(index);
            registration.opened.notify_one();
        }
    }

    /// Delivers the next events of another shard, and returns the last entry that is delivered.
    pub(in crate::resp) fn fetch(
        &self,
        registration: &Registration,
        wait: Duration,
        deadline: Instant,
    ) -> Result<u64, Error> {
        let Some((shard, after)) = registration.shard.zip(*registration.delivered.lock()) else {
            return Ok(0);
        };
        let Relayed { cluster, known, .. } = registration.relayed.lock(|relayed| *relayed);
        let request = RelayRequest {
            after,
            wants_changes: self.tracking_table.clients() > 0,
            wait_ms: wait.as_millis() as u64,
            reader: self.blocked.first_request_id,
            interest: self.subscriptions.interest_since(known),
            cluster,
        };
        let (mut apply_events, response) = self.node.relayed(shard, &request, deadline)?;
        let until = response.until;
        let mut delivered = registration.delivered.lock();
        let version = self.subscriptions.interest_version();
        let is_accepted = registration.relayed.lock(|relayed| relayed.accept(&request, &response, version));
        if !is_accepted {
            return Ok(delivered.unwrap_or(after));
        }
        if until < after || (cluster != 0 && ![0, cluster].contains(&response.cluster)) {
            // The log of the shard has gone back, or is another one.
            *delivered = Some(until);
            self.delivery.deliver(registration, vec![(until, ApplyEvent::Gap)]);
            return Ok(until);
        }
        // Another fiber may have fetched some of them meanwhile.
        apply_events.retain(|(index, _)| Some(*index) > *delivered);
        if !request.wants_changes && until > after && self.tracking_table.clients() > 0 {
            // A client has begun to cache meanwhile.
            apply_events.push((until, ApplyEvent::Flushed));
        }
        self.delivery.deliver(registration, apply_events);
        *delivered = delivered.max(Some(until));
        Ok(delivered.unwrap_or(until))
    }

    /// Makes sure that the present subscriptions miss no later message of another shard.
    pub(in crate::resp) fn announce_interest(&self, registration: &Registration, deadline: Instant) {
        let version = self.subscriptions.interest_version();
        if registration.relayed.lock(|relayed| relayed.promised < version) {
            // It takes the place of the answers that are dropped. If it fails, a later one does.
            let _ = self.fetch(registration, Duration::ZERO, deadline);
            registration.relayed.lock(|relayed| relayed.promised = relayed.promised.max(version));
        }
    }

    /// Delivers the events of another shard, from its first registration on.
    ///
    /// While the shard is not reached, caches are emptied again and again. Subscribers are sent
    /// away once, and may return: a shard that is down must not end pub/sub in all others.
    pub(in crate::resp) fn follow_relay(&self, registration: &Registration) {
        let mut failing_since = None;
        let mut has_sent_away = false;
        while !self.stop.has_begun() && !registration.is_removed() {
            let start = time::now();
            if registration.delivered.lock().is_none() {
                registration.note_job(&self.listener.failures, Job::Relay, None);
                registration.opened.wait_until(start + REMOTE_TIME);
                continue;
            }
            let fetched = self.fetch(registration, PERIOD, start + 2 * self.timeouts.remote());
            registration.note_job(&self.listener.failures, Job::Relay, fetched.as_ref().err());
            if fetched.is_ok() {
                failing_since = None;
                has_sent_away = false;
                continue;
            }
            let since = *failing_since.get_or_insert(start);
            if time::now() > since + 2 * self.node.max_lag() {
                tracing::debug!(
                    target: "kvserver::resp::push::relay",
                    "the notices of another shard are overdue"
                );
                self.tracking_table.invalidate_all();
                if !has_sent_away {
                    self.subscriptions.disconnect("this node does not get the messages of another shard");
                }
                failing_since = None;
                has_sent_away = true;
            }
            self.stop.sleep(PERIOD);
        }
        registration.note_job(&self.listener.failures, Job::Relay, None);
    }

    /// Waits until the clients of this node were notified of all entries of a shard up to `index`.
    pub(in crate::resp) fn await_delivery(
        &self,
        registration: &Registration,
        index: u64,
        deadline: Instant,
    ) -> Result<(), Error> {
        let apply_events = &self.node.store().apply_events;
        let is_delivered = || match registration.shard {
            None => Ok(apply_events.has_delivered(index)),
            Some(_) if registration.delivered.lock().is_none_or(|delivered| delivered >= index) => Ok(true),
            Some(_) => self.fetch(registration, Duration::ZERO, deadline).map(|delivered| delivered >= index),
        };
        while !is_delivered()? {
            if time::now() >= deadline {
                return Err(late());
            }
            time::sleep(PAUSE);
        }
        Ok(())
    }
}
