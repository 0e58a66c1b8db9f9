//! Simulation: clusters in one process on virtual time, with all randomness drawn from one seed.
//!
//! A run has two parts. In the first, clients work while a nemesis crashes nodes, cuts links and
//! loses messages. The safety properties of the paper are checked after every step of every core.
//! Then all faults end, and the cluster must recover within a time limit. A run is a function of
//! its seed; a failing one prints how to run it again.
//!
//! | what runs | module | a run takes |
//! |---|---|---|
//! | the core alone; storage, network and driver are played | [`bare`] | milliseconds |
//! | whole replicas as they ship: core, log, snapshots, fibers | [`swarm`], on a [`cluster`] | tens of milliseconds |
//! | the same in several zones, with reads at every node | [`zones`] | about a second |
//!
//! The parts, in reading order: [`invariants`] (properties of the cluster), [`oracle`] (properties
//! that clients see), [`faults`] and [`links`] (the faults), [`SimDisk`] and [`network`] (where
//! they occur), [`machine`] (the replicated state), [`cluster`], [`swarm`], [`zones`], [`bare`],
//! [`seeds`], [`rng`].

mod addresses;
pub mod bare;
pub mod cluster;
mod disk;
pub mod faults;
pub mod invariants;
pub mod links;
mod lost_data;
pub mod machine;
mod moves;
pub mod network;
pub mod oracle;
pub mod rng;
mod runtime;
pub mod seeds;
pub mod swarm;
#[cfg(test)]
mod unreliable;
pub mod zones;

pub use disk::{CrashChoice, Shortage, SimDisk, SimFile, SimLock};
