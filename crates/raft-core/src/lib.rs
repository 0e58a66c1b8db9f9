//! Raft: a pure core, a write-ahead log, and the fibers around them.
//!
//! - [`core`] is the protocol as a state machine: events in, effects out, no I/O.
//! - [`wal`] is the log on disk, [`snapshot`] the snapshots beside it; both on the [`wal::Disk`]
//!   trait.
//! - [`replica`] is a node: the fibers that drive the core, and the [`replica::StateMachine`] trait
//!   that an application implements.
//! - [`sim`] simulates clusters for tests.
#![cfg_attr(not(test), forbid(unsafe_code))]

pub mod core;
pub mod replica;
pub mod sim;
pub mod snapshot;
#[cfg(test)]
mod testing;
pub mod wal;
