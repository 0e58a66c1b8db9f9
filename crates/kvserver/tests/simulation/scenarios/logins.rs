//! A node that does not know the users yet grants nothing, and refuses no right password.

use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::sim::network;
use fiber_runtime::time;
use serde_json::json;

use super::scenario;
use crate::client::{Client, Silence, Value};
use crate::cluster::{Cluster, Layout};
use crate::machine::Machine;
use crate::pace::Size;
use crate::simulate::{SETTLE_TIME, within};
use crate::trace;

const SECOND: Duration = Duration::from_secs(1);

const LOAD_TIME: Duration = Duration::from_secs(20);

const RIGHT: [&str; 4] = ["AUTH admin", "AUTH default admin", "AUTH app pw", "HELLO 3 AUTH app pw"];

/// Each of them would give a client without a password something.
const GRANTS: [&str; 10] = [
    "AUTH default wrong",
    "GET k",
    "CLIENT TRACKING ON BCAST",
    "SUBSCRIBE news",
    "MONITOR",
    "CLIENT LIST",
    "CLIENT PAUSE 10",
    "CONFIG GET *",
    "CLUSTER GETKEYSINSLOT 7629 1",
    "SLOWLOG GET",
];

/// Nodes on several machines need it before `default` gets a password.
const SECRET: &str = "cluster_secret=a-secret-of-the-nodes";

fn closable() -> Layout {
    Layout { settings: SECRET.to_owned(), ..Layout::default() }
}

/// A start takes [`LOAD_TIME`].
fn slow(nodes: u64) -> Layout {
    let size = Size { per_byte: Duration::ZERO, per_entry: LOAD_TIME / 200, longest: LOAD_TIME };
    Layout { nodes, size, ..closable() }
}

/// Writes 200 entries, and then gives `default` a password. Returns a client that stays logged in.
fn lock(cluster: &Cluster) -> Client {
    let mut admin = cluster.leader(0).connect();
    admin.call(&["INCR k"; 200].join("\n"));
    assert_eq!(admin.call("ACL SETUSER app on >pw ~* &* +@all").text(), "OK");
    assert_eq!(admin.call("ACL SETUSER default >admin").text(), "OK");
    admin
}

fn restart(cluster: &Cluster, machine: &Arc<Machine>) {
    machine.kill();
    cluster.boot(machine);
    within(SETTLE_TIME, || Client::connect(machine).ok_or(format!("{machine} does not listen")));
}

/// Tries logins and strangers until the node is ready. Returns how many logins got `LOADING`.
fn probe_until_ready(machine: &Arc<Machine>) -> usize {
    let mut admitted = Vec::new();
    let mut postponed = 0;
    while machine.readiness().is_err() {
        for login in RIGHT {
            let mut client = machine.connect();
            match client.call(login).error_code() {
                None => admitted.push(client),
                Some("LOADING") => postponed += 1,
                Some(code) => panic!("{login} gets {code}"),
            }
        }
        for request in GRANTS {
            let reply = machine.connect().call(request);
            assert!(reply.error_code().is_some(), "a stranger gets {reply:?} for {request}");
        }
        time::sleep(SECOND / 10);
    }
    assert!(admitted.len() + postponed > 0, "{machine} was ready at once");
    admitted.iter_mut().for_each(|client| assert_eq!(client.call("GET k").text(), "200"));
    postponed
}

#[test]
fn a_node_that_loads_alone_postpones_logins() {
    scenario(slow(1), |cluster| {
        let node = lock(cluster).machine.clone();
        restart(cluster, &node);
        assert!(node.connect().call("INFO persistence").text().contains("loading:1"));
        assert!(probe_until_ready(&node) > 0);
    });
}

#[test]
fn a_login_waits_for_a_short_load() {
    let size = Size { per_byte: Duration::ZERO, per_entry: SECOND / 100, longest: 2 * SECOND };
    scenario(Layout { size, ..slow(1) }, |cluster| {
        let node = lock(cluster).machine.clone();
        restart(cluster, &node);
        assert_eq!(probe_until_ready(&node), 0);
    });
}

