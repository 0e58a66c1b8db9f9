//! Keeps the [budget](kv_store::budget) current: its limit follows `max_memory`, and the end of the
//! log is measured, because the replica holds no charge.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use kv_store::budget::Budget;

use super::Group;

const PERIOD: Duration = Duration::from_secs(1);

impl Group {
    /// See [`Budget::confine`].
    pub(crate) fn confine_budget(&self, range: RangeInclusive<usize>) {
        self.store.budget.confine(range);
        self.current_budget();
    }

    /// Returns the budget, with its limit and the size of the log as of now.
    pub(crate) fn current_budget(&self) -> &Arc<Budget> {
        let log = self.replica.get().map_or(0, |replica| replica.log_memory_bytes());
        self.log_charge.lock(|charge| charge.set(log as usize));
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
