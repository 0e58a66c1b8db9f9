//! The runtimes of unit tests.

use std::io;

use crate::runtime::{Builder, Runtime};

pub(crate) fn start(builder: Builder) -> io::Result<Runtime> {
    // SAFETY: no fiber of these tests waits while it uses a thread-local.
    unsafe { builder.start() }
}
