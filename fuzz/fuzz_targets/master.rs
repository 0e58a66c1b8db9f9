//! The stream of a Redis master.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| fiber_rpc_fuzz::store::master(data));
