//! One node of the store, behind its listeners: it routes, forwards and executes requests, and
//! knows its peers, its data directory and the other shards.
//!
//! ```text
//!   listener ──► shards ──► forward ──► group ──► kv-store, raft-core
//!                              └──► peers ──► the group of the leader
//! ```
//!
//! **This crate is internal**, and any release may change it.
#![cfg_attr(not(test), forbid(unsafe_code))]
#![allow(missing_docs, rustdoc::private_intra_doc_links, reason = "the crate is internal")]

pub mod auth;
pub mod changes;
pub mod drift;
pub mod error;
pub mod for_redis;
pub mod forward;
pub mod group;
pub mod members;
pub mod peers;
pub mod shards;
pub mod status;
pub mod storage;
#[cfg(test)]
mod testing;
pub mod topology;
pub mod traces;
pub mod verdict;
