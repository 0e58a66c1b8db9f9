//! What a cluster keeps for the readers of `CHANGES`, and for how long.

use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::time;

use super::scenario;
use crate::archive::date_ms;
use crate::client::{Client, Value};
use crate::cluster::{Cluster, Layout};
use crate::machine::Machine;
use crate::simulate::{SETTLE_TIME, within};
use crate::trace;

fn short_log(settings: &str) -> Layout {
    Layout { settings: format!("snapshot_log_bytes=64KiB {settings}"), ..Layout::default() }
}

fn cursor(client: &mut Client, start: &str) -> String {
    client.call(&format!("CHANGES {start} MATCH nothing")).items()[0].text().to_owned()
}

/// Writes enough for several snapshots.
fn write(client: &mut Client, prefix: &str, count: usize) -> Vec<String> {
    let set = |number| {
        let key = format!("{prefix}{}", number % 10);
        assert_eq!(client.call(&format!("SET {key} {}", "v".repeat(4000))).text(), "OK");
        key
    };
    (0..count).map(set).collect()
}

/// Returns all keys after a cursor, or the code of the error.
fn read(machine: &Arc<Machine>, start: &str) -> Result<Vec<String>, String> {
    let (mut client, mut cursor, mut keys) = (machine.connect(), start.to_owned(), Vec::new());
    loop {
        let reply = client.call(&format!("CHANGES {cursor} LAG COUNT 50"));
        reply.error_code().map_or(Ok(()), |code| Err(code.to_owned()))?;
        keys.extend(reply.items()[1].items().iter().map(|change| change.items()[2].text().to_owned()));
        cursor = reply.items()[0].text().to_owned();
        if reply.items()[2] == Value::Integer(0) {
            return Ok(keys);
        }
    }
}

fn kept_bytes(machine: &Machine) -> usize {
    let disk = machine.disk();
    let kept = disk.paths().into_iter().filter(|path| path.extension().is_some_and(|it| it == "kept"));
    kept.map(|path| disk.content(&path).unwrap().len()).sum()
}

fn restart_all(cluster: &Cluster) {
    cluster.machines().iter().for_each(|machine| machine.crash());
    cluster.machines().iter().for_each(|machine| cluster.boot(machine));
    cluster.await_health();
}

#[test]
fn changes_outlast_a_crash_of_all_nodes_and_a_new_disk() {
    scenario(short_log(""), |cluster| {
        let mut client = cluster.leader(0).connect();
        write(&mut client, "unread", 100);
        assert_eq!(kept_bytes(&cluster.leader(0)), 0, "a cluster without readers keeps files");
        let first = cursor(&mut client, "$");
        let mut keys = write(&mut client, "a", 200);
        time::sleep(Duration::from_secs(2));
        let middle = date_ms() - 1000;
        let later = write(&mut client, "b", 200);
        keys.extend(later.clone());
        restart_all(cluster);
        let replaced = cluster.followers(0).remove(0);
        replaced.crash();
        replaced.replace_disk();
        cluster.boot(&replaced);
        cluster.await_health();
        for machine in cluster.machines() {
            assert_eq!(
                [&*first, "-"].map(|start| read(&machine, start)),
                [Ok(keys.clone()), Ok(keys.clone())]
            );
            assert_eq!(read(&machine, &format!("@{middle}")), Ok(later.clone()));
            assert_eq!(read(&machine, "@1000"), Err("HISTORYGONE".to_owned()));
        }
        let reply = replaced.connect().call(&format!("CHANGES {first} COUNT 1 LAG"));
        assert!(reply.items()[2].number() > 2000, "{reply:?}");
    });
}

#[test]
fn changes_leave_after_the_retention_and_none_are_kept_when_the_readers_have_left() {
    scenario(short_log("changes_retention=30s"), |cluster| {
        let (leader, follower) = (cluster.leader(0), cluster.followers(0).remove(0));
        let mut client = leader.connect();
        let first = cursor(&mut client, "$");
        let began = trace::now();
        let mut cursors = Vec::new();
        while trace::now() < began + Duration::from_secs(45) {
            cursors.push((trace::now(), cursor(&mut client, "$")));
            write(&mut client, "a", 20);
            time::sleep(Duration::from_secs(1));
        }
        let (_, within_retention) =
            cursors.iter().find(|(at, _)| trace::now() - *at < Duration::from_secs(29)).unwrap();
        assert!(read(&follower, within_retention).unwrap().len() > 400);
        assert_eq!(read(&follower, &first), Err("HISTORYGONE".to_owned()));
        let age = follower.metric("kv_history_age_seconds");
        assert!((29.0..35.0).contains(&age), "{age}");

        let last = cursor(&mut client, "$");
        time::sleep(Duration::from_secs(36));
        assert_eq!([&leader, &follower].map(|it| kept_bytes(it)), [0, 0]);
        write(&mut client, "unread", 1);
        assert_eq!(read(&follower, &last), Err("HISTORYGONE".to_owned()));
        let keys = write(&mut client, "b", 3);
        assert_eq!(read(&follower, "-"), Ok(keys));
    });
}

