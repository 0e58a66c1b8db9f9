//! Code that uses `std` in a simulation. Some modules need `--features sim-std`, which
//! `cargo test --workspace` turns on.

#![cfg(feature = "hook")]
#![allow(clippy::unwrap_used, reason = "helpers of tests unwrap as tests do")]

#[path = "../common/mod.rs"]
mod common;

mod crashes;
mod exits;
mod file_locks;
mod files;
mod leaks;
mod limits;
#[cfg(feature = "sim-std")]
mod sockets;
#[cfg(feature = "sim-std")]
mod system;
mod thread_locals;
#[cfg(feature = "sim-std")]
mod threads;
mod waits;

use std::os::unix::process::ExitStatusExt;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Condvar, Mutex, mpsc};
use std::thread;
use std::time::Duration;

use fiber_runtime::sim::{Host, Sim};
use fiber_runtime::{spawn, time};

use crate::common::child::{alone, child, is_child};
use crate::common::explorer;

const SECOND: Duration = Duration::from_secs(1);

/// Runs each of some seeds twice.
#[track_caller]
fn check(body: impl Fn()) {
    explorer(0..8).check_determinism().check(body);
}

/// Asserts that a run fails with a message that has all `parts`.
#[track_caller]
fn assert_fails(sim: Sim, parts: &[&str], body: impl FnOnce()) {
    let panic = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| sim.run(body))).unwrap_err();
    let message = panic.downcast::<String>().unwrap();
    assert!(parts.iter().all(|part| message.contains(part)), "{message}");
}

/// Asserts that `body` aborts its process with a message that has all `parts`.
#[track_caller]
fn assert_aborts(parts: &[&str], body: fn()) {
    if is_child() {
        return body();
    }
    let output = child().output().unwrap();
    let message = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.signal(), Some(libc::SIGABRT), "{message}");
    assert!(parts.iter().all(|part| message.contains(part)), "{message}");
}

/// Runs `start` on `host`, whose fiber then waits in `std` with the result. Returns when it waits.
fn hold<T>(host: &Host, start: impl FnOnce() -> T + Send + 'static) {
    host.spawn(move || {
        let _held = start();
        wait_for_a_channel();
    })
    .detach();
    time::sleep(SECOND);
}

fn wait_for_a_channel() {
    let (_sender, receiver) = mpsc::channel::<()>();
    receiver.recv().unwrap();
}

struct OnDrop<F: FnMut()>(F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}
