//! Crashes, partitions, failing disks: acknowledged writes stay, and all answers are correct.

use moon_testkit::effort::few_or_all;

use super::*;
use crate::sim::rng::Rng;
use crate::wal::Disk;

#[test]
fn acknowledged_commands_survive_the_crash_of_every_node() {
    simulate(1, plain, |mut cluster| {
        let leader = cluster.leader();
        for value in 0..30 {
            cluster.propose(leader, &[value]).unwrap();
        }
        (0..3).for_each(|node| cluster.crash(node));
        (0..3).for_each(|node| cluster.start(node));
        let leader = cluster.leader();
        cluster.replica(leader).read_barrier(soon()).unwrap();
        assert_eq!(cluster.lines(leader), (0..30).collect::<Vec<_>>());
        cluster.end();
    });
}

#[test]
fn nothing_is_acknowledged_before_it_is_durable_on_a_majority() {
    simulate(10, plain, |mut cluster| {
        for machine in &cluster.machines {
            machine.disk.set_sync_latency(Duration::from_millis(5), Duration::from_millis(20));
        }
        for value in 0..12 {
            let leader = cluster.leader();
            cluster.wait("an acknowledgement", |cluster| cluster.propose(leader, &[value]).ok());
            // The power of all nodes fails at the moment of the acknowledgement.
            (0..3).for_each(|node| cluster.crash(node));
            (0..3).for_each(|node| cluster.start(node));
            let leader = cluster.leader();
            cluster.replica(leader).read_barrier(soon()).unwrap();
            assert_eq!(cluster.lines(leader), (0..=value).collect::<Vec<_>>());
        }
        cluster.end();
    });
}

/// As after a return to an older release.
#[test]
fn a_command_that_only_a_newer_program_knows_stops_the_node_and_stays_in_the_log() {
    crate::testing::simulation(12).run(|| {
        let disk = SimDisk::new(12);
        let start = |is_newer| {
            let ledger = Ledger { is_newer, ..Ledger::default() };
            let (here, end) = (Arc::new(disk.clone()), Arc::new(End(Arc::default())));
            let config = ReplicaConfig::new(NodeId(0), vec![NodeId(0)], "/data");
            (ledger.shown.clone(), Replica::start(config, ledger, here, end).unwrap())
        };
        let refusal = |replica: &Replica<Ledger>| replica.wait_fatal().unwrap().to_string();
        let (shown, replica) = start(false);
        while replica.read_barrier(soon()).is_err() {
            time::sleep(Duration::from_millis(5));
        }
        let result = replica.propose([1, NEWER, 2].map(command).to_vec(), soon());
        assert!(matches!(result, Err(ProposeError::OutcomeUnknown { .. })), "{result:?}");
        let message = refusal(&replica);
        assert!(message.contains("entry 3 (term 1) is no command that this program knows"), "{message}");
        assert_eq!(shown.lock(|lines| lines.len()), 1, "the command before it is applied");
        replica.stop();
        let (_, replica) = start(false);
        assert_eq!(refusal(&replica), message);
        replica.stop();
        let (shown, replica) = start(true);
        while replica.read_barrier(soon()).is_err() {
            time::sleep(Duration::from_millis(5));
        }
        let lines: Vec<Bytes> = shown.lock(|lines| lines.iter().map(|(_, line)| line.clone()).collect());
        assert_eq!(lines, [1, NEWER, 2].map(command));
        replica.stop();
    });
}

#[test]
fn a_cluster_of_one_acknowledges_only_durable_commands() {
    crate::testing::simulation(11).run(|| {
        let mut disk = SimDisk::new(11);
        disk.set_sync_latency(Duration::from_millis(5), Duration::from_millis(20));
        for value in 0..12 {
            let ledger = Ledger::default();
            let shown = ledger.shown.clone();
            let group = Group::new("the only node");
            let (here, end) = (Arc::new(disk.clone()), Arc::new(End(Arc::default())));
            let config = ReplicaConfig::new(NodeId(0), vec![NodeId(0)], "/data");
            let replica = group.spawn(move || Replica::start(config, ledger, here, end)).join();
            let replica = replica.unwrap().unwrap();
            while replica.read_barrier(soon()).is_err() {
                time::sleep(Duration::from_millis(5));
            }
            assert_eq!(shown.lock(|lines| lines.len()), value);
            replica.propose(vec![command(value as u64)], soon()).unwrap();
            group.cancel();
            disk = disk.crash();
        }
    });
}

