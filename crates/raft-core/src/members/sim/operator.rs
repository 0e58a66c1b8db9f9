//! The operator while the faults last: acts at random, rightly and wrongly.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::core::{Member, Membership, NodeId, PROTOCOL, Standing};
use crate::sim::SimDisk;
use crate::sim::rng::Rng;
use crate::wal::{Beginning, Identity, Wal, WalConfig};
use fiber_runtime::time;

use super::machine::{Kept, Machine, notes_of};
use super::world::{DIRECTORY, Process, World, lock};
use crate::members::facts::{ids, is_majority};
use crate::members::tests::{APPLICATION_VERSION, OLDEST_VERSION, TRUE_INCARNATIONS, program};
use crate::members::{Conf, Occasion};

/// A version of the application whose lists may have false incarnations.
const VERSION_0_2: u16 = 6;

/// A change of one member.
#[derive(Clone, Debug)]
pub(super) enum Change {
    Add { address: String, votes: bool },
    Remove,
    Promote,
    Demote,
}

/// See the module's documentation.
pub(super) struct Operator {
    pub(super) world: Arc<World>,
    pub(super) rng: Rng,
    /// Decides whether a command is repeated, overridden or undone.
    pub(super) variation_rng: Rng,
    /// Leaves the flag for votes in place after the start that it was meant for.
    keeps_flags: bool,
    /// Takes a directory away only while all members are ready, as the manual says.
    is_careful: bool,
    pub(super) machines: BTreeMap<NodeId, Machine>,
    addresses: u64,
    pub(super) diary: Vec<String>,
}

impl Operator {
    /// Starts a cluster of one to five nodes.
    pub(super) fn new(world: Arc<World>, seed: u64) -> Operator {
        let mut rng = Rng::new(seed, "operator");
        let is_careful = rng.chance(0.5);
        let nodes = *rng.pick(&[1, 2, 3, 3, 3, 5]);
        let machines = BTreeMap::new();
        let diary = vec![format!("{nodes} nodes, careful: {is_careful}")];
        let mut variation_rng = Rng::new(seed, "habits");
        let keeps_flags = variation_rng.chance(0.5);
        let mut operator =
            Operator { world, rng, variation_rng, keeps_flags, is_careful, machines, addresses: 0, diary };
        let nodes: Vec<NodeId> = (0..nodes).map(|_| operator.new_machine()).collect();
        nodes.iter().for_each(|id| operator.write_conf(*id));
        if operator.rng.chance(0.25) {
            operator.inherit(&nodes);
        }
        if operator.variation_rng.chance(0.3) {
            let id = *operator.variation_rng.pick(&nodes);
            operator.give_flag(id, is_careful.then_some(Occasion::Bootstrap(1)));
        }
        nodes.iter().for_each(|id| operator.start(*id));
        operator
    }

    /// Makes the directories as such a release left them: the list may lack incarnations, or have
    /// that of a replaced directory. Some nodes run the previous release until they are upgraded.
    fn inherit(&mut self, nodes: &[NodeId]) {
        let directory = |id: NodeId| id.0 + 1;
        let has_none = self.rng.chance(0.5);
        let replaced = NodeId(self.rng.below(2 * nodes.len() as u64));
        let founder = |id: &NodeId| {
            let mut member = Member::new(*id).with(Standing::Voter);
            member.protocol = PROTOCOL;
            member.application = VERSION_0_2;
            member.incarnation = match *id {
                _ if has_none => 0,
                id if id == replaced && nodes.len() > 1 => u64::MAX,
                id => directory(id),
            };
            member
        };
        let members = Membership::new(self.rng.draw(), nodes.iter().map(founder));
        self.note(format!("inherits {members:?}"));
        for id in nodes {
            let identity = Some(Identity { members: members.clone(), ..Identity::default() });
            let config = WalConfig { new_store_id: directory(*id), ..self.world.replica_config(*id).wal() };
            let disk = Arc::new(self.machines[id].disk.clone());
            let beginning = Beginning { identity, ..Beginning::default() };
            Wal::open_or_begin(disk, format!("{DIRECTORY}/wal"), config, beginning).unwrap();
            if self.rng.chance(0.4) {
                self.machine(*id).conf.application = OLDEST_VERSION;
            }
        }
    }

