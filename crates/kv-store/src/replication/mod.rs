//! The data of Redis' replication protocol, in both directions. The connections are in `kvserver`.
//!
//! ```text
//!   master ──► stream ──► redis/follow.rs ──► store ──► snapshot, then rounds ──► replica
//! ```
//!
//! A replica does not get the commands of clients, but what makes one state of the store into a
//! later one. Redis 7.0 has all of these commands but `HPEXPIREAT` and `XNACK`.

pub mod stream;

mod commands;
mod round;
mod snapshot;
mod streams;
mod values;

pub use commands::Commands;
pub use round::write_round;
pub use snapshot::{Remainder, write_for_replica, write_snapshot};
