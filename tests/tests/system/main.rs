//! The whole system: clusters of real processes, the store in the simulator, and the tools that
//! check both.
//!
//! Three clusters run at a time. The simulator and the tools use the processor while they wait.
#![allow(clippy::unwrap_used, reason = "a test says what it expects by unwrapping it")]

mod basics;
mod checker;
mod counter;
mod data_centres;
mod faults;
mod history;
mod hostile;
mod proxy;
mod redis;
mod redis_collections;
mod redis_monitor;
mod redis_rows;
mod redis_scripts;
mod redis_waiting;
mod secrets;
mod shards;
mod sim_kv;
