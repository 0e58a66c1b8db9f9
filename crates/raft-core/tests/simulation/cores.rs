//! Faulty runs of the pure core, each from one seed.

use std::time::Duration;

use moon_testkit::effort::few_or_all;
use raft_core::sim::bare::{MemberChanges, Options, Summary, run, run_on_bad_machines, run_with_changes};
use raft_core::sim::seeds::for_each_seed;

fn swarm(nodes: usize, seeds: u64) {
    let mut total = Summary::default();
    let runs = for_each_seed(seeds, |seed| {
        let summary = run(&Options::swarm(nodes, seed), seed).map_err(|violation| violation.to_string())?;
        total.acknowledged += summary.acknowledged;
        total.reads += summary.reads;
        total.committed += summary.committed;
        total.leaders += summary.leaders;
        total.crashes += summary.crashes;
        total.installed += summary.installed;
        Ok(())
    });
    println!("{runs} runs of {nodes} cores: {total:?}");
    if runs >= 30 {
        // The runs must have enough operations for the checks.
        assert!(total.acknowledged > runs * 20, "{total:?}");
        assert!(total.reads > runs * 5, "{total:?}");
        assert!(total.leaders > runs * 2, "{total:?}");
        assert!(total.crashes > runs, "{total:?}");
        assert!(nodes == 1 || total.installed > runs / 10, "{total:?}");
    }
}

#[test]
fn three_cores_stay_safe_and_recover() {
    swarm(3, few_or_all(10, 100));
}

#[test]
fn five_cores_stay_safe_and_recover() {
    swarm(5, few_or_all(3, 40));
}

#[test]
fn the_members_change_at_any_moment() {
    let (mut total, mut all_changes) = (Summary::default(), 0);
    let runs = for_each_seed(few_or_all(4, 120), |seed| {
        let mut options = Options::swarm(1 + seed as usize % 4, seed);
        let changes =
            MemberChanges { spares: 5 - options.nodes, every: Duration::from_millis(50 + seed % 7 * 50) };
        options.recovery = Duration::from_secs(20);
        let (summary, changes) = run_with_changes(&options, &changes, seed).map_err(|it| it.to_string())?;
        all_changes += changes;
        total.installed += summary.installed;
        total.crashes += summary.crashes;
        total.leaders += summary.leaders;
        Ok(())
    });
    println!("{runs} runs: {all_changes} changes, {total:?}");
    if runs >= 30 {
        assert!(all_changes > runs * 5 && total.installed > runs / 10, "{total:?}");
        assert!(total.crashes > runs && total.leaders > runs * 2, "{total:?}");
    }
}

/// Clocks drift and step, then the leader's disk hangs, or a sync takes longer than an election
/// timeout on all disks.
#[test]
fn clients_are_served_however_bad_clocks_and_disks_are() {
    let mut acknowledged = 0;
    let runs = for_each_seed(few_or_all(2, 20), |seed| {
        let options = Options::swarm(3 + 2 * (seed as usize % 2), seed);
        acknowledged += run_on_bad_machines(&options, seed).map_err(|it| it.to_string())?.acknowledged;
        Ok(())
    });
    assert!(runs < 20 || acknowledged > runs * 20, "{acknowledged} writes in {runs} runs");
}

#[test]
fn one_core_is_a_cluster() {
    swarm(1, few_or_all(3, 20));
}

#[test]
fn same_seed_gives_the_same_run() {
    let seeds = few_or_all(2, 20);
    for seed in 0..seeds {
        let options = Options::swarm(3, seed);
        assert_eq!(run(&options, seed).unwrap(), run(&options, seed).unwrap());
    }
    let different = (0..seeds).map(|seed| run(&Options::swarm(3, seed), seed).unwrap().trace_hash);
    assert_eq!(different.collect::<std::collections::BTreeSet<_>>().len() as u64, seeds);
}
