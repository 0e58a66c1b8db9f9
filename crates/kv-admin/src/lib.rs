//! A node's work for operators: the dashboard, the audit of slots, the comparison of states, room
//! on the disk, and changes of members, shards and settings.
//!
//! **This crate is internal**, and any release may change it.
#![forbid(unsafe_code)]
#![allow(missing_docs, rustdoc::private_intra_doc_links, reason = "the crate is internal")]

pub mod auditor;
pub mod comparison;
pub mod dashboard;
pub mod jobs;
pub mod members;
pub mod resharding;
pub mod settings;
pub mod sharing;
pub mod space;
