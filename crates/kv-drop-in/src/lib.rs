//! What `kvserver` does under the names `redis-server` and `redis-cli`: it translates `redis.conf`,
//! finds the data directory, and imports the files of Redis. `kvserver::redis_server` runs these
//! steps, and starts the node.
//!
//! **This crate is internal**, and any release may change it.
#![forbid(unsafe_code)]
#![allow(missing_docs, rustdoc::private_intra_doc_links, reason = "the crate is internal")]

pub mod cli;
pub mod found;
pub mod home;
mod instance;
pub mod load;
pub mod plan;
pub mod process;
pub mod syntax;
mod tls;
