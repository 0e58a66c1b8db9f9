//! The formula of `docs/operate/sizing.md`, by which a node in a container chooses its limits:
//!
//! ```text
//!   memory = 1.5 × max_memory + memory_budget + 72 MiB
//! ```

use kv_config::Settings;
use kv_process::metrics::process::container_memory_bytes;
use kv_values::budget::default_limit;

/// What the program, its tables of fixed size and the allocator take.
const BASE_BYTES: usize = 72 << 20;

/// The least `memory_budget` that a conf file may have.
const MIN_BUDGET_BYTES: usize = 8 << 20;

/// Sets the limits that the configuration leaves open, for a container of `container_bytes`.
pub(super) fn fit_into_container(settings: &mut Settings, container_bytes: u64) {
    let memory = container_bytes as usize * settings.container_memory_percent / 100;
    if memory == 0 {
        return;
    }
    let usual = Settings::default().max_subscriber_backlog_bytes;
    if settings.max_memory == 0 && settings.max_subscriber_backlog_bytes != usual {
        // A larger backlog for subscribers must not lower the limit of the data.
        let own = std::mem::replace(&mut settings.max_subscriber_backlog_bytes, usual);
        fit_into_container(settings, container_bytes);
        settings.memory_budget = budget_bytes(settings, settings.max_memory);
        settings.max_subscriber_backlog_bytes = own;
        return;
    }
    let given = (settings.max_memory, settings.memory_budget);
    // In a small container the data still gets an eighth, at the cost of the budget.
    let least_data = memory.div_ceil(8);
    let left_by = |data: usize| memory.saturating_sub(peak_bytes(data) + BASE_BYTES);
    // A given `max_memory` that leaves no usable budget only gets the warning below.
    let is_usable = settings.max_memory > 0 && left_by(settings.max_memory) >= 4 * MIN_BUDGET_BYTES;
    let data = if is_usable { settings.max_memory } else { least_data };
    if settings.memory_budget == 0 && needed_bytes(settings, data) > memory {
        settings.memory_budget = left_by(data).max(MIN_BUDGET_BYTES);
    }
    if settings.max_memory == 0 {
        settings.derives_max_memory = true;
        settings.max_memory = most_data(settings, memory).max(least_data);
    }
    let max_memory = settings.max_memory;
    if given != (max_memory, settings.memory_budget) {
        let memory_budget = budget_bytes(settings, max_memory);
        tracing::info!(container_bytes, max_memory, memory_budget, "the limits on memory follow the cgroup");
    }
    let needed = needed_bytes(settings, max_memory);
    if needed > memory {
        tracing::warn!(
            "the node may need {needed} bytes, and has {memory} in its cgroup: \
             raise that limit, or lower max_memory or memory_budget"
        );
    }
}

/// The node's share of its container's memory; `None` without a limit.
pub(super) fn container_share(settings: &Settings) -> Option<u64> {
    let percent = settings.container_memory_percent as u64;
    container_memory_bytes().filter(|_| percent > 0).map(|bytes| bytes * percent / 100)
}

/// What the container leaves beside the budget and the base.
pub(super) fn room_for_data(settings: &Settings) -> u64 {
    let others = budget_bytes(settings, settings.max_memory) + BASE_BYTES;
    container_share(settings).map_or(u64::MAX, |bytes| bytes.saturating_sub(others as u64))
}

/// The data with the values that a snapshot keeps, and with the gaps between values.
fn peak_bytes(data: usize) -> usize {
    data + data.div_ceil(2)
}

fn needed_bytes(settings: &Settings, max_memory: usize) -> usize {
    peak_bytes(max_memory) + budget_bytes(settings, max_memory) + BASE_BYTES
}

pub(super) fn budget_bytes(settings: &Settings, max_memory: usize) -> usize {
    let range = settings.budget_range();
    default_limit(max_memory as u64).clamp(*range.start(), *range.end())
}

/// The largest `max_memory` that fits, by binary search; 0 if none does.
fn most_data(settings: &Settings, memory: usize) -> usize {
    let steps = (0..=memory.ilog2()).rev().map(|bit| 1 << bit);
    steps.fold(0, |data, step| if needed_bytes(settings, data + step) <= memory { data + step } else { data })
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use kv_config::Config;

    use super::*;

    /// Returns `max_memory` and the budget, all in MiB.
    fn limits(container: u64, lines: &str) -> (usize, usize) {
        let text = format!("node0ip=127.0.0.1\nnode0port=7000\n{lines}");
        let mut settings = Config::parse(Path::new("t.conf"), &text, [], []).unwrap().0.settings;
        fit_into_container(&mut settings, container << 20);
        (settings.max_memory >> 20, budget_bytes(&settings, settings.max_memory) >> 20)
    }

    #[test]
    fn a_larger_backlog_for_subscribers_gets_only_the_memory_that_the_data_leaves() {
        let raised = "max_subscriber_backlog_bytes=512MiB";
        assert_eq!(limits(1024, raised), limits(1024, ""));
        assert_eq!(limits(8192, &format!("{raised}\nmax_memory=100MiB")), (100, 1536));
        assert_eq!(limits(1024, &format!("{raised}\nmax_memory=100MiB")), (100, 802));
    }

    #[test]
    fn the_limits_are_those_of_the_table_in_the_manual() {
        let manual = include_str!("../../../../docs/operate/sizing.md");
        for container in [128, 256, 512, 1024, 4096, 16_384] {
            let (data, budget) = limits(container, "");
            let row = format!("| {container} | {data} | {budget} |");
            assert!(manual.contains(&row), "{row}");
        }
    }

    #[test]
    fn what_the_conf_file_sets_stays() {
        assert_eq!(limits(1024, "max_memory=900MiB"), (900, 225));
        assert_eq!(limits(256, "max_memory=64MiB"), (64, 88));
        assert_eq!(limits(1024, "memory_budget=352MiB"), (400, 352));
        assert_eq!(limits(1024, "container_memory_percent=50"), limits(512, ""));
        assert_eq!(limits(1024, "container_memory_percent=0").0, 0);
        assert_eq!(limits(1024, "max_memory=0").0, 0);
    }
}
