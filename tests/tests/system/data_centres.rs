//! Reads at every node, zones, and the answers of a Sentinel.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use moon_testkit::http;
use moon_testkit::resp::Client;
use moon_testkit::wait::{wait_for, wait_until};
use moon_tests::cluster::{Cluster, Options, TIMEOUT};

use super::redis_waiting::{call, next};

/// How many batches of a kind a node has read from its own state.
fn own_reads(cluster: &Cluster, node: usize, kind: &str) -> u64 {
    let name = format!("kv_replica_reads_total{{kind=\"{kind}\"}} ");
    let metrics = http::get(cluster.addresses(node).http, "/metrics", TIMEOUT).unwrap().1;
    metrics.lines().find_map(|line| line.strip_prefix(&name)).unwrap().parse().unwrap()
}

/// A client that waits longer than the node does.
fn connect(cluster: &Cluster, node: usize) -> Client {
    Client::new(cluster.addresses(node).resp, TIMEOUT)
}

/// Retries a command that was not executed.
fn insist(client: &mut Client, command: &str) -> String {
    let mut reply = String::new();
    wait_until(command, TIMEOUT, || {
        reply = call(client, command);
        !reply.starts_with("CLUSTERDOWN") && !reply.starts_with("TRYAGAIN")
    });
    reply
}

#[test]
fn a_follower_reads_its_own_state_and_sees_every_acknowledged_write_and_expiry() {
    let mut cluster = Cluster::start(&Options::nodes(3).set("request_timeout_ms", 20_000));
    let leader = cluster.wait_for_leader();
    let follower = (leader + 1) % 3;
    let [mut writer, mut reader] = [leader, follower].map(|node| connect(&cluster, node));
    for _ in 0..200 {
        let count = insist(&mut writer, "INCR count");
        assert_eq!(insist(&mut reader, "GET count"), count);
    }
    assert!(own_reads(&cluster, follower, "linearizable") > 0);
    for _ in 0..20 {
        insist(&mut writer, "SET short v PX 5");
        wait_until("the expiry", TIMEOUT, || call(&mut reader, "GET short") == "nil");
        assert_eq!(insist(&mut writer, "EXISTS short"), "0");
    }
}

#[test]
fn local_reads_see_own_writes_and_end_at_their_bound() {
    let mut cluster = Cluster::start(&Options::nodes(3));
    let leader = cluster.wait_for_leader();
    let follower = (leader + 1) % 3;
    let [mut patient, mut strict, mut plain] = [(); 3].map(|()| connect(&cluster, follower));
    assert!(call(&mut patient, "READONLY STALE 0").starts_with("ERR the bound"));
    assert_eq!(call(&mut patient, "READONLY STALE 600000"), "OK");
    assert_eq!(call(&mut strict, "READONLY STALE 200"), "OK");
    let mut count = String::new();
    for _ in 0..100 {
        count = insist(&mut patient, "INCR count");
        assert_eq!(insist(&mut patient, "GET count"), count);
    }
    wait_until("a local read", TIMEOUT, || {
        let before = own_reads(&cluster, follower, "local");
        call(&mut patient, "GET count") == count && own_reads(&cluster, follower, "local") > before
    });

    [leader, (leader + 2) % 3].into_iter().for_each(|node| cluster.kill(node));
    wait_until("the end of the bound", TIMEOUT, || call(&mut strict, "GET count").starts_with("CLUSTERDOWN"));
    assert!(call(&mut plain, "GET count").starts_with("CLUSTERDOWN"));
    assert_eq!(call(&mut patient, "GET count"), count);
}

