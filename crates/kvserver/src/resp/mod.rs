//! The Redis door: RESP2 and RESP3 on fibers.
//!
//! A connection is one fiber. It reads, decodes every complete request of the read, hands them to
//! the node as one batch, and sends all replies at once:
//!
//! ```text
//!   socket ──► decode ──► command table ──► Backend::execute (one batch) ──► encode ──► socket
//!                              └── local commands are answered in their place ──┘
//! ```
//!
//! A client may send any number of requests before it reads the replies: `backlog` has what waits
//! then, and its limits.
//!
//! What is not here: types other than strings, pub/sub. `docs/redis-commands.md` lists
//! what there is. Every node takes every command. `-MOVED` is sent only by a follower that does not
//! forward (`forward=off`).

pub mod server;

mod connection;

mod access;

mod denials;

mod backlog;

pub mod decode;

pub(crate) mod table;

pub(crate) mod syntax;

mod subcommand;

mod data;

mod local;

mod reply;

mod slow;

pub(crate) mod monitor;

mod totals;

#[cfg(test)]
mod manual;

pub mod encode;

pub(crate) use access::check_reserved;
pub(crate) use local::COMPATIBLE_REDIS;

pub(crate) use decode::split_line;
pub use decode::{Limits, ProtocolError};
pub use encode::Version;
pub use server::{Config, Server, ServerHandle};

/// Whether there is a command with this name.
pub(crate) fn is_command(name: &[u8]) -> bool {
    command_name(name).is_some()
}

/// The name of a command as the table has it, in lower case.
pub(crate) fn command_name(name: &[u8]) -> Option<&'static str> {
    table::find(name).map(|(_, spec)| spec.name)
}
