//! The identity of each port, and how a node sends its clients to another one.

use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::sim::network;
use fiber_runtime::sync::Mutex;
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

/// Sends more writes than the node's socket takes, and closes.
fn send_much_and_leave(mut client: Client) {
    client.send(&format!("RPUSH jobs {}\n", "x".repeat(1000)).repeat(1000));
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
fn the_sentinel_port_shows_nothing_of_the_other_ports() {
    scenario(strict(1), |cluster| {
        let mut client = connect(&cluster.leader(0), SENTINEL_PORT);
        let hello = client.call("HELLO 2");
        assert!(hello.items().len() == 12 && !hello.texts().contains(&"role"), "{hello:?}");
        for request in ["GET", "CONFIG", "CONFIG GET", "CONFIG nothing"] {
            assert_error(client.call(request), "ERR unknown command");
        }
        assert_error(client.call("SENTINEL"), "ERR wrong number of arguments");
        assert_error(cluster.leader(0).connect().call("SENTINEL"), "ERR unknown command");
        let rows = client.call("COMMAND INFO get ping");
        assert_eq!((&rows.items()[0], rows.texts()[0]), (&Value::Null, "ping"));
        let count = client.call("COMMAND COUNT").number();
        assert_eq!(client.call("COMMAND").items().len(), count);
        assert_eq!(client.call("COMMAND DOCS").items().len(), 2 * count);
        let names = client.call("COMMAND LIST");
        assert!(names.texts().contains(&"client|list") && !names.texts().contains(&"get"));
        assert_error(client.call("COMMAND GETKEYS get a"), "ERR Invalid command specified");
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
fn a_sentinel_announces_no_leader_that_was_replaced_during_the_hold() {
    scenario(strict(1), |cluster| {
        let former = cluster.leader(0);
        let followers = cluster.followers(0);
        let (name, mut subscriber) = use_sentinel(&former, SENTINEL_PORT);
        let mut asker = connect(&former, SENTINEL_PORT);
        let clerk = cluster.clerk(0);
        clerk.transfer_leadership(followers[0].id).unwrap();
        // The question begins the hold.
        asker.send(&format!("SENTINEL GET-MASTER-ADDR-BY-NAME {name}"));
        time::sleep(SECOND / 100);
        clerk.transfer_leadership(followers[1].id).unwrap();
        let newest = followers[1].resp_address().ip().to_string();
        assert_eq!(subscriber.reply().texts()[2].split(' ').nth(3), Some(&*newest));
    });
}

#[test]
fn a_former_master_sees_a_close_after_a_large_pipeline() {
    scenario(strict(1), |cluster| {
        // The node takes a short read for the end of the input that has arrived, as Linux allows.
        network::set_splits(false);
        let follower = &cluster.followers(0)[0];
        let (name, mut subscriber) = use_sentinel(follower, SENTINEL_PORT);
        let client = cluster.leader(0).connect();
        connect(follower, SENTINEL_PORT).call(&format!("SENTINEL FAILOVER {name}"));
        assert_eq!(subscriber.reply().texts()[1], "+switch-master");
        send_much_and_leave(client);
        time::sleep(3 * SECOND);
        assert_eq!(follower.connect().call("LLEN jobs").number(), 0);
    });
}

#[test]
fn a_node_that_was_frozen_sees_a_close_after_a_large_pipeline() {
    scenario(Layout::default(), |cluster| {
        network::set_splits(false);
        let node = &cluster.followers(0)[0];
        let mut client = node.connect();
        client.call("INCR count");
        time::sleep(SECOND);
        node.freeze();
        let sender = fiber_runtime::FiberBuilder::new().spawn_local(move || send_much_and_leave(client));
        time::sleep(2 * SECOND);
        node.thaw();
        assert!(sender.join().is_ok());
        time::sleep(3 * SECOND);
        assert_eq!(node.connect().call("LLEN jobs").number(), 0);
    });
}

#[test]
fn a_pipeline_that_writes_and_blocks_is_answered_before_the_master_switches() {
    scenario(strict(1), |cluster| {
        network::set_splits(false);
        let follower = &cluster.followers(0)[0];
        let (name, mut subscriber) = use_sentinel(follower, SENTINEL_PORT);
        let [mut writer, mut worker] = [(); 2].map(|()| cluster.leader(0).connect());
        writer.send("INCR a\nBLPOP jobs 0\nINCR a");
        assert_eq!(writer.reply().number(), 1);
        worker.call("INCR b");
        worker.send("BLPOP jobs 0");
        connect(follower, SENTINEL_PORT).call(&format!("SENTINEL FAILOVER {name}"));
        assert_eq!(subscriber.reply().texts()[1], "+switch-master");
        for _ in 0..2 {
            assert_error(writer.receive(Duration::ZERO).unwrap(), "NOTEXECUTED");
        }
        assert_eq!(writer.call("RPUSH jobs first\nGET a").text(), "1");
        assert_eq!(worker.reply().texts(), ["jobs", "first"]);
    });
}

#[test]
fn a_pipeline_that_writes_and_blocks_is_answered_before_its_node_stops() {
    for layout in [strict(1), Layout::default()] {
        scenario(layout, |cluster| {
            network::set_splits(false);
            let node = &cluster.followers(0)[0];
            let mut writer = node.connect();
            writer.send("INCR a\nBLPOP jobs 0");
            assert_eq!(writer.reply().number(), 1);
            node.stop();
            assert_error(writer.reply(), "NOTEXECUTED");
        });
    }
}

#[test]
fn a_slot_map_names_no_third_node_as_the_master_during_a_transfer() {
    for shards in [1, 2] {
        scenario(strict(shards), |cluster| {
            let followers = cluster.followers(0);
            let [former, next] =
                [&cluster.leader(0), &followers[0]].map(|it| it.resp_address().ip().to_string());
            cluster.set_latency(&followers[0], &(SECOND / 100..=SECOND / 100));
            concurrently(2, |part| {
                if part == 0 {
                    cluster.clerk(0).transfer_leadership(followers[0].id).unwrap();
                    return;
                }
                let mut client = connect(&followers[1], CLUSTER_PORT);
                let mut masters = (0..5000).map(|_| {
                    time::sleep(SECOND / 1000);
                    client.call("CLUSTER SLOTS").texts()[0].to_owned()
                });
                assert_eq!(masters.find(|master| *master != former).as_ref(), Some(&next));
            });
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
fn a_node_that_stops_answers_the_requests_that_arrive_while_it_gets_no_cpu() {
    scenario(strict(1), |cluster| {
        let node = cluster.followers(0).remove(0);
        let mut clients = Vec::from_iter((0..20).map(|_| node.connect()));
        clients.iter_mut().for_each(|client| drop(client.call("PING")));
        let clients = Mutex::new(clients);
        concurrently(2, |part| {
            if part == 0 {
                return node.stop();
            }
            // The node closes its listeners, and then waits for 20 ms of silence.
            while Client::connect(&node).is_some() {
                time::sleep(SECOND / 500);
            }
            node.freeze();
            let mut clients = clients.lock();
            clients.iter_mut().for_each(|client| client.send("INCR a"));
            time::sleep(SECOND / 20);
            node.thaw();
            assert_eq!(clients.iter_mut().map(|client| client.reply().number()).max(), Some(20));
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

#[test]
fn a_node_that_stops_without_a_drain_is_not_ready() {
    scenario(Layout::default(), |cluster| {
        let node = cluster.leader(0);
        // A write that waits for its commit keeps the node up.
        cluster.set_latency(&node, &(SECOND / 20..=SECOND / 20));
        let mut client = node.connect();
        client.send("INCR a");
        time::sleep(SECOND / 100);
        concurrently(2, |part| {
            if part == 0 {
                return node.stop();
            }
            time::sleep(SECOND / 100);
            assert!(node.readiness().unwrap_err().ends_with("node is stopping"));
        });
    });
}

#[test]
fn a_sentinel_that_has_just_restarted_announces_the_next_master() {
    scenario(strict(1), |cluster| {
        let (leader, node) = (cluster.leader(0), cluster.followers(0).remove(0));
        let (name, _) = use_sentinel(&node, SENTINEL_PORT);
        node.stop();
        cluster.boot(&node);
        within(SETTLE_TIME, || node.readiness());
        // A library that reconnects subscribes again, and does not ask for the master.
        let mut subscriber = connect(&node, SENTINEL_PORT);
        subscriber.call("SUBSCRIBE +switch-master");
        time::sleep(SECOND / 8);
        connect(&leader, SENTINEL_PORT).call(&format!("SENTINEL FAILOVER {name}"));
        assert_eq!(subscriber.reply().texts()[1], "+switch-master");
    });
}

#[test]
fn a_subscriber_gets_its_hold_before_its_sentinel_knows_of_any_question() {
    scenario(Layout::default(), |cluster| {
        let follower = &cluster.followers(0)[0];
        let (mut subscriber, mut leaves) = (follower.connect(), cluster.leader(0).connect());
        subscriber.call("SUBSCRIBE +switch-master");
        time::sleep(SECOND);
        cluster.clerk(0).transfer_leadership(follower.id).unwrap();
        assert_eq!(subscriber.reply().texts()[1], "+switch-master");
        leaves.send("RPUSH jobs left");
        drop(leaves);
        time::sleep(SECOND);
        assert_eq!(follower.connect().call("LLEN jobs").number(), 0);
    });
}
