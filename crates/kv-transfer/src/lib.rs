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

/// Prints a warning, through [`terminal::warn`]. The command then does not exit with 0.
#[macro_export]
macro_rules! warning {
    ($($message:tt)*) => {
        $crate::terminal::warn(&format!($($message)*))
    };
}

/// Prints what a flag has accepted, or what leaves nothing undone.
#[macro_export]
macro_rules! note {
    ($($message:tt)*) => {
        $crate::say!("kvctl: note: {}", format_args!($($message)*))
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
pub mod users;
