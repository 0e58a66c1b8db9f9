//! The command-line client as a program of its own; `kvserver ctl` is the same.
#![forbid(unsafe_code)]

use std::process::ExitCode;

use kv_process::arguments;

/// The allocator of `kvserver`, so that a restore takes the same time and memory under both names.
#[global_allocator]
static ALLOCATOR: kv_alloc::Allocator = kv_alloc::Allocator;

fn main() -> ExitCode {
    arguments::hide(|name| usize::from(name == "--sentinel-login"));
    kv_ctl::main(arguments::original().to_vec())
}
