//! The calls that only nodes make. `wire` has those that clients make, too.

pub(crate) mod forward;
pub(crate) mod owners;
pub(crate) mod ticks;
