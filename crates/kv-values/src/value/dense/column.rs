//! `Column`: integers and short texts in a stream of bits. Most integers need about as many bits as
//! the one before, so a width is written only when it changes.
//!
//! ```text
//!   item       0 | contents     or     1 | new width, 7 bits | contents
//!   contents   an integer of that width, or: length, 7 bits | padding to a byte | text
//! ```

use crate::value::parse_integer;
use crate::value::record::{unzigzag, zigzag};

/// Bits of a width, and of the length of a text.
const COUNT_BITS: u32 = 7;

/// The width that stands for a text.
const TEXT: u32 = (1 << COUNT_BITS) - 1;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Item<'a> {
    Integer(i64),
    Text(&'a [u8]),
}

impl Item<'_> {
    #[inline(always)]
    pub(super) fn of(text: &[u8]) -> Item<'_> {
        parse_integer(text).map_or(Item::Text(text), Item::Integer)
    }
}

/// The state that a writer and a reader have after the same items.
pub(super) struct Column {
    width: u32,
    /// The last integer, if the column has the differences of ascending integers.
    last: Option<i64>,
}

impl Column {
    #[inline]
    pub(super) fn new(ascends: bool) -> Column {
        Column { width: 0, last: ascends.then_some(0) }
    }

    /// `None` if a text is too long.
    #[inline(always)]
    pub(super) fn put(&mut self, out: &mut BitWriter, item: Item<'_>) -> Option<()> {
        match item {
            Item::Integer(number) => {
                let code = self.last.map_or(zigzag(number), |last| number.wrapping_sub(last).cast_unsigned());
                self.last = self.last.and(Some(number));
                self.put_width(out, u64::BITS - code.leading_zeros());
                out.put(code, self.width);
            }
            Item::Text(text) if text.len() < 1 << COUNT_BITS => {
                self.put_width(out, TEXT);
                out.put(text.len() as u64, COUNT_BITS);
                out.put_bytes(text);
            }
            Item::Text(_) => return None,
        }
        Some(())
    }

    /// Keeps the width unless it is too small, or wastes more than a change costs.
    #[inline(always)]
    fn put_width(&mut self, out: &mut BitWriter, needed: u32) {
        if (needed..needed + COUNT_BITS).contains(&self.width) {
            return out.put(0, 1);
        }
        self.width = needed;
        out.put(u64::from(needed) << 1 | 1, 1 + COUNT_BITS);
    }

    #[inline(always)]
    pub(super) fn take<'a>(&mut self, input: &mut BitReader<'a>) -> Item<'a> {
        let has_width = input.take_flag();
        if has_width {
            self.width = input.take(COUNT_BITS) as u32;
        }
        if self.width == TEXT {
            let length = input.take(COUNT_BITS);
            return Item::Text(input.take_bytes(length as usize));
        }
        let code = input.take(self.width);
        self.last = self.last.map(|last| last.wrapping_add_unsigned(code));
        Item::Integer(self.last.unwrap_or(unzigzag(code)))
    }
}

/// Writes the lowest bit first.
pub(super) struct BitWriter {
    bytes: Vec<u8>,
    /// Fewer than 64 bits that follow `bytes`, and their number.
    word: u64,
    bits: u32,
}

impl BitWriter {
    pub(super) fn with_capacity(bytes: usize) -> BitWriter {
        BitWriter { bytes: Vec::with_capacity(bytes), word: 0, bits: 0 }
    }

    #[inline(always)]
    fn put(&mut self, code: u64, width: u32) {
        self.word |= code << self.bits;
        self.bits += width;
        if self.bits >= u64::BITS {
            self.bytes.extend_from_slice(&self.word.to_le_bytes());
            self.bits -= u64::BITS;
            self.word = code.unbounded_shr(width - self.bits);
        }
    }

    /// Pads the last byte, and adds whole bytes.
    #[inline(always)]
    pub(super) fn put_bytes(&mut self, bytes: &[u8]) {
        let end = self.bytes.len() + self.bits.div_ceil(u8::BITS) as usize;
        self.bytes.extend_from_slice(&self.word.to_le_bytes());
        self.bytes.truncate(end);
        self.bytes.extend_from_slice(bytes);
        self.word = 0;
        self.bits = 0;
    }

    pub(super) fn finish(mut self) -> Vec<u8> {
        self.put_bytes(&[]);
        self.bytes
    }
}

/// Reads what a [`BitWriter`] has written.
pub(super) struct BitReader<'a> {
    bytes: &'a [u8],
    /// In bits.
    position: usize,
}

impl<'a> BitReader<'a> {
    #[inline]
    pub(super) fn new(bytes: &'a [u8]) -> BitReader<'a> {
        BitReader { bytes, position: 0 }
    }

    #[inline(always)]
    fn take_flag(&mut self) -> bool {
        let flag = self.bytes[self.position / 8] >> (self.position % 8) & 1;
        self.position += 1;
        flag == 1
    }

    #[inline(always)]
    fn take(&mut self, width: u32) -> u64 {
        let rest = &self.bytes[self.position / 8..];
        let window = rest.first_chunk().copied().unwrap_or_else(|| {
            let mut padded = [0; size_of::<u128>()];
            padded[..rest.len()].copy_from_slice(rest);
            padded
        });
        let code = (u128::from_le_bytes(window) >> (self.position % 8)) as u64;
        self.position += width as usize;
        code & !u64::MAX.unbounded_shl(width)
    }

    #[inline(always)]
    fn take_bytes(&mut self, length: usize) -> &'a [u8] {
        let start = self.position.div_ceil(8);
        self.position = 8 * (start + length);
        &self.bytes[start..start + length]
    }
}
