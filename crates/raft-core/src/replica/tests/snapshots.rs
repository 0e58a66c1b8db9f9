//! Snapshots: taken, used at restart, and sent to nodes that are too far behind.

use moon_testkit::effort::few_or_all;

use super::*;

fn small(config: &mut ReplicaConfig) {
    config.snapshot_entries = 50;
    config.core.trailing_entries = 5;
    config.chunk_bytes = 300;
}

#[test]
fn a_snapshot_shortens_the_log_and_serves_the_restart() {
    simulate(1, small, |mut cluster| {
        let leader = cluster.leader();
        for value in 0..1500 {
            cluster.propose(leader, &[value]).unwrap();
        }
        let status = cluster.wait("snapshots", |cluster| {
            let status = cluster.replica(leader).status();
            (status.snapshot_index >= 1350).then_some(status)
        });
        // Fewer than one in 50 entries: later snapshots wait for a log of their size.
        assert!((10..27).contains(&status.counters.snapshots_saved), "{status:?}");
        cluster
            .wait("short logs", |cluster| (cluster.replica(leader).status().wal.segments <= 2).then_some(()));
        let kept = cluster.machines[leader].disk.paths();
        let kept = kept.iter().filter(|path| path.extension().is_some_and(|kind| kind == "snap")).count();
        assert!((1..=3).contains(&kept), "{kept} snapshots");
        cluster.wait_equal(None);
        (0..3).for_each(|node| cluster.crash(node));
        (0..3).for_each(|node| cluster.start(node));
        cluster.wait_equal(Some(&(0..1500).collect::<Vec<_>>()));
        cluster.end();
    });
}

#[test]
fn a_snapshot_that_became_due_during_another_one_needs_no_further_write() {
    simulate(2, small, |cluster| {
        let leader = cluster.leader();
        cluster.set_save_time(leader, Duration::from_secs(1));
        cluster.propose(leader, &(0..60).collect::<Vec<_>>()).unwrap();
        cluster.propose(leader, &(60..600).collect::<Vec<_>>()).unwrap();
        assert_eq!(cluster.replica(leader).status().counters.snapshots_saved, 0);
        cluster.wait("the second snapshot", |cluster| {
            (cluster.replica(leader).status().snapshot_index > 600).then_some(())
        });
        cluster.end();
    });
}

#[test]
fn the_size_of_the_log_on_disk_is_bounded_however_small_the_commands() {
    let tune = |config: &mut ReplicaConfig| config.snapshot_wal_bytes = 200_000;
    simulate(6, tune, |mut cluster| {
        let leader = cluster.leader();
        for round in 0..3 {
            for value in 0..1000 {
                cluster.propose(leader, &[round * 1000 + value]).unwrap();
            }
            let size = cluster.replica(leader).status().wal.disk_bytes;
            assert!(size < 500_000, "{size} bytes of log");
        }
        let saved = cluster.replica(leader).status().counters.snapshots_saved;
        assert!(saved >= 5, "{saved} snapshots");
        // Entries that a restarted node finds count, too.
        let other = (leader + 1) % 3;
        for value in 3000..3200 {
            cluster.propose(leader, &[value]).unwrap();
            if value % 10 == 0 {
                cluster.crash(other);
                cluster.start(other);
            }
        }
        let size = cluster.replica(other).status().wal.disk_bytes;
        assert!(size < 500_000, "{size} bytes of log");
        cluster.end();
    });
}

#[test]
fn a_node_that_was_away_too_long_gets_a_snapshot() {
    simulate(2, small, |mut cluster| {
        let leader = cluster.leader();
        let away = (leader + 1) % 3;
        cluster.propose(leader, &[0]).unwrap();
        cluster.crash(away);
        for value in 1..200 {
            cluster.propose(leader, &[value]).unwrap();
        }
        cluster.wait("a snapshot", |cluster| {
            (cluster.replica(leader).status().snapshot_index > 100).then_some(())
        });
        cluster.start(away);
        cluster.wait_equal(Some(&(0..200).collect::<Vec<_>>()));
        assert_eq!(cluster.replica(away).status().counters.snapshots_installed, 1);
        assert!(cluster.net.chunks.lock(|chunks| *chunks) > 3);
        // The installed snapshot is durable.
        cluster.crash(away);
        cluster.start(away);
        assert!(cluster.replica(away).status().applied_index > 50);
        cluster.wait_equal(Some(&(0..200).collect::<Vec<_>>()));
        cluster.end();
    });
}

