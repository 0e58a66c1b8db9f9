//! Follows the resident size of the process, which can exceed all that the node counts.
//!
//! The allocator keeps free pages until their thread allocates again, so the workers return them
//! when many have gathered. Pages that removed keys have left partly filled cannot be returned, so
//! in a container the data may grow only by what is really free.

use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::{FiberBuilder, Handle};

use crate::conf::Settings;
use crate::group::Group;
use crate::metrics::process::{container_memory_bytes, kernel_bytes};
use crate::runtime::{in_background, release_memory};

const PERIOD: Duration = Duration::from_millis(200);

/// This part of a container stays free for clients, and for what one period may allocate.
const RESERVED_SHARE: u64 = 8;

/// Free pages are returned when the uncounted memory has grown by so many bytes, and by this part
/// of the resident size: a release visits every page.
const MIN_GROWTH_BYTES: u64 = 32 << 20;
const GROWTH_SHARE: u64 = 8;

/// Large values are freed in the background, so a release is repeated after 1, 2, 4, … periods, up
/// to so many.
const LAST_REPEAT: u32 = 64;

/// Starts a fiber that ends with the group. A simulated host has no resident size.
pub(super) fn follow(group: &Arc<Group>, settings: &Settings) {
    if fiber_runtime::sim::is_simulated() {
        return;
    }
    let percent = settings.container_memory_percent as u64;
    let container = container_memory_bytes().filter(|_| percent > 0).map(|bytes| bytes * percent / 100);
    let group = Arc::clone(group);
    in_background("resident").spawn(move || run(&group, container.map(Container::new))).detach();
}

fn run(group: &Group, mut container: Option<Container>) {
    let mut uncounted = Uncounted { least: resident_bytes(), periods: None };
    while !group.stop.has_begun() {
        let data = group.store.view().memory_bytes();
        let resident = resident_bytes();
        if let Some(container) = &mut container {
            group.memory.set_ceiling(data + container.free_bytes(resident));
        }
        if uncounted.needs_release(resident, data + group.store.budget.used() as u64) {
            for worker in 0..Handle::current().workers() {
                let _ = FiberBuilder::new().worker(worker).spawn(release_memory).join();
            }
        }
        group.stop.tick(PERIOD);
    }
}

/// Without the pages of files, which the kernel drops before it ends a process.
fn resident_bytes() -> u64 {
    kernel_bytes("/proc/self/status", "RssAnon:")
}

/// The memory limit of the node's cgroup.
struct Container {
    bytes: u64,
    has_warned: bool,
}

impl Container {
    fn new(bytes: u64) -> Container {
        Container { bytes, has_warned: false }
    }

    /// Returns by how much the data may grow, and warns when that becomes little.
    fn free_bytes(&mut self, resident_bytes: u64) -> u64 {
        let reserved = self.bytes / RESERVED_SHARE;
        let free = (self.bytes - reserved).saturating_sub(resident_bytes);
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
    /// Its smallest size since it has last grown enough for a release.
    least: u64,
    /// Periods since then, while releases are repeated.
    periods: Option<u32>,
}

impl Uncounted {
    /// Takes the figures of one period.
    fn needs_release(&mut self, resident: u64, counted: u64) -> bool {
        let bytes = resident.saturating_sub(counted);
        if bytes >= self.least + MIN_GROWTH_BYTES.max(resident / GROWTH_SHARE) {
            *self = Uncounted { least: bytes, periods: Some(0) };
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
    fn memory_that_cannot_be_returned_costs_only_a_few_releases() {
        let mut uncounted = Uncounted { least: 10 * MIB, periods: None };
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
