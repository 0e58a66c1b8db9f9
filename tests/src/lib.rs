//! Whole-system test support: real processes, faults, history checking.
//!
//! - [`cluster`], [`process`]: `kvserver` processes that are started, killed, paused and watched.
//! - [`resp`], [`http`]: minimal clients, which retry nothing automatically.
//! - [`workload`]: clients that keep a cluster busy and record their replies.
//! - [`proxy`]: a TCP proxy with faults on request.
//! - [`history`], [`models`], [`linearizability`]: the replies that clients got, the allowed ones,
//!   and the check.
//! - [`ports`]: whether a port is free.
//! - [`turn`]: the cap on tests that start nodes.
//! - [`wait`]: waits for a state, with a deadline.
#![forbid(unsafe_code)]

pub mod cluster;
pub mod history;
pub mod http;
pub mod linearizability;
pub mod models;
pub mod ports;
pub mod process;
pub mod proxy;
pub mod resp;
pub mod turn;
pub mod wait;
pub mod workload;

/// The programs in the documents compile, and run if they end.
#[cfg(doctest)]
mod documents {
    #[doc = include_str!("../../README.md")]
    struct Readme;
    #[doc = include_str!("../../docs/fibers.md")]
    struct Fibers;
    #[doc = include_str!("../../docs/raft.md")]
    struct Raft;
    #[doc = include_str!("../../docs/simulation.md")]
    struct Simulation;
}
