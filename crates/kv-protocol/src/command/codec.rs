//! The primitives of the binary form: varints, length-prefixed bytes, bounded lists.
//!
//! The form is canonical: there is one encoding of a value, and a decoder that accepts some bytes
//! would encode the result to the same bytes. Every length is checked against its limit and against
//! the bytes that are there before memory is taken. Decoded byte strings share the memory of the
//! input.

use bytes::{Buf, Bytes};

/// First byte of every encoded command, batch and answer. Raised when the form changes.
pub const VERSION: u8 = 1;

/// What is wrong with encoded bytes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes end too early.
    #[error("ends after {have} of at least {need} bytes")]
    Truncated {
        /// Bytes needed for the item that is being read.
        need: usize,
        /// Bytes left.
        have: usize,
    },
    /// The version byte is not one this program knows.
    #[error("version {0} is not supported")]
    Version(u8),
    /// A tag byte names no variant.
    #[error("{what} has no variant {tag}")]
    Tag {
        /// The name of the type.
        what: &'static str,
        /// The byte.
        tag: u8,
    },
    /// A length or a count is above its limit.
    #[error("{what} of {value} exceeds the limit of {limit}")]
    TooLarge {
        /// The name of the value.
        what: &'static str,
        /// The value that was found.
        value: u64,
        /// The largest allowed value.
        limit: u64,
    },
    /// A varint is longer than it needs to be, or does not fit 64 bits.
    #[error("malformed varint")]
    Varint,
    /// A text is not UTF-8.
    #[error("text is not UTF-8")]
    Text,
    /// Bytes are left over.
    #[error("{0} bytes are left over")]
    Trailing(usize),
}

/// Appends a varint: seven bits a byte, least significant first, the top bit set on all but the
/// last.
#[inline]
pub fn put_varint(out: &mut Vec<u8>, value: u64) {
    if value < 0x80 { out.push(value as u8) } else { put_long_varint(out, value) }
}

/// `value` is not zero.
#[inline(never)]
fn put_long_varint(out: &mut Vec<u8>, value: u64) {
    if value >> 56 != 0 {
        out.push(value as u8 | 0x80);
        return put_long_varint(out, value >> 7);
    }
    // Spreads the groups of seven bits over the bytes of a word.
    let halves = (value & 0x0fff_ffff) | (value & 0x00ff_ffff_f000_0000) << 4;
    let quarters = (halves & 0x0000_3fff_0000_3fff) | (halves & 0x0fff_c000_0fff_c000) << 2;
    let groups = (quarters & 0x007f_007f_007f_007f) | (quarters & 0x3f80_3f80_3f80_3f80) << 1;
    let unused_bytes = groups.leading_zeros() as usize / 8;
    let word = (groups | 0x0080_8080_8080_8080 >> (8 * unused_bytes)).to_le_bytes();
    // A buffer that has the exact size must not grow.
    if out.capacity() - out.len() < word.len() {
        return out.extend_from_slice(&word[..word.len() - unused_bytes]);
    }
    out.extend_from_slice(&word);
    out.truncate(out.len() - unused_bytes);
}

/// Appends a signed number, folded so that small magnitudes are short.
pub fn put_signed(out: &mut Vec<u8>, value: i64) {
    put_varint(out, ((value << 1) ^ (value >> 63)) as u64);
}

/// Appends a length and the bytes.
#[inline(always)]
pub fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Appends a presence byte and, if present, the bytes.
pub fn put_optional(out: &mut Vec<u8>, bytes: Option<&Bytes>) {
    match bytes {
        None => out.push(0),
        Some(bytes) => {
            out.push(1);
            put_bytes(out, bytes);
        }
    }
}

/// As [`Reader::byte`], from a slice.
#[inline]
pub fn take_byte(rest: &mut &[u8]) -> Result<u8, DecodeError> {
    rest.split_off_first().copied().ok_or(DecodeError::Truncated { need: 1, have: 0 })
}

