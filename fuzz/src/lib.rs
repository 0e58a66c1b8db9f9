//! What each fuzz target does with its input.
//!
//! libFuzzer calls these from `fuzz_targets/`, and the tests `fuzz_corpus` of fiber-rpc and
//! kvserver call them with every file of `corpus/`, so that what once did harm is tried on every
//! machine, without a fuzzer.
//!
//! A finding is a panic: of an assertion here, or of anything in the libraries, wherever it
//! happens.

pub mod targets;

#[cfg(feature = "store")]
pub mod store;

#[cfg(feature = "store")]
pub mod mutator;

#[cfg(feature = "store")]
mod node;
