//! The bytes of Redis clients.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| fiber_rpc_fuzz::store::redis(data));

libfuzzer_sys::fuzz_mutator!(|data: &mut [u8], size: usize, max_size: usize, seed: u32| {
    if size == 0 || seed.is_multiple_of(4) {
        return libfuzzer_sys::fuzzer_mutate(data, size, max_size);
    }
    let changed = fiber_rpc_fuzz::mutator::mutate(&data[..size], seed);
    let size = changed.len().min(max_size);
    data[..size].copy_from_slice(&changed[..size]);
    size
});
