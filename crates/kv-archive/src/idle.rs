//! An *idle* shard replaces its marker only every [`MARKER_PERIOD_MS`]. Its names show that, so a
//! reader knows how long a timeline with a running writer may stand still.

use crate::branches::end_of;
use crate::catalog::Stored;
use crate::format::Kind;

/// The gap between a shard's marker and all other log objects at which the shard is idle.
pub const IDLE_AFTER_MS: u64 = 20_000;

pub const MARKER_PERIOD_MS: u64 = 30_000;

/// For how long the writer may withhold the next marker after the last `objects` of a timeline.
pub fn silence_ms(objects: &[Stored]) -> u64 {
    let Some(end) = end_of(objects).filter(|end| end.is_marker()) else { return 0 };
    let mut others = objects
        .iter()
        .map(|it| it.name)
        .filter(|it| it.kind != Kind::Base && it.last == end.last && *it != end);
    if others.all(|other| end.time_ms - other.time_ms >= IDLE_AFTER_MS) { MARKER_PERIOD_MS } else { 0 }
}
