//! Clients and messages of the built-in services of a server: [`Reflection`](crate::reflection) and
//! [`Diagnostics`](crate::diagnostics), as their .proto files define them.
#![allow(missing_docs)]

mod reflection;

#[cfg(feature = "grpc")]
pub use crate::server::grpc_services::health;

include!("generated/moon.rpc.rs");
