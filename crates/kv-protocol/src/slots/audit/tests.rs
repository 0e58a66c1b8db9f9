//! Three shards move one slot in a circle. After each step, each shard goes back to each of its
//! earlier states, or is lost.

use super::*;
use crate::slots::{Correction, Permit, Step};

const SLOT: u16 = 5;

/// The record of each shard, and its copy of the map.
type World = Vec<(Ownership, Map)>;

fn history() -> Vec<World> {
    let mut map = Map::first(String::new(), vec![String::new()]);
    (1..3).for_each(|id| assert_eq!(map.add(String::new(), vec![String::new()]), Ok(id)));
    let own = |shard| Ownership { shard, slots: map.shards[&shard].slots.clone(), ..Ownership::default() };
    let mut history: Vec<World> = vec![(0..3).map(|shard| (own(shard), map.clone())).collect()];
    let mut then = |change: &dyn Fn(&mut World)| {
        let mut world = history.last().unwrap().clone();
        change(&mut world);
        history.push(world);
    };
    for (number, from, to) in [(1, 0, 1), (2, 1, 2), (3, 2, 0)] {
        let open =
            Move { number, from: from as ShardId, to: to as ShardId, slots: [SLOT].into_iter().collect() };
        let owned = Decision::Owned(Default::default());
        then(&|world| {
            [from, to].into_iter().for_each(|shard| world[shard].1 = world[0].1.clone());
            world[0].1.moving = Some(open.clone());
            world[0].1.version += 1;
        });
        for (shard, step) in [
            (from, Step::Offer(open.clone())),
            (to, Step::Begin(open.clone())),
            (from, Step::Freeze { number }),
            (to, Step::Own { number, parts: 0, checksum: 0, time: 0 }),
            (from, Step::End(open.clone(), owned.clone())),
        ] {
            then(&|world| world[shard].0 = world[shard].0.after(&step).unwrap());
        }
        then(&|world| world[0].1.finish(&open, &owned));
        then(&|world| {
            clean(&mut world[from].0);
            world[0].1.unclean = None;
            world[0].1.version += 1;
        });
    }
    history
}

fn clean(own: &mut Ownership) {
    *own = own.after(&Step::Clean { number: own.number(), is_last: true }).unwrap();
}

fn facts(world: &World) -> Facts {
    let report = |(own, map): &(Ownership, Map)| LeaderReport {
        own: own.clone(),
        rank: map.rank(),
        nodes: vec![String::new()],
        ..LeaderReport::default()
    };
    Facts { map: world[0].1.clone(), reports: world.iter().map(report).collect(), ..Facts::default() }
}

fn servers(world: &World) -> Vec<ShardId> {
    world.iter().filter(|(own, _)| own.serves(SLOT)).map(|(own, _)| own.shard).collect()
}

/// Does what the audit says, and returns the breaches that are left. No action adds a rival.
fn repair(world: &mut World) -> Vec<(BreachKind, ShardId)> {
    for _ in 0..12 {
        let facts = facts(world);
        let index = |it: &LeaderReport| facts.reports.iter().position(|other| other == it).unwrap();
        if let Some(donor) = facts.donor() {
            world[0].1 = world[index(donor)].1.clone();
        }
        let verdict = facts.judge();
        let before = servers(world).len();
        let mut correct =
            |it: &LeaderReport, correction| world[index(it)].0 = it.own.corrected(&correction, 0).unwrap();
        match verdict.actions.first() {
            Some(Action::Suspend(it)) => correct(it, Correction::Suspend { incarnation: 9 }),
            Some(Action::Fence(it)) => correct(it, Correction::Fence),
            Some(Action::Relocate(_)) => unreachable!("no address changes"),
            Some(Action::Decide(it, open)) => {
                world[index(it)].0 = it.own.after(&Step::Abort(open.clone())).unwrap()
            }
            Some(Action::Revise(map)) => world[0].1 = Map::clone(map),
            Some(Action::Align(it)) => {
                let shard = &facts.map.shards[&it.own.shard];
                let repair = shard.repair.as_ref().unwrap();
                let align = Correction::Align { number: repair.number, slots: shard.slots.clone() };
                let mut own = it.own.corrected(&align, 0).unwrap();
                clean(&mut own);
                own = own
                    .corrected(&Correction::Take { number: repair.number, slots: repair.empty.clone() }, 0)
                    .unwrap();
                world[0].1.finish_repair(repair, &own);
                world[index(it)].0 = own;
            }
            None if world[0].1 != facts.map => {}
            None => {
                let all = verdict.breaches.into_iter().chain(facts.map.breaches());
                return all.map(|it| (it.kind, it.shard)).collect();
            }
        }
        assert!(servers(world).len() <= before.max(1), "{world:?}");
    }
    panic!("the repair does not end: {world:?}");
}

