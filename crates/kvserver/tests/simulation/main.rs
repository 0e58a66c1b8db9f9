//! Whole nodes on simulated hosts, with clients that speak RESP to them. A run is a function of its
//! seed. `docs/internals/testing.md` has the commands.
//!
//! ```text
//!   seeds ──► run ──┬─► cluster     nodes, from their start-up code on
//!                   ├─► faults      crashes, partitions, disks, clocks, members, moves
//!                   ├─► workloads   clients, each kind with its invariant
//!                   ├─► traffic     bursts and silences
//!                   ├─► invariants  what holds for the nodes in every run
//!                   ├─► progress    no long pause, and no wrong status
//!                   └─► turns       at the end, every voter leads and serves
//!   seeds ──► disasters ─► cluster  lost shards, and an operator who repairs them
//!   run ──► mishaps ──► cluster     wrong clocks, copies and lost objects beside an archive
//!   run ──► maintenance ─► cluster  planned changes, which client libraries must not notice
//!   commands ─────────► cluster     expiry and transactions, step by step
//!   redis_crate ──────► cluster     an unmodified client library, through faults
//! ```
//!
//! `main_of_scenarios.rs` makes a second test program of the same cluster.
#![allow(clippy::unwrap_used, reason = "a test says what it expects by unwrapping it")]

#[allow(dead_code, reason = "two test programs share it")]
mod archive;
mod backup;
#[allow(dead_code, reason = "two test programs share it")]
mod client;
#[allow(dead_code, reason = "two test programs share it")]
mod cluster;
mod commands;
mod defects;
mod disasters;
#[allow(dead_code, reason = "two test programs share it")]
mod draw;
mod faults;
mod idle;
mod invariants;
#[allow(dead_code, reason = "two test programs share it")]
mod machine;
mod maintenance;
mod mishaps;
#[allow(dead_code, reason = "two test programs share it")]
mod pace;
mod progress;
mod redis_crate;
mod redis_replica;
mod run;
mod scenario;
mod search;
mod seeds;
#[allow(dead_code, reason = "two test programs share it")]
mod simulate;
mod slow_lookups;
#[allow(dead_code, reason = "two test programs share it")]
mod trace;
mod traffic;
mod turns;
mod witnesses;
mod workloads;

/// The allocator of the program `kvserver`.
#[global_allocator]
static ALLOCATOR: kv_alloc::Allocator = kv_alloc::Allocator;
