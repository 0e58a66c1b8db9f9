//! Expired keys under steady load and at the limit of memory, and the tokens of `ONCE`.

use std::time::Duration;

use fiber_runtime::time;

use super::scenario;
use crate::client::{Client, Value};
use crate::cluster::{Cluster, Layout};
use crate::simulate::concurrently;

/// The least time of a commit, and so of a write.
const COMMIT: Duration = Duration::from_millis(20);

const WRITERS: usize = 2;

/// The writes of one writer whose keys can be alive together, with a TTL of 30 ms.
const LIVE_WRITES: usize = 2;

/// Runs `body` on one node with slow commits, without and with a reader of changes.
fn with_slow_commits(body: impl Fn(&Cluster, &mut Client) + Sync) {
    for has_reader in [false, true] {
        scenario(Layout { nodes: 1, ..Layout::default() }, |cluster| {
            let node = cluster.leader(0);
            let mut client = node.connect();
            if has_reader {
                assert_eq!(client.call("CHANGES $").error_code(), None);
            }
            node.disk().set_sync_latency(COMMIT, COMMIT);
            body(cluster, &mut client);
        });
    }
}

/// Repeats `text` with `count` numbers in place of `#`.
fn numbered(text: &str, count: usize) -> String {
    (0..count).map(|number| text.replace('#', &format!("{number:04}"))).collect()
}

fn set_many(prefix: &str, keys: usize, ttl_ms: u64) -> String {
    format!("MSETEX {keys}{} PX {ttl_ms}", numbered(&format!(" {prefix}:# v"), keys))
}

fn metric(cluster: &Cluster, name: &str) -> usize {
    cluster.leader(0).metric(name) as usize
}

/// Sets a policy, and a limit of `room` above the present data.
fn limit(cluster: &Cluster, client: &mut Client, policy: &str, room: usize) {
    let bytes = metric(cluster, "kv_memory_used_bytes") + room;
    assert_eq!(client.call(&format!("CONFIG SET maxmemory-policy {policy} maxmemory {bytes}")).text(), "OK");
}

/// Writes short-lived keys without a pause.
///
/// # Invariants
/// No write is refused, no key is evicted, and the store holds at most twice the keys that can be
/// alive.
fn write_steadily(cluster: &Cluster, keys: usize) {
    concurrently(WRITERS, |writer| {
        let mut client = cluster.leader(0).connect();
        for round in 10..24 {
            let reply = client.call(&set_many(&format!("{writer}:{round}"), keys, 30));
            assert_eq!(reply, Value::Integer(1), "round {round}");
            let held = metric(cluster, "kv_keys");
            assert!(held <= 2 * WRITERS * LIVE_WRITES * keys, "{held} keys in round {round}");
        }
    });
    assert_eq!(metric(cluster, "kv_evicted_keys_total"), 0);
}

#[test]
fn expired_keys_do_not_pile_up_under_writes_with_thousands_of_keys() {
    with_slow_commits(|cluster, client| {
        write_steadily(cluster, 4000);
        time::sleep(Duration::from_secs(1));
        assert_eq!(client.call("DBSIZE"), Value::Integer(0));
    });
}

#[test]
fn a_limit_with_room_for_the_live_keys_refuses_and_evicts_nothing() {
    const KEYS: usize = 400;
    for policy in ["noeviction", "allkeys-lru"] {
        with_slow_commits(|cluster, client| {
            client.call(&format!("MSET{}", numbered(" lasting# v", 100)));
            client.call(&set_many("0:00", WRITERS * LIVE_WRITES * KEYS, 60_000));
            limit(cluster, client, policy, 200);
            client.call(&format!("DEL{}", numbered(" 0:00:#", WRITERS * LIVE_WRITES * KEYS)));
            write_steadily(cluster, KEYS);
        });
    }
}

#[test]
fn each_kind_of_write_gets_the_memory_of_keys_and_fields_that_have_just_expired() {
    let value = "x".repeat(20_000);
    let fields = format!("HSETEX hash PX 200 FIELDS 2000{}", numbered(" field# v", 2000));
    let code = "#!lua\nreturn redis.call('SET', 'new', ARGV[1])";
    for filler in [set_many("key", 2000, 200), fields] {
        with_slow_commits(|cluster, client| {
            client.call("HSET hash lasting v");
            client.send_bytes(
                format!("*3\r\n$6\r\nSCRIPT\r\n$4\r\nLOAD\r\n${}\r\n{code}\r\n", code.len()).as_bytes(),
            );
            let script = format!("EVALSHA {} 0 {value}", client.reply().text());
            for write in [format!("SET new {value}"), format!("MULTI\nSET new {value}\nEXEC"), script] {
                client.call("CONFIG SET maxmemory 0\nDEL new");
                client.call(&filler);
                limit(cluster, client, "noeviction", 0);
                assert_eq!(client.call(&format!("SET new {value}")).error_code(), Some("OOM"));
                let left_ms = match client.call("PTTL key:0000") {
                    Value::Integer(left_ms @ 0..) => left_ms as usize,
                    _ => client.call("HPTTL hash FIELDS 1 field0000").items()[0].number(),
                };
                time::sleep(Duration::from_millis(left_ms as u64 + 1));
                assert_eq!(client.call(&write).error_code(), None, "{write:.20} after {filler:.20}");
            }
        });
    }
}

#[test]
fn a_write_gets_the_memory_of_keys_that_expire_before_their_commit() {
    with_slow_commits(|cluster, client| {
        limit(cluster, client, "noeviction", 30_000);
        let value = "x".repeat(20_000);
        client.send(&format!("SET first {value} PX 2"));
        time::sleep(COMMIT / 2);
        assert_eq!(cluster.leader(0).connect().call(&format!("SET second {value}")).text(), "OK");
        assert_eq!(client.reply().text(), "OK");
    });
}

#[test]
fn the_removal_of_a_key_that_had_expired_before_watch_fails_no_transaction() {
    with_slow_commits(|cluster, client| {
        client.call(&set_many("key", 2000, 200));
        limit(cluster, client, "noeviction", 0);
        let left_ms = client.call("PTTL key:1999").number() as u64;
        time::sleep(Duration::from_millis(left_ms + 1));
        client.call("WATCH key:1999");
        let reply = client.call(&format!("MULTI\nSET new {}\nEXEC", "x".repeat(50_000)));
        assert_eq!(reply.texts(), ["OK"]);
    });
}

#[test]
fn no_policy_evicts_a_token_and_tokens_hide_no_other_key_from_it() {
    scenario(Layout { nodes: 1, ..Layout::default() }, |cluster| {
        let client = &mut cluster.leader(0).connect();
        client.call(numbered("ONCE token# 60 SET key# v\nDEL key#\n", 600).trim_end());
        let page = "x".repeat(2000);
        for policy in kv_config::stored::POLICY_NAMES.iter().skip(1) {
            limit(cluster, client, policy, 10_000);
            for number in 0..20 {
                assert_eq!(client.call(&format!("SET page{number} {page} EX 900")).text(), "OK", "{policy}");
            }
            let large = format!("SET large {}", page.repeat(10));
            assert_eq!(client.call(&large).error_code(), Some("OOM"), "{policy}");
            assert_eq!(client.call(&format!("EXISTS{}", numbered(" token#", 600))).number(), 600, "{policy}");
        }
    });
}
