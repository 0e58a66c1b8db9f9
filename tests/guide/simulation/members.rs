//! Histories of first starts, dead machines, addresses, changes of members, and lost majorities.

use std::rc::Rc;

use raft_core::core::{Member, Membership, NodeId, Standing};
use raft_core::replica::{ChangeError, has_data};

use crate::History;
use crate::draw::{below, one_in, pick};
use crate::group::Group;
use crate::machine::{Machine, empty_disk};
use crate::operator::force_vote;

pub(crate) const HISTORIES: &[History] = &[
    ("faults alone", |group| group.disturb(3000..8000)),
    ("dead machines", lose_minority),
    ("new address", relocate),
    ("growth or shrinking", resize),
    ("concurrent changes", change_concurrently),
    ("removal of the majority", remove_live_members),
    ("removal of all data", remove_data_nodes),
    ("absent voters", add_absent_voters),
    ("needless recovery", recover_without_need),
    ("lost majority", lose_majority),
];

/// The least and the most members between two histories.
const SIZES: [usize; 2] = [3, 5];

/// Starts the founders for the first time, while clients call already.
pub(crate) fn start(group: &mut Group) {
    group.ledger.start_clients();
    let mut founders = group.shuffled();
    let missing = if one_in(3) { founders.pop() } else { None };
    for founder in founders {
        group.pause(pick(&[0..1, 1..400]));
        founder.boot();
    }
    if missing.is_none() && one_in(4) {
        interrupt_bootstrap(group);
    }
    if one_in(4) {
        group.disturb(500..3000);
        group.calm();
    }
    match missing {
        Some(late) if one_in(2) => {
            tracing::info!("a founder is late");
            group.pause(1000..7000);
            late.boot();
        }
        Some(absent) => {
            tracing::info!("a founder is absent");
            group.destroy(&absent);
            group.pause(4000..5000);
            force_vote(&group.shuffled()[0]);
            group.pause(4000..5000);
            group.start_newcomer(absent.is_witness());
        }
        None => {}
    }
    group.repair();
}

/// Restarts founders that have no log yet, while another one has recorded their directories.
pub(crate) fn interrupt_bootstrap(group: &mut Group) {
    let has_log = |machine: &Machine| has_data(&machine.disk(), &machine.directory()).unwrap();
    while !group.machines.iter().any(|machine| has_log(machine)) {
        group.pause(0..2);
    }
    tracing::info!("the bootstrap is interrupted");
    for machine in group.shuffled().iter().filter(|machine| !has_log(machine)) {
        group.take_down(machine, Machine::crash);
    }
    group.pause(1..1000);
    group.calm();
}

/// Lets the operator try changes while faults occur.
fn change_under_faults(group: &mut Group) {
    for _ in 0..below(4) {
        if let Some(change) = group.next_change().and_then(|edit| group.begin_change(edit)) {
            change.detach();
        }
        group.disturb(100..1500);
    }
}

/// The operator removes the dead members and adds new ones, in any order.
fn lose_minority(group: &mut Group) {
    let count = if one_in(3) { 1 } else { group.minority() };
    let victims = &group.shuffled()[..count];
    for victim in victims {
        if victim.id.0 < group.founders {
            tracing::info!(
                "a founder dies {}",
                if group.has_changed { "after a change" } else { "before any change" }
            );
        }
        group.destroy(victim);
    }
    group.pause(0..3000);
    victims.iter().for_each(|victim| group.start_newcomer(victim.is_witness()));
    change_under_faults(group);
}

/// Moves some or all nodes with their disks. Only they get the new addresses.
fn relocate(group: &mut Group) {
    let count = pick(&[1, 1, 2, group.machines.len()]);
    let mut moved = Vec::new();
    for old in &group.shuffled()[..count] {
        let new = old.sibling();
        group.destroy(old);
        new.insert(old.disk());
        group.install(&new);
        moved.push(new);
    }
    for machine in &moved {
        group.configure(machine);
        machine.boot();
        group.pause(0..500);
    }
    group.disturb(1..4000);
}

/// A removed node goes on running until the group is repaired.
fn resize(group: &mut Group) {
    let size = group.machines.len();
    let wanted = pick(&Vec::from_iter((SIZES[0]..=SIZES[1]).filter(|other| *other != size)));
    for machine in group.shuffled().iter().skip(wanted) {
        group.retire(machine);
    }
    for _ in size..wanted {
        group.start_newcomer(one_in(4) && !group.machines.iter().any(|machine| machine.is_witness()));
    }
    change_under_faults(group);
}

