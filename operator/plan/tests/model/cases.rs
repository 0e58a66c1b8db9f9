//! Single rules, each shown in the model without random faults.

use std::time::Duration;

use moon_plan::{
    Action, Autoscaling, Bounds, Cause, Claim, Phase, Pressure, ReplicaRule, Restore, ShardRule, Step, Wish,
};

use crate::world::{Demand, World};

pub fn running(wish: Wish) -> World {
    let mut world = World::new(1, wish);
    world.settle();
    world.actions.clear();
    world
}

pub fn three_voters() -> Wish {
    Wish { shards: 1, voters: 3, name: "demo".to_owned(), ..Wish::default() }
}

pub fn autoscaled() -> World {
    let autoscaling = Autoscaling {
        shards: Some(ShardRule { bounds: Bounds { min: 1, max: 3 }, memory: 0.7, writes: Some(1000.0) }),
        replicas: Some(ReplicaRule { bounds: Bounds { min: 0, max: 2 }, reads: 1000.0 }),
        grow_after: Duration::from_secs(5),
        shrink_after: Duration::from_secs(10),
    };
    running(Wish { autoscaling, ..three_voters() })
}

pub fn restoring(shards: u32) -> World {
    let mut world = World::new(1, Wish { shards, restore: Some("monday".to_owned()), ..three_voters() });
    while world.restore != Restore::Running {
        world.tick();
    }
    world.actions.clear();
    world
}

pub fn shards_under(world: &mut World, demand: Demand) -> usize {
    world.demand = demand;
    world.settle();
    world.record.shards.len()
}

pub fn pass(world: &mut World, seconds: u32) {
    (0..seconds).for_each(|_| world.tick());
}

#[test]
fn an_upgrade_restarts_replicas_then_followers_then_the_leader() {
    let mut world = running(Wish { replicas: 1, ..three_voters() });
    world.groups.get_mut(&0).unwrap().leader = Some(0);
    world.change_template(true);
    world.settle();
    let restart = |node| Action::RestartPod(0, node);
    assert_eq!(world.actions, [restart(3), restart(1), restart(2), Action::Transfer(0, 1), restart(0)]);
}

#[test]
fn a_template_that_does_not_start_costs_one_pod_and_can_be_taken_back() {
    let mut world = running(Wish { shards: 2, ..three_voters() });
    world.change_template(false);
    pass(&mut world, 100);
    assert_eq!(world.actions.len(), 1, "{:?}", world.actions);
    world.change_template(true);
    world.settle();
}

#[test]
fn a_new_cluster_whose_pods_run_and_form_no_group_can_be_corrected() {
    let mut world = World::new(1, three_voters());
    world.mute_template = Some(0);
    pass(&mut world, 50);
    assert_eq!(world.record.shards[&0].phase, Phase::Founding);
    world.change_template(true);
    world.settle();
}

#[test]
fn a_new_resource_does_not_wait_for_pods_that_never_had_a_volume() {
    let mut world = World::new(1, Wish { voters: 5, ..three_voters() });
    world.mute_template = Some(0);
    pass(&mut world, 50);
    world.recreate_resource();
    let group = world.groups.get_mut(&0).unwrap();
    group.pods.clear();
    group.volumes.range_mut(3..).for_each(|(_, volume)| volume.claim = Claim::Pending);
    world.wish.voters = 3;
    world.tick();
    assert_eq!(world.record.shards[&0].size, 3);
}

#[test]
fn a_lost_majority_is_reported_and_left_alone() {
    for lost in [2, 3] {
        let mut world = running(three_voters());
        let group = world.groups.get_mut(&0).unwrap();
        for node in 0..3 {
            group.volumes.get_mut(&node).unwrap().has_data = node >= lost;
            group.pods.get_mut(&node).unwrap().is_running = false;
        }
        pass(&mut world, 100);
        assert_eq!(world.actions, []);
        assert_eq!(world.step, Step::Wait("shard 0: waiting for a leader".to_owned()));
    }
}

#[test]
fn deleting_all_claims_at_once_loses_no_data() {
    let mut world = running(three_voters());
    let number = world.groups[&0].number;
    world.groups.get_mut(&0).unwrap().volumes.values_mut().for_each(|it| it.claim = Claim::Terminating);
    world.settle();
    assert!(world.groups[&0].number == number && !world.has_lost_a_majority());
}

