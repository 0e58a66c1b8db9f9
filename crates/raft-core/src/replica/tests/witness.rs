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
