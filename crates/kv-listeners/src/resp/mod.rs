//! The Redis listener: RESP2 and RESP3 on fibers.
//!
//! A connection is one fiber. It reads, decodes every complete request of the read, hands them to
//! the node as one batch, and sends all replies at once:
//!
//! ```text
//!   socket ──► decode ──► redis::find ──► NodeApi::run     (one batch) ──► encode ──► socket
//!                              └─ local commands are answered in their place ─┘
//! ```
//!
//!
//! A client may send any number of requests before it reads the replies: `backlog` has what waits
//! then, and its limits.
//!
//! `push` has blocked clients, subscribers and client-side caching.
//!
//! `replication` serves real Redis servers as replicas.
//!
//! `docs/reference/redis-commands.md` lists the commands, and `docs/reference/ports.md` the ports
//! that take them.

pub mod server;

mod state;

mod ports;

mod config;

mod metrics;

mod client;
mod inbox;

mod connection;

mod pipeline;

mod client_ids;

mod other_nodes;

mod access;

mod sentinel_clients;

mod denials;

mod backlog;

pub mod decode;

mod local;

mod reply;

mod replication;

mod slow;

mod push;

mod pause;

mod hold;
mod hot_keys;

mod drain;

mod totals;

mod latency;

mod statistics;

mod settings;

pub mod encode;
mod error_line;
pub mod lifecycle;
pub mod rdb_file;

pub use decode::{Limits, ProtocolError};
pub use encode::Version;

pub use local::memory;
pub use server::{Config, Server, ServerHandle};
pub use statistics::{CommandTotals, SlowCommand, Statistics};
