//! The ports of new clusters, and what `kvserver check` says about ports.

use std::collections::BTreeSet;

use kv_config::Config;
use kv_config::local_cluster;

use super::shards::{ask, fixture_at, own_host};
use super::*;

#[test]
fn no_ports_of_a_generated_cluster_collide() {
    for nodes in [1, 3, 10, 11, 21, 30, 31, 41, 61, 64] {
        let parse = |flags: Vec<_>| Config::parse("".as_ref(), &local_cluster(nodes), [], flags).unwrap().0;
        let first = parse(Vec::new());
        assert!(first.settings.strict_ports);
        assert_eq!(first.check_ports(), Ok(()));
        for shards in [1, 2, 3, 34, 51, 64] {
            let changed = first.offsets_for_shards(shards).unwrap();
            let config = parse(changed.iter().map(|(key, to)| (key.to_string(), to.to_string())).collect());
            let settings = &config.settings;
            let offsets = [
                0,
                settings.cluster_port_offset,
                settings.sentinel_port_offset,
                settings.replica_port_offset,
            ];
            let step = config.shard_port_step();
            let mut ports = BTreeSet::new();
            for node in config.nodes.values() {
                let redis = offsets.map(|offset| node.resp.unwrap().port() + offset);
                for port in redis.into_iter().chain([node.rpc.port(), node.http.unwrap().port()]) {
                    ports.extend(
                        (0..shards).map(|shard| u16::try_from(u32::from(port) + shard * step).unwrap()),
                    );
                }
            }
            assert_eq!(ports.len(), 6 * nodes * shards as usize, "{shards} shards of {nodes} nodes");
        }
    }
}

#[test]
fn shards_keep_their_addresses_when_their_file_gets_strict_ports() {
    let host = own_host();
    let fixture = fixture_at(&host, 1, "drain_ms=0\n");
    let start = || {
        let mut cluster = Guard::start(fixture.kvserver(&["cluster", "--shards", "2"]).stderr(Stdio::null()));
        let mut output = Lines::of(cluster.0.stdout.take().unwrap());
        output.wait_for("Ctrl-C");
        (cluster, output.seen)
    };
    let (mut cluster, _) = start();
    assert_eq!(ask(&format!("{host}:11110"), "SET a 1\r\nSET b 2"), "+OK\r\n+OK\r\n");
    cluster.signal("TERM");
    assert!(cluster.wait_for_end().success());

    let lines = std::fs::read_to_string(fixture.conf()).unwrap();
    let added = "strict_ports=on\nsentinel_port_offset=100\nreplica_port_offset=200\n";
    std::fs::write(fixture.conf(), lines + added).unwrap();
    let (_cluster, output) = start();
    assert_eq!(ask(&format!("{host}:11110"), "EXISTS a\r\nEXISTS b"), ":1\r\n:1\r\n");
    for (title, expected) in [
        ("Cluster ports:", "mode:cluster"),
        ("Sentinel ports:", "mode:sentinel"),
        ("Replica ports:", "role:slave"),
    ] {
        let address = output.split_once(title).unwrap().1.split_whitespace().next().unwrap();
        assert!(ask(address, "INFO").contains(expected), "{title} {output}");
    }
}

#[test]
fn check_advises_strict_ports_and_finds_collisions() {
    let check = |more: &str| {
        fixture_at("127.0.0.1", 2, &more.replace(' ', "\n")).kvserver(&["check"]).output().unwrap()
    };
    assert_fails(&check("node0http=11021"), 0, "note: strict_ports is off");
    for (lines, expected) in [
        ("strict_ports=on node0http=11021", "node1resp + cluster_port_offset is port 11021"),
        ("sentinel_port_offset=1", "already taken by node1resp:"),
        ("sentinel_port_offset=10", "already taken by node0resp + cluster_port_offset"),
        ("sentinel_port_offset=100 replica_port_offset=101", "taken by node1resp + sentinel_port_offset"),
        ("sentinel_port_offset=100 node1http=0.0.0.0:11110", "already taken by node1http"),
        ("replica_port_offset=60000", "above 65535"),
    ] {
        assert_fails(&check(lines), 1, expected);
    }
    let other_machine =
        "node2ip=192.0.2.1 node2listen=0.0.0.0 node2port=11020 rpc_plaintext=anywhere protected_mode=off";
    let output = check("strict_ports=on node0http=127.0.0.2:11021");
    assert!(output.status.success() && output.stderr.is_empty(), "{}", text(&output));
    // No port collides, but that machine cannot reach the other nodes.
    let output = check(&format!("strict_ports=on {other_machine}"));
    let warnings = String::from_utf8_lossy(&output.stderr);
    let is_of_loopback = warnings.lines().all(|line| line.contains("loopback"));
    assert!(output.status.success() && !warnings.is_empty() && is_of_loopback, "{}", text(&output));
}

#[test]
fn a_node_without_a_file_keeps_the_ports_of_its_first_start() {
    let host = own_host();
    let is_strict = |folder: &TempDir, flags: &[&str]| {
        let mut command = Command::new(server_path());
        command.args(flags).current_dir(folder).env("KVSERVER_NODE0IP", &host);
        let _node = Guard::start(command.stderr(Stdio::null()));
        let address = format!("{host}:21930");
        wait_until("the node serves", || {
            TcpStream::connect(&address).is_ok() && ask(&address, "SET k v") == "+OK\r\n"
        });
        ask(&address, "CLUSTER KEYSLOT k").starts_with("-ERR")
    };
    for (first_flags, expected) in [(&[][..], true), (&["--set", "strict_ports=off"], false)] {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(is_strict(&folder, first_flags), expected);
        assert_eq!(is_strict(&folder, &[]), expected);
    }
}
