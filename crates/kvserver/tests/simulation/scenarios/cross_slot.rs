//! With shards, the Redis port keeps the promises of one Redis or refuses. The check before
//! `kvctl shard enable` predicts the refusals.

use std::sync::atomic::{AtomicBool, Ordering};

use fiber_rpc::{Channel, ChannelConfig};
use fiber_runtime::time;
use kv_protocol::wire::proto::{KvShardsClient, ShardsRequest};
use serde_json::json;

use super::scenario;
use crate::client::Value;
use crate::cluster::{Cluster, Layout};
use crate::simulate::{SETTLE_TIME, concurrently, within};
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
    ("DEL a b", "del", "not_atomic"),
    ("UNLINK a b", "unlink", "not_atomic"),
    ("EXISTS a b", "exists", "not_atomic"),
    ("TOUCH a b", "touch", "not_atomic"),
    ("FLUSHDB", "flushdb", "not_atomic"),
    ("FLUSHALL", "flushall", "not_atomic"),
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

fn settings(splits: bool) -> String {
    format!("split_requests={}", if splits { "on" } else { "off" })
}

/// Runs `body` on two shards with default settings. Shard 1 has only the slot of `a`.
fn two_shards(body: impl Fn(&Cluster) + Sync) {
    scenario(Layout { shards: 2, nodes: 1, ..Layout::default() }, |cluster| {
        cluster.move_slot("a", 1).unwrap();
        cluster.await_moves();
        body(cluster);
    });
}

/// Runs `reader` again and again, until `writer` has ended.
fn beside(writer: impl Fn() + Sync, reader: impl Fn() + Sync) {
    let writes = AtomicBool::new(true);
    concurrently(2, |part| {
        if part == 0 {
            writer();
            writes.store(false, Ordering::SeqCst);
        }
        while writes.load(Ordering::SeqCst) {
            reader();
        }
    });
}

fn has_error(reply: &Value) -> bool {
    matches!(reply, Value::Error(_)) || matches!(reply, Value::Array(all) if all.iter().any(has_error))
}

#[test]
fn a_cluster_without_shards_counts_each_cross_slot_request_once() {
    for splits in [false, true] {
        scenario(Layout { nodes: 1, settings: settings(splits), ..Layout::default() }, |cluster| {
            let node = cluster.leader(0);
            let totals = || node.metrics(["kv_multi_slot_requests_total", "kv_cross_slot_commands_total"]);
            for (request, command, effect) in CASES {
                let [all, breaking] = totals();
                let reply = node.connect().call(&expand(request));
                assert!(!has_error(&reply), "{request}: {reply:?}");
                let is_counted = !effect.is_empty();
                let breaks = is_counted && !(splits && *effect == "not_atomic");
                assert_eq!(
                    totals(),
                    [all + f64::from(is_counted), breaking + f64::from(breaks)],
                    "{request}"
                );
                let series =
                    format!("kv_multi_slot_requests_total{{command=\"{command}\",effect=\"{effect}\"}}");
                assert!(!is_counted || node.metric(&series) > 0.0, "{request}");
            }
        });
    }
}

#[test]
fn a_dry_run_of_a_forced_enable_adds_up_the_counts_of_all_members() {
    scenario(Layout::default(), |cluster| {
        cluster.machines().iter().for_each(|node| drop(node.connect().call("SWAPDB 1 2")));
        let dead = &cluster.followers(0)[0];
        dead.kill();
        let client = KvShardsClient::new(Channel::new(cluster.leader(0).rpc_address(), ChannelConfig::lan()));
        let request = ShardsRequest { json: "\"ForceEnable\"".into(), dry_run: true };
        let response = client.change(&request, time::now() + SETTLE_TIME).unwrap();
        let report: serde_json::Value = serde_json::from_slice(&response.json).unwrap();
        assert_eq!(report["warnings"][0], "swapdb: shards refuse it (2 so far)");
        assert!(report["warnings"][1].as_str().unwrap().contains(&dead.rpc_address().to_string()));
    });
}

#[test]
fn enable_needs_force_while_requests_would_break_or_are_not_known() {
    for objection in ["mset: ", "does not answer", "has restarted", "or joined"] {
        scenario(Layout::default(), |cluster| {
            let node = &cluster.followers(0)[0];
            if objection == "mset: " {
                node.connect().call("MSET a 1 b 1");
            } else {
                node.kill();
            }
            if objection == "or joined" {
                node.replace_disk();
            }
            if ["has restarted", "or joined"].contains(&objection) {
                cluster.boot(node);
                cluster.await_health();
            }
            let client =
                KvShardsClient::new(Channel::new(cluster.leader(0).rpc_address(), ChannelConfig::lan()));
            for dry_run in [true, false] {
                let request = ShardsRequest { json: "\"Enable\"".into(), dry_run };
                let refusal = client.change(&request, time::now() + SETTLE_TIME).unwrap_err().to_string();
                assert!(refusal.contains(objection), "{refusal}");
            }
            let mut client = cluster.leader(0).connect();
            assert_eq!(client.call("MSETNX c 1 d 1").number(), 1);
            within(SETTLE_TIME, || cluster.change_shards(&json!("ForceEnable")));
            assert_eq!(client.call("MSETNX c 1 d 1").error_code(), Some("CROSSSLOT"));
        });
    }
}

