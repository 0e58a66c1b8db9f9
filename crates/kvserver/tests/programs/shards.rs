//! `kvctl shard` and `kvserver cluster --shards`.

use std::sync::atomic::{AtomicU16, Ordering};

use serde_json::{Value, json};

use super::*;

/// A loopback address that no other test uses, so that ports can be fixed.
pub(super) fn own_host() -> String {
    static NEXT: AtomicU16 = AtomicU16::new(1);
    let [.., high, low] = std::process::id().to_be_bytes();
    format!("127.{}.{low}.{}", high | 128, NEXT.fetch_add(1, Ordering::Relaxed))
}

/// A cluster whose ports are 11000 for peers and 11010 for Redis, plus the id.
pub(super) fn fixture_at(host: &str, nodes: u16, more: &str) -> Fixture {
    let fixture = Fixture::new(0, "");
    let node = |id| format!("node{id}ip={host}\nnode{id}port={}\nnode{id}resp={}\n", 11000 + id, 11010 + id);
    std::fs::write(
        fixture.conf(),
        (0..nodes).map(node).collect::<String>() + "cluster_port_offset=10\n" + more,
    )
    .unwrap();
    fixture
}

/// Starts `kvserver cluster`, and returns the cells of its table.
fn start_all(fixture: &Fixture, arguments: &[&str]) -> (Guard, Vec<Vec<String>>) {
    let mut cluster =
        Guard::start(fixture.kvserver(&[&["cluster"], arguments].concat()).stderr(Stdio::null()));
    let mut table = Lines::of(cluster.0.stdout.take().unwrap());
    table.wait_for(" role ");
    let rows = std::iter::repeat_with(|| table.wait_for("")).take_while(|row| !row.is_empty());
    (cluster, rows.map(|row| row.split_whitespace().map(str::to_owned).collect()).collect())
}

fn stop(mut cluster: Guard) {
    cluster.signal("TERM");
    assert!(cluster.wait_for_end().success());
}

pub(super) fn start_node(fixture: &Fixture) -> Guard {
    let node = Guard::start(fixture.kvserver(&["--id", "0"]).stdout(Stdio::null()).stderr(Stdio::null()));
    wait_until("the node leads", || fixture.kvctl(&["status"]).status.success());
    node
}

#[track_caller]
pub(super) fn printed(fixture: &Fixture, arguments: &str) -> String {
    let output = fixture.kvctl(&Vec::from_iter(arguments.split(' ').chain(["--timeout-ms", "20000"])));
    assert!(output.status.success(), "{arguments}: {}", text(&output));
    String::from_utf8(output.stdout).unwrap()
}

#[track_caller]
pub(super) fn reported(fixture: &Fixture, arguments: &str) -> Value {
    serde_json::from_str(&printed(fixture, &format!("{arguments} --json"))).unwrap()
}

fn column(report: &Value, name: &str) -> Value {
    report["shards"].as_array().unwrap().iter().map(|shard| shard[name].clone()).collect()
}

/// The replies to commands of a Redis client.
pub(super) fn ask(address: &str, commands: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    write!(stream, "{commands}\r\nQUIT\r\n").unwrap();
    let mut replies = String::new();
    stream.read_to_string(&mut replies).unwrap();
    replies.strip_suffix("+OK\r\n").unwrap().to_owned()
}

fn fill(host: &str, keys: usize) {
    let commands = Vec::from_iter((0..keys).map(|key| format!("SET key:{key} {key}"))).join("\r\n");
    assert_eq!(ask(&format!("{host}:11010"), &commands), "+OK\r\n".repeat(keys));
}

