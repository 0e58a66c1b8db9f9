//! What the clients and the nodes of `kvserver` agree on: requests, replies and their bytes, the
//! table of commands, slots, credentials, and the RPC services.
//!
//! **This crate is internal**, and any release may change it. Programs use what `kv-client` and
//! `kvserver` export.
#![forbid(unsafe_code)]
#![allow(missing_docs, rustdoc::private_intra_doc_links, reason = "the crate is internal")]

pub mod command;
pub mod decimal;
pub mod password;
pub mod secret;
pub mod slots;
pub mod source;
pub mod table;
pub mod text;
pub mod throttle;
pub mod turn;
pub mod wire;

/// The last arm of a `match` that names all variants of a `#[non_exhaustive]` enum of this crate.
/// Such a `match` denies `clippy::wildcard_enum_match_arm`, so a new variant fails the build there.
#[cold]
#[track_caller]
pub fn unknown_variant() -> ! {
    unreachable!("a match lacks a variant")
}