#[test]
fn a_pipeline_keeps_the_order_of_its_writes_and_reads_while_a_slot_moves() {
    two_shards(|cluster| {
        cluster.leader(0).connect().call("SET a 0\nSET b 0");
        let write = || {
            let mut client = cluster.leader(0).connect();
            for to in [0, 1, 0, 1] {
                cluster.move_slot("a", to).unwrap();
                assert!(client.call(&"INCR a\nINCR b\n".repeat(40)).number() > 0);
            }
        };
        beside(write, || {
            let mut client = cluster.leader(1).connect();
            client.send("GET b\nGET a\nGET a\nGET b");
            let counts = [(); 4].map(|()| client.reply().text().parse::<u64>().unwrap());
            assert!(counts[0] <= counts[1] && counts[2] <= counts[3] + 1, "{counts:?}");
        });
    });
}

#[test]
fn a_read_of_all_keys_sees_one_moment_or_is_refused() {
    two_shards(|cluster| {
        let mut client = cluster.leader(0).connect();
        client.call("SET a 1");
        // At each moment, one or two keys exist.
        let write =
            || drop(cluster.leader(0).connect().call(&"SET b 1\nDEL a\nSET a 1\nDEL b\n".repeat(100)));
        beside(write, || {
            for request in ["DBSIZE", "KEYS *", "RANDOMKEY"] {
                let reply = cluster.leader(1).connect().call(request);
                assert!(
                    ![Value::Integer(0), Value::Array(Vec::new()), Value::Null].contains(&reply),
                    "{request}"
                );
                assert!(matches!(reply.error_code(), None | Some("CROSSSLOT")), "{request}: {reply:?}");
            }
        });
        assert_eq!(client.call("DBSIZE").number(), 1);
        assert_eq!(client.call("KEYS *").texts(), ["a"]);
    });
}

#[test]
fn nothing_of_a_pipeline_runs_after_shards_have_refused_a_request() {
    two_shards(|cluster| {
        let mut client = cluster.leader(0).connect();
        client.call("SET b original");
        for refused in [
            "COPY b a",
            "MSET a copy c copy",
            "FLUSHDB",
            "BLMOVE b a LEFT LEFT 0",
            "SWAPDB 0 1",
            "SORT b BY w* STORE {b}copy",
            "WATCH a b",
            "MULTI\nDEL b\nSWAPDB 0 1\nEXEC",
            "MULTI\nDEL b\nCALL 1 b DBSIZE\nEXEC",
            "CALL 1 b SET a copy",
            "CALL 1 b KEYS *",
            "CALL 1 b SORT b BY w*",
            "EVAL redis.call(ARGV[1],KEYS[1]);redis.pcall(ARGV[2]) 1 b DEL FLUSHDB",
        ] {
            let refused = expand(refused);
            // The pipeline must arrive in one piece.
            fiber_runtime::sim::network::set_splits(false);
            for rest in ["PING\nDEL b", "DEL b", "GET b"] {
                assert!(client.call(&format!("GET b\n{refused}\n{rest}")).is_unavailable(), "{refused}");
                assert_eq!(client.call("GET b").text(), "original", "{refused}");
                // A refused `WATCH` fails the next transaction.
                client.call("UNWATCH");
            }
        }
    });
}

#[test]
fn shards_refuse_only_what_was_predicted() {
    for splits in [false, true] {
        scenario(
            Layout { shards: 2, nodes: 1, settings: settings(splits), ..Layout::default() },
            |cluster| {
                let check = |failing: &[&str]| {
                    for (request, _, effect) in CASES {
                        let reply = cluster.leader(0).connect().call(&expand(request));
                        let fails = failing.contains(effect) || (*effect == "not_atomic" && !splits);
                        assert_eq!(has_error(&reply), fails, "{request}: {reply:?}");
                    }
                };
                check(&["refused", "one_shard"]);
                assert_eq!(trace::count("the script lists, counts or flushes all keys"), 1);
                cluster.move_slot("a", 1).unwrap();
                cluster.await_moves();
                check(&["refused", "one_shard", "undeclared_key"]);
            },
        );
    }
}

#[test]
fn a_script_lists_all_matching_keys_or_fails() {
    scenario(Layout { shards: 2, nodes: 1, ..Layout::default() }, |cluster| {
        cluster.move_slot("a", 1).unwrap();
        cluster.await_moves();
        for shard in [0, 1] {
            let mut client = cluster.leader(shard).connect();
            client.call("SET {a}1 1\nSET {b}1 1");
            assert_eq!(client.call(&expand("CALL 0 KEYS {a}*")).texts(), ["{a}1"]);
            assert_eq!(client.call(&expand("CALL 0 KEYS {b}*")).texts(), ["{b}1"]);
            for request in ["CALL 0 KEYS *1", "CALL 0 FLUSHALL"] {
                assert_eq!(client.call(&expand(request)).error_code(), Some("ERR"), "{request}");
            }
            assert_eq!(client.call("DBSIZE").number(), 2);
        }
    });
}
