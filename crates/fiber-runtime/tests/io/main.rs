//! Sockets, pipes, files and name lookups of the native API.

#![allow(clippy::unwrap_used, reason = "helpers of tests unwrap as tests do")]

#[path = "../common/mod.rs"]
mod common;

mod accept_balance;
mod async_fd;
mod connect;
mod datagram;
mod deadline;
mod dns;
mod files;
mod pipe;
mod simulated;
mod tcp;
mod udp;
mod unix;
