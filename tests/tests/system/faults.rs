//! Nodes that are killed and nodes that are stopped, under load: no acknowledged write is missing
//! afterwards.
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use moon_testkit::resp::{Client, Reply};
use moon_testkit::wait::wait_until;
use moon_tests::cluster::{Cluster, Options, TIMEOUT};
use moon_tests::workload::{Load, assert_all_present};

const SECOND: Duration = Duration::from_secs(1);

/// Checks that a stopped peer costs no threads. The pool for blocking work may start one for each
/// thing that a node does beside its requests: it writes a snapshot, removes files, looks for room
/// on the disk. A thread for each message that the peer does not receive would make hundreds.
#[track_caller]
fn assert_few_new_threads(cluster: &mut Cluster, node: usize, before: u64) {
    let threads = cluster.process(node).status_field("Threads");
    assert!(threads <= before + 6, "node {node} had {before} threads and has {threads}");
}

/// A Redis Cluster client knows the nodes that CLUSTER SLOTS returned. The leader that it asked may
/// be the next node to fail.
#[test]
fn cluster_slots_names_nodes_that_serve_after_the_leaders_death() {
    let mut cluster = Cluster::start(&Options::nodes(3));
    let leader = cluster.wait_for_leader();
    assert!(cluster.client(leader).call(&["SET", "k", "1"]).unwrap().is_ok());
    let slots = cluster.client(leader).call(&["CLUSTER", "SLOTS"]).unwrap();
    let Reply::Array(ranges) = &slots else { panic!("{slots:?}") };
    let [Reply::Array(range)] = &ranges[..] else { panic!("{slots:?}") };
    let named: Vec<SocketAddr> = range[2..]
        .iter()
        .map(|node| match node {
            Reply::Array(node) => match &node[..] {
                [host, Reply::Integer(port), ..] => {
                    format!("{}:{port}", host.text().unwrap()).parse().unwrap()
                }
                _ => panic!("{node:?}"),
            },
            _ => panic!("{node:?}"),
        })
        .collect();
    assert_eq!(named[0], cluster.addresses(leader).resp, "the master is the leader");

    cluster.kill(leader);
    for replica in &named[1..] {
        wait_until(format!("a write through {replica}"), TIMEOUT, || {
            Client::new(*replica, SECOND).call(&["SET", "k", "2"]).is_ok_and(|reply| reply.is_ok())
        });
    }
    assert_eq!(named.len(), 3);
}

#[test]
fn all_nodes_killed_under_load_keep_every_acknowledged_key() {
    let mut cluster = Cluster::start(&Options::nodes(3));
    let mut expected = std::collections::BTreeMap::new();
    for round in 0..2 {
        cluster.wait_for_leader();
        let load = Load::start(&cluster, &[0, 1, 2], 4, &format!("round{round}"), 200);
        wait_until("some writes", TIMEOUT, || load.acknowledged() > 300);
        for node in 0..3 {
            cluster.kill(node);
        }
        let report = load.stop();
        println!("round {round}: {report}");
        expected.extend(report.acknowledged);
        for node in 0..3 {
            cluster.start_node(node);
        }
        let leader = cluster.wait_for_leader();
        assert_all_present(&cluster, leader, &expected);
    }
    cluster.wait_for_agreement();
    for node in 0..3 {
        assert_all_present(&cluster, node, &expected);
    }
}

#[test]
fn paused_follower_catches_up_by_snapshot_and_costs_the_leader_nothing() {
    // The log is so short that after a few seconds of writes the stopped node needs a snapshot.
    let options = Options::nodes(3)
        .set("snapshot_log_bytes", 128 << 10)
        .set("trailing_entries", 100)
        .set("trailing_bytes", 64 << 10);
    let mut cluster = Cluster::start(&options);
    let leader = cluster.wait_for_leader();
    let sleeper = (leader + 1) % 3;
    let others: Vec<usize> = (0..3).filter(|node| *node != sleeper).collect();

    // Warm up, so that buffers have their size.
    let load = Load::start(&cluster, &others, 4, "before", 500);
    wait_until("some writes", TIMEOUT, || load.acknowledged() > 500);
    let mut expected = load.stop().acknowledged;

    cluster.process(sleeper).pause();
    let asleep_at = cluster.status(leader).unwrap().number("applied_index");
    let threads = cluster.process(leader).status_field("Threads");
    let memory = cluster.process(leader).status_field("RssAnon");
    let load = Load::start(&cluster, &others, 4, "asleep", 500);
    let paused = Instant::now();
    wait_until("more writes than the log keeps", TIMEOUT, || {
        let snapshot = cluster.status(leader).map_or(0, |status| status.number("snapshot_index"));
        paused.elapsed() > 4 * SECOND && snapshot > asleep_at + 200 && load.acknowledged() > 1000
    });
    let report = load.stop();
    let grown = cluster.process(leader).status_field("RssAnon").saturating_sub(memory);
    let data =
        report.acknowledged.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() as u64 >> 10;
    println!(
        "asleep for {:?}: {report}; the leader grew by {grown} KiB for {data} KiB of data",
        paused.elapsed()
    );
    assert_few_new_threads(&mut cluster, leader, threads);
    assert!(grown < 8 * data + (16 << 10), "the leader grew by {grown} KiB for {data} KiB of new data");
    expected.extend(report.acknowledged);

    cluster.process(sleeper).resume();
    cluster.wait_for_agreement();
    let status = cluster.status(sleeper).unwrap();
    println!(
        "the sleeper is at {}, its snapshot at {}",
        status.number("applied_index"),
        status.number("snapshot_index")
    );
    assert!(status.number("snapshot_index") > asleep_at, "it caught up without a snapshot: {}", status.0);
    assert_few_new_threads(&mut cluster, leader, threads);
    for node in 0..3 {
        assert_all_present(&cluster, node, &expected);
    }
}

#[test]
fn woken_leader_serves_no_stale_read() {
    let mut cluster = Cluster::start(&Options::nodes(3));
    let sleeper = cluster.wait_for_leader();
    let mut client = cluster.client(sleeper);
    assert!(client.call(&["SET", "key", "old"]).unwrap().is_ok());
    cluster.process(sleeper).pause();
    let successor = cluster.wait_for_leader();
    assert_ne!(successor, sleeper);
    assert!(cluster.client(successor).call(&["SET", "key", "new"]).unwrap().is_ok());
    cluster.process(sleeper).resume();
    // The node may refuse or forward, but must never answer from its old state.
    for _ in 0..200 {
        if let Ok(reply) = client.call(&["GET", "key"])
            && let Some(value) = reply.text()
        {
            assert_eq!(value, "new", "a node that slept through an election answered from its memory");
        }
    }
    cluster.wait_for_agreement();
}
