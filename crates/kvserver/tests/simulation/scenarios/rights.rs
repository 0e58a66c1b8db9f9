//! The rights of users. A right is checked when it is used, so what a connection has begun ends
//! with its right.

use std::time::Duration;

use fiber_runtime::time;

use super::scenario;
use crate::client::{Client, Silence, Value};
use crate::cluster::{Cluster, Layout};
use crate::trace;

const SECOND: Duration = Duration::from_secs(1);

/// Returns an administrator at the leader, and a client of the user `app` at a follower.
fn admin_and_app(cluster: &Cluster) -> (Client, Client) {
    let mut admin = cluster.leader(0).connect();
    assert_eq!(admin.call("ACL SETUSER app reset on >pw ~* &* +@all").text(), "OK");
    // The follower applies the change.
    time::sleep(SECOND);
    let mut app = cluster.followers(0)[0].connect();
    assert_eq!(app.call("HELLO 3 AUTH app pw").error_code(), None);
    (admin, app)
}

#[test]
fn nothing_that_follows_a_revocation_reaches_the_client() {
    scenario(Layout::default(), |cluster| {
        for (state, rule, event) in [
            ("SUBSCRIBE news", "resetchannels", "PUBLISH news secret"),
            ("PSUBSCRIBE n*", "-psubscribe", "PUBLISH news secret"),
            ("SSUBSCRIBE news", "resetchannels &other", "SPUBLISH news secret"),
            ("CLIENT TRACKING ON BCAST", "-client|tracking", "SET secret 1"),
            ("CLIENT TRACKING ON BCAST", "resetkeys ~other", "SET secret 1"),
            ("CLIENT TRACKING ON\nGET secret", "resetkeys %W~*", "SET secret 1"),
        ] {
            let (mut admin, mut app) = admin_and_app(cluster);
            assert_eq!(app.call(state).error_code(), None);
            assert_eq!(admin.call(&format!("ACL SETUSER app {rule}\n{event}")).error_code(), None);
            assert_eq!(app.receive(SECOND), Err(Silence::Closed), "{state}, then {rule}");
        }
    });
}

#[test]
fn a_monitor_sees_no_command_after_its_revocation() {
    scenario(Layout::default(), |cluster| {
        let (_, mut app) = admin_and_app(cluster);
        let mut neighbour = app.machine.connect();
        assert_eq!(app.call("MONITOR").text(), "OK");
        cluster.leader(0).connect().call("ACL SETUSER app -monitor");
        // The follower applies the change within this time.
        time::sleep(SECOND / 100);
        neighbour.call("GET secret");
        assert_eq!(app.receive(SECOND), Err(Silence::Closed));
    });
}

#[test]
fn a_change_that_keeps_the_right_ends_nothing() {
    scenario(Layout::default(), |cluster| {
        let (mut admin, mut app) = admin_and_app(cluster);
        admin.call("ACL SETUSER app resetkeys ~app:*");
        time::sleep(SECOND);
        app.call("CLIENT TRACKING ON BCAST\nSUBSCRIBE news");
        admin.call("ACL SETUSER app -get ~more:* >second\nSET secret 1\nSET more:k 1");
        assert_eq!(app.reply().texts(), ["invalidate", "more:k"], "it hears only of keys that it may read");
        admin.call("PUBLISH news hello");
        assert_eq!(app.reply().texts(), ["message", "news", "hello"]);
    });
}

#[test]
fn a_login_as_a_user_without_the_right_ends_a_subscription() {
    scenario(Layout::default(), |cluster| {
        let (mut admin, mut app) = admin_and_app(cluster);
        admin.call("ACL SETUSER guest on >pw +@all");
        app.call("SUBSCRIBE news");
        assert_eq!(app.call("AUTH guest pw").text(), "OK");
        assert_eq!(app.receive(SECOND), Err(Silence::Closed));
    });
}

#[test]
fn a_client_that_deletes_its_own_user_gets_the_reply() {
    scenario(Layout::default(), |cluster| {
        let (_, mut app) = admin_and_app(cluster);
        app.call("SUBSCRIBE news");
        assert_eq!(app.call("ACL DELUSER app"), Value::Integer(1));
        assert_eq!(app.receive(SECOND), Err(Silence::Closed));
    });
}

