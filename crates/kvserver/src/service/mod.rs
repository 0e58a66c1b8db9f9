//! The key-value service over fiber-rpc: how nodes forward to the leader, and what clerks call.

mod backup;
mod members;
mod server;

pub(crate) mod client;
pub(crate) mod gate;
pub(crate) mod health;
pub(crate) mod login;
pub(crate) mod programs;
pub(crate) mod watch;

pub use server::KvService;

/// Messages, client and server made from `proto/kv.proto`.
#[allow(missing_docs, reason = "the messages are documented in their .proto file")]
pub mod proto {
    fiber_rpc::include_proto!("moon.kv");
}
