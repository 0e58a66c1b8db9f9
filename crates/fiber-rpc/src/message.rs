//! A message on the wire: the payload of a call, a reply, or a stream, possibly compressed.
//!
//! A header with a compression but without an original size marks a message that is not compressed,
//! from a caller that asks for a compressed reply.

use bytes::Bytes;

use crate::compress::{self, Compression};
use crate::frame::Header;

/// A waiting payload up to this size is copied: in its read buffer it would hold up to 64 KiB.
const SMALL: usize = 16 << 10;

/// Payload and how to read it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Message {
    pub(crate) payload: Bytes,
    /// Number of a [`Compression`], which may be unknown here.
    pub(crate) compression: u32,
    /// Bytes after decompression; 0 if the payload is not compressed.
    pub(crate) original_size: u64,
}

impl Message {
    /// The message of a frame.
    pub(crate) fn of(header: &Header, payload: Bytes) -> Message {
        Message { payload, compression: header.compression, original_size: header.original_size }
    }

    /// Copies the message into memory of about its own size.
    pub(crate) fn compact(self) -> Message {
        if self.payload.len() > SMALL {
            return self;
        }
        Message { payload: Bytes::copy_from_slice(&self.payload), ..self }
    }

    /// Compresses `payload` if `wanted` asks for it and it becomes smaller.
    #[inline]
    pub(crate) fn packed(payload: Bytes, wanted: Compression) -> Message {
        let compression = wanted.to_wire();
        match compress::pack(wanted, &payload) {
            Some(packed) => Message { payload: packed, compression, original_size: payload.len() as u64 },
            None => Message { payload, compression, original_size: 0 },
        }
    }

    /// The compression that the sender used or asks for.
    pub(crate) fn wanted(&self) -> Compression {
        Compression::from_wire(self.compression).unwrap_or(Compression::None)
    }

    /// Returns the decompressed payload, of at most `limit` bytes.
    #[inline]
    pub(crate) fn unpacked(self, limit: usize) -> Result<Bytes, compress::UnpackError> {
        if self.original_size == 0 {
            return Ok(self.payload);
        }
        compress::unpack(self.compression, &self.payload, self.original_size, limit)
    }
}
