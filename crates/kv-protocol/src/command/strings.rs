//! `Strings`: a reply of many strings that its command has written as RESP. It takes one
//! allocation, and a connection copies it to its output at once.
//!
//! The header is left out, because it depends on the version of RESP.

use crate::decimal::put_before;

/// The variant of `Reply` that the strings stand for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    Array,
    Set,
    /// Keys and values in turn.
    Map,
    /// `Pairs` of a member and a `Double`, in turn.
    Scores,
}

/// # Invariants
/// `resp` is `count` bulk strings, whose contents have `text_bytes` together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Strings {
    resp: Vec<u8>,
    count: u32,
    text_bytes: u32,
}

impl Strings {
    /// Has room for a short reply.
    #[inline]
    #[expect(clippy::new_without_default, reason = "it allocates")]
    pub fn new() -> Strings {
        Strings { resp: Vec::with_capacity(1 << 10), count: 0, text_bytes: 0 }
    }

    /// The caller keeps all strings together far below 4 GiB.
    #[inline(always)]
    pub fn push(&mut self, text: &[u8]) {
        put_header(&mut self.resp, b'$', text.len());
        self.resp.extend_from_slice(text);
        self.resp.extend_from_slice(b"\r\n");
        self.count += 1;
        self.text_bytes += text.len() as u32;
    }

    #[inline]
    pub fn resp(&self) -> &[u8] {
        &self.resp
    }

    #[inline]
    pub fn count(&self) -> usize {
        self.count as usize
    }

    #[inline]
    pub fn text_bytes(&self) -> usize {
        self.text_bytes as usize
    }

    pub fn texts(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = &self.resp[..];
        (0..self.count).map(move |_| {
            let mut length = 0;
            let mut end = 1;
            while rest[end] != b'\r' {
                length = 10 * length + usize::from(rest[end] - b'0');
                end += 1;
            }
            let text = &rest[end + 2..][..length];
            rest = &rest[end + length + 4..];
            text
        })
    }
}

/// Appends a line of RESP that has a type and a number, such as `$12`.
#[inline(always)]
pub fn put_header(out: &mut Vec<u8>, kind: u8, number: usize) {
    match number {
        ..10 => out.extend_from_slice(&[kind, b'0' + number as u8, b'\r', b'\n']),
        10..100 => {
            out.extend_from_slice(&[kind, b'0' + number as u8 / 10, b'0' + number as u8 % 10, b'\r', b'\n'])
        }
        _ => {
            out.push(kind);
            put_number(out, number as u64);
        }
    }
}

/// Appends a decimal number and the end of its line.
#[inline(never)]
pub fn put_number(out: &mut Vec<u8>, number: u64) {
    let mut line = *b"18446744073709551615\r\n";
    let first = put_before(&mut line[..20], number);
    out.extend_from_slice(&line[first..]);
}
