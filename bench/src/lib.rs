//! Shared parts of the benchmarks: comparisons with other projects, latencies, conditions, random
//! numbers, a RESP client, the nodes' own figures, the page of all results.
//!
//! Every program has its question at its top, and prints its conditions with its results. The only
//! figures in the code are those that other projects promised or measured, and they are named as
//! such.
#![deny(unsafe_code)]

pub mod conditions;

pub mod contest;

pub mod failure;

pub mod latency;

pub mod nodes;

pub mod page;

pub mod random;

pub mod resp;

pub mod runtime;
