//! The runtime in a program with other libraries: shared ones, and one that makes its own stacks.
//!
//! The other files of this folder are the sources of libraries and programs that the tests compile.

#![cfg(feature = "hook")]
#![allow(clippy::unwrap_used, reason = "helpers of tests unwrap as tests do")]

#[path = "../common/mod.rs"]
mod common;

mod libraries;
mod other_stack;
mod sqlite;
