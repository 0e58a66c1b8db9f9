//! The notices of other shards. This node fetches them from their leaders, see
//! [`Relay`](crate::keyspace::relay::Relay).

use std::time::{Duration, Instant};

use fiber_runtime::time;

use super::lease::{Lease, PERIOD};
use super::server::Door;
use crate::command::KvError;
use crate::keyspace::notices::Notice;
use crate::wire::proto::NoticesRequest;

/// How long a subscriber waits for another shard in the same data centre.
const REMOTE_TIME: Duration = Duration::from_secs(1);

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
    pub(super) fn fetch(&self, lease: &Lease, wait: Duration, deadline: Instant) -> Result<u64, KvError> {
        let Some((shard, after)) = lease.shard.zip(*lease.delivered.lock()) else { return Ok(0) };
        let request = NoticesRequest {
            after,
            wants_changes: self.caches.clients() > 0,
            wait_ms: wait.as_millis() as u64,
        };
        let (mut notices, until) = self.link()?.relayed(shard, &request, deadline)?;
        // Another fiber may have fetched some of them meanwhile.
        let mut delivered = lease.delivered.lock();
        notices.retain(|(index, _)| Some(*index) > *delivered);
        if !request.wants_changes && until > after && self.caches.clients() > 0 {
            // A client has begun to cache meanwhile.
            notices.push((until, Notice::Flushed));
        }
        self.deliver(lease, notices);
        *delivered = delivered.max(Some(until));
        Ok(delivered.unwrap_or(until))
    }

    /// Delivers the notices of another shard, from its first lease on.
    ///
    /// While the shard is not reached, caches are emptied again and again. Subscribers are sent
    /// away once, and may return: a shard that is down must not end pub/sub in all others.
    pub(super) fn follow_relay(&self, lease: &Lease) {
        let Some(link) = &self.link else { return };
        let mut failing_since = None;
        let mut has_sent_away = false;
        while self.keeps(lease) {
            let start = time::now();
            if lease.delivered.lock().is_none() {
                lease.opened.wait_until(start + REMOTE_TIME);
                continue;
            }
            if self.fetch(lease, PERIOD, start + 2 * self.remote_timeout()).is_ok() {
                failing_since = None;
                has_sent_away = false;
                continue;
            }
            let since = *failing_since.get_or_insert(start);
            if time::now() > since + 2 * link.max_lag() {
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
    }
}
