//! A pipeline has no hole: after a refusal, the rest of it is refused.

use std::sync::atomic::Ordering;

use crate::support::{Client, Node, Value};

/// Sends commands in one write, and returns the code of each error, or `-`.
fn codes(client: &mut Client, commands: &[&str]) -> Vec<String> {
    client.send_raw((commands.join("\r\n") + "\r\n").as_bytes());
    let code = |reply| match reply {
        Value::Error(error) => error.split(' ').next().unwrap().to_owned(),
        _ => "-".to_owned(),
    };
    commands.iter().map(|_| code(client.reply())).collect()
}

#[test]
fn each_kind_of_request_is_refused_after_a_failure_and_a_retry_is_served() {
    let node = Node::start();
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
        let commands: Vec<_> = ["SET fate:unknown 1"].into_iter().chain(rest.split("; ")).collect();
        assert_eq!(codes(&mut client, &commands).join(" "), format!("UNKNOWN {expected}"), "{rest}");
        assert_eq!(client.call("GET k"), Value::Null, "{rest}");
    }
}

#[test]
fn a_pipeline_of_many_batches_asks_for_a_leader_once() {
    let mut config = kvserver::resp::Config::default();
    config.limits.batch_requests = 7;
    let node = Node::with(config, kvserver::http::Config::default());
    node.backend.is_behind.store(true, Ordering::Relaxed);
    node.backend.leaderless.store(true, Ordering::Relaxed);
    let mut found = codes(&mut node.client(), &["SET k 1"; 1000]);
    found.dedup();
    assert_eq!(found, ["CLUSTERDOWN", "TRYAGAIN"]);
    assert_eq!(node.backend.batches.load(Ordering::Relaxed), 1);
}
