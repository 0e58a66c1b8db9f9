//! Read points at followers and learners, and local reads.

use fiber_runtime::JoinHandle;

use super::*;
use crate::core::{Member, Membership};

const ROUND_TRIP: Duration = Duration::from_millis(80);

/// Runs `body` on a cluster with far links, and passes the leader and a follower.
fn far(seed: u64, voters: usize, all: usize, body: impl FnOnce(&mut Cluster, usize, usize) + Send + 'static) {
    crate::testing::simulation(seed).run(move || {
        let mut cluster = Cluster::with(seed, voters, all, plain);
        cluster.net.distance.lock(|distance| *distance = ROUND_TRIP / 2);
        let leader = cluster.leader();
        for learner in voters..all {
            let add = move |members: &mut Membership| members.set(Member::new(NodeId(learner as u64)));
            cluster.replica(leader).change_members(add, soon()).unwrap();
        }
        cluster.propose(leader, &[0]).unwrap();
        cluster.wait_equal(Some(&[0]));
        body(&mut cluster, leader, (leader + 1) % voters);
        cluster.end();
    });
}

fn timed<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let began = time::now();
    (work(), time::now() - began)
}

fn messages(cluster: &Cluster) -> Vec<(NodeId, NodeId)> {
    cluster.net.read_messages.lock(std::mem::take)
}

#[test]
fn every_node_sees_an_acknowledged_write_after_one_round_trip() {
    for (voters, all) in [(3, 4), (5, 5)] {
        far(1, voters, all, move |cluster, leader, _| {
            cluster.replica(leader).set_read_stamp(|| 77);
            for node in 0..all {
                let index = cluster.propose(leader, &[node as u64]).unwrap()[0];
                let began = time::now();
                let (point, took) = timed(|| cluster.replica(node).read_point(soon()).unwrap());
                assert_eq!((point.index, point.stamp, point.asked), (index, 77, began));
                assert_eq!(cluster.lines(node).last(), Some(&(node as u64)));
                assert!(took >= ROUND_TRIP && took < ROUND_TRIP * 11 / 10, "node {node}: {took:?}");
            }
        });
    }
}

#[test]
fn readers_share_a_question_and_a_follower_of_three_asks_only_the_leader() {
    far(2, 3, 3, |cluster, leader, follower| {
        let read = |_| {
            let replica = cluster.replica(follower).clone();
            let at = time::now() + Duration::from_millis(1);
            fiber_runtime::spawn(move || {
                time::sleep_until(at);
                replica.read_point(soon()).unwrap()
            })
        };
        let readers: Vec<_> = (0..100).map(read).collect();
        readers.into_iter().for_each(|reader| assert!(reader.join().unwrap().index > 0));
        let (sent, pair) = (messages(cluster), [leader, follower].map(|node| NodeId(node as u64)));
        assert!(sent.len() <= 40, "{} messages", sent.len());
        assert!(sent.iter().all(|(from, to)| pair.contains(from) && pair.contains(to)), "{sent:?}");
    });
}

#[test]
fn reads_of_sixteen_clients_do_not_wait_for_each_other() {
    far(3, 3, 3, |cluster, leader, follower| {
        for node in [leader, follower] {
            let client = |number: u32| {
                let replica = cluster.replica(node).clone().with_forwarding();
                fiber_runtime::spawn(move || {
                    time::sleep(ROUND_TRIP * number / 16);
                    (0..5).map(|_| timed(|| replica.read_barrier(soon()).unwrap()).1).max().unwrap()
                })
            };
            for client in (0..16).map(client).collect::<Vec<_>>() {
                let slowest = client.join().unwrap();
                assert!(slowest < ROUND_TRIP * 11 / 10, "node {node}: {slowest:?}");
            }
        }
    });
}

#[test]
fn the_answer_of_the_leader_commits_at_the_follower() {
    far(4, 3, 3, |cluster, leader, follower| {
        let index = cluster.propose(leader, &[1]).unwrap()[0];
        cluster.net.starved.lock(|starved| *starved = Some(NodeId(follower as u64)));
        assert!(cluster.replica(follower).applied_index() < index);
        assert_eq!(cluster.replica(follower).read_point(soon()).unwrap().index, index);
    });
}