#[test]
fn a_second_voter_that_loses_its_volume_while_it_catches_up_gets_a_new_one() {
    let mut world = running(Wish { voters: 1, ..three_voters() });
    world.wish.voters = 3;
    while world.actions.last() != Some(&Action::Promote(0, 1)) {
        world.tick();
    }
    let group = world.groups.get_mut(&0).unwrap();
    let volume = group.volumes.get_mut(&1).unwrap();
    (volume.claim, volume.has_data) = (Claim::Lost, false);
    group.pods.get_mut(&1).unwrap().is_running = false;
    world.settle();
}

#[test]
fn another_cluster_number_stops_the_operator_until_it_is_accepted() {
    let mut world = running(three_voters());
    world.groups.get_mut(&0).unwrap().number = Some(0xabc);
    world.wish.voters = 5;
    pass(&mut world, 50);
    assert_eq!(world.actions, []);
    world.wish.accepted_number = Some("abc".to_owned());
    world.settle();
}

#[test]
fn a_shard_that_never_starts_can_be_taken_back() {
    let mut world = running(three_voters());
    world.wish.shards = 2;
    while world.record.shards.len() < 2 {
        world.tick();
    }
    world.change_template(false);
    world.wish.shards = 1;
    pass(&mut world, 50);
    assert_eq!(world.record.shards.len(), 1);
}

#[test]
fn a_new_resource_adopts_the_shards_of_a_deleted_one() {
    let mut world = running(Wish { shards: 3, replicas: 1, ..three_voters() });
    let before = world.record.shards.clone();
    world.recreate_resource();
    world.settle();
    assert_eq!(world.record.shards, before);
}

#[test]
fn a_resource_may_be_deleted_at_each_step_of_adding_or_removing_a_shard() {
    for (before, during, after) in [(2, 1, 1), (2, 1, 2), (1, 2, 1), (1, 2, 2)] {
        for seconds in 0..40 {
            let mut world = running(Wish { shards: before, ..three_voters() });
            world.wish.shards = during;
            pass(&mut world, seconds);
            world.recreate_resource();
            world.wish.shards = after;
            world.settle();
            assert_eq!(world.record.shards.len(), after as usize);
        }
    }
}

#[test]
fn a_shard_may_leave_the_map_right_after_its_adoption() {
    let mut world = running(Wish { shards: 2, ..three_voters() });
    world.recreate_resource();
    world.map.shards.get_mut(&1).unwrap().is_leaving = true;
    while world.actions.last().map(Action::reason) != Some("ShardAdopted") {
        world.tick();
    }
    assert_eq!(world.record.shards[&1].phase, Phase::Leaving, "a joining shard would be added again");
}

#[test]
fn a_new_resource_retires_the_rest_of_the_volumes_of_a_removed_shard() {
    let mut world = running(Wish { shards: 2, ..three_voters() });
    world.wish.shards = 1;
    while world.record.shards[&1].phase != Phase::Removed {
        world.tick();
    }
    world.groups.get_mut(&1).unwrap().volumes.get_mut(&0).unwrap().claim = Claim::Retired;
    world.deleted.insert(1);
    world.recreate_resource();
    world.settle();
    assert!(world.actions.contains(&Action::DeleteShard(1)));
}

#[test]
fn a_new_resource_founds_no_shard_in_the_place_of_one_whose_volumes_are_gone() {
    for (id, claim) in [(0, Claim::Terminating), (0, Claim::Lost), (1, Claim::Terminating), (1, Claim::Lost)]
    {
        let mut world = running(Wish { shards: 2, ..three_voters() });
        for volume in world.groups.get_mut(&id).unwrap().volumes.values_mut() {
            (volume.claim, volume.has_data) = (claim, false);
        }
        // The second time, the shard has new claims without a cluster number.
        for _ in 0..2 {
            world.recreate_resource();
            pass(&mut world, 100);
            assert_eq!(world.step, Step::Wait(format!("shard {id}: waiting for a leader")));
        }
    }
}

#[test]
fn a_new_resource_keeps_a_shard_that_owns_slots_outside_the_map() {
    let mut world = running(Wish { shards: 2, ..three_voters() });
    world.recreate_resource();
    // As after a forced recovery of shard 0.
    world.map.shards.remove(&1);
    world.goal.remove(&1);
    pass(&mut world, 100);
    assert!(world.step.to_string().contains("not in the slot map"), "{}", world.step);
}

