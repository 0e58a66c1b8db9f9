//! A command that answers with success has done its work, and a limit that is set applies.

use std::time::Duration;

use fiber_runtime::time;

use super::scenario;
use crate::client::{Silence, Value};
use crate::cluster::{Cluster, Layout};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn a_pause_at_one_node_holds_the_writes_at_all_nodes_and_ports() {
    for shards in [1, 2] {
        scenario(Layout { shards, ..Layout::default() }, |cluster| {
            cluster.await_health();
            let mut admin = cluster.followers(0)[0].connect();
            let mut subscriber = cluster.leader(0).connect();
            subscriber.call("SUBSCRIBE news");
            assert_eq!(admin.call("SET k 0\nCLIENT PAUSE 600000 WRITE").text(), "OK");
            let mut writers = Vec::from_iter(cluster.machines().iter().map(|machine| machine.connect()));
            writers.iter_mut().for_each(|writer| writer.send("INCR k"));
            assert!(cluster.clerk(0).put("other", "1").is_err());
            time::sleep(15 * SECOND);
            assert_eq!(admin.call("MGET k").texts(), ["0"]);
            assert_eq!(admin.call("EXISTS other"), Value::Integer(0));
            assert_eq!(admin.call("CONFIG SET slowlog-max-len 5").text(), "OK");

            assert_eq!(cluster.leader(shards - 1).connect().call("CLIENT UNPAUSE").text(), "OK");
            writers.iter_mut().for_each(|writer| assert!(matches!(writer.reply(), Value::Integer(_))));
            assert_eq!(admin.call("GET k").number(), writers.len());
            cluster.clerk(0).put("other", "1").unwrap();
            admin.call("PUBLISH news back");
            assert_eq!(subscriber.reply().texts(), ["message", "news", "back"]);
        });
    }
}

#[test]
fn a_pause_outlasts_a_failover_and_ends_at_its_timeout() {
    scenario(Layout::default(), |cluster| {
        cluster.await_health();
        let leader = cluster.leader(0);
        let mut writer = cluster.followers(0)[0].connect();
        assert_eq!(leader.connect().call("CLIENT PAUSE 20000 WRITE").text(), "OK");
        leader.kill();
        writer.send("INCR k");
        assert_eq!(writer.receive(19 * SECOND), Err(Silence::TimedOut));
        assert_eq!(writer.receive(2 * SECOND), Ok(Value::Integer(1)));
    });
}

#[test]
fn a_pause_outlasts_the_restart_of_all_nodes_until_it_is_ended() {
    for shards in [1, 2] {
        scenario(Layout { shards, ..Layout::default() }, |cluster| {
            let restart = || {
                cluster.machines().iter().for_each(|machine| machine.kill());
                cluster.machines().iter().for_each(|machine| cluster.boot(machine));
                cluster.await_health();
            };
            if shards > 1 {
                cluster.move_slot("k", 1).unwrap();
                cluster.await_moves();
            }
            cluster.await_health();
            assert_eq!(cluster.leader(0).connect().call("CLIENT PAUSE 600000 WRITE").text(), "OK");
            restart();
            let mut client = cluster.leader(shards - 1).connect();
            assert!(client.call("INCR k").is_unavailable());
            assert!(cluster.clerk(0).put("k", "5").is_err());
            assert_eq!(client.call("CLIENT UNPAUSE").text(), "OK");
            assert_eq!(client.call("INCR k"), Value::Integer(1));
            restart();
            assert_eq!(cluster.leader(0).connect().call("INCR k"), Value::Integer(2));
        });
    }
}

#[test]
fn a_node_that_has_restarted_holds_reads_until_a_pause_of_all_is_ended() {
    scenario(Layout::default(), |cluster| {
        cluster.await_health();
        let node = cluster.followers(0).remove(0);
        let mut operator = cluster.leader(0).connect();
        assert_eq!(operator.call("CLIENT PAUSE 600000 ALL").text(), "OK");
        node.kill();
        cluster.boot(&node);
        cluster.await_health();
        let mut client = node.connect();
        client.send("GET k");
        assert_eq!(client.receive(10 * SECOND), Err(Silence::TimedOut));
        assert_eq!(operator.call("CLIENT UNPAUSE").text(), "OK");
        assert_eq!(client.receive(SECOND), Ok(Value::Null));
    });
}