#[test]
fn a_node_that_loads_beside_a_leader_accepts_logins() {
    for (is_wiped, forward) in [(false, "on"), (true, "on"), (false, "off")] {
        scenario(Layout { settings: format!("{SECRET} forward={forward}"), ..slow(3) }, |cluster| {
            let node = cluster.followers(0).remove(0);
            node.kill();
            lock(cluster);
            if is_wiped {
                node.replace_disk();
            }
            restart(cluster, &node);
            if forward == "on" {
                assert_eq!(probe_until_ready(&node), 0);
            } else {
                RIGHT.iter().for_each(|login| assert_eq!(node.connect().call(login).error_code(), None));
                assert!(node.readiness().is_err());
            }
        });
    }
}

#[test]
fn a_shard_that_was_down_during_a_change_admits_no_replaced_password() {
    scenario(Layout { shards: 2, nodes: 1, ..closable() }, |cluster| {
        let node = cluster.members(1).remove(0);
        let mut admin = cluster.leader(0).connect();
        assert_eq!(admin.call("ACL SETUSER app on >old").text(), "OK");
        node.kill();
        assert_eq!(admin.call("ACL SETUSER app resetpass >new").error_code(), Some("UNKNOWN"));
        restart(cluster, &node);
        let mut reply = node.connect().call("AUTH app old");
        while reply.is_unavailable() {
            time::sleep(SECOND / 100);
            reply = node.connect().call("AUTH app old");
        }
        assert_eq!(reply.error_code(), Some("WRONGPASS"));
        assert_eq!(node.connect().call("AUTH app new").text(), "OK");
    });
}

#[test]
fn a_shard_that_returns_without_shard_0_admits_nobody() {
    scenario(Layout { shards: 2, nodes: 3, ..closable() }, |cluster| {
        let (first, second) = (cluster.members(0), cluster.members(1));
        let mut admin = cluster.leader(0).connect();
        assert_eq!(admin.call("ACL SETUSER app on >old").text(), "OK");
        second.iter().for_each(|node| node.kill());
        assert_eq!(admin.call("ACL SETUSER app resetpass >new").error_code(), Some("UNKNOWN"));
        assert_eq!(admin.call("ACL SETUSER default >admin").error_code(), Some("UNKNOWN"));
        first.iter().for_each(|node| node.kill());
        second.iter().for_each(|node| restart(cluster, node));
        cluster.leader(1);
        for node in &second {
            for request in ["AUTH app old", "SCRIPT EXISTS a", "CLIENT LIST", "SUBSCRIBE news"] {
                assert!(node.connect().call(request).is_unavailable(), "{node}: {request}");
            }
            assert!(node.readiness().is_err_and(|reason| reason.contains("shard 0 has not confirmed")));
        }
        first.iter().for_each(|node| restart(cluster, node));
        for node in &second {
            within(SETTLE_TIME, || node.readiness());
            assert_eq!(decided(node, "AUTH app old").error_code(), Some("WRONGPASS"));
            assert_eq!(decided(node, "CLIENT LIST").error_code(), Some("NOAUTH"));
        }

        // A single node needs only its leader.
        first.iter().for_each(|node| node.kill());
        let follower = cluster.followers(1).remove(0);
        restart(cluster, &follower);
        assert_eq!(decided(&follower, "AUTH app new").text(), "OK");
        first.iter().for_each(|node| restart(cluster, node));
    });
}

/// The first reply that is no transient error.
fn decided(node: &Arc<Machine>, request: &str) -> Value {
    within(SETTLE_TIME, || {
        Some(node.connect().call(request)).filter(|it| !it.is_unavailable()).ok_or(format!("{node} waits"))
    })
}

#[test]
fn a_node_that_returns_from_a_gap_trusts_no_old_password() {
    let size = Size { per_byte: SECOND / 100_000, per_entry: Duration::ZERO, longest: SECOND };
    let settings = "snapshot_log_bytes=64KiB trailing_entries=0".to_owned();
    for is_frozen in [true, false] {
        scenario(Layout { size, settings: format!("{SECRET} {settings}"), ..Layout::default() }, |cluster| {
            let node = cluster.followers(0).remove(0);
            assert_eq!(node.connect().call("GET k"), Value::Null);
            if is_frozen {
                node.freeze()
            } else {
                cluster.isolate(&node)
            }
            let mut admin = lock(cluster);
            for _ in 0..30 {
                admin.call(&format!("SET large {}", "x".repeat(100_000)));
                time::sleep(2 * SECOND);
            }
            if is_frozen {
                node.thaw()
            } else {
                cluster.reconnect(&node)
            }
            while cluster.members(0).iter().any(|it| it.readiness().is_err()) {
                for request in ["ACL SETUSER eve on nopass", "CONFIG SET maxmemory 1", "GET k"] {
                    let reply = node.connect().call(request);
                    assert!(reply.error_code().is_some(), "a stranger gets {reply:?} for {request}");
                }
                time::sleep(SECOND / 100);
            }
            assert!(trace::count("installed a snapshot") > 0);
        });
    }
}

