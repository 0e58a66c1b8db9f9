//! Follows the resident size of the process, which can exceed all that the node counts.
//!
//! - The allocator keeps free pages until their thread allocates again, so the workers return them
//!   when many have gathered.
//! - `defragmenter` empties the pages that removed values have left partly filled, and `schedule`
//!   decides when.
//! - `pressure` slows writes that add memory faster than a snapshot or defragmentation frees it.
//! - In a container, a leader lets the data grow only by what is really free. A follower cannot
//!   refuse an entry, so it nearly stops applying them before the container is full.

mod defragmenter;
mod pressure;
mod schedule;

use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::sim::is_simulated;
use fiber_runtime::{FiberBuilder, Handle, time};
use kv_config::Settings;
use kv_node::group::Group;
use kv_node::group::memory_throttle::Throttled;
use kv_process::metrics::process;
use kv_process::runtime::in_background;
use kv_values::budget::Part;

use pressure::{Pressure, Sample};

const PERIOD: Duration = Duration::from_millis(200);

/// The period for some samples after the throttle has held, or the resident size has grown by
/// [`FAST_GROWTH_BYTES`] between two of them.
const SHORT_PERIOD: Duration = Duration::from_millis(10);
const SHORT_PERIODS: u32 = 50;
const FAST_GROWTH_BYTES: u64 = 1 << 20;

/// This part of a container stays free for clients, and for what one period may allocate.
const RESERVED_SHARE: u64 = 8;

/// A follower that does not apply holds entries of up to this part of its budget.
const BACKLOG_SHARE: u64 = 4;

/// The growth of uncounted memory, in bytes and as a part of the resident size, that is required
/// before free pages are returned: a release visits every page.
const MIN_GROWTH_BYTES: u64 = 32 << 20;
const GROWTH_SHARE: u64 = 8;

/// The growth that is required on a witness, which has few pages.
const WITNESS_GROWTH_BYTES: u64 = 2 << 20;

/// The number of periods before the last repeat of a release. Large values are freed in the
/// background, so a release is repeated after 1, 2, 4, … periods.
const LAST_REPEAT: u32 = 64;

/// Starts two fibers that end with the group.
pub(super) fn follow(group: &Arc<Group>, settings: &Settings) {
    let container = super::sizing::container_share(settings);
    let watched = Arc::clone(group);
    in_background("resident").spawn(move || run(&watched, container.map(Container::new))).detach();

    group.memory.defragmenter.set_enabled(settings.activedefrag);
    let defragment = if is_simulated() { defragmenter::run_at_random } else { defragmenter::run };
    let group = Arc::clone(group);
    FiberBuilder::new()
        .name("defragment")
        .worker(kv_process::runtime::HOME)
        .spawn(move || defragment(&group))
        .detach();
}

fn run(group: &Group, mut container: Option<Container>) {
    let min_growth = if group.config.is_witness { WITNESS_GROWTH_BYTES } else { MIN_GROWTH_BYTES };
    let mut uncounted = Uncounted { min_growth, least: resident_bytes(), periods: None };
    let mut pressure = Pressure::default();
    let mut sampled_at = time::now();
    let mut short_periods: u32 = 0;
    let mut follows = false;
    while !group.stop.has_begun() {
        let data = group.store.view().memory_bytes();
        let budget = group.store.budget.used() as u64;
        // A simulated host has no resident size.
        let resident = if is_simulated() { data + budget } else { resident_bytes() };
        if let Some(container) = &mut container {
            group.memory.set_ceiling(data + container.free_bytes(resident));
        }
        let defragmenter = &group.memory.defragmenter;
        let defragments = defragmenter.figures().is_running();
        let sample = Sample {
            resident,
            data: data.max(group.memory.limit()),
            buffers: budget.saturating_sub(group.store.budget.part(Part::Replaced) as u64),
            container: container.as_ref().map(Container::usable_bytes),
            will_free: group.store.view().has_long_pin() || defragments,
            copies: if defragments { defragmenter::COPIED.at(data + budget) } else { 0 },
        };
        let before = std::mem::replace(&mut sampled_at, time::now());
        let grows_too_fast = pressure.throttles(sample, sampled_at - before);
        let leader = group.replica.get().and_then(|replica| replica.standing().2);
        follows = leader.map_or(follows, |leader| leader != group.id());
        let backlog = group.store.budget.limit() as u64 / BACKLOG_SHARE;
        let overflows = container.as_mut().is_some_and(|it| it.overflows(resident + backlog, data));
        group.memory.throttle.set(throttled(group, grows_too_fast, overflows && follows));

        let is_tense = grows_too_fast || resident >= defragmenter.resident_bytes() + FAST_GROWTH_BYTES;
        short_periods = if is_tense { SHORT_PERIODS } else { short_periods.saturating_sub(1) };
        defragmenter.note_resident(resident);
        if uncounted.needs_release(resident, data + budget) {
            on_each_worker(kv_alloc::release);
        }
        let is_watched =
            short_periods > 0 && (sample.will_free || container.is_some() || group.loading.is_loading());
        group.stop.tick(if is_watched { SHORT_PERIOD } else { PERIOD });
    }
    group.memory.throttle.set(Throttled::Nobody);
}

