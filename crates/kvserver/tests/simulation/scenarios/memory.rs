//! Eviction, short commands that take much memory, and the memory during snapshots.

use std::ops::Range;
use std::time::Duration;

use fiber_runtime::time;
use kvserver::daemon::sim::Work;

use super::scenario;
use crate::client::{Client, Value};
use crate::cluster::{Cluster, Layout};
use crate::machine::Machine;
use crate::pace::{self, Size};
use crate::simulate::{SETTLE_TIME, within};

fn single(body: impl Fn(&Cluster, &mut Client) + Sync) {
    scenario(Layout { nodes: 1, ..Layout::default() }, |cluster| {
        body(cluster, &mut cluster.leader(0).connect())
    });
}

/// Repeats `text` with each of the numbers in place of `#`.
fn numbered(text: &str, numbers: Range<usize>) -> String {
    numbers.map(|number| text.replace('#', &number.to_string())).collect()
}

/// Sends a command for each number in one pipeline. None may fail.
#[track_caller]
fn each(client: &mut Client, command: &str, numbers: Range<usize>) {
    client.send(&numbered(&format!("{command}\n"), numbers.clone()));
    for number in numbers {
        assert_eq!(client.reply().error_code(), None, "{command:.30} with {number}");
    }
}

fn existing(client: &mut Client, key: &str, numbers: Range<usize>) -> usize {
    client.call(&format!("EXISTS{}", numbered(&format!(" {key}"), numbers))).number()
}

fn used(cluster: &Cluster) -> usize {
    cluster.leader(0).metric("kv_memory_used_bytes") as usize
}

/// Sets a policy, and a limit of `room` above the present data.
fn limit(cluster: &Cluster, client: &mut Client, policy: &str, room: usize) {
    client.call(&format!("CONFIG SET maxmemory-policy {policy} maxmemory {}", used(cluster) + room));
}

#[test]
fn volatile_policies_keep_their_order_beside_many_keys_without_a_ttl() {
    single(|cluster, client| {
        client.call(&format!("MSET{}", numbered(" user# 1", 0..3000)));
        let page = "x".repeat(2000);
        for policy in ["volatile-lru", "volatile-lfu", "volatile-ttl"] {
            client.call(&format!("CONFIG SET maxmemory 0 maxmemory-policy {policy}"));
            each(client, &format!("SET hot# {page} EX 90000"), 0..10);
            each(client, &format!("SET cold# {page} EX 900"), 0..100);
            time::sleep(Duration::from_secs(1));
            each(client, "GET hot#", 0..10);
            limit(cluster, client, policy, 0);
            each(client, &format!("SET new# {page} EX 900"), 0..40);
            assert_eq!(existing(client, "hot#", 0..10), 10, "{policy}");
            assert!(existing(client, "cold#", 0..100) < 90, "{policy}");
            each(client, "DEL hot# cold# new#", 0..100);
        }
        assert_eq!(client.call("DBSIZE").number(), 3000);
    });
}

#[test]
fn a_new_leader_evicts_the_oldest_writes_whatever_their_names() {
    scenario(Layout::default(), |cluster| {
        let former = cluster.leader(0);
        let mut client = former.connect();
        client.call("CONFIG SET maxmemory-policy allkeys-lru");
        for family in ["m", "a", "z"] {
            client.call(&format!("MSET{}", numbered(&format!(" {family}# 1"), 1000..2000)));
        }
        cluster.isolate(&former);
        time::sleep(cluster.settle_time());
        cluster.reconnect(&former);
        let client = &mut cluster.leader(0).connect();
        limit(cluster, client, "allkeys-lru", 0);
        each(client, "SET n# 1", 1000..1300);
        let left = ["m#", "a#", "z#"].map(|key| existing(client, key, 1000..2000));
        assert!(left[0] < 730 && left[1] + left[2] > 1970, "{left:?}");
    });
}