#[test]
fn connections_of_the_first_moments_stay_logged_in_when_the_first_password_is_set() {
    scenario(Layout { nodes: 1, ..Layout::default() }, |cluster| {
        let node = cluster.leader(0);
        restart(cluster, &node);
        cluster.await_health();
        let [mut idle, mut admin] = [(); 2].map(|()| node.connect());
        assert_eq!(admin.call("PING\nACL SETUSER default >admin").text(), "OK");
        assert_eq!([admin.call("GET k"), idle.call("GET k")], [Value::Null, Value::Null]);
    });
}

#[test]
fn a_stranger_gains_nothing_if_the_node_catches_up_within_its_batch() {
    scenario(Layout { nodes: 1, ..Layout::default() }, |cluster| {
        let node = lock(cluster).machine.clone();
        node.kill();
        cluster.boot(&node);
        let mut stranger = loop {
            match Client::connect(&node) {
                Some(client) => break client,
                None => time::sleep(SECOND / 10_000),
            }
        };
        // Each question waits for a leader.
        let reply = stranger.call(&format!("{}ACL SETUSER eve on nopass", "SENTINEL MASTERS\n".repeat(20)));
        assert!(reply.error_code().is_some(), "{reply:?}");
    });
}

#[test]
fn a_node_that_starts_without_a_majority_trusts_no_stored_password() {
    scenario(closable(), |cluster| {
        let mut admin = lock(cluster);
        let node = cluster.followers(0).remove(0);
        time::sleep(SECOND);
        node.kill();
        assert_eq!(admin.call("ACL SETUSER app resetpass >new").text(), "OK");
        cluster.isolate(&node);
        restart(cluster, &node);
        time::sleep(5 * SECOND);
        for request in ["AUTH app pw", "AUTH app new", "AUTH admin"] {
            assert_eq!(node.connect().call(request).error_code(), Some("LOADING"), "{request}");
        }
    });
}

/// Nodes that take a snapshot after each large value.
fn with_snapshots() -> Layout {
    Layout { settings: format!("{SECRET} snapshot_log_bytes=64KiB"), ..Layout::default() }
}

/// Starts a follower that is cut off, and whose snapshot has a password that the cluster has
/// dropped.
fn start_with_a_dropped_password(cluster: &Cluster) -> Arc<Machine> {
    let node = cluster.followers(0).remove(0);
    let mut admin = lock(cluster);
    for _ in 0..5 {
        admin.call(&format!("SET large {}", "x".repeat(100_000)));
        time::sleep(2 * SECOND);
    }
    node.kill();
    assert_eq!(admin.call("DEL k\nACL SETUSER default nopass").text(), "OK");
    cluster.isolate(&node);
    restart(cluster, &node);
    time::sleep(SECOND);
    node
}

#[test]
fn a_node_that_starts_demands_no_password_that_the_cluster_has_dropped() {
    scenario(with_snapshots(), |cluster| {
        let node = start_with_a_dropped_password(cluster);
        for request in ["HELLO 3", "PING", "GET k"] {
            assert!(node.connect().call(request).invites_retry(), "{request}");
        }
        cluster.reconnect(&node);
        cluster.await_health();
        assert_eq!(node.connect().call("PING").text(), "PONG");
    });
}

#[test]
fn the_wait_of_a_pipeline_for_the_users_ends_with_its_deadline() {
    let settings = format!("{SECRET} password=conf request_timeout_ms=500");
    scenario(Layout { settings, ..Layout::default() }, |cluster| {
        let node = cluster.followers(0).remove(0);
        cluster.isolate(&node);
        restart(cluster, &node);
        // A part that the node reads later has a deadline of its own.
        network::set_splits(false);
        let (mut client, began) = (node.connect(), time::now());
        assert!(client.call(&["PING"; 20].join("\n")).invites_retry());
        assert!(time::now() - began < 3 * SECOND / 4, "{:?}", time::now() - began);
    });
}

