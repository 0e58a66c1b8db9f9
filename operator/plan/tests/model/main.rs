//! The decision function against a model of Kubernetes and the store.
//!
//! `world` is the model, and asserts the safety rules whenever the operator acts. Here, a property
//! test drives it with random faults and wishes, and named cases show single rules.
//! `MOON_SEED=N` repeats one seed, and `MOON_LONG=1` runs ten times as many.
#![allow(clippy::unwrap_used, reason = "a test says what it expects by unwrapping it")]

mod cases;
mod truth;
mod world;

use std::collections::BTreeSet;
use std::env;
use std::time::Duration;

use fastrand::Rng;
use moon_plan::{Autoscaling, Bounds, ReplicaRule, ShardRule, Wish};
use world::{Demand, World};

fn random_wish(random: &mut Rng) -> Wish {
    let shards = ShardRule { bounds: Bounds { min: 1, max: 3 }, memory: 0.7, writes: Some(1000.0) };
    let replicas = ReplicaRule { bounds: Bounds { min: 0, max: 2 }, reads: 1000.0 };
    Wish {
        shards: random.u32(1..=3),
        voters: [1, 3, 3, 5][random.usize(..4)],
        replicas: random.u32(0..=2),
        restore: (random.u8(..4) == 0).then(|| "monday".to_owned()),
        sharding: [None, None, None, Some(true), Some(true), Some(false)][random.usize(..6)],
        capacity: (random.u8(..4) == 0).then(|| random.u64(..1000)),
        drain_limit: Duration::from_secs(5),
        autoscaling: Autoscaling {
            shards: (random.u8(..3) == 0).then_some(shards),
            replicas: (random.u8(..3) == 0).then_some(replicas),
            grow_after: Duration::from_secs(3),
            shrink_after: Duration::from_secs(10),
        },
        ..Wish::default()
    }
}

fn run(seed: u64) -> BTreeSet<&'static str> {
    let mut random = Rng::with_seed(seed);
    let mut world = World::new(seed, random_wish(&mut random));
    world.fault_percent = [2, 10, 30][random.usize(..3)];
    world.has_disasters = random.u8(..5) == 0;
    let (mut known, mut stalled) = (0, None);
    for _ in 0..600 {
        match random.u32(..300) {
            0..4 => world.wish = random_wish(&mut random),
            4..8 => world.change_template(random.u8(..3) != 0),
            8..12 => {
                let [writes, reads] = [3000.0, 9000.0].map(|most| most * random.f64());
                let [is_hot, is_cross_slot, lingers] = [(); 3].map(|()| random.bool());
                world.demand =
                    Demand { memory: 0.8 * random.f64(), writes, reads, is_hot, is_cross_slot, lingers };
            }
            12 => world.recreate_resource(),
            // Some phases last for one pass only.
            13..19 if world.actions.len() > known => world.recreate_resource(),
            19..25 => stalled = Some(world.record.clone()),
            25..50 => stalled.take().iter().for_each(|record| world.apply_late(record)),
            50 => world.drop_status(),
            51..60 if world.actions.len() > known => world.drop_status(),
            60..62 => world.blind_for = random.u32(1..25),
            _ => {}
        }
        // Kubernetes collects the objects of a deleted resource.
        stalled = stalled.filter(|_| !world.record.shards.is_empty());
        known = world.actions.len();
        world.tick();
    }
    world.fault_percent = 0;
    world.change_template(true);
    // The user takes back what is held back.
    (world.wish.sharding, world.wish.capacity) = (Some(true), None);
    if world.record.shards.is_empty() {
        world.wish.restore = None;
    }
    if world.has_lost_a_majority() {
        (0..100).for_each(|_| world.tick());
    } else {
        world.settle();
    }
    world.actions.iter().map(|action| action.reason()).collect()
}

#[test]
fn the_operator_keeps_the_data_and_converges_whatever_fails() {
    if let Ok(seed) = env::var("MOON_SEED") {
        run(seed.parse().unwrap());
        return;
    }
    let seeds = if env::var_os("MOON_LONG").is_some() { 5000 } else { 500 };
    let reasons: BTreeSet<_> = (0..seeds).flat_map(run).collect();
    for reason in [
        "AdoptPods",
        "AdoptVolumes",
        "AutoscaleReplicas",
        "AutoscaleShards",
        "DeleteVolume",
        "DemoteMember",
        "PromoteMember",
        "ReplaceVolume",
        "Restored",
        "ShardAdopted",
        "ShardDeleted",
        "StopRestore",
        "TransferLeadership",
    ] {
        assert!(reasons.contains(reason), "no run has reached {reason}");
    }
}
