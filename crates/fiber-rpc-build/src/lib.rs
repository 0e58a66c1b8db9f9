//! Build-script support for fiber-rpc: typed clients and servers from `.proto` files, without
//! protoc.
//!
//! ```no_run
//! // build.rs
//! fn main() -> Result<(), fiber_rpc_build::Error> {
//!     fiber_rpc_build::compile(&["proto/echo.proto"], &["proto"])
//! }
//! ```
//!
//! and `pub mod echo { fiber_rpc::include_proto!("moon.echo"); }` in the crate, which needs `prost`
//! and `fiber-rpc` as dependencies. A `service Echo` of package `moon.echo` becomes
//!
//! - `EchoClient<C>`: over a `fiber_rpc::Channel` or any other `fiber_rpc::Caller`, one blocking
//!   method per rpc, which takes the arguments and a deadline, or `fiber_rpc::CallOptions` for more
//!   than that; and the same with the suffix `_async`, which returns at once;
//! - `Echo`: the trait that a server implements, one method per rpc, and `dispatch` and
//!   `is_interruptible` as in `fiber_rpc::Service`;
//! - `EchoServer`: the adapter from the trait to `fiber_rpc::Service`, under the full name
//!   `moon.echo.Echo`, with the schema of the service for reflection.
//!
//! A method marked `option idempotency_level = IDEMPOTENT;` (or `NO_SIDE_EFFECTS`) is called with
//! the option `idempotent` set, so callers that retry or hedge may do so even when the outcome of
//! an attempt is unknown.
//!
//! A method with `stream` on one side or both takes and gives the streams of `fiber_rpc::typed`
//! instead of messages.
//!
//! Fields of type `bytes` become `bytes::Bytes`, so that a payload is not copied out of its frame.
#![forbid(unsafe_code)]

mod generate;
mod schema;

use std::cell::RefCell;
use std::io;
use std::path::Path;
use std::rc::Rc;

/// The error of generating stubs.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A `.proto` file cannot be read or is not valid.
    #[error("compiling .proto files failed: {0}")]
    Proto(#[from] protox::Error),
    /// The Rust code or a schema cannot be written.
    #[error("writing generated code failed: {0}")]
    Write(#[from] io::Error),
    /// A service uses a feature that is not supported.
    #[error("{0}")]
    Unsupported(String),
}

/// Generates Rust from `.proto` files into `OUT_DIR`, one file per package, for
/// `fiber_rpc::include_proto!`.
///
/// `includes` are the directories in which imports are looked up; each of `protos` lies in one of
/// them.
///
/// # Errors
/// A file that cannot be found or parsed, or a method whose name the generated trait needs itself.
pub fn compile(protos: &[impl AsRef<Path>], includes: &[impl AsRef<Path>]) -> Result<(), Error> {
    for path in protos {
        println!("cargo:rerun-if-changed={}", path.as_ref().display());
    }
    for path in includes {
        println!("cargo:rerun-if-changed={}", path.as_ref().display());
    }
    let out_dir = std::env::var_os("OUT_DIR").ok_or_else(|| {
        io::Error::new(io::ErrorKind::NotFound, "OUT_DIR is not set: compile is called by a build script")
    })?;
    compile_to(out_dir, protos, includes)
}

/// As [`compile`], into `out_dir`: for tests and for build scripts that are not run by cargo.
pub fn compile_to(
    out_dir: impl AsRef<Path>,
    protos: &[impl AsRef<Path>],
    includes: &[impl AsRef<Path>],
) -> Result<(), Error> {
    let out_dir = out_dir.as_ref();
    let descriptors = protox::compile(protos, includes)?;
    schema::write(&descriptors.file, out_dir)?;
    let refused = Rc::new(RefCell::new(Vec::new()));
    prost_build::Config::new()
        .out_dir(out_dir)
        .bytes(["."])
        // Messages are documented in their .proto file or not at all, and may be in a private
        // module.
        .type_attribute(".", "#[allow(missing_docs, unreachable_pub)]")
        .service_generator(Box::new(generate::Generator::new(Rc::clone(&refused))))
        .compile_fds(descriptors)?;
    let refused = refused.take();
    if refused.is_empty() { Ok(()) } else { Err(Error::Unsupported(refused.join("; "))) }
}