#[test]
fn a_leader_and_a_follower_without_a_majority_give_no_point() {
    far(5, 5, 5, |cluster, leader, follower| {
        let others = (0..5).filter(|node| ![leader, follower].contains(node));
        cluster.net.cut.lock(|cut| cut.extend(others.map(|node| NodeId(node as u64))));
        let result = cluster.replica(follower).read_point(soon());
        assert!(matches!(result, Err(ReadError::NotLeader { .. })), "{result:?}");
    });
}

#[test]
fn a_follower_with_an_old_list_of_members_does_not_count_by_it() {
    far(6, 3, 4, |cluster, leader, follower| {
        let (replica, asker) = (cluster.replica(leader).clone(), cluster.replica(follower));
        cluster.net.starved.lock(|starved| *starved = Some(NodeId(follower as u64)));
        let promote = |members: &mut Membership| {
            members.set(members.get(NodeId(3)).unwrap().clone().with(crate::core::Standing::Voter));
        };
        let change = fiber_runtime::spawn(move || replica.change_members(promote, soon()));
        let (point, took) = timed(|| asker.ask_point(false, soon()));
        // The follower may miss its leader before the answer arrives.
        assert!(point.is_err() || took >= ROUND_TRIP * 2, "{point:?} after {took:?}");
        change.join().unwrap().unwrap();
    });
}

#[test]
fn a_leader_of_an_older_release_is_named_at_once() {
    far(7, 3, 3, |cluster, leader, follower| {
        let leader = NodeId(leader as u64);
        cluster.net.old_programs.lock(|old| old.push(leader));
        let result = timed(|| cluster.replica(follower).read_point(soon()));
        assert_eq!(result, (Err(ReadError::NotLeader { leader: Some(leader) }), Duration::ZERO));
    });
}

#[test]
fn local_reads_do_not_wait_and_an_idle_node_asks_nothing() {
    far(8, 3, 4, |cluster, leader, follower| {
        let staleness = ROUND_TRIP * 2;
        for node in [leader, follower, 3] {
            let read = || cluster.replica(node).read_point_within(staleness, 0, soon()).unwrap();
            read();
            for pause in [1, 7, 50, 130, 900, 3, 990, 20] {
                time::sleep(Duration::from_millis(pause));
                let (point, took) = timed(read);
                assert!(took.is_zero() && time::now() - point.asked < staleness, "node {node}: {took:?}");
            }
        }
        time::sleep(Duration::from_millis(2500));
        messages(cluster);
        time::sleep(Duration::from_secs(1));
        assert_eq!(messages(cluster), []);
    });
}

#[test]
fn a_local_read_waits_for_the_write_of_its_client_and_fails_beyond_its_bound() {
    far(9, 3, 3, |cluster, leader, follower| {
        let staleness = Duration::from_secs(1);
        let read = |at_least| cluster.replica(follower).read_point_within(staleness, at_least, soon());
        read(0).unwrap();
        let index = cluster.propose(leader, &[1]).unwrap()[0];
        assert_eq!((read(index).unwrap().index, cluster.lines(follower)), (index, vec![0, 1]));
        cluster.net.cut.lock(|cut| cut.push(NodeId(follower as u64)));
        assert!(read(index).is_ok());
        time::sleep(staleness);
        assert_eq!(read(index), Err(ReadError::NotLeader { leader: None }));
    });
}

/// Runs `body` on five near nodes, and passes the leader, which has a lease, and a follower.
fn leased(seed: u64, body: impl FnOnce(&Cluster, usize, usize) + Send + 'static) {
    crate::testing::simulation(seed).run(move || {
        let mut cluster = Cluster::with(seed, 5, 5, plain);
        cluster.net.has_leases.lock(|has| *has = true);
        (0..5).for_each(|node| cluster.crash(node));
        (0..5).for_each(|node| cluster.start(node));
        let leader = cluster.leader();
        cluster.wait("a lease", |cluster| cluster.replica(leader).has_lease().then_some(()));
        body(&cluster, leader, (leader + 1) % 5);
        cluster.end();
    });
}

