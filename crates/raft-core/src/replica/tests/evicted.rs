//! Only the end of the log is in memory: followers and restarts read the rest from disk.

use super::*;
use crate::core::{Member, Membership};

const MEMORY: u64 = 4 << 10;

const LINES: u64 = 600;

/// Runs `body` after [`LINES`] commands that one follower has missed. Passes the leader and that
/// follower, which is down.
fn lagging(
    seed: u64,
    tune: fn(&mut ReplicaConfig),
    body: impl FnOnce(&mut Cluster, usize, usize) + Send + 'static,
) {
    simulate(seed, tune, |mut cluster| {
        cluster.net.log_memory.lock(|bytes| *bytes = Some(MEMORY));
        (0..3).for_each(|node| cluster.crash(node));
        (0..3).for_each(|node| cluster.start(node));
        let leader = cluster.leader();
        let away = (leader + 1) % 3;
        cluster.crash(away);
        for values in all().chunks(4) {
            cluster.propose(leader, values).unwrap();
        }
        cluster.wait("little memory", |cluster| {
            (cluster.replica(leader).log_memory_bytes() <= MEMORY).then_some(())
        });
        body(&mut cluster, leader, away);
        cluster.end();
    });
}

fn all() -> Vec<u64> {
    (0..LINES).collect()
}

fn installed(cluster: &Cluster, node: usize) -> u64 {
    cluster.replica(node).status().counters.snapshots_installed
}

fn first_segment(disk: &SimDisk) -> std::path::PathBuf {
    disk.paths().into_iter().find(|path| path.extension().is_some_and(|kind| kind == "wal")).unwrap()
}

fn take_snapshot(cluster: &Cluster, node: usize) {
    cluster.replica(node).trigger_snapshot();
    cluster
        .wait("a snapshot", |cluster| (cluster.replica(node).status().snapshot_index >= LINES).then_some(()));
}

#[test]
fn applied_entries_are_read_back_but_none_that_a_snapshot_has_brought() {
    lagging(1, plain, |cluster, leader, away| {
        let replica = cluster.replica(leader);
        let mut index = 0;
        while let Some(last) = replica.applied_after(index).unwrap().unwrap().last() {
            index = last.id.index;
        }
        assert!(index > LINES && index == replica.applied_index());

        take_snapshot(cluster, leader);
        let file = cluster.replica(leader).open_snapshot().unwrap();
        let (last, bytes) = (file.last, file.bytes);
        let stream = crate::snapshot::SnapshotStream::new(file, bytes, "copy").unwrap();
        assert_eq!(stream.meta().last, last);
        stream.finish().unwrap();

        cluster.crash(leader);
        cluster.start(leader);
        cluster.start(away);
        cluster.wait_equal(Some(&all()));
        assert_eq!(cluster.replica(leader).applied_after(last.index - 1).unwrap(), None);
    });
}

#[test]
fn a_follower_is_served_from_a_slow_disk_while_writes_go_on_at_their_pace() {
    lagging(1, plain, |cluster, leader, away| {
        cluster.machines[leader].disk.set_read_latency(Duration::from_secs(1));
        let term = cluster.replica(leader).status().term;
        cluster.start(away);
        for value in LINES..LINES + 20 {
            time::sleep(Duration::from_millis(40));
            let began = time::now();
            cluster.propose(leader, &[value]).unwrap();
            assert!(time::now() - began < Duration::from_millis(30));
        }
        assert!(cluster.lines(away).is_empty(), "the first read has not ended");
        cluster.wait_equal(Some(&(0..LINES + 20).collect::<Vec<_>>()));
        assert_eq!((installed(cluster, away), cluster.replica(leader).status().term), (0, term));
    });
}

#[test]
fn trailing_entries_stay_on_disk_and_not_in_memory() {
    lagging(2, plain, |cluster, leader, away| {
        take_snapshot(cluster, leader);
        cluster.start(away);
        cluster.wait_equal(Some(&all()));
        assert_eq!(installed(cluster, away), 0);
        assert!(cluster.replica(leader).log_memory_bytes() <= MEMORY);
    });
}

#[test]
fn damaged_old_entries_are_replaced_by_a_snapshot() {
    for is_reported in [false, true] {
        lagging(3, plain, move |cluster, leader, away| {
            let disk = cluster.machines[leader].disk.clone();
            match is_reported {
                true => disk.make_unreadable(&first_segment(&disk), 10_280),
                false => disk.flip_bit(&first_segment(&disk), 10_280, 1),
            }
            cluster.start(away);
            cluster.wait_equal(Some(&all()));
            assert_eq!(installed(cluster, away), 1);
            // The snapshot has taken the damage out of the log.
            cluster.crash(leader);
            cluster.start(leader);
            cluster.wait_equal(Some(&all()));
        });
    }
}

