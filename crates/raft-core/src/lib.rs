//! Raft: a pure core, a write-ahead log, and the fibers around them.
//!
//! - [`core`] is the protocol as a state machine: events in, effects out, no I/O.
//! - [`wal`] is the log on disk, [`snapshot`] the snapshots beside it; both on the [`wal::Disk`]
//!   trait.
//! - [`replica`] is a node: the fibers that drive the core, and the [`replica::StateMachine`] trait
//!   that an application implements.
//! - [`members`] has the rules by which a node treats its directory and the list of members, and
//!   [`recovery`] the way back from a lost majority.
//! - [`sim`] simulates clusters for tests.
//!
//! Without default features only [`core`] is built. The feature `replica` adds a whole node, and
//! `sim` the simulator.
#![cfg_attr(not(any(test, feature = "sim")), forbid(unsafe_code))]
#![cfg_attr(all(not(test), feature = "sim"), deny(unsafe_code))]

pub mod core;
#[cfg(feature = "replica")]
pub mod members;
#[cfg(feature = "replica")]
pub mod recovery;
#[cfg(feature = "replica")]
pub mod replica;
#[cfg(feature = "sim")]
pub mod sim;
#[cfg(feature = "replica")]
pub mod snapshot;
#[cfg(all(test, feature = "replica"))]
mod testing;
#[cfg(feature = "replica")]
pub mod wal;
