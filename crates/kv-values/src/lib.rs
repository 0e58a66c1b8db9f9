//! The values of `kvserver`: strings and collections in memory, the budget that they count against,
//! and their form in RDB files, in the feed of changes and in the replication stream of Redis. It
//! has no socket, file, clock or thread.
//!
//! **This crate is internal**, and any release may change it.
#![forbid(unsafe_code)]
#![allow(
    missing_docs,
    rustdoc::private_intra_doc_links,
    clippy::len_without_is_empty,
    clippy::should_implement_trait,
    reason = "the crate is internal"
)]

pub mod budget;
pub mod checksum;
pub mod clock;
pub mod contain;
pub mod double;
pub mod feed;
pub mod float;
pub mod gauge;
pub mod keyset;
pub mod quicksort;
pub mod rdb;
pub mod replication;
pub mod tunable;
pub mod value;
