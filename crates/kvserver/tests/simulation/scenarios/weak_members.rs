//! A member with a small disk, a damaged snapshot or a cut link, beside two healthy data nodes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::sim::network;
use fiber_runtime::time;

use super::scenario;
use crate::client::Client;
use crate::cluster::{Cluster, Layout};
use crate::machine::Machine;
use crate::simulate::{SETTLE_TIME, concurrently, within};

const SHORT_LOG: &str = "snapshot_log_bytes=256KiB";

fn with_witness(settings: &str) -> Layout {
    Layout { witness: Some(2), settings: settings.to_owned(), ..Layout::default() }
}

fn witness(cluster: &Cluster) -> Arc<Machine> {
    cluster.machines().remove(2)
}

fn set(client: &mut Client, key: usize, bytes: usize) {
    assert_eq!(client.call(&format!("SET {key} {}", "v".repeat(bytes))).text(), "OK");
}

#[track_caller]
fn await_catch_up(leader: &Machine, member: &Machine) {
    let written = leader.status().unwrap().applied_index;
    within(SETTLE_TIME, || match member.status().map_or(0, |status| status.applied_index) {
        applied if applied < written => Err(format!("{member} has {applied} of {written} entries")),
        _ => Ok(()),
    });
}

#[test]
fn writes_wait_for_the_disk_of_a_witness_only_while_commits_need_it() {
    for (is_needed, pause) in [(false, 6), (true, 6), (true, 12)] {
        scenario(with_witness(SHORT_LOG), |cluster| {
            let (leader, witness) = (cluster.leader(0), witness(cluster));
            let mut client = leader.connect();
            (0..40).for_each(|key| set(&mut client, key, 12_000));
            await_catch_up(&leader, &witness);
            // That holds two snapshots, but not the longest log.
            witness.disk().set_capacity(Some(2 << 20));
            if is_needed {
                cluster.followers(0)[0].kill();
            }
            for key in 0..300 {
                set(&mut client, key % 40, 12_000);
                time::sleep(Duration::from_millis(pause));
            }
            let [delayed, named] =
                leader.metrics(["kv_disk_throttled_writes_total", "kv_disk_throttling_member{member=\"2\"}"]);
            assert_eq!((delayed > 0.0, named == 1.0), (is_needed, is_needed));
            await_catch_up(&leader, &witness);
        });
    }
}

#[test]
fn a_needed_witness_keeps_the_room_for_a_snapshot_that_comes_slowly() {
    scenario(with_witness(SHORT_LOG), |cluster| {
        let (leader, witness) = (cluster.leader(0), witness(cluster));
        let mut client = leader.connect();
        (0..40).for_each(|key| set(&mut client, key, 12_000));
        await_catch_up(&leader, &witness);
        witness.disk().set_capacity(Some(2 << 20));
        cluster.followers(0)[0].kill();
        network::limit_rate(&leader.host, &witness.host, 600_000);
        (0..300).for_each(|key| set(&mut client, key % 40, 12_000));
        assert_eq!(witness.metric("kv_disk_full"), 0.0);
    });
}

#[test]
fn a_witness_with_a_full_disk_asks_for_no_snapshot_that_frees_little() {
    scenario(with_witness(SHORT_LOG), |cluster| {
        let (leader, witness) = (cluster.leader(0), witness(cluster));
        let mut client = leader.connect();
        (0..40).for_each(|key| set(&mut client, key, 50_000));
        let mut snapshots = BTreeSet::new();
        for _ in 0..20 {
            // That holds the next snapshot, but not the reserve.
            witness.disk().set_capacity(Some(witness.disk().used_bytes() + 2_050_000));
            client.call("INCR n");
            time::sleep(Duration::from_secs(1));
            snapshots.insert(leader.status().unwrap().snapshot_index);
        }
        assert_eq!(witness.metric("kv_disk_full"), 1.0);
        assert!(snapshots.len() <= 2, "{snapshots:?}");
    });
}

#[test]
fn a_member_whose_own_files_fill_its_disk_returns_when_the_data_is_removed() {
    let data_nodes = Layout { witness: None, ..with_witness(SHORT_LOG) };
    for (layout, restarts) in [(with_witness(SHORT_LOG), true), (data_nodes, false)] {
        scenario(layout, |cluster| {
            let leader = cluster.leader(0);
            let member = cluster.members(0).into_iter().rfind(|it| it.id != leader.id).unwrap();
            let capacity = 2 << 20;
            member.disk().set_capacity(Some(capacity));
            let mut client = leader.connect();
            for key in 0..130 {
                set(&mut client, key, 20_000);
                time::sleep(Duration::from_millis(20));
            }
            time::sleep(Duration::from_secs(5));
            assert!(member.status().unwrap().applied_index < leader.status().unwrap().applied_index);
            if restarts {
                member.kill();
                member.disk().set_capacity(Some(capacity));
                cluster.boot(&member);
                time::sleep(Duration::from_secs(5));
            }
            // The simulator shrinks the last reserve below the size of an empty snapshot. No entry
            // fits into this much more.
            member.disk().set_capacity(Some(capacity + (6 << 10)));
            assert_eq!(client.call("FLUSHALL").text(), "OK");
            await_catch_up(&leader, &member);
            cluster.await_health();
            let is_freed = || member.disk().used_bytes() < capacity / 4;
            within(SETTLE_TIME, || is_freed().then_some(()).ok_or("the old files stay".to_owned()));
        });
    }
}

#[test]
fn a_witness_replaces_a_damaged_snapshot_before_a_data_node_needs_it() {
    scenario(with_witness("snapshot_log_bytes=64KiB trailing_entries=1"), |cluster| {
        let (leader, away, witness) = (cluster.leader(0), cluster.followers(0).remove(0), witness(cluster));
        away.kill();
        let mut client = leader.connect();
        (0..40).for_each(|key| set(&mut client, key, 10_000));
        time::sleep(Duration::from_secs(5));
        let files = witness.disk().paths();
        let snapshot =
            files.iter().rfind(|path| path.extension().is_some_and(|kind| kind == "snap")).unwrap();
        witness.disk().flip_bit(snapshot, 5000, 0);
        time::sleep(Duration::from_secs(10));
        leader.kill();
        cluster.boot(&away);
        assert_eq!(cluster.leader(0).id, away.id);
        await_catch_up(&witness, &away);
        assert_eq!(away.connect().call("DBSIZE").number(), 40);
    });
}

#[test]
fn a_witness_passes_on_changes_and_long_replies() {
    scenario(with_witness(""), |cluster| {
        let (leader, follower) = (cluster.leader(0), cluster.followers(0).remove(0));
        let mut writer = leader.connect();
        let cursor = writer.call("CHANGES $").items()[0].text().to_owned();
        network::cut(&leader.host, &follower.host);
        network::cut(&follower.host, &leader.host);
        set(&mut writer, 7, 700_000);
        let mut client = follower.connect();
        let changes = within(SETTLE_TIME, || {
            let reply = client.call(&format!("CHANGES {cursor}"));
            if reply.error_code().is_none() { Ok(reply) } else { Err(format!("{reply:?}")) }
        });
        assert_eq!(changes.items()[1].texts(), ["7", "written"]);
        concurrently(6, |_| assert_eq!(follower.connect().call("GET 7").text().len(), 700_000));

        cluster.isolate(&follower);
        assert_eq!(client.call(&format!("CHANGES {cursor}")).error_code(), Some("CLUSTERDOWN"));
    });
}
