//! What stays on the disk without persistence, and after `FLUSHALL`.

use super::stops::pipeline;
use super::*;

const NO_PERSISTENCE: [&str; 2] = ["--save", ""];

/// Whether a file in or below `path` contains the text.
fn is_on_disk(path: &Path, text: &str) -> bool {
    match path.read_dir() {
        Ok(mut entries) => entries.any(|entry| is_on_disk(&entry.unwrap().path(), text)),
        Err(_) => String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).contains(text),
    }
}

#[test]
fn a_node_without_persistence_keeps_neither_keys_nor_users_however_it_ends() {
    let volume = Volume::new();
    volume.write("dump.rdb", dump("old", 2));
    for is_graceful in [false, true, false] {
        let mut command = volume.server(&NO_PERSISTENCE);
        let mut server = Server::of(Guard::start(command.env("KVSERVER_SNAPSHOT_LOG_BYTES", "1MiB")));
        server.log.wait_for("Ready to accept connections");
        assert_eq!([volume.ask("dbsize"), volume.ask("acl users")], ["2", "default"]);
        assert_eq!([volume.ask("set card 4111-0000"), volume.ask("acl setuser guest on")], ["OK"; 2]);
        for number in 0..5 {
            assert_eq!(volume.ask(&format!("eval redis.call('set',KEYS[1],('x'):rep(1e6)) 1 k{number}")), "");
        }
        server.log.wait_for("snapshot");
        assert!(!is_on_disk(&volume.path(""), "4111-0000"));
        if is_graceful {
            server.stop();
        }
    }
    assert!(!is_on_disk(&volume.path(""), "4111-0000"));
    let _server = volume.start(&[]);
    assert_eq!(volume.ask("dbsize"), "2");
}

#[test]
fn a_node_without_persistence_reports_no_copy_on_disk() {
    let volume = Volume::new();
    let _server = volume.start(&NO_PERSISTENCE);
    let reply = volume.ask("waitaof 1 0 0");
    assert!(reply.contains("WAITAOF cannot be used"), "{reply}");
}

#[test]
fn a_node_with_a_log_refuses_to_go_without_persistence() {
    let volume = Volume::new();
    let server = volume.start(&[]);
    assert_eq!(volume.ask("set k v"), "OK");
    assert!(redis(volume.ports.resp, "CONFIG SET save \"\"").contains("would still write every change"));
    drop(server);
    volume.assert_refused(&NO_PERSISTENCE, "has those of an earlier start");
    let _server = volume.start(&[]);
    assert_eq!(volume.ask("get k"), "v");
}

#[test]
fn flushall_removes_the_keys_from_the_rdb_file() {
    let volume = Volume::new();
    let _server = volume.start(&[]);
    let save_card = || assert_eq!([volume.ask("-n 3 set card 4111-0000"), volume.ask("save")], ["OK"; 2]);
    let is_saved = || is_on_disk(&volume.path("dump.rdb"), "4111-0000");
    for flush in ["FLUSHALL\r\nQUIT\r\n", "MULTI\r\nFLUSHALL ASYNC\r\nSET a b\r\nEXEC\r\nQUIT\r\n"] {
        save_card();
        assert!(is_saved());
        assert!(!pipeline(volume.ports.resp, flush).contains("ERR"));
        assert!(!is_saved(), "{flush}");
    }
    save_card();
    assert_eq!(volume.ask("eval redis.call('flushall');redis.call('set','a','b') 0"), "");
    wait_until("the save", || !is_saved());
}
