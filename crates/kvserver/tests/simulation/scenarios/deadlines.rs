//! How long a pipeline waits, and how late a write can start.

use std::cell::Cell;
use std::time::Duration;

use fiber_runtime::sim::network;
use fiber_runtime::time;
use kv_client::{Clerk, ClerkConfig, ClerkError};
use kv_protocol::command::{Call, Program};
use kvserver::daemon::sim::Work;

use super::scenario;
use crate::client::{Silence, Value};
use crate::cluster::{Cluster, Layout};
use crate::pace;

const SECOND: Duration = Duration::from_secs(1);

fn layout(shards: usize, settings: &str) -> Layout {
    Layout { shards, settings: settings.to_owned(), ..Layout::default() }
}

/// Puts the key `k` into the last shard, and returns that.
fn shard_of_k(cluster: &Cluster) -> usize {
    let shard = cluster.layout.shards - 1;
    if shard > 0 {
        cluster.move_slot("k", shard).unwrap();
        cluster.await_moves();
    }
    shard
}

#[test]
fn a_pipeline_of_any_kind_waits_for_a_leader_once() {
    scenario(layout(1, "request_timeout_ms=2000"), |cluster| {
        let alone = &cluster.followers(0)[0];
        cluster.isolate(alone);
        time::sleep(3 * SECOND);
        for request in [
            "SET k 1",
            "GET k",
            "MULTI\nSET k 1\nEXEC",
            "EVAL return 0",
            "AUTH ada secret",
            "WATCH k",
            "SUBSCRIBE c",
            "BLPOP k 0",
            "CONFIG SET slowlog-max-len 5",
            "ACL SETUSER ada",
            "ACL LIST",
            "CLUSTER COUNTKEYSINSLOT 1",
        ] {
            let began = time::now();
            let last = alone.connect().call(&[request; 20].join("\n"));
            let took = time::now() - began;
            assert!(last.error_code().is_some(), "{request}: {last:?}");
            assert!(took < 2 * SECOND + SECOND / 10, "{request}: {took:?}");
        }
    });
}

#[test]
fn a_pipeline_of_many_reads_has_no_hole_when_the_leader_comes_back() {
    const COMMANDS: usize = 3000;
    scenario(Layout::default(), |cluster| {
        let alone = &cluster.followers(0)[0];
        cluster.isolate(alone);
        time::sleep(3 * SECOND);
        let mut client = alone.connect();
        client.send("RPUSH log first");
        time::sleep(SECOND / 10);
        client.send(&"RPUSH log x\n".repeat(COMMANDS));
        assert_eq!(client.reply().error_code(), Some("CLUSTERDOWN"));
        cluster.reconnect(alone);
        (0..COMMANDS).for_each(|_| assert_eq!(client.reply().error_code(), Some("TRYAGAIN")));
        cluster.await_health();
        assert_eq!(client.call("RPUSH log retry"), Value::Integer(1));
    });
}

#[test]
fn a_refused_pipeline_that_never_pauses_between_requests_is_disconnected() {
    scenario(layout(1, "request_timeout_ms=2000"), |cluster| {
        let alone = &cluster.followers(0)[0];
        cluster.isolate(alone);
        time::sleep(3 * SECOND);
        let mut client = alone.connect();
        client.send_bytes(b"INCR k\r\nIN");
        assert_eq!(client.reply().error_code(), Some("CLUSTERDOWN"));
        cluster.reconnect(alone);
        let end = (0..50).find_map(|_| {
            time::sleep(SECOND / 10);
            client.send_bytes(b"CR k\r\nIN");
            client.receive(SECOND).err()
        });
        assert_eq!(end, Some(Silence::Closed));
        assert_eq!(cluster.leader(0).connect().call("GET k"), Value::Null);
    });
}