#[test]
fn entries_that_are_compacted_while_they_are_read_lead_to_a_snapshot() {
    lagging(
        4,
        |config| config.core.trailing_entries = 0,
        |cluster, leader, away| {
            let disk = cluster.machines[leader].disk.clone();
            let oldest = first_segment(&disk);
            disk.set_read_latency(Duration::from_secs(1));
            cluster.start(away);
            time::sleep(Duration::from_millis(200));
            take_snapshot(cluster, leader);
            cluster.wait("the removal", |_| (first_segment(&disk) != oldest).then_some(()));
            disk.set_read_latency(Duration::ZERO);
            cluster.wait_equal(Some(&all()));
            assert_eq!(installed(cluster, away), 1);
        },
    );
}

#[test]
fn a_restart_applies_a_long_log_without_holding_it_and_finds_the_members_in_it() {
    lagging(5, plain, |cluster, leader, away| {
        cluster.start(away);
        let add = |members: &mut Membership| {
            let mut learner = Member::new(NodeId(7));
            learner.protocol = PROTOCOL;
            members.set(learner);
        };
        cluster.replica(leader).change_members(add, soon()).unwrap();
        let lines: Vec<u64> = (0..LINES + 200).collect();
        for values in lines[LINES as usize..].chunks(4) {
            cluster.propose(leader, values).unwrap();
        }
        (0..3).for_each(|node| cluster.crash(node));
        for node in 0..3 {
            cluster.start(node);
            assert!(cluster.replica(node).log_memory_bytes() < 2 * MEMORY);
            assert!(cluster.replica(node).members().get(NodeId(7)).is_some());
        }
        cluster.wait_equal(Some(&lines));
    });
}

#[test]
fn damage_that_appears_during_a_restart_stops_the_node() {
    lagging(6, plain, |cluster, leader, _| {
        cluster.crash(leader);
        let disk = cluster.machines[leader].disk.clone();
        disk.set_read_latency(Duration::from_millis(100));
        cluster.start(leader);
        disk.flip_bit(&first_segment(&disk), 10_280, 1);
        assert!(cluster.replica(leader).wait_fatal().unwrap().is_damage());
        assert!(all().starts_with(&cluster.lines(leader)));
    });
}

#[test]
fn a_snapshot_of_the_leader_may_replace_the_log_that_a_restart_is_applying() {
    let tune =
        |config: &mut ReplicaConfig| (config.core.trailing_entries, config.segment_bytes) = (0, 16 << 10);
    lagging(7, tune, |cluster, leader, away| {
        cluster.start(away);
        cluster.wait_equal(Some(&all()));
        let other = 3 - leader - away;
        cluster.crash(other);
        cluster.propose(leader, &[LINES, LINES + 1]).unwrap();
        take_snapshot(cluster, leader);
        cluster.machines[other].disk.set_read_latency(Duration::from_millis(300));
        cluster.start(other);
        cluster.machines[other].disk.set_read_latency(Duration::ZERO);
        cluster.wait_equal(Some(&(0..LINES + 2).collect::<Vec<_>>()));
        assert_eq!(installed(cluster, other), 1);
    });
}

/// The most memory of applied entries in a cluster of one member.
const TAIL: u64 = 256 << 10;

/// Commits more than the tail, and less than the trailing entries and the limit of memory.
fn exceed_tail(cluster: &Cluster, leader: usize) {
    let lines: Vec<u64> = (0..6000).collect();
    for values in lines.chunks(1000) {
        cluster.propose(leader, values).unwrap();
    }
    time::sleep(Duration::from_secs(1));
}

#[test]
fn the_only_member_keeps_no_trailing_entries_on_disk() {
    crate::testing::simulation(10).run(|| {
        let cluster = Cluster::with(10, 1, 1, plain);
        exceed_tail(&cluster, cluster.leader());
        let replica = cluster.replica(0);
        assert!(replica.log_memory_bytes() <= TAIL && replica.status().wal.segments > 1);
        take_snapshot(&cluster, 0);
        cluster.wait("one segment", |_| (replica.status().wal.segments == 1).then_some(()));
        cluster.end();
    });
}
