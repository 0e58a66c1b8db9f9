//! Histories in which a minority of the nodes gets an empty, old, copied, foreign or damaged data
//! directory. The same program then starts again, as under a supervisor.

use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use fiber_runtime::time;
use raft_core::core::NodeId;
use raft_core::sim::SimDisk;
use raft_core::wal::Disk;

use crate::History;
use crate::draw::{below, one_in, pick};
use crate::group::Group;
use crate::machine::{Machine, empty_disk};

pub(crate) const HISTORIES: &[History] = &[
    ("empty directory", empty),
    ("empty directory of the oldest member", empty_oldest),
    ("empty directory of one of two", empty_one_of_two),
    ("new machine", replace_machine),
    ("older copy", restore_copy),
    ("recent copy", restore_recent_copy),
    ("former directory", restore_former),
    ("empty twin", |group| start_twin(group, |_, _| empty_disk())),
    ("older twin", |group| start_twin(group, older_copy)),
    ("recent twin", start_recent_twin),
    ("directory of another group", insert_foreign),
    ("directory of another member", insert_neighbour),
    ("damaged file", |group| harm(group, damage)),
    ("missing file", |group| harm(group, remove_file)),
    ("shortened log", |group| harm(group, shorten_log)),
];

/// The milliseconds after which a log has recorded its end.
const QUIET_MS: u64 = 2500;

/// Draws a minority. A witness is in it more often than by chance.
fn draw_victims(group: &Group) -> Vec<Rc<Machine>> {
    let mut machines = group.shuffled();
    if one_in(3) {
        machines.sort_by_key(|machine| !machine.is_witness());
    }
    machines.truncate(1 + below(group.minority()));
    machines
}

/// Lets `blow` stop the victims and take their data, and starts the machines that it returns.
///
/// In most runs, some other nodes lag, and those with the latest bookings are then out of reach.
/// Victims that vote as if they had their data then elect a leader without these bookings.
fn strike(
    group: &mut Group,
    victims: &[Rc<Machine>],
    mut blow: impl FnMut(&mut Group, &Rc<Machine>) -> Rc<Machine>,
) {
    let mut holders = group.shuffled();
    holders.retain(|machine| !victims.contains(machine));
    let laggards = if one_in(3) { Vec::new() } else { holders.split_off(holders.len() - group.minority()) };
    if one_in(3) {
        group.take_snapshots();
    }
    if laggards.is_empty() {
        group.disturb(1..2000);
        group.calm();
        group.pause(100..500);
    } else {
        put_out_of_reach(group, &laggards);
        group.pause(500..2000);
    }
    if victims.iter().any(|victim| victim.is_witness()) {
        tracing::info!("a witness loses its directory");
    }
    let successors: Vec<_> = victims.iter().map(|victim| blow(group, victim)).collect();
    if !laggards.is_empty() {
        tracing::info!("only lagging nodes are in reach");
        group.calm();
        put_out_of_reach(group, &holders);
    }
    successors.iter().for_each(|machine| machine.boot());
    if !laggards.is_empty() {
        group.pause(pick(&[500..2000, 3500..7000]));
    }
    if laggards.is_empty() || one_in(2) {
        group.disturb(1000..5000);
    }
}

fn put_out_of_reach(group: &mut Group, machines: &[Rc<Machine>]) {
    if one_in(2) {
        group.partition(machines);
    } else {
        machines.iter().for_each(|machine| group.take_down(machine, Machine::crash));
    }
}

/// Strikes, and gives each victim the disk that `prepare` has returned for it before.
fn swap_disks(group: &mut Group, prepare: impl Fn(&mut Group, &Rc<Machine>) -> SimDisk) {
    let victims = draw_victims(group);
    let disks: Vec<_> = victims.iter().map(|victim| prepare(group, victim)).collect();
    let mut disks = disks.into_iter();
    strike(group, &victims, |_, victim| {
        victim.crash();
        victim.insert(disks.next().unwrap());
        Rc::clone(victim)
    });
}

fn empty(group: &mut Group) {
    swap_disks(group, |_, _| empty_disk());
}

/// All peers that the command line of the victim names have been replaced.
fn empty_oldest(group: &mut Group) {
    let mut machines = group.shuffled();
    let oldest = machines.remove(0);
    for machine in &machines {
        group.retire(machine);
        group.start_newcomer(machine.is_witness());
    }
    group.repair();
    strike(group, &[oldest], |_, victim| {
        victim.crash();
        victim.insert(empty_disk());
        Rc::clone(victim)
    });
}

/// One of two voters is no majority, but it has all bookings.
fn empty_one_of_two(group: &mut Group) {
    let mut machines = group.shuffled();
    machines.sort_by_key(|machine| machine.is_witness());
    machines[2..].iter().for_each(|machine| group.retire(machine));
    group.repair();
    machines[0].crash();
    machines[0].insert(empty_disk());
    machines[0].boot();
    group.disturb(1..4000);
    group.repair();
    group.start_newcomer(one_in(4));
}

/// The node gets a new address, too. The others still have the old one.
fn replace_machine(group: &mut Group) {
    let victims = draw_victims(group);
    let mut successors = Vec::new();
    strike(group, &victims, |group, victim| {
        group.destroy(victim);
        successors.push(victim.sibling());
        group.install(&successors[successors.len() - 1]);
        for successor in &successors {
            group.configure(successor);
        }
        Rc::clone(&successors[successors.len() - 1])
    });
}