#[test]
fn an_interrupted_transfer_goes_on_where_it_was() {
    let tune = |config: &mut ReplicaConfig| {
        small(config);
        config.chunk_bytes = 50;
    };
    simulate(3, tune, |mut cluster| {
        let leader = cluster.leader();
        let away = (leader + 1) % 3;
        cluster.crash(away);
        for value in 0..300 {
            cluster.propose(leader, &[value]).unwrap();
        }
        cluster.wait("a snapshot", |cluster| {
            (cluster.replica(leader).status().snapshot_index > 200).then_some(())
        });
        cluster.start(away);
        let chunks = |cluster: &Cluster| cluster.net.chunks.lock(|chunks| *chunks);
        for _ in 0..4 {
            let seen = chunks(&cluster);
            cluster.wait("a few chunks", |cluster| (chunks(cluster) >= seen + 3).then_some(()));
            assert_eq!(cluster.replica(away).status().counters.snapshots_installed, 0);
            cluster.net.cut.lock(|cut| cut.push(NodeId(away as u64)));
            time::sleep(Duration::from_millis(50));
            cluster.net.cut.lock(Vec::clear);
        }
        cluster.wait_equal(Some(&(0..300).collect::<Vec<_>>()));
        // At most 300 lines of 24 bytes. Each interruption costs a chunk or two.
        assert!(chunks(&cluster) <= 300 * 24 / 50 + 12, "{} chunks", chunks(&cluster));
        cluster.end();
    });
}

#[test]
fn a_transfer_goes_on_when_its_receiver_has_been_restarted() {
    let tune = |config: &mut ReplicaConfig| {
        small(config);
        config.chunk_bytes = 50;
    };
    simulate(32, tune, |mut cluster| {
        let leader = cluster.leader();
        let away = (leader + 1) % 3;
        cluster.crash(away);
        for value in 0..300 {
            cluster.propose(leader, &[value]).unwrap();
        }
        cluster.wait("a snapshot", |cluster| {
            (cluster.replica(leader).status().snapshot_index > 200).then_some(())
        });
        cluster.start(away);
        let chunks = |cluster: &Cluster| cluster.net.chunks.lock(|chunks| *chunks);
        for _ in 0..4 {
            let seen = chunks(&cluster);
            cluster.wait("some chunks", |cluster| (chunks(cluster) >= seen + 20).then_some(()));
            assert_eq!(cluster.replica(away).status().counters.snapshots_installed, 0);
            cluster.kill(away);
            time::sleep(Duration::from_millis(50));
            cluster.start(away);
        }
        cluster.wait_equal(Some(&(0..300).collect::<Vec<_>>()));
        // At most 300 lines of 24 bytes. Each restart costs a few chunks.
        assert!(chunks(&cluster) <= 300 * 24 / 50 + 20, "{} chunks", chunks(&cluster));
        cluster.end();
    });
}

#[test]
fn a_transfer_that_was_given_up_goes_on_although_there_is_a_newer_snapshot() {
    let tune = |config: &mut ReplicaConfig| {
        small(config);
        (config.core.trailing_entries, config.chunk_bytes) = (70, 50);
        config.chunk_timeout = Duration::from_millis(50);
    };
    simulate(31, tune, |mut cluster| {
        let leader = cluster.leader();
        let away = (leader + 1) % 3;
        cluster.crash(away);
        for value in 0..300 {
            cluster.propose(leader, &[value]).unwrap();
        }
        let newest = |cluster: &Cluster| cluster.replica(leader).status().snapshot_index;
        cluster.wait("a snapshot", |cluster| (newest(cluster) > 250).then_some(()));
        cluster.start(away);
        let chunks = |cluster: &Cluster| cluster.net.chunks.lock(|chunks| *chunks);
        cluster.wait("most of the chunks", |cluster| (chunks(cluster) >= 100).then_some(()));
        cluster.net.cut.lock(|cut| cut.push(NodeId(away as u64)));
        let before = newest(&cluster);
        for value in 300..350 {
            cluster.propose(leader, &[value]).unwrap();
        }
        cluster.wait("another snapshot", |cluster| (newest(cluster) > before).then_some(()));
        time::sleep(Duration::from_millis(500));
        cluster.net.cut.lock(Vec::clear);
        cluster.wait_equal(Some(&(0..350).collect::<Vec<_>>()));
        // At most 300 lines of 24 bytes.
        assert!(chunks(&cluster) <= 300 * 24 / 50 + 12, "{} chunks", chunks(&cluster));
        cluster.end();
    });
}

