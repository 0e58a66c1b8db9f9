//! What the operator does when it lacks knowledge, what it holds back, and the user's consents.

use std::time::Duration;

use moon_plan::{Action, Claim, Facts, Pressure, Problem, Step, Wish, decide};

use crate::cases::{autoscaled, pass, restoring, running, shards_under, three_voters};
use crate::world::{Demand, World};

fn held_for(world: &World) -> &str {
    let Step::Hold(cause) = &world.step else { panic!("nothing is held back: {:?}", world.step) };
    &cause.reason
}

fn ready(world: &World) -> (Option<bool>, &str) {
    (world.ready.0, &world.ready.1.reason)
}

fn count(world: &World, reason: &str) -> usize {
    world.actions.iter().filter(|action| action.reason() == reason).count()
}

/// The first `lost` nodes of a shard start again without their data.
fn lose(world: &mut World, id: u32, lost: u32) {
    let group = world.groups.get_mut(&id).unwrap();
    for node in 0..lost {
        group.volumes.get_mut(&node).unwrap().has_data = false;
        group.pods.get_mut(&node).unwrap().is_running = false;
    }
    pass(world, 40);
}

#[test]
fn a_resource_without_its_status_keeps_its_pods_in_service_even_if_no_node_answers() {
    let mut world = running(Wish { shards: 3, replicas: 1, ..three_voters() });
    let before = world.record.shards.clone();
    world.drop_status();
    world.blind_for = 30;
    pass(&mut world, 25);
    assert_eq!(ready(&world), (None, "NodesSilent"));
    assert_eq!(world.record.shards, before);
    world.settle();
    assert!(
        world.actions.iter().all(|action| matches!(action, Action::Record { .. })),
        "{:?}",
        world.actions
    );
}

#[test]
fn the_status_may_be_lost_at_each_step_of_a_move_a_removal_or_a_restore() {
    for (seconds, blind_for) in (0..40).flat_map(|seconds| [(seconds, 0), (seconds, 15)]) {
        let resizing = |before, after| {
            let mut world =
                running(Wish { shards: before, drain_limit: Duration::from_secs(9), ..three_voters() });
            world.wish.shards = after;
            world
        };
        for mut world in [resizing(1, 2), resizing(3, 2), restoring(2)] {
            pass(&mut world, seconds);
            world.drop_status();
            world.blind_for = blind_for;
            world.settle();
            assert_eq!(ready(&world), (Some(true), "Serving"));
        }
    }
}

#[test]
fn a_restore_waits_until_the_volumes_with_other_data_are_deleted() {
    let mut world = running(three_voters());
    world.recreate_resource();
    world.wish.restore = Some("monday".to_owned());
    pass(&mut world, 50);
    assert_eq!(ready(&world), (Some(false), "RestoreNotApplied"));
    assert!(world.ready.1.message.ends_with("pvc data-demo-s0-0 data-demo-s0-1 data-demo-s0-2"));
    assert!(world.groups[&0].pods.is_empty());
    world.groups.clear();
    world.settle();
    assert_eq!((count(&world, "Restored"), ready(&world)), (1, (Some(true), "Serving")));
}

#[test]
fn volumes_know_their_restore_and_a_changed_one_is_reported() {
    let mut world = restoring(1);
    world.settle();
    world.recreate_resource();
    world.settle();
    assert_eq!((count(&world, "StartRestore"), ready(&world)), (0, (Some(true), "Serving")));
    world.wish.restore = Some("tuesday".to_owned());
    world.settle();
    assert_eq!(ready(&world), (Some(false), "RestoreNotApplied"));
}

#[test]
fn a_record_without_a_source_counts_as_filled_by_its_restore() {
    let mut world = restoring(1);
    world.settle();
    world.record.filled_by = None;
    world.settle();
    assert_eq!((world.record.filled_by.as_deref(), world.ready.0), (Some("monday"), Some(true)));
}

