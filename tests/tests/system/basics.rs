//! A cluster of three processes without faults: every port of every node, and the memory of a node.
use std::process::Command;
use std::time::Duration;

use moon_testkit::http;
use moon_testkit::program::server;
use moon_testkit::resp::Reply;
use moon_testkit::wait::wait_until;
use moon_tests::cluster::{Cluster, Options, TIMEOUT};

const SECOND: Duration = Duration::from_secs(1);

/// Runs `kvctl` against the cluster; returns its exit code and its output.
fn kvctl(cluster: &Cluster, arguments: &[&str]) -> (i32, String) {
    let output =
        Command::new(server()).arg("ctl").arg("-f").arg(cluster.conf()).args(arguments).output().unwrap();
    let text =
        String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    (output.status.code().unwrap(), text)
}

#[test]
fn every_port_of_every_node_serves() {
    let mut cluster = Cluster::start(&Options::nodes(3));
    let leader = cluster.wait_for_leader();

    // Redis clients: every node returns the values that one node has acknowledged.
    for writer in 0..3 {
        let key = format!("key{writer}");
        assert_eq!(cluster.client(writer).call(&["SET", &key, "value"]).unwrap(), Reply::Simple("OK".into()));
        for reader in 0..3 {
            let reply = cluster.client(reader).call(&["GET", &key]).unwrap();
            assert_eq!(reply.text().as_deref(), Some("value"), "{key} on node {reader}");
        }
    }
    assert_eq!(cluster.client(leader).call(&["GET", "nothing"]).unwrap(), Reply::Bulk(None));

    // A pipeline sees its own writes, on a follower as well.
    let follower = (leader + 1) % 3;
    let commands: [&[&[u8]]; 4] =
        [&[b"SET", b"p", b"1"], &[b"INCR", b"p"], &[b"APPEND", b"p", b"0"], &[b"GET", b"p"]];
    let replies = cluster.client(follower).pipeline(&commands).unwrap();
    let expected =
        [Reply::Simple("OK".into()), Reply::Integer(2), Reply::Integer(2), Reply::Bulk(Some(b"20".to_vec()))];
    assert_eq!(replies, expected);

    // The clerk.
    assert_eq!(kvctl(&cluster, &["put", "greeting", "hello"]).0, 0);
    assert_eq!(kvctl(&cluster, &["append", "greeting", " world"]).0, 0);
    let (code, text) = kvctl(&cluster, &["get", "greeting"]);
    assert_eq!((code, text.trim()), (0, "hello world"));
    assert_ne!(kvctl(&cluster, &["get", "nothing"]).0, 0);
    let (code, status) = kvctl(&cluster, &["status"]);
    assert_eq!(code, 0, "{status}");
    assert!(
        status.to_lowercase().contains("leader") && status.to_lowercase().contains("follower"),
        "{status}"
    );

    // Status, health and metrics.
    for node in 0..3 {
        let at = cluster.addresses(node).http;
        for (path, expected) in [("/livez", 200), ("/readyz", 200), ("/metrics", 200), ("/nothing-here", 404)]
        {
            let (code, body) = http::get(at, path, 5 * SECOND).unwrap();
            assert_eq!(code, expected, "{path} of node {node}: {body}");
        }
        let (_, metrics) = http::get(at, "/metrics", 5 * SECOND).unwrap();
        assert!(metrics.lines().any(|line| line.starts_with("# TYPE ")), "{metrics}");
        let status = cluster.status(node).unwrap();
        assert_eq!(status.number("id"), node as u64);
        assert_eq!(status.number("leader_id"), leader as u64);
        assert_eq!(status.is_leader(), node == leader);
        assert_eq!(status.number("pid"), u64::from(cluster.process(node).pid()));
        for field in ["term", "commit_index", "applied_index", "last_log_index", "fsyncs"] {
            assert!(status.number(field) > 0, "{field} of node {node}: {}", status.0);
        }
    }
    cluster.wait_for_agreement();
}