#[test]
fn a_paused_follower_costs_the_leader_no_memory_and_catches_up() {
    let tune = |config: &mut ReplicaConfig| {
        small(config);
        config.core.max_inflight_messages = 8;
    };
    simulate(4, tune, |cluster| {
        let leader = cluster.leader();
        let paused = (leader + 1) % 3;
        cluster.net.cut.lock(|cut| cut.push(NodeId(paused as u64)));
        for value in 0..500 {
            cluster.propose(leader, &[value]).unwrap();
        }
        let status = cluster.replica(leader).status();
        let peer = status.peers.iter().find(|peer| peer.id == NodeId(paused as u64)).unwrap();
        assert!(peer.inflight <= 8, "{peer:?}");
        assert!(status.backlog_bytes < 100_000, "{status:?}");
        cluster.net.cut.lock(Vec::clear);
        cluster.wait_equal(Some(&(0..500).collect::<Vec<_>>()));
        cluster.end();
    });
}

#[test]
fn a_snapshot_that_was_not_stored_is_no_failure_once_the_log_has_brought_its_entries() {
    simulate(5, plain, |cluster| {
        let leader = cluster.leader();
        let receiver = (leader + 1) % 3;
        let index = cluster.propose(leader, &[1]).unwrap()[0] + 1;
        cluster.wait_equal(Some(&[1]));
        let replica = cluster.replica(receiver);
        let term = replica.status().term;
        let disk = &cluster.machines[receiver].disk;
        disk.set_shortage(Some(crate::sim::Shortage::Inodes), 0);
        replica.deliver_chunk(SnapshotChunk {
            from: NodeId(leader as u64),
            to: NodeId(receiver as u64),
            term,
            meta: crate::core::SnapshotMeta { last: EntryId { term, index }, ..Default::default() },
            total: 100,
            offset: 96,
            data: Bytes::from_static(b"last"),
        });
        assert!(replica.snapshot_failures().receive.is_some());
        disk.set_shortage(None, 0);
        cluster.propose(leader, &[2]).unwrap();
        cluster.wait("no failure", |_| replica.snapshot_failures().receive.is_none().then_some(()));
        cluster.end();
    });
}

#[test]
fn chunks_of_strangers_and_old_terms_are_refused() {
    simulate(5, small, |cluster| {
        let leader = cluster.leader();
        cluster.propose(leader, &[1]).unwrap();
        let receiver = (leader + 1) % 3;
        let id = |node: usize| NodeId(node as u64);
        let term = cluster.wait("the term", |cluster| {
            let term = cluster.replica(receiver).status().term;
            (term > 0).then_some(term)
        });
        let good = SnapshotChunk {
            from: id(leader),
            to: id(receiver),
            term,
            meta: crate::core::SnapshotMeta::default(),
            total: 100,
            offset: 0,
            data: Bytes::from_static(b"start"),
        };
        let replica = cluster.replica(receiver);
        let refused = |chunk, reason| assert_eq!(replica.deliver_chunk(chunk), SnapshotAck::Refused(reason));
        refused(SnapshotChunk { from: NodeId(77), ..good.clone() }, ChunkRefusal::Unavailable);
        refused(SnapshotChunk { to: NodeId(77), ..good.clone() }, ChunkRefusal::Unavailable);
        refused(SnapshotChunk { term: term - 1, ..good.clone() }, ChunkRefusal::Stale);
        assert_eq!(replica.deliver_chunk(good), SnapshotAck::Wanted { offset: 96 }, "the checksum first");
        cluster.end();
    });
}

