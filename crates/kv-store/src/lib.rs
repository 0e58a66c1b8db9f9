//! The state of `kvserver`: the keyspace, the commands of Redis, users, and the state machine with
//! its snapshots. It has no socket, file, clock or thread.
//!
//! Its log events have targets in `kvserver`, so that one filter covers a node.
//!
//! **This crate is internal**, and any release may change it.
#![cfg_attr(not(test), forbid(unsafe_code))]
#![allow(
    missing_docs,
    rustdoc::private_intra_doc_links,
    clippy::len_without_is_empty,
    clippy::should_implement_trait,
    reason = "the crate is internal"
)]

pub mod acl;
pub mod hash;
pub mod keyspace;
mod legacy;
pub mod machine;
pub mod pace;
pub mod per_thread;
pub mod redis;
pub mod requests;