#[test]
fn only_readers_that_trust_the_lease_do_without_a_majority() {
    leased(11, |cluster, leader, follower| {
        let others = (0..5).filter(|node| ![leader, follower].contains(node));
        cluster.net.cut.lock(|cut| cut.extend(others.map(|node| NodeId(node as u64))));
        let (point, took) = timed(|| cluster.replica(leader).read_point_by_lease(soon()));
        assert!(point.is_ok() && took.is_zero(), "{point:?} after {took:?}");
        assert!(cluster.replica(follower).read_point_by_lease(soon()).is_ok());
        assert!(cluster.replica(follower).read_point(soon()).is_err());
        assert!(cluster.replica(follower).read_point_by_lease(soon()).is_err());
    });
}

#[test]
fn a_leader_with_a_lease_shows_no_less_than_a_follower_has_shown() {
    leased(12, |cluster, leader, follower| {
        let slow = Duration::from_millis(60);
        cluster.machines[leader].disk.set_sync_latency(slow, slow);
        let replica = cluster.replica(leader).clone();
        let writer = fiber_runtime::spawn(move || replica.propose(vec![command(1)], soon()));
        cluster.wait("the follower to apply", |cluster| (cluster.lines(follower) == [1]).then_some(()));
        assert!(cluster.replica(leader).has_lease() && cluster.lines(leader).is_empty());
        cluster.replica(leader).lease_barrier(soon()).unwrap();
        assert_eq!(cluster.lines(leader), [1]);
        writer.join().unwrap().unwrap();
    });
}

/// Runs `body` on node 0 as the only voter, with node 1 as a learner.
fn alone(seed: u64, body: impl FnOnce(&mut Cluster, Replica<Ledger>) + Send + 'static) {
    far(seed, 1, 2, |cluster, leader, _| {
        let replica = cluster.replica(leader).clone();
        body(cluster, replica);
    });
}

fn shortly() -> Instant {
    time::now() + Duration::from_millis(20)
}

#[test]
fn the_only_voter_reads_without_its_owner_even_while_its_disk_hangs() {
    alone(13, |cluster, replica| {
        let applied = replica.applied_index();
        cluster.machines[0].disk.set_hanging(true);
        assert!(replica.propose(vec![command(1)], shortly()).is_err());
        // A reader that waits for the owner would miss this deadline.
        assert_eq!(replica.read_barrier(time::now()), Ok(applied));
        assert_eq!(replica.status().counters.reads, 1);
        assert!(matches!(cluster.replica(1).read_barrier(soon()), Err(ReadError::NotLeader { .. })));
        cluster.machines[0].disk.set_hanging(false);
    });
}

#[test]
fn the_only_voter_waits_for_its_state_machine() {
    alone(14, |cluster, replica| {
        assert!(replica.propose(vec![command(SLOW)], shortly()).is_err());
        assert_eq!(replica.read_barrier(shortly()), Err(ReadError::TimedOut));
        replica.read_barrier(soon()).unwrap();
        assert_eq!(cluster.lines(0), [0, SLOW]);
    });
}

#[test]
fn a_read_needs_the_second_voter_as_soon_as_its_promotion_is_appended() {
    alone(15, |cluster, replica| {
        cluster.net.starved.lock(|starved| *starved = Some(NodeId(1)));
        let promote = |members: &mut Membership| {
            members.set(members.get(NodeId(1)).unwrap().clone().with(crate::core::Standing::Voter));
        };
        let result = replica.change_members(promote, shortly());
        assert!(matches!(result, Err(ChangeError::OutcomeUnknown { .. })), "{result:?}");
        assert_eq!(replica.read_barrier(shortly()), Err(ReadError::TimedOut));
    });
}

#[test]
fn the_only_voter_reads_in_a_new_term_only_after_its_first_commit() {
    alone(16, |cluster, _| {
        cluster.crash(0);
        cluster.start(0);
        let slow = Duration::from_millis(60);
        cluster.machines[0].disk.set_sync_latency(slow, slow);
        let replica = cluster.replica(0);
        assert_eq!(replica.wait_leader(soon()), Some(NodeId(0)));
        assert_eq!(replica.read_barrier(shortly()), Err(ReadError::TimedOut));
        replica.read_barrier(soon()).unwrap();
        assert_eq!(cluster.lines(0), [0]);
    });
}

