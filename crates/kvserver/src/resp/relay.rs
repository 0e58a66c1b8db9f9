//! The notices of other shards. This node fetches them from their leaders, see
//! [`Relay`](kv_store::keyspace::relay::Relay).
//!
//! A leader leaves out the messages without a subscriber here. So an answer that is in flight may
//! lack those of a new subscription. Once that is confirmed or counted, such an answer is dropped.

use std::time::{Duration, Instant};

use fiber_runtime::time;
use kv_protocol::command::Error;
use kv_protocol::wire::proto::{RelayRequest, RelayResponse};
use kv_store::keyspace::notices::Notice;

use super::lease::{Lease, PERIOD};
use super::server::Door;
use crate::background::Job;

/// How long a subscriber waits for another shard in the same data centre.
const REMOTE_TIME: Duration = Duration::from_secs(1);

/// What this node knows of the relay of another shard.
#[derive(Clone, Copy, Default)]
pub(super) struct Relayed {
    /// The ID of the log that it reads, or 0.
    cluster: u64,
    /// The version of this node's [interest](kv_store::keyspace::interest) that the leader has.
    known: u64,
    /// The subscriptions up to this version must miss no message.
    promised: u64,
}

impl Relayed {
    /// Notes a response, and returns whether it may be delivered. The interest has `version` now.
    fn accept(&mut self, request: &RelayRequest, response: &RelayResponse, version: u64) -> bool {
        let covered = response.interest_version.unwrap_or(version);
        if covered < self.promised || request.cluster != self.cluster {
            return false;
        }
        self.promised = covered;
        if response.cluster == 0 {
            // A leader of 0.3.0 has no use for the names.
            self.known = version;
        } else {
            self.known = response.interest_version.unwrap_or(0);
            self.cluster = response.cluster;
        }
        true
    }
}

impl Door {
    pub(super) fn remote_timeout(&self) -> Duration {
        REMOTE_TIME + self.request_timeout() - self.config.request_timeout
    }

    /// Delivers the notices of another shard after `index` from now on, unless it does already.
    pub(super) fn begin_relay(&self, lease: &Lease, index: u64) {
        let mut delivered = lease.delivered.lock();
        if delivered.is_none() {
            self.subscriptions.disconnect("a shard was not reached, and its messages may be missing");
            self.invalidate_all();
            *delivered = Some(index);
            lease.opened.notify_one();
        }
    }

    /// Delivers the next notices of another shard, and returns the last entry that is delivered.
    pub(super) fn fetch(&self, lease: &Lease, wait: Duration, deadline: Instant) -> Result<u64, Error> {
        let Some((shard, after)) = lease.shard.zip(*lease.delivered.lock()) else { return Ok(0) };
        let Relayed { cluster, known, .. } = lease.relayed.lock(|relayed| *relayed);
        let request = RelayRequest {
            after,
            wants_changes: self.caches.clients() > 0,
            wait_ms: wait.as_millis() as u64,
            reader: self.blocked.first_ticket,
            interest: self.subscriptions.interest_since(known),
            cluster,
        };
        let (mut notices, response) = self.node.relayed(shard, &request, deadline)?;
        let until = response.until;
        let mut delivered = lease.delivered.lock();
        let version = self.subscriptions.interest_version();
        let is_accepted = lease.relayed.lock(|relayed| relayed.accept(&request, &response, version));
        if !is_accepted {
            return Ok(delivered.unwrap_or(after));
        }
        if until < after || (cluster != 0 && ![0, cluster].contains(&response.cluster)) {
            // The log of the shard has gone back, or is another one.
            *delivered = Some(until);
            self.deliver(lease, vec![(until, Notice::Gap)]);
            return Ok(until);
        }
        // Another fiber may have fetched some of them meanwhile.
        notices.retain(|(index, _)| Some(*index) > *delivered);
        if !request.wants_changes && until > after && self.caches.clients() > 0 {
            // A client has begun to cache meanwhile.
            notices.push((until, Notice::Flushed));
        }
        self.deliver(lease, notices);
        *delivered = delivered.max(Some(until));
        Ok(delivered.unwrap_or(until))
    }

    /// Makes sure that the present subscriptions miss no later message of another shard.
    pub(super) fn announce_interest(&self, lease: &Lease, deadline: Instant) {
        let version = self.subscriptions.interest_version();
        if lease.relayed.lock(|relayed| relayed.promised < version) {
            // It takes the place of the answers that are dropped. If it fails, a later one does.
            let _ = self.fetch(lease, Duration::ZERO, deadline);
            lease.relayed.lock(|relayed| relayed.promised = relayed.promised.max(version));
        }
    }

    /// Delivers the notices of another shard, from its first lease on.
    ///
    /// While the shard is not reached, caches are emptied again and again. Subscribers are sent
    /// away once, and may return: a shard that is down must not end pub/sub in all others.
    pub(super) fn follow_relay(&self, lease: &Lease) {
        let Some(group) = self.node.raft_group() else { return };
        let mut failing_since = None;
        let mut has_sent_away = false;
        while self.keeps(lease) {
            let start = time::now();
            if lease.delivered.lock().is_none() {
                self.note_job(Job::Relay, lease, None);
                lease.opened.wait_until(start + REMOTE_TIME);
                continue;
            }
            let fetched = self.fetch(lease, PERIOD, start + 2 * self.remote_timeout());
            self.note_job(Job::Relay, lease, fetched.as_ref().err());
            if fetched.is_ok() {
                failing_since = None;
                has_sent_away = false;
                continue;
            }
            let since = *failing_since.get_or_insert(start);
            if time::now() > since + 2 * group.max_lag() {
                tracing::debug!("the notices of another shard are overdue");
                self.invalidate_all();
                if !has_sent_away {
                    self.subscriptions.disconnect("this node does not get the messages of another shard");
                }
                failing_since = None;
                has_sent_away = true;
            }
            self.leases.stop.sleep(PERIOD);
        }
        self.note_job(Job::Relay, lease, None);
    }
}
