//! `RequestBatch`: the requests that the decoder has found in one read, and their words.

use std::ops::Range;

use bytes::Bytes;
use kv_protocol::command::CommandError;
use kv_protocol::command::input_bytes::InputBytes;
use kv_protocol::command::received::{Checked, Flags, Input, SharedInput};
use kv_protocol::command::span::Span;
use kv_store::redis::AsWords;
use smallvec::SmallVec;

/// The complete requests of one read, in their order.
///
/// All of them share the memory they arrived in; nothing is copied until a key or a value is asked
/// for, and then only if the connection has lent that memory for a short read.
#[derive(Debug, Default)]
pub struct RequestBatch {
    /// Shared with the commands that are being executed.
    pub(super) input: SharedInput,
    /// An empty range stands for a request that was not kept.
    pub(super) requests: Vec<Span>,
    /// Why requests were not kept, by their index.
    pub(super) refusals: Vec<(usize, CommandError)>,
    /// The length of the requests on the wire.
    pub(super) input_bytes: usize,
    /// The memory for the next short read. `input` has it while those requests are executed.
    pub(in crate::resp) short_read: Vec<u8>,
}

impl RequestBatch {
    /// How many requests there are.
    pub fn len(&self) -> usize {
        self.requests.len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// The requests, first to last. One that was not kept has no words: `RequestBatch::refusal`
    /// says why.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = Arguments<'_>> {
        (0..self.len()).map(|index| self.request(index))
    }

    /// Request `index`. Panics when there is none.
    #[inline]
    pub(in crate::resp) fn request(&self, index: usize) -> Arguments<'_> {
        Arguments::of(&self.input, self.requests[index])
    }

    /// Request `index` for the node. It was checked against its row.
    #[inline(always)]
    pub(in crate::resp) fn checked(&self, index: usize, row: usize, flags: Flags, database: u8) -> Checked {
        Checked::new(&self.input, self.requests[index], database, row, flags)
    }

    #[inline]
    pub(in crate::resp) fn input(&self) -> &SharedInput {
        &self.input
    }

    /// Why request `index` was not kept, if it was not.
    pub(in crate::resp) fn refusal(&self, index: usize) -> Option<CommandError> {
        self.refusals.iter().find(|(position, _)| *position == index).map(|(_, error)| *error)
    }

    /// How many bytes the requests took on the wire.
    pub fn input_bytes(&self) -> usize {
        self.input_bytes
    }

    /// The memory of the requests while they are executed.
    pub(in crate::resp) fn memory_bytes(&self) -> usize {
        self.input_bytes() + self.input.spans.len() * (size_of::<Range<usize>>() + size_of::<Bytes>())
    }

    /// Forgets the requests and lets go of the memory they arrived in.
    #[inline]
    pub fn clear(&mut self) {
        if self.input_bytes > 0 {
            self.forget_requests();
        }
    }

    #[inline(always)]
    fn forget_requests(&mut self) {
        self.requests.clear();
        self.refusals.clear();
        self.input_bytes = 0;
        // One pipeline of huge requests must not hold its bookkeeping for the life of the
        // connection.
        self.requests.shrink_to(1024);
        match SharedInput::get_mut(&mut self.input) {
            Some(Input { bytes, spans }) => {
                match bytes {
                    InputBytes::Shared(_) => *bytes = InputBytes::default(),
                    InputBytes::Lent(read) => std::mem::swap(read, &mut self.short_read),
                }
                spans.clear();
                spans.shrink_to(4096);
            }
            // A job that has timed out still has it.
            None => self.input = SharedInput::default(),
        }
    }
}

/// The words of one request; the first is the command's name. Empty only for a request that was not
/// kept.
#[derive(Clone, Copy, Debug)]
pub struct Arguments<'a> {
    input: &'a InputBytes,
    spans: &'a [Span],
}

