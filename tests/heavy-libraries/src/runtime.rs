//! Starts the runtimes in which the libraries are tested.

use std::io;

use fiber_runtime::{Builder, Runtime};

/// Starts a runtime.
///
/// # Errors
/// As [`Builder::start`].
#[allow(unsafe_code, reason = "the one place where this crate starts a runtime")]
pub fn start(builder: Builder) -> io::Result<Runtime> {
    // SAFETY: none of the tested libraries waits while it needs a thread-local for itself, unless
    // the runtime provides for that.
    unsafe { builder.start() }
}
