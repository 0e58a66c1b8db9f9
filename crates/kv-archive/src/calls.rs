//! The calling side of `KvArchive`, and what its JSON holds.

use std::time::Instant;

use fiber_rpc::{CallError, Channel, Code, Status};
use kv_protocol::slots;
use raft_core::core::Index;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub const SERVICE: &str = "moon.kv.KvArchive";

/// Takes the name of a log object or null, and returns why the receiver does not find it, or null.
pub const FIND: &str = "Find";

/// Takes the number of an order or null for a new one, and returns its [`Order`].
pub const BASE: &str = "Base";

/// The state of a request for a new base.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Order {
    /// The receiver is not the writer, or has forgotten the order.
    Redirect,
    /// Ask again with this number.
    Open(u64),
    /// A base with this last entry was read back, and the log continues it.
    Done(Index),
    Failed(String),
}

/// Calls a method of the service.
///
/// # Errors
/// The call has failed.
pub fn call<T: DeserializeOwned>(
    channel: &Channel,
    method: &'static str,
    request: &impl Serialize,
    deadline: Instant,
) -> Result<T, CallError> {
    let answer = channel.call(SERVICE, method, slots::encode(request), deadline)?;
    serde_json::from_slice(&answer)
        .map_err(|error| CallError::Remote(Status::new(Code::Internal, error.to_string())))
}
