//! Far links with the default timeouts: elections, priorities, learners and snapshots.

use super::*;
use crate::core::{Member, Membership};

fn far_cluster(seed: u64, voters: usize, all: usize, round_trip: Duration) -> Cluster {
    let cluster = Cluster::with(seed, voters, all, |config| {
        (config.core.trailing_entries, config.chunk_bytes) = (0, 100);
    });
    cluster.net.distance.lock(|distance| *distance = round_trip / 2);
    cluster
}

/// Returns the time from cutting off the leader to the next write, and the terms that it took.
fn fail_over(seed: u64, nodes: usize, round_trip: Duration) -> (Duration, u64) {
    crate::testing::simulation(seed).run(move || {
        let cluster = far_cluster(seed, nodes, nodes, round_trip);
        let leader = cluster.leader();
        cluster.propose(leader, &[1]).unwrap();
        cluster.net.cut.lock(|cut| cut.push(NodeId(leader as u64)));
        let (began, term) = (time::now(), cluster.replica(leader).status().term);
        let next = cluster.leader();
        cluster.propose(next, &[2]).unwrap();
        let result = (time::now() - began, cluster.replica(next).status().term - term);
        cluster.end();
        result
    })
}

#[test]
fn a_new_leader_writes_within_six_round_trips_and_mostly_in_the_next_term() {
    for (nodes, milliseconds) in [(3, 30), (3, 200), (3, 400), (5, 400)] {
        let round_trip = Duration::from_millis(milliseconds);
        let mut runs: Vec<_> = (0..5).map(|seed| fail_over(seed, nodes, round_trip)).collect();
        runs.sort_unstable();
        assert!(runs[2].0 < Duration::from_millis(500) + round_trip * 5, "{round_trip:?}: {runs:?}");
        assert!(runs.iter().filter(|(_, terms)| *terms == 1).count() >= 4, "{round_trip:?}: {runs:?}");
    }
}

#[test]
fn a_far_learner_is_promoted_and_gets_the_leadership_by_its_priority() {
    crate::testing::simulation(1).run(|| {
        let cluster = far_cluster(1, 2, 3, Duration::from_millis(400));
        let replica = cluster.replica(cluster.leader()).clone();
        let add = |members: &mut Membership| {
            let mut member = Member::new(NodeId(2));
            (member.promote, member.priority) = (true, 1);
            members.set(member);
        };
        replica.change_members(add, soon()).unwrap();
        let term = replica.status().term;
        let writer = fiber_runtime::spawn(move || while replica.propose(vec![command(1)], soon()).is_ok() {});
        cluster.wait("the new leader", |cluster| {
            (cluster.replica(2).status().role == Role::Leader).then_some(())
        });
        writer.join().unwrap();
        cluster.propose(2, &[2]).unwrap();
        assert_eq!(cluster.replica(2).status().term, term + 1);
        cluster.end();
    });
}

/// Sends a snapshot of 240 chunks to a node that starts after `prepare`. Returns the round trips
/// and the chunks that it took.
fn send_snapshot(prepare: fn(&Cluster, NodeId)) -> (u128, u64) {
    crate::testing::simulation(2).run(move || {
        let mut cluster = far_cluster(2, 3, 3, Duration::from_millis(50));
        let leader = cluster.leader();
        let away = (leader + 1) % 3;
        cluster.crash(away);
        let lines: Vec<u64> = (0..1000).collect();
        cluster.propose(leader, &lines).unwrap();
        time::sleep(Duration::from_millis(100));
        cluster.replica(leader).trigger_snapshot();
        cluster.wait("a snapshot", |cluster| {
            (cluster.replica(leader).status().snapshot_index > 0).then_some(())
        });
        prepare(&cluster, NodeId(away as u64));
        let began = time::now();
        cluster.start(away);
        cluster.wait_equal(Some(&lines));
        let result = ((time::now() - began).as_millis() / 50, cluster.net.chunks.lock(|chunks| *chunks));
        cluster.end();
        result
    })
}

#[test]
fn a_snapshot_has_many_chunks_in_flight_and_each_is_sent_once() {
    let (round_trips, chunks) = send_snapshot(|_, _| ());
    assert!(round_trips < 20 && (240..245).contains(&chunks), "{round_trips} round trips, {chunks} chunks");
}

#[test]
fn a_snapshot_fills_a_link_that_was_near_when_it_was_last_measured() {
    let (round_trips, _) =
        send_snapshot(|cluster, _| cluster.net.stale_round_trip.lock(|stale| *stale = Some(Duration::ZERO)));
    assert!(round_trips < 20, "{round_trips} round trips");
}

#[test]
fn a_receiver_that_drops_early_chunks_gets_them_one_at_a_time() {
    let (round_trips, chunks) =
        send_snapshot(|cluster, to| cluster.net.old_programs.lock(|old| old.extend([to])));
    assert!(round_trips < 270 && (245..330).contains(&chunks), "{round_trips} round trips, {chunks} chunks");
}
