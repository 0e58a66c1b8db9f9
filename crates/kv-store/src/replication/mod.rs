//! The data of Redis' replication protocol, in both directions. The connections are in `kvserver`.
//!
//! ```text
//!   master ──► stream ──► redis/follow.rs ──► store ──► snapshot, then rounds ──► replica
//! ```
//!
//! A replica does not get the commands of clients, but what makes one state of the store into a
//! later one. Redis 7.0 has all of these commands but `HPEXPIREAT` and `XNACK`.

pub mod append_only;
pub mod stream;

mod commands;
mod round;
mod snapshot;
mod streams;
mod values;

pub use commands::Commands;
pub use round::write_round;
pub(crate) use snapshot::write_replayed;
pub use snapshot::{Remainder, write_for_replica, write_snapshot};

/// The commands that a replica must know under these names. It discards a round that has another.
#[rustfmt::skip]
pub const COMMANDS: [&str; 32] = [
    "MULTI", "EXEC", "SELECT", "PING", "PUBLISH", "SWAPDB", "FLUSHDB", "FUNCTION", "UNLINK", "PEXPIREAT",
    "PERSIST", "SET", "SETRANGE", "HSET", "HDEL", "SADD", "SREM", "ZADD", "ZREM", "LPUSH", "RPUSH", "LSET",
    "LINSERT", "LTRIM", "LREM", "XADD", "XTRIM", "XDEL", "XSETID", "XGROUP", "XCLAIM", "XACK",
];

/// The command for TTLs of fields. It is sent outside of rounds, so a replica may lack it.
pub const FIELD_TTL_COMMAND: &str = "HPEXPIREAT";
