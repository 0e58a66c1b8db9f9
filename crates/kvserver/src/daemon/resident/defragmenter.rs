//! The fiber that defragments a node: it plans each pass that is due, and paces its steps.
//!
//! ```text
//!   too much is resident ──► all threads list their areas ──► Plan ──► steps, with pauses ──┐
//!            ▲                                                                              │
//!            └────────── at once while passes gain, else after a growing delay ◄────────────┘
//! ```
//!
//! It shares the worker of apply, so the copies join the heap that frees and reuses them. So does
//! the memory of the threads that have loaded a snapshot.
//!
//! A pass copies only the blocks of sparse areas, because copying everything would free memory only
//! at the end. Separate slabs for values would add a lookup to every read, and would not cover
//! pages and trees.
//!
//! A pass copies an eighth of the data at a time, in steps of half a millisecond. If it can free
//! little, the fiber rests for up to 20 s, or until the unused memory grows. Listing and returning
//! the pages holds a worker for a time that grows with the data. A pass skips the parts of a
//! collection that a snapshot shares. In a large collection that clients are writing, each step
//! holds the leader's writes for one commit and 4 ms, which counts toward the fiber's 8 % of a
//! worker.

use std::time::Duration;

use fiber_runtime::sim::SplitMix64;
use fiber_runtime::{offload, time};
use kv_alloc::{Area, Heap, Plan};
use kv_node::group::Group;
use kv_store::keyspace::Defragmentation;
use rustix::time::{ClockId, clock_gettime};

use super::schedule::{Line, Sample, Schedule};
use super::{PERIOD, on_each_worker, resident_bytes};

/// Passes go on while the areas of the allocator have more.
const GOAL: Line = Line { percent: 108, bytes: 16 << 20 };

/// A pass copies at most this much, which it may need as further memory.
pub(super) const COPIED: Line = Line { percent: 12, bytes: 8 << 20 };

/// A pass that frees less has no gain. Several may follow each other, because contents that move
/// into smaller blocks free their areas only with a later pass.
const GAIN: Line = Line { percent: 1, bytes: 1 << 20 };
const MAX_PASSES_WITHOUT_GAIN: u32 = 3;

/// The work under one lock, and the time for which steps keep the worker.
const STEP_BYTES: usize = 64 << 10;
const TURN: Duration = Duration::from_micros(500);

/// The turn in a collection that clients are writing. It is longer, because it waits for a commit.
const CONTESTED_TURN: Duration = Duration::from_millis(4);

/// On a busy node, a pause is this many times as long as the work before it.
const BUSY_PAUSE_FACTOR: u32 = 12;

/// Returns when the node stops.
pub(super) fn run(group: &Group) {
    let mut schedule = Schedule::default();
    let sample = |resident_bytes| Sample {
        now: time::now(),
        resident_bytes,
        counted_bytes: counted_bytes(group),
        revision: group.store.summary().revision,
    };
    while !group.stop.has_begun() {
        group.stop.tick(PERIOD);
        kv_alloc::adopt();
        if !may_run(group) {
            schedule = Schedule::default();
            continue;
        }
        let before = sample(group.memory.defragmenter.resident_bytes());
        schedule.note(before);
        if schedule.is_due(before) {
            let has_made_pass = compact(group);
            let after = Sample { revision: before.revision, ..sample(resident_bytes()) };
            schedule.rest(after, has_made_pass, group.store.view().has_long_pin());
        }
    }
}

fn may_run(group: &Group) -> bool {
    // A node that loads its first snapshot has published nothing.
    let has_state = group.store.keys().is_some_and(|view| view.published() > 0);
    has_state && group.memory.defragmenter.is_enabled() && !group.stop.has_begun()
}

fn counted_bytes(group: &Group) -> u64 {
    group.store.view().memory_bytes() + group.store.budget.used() as u64
}

/// Makes passes until one has reached the goal, or has gained little. Returns whether it has made
/// any.
fn compact(group: &Group) -> bool {
    let state = &group.memory.defragmenter;
    let mut least_unused = u64::MAX;
    let mut passes_without_gain = 0;
    while may_run(group) {
        kv_alloc::adopt();
        let Some(mut plan) = plan(group) else { break };
        let unused = (plan.active_bytes as u64).saturating_sub(counted_bytes(group));
        let has_gained = unused + GAIN.at(counted_bytes(group)) < least_unused;
        passes_without_gain = if has_gained { 0 } else { passes_without_gain + 1 };
        least_unused = least_unused.min(unused);
        if passes_without_gain == MAX_PASSES_WITHOUT_GAIN {
            break;
        }
        state.begin();
        let moved = Heap::scope(|heap| pass(group, &mut plan, heap));
        if moved < GAIN.at(counted_bytes(group)) / 8 {
            release_and_list(group);
            break;
        }
    }
    state.end();
    least_unused != u64::MAX
}

