//! The whole system: clusters of real processes, three at a time.
//!
//! `cargo test` runs these tests only if they are named:
//!
//! ```text
//! KVSERVER=target/release/kvserver cargo test --workspace --test system
//! ```
#![allow(clippy::unwrap_used, reason = "a test says what it expects by unwrapping it")]

mod basics;
mod changes;
mod counter;
mod data_centres;
mod faults;
mod history;
mod hostile;
mod lua_limits;
mod redis;
mod redis_collections;
mod redis_monitor;
mod redis_reports;
mod redis_rows;
mod redis_scripts;
mod redis_waiting;
mod secrets;
mod shards;
mod spare_workers;
mod witness;
