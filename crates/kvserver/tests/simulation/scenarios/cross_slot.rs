//! The check before `kvctl shard enable` predicts what shards do.

use fiber_rpc::{Channel, ChannelConfig};
use fiber_runtime::time;
use kv_protocol::wire::proto::{KvShardsClient, ShardsRequest};

use super::scenario;
use crate::client::Value;
use crate::cluster::Layout;
use crate::simulate::SETTLE_TIME;
use crate::trace;

/// Requests with the labels that count them. `CALL` is a script that executes its arguments.
const CASES: &[(&str, &str, &str)] = &[
    ("MSET {a}1 1 {a}2 1", "", ""),
    ("SORT {a}list BY {a}weight* GET #", "", ""),
    ("SCAN 0", "", ""),
    ("CALL 1 a INCR {a}1", "", ""),
    ("CALL 0 INCR b", "", ""),
    ("CALL 1 a KEYS {a}*", "", ""),
    ("MSET a 1 b 1", "mset", "not_atomic"),
    ("MGET a b", "mget", "not_atomic"),
    ("FLUSHDB", "flushdb", "not_atomic"),
    ("MSETNX a 1 b 1", "msetnx", "refused"),
    ("BLPOP {a}list {b}list 0.01", "blpop", "refused"),
    ("WATCH a b", "watch", "refused"),
    ("SWAPDB 1 2", "swapdb", "refused"),
    ("SORT {a}list BY weight*", "sort", "refused"),
    ("SORT_RO {a}list GET name*", "sort_ro", "refused"),
    ("ONCE {a}token 60 SORT {a}list BY weight*", "once", "refused"),
    ("MULTI\nSWAPDB 1 2\nEXEC", "transaction", "refused"),
    ("MULTI\nDBSIZE\nEXEC", "transaction", "refused"),
    ("CALL 2 a b GET a", "eval", "refused"),
    ("CALL 1 a SORT {a}list BY weight*", "eval", "refused"),
    ("CALL 1 a INCR b", "eval", "undeclared_key"),
    ("CALL 1 a SCAN 0 MATCH {b}*", "eval", "undeclared_key"),
    ("CALL 0 MGET a b", "eval", "undeclared_key"),
    ("MULTI\nGET a\nCALL 0 GET b\nEXEC", "transaction", "undeclared_key"),
    ("CALL 1 a KEYS *", "eval", "one_shard"),
    ("CALL 1 a SCAN 0 MATCH {a}* MATCH *", "eval", "one_shard"),
    ("CALL 0 DBSIZE", "eval", "one_shard"),
    ("CALL 0 RANDOMKEY", "eval", "one_shard"),
    ("CALL 1 a FLUSHDB", "eval", "one_shard"),
];

fn expand(request: &str) -> String {
    request.replace("CALL", "EVAL return(redis.call(unpack(ARGV)))")
}

fn has_error(reply: &Value) -> bool {
    matches!(reply, Value::Error(_)) || matches!(reply, Value::Array(all) if all.iter().any(has_error))
}

#[test]
fn a_cluster_without_shards_counts_each_cross_slot_request_once() {
    scenario(Layout { nodes: 1, ..Layout::default() }, |cluster| {
        let node = cluster.leader(0);
        let totals = || node.metrics(["kv_multi_slot_requests_total", "kv_cross_slot_commands_total"]);
        for (request, command, effect) in CASES {
            let [all, breaking] = totals();
            let reply = node.connect().call(&expand(request));
            assert!(!has_error(&reply), "{request}: {reply:?}");
            let is_counted = !effect.is_empty();
            let breaks = is_counted && *effect != "not_atomic";
            assert_eq!(totals(), [all + f64::from(is_counted), breaking + f64::from(breaks)], "{request}");
            let series = format!("kv_multi_slot_requests_total{{command=\"{command}\",effect=\"{effect}\"}}");
            assert!(!is_counted || node.metric(&series) > 0.0, "{request}");
        }
    });
}

#[test]
fn a_dry_run_of_enable_adds_up_the_counts_of_all_members() {
    scenario(Layout::default(), |cluster| {
        cluster.machines().iter().for_each(|node| drop(node.connect().call("SWAPDB 1 2")));
        let dead = &cluster.followers(0)[0];
        dead.kill();
        let client = KvShardsClient::new(Channel::new(cluster.leader(0).rpc_address(), ChannelConfig::lan()));
        let request = ShardsRequest { json: "\"Enable\"".into(), dry_run: true };
        let response = client.change(&request, time::now() + SETTLE_TIME).unwrap();
        let report: serde_json::Value = serde_json::from_slice(&response.json).unwrap();
        assert_eq!(report["warnings"][0], "swapdb: shards refuse it (2 so far)");
        assert!(report["warnings"][1].as_str().unwrap().contains(&dead.rpc_address().to_string()));
    });
}

#[test]
fn shards_refuse_only_what_was_predicted() {
    scenario(Layout { shards: 2, nodes: 1, ..Layout::default() }, |cluster| {
        let check = |failing: &[&str]| {
            for (request, _, effect) in CASES {
                let reply = cluster.leader(0).connect().call(&expand(request));
                assert_eq!(has_error(&reply), failing.contains(effect), "{request}: {reply:?}");
            }
        };
        check(&["refused", "one_shard"]);
        assert_eq!(trace::count("the script lists, counts or flushes all keys"), 1);
        cluster.move_slot("a", 1).unwrap();
        cluster.await_moves();
        check(&["refused", "one_shard", "undeclared_key"]);
    });
}

#[test]
fn a_script_lists_all_matching_keys_or_fails() {
    scenario(Layout { shards: 2, nodes: 1, ..Layout::default() }, |cluster| {
        cluster.move_slot("a", 1).unwrap();
        cluster.await_moves();
        for shard in [0, 1] {
            let mut client = cluster.leader(shard).connect();
            client.call("MSET {a}1 1 {b}1 1");
            assert_eq!(client.call(&expand("CALL 0 KEYS {a}*")).texts(), ["{a}1"]);
            assert_eq!(client.call(&expand("CALL 0 KEYS {b}*")).texts(), ["{b}1"]);
            for request in ["CALL 0 KEYS *1", "CALL 0 FLUSHALL"] {
                assert_eq!(client.call(&expand(request)).error_code(), Some("ERR"), "{request}");
            }
            assert_eq!(client.call("DBSIZE").number(), 2);
        }
    });
}
