//! The leader has expired keys removed: each entry with a time removes some of them.

use std::time::Duration;

use fiber_runtime::time;
use kv_process::background::Job;
use kv_protocol::command::Error;
use kv_store::keyspace::Summary;

use super::Group;

/// How often the leader looks for expired keys.
pub const PERIOD: Duration = Duration::from_millis(100);

/// How often the leader looks for expired keys while no key has a TTL.
const IDLE_PERIOD: Duration = Duration::from_secs(1);

/// Entries that the leader appends at once to remove expired keys. Each removes some, and the
/// writes of clients wait for all of them.
const REMOVALS: usize = 4;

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
        // Only a source removes the keys that it has sent.
        if !was_behind && (summary.next_deadline == u64::MAX || self.store.view().has_source()) {
            return Ok(IDLE_PERIOD);
        }
        let deadline = time::now() + PERIOD * 10;
        // Only a leader has a clock.
        let now = self.now(deadline)?;
        if !was_behind && summary.next_deadline > now {
            return Ok(PERIOD);
        }
        self.log_time(if was_behind { REMOVALS } else { 1 }, deadline)?;
        // Many keys may expire at once: clients' commands come between the removals.
        Ok(if is_behind(&self.store.summary()) { PERIOD / 50 } else { PERIOD })
    }
}

/// Removes expired keys whenever this node leads, and reports a source that keeps them from
/// expiring. Returns when the node stops.
pub(super) fn remove_keys(group: &Group) {
    let mut revision = 0;
    while !group.stop.has_begun() {
        let before = std::mem::replace(&mut revision, group.store.summary().revision);
        let is_stalled = revision == before && group.store.view().has_source();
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