#[test]
fn a_pause_in_a_transaction_begins_after_its_writes() {
    scenario(Layout::default(), |cluster| {
        cluster.await_health();
        let mut admin = cluster.leader(0).connect();
        let replies = admin.call("MULTI\nSET a 1\nCLIENT PAUSE 600000 WRITE\nSET b 1\nEXEC");
        assert_eq!(replies.texts(), ["OK"; 3]);
        assert!(cluster.clerk(0).put("c", "1").is_err());
        assert_eq!(admin.call("DBSIZE"), Value::Integer(2));
    });
}

#[test]
fn a_pause_that_reaches_no_leader_is_an_error() {
    scenario(Layout::default(), |cluster| {
        let node = cluster.followers(0).remove(0);
        let mut client = node.connect();
        client.call("GET k");
        cluster.isolate(&node);
        time::sleep(10 * SECOND);
        assert_eq!(client.call("CLIENT PAUSE 10 WRITE").error_code(), Some("ERR"));
    });
}

#[test]
fn lastsave_stands_still_without_a_save() {
    scenario(Layout { nodes: 1, ..Layout::default() }, |cluster| {
        let mut client = cluster.leader(0).connect();
        let before = client.call("LASTSAVE").number();
        assert_eq!(client.call("BGSAVE").error_code(), Some("ERR"));
        time::sleep(5 * SECOND);
        assert_eq!(client.call("LASTSAVE").number(), before);
        assert_eq!(client.call(r#"EVAL "return redis.call('LASTSAVE')" 0"#).number(), before);
        let info = client.call("INFO");
        assert!(info.text().contains(&format!("rdb_last_save_time:{before}\r")), "{info:?}");
        assert!(info.text().contains("used_memory_peak_perc:"), "{info:?}");
    });
}

#[test]
fn no_touch_is_refused_if_reads_count_for_eviction() {
    scenario(Layout { nodes: 1, ..Layout::default() }, |cluster| {
        let mut client = cluster.leader(0).connect();
        assert_eq!(client.call("CLIENT NO-TOUCH ON").text(), "OK");
        client.call("CONFIG SET maxmemory-policy allkeys-lru");
        assert_eq!(client.call("CLIENT NO-TOUCH ON").error_code(), Some("ERR"));
        assert_eq!(client.call("CLIENT NO-TOUCH OFF").text(), "OK");
    });
}

/// Returns how many of 30 messages of 100 KB a subscriber gets that reads nothing for two minutes.
fn delivered(cluster: &Cluster) -> usize {
    let [mut subscriber, mut publisher] = [cluster.leader(0).connect(), cluster.leader(0).connect()];
    subscriber.call("SUBSCRIBE news");
    for _ in 0..30 {
        publisher.call(&format!("PUBLISH news {}", "x".repeat(100_000)));
        time::sleep(4 * SECOND);
    }
    (0..30).take_while(|_| subscriber.receive(SECOND).is_ok()).count()
}

#[test]
fn a_subscriber_may_pause_while_its_backlog_is_within_the_limits() {
    for (settings, is_complete) in [
        ("", true),
        ("max_subscriber_backlog_bytes=500KiB", false),
        ("soft_subscriber_backlog_bytes=200KiB soft_subscriber_backlog_ms=10s", false),
        ("soft_subscriber_backlog_bytes=200KiB soft_subscriber_backlog_ms=600s", true),
    ] {
        scenario(Layout { nodes: 1, settings: settings.to_owned(), ..Layout::default() }, |cluster| {
            assert_eq!(delivered(cluster) == 30, is_complete, "{settings}");
        });
    }
}