#[test]
fn a_limit_below_the_data_is_held_back_until_the_user_allows_it() {
    let mut world = running(Wish { capacity: Some(1000), ..three_voters() });
    world.demand.memory = 0.5;
    world.wish.capacity = Some(400);
    world.change_template(true);
    pass(&mut world, 20);
    world.drop_status();
    world.blind_for = 20;
    pass(&mut world, 40);
    assert_eq!((held_for(&world), count(&world, "RestartPod")), ("MemoryBelowData", 0));
    assert_eq!(world.groups[&0].capacity, Some(1000));
    world.consent(&world.step.to_string());
    world.settle();
    assert_eq!(world.groups[&0].capacity, Some(400));

    (world.wish.capacity, world.wish.edition) = (Some(300), "next".to_owned());
    pass(&mut world, 5);
    assert_eq!(held_for(&world), "MemoryBelowData", "the consent was for one change");
    world.wish.shards = 2;
    world.settle();
    assert_eq!(world.groups[&0].capacity, Some(300), "another shard makes room");
}

#[test]
fn autoscaling_turns_sharding_on_beside_cross_slot_commands_only_if_that_is_allowed() {
    let mut world = autoscaled();
    assert_eq!(shards_under(&mut world, Demand { is_cross_slot: true, ..Demand::default() }), 1);
    // The nodes have restarted, and their counters are zero.
    assert_eq!(shards_under(&mut world, Demand { memory: 0.9, ..Demand::default() }), 1);
    assert!(matches!(world.trends.pressures()[0], Pressure::Limited(it) if it.reason == "CrossSlotCommands"));
    assert!(!world.map.is_enabled);
    world.wish.sharding = Some(true);
    assert_eq!(shards_under(&mut world, Demand { memory: 0.9, ..Demand::default() }), 2);
}

#[test]
fn more_shards_turn_sharding_on_beside_cross_slot_commands_only_if_that_is_allowed() {
    let mut world = running(three_voters());
    world.demand.is_cross_slot = true;
    world.wish.shards = 2;
    pass(&mut world, 30);
    assert_eq!(held_for(&world), "CrossSlotCommands");
    world.wish.sharding = Some(true);
    world.settle();
}

#[test]
fn autoscaling_goes_on_from_a_changed_number_of_shards() {
    let mut world = autoscaled();
    assert_eq!(shards_under(&mut world, Demand { memory: 1.1, ..Demand::default() }), 2);
    world.wish.shards = 5;
    world.settle();
    assert_eq!((world.record.shards.len(), &*world.ignored.1.reason), (3, "OutsideBounds"));
}

#[test]
fn a_removed_shard_runs_for_a_minute_and_then_until_its_clients_have_gone() {
    for (lingers, seconds) in [(false, 60), (true, 300)] {
        let mut world = running(Wish { shards: 2, drain_limit: Duration::from_secs(300), ..three_voters() });
        (world.demand.lingers, world.wish.shards) = (lingers, 1);
        while world.map.shards.len() > 1 {
            world.tick();
        }
        pass(&mut world, seconds - 1);
        assert_eq!(count(&world, "ShardRemoved"), 0);
        pass(&mut world, 5);
        assert_eq!(count(&world, "ShardRemoved"), 1);
    }
}

#[test]
fn a_lost_majority_is_recovered_once_for_each_consent() {
    for id in [0, 1] {
        let mut world = running(Wish { shards: 2, ..three_voters() });
        lose(&mut world, id, 2);
        assert_eq!(ready(&world), (Some(false), "NoMajority"));
        world.consent(&world.ready.1.message.clone());
        world.settle();
        world.drop_status();
        world.settle();
        lose(&mut world, id, 2);
        assert_eq!((count(&world, "StartRecovery"), ready(&world)), (1, (Some(false), "NoMajority")));
    }
}