#[test]
fn no_write_overtakes_a_command_that_a_node_has_refused_while_it_starts() {
    for first in ["SELECT 1", "HELLO 3"] {
        scenario(with_snapshots(), move |cluster| {
            let node = start_with_a_dropped_password(cluster);
            network::set_splits(false);
            let mut client = node.connect();
            client.send(&format!("{first}\nSET k v"));
            // `HELLO` is refused at once, and other commands after a second.
            time::sleep(if first == "HELLO 3" { SECOND / 10 } else { 3 * SECOND / 2 });
            cluster.reconnect(&node);
            assert!(client.reply().is_unavailable(), "{first}");
            assert!(client.reply().is_unavailable(), "{first}");
            cluster.await_health();
            assert_eq!(node.connect().call("GET k"), Value::Null);
        });
    }
}

#[test]
fn a_write_does_not_wait_for_a_later_question_to_a_silent_node() {
    scenario(closable(), |cluster| {
        cluster.await_health();
        let leader = cluster.leader(0);
        let [mut writer, mut reader] = [leader.connect(), leader.connect()];
        cluster.followers(0)[0].freeze();
        network::set_splits(false);
        writer.send("SET k v\nCLIENT LIST");
        time::sleep(SECOND / 5);
        assert_eq!(reader.call("GET k").text(), "v");
    });
}

#[test]
fn a_node_that_is_cut_off_calls_no_password_wrong() {
    scenario(closable(), |cluster| {
        let mut admin = lock(cluster);
        let node = cluster.followers(0).remove(0);
        time::sleep(SECOND);
        cluster.isolate(&node);
        assert_eq!(admin.call("ACL SETUSER app resetpass >new").text(), "OK");
        time::sleep(5 * SECOND);
        assert!(node.connect().call("AUTH app new").invites_retry());
        let [mut right, mut outdated] = ["AUTH admin", "AUTH app pw"].map(|login| {
            let mut client = node.connect();
            assert_eq!(client.call(login).text(), "OK");
            client
        });
        cluster.reconnect(&node);
        cluster.await_health();
        assert_eq!(outdated.receive(SECOND), Err(Silence::Closed));
        assert_eq!(right.call("GET k").text(), "200");
    });
}

#[test]
fn a_user_loses_its_rights_at_a_node_that_serves_through_another_one() {
    scenario(closable(), |cluster| {
        let mut admin = lock(cluster);
        let [leader, node] = [cluster.leader(0), cluster.followers(0).remove(0)];
        let mut app = node.connect();
        assert_eq!(app.call("AUTH app pw").text(), "OK");
        network::cut(&leader.host, &node.host);
        network::cut(&node.host, &leader.host);
        time::sleep(10 * SECOND);
        assert_eq!(app.call("GET k").text(), "200");
        assert_eq!(admin.call("ACL SETUSER app -@all").text(), "OK");
        assert_eq!(app.call("GET k").error_code(), Some("NOPERM"));
    });
}

#[test]
fn a_new_shard_ends_the_logins_that_its_cluster_would_refuse() {
    for is_locked in [true, false] {
        scenario(closable(), |cluster| {
            let mut admin = if is_locked { lock(cluster) } else { cluster.leader(0).connect() };
            assert_eq!(admin.call("SET k 200").text(), "OK");
            let shard = cluster.start_empty();
            cluster.await_health();
            let mut early = Vec::from_iter(cluster.members(shard).iter().map(Machine::connect));
            early.iter_mut().for_each(|client| assert_eq!(client.call("GET k"), Value::Null));
            within(SETTLE_TIME, || cluster.change_shards(&json!("Enable")));
            within(SETTLE_TIME, || cluster.change_shards(&json!({ "Add": cluster.peer_ports(shard) })));
            time::sleep(SECOND);
            for mut client in early {
                client.send("GET k");
                let expected = if is_locked { Err(Silence::Closed) } else { Ok(Value::Text("200".into())) };
                assert_eq!(client.receive(SECOND), expected);
                if is_locked {
                    assert_eq!(client.machine.connect().call("AUTH app pw\nGET k").text(), "200");
                }
            }
        });
    }
}

