//! `CLIENT` commands about the connections of other nodes, as behind a load balancer.

use std::io::{Read as _, Write as _};
use std::time::Duration;

use fiber_runtime::net::TcpStream;
use fiber_runtime::sim::network;
use fiber_runtime::time;

use super::scenario;
use crate::client::{Client, Silence, Value};
use crate::cluster::{Cluster, Layout};
use crate::machine::RESP_PORT;

const SECOND: Duration = Duration::from_secs(1);

fn two_shards() -> Layout {
    Layout { shards: 2, ..Layout::default() }
}

fn with_id(mut client: Client) -> (Client, usize) {
    let id = client.call("CLIENT ID").number();
    (client, id)
}

fn listed(client: &mut Client, filter: &str) -> Vec<usize> {
    let id = |line: &str| line.split([' ', '=']).nth(1).unwrap().parse().unwrap();
    let mut ids: Vec<usize> = client.call(&format!("CLIENT LIST {filter}")).text().lines().map(id).collect();
    ids.sort_unstable();
    ids
}

#[test]
fn a_client_id_names_the_same_client_at_every_node() {
    scenario(two_shards(), |cluster| {
        let machines = cluster.machines();
        for machine in &machines {
            let mut operator = machine.connect();
            let (mut client, id) = with_id(machines[0].connect());
            assert_eq!(listed(&mut operator, &format!("ID {id}")), [id]);
            client.send("BLPOP queue 0");
            time::sleep(SECOND);
            assert_eq!(operator.call(&format!("CLIENT UNBLOCK {id} ERROR")), Value::Integer(1));
            assert_eq!(client.reply().error_code(), Some("UNBLOCKED"));
            assert_eq!(operator.call(&format!("CLIENT UNBLOCK {id}")), Value::Integer(0));
            assert_eq!(operator.call(&format!("CLIENT KILL ID {id}")), Value::Integer(1));
            assert_eq!(client.receive(SECOND), Err(Silence::Closed));
            assert_eq!(operator.call(&format!("CLIENT KILL ID {id}")), Value::Integer(0));
            assert_eq!(operator.call(&format!("CLIENT TRACKING ON REDIRECT {id}")).error_code(), Some("ERR"));
        }
    });
}

#[test]
fn filters_apply_to_the_connections_of_all_shards() {
    scenario(two_shards(), |cluster| {
        let (mut clients, mut ids): (Vec<_>, Vec<_>) =
            cluster.machines().iter().map(|it| with_id(it.connect())).unzip();
        clients[4].call("SUBSCRIBE news");
        assert_eq!(listed(&mut clients[0], "TYPE pubsub"), [ids[4]]);
        ids.sort_unstable();
        assert_eq!(listed(&mut clients[0], ""), ids);
        time::sleep(10 * SECOND);
        let mut young = cluster.machines()[5].connect();
        assert_eq!(young.call("PING").text(), "PONG");
        assert_eq!(clients[0].call("CLIENT KILL MAXAGE 10"), Value::Integer(5));
        assert_eq!(listed(&mut young, "").len(), 2);
    });
}

#[test]
fn a_redis_replica_has_a_type_of_its_own() {
    scenario(Layout::default(), |cluster| {
        let (mut replica, id) = with_id(cluster.followers(0)[0].connect());
        replica.send("REPLCONF capa eof capa psync2");
        replica.reply();
        replica.send("PSYNC ? -1");
        time::sleep(SECOND);
        let mut operator = cluster.leader(0).connect();
        assert_eq!(listed(&mut operator, "TYPE replica"), [id]);
        assert!(operator.call(&format!("CLIENT LIST ID {id}")).text().contains(" flags=S "));
        assert_eq!(operator.call("CLIENT KILL TYPE normal"), Value::Integer(0));
        assert_eq!(operator.call("CLIENT KILL TYPE slave"), Value::Integer(1));
    });
}

#[test]
fn a_node_that_stops_gives_a_slow_replica_its_last_write() {
    scenario(Layout { nodes: 1, ..Layout::default() }, |cluster| {
        let node = cluster.leader(0);
        let mut replica = TcpStream::connect(node.resp_address()).unwrap();
        replica.write_all(b"REPLCONF capa eof\r\nPSYNC ? -1\r\n").unwrap();
        time::sleep(SECOND);
        replica.write_all(b"*3\r\n$8\r\nREPLCONF\r\n$3\r\nACK\r\n$1\r\n0\r\n").unwrap();
        let mut writer = node.connect();
        for key in 0..8 {
            assert_eq!(writer.call(&format!("SETRANGE {key} 500000 x")).number(), 500_001);
        }
        assert_eq!(writer.call("SET last-write 1").text(), "OK");
        let reader = fiber_runtime::spawn(move || {
            time::sleep(SECOND);
            let mut stream = Vec::new();
            replica.read_to_end(&mut stream).map(|_| stream)
        });
        node.stop();
        let stream = reader.join().unwrap().unwrap();
        assert!(String::from_utf8_lossy(&stream).contains("last-write"), "{} bytes", stream.len());
    });
}