#[test]
fn a_new_resource_keeps_the_shards_that_autoscaling_has_added() {
    let mut world = autoscaled();
    assert_eq!(shards_under(&mut world, Demand { writes: 1500.0, ..Demand::default() }), 2);
    let before = world.record.shards.clone();
    world.recreate_resource();
    world.settle();
    assert_eq!(world.record.shards, before);
}

#[test]
fn a_new_resource_repeats_a_restore_that_was_interrupted() {
    for shards in [1, 2] {
        let mut world = restoring(shards);
        world.recreate_resource();
        world.settle();
        assert!(world.actions.contains(&Action::StartRestore));
    }
}

#[test]
fn a_cancelled_restore_stops_before_clients_get_in() {
    let mut world = restoring(1);
    world.wish.restore = None;
    world.settle();
    let reasons: Vec<_> = world.actions.iter().map(Action::reason).collect();
    assert_eq!(reasons, ["StopRestore", "RestoreCancelled"]);
}

#[test]
fn a_removed_shard_that_a_second_operator_brings_back_is_deleted_again() {
    let mut world = running(Wish { shards: 2, ..three_voters() });
    let before = world.record.clone();
    world.wish.shards = 1;
    while world.record.shards.len() > 1 {
        world.tick();
    }
    world.apply_late(&before);
    world.settle();
    assert!(world.groups[&1].pods.is_empty());
}

#[test]
fn a_shard_stays_if_the_others_have_no_room_for_its_keys() {
    let mut world = running(Wish { shards: 2, ..three_voters() });
    world.demand.memory = 1.2;
    world.wish.shards = 1;
    pass(&mut world, 50);
    assert_eq!(world.actions, []);
    assert!(world.step.to_string().contains("no memory"), "{}", world.step);
}

#[test]
fn shards_follow_memory_with_hysteresis() {
    let mut world = autoscaled();
    for (memory, shards) in [(0.65, 1), (0.75, 2), (0.55, 2), (1.5, 3), (1.1, 3), (0.9, 2), (0.45, 1)] {
        assert_eq!(shards_under(&mut world, Demand { memory, ..Demand::default() }), shards, "at {memory}");
    }
}

#[test]
fn shards_follow_writes_up_to_the_maximum() {
    let mut world = autoscaled();
    assert_eq!(shards_under(&mut world, Demand { writes: 1500.0, ..Demand::default() }), 2);
    assert_eq!(shards_under(&mut world, Demand { writes: 9000.0, ..Demand::default() }), 3);
    assert!(matches!(world.trends.pressures()[0], Pressure::Limited(it) if it.reason == "AtMaximum"));
}

#[test]
fn a_peak_shorter_than_the_delay_changes_nothing() {
    let mut world = autoscaled();
    for writes in [5000.0, 0.0, 5000.0, 0.0] {
        world.demand.writes = writes;
        pass(&mut world, 4);
    }
    assert_eq!(world.actions, []);
}

#[test]
fn a_hot_slot_is_reported_and_adds_no_shard() {
    let mut world = autoscaled();
    assert_eq!(shards_under(&mut world, Demand { writes: 5000.0, is_hot: true, ..Demand::default() }), 1);
    let Pressure::Limited(Cause { reason, message }) = world.trends.pressures()[0] else {
        panic!("no report")
    };
    assert!(*reason == "HotSlot" && message.contains("slot 7"), "{reason}: {message}");
}

#[test]
fn data_in_a_few_slots_is_reported_and_adds_no_shard() {
    let mut world = autoscaled();
    assert_eq!(shards_under(&mut world, Demand { memory: 0.9, ..Demand::default() }), 2);
    // The model divides the memory by these numbers.
    world.groups.get_mut(&0).unwrap().slots = 11;
    world.groups.get_mut(&1).unwrap().slots = 1;
    world.settle();
    assert_eq!(world.record.shards.len(), 2);
    assert!(matches!(world.trends.pressures()[0], Pressure::Limited(it) if it.reason == "LargeSlots"));
}

#[test]
fn read_replicas_follow_reads_with_hysteresis() {
    let mut world = autoscaled();
    for (reads, nodes) in [(2900.0, 3), (3500.0, 4), (2500.0, 4), (9000.0, 5), (2000.0, 3)] {
        assert_eq!(shards_under(&mut world, Demand { reads, ..Demand::default() }), 1);
        assert_eq!(world.groups[&0].members.len(), nodes, "at {reads}");
    }
}