/// Frees the empty areas, and returns the others. The workers and the thread of the scripts own all
/// lasting blocks.
fn release_and_list(group: &Group) -> Vec<Vec<Area>> {
    fn own_areas() -> Vec<Area> {
        // Each of the three calls visits all areas, so other fibers run between them.
        for _ in 0..2 {
            kv_alloc::release();
            fiber_runtime::yield_now();
        }
        kv_alloc::areas()
    }
    let mut areas = on_each_worker(own_areas);
    areas.push(group.scripts.thread.offload(own_areas));
    areas
}

/// Returns `None` if the areas are within the goal.
fn plan(group: &Group) -> Option<Plan> {
    let copy_bytes = COPIED.at(counted_bytes(group)) as usize;
    let areas = release_and_list(group);
    let goal_bytes = GOAL.at(counted_bytes(group)) as usize;
    offload(|| {
        // The pool keeps its last thread, which may have read much of the log.
        kv_alloc::release();
        let active_bytes: usize = areas.iter().flatten().map(|area| area.bytes).sum();
        (active_bytes > goal_bytes).then(|| Plan::new(areas.concat(), copy_bytes))
    })
}

/// Returns the bytes that it has moved.
fn pass(group: &Group, plan: &mut Plan, heap: &Heap) -> u64 {
    let mut pass = Defragmentation::default();
    let mut is_busy = true;
    let mut moved_bytes = 0;
    let first_revision = group.store.view().published();
    while !pass.is_done() && may_run(group) {
        let is_contested = pass.unfinished.is_some_and(|revision| revision > first_revision) && group.leads();
        let mut turn = |length: Duration| {
            let end = time::now() + length;
            while !pass.is_done() && time::now() < end {
                heap.fill(|| {
                    pass.step(&group.store.view(), STEP_BYTES, &mut |at, length| plan.moves(at, length))
                });
            }
        };
        let worked = if is_contested {
            let began = time::now();
            group.without_pending_writes(|| turn(CONTESTED_TURN));
            time::now() - began
        } else {
            let began = cpu_time(ClockId::ThreadCPUTime);
            turn(TURN);
            cpu_time(ClockId::ThreadCPUTime) - began
        };
        moved_bytes += pass.moves.bytes;
        group.memory.defragmenter.count(std::mem::take(&mut pass.moves));
        is_busy = pause(if is_busy || is_contested { worked * BUSY_PAUSE_FACTOR } else { worked / 2 });
    }
    moved_bytes
}

/// Sleeps, and returns whether the node has used a quarter of a core meanwhile.
fn pause(length: Duration) -> bool {
    let began = time::now();
    let used = cpu_time(ClockId::ProcessCPUTime);
    time::sleep(length);
    4 * cpu_time(ClockId::ProcessCPUTime).saturating_sub(used) > time::now() - began
}

fn cpu_time(clock: ClockId) -> Duration {
    clock_gettime(clock).try_into().unwrap_or_default()
}

/// For a simulated host, whose runs must not depend on addresses: moves a random half of all blocks
/// after each change, in steps of random sizes and at random moments.
pub(super) fn run_at_random(group: &Group) {
    let mut revision = 0;
    while !group.stop.has_begun() {
        group.stop.tick(PERIOD);
        let before = std::mem::replace(&mut revision, group.store.summary().revision);
        let mut random = SplitMix64::new(revision << 8 ^ group.id().0);
        let mut pass = Defragmentation::default();
        while revision != before && !pass.is_done() && may_run(group) {
            time::sleep(Duration::from_micros(random.below_or_equal(20_000)));
            let work_bytes = 1 << (6 + random.below_or_equal(10));
            pass.step(&group.store.view(), work_bytes, &mut |_, _| random.next().is_multiple_of(2));
            group.memory.defragmenter.count(std::mem::take(&mut pass.moves));
        }
    }
}
