//! A shard that is down holds up only its own keys.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use fiber_rpc::{Channel, ChannelConfig};
use fiber_runtime::sim::network;
use fiber_runtime::time;
use kv_protocol::wire::proto::{KvRelayClient, RelayRequest};

use super::scenario;
use crate::client::{Client, Value};
use crate::cluster::{Cluster, Layout};
use crate::machine::{Machine, RESP_PORT};
use crate::simulate::{SETTLE_TIME, within};

/// One key for each shard.
const KEYS: [&str; 3] = ["{a}", "{b}", "{c}"];

const CLUSTER_PORT: u16 = RESP_PORT + 10_000;

/// Some commits, and far less than any timeout.
const AT_ONCE: Duration = Duration::from_millis(100);

/// The commands about all keys, and those that change what all shards share.
const NEED_ALL_KEYS: [&str; 6] = ["dbsize", "flushall", "flushdb", "keys", "randomkey", "scan"];
const CHANGE_SHARED: [&str; 8] = [
    "acl|deluser",
    "acl|setuser",
    "config|set",
    "function|delete",
    "function|flush",
    "function|load",
    "function|restore",
    "script|flush",
];

fn with_shards(shards: usize, nodes: u64, body: impl Fn(&Cluster) + Sync) {
    scenario(
        Layout { shards, nodes, settings: "tick_ms=50 split_requests=on".to_owned(), ..Layout::default() },
        |cluster| {
            (1..shards).for_each(|shard| cluster.move_slot(KEYS[shard], shard).unwrap());
            cluster.await_moves();
            time::sleep(Duration::from_secs(1));
            body(cluster);
        },
    );
}

#[track_caller]
fn call_within(limit: Duration, client: &mut Client, request: &str) -> Value {
    client.send(request);
    client.receive(limit).unwrap_or_else(|silence| panic!("{request} at {client}: {silence:?}"))
}

fn await_service(node: &Arc<Machine>, key: &str, limit: Duration) {
    within(limit, || match node.connect().call(&format!("DEL {key}")) {
        Value::Error(error) => Err(error),
        _ => Ok(()),
    });
}

/// A request for the row with this `COMMAND INFO`. All its keys are `key`.
fn request_for(row: &[Value], key: &str) -> String {
    let name = row[0].text();
    let arguments = match name {
        "blpop" | "brpop" | "bzpopmin" | "bzpopmax" => "KEY 0.01",
        "brpoplpush" => "KEY KEY 0.01",
        "blmove" => "KEY KEY LEFT LEFT 0.01",
        "blmpop" => "0.01 1 KEY LEFT",
        "bzmpop" => "0.01 1 KEY MIN",
        "xread" => "BLOCK 10 STREAMS KEY $",
        "xreadgroup" => "GROUP g c BLOCK 10 STREAMS KEY >",
        "eval" | "eval_ro" | "fcall" | "fcall_ro" => "return(1) 1 KEY",
        "evalsha" | "evalsha_ro" => "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa 1 KEY",
        "script|load" => "return(2)",
        "once" => "KEY-token 1 INCR KEY",
        "config|set" => "maxmemory-policy allkeys-lru",
        "client|tracking" => "ON",
        "cluster|countkeysinslot" => "SLOT",
        "cluster|getkeysinslot" => "SLOT 1",
        "scan" => "0",
        _ => &arguments_by_key_specs(row),
    };
    let slot = kvserver::daemon::sim::slot(key).to_string();
    format!("{} {}", name.replace('|', " "), arguments.replace("KEY", key).replace("SLOT", &slot))
}

/// As few words as the arity allows: `KEY` where a key stands, and otherwise 1.
fn arguments_by_key_specs(row: &[Value]) -> String {
    let Value::Integer(arity) = row[1] else { panic!("{row:?} has no arity") };
    let mut words = vec!["1"; arity.unsigned_abs() as usize];
    for spec in row[8].items().iter().map(Value::items) {
        let begin = spec[3].items();
        let find = spec[5].items();
        if begin[1].text() == "index" {
            let index = begin[3].items()[1].number() + usize::from(find[1].text() == "keynum");
            let more = if let Value::Integer(last @ 1..) = find[3].items()[1] { last as usize } else { 0 };
            words.iter_mut().skip(index).take(1 + more).for_each(|word| *word = "KEY");
        }
    }
    words[row[0].text().split('|').count()..].join(" ")
}

