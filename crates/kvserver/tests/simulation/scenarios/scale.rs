//! What shards send to each other. `docs/operate/shards.md` calculates with these figures.

use std::time::Duration;

use fiber_runtime::time;
use serde_json::json;

use super::scenario;
use crate::client::Value;
use crate::cluster::Layout;
use crate::machine::Machine;
use crate::simulate::concurrently;

const SERVED_CALLS: &str = "fiber_rpc_server_calls_total{service=\"moon.kv.";

/// The comparisons of settings, which have a longer period than the other calls.
const COMPARISONS: &str = "fiber_rpc_server_calls_total{service=\"moon.kv.KvDrift";

/// The bytes of the requests for events that a node has served, and of its responses.
fn relayed_bytes(node: &Machine) -> [f64; 2] {
    ["request", "response"]
        .map(|way| node.metric(&format!("fiber_rpc_server_{way}_bytes_total{{service=\"moon.kv.KvRelay")))
}

#[test]
fn a_node_gets_only_the_messages_and_replies_of_its_own_clients() {
    scenario(Layout { shards: 2, ..Layout::default() }, |cluster| {
        let mut subscriber = cluster.leader(1).connect();
        let rooms: String = (0..200).map(|room| format!("SUBSCRIBE room{room:050}\n")).collect();
        subscriber.call(&format!("{rooms}SUBSCRIBE former\nPSUBSCRIBE news.*\nSSUBSCRIBE orders"));
        subscriber.call("UNSUBSCRIBE former");
        let large = "x".repeat(10_000);
        let mut check = |new: &str| {
            time::sleep(Duration::from_secs(1));
            let leader = cluster.leader(0);
            let before = relayed_bytes(&leader);
            let mut worker = leader.connect();
            worker.send("BLPOP jobs 0");
            subscriber.call(&format!("SUBSCRIBE {new}"));
            let mut publisher = leader.connect();
            for unwanted in ["PUBLISH former", "PUBLISH orders", "SPUBLISH news.1", "RPUSH jobs"] {
                publisher.call(&format!("{unwanted} {large}"));
            }
            assert_eq!(worker.reply().texts(), ["jobs", &large]);
            for (command, channel) in [("PUBLISH", new), ("PUBLISH", "news.1"), ("SPUBLISH", "orders")] {
                assert_eq!(publisher.call(&format!("{command} {channel} wanted")), Value::Integer(1));
                assert!(subscriber.reply().texts().ends_with(&[channel, "wanted"]));
            }
            let after = relayed_bytes(&leader);
            assert!((0..2).all(|way| after[way] - before[way] < 1000.0), "from {before:?} to {after:?}");
        };
        check("first");
        cluster.leader(0).kill();
        cluster.leader(0);
        check("second");
    });
}

#[test]
fn a_new_subscription_misses_no_message_of_another_shard() {
    let latency = Duration::from_millis(1)..=Duration::from_millis(20);
    scenario(Layout { shards: 2, nodes: 1, latency, ..Layout::default() }, |cluster| {
        concurrently(4, |client| {
            let [mut publisher, mut subscriber] = [0, 1].map(|shard| cluster.leader(shard).connect());
            for round in 0..10 {
                let channel = format!("room{client}.{}", round % 3);
                subscriber.call(&format!("SUBSCRIBE {channel}"));
                publisher.call(&format!("PUBLISH {channel} {round}"));
                assert_eq!(subscriber.reply().texts(), ["message", &channel, &round.to_string()]);
                subscriber.call("UNSUBSCRIBE");
            }
        });
    });
}

#[test]
fn thirty_two_shards_cost_what_the_manual_calculates() {
    const SHARDS: usize = 32;
    let settings = "tick_ms=50".to_owned();
    scenario(Layout { shards: SHARDS, nodes: 1, settings, ..Layout::default() }, |cluster| {
        cluster.change_shards(&json!("Rebalance")).unwrap();
        cluster.await_moves();
        let nodes = cluster.machines();
        let comparisons = || nodes[0].metric(COMPARISONS) as usize;
        // The metric exists from the first comparison on.
        time::sleep(Duration::from_secs(6));
        let compared = comparisons();
        time::sleep(Duration::from_secs(5));
        assert!(comparisons() - compared <= SHARDS, "{} calls", comparisons() - compared);
        let calls_in_a_second = |work: &mut dyn FnMut()| {
            let calls =
                || nodes.iter().map(|node| node.metric(SERVED_CALLS) as usize).sum::<usize>() - comparisons();
            let before = calls();
            let end = time::now() + Duration::from_secs(1);
            work();
            time::sleep(end - time::now());
            calls() - before
        };
        let idle = calls_in_a_second(&mut || {});
        let with_layouts = calls_in_a_second(&mut || {
            for node in &nodes {
                assert_eq!(node.connect().call("CLUSTER SLOTS").items().len(), SHARDS);
            }
        });
        let mut subscriber = nodes[1].connect();
        subscriber.call("SUBSCRIBE news");
        let with_subscriber = calls_in_a_second(&mut || {});
        let map_bytes = cluster.map_bytes();
        println!("FIG {idle} {with_layouts} {with_subscriber} {map_bytes} {:?}", crate::trace::now());
        assert!(idle <= 5 * SHARDS, "{idle} calls");
        assert!(with_layouts <= idle + 2 * SHARDS, "{with_layouts} calls");
        assert!(with_subscriber <= idle + 11 * SHARDS, "{with_subscriber} calls");
        assert!(map_bytes <= 300 * SHARDS, "{map_bytes} bytes");

        let mut client = nodes[SHARDS - 1].connect();
        let writes: String = (0..200).map(|key| format!("SET key{key} 1\n")).collect();
        assert_eq!(client.call(&format!("{writes}PUBLISH news 1\nDBSIZE")), Value::Integer(200));
        assert_eq!(subscriber.reply().texts(), ["message", "news", "1"]);
    });
}
