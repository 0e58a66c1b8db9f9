//! Single histories, each with seeds that have found a fault.

use std::ops::Range;

use crate::group::Group;
use crate::{directories, members, simulate};

/// Starts a group with all its founders, and lets one history happen.
fn replay(name: &str, founders: u64, has_witness: bool, seeds: Range<u64>) {
    let mut histories = directories::HISTORIES.iter().chain(members::HISTORIES);
    let history = *histories.find(|history| history.0 == name).unwrap();
    for seed in seeds {
        simulate(seed, || {
            let mut group = boot(founders, has_witness);
            group.repair();
            group.undergo(history);
        });
    }
}

fn boot(founders: u64, has_witness: bool) -> Group {
    let group = Group::new(founders, has_witness);
    group.ledger.start_clients();
    group.machines.iter().for_each(|machine| machine.boot());
    group
}

#[test]
fn an_empty_directory_costs_no_booking() {
    replay("empty directory", 3, false, 0..5);
}

#[test]
fn a_wiped_witness_costs_no_booking() {
    replay("empty directory", 3, true, 0..5);
}

#[test]
fn dead_founders_are_replaced() {
    replay("dead machines", 5, false, 0..2);
}

#[test]
fn the_removal_of_all_data_nodes_is_refused() {
    replay("removal of all data", 3, true, 0..1);
}

#[test]
fn concurrent_changes_leave_a_data_node() {
    replay("concurrent changes", 3, true, 0..2);
}

#[test]
fn founders_that_restart_during_the_bootstrap_need_no_recovery() {
    for founders in [3, 5] {
        simulate(0, || {
            let mut group = boot(founders, false);
            members::interrupt_bootstrap(&mut group);
            group.repair();
        });
    }
}

#[test]
fn a_foreign_directory_is_named_although_the_other_members_have_moved() {
    simulate(0, || {
        let mut group = boot(3, false);
        group.repair();
        for old in &group.shuffled()[1..] {
            let new = old.sibling();
            group.destroy(old);
            new.insert(old.disk());
            group.install(&new);
            new.boot();
            group.repair();
        }
        let mut other = boot(3, false);
        other.repair();
        other.machines.iter().for_each(|machine| machine.crash());
        let victim = &group.machines[0];
        victim.crash();
        victim.insert(other.machines[victim.id.0 as usize].disk());
        victim.boot();
        group.repair();
    });
}

#[test]
fn a_recovered_survivor_does_not_take_itself_for_a_second_cluster() {
    crate::run(358);
}
