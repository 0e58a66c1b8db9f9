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
//! [`Builder`] sets this and the other options of prost.
//!
//! # Names that collide
//!
//! A name changes only if Rust would otherwise have it twice. Calls and reflection always use the
//! names of the schema.
//!
//! | schema | Rust |
//! |---|---|
//! | `rpc New` | `new` is the rpc, and `new_` makes the client |
//! | `rpc Get`, `rpc GetAsync` | `get_async` is the rpc, and `get_async_` the variant of `get` |
//! | `rpc GetURL`, `rpc GetUrl` | `get_url`, `get_url_` |
//! | `service Game`, `message GameServer` | the adapter is `GameServer_` |
//! | `message HTTPHeader`, `message HttpHeader` | `HttpHeader`, `HttpHeader2` |
//! | fields `ID`, `id`; enum values `Mb`, `MB` | `id`, `id_2`; `Mb`, `Mb2` |
//!
//! prost knows a numbered item as `HttpHeader_2` or `MB_2`: in the paths of its options, in
//! `as_str_name` and in `prost::Name`.
#![forbid(unsafe_code)]

mod generate;
mod messages;
mod names;
mod schema;

use std::io;
use std::path::{Path, PathBuf};

pub use prost_build;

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
    /// A service uses a feature that is not supported. There is no such feature at present.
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
/// A file that cannot be found or parsed, or code that cannot be written.
pub fn compile(protos: &[impl AsRef<Path>], includes: &[impl AsRef<Path>]) -> Result<(), Error> {
    Builder::new().compile(protos, includes)
}

/// As [`compile`], into `out_dir`: for tests and for build scripts that are not run by cargo.
pub fn compile_to(
    out_dir: impl AsRef<Path>,
    protos: &[impl AsRef<Path>],
    includes: &[impl AsRef<Path>],
) -> Result<(), Error> {
    Builder::new().out_dir(out_dir.as_ref()).compile(protos, includes)
}

/// [`compile`] with options.
///
/// ```no_run
/// fiber_rpc_build::Builder::new()
///     .prost(|config| config.type_attribute(".", "#[derive(serde::Serialize)]").btree_map(["."]))
///     .compile(&["proto/echo.proto"], &["proto"])?;
/// # Ok::<(), fiber_rpc_build::Error>(())
/// ```
#[derive(Debug)]
#[must_use]
pub struct Builder {
    config: prost_build::Config,
    out_dir: Option<PathBuf>,
}

impl Builder {
    /// Starts with the options of [`compile`].
    pub fn new() -> Builder {
        let mut config = prost_build::Config::new();
        config.bytes(["."]);
        // Messages are documented in their .proto file or not at all, and may be in a private
        // module.
        config.type_attribute(".", "#[allow(missing_docs, unreachable_pub)]");
        Builder { config, out_dir: None }
    }

    /// Changes the options of prost. Its `out_dir` and `service_generator` have no effect, and
    /// neither have its options for protoc, such as `file_descriptor_set_path`.
    pub fn prost(
        mut self,
        change: impl FnOnce(&mut prost_build::Config) -> &mut prost_build::Config,
    ) -> Builder {
        change(&mut self.config);
        self
    }

    /// Writes into `out_dir` instead of `OUT_DIR`, and prints no instructions for cargo.
    pub fn out_dir(self, out_dir: impl Into<PathBuf>) -> Builder {
        Builder { out_dir: Some(out_dir.into()), ..self }
    }

    /// Generates the code.
    ///
    /// # Errors
    /// As [`compile`].
    pub fn compile(
        mut self,
        protos: &[impl AsRef<Path>],
        includes: &[impl AsRef<Path>],
    ) -> Result<(), Error> {
        if self.out_dir.is_none() {
            for path in protos.iter().map(AsRef::as_ref).chain(includes.iter().map(AsRef::as_ref)) {
                println!("cargo:rerun-if-changed={}", path.display());
            }
        }
        let out_dir =
            self.out_dir.or_else(|| std::env::var_os("OUT_DIR").map(PathBuf::from)).ok_or_else(|| {
                io::Error::new(
                    io::ErrorKind::NotFound,
                    "OUT_DIR is not set: compile is called by a build script",
                )
            })?;
        let mut descriptors = protox::compile(protos, includes)?;
        schema::write(&descriptors.file, &out_dir)?;
        messages::make_distinct(&mut descriptors.file);
        let generator = generate::Generator { types: names::types(&descriptors.file) };
        Ok(self.config.out_dir(out_dir).service_generator(Box::new(generator)).compile_fds(descriptors)?)
    }
}

impl Default for Builder {
    fn default() -> Builder {
        Builder::new()
    }
}