/// As [`Reader::varint`], from a slice.
#[inline]
pub fn take_varint(rest: &mut &[u8]) -> Result<u64, DecodeError> {
    match **rest {
        [byte @ ..0x80, ref after @ ..] => {
            *rest = after;
            Ok(byte.into())
        }
        _ => {
            let (value, after) = take_long_varint(rest)?;
            *rest = after;
            Ok(value)
        }
    }
}

/// It takes the slice itself, so that its callers can keep theirs in registers.
fn take_long_varint(rest: &[u8]) -> Result<(u64, &[u8]), DecodeError> {
    let mut value = 0_u64;
    for position in 0..10 {
        let byte = *rest.get(position).ok_or(DecodeError::Truncated { need: 1, have: 0 })?;
        value |= u64::from(byte & 0x7f) << (7 * position);
        if byte < 0x80 {
            let overflows = position == 9 && byte > 1;
            let is_padded = byte == 0 && position > 0;
            return if overflows || is_padded {
                Err(DecodeError::Varint)
            } else {
                Ok((value, &rest[position + 1..]))
            };
        }
    }
    Err(DecodeError::Varint)
}

/// As [`Reader::bytes`], from a slice. No reference is counted.
#[inline(always)]
pub fn take_bytes<'a>(
    rest: &mut &'a [u8],
    what: &'static str,
    limit: usize,
) -> Result<&'a [u8], DecodeError> {
    let need = take_length(rest, what, limit)?;
    rest.split_off(..need).ok_or(DecodeError::Truncated { need, have: rest.len() })
}

#[inline]
pub(super) fn take_length(rest: &mut &[u8], what: &'static str, limit: usize) -> Result<usize, DecodeError> {
    let value = take_varint(rest)?;
    match usize::try_from(value) {
        Ok(length) if length <= limit => Ok(length),
        _ => Err(DecodeError::TooLarge { what, value, limit: limit as u64 }),
    }
}

/// Takes items off the front of encoded bytes.
#[derive(Debug)]
pub struct Reader {
    bytes: Bytes,
}

impl Reader {
    /// Reads `bytes` from its beginning.
    pub fn new(bytes: Bytes) -> Reader {
        Reader { bytes }
    }

    /// Bytes not read yet.
    pub fn remaining(&self) -> usize {
        self.bytes.len()
    }

    /// Takes one byte.
    ///
    /// # Errors
    /// [`DecodeError::Truncated`].
    pub fn byte(&mut self) -> Result<u8, DecodeError> {
        self.need(1)?;
        Ok(self.bytes.get_u8())
    }

    /// Takes the version byte.
    ///
    /// # Errors
    /// [`DecodeError::Version`] if it is not [`VERSION`].
    pub fn version(&mut self) -> Result<(), DecodeError> {
        match self.byte()? {
            VERSION => Ok(()),
            other => Err(DecodeError::Version(other)),
        }
    }

    /// Takes a byte that is 0 or 1.
    ///
    /// # Errors
    /// [`DecodeError::Tag`] if it is neither.
    pub fn flag(&mut self) -> Result<bool, DecodeError> {
        match self.byte()? {
            0 => Ok(false),
            1 => Ok(true),
            tag => Err(DecodeError::Tag { what: "flag", tag }),
        }
    }

    /// Takes a varint.
    ///
    /// # Errors
    /// [`DecodeError::Varint`] if it is not the shortest form of a 64-bit number.
    pub fn varint(&mut self) -> Result<u64, DecodeError> {
        self.advance(take_varint)
    }

    /// Takes a number written by [`put_signed`].
    ///
    /// # Errors
    /// As [`Reader::varint`].
    pub fn signed(&mut self) -> Result<i64, DecodeError> {
        let folded = self.varint()?;
        Ok((folded >> 1) as i64 ^ -((folded & 1) as i64))
    }

    /// Takes 16 bytes, most significant first.
    ///
    /// # Errors
    /// [`DecodeError::Truncated`].
    pub fn wide(&mut self) -> Result<u128, DecodeError> {
        self.need(16)?;
        Ok(self.bytes.get_u128())
    }

