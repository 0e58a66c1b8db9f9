//! Moves keys into and out of a cluster, for `kvctl` and `redis-server`: backup, restore, import
//! and export. [`follow`] is a replica of Redis.
//!
//! **This crate is internal**, and any release may change it.
#![forbid(unsafe_code)]
#![allow(
    missing_docs,
    rustdoc::private_intra_doc_links,
    clippy::new_without_default,
    reason = "the crate is internal"
)]

/// As `eprintln`, through [`terminal::say`].
#[macro_export]
macro_rules! say {
    ($($message:tt)*) => {
        $crate::terminal::say(&format!($($message)*))
    };
}

pub mod append_only;
pub mod backup;
pub mod candidates;
pub mod export;
pub mod files;
pub mod follow;
pub mod import;
pub mod load;
pub mod moment;
pub mod offline;
pub mod progress;
pub mod redis;
pub mod restore;
pub mod scan;
mod servers;
pub mod terminal;