#[test]
fn the_cluster_port_knows_only_the_clients_of_its_node() {
    scenario(two_shards(), |cluster| {
        let machines = cluster.machines();
        let (mut other, other_id) = with_id(machines[1].connect());
        let (mut client, id) = with_id(Client::connect_to(&machines[0], RESP_PORT + 10_000).unwrap());
        assert_eq!(listed(&mut client, ""), [id]);
        assert_eq!(client.call("CLIENT KILL TYPE normal"), Value::Integer(0));
        for request in ["KILL ID", "UNBLOCK", "LIST ID", "TRACKING ON REDIRECT"] {
            assert_eq!(
                client.call(&format!("CLIENT {request} {other_id}")).error_code(),
                Some("ERR"),
                "{request}"
            );
        }
        assert_eq!(other.call("PING").text(), "PONG");
    });
}

#[test]
fn a_node_that_is_down_is_left_out_of_a_list_and_named_by_a_kill() {
    scenario(Layout::default(), |cluster| {
        let followers = cluster.followers(0);
        let (mut operator, own) = with_id(cluster.leader(0).connect());
        let (_unreached, unreached) = with_id(followers[0].connect());
        let (mut reached, _) = with_id(followers[1].connect());
        cluster.isolate(&followers[0]);
        let silence = format!("ERR node {} does not answer", followers[0].id);
        assert_eq!(operator.call("CLIENT LIST"), Value::Error(silence.clone()), "it is not known to be down");
        let closed = format!("{silence}. Connections closed at the other nodes: 1");
        assert_eq!(operator.call("CLIENT KILL TYPE normal"), Value::Error(closed));
        assert_eq!(reached.receive(SECOND), Err(Silence::Closed));
        time::sleep(5 * SECOND);
        assert_eq!(listed(&mut operator, ""), [own]);
        let down = format!("ERR node {} is down", followers[0].id);
        assert_eq!(operator.call(&format!("CLIENT UNBLOCK {unreached}")), Value::Error(down));
    });
}

/// Returns a client of the first leader that has read `price`, and its receiver at another node.
fn cache(cluster: &Cluster, receiver: Client) -> (Client, Client) {
    let (mut receiver, id) = with_id(receiver);
    receiver.call("SUBSCRIBE __redis__:invalidate");
    let mut reader = cluster.leader(0).connect();
    assert_eq!(reader.call(&format!("HELLO 3\nCLIENT TRACKING ON REDIRECT {id}")).text(), "OK");
    reader.call("GET price");
    (reader, receiver)
}

#[test]
fn invalidations_reach_a_receiver_at_another_node_until_it_leaves() {
    scenario(Layout { settings: "split_requests=on".to_owned(), ..two_shards() }, |cluster| {
        // A node empties the caches when it begins to fetch the changes of another shard.
        let mut first = cluster.leader(0).connect();
        first.call("HELLO 3\nCLIENT TRACKING ON");
        time::sleep(3 * SECOND);
        let (mut reader, mut receiver) = cache(cluster, cluster.members(1)[0].connect());
        let mut writer = cluster.followers(0)[0].connect();
        writer.call("SET price 1");
        assert_eq!(receiver.reply().texts(), ["message", "__redis__:invalidate", "price"]);
        writer.call("FLUSHALL");
        assert_eq!(receiver.reply().items()[2], Value::Null);
        assert!(!reader.call("GET price\nCLIENT TRACKINGINFO").texts().contains(&"broken_redirect"));
        time::sleep(SECOND);
        drop(receiver);
        time::sleep(SECOND);
        reader.call("GET price");
        writer.call("SET price 2");
        assert_eq!(reader.reply().texts(), ["tracking-redir-broken"]);
        assert!(reader.call("CLIENT TRACKINGINFO").texts().contains(&"broken_redirect"));
    });
}