    /// Takes a length of at most `limit`, and then the bytes that it announces.
    ///
    /// # Errors
    /// [`DecodeError::TooLarge`] or [`DecodeError::Truncated`].
    pub fn bytes(&mut self, what: &'static str, limit: usize) -> Result<Bytes, DecodeError> {
        let length = self.length(what, limit)?;
        self.need(length)?;
        Ok(self.bytes.split_to(length))
    }

    /// Takes what [`put_optional`] wrote.
    ///
    /// # Errors
    /// As [`Reader::bytes`] and [`Reader::flag`].
    pub fn optional(&mut self, what: &'static str, limit: usize) -> Result<Option<Bytes>, DecodeError> {
        if self.flag()? { Ok(Some(self.bytes(what, limit)?)) } else { Ok(None) }
    }

    /// Takes a text of at most `limit` bytes.
    ///
    /// # Errors
    /// As [`Reader::bytes`], and [`DecodeError::Text`].
    pub fn text(&mut self, what: &'static str, limit: usize) -> Result<String, DecodeError> {
        let bytes = self.bytes(what, limit)?;
        String::from_utf8(bytes.to_vec()).map_err(|_| DecodeError::Text)
    }

    /// Takes a count of at most `limit`, and then the items that it announces.
    ///
    /// # Errors
    /// The count's or the first bad item's.
    pub fn list<T>(
        &mut self,
        limit: usize,
        item: impl Fn(&mut Reader) -> Result<T, DecodeError>,
    ) -> Result<Vec<T>, DecodeError> {
        let count = self.count(limit)?;
        let mut items = Vec::with_capacity(count.min(1024));
        for _ in 0..count {
            items.push(item(self)?);
        }
        Ok(items)
    }

    /// Checks that nothing is left.
    ///
    /// # Errors
    /// [`DecodeError::Trailing`].
    pub fn finish(self) -> Result<(), DecodeError> {
        if self.bytes.is_empty() { Ok(()) } else { Err(DecodeError::Trailing(self.bytes.len())) }
    }

    /// Returns the bytes that are not read yet.
    #[doc(hidden)]
    pub fn rest(&self) -> &[u8] {
        &self.bytes
    }

    fn length(&mut self, what: &'static str, limit: usize) -> Result<usize, DecodeError> {
        self.advance(|rest| take_length(rest, what, limit))
    }

    /// Takes the count of a list, which is at most `limit`.
    #[inline]
    pub(super) fn count(&mut self, limit: usize) -> Result<usize, DecodeError> {
        let count = self.length("count", limit)?;
        // Every item takes at least one byte: a count beyond the bytes that are left is a lie.
        self.need(count).map(|()| count)
    }

    /// Moves past what [`Reader::bytes`] would take, and returns its length.
    #[inline]
    pub(super) fn skip(&mut self, what: &'static str, limit: usize) -> Result<usize, DecodeError> {
        let length = self.length(what, limit)?;
        self.need(length)?;
        self.bytes.advance(length);
        Ok(length)
    }

    /// Moves past the bytes that `take` removes from a slice.
    #[inline]
    fn advance<T>(&mut self, take: impl FnOnce(&mut &[u8]) -> T) -> T {
        let mut rest = &self.bytes[..];
        let taken = take(&mut rest);
        self.bytes.advance(self.bytes.len() - rest.len());
        taken
    }

    fn need(&self, need: usize) -> Result<(), DecodeError> {
        let have = self.bytes.len();
        if have < need { Err(DecodeError::Truncated { need, have }) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn varints_of_every_length_are_those_of_protobuf_and_fit_an_exact_buffer() {
        let near_bit = |bit: u32| [(1 << bit) - 1, 1 << bit, u64::MAX >> bit, 0x9e37_79b9_7f4a_7c15 >> bit];
        for value in (0..u64::BITS).flat_map(near_bit) {
            let mut expected = vec![7];
            prost::encoding::encode_varint(value, &mut expected);
            for capacity in expected.len()..20 {
                let mut out = Vec::with_capacity(capacity);
                out.push(7);
                put_varint(&mut out, value);
                assert_eq!((&out, out.capacity()), (&expected, capacity), "{value}");
            }
        }
    }
}