/// Returns all output of `kvctl`.
fn kvctl(cluster: &Cluster, arguments: &[&str]) -> String {
    let mut command = std::process::Command::new(cluster.command(0).get_program());
    let endpoint = cluster.addresses(0).rpc.to_string();
    let output = command.args(["ctl", "-e", &endpoint]).args(arguments).output().unwrap();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

#[test]
fn a_fourth_voter_in_three_zones_needs_force() {
    let zones = ["a", "b", "c", "c"].into_iter().enumerate();
    let mut cluster = Cluster::start(
        &zones.fold(Options::nodes(4), |all, (node, zone)| all.set(&format!("node{node}zone"), zone)),
    );
    cluster.wait_until_ready();
    let member = |words: &str| {
        kvctl(&cluster, &format!("member {words} --timeout-ms 30000").split(' ').collect::<Vec<_>>())
    };
    let wait_for_zones = |spare: &str| {
        let text = format!("one of these zones may fail: {spare}");
        wait_until(&text, TIMEOUT, || kvctl(&cluster, &["status"]).contains(&text));
    };
    let address = cluster.addresses(3).rpc;
    for change in ["promote 3".to_owned(), format!("add 3 {address}"), format!("replace 2 3 {address}")] {
        wait_for_zones("a, b; these zones must not fail: c");
        member("demote 3");
        wait_for_zones("a, b, c");
        let refusal = member(&change);
        assert!(refusal.contains("survives the loss of the zone c now"), "{change}: {refusal}");
        assert_eq!(member(&format!("{change} --force")), "OK\n", "{change}");
    }
    wait_for_zones("a, b, c");
    assert!(member("remove 2").contains("node 2 is no member"));
}

#[test]
fn the_preferred_zone_leads_and_its_loss_under_load_loses_no_write() {
    let zones = ["a", "a", "b", "b", "c"].into_iter().enumerate();
    let options =
        zones.fold(Options::nodes(5), |all, (node, zone)| all.set(&format!("node{node}zone"), zone));
    let mut cluster = Cluster::start(&options.set("preferred_zone", "b").set("request_timeout_ms", 30_000));
    wait_until("a leader in the zone b", TIMEOUT, || matches!(cluster.leader(), Some(2 | 3)));
    wait_until("all zones", TIMEOUT, || {
        kvctl(&cluster, &["status"]).contains("2 voters may fail; one of these zones may fail: a, b, c")
    });
    let refusal = kvctl(&cluster, &["member", "remove", "4", "--timeout-ms", "30000"]);
    assert!(refusal.contains("survives the loss of the zone a now"), "{refusal}");

    let (acknowledged, stop, mut client) = (AtomicU64::new(0), AtomicBool::new(false), connect(&cluster, 4));
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                let count = acknowledged.load(Ordering::Relaxed) + 1;
                assert_eq!(insist(&mut client, "INCR count"), count.to_string());
                acknowledged.store(count, Ordering::Relaxed);
            }
        });
        let go_on = |until| {
            wait_until("writes", TIMEOUT, || {
                acknowledged.load(Ordering::Relaxed) >= until || writer.is_finished()
            })
        };
        go_on(50);
        [2, 3].into_iter().for_each(|node| cluster.kill(node));
        go_on(acknowledged.load(Ordering::Relaxed) + 50);
        stop.store(true, Ordering::Relaxed);
    });
    assert_eq!(insist(&mut connect(&cluster, 0), "GET count"), acknowledged.into_inner().to_string());
    wait_until("the loss", TIMEOUT, || {
        kvctl(&cluster, &["status"])
            .contains("no voter may fail; one of these zones may fail: b; these zones must not fail: a, c")
    });
}

const ASK_FOR_MASTER: &str = "SENTINEL GET-MASTER-ADDR-BY-NAME orders";

/// Returns a cluster without Sentinel clients, and its leader.
fn orders() -> (Cluster, usize) {
    let mut cluster = Cluster::start(&Options::nodes(3).set("cluster", "orders").set("election_ms", 1000));
    let leader = cluster.wait_for_leader();
    cluster.wait_for_agreement();
    (cluster, leader)
}

/// Asks one node for the master, until another has applied the setting which records that.
fn use_sentinel(cluster: &Cluster, asked: usize, other: usize) {
    let bytes = || wait_for("a status", TIMEOUT, || cluster.status(other)).number("live_bytes");
    let before = bytes();
    wait_until("the use of Sentinel", TIMEOUT, || {
        call(&mut connect(cluster, asked), ASK_FOR_MASTER) != "nil" && bytes() > before
    });
}

#[test]
fn every_node_is_a_sentinel_and_announces_the_next_leader() {
    let (mut cluster, leader) = orders();
    let place = |cluster: &Cluster, node| cluster.addresses(node).resp.to_string().replace(':', " ");
    let (follower, old) = ((leader + 1) % 3, place(&cluster, leader));
    let [mut asking, mut subscriber] = [(); 2].map(|()| connect(&cluster, follower));
    assert_eq!(call(&mut asking, "SENTINEL GET-MASTER-ADDR-BY-NAME other"), "nil");
    assert_eq!(call(&mut asking, "SENTINEL MASTER other"), "ERR No such master with that name");
    use_sentinel(&cluster, follower, follower);
    assert_eq!(call(&mut asking, ASK_FOR_MASTER), old);
    assert_eq!(call(&mut subscriber, "SUBSCRIBE +switch-master"), "subscribe +switch-master 1");

    cluster.kill(leader);
    let message = next(&mut subscriber);
    let fits = |node| message == format!("message +switch-master orders {old} {}", place(&cluster, node));
    assert!(fits(follower) || fits((leader + 2) % 3), "{message}");
}

#[test]
fn a_node_that_is_cut_off_closes_its_clients_if_another_was_asked_for_the_master() {
    let (mut cluster, _) = orders();
    use_sentinel(&cluster, 1, 0);
    let mut client = connect(&cluster, 0);
    assert_eq!(call(&mut client, "PING"), "PONG");
    [1, 2].into_iter().for_each(|node| cluster.kill(node));
    wait_until("the end of the connection", TIMEOUT, || client.call(&["PING"]).is_err());
}

#[test]
fn a_node_that_is_first_asked_for_the_master_without_a_majority_closes_its_clients() {
    let (mut cluster, _) = orders();
    [1, 2].into_iter().for_each(|node| cluster.kill(node));
    let (mut client, words) = (connect(&cluster, 0), Vec::from_iter(ASK_FOR_MASTER.split(' ')));
    wait_until("the end of the connection", TIMEOUT, || client.call(&words).is_err());
    assert_eq!(call(&mut connect(&cluster, 0), ASK_FOR_MASTER), "nil");
}
