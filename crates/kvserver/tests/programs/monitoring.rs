//! The files of `monitoring/` fit the nodes.

use std::collections::BTreeSet;

use super::*;

/// Returns the metrics of a leader and a follower with all features that have some, after a write.
pub(super) fn metrics() -> String {
    let [resp, http, other_resp, other_http]: [u16; 4] = free_ports(4).try_into().unwrap();
    let collector = TcpListener::bind("127.0.0.1:0").unwrap();
    let traces = collector.local_addr().unwrap();
    let more = format!(
        "node0resp={resp}\nnode0http={http}\nnode1resp={other_resp}\nnode1http={other_http}\n\
         traces_endpoint={traces}\ncluster_port_offset=0\n"
    );
    let fixture = Fixture::new(2, &more);
    let backups = format!("backup_dir={}", fixture.folder.path().join("backups").display());
    let archive = format!("archive={}", fixture.folder.path().join("archive").display());
    let _nodes = ["0", "1"].map(|id| {
        Guard::start(
            fixture
                .kvserver(&["--id", id, "--set", &backups, "--set", &archive])
                .stdout(Stdio::null())
                .stderr(Stdio::null()),
        )
    });
    fixture.wait_until_served();
    let output = fixture.kvctl(&["shard", "enable"]);
    assert!(output.status.success(), "{}", text(&output));
    // Each node has then executed requests and applied the writes, and one has forwarded some.
    let conf = std::fs::read_to_string(fixture.conf()).unwrap();
    for (id, resp) in [resp, other_resp].into_iter().enumerate() {
        let port = conf.lines().find_map(|line| line.strip_prefix(&format!("node{id}port="))).unwrap();
        let mut kvctl = Command::new(kvctl_path());
        let output = kvctl.args(["-e", &format!("127.0.0.1:{port}"), "get", "ready"]).output().unwrap();
        assert!(output.status.success(), "{}", text(&output));
        assert_eq!(redis(resp, "SET a 1"), "+OK");
        assert!(redis(resp, "MGET a b").starts_with("-CROSSSLOT"));
    }
    http_get(http, "/metrics") + &http_get(other_http, "/metrics")
}

/// The names of the metrics, each with its type.
fn families(page: &str) -> BTreeSet<(&str, &str)> {
    page.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' ')).collect()
}

#[test]
fn a_cluster_prints_the_url_of_its_dashboard() {
    let (fixture, ports) = Fixture::with_listeners("");
    let mut cluster = Guard::start(&mut fixture.kvserver(&["cluster"]));
    let line = Lines::of(cluster.0.stdout.take().unwrap()).wait_for("Dashboard: ");
    assert_eq!(line.trim(), format!("Dashboard: http://127.0.0.1:{}/", ports.http));
    assert!(http_get(ports.http, "/").contains("<title>Moon</title>"));
    cluster.signal("INT");
    assert!(cluster.wait_for_end().success());
}

#[test]
fn a_write_shows_in_the_metrics_of_clients_disk_and_memory() {
    let page = metrics();
    for name in [
        "kv_clerk_request_duration_seconds_count",
        "kv_wal_fsync_duration_seconds_sum",
        "kv_memory_used_bytes",
        "kv_disk_total_bytes",
        "kv_network_received_bytes_total{listener=\"http\"}",
    ] {
        let value = page.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<f64>().ok());
        assert!(value.is_some_and(|value| value > 0.0), "{name} is {value:?}");
    }
}

#[test]
fn alerts_and_dashboard_name_metrics_that_nodes_have() {
    let page = metrics();
    let known: BTreeSet<&str> = families(&page).into_iter().map(|(name, _)| name).collect();
    for file in ["alerts.yaml", "grafana.json"] {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../monitoring").join(file);
        let text = std::fs::read_to_string(path).unwrap();
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let named: BTreeSet<&str> = words
            .filter(|word| word.starts_with("kv_") || word.starts_with("process_"))
            .map(|word| word.strip_suffix("_bucket").unwrap_or(word))
            .collect();
        assert!(named.len() > 10, "{named:?}");
        let unknown: Vec<_> = named.difference(&known).collect();
        assert!(unknown.is_empty(), "{file} names metrics that no node has: {unknown:?}");
    }
}

#[test]
fn metrics_name_the_cluster_and_count_reads() {
    let (fixture, ports) = Fixture::with_listeners("");
    let _node = Guard::start(fixture.kvserver(&["--id", "0"]).stdout(Stdio::null()).stderr(Stdio::null()));
    fixture.wait_until_served();
    for command in ["SET a 1", "GET a", "HLEN h", "PING"] {
        redis(ports.resp, command);
    }
    let page = http_get(ports.http, "/metrics");
    assert!(page.lines().any(|line| line == "kv_reads_total 2"), "{page}");
    let number =
        page.lines().find_map(|line| line.strip_prefix("kv_cluster_info{number=\"")?.strip_suffix("\"} 1"));
    assert!(number.is_some_and(|it| it.len() == 16 && u64::from_str_radix(it, 16).unwrap() > 0), "{page}");
}