#[test]
fn the_loss_of_the_leader_costs_no_acknowledged_command() {
    simulate(2, plain, |mut cluster| {
        let first = cluster.leader();
        cluster.propose(first, &[1, 2]).unwrap();
        cluster.crash(first);
        let second = cluster.leader();
        assert_ne!(first, second);
        cluster.propose(second, &[3]).unwrap();
        cluster.start(first);
        cluster.wait_equal(Some(&[1, 2, 3]));
        cluster.end();
    });
}

/// A disk that was replaced, and one that was restored from a backup.
#[test]
fn a_follower_that_lost_acknowledged_entries_is_filled_by_the_same_leader() {
    for restores_backup in [false, true] {
        simulate(34, plain, move |mut cluster| {
            let leader = cluster.leader();
            let victim = (leader + 1) % 3;
            cluster.propose(leader, &[1, 2, 3]).unwrap();
            cluster.wait_equal(Some(&[1, 2, 3]));
            cluster.crash(victim);
            let backup = cluster.machines[victim].disk.crash();
            cluster.start(victim);
            cluster.propose(leader, &(4..=50).collect::<Vec<_>>()).unwrap();
            cluster.wait_equal(Some(&(1..=50).collect::<Vec<_>>()));
            cluster.crash(victim);
            cluster.machines[victim].disk = if restores_backup { backup } else { SimDisk::new(99) };
            let before = cluster.replica(leader).status();
            let begin = time::now();
            cluster.start(victim);
            assert!(!cluster.replica(victim).caught_up());
            cluster
                .wait("the victim to catch up", |cluster| cluster.replica(victim).caught_up().then_some(()));
            assert_eq!(cluster.lines(victim), (1..=50).collect::<Vec<_>>());
            time::sleep(Duration::from_secs(1));
            let after = cluster.replica(leader).status();
            assert_eq!((after.role, after.term), (Role::Leader, before.term), "no election was needed");
            let sent = after.counters.sent - before.counters.sent;
            // One heartbeat to each of two followers every 30 ms.
            let heartbeats = 2 * (time::now() - begin).as_millis() as u64 / 30;
            assert!(sent < heartbeats + 20, "{sent} messages, of which {heartbeats} are heartbeats");
            cluster.end();
        });
    }
}

#[test]
fn a_replaced_command_is_reported_as_not_appended() {
    simulate(3, plain, |cluster| {
        let first = cluster.leader();
        cluster.propose(first, &[1]).unwrap();
        cluster.net.cut.lock(|cut| cut.push(NodeId(first as u64)));
        let alone = cluster.replica(first).clone();
        let deadline = time::now() + Duration::from_secs(20);
        let client = fiber_runtime::spawn(move || alone.propose(vec![command(66)], deadline));
        let second = cluster.leader();
        cluster.propose(second, &[2]).unwrap();
        cluster.net.cut.lock(Vec::clear);
        let result = client.join().unwrap();
        assert!(matches!(result, Err(ProposeError::NotLeader { .. })), "{result:?}");
        cluster.wait_equal(Some(&[1, 2]));
        cluster.end();
    });
}

#[test]
fn a_leader_without_a_majority_confirms_no_read() {
    simulate(4, plain, |cluster| {
        let first = cluster.leader();
        cluster.net.cut.lock(|cut| cut.push(NodeId(first as u64)));
        let deadline = time::now() + Duration::from_millis(600);
        let read = cluster.replica(first).read_barrier(deadline);
        assert!(matches!(read, Err(ReadError::NotLeader { .. } | ReadError::TimedOut)), "{read:?}");
        cluster.net.cut.lock(Vec::clear);
        cluster.end();
    });
}

