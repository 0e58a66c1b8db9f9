//! Spawning, joining, scopes, cancellation, synchronisation and the end of fibers.

#![allow(clippy::unwrap_used, reason = "helpers of tests unwrap as tests do")]

#[path = "../common/mod.rs"]
mod common;

mod bad_input;
mod cancel;
mod cancel_token;
mod deadline;
mod defects;
mod explore;
mod future;
mod io_manager;
mod join_set;
mod local;
mod overflow;
mod panic;
mod panic_names;
mod priority;
mod scope;
mod shutdown;
mod soundness;
mod spawn;
mod spawn_from_threads;
mod stacks;
mod stage;
mod steal;
mod sync;