#[test]
fn keys_keep_their_usage_while_the_table_grows_and_shrinks() {
    single(|_, client| {
        client.call("CONFIG SET maxmemory-policy allkeys-lfu");
        each(client, "MSET read# 1 idle# 1", 0..50);
        time::sleep(Duration::from_secs(1));
        each(client, "GET read#", 0..50);
        each(client, &format!("MSET{}", numbered(" #:N 1", 0..1000).replace('N', "#")), 0..15);
        each(client, &format!("DEL{}", numbered(" #:N", 0..1000).replace('N', "#")), 0..15);
        for key in 0..50 {
            let counts =
                ["read", "idle"].map(|name| client.call(&format!("OBJECT FREQ {name}{key}")).number());
            assert_eq!(counts, [6, 5], "{key}");
        }
        client.call("DEL read0");
        client.call("SET read0 1");
        assert_eq!(client.call("OBJECT FREQ read0").number(), 5);
    });
}

#[test]
fn no_write_gets_oom_while_a_key_can_be_evicted() {
    single(|cluster, client| {
        each(client, "HSET hash# field 1", 0..300);
        each(client, "HEXPIRE hash# 900 FIELDS 1 field", 0..300);
        let page = "x".repeat(2000);
        for policy in ["volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl"] {
            // One page fits, and the one to evict is not applied yet.
            limit(cluster, client, policy, 4000);
            each(client, &format!("SET page# {page} EX 900"), 0..20);
            assert_eq!(existing(client, "page#", 0..20), 1, "{policy}");
            client.call("DEL page19");
        }
        // A script shows only step by step what it needs.
        limit(cluster, client, "volatile-lru", 100_000);
        each(client, &format!("SET page# {page} EX 900"), 0..60);
        let script = |name| {
            format!("EVAL \"for i = 1, 30 do redis.call('SET', '{name}' .. i, ARGV[1]) end\" 0 {page}")
        };
        assert_eq!(client.call(&script("first")), Value::Null);
        assert_eq!(client.call(&script("second")).error_code(), Some("OOM"));
        assert_eq!(client.call("DBSIZE").number(), 330);
    });
}

#[test]
fn a_lower_limit_evicts_without_a_write_and_refuses_none() {
    scenario(Layout::default(), |cluster| {
        let mut client = cluster.followers(0)[0].connect();
        client.call(&format!("MSET{}", numbered(" key# 1", 0..6000)));
        assert_eq!(
            client.call("CONFIG SET maxmemory-policy allkeys-lfu\nOBJECT FREQ key0"),
            Value::Integer(5)
        );
        assert_eq!(client.call("CONFIG SET maxmemory 20000\nSET new 1").text(), "OK");
        time::sleep(Duration::from_millis(100));
        assert!((10_000..=20_000).contains(&used(cluster)), "{} bytes", used(cluster));
    });
}

#[test]
fn an_entry_evicts_few_keys_so_that_other_writes_do_not_wait() {
    single(|cluster, client| {
        client.call(&format!("MSET{}", numbered(" key# 1", 0..6000)));
        let applied = || cluster.leader(0).status().unwrap().applied_index;
        let before = applied();
        client.call("CONFIG SET maxmemory-policy allkeys-lru maxmemory 20000");
        time::sleep(Duration::from_millis(500));
        let evicted = 6000 - client.call("DBSIZE").number() as u64;
        let entries = applied() - before;
        assert!(evicted > 5000 && evicted / entries < 256, "{entries} entries have evicted {evicted} keys");
    });
}

#[test]
fn fields_get_a_ttl_at_the_limit() {
    single(|_, client| {
        let reply = client.call("HSET hash field 1\nCONFIG SET maxmemory 1\nHEXPIRE hash 9 FIELDS 1 field");
        assert_eq!(reply.items(), [Value::Integer(1)]);
    });
}

#[test]
fn memory_usage_adds_up_to_the_used_memory() {
    single(|cluster, client| {
        each(client, "XADD stream# * event 1", 0..50);
        each(client, "SETBIT bitmap# 800000 1", 0..2);
        client.send(&(numbered("MEMORY USAGE stream#\n", 0..50) + &numbered("MEMORY USAGE bitmap#\n", 0..2)));
        let sum: usize = (0..52).map(|_| client.reply().number()).sum();
        // The share of each key in the index is rounded down.
        assert!((sum..sum + 52).contains(&used(cluster)), "{sum} of {}", used(cluster));
    });
}

