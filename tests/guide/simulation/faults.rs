//! The faults that lose no disk. They occur at random while a history goes on.

use std::ops::Range;
use std::rc::Rc;

use fiber_runtime::time;

use crate::draw::{below, millis, one_in, pick};
use crate::group::Group;
use crate::machine::Machine;

type Fault = (&'static str, fn(&mut Group, &Rc<Machine>));

pub(crate) const FAULTS: &[Fault] = &[
    ("crash", |group, machine| group.take_down(machine, Machine::crash)),
    ("kill", |group, machine| group.take_down(machine, Machine::kill)),
    ("shutdown", |group, machine| group.take_down(machine, Machine::stop)),
    ("outage", |group, _| group.shuffled().iter().for_each(|it| group.take_down(it, Machine::crash))),
    ("freeze", |_, machine| machine.freeze()),
    ("one-way cut", |group, machine| group.cut(machine, &group.shuffled()[0])),
    ("partition", |group, _| group.partition(&group.shuffled()[..=below(2).min(group.minority())])),
    ("snapshot", |group, _| group.take_snapshots()),
    ("transfer", |group, machine| {
        let to = machine.id;
        group.leader().and_then(|leader| leader.ask(move |node| node.transfer_leadership(to)));
    }),
];

impl Group {
    /// Lets faults begin and end for some milliseconds. The last ones go on afterwards.
    pub(crate) fn disturb(&mut self, range: Range<u64>) {
        let end = time::now() + millis(range);
        while time::now() < end {
            self.pause(pick(&[1..30, 30..700]));
            match below(6) {
                0 => self.calm(),
                1 | 2 if !self.down.is_empty() => self.down.swap_remove(below(self.down.len())).boot(),
                _ => {
                    let (name, fault) = pick(FAULTS);
                    let machine = self.leader().filter(|_| one_in(3)).unwrap_or_else(|| pick(&self.machines));
                    tracing::info!(%machine, "fault {name}");
                    fault(self, &machine);
                }
            }
        }
    }

    /// Ends all faults.
    pub(crate) fn calm(&mut self) {
        tracing::info!("the faults end");
        self.heal();
        self.all().for_each(|machine| machine.thaw());
        self.down.drain(..).for_each(|machine| machine.boot());
    }

    /// Ends the process of a machine until the faults end.
    pub(crate) fn take_down(&mut self, machine: &Rc<Machine>, end: fn(&Machine)) {
        if machine.is_running() {
            end(machine);
            self.down.push(Rc::clone(machine));
        }
    }

    /// The code of the guide takes its first snapshot after a million commands.
    pub(crate) fn take_snapshots(&self) {
        for machine in &self.machines {
            machine.ask(|node| node.take_snapshot());
        }
    }
}
