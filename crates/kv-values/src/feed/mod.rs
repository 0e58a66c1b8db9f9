//! The change feed: what readers of `CHANGES` get of the log and of the state.
//!
//! ```text
//!   effects + details of an entry ──► reader ──► listing ◄── a first copy of the store
//! ```
//!
//! The meaning of some effects depends on the state: an edit may empty its key, and keys expire
//! without any effect. While a cluster has readers, its leader adds [details](detail) to each
//! entry. So a reader needs nothing but the entry.

pub mod commands;
pub mod detail;
mod listing;
mod reader;

pub use listing::{Happening, KeyChange, Listing, Selection};
pub use reader::EntryReader;
