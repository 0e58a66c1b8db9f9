//! What holds for the nodes in every run, whatever its workloads. A panic of any fiber, and a node
//! that ends by itself, fail a run, too.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::time;
use kvserver::internal::sim::{has_old_pin, serves, slot, state_hashes};

use crate::cluster::Cluster;
use crate::machine::Machine;
use crate::run::{Run, TAGS};
use crate::simulate::{SETTLE_TIME, within};
use crate::trace;

/// Interval in which the states of the nodes are compared.
const PERIOD: Duration = Duration::from_millis(40);

/// From the failure of a leader until a write succeeds. It has room for some split votes.
const FAILOVER_TIME: Duration = Duration::from_secs(6);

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

/// Checks that nodes have equal states at equal indices, and that no slot has two owners.
pub(crate) fn observe(run: &Run) {
    let mut hashes = BTreeMap::new();
    while run.is_on() {
        // For each tag and shard: the highest applied index, and whether it serves the slot there.
        let mut owners = vec![vec![(0, false); run.cluster.layout.shards]; TAGS.len()];
        // A node that does not run, or replays its log, may have applied more than all others.
        let mut is_known = vec![true; run.cluster.layout.shards];
        for machine in run.cluster.machines() {
            let Some(node) = machine.node() else {
                is_known[machine.shard] = false;
                continue;
            };
            for (index, hash) in state_hashes(&node) {
                let first = *hashes.entry((machine.shard, index)).or_insert(hash);
                assert_eq!(hash, first, "the state of {machine} differs at index {index}");
            }
            for (tag, shards) in TAGS.iter().zip(&mut owners) {
                shards[machine.shard] = shards[machine.shard].max(serves(&node, slot(tag)));
            }
        }
        for (tag, shards) in TAGS.iter().zip(&owners) {
            let serving = (0..shards.len()).filter(|shard| is_known[*shard] && shards[*shard].1);
            if serving.clone().count() > 1 {
                let current = serving.filter(|shard| has_applied_all(&run.cluster, *shard));
                assert!(current.count() <= 1, "the slot of {tag} has two owners: {shards:?}");
            }
        }
        time::sleep(PERIOD);
    }
}

/// Whether a shard has a leader that has applied its whole log, and no node has a higher term.
fn has_applied_all(cluster: &Cluster, shard: usize) -> bool {
    let Some(leader) = cluster.current_leader(shard).and_then(|it| it.status()) else { return false };
    let is_latest =
        cluster.members(shard).iter().filter_map(|it| it.status()).all(|it| it.term <= leader.term);
    is_latest && leader.applied_index == leader.last_log_index
}

/// Checks that a healthy node takes writes soon after its leader has failed.
pub(crate) fn check_failover(witness: &Arc<Machine>) {
    let failed = trace::now();
    let mut client = witness.connect();
    within(FAILOVER_TIME, || {
        // It is a write in the log of the node's own shard, wherever the slots are.
        let reply = client.call("PUBLISH failover now");
        reply.error_code().map_or(Ok(()), |_| Err(format!("{witness} answers {reply:?}")))
    });
    let took = trace::now() - failed;
    assert!(took <= FAILOVER_TIME, "the failover took {took:?} for a client of {witness}");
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
        assert!(states.iter().all(|state| *state == states[0]), "shard {shard} has the states {states:?}");
    }
    time::sleep(LEASE_TIME);
    for machine in cluster.machines() {
        within(SETTLE_TIME, || {
            if has_old_pin(&machine.node().unwrap()) {
                return Err(format!("{machine} keeps an old revision"));
            }
            let values = machine.metrics(CLIENT_GAUGES);
            let is_clean = values.iter().all(|value| *value == 0.0);
            if is_clean { Ok(()) } else { Err(format!("{machine} has {values:?} for {CLIENT_GAUGES:?}")) }
        });
    }
}
