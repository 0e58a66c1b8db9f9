//! The operator: acts at random, rightly and wrongly, and later does what the messages say.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::time;
use raft_core::core::NodeId;
use raft_core::sim::SimDisk;
use raft_core::sim::rng::Rng;

use super::world::{Journal, Process, World, lock};
use crate::command::APPLICATION_VERSION;
use crate::members::facts::ids;
use crate::members::{Change, Conf, Host, Question, Stopped, VOTE_FLAG, change, recover};

/// The machine of one node.
pub(super) struct Machine {
    conf: Conf,
    disk: SimDisk,
    /// Directories that it had before, or copies of them, the newest last.
    shelf: Vec<SimDisk>,
    pub(super) process: Option<Arc<Process>>,
}

/// See the module's documentation.
pub(super) struct Operator {
    world: Arc<World>,
    rng: Rng,
    /// Takes a directory away only while all members are ready, as the manual says.
    is_careful: bool,
    pub(super) machines: BTreeMap<NodeId, Machine>,
    addresses: u64,
    /// Whether a directory was taken away while the others were not whole, or were no majority.
    pub(super) was_reckless: bool,
    /// The numbers that the node had applied with whose data the operator has chosen to go on.
    pub(super) forced: Option<Vec<u64>>,
    pub(super) diary: Vec<String>,
}

impl Operator {
    /// Starts a cluster of one to five nodes.
    pub(super) fn new(world: Arc<World>, seed: u64) -> Operator {
        let mut rng = Rng::new(seed, "operator");
        let (is_careful, nodes) = (rng.chance(0.5), *rng.pick(&[1, 2, 3, 3, 3, 5]));
        let (machines, diary) = (BTreeMap::new(), vec![format!("{nodes} nodes, careful: {is_careful}")]);
        let mut operator = Operator {
            world,
            rng,
            is_careful,
            machines,
            addresses: 0,
            was_reckless: false,
            forced: None,
            diary,
        };
        let nodes: Vec<NodeId> = (0..nodes).map(|_| operator.new_machine()).collect();
        nodes.iter().for_each(|id| operator.write_conf(*id));
        nodes.iter().for_each(|id| operator.start(*id));
        operator
    }

    /// Does one thing.
    pub(super) fn act(&mut self) {
        let nodes: Vec<NodeId> = self.machines.keys().copied().collect();
        let (id, other) = (*self.rng.pick(&nodes), *self.rng.pick(&nodes));
        match self.rng.below(24) {
            0..3 => self.stop(id),
            3..6 => nodes.iter().for_each(|id| self.start(*id)),
            6 => self.start(id),
            7 => {
                nodes.iter().for_each(|id| self.stop(*id));
                nodes.iter().filter(|it| **it != id).for_each(|id| self.start(*id));
            }
            8 => {
                self.note(format!("cuts {id} from {other}"));
                lock(&self.world.cuts).insert((id.min(other), id.max(other)));
            }
            9 => {
                self.note("heals the links".to_owned());
                lock(&self.world.cuts).clear();
            }
            10..13 => self.swap_directory(id, false),
            13..16 => self.swap_directory(id, true),
            16 | 17 if nodes.len() < 6 => {
                let new = self.new_machine();
                self.write_conf(new);
                self.machine(new).conf.joins = true;
                self.start(new);
                let votes = self.rng.chance(0.8);
                if self.add(new, self.place(new), votes) && self.rng.chance(0.3) {
                    self.order(id, Change::Remove);
                }
            }
            18 => drop(self.order(id, Change::Remove)),
            19 => {
                let change = self.rng.pick(&[Change::Demote, Change::Promote]).clone();
                self.order(id, change);
            }
            20 => self.write_conf(id),
            21 => {
                let wrong = if id == other { "nowhere".to_owned() } else { self.place(other) };
                assert!(!self.add(id, wrong, true), "a mistyped address is recorded");
            }
            22 => self.relocate(&[id]),
            _ => self.relocate(&nodes),
        }
    }

    /// Ends the faults, and starts every node.
    pub(super) fn calm_down(&mut self) {
        self.note("the faults end".to_owned());
        lock(&self.world.cuts).clear();
        self.machines.keys().copied().collect::<Vec<_>>().into_iter().for_each(|id| self.start(id));
    }

