//! The append-only files of Redis, and their manifest.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| fiber_rpc_fuzz::store::append_only(data));
