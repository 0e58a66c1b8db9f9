//! The start-up and member code under a simulated operator, while a client writes.
//!
//! Each run checks:
//!
//! 1. No acknowledged write is lost, unless a majority of the directories was taken away. Even
//!    then a cluster loses writes only after a warning; if the operator forces it to go on, it
//!    keeps all that the chosen survivor had.
//! 2. In the end one cluster serves, and all of its members have the same state.
//! 3. When the faults end and the operator does what the messages say, every member gets ready.
//!
//! `MOON_SEED=n` runs one seed again, and `MOON_SEEDS=n` runs more.

mod operator;
mod world;

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use fiber_runtime::sim::Sim;
use fiber_runtime::time;
use raft_core::sim::seeds::for_each_seed;

use super::facts::ids;
use operator::Operator;
use world::{Process, World, lock};

const ACTS: usize = 16;

/// How often the operator reads the messages before the run fails.
const LOOKS: usize = 40;

/// An acknowledged write.
#[derive(Clone, Copy, Debug)]
struct Acknowledged {
    cluster: u64,
    place: usize,
    number: u64,
}

#[test]
fn no_act_of_an_operator_loses_data_in_silence_or_for_good() {
    for_each_seed(200, |seed| Sim::new(seed).run(|| run(seed)));
}

fn run(seed: u64) -> Result<(), String> {
    let world = World::new(seed);
    let mut operator = Operator::new(Arc::clone(&world), seed);
    let acknowledged = Arc::new(Mutex::new(Vec::new()));
    let client = fiber_runtime::spawn({
        let (world, acknowledged) = (Arc::clone(&world), Arc::clone(&acknowledged));
        move || write(&world, &acknowledged)
    });
    time::sleep(Duration::from_secs(2));
    for _ in 0..ACTS {
        operator.act();
        let pause = lock(&world.rng).around(Duration::from_millis(1200));
        time::sleep(pause);
    }
    operator.calm_down();
    let leader = settle(&world, &mut operator);
    client.fiber().cancel();
    let acknowledged = lock(&acknowledged).clone();
    let result = leader.and_then(|leader| check(&world, &operator, &leader, &acknowledged));
    let result =
        result.map_err(|found| format!("{}\n{}\n{found}", operator.diary.join("\n"), describe(&operator)));
    operator.machines.keys().copied().collect::<Vec<_>>().into_iter().for_each(|id| operator.stop(id));
    result
}

/// Writes at every node that leads.
fn write(world: &World, acknowledged: &Mutex<Vec<Acknowledged>>) {
    for number in (0u64..).step_by(16) {
        time::sleep(Duration::from_millis(400));
        for leader in world.processes().iter().filter(|process| process.leads()) {
            let (replica, number) = (leader.replica().unwrap(), number + leader.id().0);
            let command = Bytes::copy_from_slice(&number.to_le_bytes());
            if let Ok(places) = replica.propose(vec![command], time::now() + Duration::from_millis(200)) {
                lock(acknowledged).push(Acknowledged {
                    cluster: replica.cluster(),
                    place: places[0],
                    number,
                });
            }
        }
    }
}

/// Lets the operator follow the messages until one cluster is healthy. Returns its leader.
fn settle(world: &World, operator: &mut Operator) -> Result<Arc<Process>, String> {
    for _ in 0..LOOKS {
        for _ in 0..14 {
            time::sleep(Duration::from_millis(500));
            let leaders = world.processes().into_iter().filter(|process| process.leads());
            if let Some(leader) = operator.healthy_leader().filter(|_| leaders.count() == 1) {
                return Ok(leader);
            }
        }
        let leaders = world.processes().into_iter().filter(|process| process.leads());
        let clusters: BTreeSet<u64> =
            leaders.filter_map(|leader| Some(leader.replica()?.cluster())).collect();
        match clusters.len() {
            // Two clusters of which neither lists a node of the other are two clusters by right.
            2.. if operator.was_reckless => operator.keep_one_cluster(),
            2.. => return Err("two clusters serve".to_owned()),
            _ => operator.follow_advice(),
        }
    }
    Err("the cluster does not get healthy".to_owned())
}

fn check(
    world: &World,
    operator: &Operator,
    leader: &Process,
    acknowledged: &[Acknowledged],
) -> Result<(), String> {
    time::sleep(Duration::from_secs(1));
    let (replica, numbers) = (leader.replica().unwrap(), leader.journal.numbers());
    for id in ids(&replica.members()) {
        let theirs = operator.machines[&id].process.as_ref().unwrap().journal.numbers();
        if !theirs.iter().zip(&numbers).all(|(theirs, own)| theirs == own) {
            return Err(format!("node {id} has {theirs:?}, the leader {numbers:?}"));
        }
    }
    let is_first = |write: &&Acknowledged| write.cluster == acknowledged[0].cluster;
    let is_lost = |write: &&Acknowledged| numbers.get(write.place) != Some(&write.number);
    let lost = match (&operator.forced, operator.was_reckless) {
        (Some(_), false) => return Err("a careful operator had to force the cluster".to_owned()),
        (Some(kept), true) if numbers.starts_with(kept) => None,
        (Some(kept), true) => return Err(format!("the survivor had {kept:?}, the leader has {numbers:?}")),
        // A node whose conf file names no other, and that no member reaches, founds a cluster.
        (None, false) => acknowledged.iter().filter(is_first).find(is_lost),
        // Both voters of two were taken away, and a node has warned of that.
        (None, true) if world.has_stand_in.load(Ordering::Relaxed) => None,
        (None, true) => acknowledged.iter().filter(|write| write.cluster == replica.cluster()).find(is_lost),
    };
    lost.map_or(Ok(()), |write| Err(format!("{write:?} is lost: the leader has {numbers:?}")))
}

fn describe(operator: &Operator) -> String {
    let line = |process: &Arc<Process>| {
        let state = process.replica().map(|it| {
            let listed = it.members().get(process.id()).map(|own| own.incarnation == it.incarnation());
            format!(
                "{:016x} {:?} {:?} {} listed: {listed:?}",
                it.cluster(),
                it.standing(),
                it.last_entry(),
                it.members()
            )
        });
        let said = process.ended().unwrap_or_else(|| process.roster.note());
        format!("node {} ready: {} {state:?}: {said}", process.id(), process.is_ready())
    };
    operator
        .machines
        .values()
        .filter_map(|machine| machine.process.as_ref())
        .map(line)
        .collect::<Vec<_>>()
        .join("\n")
}
