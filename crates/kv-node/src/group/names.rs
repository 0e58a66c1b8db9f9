//! Each node builds the index of key names that repeated `KEYS prefix*` commands have asked for.
//!
//! `KEYS` leaves the sorting to a background job, because it may be part of a script that holds all
//! writes.

use std::time::Duration;

use super::Group;

/// How often a node looks whether an index is wanted.
const PERIOD: Duration = Duration::from_secs(1);

/// Builds the wanted indices. Returns when the node stops.
pub(super) fn index_names(group: &Group) {
    while !group.stop.has_begun() {
        group.store.view().index_names();
        group.stop.tick(PERIOD);
    }
}
