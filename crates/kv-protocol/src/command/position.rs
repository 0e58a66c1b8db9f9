//! The order in which `SCAN` walks over the keys.
//!
//! A cursor is a number, and a key does not fit into one. So the walk follows a hash of the keys,
//! and the cursor is a position in that order. The hash is part of the protocol between nodes: it
//! is the same on every node and in every release, so that any of them continues a scan.

use siphasher::sip::SipHasher13;

/// Bits of a position. One more fits into a cursor, which clients may hold as a double.
pub const POSITION_BITS: u32 = 52;

/// The hash that orders the keys. Its key is fixed. Keys with equal hashes are hard to make on
/// purpose.
pub fn hash(key: &[u8]) -> u64 {
    SipHasher13::new_with_keys(0x6d6f_6f6e_2d73_6361, 0x6e2d_6f72_6465_7231).hash(key)
}

/// The position of a key: the first [`POSITION_BITS`] bits of its hash. Few keys share one.
pub fn position(key: &[u8]) -> u64 {
    hash(key) >> (64 - POSITION_BITS)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of other releases continue the same scans.
    #[test]
    fn positions_never_change() {
        let positions = [b"".as_slice(), b"a", b"user:1000"].map(position);
        assert_eq!(positions, [2880905334366218, 3362410711973527, 1734628887469942]);
    }
}
