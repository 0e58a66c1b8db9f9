//! Counts of subscribers are true after a change of the leader, and at the cluster port.

use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::time;

use super::scenario;
use crate::client::{Client, Value};
use crate::cluster::{Cluster, Layout};
use crate::machine::{Machine, RESP_PORT};
use crate::trace;

const SECOND: Duration = Duration::from_secs(1);

/// Each request, and its reply if the node has one [`subscriber`] or all nodes together have.
const COUNTS: [(&str, &str); 9] = [
    ("PUBSUB NUMSUB news", r#"["news", 1]"#),
    ("PUBSUB NUMPAT", "1"),
    ("PUBSUB CHANNELS n*", r#"["news"]"#),
    ("PUBSUB SHARDNUMSUB part", r#"["part", 1]"#),
    ("PUBSUB SHARDCHANNELS", r#"["part"]"#),
    ("PUBLISH news x", "2"),
    ("SPUBLISH part x", "1"),
    ("MULTI\nPUBSUB NUMPAT\nPUBLISH news x\nEXEC", "[1, 2]"),
    ("EVAL \"return redis.pcall('publish', 'news', 'x')\" 0", "2"),
];

fn subscriber(machine: &Arc<Machine>) -> Client {
    let mut client = machine.connect();
    assert_eq!(client.call("SUBSCRIBE news\nPSUBSCRIBE n*\nSSUBSCRIBE part").error_code(), None);
    client
}

fn cluster_port(machine: &Arc<Machine>) -> Client {
    Client::connect_to(machine, RESP_PORT + 10_000).unwrap()
}

#[test]
fn the_first_count_after_a_transfer_has_the_subscribers_of_every_shard() {
    for shards in [1, 2] {
        scenario(Layout { shards, ..Layout::default() }, |cluster| {
            let _subscriber = subscriber(&cluster.members(shards - 1)[2]);
            let mut client = cluster.members(0)[0].connect();
            for (request, expected) in COUNTS {
                let next = cluster.followers(0).remove(0);
                cluster.clerk(0).transfer_leadership(next.id).unwrap();
                let began = trace::now();
                assert_eq!(format!("{:?}", client.call(request)), expected, "{request}");
                assert!(trace::now() - began < SECOND / 5, "{request} waits for no timer");
                time::sleep(SECOND);
            }
        });
    }
}

#[test]
fn a_message_that_has_waited_for_the_count_is_delivered_once_and_in_order() {
    scenario(Layout::default(), |cluster| {
        let node = cluster.followers(0).remove(0);
        let mut subscriber = node.connect();
        subscriber.call("SUBSCRIBE news");
        let mut client = node.connect();
        cluster.clerk(0).transfer_leadership(cluster.followers(0)[1].id).unwrap();
        client.send("INCR n\nPUBLISH news 1\nINCR n\nPUBLISH news 2");
        assert_eq!([(); 4].map(|()| client.reply().number()), [1, 1, 2, 1]);
        assert_eq!([(); 2].map(|()| subscriber.reply().texts()[2].to_owned()), ["1", "2"]);
        assert!(subscriber.receive(SECOND).is_err());
    });
}

#[test]
fn a_count_waits_for_a_silent_node_for_a_bounded_time_and_a_write_does_not() {
    scenario(Layout::default(), |cluster: &Cluster| {
        let followers = cluster.followers(0);
        let _subscriber = subscriber(&followers[0]);
        let former = cluster.leader(0);
        former.freeze();
        let mut client = cluster.leader(0).connect();
        client.call("SET k v");
        let began = trace::now();
        client.send("PUBSUB NUMSUB news");
        time::sleep(SECOND / 50);
        assert_eq!(client.machine.connect().call("SET k w").text(), "OK");
        assert!(trace::now() - began < SECOND / 5, "{:?}", trace::now() - began);
        assert_eq!(client.reply().items()[1], Value::Integer(1));
        assert!(trace::now() - began < SECOND, "{:?}", trace::now() - began);
        former.thaw();
    });
}

#[test]
fn a_cluster_port_counts_the_subscribers_of_its_own_node() {
    for (shards, settings) in [(1, "strict_ports=on"), (2, "")] {
        scenario(Layout { shards, settings: settings.to_owned(), ..Layout::default() }, |cluster| {
            let node = cluster.leader(0);
            let _subscribers =
                [subscriber(&node), subscriber(&cluster.members(shards - 1)[(node.id as usize + 1) % 3])];
            // A script has the counts of all nodes.
            for (request, expected) in &COUNTS[..8] {
                assert_eq!(format!("{:?}", cluster_port(&node).call(request)), *expected, "{request}");
            }
            let counts =
                cluster.machines().into_iter().map(|it| cluster_port(&it).call("PUBSUB NUMSUB news"));
            assert_eq!(counts.map(|reply| reply.items()[1].number()).sum::<usize>(), 2);
            assert_eq!(node.connect().call("PUBSUB NUMSUB news").items()[1], Value::Integer(2));
        });
    }
}
