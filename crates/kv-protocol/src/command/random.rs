//! Random choices of the leader. The log has their results, so no other node repeats them.

pub use fiber_runtime::random as any;

/// Returns a number below `bound`, which is not 0.
pub fn below(bound: usize) -> usize {
    ((u128::from(any()) * bound as u128) >> 64) as usize
}

/// Returns an id for which 0 has another meaning.
pub fn nonzero() -> u64 {
    any().max(1)
}
