//! What a process of `kvserver` or `kvctl` runs on: its runtime, logs, metrics, connections and
//! durable files.
//!
//! **This crate is internal**, and any release may change it.
#![deny(unsafe_code)]
#![allow(missing_docs, rustdoc::private_intra_doc_links, reason = "the crate is internal")]

pub mod arguments;
pub mod background;
pub mod durable;
pub mod logging;
pub mod metrics;
pub mod net;
pub mod runtime;
pub mod sorting;
#[cfg(test)]
mod testing;
