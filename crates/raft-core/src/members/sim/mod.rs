//! The start-up and member code under a simulated operator, while a client writes.
//!
//! Each run checks:
//!
//! 1. No acknowledged write is lost, unless a majority of the directories was taken away. Even
//!    then a cluster loses writes only after a warning; if the operator forces it to go on, it
//!    keeps all that the chosen survivor had.
//! 2. At no time does a node have a state that differs, and two clusters serve only while they
//!    cannot know of each other.
//! 3. When the faults end and the operator does what the messages say, every member gets ready.
//!
//! After a rollback that no node can notice, only the third holds: see [`oracle::Oracle`].
//!
//! | file | job |
//! |---|---|
//! | [`world`] | processes, the network and the state machine |
//! | [`machine`] | the conf file and the directories of one node |
//! | [`operator`] | acts at random, repeats commands, and leaves flags in place |
//! | [`recovery`] | recovers a node, and undoes that |
//! | [`advice`] | does what the messages say |
//! | [`oracle`] | the checks |
//!
//! `MOON_SEED=n` runs one seed again, and `MOON_SEEDS=n` runs more.

mod advice;
mod machine;
mod operator;
mod oracle;
mod recovery;
mod world;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::sim::seeds::for_each_seed;
use crate::testing::simulation;
use bytes::Bytes;
use fiber_runtime::time;

use operator::Operator;
use world::{Process, World, lock};

const ACTS: usize = 16;

/// How often the operator reads the messages before the run fails.
const LOOKS: usize = 40;

#[test]
fn no_act_of_an_operator_loses_data_in_silence_or_for_good() {
    let mut failed = Vec::new();
    let mut first = None;
    for_each_seed(moon_testkit::effort::few_or_all(20, 300), |seed| {
        if let Err(story) = simulate(seed) {
            eprintln!("seed {seed}: {}", story.lines().last().unwrap_or_default());
            failed.push(seed);
            first.get_or_insert(story);
        }
        Ok(())
    });
    assert!(failed.is_empty(), "seeds {failed:?} fail; MOON_SEED=n runs one. The first:\n{}", first.unwrap());
}

/// The error reports what the operator has done, and ends with the fault.
fn simulate(seed: u64) -> Result<(), String> {
    simulation(seed).run(|| {
        let world = World::new(seed);
        let mut operator = Operator::new(Arc::clone(&world), seed);
        let client = fiber_runtime::spawn({
            let world = Arc::clone(&world);
            move || write(&world)
        });
        time::sleep(Duration::from_secs(2));
        for _ in 0..ACTS {
            if !world.has_fault() {
                operator.act();
                let pause = lock(&world.rng).around(Duration::from_millis(1200));
                time::sleep(pause);
            }
        }
        if !world.has_fault() {
            operator.calm_down();
            settle(&world, &mut operator);
        }
        client.fiber().cancel();
        let fault = lock(&world.oracle).fault.take();
        let story = fault.map(|it| format!("{}\n{}\n{it}", operator.diary.join("\n"), describe(&operator)));
        operator.ids().into_iter().for_each(|id| operator.stop(id));
        story.map_or(Ok(()), Err)
    })
}

/// Writes at every node that leads.
fn write(world: &World) {
    for number in (0u64..).step_by(16) {
        time::sleep(Duration::from_millis(400));
        let mut serving = BTreeSet::new();
        for leader in world.processes().iter().filter(|process| process.leads()) {
            let replica = leader.replica().unwrap();
            let number = number + leader.id().0;
            let command = Bytes::copy_from_slice(&number.to_le_bytes());
            if let Ok(indices) = replica.propose(vec![command], time::now() + Duration::from_millis(200)) {
                lock(&world.oracle).acknowledged(leader, indices[0]);
                serving.extend(leader.cluster());
            }
        }
        lock(&world.oracle).observe(&world.processes(), &serving);
    }
}

/// Lets the operator follow the messages until one cluster is healthy.
fn settle(world: &World, operator: &mut Operator) {
    for _ in 0..LOOKS {
        for _ in 0..10 {
            time::sleep(Duration::from_millis(500));
            let leaders = world.processes().into_iter().filter(|process| process.leads());
            if let Some(leader) = operator.healthy_leader().filter(|_| leaders.count() == 1) {
                let mut oracle = lock(&world.oracle);
                if oracle.was_reckless || leader.cluster() == oracle.original {
                    return oracle.conclude(&leader);
                }
            }
            if world.has_fault() {
                return;
            }
        }
        operator.follow_advice();
    }
    lock(&world.oracle).fail("the cluster does not get healthy".to_owned());
}

fn describe(operator: &Operator) -> String {
    let line = |process: &Arc<Process>| {
        let state = process.replica().map(|it| {
            let members = it.members();
            let listed = members.get(process.id()).map(|own| own.incarnation == it.incarnation());
            let standing = it.standing();
            let last = it.last_entry();
            let version = members.application();
            format!(
                "{:016x} {standing:?} {last:?} {members} version {version} listed: {listed:?}",
                it.cluster()
            )
        });
        let id = process.id();
        let is_ready = process.is_ready();
        let stand_ins = process.roster.node_info().data().map(|data| data.stand_ins.clone());
        format!("node {id} ready: {is_ready} {state:?} {stand_ins:x?}: {}", process.message())
    };
    let processes = operator.machines.values().filter_map(|machine| machine.process.as_ref());
    processes.map(line).collect::<Vec<_>>().join("\n")
}
