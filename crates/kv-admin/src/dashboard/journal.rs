//! `Journal`: the history of the dashboard, to which other parts add events.

use std::sync::Arc;

use fiber_runtime::sync::Spin;
use kv_node::group::Group;
use kv_node::verdict::Vitals;
use kv_process::runtime::date::unix_time;

use super::events::Event;
use super::history::History;

pub struct Journal {
    group: Arc<Group>,
    history: Spin<History>,
}

impl Journal {
    pub fn new(group: &Arc<Group>) -> Arc<Journal> {
        Arc::new(Journal { group: Arc::clone(group), history: Spin::default() })
    }

    /// Milliseconds since 1970 by the clock of the cluster, on which the members agree.
    pub fn cluster_time_ms(&self) -> u64 {
        let date_ms = unix_time().as_millis() as u64;
        date_ms.saturating_add_signed(self.group.clock_offset_ms())
    }

    /// Adds a sentence to the events of the dashboard.
    pub fn note_event(&self, text: String) {
        let event = Event::info(self.cluster_time_ms(), self.group.id().0, text);
        self.history.lock(|history| history.add_event(event));
    }

    /// As [`Self::note_event`], for something that went wrong.
    pub fn note_warning(&self, text: String) {
        let event =
            Event { is_warning: true, ..Event::info(self.cluster_time_ms(), self.group.id().0, text) };
        self.history.lock(|history| history.add_event(event));
    }

    /// Returns the vitals in the last report of a member.
    pub(crate) fn last_vitals(&self, node: u64) -> Option<Vitals> {
        self.history.lock(|history| Some(history.reports.get(&node)?.vitals.clone()))
    }

    /// Whether the last report of some member says that the store has shards.
    pub(super) fn has_sharded_node(&self) -> bool {
        self.history.lock(|history| history.reports.values().any(|report| report.vitals.is_sharded))
    }

    pub(super) fn with_history<T>(&self, work: impl FnOnce(&mut History) -> T) -> T {
        self.history.lock(work)
    }
}
