//! With `stop_guard`, a node waits with its stop while the majority needs it.

use fiber_runtime::JoinHandle;

use super::*;
use crate::daemon::stop_guard::await_turn;

/// Much longer than a node waits without a reason.
const LONG: Duration = Duration::from_secs(30);

/// Long enough for several looks at the other voters.
const SHORT: Duration = Duration::from_secs(4);

/// An address stands for a name that always resolves.
const GUARD: (&str, &str) = ("stop_guard", "127.0.0.1");

impl Cluster {
    fn start_ready(count: usize, settings: &[(&str, &str)]) -> Cluster {
        let cluster = Cluster::start(count, settings);
        wait("ready nodes", || cluster.running().all(|node| node.ready().is_ok()).then_some(()));
        cluster
    }

    /// The fiber ends when the node may stop.
    fn signal(&self, id: usize) -> JoinHandle<()> {
        let node = Arc::clone(self.node(id));
        let pause = |length| {
            time::sleep(length);
            true
        };
        fiber_runtime::spawn(move || await_turn(&node, pause))
    }
}

fn wait_for_turn(signalled: &JoinHandle<()>) {
    wait("the turn to stop", || signalled.is_finished().then_some(()));
}

#[test]
fn a_node_stops_only_when_the_voter_that_was_down_is_back() {
    in_simulation(|| {
        let mut cluster = Cluster::start_ready(3, &[GUARD]);
        cluster.stop(0);
        let signalled = cluster.signal(1);
        time::sleep(LONG);
        assert!(!signalled.is_finished());
        execute_one(cluster.node(1), put("k", "v")).unwrap();
        cluster.restart(0);
        wait_for_turn(&signalled);
        assert_eq!(cluster.node(0).ready(), Ok(()));
    });
}

#[test]
fn a_leader_stays_while_its_ready_followers_are_not_connected_to_each_other() {
    in_simulation(|| {
        let mut cluster = Cluster::start_ready(3, &[GUARD]);
        let (leader, one) = (cluster.leader(), cluster.follower());
        let other = NodeId((3 - leader - one) as u64);
        cluster.node(one).peers.transport().channel(other).unwrap().close();
        let signalled = cluster.signal(leader);
        time::sleep(LONG);
        assert!(cluster.running().all(|node| node.ready().is_ok()));
        assert!(!signalled.is_finished());
        cluster.stop(one);
        cluster.restart(one);
        wait_for_turn(&signalled);
    });
}

#[test]
fn of_two_nodes_that_get_a_signal_at_once_one_waits_for_the_other() {
    for_each_seed(4, |seed| {
        simulate(seed, move || {
            let witness = ("node2witness", if seed % 2 == 0 { "on" } else { "off" });
            let mut cluster = Cluster::start_ready(3, &[GUARD, witness]);
            let signalled = [1, 2].map(|id| cluster.signal(id));
            let first = wait("a turn", || signalled.iter().position(JoinHandle::is_finished));
            time::sleep(SHORT);
            assert!(!signalled[1 - first].is_finished(), "beside a node that has claimed its turn");
            cluster.stop(first + 1);
            time::sleep(SHORT);
            assert!(!signalled[1 - first].is_finished(), "beside a node that is down");
            cluster.restart(first + 1);
            wait_for_turn(&signalled[1 - first]);
        });
        Ok(())
    });
}

#[test]
fn all_nodes_stop_if_all_get_a_signal() {
    in_simulation(|| {
        let cluster = Cluster::start_ready(3, &[GUARD]);
        [0, 1, 2].map(|id| cluster.signal(id)).iter().for_each(wait_for_turn);
    });
}

#[test]
fn with_a_witness_only_one_node_stops_if_all_get_a_signal() {
    in_simulation(|| {
        let cluster = Cluster::start_ready(3, &[GUARD, ("node2witness", "on")]);
        let signalled = [0, 1, 2].map(|id| cluster.signal(id));
        time::sleep(SHORT);
        assert_eq!(signalled.iter().filter(|it| it.is_finished()).count(), 1);
    });
}

#[test]
fn a_node_does_not_wait_in_vain() {
    in_simulation(|| {
        let mut pair = Cluster::start_ready(2, &[GUARD]);
        wait_for_turn(&pair.signal(0));
        (0..2).for_each(|id| pair.stop(id));

        let mut without_majority = Cluster::start_ready(3, &[GUARD]);
        (0..2).for_each(|id| without_majority.stop(id));
        wait_for_turn(&without_majority.signal(2));
    });
}

#[test]
fn a_node_does_not_wait_if_the_guard_does_not_resolve() {
    in_simulation(|| {
        let mut cluster = Cluster::start_ready(3, &[("stop_guard", "gone.invalid")]);
        cluster.stop(0);
        wait_for_turn(&cluster.signal(1));
    });
}