/// Settings, scripts, functions and the keys of other shards are never "none" while a node loads.
#[test]
fn a_node_that_loads_reports_what_the_cluster_has_or_nothing() {
    for shards in [1, 2] {
        scenario(Layout { shards, ..slow(3) }, |cluster| {
            let node = cluster.followers(shards - 1).remove(0);
            let mut admin = cluster.leader(shards - 1).connect();
            admin.call(&["PUBLISH filler x"; 200].join("\n"));
            admin.call("SET k v\nCONFIG SET maxmemory-policy allkeys-lru notify-keyspace-events KEA");
            let digest = admin.call("SCRIPT LOAD \"return 1\"").text().to_owned();
            let library = "#!lua name=lib\nredis.register_function('one', function() return 1 end)";
            let length = library.len();
            admin.send_bytes(
                format!("*3\r\n$8\r\nFUNCTION\r\n$4\r\nLOAD\r\n${length}\r\n{library}\r\n").as_bytes(),
            );
            assert_eq!(admin.reply().text(), "lib");
            let mut other = cluster.leader(0).connect();
            other.call("CLIENT SETNAME elsewhere\nSUBSCRIBE news");
            let mut blocked = cluster.leader(0).connect();
            let blocked_id = blocked.call("CLIENT ID").number();
            blocked.send("BLPOP jobs 0");
            let requests = [
                "CONFIG GET maxmemory-policy".to_owned(),
                "CONFIG GET notify*".to_owned(),
                format!("SCRIPT EXISTS {digest}"),
                format!("EVALSHA {digest} 0"),
                "FUNCTION LIST".to_owned(),
                "DBSIZE".to_owned(),
                "KEYS *".to_owned(),
                "PUBSUB NUMSUB news".to_owned(),
                "CLUSTER SLOTS".to_owned(),
            ];
            let mut expected = Vec::from_iter(requests.iter().map(|request| admin.call(request)));
            let ranges =
                |slots: &Value| Vec::from_iter(slots.items().iter().map(|it| it.items()[..2].to_vec()));
            let slots = ranges(&expected.pop().unwrap());
            restart(cluster, &node);
            assert!(node.readiness().is_err());
            while node.readiness().is_err() {
                for (index, request) in requests.iter().enumerate() {
                    match node.connect().call(request) {
                        reply if reply.is_unavailable() => {}
                        reply if index == expected.len() => assert_eq!(ranges(&reply), slots),
                        reply => assert_eq!(reply, expected[index], "{request}"),
                    }
                }
                let list = node.connect().call(&format!("CLIENT LIST ID {blocked_id}"));
                assert!(list.is_unavailable() || list.text().contains("cmd=blpop"), "{list:?}");
                time::sleep(SECOND / 10);
            }
        });
    }
}

#[test]
fn a_password_is_refused_while_the_nodes_of_several_machines_have_no_secret() {
    scenario(Layout::default(), |cluster| {
        let mut admin = cluster.followers(0).remove(0).connect();
        for rule in [">pw", "off", "resetpass"] {
            let reply = admin.call(&format!("ACL SETUSER default {rule}"));
            assert!(format!("{reply:?}").contains("has no cluster secret"), "{reply:?}");
        }
        cluster.await_health();
        assert_eq!(cluster.leader(0).connect().call("SET k v").text(), "OK");
    });
}

#[test]
fn a_node_that_refuses_other_machines_by_default_is_not_ready_until_there_is_a_password() {
    scenario(closable(), |cluster| {
        let node = cluster.followers(0).remove(0);
        node.stop();
        cluster.boot_with(&node, |config| {
            config.settings.protected_mode = true;
            config.settings.names_protected_mode = false;
        });
        let is_protected = |reason: &String| reason.contains("other machines are refused at the Redis port");
        within(SETTLE_TIME, || node.readiness().err().filter(is_protected).ok_or("another state".to_owned()));
        assert_eq!(node.connect().reply().error_code(), Some("DENIED"));
        assert_eq!(cluster.leader(0).connect().call("ACL SETUSER default >admin").text(), "OK");
        within(SETTLE_TIME, || node.readiness());
        assert_eq!(node.connect().call("AUTH admin").text(), "OK");
    });
}
