//! The form of `FUNCTION DUMP`, which is that of Redis: libraries can be moved from there and back.
//!
//! ```text
//!   for each library   245 | string
//!   at the end         version (2 bytes) | checksum of all before (8 bytes), lowest byte first
//! ```

use bytes::Bytes;

use crate::rdb::{checksum, expand};

/// Marks a library.
const LIBRARY: u8 = 245;

/// The version that Redis 7.0 writes.
const VERSION: u16 = 10;

/// Most bytes of all libraries together.
const MAX_BYTES: usize = 64 << 20;

pub(super) fn write(codes: impl Iterator<Item = Bytes>) -> Vec<u8> {
    let mut out = Vec::new();
    for code in codes {
        out.extend([LIBRARY, 0x80]);
        out.extend((code.len() as u32).to_be_bytes());
        out.extend_from_slice(&code);
    }
    out.extend(VERSION.to_le_bytes());
    out.extend(checksum(0, &out).to_le_bytes());
    out
}

/// The codes in a dump; `None` if it is damaged or of a newer version.
pub(super) fn read(dump: &[u8]) -> Option<Vec<Vec<u8>>> {
    let (rest, sum) = dump.split_last_chunk::<8>()?;
    let (body, version) = rest.split_last_chunk::<2>()?;
    if u16::from_le_bytes(*version) > VERSION || checksum(0, rest) != u64::from_le_bytes(*sum) {
        return None;
    }
    let mut reader = Reader(body);
    let mut codes = Vec::new();
    while !reader.0.is_empty() {
        if reader.byte()? != LIBRARY {
            return None;
        }
        codes.push(reader.string()?);
    }
    Some(codes)
}

struct Reader<'a>(&'a [u8]);

impl Reader<'_> {
    fn take(&mut self, count: usize) -> Option<&[u8]> {
        let (taken, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        Some(taken)
    }

    fn byte(&mut self) -> Option<u8> {
        self.take(1).map(|bytes| bytes[0])
    }

    /// A length; the first byte says how it is written. `None` for a string that is written in
    /// another way.
    fn length(&mut self, first: u8) -> Option<usize> {
        Some(match first >> 6 {
            0 => usize::from(first & 63),
            1 => usize::from(first & 63) << 8 | usize::from(self.byte()?),
            2 if first == 0x80 => u32::from_be_bytes(*self.take(4)?.first_chunk()?) as usize,
            _ => return None,
        })
    }

    fn string(&mut self) -> Option<Vec<u8>> {
        let first = self.byte()?;
        if first != 0xc3 {
            let length = self.length(first)?;
            return Some(self.take(length)?.to_vec());
        }
        // Compressed: both lengths, and the bytes.
        let first = self.byte()?;
        let compressed = self.length(first)?;
        let first = self.byte()?;
        let length = self.length(first).filter(|length| *length <= MAX_BYTES)?;
        expand(self.take(compressed)?, length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Made by Redis 7.0.15, compressed.
    const OF_REDIS: &[u8] = b"\xf5\xc3@z@\x84\x1f#!lua name=lib\nredis.register_fu\x06nction{\xc0\x08\x00_`)\r'g', callback=\xc0\x1b\x1f(k,a) return 1 end, flags={'no-w\x0frites'}, descrip@X\x04='d'}\n\x00\xbc\xed\xc1\x9e\xdc\x89x\xb5";

    #[test]
    fn libraries_of_redis_are_read() {
        let code = "#!lua name=lib\nredis.register_function{function_name='g', callback=function(k,a) return 1 end, flags={'no-writes'}, description='d'}";
        assert_eq!(read(OF_REDIS), Some(vec![code.as_bytes().to_vec()]));
        let own = write([Bytes::from(code), Bytes::new()].into_iter());
        assert_eq!(read(&own), Some(vec![code.as_bytes().to_vec(), Vec::new()]));
        for place in 0..OF_REDIS.len() {
            let mut damaged = OF_REDIS.to_vec();
            damaged[place] ^= 1;
            assert_eq!((read(&damaged), read(&OF_REDIS[..place])), (None, None), "{place}");
        }
    }
}
