//! `InputBytes`: the memory in which requests have arrived.

use std::ops::Deref;

use bytes::Bytes;

use super::span::Span;

/// With a tag of its own, both variants have their address and length at the same offsets. So a
/// look at the bytes needs no branch.
#[derive(Debug)]
#[repr(usize)]
pub enum InputBytes {
    /// Words that outlive the input keep this memory.
    Shared(Bytes),
    /// A short read, whose connection takes the memory back. Words that outlive it are copied.
    Lent(Vec<u8>),
}

impl InputBytes {
    /// Returns words that outlive the input. `spans` are in ascending order.
    pub fn keep(&self, spans: &[Span]) -> impl Iterator<Item = Bytes> {
        let start = spans.first().map_or(0, |span| span.start());
        let end = spans.last().map_or(0, |span| span.end());
        let kept = match self {
            InputBytes::Shared(bytes) => bytes.slice(start..end),
            InputBytes::Lent(bytes) => Bytes::copy_from_slice(&bytes[start..end]),
        };
        spans.iter().map(move |span| kept.slice(span.start() - start..span.end() - start))
    }
}

impl Default for InputBytes {
    #[inline]
    fn default() -> InputBytes {
        InputBytes::Lent(Vec::new())
    }
}

impl Deref for InputBytes {
    type Target = [u8];

    #[inline(always)]
    fn deref(&self) -> &[u8] {
        match self {
            InputBytes::Shared(bytes) => bytes,
            InputBytes::Lent(bytes) => bytes,
        }
    }
}
