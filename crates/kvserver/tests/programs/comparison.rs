//! A node whose snapshot is whole, but has another state than the others.

use std::sync::Arc;

use kv_protocol::command::Write;
use kv_store::machine::KvMachine;
use raft_core::snapshot::{SnapshotStore, SnapshotStoreConfig};
use raft_core::wal::RealDisk;

use super::*;

/// Replaces the state in each snapshot of a stopped node by one with a single key.
fn falsify(node: &Path) {
    let config = SnapshotStoreConfig::default();
    let store = SnapshotStore::open(Arc::new(RealDisk), node.join("snapshots"), config).unwrap();
    for id in store.list().unwrap() {
        let reader = store.reader(id).unwrap();
        let mut machine = KvMachine::new();
        let put = Write::Put { key: "foreign".into(), value: "v".into() };
        let (entry, _) = machine.store().make_entry(id.index, 1, |batch| batch.execute_write(put));
        machine.apply_command(id.index, entry);
        let mut writer = store.create_with(reader.meta(), reader.members()).unwrap();
        machine.frozen().write(&mut writer).unwrap();
        writer.finish().unwrap();
    }
}

#[test]
fn a_node_that_differs_repairs_itself_in_its_process() {
    let ports = free_ports(5);
    let resp = ports[3];
    let http = ports[4];
    let nodes: String =
        (0..3).map(|id| format!("node{id}ip=127.0.0.1\nnode{id}port={}\n", ports[id])).collect();
    let fixture =
        Fixture::new(0, &format!("{nodes}node2resp={resp}\nnode2http={http}\nsnapshot_log_bytes=64KiB\n"));
    let log = fixture.folder.path().join("node.log");
    let start = |id: &str| {
        // As under nohup, which must not keep a node from reloading.
        let log_file = format!("log_file={}", log.display());
        let mut command = fixture.kvserver_after("trap '' HUP", &["--id", id, "--set", &log_file]);
        Guard::start(command.stdout(Stdio::null()).stderr(Stdio::null()))
    };
    let is_logged = |text: &str| std::fs::read_to_string(&log).unwrap().contains(text);
    // The repair closes the listener, and opens it again.
    let page = |path: &str| {
        operator::exchange(http, &format!("GET {path} HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\r\n"))
    };
    let [_first, _second, mut third] = ["0", "1", "2"].map(start);
    fixture.wait_until_served();
    wait_until("a snapshot", || {
        fixture.kvctl(&["put", "filler", &"x".repeat(30_000)]);
        let metrics = page("/metrics");
        metrics.contains("kv_raft_snapshot_index ") && !metrics.contains("kv_raft_snapshot_index 0\n")
    });
    // A start ignores a snapshot that the log does not name yet. A shutdown completes the log.
    third.signal("TERM");
    assert!(third.wait_for_end().success());
    let directory = fixture.data().join("node-2");
    falsify(&directory);

    let mut third = start("2");
    wait_until("the repair", || is_logged("The node resyncs from the others"));
    wait_until("readiness", || page("/readyz").starts_with("HTTP/1.1 200"));
    assert!(is_logged("this node stops serving: its state differs from the majority at index"));
    assert!(directory.join("damaged-1/snapshots").read_dir().unwrap().count() > 0);
    let metrics = page("/metrics");
    assert!(
        metrics.contains("\nkv_keys 2\n") && metrics.contains("\nkv_state_kept_directories 1\n"),
        "{metrics}"
    );
    let status = text(&fixture.kvctl(&["status"]));
    assert!(status.contains("node 2: a state that differed from the majority was set aside"), "{status}");

    // Signals reach the node that has started again.
    let conf = std::fs::read_to_string(fixture.conf()).unwrap();
    std::fs::write(fixture.conf(), conf + "password=secret\n").unwrap();
    third.signal("HUP");
    wait_until("the password", || redis(resp, "PING").starts_with("-NOAUTH"));
    third.signal("TERM");
    assert!(third.wait_for_end().success());
}
