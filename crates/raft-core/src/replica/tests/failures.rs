//! Panics of the transport, and the failures that a replica reports.

use super::*;
use crate::testing::PLANTED_PANIC;

#[test]
fn a_panic_of_the_transport_in_a_snapshot_transfer_stops_the_sender() {
    simulate(
        1,
        |config| config.core.trailing_entries = 0,
        |cluster| {
            let leader = cluster.leader();
            cluster.net.cut.lock(|cut| cut.push(NodeId((leader as u64 + 1) % 3)));
            for value in 0..3 {
                cluster.propose(leader, &[value]).unwrap();
                cluster.replica(leader).trigger_snapshot();
                time::sleep(Duration::from_secs(1));
            }
            cluster.net.chunks_panic.lock(|panics| *panics = true);
            cluster.net.cut.lock(Vec::clear);
            let reason = cluster.wait("a stop", |cluster| cluster.replica(leader).status().stopped);
            assert_eq!(reason, format!("the snapshot-chunk fiber panicked: {PLANTED_PANIC}"));
            cluster.end();
        },
    );
}

#[test]
fn a_panic_in_a_call_stops_the_replica_and_a_timeout_does_not() {
    simulate(2, plain, |cluster| {
        let follower = cluster.replica((cluster.leader() + 1) % 3).clone().with_forwarding();
        cluster.net.answer_time.lock(|time| *time = Duration::from_secs(2));
        let propose = || follower.propose(vec![command(1)], soon());
        fiber_runtime::with_timeout(Duration::from_secs(1), propose).unwrap_err();
        assert_eq!(follower.status().stopped, None);

        let leader = cluster.replica(cluster.leader()).clone();
        let caller = leader.clone();
        let change = fiber_runtime::spawn(move || caller.change_members(|_| panic!("a bad edit"), soon()));
        assert!(change.join().unwrap_err().is_panic());
        assert!(leader.status().stopped.unwrap().ends_with("a bad edit"));
        cluster.end();
    });
}

#[test]
fn a_failed_transfer_is_cleared_without_a_poll_when_the_peer_has_caught_up() {
    simulate(3, plain, |cluster| {
        let leader = cluster.leader();
        let peer = NodeId((leader as u64 + 1) % 3);
        let replica = cluster.replica(leader);
        replica.shared.snapshot_failures.lock(|failures| failures.send.insert(peer, "refused".to_owned()));
        time::sleep(Duration::from_secs(1));
        cluster.net.cut.lock(|cut| cut.push(peer));
        cluster.propose(leader, &[1]).unwrap();
        assert_eq!(replica.snapshot_failures().send, BTreeMap::new());
        cluster.end();
    });
}