#[test]
fn every_command_is_answered_at_once_with_each_other_shard_down() {
    with_shards(3, 1, |cluster| {
        let nodes = cluster.machines();
        let table = nodes[0].connect().call("COMMAND");
        let rows = table.items().iter().flat_map(|row| [row].into_iter().chain(row.items()[9].items()));
        let rows: Vec<_> = rows.map(Value::items).filter(|row| row[0].text() != "shutdown").collect();
        assert!(rows.len() > 300, "{} rows", rows.len());
        for (dead, own, other) in [(0, 1, 2), (1, 2, 0), (2, 0, 1)] {
            // After a crash, connections get no reset.
            if dead == 1 {
                nodes[dead].kill()
            } else {
                nodes[dead].crash()
            }
            assert!(nodes[own].connect().call(&format!("GET {}", KEYS[dead])).is_unavailable());
            time::sleep(Duration::from_secs(1));
            let mut faults = Vec::new();
            for row in &rows {
                let name = row[0].text();
                for (port, shard) in [(RESP_PORT, other), (CLUSTER_PORT, own), (RESP_PORT, dead)] {
                    let request = request_for(row, KEYS[shard]);
                    if shard == dead && (!request.contains(KEYS[dead]) || row[2].texts().contains(&"pubsub"))
                    {
                        continue;
                    }
                    let needs_dead = shard == dead || (port == RESP_PORT && NEED_ALL_KEYS.contains(&name));
                    let mut client = Client::connect_to(&nodes[own], port).unwrap();
                    client.send(&request);
                    match client.receive(AT_ONCE) {
                        Ok(reply)
                            if reply.is_unavailable() == needs_dead || CHANGE_SHARED.contains(&name) => {}
                        reply => faults.push(format!("without shard {dead}, {request} at {port}: {reply:?}")),
                    }
                }
            }
            assert!(faults.is_empty(), "{faults:#?}");
            cluster.clerk(own).put(KEYS[other], "1").unwrap();
            cluster.boot(&nodes[dead]);
            cluster.await_health();
            nodes.iter().for_each(|node| await_service(node, KEYS[dead], Duration::from_secs(3)));
        }
    });
}

#[test]
fn a_request_for_a_dead_shard_fails_the_rest_of_its_pipeline_and_no_more() {
    with_shards(3, 1, |cluster| {
        let mut client = cluster.leader(0).connect();
        cluster.leader(2).crash();
        // The first round waits for the timeout.
        for limit in [Duration::from_secs(7), AT_ONCE] {
            let requests = [
                ("INCR {a}", true),
                ("INCR {b}", true),
                ("INCR {c}", false),
                ("PUBLISH news 1", false),
                ("INCR {b}", false),
                ("BLPOP {a}jobs 0", false),
                ("DBSIZE", false),
                ("INCR {a}", false),
            ];
            let end = time::now() + limit;
            network::set_splits(false);
            client.send(&requests.map(|(request, _)| request).join("\n"));
            for (request, is_served) in requests {
                let reply = client.reply();
                assert_eq!(!reply.is_unavailable(), is_served, "{request}: {reply:?}");
                assert!(time::now() < end, "{request} is late");
            }
        }
        assert_eq!([client.call("GET {a}").number(), client.call("GET {b}").number()], [2, 2]);
    });
}

#[test]
fn a_script_loads_without_shard_0_and_stays_when_that_is_back() {
    with_shards(3, 1, |cluster| {
        let nodes = cluster.machines();
        let mut client = nodes[1].connect();
        client.call("GET {a}");
        nodes[0].crash();
        let [one, two] = ["1", "2"].map(|result| {
            let digest =
                call_within(Duration::from_secs(1), &mut client, &format!("SCRIPT LOAD return({result})"));
            format!("EVALSHA {} 1 {{c}}", digest.text())
        });
        assert_eq!(call_within(Duration::from_secs(1), &mut nodes[2].connect(), &one), Value::Integer(1));
        cluster.boot(&nodes[0]);
        await_service(&nodes[1], KEYS[0], SETTLE_TIME);
        assert_eq!(client.call("ACL SETUSER copied").text(), "OK");
        assert_eq!(client.call(&two), Value::Integer(2));
    });
}

