//! Starts the runtimes of the benchmarks.

use std::io;

use fiber_runtime::{Builder, Runtime};

/// Starts a runtime, also in a stripped program.
///
/// # Errors
/// As [`Builder::start`].
#[allow(unsafe_code, reason = "the one place where this crate starts a runtime")]
pub fn start(builder: Builder) -> io::Result<Runtime> {
    let builder = builder.allow_stripped(true);
    // SAFETY: no fiber waits while it uses a thread-local.
    unsafe { builder.start() }
}
