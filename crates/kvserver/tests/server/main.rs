//! The Redis and HTTP servers of a node over real sockets, one topic a file.
//!
//! Each test talks to a real node in this process.
#![allow(clippy::unwrap_used, reason = "helpers of tests fail like tests")]

mod fuzz_corpus;
mod http;
mod resp_access;
mod resp_commands;
mod resp_failures;
mod resp_monitor;
mod resp_tools;
mod resp_transactions;
mod resp_users;
mod resp_wire;
mod support;