fn throttled(group: &Group, grows_too_fast: bool, is_full_follower: bool) -> Throttled {
    if grows_too_fast && group.leads() && !group.loading.is_loading() {
        Throttled::Clients
    } else if grows_too_fast || is_full_follower {
        Throttled::Apply
    } else {
        Throttled::Nobody
    }
}

/// Calls `work` on one worker after the other.
fn on_each_worker<T: Send + 'static>(work: fn() -> T) -> Vec<T> {
    let workers = 0..Handle::current().workers();
    workers.filter_map(|worker| FiberBuilder::new().worker(worker).spawn(work).join().ok()).collect()
}

fn resident_bytes() -> u64 {
    process::resident().anonymous_bytes
}

/// The memory limit of the node's cgroup.
struct Container {
    bytes: u64,
    has_warned: bool,
    data_when_full: Option<u64>,
}

impl Container {
    fn new(bytes: u64) -> Container {
        Container { bytes, has_warned: false, data_when_full: None }
    }

    fn usable_bytes(&self) -> u64 {
        self.bytes - self.bytes / RESERVED_SHARE
    }

    /// Whether `needed_bytes` leave less than a quarter of the reserve, and the data has grown
    /// since that began.
    fn overflows(&mut self, needed_bytes: u64, data: u64) -> bool {
        let is_full = needed_bytes > self.bytes - self.bytes / RESERVED_SHARE / 4;
        self.data_when_full = is_full.then(|| self.data_when_full.unwrap_or(data));
        self.data_when_full.is_some_and(|before| data > before + FAST_GROWTH_BYTES)
    }

    /// Returns by how much the data may grow, and warns when that becomes little.
    fn free_bytes(&mut self, resident_bytes: u64) -> u64 {
        let reserved = self.bytes / RESERVED_SHARE;
        let free = self.usable_bytes().saturating_sub(resident_bytes);
        if free < reserved / 8 && !self.has_warned {
            tracing::warn!(
                resident_bytes,
                container_bytes = self.bytes,
                "the container is nearly full, so the data cannot grow even below max_memory: \
                 raise its memory limit, or remove keys"
            );
            self.has_warned = true;
        }
        self.has_warned &= free < reserved;
        free
    }
}

/// The resident memory that is neither data nor part of the budget.
struct Uncounted {
    min_growth: u64,
    /// Its smallest size since it has last grown enough for a release.
    least: u64,
    /// Periods since then, while releases are repeated.
    periods: Option<u32>,
}

impl Uncounted {
    /// Takes the figures of one period.
    fn needs_release(&mut self, resident: u64, counted: u64) -> bool {
        let bytes = resident.saturating_sub(counted);
        if bytes >= self.least + self.min_growth.max(resident / GROWTH_SHARE) {
            *self = Uncounted { least: bytes, periods: Some(0), ..*self };
        }
        self.least = self.least.min(bytes);
        self.periods = self.periods.filter(|periods| *periods < LAST_REPEAT).map(|periods| periods + 1);
        self.periods.is_some_and(u32::is_power_of_two)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn the_data_may_grow_until_an_eighth_of_the_container_is_left() {
        let mut container = Container::new(512 * MIB);
        for (resident, free, has_warned) in
            [(190, 258, false), (445, 3, true), (549, 0, true), (300, 148, false)]
        {
            assert_eq!(container.free_bytes(resident * MIB), free * MIB);
            assert_eq!(container.has_warned, has_warned, "{resident}");
        }
    }

    #[test]
    fn a_full_container_overflows_only_while_its_data_grows() {
        let mut container = Container::new(512 * MIB);
        let samples = [(400, 300), (490, 390), (500, 400), (505, 400), (505, 402), (505, 399), (400, 410)];
        let overflows = samples.map(|(needed, data)| container.overflows(needed * MIB, data * MIB));
        assert_eq!(overflows, [false, false, false, false, true, false, false]);
    }

    #[test]
    fn memory_that_cannot_be_returned_costs_only_a_few_releases() {
        let mut uncounted = Uncounted { min_growth: MIN_GROWTH_BYTES, least: 10 * MIB, periods: None };
        let mut releases = |resident: u64, counted: u64| {
            (0..1000).filter(|_| uncounted.needs_release(resident * MIB, counted * MIB)).count()
        };
        assert_eq!(releases(130, 100), 0);
        assert_eq!(releases(130, 20), 7);
        assert_eq!(releases(130, 20), 0);
        assert_eq!(releases(8100, 8000), 0);
        assert_eq!(releases(8500, 8000), 0, "little beside the data");
        assert_eq!(releases(8500, 4000), 7);
    }
}
