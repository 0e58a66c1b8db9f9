//! Two data nodes and a witness, which is node 2.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use moon_testkit::http;
use moon_testkit::wait::{wait_for, wait_until};
use moon_tests::cluster::{Cluster, Options, TIMEOUT};
use moon_tests::workload::{Load, assert_all_present};
use serde_json::{Value, json};

use super::redis_waiting::call;

const WITNESS: usize = 2;

fn start() -> Cluster {
    let options = Options::nodes(3).set("snapshot_log_bytes", "256KiB").set("trailing_entries", 10);
    Cluster::start(&options.set("node2witness", "on"))
}

/// Runs the server with the configuration file. Returns whether it succeeds, and what it prints.
fn run(cluster: &Cluster, arguments: &str) -> (bool, String) {
    let mut command = Command::new(cluster.command(0).get_program());
    let output = command.args(arguments.split(' ')).arg("-f").arg(cluster.conf()).output().unwrap();
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[track_caller]
fn assert_refused(cluster: &Cluster, arguments: &str, reason: &str) {
    let (succeeds, text) = run(cluster, arguments);
    assert!(!succeeds && text.contains(reason), "{arguments}: {text}");
}

fn await_writes(load: &Load, count: usize) {
    let goal = load.acknowledged() + count;
    wait_until("some writes", TIMEOUT, || load.acknowledged() >= goal);
}

fn await_voters(cluster: &mut Cluster) {
    cluster.wait_until_ready();
    wait_until("three voters", TIMEOUT, || verdict(cluster, 0)["spare_voters"] == 1);
}

fn verdict(cluster: &Cluster, node: usize) -> Value {
    serde_json::from_str(&http::get(cluster.addresses(node).http, "/verdict", TIMEOUT).unwrap().1).unwrap()
}

fn lose_disk(cluster: &Cluster, node: usize) {
    fs::remove_dir_all(cluster.data().join(format!("node-{node}"))).unwrap();
}

#[test]
fn each_machine_is_killed_and_loses_its_disk_under_load() {
    let mut cluster = start();
    let load = Load::start(&cluster, &[0, 1], 4, "key", 1000);
    for (node, keeps_disk) in [true, false].into_iter().flat_map(|keeps| [0, 1, 2].map(|node| (node, keeps)))
    {
        await_writes(&load, 100);
        cluster.kill(node);
        if !keeps_disk {
            lose_disk(&cluster, node);
        }
        await_writes(&load, 300);
        cluster.start_node(node);
        await_voters(&mut cluster);
    }
    let report = load.stop();
    println!("{report}");
    for node in [0, 1] {
        assert_all_present(&cluster, node, &report.acknowledged);
    }
    assert_eq!(cluster.status(WITNESS).unwrap().number("keys"), 0);
}

/// Writes beside one data node until the witness has fetched a snapshot. Then kills the leader.
/// Returns the other data node, which does not run, and the writes that it lacks.
fn leave_writes_to_witness(cluster: &mut Cluster) -> (usize, BTreeMap<String, String>) {
    let leader = cluster.wait_for_leader();
    cluster.kill(1 - leader);
    let load = Load::start(cluster, &[leader], 4, "key", 1000);
    wait_until("a snapshot", TIMEOUT, || cluster.process(WITNESS).log().contains("fetched a snapshot"));
    await_writes(&load, 50);
    cluster.kill(leader);
    (1 - leader, load.stop().acknowledged)
}

#[test]
fn a_data_node_gets_the_snapshot_and_the_entries_that_only_the_witness_has() {
    let mut cluster = start();
    let (survivor, expected) = leave_writes_to_witness(&mut cluster);
    cluster.start_node(survivor);
    assert_eq!(cluster.wait_for_leader(), survivor);
    assert_all_present(&cluster, survivor, &expected);
    assert!(cluster.process(WITNESS).log().contains("sent the snapshot of this witness"));
}

#[test]
fn the_directory_of_the_witness_outlasts_both_data_nodes() {
    let mut cluster = start();
    let (_, expected) = leave_writes_to_witness(&mut cluster);
    cluster.kill(WITNESS);
    [0, 1].into_iter().for_each(|node| lose_disk(&cluster, node));
    let recover = format!("recover --id 2 --force --data {}", cluster.data().display());
    assert_refused(&cluster, &recover, "remove node2witness");
    let (succeeds, text) = run(&cluster, &format!("{recover} --set node2witness=off"));
    assert!(succeeds, "{text}");
    let mut command = cluster.command(WITNESS);
    command.args(["--set", "node2witness=off"]);
    cluster.start_node_as(WITNESS, command);
    cluster.wait_for_leader();
    assert_all_present(&cluster, WITNESS, &expected);
}

/// The memory that the manual and the Helm chart give a witness.
const MEMORY_MIB: u64 = 128;

/// Returns the peak of the witness's memory, without the pages of the program's file.
fn peak_mib(cluster: &Cluster) -> u64 {
    let pid = cluster.status(WITNESS).unwrap().number("pid");
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let kib =
        |name| status.split_once(name).unwrap().1.split_whitespace().next().unwrap().parse::<u64>().unwrap();
    (kib("VmHWM:") - kib("RssFile:")) >> 10
}

#[test]
fn with_the_largest_values_a_witness_follows_starts_and_leads_within_its_memory() {
    assert!(
        include_str!("../../../docs/operate/sizing.md").contains(&format!("one core, and {MEMORY_MIB} MiB"))
    );
    let chart = include_str!("../../../packaging/helm/moon/values.yaml");
    assert_eq!(chart.matches(&format!("memory: {MEMORY_MIB}Mi}}")).count(), 2, "its request and its limit");

    let options = Options::nodes(3).set("node2witness", "on").set("request_timeout_ms", 60_000);
    // The log keeps all values, so that the start and the other data node read them from there.
    let mut cluster = Cluster::start(&options.set("election_ms", 1000).set("trailing_bytes", "1GiB"));
    await_voters(&mut cluster);
    let leader = cluster.wait_for_leader();
    cluster.kill(1 - leader);
    // Two of them make the longest command.
    let value = "v".repeat((8 << 20) - 8192);
    for key in 0..7 {
        cluster
            .client(leader)
            .call(&["MSET", &format!("a{key}"), &value, &format!("b{key}"), &value])
            .unwrap();
    }
    let following = peak_mib(&cluster);
    cluster.kill(WITNESS);
    cluster.kill(leader);
    cluster.start_node(WITNESS);
    cluster.start_node(1 - leader);
    let keys = || cluster.status(1 - leader).map(|status| status.number("keys"));
    // The harness has written one.
    wait_until("the data node to have all keys", TIMEOUT, || keys() == Some(15));
    let peaks = [following, peak_mib(&cluster)];
    println!("{peaks:?} MiB");
    assert!(peaks.iter().all(|peak| *peak <= MEMORY_MIB), "{peaks:?} MiB");
}

#[test]
fn clients_never_meet_the_witness_and_the_operator_does() {
    let mut cluster = start();
    await_voters(&mut cluster);
    let witness = cluster.addresses(WITNESS);
    assert!(cluster.client(WITNESS).call(&["PING"]).is_err());
    let name = "moon";
    let lists =
        ["CLUSTER SLOTS", "CLUSTER SHARDS", "CLUSTER NODES", "INFO replication", "ROLE"].map(str::to_owned);
    for question in
        lists.into_iter().chain(["REPLICAS", "SENTINELS"].map(|it| format!("SENTINEL {it} {name}")))
    {
        for node in [0, 1] {
            let reply = call(&mut cluster.client(node), &question);
            assert!(
                reply.contains(&cluster.addresses(1 - node).resp.port().to_string())
                    || question.starts_with("SENTINEL R"),
                "{question}: {reply}"
            );
            assert!(
                !reply.contains(&witness.resp.port().to_string()) && !reply.contains("witness"),
                "{question}: {reply}"
            );
        }
    }
    // The Rust client passes over it.
    let mut put = Command::new(cluster.command(0).get_program());
    let endpoints = format!("{},{}", witness.rpc, cluster.addresses(0).rpc);
    assert!(
        put.args(["ctl", "--endpoints", &endpoints, "put", "key", "value"])
            .output()
            .unwrap()
            .status
            .success()
    );

    let (is_up, status) = run(&cluster, "ctl status");
    assert!(is_up && status.contains(" witness "), "{status}");
    assert_eq!(verdict(&cluster, 0)["shards"][0]["witnesses"], json!([2]));
    assert_refused(&cluster, "ctl transfer 2", "is a witness");
    assert_refused(&cluster, "ctl member priority 2 10", "is a witness");
    assert_refused(&cluster, "ctl member remove 1", "only one data voter");
    assert_refused(&cluster, "ctl member demote 0", "only one data voter");
    assert_refused(&cluster, "check --set node1witness=on", "at least two data nodes");

    cluster.kill(WITNESS);
    let degraded =
        wait_for("a verdict", TIMEOUT, || Some(verdict(&cluster, 0)).filter(|it| it["spare_voters"] == 0));
    assert!(degraded["problems"].to_string().contains("Node 2, a witness,"), "{degraded}");

    // The own file of node 1 does not know that node 2 is a witness.
    cluster.start_node(WITNESS);
    await_voters(&mut cluster);
    cluster.kill(1);
    let mut second = cluster.command(1);
    second.args(["--set", "node2witness=off", "--set", "node1witness=on"]);
    cluster.start_node_as(1, second);
    assert!(!cluster.process(1).wait_for_end(TIMEOUT).success());
    assert!(cluster.process(1).log().contains("this node cannot be a witness"));
    cluster.kill(1);
    cluster.start_node(1);
    await_voters(&mut cluster);
    assert_eq!(call(&mut cluster.client(1), "GET key"), "value");
}
