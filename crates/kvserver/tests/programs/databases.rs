//! `kvctl --database`, and the keys that `kvserver recover` counts.

use super::*;

#[test]
fn kvctl_answers_alike_in_every_database_and_with_shards() {
    let (fixture, ports) = Fixture::with_listeners("cluster_port_offset=0\n");
    let _node = fixture.start_quietly("0");
    fixture.wait_until_served();
    assert!(fixture.kvctl(&["delete", "ready"]).status.success());
    let file = fixture.folder.path().join("txn");
    std::fs::write(&file, "if\nexists a*1\nthen\nappend a*1 !\nelse\nget a*1\n").unwrap();
    let txn = format!("txn {}", file.display());
    let session = |database: &str| {
        let commands = [
            "put a*2 two --ttl 1h",
            "put ab 1",
            "get a*1",
            &txn,
            "cas a*1 --absent=one",
            "cas a*1 x y",
            "cas a*1 one 1",
            "cas none x y",
            "incr a*1 4",
            "append a*1 0",
            &txn,
            "get a*1",
            "persist a*2",
            "ttl a*2",
            "ttl none",
            "expire none 1h",
            "expire ab 1h",
            "scan",
            "scan a*",
            "scan --limit 2 --keys-only",
            "delete a*1 a*2 ab none",
        ];
        commands.map(|command| {
            let output = fixture.kvctl(&Vec::from_iter(command.split(' ').chain(["-n", database])));
            format!("{command}: {}: {}", output.status, text(&output))
        })
    };
    let expected = session("0");
    assert!(expected[18].ends_with(": a*1\t50!\na*2\ttwo\n"), "{expected:#?}");
    assert_eq!(session("15"), expected);

    assert_fails(&fixture.kvctl(&["-n", "3", "put", "k", "three"]), 0, "OK");
    assert_fails(&fixture.kvctl(&["get", "k"]), 1, "no such key");
    assert_eq!(redis(ports.resp, "SET k zero"), "+OK");
    assert_eq!(redis(ports.resp, "MOVE k 3"), ":0", "database 3 has the key");
    assert_eq!(redis(ports.resp, "MOVE k 4"), ":1");
    assert_eq!(text(&fixture.kvctl(&["-n", "4", "get", "k"])), "zero\n");
    assert_fails(&fixture.kvctl(&["-n", "16", "get", "k"]), 2, "--database");
    assert_fails(&fixture.kvctl(&["-n", "3", "watch", "k"]), 2, "only database 0");
    assert_fails(&fixture.kvctl(&["backup", "-", "-n", "3"]), 2, "applies to all databases");

    let second = Fixture::new(1, "cluster=second\n");
    let _second_node = second.start_quietly("0");
    let conf = std::fs::read_to_string(second.conf()).unwrap();
    let address = format!("127.0.0.1:{}", conf.lines().find_map(|it| it.strip_prefix("node0port=")).unwrap());
    assert_fails(&second.kvctl(&["health", "--wait", "30s"]), 0, "healthy");
    for arguments in [&["enable", "--force"][..], &["add", &address], &["rebalance"]] {
        assert_fails(&fixture.kvctl(&[&["--timeout-ms", "30000", "shard"], arguments].concat()), 0, "");
    }
    assert_eq!(session("15"), expected);
}

#[test]
fn recover_counts_keys_as_backup_does() {
    let (fixture, ports) = Fixture::with_listeners("");
    let mut node = fixture.start_quietly("0");
    fixture.wait_until_served();
    assert_eq!(redis(ports.resp, "ACL SETUSER app on nopass"), "+OK");
    assert_eq!(redis(ports.resp, "SCRIPT LOAD \"return 1\""), "$40");
    assert_fails(&fixture.kvctl(&["-n", "1", "put", "k", "v"]), 0, "OK");
    assert_fails(&fixture.kvctl(&["backup", "-"]), 0, "2 keys written");
    node.signal("TERM");
    assert!(node.wait_for_end().success());
    assert_fails(&fixture.kvserver(&["recover", "--id", "0"]).output().unwrap(), 0, "\nkeys        2\n");
}
