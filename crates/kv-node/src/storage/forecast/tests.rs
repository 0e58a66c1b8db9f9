//! The rule for the disk, driven by a model of a node whose writers take all that they may.

use super::*;

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

const SNAPSHOT_LOG_BYTES: u64 = 64 * MIB;

/// The ballast, the trailing entries, and the segment that a snapshot covers only in part.
const KEPT_BYTES: u64 = 40 * MIB;

/// Bytes a second at which removed files are freed.
const FREEING_SPEED: u64 = 300 * MIB;

/// The model's checks of the disk per second.
const CHECKS: u64 = 5;

#[derive(Clone, Copy, Debug)]
struct Node {
    /// The memory of the data, and the size of its snapshot.
    data: u64,
    snapshot: u64,
    disk: u64,
    /// Bytes a second that a snapshot writes, and that the writers would write.
    snapshot_speed: u64,
    demand: u64,
}

#[derive(Debug, Default)]
struct Outcome {
    was_full: bool,
    most_used: u64,
    least_rate: u64,
    seconds: u64,
}

/// Overwrites the data until ten snapshots are complete.
fn run(node: Node) -> Outcome {
    let mut outcome = Outcome { least_rate: u64::MAX, ..Outcome::default() };
    let (mut log, mut log_before, mut unfreed, mut snapshots, mut checks) = (0, 0, 0, 0, 0);
    let mut stage = Stage::default();
    let period = Duration::from_secs(1) / CHECKS as u32;
    while snapshots < 10 && !outcome.was_full {
        let saved = if let Stage::Saving { bytes, .. } = stage { bytes } else { 0 };
        let used = KEPT_BYTES + node.snapshot + log + saved + unfreed;
        let facts = Facts {
            free: node.disk.saturating_sub(used),
            total: node.disk,
            reclaimable: saved + unfreed,
            snapshot: node.snapshot,
            log,
            uncovered: log,
            log_limit: log_limit(node.data, SNAPSHOT_LOG_BYTES),
            stage,
        };
        let plan = plan(&facts);
        let rate = plan.own_rate.map_or(node.demand, |rate| rate.min(node.demand));
        outcome.was_full = facts.free < plan.min_free;
        outcome.most_used = outcome.most_used.max(used - unfreed);
        outcome.least_rate = outcome.least_rate.min(rate);
        let is_blocked = plan.pressure == DiskPressure::NoSnapshot;
        let is_scheduled = log >= node.snapshot.max(SNAPSHOT_LOG_BYTES) && !is_blocked;
        unfreed = unfreed.saturating_sub(FREEING_SPEED / CHECKS);
        stage = match stage {
            Stage::Idle { .. } if plan.starts_snapshot || is_scheduled => {
                log_before = log;
                Stage::Saving { bytes: 0, elapsed: Duration::ZERO }
            }
            Stage::Idle { blocked } if is_blocked => Stage::Idle { blocked: blocked + period },
            Stage::Idle { .. } => Stage::default(),
            Stage::Saving { bytes, .. } if bytes == node.snapshot => {
                log -= log_before;
                unfreed += node.snapshot + log_before;
                snapshots += 1;
                Stage::default()
            }
            Stage::Saving { bytes, elapsed } => Stage::Saving {
                bytes: node.snapshot.min(bytes + node.snapshot_speed / CHECKS),
                elapsed: elapsed + period,
            },
        };
        log += rate / CHECKS;
        checks += 1;
    }
    Outcome { seconds: checks / CHECKS, ..outcome }
}

/// Nodes with large values and with small keys, whose snapshots are quick or starved.
fn nodes(disk: impl Fn(u64) -> u64) -> Vec<Node> {
    let mut nodes = Vec::new();
    for data in [20 * MIB, 150 * MIB, 10 * GIB] {
        for snapshot in [data, data / 3] {
            for snapshot_speed in [10 * MIB, 30 * MIB, 500 * MIB] {
                for demand in [20 * MIB, 100 * MIB, 900 * MIB] {
                    nodes.push(Node { data, snapshot, disk: disk(data), snapshot_speed, demand });
                }
            }
        }
    }
    nodes
}

fn formula(data: u64, tenths: u64) -> u64 {
    data * tenths / 10 + 4 * SNAPSHOT_LOG_BYTES + 64 * MIB
}

#[test]
fn disks_of_both_formulas_are_never_full_and_writers_never_crawl() {
    for tenths in [25, 40] {
        for node in nodes(|data| formula(data, tenths)) {
            let outcome = run(node);
            assert!(!outcome.was_full, "{node:?}: {outcome:?}");
            let fair = node.demand.min(node.snapshot_speed).min(GUESSED_SPEED as u64) / 64;
            assert!(outcome.least_rate >= fair, "{node:?}: {outcome:?}");
        }
    }
}

#[test]
fn the_log_does_not_outrun_the_snapshot_on_a_large_disk() {
    for node in nodes(|_| 100_000 * GIB) {
        let outcome = run(node);
        // Writers are not slowed before a check has seen the snapshot.
        let unseen = 3 * node.demand / CHECKS;
        let allowed = formula(node.data, 42) + unseen;
        assert!(outcome.most_used <= allowed, "{node:?}: {outcome:?}");
    }
}

#[test]
fn writers_that_the_snapshot_keeps_up_with_are_not_slowed() {
    let (data, demand) = (10 * GIB, 20 * MIB);
    let node = Node { data, snapshot: data, disk: formula(data, 40), snapshot_speed: 100 * MIB, demand };
    let outcome = run(node);
    assert_eq!(outcome.least_rate, demand);
    assert!(outcome.seconds >= 9 * data / demand, "snapshots are not more frequent: {outcome:?}");
}