#[test]
fn a_cluster_gets_a_shard_and_loses_it_again() {
    let host = own_host();
    let new_host = own_host();
    let first = fixture_at(&host, 1, "");
    let second = fixture_at(&new_host, 1, "cluster=second\n");
    let _nodes = [start_node(&first), start_node(&second)];
    fill(&host, 100);
    let add = format!("shard add {new_host}:11000");
    assert!(printed(&first, "shard list").contains("sharding is off"));
    assert_fails(&first.kvctl(&["shard", "rebalance"]), 1, "kvctl shard enable");
    assert_eq!(reported(&first, "shard enable --dry-run")["enabled"], true);
    let plan = printed(&first, "shard enable --dry-run");
    assert!(!plan.contains("no answer") && !plan.contains("has no leader"), "{plan}");
    assert_eq!(reported(&first, "shard list")["enabled"], false);
    printed(&first, "shard enable");
    let plan = printed(&first, &format!("{add} --dry-run"));
    assert!(!plan.contains("no answer") && !plan.contains("no leader"), "{plan}");
    for _ in 0..2 {
        printed(&first, "shard enable");
        printed(&first, &add);
    }
    let plan = printed(&first, "shard rebalance --dry-run");
    assert!(plan.contains("to move: 8192 slots from shard 0 to shard 1: 8192-16383"), "{plan}");
    assert_eq!(column(&reported(&first, "shard list"), "goal"), json!(["0-16383", ""]));

    let report = reported(&second, "shard rebalance");
    assert_eq!(column(&report, "slots"), json!(["0-8191", "8192-16383"]));
    let keys: Option<u64> = column(&report, "keys").as_array().unwrap().iter().map(Value::as_u64).sum();
    assert_eq!(keys, Some(100), "{report}");
    let report = reported(&first, "shard move 0-9,20 --to 1");
    assert_eq!(column(&report, "slots"), json!(["10-19,21-8191", "0-9,20,8192-16383"]));

    assert_fails(&first.kvctl(&["shard", "move", "1", "--to", "7"]), 1, "there is no shard 7");
    assert_fails(&first.kvctl(&["shard", "move", "16384", "--to", "1"]), 2, "no slot from 0 to 16383");
    assert_fails(&first.kvctl(&["shard", "move", "", "--to", "1"]), 2, "names no slot");
    assert_fails(&first.kvctl(&["shard", "remove", "0"]), 1, "cannot be removed");
    let nobody = format!("{host}:11009");
    assert_fails(&first.kvctl(&["shard", "add", &nobody, "--timeout-ms", "300"]), 1, "does not answer");

    // The shard that leaves may be the one that is asked.
    for fixture in [&second, &first] {
        let report = reported(fixture, "shard remove 1");
        assert_eq!((column(&report, "slots"), column(&report, "keys")), (json!(["0-16383"]), json!([100])));
    }
}

#[test]
fn a_shard_that_misses_a_change_of_the_users_serves_no_clerk_without_shard_0() {
    let (host, new_host) = (own_host(), own_host());
    let first = fixture_at(&host, 1, "");
    let second = fixture_at(&new_host, 1, "cluster=second\n");
    let (first_node, second_node) = (start_node(&first), start_node(&second));
    printed(&first, "shard enable");
    printed(&first, &format!("shard add {new_host}:11000"));
    printed(&first, "shard rebalance");
    printed(&first, "put a 1");
    drop(second_node);
    assert_fails(&first.kvctl(&["unlock", "--timeout-ms", "20000"]), 3, "outcome unknown");
    drop(first_node);

    let start = |fixture: &Fixture| Guard::start(fixture.kvserver(&["--id", "0"]).stderr(Stdio::null()));
    let _second_node = start(&second);
    // Without the configuration file, it has no cluster secret.
    let address = format!("{new_host}:11000");
    let get = || Command::new(kvctl_path()).args(["-e", &address, "get", "a"]).output().unwrap();
    wait_until("the shard refuses", || text(&get()).contains("cannot check the user"));
    let _first_node = start(&first);
    wait_until("the shard serves", || get().status.success());
}

#[test]
fn enable_and_its_dry_run_fail_beside_requests_that_shards_would_break() {
    let host = own_host();
    let fixture = fixture_at(&host, 1, "");
    let check =
        |arguments: &[&str]| text(&fixture.kvserver(&[&["check"], arguments].concat()).output().unwrap());
    assert!(!check(&[]).contains("set split_requests=on"));
    let _node = start_node(&fixture);
    let mset = || ask(&format!("{host}:11010"), "MSET a 1 b 2");
    assert_eq!(mset(), "+OK\r\n");
    assert_fails(&fixture.kvctl(&["shard", "enable", "--dry-run"]), 1, "mset: ");
    assert_fails(&fixture.kvctl(&["shard", "enable"]), 1, "mset: ");
    printed(&fixture, "shard enable --force --dry-run");
    assert_eq!(mset(), "+OK\r\n");
    printed(&fixture, "shard enable --force");
    assert!(mset().starts_with("-CROSSSLOT"));
    assert!(check(&[]).contains("set split_requests=on"));
    assert!(!check(&["--set", "split_requests=on"]).contains("set split_requests=on"));
}

#[test]
fn a_cluster_with_a_password_takes_no_shard_without_one() {
    let host = own_host();
    let new_host = own_host();
    let first = fixture_at(&host, 1, "password=pw\ncluster_secret=common\n");
    let second = fixture_at(&new_host, 1, "cluster=second\ncluster_secret=common\n");
    let _nodes = [start_node(&first), start_node(&second)];
    printed(&first, "shard enable");
    let add = ["shard", "add", &format!("{new_host}:11000"), "--timeout-ms", "20000"];
    assert_fails(&first.kvctl(&add), 1, "the new shard has no password");
}

