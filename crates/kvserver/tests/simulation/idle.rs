//! What holds for a healthy cluster whose clients have left.

use std::time::Duration;

use fiber_runtime::time;
use kvserver::daemon::sim::has_old_pin;

use crate::cluster::Cluster;
use crate::simulate::{SETTLE_TIME, within};
use crate::trace;

/// A lease without clients usually ends within this time. To poll for that is expensive.
const LEASE_TIME: Duration = Duration::from_millis(3700);

/// The gauges that are 0 on each node when all clients have left. Of the budget, the log and the
/// history stay, and replaced values until the next entries free them.
const CLIENT_GAUGES: [&str; 15] = [
    "kv_leader_waiters",
    "kv_leader_leases",
    "kv_blocking_requests",
    "kv_connections{door=\"resp\"}",
    "kv_client_backlog_bytes",
    "kv_budget_bytes{part=\"requests\"}",
    "kv_budget_bytes{part=\"transactions\"}",
    "kv_budget_bytes{part=\"replies\"}",
    "kv_budget_bytes{part=\"scripts\"}",
    "kv_budget_bytes{part=\"backlogs\"}",
    "kv_budget_bytes{part=\"subscribers\"}",
    "kv_budget_bytes{part=\"monitors\"}",
    "kv_budget_bytes{part=\"tracking\"}",
    "kv_budget_bytes{part=\"drafts\"}",
    "kv_budget_bytes{part=\"notices\"}",
];

/// Checks that a healthy cluster forgets the Sentinel clients that have left.
#[allow(dead_code, reason = "two test programs share the module")]
pub(crate) fn check_sentinel_mark(cluster: &Cluster) {
    for member in (0..cluster.layout.shards).flat_map(|shard| cluster.data_members(shard)) {
        within(SETTLE_TIME, || {
            let is_over = member.connect().call("INFO clients").text().contains("sentinel_clients_present:0");
            is_over.then_some(()).ok_or(format!("{member} still reports Sentinel clients"))
        });
    }
}

/// Checks a healthy cluster whose clients have left: the members reach the same state, and nothing
/// of a client is left over.
pub(crate) fn check_idle(cluster: &Cluster) {
    assert_eq!(trace::count("this node stops serving"), 0, "a node has found that its state differs");
    for shard in 0..cluster.layout.shards {
        let states = within(SETTLE_TIME, || {
            let states = cluster.members(shard).into_iter().map(|machine| machine.status().unwrap());
            let states: Vec<_> = states.map(|status| (status.applied_index, status.state_hash)).collect();
            let is_level = states.iter().all(|(index, _)| *index == states[0].0);
            if is_level { Ok(states) } else { Err(format!("a member of shard {shard} lags: {states:?}")) }
        });
        // A witness has no hash.
        let hashes = Vec::from_iter(states.iter().map(|(_, hash)| hash).filter(|hash| !hash.is_empty()));
        assert_eq!(hashes.len(), cluster.data_members(shard).len());
        assert!(hashes.iter().all(|hash| *hash == hashes[0]), "shard {shard} has the states {states:?}");
    }
    time::sleep(LEASE_TIME);
    for machine in cluster.machines().iter().filter(|machine| !machine.is_witness()) {
        // A snapshot that is being saved keeps its revision.
        within(cluster.settle_time(), || {
            if has_old_pin(&machine.node().unwrap()) {
                return Err(format!("{machine} keeps an old revision"));
            }
            let values = machine.metrics(CLIENT_GAUGES);
            let is_clean = values.iter().all(|value| *value == 0.0);
            if is_clean { Ok(()) } else { Err(format!("{machine} has {values:?} for {CLIENT_GAUGES:?}")) }
        });
    }
}
