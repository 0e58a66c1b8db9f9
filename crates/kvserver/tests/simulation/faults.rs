//! The faults of a run. Each one begins, lasts for a while, and is repaired. Up to two overlap, so
//! a shard can lose its majority. No fault destroys a majority of the disks.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::sim::network;
use fiber_runtime::sync::{RwLock, Spin};
use fiber_runtime::time;
use kv_protocol::wire::proto::MemberChange;
use raft_core::sim::Shortage;

use crate::cluster::Cluster;
use crate::defects::{self, DIRECTIONS, Direction};
use crate::draw::{below, millis, one_in, pause, pick};
use crate::machine::Machine;
use crate::run::{Run, TAGS};
use crate::simulate::{concurrently, within};
use crate::{invariants, trace, traffic, witnesses};

/// No fault begins later than this after the first, apart from a last one at a leader.
const FAULT_TIME: Duration = Duration::from_secs(8);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Begins {
    AtAnyTime,
    /// In a healthy cluster, and no other fault begins before its end.
    Alone,
    /// At the leader of a healthy cluster, with no other fault before its end. Other nodes get
    /// long writes meanwhile, whatever the workloads are, and one of them may be behind.
    AloneOnLeader,
    /// In a healthy cluster, with no other fault before its end. It may hit any member of the
    /// shard.
    AloneOnShard,
}

#[derive(Clone, Copy)]
pub(crate) struct Fault {
    pub(crate) name: &'static str,
    begins: Begins,
    inject: fn(&Cluster, &Machine),
}

pub(crate) const FAULTS: [Fault; 22] = [
    fault("power-loss", |cluster, machine| restart(cluster, machine, Machine::crash)),
    fault("kill", |cluster, machine| restart(cluster, machine, Machine::kill)),
    fault("graceful-restart", |cluster, machine| restart(cluster, machine, Machine::stop)),
    fault("freeze", freeze),
    fault("isolation", isolate),
    fault("one-way-partition", cut_one_way),
    fault("broken-link", break_link),
    fault("resets", reset_connections),
    fault("slow-links", slow_links),
    fault("slow-disk", slow_disk),
    fault("hanging-disk", hang_disk),
    fault("full-disk", fill_disk),
    fault("transfer", transfer),
    fault("priority", |cluster, machine| drop(cluster.set_priority(machine, pick(&[-5, 0, 10, 100])))),
    fault("drift", |_, machine| machine.host.set_drift(pick(&[-10_000, 10_000]))),
    alone("date-jump", jump_date),
    on_shard("failover", fail_leader),
    on_shard("outage", cut_all_power),
    on_shard("return-to-power", depose_and_reinstate),
    alone("replaced-disk", replace_disk),
    alone("learner", demote),
    alone("removal", replace_member),
];

/// The faults that the cluster must get around, because they last longer than a pause may take.
pub(crate) const LASTING_FAULTS: [Fault; 6] = [
    fault("short-packets", |cluster, machine| harm_links(cluster, machine, defects::pass_short_packets)),
    fault("stalled-connections", |cluster, machine| {
        harm_links(cluster, machine, |cluster, machine, _| defects::stall_connections(cluster, machine));
    }),
    fault("lossy-links", |cluster, machine| lose(cluster, machine, defects::lose_packets)),
    fault("bad-cable", |cluster, machine| lose(cluster, machine, defects::lose_long_packets)),
    fault("narrow-links", |cluster, machine| {
        let rate = pick(&[10_000, 200_000, 1_000_000]);
        harm_links(cluster, machine, |cluster, machine, it| defects::narrow(cluster, machine, it, rate));
        // The time of a packet is fixed when it is sent, and would outlast the fault.
        cluster.reset_connections(machine);
    }),
    fault("throttled-disk", throttle_disk),
];

const fn fault(name: &'static str, inject: fn(&Cluster, &Machine)) -> Fault {
    Fault { name, begins: Begins::AtAnyTime, inject }
}

const fn alone(name: &'static str, inject: fn(&Cluster, &Machine)) -> Fault {
    Fault { name, begins: Begins::Alone, inject }
}

pub(crate) const fn on_shard(name: &'static str, inject: fn(&Cluster, &Machine)) -> Fault {
    Fault { name, begins: Begins::AloneOnShard, inject }
}

