//! The rules of sharding, as pure functions: which slot a key has, which shard owns it, and how it
//! moves. `shards/` gathers the facts and carries the steps out.
//!
//! - `set`: the slot of a key, and sets of slots.
//! - `ownership`: what the log of one shard says about its slots. Only this decides who serves a
//!   key.
//! - `epoch`: the slots of a shard at a place of its log, for watches.
//! - `map`: all shards, and the goal of their slots. Shard 0 has the original. It is only a hint
//!   until a log goes back or a shard is lost.
//! - `replica_set`: the nodes of a shard in the map, for cluster clients.
//! - `audit`: compares these records, and repairs them. `breach`: what it reports. `standing` and
//!   `repair`: what it changes in them. `permit`: what stops a shard that has missed a repair.
//! - `balance`: plans the goals. `limits`: whether a move is admitted, and how large it is.
//!
//! Both records are JSON in [reserved keys](crate::command::reserved), so logs and snapshots need
//! no other format for them.

mod audit;
mod balance;
mod breach;
mod epoch;
pub mod limits;
mod map;
mod ownership;
mod permit;
mod repair;
mod replica_set;
mod set;
mod standing;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

pub use crate::command::error::{Redirect, ShardId};
pub use audit::{Action, Facts, LeaderReport};
pub use breach::{Breach, BreachKind, silence};
pub use epoch::SlotEpoch;
pub use limits::Sizes;
pub use map::{Loss, Map, ReshardRequest, Shard, Task};
pub use ownership::{Decision, Move, Ownership, Phase, Standing, Step};
pub use permit::{PERMIT_TIME, Permit};
pub use replica_set::ReplicaSet;

pub use repair::Rank;
pub use set::{SLOTS, Slots, slot};
pub use standing::Correction;

/// The shard that was the whole cluster before. It keeps the map, the users and the functions.
pub const FIRST_SHARD: ShardId = 0;

/// A revision that leaves its shard has the shard's id from this bit on. Otherwise equal indices of
/// two logs would be equal revisions.
pub const SHARD_BIT: u32 = 48;

/// What a state knows about the owners of all slots.
#[derive(Clone, Debug)]
pub struct Routes {
    pub own: Arc<Ownership>,
    /// Empty in a new shard, until it has got its copy.
    pub map: Arc<Map>,
}

impl Routes {
    /// The shard to ask for a slot. `None` if the map is too old to name one.
    ///
    /// A shard has the newest map before it takes part in a move. So it names an owner that is not
    /// older than itself, and no two shards point at each other.
    pub fn owner(&self, slot: u16) -> Option<ShardId> {
        match &self.own.last {
            _ if self.own.slots.contains(slot) && self.own.is_active() => Some(self.own.shard),
            Some((last, Phase::Released)) if last.number > self.map.finished && last.slots.contains(slot) => {
                Some(last.to)
            }
            _ => self.map.owner(slot).filter(|owner| *owner != self.own.shard),
        }
    }
}

/// A field that 0.3.0 does not know is stored only while it is in use.
fn is_default<T: Default + PartialEq>(field: &T) -> bool {
    *field == T::default()
}

/// The stored form of a record.
pub fn encode(record: &impl Serialize) -> bytes::Bytes {
    serde_json::to_vec(record).expect("the records have only numbers and texts").into()
}

/// Reads what [`encode`] wrote.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    serde_json::from_slice(bytes).map_err(|error| format!("a record of the shards cannot be read: {error}"))
}
