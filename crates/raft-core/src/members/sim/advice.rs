//! The operator after the faults: does what the messages and the manual say, and nothing else.

use std::sync::Arc;

use crate::core::NodeId;

use super::machine::Kept;
use super::operator::{Change, Operator};
use super::world::{Process, lock};
use crate::members::facts::ids;
use crate::members::tests::{APPLICATION_VERSION, program};

impl Operator {
    /// Ends the faults, finishes an upgrade, and starts every node that is left.
    pub(super) fn calm_down(&mut self) {
        self.note("the faults end".to_owned());
        lock(&self.world.cuts).clear();
        for id in self.ids() {
            if self.machines[&id].conf.application < APPLICATION_VERSION {
                self.upgrade(id);
            }
            self.start(id);
        }
    }

    /// Does what one message says, the mildest first.
    pub(super) fn follow_advice(&mut self) {
        let said = |id: NodeId| Some((id, self.machines[&id].process.as_ref()?.message()));
        let messages: Vec<(NodeId, String)> = self.ids().into_iter().filter_map(said).collect();
        let saying = |words: &str| messages.iter().find(|(_, text)| text.contains(words)).cloned();
        let is_waiting =
            ["configuration file", "waits for", "waits until"].iter().any(|words| saying(words).is_some());
        if is_waiting && self.correct_confs() || self.remove_gone_member() {
            return;
        }
        let processes = self.world.processes();
        let leaders = || processes.iter().filter(|process| process.leads());
        if leaders().any(|one| leaders().any(|other| one.cluster() != other.cluster())) {
            self.keep_one_cluster();
        } else if let Some((id, text)) = saying("its former cluster is alive again") {
            self.note(format!("{id} says: {text}"));
            let cluster =
                text.split_once("undo ").and_then(|(_, rest)| u64::from_str_radix(&rest[..16], 16).ok());
            // The node may have had other directories since, or a copy of this one.
            lock(&self.world.oracle).is_rolled_back |= !self.machines[&id].shelf.is_empty();
            self.undo(&[id], cluster.unwrap());
        } else if let Some((id, text)) = saying("start it with `Replica::join`") {
            self.note(format!("{id} says: {text}"));
            self.machine(id).conf.joins = true;
            self.restart(id);
        } else if let Some((id, text)) =
            saying("move this directory away").or_else(|| saying("replaces a committed one"))
        {
            self.note(format!("{id} says: {text}"));
            self.empty(id, text.contains(program().join));
        } else if let Some((id, text)) = saying("`recovery::recover` there") {
            self.note(format!("{id} says: {text}"));
            let best =
                text.split_once("stop node ").and_then(|(_, rest)| rest.split(' ').next()?.parse().ok());
            let best = NodeId(best.unwrap());
            lock(&self.world.oracle).force(self.machines[&best].process.as_ref().unwrap());
            if text.contains(program().vote) && self.rng.chance(0.7) {
                self.force(id, &messages);
            } else {
                self.recover(best, false);
            }
        } else if let Some((id, _)) =
            saying("waits for a cluster").filter(|_| processes.iter().all(|it| it.replica().is_none()))
        {
            self.note(format!("no node has data: {id} and all others begin anew"));
            for id in self.ids() {
                self.machine(id).conf.joins = false;
                self.restart(id);
            }
        } else if let Some((id, text)) = saying("stop the nodes of the wrong cluster") {
            self.note(format!("{id} says: {text}"));
            self.keep_one_cluster();
        } else if lock(&self.world.oracle).is_rolled_back {
            match saying("an invariant is broken") {
                Some((id, _)) => self.empty(id, false),
                None => self.compare_states(),
            }
        }
    }

    /// Returns whether a conf file was out of date.
    fn correct_confs(&mut self) -> bool {
        let all = self.current_conf();
        let is_stale =
            |id: &NodeId| self.machines[id].process.as_ref().is_some_and(|it| it.roster.conf().nodes != all);
        let stale: Vec<NodeId> = self.ids().into_iter().filter(is_stale).collect();
        for id in &stale {
            self.write_conf(*id);
            self.restart(*id);
        }
        !stale.is_empty()
    }

    /// Returns whether a member whose machine is gone was removed.
    fn remove_gone_member(&mut self) -> bool {
        let members = self.leader().map(|leader| ids(&leader.replica().unwrap().members()));
        let gone: Vec<NodeId> =
            members.into_iter().flatten().filter(|id| self.machines[id].is_gone).collect();
        gone.into_iter().any(|id| self.order(id, Change::Remove))
    }

    /// Gives the flag to node `id`, or to all nodes that ask for it.
    fn force(&mut self, id: NodeId, messages: &[(NodeId, String)]) {
        let is_for_all = self.rng.chance(0.5);
        for (id, text) in
            messages.iter().filter(|(it, text)| *it == id || is_for_all && text.contains(program().vote))
        {
            let occasion = text.rsplit_once('=').map(|(_, occasion)| occasion.parse().unwrap());
            self.give_flag(*id, occasion);
            self.restart(*id);
        }
    }

    /// Of several clusters, keeps one and empties the nodes of the others. A reckless operator
    /// does not know which is the right one, and takes that with the most data.
    fn keep_one_cluster(&mut self) {
        let mut processes = self.world.processes();
        processes.retain(|process| process.cluster().is_some());
        let largest =
            processes.iter().max_by_key(|it| it.journal.numbers().len()).and_then(|it| it.cluster());
        let kept = {
            let mut oracle = lock(&self.world.oracle);
            oracle.forced.take_if(|_| processes.iter().any(|it| it.cluster() != largest));
            if oracle.was_reckless { largest } else { oracle.original }
        };
        for other in processes.iter().filter(|it| it.cluster() != kept) {
            self.note(format!("{} is of another cluster", other.id()));
            self.empty(other.id(), true);
        }
    }

    /// Stands in for an application that compares the states of its nodes.
    fn compare_states(&mut self) {
        let Some(leader) = self.leader() else { return };
        let differs = |it: &Arc<Process>| !it.journal.agrees_with(&leader.journal.numbers());
        if let Some(other) = self.world.processes().into_iter().find(differs) {
            self.note(format!("the state of {} differs", other.id()));
            self.empty(other.id(), true);
        }
    }

    fn empty(&mut self, id: NodeId, joins: bool) {
        self.stop(id);
        self.note(format!("empties {id}"));
        let machine = self.machine(id);
        machine.exchange(Kept::empty(id.0));
        machine.conf.joins |= joins;
        self.start(id);
    }
}
