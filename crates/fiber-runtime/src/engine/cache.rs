//! Hints for the processor's cache, for code without `unsafe`. They never change a result.

/// Bytes of a cache line on the supported processors, at least.
pub(crate) const LINE_BYTES: usize = 64;

/// Most values have at most this many cache lines. For them, setting up a loop of unknown length
/// would take longer than the prefetches.
const UNROLLED_LINES: usize = 8;

/// Starts to load `value` into the cache, and returns without waiting.
///
/// A lookup in a large table mostly waits for memory. If a caller prefetches for several lookups
/// first, these waits overlap. Memory that `value` points to is not loaded. Only x86-64 gets the
/// hint.
///
/// ```
/// let rows = vec![[1_u64; 16]; 1000];
/// let wanted = [900, 17, 512];
/// wanted.iter().for_each(|row| fiber_runtime::cache::prefetch(&rows[*row]));
/// assert_eq!(wanted.iter().flat_map(|row| rows[*row]).sum::<u64>(), 48);
/// ```
#[inline]
pub fn prefetch<T: ?Sized>(value: &T) {
    let start = std::ptr::from_ref(value).cast::<u8>();
    let lines = (start.addr() % LINE_BYTES + size_of_val(value)).div_ceil(LINE_BYTES);
    let fetch_line = |line| fetch(start.wrapping_add(line * LINE_BYTES));
    for line in 0..UNROLLED_LINES {
        if line == lines {
            return;
        }
        fetch_line(line);
    }
    (UNROLLED_LINES..lines).for_each(fetch_line);
}

/// Asks for a cache line.
#[inline(always)]
pub(crate) fn fetch(address: *const u8) {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: a prefetch is a hint and faults on no address.
    unsafe {
        std::arch::x86_64::_mm_prefetch::<{ std::arch::x86_64::_MM_HINT_T0 }>(address.cast());
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = address;
}