/// Removes or demotes each data node, all at once. Each change alone would be safe.
fn change_concurrently(group: &mut Group) {
    let removes = one_in(2);
    let mut changes = Vec::new();
    for id in group.shuffled().iter().filter(|machine| !machine.is_witness()).map(|machine| machine.id) {
        changes.extend(group.begin_change(move |members| match members.get(id).cloned() {
            Some(member) if !removes => members.set(member.with(Standing::Learner)),
            _ => members.remove(id),
        }));
        group.pause(pick(&[0..1, 0..1, 1..100]));
    }
    for change in changes {
        let result = change.join().unwrap();
        tracing::info!(?result, "a change has ended");
    }
    group.pause(1500..2000);
    let members = group.leader().expect("the changes have left no leader").node().unwrap().members();
    assert!(members.members().iter().any(Member::is_data_voter), "no data node votes: {members}");
    for machine in group.shuffled().iter().filter(|machine| members.get(machine.id).is_none()) {
        group.retire(machine);
        group.start_newcomer(false);
    }
}

/// Asks for a change that would stop the group.
#[track_caller]
fn assert_refused(group: &mut Group, edit: impl Fn(&mut Membership) + Send + 'static) {
    let leader = group.leader().unwrap();
    let result = group.begin_change(edit).unwrap().join().unwrap();
    let is_refused = !matches!(result, Ok(()) | Err(ChangeError::OutcomeUnknown { .. }));
    assert!(is_refused, "a change that stops the group returns {result:?}\n{}", group.describe());
    tracing::info!(?result, "an unsafe change is refused");
    let data = group.shuffled().into_iter().find(|it| !it.is_witness() && it.is_running()).unwrap();
    let serves = group.ledger.book_at([leader.address(), data.address(), data.address()]);
    assert!(serves, "a refused change has stopped the group\n{}", group.describe());
}

/// A minority is down, perhaps only for a moment, and the operator removes the wrong nodes.
fn remove_live_members(group: &mut Group) {
    let leader = group.leader().unwrap();
    let mut live = group.shuffled();
    live.sort_by_key(|machine| *machine == leader);
    let dead: Vec<_> = live.drain(..=below(group.minority())).collect();
    dead.iter().for_each(|machine| group.take_down(machine, pick(&[Machine::crash, Machine::kill])));
    group.pause(pick(&[0..1, 1..2000]));
    if one_in(2) {
        live.reverse();
    }
    let removed = ids(&live[dead.len()..]);
    assert_refused(group, move |members| removed.iter().for_each(|id| members.remove(*id)));
}

fn remove_data_nodes(group: &mut Group) {
    let mut data = group.shuffled();
    data.retain(|machine| !machine.is_witness());
    let removed = ids(&data);
    assert_refused(group, move |members| removed.iter().for_each(|id| members.remove(*id)));
}

/// Adds as many voters as the group has, on machines where nothing runs.
fn add_absent_voters(group: &mut Group) {
    let voter = |machine: &Rc<Machine>| {
        let mut member = Member::new(NodeId(machine.id.0 + 100)).with(Standing::Voter);
        member.addresses = vec![machine.sibling().address().to_string()];
        member
    };
    let voters: Vec<Member> = group.machines.iter().map(voter).collect();
    assert_refused(group, move |members| voters.iter().for_each(|voter| members.set(voter.clone())));
}

fn recover_without_need(group: &mut Group) {
    let machine = pick(&group.machines);
    machine.recover().expect_err("a member of a healthy group was recovered");
    machine.boot();
}

/// Most machines die, lose their disks, or stay away until the operator has given them up.
fn lose_majority(group: &mut Group) {
    let seats = group.ledger.highest();
    let mut victims = group.shuffled();
    let survivors = victims.split_off(victims.len() - 1 - below(group.minority()));
    // Witnesses have shown that they hold these seats only by catching up.
    group.pause(500..1000);
    if one_in(2) {
        put_behind(group, &survivors);
    }
    let mut former = Vec::new();
    for victim in &victims {
        victim.crash();
    }
    group.calm();
    for victim in &victims {
        if one_in(3) {
            victim.insert(empty_disk());
            victim.boot();
        } else {
            group.destroy(victim);
            former.push(Rc::clone(victim));
        }
    }
    former.iter().for_each(|victim| group.start_newcomer(victim.is_witness()));
    group.surviving_seats = Some(seats);
    group.repair();
    let is_recovered = group.surviving_seats.take().is_none();
    former.retain(|_| !one_in(3));
    for machine in &former {
        tracing::info!(%machine, "a former member returns");
        group.retired.push(Rc::clone(machine));
        machine.boot();
    }
    group.pause(2000..4000);
    for machine in former.iter().filter(|_| is_recovered) {
        assert!(!machine.is_running(), "{machine} runs beside its successor\n{}", group.describe());
    }
}

/// Lets machines miss some bookings.
fn put_behind(group: &mut Group, machines: &[Rc<Machine>]) {
    machines.iter().for_each(|machine| group.take_down(machine, Machine::crash));
    group.pause(500..1500);
}

fn ids(machines: &[Rc<Machine>]) -> Vec<NodeId> {
    machines.iter().map(|machine| machine.id).collect()
}
