//! A replicated, linearizable key-value store: its programs, the wiring of a node, and its Rust
//! API. The parts of a node are in the internal crates `kv-*`.
//!
//! [`node::run`] runs a node. `docs/internals/architecture.md` follows a request through the code.
#![forbid(unsafe_code)]

#[doc(hidden)]
pub mod redis_server;
pub mod service;

mod compat;
mod daemon;
mod uploads;

pub use compat::{clerk, command, config, node, store};
#[doc(hidden)]
pub use kv_ctl as ctl;
#[doc(inline)]
pub use kv_listeners::{http, resp};
#[doc(inline)]
pub use kv_node::traces;
#[doc(inline)]
pub use kv_process::{logging, metrics};

/// For the programs of this package and their tests. Any release may change it.
#[doc(hidden)]
pub mod internal {
    #[cfg(feature = "sim")]
    pub use crate::daemon::embedded::Embedded;
    #[cfg(feature = "sim")]
    pub use crate::daemon::sim;
    pub use crate::daemon::{Recovery, check, run_node, warnings};
    pub use kv_archive::fuzz::read_archive;
    pub use kv_config::{Config, Settings};
    pub use kv_node::auth::certificates::{certificate_warnings, check_certificates};
    pub use kv_node::members::Undone;
    pub use kv_node::peers::full_status::ArchiveStatus;
    pub use kv_transfer::follow::decision;
}
