//! `Group`: the machines of a run. While time passes, it checks that each node that waits says why.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use fiber_runtime::sim::network;
use fiber_runtime::time;
use raft_core::core::{NodeId, Role};

use crate::History;
use crate::draw::{below, millis};
use crate::ledger::Ledger;
use crate::machine::Machine;
use crate::service::Setup;
use crate::trace;

/// Interval in which the processes are looked at.
const PERIOD: Duration = Duration::from_millis(100);

/// How long a node may neither serve nor say why.
const LONGEST_SILENCE: Duration = Duration::from_secs(6);

const SAYS_WHY: &str = "a waiting node says why";

pub(crate) struct Group {
    /// The machines that the operator wants as voters. A twin has the ID of another one.
    pub(crate) machines: Vec<Rc<Machine>>,
    /// Machines that may still run, and that the operator wants to remove or has removed.
    pub(crate) retired: Vec<Rc<Machine>>,
    pub(crate) founders: u64,
    pub(crate) ledger: Ledger,
    /// Whether the operator has ever tried to change the members.
    pub(crate) has_changed: bool,
    /// If a majority is lost for good: the highest seat that each survivor has.
    pub(crate) surviving_seats: Option<u64>,
    /// The machines that the faults have stopped, and will start again.
    pub(crate) down: Vec<Rc<Machine>>,
    has_cuts: bool,
    next_id: u64,
}

impl Group {
    /// Sets up the founders, and starts none.
    pub(crate) fn new(founders: u64, has_witness: bool) -> Group {
        tracing::info!(founders, has_witness, "a group is set up");
        let ids: Vec<NodeId> = (0..founders).map(NodeId).collect();
        let witness = has_witness.then(|| ids[below(ids.len())]);
        let setup = |id: &NodeId| Setup {
            id: *id,
            founders: ids.clone(),
            addresses: BTreeMap::new(),
            is_witness: witness == Some(*id),
            occasion: None,
        };
        let group = Group {
            machines: ids.iter().map(setup).map(Machine::new).collect(),
            retired: Vec::new(),
            founders,
            ledger: Ledger::default(),
            has_changed: false,
            surviving_seats: None,
            down: Vec::new(),
            has_cuts: false,
            next_id: founders,
        };
        for machine in &group.machines {
            group.configure(machine);
        }
        group
    }

    /// Lets a history happen, repairs the group, and checks it.
    pub(crate) fn undergo(&mut self, (name, history): History) {
        tracing::info!("history {name}");
        history(self);
        self.repair();
    }

    /// Gives a machine the present addresses of the others. Returns whether it had different ones.
    pub(crate) fn configure(&self, machine: &Machine) -> bool {
        let mut addresses = BTreeMap::from_iter(self.machines.iter().rev().map(|it| (it.id, it.address())));
        addresses.insert(machine.id, machine.address());
        self.ledger.set_addresses(self.machines.iter().map(|it| it.address()).collect());
        let mut setup = machine.setup.borrow_mut();
        // The list of founders is part of the program, so their addresses stay.
        for founder in &setup.founders {
            if let Some(address) = setup.addresses.get(founder) {
                addresses.entry(*founder).or_insert(*address);
            }
        }
        let is_new = setup.addresses != addresses;
        setup.addresses = addresses;
        is_new
    }

    /// Puts a machine into service, and does not start it.
    pub(crate) fn install(&mut self, machine: &Rc<Machine>) {
        self.machines.push(Rc::clone(machine));
        self.configure(machine);
    }

    /// Starts a node with a new ID, which waits to be added.
    pub(crate) fn start_newcomer(&mut self, is_witness: bool) {
        let id = NodeId(self.next_id);
        self.next_id += 1;
        let setup =
            Setup { id, founders: Vec::new(), addresses: BTreeMap::new(), is_witness, occasion: None };
        let machine = Machine::new(setup);
        self.install(&machine);
        machine.boot();
    }

    /// Takes a machine out of service. Its process goes on.
    pub(crate) fn retire(&mut self, machine: &Rc<Machine>) {
        self.machines.retain(|other| other != machine);
        self.retired.push(Rc::clone(machine));
    }

    /// Cuts the power of a machine for good.
    pub(crate) fn destroy(&mut self, machine: &Rc<Machine>) {
        machine.crash();
        for list in [&mut self.machines, &mut self.retired, &mut self.down] {
            list.retain(|other| other != machine);
        }
    }

    /// The machines in service, in a random order.
    pub(crate) fn shuffled(&self) -> Vec<Rc<Machine>> {
        let mut left = self.machines.clone();
        (0..left.len()).map(|_| left.swap_remove(below(left.len()))).collect()
    }

    /// The most machines that may fail.
    pub(crate) fn minority(&self) -> usize {
        (self.machines.len() - 1) / 2
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Rc<Machine>> {
        self.machines.iter().chain(&self.retired)
    }

    /// The machine whose node leads in the highest term.
    pub(crate) fn leader(&self) -> Option<Rc<Machine>> {
        let term = |machine: &Machine| Some(machine.node()?.status()).filter(|it| it.role == Role::Leader);
        let leaders = self.all().filter_map(|machine| Some((term(machine)?.term, machine)));
        leaders.max_by_key(|(term, _)| *term).map(|(_, machine)| Rc::clone(machine))
    }

    pub(crate) fn cut(&mut self, from: &Machine, to: &Machine) {
        if from != to {
            network::cut(&from.host, &to.host);
            self.has_cuts = true;
        }
    }

    /// Cuts all links between `side` and the other machines. Clients reach both.
    pub(crate) fn partition(&mut self, side: &[Rc<Machine>]) {
        let others: Vec<_> = self.all().filter(|machine| !side.contains(machine)).cloned().collect();
        for one in side {
            for other in &others {
                self.cut(one, other);
                self.cut(other, one);
            }
        }
    }

    pub(crate) fn heal(&mut self) {
        network::heal_all();
        self.has_cuts = false;
    }

    /// Lets some milliseconds pass.
    pub(crate) fn pause(&self, range: Range<u64>) {
        let end = time::now() + millis(range);
        while time::now() < end {
            time::sleep(PERIOD.min(end - time::now()));
            self.all().for_each(|machine| machine.reap());
            self.machines.iter().for_each(|machine| self.check_silence(machine));
        }
    }

    /// A node behind a cut link cannot always know what is wrong.
    fn check_silence(&self, machine: &Machine) {
        let waits = machine.node().is_some_and(|node| !node.is_caught_up());
        let has_note = waits && !machine.message().is_empty();
        if has_note && trace::count(SAYS_WHY) == 0 {
            tracing::info!(%machine, "{SAYS_WHY}");
        }
        if !waits || has_note || self.has_cuts {
            machine.waits_since.set(time::now());
        }
        let silence = time::now() - machine.waits_since.get();
        assert!(silence < LONGEST_SILENCE, "{machine} waits, and does not say why\n{}", self.describe());
    }

    pub(crate) fn describe(&self) -> String {
        let line = |machine: &Rc<Machine>| {
            let state = machine.node().map_or("is down".to_owned(), |node| {
                let status = node.status();
                format!(
                    "{:?} in term {}, at {} of {}, caught up: {}, {}",
                    status.role,
                    status.term,
                    status.applied_index,
                    status.last_log_index,
                    node.is_caught_up(),
                    node.members()
                )
            });
            format!("{machine} {state}: {}\n", machine.message())
        };
        self.all().map(line).collect()
    }
}
