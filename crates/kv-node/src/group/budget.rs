//! Keeps the [budget](kv_values::budget) current: its limit follows `max_memory`, and the parts
//! whose owners hold no charge are measured.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::sim::is_simulated;
use kv_values::budget::{Budget, Part};
use kv_values::gauge::{SKETCHES, UNDO_LOGS};

use super::Group;

const PERIOD: Duration = Duration::from_secs(1);

/// The parts of the end of the log, the undo logs, and the remembered sketches.
pub(super) const MEASURED: [Part; 3] = [Part::Log, Part::Replaced, Part::Sketches];

impl Group {
    /// See [`Budget::confine`].
    pub fn confine_budget(&self, range: RangeInclusive<usize>) {
        self.store.budget.confine(range);
        self.current_budget();
    }

    /// Returns the budget, with its limit and the measured parts as of now.
    pub fn current_budget(&self) -> &Arc<Budget> {
        let log = self.replica.get().map_or(0, |replica| replica.log_memory_bytes());
        // All simulations of a process share its gauges.
        let [undo, sketches] =
            [&UNDO_LOGS, &SKETCHES].map(|gauge| if is_simulated() { 0 } else { gauge.bytes() });
        self.measured.lock(|charges| {
            charges
                .iter_mut()
                .zip([log as usize, undo, sketches])
                .for_each(|(charge, bytes)| charge.set(bytes));
        });
        // `CONFIG SET maxmemory 0` does not make the machine larger.
        self.store.budget.follow(match self.memory.limit() {
            0 => self.memory.own_limit(),
            limit => limit,
        });
        &self.store.budget
    }
}

/// Returns when the node stops.
pub(super) fn keep_current(group: &Group) {
    while !group.stop.has_begun() {
        group.current_budget();
        group.stop.tick(PERIOD);
    }
}
