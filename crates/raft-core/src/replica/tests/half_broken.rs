//! Leaders that half work: their links pass only short messages, or their disks are slow.

use super::*;
use crate::core::Membership;

pub(super) const SECOND: Duration = Duration::from_secs(1);

/// The time within which a healthy majority serves.
pub(super) const BOUND: Duration = Duration::from_secs(10);

/// Gives a node the highest priority, and waits until it leads.
pub(super) fn prefer(cluster: &Cluster, node: usize) {
    let prioritize = move |members: &mut Membership| {
        let mut member = members.get(NodeId(node as u64)).unwrap().clone();
        member.priority = 10;
        members.set(member);
    };
    cluster.replica(cluster.leader()).change_members(prioritize, soon()).unwrap();
    cluster.wait("the preferred leader", |cluster| (cluster.leader() == node).then_some(()));
}

/// Lets only appends up to `bytes` pass on the links for which `is_hit(from, to)` holds.
pub(super) fn limit(cluster: &Cluster, bytes: usize, is_hit: impl Fn(u64, u64) -> bool) {
    let nodes = cluster.machines.len() as u64;
    let links = (0..nodes).flat_map(|from| (0..nodes).map(move |to| (from, to)));
    let hit =
        links.filter(|(from, to)| is_hit(*from, *to)).map(|(from, to)| ((NodeId(from), NodeId(to)), bytes));
    let limits = hit.collect();
    cluster.net.append_limits.lock(|old| *old = limits);
}

pub(super) fn term(cluster: &Cluster) -> u64 {
    cluster.running().into_iter().map(|node| cluster.replica(node).status().term).max().unwrap()
}

/// Writes at the leader for `time`.
fn write_for(cluster: &Cluster, time: Duration) {
    let end = time::now() + time;
    while time::now() < end {
        // A transfer of the leadership may refuse it.
        let _ = cluster.propose(cluster.leader(), &[1]);
        time::sleep(Duration::from_millis(100));
    }
}

fn set_sync_time(cluster: &Cluster, node: usize, milliseconds: u64) {
    let time = Duration::from_millis(milliseconds);
    cluster.machines[node].disk.set_sync_latency(time, time);
}

#[test]
fn a_leader_whose_links_pass_only_short_messages_steps_down_and_stays_back_until_they_heal() {
    type IsHit = fn(u64, u64) -> bool;
    let directions: [IsHit; 3] = [|from, _| from == 0, |_, to| to == 0, |from, to| from == 0 || to == 0];
    for (seed, (is_hit, nodes)) in (0..).zip(directions.into_iter().flat_map(|it| [(it, 3), (it, 5)])) {
        crate::testing::simulation(seed).run(move || {
            let cluster = Cluster::with(seed, nodes, nodes, plain);
            prefer(&cluster, 0);
            limit(&cluster, 1400, is_hit);
            let began = time::now();
            let next = cluster.wait("another leader", |cluster| Some(cluster.leader()).filter(|it| *it != 0));
            cluster.propose(next, &[1]).unwrap();
            assert!(time::now() - began < BOUND, "{:?}", time::now() - began);

            let before = term(&cluster);
            write_for(&cluster, 30 * SECOND);
            assert_eq!(term(&cluster), before);
            assert!(cluster.replica(0).failures().links.unwrap().contains("does not lead"));
            assert!(cluster.replica(next).failures().links.unwrap().contains("node 0"));

            limit(&cluster, 0, |_, _| false);
            cluster.wait("the preferred leader", |cluster| (cluster.leader() == 0).then_some(()));
            assert_eq!(cluster.replica(0).failures().links, None);
            cluster.end();
        });
    }
}

#[test]
fn a_link_that_passes_a_trial_and_not_the_entry_fails_too() {
    simulate(1, plain, |cluster| {
        prefer(&cluster, 0);
        limit(&cluster, 20_000, |from, _| from == 0);
        write_for(&cluster, BOUND);
        assert_eq!(cluster.leader(), 0);
        let began = time::now();
        cluster.replica(0).propose(vec![Bytes::from(vec![1; 30_000])], time::now() + SECOND).unwrap_err();
        cluster.wait("another leader", |cluster| (cluster.leader() != 0).then_some(()));
        assert!(time::now() - began < BOUND, "{:?}", time::now() - began);
        let before = term(&cluster);
        write_for(&cluster, 30 * SECOND);
        assert_eq!(term(&cluster), before);
        cluster.end();
    });
}

#[test]
fn a_leader_waits_for_its_echoes_as_long_as_bytes_of_the_voters_arrive() {
    simulate(11, plain, |cluster| {
        prefer(&cluster, 0);
        let before = term(&cluster);
        // No other node has better links.
        limit(&cluster, 1400, |from, _| from != 0);
        for reports in 0..40 {
            cluster.net.progress.lock(|progress| progress.insert(NodeId(0), reports));
            time::sleep(SECOND / 2);
        }
        assert_eq!((cluster.leader(), term(&cluster)), (0, before));
        let began = time::now();
        cluster.wait("another leader", |cluster| (cluster.leader() != 0).then_some(()));
        assert!(time::now() - began < BOUND, "{:?}", time::now() - began);
        cluster.end();
    });
}

