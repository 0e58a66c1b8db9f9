//! Blocking libraries of other authors, unmodified, on fibers and on threads.
//!
//! A [`work`] function uses a library as any program would: it takes an address and a number, and
//! has no code for fibers. The tests and the examples run it on fibers and on one thread for each
//! call, and [`measure`] both.
//!
//! - [`redis_server`], [`postgres_server`], [`http_server`]: the servers for the libraries. The
//!   first two are Debian's programs, started on free ports in temporary folders. If a program is
//!   missing, its tests report that and are skipped.
//! - [`program`]: finds and runs these programs.
//! - [`side_by_side`]: runs the same work on fibers and on threads, and prints a table of their
//!   time, threads and memory.
//! - [`descriptors`]: raises the limit of open descriptors.
//!
//! All of it needs the feature `libraries`.
#![deny(unsafe_code)]
#![cfg(feature = "libraries")]

pub mod descriptors;
pub mod http_server;
pub mod measure;
pub mod postgres_server;
pub mod program;
pub mod redis_server;
pub mod runtime;
pub mod side_by_side;
pub mod work;

/// The error of any library.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;