#[test]
fn commands_that_have_waited_have_the_rights_of_their_execution() {
    const REST: &str = "GET salary\nSET salary 2\nEVAL \"return redis.call('incr', 'salary')\" 0";
    scenario(Layout::default(), |cluster| {
        for (wait, end) in [("BLPOP jobs 0", "RPUSH jobs x"), ("SET jobs:paused 1", "CLIENT UNPAUSE")] {
            let (mut admin, mut app) = admin_and_app(cluster);
            let mut neighbour = app.machine.connect();
            admin.call("SET salary 1");
            if end == "CLIENT UNPAUSE" {
                neighbour.call("CLIENT PAUSE 10000 WRITE");
            }
            app.send(&format!("{wait}\n{REST}"));
            time::sleep(SECOND);
            admin.call("ACL SETUSER app resetkeys ~jobs*");
            time::sleep(SECOND);
            neighbour.call(end);
            assert_eq!(app.codes(&format!("{wait}\n{REST}")), "- NOPERM NOPERM ERR", "{wait}");
            assert_eq!(admin.call("GET salary").text(), "1");
        }
    });
}

#[test]
fn a_command_after_wait_has_the_rights_of_its_execution() {
    scenario(Layout::default(), |cluster| {
        let (mut admin, mut app) = admin_and_app(cluster);
        cluster.followers(0)[1].freeze();
        app.send("SET a 1\nWAIT 2 2000\nGET secret");
        time::sleep(SECOND / 2);
        admin.call("ACL SETUSER app resetkeys ~a");
        assert_eq!(app.codes("SET\nWAIT\nGET"), "- - NOPERM");
    });
}

#[test]
fn commands_after_replies_that_the_client_does_not_take_have_the_rights_of_their_execution() {
    let settings = "max_client_backlog_bytes=1MiB".to_owned();
    scenario(Layout { settings, ..Layout::default() }, |cluster| {
        let (mut admin, mut app) = admin_and_app(cluster);
        admin.call(&format!("SET salary 1\nSET large {}", "x".repeat(400_000)));
        let reads = ["GET large"; 40].join("\n");
        app.send(&format!("{reads}\nSET salary 2"));
        time::sleep(SECOND);
        admin.call("ACL SETUSER app resetkeys ~large");
        time::sleep(SECOND);
        assert_eq!(app.codes(&reads), ["-"; 40].join(" "));
        assert_eq!(app.reply().error_code(), Some("NOPERM"));
        assert_eq!(admin.call("GET salary").text(), "1");
    });
}

#[test]
fn each_executed_flush_is_logged_once() {
    scenario(Layout::default(), |cluster| {
        let (_, mut app) = admin_and_app(cluster);
        for (requests, flushes) in [
            ("FLUSHALL\nFLUSHALL\nFLUSHDB ASYNC", 3),
            ("FLUSHALL NONSENSE\nSET k v", 0),
            ("MULTI\nSET k v\nFLUSHDB\nEXEC", 1),
            ("WATCH k\nSET k w\nMULTI\nFLUSHDB\nEXEC", 0),
            ("EVAL \"return redis.call('flushall')\" 0", 1),
            ("SCRIPT FLUSH\nFUNCTION FLUSH", 2),
        ] {
            let before = trace::count("data flushed");
            app.call(requests);
            assert_eq!(trace::count("data flushed") - before, flushes, "{requests}");
        }
    });
}

/// Runs `body` with one shard, and with two of which the second has the key `k`.
fn with_shards(body: impl Fn(&Cluster) + Sync) {
    for shards in [1, 2] {
        scenario(Layout { shards, ..Layout::default() }, |cluster| {
            if shards > 1 {
                cluster.move_slot("k", 1).unwrap();
                cluster.await_moves();
            }
            body(cluster);
        });
    }
}

/// Gives the user `app` further rules, and waits until all nodes have them.
fn restrict(admin: &mut Client, rules: &str) {
    assert_eq!(admin.call(&format!("ACL SETUSER app {rules}")).text(), "OK");
    time::sleep(SECOND);
}

