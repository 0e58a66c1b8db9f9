//! `Received`: a command in the buffer in which it has arrived. It travels from its connection to
//! the executor without an allocation, with its row and the hash of its key.

use std::ops::Deref;
use std::sync::OnceLock;

use bytes::Bytes;
use fiber_runtime::sync::{BulkArc, Stock};

use super::call::{self, Call};
use super::input_bytes::InputBytes;
use super::position;
use super::span::Span;
use super::write::Limits;

/// The requests of one read of a connection, or of one call to the peer port.
#[derive(Debug, Default)]
pub struct Input {
    pub bytes: InputBytes,
    /// Where each word is in `bytes`.
    pub spans: Vec<Span>,
}

/// An [`Input`] that the connection shares with the commands that are being executed.
pub type SharedInput = BulkArc<Input>;

/// A request of an [`Input`] whose subcommand and arity are checked.
#[derive(Clone, Copy, Debug)]
pub struct Checked {
    /// Indices of [`Input::spans`].
    words: Span,
    payload_bytes: u32,
    row: u16,
    database: u8,
    flags: Flags,
    key_hash: u64,
}

/// What the row of a [`Checked`] says. A series of requests finds that once.
#[derive(Clone, Copy, Debug)]
pub struct Flags(u8);

impl Flags {
    const HAS_KEY: u8 = 1;
    const WRITES: u8 = 2;
    const LUA: u8 = 4;
    const FAST: u8 = 8;

    /// With `has_key`, the first argument is a key.
    #[inline]
    pub fn new(has_key: bool, writes: bool, needs_lua: bool, is_fast: bool) -> Flags {
        let bit = |is_set, bit| if is_set { bit } else { 0 };
        Flags(
            bit(has_key, Flags::HAS_KEY)
                | bit(writes, Flags::WRITES)
                | bit(needs_lua, Flags::LUA)
                | bit(is_fast, Flags::FAST),
        )
    }
}

/// See the module's documentation.
#[derive(Debug)]
pub struct Received {
    input: SharedInput,
    command: Checked,
    call: OnceLock<Box<Call>>,
}

impl Input {
    pub fn new(bytes: impl Into<Bytes>, spans: Vec<Span>) -> Input {
        Input { bytes: InputBytes::Shared(bytes.into()), spans }
    }

    /// Returns the command whose words have these indices.
    pub(super) fn call(&self, words: Span, database: u8) -> Call {
        Call { database, words: self.bytes.keep(&self.spans[words.range()]).collect() }
    }
}

impl Checked {
    /// `row` is the ID of its signature.
    #[inline(always)]
    pub fn new(input: &Input, words: Span, database: u8, row: usize, flags: Flags) -> Checked {
        let spans = &input.spans[words.range()];
        let payload_bytes = call::payload_bytes(spans.iter().map(|span| span.len()));
        let has_key = flags.0 & Flags::HAS_KEY != 0;
        Checked {
            words,
            payload_bytes: u32::try_from(payload_bytes).unwrap_or(u32::MAX),
            row: row as u16,
            database,
            flags,
            key_hash: if has_key { position::hash(&input.bytes[spans[1].range()]) } else { 0 },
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

    #[inline]
    pub fn writes(&self) -> bool {
        self.flags.0 & Flags::WRITES != 0
    }

    #[inline]
    pub fn needs_lua(&self) -> bool {
        self.flags.0 & Flags::LUA != 0
    }

    #[inline]
    pub fn is_fast(&self) -> bool {
        self.flags.0 & Flags::FAST != 0
    }

    /// The [hash](position::hash) of its first argument, if that is a key.
    #[inline]
    pub fn key_hash(&self) -> Option<u64> {
        (self.flags.0 & Flags::HAS_KEY != 0).then_some(self.key_hash)
    }

    #[inline]
    pub fn payload_bytes(&self) -> usize {
        self.payload_bytes as usize
    }

    /// Whether it is too short to pass any of the limits.
    #[inline]
    pub fn is_short(&self, limits: &Limits) -> bool {
        self.payload_bytes() <= limits.value_bytes.min(limits.command_bytes)
            && self.words.len() <= limits.keys
    }
}

impl Deref for Received {
    type Target = Checked;

    #[inline]
    fn deref(&self) -> &Checked {
        &self.command
    }
}

impl Received {
    #[inline]
    pub fn new(input: SharedInput, command: Checked) -> Received {
        Received { input, command, call: OnceLock::new() }
    }

    /// Returns one of about `wanted` clones of commands, which are likely to share their input.
    #[inline]
    pub(super) fn clone_with(&self, stock: &mut Stock<Input>, wanted: usize) -> Received {
        Received::new(stock.clone_of(&self.input, wanted), self.command)
    }

    #[inline]
    pub(super) fn into_input(self) -> SharedInput {
        self.input
    }

    #[inline]
    pub fn words(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        let bytes = &self.input.bytes[..];
        self.spans().iter().map(move |span| &bytes[span.range()])
    }

    #[inline]
    pub(crate) fn get(&self, index: usize) -> &[u8] {
        &self.input.bytes[self.spans()[index].range()]
    }

    /// Returns the command with words of its own, which the first call allocates.
    pub fn call(&self) -> &Call {
        self.call.get_or_init(|| Box::new(self.to_call()))
    }

    pub(super) fn to_call(&self) -> Call {
        self.input.call(self.command.words, self.database)
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        call::put_words(out, self.database, self.words());
    }

    #[inline]
    fn spans(&self) -> &[Span] {
        &self.input.spans[self.command.words.range()]
    }
}

impl Clone for Received {
    #[inline]
    fn clone(&self) -> Received {
        Received::new(self.input.clone(), self.command)
    }
}

impl PartialEq for Received {
    fn eq(&self, other: &Received) -> bool {
        self.call() == other.call()
    }
}

impl Eq for Received {}
