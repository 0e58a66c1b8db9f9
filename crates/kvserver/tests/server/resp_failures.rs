//! What the Redis listener asks of its node, and what clients get for the errors of the node.

use std::sync::atomic::Ordering;
use std::time::Duration;

use kv_listeners::resp::Config;

use crate::support::{Client, Node, Reply, request};

fn ok() -> Reply {
    Reply::Simple("OK".into())
}

#[test]
fn a_node_without_leader_answers_with_codes_that_invite_a_retry() {
    let (node, faults) = Node::with_faults(Config::default());
    let mut client = node.client();
    faults.is_leaderless.store(true, Ordering::Relaxed);
    assert_eq!(client.call("SET a 1").error(), "CLUSTERDOWN no leader");
    assert_eq!(client.call("GET a").error(), "CLUSTERDOWN no leader");
    assert_eq!(client.call("PING"), Reply::Simple("PONG".into()));
    faults.is_leaderless.store(false, Ordering::Relaxed);
    assert_eq!(client.call("GET a"), Reply::NULL);
    assert_eq!(client.call("GET fate:unknown").error(), "UNKNOWN outcome unknown: the test wants it");

    // Clients of a node that forwards need not know MOVED.

    assert_eq!(client.call("GET fate:elsewhere").error(), "CLUSTERDOWN not the leader");
}

#[test]
fn a_follower_that_does_not_forward_names_the_leader_and_the_slot() {
    let node = Node::follower_with_settings("forward=off");
    let status = node.status();
    let leader = &status.members[status.leader_id.unwrap() as usize].resp;
    let slot = kv_protocol::slots::slot(b"k");
    assert_eq!(node.client().call("SET k 1").error(), format!("MOVED {slot} {leader}"));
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
    let (node, _) = Node::with_faults(Config::default());
    let mut client = node.client();
    for (rest, expected) in [
        ("SET k 1; GET k; PING", "TRYAGAIN TRYAGAIN -"),
        ("MULTI; SET k 1; EXEC", "- - TRYAGAIN"),
        ("WATCH k; MULTI; SET k 1; EXEC", "TRYAGAIN - TRYAGAIN EXECABORT"),
        ("EVAL return 0", "TRYAGAIN"),
        ("BLPOP k 0; BLPOP k 0", "TRYAGAIN TRYAGAIN"),
        ("SUBSCRIBE c; SUBSCRIBE d", "TRYAGAIN TRYAGAIN"),
        ("CONFIG SET slowlog-max-len 5", "TRYAGAIN"),
        ("ACL SETUSER ada; SET k 1", "TRYAGAIN TRYAGAIN"),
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
    let mut config = Config::default();
    config.limits.batch_requests = 7;
    let (node, faults) = Node::with_faults(config);
    faults.is_leaderless.store(true, Ordering::Relaxed);
    let mut found = codes(&mut node.client(), &["SET k 1"; 1000]);
    found.dedup();
    assert_eq!(found, ["NOTEXECUTED"]);
    assert_eq!(faults.read_modes().len(), 1);
}

#[test]
fn reads_are_confirmed_as_the_client_has_chosen_before_them() {
    use kv_protocol::command::ReadMode::{Configured, Lease, Quorum};
    let (node, faults) = Node::with_faults(Config::default());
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
    let modes = faults.read_modes();
    assert_eq!(modes, [Configured, Quorum, Lease, Lease, Configured, Configured]);
}

#[test]
fn a_node_that_is_behind_and_has_no_leader_neither_accepts_nor_refuses_a_login() {
    let node = Node::without_majority(Duration::from_millis(50));
    for line in ["AUTH x", "AUTH default x", "AUTH app x", "HELLO 3 AUTH app x"] {
        assert!(node.client().call(line).error().starts_with("LOADING "), "{line}");
    }
    for line in ["CLIENT TRACKING ON BCAST", "MONITOR", "CLUSTER GETKEYSINSLOT 1 1", "CONFIG GET *"] {
        assert!(node.client().call(line).error().contains("no leader"), "{line}");
    }
    assert_eq!(node.client().call("SELECT 1"), ok());
}
