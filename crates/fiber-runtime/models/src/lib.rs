//! Models of fiber-runtime's lock-free parts.
//!
//! What threads share without a lock is right only if it is right for every interleaving, and for
//! every value that the memory model lets a load return. `loom` runs a small program under all of
//! them (up to a bound on preemptions) and reports a data race, a lost wake (every thread waits: a
//! deadlock) or a failed assertion.
//!
//! The models check the *shipped files*, which are those of `fiber-runtime` itself. This crate
//! compiles them again, by `#[path]`, with a `primitive` module of loom's types in place of
//! `crate::primitive`. `world` has minimal stand-ins for what they depend on, such as the kernel,
//! the switch of stacks and the clock. No part of a protocol is written twice, except for steps
//! that only its caller has. Those lines say that they copy shipped code.
//!
//! A model that cannot fail shows nothing. So each model's documentation names a change of the
//! shipped code with which it was seen failing.
//!
//! The models run with `cargo test --workspace`. Deeper, for a change in one of the files:
//!
//! ```text
//! LOOM_MAX_PREEMPTIONS=4 cargo test --release -p fiber-runtime-models
//! ```
//! Two parts are not modelled. The worker's half of `engine/scheduler/running.rs` has no fence,
//! because the kernel makes it (`membarrier`), which loom cannot express. The deques of un-started
//! fibers are crossbeam's.

#![cfg(test)]
// The files are compiled for a few of their functions.
#![allow(dead_code, unused_imports, unreachable_pub, reason = "each model uses its share")]
#![allow(clippy::unwrap_used, reason = "tests unwrap")]

mod models;
mod primitive;
mod world;

// The names under which the shipped files find each other, and their environment.
use world::{sync, sys, time};

mod engine {
    pub(crate) use crate::world::{blocking, config, fiber, loans, lookups, scheduler, stack, waiter};
}

mod spawning {
    pub(crate) use crate::world::fiber::Handle;
}

#[path = "../../src/histogram.rs"]
mod histogram;
#[path = "../../src/metrics.rs"]
mod metrics;
#[path = "../../src/spin.rs"]
mod spin;