/// Copies a directory, and restarts its node. A member recognises the copy only if it has recorded
/// that start, so this waits until all have.
fn older_copy(group: &mut Group, machine: &Rc<Machine>) -> SimDisk {
    if one_in(2) {
        machine.stop();
    }
    let copy = machine.disk().fork();
    machine.kill();
    machine.boot();
    group.repair();
    let deadline = time::now() + Duration::from_secs(10);
    let start = recorded_start(machine, machine.id);
    while group.machines.iter().any(|other| recorded_start(other, machine.id) != start) {
        assert!(time::now() < deadline, "a member has not recorded the start of {machine}");
        group.pause(50..100);
    }
    copy
}

/// The line for the latest start of node `id` in the file `starts` of a machine.
fn recorded_start(machine: &Machine, id: NodeId) -> Option<String> {
    let text = String::from_utf8(machine.disk().content(&machine.directory().join("starts"))?).ok()?;
    text.lines().rfind(|line| line.starts_with(&format!("{id} "))).map(str::to_owned)
}

fn restore_copy(group: &mut Group) {
    swap_disks(group, older_copy);
}

/// Restores a copy of the present start. No node can distinguish it from a directory that was
/// away, so the others must have the bookings that it lacks.
fn restore_recent_copy(group: &mut Group) {
    let victim = pick(&group.machines);
    let copy = victim.disk().fork();
    group.pause(500..2000);
    victim.crash();
    group.pause(2000..2500);
    victim.insert(copy);
    victim.boot();
}

/// Brings a disk back after its successor has become the member.
fn restore_former(group: &mut Group) {
    swap_disks(group, |group, victim| {
        victim.crash();
        let former = victim.disk();
        victim.insert(empty_disk());
        victim.boot();
        group.repair();
        former
    });
}

/// Starts a second process with the ID of a member that goes on running.
fn start_twin(group: &mut Group, prepare: fn(&mut Group, &Rc<Machine>) -> SimDisk) {
    let original = pick(&group.machines);
    let twin = original.sibling();
    twin.insert(prepare(group, &original));
    group.disturb(1..1000);
    group.install(&twin);
    twin.boot();
    group.disturb(2000..6000);
}

/// Starts an image of a running machine. Behind a partition, each would pass for the member.
fn start_recent_twin(group: &mut Group) {
    let original = pick(&group.machines);
    let twin = original.sibling();
    twin.insert(original.disk().fork());
    group.pause(1..2000);
    group.install(&twin);
    twin.boot();
    group.pause(1000..3000);
}

/// The other group runs the same program, so its nodes have the same IDs and the same `CLUSTER`.
fn insert_foreign(group: &mut Group) {
    let mut other = Group::new(group.founders, false);
    other.machines.iter().for_each(|machine| machine.boot());
    other.repair();
    // Its term and its log may be ahead.
    for _ in 0..below(4) {
        other.leader().unwrap().kill();
        other.repair();
    }
    other.machines.iter().for_each(|machine| machine.crash());
    swap_disks(group, |_, victim| {
        disk_for(victim, &other.machines[victim.id.0 as usize % other.machines.len()])
    });
}

fn insert_neighbour(group: &mut Group) {
    swap_disks(group, |group, victim| {
        disk_for(victim, &group.shuffled().into_iter().find(|other| other != victim).unwrap())
    });
}

/// Copies the data directory of `owner` to the place where `victim` expects its own.
fn disk_for(victim: &Machine, owner: &Machine) -> SimDisk {
    let disk = owner.disk().fork();
    disk.rename(&owner.directory(), &victim.directory()).unwrap();
    disk
}

/// Damages the disks of stopped nodes. After a crash, damage to the last writes looks like writes
/// that never ended, so a node that crashes has had none for a while.
fn harm(group: &mut Group, harm: fn(&Machine)) {
    let victims = draw_victims(group);
    strike(group, &victims, |group, victim| {
        if one_in(3) {
            group.partition(std::slice::from_ref(victim));
            group.pause(QUIET_MS..QUIET_MS + 500);
            victim.crash();
        } else {
            victim.stop();
        }
        harm(victim);
        Rc::clone(victim)
    });
}

/// The files of a machine that have data, each with the positions of the bytes that are not zero.
fn written_files(machine: &Machine) -> Vec<(PathBuf, Vec<usize>)> {
    let disk = machine.disk();
    let written = |path: PathBuf| {
        let content = disk.content(&path).unwrap();
        (path, Vec::from_iter((0..content.len()).filter(|byte| content[*byte] != 0)))
    };
    let is_used = |path: &PathBuf| !path.to_string_lossy().contains("damaged-");
    disk.paths().into_iter().filter(is_used).map(written).filter(|(_, bytes)| !bytes.is_empty()).collect()
}

fn damage(machine: &Machine) {
    let (path, bytes) = pick(&written_files(machine));
    let byte = pick(&bytes);
    tracing::info!(%machine, ?path, byte, "a byte is damaged");
    if one_in(2) {
        machine.disk().flip_bit(&path, byte, below(8) as u32);
    } else {
        machine.disk().make_unreadable(&path, byte);
    }
}

fn remove_file(machine: &Machine) {
    let (path, _) = pick(&written_files(machine));
    tracing::info!(%machine, ?path, "a file is removed");
    machine.disk().remove(&path).unwrap();
    machine.disk().sync_dir(path.parent().unwrap()).unwrap();
}

/// Cuts the end off the last segment, or turns it into zeros.
fn shorten_log(machine: &Machine) {
    let is_segment = |path: &PathBuf| path.extension().is_some_and(|it| it == "wal");
    let (path, bytes) = written_files(machine).into_iter().rfind(|(path, _)| is_segment(path)).unwrap();
    let byte = pick(&bytes);
    let end = if one_in(2) { byte } else { byte / 4096 * 4096 };
    let keeps_length = !one_in(3);
    tracing::info!(%machine, ?path, end, keeps_length, "a log is shortened");
    machine.disk().damage(&path, |content| match keeps_length {
        true => content[end..].fill(0),
        false => content.truncate(end),
    });
}