#[test]
fn no_write_starts_for_a_client_that_has_left_during_an_election() {
    for shards in [1, 2] {
        scenario(layout(shards, "election_ms=2000 request_timeout_ms=20000"), move |cluster| {
            let shard = shard_of_k(cluster);
            let node = &cluster.followers(0)[0];
            let others = cluster.members(shard).into_iter().filter(|it| (it.shard, it.id) != (0, node.id));
            let stopped: Vec<_> = others.inspect(|it| it.kill()).collect();
            // The node misses its leader only after some of these.
            for _ in 0..10 {
                node.connect().send("INCRBY k 100");
                time::sleep(SECOND / 4);
            }
            let mut patient = node.connect();
            patient.send("INCR k");
            time::sleep(SECOND / 2);
            stopped.iter().for_each(|it| cluster.boot(it));
            assert_eq!(patient.reply(), Value::Integer(1));
            time::sleep(SECOND);
            assert_eq!(patient.call("GET k").number(), 1);
        });
    }
}

#[test]
fn no_write_starts_for_a_client_that_has_left_during_a_question_to_a_silent_node() {
    for pipeline in ["CLIENT LIST\nINCR k", "MULTI\nINCR k\nCLIENT LIST\nEXEC"] {
        scenario(layout(1, "request_timeout_ms=3000"), move |cluster| {
            cluster.await_health();
            let leader = cluster.leader(0);
            let [mut patient, mut hasty] = [leader.connect(), leader.connect()];
            cluster.followers(0)[0].freeze();
            patient.send(pipeline);
            hasty.send(pipeline);
            drop(hasty);
            time::sleep(5 * SECOND);
            assert_eq!(leader.connect().call("GET k").number(), 1, "{pipeline}");
        });
    }
}

#[test]
fn no_write_overtakes_tracking_that_a_lagging_node_has_refused() {
    scenario(layout(1, ""), |cluster| {
        cluster.await_health();
        let node = cluster.followers(0).remove(0);
        let [mut client, mut writer] = [node.connect(), cluster.leader(0).connect()];
        client.call("HELLO 3");
        node.disk().set_sync_latency(30 * SECOND, 30 * SECOND);
        for _ in 0..10 {
            writer.call("INCR other");
            time::sleep(SECOND);
        }
        network::set_splits(false);
        client.send("CLIENT TRACKING ON\nSET k v");
        assert!(client.reply().is_unavailable());
        assert!(client.reply().is_unavailable());
        assert_eq!(writer.call("GET k"), Value::Null);
    });
}

#[test]
fn a_healthy_cluster_serves_a_client_that_sends_and_closes() {
    scenario(layout(2, ""), |cluster| {
        shard_of_k(cluster);
        cluster.machines().iter().for_each(|machine| machine.connect().send("INCR k"));
        time::sleep(SECOND);
        assert_eq!(cluster.leader(0).connect().call("GET k").number(), 6);
    });
}

#[test]
fn a_forwarded_write_that_arrives_late_is_not_executed() {
    for shards in [1, 2] {
        scenario(layout(shards, "election_ms=3000 request_timeout_ms=1000"), |cluster| {
            let leader = cluster.leader(shard_of_k(cluster));
            let node = &cluster.followers(0)[0];
            let mut client = node.connect();
            assert_eq!(client.call("SET k first").text(), "OK");
            network::cut(&node.host, &leader.host);
            client.send("SET k old");
            time::sleep(SECOND / 10);
            // So it cannot cancel the call.
            node.freeze();
            time::sleep(SECOND);
            assert_eq!(leader.connect().call("SET k new").text(), "OK");
            network::heal_all();
            time::sleep(SECOND);
            node.thaw();
            assert!(client.reply().error_code().is_some());
            assert_eq!(client.call("GET k").text(), "new");
        });
    }
}

