//! A replicated, linearizable key-value store: the state machine on `raft-core`, its client
//! protocols, its programs.
//!
//! The path of a request: a protocol server (`resp`, `http`, or `service` over fiber-rpc) decodes
//! it into [`command::Request`]s, gives the batch to a [`command::Backend`], and encodes the
//! answers in the same order.
#![deny(unsafe_code)]

pub mod config;
#[doc(hidden)]
pub mod ctl;
pub mod http;
pub mod logging;
pub mod metrics;
pub mod node;
pub mod resp;
pub mod service;
pub mod traces;

mod background;
mod compat;
mod date;
mod durable;
mod front;
mod group;
mod hazards;
mod members;
mod panics;
mod peers;
mod runtime;
mod shards;
mod stop;
mod stream;

pub use compat::{clerk, command, store};