#[test]
fn a_failed_sync_stops_the_node_and_says_why() {
    simulate(5, plain, |mut cluster| {
        let leader = cluster.leader();
        cluster.propose(leader, &[1]).unwrap();
        cluster.machines[leader].disk.fail_sync_after(0);
        let replica = cluster.replica(leader).clone();
        let result = cluster.propose(leader, &[2]);
        // The others may have committed it, but this node must not claim that based on its own
        // broken log.
        assert!(matches!(result, Ok(_) | Err(ProposeError::OutcomeUnknown { .. })), "{result:?}");
        let error = replica.wait_fatal().expect("it was not asked to stop");
        assert!(matches!(*error, ReplicaError::Wal(_)), "{error}");
        assert!(replica.status().stopped.unwrap().contains("injected sync fault"));
        assert_eq!(replica.propose(vec![command(3)], soon()), Err(ProposeError::Stopped));
        assert_eq!(replica.read_barrier(soon()), Err(ReadError::Stopped));
        drop(replica);
        // The others go on; the node restarts with its synced data.
        cluster.crash(leader);
        let next = cluster.leader();
        cluster.propose(next, &[4]).unwrap();
        cluster.start(leader);
        let lines = cluster.wait_equal(None);
        assert!(lines == [1, 4] || lines == [1, 2, 4], "{lines:?}");
        cluster.end();
    });
}

#[test]
fn a_full_disk_holds_a_node_up_until_there_is_room() {
    simulate(6, plain, |cluster| {
        let leader = cluster.leader();
        let disk = &cluster.machines[leader].disk;
        disk.set_capacity(Some(0));
        let replica = cluster.replica(leader).clone();
        // The other nodes may commit it; this node cannot make it durable.
        let large = || vec![Bytes::from(vec![7; 8]); 500];
        while replica.propose(large(), soon()).is_ok() {}
        assert_eq!(replica.status().stopped, None);
        disk.set_capacity(None);
        // Another node may lead by now.
        cluster.wait("a write", |cluster| cluster.replica(cluster.leader()).propose(large(), soon()).ok());
        cluster.wait_equal(None);
        assert_eq!(replica.status().stopped, None);
        drop(replica);
        cluster.end();
    });
}

#[test]
fn a_leader_whose_disk_hangs_does_not_hold_up_the_cluster() {
    for seed in 0..3 {
        simulate(240 + seed, plain, |mut cluster| {
            let first = cluster.leader();
            cluster.propose(first, &[1]).unwrap();
            let hang = Duration::from_secs(600);
            cluster.machines[first].disk.set_sync_latency(hang, hang);
            let begin = time::now();
            let replica = cluster.replica(first).clone();
            let waits = fiber_runtime::spawn(move || replica.propose(vec![command(2)], soon()));
            cluster.wait("another leader", |cluster| {
                let leader = cluster.leader();
                (leader != first && cluster.propose(leader, &[3]).is_ok()).then_some(())
            });
            let took = time::now() - begin;
            assert!(took < Duration::from_secs(2), "no write for {took:?} although two of three disks work");
            let second = cluster.leader();
            cluster.replica(second).read_barrier(soon()).unwrap();
            // Its client gets a correct answer: the others have the write.
            assert!(matches!(waits.join().unwrap(), Err(ProposeError::OutcomeUnknown { .. })));
            let term = cluster.replica(second).status().term;
            time::sleep(Duration::from_secs(5));
            let status = cluster.replica(second).status();
            assert_eq!((status.role, status.term), (Role::Leader, term), "the slow node leaves it alone");
            cluster.crash(first);
            cluster.machines[first].disk.set_sync_latency(Duration::ZERO, Duration::ZERO);
            cluster.start(first);
            cluster.wait_equal(Some(&[1, 2, 3]));
            cluster.end();
        });
    }
}

