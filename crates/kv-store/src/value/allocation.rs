//! What the allocator takes for a request. `tests/programs/memory.rs` compares the sums with the
//! resident size of a node.

use std::sync::Arc;

/// The two counters before the contents of an `Arc`.
pub(crate) const ARC_BYTES: usize = 2 * size_of::<usize>();

/// Returns the resident bytes of an allocation of `length` bytes. mimalloc has four size classes
/// between two powers of two.
#[inline]
pub(crate) fn allocation_bytes(length: usize) -> usize {
    let step = match length {
        0..=128 => 16,
        129..=16_384 => length.next_power_of_two() / 8,
        // The unused end of a long block is resident only if an earlier value has written there.
        _ => (length.next_power_of_two() / 16).min(16 << 10),
    };
    (length + step - 1) & !(step - 1)
}

/// As [`Arc::make_mut`], without its call if nothing shares the slice.
#[inline(always)]
pub(super) fn make_mut<T: Clone>(slice: &mut Arc<[T]>) -> &mut [T] {
    if Arc::strong_count(slice) > 1 {
        return Arc::make_mut(slice);
    }
    Arc::get_mut(slice).expect("no node has a weak reference")
}