#[test]
fn snapshots_taken_while_one_is_being_sent_do_not_hurt_it() {
    simulate(7, small, |mut cluster| {
        let leader = cluster.leader();
        let away = (leader + 1) % 3;
        cluster.crash(away);
        for value in 0..200 {
            cluster.propose(leader, &[value]).unwrap();
        }
        cluster.wait("a snapshot", |cluster| {
            (cluster.replica(leader).status().snapshot_index > 100).then_some(())
        });
        cluster.start(away);
        // Many snapshots are taken, and the one that is being sent is removed from the directory.
        for value in 200..900 {
            cluster.propose(leader, &[value]).unwrap();
            if value % 10 == 0 {
                cluster.replica(leader).trigger_snapshot();
            }
        }
        cluster.wait_equal(Some(&(0..900).collect::<Vec<_>>()));
        assert!(cluster.replica(away).status().counters.snapshots_installed >= 1);
        cluster.end();
    });
}

#[test]
fn a_power_cut_at_any_point_of_an_installation_is_survived() {
    for seed in 0..few_or_all(4, 30) {
        simulate(2000 + seed, small, move |mut cluster| {
            let leader = cluster.leader();
            let away = (leader + 1) % 3;
            // The node has entries, which the snapshot will replace.
            for value in 0..20 {
                cluster.propose(leader, &[value]).unwrap();
            }
            cluster.crash(away);
            for value in 20..200 {
                cluster.propose(leader, &[value]).unwrap();
            }
            cluster.wait("a snapshot", |cluster| {
                (cluster.replica(leader).status().snapshot_index > 100).then_some(())
            });
            for _ in 0..4 {
                cluster.start(away);
                time::sleep(Duration::from_micros(sim::random_u64() % 60_000));
                cluster.crash(away);
            }
            cluster.start(away);
            cluster.wait_equal(Some(&(0..200).collect::<Vec<_>>()));
            cluster.end();
        });
    }
}

/// The own snapshot is begun before the node is cut off, and finished after it was sent a newer
/// one.
#[test]
fn an_own_snapshot_that_is_finished_late_does_not_replace_a_newer_one() {
    simulate(26, small, |mut cluster| {
        let leader = cluster.leader();
        let (slow, away) = ((leader + 1) % 3, (leader + 2) % 3);
        cluster.propose(leader, &(0..30).collect::<Vec<_>>()).unwrap();
        cluster.wait_equal(None);
        cluster.set_save_time(slow, Duration::from_secs(3));
        cluster.replica(slow).trigger_snapshot();
        time::sleep(Duration::from_millis(100));
        cluster.set_save_time(slow, Duration::ZERO);
        cluster.net.cut.lock(|cut| cut.push(NodeId(slow as u64)));
        for value in 30..200 {
            cluster.propose(leader, &[value]).unwrap();
        }
        cluster.net.cut.lock(Vec::clear);
        cluster.wait("the snapshot on the slow node", |cluster| {
            (cluster.replica(slow).status().counters.snapshots_installed == 1).then_some(())
        });
        let installed = cluster.replica(slow).status().snapshot_index;
        cluster.wait("the own snapshot", |cluster| {
            (cluster.replica(slow).status().counters.snapshots_saved > 0).then_some(())
        });
        assert_eq!(cluster.replica(slow).status().snapshot_index, installed);
        // As the leader it can send its data to a node that has none.
        cluster.crash(away);
        cluster.machines[away].disk = SimDisk::new(77);
        cluster.replica(leader).transfer_leadership(NodeId(slow as u64));
        cluster.start(away);
        cluster.wait_equal(Some(&(0..200).collect::<Vec<_>>()));
        assert_eq!(cluster.leader(), slow);
        cluster.end();
    });
}

#[test]
fn a_damaged_snapshot_of_the_leader_is_replaced_by_a_new_one() {
    // In the state, and in the header; as wrong bytes, and as an error of the disk.
    for (byte, is_reported) in [(200, false), (20, false), (200, true)] {
        simulate(28, small, move |mut cluster| {
            let leader = cluster.leader();
            let away = (leader + 1) % 3;
            cluster.crash(away);
            for value in 0..200 {
                cluster.propose(leader, &[value]).unwrap();
            }
            cluster.wait("a snapshot", |cluster| {
                (cluster.replica(leader).status().snapshot_index > 150).then_some(())
            });
            let disk = cluster.machines[leader].disk.clone();
            let is_snapshot = |path: &std::path::PathBuf| path.extension().is_some_and(|kind| kind == "snap");
            let newest = disk.paths().into_iter().rfind(is_snapshot).unwrap();
            if is_reported {
                disk.make_unreadable(&newest, byte)
            } else {
                disk.flip_bit(&newest, byte, 1)
            }
            cluster.start(away);
            cluster.wait_equal(Some(&(0..200).collect::<Vec<_>>()));
            assert_eq!(cluster.replica(away).status().counters.snapshots_installed, 1);
            cluster.end();
        });
    }
}