#[test]
fn writes_go_on_within_a_second_after_the_leader_has_crashed() {
    for seed in 0..10 {
        simulate(seed, plain, |mut cluster| {
            let first = cluster.leader();
            cluster.crash(first);
            let begin = time::now();
            cluster.propose(cluster.leader(), &[1]).unwrap();
            let took = time::now() - begin;
            assert!(took < Duration::from_secs(1), "no write for {took:?}");
            cluster.end();
        });
    }
}

#[test]
fn a_stop_ends_by_its_deadline_while_the_disk_hangs() {
    simulate(33, plain, |mut cluster| {
        let leader = cluster.leader();
        let hang = Duration::from_secs(600);
        cluster.machines[leader].disk.set_sync_latency(hang, hang);
        let _ = cluster.replica(leader).propose(vec![command(2)], time::now() + Duration::from_millis(100));
        let begin = time::now();
        assert!(!cluster.replica(leader).clone().stop_until(begin + Duration::from_secs(1)));
        assert!(time::now() - begin < Duration::from_millis(1001));
        cluster.replica(leader).clone().stop();
        assert!(time::now() - begin < Duration::from_secs(15));
        cluster.crash(leader);
        cluster.end();
    });
}

#[test]
fn a_damaged_log_is_refused_at_start() {
    simulate(8, plain, |mut cluster| {
        let leader = cluster.leader();
        cluster.propose(leader, &[1, 2, 3]).unwrap();
        cluster.crash(leader);
        let disk = &cluster.machines[leader].disk;
        let path = disk.paths().into_iter().find(|path| path.extension().is_some_and(|kind| kind == "wal"));
        // In the batch after the first block.
        disk.flip_bit(&path.unwrap(), 600, 3);
        let error = cluster.try_start(leader).unwrap_err();
        assert!(error.to_string().contains("the log is damaged"), "{error}");
        cluster.end();
    });
}

#[test]
fn a_log_that_has_lost_its_end_is_damaged_after_a_stop_and_soon_after_a_write() {
    for is_graceful in [true, false] {
        simulate(8, plain, move |mut cluster| {
            let leader = cluster.leader();
            let disk = cluster.machines[leader].disk.clone();
            let path = std::path::Path::new("/data/wal/0000000000000001.wal");
            let older = disk.content(path).unwrap();
            cluster.propose(leader, &[1, 2, 3]).unwrap();
            if is_graceful {
                cluster.replica(leader).clone().stop();
            } else {
                time::sleep(Duration::from_millis(1100));
            }
            cluster.crash(leader);
            let disk = cluster.machines[leader].disk.clone();
            disk.damage(path, |content| *content = older);
            assert!(Stopped::open_on(Arc::new(disk), "/data".as_ref()).unwrap_err().is_damage());
            assert!(cluster.try_start(leader).unwrap_err().is_damage());
            cluster.end();
        });
    }
}

#[test]
fn a_lone_node_serves_right_after_its_replay() {
    crate::testing::simulation(1).run(|| {
        let mut cluster = Cluster::with(1, 1, 1, |config| config.core.election_ticks = 500);
        for replay in [Duration::ZERO, Duration::from_secs(2)] {
            let began = time::now();
            cluster.wait("a read", |it| it.replica(0).read_barrier(soon()).ok());
            assert!(time::now() < began + replay + Duration::from_millis(100), "{:?}", time::now() - began);
            cluster.propose(0, &[SLOW; 4]).unwrap();
            cluster.crash(0);
            cluster.start(0);
        }
        cluster.end();
    });
}

#[test]
fn a_stopped_node_releases_its_directory() {
    simulate(9, plain, |mut cluster| {
        let leader = cluster.leader();
        cluster.propose(leader, &[1]).unwrap();
        let process = cluster.machines[leader].process.take().unwrap();
        let second = cluster.try_start(leader).unwrap_err();
        assert!(second.to_string().contains("in use by another process"), "{second}");
        drop(cluster.net.nodes.lock(|nodes| nodes.remove(&NodeId(leader as u64))));
        process.replica.stop();
        cluster.start(leader);
        cluster.wait_equal(Some(&[1]));
        cluster.end();
    });
}

