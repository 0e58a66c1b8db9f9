//! A call's request and reply, and the trait of everything that can make calls.
//!
//! ```text
//!  generated client ──► Request ──► Caller (retries, balancing, interceptors, ...) ──► Caller: Channel ──► wire
//!        ▲                                                                                 │
//!        └─────────────────────────── Reply or CallError ◄────────────────────────────────┘
//! ```
//!
//! A [`Caller`] that wraps another one sees every call of its clients. It may change the call,
//! repeat it, or send it elsewhere.

pub use crate::channel::caller::{Caller, Readiness};
pub use crate::request::{CallOptions, Reply, Request};