#[test]
fn a_removal_that_does_not_fit_can_be_cancelled() {
    let host = own_host();
    let new_host = own_host();
    let first = fixture_at(&host, 1, "max_memory=1MiB\n");
    let second = fixture_at(&new_host, 1, "cluster=second\n");
    let _nodes = [start_node(&first), start_node(&second)];
    let add = format!("shard add {new_host}:11000");
    for command in ["shard enable", &add, "shard move 15495 --to 1"] {
        printed(&first, command);
    }
    let commands = Vec::from_iter((0..30).map(|key| format!("SETRANGE {{a}}{key} 100000 x"))).join("\r\n");
    assert_eq!(ask(&format!("{new_host}:11010"), &commands), ":100001\r\n".repeat(30));
    assert_eq!(column(&reported(&first, "shard remove 1 --no-wait"), "is_leaving"), json!([false, true]));
    printed(&first, &format!("{add} --no-wait"));
    let report = reported(&first, "shard move 15495 --to 1");
    assert_eq!(column(&report, "is_leaving"), json!([false, false]));
    assert_eq!(report["shards"][1]["slots"], "15495");
}

#[test]
fn a_rebalance_outlasts_kvctl_and_the_nodes() {
    let host = own_host();
    let new_host = own_host();
    let first = fixture_at(&host, 1, "");
    let second = fixture_at(&new_host, 1, "cluster=second\n");
    let source = start_node(&first);
    let target = start_node(&second);
    fill(&host, 100);
    printed(&first, "shard enable");
    printed(&first, &format!("shard add {new_host}:11000"));
    drop(target);
    assert_eq!(reported(&first, "shard rebalance --no-wait")["slots_to_move"], 8192);
    let status = first.kvctl(&["status"]);
    assert_fails(&status, 1, &format!("{new_host}:11000 does not answer"));

    let mut command = Command::new(kvctl_path());
    command.arg("-f").arg(first.conf()).args(["shard", "rebalance", "--timeout-ms", "30000"]);
    let mut kvctl = Guard::start(command.stdout(Stdio::null()).stderr(Stdio::piped()));
    Lines::of(kvctl.0.stderr.take().unwrap()).wait_for("The cluster retries");
    drop(source);
    let _source = Guard::start(first.kvserver(&["--id", "0"]).stdout(Stdio::null()).stderr(Stdio::null()));
    let _target = start_node(&second);
    assert!(kvctl.wait_for_end().success());
    assert_eq!(column(&reported(&first, "shard list"), "slot_count"), json!([8192, 8192]));
    assert_eq!(ask(&format!("{new_host}:11010"), "DBSIZE"), ":100\r\n");
}

#[test]
fn one_command_starts_all_shards_and_starts_them_again() {
    let host = own_host();
    let fixture = fixture_at(&host, 2, "");
    let (cluster, rows) = start_all(&fixture, &["--shards", "2"]);
    assert_eq!(rows.len(), 4, "{rows:?}");
    assert_eq!(rows[3][..2], ["1", "1"]);
    assert_eq!(rows[3][3..6], [11101, 11111, 11121].map(|port| format!("{host}:{port}")));
    assert_eq!(column(&reported(&fixture, "shard list"), "slot_count"), json!([8192, 8192]));
    fill(&host, 100);
    wait_until("the cluster port", || TcpStream::connect(&rows[3][5]).is_ok());
    assert!(ask(&rows[3][5], "INFO cluster").contains("cluster_enabled:1"));

    for command in ["status", "top --count 1 --interval 10ms"] {
        let table = printed(&fixture, command);
        assert!(table.contains("shard 1 (moon-1), slots: 8192") && table.contains(&rows[3][3]), "{table}");
        let report = reported(&fixture, command);
        assert_eq!(column(&report, "id"), json!([0, 1]));
        assert_eq!(report["shards"][1]["nodes"][1]["address"], rows[3][3]);
        assert_eq!(report["nodes"][1]["address"], rows[1][3]);
    }
    printed(&fixture, "shard move 0-99 --to 1");
    stop(cluster);

    assert_fails(&fixture.kvserver(&["cluster", "--shards", "1"]).output().unwrap(), 1, "has 2 shards");
    for (arguments, slots) in [
        (&[][..], json!([8092, 8292])),
        (&["--shards", "2"], json!([8092, 8292])),
        (&["--shards", "3"], json!([5461, 5462, 5461])),
    ] {
        let (cluster, rows) = start_all(&fixture, arguments);
        assert_eq!(column(&reported(&fixture, "shard list"), "slot_count"), slots, "{arguments:?}");
        assert_eq!(ask(&rows[2][4], "DBSIZE"), ":100\r\n");
        stop(cluster);
    }
}