#[test]
fn a_large_trial_that_has_passed_hides_no_later_fault() {
    simulate(9, plain, |cluster| {
        prefer(&cluster, 0);
        cluster.machines[1].disk.set_hanging(true);
        cluster.replica(0).propose(vec![Bytes::from(vec![1; 3 << 20])], soon()).unwrap();
        time::sleep(4 * SECOND);
        cluster.machines[1].disk.set_hanging(false);
        limit(&cluster, 1400, |from, _| from == 0);
        let began = time::now();
        cluster.wait("another leader", |cluster| (cluster.leader() != 0).then_some(()));
        assert!(time::now() - began < BOUND, "{:?}", time::now() - began);
        cluster.end();
    });
}

#[test]
fn three_of_five_serve_within_the_bound_if_the_two_impaired_ones_lead_in_turn() {
    crate::testing::simulation(10).run(|| {
        let cluster = Cluster::with(10, 5, 5, plain);
        prefer(&cluster, 0);
        limit(&cluster, 1400, |from, _| from <= 1);
        let began = time::now();
        cluster.wait("the step down", |cluster| {
            (cluster.replica(0).status().role != Role::Leader).then_some(())
        });
        cluster.replica(1).campaign();
        let next = cluster.wait("a sound leader", |cluster| Some(cluster.leader()).filter(|it| *it > 1));
        cluster.propose(next, &[1]).unwrap();
        assert!(time::now() - began < BOUND, "{:?}", time::now() - began);
        cluster.end();
    });
}

#[test]
fn no_priority_leads_to_a_node_that_has_restarted_behind_a_failing_link() {
    simulate(2, plain, |mut cluster| {
        prefer(&cluster, 0);
        cluster.crash(0);
        limit(&cluster, 1400, |from, _| from == 0);
        let leader = cluster.leader();
        let before = term(&cluster);
        cluster.start(0);
        write_for(&cluster, 30 * SECOND);
        assert_eq!((cluster.leader(), term(&cluster)), (leader, before));
        cluster.end();
    });
}

#[test]
fn a_leader_stays_if_one_link_fails_or_the_others_could_elect_nobody() {
    for has_dead_voter in [false, true] {
        simulate(3, plain, move |mut cluster| {
            prefer(&cluster, 0);
            let before = term(&cluster);
            limit(&cluster, 1400, |from, to| from == 1 || to == 1);
            if has_dead_voter {
                cluster.crash(2);
            }
            write_for(&cluster, 20 * SECOND);
            assert_eq!((cluster.leader(), term(&cluster)), (0, before));
            assert!(cluster.replica(0).failures().links.unwrap().ends_with("from node 1"));
            cluster.end();
        });
    }
}

#[test]
fn if_all_links_fail_the_elections_end() {
    simulate(4, plain, |cluster| {
        cluster.leader();
        limit(&cluster, 1400, |_, _| true);
        time::sleep(30 * SECOND);
        let before = term(&cluster);
        time::sleep(30 * SECOND);
        cluster.propose(cluster.leader(), &[1]).unwrap();
        assert_eq!(term(&cluster), before);
        cluster.end();
    });
}

#[test]
fn followers_whose_disks_hang_are_no_failing_links() {
    simulate(5, plain, |cluster| {
        prefer(&cluster, 0);
        let before = term(&cluster);
        (1..3).for_each(|node| cluster.machines[node].disk.set_hanging(true));
        cluster.propose(0, &[1]).unwrap_err();
        time::sleep(20 * SECOND);
        assert_eq!((cluster.leader(), term(&cluster)), (0, before));
        assert_eq!(cluster.replica(0).failures().links, None);
        (1..3).for_each(|node| cluster.machines[node].disk.set_hanging(false));
        cluster.end();
    });
}

/// A sync of 200 ms is then far below the election timeout.
fn patient(config: &mut ReplicaConfig) {
    config.core.election_ticks = 100;
}

#[test]
fn a_leader_with_a_slow_disk_gives_way_until_the_disk_is_fast_again() {
    simulate(6, patient, |cluster| {
        prefer(&cluster, 0);
        set_sync_time(&cluster, 0, 200);
        write_for(&cluster, 15 * SECOND);
        let (leader, before) = (cluster.leader(), term(&cluster));
        assert_ne!(leader, 0);
        write_for(&cluster, 60 * SECOND);
        assert_eq!(term(&cluster), before);
        assert!(cluster.replica(0).failures().has_slow_disk);

        set_sync_time(&cluster, 0, 1);
        write_for(&cluster, 20 * SECOND);
        assert_eq!(cluster.leader(), 0);
        assert!(!cluster.replica(0).failures().has_slow_disk);
        cluster.end();
    });
}

#[test]
fn a_leader_stays_if_other_disks_are_as_slow_or_clients_do_not_notice_its_own() {
    for times in [[200, 200, 200], [200, 100, 100], [200, 200, 1], [30, 1, 1], [1, 200, 200]] {
        simulate(7, patient, move |cluster| {
            prefer(&cluster, 0);
            let before = term(&cluster);
            (0..3).for_each(|node| set_sync_time(&cluster, node, times[node]));
            write_for(&cluster, 30 * SECOND);
            assert_eq!(term(&cluster), before, "{times:?}");
            cluster.end();
        });
    }
}

#[test]
fn a_leader_stays_if_its_disk_is_slow_for_moments() {
    simulate(8, plain, |cluster| {
        prefer(&cluster, 0);
        let before = term(&cluster);
        for milliseconds in [200, 1].repeat(4) {
            set_sync_time(&cluster, 0, milliseconds);
            write_for(&cluster, 5 * SECOND);
        }
        assert_eq!(term(&cluster), before);
        cluster.end();
    });
}