impl AsWords for Arguments<'_> {
    fn count(&self) -> usize {
        self.len()
    }

    fn word(&self, index: usize) -> &[u8] {
        self.get(index)
    }
}

impl<'a> Arguments<'a> {
    /// Returns the words of `input` with these indices.
    #[inline]
    pub(in crate::resp) fn of(input: &'a Input, words: Span) -> Arguments<'a> {
        Arguments { input: &input.bytes, spans: &input.spans[words.range()] }
    }

    /// How many words there are, the command's name included.
    #[expect(clippy::len_without_is_empty, reason = "a request that is executed is never empty")]
    pub fn len(&self) -> usize {
        self.spans.len()
    }

    /// Word `index` for looking at. Panics when there is none: arity is checked before.
    #[inline(always)]
    pub fn get(&self, index: usize) -> &'a [u8] {
        &self.input[self.spans[index].range()]
    }

    /// Word `index` for keeping. After [`decode`](super::Decoder::decode), it shares the memory it
    /// arrived in.
    pub fn bytes(&self, index: usize) -> Bytes {
        self.input.keep(&self.spans[index..=index]).next().expect("a span is a word")
    }

    /// All words for keeping.
    pub(in crate::resp) fn keep(&self) -> impl Iterator<Item = Bytes> {
        self.input.keep(self.spans)
    }

    /// The words as the function of a command takes them.
    pub(in crate::resp) fn borrowed(&self) -> SmallVec<&'a [u8], 8> {
        self.tail(0).collect()
    }

    /// Returns the first `count` words, or all if there are fewer.
    pub(in crate::resp) fn first(self, count: usize) -> Arguments<'a> {
        Arguments { spans: &self.spans[..count.min(self.len())], ..self }
    }

    /// The bytes from the first word to the last, and the positions of the words in their batch.
    pub(in crate::resp) fn as_received(&self) -> (&'a [u8], &'a [Span]) {
        let start = self.spans.first().map_or(0, |span| span.start());
        let end = self.spans.last().map_or(0, |span| span.end());
        (&self.input[start..end], self.spans)
    }

    /// The words from `first` on.
    pub fn tail(&self, first: usize) -> impl ExactSizeIterator<Item = &'a [u8]> + use<'a> {
        let input = &self.input[..];
        self.spans[first.min(self.spans.len())..].iter().map(move |span| &input[span.range()])
    }
}

/// Copies of requests that are executed later, without the rest of their batches.
#[derive(Debug, Default)]
pub(in crate::resp) struct Kept {
    bytes: Vec<u8>,
    spans: Vec<Span>,
}

impl Kept {
    /// The most [bytes](Kept::bytes) of all requests.
    pub(in crate::resp) const MAX_BYTES: usize = Span::MAX;

    /// Adds a request, and returns the indices of its words.
    pub(in crate::resp) fn push(&mut self, words: Arguments<'_>) -> Span {
        if self.spans.is_empty() {
            // Most transactions have arrived whole, and are short.
            *self = Kept {
                bytes: Vec::with_capacity(words.input.len().min(1024)),
                spans: Vec::with_capacity(16),
            };
        }
        let first = self.spans.len();
        for word in words.tail(0) {
            self.spans.push(Span::from(self.bytes.len()..self.bytes.len() + word.len()));
            self.bytes.extend_from_slice(word);
        }
        Span::from(first..self.spans.len())
    }

    /// The memory that the requests take. The spare room of a large buffer is not touched.
    pub(in crate::resp) fn bytes(&self) -> usize {
        self.bytes.len() + size_of_val(&self.spans[..])
    }

    /// The memory that the requests would take with one more.
    pub(in crate::resp) fn bytes_with(&self, words: Arguments<'_>) -> usize {
        self.bytes() + words.spans.iter().map(|span| span.len() + size_of::<Span>()).sum::<usize>()
    }

    pub(in crate::resp) fn into_input(self) -> SharedInput {
        SharedInput::new(Input::new(self.bytes, self.spans))
    }
}