#[test]
fn no_command_takes_a_user_out_of_its_databases() {
    with_shards(|cluster| {
        let (mut admin, mut app) = admin_and_app(cluster);
        admin.call("SET k secret");
        restrict(&mut admin, "db=1,2");
        for (lines, expected) in [
            ("GET k\nMOVE k 1\nCOPY k k DB 1\nDBSIZE\nPING", "NOPERM NOPERM NOPERM NOPERM -"),
            ("MULTI\nSELECT 1\nSET k own\nEXEC\nGET k", "- - - - -"),
            ("MULTI\nSELECT 0\nEXEC", "- NOPERM EXECABORT"),
            ("SELECT 0\nMOVE k 0\nCOPY k k REPLACE DB 0", "NOPERM NOPERM NOPERM"),
            ("SWAPDB 0 1\nFLUSHALL\nONCE {k}r 9 MOVE k 0", "NOPERM NOPERM NOPERM"),
            (r#"EVAL "redis.call('SELECT', 0) return redis.call('GET', KEYS[1])" 1 k"#, "ERR"),
            (r#"EVAL "return redis.call('MOVE', KEYS[1], 0)" 1 k"#, "ERR"),
            (r#"EVAL "redis.call('SELECT', 2) return redis.call('SET', KEYS[1], 1)" 1 k"#, "-"),
            ("FLUSHDB\nPSYNC ? -1", if cluster.layout.shards > 1 { "CROSSSLOT NOPERM" } else { "- NOPERM" }),
        ] {
            app.send(lines);
            assert_eq!(app.codes(lines), expected, "{lines}");
        }
        assert_eq!(admin.call("GET k").text(), "secret");
        assert!(app.call("ACL LOG").texts().windows(2).any(|pair| pair == ["reason", "database"]));
        assert!(admin.call("ACL GETUSER app").texts().ends_with(&["databases", "db=1,2", "selectors"]));
        assert_eq!(
            admin.call("ACL DRYRUN app SELECT 3").text(),
            "User app has no permissions to access database 3"
        );
    });
}

#[test]
fn what_waits_in_a_database_ends_with_the_right_to_it() {
    scenario(Layout::default(), |cluster| {
        for state in ["BLPOP jobs 0", "CLIENT TRACKING ON BCAST\nBLPOP jobs 0"] {
            let (mut admin, mut app) = admin_and_app(cluster);
            app.call("SELECT 1");
            app.send(state);
            state.lines().skip(1).for_each(|_| drop(app.reply()));
            time::sleep(SECOND);
            restrict(&mut admin, if state.starts_with("BLPOP") { "db=0" } else { "db=1" });
            assert_eq!(app.receive(SECOND), Err(Silence::Closed), "{state}");
        }
        let (mut admin, mut app) = admin_and_app(cluster);
        app.call("SELECT 1\nMULTI\nSET k v");
        restrict(&mut admin, "db=0");
        assert_eq!(app.call("EXEC").items()[0].error_code(), Some("NOPERM"));
    });
}

#[test]
fn changes_hot_keys_and_tracking_name_only_keys_of_the_databases_that_the_user_can_list() {
    const WRITES: &str = "SELECT 5\nSET {k}secret 1\nSELECT 1\nSET {k}own 1";
    for rules in ["-select +select|1", "db=1", "-scan -keys (db=1 +scan)"] {
        with_shards(|cluster| {
            let (mut admin, mut app) = admin_and_app(cluster);
            restrict(&mut admin, rules);
            let mut cache = app.machine.connect();
            cache.call("HELLO 3 AUTH app pw\nCLIENT TRACKING ON BCAST");
            // The first write that another shard tracks may empty the cache.
            time::sleep(SECOND);
            admin.call("SET k 1");
            while cache.receive(SECOND).is_ok() {}
            let cursor = app.call("HOTKEYS START METRICS 1 CPU\nCHANGES $").items()[0].text().to_owned();
            WRITES.lines().for_each(|line| drop(admin.call(line)));
            let pushes = Vec::from_iter(std::iter::from_fn(|| cache.receive(SECOND).ok()));
            let pushes = Value::Array(pushes);
            // A user that can read a key, and cannot list it, empties its cache.
            let is_emptied = pushes.items().iter().any(|push| push.items()[1] == Value::Null);
            assert_eq!(is_emptied, rules.starts_with("-scan"), "{rules}: {pushes:?}");
            admin.call("SELECT 5\nFLUSHDB");
            let changes = app.call(&format!("CHANGES {cursor}"));
            assert_eq!(changes.items()[1].items().len(), 1, "{rules}: {changes:?}");
            for shown in [changes, app.call("HOTKEYS GET"), pushes] {
                let names = Vec::from_iter(shown.texts().into_iter().filter(|text| text.starts_with("{k}")));
                assert!(names == ["{k}own"] || (is_emptied && names.is_empty()), "{rules}: {shown:?}");
            }
        });
    }
}

#[test]
fn a_reader_of_changes_that_loses_scan_during_its_wait_gets_no_name() {
    scenario(Layout::default(), |cluster| {
        let (mut admin, mut app) = admin_and_app(cluster);
        app.send("CHANGES $ BLOCK 0");
        time::sleep(SECOND);
        restrict(&mut admin, "-scan -keys");
        admin.call("SET secret 1");
        assert_eq!(app.reply().error_code(), Some("NOPERM"));
        assert_eq!(app.call("CHANGES $").error_code(), Some("NOPERM"));
    });
}
