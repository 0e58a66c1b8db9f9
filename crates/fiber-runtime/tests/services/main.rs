//! What the runtime offers beside fibers: child processes, signals, metrics, dumps, spans, reports
//! of blocking waits, and the use of stacks.

#![allow(clippy::unwrap_used, reason = "helpers of tests unwrap as tests do")]

#[path = "../common/mod.rs"]
mod common;

#[cfg(feature = "hook")]
mod blocking_waits;
mod dump;
mod metrics;
#[cfg(feature = "hook")]
mod plain_subscriber;
mod process;
mod signal;
mod stack_usage;
mod tracing_spans;
