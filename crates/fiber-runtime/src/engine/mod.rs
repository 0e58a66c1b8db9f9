//! The engine: fibers, the workers that run them, and the events that wake them.
//!
//! Everything else in the crate is built on these modules; they import nothing from above.
//! `tests/tests/tidy.rs` checks that.
//!
//! ```text
//!   fiber ──suspends──► scheduler ──nothing to run──► reactor (epoll), timer
//!     ▲                     │                              │
//!     └──────resumes────────┴───────────wakes──────────────┘
//! ```
//! - [`fiber`]: one fiber: its memory, how it waits, how it ends. [`stack`]: its stack.
//! - [`scheduler`]: a worker, its run queues and its loop.
//! - [`reactor`]: waits for descriptors. [`timer`]: waits for deadlines. [`clock`]: what time it
//!   is.
//! - [`waiter`]: waits of a fiber or a thread, for locks and channels.
//! - [`loans`]: the workers that stages have borrowed.
//! - [`blocking`]: threads for calls that would block a worker. [`lookups`]: the name lookups in
//!   progress.
//! - [`host`], [`network`]: the machines of a simulation, and TCP between them.
//! - [`config`]: the settings of a runtime. [`cache`]: hints for the processor.
//! - [`report`]: the way from a worker to the log.
#![cfg_attr(
    not(all(feature = "diagnostics", feature = "sim")),
    allow(dead_code, reason = "the engine is the same with and without the layers that use these parts")
)]

pub(crate) mod blocking;
pub mod cache;
pub(crate) mod clock;
pub(crate) mod config;
pub(crate) mod fiber;
pub(crate) mod host;
pub(crate) mod loans;
pub(crate) mod lookups;
pub(crate) mod network;
pub(crate) mod reactor;
pub(crate) mod report;
pub(crate) mod scheduler;
pub(crate) mod stack;
pub(crate) mod timer;
pub(crate) mod waiter;
