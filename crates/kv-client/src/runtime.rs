//! Starts the runtime of the blocking clerk.

use std::io;

use fiber_runtime::{Builder, Runtime};

/// Starts a runtime, also in a stripped program: no fiber here waits in a way that needs symbols.
#[allow(unsafe_code, reason = "the one place where this crate starts a runtime")]
pub(crate) fn start(builder: Builder) -> io::Result<Runtime> {
    let builder = builder.allow_stripped(true);
    // SAFETY: no fiber of this crate waits while it uses a thread-local. No closure of a caller
    // runs on this runtime.
    unsafe { builder.start() }
}
