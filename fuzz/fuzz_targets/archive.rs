//! The names and objects of an archive.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| fiber_rpc_fuzz::store::archive(data));
