//! Reads under leases.

use super::programs::{bulk, call};
use super::*;

#[test]
fn a_leader_reads_alone_only_as_long_as_a_majority_has_promised() {
    in_simulation(|| {
        let mut cluster = Cluster::start(3, &[("read_mode", "lease")]);
        let leader = cluster.leader();
        let has_lease = |cluster: &Cluster, id: usize| cluster.node(id).group.replica().has_lease();
        wait("a lease", || has_lease(&cluster, leader).then_some(()));
        assert!((0..3).all(|id| id == leader || !has_lease(&cluster, id)));
        for reader in 0..3 {
            let text = format!("{reader}");
            assert!(execute_one(cluster.node(leader), put("k", &text)).is_ok());
            assert_eq!(execute_one(cluster.node(reader), get("k")), value(&text), "node {reader}");
        }
        (0..3).filter(|id| *id != leader).for_each(|id| cluster.stop(id));
        wait("the end of the lease", || (!has_lease(&cluster, leader)).then_some(()));
        let answers = cluster.node(leader).execute(vec![get("k")], time::now() + Duration::from_millis(100));
        assert!(matches!(answers[..], [Err(_)]), "{answers:?}");
    });
}

/// Whether the leader asks a majority for reads of different kinds at `node`, in one mode.
fn asks_majority(cluster: &Cluster, node: usize, mode: ReadMode) -> Vec<bool> {
    let node = cluster.node(node);
    let clerk = Clerk::new(vec![node.config.nodes[&node.id.0].rpc], ClerkConfig::default()).unwrap();
    let clerk = clerk.with_read_mode(mode);
    let run = |line: &str| node.run(&[call(line)], time::now() + TIMEOUT, 1 << 20, mode).remove(0);
    let reads: [&dyn Fn(); 5] = [
        &|| assert_eq!(clerk.get("k").unwrap().as_deref(), Some(&b"v"[..])),
        &|| {
            let answers = node.execute_some(&[get("k")], time::now() + TIMEOUT, 1 << 20, mode);
            assert_eq!(answers, [value("v")]);
        },
        &|| assert_eq!(node.scan(0, 10, time::now() + TIMEOUT, mode).unwrap().keys, ["k"]),
        &|| assert_eq!(run("GETRANGE k 0 -1"), Ok(bulk("v"))),
        &|| assert_eq!(run("EVAL_RO return(redis.call('get','k')) 0"), Ok(bulk("v"))),
    ];
    let asked = || cluster.node(cluster.leader()).group.replica().status().counters.reads;
    let asks = |read: &&dyn Fn()| {
        let before = asked();
        (0..3).for_each(|_| read());
        // The last read of a kind may be counted a moment later.
        asked() > before + 1
    };
    reads.iter().map(asks).collect()
}

#[test]
fn every_request_can_choose_between_a_lease_and_a_majority() {
    let asks = [true; 5];
    let reads_alone = [false; 5];
    // As configured, and with a lease.
    let settings =
        [("quorum", asks, asks), ("on_request", asks, reads_alone), ("lease", reads_alone, reads_alone)];
    for (setting, configured, lease) in settings {
        in_simulation(move || {
            let cluster = Cluster::start(3, &[("read_mode", setting)]);
            assert!(execute_one(cluster.node(0), put("k", "v")).is_ok());
            for node in 0..3 {
                for (mode, expected) in
                    [(ReadMode::Quorum, asks), (ReadMode::Configured, configured), (ReadMode::Lease, lease)]
                {
                    // A follower counts the majority for its plain reads itself.
                    let is_own = |kind| node != cluster.leader() && [1, 2, 3].contains(&kind);
                    let expected: [bool; 5] = std::array::from_fn(|kind| expected[kind] && !is_own(kind));
                    let asked = asks_majority(&cluster, node, mode);
                    assert_eq!(asked, expected, "{mode:?} at node {node} with read_mode={setting}");
                }
            }
        });
    }
}
