//! `Chunk`: a message on its way out, as h2 holds it.
//!
//! ```text
//!  +----------------------+-------------------------------+---------+
//!  | compressed: 1 byte   | length: 4 bytes, big-endian   | payload |
//!  +----------------------+-------------------------------+---------+
//! ```

use std::io::IoSlice;
use std::sync::Arc;

use bytes::{Buf, Bytes};

use super::{Event, Events, PREFIX};
use crate::frame::credit::cost;
use crate::message::Message;

/// A message with its prefix; the payload is not copied. h2 buffers any amount, so the drop of a
/// chunk reports that its memory is free again.
pub(crate) struct Chunk {
    prefix: [u8; PREFIX],
    /// Bytes of the prefix that are written.
    written: usize,
    payload: Bytes,
    events: Arc<Events>,
    on_drop: Option<Event>,
}

impl Chunk {
    /// Makes a chunk whose drop reports nothing. An open call bounds the memory of its request.
    pub(crate) fn request(message: Message, events: &Arc<Events>) -> Chunk {
        let length = u32::try_from(message.payload.len()).expect("`Peer::grpc` limits messages");
        let [a, b, c, d] = length.to_be_bytes();
        let prefix = [u8::from(message.original_size > 0), a, b, c, d];
        Chunk { prefix, written: 0, payload: message.payload, events: Arc::clone(events), on_drop: None }
    }

    /// Makes a chunk whose drop is an [`Event::Replied`] with all its bytes.
    pub(crate) fn reply(message: Message, events: &Arc<Events>) -> Chunk {
        let mut chunk = Chunk::request(message, events);
        chunk.on_drop = Some(Event::Replied { bytes: chunk.remaining() });
        chunk
    }

    /// Makes a chunk whose drop is an [`Event::Credit`].
    pub(crate) fn of_stream(call_id: u64, message: Message, events: &Arc<Events>) -> Chunk {
        let mut chunk = Chunk::request(message, events);
        chunk.on_drop = Some(Event::Credit { call_id, credit: cost(chunk.payload.len()) });
        chunk
    }

    /// Makes a chunk of no bytes, for a frame that only ends a stream.
    pub(crate) fn nothing(events: &Arc<Events>) -> Chunk {
        let mut chunk = Chunk::request(Message::default(), events);
        chunk.written = PREFIX;
        chunk
    }
}

impl Buf for Chunk {
    fn remaining(&self) -> usize {
        PREFIX - self.written + self.payload.len()
    }

    fn chunk(&self) -> &[u8] {
        if self.written < PREFIX { &self.prefix[self.written..] } else { &self.payload }
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let parts = [&self.prefix[self.written..], &self.payload].into_iter().filter(|part| !part.is_empty());
        slices.iter_mut().zip(parts).map(|(slice, part)| *slice = IoSlice::new(part)).count()
    }

    fn advance(&mut self, count: usize) {
        let of_prefix = count.min(PREFIX - self.written);
        self.written += of_prefix;
        self.payload.advance(count - of_prefix);
        self.events.note_progress();
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        if let Some(event) = self.on_drop.take() {
            self.events.push(event);
        }
    }
}