#[test]
fn the_only_voter_refuses_reads_after_a_stop_a_kill_or_a_failed_fsync() {
    let ends: [fn(&mut Cluster); 3] = [
        |cluster| cluster.replica(0).clone().stop(),
        |cluster| cluster.kill(0),
        |cluster| {
            cluster.machines[0].disk.fail_sync_after(0);
            cluster.propose(0, &[1]).unwrap_err();
        },
    ];
    for end in ends {
        alone(17, move |cluster, replica| {
            end(cluster);
            assert_eq!(replica.read_barrier(soon()), Err(ReadError::Stopped));
        });
    }
}

/// Runs `body` on three nodes whose links count as near, so one round is in flight at a time.
fn one_round_at_a_time(seed: u64, body: impl FnOnce(&mut Cluster, usize, usize) + Send + 'static) {
    far(seed, 3, 3, |cluster, leader, follower| {
        cluster.net.stale_round_trip.lock(|stale| *stale = Some(Duration::ZERO));
        time::sleep(Duration::from_secs(1));
        body(cluster, leader, follower);
    });
}

fn read_later(replica: &Replica<Ledger>, deadline: Instant) -> JoinHandle<Result<Index, ReadError>> {
    let replica = replica.clone().with_forwarding();
    let reader = fiber_runtime::spawn(move || replica.read_barrier(deadline));
    time::sleep(Duration::from_micros(100));
    reader
}

#[test]
fn readers_that_come_during_a_round_share_the_next_one_with_their_own_deadlines() {
    one_round_at_a_time(18, |cluster, leader, follower| {
        for node in [leader, follower] {
            let replica = cluster.replica(node);
            let began = time::now();
            let first = read_later(replica, soon());
            let impatient = read_later(replica, shortly());
            let later: Vec<_> = (0..100).map(|_| read_later(replica, soon())).collect();
            assert_eq!(impatient.join().unwrap(), Err(ReadError::TimedOut));
            first.join().unwrap().unwrap();
            assert!(later.iter().all(|reader| !reader.is_finished()), "node {node}: an old round counts");
            later.into_iter().for_each(|reader| assert!(reader.join().unwrap().is_ok()));
            let took = time::now() - began;
            assert!(took >= ROUND_TRIP * 2 && took < ROUND_TRIP * 22 / 10, "node {node}: {took:?}");
        }
        // The follower repeats a question that is later than the round trip which it knows.
        assert!(messages(cluster).len() <= 8, "the follower has more than two questions");
    });
}

#[test]
fn a_leader_without_a_majority_counts_and_refuses_the_readers_of_both_rounds() {
    one_round_at_a_time(19, |cluster, leader, _| {
        cluster.net.cut.lock(|cut| cut.push(NodeId(leader as u64)));
        let replica = cluster.replica(leader);
        let read = |_| {
            let replica = replica.clone();
            let reader = fiber_runtime::spawn(move || replica.read_barrier(soon()));
            time::sleep(Duration::from_micros(100));
            reader
        };
        let readers: Vec<_> = (0..10).map(read).collect();
        assert_eq!(replica.status().waiting_reads, 2, "the owner runs only for the first reader of a round");
        cluster.wait("the count", |_| (replica.status().waiting_reads == 10).then_some(()));
        for reader in readers {
            assert_eq!(reader.join().unwrap(), Err(ReadError::NotLeader { leader: None }));
        }
    });
}

#[test]
fn the_readers_of_the_next_round_notice_a_stop_at_once() {
    one_round_at_a_time(20, |cluster, leader, follower| {
        for node in [follower, leader] {
            let readers = [(); 2].map(|()| read_later(cluster.replica(node), soon()));
            let began = time::now();
            cluster.kill(node);
            for reader in readers {
                assert_eq!(reader.join().unwrap(), Err(ReadError::Stopped), "node {node}");
            }
            assert!(time::now() - began < ROUND_TRIP, "node {node}");
        }
    });
}
