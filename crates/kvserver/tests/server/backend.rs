//! The Redis listener in front of a program's own `Backend`: what the listener asks of it, and what
//! clients get for its errors.

use std::sync::atomic::Ordering;

use crate::resp_users::do_all;
use crate::support::memory::Memory;
use crate::support::{Client, InMemory, Reply, request};

fn ok() -> Reply {
    Reply::Simple("OK".into())
}

#[test]
fn a_node_without_leader_answers_with_codes_that_invite_a_retry() {
    let node = InMemory::start();
    let mut client = node.client();
    node.backend.leaderless.store(true, Ordering::Relaxed);
    assert_eq!(client.call("SET a 1").error(), "CLUSTERDOWN no leader");
    assert_eq!(client.call("GET a").error(), "CLUSTERDOWN no leader");
    assert_eq!(client.call("PING"), Reply::Simple("PONG".into()));
    node.backend.leaderless.store(false, Ordering::Relaxed);
    assert_eq!(client.call("GET a"), Reply::NULL);
    assert_eq!(client.call("GET fate:unknown").error(), "UNKNOWN outcome unknown: the test wants it");
    // With forward=off a follower names the leader, and the slot of the key.
    let slot = match client.call("CLUSTER KEYSLOT fate:elsewhere") {
        Reply::Integer(slot) => slot,
        other => panic!("{other:?}"),
    };
    assert_eq!(client.call("GET fate:elsewhere").error(), format!("MOVED {slot} 127.0.0.1:7102"));
    // Clients of a node that forwards need not know MOVED.
    node.backend.forwards.store(true, Ordering::Relaxed);
    assert_eq!(client.call("GET fate:elsewhere").error(), "CLUSTERDOWN not the leader");
}

/// Sends commands in one write, and returns the code of each error, or `-`.
fn codes(client: &mut Client, commands: &[&str]) -> Vec<String> {
    client.send_raw((commands.join("\r\n") + "\r\n").as_bytes());
    let code = |reply| match reply {
        Reply::Error(error) => error.split(' ').next().unwrap().to_owned(),
        _ => "-".to_owned(),
    };
    commands.iter().map(|_| code(client.reply())).collect()
}

/// A pipeline has no hole: after a refusal, the rest of it is refused.
#[test]
fn each_kind_of_request_is_refused_after_a_failure_and_a_retry_is_served() {
    let node = InMemory::start();
    let mut client = node.client();
    for (rest, expected) in [
        ("SET k 1; GET k; PING", "TRYAGAIN TRYAGAIN -"),
        ("MULTI; SET k 1; EXEC", "- - TRYAGAIN"),
        ("WATCH k; MULTI; SET k 1; EXEC", "TRYAGAIN - TRYAGAIN EXECABORT"),
        ("EVAL return 0", "TRYAGAIN"),
        ("BLPOP k 0; BLPOP k 0", "TRYAGAIN TRYAGAIN"),
        ("SUBSCRIBE c; SUBSCRIBE d", "TRYAGAIN TRYAGAIN"),
        ("CONFIG SET slowlog-max-len 5", "TRYAGAIN"),
        ("ACL SETUSER ada; RESET; SET k 1", "TRYAGAIN - TRYAGAIN"),
    ] {
        let mut commands: Vec<_> = ["SET fate:overloaded 1"].into_iter().chain(rest.split("; ")).collect();
        assert_eq!(codes(&mut client, &commands).join(" "), format!("TRYAGAIN {expected}"), "{rest}");
        commands[0] = "SET fate:unknown 1";
        let expected = expected.replace("TRYAGAIN", "NOTEXECUTED");
        assert_eq!(codes(&mut client, &commands).join(" "), format!("UNKNOWN {expected}"), "{rest}");
        assert_eq!(client.call("GET k"), Reply::NULL, "{rest}");
    }
}

