//! RPC on fibers: frames, health-checked channels, pools, generated services.
//!
//! Calls look like function calls and block their fiber, never a thread. One connection per peer
//! carries many calls at once. Each call has a deadline and ends with a reply, as *not sent*, or as
//! *outcome unknown* ([`CallError`]). No call is retried unless the program asks for it.
//!
//! Modules in reading order, along the path of a call:
//!
//! | module | what it is |
//! |---|---|
//! | [`call`], [`metadata`] | a call's request and reply, and the trait of everything that can make calls |
//! | [`frame`], [`compress`] | bytes on the wire: header, decoder, gathering encoder |
//! | [`channel`] | client side: calls by id, reader, writer and driver fiber of a connection |
//! | [`client`] | pending calls, batches, retries, hedging |
//! | [`balance`] | one caller over several peers |
//! | [`handshake`], [`stream`] | the start of a connection; calls with many messages |
//! | [`health`], [`backoff`] | whether the peer is alive (a pure state machine), and when to reconnect |
//! | `grpc` | with the feature `grpc`: HTTP/2 as a second wire below the same calls |
//! | [`pool`] | channels by peer |
//! | [`server`] | accept, decode, dispatch, reply; limits |
//! | [`service`], [`typed`] | the methods of a server; messages instead of bytes |
//! | [`intercept`], [`metrics`], [`trace`] | around calls: authentication, logs, figures, spans across processes |
//! | [`reflection`], [`diagnostics`], [`builtin`] | schemas and figures of a server, and the services that publish them |
//! | [`error`], [`status`] | how calls fail |
//!
//! # Example
//!
//! ```
//! use std::time::Duration;
//!
//! use fiber_rpc::{Bytes, CallContext, Channel, ChannelConfig, Server, Service, Status};
//! use fiber_runtime::{Runtime, time};
//!
//! struct Echo;
//!
//! impl Service for Echo {
//!     fn name(&self) -> &str {
//!         "moon.Echo"
//!     }
//!     fn call(&self, _cx: &CallContext, method: &str, payload: Bytes) -> Result<Bytes, Status> {
//!         match method {
//!             "Echo" => Ok(payload),
//!             _ => Err(Status::unknown_method(self.name(), method)),
//!         }
//!     }
//! }
//!
//! // SAFETY: no fiber waits while it uses a thread-local.
//! let runtime = unsafe { Runtime::builder().workers(1).start() }.unwrap();
//! runtime.block_on(|| {
//!     let address = "127.0.0.1:0".parse().unwrap();
//!     let server = Server::builder().service(Echo).bind(address).unwrap().spawn();
//!
//!     let channel = Channel::new(server.local_addr(), ChannelConfig::default());
//!     let deadline = time::now() + Duration::from_secs(5);
//!     let reply = channel.call("moon.Echo", "Echo", Bytes::from("hello"), deadline).unwrap();
//!     assert_eq!(reply, "hello");
//!
//!     channel.close();
//!     server.shutdown(deadline);
//! });
//! ```
//!
//! With a `.proto` file, `fiber-rpc-build` in build.rs and [`include_proto!`], clients and services
//! are typed; see `examples/friend_rpc.rs`.
#![cfg_attr(not(test), forbid(unsafe_code))]

// The generated code of the built-in services calls this crate by its name.
extern crate self as fiber_rpc;

pub mod backoff;
pub mod balance;
pub mod builtin;
pub mod call;
pub mod channel;
pub mod client;
pub mod compress;
mod deadline;
pub mod diagnostics;
mod disconnect;
pub mod error;
mod flow;
pub mod frame;
mod frame_io;
#[cfg(feature = "grpc")]
mod grpc;
pub mod handshake;
pub mod health;
pub mod intercept;
mod message;
pub mod metadata;
pub mod metrics;
mod outbox;
pub mod pool;
pub mod reflection;
mod request;
pub mod server;
pub mod service;
mod signalled;
pub mod status;
pub mod stream;
mod target;
#[cfg(test)]
mod testing;
pub mod tls;
pub mod trace;
mod trace_context;
mod traffic;
mod transport;
pub mod typed;

pub use bytes::Bytes;

pub use balance::{BalanceConfig, Balanced, OutlierConfig, PeerStats, Policy};
pub use call::{CallOptions, Caller, Readiness, Reply, Request};
pub use channel::{
    Channel, ChannelConfig, ChannelStats, ClientStream, Login, LoginCalls, Protocol, StateChange,
    StateChanges, StreamEnd, StreamReceiver, StreamSender,
};
pub use client::{
    Batch, BatchError, BudgetConfig, Hedge, HedgeConfig, HedgeDelay, HedgeStats, PendingCall, PendingMessage,
    Retry, RetryConfig, RetryStats, Tried,
};
pub use compress::Compression;
pub use error::{CallError, NotSent, Unknown};
pub use health::{ChannelState, HealthConfig};
pub use metadata::Metadata;
pub use pool::{Lease, Pool, PoolConfig, PoolStats, PooledCaller};
pub use reflection::MethodKind;
pub use server::{
    Admission, Incoming, Outgoing, Reservation, Server, ServerBuilder, ServerHandle, ServerLimits,
    ServerStats, ShutdownReport,
};
pub use service::{CallContext, Dispatch, Service};
pub use status::{Code, Status};
pub use target::{InvalidTarget, Target};

/// Compiles the program of the tutorial with the other examples of the documentation.
#[cfg(doctest)]
#[doc = include_str!("../docs/rpc.md")]
struct Page;

/// Includes the code that `fiber_rpc_build::compile` generated for a package.
///
/// ```text
/// pub mod echo {
///     fiber_rpc::include_proto!("moon.echo");
/// }
/// ```
#[macro_export]
macro_rules! include_proto {
    ($package:literal) => {
        include!(concat!(env!("OUT_DIR"), "/", $package, ".rs"));
    };
}
