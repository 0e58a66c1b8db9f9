//! `Reply`: what a command returns, with the types of RESP3, and its binary form.
//!
//! Clients of RESP2, clerks and old entries get a reply *flat*: in the types of RESP2.

use std::borrow::Cow;

use bytes::Bytes;

use super::codec::{DecodeError, Reader, put_bytes, put_signed, put_varint};
use super::limits::MAX_VALUE_BYTES;
use super::strings::{Shape, Strings};
use crate::turn::{self, Turn};

/// Arrays in arrays that a decoder follows.
const MAX_DEPTH: usize = 32;

/// What a command returns to its client. Clerks get only the variants up to [`Reply::Array`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reply {
    /// A word such as `OK`.
    Status(Cow<'static, str>),
    /// An error with its code, such as `ERR syntax error`.
    Error(Cow<'static, str>),
    /// A number.
    Integer(i64),
    /// A string.
    Bulk(Bytes),
    /// No value.
    Null,
    /// No array.
    NullArray,
    /// Several replies.
    Array(Vec<Reply>),
    /// Keys with their values. In RESP2, an array that has them in turn.
    Map(Vec<(Reply, Reply)>),
    /// An array of arrays of two, such as members with their scores. In RESP2, like a map.
    Pairs(Vec<(Reply, Reply)>),
    /// Keys with their values, such as streams with their entries. In RESP2, an array of arrays of
    /// two.
    Table(Vec<(Reply, Reply)>),
    /// Replies without an order. In RESP2, an array.
    Set(Vec<Reply>),
    /// A floating-point number, as the line of text that the client gets. In RESP2, a string.
    Double(Bytes),
    /// An integer of any size, as one line of digits. In RESP2, a string.
    BigNumber(Bytes),
    /// In RESP2, 1 or 0.
    Boolean(bool),
    /// A text that clients show as it is. In RESP2, a string.
    Verbatim {
        /// `txt`, or `mkd` for Markdown.
        format: [u8; 3],
        /// The text.
        text: Bytes,
    },
    /// A status or an error of a script that is no UTF-8. In a flat reply, U+FFFD replaces such
    /// bytes.
    Line {
        /// Whether it is an error.
        is_error: bool,
        /// One line.
        text: Bytes,
    },
    /// The form that some aggregates have on their way to a connection of their own node. No
    /// backend returns it, and no script gets it.
    #[doc(hidden)]
    Strings(Shape, Strings),
}

/// Which types a reader of the binary form knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Types {
    /// Only the types of RESP2.
    Flat,
    All,
}

impl Reply {
    /// `OK`.
    pub const OK: Reply = Reply::Status(Cow::Borrowed("OK"));

    /// The memory of a reply beside its text: itself, its allocation, and its encoded header.
    #[doc(hidden)]
    pub const ELEMENT_BYTES: usize = 64;

    /// Returns a string with a copy of `text`.
    #[doc(hidden)]
    #[inline]
    pub fn text(text: impl AsRef<[u8]>) -> Reply {
        // A `Box` becomes `Bytes` in fewer steps than the `Vec` of `copy_from_slice`.
        Reply::Bulk(Box::<[u8]>::from(text.as_ref()).into())
    }

    /// Returns an error or a status with any bytes but line ends.
    #[doc(hidden)]
    pub fn line(is_error: bool, text: Vec<u8>) -> Reply {
        match String::from_utf8(text) {
            Ok(text) if is_error => Reply::Error(text.into()),
            Ok(text) => Reply::Status(text.into()),
            Err(error) => Reply::Line { is_error, text: error.into_bytes().into() },
        }
    }

