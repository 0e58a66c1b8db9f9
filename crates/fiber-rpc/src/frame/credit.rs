//! The credit that a message of a stream costs.

/// Cost of a message besides its bytes.
pub(crate) const MESSAGE_COST: u64 = 64;

/// Returns the cost of a message of length `bytes`.
pub(crate) const fn cost(bytes: usize) -> u64 {
    cost_of(bytes as u64)
}

/// As [`cost`], for a size that a peer announces.
pub(crate) const fn cost_of(bytes: u64) -> u64 {
    (if bytes < MAX_ANNOUNCED { bytes } else { MAX_ANNOUNCED }) + MESSAGE_COST
}

/// No message is as long as this. Larger announced sizes are reduced to it, so that sums cannot
/// overflow.
const MAX_ANNOUNCED: u64 = 1 << 48;
