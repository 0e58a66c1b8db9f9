//! Members that are down, as Redis clients, `kvctl`, metrics and the log show them.

use super::*;

/// The whole reply to a command.
fn reply(port: u16, command: &str) -> String {
    let mut stream = connect(port);
    write!(stream, "{command}\r\nQUIT\r\n").unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    text.strip_suffix("+OK\r\n").unwrap().to_owned()
}

#[test]
fn a_dead_member_is_down_everywhere() {
    let ports = free_ports(9);
    let rpc = &ports[..3];
    let resp = &ports[3..6];
    let http = &ports[6..];
    let keys = |id: usize| {
        let rpc = rpc[id];
        let resp = resp[id];
        let http = http[id];
        format!("node{id}ip=127.0.0.1\nnode{id}port={rpc}\nnode{id}resp={resp}\nnode{id}http={http}\n")
    };
    let fixture = Fixture::new(0, &format!("election_ms=1000\n{}", (0..3).map(keys).collect::<String>()));
    let start = |id: usize| {
        let mut node = Guard::start(&mut fixture.kvserver(&["--id", &id.to_string()]));
        let log = Lines::of(node.0.stderr.take().unwrap());
        (node, log)
    };
    let [(_leader, mut log), follower, doomed] = [0, 1, 2].map(start);
    fixture.wait_until_served();
    // Node 0 leads, and `transfer --away` would choose node 2.
    for (id, priority) in [("0", "2"), ("2", "1")] {
        assert!(
            fixture.kvctl(&["member", "priority", id, priority, "--timeout-ms", "30000"]).status.success()
        );
    }
    let leads = || reply(resp[0], "INFO raft").contains("raft_role:leader");
    wait_until("node 0 leads all", || leads() && fixture.kvctl(&["status"]).status.success());
    let elsewhere = fixture.kvctl(&["member", "replace", "1", "2", "127.0.0.1:1"]);
    assert_fails(&elsewhere, 1, "node 2 is a member already");

    drop(doomed);
    log.wait_for("a member is down: it does not answer the leader member=2");
    for port in &resp[..2] {
        wait_until("one replica", || reply(*port, "INFO replication").contains("connected_slaves:1"));
        let dead = resp[2];
        let nodes = reply(*port, "CLUSTER NODES");
        assert!(nodes.contains(&format!("@{dead} slave,fail ")), "{nodes}");
        assert_eq!(reply(*port, "CLUSTER SHARDS").matches("\r\nfail\r\n").count(), 1);
        assert!(!reply(*port, "CLUSTER SLOTS").contains(&format!(":{dead}\r\n")));
        assert!(!reply(*port, "ROLE").contains(&format!("\r\n{dead}\r\n")));
        assert_eq!(reply(*port, "WAIT 2 1"), ":1\r\n");
    }
    fixture.wait_until_served();
    let metrics = http_get(http[0], "/metrics");
    assert!(metrics.contains("kv_raft_peer_up{peer=\"2\"} 0\n"), "{metrics}");
    let lag = metrics.lines().find_map(|line| line.strip_prefix("kv_raft_peer_lag_entries{peer=\"2\"} "));
    assert!(lag.unwrap().parse::<u64>().unwrap() > 0);
    // One address is enough to find all members.
    let through_leader = |arguments: &[&str]| {
        let mut command = Command::new(kvctl_path());
        command.args(["-e", &format!("127.0.0.1:{}", rpc[0])]).args(arguments).output().unwrap()
    };
    assert_fails(&through_leader(&["status"]), 1, &format!("node 2 at 127.0.0.1:{} does not answer", rpc[2]));
    let top = text(&through_leader(&["top", "--count", "1", "--interval", "1ms"]));
    assert!(top.lines().any(|row| row.starts_with('2') && row.contains("no answer")), "{top}");

    let doomed = start(2);
    log.wait_for("a member is up again member=2");
    wait_until("two replicas", || reply(resp[1], "INFO replication").contains("connected_slaves:2"));
    drop(doomed);
    assert_eq!(text(&through_leader(&["--json", "transfer", "--away"])), "{\"leader\":1}\n");

    drop(follower);
    wait_until("node 0 is cut off", || reply(resp[0], "INFO replication").contains("role:slave"));
    assert!(reply(resp[0], "INFO replication").contains("connected_slaves:0"));
    assert!(reply(resp[0], "ROLE").contains("slave"));
    assert_eq!(reply(resp[0], "WAIT 1 1"), ":0\r\n");
    assert_eq!(reply(resp[0], "CLUSTER SLOTS"), "*0\r\n");
}

#[test]
fn health_gives_no_verdict_on_nodes_that_refuse_its_login() {
    let (fixture, ports) = Fixture::with_listeners("password=a\n");
    let _node = fixture.start_quietly("0");
    fixture.wait_until_served();
    let endpoint = format!("127.0.0.1:{}", ports.rpc);
    let output = Command::new(kvctl_path()).args(["-e", &endpoint, "health"]).output().unwrap();
    assert_fails(&output, 1, "the health is not known");
    assert!(output.stdout.is_empty(), "{}", text(&output));
}

#[test]
fn health_reports_whether_one_node_is_ready() {
    let fixture = Fixture::new(2, "");
    let _first = fixture.start_quietly("0");
    let ready = || fixture.kvctl(&["health", "--ready"]);
    wait_until("a reason", || text(&ready()).contains("is not ready: "));
    assert_fails(&ready(), 1, "is not ready: ");
    let _second = fixture.start_quietly("1");
    wait_for_success(ready);
}

#[test]
fn a_node_on_all_addresses_shows_its_ipv4_clients_as_such() {
    let (fixture, ports) = Fixture::with_listeners("node0listen=::\nrpc_plaintext=anywhere\n");
    let _node = fixture.start_quietly("0");
    fixture.wait_until_served();
    let client = reply(ports.resp, "CLIENT INFO");
    assert!(client.contains(" addr=127.0.0.1:") && client.contains(" laddr=127.0.0.1:"), "{client}");
}

#[test]
fn a_node_that_fails_while_it_waits_to_stop_exits_with_an_error() {
    let fixture = Fixture::new(3, "stop_guard=127.0.0.1\nsnapshot_log_bytes=64KiB\n");
    let [_first, third] = ["0", "2"].map(|id| fixture.start_quietly(id));
    let mut waiting = Guard::start(fixture.kvserver(&["--id", "1"]).stderr(Stdio::piped()));
    let mut log = Lines::of(waiting.0.stderr.take().unwrap());
    wait_for_success(|| fixture.kvctl(&["health"]));
    drop(third);
    waiting.signal("TERM");
    log.wait_for("the majority needs this node");
    std::fs::remove_dir_all(fixture.data().join("node-1/wal")).unwrap();
    wait_until("the failure of the log", || {
        fixture.kvctl(&["put", "filler", &"x".repeat(100_000), "--timeout-ms", "500"]);
        waiting.0.try_wait().unwrap().is_some()
    });
    assert_eq!(waiting.wait_for_end().code(), Some(1));
}