    /// Returns a map whose keys are names.
    #[doc(hidden)]
    pub fn fields(fields: impl IntoIterator<Item = (&'static str, Reply)>) -> Reply {
        Reply::Map(fields.into_iter().map(|(name, value)| (Reply::Bulk(name.into()), value)).collect())
    }

    /// Returns what [`Reply::Strings`] stands for, with an object for each string.
    #[doc(hidden)]
    pub fn objects(shape: Shape, strings: &Strings) -> Reply {
        let mut texts = strings.texts().map(Bytes::copy_from_slice);
        let mut pairs = |second: fn(Bytes) -> Reply| {
            std::iter::from_fn(|| Some((Reply::Bulk(texts.next()?), second(texts.next()?)))).collect()
        };
        match shape {
            Shape::Array => Reply::Array(texts.map(Reply::Bulk).collect()),
            Shape::Set => Reply::Set(texts.map(Reply::Bulk).collect()),
            Shape::Map => Reply::Map(pairs(Reply::Bulk)),
            Shape::Scores => Reply::Pairs(pairs(Reply::Double)),
        }
    }

    /// About how many bytes the reply takes when it is sent. It is the same for its flat form.
    /// For a long aggregate, a fiber yields now and then.
    #[inline]
    pub fn bytes(&self) -> usize {
        16 + match self {
            Reply::Status(text) | Reply::Error(text) => text.len(),
            Reply::Bulk(text) | Reply::Double(text) => text.len(),
            Reply::Integer(_) | Reply::Null => 0,
            _ => self.content_bytes(),
        }
    }

    fn content_bytes(&self) -> usize {
        match self {
            Reply::Status(text) | Reply::Error(text) => text.len(),
            Reply::Bulk(text) | Reply::Double(text) | Reply::BigNumber(text) => text.len(),
            Reply::Verbatim { text, .. } => text.len(),
            // U+FFFD has three bytes.
            Reply::Line { text, .. } => String::from_utf8_lossy(text).len(),
            Reply::Array(replies) | Reply::Set(replies) => turn::sum(replies, Reply::bytes),
            Reply::Map(pairs) | Reply::Pairs(pairs) => turn::sum(pairs, |(a, b)| a.bytes() + b.bytes()),
            Reply::Table(pairs) => turn::sum(pairs, |(a, b)| 16 + a.bytes() + b.bytes()),
            Reply::Strings(_, strings) => 16 * strings.count() + strings.text_bytes(),
            Reply::Integer(_) | Reply::Boolean(_) | Reply::Null | Reply::NullArray => 0,
        }
    }

    /// About how much memory the reply and its encoded form take together.
    #[doc(hidden)]
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        Reply::ELEMENT_BYTES
            + match self {
                Reply::Bulk(text) | Reply::Double(text) => 2 * text.len(),
                Reply::Integer(_) | Reply::Null => 0,
                _ => self.content_memory_bytes(),
            }
    }

    fn content_memory_bytes(&self) -> usize {
        match self {
            Reply::Array(replies) | Reply::Set(replies) => turn::sum(replies, Reply::memory_bytes),
            Reply::Map(pairs) | Reply::Pairs(pairs) | Reply::Table(pairs) => {
                turn::sum(pairs, |(a, b)| a.memory_bytes() + b.memory_bytes())
            }
            // The size of the objects, so a limit is the same at every node.
            Reply::Strings(_, strings) => Reply::ELEMENT_BYTES * strings.count() + 2 * strings.text_bytes(),
            _ => 2 * self.content_bytes(),
        }
    }

    /// Whether it consists of other replies.
    #[doc(hidden)]
    pub fn is_aggregate(&self) -> bool {
        matches!(
            self,
            Reply::Array(_)
                | Reply::Set(_)
                | Reply::Map(_)
                | Reply::Pairs(_)
                | Reply::Table(_)
                | Reply::Strings(..)
        )
    }

    /// Frees the parts of each long aggregate in a reply that is no longer needed. It may yield,
    /// which the drop of millions of parts would not.
    #[doc(hidden)]
    #[inline]
    pub fn release(&mut self) {
        match self {
            Reply::Array(replies) | Reply::Set(replies) => release_parts(replies, |reply| reply),
            Reply::Map(pairs) | Reply::Pairs(pairs) | Reply::Table(pairs) => {
                release_parts(pairs, |(_, second)| second);
            }
            _ => {}
        }
    }

