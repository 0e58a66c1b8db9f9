//! The leader has expired keys removed in the background. Under load, the executor also removes
//! them in proportion to the writes (`executor/room.rs`).

use std::time::Duration;

use fiber_runtime::time;
use kv_process::background::Job;
use kv_protocol::command::Error;
use kv_protocol::command::reserved::READERS_SETTING;
use kv_protocol::slots::Phase;
use kv_store::keyspace::Summary;

use super::Group;

/// How often the leader looks for expired keys.
pub const PERIOD: Duration = Duration::from_millis(100);

/// How often the leader looks for expired keys while no key has a TTL.
const IDLE_PERIOD: Duration = Duration::from_secs(1);

/// Entries that the leader appends at once to remove expired keys. Each removes some, and the
/// writes of clients wait for all of them.
const REMOVALS: usize = 2;

/// The keys that such an entry removes, and their number while expired keys are left over.
pub(super) const FIRST_KEYS: usize = 256;
pub(super) const BACKLOG_KEYS: usize = 2048;

/// Even an idle master sends a `PING` every ten seconds.
const STALLED: &str = "run `kvctl import` with --follow, or with --detach";

impl Group {
    /// Removes some expired keys, and what emptied databases have left in memory, if this node
    /// leads. Returns the time until there may be more of them.
    fn remove_some_keys(&self) -> Result<Duration, Error> {
        let summary = self.store.summary();
        let is_behind = |summary: &Summary| {
            let view = self.store.view();
            summary.has_ended || view.can_sweep() || view.is_counting()
        };
        let was_behind = is_behind(&summary);
        // The nodes drop their history when the time of the log passes the mark of the readers.
        let readers = Some(self.readers_mark(READERS_SETTING)).filter(|until| *until > summary.time);
        let lapse = readers.filter(|until| *until <= self.clock_ms());
        let next_deadline = lapse.map_or(summary.next_deadline, |lapse| lapse.min(summary.next_deadline));
        // Only a source removes the keys that it has sent.
        if !was_behind && (next_deadline == u64::MAX || self.store.view().has_source()) {
            return Ok(IDLE_PERIOD);
        }
        let deadline = time::now() + PERIOD * 10;
        // Only a leader has a clock.
        let now = self.now(deadline)?;
        if !was_behind && next_deadline > now {
            return Ok(PERIOD);
        }
        if was_behind {
            self.remove_expired(REMOVALS, BACKLOG_KEYS, deadline)?;
        } else {
            self.log_time(1, deadline)?;
        }
        let after = self.store.summary();
        // A detailed entry leaves the expired keys of frozen slots.
        let is_frozen = self.store.routes().is_some_and(|routes| routes.own.moving(Phase::Frozen).is_some());
        let is_stuck = is_frozen && after.ended_keys == summary.ended_keys && self.adds_details(now);
        // Many keys may expire at once: clients' commands come between the removals.
        Ok(if is_behind(&after) && !is_stuck { PERIOD / 100 } else { PERIOD })
    }
}

/// Removes expired keys whenever this node leads, and reports a source that keeps them from
/// expiring. Returns when the node stops.
pub(super) fn remove_keys(group: &Group) {
    let mut summary = Summary::default();
    while !group.stop.has_begun() {
        let before = std::mem::replace(&mut summary, group.store.summary());
        let is_stalled = summary.revision == before.revision && group.store.view().has_source();
        group.failures.set(Job::Follow, is_stalled.then(|| STALLED.to_owned()));
        let result = group.remove_some_keys();
        let error = match &result {
            Err(error) if group.leads() => Some(error),
            _ => None,
        };
        group.failures.set(Job::Expiry, error.map(Error::to_string));
        group.stop.tick(result.unwrap_or(PERIOD));
    }
}
