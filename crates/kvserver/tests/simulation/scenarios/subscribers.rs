//! Subscribers and caches at a node whose log is current, or is not.

use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::sim::network;
use fiber_runtime::time;
use kv_protocol::wire::proto::MemberChange;

use super::scenario;
use crate::client::{Client, Silence};
use crate::cluster::{Cluster, Layout};
use crate::machine::Machine;
use crate::trace;

/// The allowed lag with the default settings, and the time to close the connections.
const BOUND: Duration = Duration::from_secs(8);

fn subscriber_and_cache(node: &Arc<Machine>) -> [Client; 2] {
    ["SUBSCRIBE news", "HELLO 3\nCLIENT TRACKING ON\nGET key"].map(|commands| {
        let mut client = node.connect();
        assert_eq!(client.call(commands).error_code(), None);
        client
    })
}

fn assert_sent_away(fault: impl Fn(&Cluster, &Machine) + Sync) {
    scenario(Layout::default(), |cluster| {
        let leader = cluster.leader(0);
        let node = cluster.followers(0).remove(0);
        let clients = subscriber_and_cache(&node);
        fault(cluster, &node);
        leader.connect().call("SET other value");
        time::sleep(BOUND);
        for mut client in clients {
            assert_eq!(client.receive(Duration::ZERO), Err(Silence::Closed));
        }
        for command in ["SUBSCRIBE news", "CLIENT TRACKING ON"] {
            assert_eq!(node.connect().call(command).error_code(), Some("TRYAGAIN"), "{command}");
        }
        assert!(node.readiness().is_err());
        assert_eq!(leader.metric("kv_raft_spare_voters"), 0.0);
        if node.is_member() {
            cluster.reconnect(&node);
            node.repair_disk();
            cluster.await_health();
            subscriber_and_cache(&node);
            assert_eq!(leader.metric("kv_raft_spare_voters"), 1.0);
        }
    });
}

#[test]
fn a_removed_node_sends_them_away() {
    assert_sent_away(|cluster, node| {
        cluster.change_member(MemberChange::Remove, node);
        // The leader sends it the log for some seconds more.
        time::sleep(BOUND);
    });
}

#[test]
fn a_node_without_its_link_to_the_leader_sends_them_away() {
    assert_sent_away(|cluster, node| network::cut(&cluster.leader(0).host, &node.host));
}

#[test]
fn a_node_that_cannot_write_its_log_sends_them_away() {
    assert_sent_away(|_, node| node.disk().set_hanging(true));
    assert_sent_away(|_, node| node.disk().set_shortage(Some(raft_core::sim::Shortage::CopyOnWrite), 0));
}

#[test]
fn a_failover_in_any_shard_sends_nobody_away() {
    scenario(Layout { shards: 2, ..Layout::default() }, |cluster| {
        let [mut subscriber, mut cache] = subscriber_and_cache(&cluster.followers(1)[0]);
        (0..2).for_each(|shard| cluster.leader(shard).crash());
        time::sleep(2 * BOUND);
        cluster.leader(0).connect().call("PUBLISH news hello\nSET key new");
        assert_eq!(subscriber.reply().texts(), ["message", "news", "hello"]);
        assert_eq!(cache.reply().texts()[0], "invalidate");
    });
}

#[test]
fn a_subscriber_that_has_missed_messages_of_another_shard_is_disconnected() {
    scenario(Layout { shards: 2, ..Layout::default() }, |cluster| {
        let node = cluster.leader(0);
        cluster.members(1).iter().for_each(|other| network::cut(&node.host, &other.host));
        let [mut subscriber, _] = subscriber_and_cache(&node);
        cluster.leader(1).connect().call("PUBLISH news missed");
        cluster.reconnect(&node);
        assert_eq!(subscriber.receive(BOUND), Err(Silence::Closed));
    });
}