    /// Does one thing.
    pub(super) fn act(&mut self) {
        let nodes = self.ids();
        let id = *self.rng.pick(&nodes);
        let other = *self.rng.pick(&nodes);
        match self.rng.below(31) {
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
            16 | 17 if self.machines.len() < 6 => {
                let new = self.new_machine();
                self.write_conf(new);
                self.machine(new).conf.joins = true;
                self.start(new);
                let votes = self.rng.chance(0.8);
                if self.add(new, self.address(new), votes) && self.rng.chance(0.3) {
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
                let wrong = if id == other { "nowhere".to_owned() } else { self.address(other) };
                assert!(!self.add(id, wrong, true), "a mistyped address is recorded");
            }
            22 => self.relocate(&[id]),
            23 => self.relocate(&nodes),
            24 | 25 => self.copy_directory(id),
            26 if nodes.len() > 1 => self.lose_machine(id),
            27 if self.is_careful => self.swap_directory(id, true),
            27 => {
                // A former directory meets a node that is behind, and one that knows better is off.
                self.swap_directory(id, false);
                time::sleep(Duration::from_secs(2));
                self.stop(other);
                time::sleep(Duration::from_secs(1));
                nodes.iter().for_each(|id| self.stop(*id));
                self.swap_directory(id, true);
                self.start(other);
            }
            28 if !self.is_careful && self.rng.chance(0.5) => self.force_without_need(id),
            _ => {
                let is_old = |id: &&NodeId| self.machines[*id].conf.application < APPLICATION_VERSION;
                match nodes.iter().find(is_old) {
                    Some(old) => self.upgrade(*old),
                    None => self.restart(id),
                }
            }
        }
    }

    /// The nodes whose machines are not gone.
    pub(super) fn ids(&self) -> Vec<NodeId> {
        self.machines.iter().filter(|(_, machine)| !machine.is_gone).map(|(id, _)| *id).collect()
    }

    /// The leader, if all of its members are ready.
    pub(super) fn healthy_leader(&self) -> Option<Arc<Process>> {
        let leader = self.leader()?;
        let replica = leader.replica()?;
        let members = replica.members();
        let term = replica.standing().1;
        let numbers = leader.journal.numbers();
        let is_whole = |id: &NodeId| {
            self.machines[id].process.as_ref().is_some_and(|it| {
                it.is_ready()
                    && it.journal.agrees_with(&numbers)
                    && it.replica().is_some_and(|it| {
                        it.members() == members
                            && it.standing().1 == term
                            && it.cluster() == replica.cluster()
                    })
            })
        };
        (!members.is_joint() && ids(&members).iter().all(is_whole)).then_some(leader)
    }

    pub(super) fn leader(&self) -> Option<Arc<Process>> {
        let leaders = self.world.processes().into_iter().filter(|process| process.leads());
        leaders.max_by_key(|process| process.replica().map(|replica| replica.standing().1))
    }

    /// The members, if all of them are ready and another one than `id` votes.
    fn members_that_can_spare(&self, id: NodeId) -> Option<Arc<Membership>> {
        let leader = self.healthy_leader()?;
        // A cluster that has begun by mistake says nothing about the disks of the real one.
        if lock(&self.world.oracle).original.is_some_and(|original| Some(original) != leader.cluster()) {
            return None;
        }
        let members = leader.replica()?.members();
        let is_known = |(id, machine): (&NodeId, &Machine)| {
            members.get(*id).is_none() || machine.conf.nodes.len() > 1 || lock(&self.world.cuts).is_empty()
        };
        let is_spare = members.quorum().voters().any(|voter| voter != id);
        (is_spare && self.machines.iter().all(is_known)).then_some(members)
    }

    /// Gives a node an empty disk, or one from its shelf.
    fn swap_directory(&mut self, id: NodeId, is_former: bool) {
        let address = self.rng.below(self.machines[&id].shelf.len().max(1) as u64) as usize;
        let former = self.machines[&id].shelf.get(address).filter(|_| is_former);
        let members = self.members_that_can_spare(id);
        let is_rollback = former.is_some_and(|former| self.is_rollback(id, former, members.as_deref()));
        let is_safe = members.is_some() && !is_rollback;
        if self.is_careful && !is_safe || is_former && former.is_none() {
            return;
        }
        let what = match former {
            Some(Kept { is_copy, .. }) => {
                format!("directory {address}, copy: {is_copy}, rollback: {is_rollback}")
            }
            None => "an empty disk".to_owned(),
        };
        lock(&self.world.oracle).was_reckless |= !is_safe;
        let hides_rollback = self.is_last_witness(id);
        lock(&self.world.oracle).is_rolled_back |= is_rollback || hides_rollback;
        self.stop(id);
        self.note(format!("gives {id} {what}"));
        let seed = self.rng.draw();
        let machine = self.machine(id);
        let next = if is_former { machine.shelf.remove(address) } else { Kept::empty(seed) };
        machine.exchange(next);
        self.start(id);
    }

    /// Whether a directory from the shelf may pass for the newest one, and break a promise of that.
    /// `whole` are the members if they can spare the node.
    fn is_rollback(&self, id: NodeId, kept: &Kept, whole: Option<&Membership>) -> bool {
        let mut notes = notes_of(&kept.disk);
        if notes.start_of(id).is_none() {
            return false;
        }
        let has_copies = kept.is_copy || self.machines[&id].shelf.iter().any(|other| other.is_copy);
        if !has_copies && kept.members.application() >= TRUE_INCARNATIONS {
            return false;
        }
        notes.count_start(id);
        let start = notes.start_of(id).unwrap();
        let mut others = self.machines.iter().filter(|(other, _)| **other != id);
        let is_noticed = others.all(|(_, other)| notes_of(&other.disk).is_outdated(&start, &notes.earlier));
        // It has promised nothing that the others lack, and needs them for a majority.
        let is_harmless = whole.is_some_and(|members| {
            let last = |id: &NodeId| Some(self.machines[id].process.as_ref()?.replica()?.last_entry());
            let is_level = ids(members).windows(2).all(|pair| last(&pair[0]) == last(&pair[1]));
            is_level && members.conf_state() == kept.members.conf_state()
        });
        !is_harmless && (!is_noticed || is_majority(&kept.members, |voter| voter == id))
    }

    /// Whether only the directory of this node shows that another node runs on an older copy.
    fn is_last_witness(&self, id: NodeId) -> bool {
        let notes = |id: &NodeId| notes_of(&self.machines[id].disk);
        self.ids().iter().any(|suspect| {
            let own = notes(suspect);
            let Some(start) = own.start_of(*suspect) else { return false };
            self.ids().into_iter().filter(|other| notes(other).is_outdated(&start, &own.earlier)).eq([id])
        })
    }

    /// Copies the directory of a node, which mostly is stopped for that.
    fn copy_directory(&mut self, id: NodeId) {
        let is_stopped = self.rng.chance(0.7);
        if is_stopped {
            self.stop(id);
        }
        self.note(format!("copies the directory of {id}"));
        self.machine(id).copy();
        if is_stopped {
            self.start(id);
        }
    }

    /// Recovers a node, or empties it and gives it the flag, whatever the others do.
    fn force_without_need(&mut self, id: NodeId) {
        lock(&self.world.oracle).was_reckless = true;
        if self.rng.chance(0.5) {
            self.recover_without_need(id);
        } else {
            self.give_flag(id, None);
            self.swap_directory(id, false);
        }
    }

    fn lose_machine(&mut self, id: NodeId) {
        let is_safe = self.members_that_can_spare(id).is_some_and(|it| is_majority(&it, |voter| voter != id));
        if is_safe || !self.is_careful {
            lock(&self.world.oracle).was_reckless |= !is_safe;
            let hides_rollback = self.is_last_witness(id);
            lock(&self.world.oracle).is_rolled_back |= hides_rollback;
            self.stop(id);
            self.note(format!("loses the machine of {id}"));
            self.machine(id).is_gone = true;
        }
    }

    pub(super) fn upgrade(&mut self, id: NodeId) {
        self.note(format!("upgrades {id}"));
        self.machine(id).conf.application = APPLICATION_VERSION;
        self.restart(id);
    }

    /// Moves nodes to new addresses. They get a new conf file; the others keep theirs.
    fn relocate(&mut self, nodes: &[NodeId]) {
        for id in nodes {
            self.stop(*id);
            let address = self.new_address();
            self.note(format!("moves {id} to {address}"));
            self.machine(*id).conf.nodes.insert(*id, vec![address]);
        }
        nodes.iter().for_each(|id| self.write_conf(*id));
        nodes.iter().for_each(|id| self.start(*id));
    }

    /// Adds the flag for votes to the command line. Without an occasion it may act at any time.
    pub(super) fn give_flag(&mut self, id: NodeId, occasion: Option<Occasion>) {
        self.note(format!("gives {id} the flag for {occasion:?}, and keeps it: {}", self.keeps_flags));
        lock(&self.world.oracle).was_reckless |= occasion.is_none();
        let conf = &mut self.machine(id).conf;
        conf.is_forced = true;
        conf.occasion = occasion;
    }

    fn add(&mut self, id: NodeId, address: String, votes: bool) -> bool {
        self.order(id, Change::Add { address, votes })
    }

    /// Changes a member, at times twice. Returns whether it has succeeded.
    pub(super) fn order(&mut self, id: NodeId, order: Change) -> bool {
        let is_repeated = self.variation_rng.chance(0.2);
        let has_succeeded = self.order_once(id, order.clone());
        if is_repeated {
            self.order_once(id, order);
        }
        has_succeeded
    }

    fn order_once(&mut self, id: NodeId, order: Change) -> bool {
        let Some(leader) = self.leader() else { return false };
        let text = format!("at {}: {order:?} {id}", leader.id());
        let result = leader.run(move |leader| {
            let edit = |members: &mut Membership| {
                let mut member = members.get(id).cloned().unwrap_or(Member::new(id));
                match &order {
                    Change::Add { address, votes } => {
                        for mut other in
                            members.members().to_vec().into_iter().filter(|it| it.addresses.is_empty())
                        {
                            other.addresses.extend(leader.roster.address(other.id));
                            members.set(other);
                        }
                        member.addresses = vec![address.clone()];
                        member.promote |= *votes && !member.votes();
                    }
                    Change::Promote if members.get(id).is_some() => member.promote = !member.votes(),
                    Change::Demote if members.get(id).is_some() => {
                        member = Member { standing: Standing::Learner, promote: false, ..member };
                    }
                    _ => return members.remove(id),
                }
                members.set(member);
            };
            leader.replica().unwrap().change_members(edit, time::now() + Duration::from_secs(2)).map(drop)
        });
        self.note(format!("{text}: {result:?}"));
        result == Some(Ok(()))
    }

    fn new_machine(&mut self) -> NodeId {
        let id = NodeId(self.machines.len() as u64);
        let nodes = BTreeMap::from([(id, vec![self.new_address()])]);
        let conf =
            Conf { id, nodes, application: APPLICATION_VERSION, program: program(), ..Conf::default() };
        self.machines.insert(id, Machine::new(conf, SimDisk::new(self.rng.draw())));
        id
    }

    fn new_address(&mut self) -> String {
        self.addresses += 1;
        format!("host{}", self.addresses)
    }

    fn address(&self, id: NodeId) -> String {
        self.machines[&id].conf.nodes[&id][0].clone()
    }

    pub(super) fn current_conf(&self) -> BTreeMap<NodeId, Vec<String>> {
        self.ids().into_iter().map(|id| (id, vec![self.address(id)])).collect()
    }

    /// Names all machines in the conf file of one, for its next start.
    pub(super) fn write_conf(&mut self, id: NodeId) {
        self.note(format!("writes the configuration file of {id}"));
        self.machine(id).conf.nodes = self.current_conf();
    }

    pub(super) fn machine(&mut self, id: NodeId) -> &mut Machine {
        self.machines.get_mut(&id).unwrap()
    }

    pub(super) fn start(&mut self, id: NodeId) {
        if self.machines[&id].process.is_none() {
            self.note(format!("starts {id}"));
            let Machine { conf, disk, .. } = &self.machines[&id];
            let process = self.world.start(conf.clone(), disk.clone());
            let keeps_flags = self.keeps_flags;
            let machine = self.machine(id);
            machine.process = Some(process);
            machine.conf.is_forced &= keeps_flags;
        }
    }

    pub(super) fn stop(&mut self, id: NodeId) {
        if let Some(process) = self.machine(id).process.take() {
            self.note(format!(
                "stops {id}{}",
                process.ended().map(|why| format!(", which has ended: {why}")).unwrap_or_default()
            ));
            self.machine(id).disk = self.world.crash(&process);
            if let Some(replica) = process.replica() {
                self.machine(id).members = replica.members();
            }
        }
    }

    pub(super) fn restart(&mut self, id: NodeId) {
        self.stop(id);
        self.start(id);
    }

    pub(super) fn note(&mut self, text: String) {
        self.diary.push(format!("{:6.2} {text}", (time::now() - self.world.began).as_secs_f64()));
    }
}
