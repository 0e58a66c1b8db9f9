//! The continuous archive: snapshots and committed entries of each shard in a bucket, from which
//! the state at any moment can be restored.
//!
//! | file | mechanism |
//! |---|---|
//! | `format` | the names and the bytes of objects |
//! | `pack` | many log objects in one |
//! | `history` | the times and flushes of entries, and times as people read them |
//! | `clock` | where a clock that may have been wrong has shown a time |
//! | `catalog` | which moments a listing can restore |
//! | `objects` | the reading of single objects |
//! | `ahead` | many requests at once |
//! | `listing` | the listing of what a moment needs, in little memory |
//! | `logs` | the log objects of a range, in order |
//! | `idle` | the rare markers of a shard without writes |
//! | `packer` | the replacement of log objects by packs |
//! | `branches` | the histories that copies of a node have written |
//! | `retention` | the removal of obsolete objects |
//! | `inventory` | the bases that must exist, and the accepted gaps |
//! | `locator` | the one revision that a time selects in a shard |
//! | `reader` | the objects of one cluster, and the replay of a shard |
//! | `restore` | the state of all shards at a moment |
//! | `flushes` | the flushes of a cluster, and the arguments that undo each |
//! | `verify` | the check of all objects |
//! | `sharing` | whether two nodes have the same archive |
//! | `calls` | what nodes and `kvctl` ask a node about its archive |
//! | `fuzz` | the entry of the fuzz target |
//!
//! **This crate is internal**, and any release may change it.
#![forbid(unsafe_code)]
#![allow(missing_docs, rustdoc::private_intra_doc_links, reason = "the crate is internal")]

mod ahead;
pub mod branches;
pub mod bucket;
pub mod calls;
pub mod catalog;
pub mod clock;
pub mod flushes;
pub mod format;
pub mod fuzz;
pub mod history;
pub mod idle;
pub mod inventory;
pub mod listing;
mod locator;
mod logs;
pub mod objects;
mod pack;
pub mod packer;
pub mod reader;
pub mod restore;
pub mod retention;
pub mod verify;

#[cfg(any(test, feature = "sim"))]
pub mod testing;
#[cfg(test)]
mod tests;
