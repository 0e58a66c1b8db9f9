//! Reads at every node, zones, and the answers of a Sentinel.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use moon_tests::cluster::{Cluster, Options, PATIENCE};
use moon_tests::http;
use moon_tests::resp::Client;
use moon_tests::wait::wait_until;

use super::redis_waiting::{call, next};

/// How many batches of a kind a node has read from its own state.
fn own_reads(cluster: &Cluster, node: usize, kind: &str) -> u64 {
    let name = format!("kv_replica_reads_total{{kind=\"{kind}\"}} ");
    let metrics = http::get(cluster.addresses(node).http, "/metrics", PATIENCE).unwrap().1;
    metrics.lines().find_map(|line| line.strip_prefix(&name)).unwrap().parse().unwrap()
}

/// Retries a command that was not executed.
fn insist(client: &mut Client, command: &str) -> String {
    let mut reply = String::new();
    wait_until(command, PATIENCE, || {
        reply = call(client, command);
        !reply.starts_with("CLUSTERDOWN") && !reply.starts_with("TRYAGAIN")
    });
    reply
}

#[test]
fn a_follower_reads_its_own_state_and_sees_every_acknowledged_write_and_expiry() {
    let mut cluster = Cluster::start(&Options::nodes(3));
    let leader = cluster.wait_for_leader();
    let follower = (leader + 1) % 3;
    let (mut writer, mut reader) = (cluster.client(leader), cluster.client(follower));
    for _ in 0..200 {
        let count = insist(&mut writer, "INCR count");
        assert_eq!(insist(&mut reader, "GET count"), count);
    }
    assert!(own_reads(&cluster, follower, "linearizable") > 0);
    for _ in 0..20 {
        insist(&mut writer, "SET short v PX 5");
        wait_until("the expiry", PATIENCE, || call(&mut reader, "GET short") == "nil");
        assert_eq!(insist(&mut writer, "EXISTS short"), "0");
    }
}

#[test]
fn local_reads_see_own_writes_and_end_at_their_bound() {
    let mut cluster = Cluster::start(&Options::nodes(3));
    let leader = cluster.wait_for_leader();
    let follower = (leader + 1) % 3;
    let [mut patient, mut strict, mut plain] =
        [(); 3].map(|()| Client::new(cluster.addresses(follower).resp, PATIENCE));
    assert!(call(&mut patient, "READONLY STALE 0").starts_with("ERR the bound"));
    assert_eq!(call(&mut patient, "READONLY STALE 600000"), "OK");
    assert_eq!(call(&mut strict, "READONLY STALE 200"), "OK");
    let mut count = String::new();
    for _ in 0..100 {
        count = insist(&mut patient, "INCR count");
        assert_eq!(insist(&mut patient, "GET count"), count);
    }
    wait_until("a local read", PATIENCE, || {
        let before = own_reads(&cluster, follower, "local");
        call(&mut patient, "GET count") == count && own_reads(&cluster, follower, "local") > before
    });

    [leader, (leader + 2) % 3].into_iter().for_each(|node| cluster.kill(node));
    assert_eq!(call(&mut patient, "GET count"), count);
    wait_until("the end of the bound", PATIENCE, || {
        call(&mut strict, "GET count").starts_with("CLUSTERDOWN")
    });
    assert!(call(&mut plain, "GET count").starts_with("CLUSTERDOWN"));
}

#[test]
fn the_preferred_zone_leads_and_its_loss_under_load_loses_no_write() {
    let zones = ["a", "a", "b", "b", "c"].into_iter().enumerate();
    let options =
        zones.fold(Options::nodes(5), |all, (node, zone)| all.set(&format!("node{node}zone"), zone));
    let mut cluster = Cluster::start(&options.set("preferred_zone", "b").set("request_timeout_ms", 30_000));
    wait_until("a leader in the zone b", PATIENCE, || matches!(cluster.leader(), Some(2 | 3)));
    let kvctl = |cluster: &Cluster, arguments: &[&str]| {
        let mut command = std::process::Command::new(cluster.command(0).get_program());
        let endpoint = cluster.addresses(0).rpc.to_string();
        let output = command.args(["ctl", "-e", &endpoint]).args(arguments).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    wait_until("all zones", PATIENCE, || {
        kvctl(&cluster, &["status"]).contains("2 voters may fail; one of these zones may fail: a, b, c")
    });
    let refusal = kvctl(&cluster, &["member", "remove", "4"]);
    assert!(refusal.contains("survives the loss of the zone a now"), "{refusal}");

    let (acknowledged, stop, mut client) =
        (AtomicU64::new(0), AtomicBool::new(false), Client::new(cluster.addresses(4).resp, PATIENCE));
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                let count = acknowledged.load(Ordering::Relaxed) + 1;
                assert_eq!(insist(&mut client, "INCR count"), count.to_string());
                acknowledged.store(count, Ordering::Relaxed);
            }
        });
        let go_on = |until| {
            wait_until("writes", PATIENCE, || {
                acknowledged.load(Ordering::Relaxed) >= until || writer.is_finished()
            })
        };
        go_on(50);
        [2, 3].into_iter().for_each(|node| cluster.kill(node));
        go_on(acknowledged.load(Ordering::Relaxed) + 50);
        stop.store(true, Ordering::Relaxed);
    });
    assert_eq!(insist(&mut cluster.client(0), "GET count"), acknowledged.into_inner().to_string());
    wait_until("the loss", PATIENCE, || {
        kvctl(&cluster, &["status"])
            .contains("no voter may fail; one of these zones may fail: b; these zones must not fail: a, c")
    });
}

#[test]
fn every_node_is_a_sentinel_and_one_that_is_cut_off_closes_its_clients() {
    let mut cluster = Cluster::start(&Options::nodes(3).set("cluster", "orders"));
    let leader = cluster.wait_for_leader();
    let place = |cluster: &Cluster, node| cluster.addresses(node).resp.to_string().replace(':', " ");
    let follower = (leader + 1) % 3;
    let [mut asking, mut subscriber] = [(); 2].map(|()| cluster.client(follower));
    assert_eq!(call(&mut asking, "SENTINEL GET-MASTER-ADDR-BY-NAME other"), "nil");
    assert_eq!(call(&mut asking, "SENTINEL MASTER other"), "ERR No such master with that name");
    let old = place(&cluster, leader);
    wait_until("the master", PATIENCE, || {
        call(&mut asking, "SENTINEL GET-MASTER-ADDR-BY-NAME orders") == old
    });
    assert_eq!(call(&mut subscriber, "SUBSCRIBE +switch-master"), "subscribe +switch-master 1");
    // The setting that says so is the only key.
    wait_until("the use of Sentinel", PATIENCE, || {
        cluster.status(leader).is_some_and(|it| it.number("live_bytes") > 0)
    });

    cluster.kill(leader);
    let message = next(&mut subscriber);
    let fits = |node| message == format!("message +switch-master orders {old} {}", place(&cluster, node));
    assert!(fits(follower) || fits((leader + 2) % 3), "{message}");

    cluster.kill((leader + 2) % 3);
    wait_until("the end of the connection", PATIENCE, || asking.call(&["PING"]).is_err());
    assert_eq!(call(&mut cluster.client(follower), "SENTINEL GET-MASTER-ADDR-BY-NAME orders"), "nil");
}