/// A node with a snapshot of 1 GiB on a disk of 2.5 GiB, with a log of `log` MiB.
fn tight(log: u64) -> Facts {
    let (total, log) = (GIB * 5 / 2, log * MIB);
    let log_limit = log_limit(GIB, SNAPSHOT_LOG_BYTES);
    Facts {
        free: total - GIB - log,
        total,
        snapshot: GIB,
        log,
        uncovered: log,
        log_limit,
        ..Facts::default()
    }
}

/// Returns `facts` after the node has written `bytes` of a snapshot in `seconds`.
fn saving(facts: Facts, bytes: u64, seconds: u64) -> Facts {
    let stage = Stage::Saving { bytes, elapsed: Duration::from_secs(seconds) };
    Facts { free: facts.free - bytes, reclaimable: bytes, stage, ..facts }
}

#[test]
fn a_snapshot_begins_when_the_log_has_half_of_its_room() {
    assert_eq!([170, 180].map(|log| plan(&tight(log)).starts_snapshot), [false, true]);
}

#[test]
fn the_file_of_a_snapshot_in_progress_counts_as_free() {
    let facts = saving(tight(200), GIB, 10);
    assert!(facts.free < facts.snapshot && facts.free >= plan(&facts).min_free);
    let without_credit = Facts { reclaimable: 0, ..facts };
    assert!(facts.free < plan(&without_credit).min_free);
}

#[test]
fn a_disk_without_free_bytes_is_full_whatever_will_be_freed() {
    let plan = plan(&Facts { free: MIB, reclaimable: 2 * GIB, ..tight(0) });
    assert!(plan.min_free > MIB && plan.asked_rate.is_none() && !plan.pauses_catch_up, "{plan:?}");
}

#[test]
fn the_rate_falls_with_the_room_and_with_the_speed_of_the_snapshot_down_to_its_bound() {
    let rate = |log, seconds| plan(&saving(tight(log), GIB / 2, seconds)).own_rate.unwrap();
    assert!(rate(200, 5) > rate(300, 5) && rate(300, 5) > rate(300, 50));
    assert_eq!(rate(400, 100_000), MIN_RATE);
}

#[test]
fn a_snapshot_waits_for_the_room_of_an_old_one_that_is_being_sent() {
    let holding = |log| Facts { free: tight(log).free - GIB, reclaimable: GIB, ..tight(log) };
    let waiting = plan(&holding(200));
    assert_eq!((waiting.starts_snapshot, waiting.pressure), (false, DiskPressure::NoSnapshot));
    assert_eq!(
        [100, 200, 360].map(|log| plan(&holding(log)).release),
        [None, Some(Release::Unused), Some(Release::All)]
    );
}

#[test]
fn a_follower_without_room_pauses_its_catch_up_until_a_snapshot_is_complete() {
    assert_eq!([300, 360].map(|log| plan(&tight(log)).pauses_catch_up), [false, true]);
    assert!(plan(&saving(tight(360), GIB / 2, 5)).pauses_catch_up);
}

#[test]
fn a_follower_that_obeys_its_pause_keeps_the_room_of_its_snapshot() {
    let mut facts = saving(tight(300), 0, 1);
    // Each check allows some more bytes, until one allows none.
    for _ in 0..2 {
        let taken = plan(&facts).pauses_after.unwrap();
        facts = Facts { free: facts.free - taken, log: facts.log + taken, ..facts };
    }
    let plan = plan(&facts);
    assert_eq!(plan.pauses_after, Some(0));
    assert!(facts.free > plan.min_free && plan.min_free > facts.snapshot, "{facts:?}");
}

#[test]
fn a_follower_whose_disk_is_too_small_does_not_slow_the_cluster() {
    assert!(plan(&tight(100)).asked_rate.is_some());
    let small = plan(&Facts { free: tight(100).free - 200 * MIB, ..tight(100) });
    assert!(small.own_rate.is_some() && small.asked_rate.is_none(), "{small:?}");
}

#[test]
fn a_small_disk_keeps_less_for_the_log() {
    assert_eq!(needed_bytes(0, 1 << 40), 32 << 20);
    assert_eq!(needed_bytes(8 << 20, 64 << 20), 17 << 20);
}

#[test]
fn by_default_no_replay_is_too_long() {
    let [load, replay] = [1, 3600].map(Duration::from_secs);
    let time = RestartTime { load, replay, next_load: load };
    assert_eq!(replay_limit(GIB, time, kv_config::Settings::default().snapshot_replay_ms), u64::MAX);
}

#[test]
fn a_replay_may_take_as_long_as_the_load_of_the_snapshot() {
    let limit = |seconds: [u64; 3]| {
        let [load, replay, next_load] = seconds.map(Duration::from_secs);
        replay_limit(GIB, RestartTime { load, replay, next_load }, Duration::from_secs(2))
    };
    assert_eq!(limit([20, 10, 20]), 2 * GIB);
    assert_eq!(limit([20, 40, 20]), GIB / 2);
    assert_eq!(limit([20, 20, 30]), 2 * GIB, "the data has grown");
    assert_eq!(limit([20, 20, 1]), GIB, "the data has shrunk");
    assert_eq!(limit([0, 1, 0]), 2 * GIB, "the data is small");
    assert_eq!(limit([20, 0, 20]), u64::MAX);
}