/// Runs `body` with a reader at the leader that has tracking with `options`, and its receiver: at
/// the same node, and then at another one.
fn with_redirect(options: &str, body: impl Fn(&Cluster, Client, Client) + Sync) {
    for is_near in [true, false] {
        scenario(Layout::default(), |cluster| {
            let node = if is_near { cluster.leader(0) } else { cluster.followers(0).remove(0) };
            let (receiver, id) = with_id(node.connect());
            let mut reader = cluster.leader(0).connect();
            assert_eq!(reader.call(&format!("CLIENT TRACKING ON {options} REDIRECT {id}")).text(), "OK");
            body(cluster, reader, receiver);
        });
    }
}

#[test]
fn a_receiver_with_resp3_needs_no_subscription() {
    for options in ["", "BCAST", "OPTOUT", "NOLOOP"] {
        with_redirect(options, |cluster, mut reader, mut receiver| {
            receiver.call("HELLO 3");
            for _ in 0..2 {
                reader.call("GET price");
                cluster.followers(0)[1].connect().call("INCR price");
                assert_eq!(receiver.reply().texts(), ["invalidate", "price"], "{options}");
            }
            assert_eq!(receiver.call("PING").text(), "PONG");
        });
    }
}

#[test]
fn the_first_invalidations_of_a_receiver_name_their_keys_however_many_they_are() {
    scenario(Layout::default(), |cluster| {
        let keys = Vec::from_iter((1000..1400).map(|number| number.to_string()));
        for node in [cluster.leader(0), cluster.followers(0).remove(0)] {
            let (mut receiver, id) = with_id(node.connect());
            receiver.call("HELLO 3");
            let mut reader = cluster.leader(0).connect();
            reader.call(&format!("CLIENT TRACKING ON REDIRECT {id}\nMGET {}", keys.join(" ")));
            cluster.leader(0).connect().call(&format!("MSET {} 1", keys.join(" 1 ")));
            keys.iter().for_each(|key| assert_eq!(receiver.reply().texts(), ["invalidate", key.as_str()]));
        }
    });
}

#[test]
fn a_read_of_a_key_that_its_request_does_not_name_is_invalidated() {
    scenario(Layout::default(), |cluster| {
        let mut writer = cluster.leader(0).connect();
        writer.call("RPUSH items 1");
        for read in [
            "EVAL_RO \"return redis.call('get', 'price1')\" 1 items",
            "MULTI\nEVAL \"return redis.call('get', 'price1')\" 0\nEXEC",
            "SORT_RO items GET price*",
        ] {
            let mut reader = cluster.followers(0)[0].connect();
            assert_eq!(reader.receive(SECOND), Err(Silence::TimedOut));
            reader.call("HELLO 3\nCLIENT TRACKING ON");
            reader.call(read);
            writer.call("INCR price1");
            let push = reader.reply();
            assert!(matches!(&push, Value::Push(parts) if parts[1] == Value::Null), "{read}: {push:?}");
            writer.call("INCR price1");
            assert_eq!(reader.receive(SECOND), Err(Silence::TimedOut), "{read}");
        }
    });
}

#[test]
fn the_reply_to_a_blocked_read_is_not_cached_for_ever() {
    for options in ["", "BCAST"] {
        scenario(Layout::default(), |cluster| {
            let mut reader = cluster.followers(0)[0].connect();
            reader.call(&format!("HELLO 3\nCLIENT TRACKING ON {options}"));
            reader.send("XREAD BLOCK 0 STREAMS prices 0");
            assert_eq!(reader.receive(SECOND), Err(Silence::TimedOut));
            // This invalidates the key, and the reader goes on waiting.
            cluster.leader(0).connect().call("XGROUP CREATE prices group 0 MKSTREAM");
            assert_eq!(reader.reply().texts(), ["invalidate", "prices"]);
            cluster.leader(0).connect().call("XADD prices * price 1");
            while matches!(reader.reply(), Value::Push(_)) {}
            assert_eq!(reader.reply().texts(), ["invalidate", "prices"], "{options}");
        });
    }
}

#[test]
fn an_idle_connection_with_resp3_can_be_killed() {
    scenario(Layout::default(), |cluster| {
        let (mut idle, id) = with_id(cluster.leader(0).connect());
        idle.call("HELLO 3");
        assert_eq!(cluster.leader(0).connect().call(&format!("CLIENT KILL ID {id}")), Value::Integer(1));
        assert_eq!(idle.receive(SECOND), Err(Silence::Closed));
    });
}