#[test]
fn the_node_and_kvctl_agree_that_refused_writes_degrade_the_store() {
    let (fixture, ports) = Fixture::with_listeners("max_memory=1MiB\n");
    let _node = Guard::start(fixture.kvserver(&["--id", "0"]).stdout(Stdio::null()).stderr(Stdio::null()));
    fixture.wait_until_served();
    let health = fixture.kvctl(&["health"]);
    assert!(health.status.success() && text(&health).starts_with("healthy: 1 of 1"), "{}", text(&health));
    assert!((0..100).any(|key| redis(ports.resp, &format!("SETRANGE {key} 50000 x")).contains("OOM")));
    let health = fixture.kvctl(&["health"]);
    assert!(health.status.code() == Some(4) && text(&health).contains("writes get OOM"), "{}", text(&health));
    let page = http_get(ports.http, "/verdict");
    assert!(page.contains(r#""kind":"out_of_memory""#) && page.contains(r#""is_critical":true"#), "{page}");
}

#[test]
fn a_full_cache_is_healthy_until_it_has_nothing_to_evict() {
    let (fixture, ports) = Fixture::with_listeners("max_memory=1MiB\nmaxmemory_policy=allkeys-lru\n");
    let _node = Guard::start(fixture.kvserver(&["--id", "0"]).stdout(Stdio::null()).stderr(Stdio::null()));
    fixture.wait_until_served();
    assert!((0..50).all(|key| !redis(ports.resp, &format!("SETRANGE {key} 30000 x")).contains("OOM")));
    assert!(redis(ports.resp, "SETRANGE large 2000000 x").contains("OOM"));
    assert!((0..50).all(|key| !redis(ports.resp, &format!("SETRANGE {key} 30000 x")).contains("OOM")));
    // The refused write may exceed 1 % of the requests of 5 s. OOM would show for a minute.
    let health = fixture.kvctl(&["health", "--wait", "20s"]);
    assert!(health.status.success(), "{}", text(&health));
    assert!(redis(ports.resp, "CONFIG SET maxmemory-policy volatile-lru").contains("OK"));
    assert!(redis(ports.resp, "CONFIG SET maxmemory 500kb").contains("OK"));
    let health = fixture.kvctl(&["health"]);
    assert!(text(&health).contains("writes get OOM"), "{}", text(&health));
}

#[test]
fn the_critical_alerts_are_those_of_the_critical_problems() {
    let read = |file| {
        std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(file)).unwrap()
    };
    let rules = read("monitoring/alerts.yaml");
    let critical = rules.split("- alert: ").filter(|rule| rule.contains("severity: critical"));
    let critical: BTreeSet<&str> = critical.filter_map(|rule| rule.lines().next()).collect();
    let page = read("docs/reference/health.md");
    let cells = page.lines().filter_map(|row| row.strip_prefix("| `")?.split(" | ").nth(2));
    let listed: BTreeSet<&str> =
        cells.flat_map(|cell| cell.split('`')).filter(|it| it.starts_with("Kv")).collect();
    assert!(critical.len() > 5);
    assert_eq!(critical, listed);
}

#[test]
fn check_warns_of_a_peer_port_on_loopback_among_remote_peers() {
    let remote = "node1ip=192.0.2.1\n";
    for (nodes, warned) in [
        (format!("node0ip=localhost\n{remote}"), true),
        (format!("node0ip=192.0.2.9\nnode0listen=127.0.1.1\n{remote}"), true),
        (format!("node0ip=192.0.2.9\nnode0listen=0.0.0.0\n{remote}"), false),
        ("node0ip=localhost\nnode1ip=127.0.0.2\n".to_owned(), false),
    ] {
        let fixture = Fixture::new(1, "");
        let keys = format!(
            "data={}\nrpc_plaintext=anywhere\nprotected_mode=off\nnode0port=1\nnode1port=2\n",
            fixture.data().display()
        );
        std::fs::write(fixture.conf(), keys + &nodes).unwrap();
        let output = fixture.kvserver(&["check"]).output().unwrap();
        let said = text(&output);
        assert!(output.status.success() && !said.contains("node 1 would listen"), "{said}");
        assert_eq!(said.contains("node 0 would listen on the loopback address"), warned, "{said}");
    }
}
