//! What a node writes for Redis: RDB files, and the commands for a Redis replica.
//!
//! ```text
//!   store ──► snapshot, then rounds ──► replica
//! ```
//!
//! A replica does not get the commands of clients, but what makes one state of the store into a
//! later one. Redis 7.0 has all of these commands but `HPEXPIREAT` and `XNACK`.

mod commands;
mod round;
mod snapshot;
mod streams;
mod values;

pub use commands::Commands;
pub use round::write_round;
pub use snapshot::{Remainder, write_for_replica, write_replayed, write_snapshot};

/// The commands that a replica must know under these names. It discards a round that has another.
#[rustfmt::skip]
pub const COMMANDS: [&str; 32] = [
    "MULTI", "EXEC", "SELECT", "PING", "PUBLISH", "SWAPDB", "FLUSHDB", "FUNCTION", "UNLINK", "PEXPIREAT",
    "PERSIST", "SET", "SETRANGE", "HSET", "HDEL", "SADD", "SREM", "ZADD", "ZREM", "LPUSH", "RPUSH", "LSET",
    "LINSERT", "LTRIM", "LREM", "XADD", "XTRIM", "XDEL", "XSETID", "XGROUP", "XCLAIM", "XACK",
];

/// The command for TTLs of fields. It is sent outside of rounds, so a replica may lack it.
pub const FIELD_TTL_COMMAND: &str = "HPEXPIREAT";