/// The hosts of the masters in `CLUSTER SLOTS`, which must have all slots at cluster ports.
fn masters(node: &Arc<Machine>) -> BTreeSet<String> {
    let reply = node.connect().call("CLUSTER SLOTS");
    let ranges = || reply.items().iter().map(Value::items);
    assert_eq!(ranges().map(|range| range[1].number() + 1 - range[0].number()).sum::<usize>(), 16_384);
    assert!(ranges().all(|range| range[2].items()[1].number() == usize::from(CLUSTER_PORT)), "{reply:?}");
    ranges().map(|range| range[2].items()[0].text().to_owned()).collect()
}

#[test]
fn cluster_slots_stays_whole_and_follows_failovers_also_without_shard_0() {
    with_shards(3, 3, |cluster| {
        let node = &cluster.followers(1)[0];
        let fail_over = |limit| {
            let former = cluster.leader(2);
            former.kill();
            let host = cluster.leader(2).host.ip().to_string();
            within(limit, || masters(node).take(&host).ok_or(format!("{host} is no master")));
            cluster.boot(&former);
        };
        fail_over(Duration::from_millis(200));
        cluster.await_health();
        cluster.members(0).iter().for_each(|machine| machine.kill());
        node.kill();
        cluster.boot(node);
        within(SETTLE_TIME, || node.readiness());
        assert_eq!(masters(node).len(), 3);
        fail_over(Duration::from_secs(1));
    });
}

#[test]
fn requests_wait_for_the_election_of_another_shard() {
    with_shards(2, 3, |cluster| {
        let mut client = cluster.leader(0).connect();
        for count in 1..=2 {
            let leader = cluster.leader(1);
            leader.kill();
            assert_eq!(client.call("INCR {b}"), Value::Integer(count));
            cluster.boot(&leader);
            // An earlier election does not count towards the timeout.
            time::sleep(Duration::from_secs(3));
        }
    });
}

#[test]
fn messages_come_again_after_the_log_of_their_shard_has_gone_back() {
    with_shards(2, 3, |cluster| {
        let exchange = |count| {
            let mut subscriber = cluster.members(0)[0].connect();
            subscriber.call("SUBSCRIBE news");
            cluster.leader(1).connect().call(&"PUBLISH news 1\n".repeat(count));
            (0..count).for_each(|_| assert_eq!(subscriber.reply().texts(), ["message", "news", "1"]));
        };
        let followers = cluster.followers(1);
        followers[0].kill();
        exchange(200);
        cluster.leader(1).kill();
        followers[1].kill();
        cluster.recover(&followers[0]).unwrap();
        await_service(&cluster.members(0)[0], KEYS[1], SETTLE_TIME);
        time::sleep(Duration::from_secs(1));
        exchange(1);

        // With an old disk the cluster ID stays, and only the reader's index shows it.
        let relay = KvRelayClient::new(Channel::new(followers[0].rpc_address(), ChannelConfig::lan()));
        let request = RelayRequest { after: 10_000, ..RelayRequest::default() };
        assert!(relay.fetch(&request, time::now() + SETTLE_TIME).unwrap().until < request.after);
    });
}

#[test]
fn a_shard_without_a_majority_counts_as_down() {
    with_shards(2, 3, |cluster| {
        let node = cluster.leader(0);
        let mut client = node.connect();
        client.call("INCR {b}");
        let followers = cluster.followers(1);
        followers.iter().for_each(|machine| machine.freeze());
        assert!(client.call("INCR {b}").is_unavailable());
        assert_eq!(call_within(AT_ONCE, &mut client, "GET {b}").error_code(), Some("CLUSTERDOWN"));
        followers.iter().for_each(|machine| machine.thaw());
        await_service(&node, KEYS[1], Duration::from_secs(3));
    });
}
