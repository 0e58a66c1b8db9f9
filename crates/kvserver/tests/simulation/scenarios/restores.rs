//! `kvctl backup` and `restore` beside clients, while leaders fail and slots move.

use std::time::Duration;

use fiber_runtime::sim::{Host, network};
use fiber_runtime::sync::Spin;
use fiber_runtime::time;
use kv_client::{Clerk, ClerkConfig};
use kv_protocol::command::load::{Content, Entry, Expiry, Fate, STAGE_TTL_MS};
use kv_protocol::command::{Call, Program, Reply};

use super::scenario;
use crate::backup::{Backup, elements};
use crate::client::Value;
use crate::cluster::{Cluster, Layout};
use crate::simulate::concurrently;
use crate::trace;

/// The length of a list that has about 60 parts in a scenario.
const LARGE: usize = 2000;

fn layout(shards: usize, nodes: u64, latency_ms: u64) -> Layout {
    let latency = Duration::from_millis(latency_ms);
    Layout { shards, nodes, latency: latency..=latency, ..Layout::default() }
}

fn execute(cluster: &Cluster, words: &[&[u8]]) -> Reply {
    let words = words.iter().map(|word| word.to_vec().into()).collect();
    cluster.clerk(0).replies(&[Program::Single(Call { database: 0, words })]).unwrap().remove(0)
}

/// Stages a list with the element `a`, as a `kvctl` does that is killed next.
fn stage(cluster: &Cluster) {
    assert_eq!(execute(cluster, &[b"LOADPART", b"queue", b"7", b"3", b"\x02a", b"NEW"]), Reply::Integer(1));
}

fn publish(cluster: &Cluster) -> Option<Fate> {
    let mut entry = Vec::new();
    Entry { database: 0, key: b"queue", expiry: Expiry::Never, content: Content::Staged(7) }.put(&mut entry);
    let Reply::Bulk(fates) = execute(cluster, &[b"LOAD", b"0", b"queue", &entry]) else { return None };
    Fate::of(fates[0])
}

#[test]
fn a_retry_does_not_bring_back_a_key_that_a_client_has_deleted() {
    scenario(layout(1, 3, 10), |cluster| {
        for is_forced in [false, true] {
            let backup = Backup::of("SET key old");
            let leader = cluster.leader(0);
            let clerk = cluster.clerk(0);
            let host = Host::new(&format!("kvctl-{is_forced}"));
            let opened = leader.status().unwrap().last_log_index + 1;
            let restore = host.spawn(move || backup.restore(&clerk, is_forced));
            // The first entry opens the session. The reply to the second one does not arrive.
            while leader.status().unwrap().last_log_index <= opened {
                time::sleep(Duration::from_millis(1));
            }
            network::cut(&leader.host, &host);
            time::sleep(Duration::from_millis(100));
            assert_eq!(leader.connect().call("DEL key").number(), 1);
            assert_eq!(restore.join().unwrap(), Ok((1, Vec::new())));
            assert_eq!(leader.connect().call("EXISTS key").number(), 0);
        }
    });
}

#[test]
fn a_collection_whose_slot_moves_is_staged_again() {
    scenario(layout(2, 3, 20), |cluster| {
        let backup = Backup::of(&format!("RPUSH queue {}", elements(LARGE)));
        concurrently(2, |part| match part {
            0 => assert_eq!(backup.restore(&cluster.clerk(0), false), Ok((1, Vec::new()))),
            _ => {
                time::sleep(Duration::from_millis(500));
                cluster.move_slot("queue", 1).unwrap();
            }
        });
        assert_eq!(trace::count("a staged collection is lost"), 1);
        let mut client = cluster.leader(0).connect();
        assert_eq!(client.call("LRANGE queue 0 -1").texts().join(" "), elements(LARGE));
        assert_eq!(client.call("SELECT 15\nDBSIZE").number(), 0);
    });
}