/// For each machine that a fault has hit: when that was repaired.
#[derive(Default)]
pub(crate) struct Victims(Spin<BTreeMap<IpAddr, Duration>>);

impl Victims {
    /// `Duration::MAX` during a fault.
    pub(crate) fn repaired(&self, machine: &Machine) -> Duration {
        self.0.lock(|victims| victims.get(&machine.host.ip()).copied().unwrap_or_default())
    }

    /// Counts a machine as a victim while `outage` runs.
    pub(crate) fn during(&self, machine: &Arc<Machine>, outage: impl FnOnce()) {
        self.set_repaired(std::slice::from_ref(machine), Duration::MAX);
        outage();
        self.set_repaired(std::slice::from_ref(machine), trace::now());
    }

    fn set_repaired(&self, machines: &[Arc<Machine>], moment: Duration) {
        self.0.lock(|victims| victims.extend(machines.iter().map(|machine| (machine.host.ip(), moment))));
    }
}

/// Injects some kinds of faults, and moves slots meanwhile. Returns when all are repaired.
pub(crate) fn inject(run: &Run) {
    let cluster = &run.cluster;
    let all = [&FAULTS[..], &LASTING_FAULTS[..]].concat();
    let mut kinds: Vec<Fault> = (0..2 + below(6)).map(|_| pick(&all)).collect();
    if cluster.layout.archives {
        kinds.push(fault("archive-outage", cut_archive));
        if one_in(3) {
            kinds.push(fault("lost-object", |cluster, _| cluster.archive().harm()));
        }
    }
    if cluster.layout.witness.is_some() {
        kinds.extend([witnesses::ONLY_COPY, pick(&[witnesses::ONLY_COPY, witnesses::CONVERSION])]);
    }
    if cluster.layout.uses_names {
        kinds.push(on_shard("slow-lookups", crate::slow_lookups::inject));
    }
    let end = trace::now() + FAULT_TIME;
    let turn = RwLock::new(());
    let has_bursts = one_in(3);
    let strike = |fault: Fault| {
        let shard = below(cluster.layout.shards);
        let is_on_leader = fault.begins == Begins::AloneOnLeader;
        if is_on_leader && !one_in(3) {
            leave_behind(run, shard);
        }
        let leader = if is_on_leader || one_in(3) { cluster.current_leader(shard) } else { None };
        let machine = leader.unwrap_or_else(|| pick(&cluster.members(shard)));
        if run.victims.repaired(&machine) == Duration::MAX {
            return;
        }
        let hits_shard = fault.begins == Begins::AloneOnShard;
        let victims = if hits_shard { cluster.members(shard) } else { vec![Arc::clone(&machine)] };
        run.victims.set_repaired(&victims, Duration::MAX);
        let lasts = || run.victims.repaired(&machine) == Duration::MAX;
        concurrently(1 + usize::from(has_bursts || is_on_leader), |part| match part {
            0 => {
                tracing::info!(%machine, "fault {}", fault.name);
                (fault.inject)(cluster, &machine);
                tracing::info!(%machine, fault = fault.name, "repaired");
                run.victims.set_repaired(&victims, trace::now());
            }
            _ if is_on_leader => traffic::write_long_values(cluster, &machine, lasts),
            _ => traffic::burst(cluster, &machine),
        });
    };
    let moves_slots = cluster.layout.shards > 1 && !one_in(4);
    concurrently(2 + below(2), |part| {
        while trace::now() < end {
            pause(50..1500);
            let fault = pick(&kinds);
            match (part, fault.begins) {
                // A refusal is as good as a move.
                (0, _) if moves_slots => drop(cluster.move_slot(pick(&TAGS), below(cluster.layout.shards))),
                (0, _) => return,
                (_, Begins::AtAnyTime) => {
                    let _shared = turn.read();
                    strike(fault);
                }
                (_, Begins::Alone | Begins::AloneOnLeader | Begins::AloneOnShard) => {
                    let _exclusive = turn.write();
                    cluster.await_health();
                    strike(fault);
                }
            }
        }
    });
    if one_in(if cluster.layout.witness.is_some() { 2 } else { 8 }) {
        cluster.await_health();
        strike(Fault { begins: Begins::AloneOnLeader, ..pick(&LASTING_FAULTS) });
    }
}