#[test]
fn a_short_log_that_takes_long_to_replay_gets_a_snapshot() {
    single(|cluster, client| {
        let snapshot = || {
            time::sleep(Duration::from_secs(1));
            cluster.leader(0).status().unwrap().snapshot_index
        };
        client.call(&format!("SET key {}", "x".repeat(2 << 20)));
        // Each of them hashes the value.
        each(client, "COPY key copy REPLACE", 0..100);
        assert_eq!(snapshot(), 0);
        each(client, "COPY key copy REPLACE", 100..540);
        assert!(snapshot() > 500);
    });
}

#[test]
fn overwrites_are_slowed_so_that_a_slow_snapshot_keeps_little_on_any_node() {
    const KEYS: usize = 1000;
    let size = Size { per_byte: Duration::from_nanos(600), longest: SETTLE_TIME, ..Size::default() };
    scenario(Layout { size, ..Layout::default() }, |cluster| {
        let mut client = cluster.leader(0).connect();
        let mut most: f64 = 0.0;
        for first in (0..4 * KEYS).step_by(10).map(|number| number % KEYS) {
            each(&mut client, &format!("SET # {}", "x".repeat(16_000)), first..first + 10);
            let kept =
                cluster.machines().into_iter().map(|it| it.metric("kv_budget_bytes{part=\"replaced\"}"));
            most = kept.fold(most, f64::max);
        }
        let share = most / used(cluster) as f64;
        assert!((0.2..0.5).contains(&share), "a snapshot has kept {share:.2} of the data");
        assert!(cluster.machines().iter().any(|it| it.metric("kv_memory_throttled_writes_total") > 0.0));
        assert!(cluster.machines().iter().all(|it| it.metric("kv_memory_defrag_moved_bytes_total") > 0.0));
    });
}

#[test]
fn a_follower_that_installs_a_snapshot_has_freed_its_keys_and_still_answers_rightly() {
    let settings = "snapshot_log_bytes=64KiB trailing_entries=0".to_owned();
    scenario(Layout { settings, ..Layout::default() }, |cluster| {
        let follower = cluster.followers(0).remove(0);
        let mut writer = cluster.leader(0).connect();
        writer.call("SET key old\nACL SETUSER shop on >secret +@all ~*\nCONFIG SET slowlog-max-len 7");
        time::sleep(Duration::from_secs(1));
        follower.freeze();
        for _ in 0..30 {
            each(&mut writer, &format!("SET large {}", "x".repeat(50_000)), 0..2);
            time::sleep(Duration::from_secs(2));
        }
        writer.call("SET key new");
        pace::hold(&follower, Some(|work| matches!(work, Work::Load(_))));
        follower.thaw();
        let has_keys = || kvserver::daemon::sim::has_keys(&follower.node().unwrap());
        within(SETTLE_TIME, || if has_keys() { Err("it keeps its keys".to_owned()) } else { Ok(()) });

        let mut reader = follower.connect();
        assert_eq!(reader.call("AUTH shop secret").error_code(), None);
        assert_eq!(reader.call("CONFIG GET slowlog-max-len").texts(), ["slowlog-max-len", "7"]);
        assert_eq!(reader.call("GET key").text(), "new");
        pace::hold(&follower, None);
        within(SETTLE_TIME, || if has_keys() { Ok(()) } else { Err("it has no keys".to_owned()) });
    });
}

#[test]
fn the_first_node_that_restarts_with_an_edited_limit_replaces_that_of_config_set() {
    scenario(Layout::default(), |cluster| {
        let mut client = cluster.leader(0).connect();
        let mut limit = |request: &str| {
            client.call(request);
            time::sleep(Duration::from_secs(2));
            client.call("CONFIG GET maxmemory").texts()[1].to_owned()
        };
        let restart = |node: &Machine| {
            node.kill();
            cluster.boot_with(node, |config| config.settings.max_memory = 9_000_000);
        };
        let followers = cluster.followers(0);
        assert_eq!(limit("CONFIG SET maxmemory 5000000"), "5000000");
        restart(&followers[0]);
        cluster.await_health();
        assert_eq!(limit("PING"), "9000000");

        // The edit is older than a `CONFIG SET` that the node has missed.
        followers[1].kill();
        assert_eq!(limit("CONFIG SET maxmemory 7000000"), "7000000");
        restart(&followers[1]);
        cluster.await_health();
        assert_eq!(limit("PING"), "7000000");
    });
}