/// Writes go on while the snapshot travels, and each new snapshot of the leader shortens its log.
#[test]
fn a_node_that_needs_a_snapshot_catches_up_while_clients_write() {
    let tune = |config: &mut ReplicaConfig| {
        config.snapshot_entries = 500;
        config.core.trailing_entries = 100;
        config.chunk_bytes = 200;
    };
    simulate(27, tune, |mut cluster| {
        let leader = cluster.leader();
        let away = (leader + 1) % 3;
        cluster.crash(away);
        for round in 0..10 {
            cluster.propose(leader, &(0..100).map(|value| round * 100 + value).collect::<Vec<_>>()).unwrap();
        }
        cluster.wait("a snapshot", |cluster| {
            (cluster.replica(leader).status().snapshot_index > 500).then_some(())
        });
        cluster.start(away);
        let saved = cluster.replica(leader).status().counters.snapshots_saved;
        let distance = |cluster: &Cluster| {
            cluster.replica(leader).status().applied_index - cluster.replica(away).status().applied_index
        };
        let mut value = 1_000_000;
        while distance(&cluster) > 100 {
            cluster.propose(leader, &(0..20).map(|next| value + next).collect::<Vec<_>>()).unwrap();
            value += 20;
            if value % 200 == 0 {
                cluster.replica(leader).trigger_snapshot();
            }
            assert!(value < 1_020_000, "{} entries behind", distance(&cluster));
        }
        assert!(cluster.replica(leader).status().counters.snapshots_saved > saved + 1, "{value}");
        assert_eq!(cluster.replica(away).status().counters.snapshots_installed, 1);
        cluster.wait_equal(None);
        cluster.end();
    });
}

/// The crash came after the log had named the snapshot and before it removed what the snapshot
/// covers.
#[test]
fn a_start_removes_the_log_that_its_snapshot_covers() {
    use crate::core::{ConfState, Entry, EntryKind, HardState, SnapshotMeta};
    use crate::snapshot::SnapshotStore;
    use crate::wal::{Wal, WalConfig, Write};

    crate::testing::simulation(31).run(|| {
        let disk = Arc::new(SimDisk::new(31));
        let mut config = WalConfig::new(NodeId(0), 1);
        (config.segment_bytes, config.fill_bytes, config.block_bytes) = (4096, 2048, 512);
        let (mut log, _) = Wal::open(disk.clone(), "/data/wal", config).unwrap();
        let id = |index| EntryId { term: 1, index };
        let hard_state = Some(HardState { term: 1, voted_for: None, commit_index: 0 });
        log.append(&[Write { hard_state, ..Write::default() }]).unwrap();
        for index in 1..=30 {
            let entries = vec![Entry { id: id(index), kind: EntryKind::Command, data: command(index) }];
            log.append(&[Write { entries, ..Write::default() }]).unwrap();
        }
        let meta = SnapshotMeta { last: id(30), conf: ConfState { voters: vec![NodeId(0)] } };
        let store = SnapshotStore::open(disk.clone(), "/data/snapshots", Default::default()).unwrap();
        store.create(&meta).unwrap().finish().unwrap();
        log.append(&[Write { snapshot: Some(meta), ..Write::default() }]).unwrap();
        drop(log);
        let segments =
            || disk.paths().iter().filter(|path| path.extension().is_some_and(|kind| kind == "wal")).count();
        assert!(segments() > 3, "{}", segments());
        let config = ReplicaConfig::new(NodeId(0), vec![NodeId(0)], "/data");
        let end = Arc::new(End(Arc::default()));
        let replica = Replica::start(config, Ledger::default(), disk.clone(), end).unwrap();
        assert!(segments() <= 2, "{}", segments());
        replica.stop();
    });
}
