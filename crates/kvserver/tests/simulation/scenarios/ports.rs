//! The identity of each port, and how a node sends its clients to another one.

use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::time;

use super::scenario;
use crate::client::{Client, Silence, Value};
use crate::cluster::{Cluster, Layout};
use crate::machine::{Machine, RESP_PORT};
use crate::simulate::{SETTLE_TIME, concurrently, within};

const SENTINEL_PORT: u16 = RESP_PORT + 100;
const CLUSTER_PORT: u16 = RESP_PORT + 300;
const SECOND: Duration = Duration::from_secs(1);

fn strict(shards: usize) -> Layout {
    let settings = "strict_ports=on sentinel_port_offset=100 cluster_port_offset=300".into();
    Layout { settings, shards, ..Layout::default() }
}

fn connect(machine: &Arc<Machine>, port: u16) -> Client {
    Client::connect_to(machine, port).unwrap()
}

#[track_caller]
fn assert_error(reply: Value, beginning: &str) {
    assert!(matches!(&reply, Value::Error(text) if text.starts_with(beginning)), "{reply:?}");
}

/// The error for the key `a`.
fn moved_to(machine: &Machine) -> Value {
    Value::Error(format!("MOVED 15495 {}:{CLUSTER_PORT}", machine.resp_address().ip()))
}

/// Returns the name of the master, and a subscriber to its changes.
fn use_sentinel(machine: &Arc<Machine>, port: u16) -> (String, Client) {
    let mut client = connect(machine, port);
    let name = client.call("SENTINEL MASTERS").texts()[1].to_owned();
    client.call("SUBSCRIBE +switch-master");
    (name, client)
}

#[test]
fn each_port_refuses_the_probes_for_the_others() {
    scenario(strict(1), |cluster| {
        let ports = [RESP_PORT, CLUSTER_PORT, SENTINEL_PORT];
        let [mut plain, mut node, mut sentinel] = ports.map(|port| connect(&cluster.leader(0), port));
        for probe in ["CLUSTER INFO", "CLUSTER SLOTS", "CLUSTER NODES", "CLUSTER KEYSLOT a", "ASKING"] {
            assert_error(plain.call(probe), "ERR This instance has cluster support disabled");
            assert_error(sentinel.call(probe), "ERR unknown command");
            assert_eq!(node.call(probe).error_code(), None);
        }
        for client in [&mut plain, &mut node] {
            assert_error(client.call("SENTINEL MASTERS"), "ERR unknown command 'SENTINEL'");
            assert_error(client.call("SENTINEL HELP"), "ERR unknown command 'SENTINEL'");
            assert_eq!(client.call("SET a 1").text(), "OK");
        }
        assert_error(sentinel.call("GET a"), "ERR unknown command 'GET'");
        let info = sentinel.call("INFO");
        assert!(info.text().contains("sentinel_masters:1") && !info.text().contains("role:"), "{info:?}");
    });
}

#[test]
fn without_the_setting_the_redis_port_answers_all_probes() {
    scenario(Layout::default(), |cluster| {
        let mut client = cluster.followers(0)[0].connect();
        assert!(client.call("CLUSTER NODES").text().contains(&format!(":{RESP_PORT}@")));
        assert_eq!(client.call("SENTINEL MASTERS").items().len(), 1);
        assert_eq!(client.call("INCR a").number(), 1);
    });
}

#[test]
fn the_cluster_port_of_a_follower_is_a_replica() {
    for shards in [1, 2] {
        scenario(strict(shards), |cluster| {
            let leader = cluster.leader(0);
            assert_eq!(connect(&leader, CLUSTER_PORT).call("SET a 1\nROLE").texts()[0], "master");
            let mut client = connect(&cluster.followers(0)[0], CLUSTER_PORT);
            assert!(client.call("CLUSTER NODES").text().contains("myself,slave"));
            assert!(client.call("INFO").text().contains(&format!("master_port:{CLUSTER_PORT}")));
            assert!(client.call("HELLO 2").texts().contains(&"replica"));
            assert_eq!(client.call("ROLE").texts()[0], "slave");
            let requests = ["INCR a", "GET a", "BLPOP a 1", "EVAL return 1 a", "WATCH a", "READONLY\nINCR a"];
            for request in requests {
                assert_eq!(client.call(request), moved_to(&leader), "{request}");
            }
            assert_eq!(client.call("GET a").text(), "1");
            assert_eq!(client.call("READWRITE\nGET a"), moved_to(&leader));
        });
    }
}

