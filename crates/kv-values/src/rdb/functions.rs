//! The payload of `FUNCTION DUMP`, which moves libraries from Redis and back.
//!
//! ```text
//!   for each library   245 | string
//!   at the end         version (2 bytes) | checksum of all before (8 bytes), lowest byte first
//! ```

use bytes::Bytes;

use super::{Part, Reader, mark, payload};

/// The version that Redis 7.0 writes.
const VERSION: u16 = 10;

/// Most bytes of all libraries together.
const MAX_BYTES: usize = 64 << 20;

/// Returns the payload with these libraries.
pub fn write(codes: impl Iterator<Item = Bytes>) -> Vec<u8> {
    let mut out = Vec::new();
    for code in codes {
        out.extend([mark::LIBRARY, 0x80]);
        out.extend((code.len() as u32).to_be_bytes());
        out.extend_from_slice(&code);
    }
    payload::seal(out, VERSION)
}

/// Returns the codes in a payload of any version.
///
/// # Errors
/// The error for the client, in the words of Redis.
pub fn read(payload: &[u8]) -> Result<Vec<Vec<u8>>, &'static str> {
    const DAMAGED: &str = "ERR DUMP payload version or checksum are wrong";
    let (records, _version) = payload::open(payload)?;
    let mut reader = Reader::of_records(records, MAX_BYTES as u64);
    let mut codes = Vec::new();
    let mut bytes = 0;
    while let Some(kind) = records.get(reader.position() as usize) {
        if *kind != mark::LIBRARY {
            return Err("ERR given type is not a function");
        }
        let Ok(Some(Part::Library(code))) = reader.next() else { return Err(DAMAGED) };
        bytes += code.len();
        if bytes > MAX_BYTES {
            return Err("ERR the libraries of the payload have more than 64 MiB");
        }
        codes.push(code);
    }
    Ok(codes)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Made by Redis 7.0.15, compressed.
    const OF_REDIS: &[u8] = b"\xf5\xc3@z@\x84\x1f#!lua name=lib\nredis.register_fu\x06nction{\xc0\x08\x00_`)\r'g', callback=\xc0\x1b\x1f(k,a) return 1 end, flags={'no-w\x0frites'}, descrip@X\x04='d'}\n\x00\xbc\xed\xc1\x9e\xdc\x89x\xb5";

    #[test]
    fn libraries_of_redis_are_read() {
        let code = "#!lua name=lib\nredis.register_function{function_name='g', callback=function(k,a) return 1 end, flags={'no-writes'}, description='d'}";
        assert_eq!(read(OF_REDIS), Ok(vec![code.as_bytes().to_vec()]));
        let own = write([Bytes::from(code), Bytes::new()].into_iter());
        assert_eq!(read(&own), Ok(vec![code.as_bytes().to_vec(), Vec::new()]));
        for index in 0..OF_REDIS.len() {
            let mut damaged = OF_REDIS.to_vec();
            damaged[index] ^= 1;
            assert!(read(&damaged).is_err() && read(&OF_REDIS[..index]).is_err(), "{index}");
        }
    }

    #[test]
    fn a_payload_is_refused_for_a_record_and_never_for_its_version() {
        let payload = |records: &[u8], version: u16| payload::seal(records.to_vec(), version);
        for version in [10, 11, 14, 80, u16::MAX] {
            assert_eq!(
                read(&payload(b"\xf5\x01a\xf5\x01b", version)),
                Ok(vec![b"a".to_vec(), b"b".to_vec()])
            );
        }
        assert_eq!(read(&payload(b"\xf5\x01a\x00\x01k\x01v", 10)), Err("ERR given type is not a function"));
    }
}