/// Lets a data follower miss some writes. Returns when it has just begun to catch up.
fn leave_behind(run: &Run, shard: usize) {
    let cluster = &run.cluster;
    let (leader, follower) = (cluster.leader(shard), pick(&cluster.followers(shard)));
    tracing::info!(%follower, "a node falls behind before a lasting fault");
    run.victims.during(&follower, || {
        let restarts = one_in(2);
        if restarts {
            follower.kill()
        } else {
            cluster.isolate(&follower)
        }
        let end = trace::now() + millis(1000..3000);
        traffic::write_at(&leader, 40_000, 50..200, || trace::now() < end);
        cluster.reset_connections(&follower);
        if restarts { cluster.boot(&follower) } else { cluster.reconnect(&follower) }
    });
    pause(pick(&[0..1, 0..300]));
}

/// Lets a fault last: less than an election, less than a lease, or longer than all timeouts.
fn last() {
    pause(pick(&[1..300, 300..1500, 300..1500, 1500..5000, 5000..14_000]));
}

/// Lets a fault last that the cluster must get around: mostly longer than a pause may take.
fn linger() {
    pause(pick(&[300..5000, 12_000..16_000, 12_000..16_000]));
}

fn restart(cluster: &Cluster, machine: &Machine, end: fn(&Machine)) {
    end(machine);
    last();
    cluster.boot(machine);
    if one_in(3) {
        // An operator gives it the leadership, perhaps too early.
        pause(100..2000);
        transfer(cluster, machine);
    }
}

/// A refusal is as good as a transfer.
fn transfer(cluster: &Cluster, machine: &Machine) {
    drop(cluster.clerk(machine.shard).transfer_leadership(machine.id));
}

fn freeze(cluster: &Cluster, machine: &Machine) {
    machine.freeze();
    last();
    if one_in(3) {
        machine.kill();
        cluster.boot(machine);
    } else {
        machine.thaw();
    }
}

fn isolate(cluster: &Cluster, machine: &Machine) {
    cluster.isolate(machine);
    last();
    if one_in(2) {
        cluster.reset_connections(machine);
    }
    cluster.reconnect(machine);
}

fn cut_one_way(cluster: &Cluster, machine: &Machine) {
    let is_mute = one_in(2);
    cluster.links_of(machine, |from, to| {
        if (from.host.ip() == machine.host.ip()) == is_mute {
            network::cut(&from.host, &to.host);
        }
    });
    last();
    cluster.reconnect(machine);
}

/// Cuts the link to a leader. Both ends still reach all other nodes.
fn break_link(cluster: &Cluster, machine: &Machine) {
    let other = peer_of(cluster, machine);
    network::cut(&machine.host, &other.host);
    network::cut(&other.host, &machine.host);
    last();
    cluster.reconnect(machine);
}

fn reset_connections(cluster: &Cluster, machine: &Machine) {
    for _ in 0..=below(20) {
        network::reset(&machine.host, &peer_of(cluster, machine).host);
        pause(1..200);
    }
}

/// The leader of some shard, or any other machine.
fn peer_of(cluster: &Cluster, machine: &Machine) -> Arc<Machine> {
    let is_other = |other: &Arc<Machine>| other.host.ip() != machine.host.ip();
    let leader = cluster.current_leader(below(cluster.layout.shards)).filter(is_other);
    leader.unwrap_or_else(|| pick(&cluster.machines().into_iter().filter(is_other).collect::<Vec<_>>()))
}

fn slow_links(cluster: &Cluster, machine: &Machine) {
    cluster.set_latency(machine, &(millis(10..30)..=millis(30..100)));
    last();
    cluster.set_latency(machine, &cluster.layout.latency);
}

fn harm_links(cluster: &Cluster, machine: &Machine, harm: impl FnOnce(&Cluster, &Machine, Direction)) {
    harm(cluster, machine, pick(&DIRECTIONS));
    linger();
    cluster.reconnect(machine);
}

fn lose(cluster: &Cluster, machine: &Machine, defect: fn(&Cluster, &Machine, Direction, u8)) {
    let percent = pick(&[5, 30, 60]);
    harm_links(cluster, machine, |cluster, machine, direction| defect(cluster, machine, direction, percent));
    // All losses of a packet are drawn when it is sent, and would outlast the fault.
    cluster.reset_connections(machine);
}

