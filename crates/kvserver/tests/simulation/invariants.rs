//! What holds for the nodes in every run, whatever its workloads. A panic of any fiber, and a node
//! that ends by itself, fail a run, too.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::time;
use kvserver::daemon::sim::{round_trip, serves, slot, state_hashes};

use crate::cluster::Cluster;
use crate::machine::Machine;
use crate::run::{Run, TAGS};
use crate::simulate::within;
use crate::trace;

/// Interval in which the states of the nodes are compared.
const PERIOD: Duration = Duration::from_millis(40);

/// From the failure of a leader until a write succeeds. It has room for some split votes.
const FAILOVER_TIME: Duration = Duration::from_secs(6);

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
            // Retransmissions and queues look like distance.
            run.cluster.note_round_trip(round_trip(&node));
            if machine.is_witness() {
                assert_eq!(
                    machine.status().map(|it| it.keys),
                    Some(0),
                    "the witness {machine} has loaded keys"
                );
                continue;
            }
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
    let leader = cluster.current_leader(shard).filter(|it| !it.is_witness());
    let Some(leader) = leader.and_then(|it| it.status()) else { return false };
    let is_latest =
        cluster.members(shard).iter().filter_map(|it| it.status()).all(|it| it.term <= leader.term);
    is_latest && leader.applied_index == leader.last_log_index
}

/// Checks that a healthy node takes writes soon after its leader has failed.
pub(crate) fn check_failover(node: &Arc<Machine>) {
    let failed = trace::now();
    let mut client = node.connect();
    within(FAILOVER_TIME, || {
        // It is a write in the log of the node's own shard, wherever the slots are.
        let reply = client.call("PUBLISH failover now");
        reply.error_code().map_or(Ok(()), |_| Err(format!("{node} answers {reply:?}")))
    });
    let took = trace::now() - failed;
    assert!(took <= FAILOVER_TIME, "the failover took {took:?} for a client of {node}");
}
