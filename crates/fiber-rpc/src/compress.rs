//! Compression of payloads: LZ4 blocks, Zstandard frames and gzip, with the original size.
//!
//! The original size comes from the peer. So it is checked against the limit of a message before
//! memory is taken, and the decompressed payload must have exactly this size.

use std::borrow::Cow;

use bytes::Bytes;

/// Payloads below this size are not compressed: the gain would not be worth the processor time.
pub const MIN_COMPRESSED: usize = 1 << 10;

/// Level of Zstandard: the default of its library.
#[cfg(feature = "zstd")]
const ZSTD_LEVEL: i32 = 3;

/// How a payload is compressed. The numbers are part of the protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Compression {
    /// Not compressed.
    #[default]
    None,
    /// LZ4 block format: fast, about half the size for text.
    Lz4,
    /// Zstandard: slower, smaller. Without the feature `zstd` nothing is compressed instead.
    Zstd,
    /// gzip: the only one that gRPC has. With the native protocol nothing is compressed instead.
    Gzip,
}

impl Compression {
    /// All methods, none included.
    pub const ALL: [Compression; 4] =
        [Compression::None, Compression::Lz4, Compression::Zstd, Compression::Gzip];

    /// Whether the native protocol of this program has the method.
    pub(crate) const fn is_native(self) -> bool {
        match self {
            Compression::None | Compression::Lz4 => true,
            Compression::Zstd => cfg!(feature = "zstd"),
            Compression::Gzip => false,
        }
    }

    /// The number in the frame header.
    pub const fn to_wire(self) -> u32 {
        match self {
            Compression::None => 0,
            Compression::Lz4 => 1,
            Compression::Zstd => 2,
            Compression::Gzip => 3,
        }
    }

    /// Returns the method of a number; `None` for one that this version does not know.
    pub const fn from_wire(number: u32) -> Option<Compression> {
        Some(match number {
            0 => Compression::None,
            1 => Compression::Lz4,
            2 => Compression::Zstd,
            3 => Compression::Gzip,
            _ => return None,
        })
    }
}

/// Why a payload cannot be decompressed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum UnpackError {
    #[error("unknown compression {number}")]
    Unknown { number: u32 },
    #[error("a message of {size} bytes, compressed, exceeds the limit of {limit}")]
    TooLarge { size: u64, limit: usize },
    #[error("the compressed message is damaged: {0}")]
    Damaged(Cow<'static, str>),
}

/// Compresses the payload; `None` if that does not make it smaller.
pub(crate) fn pack(way: Compression, payload: &[u8]) -> Option<Bytes> {
    if payload.len() < MIN_COMPRESSED {
        return None;
    }
    let packed = match way {
        Compression::None => return None,
        Compression::Lz4 => lz4_flex::block::compress(payload),
        #[cfg(feature = "zstd")]
        Compression::Zstd => zstd::bulk::compress(payload, ZSTD_LEVEL).ok()?,
        #[cfg(not(feature = "zstd"))]
        Compression::Zstd => return None,
        #[cfg(feature = "grpc")]
        Compression::Gzip => pack_gzip(payload).ok()?,
        #[cfg(not(feature = "grpc"))]
        Compression::Gzip => return None,
    };
    (packed.len() < payload.len()).then(|| packed.into())
}

/// Decompresses a payload to its original `size` bytes.
pub(crate) fn unpack(number: u32, packed: &[u8], size: u64, limit: usize) -> Result<Bytes, UnpackError> {
    let way = Compression::from_wire(number).ok_or(UnpackError::Unknown { number })?;
    let Some(expected) = usize::try_from(size).ok().filter(|&size| size <= limit) else {
        return Err(UnpackError::TooLarge { size, limit });
    };
    let payload = match way {
        Compression::None => Err("it is not compressed but has an original size".into()),
        Compression::Lz4 => {
            // A block of n bytes decompresses to at most 255 n. So a wrong size cannot make this
            // side take much memory.
            if expected / 255 > packed.len() {
                Err("its original size is larger than LZ4 allows".into())
            } else {
                lz4_flex::block::decompress(packed, expected).map_err(|error| Cow::from(error.to_string()))
            }
        }
        #[cfg(feature = "zstd")]
        Compression::Zstd => unpack_zstd(packed, expected),
        #[cfg(not(feature = "zstd"))]
        Compression::Zstd => return Err(UnpackError::Unknown { number }),
        #[cfg(feature = "grpc")]
        Compression::Gzip => unpack_gzip(packed, expected),
        #[cfg(not(feature = "grpc"))]
        Compression::Gzip => return Err(UnpackError::Unknown { number }),
    };
    match payload.map_err(UnpackError::Damaged)? {
        payload if payload.len() == expected => Ok(payload.into()),
        payload => Err(UnpackError::Damaged(format!("{} bytes instead of {expected}", payload.len()).into())),
    }
}

