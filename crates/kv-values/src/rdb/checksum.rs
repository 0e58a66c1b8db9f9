//! The CRC-64 of RDB files and dumps.

use crc::{CRC_64_REDIS, Crc, Table};

static CRC: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

/// The checksum of bytes that follow those with the checksum `sum`, which is 0 at the beginning.
pub(super) fn checksum(sum: u64, bytes: &[u8]) -> u64 {
    // The algorithm is reflected, so the digest reverses its initial value.
    let mut digest = CRC.digest_with_initial(sum.reverse_bits());
    digest.update(bytes);
    digest.finalize()
}