#[test]
fn a_pipeline_of_many_batches_asks_for_a_leader_once() {
    let mut config = kvserver::resp::Config::default();
    config.limits.batch_requests = 7;
    let node = InMemory::with(config, kvserver::http::Config::default());
    node.backend.is_behind.store(true, Ordering::Relaxed);
    node.backend.leaderless.store(true, Ordering::Relaxed);
    let mut found = codes(&mut node.client(), &["SET k 1"; 1000]);
    found.dedup();
    assert_eq!(found, ["NOTEXECUTED"]);
    assert_eq!(node.backend.batches.load(Ordering::Relaxed), 1);
}

#[test]
fn reads_are_confirmed_as_the_client_has_chosen_before_them() {
    use kvserver::command::ReadMode::{Configured, Lease, Quorum};
    let node = InMemory::start();
    let mut client = node.client();
    let lines = [
        "GET k",
        "CLIENT READ-MODE QUORUM",
        "GET k",
        "CLIENT READ-MODE lease",
        "WATCH k",
        "CLIENT READ-MODE other",
        "GET k",
        "CLIENT READ-MODE DEFAULT",
        "GET k",
        "CLIENT READ-MODE LEASE",
        "RESET",
        "GET k",
    ];
    let pipeline: Vec<u8> = lines
        .iter()
        .flat_map(|line| request(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>()))
        .collect();
    client.send_raw(&pipeline);
    let replies: Vec<Reply> = lines.iter().map(|_| client.reply()).collect();
    assert_eq!(replies[5], Reply::Error("ERR syntax error".into()));
    let modes = node.backend.read_modes.lock().clone();
    assert_eq!(modes, [Configured, Quorum, Lease, Lease, Configured, Configured]);
}

/// A node that recovers does not know yet that another member runs the first release.
#[test]
fn a_command_never_falls_back_to_database_0() {
    let node = InMemory::start();
    let mut client = node.client();
    let mut other = node.client();
    assert_eq!(other.call("SET k 0"), ok());
    assert_eq!(client.call("SELECT 5"), ok());
    node.backend.refuses_programs.store(true, Ordering::Relaxed);
    for command in ["SET k 5", "GET k", "DEL k", "SCAN 0", "DBSIZE"] {
        assert_eq!(client.call(command).error(), "ERR a member is too old", "{command}");
    }
    assert_eq!(other.call("GET k"), Reply::bulk("0"));
}

#[test]
fn a_node_that_is_behind_judges_by_the_users_of_the_others() {
    let backend = Memory::default();
    backend.is_behind.store(true, Ordering::Relaxed);
    let node = InMemory::of(backend, Default::default(), Default::default());
    let mut admin = node.client();
    do_all(&mut admin, &["ACL SETUSER app on >pw allkeys +@all", "AUTH app pw"]);
    do_all(&mut admin, &["ACL SETUSER default off"]);
    let setuser = "ACL SETUSER x on nopass ~* +@all";
    for line in [setuser, "ACL LIST", "CLIENT LIST", "SLOWLOG GET", "GET k", "PING", "INFO"] {
        let mut stranger = node.client();
        assert_eq!(stranger.call(line).error(), "NOAUTH Authentication required.", "{line}");
    }
    assert_eq!(admin.call("ACL USERS").array().len(), 2);
}

#[test]
fn a_node_that_is_behind_and_has_no_leader_neither_accepts_nor_refuses_a_login() {
    let backend = Memory::default();
    backend.is_behind.store(true, Ordering::Relaxed);
    backend.leaderless.store(true, Ordering::Relaxed);
    let request_timeout = std::time::Duration::from_millis(50);
    let config = kvserver::resp::Config { request_timeout, ..Default::default() };
    let node = InMemory::of(backend, config, Default::default());
    for line in ["AUTH x", "AUTH default x", "AUTH app x", "HELLO 3 AUTH app x"] {
        assert!(node.client().call(line).error().starts_with("LOADING "), "{line}");
    }
    for line in ["CLIENT TRACKING ON BCAST", "MONITOR", "CLUSTER GETKEYSINSLOT 1 1", "CONFIG GET *"] {
        assert!(node.client().call(line).error().contains("no leader"), "{line}");
    }
    assert_eq!(node.client().call("SELECT 1"), ok());
}