    /// Does what one message says, the mildest first.
    pub(super) fn follow_advice(&mut self) {
        let said = |machine: &Machine| {
            machine.process.as_ref().map(|it| it.ended().unwrap_or_else(|| it.roster.note()))
        };
        let messages: Vec<(NodeId, String)> =
            self.machines.iter().filter_map(|(id, it)| Some((*id, said(it)?))).collect();
        let saying = |words: &str| messages.iter().find(|(_, text)| text.contains(words)).cloned();
        let all = self.current_conf();
        if saying("conf file").is_some() || saying("waits for").is_some() || saying("waits until").is_some() {
            let stale: Vec<NodeId> =
                self.machines.iter().filter(|(_, it)| it.conf.nodes != all).map(|(id, _)| *id).collect();
            for id in &stale {
                self.write_conf(*id);
                self.restart(*id);
            }
            if !stale.is_empty() {
                return;
            }
        }
        if let Some((id, text)) = saying("start it with --join") {
            self.note(format!("{id} says: {text}"));
            self.machine(id).conf.joins = true;
            self.restart(id);
        } else if let Some((id, text)) =
            saying("move this directory away").or_else(|| saying("replaces a committed one"))
        {
            self.note(format!("{id} says: {text}"));
            self.stop(id);
            let machine = self.machine(id);
            machine.shelf.push(std::mem::replace(&mut machine.disk, SimDisk::new(id.0)));
            machine.conf.joins |= text.contains("--join");
            self.start(id);
        } else if let Some((id, text)) = saying("`kvserver recover` there") {
            self.note(format!("{id} says: {text}"));
            let best =
                text.split_once("stop node ").and_then(|(_, rest)| rest.split(' ').next()?.parse().ok());
            let best = NodeId(best.unwrap());
            self.forced = self.machines[&best].process.as_ref().map(|process| process.journal.numbers());
            if text.contains(VOTE_FLAG) && self.rng.chance(0.7) {
                self.machine(id).conf.is_forced = true;
                self.restart(id);
            } else {
                self.recover(best);
            }
        } else if let Some((id, _)) = saying("waits for a cluster")
            .filter(|_| self.world.processes().iter().all(|it| it.replica().is_none()))
        {
            self.note(format!("no node has data: {id} and all others begin anew"));
            for id in all.into_keys() {
                self.machine(id).conf.joins = false;
                self.restart(id);
            }
        } else if let Some((id, text)) = saying("stop the nodes of the wrong cluster") {
            self.note(format!("{id} says: {text}"));
            self.keep_one_cluster();
        }
    }

    /// Of several clusters, keeps the one with the most data, and empties the nodes of the others.
    pub(super) fn keep_one_cluster(&mut self) {
        let processes = self.world.processes();
        let cluster = |process: &Arc<Process>| process.replica().map(|replica| replica.cluster());
        let kept = processes
            .iter()
            .filter(|it| cluster(it).is_some())
            .max_by_key(|it| it.journal.numbers().len())
            .and_then(cluster);
        for other in processes.iter().filter(|it| cluster(it).is_some() && cluster(it) != kept) {
            self.note(format!("empties {}, which is of another cluster", other.id()));
            self.stop(other.id());
            let machine = self.machine(other.id());
            (machine.disk, machine.conf.joins) = (SimDisk::new(0), true);
            self.start(other.id());
        }
    }

    /// The leader, if all of its members are ready.
    pub(super) fn healthy_leader(&self) -> Option<Arc<Process>> {
        let leader = self.leader()?;
        let replica = leader.replica()?;
        let (members, status) = (replica.members(), replica.status());
        let is_whole = |id: &NodeId| {
            self.machines[id].process.as_ref().is_some_and(|it| {
                it.is_ready()
                    && it.replica().is_some_and(|it| {
                        it.members() == members
                            && it.standing().1 == status.term
                            && it.cluster() == replica.cluster()
                    })
            })
        };
        (!members.is_joint() && ids(&members).iter().all(is_whole)).then_some(leader)
    }

    fn leader(&self) -> Option<Arc<Process>> {
        let leaders = self.world.processes().into_iter().filter(|process| process.leads());
        leaders.max_by_key(|process| process.replica().map(|replica| replica.standing().1))
    }