/// The shard with the newest keys of the slot.
fn holder(world: &World) -> usize {
    (0..3).filter(|it| world[*it].0.slots.contains(SLOT)).max_by_key(|it| world[*it].0.gained).unwrap()
}

#[test]
fn no_step_of_a_move_is_a_breach() {
    for world in history() {
        let facts = facts(&world);
        let verdict = facts.judge();
        assert!(verdict.breaches.is_empty() && verdict.actions.is_empty(), "{verdict:?}");
    }
}

#[test]
fn after_any_recovery_the_slot_has_one_owner_or_is_reported_lost() {
    let history = history();
    let mut losses = 0;
    for (now, shard) in (0..history.len()).flat_map(|now| (0..3).map(move |shard| (now, shard))) {
        let mut earlier: Vec<_> = history[..=now].iter().map(|world| &world[shard]).collect();
        earlier.dedup();
        for (own, map) in earlier {
            let mut world = history[now].clone();
            let holder = holder(&world);
            world[shard] = (own.suspended(7, 0), map.clone());
            let left = repair(&mut world);
            if !left.is_empty() {
                assert_eq!((left, holder), (vec![(BreachKind::Lost, own.shard)], shard));
                assert!(servers(&world).is_empty());
                world[0].1.reopen(&Slots::all());
                assert_eq!(repair(&mut world), []);
                losses += 1;
            }
            assert_eq!(servers(&world), [world[0].1.owner(SLOT).unwrap()]);
            assert!(holder == shard || world[holder].0.serves(SLOT), "{world:?}");
        }
    }
    assert!(losses > 0);
}

#[test]
fn a_permit_stops_each_stale_owner_and_no_present_one() {
    let history = history();
    for (now, shard) in (0..history.len()).flat_map(|now| (0..3).map(move |shard| (now, shard))) {
        let others = history[now].iter().map(|(own, _)| own).filter(|own| usize::from(own.shard) != shard);
        let is_taken = others.clone().any(|other| other.serves(SLOT));
        let permit = others.fold(Permit::new(&history[now][0].1, shard as ShardId), Permit::yielding_to);
        for (then, own) in history.iter().map(|world| &world[shard].0).enumerate() {
            if own.serves(SLOT) && (then >= now || is_taken) {
                assert_eq!(permit.allows(own, SLOT), then >= now, "shard {shard} at {then} and {now}");
            }
        }
    }
}

#[test]
fn a_log_that_goes_back_unnoticed_is_found() {
    let history = history();
    let mut world = history[16].clone();
    world[1] = history[8][1].clone();
    world[0] = history[0][0].clone();
    assert_eq!(servers(&world), [0, 1, 2]);
    assert_eq!(repair(&mut world), []);
    assert_eq!(servers(&world), [2]);
}

#[test]
fn a_shard_that_is_given_up_at_any_step_takes_only_its_own_keys_along() {
    for (mut world, shard) in history().into_iter().flat_map(|world| [(world.clone(), 1), (world, 2)]) {
        let holder = holder(&world);
        let lost = world.remove(shard);
        world[0].1.give_up(lost.0.shard).unwrap();
        assert_eq!(repair(&mut world), []);
        assert!(holder == shard || (servers(&world) == [holder as ShardId] && world[0].1.losses.is_empty()));
        let Map { losses, rollbacks, .. } = &world[0].1;
        assert!(holder != shard || losses.iter().chain(rollbacks).any(|it| it.slots.contains(SLOT)));
        world.push(lost);
        repair(&mut world);
        assert_eq!(servers(&world), [world[0].1.owner(SLOT).unwrap()]);
    }
}

#[test]
fn a_recovered_shard_0_waits_for_every_shard() {
    let mut world = history().swap_remove(0);
    world[0].0 = world[0].0.suspended(7, 0);
    world.pop();
    assert_eq!(repair(&mut world), [(Recovered, 0), (Silent, 2)]);
    world[0].1.give_up(2).unwrap();
    world[0].1.version += 1;
    assert_eq!(repair(&mut world), []);
}

#[test]
fn a_shard_that_is_recovered_beside_another_incarnation_never_serves() {
    let mut world = history().swap_remove(8);
    world.push((world[1].0.suspended(7, 0), world[1].1.clone()));
    let mut twins = world.clone();
    assert_eq!(repair(&mut world), [(Fenced, 1)]);
    assert!(world[1].0.serves(SLOT) && world[3].0.standing == Standing::Fenced);
    twins[1].0 = twins[1].0.suspended(8, 0);
    assert_eq!(repair(&mut twins), [(Twins, 1)]);
}
