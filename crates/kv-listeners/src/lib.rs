//! The servers for Redis and HTTP clients. They see their node only through [`api`].
//!
//! **This crate is internal**, and any release may change it.
#![forbid(unsafe_code)]
#![allow(missing_docs, rustdoc::private_intra_doc_links, reason = "the crate is internal")]

pub mod api;

pub mod http;
pub mod listener;
pub mod resp;
