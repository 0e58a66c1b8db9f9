//! A frozen leader costs the clients of other shards an election.

use std::time::Duration;

use fiber_runtime::time;

use super::scenario;
use crate::client::Value;
use crate::cluster::{Cluster, Layout};

/// An election, and one ping. The connection itself would end only after three seconds.
const LIMIT: Duration = Duration::from_millis(1600);

/// The slot of `{b}` is in shard 1, whose leader is frozen during `request`.
fn beside_frozen_leader(request: impl Fn(&Cluster) + Sync) {
    scenario(Layout { shards: 2, nodes: 3, ..Layout::default() }, |cluster| {
        cluster.move_slot("{b}", 1).unwrap();
        cluster.await_moves();
        for node in cluster.machines() {
            // Each node learns the leader, and connects to it.
            node.connect().call("SET {b} 1");
        }
        let leader = cluster.leader(1);
        leader.freeze();
        let frozen_at = time::now();
        request(cluster);
        let took = time::now() - frozen_at;
        assert!(took < LIMIT, "{took:?}");
        leader.thaw();
    });
}

#[test]
fn a_read_leaves_the_frozen_leader_of_another_shard() {
    beside_frozen_leader(|cluster| assert_eq!(cluster.leader(0).connect().call("GET {b}").text(), "1"));
}

#[test]
fn a_write_leaves_the_frozen_leader_of_another_shard_and_counts_once() {
    beside_frozen_leader(|cluster| {
        assert_eq!(cluster.leader(0).connect().call("INCR {b}"), Value::Integer(2))
    });
}

#[test]
fn a_command_for_all_shards_leaves_a_frozen_leader() {
    beside_frozen_leader(|cluster| assert_eq!(cluster.leader(0).connect().call("KEYS *").texts(), ["{b}"]));
}
