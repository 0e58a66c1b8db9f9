//! Two data nodes and a witness, which is node 2.

use moon_testkit::effort::few_or_all;

use super::*;
use crate::core::{Membership, TransferRefused};

pub(super) const WITNESS: usize = 2;
const ID: NodeId = NodeId(WITNESS as u64);

/// Gives `body` the cluster and its leader.
pub(super) fn simulate_witness(seed: u64, body: impl FnOnce(&mut Cluster, usize) + Send + 'static) {
    let small = |config: &mut ReplicaConfig| {
        config.snapshot_entries = 50;
        config.core.trailing_entries = 5;
        config.chunk_bytes = 300;
    };
    simulate(seed, small, |mut cluster| {
        restart(&mut cluster, true);
        let mark = |members: &mut Membership| {
            let mut member = members.get(ID).unwrap().clone();
            member.witness = true;
            members.set(member);
        };
        cluster.wait("the change", |it| it.replica(it.leader()).change_members(mark, soon()).ok());
        let leader = cluster.leader();
        body(&mut cluster, leader);
        cluster.end();
    });
}

fn restart(cluster: &mut Cluster, is_witness: bool) {
    cluster.crash(WITNESS);
    cluster.machines[WITNESS].is_witness = is_witness;
    cluster.start(WITNESS);
}

fn write(cluster: &Cluster, leader: usize, count: u64) -> Vec<u64> {
    (0..count).inspect(|value| drop(cluster.propose(leader, &[*value]).unwrap())).collect()
}

#[test]
fn beside_one_data_node_a_witness_keeps_a_short_log_and_a_full_copy() {
    simulate_witness(1, |cluster, leader| {
        cluster.crash(1 - leader);
        let values = write(cluster, leader, 3000);
        let status = cluster.wait("a short log", |it| {
            Some(it.replica(WITNESS).status()).filter(|it| it.snapshot_index > 2000 && it.wal.segments <= 2)
        });
        assert!(status.counters.snapshots_saved > 3, "{status:?}");
        assert_eq!(cluster.lines(WITNESS), []);
        cluster.crash(leader);
        restart(cluster, false);
        cluster.start(1 - leader);
        cluster.wait_equal(Some(&values));
    });
}

#[test]
fn a_witness_gives_a_data_node_what_only_it_has_and_transfers() {
    for seed in 0..few_or_all(4, 100) {
        simulate_witness(seed, move |cluster, leader| {
            let survivor = 1 - leader;
            cluster.crash(survivor);
            let needs_snapshot = seed % 2 == 0;
            let values = write(cluster, leader, if needs_snapshot { 500 } else { 3 });
            cluster.crash(leader);
            cluster.start(survivor);
            let began = time::now();
            cluster.wait("the data node to serve", |it| it.replica(survivor).read_barrier(soon()).ok());
            assert!(time::now() < began + Duration::from_secs(3), "{:?}", time::now() - began);
            assert_eq!(cluster.lines(survivor), values);
            assert_eq!(cluster.replica(WITNESS).status().counters.snapshots_sent > 0, needs_snapshot);
        });
    }
}

#[test]
fn a_witness_gets_no_transfer_and_serves_nobody() {
    simulate_witness(2, |cluster, leader| {
        let refusal = cluster.replica(leader).transfer_to(ID, soon()).unwrap_err();
        assert_eq!(refusal.to_string(), TransferRefused::Witness { to: ID }.to_string());
        let known = Some(NodeId(leader as u64));
        cluster.wait("a leader", |it| it.replica(WITNESS).status().leader);
        assert_eq!(cluster.propose(WITNESS, &[1]), Err(ProposeError::NotLeader { leader: known }));
        assert_eq!(
            cluster.replica(WITNESS).read_barrier(soon()),
            Err(ReadError::NotLeader { leader: known })
        );
        let forwarding = cluster.replica(WITNESS).clone().with_forwarding();
        let proposed = forwarding.propose(vec![command(1)], soon());
        assert_eq!(proposed, Err(ProposeError::NotLeader { leader: known }));
        assert_eq!(forwarding.read_barrier(soon()), Err(ReadError::NotLeader { leader: known }));
        let members = cluster.replica(leader).members();
        assert_eq!(Membership::decode(&members.encode()).as_ref(), Ok(&*members));
        assert_eq!((members.needed_protocol(), members.tolerated_failures()), (3, 1));
    });
}

fn fetched(cluster: &Cluster) -> u64 {
    cluster.replica(WITNESS).status().counters.snapshots_saved
}

#[test]
fn a_leader_saves_little_for_a_witness_that_asks_after_each_write() {
    simulate_witness(3, |cluster, leader| {
        for _ in 0..20 {
            cluster.propose(leader, &Vec::from_iter(0..2000)).unwrap();
        }
        time::sleep(Duration::from_secs(100));
        let saved = || cluster.replica(leader).status().counters.snapshots_saved;
        let before = saved();
        for _ in 0..10 {
            write(cluster, leader, 1);
            time::sleep(Duration::from_secs(1));
            cluster.replica(WITNESS).trigger_snapshot();
        }
        assert!((1..=2).contains(&(saved() - before)), "{} snapshots", saved() - before);
    });
}

#[test]
fn a_witness_gets_a_snapshot_only_after_a_second_reader_has_passed_it() {
    simulate_witness(4, |cluster, leader| {
        write(cluster, leader, 5);
        cluster.replica(leader).hold_log_after(0, u64::MAX);
        cluster.replica(WITNESS).trigger_snapshot();
        time::sleep(Duration::from_secs(2));
        assert_eq!(fetched(cluster), 0);
        cluster.replica(leader).hold_log_after(cluster.replica(leader).applied_index(), u64::MAX);
        time::sleep(Duration::from_secs(1));
        assert_eq!(fetched(cluster), 1);
    });
}

#[test]
fn a_snapshot_that_does_not_fit_is_refused_unwritten_and_offered_ever_more_rarely() {
    simulate_witness(5, |cluster, leader| {
        cluster.replica(WITNESS).set_snapshot_room(Some(100));
        write(cluster, leader, 40);
        cluster.replica(WITNESS).trigger_snapshot();
        time::sleep(Duration::from_secs(20));
        let chunks = cluster.net.chunks.lock(|chunks| *chunks);
        assert!((1..=10).contains(&chunks), "{chunks} chunks");
        assert!(cluster.replica(WITNESS).snapshot_failures().receive.unwrap().contains("room for 100"));
        cluster.replica(WITNESS).set_snapshot_room(None);
        cluster.wait("the snapshot", |it| (fetched(it) == 1).then_some(()));
    });
}

#[test]
fn a_distrusted_follower_shows_its_state_to_nobody_and_lets_the_leader_return() {
    simulate_witness(6, |cluster, leader| {
        let follower = cluster.replica(1 - leader).clone();
        write(cluster, leader, 3);
        follower.read_point(soon()).unwrap();
        follower.distrust_state(true);
        let refusal = Err(ReadError::NotLeader { leader: Some(NodeId(leader as u64)) });
        assert_eq!(follower.read_point(soon()), refusal);
        assert_eq!(follower.read_point_within(Duration::from_secs(60), 0, soon()), refusal);
        cluster.crash(leader);
        for _ in 0..200 {
            time::sleep(Duration::from_millis(50));
            assert_eq!(follower.status().role, Role::Follower);
        }
        cluster.start(leader);
        cluster.wait("the leader to serve", |it| it.replica(leader).read_barrier(soon()).ok());
    });
}