fn slow_disk(_: &Cluster, machine: &Machine) {
    machine.disk().set_sync_latency(millis(10..50), millis(50..800));
    last();
    machine.repair_disk();
}

fn throttle_disk(_: &Cluster, machine: &Machine) {
    machine.disk().set_sync_latency(millis(150..200), millis(200..250));
    linger();
    machine.repair_disk();
}

fn hang_disk(_: &Cluster, machine: &Machine) {
    machine.disk().set_hanging(true);
    last();
    machine.repair_disk();
}

fn fill_disk(_: &Cluster, machine: &Machine) {
    // A node may refuse to start on a full disk.
    if machine.readiness().is_err() {
        return;
    }
    let disk = machine.disk();
    match below(3) {
        0 => disk.set_capacity(Some(disk.used_bytes())),
        1 => disk.set_shortage(Some(Shortage::Quota), 0),
        _ => disk.set_shortage(Some(Shortage::CopyOnWrite), 0),
    }
    last();
    machine.repair_disk();
}

/// Takes the archive away from one node, or from all of its shard.
fn cut_archive(cluster: &Cluster, machine: &Machine) {
    let is_alone = one_in(2);
    let mut victims = cluster.members(machine.shard);
    victims.retain(|victim| victim.id == machine.id || !is_alone);
    victims.iter().for_each(|victim| cluster.archive().set_reachable(victim, false));
    last();
    victims.iter().for_each(|victim| cluster.archive().set_reachable(victim, true));
}

fn jump_date(_: &Cluster, machine: &Machine) {
    let jump = Duration::from_secs(pick(&[5, 86_400]));
    machine.host.set_date(if one_in(2) { time::date() + jump } else { time::date() - jump });
    last();
    machine.host.set_date(time::date());
}

/// Takes the leader out, and checks that the other nodes soon serve again.
fn fail_leader(cluster: &Cluster, machine: &Machine) {
    let leader = cluster.leader(machine.shard);
    let follower = pick(&cluster.followers(machine.shard));
    match below(4) {
        0 => leader.crash(),
        1 => leader.freeze(),
        2 => leader.disk().set_hanging(true),
        _ => cluster.isolate(&leader),
    }
    invariants::check_failover(&follower);
    leader.crash();
    cluster.reconnect(&leader);
    cluster.boot(&leader);
}

/// Cuts a leader off during a burst, and lets it lead again as soon as it has caught up.
fn depose_and_reinstate(cluster: &Cluster, machine: &Machine) {
    let leader = cluster.leader(machine.shard);
    cluster.isolate(&leader);
    traffic::burst(cluster, &leader);
    last();
    cluster.reset_connections(&leader);
    cluster.reconnect(&leader);
    pause(1000..3000);
    cluster.await_health();
    transfer(cluster, &leader);
}

fn cut_all_power(cluster: &Cluster, machine: &Machine) {
    let members = cluster.members(machine.shard);
    members.iter().for_each(|member| member.crash());
    for member in members {
        pause(1..700);
        cluster.boot(&member);
    }
}

fn replace_disk(cluster: &Cluster, machine: &Machine) {
    machine.crash();
    machine.replace_disk();
    last();
    cluster.boot(machine);
    cluster.await_health();
}

fn demote(cluster: &Cluster, machine: &Machine) {
    cluster.change_member(MemberChange::Demote, machine);
    last();
    cluster.change_member(MemberChange::Promote, machine);
    // The leader lists the voter as soon as it appends the entry. Until a majority has that entry,
    // the cluster may not survive the loss of the leader.
    let clerk = cluster.clerk(machine.shard);
    let knows_voter = |member: &Machine| {
        let listed = clerk.members_at(member.rpc_address()).unwrap_or_default();
        listed.iter().any(|it| it.id == machine.id && it.votes)
    };
    let members = cluster.members(machine.shard);
    within(cluster.settle_time(), || {
        let count = members.iter().filter(|member| knows_voter(member)).count();
        (count > members.len() / 2).then_some(()).ok_or(format!("{count} members know that {machine} votes"))
    });
}

/// The removed node runs until the end, and clients keep using it.
fn replace_member(cluster: &Cluster, machine: &Machine) {
    match machine.is_witness() {
        true => cluster.add_witness(machine.shard),
        false => cluster.add_member(machine.shard),
    };
    cluster.change_member(MemberChange::Remove, machine);
    last();
}
