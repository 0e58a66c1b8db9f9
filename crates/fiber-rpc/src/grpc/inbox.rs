//! `Inbox`: the bytes that an HTTP/2 stream has received, cut into messages.

use std::task::{Context, Poll};

use bytes::{Buf, BytesMut};
use h2::RecvStream;
use http::HeaderMap;

use super::{PREFIX, spare};
use crate::compress::{self, Compression};
use crate::message::Message;

/// The most memory that the announced size of a message takes before its bytes arrive.
const MAX_AHEAD: usize = 2 << 20;

/// Why the bytes of a stream are not a message.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BadMessage {
    #[error("a message of {size} bytes exceeds the limit of {limit}")]
    TooLarge { size: usize, limit: usize },
    #[error("{0}")]
    Malformed(&'static str),
}

/// # Invariants
/// - The peer has got its window back only for bytes of the first message. So the inbox holds at
///   most that message and one window.
pub(crate) struct Inbox {
    body: RecvStream,
    buffer: BytesMut,
    /// Bytes at the start of `buffer` for which the peer has got its window back.
    released: usize,
    /// The compression that the headers of the stream have named.
    encoding: Compression,
    /// The longest message, also after its decompression.
    limit: usize,
    has_ended: bool,
}

impl Inbox {
    pub(crate) fn new(body: RecvStream, encoding: Compression, limit: usize) -> Inbox {
        Inbox { body, buffer: BytesMut::new(), released: 0, encoding, limit, has_ended: false }
    }

    /// Takes all bytes that h2 has received. The bytes before an error are kept.
    pub(crate) fn fill(&mut self, cx: &mut Context<'_>) -> Result<(), h2::Error> {
        while !self.has_ended {
            match self.body.poll_data(cx) {
                Poll::Ready(Some(data)) => self.buffer.extend_from_slice(&data?),
                Poll::Ready(None) => self.has_ended = true,
                Poll::Pending => break,
            }
        }
        Ok(())
    }

    /// Whether the peer sends no more bytes.
    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Bytes that have arrived and are not taken.
    pub(crate) fn len(&self) -> usize {
        self.buffer.len()
    }

    /// Returns the size of the first message on the wire, if its prefix has arrived.
    pub(crate) fn next_size(&self) -> Result<Option<usize>, BadMessage> {
        let Some(&[_, a, b, c, d]) = self.buffer.first_chunk() else { return Ok(None) };
        self.check(u32::from_be_bytes([a, b, c, d]) as usize).map(Some)
    }

    /// Whether all bytes of the first message have arrived.
    pub(crate) fn has_first(&self) -> bool {
        matches!(self.next_size(), Ok(Some(size)) if self.buffer.len() >= PREFIX + size)
    }

    /// Whether bytes after the first message have arrived.
    pub(crate) fn has_second(&self) -> bool {
        matches!(self.next_size(), Ok(Some(size)) if self.buffer.len() > PREFIX + size)
    }

    /// Lets the peer send the rest of the first message, however long it is. Returns whether the
    /// message is complete.
    pub(crate) fn ask_for_rest(&mut self) -> Result<bool, BadMessage> {
        let whole = self.next_size()?.map(|size| PREFIX + size);
        let arrived = self.buffer.len().min(whole.unwrap_or(0));
        if arrived > self.released {
            // It fails only for a stream that was reset, which `fill` reports.
            let _ = self.body.flow_control().release_capacity(arrived - self.released);
            self.released = arrived;
        }
        match whole {
            Some(whole) if arrived == whole => return Ok(true),
            _ if self.has_ended && !self.buffer.is_empty() => {
                return Err(BadMessage::Malformed("the stream ends inside a message"));
            }
            Some(whole) if self.buffer.capacity() < whole.min(MAX_AHEAD) => {
                let mut buffer =
                    spare::take(whole).unwrap_or_else(|| BytesMut::with_capacity(whole.min(MAX_AHEAD)));
                buffer.extend_from_slice(&self.buffer);
                self.buffer = buffer;
            }
            Some(_) | None => {}
        }
        Ok(false)
    }

    /// As [`ask_for_rest`](Self::ask_for_rest), but takes the message if it is complete. The fiber
    /// that receives the message decompresses it.
    pub(crate) fn take(&mut self) -> Result<Option<Message>, BadMessage> {
        if !self.ask_for_rest()? {
            return Ok(None);
        }
        let flag = self.buffer.get_u8();
        let size = self.buffer.get_u32() as usize;
        let payload = self.split(size).freeze();
        self.released = 0;
        let mut message = Message { payload, compression: self.encoding.to_wire(), original_size: 0 };
        match (flag, self.encoding) {
            (0, _) => {}
            (1, Compression::Gzip) => self.note_original_size(&mut message)?,
            _ => {
                return Err(BadMessage::Malformed("a message is compressed, but its call names no encoding"));
            }
        }
        Ok(Some(message))
    }

    /// Returns the trailers, after [`has_ended`](Self::has_ended).
    pub(crate) fn trailers(&mut self, cx: &mut Context<'_>) -> Option<HeaderMap> {
        let Poll::Ready(Ok(trailers)) = self.body.poll_trailers(cx) else { return None };
        trailers
    }

    /// Takes the first `size` bytes. A shorter rest is copied, or a quiet stream would keep the
    /// memory of its last message.
    fn split(&mut self, size: usize) -> BytesMut {
        if self.buffer.len() > 2 * size {
            return self.buffer.split_to(size);
        }
        let rest = BytesMut::from(&self.buffer[size..]);
        let mut first = std::mem::replace(&mut self.buffer, rest);
        first.truncate(size);
        spare::keep(&mut first);
        first
    }

    /// gzip ends with the original size (RFC 1952). As in the native protocol, that size is checked
    /// against the limit, and the decompression fails if the payload has any other.
    fn note_original_size(&self, message: &mut Message) -> Result<(), BadMessage> {
        const DAMAGED: BadMessage = BadMessage::Malformed("a compressed message is damaged");
        let size = self.check(u32::from_le_bytes(*message.payload.last_chunk().ok_or(DAMAGED)?) as usize)?;
        message.original_size = size as u64;
        // A size of 0 marks a message that is not compressed.
        if size == 0 {
            message.payload =
                compress::unpack(message.compression, &message.payload, 0, 0).or(Err(DAMAGED))?;
        }
        Ok(())
    }

    fn check(&self, size: usize) -> Result<usize, BadMessage> {
        if size <= self.limit { Ok(size) } else { Err(BadMessage::TooLarge { size, limit: self.limit }) }
    }
}

impl Drop for Inbox {
    /// h2 would keep the window of dropped bytes until the call has ended, which may take long.
    fn drop(&mut self) {
        if self.buffer.len() > self.released {
            let _ = self.body.flow_control().release_capacity(self.buffer.len() - self.released);
        }
    }
}