    pub(crate) fn put(&self, out: &mut Vec<u8>, types: Types) {
        let mut tag = |flat: u8, own: u8| out.push(if types == Types::All { own } else { flat });
        match self {
            Reply::Status(text) | Reply::Error(text) => {
                out.push(if matches!(self, Reply::Status(_)) { 1 } else { 2 });
                put_bytes(out, text.as_bytes());
            }
            Reply::Integer(number) => {
                out.push(3);
                put_signed(out, *number);
            }
            Reply::Bulk(value) => {
                out.push(4);
                put_varint(out, value.len() as u64);
                turn::append(out, value);
            }
            Reply::Null => out.push(5),
            Reply::NullArray => out.push(6),
            Reply::Array(replies) | Reply::Set(replies) => {
                tag(7, if matches!(self, Reply::Array(_)) { 7 } else { 8 });
                put_varint(out, replies.len() as u64);
                turn::for_each(replies.iter(), |reply| reply.put(out, types));
            }
            Reply::Map(pairs) | Reply::Pairs(pairs) => {
                tag(7, if matches!(self, Reply::Map(_)) { 9 } else { 10 });
                put_varint(out, pairs.len() as u64 * if types == Types::All { 1 } else { 2 });
                turn::for_each(pairs.iter(), |(first, second)| {
                    first.put(out, types);
                    second.put(out, types);
                });
            }
            Reply::Table(pairs) => {
                tag(7, 17);
                put_varint(out, pairs.len() as u64);
                turn::for_each(pairs.iter(), |(key, value)| {
                    out.extend([7, 2].into_iter().filter(|_| types == Types::Flat));
                    key.put(out, types);
                    value.put(out, types);
                });
            }
            Reply::Double(text) | Reply::BigNumber(text) => {
                tag(4, if matches!(self, Reply::Double(_)) { 11 } else { 12 });
                put_bytes(out, text);
            }
            Reply::Boolean(is_true) => {
                tag(3, 13);
                put_signed(out, i64::from(*is_true));
            }
            Reply::Verbatim { format, text } => {
                tag(4, 14);
                put_bytes(out, text);
                out.extend(format.iter().filter(|_| types == Types::All));
            }
            Reply::Line { is_error, text } => {
                tag(1 + u8::from(*is_error), 15 + u8::from(*is_error));
                let flat = String::from_utf8_lossy(text);
                put_bytes(out, if types == Types::All { text } else { flat.as_bytes() });
            }
            Reply::Strings(shape, strings) => Reply::objects(*shape, strings).put(out, types),
        }
    }

    pub(crate) fn take(reader: &mut Reader, types: Types) -> Result<Reply, DecodeError> {
        Reply::take_within(reader, types, MAX_DEPTH)
    }

    fn take_within(reader: &mut Reader, types: Types, depth: usize) -> Result<Reply, DecodeError> {
        let inner = |reader: &mut Reader| Reply::take_within(reader, types, depth - 1);
        let pair = |reader: &mut Reader| Ok((inner(reader)?, inner(reader)?));
        let bytes = |reader: &mut Reader| reader.bytes("value", MAX_VALUE_BYTES);
        Ok(match reader.byte()? {
            tag @ 8.. if types == Types::Flat => return Err(DecodeError::Tag { what: "reply", tag }),
            1 => Reply::Status(reader.text("status", MAX_VALUE_BYTES)?.into()),
            2 => Reply::Error(reader.text("error", MAX_VALUE_BYTES)?.into()),
            3 => Reply::Integer(reader.signed()?),
            4 => Reply::Bulk(bytes(reader)?),
            5 => Reply::Null,
            6 => Reply::NullArray,
            7 if depth > 0 => Reply::Array(take_parts(reader, inner)?),
            8 if depth > 0 => Reply::Set(take_parts(reader, inner)?),
            9 if depth > 0 => Reply::Map(take_parts(reader, pair)?),
            10 if depth > 0 => Reply::Pairs(take_parts(reader, pair)?),
            17 if depth > 0 => Reply::Table(take_parts(reader, pair)?),
            11 => Reply::Double(bytes(reader)?),
            12 => Reply::BigNumber(bytes(reader)?),
            13 => Reply::Boolean(reader.signed()? != 0),
            14 => Reply::Verbatim {
                text: bytes(reader)?,
                format: [reader.byte()?, reader.byte()?, reader.byte()?],
            },
            tag @ (15 | 16) => Reply::Line { is_error: tag == 16, text: bytes(reader)? },
            tag => return Err(DecodeError::Tag { what: "reply", tag }),
        })
    }
}

