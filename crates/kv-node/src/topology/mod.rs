//! Which shards there are, and which of them owns each slot.
//!
//! - `replica_sets`: the members and leaders in the map.
//! - `corrections`: what the audit of slots changes. `inquiries`: how nodes learn its result.
//! - `check_result`: the result of the comparisons of state hashes.
//! - `backup`: one backup of all shards.

pub mod backup;
pub mod check_result;
pub mod corrections;
pub mod inquiries;
pub mod replica_sets;