#[test]
fn of_two_restores_at_once_one_writes_a_key_and_the_other_names_it() {
    scenario(layout(1, 3, 1), |cluster| {
        let reports = Spin::new(Vec::new());
        concurrently(2, |part| {
            let backup = Backup::of(&format!("RPUSH queue {} {part}", elements(LARGE)));
            let report = backup.restore(&cluster.clerk(0), false).unwrap();
            reports.lock(|reports| reports.push((report, part)));
        });
        let mut reports = reports.lock(std::mem::take);
        reports.sort();
        assert_eq!([&reports[0].0, &reports[1].0], [&(0, vec!["queue".into()]), &(1, Vec::new())]);
        assert_eq!(trace::count("a staged collection is published"), 2);
        let mut client = cluster.leader(0).connect();
        assert_eq!(client.call("LLEN queue").number(), LARGE + 1);
        assert_eq!(client.call("LINDEX queue -1").number(), reports[1].1);
    });
}

#[test]
fn a_staged_collection_is_out_of_sight_and_expires() {
    scenario(layout(1, 1, 1), |cluster| {
        let node = cluster.leader(0);
        let mut client = node.connect();
        let mut subscriber = node.connect();
        client.call("CONFIG SET notify-keyspace-events KAn");
        subscriber.call("PSUBSCRIBE *");
        stage(cluster);
        assert_eq!(client.call("SELECT 15\nDBSIZE").number(), 0);
        assert_eq!(client.call("SCAN 0").texts(), ["0"]);
        assert!(!client.call("INFO keyspace").text().contains("db"));
        let mut backup = Vec::new();
        let keep = |part: &[u8]| std::io::Write::write_all(&mut backup, part);
        cluster.clerk(0).dump(keep).unwrap();
        assert!(!String::from_utf8_lossy(&backup).contains("RECORDS"));
        let staged_bytes = node.metric("kv_memory_used_bytes");
        time::sleep(Duration::from_millis(STAGE_TTL_MS + 2000));
        assert!(node.metric("kv_memory_used_bytes") < staged_bytes);
        assert_eq!(publish(cluster), Some(Fate::Lost));
        assert!(subscriber.receive(Duration::from_secs(1)).is_err());
    });
}

#[test]
fn clients_notice_a_published_collection_as_they_notice_any_write() {
    scenario(layout(1, 3, 1), |cluster| {
        let [mut watcher, mut cache, mut consumer] = [0, 1, 2].map(|id| cluster.members(0)[id].connect());
        watcher.call("WATCH queue");
        cache.call("HELLO 3\nCLIENT TRACKING ON\nLLEN queue");
        consumer.send("BLPOP queue 0");
        stage(cluster);
        assert!(cache.receive(Duration::from_secs(1)).is_err());
        assert_eq!(publish(cluster), Some(Fate::Written));
        assert_eq!(consumer.reply().texts(), ["queue", "a"]);
        assert_eq!(cache.reply().texts(), ["invalidate", "queue"]);
        assert_eq!(watcher.call("MULTI\nSET queue mine\nEXEC"), Value::Null);
        assert_eq!(publish(cluster), Some(Fate::Lost), "the staged collection is gone");
    });
}

#[test]
fn a_backup_without_a_majority_names_the_cause_within_its_timeout() {
    scenario(layout(1, 3, 1), |cluster| {
        let survivor = cluster.leader(0);
        let followers = cluster.followers(0);
        followers.iter().for_each(|node| node.kill());
        time::sleep(Duration::from_secs(10));
        let timeout = Duration::from_millis(500);
        let config = ClerkConfig { timeout, ..ClerkConfig::default() };
        let clerk = Clerk::new(vec![survivor.rpc_address()], config).unwrap();
        let began = time::now();
        let error = clerk.dump(|_| Ok(())).unwrap_err().to_string();
        assert!(error.contains("no leader"), "{error}");
        // The last attempt may begin just before the end.
        assert!(time::now() - began < timeout + Duration::from_millis(10));
        followers.iter().for_each(|node| cluster.boot(node));
    });
}
