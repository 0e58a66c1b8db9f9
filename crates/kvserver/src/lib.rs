//! A replicated, linearizable key-value store: the state machine on `raft-core`, its client
//! protocols, its programs.
//!
//! [`node::run`] runs a node. `docs/internals/architecture.md` follows a request through the code.
#![deny(unsafe_code)]

#[doc(hidden)]
pub mod ctl;
pub mod http;
pub mod logging;
pub mod metrics;
#[doc(hidden)]
pub mod redis_server;
pub mod resp;
pub mod service;
pub mod traces;

mod admin;
mod api;
mod archive;
mod attempts;
mod auth;
mod background;
mod bucket;
mod check_result;
mod compat;
mod conf;
mod daemon;
mod date;
mod durable;
mod error;
mod forward;
mod full_status;
mod group;
mod hazards;
mod http_client;
mod lifecycle;
mod listener;
mod members;
mod panics;
mod peers;
mod rdb_file;
mod runtime;
mod shards;
mod sorting;
mod stop;
mod storage;
mod stream;
mod telemetry;
mod topology;
mod verdict;

pub use compat::{clerk, command, config, node, store};

/// For the programs of this package and their tests. Any release may change it.
#[doc(hidden)]
pub mod internal {
    pub use crate::archive::fuzz::read_archive;
    pub use crate::auth::certificates::check_certificates;
    pub use crate::conf::{Config, Settings};
    pub use crate::ctl::decision;
    #[cfg(feature = "sim")]
    pub use crate::daemon::embedded::Embedded;
    #[cfg(feature = "sim")]
    pub use crate::daemon::sim;
    pub use crate::daemon::{Recovery, check, run_node, warnings};
    pub use crate::full_status::ArchiveStatus;
    pub use crate::members::Undone;
}
