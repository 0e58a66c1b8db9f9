//! What the allocator takes for a request. `tests/programs/memory.rs` compares the sums with the
//! resident size of a node.

/// An `Arc` without weak references. So it needs no atomic operation to find that it is not shared.
pub use triomphe::Arc as Shared;

/// The counter before the contents of a [`Shared`].
pub(crate) const SHARED_BYTES: usize = size_of::<usize>();

/// Returns the resident bytes of an allocation of `length` bytes. mimalloc has four size classes
/// between two powers of two.
#[inline]
pub fn allocation_bytes(length: usize) -> usize {
    let step = match length {
        0..=128 => 16,
        129..=16_384 => length.next_power_of_two() / 8,
        // The unused end of a long block is resident only if an earlier value has written there.
        _ => (length.next_power_of_two() / 16).min(16 << 10),
    };
    (length + step - 1) & !(step - 1)
}

/// As [`Shared::make_mut`], for a slice.
#[inline(always)]
pub(super) fn make_mut<T>(slice: &mut Shared<[T]>, copy: fn(&[T]) -> Shared<[T]>) -> &mut [T] {
    if !slice.is_unique() {
        std::hint::cold_path();
        *slice = copy(slice);
    }
    Shared::get_mut(slice).expect("nothing shares a copy")
}
