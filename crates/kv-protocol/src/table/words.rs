//! The words of a request.

use crate::command::received::Received;
use crate::decimal::parse_eight;

/// The words of a request, wherever they are stored.
pub trait AsWords {
    fn count(&self) -> usize;
    fn word(&self, index: usize) -> &[u8];
}

impl AsWords for Received {
    #[inline]
    fn count(&self) -> usize {
        self.words().len()
    }

    #[inline]
    fn word(&self, index: usize) -> &[u8] {
        self.get(index)
    }
}

impl<W: AsRef<[u8]>> AsWords for &[W] {
    #[inline]
    fn count(&self) -> usize {
        self.len()
    }

    #[inline]
    fn word(&self, index: usize) -> &[u8] {
        self[index].as_ref()
    }
}

/// The words of a request from an index on.
pub struct Behind<'a>(pub(super) &'a dyn AsWords, pub usize);

impl AsWords for Behind<'_> {
    fn count(&self) -> usize {
        self.0.count() - self.1
    }

    fn word(&self, index: usize) -> &[u8] {
        self.0.word(self.1 + index)
    }
}

/// A decimal 64-bit integer as `i64::to_string` writes it: no plus sign, no leading zeros, no
/// spaces.
pub fn parse_integer(bytes: &[u8]) -> Option<i64> {
    let digits = bytes.strip_prefix(b"-").unwrap_or(bytes);
    let is_negative = digits.len() < bytes.len();
    if !matches!(digits, [b'1'..=b'9', ..]) || digits.len() > 19 {
        return (bytes == b"0").then_some(0);
    }
    let append =
        |number: u64, digit: &u8| digit.is_ascii_digit().then(|| number * 10 + u64::from(digit - b'0'));
    let append_eight = |number: u64, eight: &[u8; 8]| Some(number * 100_000_000 + parse_eight(*eight)?);
    let (eights, rest) = digits.as_chunks();
    let magnitude = rest.iter().try_fold(eights.iter().try_fold(0, append_eight)?, append)?;
    if is_negative { 0_i64.checked_sub_unsigned(magnitude) } else { i64::try_from(magnitude).ok() }
}
