//! What a cluster does without clients.

use super::*;

/// Nodes must wake up for heartbeats and their answers, and for little else.
#[test]
fn idle_leader_uses_next_to_nothing() {
    let wakes_within = |seconds| {
        simulate(0, move || {
            let listeners = [
                ("node0resp", "6000"),
                ("node1resp", "6001"),
                ("node2resp", "6002"),
                ("node0http", "8000"),
                ("node1http", "8001"),
                ("node2http", "8002"),
            ];
            let cluster = Cluster::start(3, &listeners);
            execute_one(cluster.node(cluster.follower()), put("k", "v")).unwrap();
            time::sleep(Duration::from_secs(seconds));
            assert!(cluster.running().all(|node| node.ready().is_ok()));
        })
    };
    let wakes = (wakes_within(15) - wakes_within(5)) / 10;
    // They are about 890. A wake-up at every tick would add about 200.
    assert!(wakes < 1000, "the fibers of three idle nodes woke {wakes} times a second");
}