#[test]
fn node_stops_cleanly_on_sigterm() {
    let mut cluster = Cluster::start(&Options::nodes(3));
    cluster.client(0).call(&["SET", "a", "1"]).unwrap();
    for node in 0..3 {
        cluster.process(node).signal("TERM");
        let status = cluster.process(node).wait_for_end(TIMEOUT);
        assert!(status.success(), "node {node}: {status}");
        cluster.kill(node);
    }
    for node in 0..3 {
        cluster.start_node(node);
    }
    let leader = cluster.wait_for_leader();
    assert_eq!(cluster.client(leader).call(&["GET", "a"]).unwrap().text().as_deref(), Some("1"));
}

/// Scans and snapshots read every value before it is overwritten, and must not keep it.
#[test]
fn memory_does_not_grow_with_what_is_written() {
    const KEYS: usize = 200;
    const ROUNDS: usize = 60;
    let value = vec![b'x'; 10_000];
    let options = Options::nodes(1).set("snapshot_log_bytes", "1MiB").set("trailing_bytes", "1MiB");
    let mut cluster = Cluster::start(&options);
    let mut client = cluster.client(0);
    let mut after_warm_up = 0;
    for round in 0..ROUNDS {
        for first in (0..KEYS).step_by(20) {
            let keys: Vec<String> = (first..first + 20).map(|number| format!("key{number}")).collect();
            let commands: Vec<[&[u8]; 3]> =
                keys.iter().map(|key| [b"SET".as_slice(), key.as_bytes(), &value]).collect();
            let commands: Vec<&[&[u8]]> = commands.iter().map(|words| words.as_slice()).collect();
            assert!(client.pipeline(&commands).unwrap().iter().all(Reply::is_ok));
        }
        let Reply::Array(keys) = client.call(&["KEYS", "key*"]).unwrap() else {
            panic!("KEYS gives an array")
        };
        assert_eq!(keys.len(), KEYS);
        if round == ROUNDS / 4 {
            after_warm_up = cluster.process(0).status_field("RssAnon");
        }
    }
    assert!(cluster.status(0).unwrap().number("snapshot_index") > 0, "no snapshot was taken");
    let grown = cluster.process(0).status_field("RssAnon").saturating_sub(after_warm_up);
    let written = KEYS * value.len() * (ROUNDS - ROUNDS / 4) / 1000;
    println!("{after_warm_up} KiB resident, {grown} KiB more after {written} kB of overwrites");
    assert!(grown < 30_000, "{written} kB of overwrites took {grown} KiB of memory");
}

#[test]
fn values_of_every_size_are_returned_whole() {
    let mut cluster = Cluster::start(&Options::nodes(3));
    let leader = cluster.wait_for_leader();
    let mut follower = cluster.client((leader + 1) % 3);
    for size in [0, 1, 1 << 10, 64 << 10, 1 << 20, 7 << 20] {
        let value: Vec<u8> = (0..size).map(|place: usize| (place * 31 % 251) as u8).collect();
        let reply = follower.call_bytes(&[b"SET", b"blob", &value]).unwrap();
        assert!(reply.is_ok(), "SET of {size} bytes: {reply:?}");
        let reply = cluster.client(leader).call(&["GET", "blob"]).unwrap();
        assert!(reply == Reply::Bulk(Some(value)), "GET of {size} bytes differs");
    }
    let mut client = cluster.client(leader);
    let refused = client.call_bytes(&[b"SET", b"blob", &vec![0; 9 << 20]]);
    assert!(!matches!(&refused, Ok(reply) if reply.is_ok()), "a value above the limit was taken");
    wait_until("the cluster to serve after the refusal", TIMEOUT, || {
        cluster.client(leader).call(&["SET", "after", "1"]).is_ok_and(|reply| reply.is_ok())
    });
}