/// A few bytes of Zstandard can decompress to any size, so memory grows with the output, not to the
/// announced size.
#[cfg(feature = "zstd")]
fn unpack_zstd(packed: &[u8], expected: usize) -> Result<Vec<u8>, Cow<'static, str>> {
    use std::io::Read;

    let failed = |error: std::io::Error| Cow::from(error.to_string());
    let mut decoder = zstd::stream::read::Decoder::with_buffer(packed).map_err(failed)?;
    // A sender needs no window larger than its message. The window is memory that a few bytes can
    // request.
    let window_log = expected.max(1 << 10).next_power_of_two().trailing_zeros();
    decoder.window_log_max(window_log.min(27)).map_err(failed)?;
    let mut payload = Vec::new();
    decoder.take(expected as u64 + 1).read_to_end(&mut payload).map_err(failed)?;
    Ok(payload)
}

#[cfg(feature = "grpc")]
fn pack_gzip(payload: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    std::io::Write::write_all(&mut encoder, payload)?;
    encoder.finish()
}

/// Memory grows with the output, and never beyond the announced size.
#[cfg(feature = "grpc")]
fn unpack_gzip(packed: &[u8], expected: usize) -> Result<Vec<u8>, Cow<'static, str>> {
    use std::io::Read;

    let mut payload = Vec::new();
    let mut decoder = flate2::bufread::MultiGzDecoder::new(packed).take(expected as u64 + 1);
    decoder.read_to_end(&mut payload).map_err(|error| error.to_string())?;
    Ok(payload)
}

#[cfg(test)]
mod tests {
    use fiber_runtime::sim::SplitMix64;

    use super::*;

    fn text(len: usize) -> Vec<u8> {
        b"the quick brown fox jumps over the lazy dog; ".iter().copied().cycle().take(len).collect()
    }

    #[test]
    fn every_compression_returns_the_original_bytes() {
        for way in [Compression::Lz4, Compression::Zstd, Compression::Gzip] {
            for len in [MIN_COMPRESSED, 5000, 3 << 20] {
                let original = text(len);
                let packed = pack(way, &original).expect("text becomes smaller");
                assert!(packed.len() < len / 2, "{way:?}: {} of {len}", packed.len());
                assert_eq!(unpack(way.to_wire(), &packed, len as u64, len).unwrap(), original);
            }
        }
    }

    #[test]
    fn small_and_incompressible_payloads_travel_as_they_are() {
        let mut noise = SplitMix64::new(1);
        let random: Vec<u8> = (0..10_000).map(|_| noise.next() as u8).collect();
        for way in Compression::ALL {
            assert_eq!(pack(way, &text(MIN_COMPRESSED - 1)), None, "{way:?}");
            assert_eq!(pack(way, &random), None, "{way:?}");
        }
    }

    #[test]
    fn size_is_checked_before_memory_is_taken_and_must_be_exact() {
        for way in [Compression::Lz4, Compression::Zstd, Compression::Gzip] {
            let packed = pack(way, &text(5000)).unwrap();
            let unpack = |size, limit| unpack(way.to_wire(), &packed, size, limit);
            assert_eq!(unpack(5000, 4999), Err(UnpackError::TooLarge { size: 5000, limit: 4999 }));
            assert!(matches!(unpack(u64::MAX, 4999), Err(UnpackError::TooLarge { .. })));
            assert!(matches!(unpack(4999, 10_000), Err(UnpackError::Damaged(_))), "{way:?}");
            assert!(matches!(unpack(5001, 10_000), Err(UnpackError::Damaged(_))), "{way:?}");
        }
        assert_eq!(unpack(77, b"", 1, 1), Err(UnpackError::Unknown { number: 77 }));
        assert!(matches!(unpack(0, b"x", 1, 1), Err(UnpackError::Damaged(_))));
    }

    #[test]
    fn damaged_bytes_are_an_error_or_other_bytes_but_nothing_worse() {
        for way in [Compression::Lz4, Compression::Zstd, Compression::Gzip] {
            let packed = pack(way, &text(2000)).unwrap();
            for bit in 0..packed.len() * 8 {
                let mut damaged = packed.to_vec();
                damaged[bit / 8] ^= 1 << (bit % 8);
                if let Ok(payload) = unpack(way.to_wire(), &damaged, 2000, 4000) {
                    assert_eq!(payload.len(), 2000);
                }
            }
            for end in 0..packed.len() {
                assert!(unpack(way.to_wire(), &packed[..end], 2000, 4000).is_err(), "{way:?}: cut at {end}");
            }
        }
    }
}