#[test]
fn the_cluster_port_has_the_keyspace_events_of_its_shard_and_all_messages() {
    scenario(strict(2), |cluster| {
        within(SETTLE_TIME, || cluster.move_slot("b", 1));
        cluster.await_moves();
        let mut writer = cluster.leader(0).connect();
        writer.call("CONFIG SET notify-keyspace-events EA");
        let ports = [(0, CLUSTER_PORT), (1, CLUSTER_PORT), (0, RESP_PORT), (0, SENTINEL_PORT)];
        let mut subscribers = ports.map(|(shard, port)| connect(&cluster.leader(shard), port));
        subscribers.iter_mut().for_each(|client| drop(client.call("PSUBSCRIBE *")));
        time::sleep(SECOND);
        writer.call("SET a 1\nSET b 1\nPUBLISH news c");
        let received = subscribers.map(|mut client| {
            let messages = std::iter::from_fn(|| client.receive(SECOND).ok());
            let mut payloads = Vec::from_iter(messages.map(|message| message.texts()[3].to_owned()));
            payloads.sort();
            payloads.concat()
        });
        assert_eq!(received, ["ac", "bc", "abc", ""]);
    });
}

#[test]
fn a_former_master_executes_only_the_writes_of_clients_that_stay() {
    for (layout, port) in [(strict(1), SENTINEL_PORT), (Layout::default(), RESP_PORT)] {
        scenario(layout, |cluster| {
            let follower = &cluster.followers(0)[0];
            let (name, mut subscriber) = use_sentinel(follower, port);
            let [mut leaves, mut stays] = [(); 2].map(|()| cluster.leader(0).connect());
            connect(follower, port).call(&format!("SENTINEL FAILOVER {name}"));
            assert_eq!(subscriber.reply().texts()[1], "+switch-master");
            leaves.send("RPUSH jobs left");
            drop(leaves);
            stays.call("RPUSH jobs stayed");
            time::sleep(SECOND);
            assert_eq!(stays.call("LRANGE jobs 0 -1").texts(), ["stayed"]);
        });
    }
}

#[test]
fn a_node_that_was_frozen_drops_the_writes_of_clients_that_have_left() {
    let choices: [fn(&Cluster) -> Arc<Machine>; 2] = [|it| it.leader(0), |it| it.followers(0).remove(0)];
    for choose in choices {
        scenario(Layout::default(), |cluster| {
            let node = choose(cluster);
            let mut client = node.connect();
            client.call("INCR count");
            time::sleep(SECOND);
            node.freeze();
            client.send("INCR count");
            drop(client);
            time::sleep(2 * SECOND);
            node.thaw();
            time::sleep(3 * SECOND);
            assert_eq!(node.connect().call("GET count").text(), "1");
        });
    }
}

#[test]
fn a_node_that_stops_sends_its_clients_away_and_closes_between_requests() {
    scenario(Layout { preferred: Some(0), ..strict(1) }, |cluster| {
        time::sleep(10 * SECOND);
        let node = cluster.leader(0);
        concurrently(2, |part| {
            if part == 0 {
                time::sleep(SECOND);
                return node.stop();
            }
            let (_, mut subscriber) = use_sentinel(&node, SENTINEL_PORT);
            let [mut plain, mut of_cluster] = [RESP_PORT, CLUSTER_PORT].map(|port| connect(&node, port));
            assert_eq!(of_cluster.call("READONLY\nINCR a").number(), 1);
            let mut blocked = connect(&node, CLUSTER_PORT);
            blocked.send("BLPOP {a}jobs 0");
            assert_eq!(subscriber.reply().texts()[1], "+switch-master");
            assert!(node.readiness().unwrap_err().ends_with("node is stopping"));
            let mut count = 1;
            assert_eq!(of_cluster.call("INCR a"), moved_to(&cluster.leader(0)));
            assert_eq!(of_cluster.call("GET a"), moved_to(&cluster.leader(0)));
            assert_eq!(blocked.reply(), moved_to(&cluster.leader(0)));
            while plain.receive(SECOND / 20) == Err(Silence::TimedOut) {
                count += 1;
                assert_eq!(plain.call("INCR a").number(), count);
                assert_ne!(cluster.leader(0).id, node.id);
            }
            assert!(count > 10, "{count} writes were served");
        });
    });
}

#[test]
fn nodes_that_stop_together_do_not_wait_for_each_other() {
    scenario(strict(1), |cluster| {
        let nodes = cluster.members(0);
        let mut clients = Vec::from_iter(nodes.iter().map(Machine::connect));
        clients.iter_mut().for_each(|client| drop(client.call("INCR a")));
        let began = time::now();
        concurrently(nodes.len(), |index| nodes[index].stop());
        assert!(time::now() < began + 3 * SECOND, "{:?}", time::now() - began);
    });
}
