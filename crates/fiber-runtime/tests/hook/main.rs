//! Calls of libc that park the fiber.

#![cfg(feature = "hook")]
#![allow(clippy::unwrap_used, reason = "helpers of tests unwrap as tests do")]

#[path = "../common/mod.rs"]
mod common;

mod c_locks;
mod descriptor_abuse;
mod descriptors;
mod differential;
mod epoll;
mod futex;
mod lock_owner;
mod messages;
mod names;
mod profile;
mod readiness;
mod sleep;
mod std_net;
mod std_sync;
mod streams;
mod switches;
mod thread_waits;
mod transfer;
mod waits;