    /// Gives a node an empty disk, or a directory that it had before.
    fn swap_directory(&mut self, id: NodeId, is_former: bool) {
        let others_suffice = |leader: Arc<Process>| {
            let members = leader.replica().unwrap().members();
            let is_known = |(id, machine): (&NodeId, &Machine)| {
                members.get(*id).is_none()
                    || machine.conf.nodes.len() > 1
                    || lock(&self.world.cuts).is_empty()
            };
            members.quorum().voters().any(|voter| voter != id) && self.machines.iter().all(is_known)
        };
        let is_safe = self.healthy_leader().is_some_and(others_suffice);
        if self.is_careful && !is_safe || is_former && self.machines[&id].shelf.is_empty() {
            return;
        }
        self.was_reckless |= !is_safe;
        self.stop(id);
        let (seed, place) = (self.rng.draw(), self.rng.below(self.machines[&id].shelf.len().max(1) as u64));
        self.note(format!(
            "gives {id} {}",
            if is_former { format!("its former directory {place}") } else { "an empty disk".to_owned() }
        ));
        let machine = self.machine(id);
        let next = if is_former { machine.shelf.remove(place as usize) } else { SimDisk::new(seed) };
        machine.shelf.push(std::mem::replace(&mut machine.disk, next));
        self.start(id);
    }

    /// Moves nodes to new addresses. They get a new conf file; the others keep theirs.
    fn relocate(&mut self, nodes: &[NodeId]) {
        for id in nodes {
            self.stop(*id);
            let place = self.new_address();
            self.note(format!("moves {id} to {place}"));
            self.machine(*id).conf.nodes.insert(*id, vec![place]);
        }
        nodes.iter().for_each(|id| self.write_conf(*id));
        nodes.iter().for_each(|id| self.start(*id));
    }

    fn recover(&mut self, id: NodeId) {
        self.stop(id);
        let Machine { conf, disk, .. } = &self.machines[&id];
        let stopped =
            Stopped::open(self.world.replica_config(id), Journal::default(), Arc::new(disk.clone()));
        let cluster = recover(stopped.unwrap(), conf).unwrap();
        self.note(format!("recovers {id} as {cluster:016x}"));
        self.start(id);
    }

    fn add(&mut self, id: NodeId, place: String, votes: bool) -> bool {
        self.order(id, Change::Add { addresses: vec![place], votes })
    }

    /// Runs `kvctl member`. Returns whether it has succeeded.
    fn order(&mut self, id: NodeId, order: Change) -> bool {
        let Some(leader) = self.leader() else { return false };
        let text = format!("at {}: {order:?} {id}", leader.id());
        let result = leader.run(move |leader| {
            let ask = |place: &str, end| Ok(leader.ask(id, place, &Question::default(), end)?.node);
            change(&leader.roster, &ask, id, order, false, time::now() + Duration::from_secs(2))
        });
        self.note(format!("{text}: {result:?}"));
        result == Some(Ok(()))
    }

    fn new_machine(&mut self) -> NodeId {
        let id = NodeId(self.machines.len() as u64);
        let nodes = BTreeMap::from([(id, vec![self.new_address()])]);
        let conf = Conf { id, nodes, application: APPLICATION_VERSION, ..Conf::default() };
        self.machines.insert(
            id,
            Machine { conf, disk: SimDisk::new(self.rng.draw()), shelf: Vec::new(), process: None },
        );
        id
    }

    fn new_address(&mut self) -> String {
        self.addresses += 1;
        format!("host{}", self.addresses)
    }

    fn place(&self, id: NodeId) -> String {
        self.machines[&id].conf.nodes[&id][0].clone()
    }

    fn current_conf(&self) -> BTreeMap<NodeId, Vec<String>> {
        self.machines.keys().map(|id| (*id, vec![self.place(*id)])).collect()
    }

    /// Names all machines in the conf file of one, for its next start.
    fn write_conf(&mut self, id: NodeId) {
        self.note(format!("writes the conf file of {id}"));
        self.machine(id).conf.nodes = self.current_conf();
    }

    fn machine(&mut self, id: NodeId) -> &mut Machine {
        self.machines.get_mut(&id).unwrap()
    }

    fn start(&mut self, id: NodeId) {
        if self.machines[&id].process.is_none() {
            self.note(format!("starts {id}"));
            let Machine { conf, disk, .. } = &self.machines[&id];
            let process = self.world.start(conf.clone(), disk.clone());
            let machine = self.machine(id);
            (machine.process, machine.conf.is_forced) = (Some(process), false);
        }
    }

    pub(super) fn stop(&mut self, id: NodeId) {
        if let Some(process) = self.machine(id).process.take() {
            self.note(format!(
                "stops {id}{}",
                process.ended().map(|why| format!(", which has ended: {why}")).unwrap_or_default()
            ));
            self.machine(id).disk = self.world.crash(&process);
        }
    }

    fn restart(&mut self, id: NodeId) {
        self.stop(id);
        self.start(id);
    }

    fn note(&mut self, text: String) {
        self.diary.push(text);
    }
}
