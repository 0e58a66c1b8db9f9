//! The operator recovers a node, and undoes that.

use std::sync::Arc;
use std::time::Duration;

use crate::core::NodeId;
use fiber_runtime::time;

use super::operator::Operator;
use super::world::{Journal, lock};
use crate::recovery::{RecoverError, Recoverable, undo};

impl Operator {
    /// Stops a node, recovers it, and starts it. Returns its cluster ID unless that was refused.
    pub(super) fn recover(&mut self, id: NodeId, ignores_members: bool) -> Option<u64> {
        self.stop(id);
        let result = self.run_recover(id, ignores_members);
        self.note(format!("recovers {id}, ignoring the members: {ignores_members}: {result:x?}"));
        let cluster = result.ok();
        if cluster.is_some() && self.variation_rng.chance(0.5) {
            let before = self.machines[&id].disk.paths();
            let again = self.run_recover(id, ignores_members).ok();
            if again != cluster || self.machines[&id].disk.paths() != before {
                lock(&self.world.oracle).fail(format!("a second recovery has changed node {id}"));
            }
        }
        self.start(id);
        cluster
    }

    /// Recovers a node whatever the others do, and may regret that.
    pub(super) fn recover_without_need(&mut self, id: NodeId) {
        let ignores_members = self.variation_rng.chance(0.6);
        let before = self.machines[&id].process.as_ref().and_then(|process| process.cluster());
        let Some(cluster) = self.recover(id, ignores_members) else { return };
        if before.is_some_and(|former| former != cluster) && self.variation_rng.chance(0.4) {
            time::sleep(Duration::from_secs(1));
            self.undo(&self.ids(), cluster);
        }
    }

    /// Undoes the recovery that has made `cluster`, twice on each of the nodes.
    pub(super) fn undo(&mut self, nodes: &[NodeId], cluster: u64) {
        nodes.iter().for_each(|id| self.stop(*id));
        for id in nodes.iter().chain(nodes) {
            let disk = Arc::new(self.machines[id].disk.clone());
            let result = undo(self.world.replica_config(*id), Journal::default(), &disk, cluster, false);
            self.note(format!("undoes {cluster:x} at {id}: {result:?}"));
        }
        nodes.iter().for_each(|id| self.start(*id));
    }

    fn run_recover(&self, id: NodeId, ignores_members: bool) -> Result<u64, RecoverError> {
        let machine = &self.machines[&id];
        let disk = Arc::new(machine.disk.clone());
        let directory = Recoverable::open(self.world.replica_config(id), Journal::default(), disk)?;
        let world = Arc::clone(&self.world);
        let ask = move |_: NodeId, address: &str| Ok(world.ask(id, address)?);
        if !ignores_members
            && !directory.is_only_voter(&machine.conf)
            && let Some(objection) = directory.check(&machine.conf)(ask)
        {
            return Err(RecoverError::Refused(objection));
        }
        directory.recover(&machine.conf, ignores_members)
    }
}
