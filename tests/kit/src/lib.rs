//! What the tests of all crates share. The kit needs only `std`, so any crate's tests can use it.
//!
//! - [`ports`]: free ports of 127.0.0.1.
//! - [`turn`]: the cap on tests that start nodes on the real clock.
//! - [`wait`]: waits for a state, with a deadline.
//! - [`program`], [`process`]: finds the server under test; starts, pauses and kills a process.
//! - [`resp`], [`http`]: minimal clients, which retry nothing.
//! - [`splitmix`], [`random`]: random numbers and choices from a seed.
//! - [`effort`]: how many seeds a simulation tries. [`twice`]: one result in two processes.
#![forbid(unsafe_code)]

pub mod effort;
pub mod http;
pub mod ports;
pub mod process;
pub mod program;
pub mod random;
pub mod resp;
#[path = "../../../crates/fiber-runtime/src/splitmix.rs"]
pub mod splitmix;
pub mod turn;
pub mod twice;
pub mod wait;
