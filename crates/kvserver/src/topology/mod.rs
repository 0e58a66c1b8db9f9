//! Which shards there are, and which of them owns each slot.
//!
//! - `lineups`: the members and leaders in the map. `requests`: what operators ask for and see.
//! - `auditor`: checks that each slot has one owner, and makes `corrections`. `inquiries`: how
//!   nodes learn the result.
//! - `backup`: one backup of all shards.

pub(crate) mod auditor;
pub(crate) mod backup;
pub(crate) mod corrections;
pub(crate) mod inquiries;
pub(crate) mod lineups;
pub(crate) mod requests;
