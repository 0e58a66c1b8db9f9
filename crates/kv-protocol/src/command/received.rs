//! `Received`: a command in the buffer in which it has arrived. It travels from its connection to
//! the executor without an allocation, with its row and the hash of its key.

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use super::call::{self, Call};
use super::position;
use super::write::Limits;

/// The requests of one read of a connection.
#[derive(Debug, Default)]
pub struct Input {
    pub bytes: Bytes,
    /// Where each word is in `bytes`.
    pub spans: Vec<Range<usize>>,
}

/// See the module's documentation. The connection has checked its subcommand and its arity.
#[derive(Debug)]
pub struct Received {
    input: Arc<Input>,
    /// Indices of [`Input::spans`].
    words: Range<u32>,
    payload_bytes: u32,
    row: u16,
    database: u8,
    has_key: bool,
    key_hash: u64,
    call: OnceLock<Box<Call>>,
}

impl Received {
    /// `row` is the ID of its signature. With `has_key`, its first argument is a key.
    #[inline(always)]
    pub fn new(input: &Arc<Input>, words: Range<usize>, database: u8, row: usize, has_key: bool) -> Received {
        let spans = &input.spans[words.clone()];
        let payload_bytes = call::payload_bytes(spans.iter().map(|span| span.end - span.start));
        Received {
            input: Arc::clone(input),
            words: words.start as u32..words.end as u32,
            payload_bytes: u32::try_from(payload_bytes).unwrap_or(u32::MAX),
            row: row as u16,
            database,
            has_key,
            key_hash: if has_key { position::hash(&input.bytes[spans[1].clone()]) } else { 0 },
            call: OnceLock::new(),
        }
    }

    #[inline]
    pub fn row(&self) -> usize {
        self.row.into()
    }

    #[inline]
    pub fn database(&self) -> u8 {
        self.database
    }

    /// The [hash](position::hash) of its first argument, if that is a key.
    #[inline]
    pub fn key_hash(&self) -> Option<u64> {
        self.has_key.then_some(self.key_hash)
    }

    #[inline]
    pub fn words(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.spans().iter().map(|span| &self.input.bytes[span.clone()])
    }

    #[inline]
    pub(crate) fn get(&self, index: usize) -> &[u8] {
        &self.input.bytes[self.spans()[index].clone()]
    }

    /// Returns the command with words of its own, which the first call allocates.
    pub fn call(&self) -> &Call {
        self.call.get_or_init(|| {
            let words = self.spans().iter().map(|span| self.input.bytes.slice(span.clone()));
            Box::new(Call { database: self.database, words: words.collect() })
        })
    }

    #[inline]
    pub(super) fn payload_bytes(&self) -> usize {
        self.payload_bytes as usize
    }

    /// Whether it is too short to pass any of the limits.
    #[inline]
    pub(super) fn is_short(&self, limits: &Limits) -> bool {
        self.payload_bytes() <= limits.value_bytes.min(limits.command_bytes)
            && self.words.len() <= limits.keys
    }

    #[inline]
    fn spans(&self) -> &[Range<usize>] {
        &self.input.spans[self.words.start as usize..self.words.end as usize]
    }
}

impl Clone for Received {
    #[inline]
    fn clone(&self) -> Received {
        Received { input: Arc::clone(&self.input), words: self.words.clone(), call: OnceLock::new(), ..*self }
    }
}

impl PartialEq for Received {
    fn eq(&self, other: &Received) -> bool {
        self.call() == other.call()
    }
}

impl Eq for Received {}
