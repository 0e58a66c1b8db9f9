//! A node that replays its log does not present an early state as the current one.

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;

use super::emptied::empty_follower;
use super::scenario;
use crate::client::Value;
use crate::cluster::{Cluster, Layout};
use crate::machine::Machine;
use crate::pace::Size;
use crate::redis_replica::replicate;
use crate::simulate::{SETTLE_TIME, concurrently, within};

const ENTRIES: u32 = 700;
const ENTRY_TIME: Duration = Duration::from_millis(10);

fn slow_apply() -> Layout {
    let size = Size { per_byte: Duration::ZERO, per_entry: ENTRY_TIME, longest: 2 * ENTRIES * ENTRY_TIME };
    Layout { size, ..Layout::default() }
}

/// Writes more than a node applies at a time, and too little for a snapshot.
fn fill_log(cluster: &Cluster) {
    let mut client = cluster.leader(0).connect();
    let request = format!("MULTI\nINCR lasting\nSET {{lasting}}ballast {}\nEXEC", "x".repeat(10_000));
    (0..ENTRIES).for_each(|_| drop(client.call(&request)));
}

/// Returns a follower of shard 0 that has applied a part of [`ENTRIES`] large entries.
fn replaying_follower(cluster: &Cluster) -> Arc<Machine> {
    let machine = empty_follower(cluster, 0);
    machine.repair_disk();
    let applied = || machine.status().unwrap().applied_index;
    within(SETTLE_TIME, || {
        (applied() > u64::from(ENTRIES / 10)).then_some(()).ok_or("it does not replay".to_owned())
    });
    assert!(applied() < u64::from(ENTRIES / 2), "it has applied {}", applied());
    machine
}

fn enable_shards(cluster: &Cluster) {
    within(SETTLE_TIME, || cluster.change_shards(&json!("Enable")));
}

/// Adds shard 1 with the slot of `key`.
fn add_shard(cluster: &Cluster) {
    let addresses = cluster.peer_ports(cluster.start_empty());
    within(SETTLE_TIME, || cluster.change_shards(&json!({ "Add": addresses })));
    within(SETTLE_TIME, || cluster.move_slot("key", 1));
    within(SETTLE_TIME, || {
        let report = cluster.list_shards(0)?;
        (report["is_settled"] == true).then_some(()).ok_or(report.to_string())
    });
}

/// Repeats `PSYNC` as long as the reply invites that.
fn copy_from(cluster: &Cluster, node: &Arc<Machine>) -> Result<(), String> {
    within(cluster.settle_time(), || {
        match replicate(node, "? -1", ENTRIES.into(), |_| false).map_err(|error| error.to_string()) {
            Err(refusal) if refusal.starts_with("-NOMASTERLINK") => Err(refusal),
            result => Ok(result.map(drop)),
        }
    })
}

#[test]
fn a_replica_gets_every_acknowledged_write() {
    scenario(slow_apply(), |cluster| {
        fill_log(cluster);
        assert_eq!(copy_from(cluster, &replaying_follower(cluster)), Ok(()));
    });
}

#[test]
fn the_backlog_of_the_node_does_not_count_against_the_memory_of_a_replica() {
    let settings = "memory_budget=8MiB request_timeout_ms=8000".to_owned();
    scenario(Layout { settings, ..slow_apply() }, |cluster| {
        let mut client = cluster.leader(0).connect();
        for number in 0..ENTRIES {
            assert_eq!(client.call(&format!("SET {number:010000} x")).text(), "OK");
        }
        let mut replica = replaying_follower(cluster).connect();
        let greeting = replica.call("REPLCONF capa eof\nPSYNC ? -1");
        assert!(greeting.text().starts_with("FULLRESYNC"), "{greeting:?}");
    });
}

#[test]
fn a_replica_gets_no_state_from_before_the_shards() {
    scenario(slow_apply(), |cluster| {
        fill_log(cluster);
        enable_shards(cluster);
        let refusal = copy_from(cluster, &replaying_follower(cluster)).unwrap_err();
        assert!(refusal.contains("has shards"), "{refusal}");
    });
}

#[test]
fn a_change_for_all_shards_is_not_acknowledged_without_a_later_shard() {
    scenario(slow_apply(), |cluster| {
        enable_shards(cluster);
        fill_log(cluster);
        add_shard(cluster);
        let mut other = cluster.leader(1).connect();
        assert_eq!(other.call("EVAL return(7) 1 key").number(), 7);
        let evalsha = format!("EVALSHA {} 1 key", kv_script::digest(b"return(7)"));
        assert_eq!(other.call(&evalsha).number(), 7);
        let mut client = replaying_follower(cluster).connect();
        within(cluster.settle_time(), || match client.call("SCRIPT FLUSH") {
            Value::Error(error) => Err(error),
            _ => Ok(()),
        });
        assert_eq!(other.call(&evalsha).error_code(), Some("NOSCRIPT"));
    });
}

#[test]
fn a_later_shard_is_not_reported_as_down() {
    scenario(slow_apply(), |cluster| {
        enable_shards(cluster);
        fill_log(cluster);
        add_shard(cluster);
        let address = replaying_follower(cluster).rpc_address();
        let clerk = cluster.clerk(0);
        let report = within(cluster.settle_time(), || clerk.shards_at(address).map_err(|it| it.to_string()));
        assert_eq!(report.shards.iter().filter(|shard| shard.leader.is_some()).count(), 2);
    });
}

#[test]
fn cluster_clients_get_no_map_from_before_a_shard_got_slots() {
    scenario(Layout { shards: 2, ..slow_apply() }, |cluster| {
        fill_log(cluster);
        within(SETTLE_TIME, || cluster.move_slot("key", 1));
        cluster.await_moves();
        let loader = replaying_follower(cluster);
        let mut client = loader.connect();
        let mut ranges = Vec::new();
        within(cluster.settle_time(), || {
            let readiness = loader.readiness();
            ranges.push(client.call("CLUSTER SLOTS").items().len());
            readiness
        });
        ranges.dedup();
        assert_eq!(ranges, [0, 3]);
    });
}

#[test]
fn a_transfer_of_the_leadership_refuses_no_replica() {
    let latency = Duration::from_millis(1)..=Duration::from_millis(5);
    scenario(Layout { latency, ..Layout::default() }, |cluster| {
        let members = cluster.members(0);
        for delay in (0..40).step_by(2) {
            let transferee = cluster.followers(0)[0].id;
            concurrently(members.len() + 1, |part| match members.get(part) {
                Some(node) => {
                    fiber_runtime::time::sleep(Duration::from_millis(delay));
                    replicate(node, "? -1", 0, |_| false).unwrap();
                }
                None => cluster.clerk(0).transfer_leadership(transferee).unwrap(),
            });
            fiber_runtime::time::sleep(Duration::from_secs(2));
        }
    });
}
