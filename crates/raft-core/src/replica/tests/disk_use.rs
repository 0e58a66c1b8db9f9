//! What a replica reports about its disk, and how it obeys a lack of room.

use super::*;

fn manual(config: &mut ReplicaConfig) {
    (config.core.trailing_entries, config.snapshots.keep) = (5, 1);
    (config.chunk_bytes, config.chunk_timeout) = (50, Duration::from_millis(50));
}

fn write(cluster: &Cluster, leader: usize, values: std::ops::Range<u64>) {
    for value in values {
        cluster.propose(leader, &[value]).unwrap();
    }
}

fn saved(cluster: &Cluster, node: usize) -> u64 {
    cluster.replica(node).status().counters.snapshots_saved
}

fn take_snapshot(cluster: &Cluster, node: usize) {
    let before = saved(cluster, node);
    cluster.replica(node).trigger_snapshot();
    cluster.wait("a snapshot", |cluster| (saved(cluster, node) > before).then_some(()));
}

#[test]
fn a_snapshot_covers_the_log_that_was_written_before_it_began() {
    simulate(1, manual, |cluster| {
        let leader = cluster.leader();
        let replica = cluster.replica(leader);
        write(&cluster, leader, 0..50);
        cluster.set_save_time(leader, Duration::from_secs(3));
        replica.trigger_snapshot();
        cluster.wait("the snapshot begins", |_| replica.disk_use().saving);
        let began = replica.log_position();
        write(&cluster, leader, 50..60);
        assert_eq!(replica.disk_use().uncovered_bytes, replica.log_position());
        cluster.wait("the snapshot ends", |_| replica.disk_use().saving.is_none().then_some(()));
        assert_eq!(replica.disk_use().uncovered_bytes, replica.log_position() - began);
        cluster.end();
    });
}

#[test]
fn a_snapshot_without_room_is_postponed_until_there_is_room() {
    simulate(2, manual, |cluster| {
        let leader = cluster.leader();
        write(&cluster, leader, 0..10);
        cluster.replica(leader).set_disk_pressure(DiskPressure::NoSnapshot);
        cluster.replica(leader).trigger_snapshot();
        time::sleep(Duration::from_secs(1));
        assert_eq!(saved(&cluster, leader), 0);
        cluster.replica(leader).set_disk_pressure(DiskPressure::OneSnapshot);
        cluster.wait("the snapshot", |cluster| (saved(cluster, leader) == 1).then_some(()));
        cluster.end();
    });
}

#[test]
fn a_follower_with_room_for_one_snapshot_receives_only_after_its_own() {
    simulate(3, manual, |cluster| {
        let leader = cluster.leader();
        let slow = (leader + 1) % 3;
        write(&cluster, leader, 0..10);
        cluster.wait_equal(None);
        cluster.set_save_time(slow, Duration::from_secs(10));
        cluster.replica(slow).set_disk_pressure(DiskPressure::OneSnapshot);
        cluster.replica(slow).trigger_snapshot();
        cluster.net.cut.lock(|cut| cut.push(NodeId(slow as u64)));
        write(&cluster, leader, 10..100);
        take_snapshot(&cluster, leader);
        cluster.net.cut.lock(Vec::clear);
        let installed = || cluster.replica(slow).status().counters.snapshots_installed;
        cluster.wait("the leader's snapshot", |_| (installed() == 1).then_some(()));
        assert_eq!(saved(&cluster, slow), 1);
        cluster.end();
    });
}

#[test]
fn a_paused_catch_up_takes_no_committed_entries_but_new_ones() {
    simulate(4, manual, |mut cluster| {
        let leader = cluster.leader();
        let (behind, current) = ((leader + 1) % 3, (leader + 2) % 3);
        write(&cluster, leader, 0..1);
        cluster.wait_equal(None);
        cluster.crash(behind);
        // The only other voter is needed for each commit, so it never sees a committed entry.
        cluster.replica(current).pause_catch_up(true);
        write(&cluster, leader, 1..20);
        cluster.net.cut.lock(|cut| cut.push(NodeId(behind as u64)));
        cluster.start(behind);
        cluster.replica(behind).pause_catch_up(true);
        cluster.net.cut.lock(Vec::clear);
        time::sleep(Duration::from_secs(2));
        assert_eq!(cluster.lines(behind), [0]);
        cluster.replica(behind).pause_catch_up(false);
        cluster.wait_equal(Some(&(0..20).collect::<Vec<_>>()));
        cluster.end();
    });
}

#[test]
fn a_paused_follower_that_no_commit_needs_stays_behind() {
    simulate(6, manual, |cluster| {
        let leader = cluster.leader();
        let paused = (leader + 1) % 3;
        write(&cluster, leader, 0..1);
        cluster.wait_equal(None);
        cluster.replica(paused).pause_catch_up(true);
        write(&cluster, leader, 1..200);
        time::sleep(Duration::from_secs(2));
        assert_eq!(cluster.lines(paused), [0]);
        cluster.replica(paused).pause_catch_up(false);
        cluster.wait_equal(Some(&(0..200).collect::<Vec<_>>()));
        cluster.end();
    });
}

#[test]
fn an_old_snapshot_is_released_and_its_receiver_gets_the_newest_one() {
    for (release, is_cut_off) in [(Release::Unused, true), (Release::All, false)] {
        let tune = |config: &mut ReplicaConfig| {
            manual(config);
            (config.core.trailing_entries, config.chunk_bytes) = (70, 10);
        };
        simulate(5, tune, move |mut cluster| {
            let leader = cluster.leader();
            let away = (leader + 1) % 3;
            cluster.crash(away);
            write(&cluster, leader, 0..300);
            take_snapshot(&cluster, leader);
            cluster.start(away);
            cluster.wait("some chunks", |cluster| cluster.net.chunks.lock(|it| (*it >= 10).then_some(())));
            if is_cut_off {
                cluster.net.cut.lock(|cut| cut.push(NodeId(away as u64)));
                time::sleep(Duration::from_secs(1));
            }
            write(&cluster, leader, 300..302);
            take_snapshot(&cluster, leader);
            let files = |cluster: &Cluster| {
                let paths = cluster.machines[leader].disk.paths();
                paths.iter().filter(|path| path.extension().is_some_and(|kind| kind == "snap")).count()
            };
            time::sleep(Duration::from_millis(100));
            assert_eq!(files(&cluster), 2, "{release:?}");
            cluster.replica(leader).release_files(release);
            time::sleep(Duration::from_millis(100));
            assert_eq!(files(&cluster), 1, "{release:?}");
            cluster.net.cut.lock(Vec::clear);
            cluster.wait_equal(Some(&(0..302).collect::<Vec<_>>()));
            cluster.end();
        });
    }
}
