//! The wiring of a node, for the programs `kvserver` and `kvctl`. The parts of a node are in the
//! crates `kv-*`, and `docs/internals/architecture.md` follows a request through them.
//!
//! **This library is internal**, and any release may change it. Rust programs use `kv-client`.
#![cfg_attr(not(test), forbid(unsafe_code))]
#![allow(rustdoc::private_intra_doc_links, reason = "the crate is internal")]

pub mod daemon;
pub mod redis_server;

mod service;
mod uploads;