#[test]
fn random_faults_lose_nothing_that_was_acknowledged() {
    for seed in 0..few_or_all(20, 100) {
        let tune = |config: &mut ReplicaConfig| config.snapshot_entries = 20;
        simulate(1000 + seed, tune, move |mut cluster| {
            let mut random = Rng::new(seed, "faults");
            let (mut acknowledged, mut refused) = (Vec::new(), Vec::new());
            for value in 0..60u64 {
                if random.chance(0.15) {
                    let node = random.below(3) as usize;
                    if cluster.machines[node].process.is_some() {
                        cluster.crash(node);
                    } else {
                        cluster.start(node);
                    }
                }
                if random.chance(0.1) {
                    let node = NodeId(random.below(3));
                    cluster.net.cut.lock(|cut| {
                        if cut.pop().is_none() {
                            cut.push(node)
                        }
                    });
                }
                let percent = random.below(20);
                cluster.net.loss.lock(|loss| *loss = percent);
                let running = cluster.running();
                if running.is_empty() {
                    continue;
                }
                let node = *random.pick(&running);
                let node = cluster.replica(node).status().leader.map_or(node, |leader| leader.0 as usize);
                if cluster.machines[node].process.is_none() {
                    time::sleep(Duration::from_millis(100));
                    continue;
                }
                let deadline = time::now() + Duration::from_millis(300);
                match cluster.replica(node).propose(vec![command(value)], deadline) {
                    Ok(_) => acknowledged.push(value),
                    Err(error) if error.is_not_appended() => refused.push(value),
                    Err(_) => {}
                }
            }
            cluster.net.cut.lock(Vec::clear);
            cluster.net.loss.lock(|loss| *loss = 0);
            for node in 0..3 {
                if cluster.machines[node].process.is_none() {
                    cluster.start(node);
                }
            }
            let leader = cluster.leader();
            cluster.wait("a last command", |cluster| cluster.propose(cluster.leader(), &[999]).ok());
            let lines = cluster.wait_equal(None);
            for value in &acknowledged {
                assert!(lines.contains(value), "seed {seed}: {value} is lost, leader {leader}");
            }
            for value in &refused {
                assert!(!lines.contains(value), "seed {seed}: {value} was refused, yet it is there");
            }
            let mut unique = lines.clone();
            unique.sort_unstable();
            unique.dedup();
            assert_eq!(unique.len(), lines.len(), "seed {seed}: a command is there twice");
            cluster.end();
        });
    }
}

#[test]
fn a_directory_without_its_log_is_refused_and_keeps_its_snapshots() {
    let tune = |config: &mut ReplicaConfig| config.snapshot_entries = 50;
    for with_snapshot in [false, true] {
        simulate(22, tune, move |mut cluster| {
            let leader = cluster.leader();
            for value in 0..if with_snapshot { 200 } else { 10 } {
                cluster.propose(leader, &[value]).unwrap();
            }
            if with_snapshot {
                cluster.wait("a snapshot", |cluster| {
                    (cluster.replica(leader).status().snapshot_index > 100).then_some(())
                });
            }
            cluster.crash(leader);
            let disk = cluster.machines[leader].disk.clone();
            let of = |kind: &str| {
                let paths = disk.paths().into_iter();
                paths.filter(|path| path.extension().is_some_and(|it| it == kind)).collect::<Vec<_>>()
            };
            let snapshots = of("snap");
            assert_eq!(!snapshots.is_empty(), with_snapshot);
            of("wal").iter().for_each(|path| disk.remove(path).unwrap());
            let error = cluster.try_start(leader).unwrap_err();
            assert!(error.to_string().contains("expected a log, since /data/snapshots exists"), "{error}");
            assert_eq!((of("wal").len(), of("snap")), (0, snapshots));
            cluster.end();
        });
    }
}
