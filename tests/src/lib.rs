//! Whole-system test support: real processes, faults, history checking.
//!
//! - [`cluster`]: `kvserver` processes that are started, killed, paused and watched.
//! - [`workload`]: clients that keep a cluster busy and record their replies.
//! - [`proxy`]: a TCP proxy with faults on request.
//! - [`history`], [`models`], [`linearizability`]: the replies that clients got, the allowed ones,
//!   and the check.
//!
//! Ports, waits, processes and clients are in [`moon_testkit`].
#![forbid(unsafe_code)]

pub mod cluster;
pub mod history;
pub mod linearizability;
pub mod models;
pub mod proxy;
pub mod workload;

/// The programs in the documents compile, and run if they end.
#[cfg(doctest)]
mod documents {
    #[doc = include_str!("../../README.md")]
    struct Readme;
    #[doc = include_str!("../../docs/libraries/fibers.md")]
    struct Fibers;
    #[doc = include_str!("../../docs/libraries/raft.md")]
    struct Raft;
    #[doc = include_str!("../../docs/libraries/simulation.md")]
    struct Simulation;
}
