//! Files and flags of redis-server.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| fiber_rpc_fuzz::store::redis_conf(data));
