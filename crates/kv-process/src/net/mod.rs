//! Connections, plain or encrypted, outgoing HTTP, and calls that are retried.

pub mod attempts;
pub mod http_client;
pub mod stream;