#[test]
fn a_write_of_a_clerk_that_arrives_late_is_not_executed() {
    let set: fn(&Clerk, &'static str) -> Result<(), ClerkError> = |clerk, value| {
        let words = ["SET", "k", value].map(Into::into).into();
        clerk.replies(&[Program::Single(Call { database: 0, words })]).map(drop)
    };
    for write in [set, |clerk, value| clerk.put("k", value).map(drop)] {
        scenario(layout(1, "election_ms=3000"), move |cluster| {
            let leader = cluster.leader(0);
            let node = &cluster.followers(0)[0];
            let config = ClerkConfig { timeout: SECOND, ..ClerkConfig::default() };
            let clerk = Clerk::new(vec![node.rpc_address()], config).unwrap();
            write(&clerk, "first").unwrap();
            let direct = Clerk::new(vec![leader.rpc_address()], config).unwrap();
            write(&direct, "second").unwrap();
            // The requests wait in the sockets of the nodes.
            node.freeze();
            leader.freeze();
            for clerk in [&clerk, &direct] {
                assert!(write(clerk, "late").is_err());
            }
            leader.thaw();
            node.thaw();
            time::sleep(SECOND);
            assert_eq!(leader.connect().call("GET k").text(), "second");
        });
    }
}

/// Pings would end the connection to that leader only after three seconds.
#[test]
fn a_frozen_leader_costs_a_forwarded_write_one_election() {
    scenario(layout(1, "request_timeout_ms=60000"), |cluster| {
        let mut client = cluster.followers(0)[0].connect();
        assert_eq!(client.call("INCR k"), Value::Integer(1));
        cluster.leader(0).freeze();
        client.send("INCR k");
        assert_eq!(client.receive(2 * SECOND), Ok(Value::Integer(2)));
    });
}

#[test]
fn a_forwarded_pipeline_is_answered_from_the_log_when_the_leaders_disk_hangs() {
    for (shards, last) in [(1, "GET k"), (1, "SET k 5 NX GET"), (2, "GET k")] {
        scenario(layout(shards, "request_timeout_ms=25000"), move |cluster| {
            let leader = cluster.leader(shard_of_k(cluster));
            let mut client = cluster.followers(0)[0].connect();
            assert_eq!(client.call("INCR k"), Value::Integer(1));
            leader.disk().set_hanging(true);
            let began = time::now();
            client.send(&format!("INCR k\n{last}"));
            assert_eq!([client.reply(), client.reply()], [Value::Integer(2), Value::Text("2".into())]);
            let took = time::now() - began;
            assert!(took < 10 * SECOND, "{last}: {took:?}");
            leader.repair_disk();
        });
    }
}

#[test]
fn a_write_does_not_enter_the_log_late_with_a_younger_one() {
    scenario(Layout { nodes: 1, ..layout(1, "request_timeout_ms=2000") }, |cluster| {
        let node = cluster.leader(0);
        let mut clients = Vec::from_iter((0..3).map(|_| node.connect()));
        // The first write holds the executor, so that the other two share a batch. Its fsync then
        // holds that batch until the deadline of the older one has passed.
        pace::hold(&node, Some(|work| *work == Work::Execute));
        for (client, (request, pause_ms)) in
            clients.iter_mut().zip([("first", 100), ("old", 1200), ("young", 100)])
        {
            client.send(&format!("SET {request} 1"));
            time::sleep(Duration::from_millis(pause_ms));
        }
        node.disk().set_sync_latency(SECOND, SECOND);
        pace::hold(&node, Some(has_begun_to_write));
        time::sleep(SECOND / 5);
        node.repair_disk();
        pace::hold(&node, None);
        assert_eq!(clients[2].reply().text(), "OK");
        assert!(clients[1].reply().error_code().is_some());
        assert_eq!(
            node.connect().call("MGET first old young").items(),
            [Value::Text("1".into()), Value::Null, Value::Text("1".into())]
        );
    });
}

/// Lets the executor pass once, and holds it the next time.
fn has_begun_to_write(work: &Work) -> bool {
    thread_local!(static HAS_PASSED: Cell<bool> = const { Cell::new(false) });
    *work == Work::Execute && HAS_PASSED.replace(true)
}
