//! A node that has lost its disk does not present its shard as the whole store while it catches up.

use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::time;

use super::scenario;
use crate::client::Value;
use crate::cluster::{Cluster, Layout};
use crate::machine::Machine;
use crate::simulate::{SETTLE_TIME, within};

const FSYNC_TIME: Duration = Duration::from_millis(500);

/// Restarts a follower on an empty, slow disk. It knows its leader then, but has applied nothing.
pub(super) fn empty_follower(cluster: &Cluster, shard: usize) -> Arc<Machine> {
    let machine = Arc::clone(&cluster.followers(shard)[0]);
    machine.kill();
    machine.replace_disk();
    machine.disk().set_sync_latency(FSYNC_TIME, FSYNC_TIME);
    cluster.boot(&machine);
    within(SETTLE_TIME, || machine.status().and_then(|it| it.leader_id).ok_or("no leader".to_owned()));
    machine
}

/// Lets that follower catch up, which it has not begun so far.
pub(super) fn finish_load(machine: &Machine) {
    assert_eq!(machine.status().unwrap().applied_index, 0);
    machine.repair_disk();
    within(SETTLE_TIME, || machine.readiness());
}

fn two_shards() -> Layout {
    Layout { shards: 2, ..Layout::default() }
}

#[test]
fn neither_a_backup_nor_a_replica_gets_one_shard_for_the_whole_store() {
    for (options, request) in [("capa eof rdb-only 1", "SYNC"), ("capa eof", "PSYNC ? -1")] {
        scenario(two_shards(), |cluster| {
            let loader = empty_follower(cluster, 1);
            let mut client = loader.connect();
            assert_eq!(client.call(&format!("REPLCONF {options}")).text(), "OK");
            client.send(request);
            time::sleep(FSYNC_TIME / 10);
            finish_load(&loader);
            let reply = client.reply();
            assert!(matches!(&reply, Value::Error(text) if text.contains("has shards")), "{reply:?}");
        });
    }
}

#[test]
fn cluster_clients_get_no_slot_map_until_the_node_has_it() {
    scenario(two_shards(), |cluster| {
        let loader = empty_follower(cluster, 1);
        let mut client = loader.connect();
        assert_eq!(client.call("CLUSTER SLOTS").items(), []);
        for subcommand in ["SHARDS", "NODES", "INFO", "MYID", "MYSHARDID"] {
            assert_eq!(client.call(&format!("CLUSTER {subcommand}")).error_code(), Some("LOADING"));
        }
        assert_eq!(client.call("CLUSTER KEYSLOT a").number(), 15495);
        finish_load(&loader);
        assert_eq!(client.call("CLUSTER SHARDS").items().len(), 2);
    });
}

#[test]
fn without_shards_cluster_clients_get_the_slot_map_at_once() {
    scenario(Layout::default(), |cluster| {
        let loader = empty_follower(cluster, 0);
        assert_eq!(loader.connect().call("CLUSTER SLOTS").items().len(), 1);
        finish_load(&loader);
    });
}

#[test]
fn client_kill_does_not_pass_over_the_other_shards() {
    scenario(two_shards(), |cluster| {
        let mut subscriber = cluster.leader(0).connect();
        subscriber.call("SUBSCRIBE news");
        let loader = empty_follower(cluster, 1);
        let mut client = loader.connect();
        assert_eq!(client.call("CLIENT KILL TYPE pubsub").error_code(), Some("LOADING"));
        finish_load(&loader);
        cluster.await_health();
        assert_eq!(client.call("CLIENT KILL TYPE pubsub"), Value::Integer(1));
    });
}