#[test]
fn no_repair_is_offered_or_begun_while_a_kubelet_reaches_a_ready_node() {
    let mut world = running(three_voters());
    lose(&mut world, 0, 2);
    world.consent(&world.ready.1.message.clone());
    let mut observed = world.observe();
    for passes_probe in [false, true] {
        observed.shards.get_mut(&0).unwrap().pods.get_mut(&0).unwrap().passes_probe = passes_probe;
        let facts = Facts { wish: &world.wish, record: &world.record, observed: &observed };
        let step = decide(facts, &world.trends);
        assert_eq!(step.to_string().contains("to recover node"), !passes_probe, "{step}");
    }
}

#[test]
fn a_lost_shard_is_replaced_once_for_each_consent() {
    for (shards, id) in [(1, 0), (2, 0), (2, 1)] {
        let mut world = running(Wish { shards, ..three_voters() });
        world.groups.get_mut(&id).unwrap().volumes.get_mut(&1).unwrap().claim = Claim::Lost;
        lose(&mut world, id, 3);
        assert_eq!(ready(&world), (Some(false), "ShardLost"));
        world.consent(&world.ready.1.message.clone());
        world.settle();
        lose(&mut world, id, 3);
        assert_eq!((count(&world, "GiveUpShard"), ready(&world)), (1, (Some(false), "ShardLost")));
    }
}

#[test]
fn the_status_may_be_lost_at_each_step_of_a_repair() {
    for (id, lost) in [(0, 2), (1, 2), (0, 3), (1, 3)] {
        for seconds in 0..25 {
            let mut world = running(Wish { shards: 2, ..three_voters() });
            lose(&mut world, id, lost);
            world.consent(&world.ready.1.message.clone());
            pass(&mut world, seconds);
            world.drop_status();
            pass(&mut world, 60);
            // The consent has ended with the pods that it has named.
            if matches!(ready(&world).1, "OtherCluster" | "NoMajority" | "ShardLost") {
                world.consent(&world.ready.1.message.clone());
            }
            world.settle();
        }
    }
}

#[test]
fn a_store_with_leaders_and_a_critical_problem_is_not_ready() {
    let mut world = running(Wish { shards: 2, ..three_voters() });
    for (kind, is_critical, expected) in [
        ("backup", false, (Some(true), "Serving")),
        ("out_of_memory", true, (Some(false), "OutOfMemory")),
        ("slots", true, (Some(false), "SlotsClosed")),
    ] {
        world.problems = vec![Problem { kind: kind.to_owned(), is_critical, message: String::new() }];
        pass(&mut world, 1);
        assert_eq!(ready(&world), expected);
    }
}

#[test]
fn closed_slots_are_reopened_once_for_each_consent() {
    let mut world = running(Wish { shards: 2, ..three_voters() });
    for reopened in [0, 1] {
        world.map.closed_slots = Some("0-5".to_owned());
        pass(&mut world, 10);
        assert_eq!((count(&world, "ReopenSlots"), ready(&world)), (reopened, (Some(false), "SlotsClosed")));
        world.consent(&world.step.to_string());
        world.settle();
    }
}

#[test]
fn outdated_pods_that_the_operator_cannot_reach_restart_with_consent() {
    let mut world = running(three_voters());
    world.blind_for = 100;
    world.change_template(true);
    pass(&mut world, 30);
    assert_eq!((world.actions.len(), world.ready.0), (0, None));
    world.consent(&world.ready.1.message.clone());
    world.settle();
    assert_eq!(world.actions, [Action::RestartShard(0)]);
}

#[test]
fn a_failed_restore_runs_again_with_consent() {
    let mut world = restoring(1);
    world.restore = moon_plan::Restore::Failed;
    pass(&mut world, 10);
    assert_eq!(held_for(&world), "RestoreFailed");
    world.consent(&world.step.to_string());
    world.settle();
    assert_eq!(count(&world, "Restored"), 1);
}

#[test]
fn a_new_cluster_with_too_many_voters_starts_anew_with_fewer() {
    let mut world = World::new(1, Wish { voters: 5, ..three_voters() });
    world.unschedulable = Some(4);
    pass(&mut world, 30);
    assert!(world.ready.1.message.ends_with("no machine has room"), "{:?}", world.ready);
    world.wish.voters = 3;
    world.settle();
}
