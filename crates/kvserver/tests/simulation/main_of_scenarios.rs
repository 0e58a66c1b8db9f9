//! The scenarios on whole simulated nodes. An unoptimised build takes minutes for them, so `cargo
//! test` runs them only if they are named:
//!
//! ```text
//! cargo test --workspace --test scenarios
//! ```
#![allow(clippy::unwrap_used, reason = "a test says what it expects by unwrapping it")]

#[allow(dead_code, reason = "two test programs share it")]
mod archive;
mod backup;
#[allow(dead_code, reason = "two test programs share it")]
mod client;
#[allow(dead_code, reason = "two test programs share it")]
mod cluster;
mod defects;
#[allow(dead_code, reason = "two test programs share it")]
mod draw;
mod idle;
#[allow(dead_code, reason = "two test programs share it")]
mod machine;
mod mishaps;
#[allow(dead_code, reason = "two test programs share it")]
mod pace;
mod redis_replica;
mod scenario;
mod scenarios;
#[allow(dead_code, reason = "two test programs share it")]
mod simulate;
#[allow(dead_code, reason = "two test programs share it")]
mod trace;
mod turns;

/// The allocator of the program `kvserver`.
#[global_allocator]
static ALLOCATOR: kv_alloc::Allocator = kv_alloc::Allocator;