#[test]
fn a_receiver_that_subscribes_later_gets_the_earlier_invalidations() {
    with_redirect("BCAST", |cluster, mut reader, mut receiver| {
        cluster.leader(0).connect().call("INCR price");
        assert_eq!(receiver.receive(SECOND), Err(Silence::TimedOut));
        assert_eq!(receiver.call("SUBSCRIBE __redis__:invalidate").texts()[0], "subscribe");
        assert_eq!(receiver.reply().texts(), ["message", "__redis__:invalidate", "price"]);
        assert_eq!(reader.call("GET price").text(), "1");
    });
}

#[test]
fn a_reader_is_disconnected_if_its_receiver_does_not_listen() {
    for requests in [
        "PING",
        "SUBSCRIBE __redis__:invalidate\nUNSUBSCRIBE",
        "HELLO 3\nRESET",
        "QUIT",
        "HELLO 3\nBLPOP a 0",
    ] {
        with_redirect("", |cluster, mut reader, mut receiver| {
            receiver.send(requests);
            while receiver.receive(SECOND).is_ok() {}
            reader.call("GET price");
            cluster.leader(0).connect().call("INCR price");
            assert_eq!(reader.receive(SECOND), Err(Silence::Closed), "{requests}");
        });
    }
}

#[test]
fn a_reader_with_resp2_and_without_a_receiver_is_disconnected_at_its_first_invalidation() {
    scenario(Layout::default(), |cluster| {
        let mut reader = cluster.leader(0).connect();
        reader.call("CLIENT TRACKING ON\nGET price");
        cluster.leader(0).connect().call("INCR price");
        assert_eq!(reader.receive(SECOND), Err(Silence::Closed));
    });
}

#[test]
fn a_redirected_invalidation_does_not_overtake_the_reply_to_its_read() {
    with_redirect("", |cluster, mut reader, mut receiver| {
        receiver.call("SUBSCRIBE __redis__:invalidate");
        cluster.members(0).iter().for_each(|node| node.disk().set_sync_latency(SECOND / 20, SECOND / 20));
        // `WATCH` splits the batch, so the second write begins after the invalidation.
        network::set_splits(false);
        reader.send("GET price\nINCR price\nWATCH price\nINCR other\nGET price");
        assert_eq!(receiver.reply().texts(), ["message", "__redis__:invalidate", "price"]);
        (0..5).for_each(|index| assert!(reader.receive(SECOND / 50).is_ok(), "reply {index} is late"));
    });
}

#[test]
fn a_reader_is_disconnected_if_its_invalidation_cannot_be_delivered() {
    scenario(Layout::default(), |cluster| {
        let far = cluster.followers(0).remove(0);
        let (mut reader, _receiver) = cache(cluster, far.connect());
        cluster.isolate(&far);
        assert_eq!(reader.receive(10 * SECOND), Err(Silence::TimedOut));
        reader.machine.connect().call("SET price 1");
        assert_eq!(reader.receive(6 * SECOND), Err(Silence::Closed));
    });
}

#[test]
fn a_reader_is_disconnected_if_too_many_invalidations_wait() {
    scenario(Layout { settings: "request_timeout_ms=60000".into(), ..Layout::default() }, |cluster| {
        let far = cluster.followers(0).remove(0);
        let (_receiver, id) = with_id(far.connect());
        let mut writer = cluster.leader(0).connect();
        let mut readers = Vec::from_iter((0..100).map(|_| cluster.leader(0).connect()));
        for reader in &mut readers {
            assert_eq!(reader.call(&format!("CLIENT TRACKING ON BCAST REDIRECT {id}")).text(), "OK");
        }
        cluster.isolate(&far);
        for number in 0..10 {
            writer.call(&format!("SET {number:010000} 1"));
        }
        assert_eq!(readers[99].receive(SECOND), Err(Silence::Closed));
    });
}

#[test]
fn info_counts_subscribers_awaited_keys_and_denials() {
    scenario(Layout::default(), |cluster| {
        let mut clients = [(); 4].map(|()| cluster.leader(0).connect());
        clients[0].call("PSUBSCRIBE a*");
        clients[1].send("BLPOP a b 0");
        clients[2].send("BLPOP b c 0");
        clients[3].call("AUTH nobody secret\nACL LOG RESET");
        time::sleep(SECOND);
        let info = clients[3].call("INFO");
        for line in [
            "pubsub_clients:1",
            "total_blocking_keys:3",
            "acl_access_denied_auth:1",
            "acl_access_denied_key:0",
        ] {
            assert!(info.text().lines().any(|own| own == line), "{line}");
        }
    });
}
