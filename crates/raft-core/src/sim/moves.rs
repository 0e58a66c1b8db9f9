//! Nodes that restart at a new address while the cluster works. The other nodes keep their
//! configuration, so the cluster recovers only if they learn the address.

use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::time;

use super::cluster::{SimCluster, lock};
use super::machine::SimMachine;

/// Time between two probes of a peer.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

impl<M: SimMachine> SimCluster<M> {
    /// Lets nodes move, one after about every `every`, while the nemesis runs. Call it before
    /// [`SimCluster::unleash`].
    pub(super) fn move_nodes_every(self: &Arc<Self>, every: Duration) {
        lock(&self.state).moves_every = Some(every);
        // Before the first move a probe has no news, so only runs with moves have probes.
        let cluster = Arc::downgrade(self);
        fiber_runtime::spawn(move || {
            while let Some(cluster) = cluster.upgrade() {
                cluster.probe_all();
                drop(cluster);
                time::sleep(PROBE_INTERVAL);
            }
        })
        .detach();
    }

    pub(super) fn move_node(self: &Arc<Self>) {
        let node = self.any_node();
        self.crash(node);
        self.addresses.move_node(node);
        self.start_after_a_while(node);
    }

    fn probe_all(&self) {
        let runs = |node| self.applied(node).is_some();
        for &from in self.ids().iter().filter(|from| runs(**from)) {
            for &to in self.ids().iter().filter(|to| **to != from) {
                let is_whole =
                    self.network().with_links(|links| links.passes(from, to) && links.passes(to, from));
                self.addresses.probe(from, to, is_whole && runs(to), time::now());
            }
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::sim::cluster::Options;
    use crate::sim::machine::ListMachine;
    use crate::testing::simulation;

    #[test]
    fn a_node_that_has_moved_hears_no_leader_until_its_address_is_learnt() {
        simulation(1).run(|| {
            let cluster = SimCluster::new(Options::calm(3), 1, |_| ListMachine::new(Arc::default()));
            cluster.start_all();
            let all_follow = || {
                cluster.ids().iter().all(|id| cluster.replica(*id).is_some_and(|replica| replica.caught_up()))
            };
            let limit = Duration::from_secs(3);
            assert!(cluster.wait_for_agreement(limit, all_follow));
            let moved = cluster.ids()[0];
            cluster.crash(moved);
            cluster.addresses.move_node(moved);
            cluster.start(moved);
            assert!(!cluster.wait_for_agreement(limit, all_follow));
            cluster.probe_all();
            assert!(cluster.wait_for_agreement(limit, all_follow), "{}", cluster.describe());
        });
    }
}