#[test]
fn a_pipeline_of_subscriptions_takes_the_round_trips_of_one() {
    let latency = Duration::from_millis(20);
    scenario(Layout { latency: latency..=latency, ..Layout::default() }, |cluster| {
        // Each part of a pipeline that arrives in parts has its own round trips.
        network::set_splits(false);
        let [mut client, _] = subscriber_and_cache(&cluster.followers(0)[0]);
        let mut time_of = |commands: &str| {
            let start = time::now();
            client.call(commands);
            time::now() - start
        };
        let one = time_of("SUBSCRIBE one");
        let series = "SUBSCRIBE a#\nPSUBSCRIBE b#\nSSUBSCRIBE c#\nPING\nUNSUBSCRIBE a#\nSUNSUBSCRIBE c#\n";
        let many =
            time_of(&(0..20).map(|number| series.replace('#', &number.to_string())).collect::<String>());
        assert!(many < 2 * one, "{many:?} for many, {one:?} for one");
        assert_eq!(cluster.leader(0).connect().call("PUBSUB NUMPAT").number(), 20);
    });
}

#[test]
fn an_acknowledged_write_does_not_invalidate_a_later_read_at_a_follower() {
    scenario(Layout::default(), |cluster| {
        let node = cluster.followers(0).remove(0);
        let [_, mut cache] = subscriber_and_cache(&node);
        for round in 0..100 {
            cache.call(&format!("SET key{round} value"));
            assert_eq!(cache.call(&format!("GET key{round}")).text(), "value");
            let push = cache.receive(Duration::from_millis(100));
            assert!(push.is_err(), "round {round}: {push:?}");
        }
        node.connect().call("SET key0 other");
        assert_eq!(cache.reply().texts()[0], "invalidate");
    });
}

#[test]
fn the_invalidation_of_an_own_write_arrives_with_its_reply() {
    scenario(Layout { shards: 2, ..Layout::default() }, |cluster| {
        network::set_splits(false);
        for node in [cluster.leader(0), cluster.followers(0).remove(0), cluster.leader(1)] {
            for (mode, read) in [("", "GET a"), ("BCAST", "GET a"), ("OPTIN", "CLIENT CACHING YES\nGET a")] {
                let mut client = node.connect();
                client.call(&format!("HELLO 3\nCLIENT TRACKING ON {mode}"));
                // A shard that begins to track changes invalidates all keys with its next entry.
                time::sleep(Duration::from_secs(1));
                node.connect().call("INCR other");
                while client.receive(Duration::from_secs(1)).is_ok() {}
                for write in ["INCR a", "MULTI\nINCR a\nEXEC", "DEL a"] {
                    client.call(read);
                    let began = time::now();
                    client.call(write);
                    assert!(time::now() < began + Duration::from_millis(40), "{node} {mode}: {write}");
                    assert!(client.has_partial_value(), "{node} {mode}: {write}");
                    assert_eq!(client.reply().texts(), ["invalidate", "a"]);
                }
            }
        }
    });
}

#[test]
fn a_dense_broadcast_waits_a_millisecond_and_a_single_message_does_not() {
    const WAITS: &str = "a broadcast waits for more messages";
    scenario(Layout { nodes: 1, ..Layout::default() }, |cluster| {
        network::set_latency(Duration::ZERO..=Duration::ZERO);
        let node = cluster.leader(0);
        let mut subscribers = [(); 16].map(|()| node.connect());
        subscribers.iter_mut().for_each(|client| drop(client.call("SUBSCRIBE news")));
        for (messages, waits) in [(1, 0), (2, 1)] {
            node.connect().call(&format!("MULTI\n{}EXEC", "PUBLISH news text\n".repeat(messages)));
            let published = time::now();
            for client in &mut subscribers {
                (0..messages).for_each(|_| assert_eq!(client.reply().texts(), ["message", "news", "text"]));
            }
            let delay = time::now() - published;
            assert_eq!(trace::count(WAITS), waits);
            assert!(delay < Duration::from_micros(1000 * waits + 200), "{messages} messages: {delay:?}");
        }
    });
}
