//! The key-value service over fiber-rpc: what clerks call, and how nodes forward to the leader.

mod backup;
mod health;
mod kv;
mod members;
mod programs;
mod renames;
mod server;
mod watch;

pub(crate) mod admission;
pub(crate) mod archive;
pub(crate) mod changes;
pub(crate) mod clients;
pub(crate) mod gate;
pub(crate) mod login;
pub(crate) mod peers;
pub(crate) mod relay;
pub(crate) mod shards;

use std::time::Duration;

use kv_protocol::wire::proto;

pub(crate) use kv::KvService;
pub(crate) use server::options;

/// Time for a call whose caller gave no deadline.
const DEFAULT_DEADLINE: Duration = Duration::from_secs(5);
