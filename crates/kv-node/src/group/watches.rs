//! Wakes the watches, and the fiber that serves waiting readers of `CHANGES`, after a publication.

use std::time::Duration;

use super::Group;

/// Changes within this time are sent together.
const PAUSE: Duration = Duration::from_millis(1);

/// The pause is longer if there are many watches, because each of them looks at the changes.
const PAUSE_PER_WATCH: Duration = Duration::from_micros(10);

/// Returns when the node stops.
pub(crate) fn notify_watches(group: &Group) {
    while !group.is_stopping() {
        let watches = group.store.changes().relay();
        group.stop.sleep(PAUSE + PAUSE_PER_WATCH * u32::try_from(watches).unwrap_or(u32::MAX));
    }
    // They end.
    group.store.changes().wake_all();
}