/// As [`Reader::list`], for a list that may have millions of items. It may yield.
fn take_parts<T>(
    reader: &mut Reader,
    part: impl Fn(&mut Reader) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    let count = reader.count(usize::MAX)?;
    let mut parts = Vec::with_capacity(count.min(1024));
    let turn = Turn::default();
    while parts.len() < count {
        turn::push(&mut parts, part(reader)?);
        turn.count(parts.len());
    }
    Ok(parts)
}

/// `inner` returns the reply in a part that may be an aggregate.
#[inline(never)]
fn release_parts<T>(parts: &mut Vec<T>, inner: impl Fn(&mut T) -> &mut Reply) {
    if turn::is_short(parts.len()) {
        parts.iter_mut().for_each(|part| inner(part).release());
    } else {
        turn::paced(parts.drain(..)).for_each(|mut part| inner(&mut part).release());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A reply with each type that RESP2 lacks.
    fn typed() -> Reply {
        Reply::Array(vec![
            Reply::fields([("k", Reply::Set(vec![Reply::Boolean(true), Reply::Boolean(false)]))]),
            Reply::Pairs(vec![(Reply::text("m"), Reply::Double("1.5".into()))]),
            Reply::BigNumber("12".into()),
            Reply::Verbatim { format: *b"mkd", text: "hi".into() },
            Reply::line(true, b"E \xff".to_vec()),
            Reply::line(false, b"\xff".to_vec()),
        ])
    }

    fn sent(reply: &Reply, written: Types, read: Types) -> Result<Reply, DecodeError> {
        let mut out = Vec::new();
        reply.put(&mut out, written);
        let mut reader = Reader::new(out.into());
        Reply::take(&mut reader, read).and_then(|reply| reader.finish().map(|()| reply))
    }

    #[test]
    fn types_are_kept_for_readers_that_know_them() {
        assert_eq!(sent(&typed(), Types::All, Types::All), Ok(typed()));
        assert!(sent(&typed(), Types::All, Types::Flat).is_err());
    }

    #[test]
    fn other_readers_get_the_types_of_resp2() {
        let flat = Reply::Array(vec![
            Reply::Array(vec![Reply::text("k"), Reply::Array(vec![Reply::Integer(1), Reply::Integer(0)])]),
            Reply::Array(vec![Reply::text("m"), Reply::text("1.5")]),
            Reply::text("12"),
            Reply::text("hi"),
            Reply::Error("E \u{fffd}".into()),
            Reply::Status("\u{fffd}".into()),
        ]);
        assert_eq!(flat.bytes(), typed().bytes());
        assert_eq!(sent(&typed(), Types::Flat, Types::Flat), Ok(flat));
    }

    #[test]
    fn the_depth_of_every_aggregate_is_limited() {
        for tag in 7..=10 {
            let mut reader = Reader::new([tag, 1].repeat(100_000).into());
            assert_eq!(Reply::take(&mut reader, Types::All), Err(DecodeError::Tag { what: "reply", tag }));
        }
    }
}