#[test]
fn changes_stay_within_their_share_of_the_disk_and_stop_no_write() {
    const CAPACITY: usize = 8 << 20;
    // The default of `trailing_bytes` is more than this disk.
    scenario(short_log("trailing_bytes=256KiB"), |cluster| {
        cluster.machines().iter().for_each(|machine| machine.disk().set_capacity(Some(CAPACITY as u64)));
        let leader = cluster.leader(0);
        let mut client = leader.connect();
        let first = cursor(&mut client, "$");
        for _ in 0..50 {
            write(&mut client, "a", 50);
            time::sleep(Duration::from_millis(500));
        }
        assert!((CAPACITY / 10..=CAPACITY / 5).contains(&kept_bytes(&leader)), "{}", kept_bytes(&leader));
        assert_eq!(read(&leader, &first), Err("HISTORYGONE".to_owned()));
    });
}

#[test]
fn a_cursor_of_writes_that_an_older_disk_lacks_gets_an_error() {
    scenario(Layout { nodes: 1, ..Layout::default() }, |cluster| {
        let node = cluster.leader(0);
        let first = cursor(&mut node.connect(), "$");
        node.stop();
        let older = node.disk().fork();
        let mut cursors = Vec::new();
        for _ in 0..2 {
            node.insert_disk(older.fork());
            cluster.boot(&node);
            cluster.await_health();
            write(&mut node.connect(), "a", 5);
            cursors.push(cursor(&mut node.connect(), "$"));
            assert_eq!(read(&node, &first).unwrap().len(), 5);
            if let [lost, _] = &cursors[..] {
                assert_eq!(read(&node, lost), Err("HISTORYGONE".to_owned()));
            }
            node.stop();
        }
        cluster.boot(&node);
    });
}

#[test]
fn a_dead_shard_does_not_delay_the_changes_of_another() {
    scenario(Layout { shards: 2, ..Layout::default() }, |cluster| {
        within(SETTLE_TIME, || cluster.move_slot("{a}", 0).and_then(|()| cluster.move_slot("{b}", 1)));
        cluster.await_moves();
        let mut client = cluster.leader(0).connect();
        let mut cursor = cursor(&mut client, "$");
        write(&mut client, "{a}", 40);
        cluster.members(1).iter().for_each(|machine| machine.freeze());
        let began = trace::now();
        for _ in 0..40 {
            let reply = client.call(&format!("CHANGES {cursor} COUNT 1 LAG"));
            assert!(reply.items()[1].items().len() == 1 && reply.items()[2].number() > 0, "{reply:?}");
            cursor = reply.items()[0].text().to_owned();
        }
        assert!(trace::now() - began < Duration::from_secs(1), "{:?}", trace::now() - began);
        cluster.members(1).iter().for_each(|machine| machine.thaw());
    });
}

#[test]
fn a_reader_that_waits_for_rare_keys_gets_newer_cursors() {
    scenario(short_log("changes_retention=10s"), |cluster| {
        let (mut writer, mut reader) = (cluster.leader(0).connect(), cluster.followers(0)[0].connect());
        let mut cursor = cursor(&mut writer, "$");
        for _ in 0..8 {
            reader.send(&format!("CHANGES {cursor} BLOCK 0 MATCH *:rare"));
            write(&mut writer, "a", 60);
            let reply = reader.receive(Duration::from_secs(5)).unwrap();
            assert!(reply.items()[1].items().is_empty(), "{reply:?}");
            cursor = reply.items()[0].text().to_owned();
        }
        reader.send(&format!("CHANGES {cursor} BLOCK 0 MATCH *:rare"));
        time::sleep(Duration::from_millis(500));
        writer.call("SET is:rare 1");
        assert_eq!(
            reader.receive(Duration::from_millis(200)).unwrap().items()[1].texts(),
            ["is:rare", "written"]
        );
    });
}
