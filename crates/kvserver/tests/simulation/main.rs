//! Whole nodes on simulated hosts, with clients that speak RESP to them. A run is a function of its
//! seed. `docs/testing.md` has the commands.
//!
//! ```text
//!   seeds ──► run ──┬─► cluster     nodes, from their start-up code on
//!                   ├─► faults      crashes, partitions, disks, clocks, members, moves
//!                   ├─► workloads   clients, each kind with its invariant
//!                   └─► invariants  what holds for the nodes in every run
//!   seeds ──► disasters ─► cluster  lost shards, and an operator who repairs them
//!   scenarios ────────► cluster     one fault at a chosen moment
//! ```
#![allow(clippy::unwrap_used, reason = "a test says what it expects by unwrapping it")]

mod archive;
mod client;
mod cluster;
mod disasters;
mod draw;
mod faults;
mod invariants;
mod machine;
mod run;
mod scenarios;
mod seeds;
mod simulate;
mod trace;
mod workloads;

/// The allocator of the program `kvserver`.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
