//! `Decoder` is the incremental RESP parser, which turns bytes into requests.
//!
//! First step of a request at the Redis listener. The connection reads into one buffer;
//! [`Decoder::decode`] takes every complete request off its front and leaves the rest for the next
//! read. A request is either an array of bulks
//!
//! ```text
//!   *3\r\n  $3\r\nSET\r\n  $1\r\na\r\n  $5\r\nhello\r\n
//!   |count  |length |bytes
//! ```
//!
//! or an *inline command*: one line of words, quoted as a shell would, for people with a terminal.
//!
//! A request that exceeds the node's limits, but not those of the protocol, is skipped as it
//! arrives. The batch gets a refusal in its place, so the client gets an error and the connection
//! stays open.
//!
//! The decoder has two properties. It reads each byte once: it remembers where it stopped, so a
//! value that arrives in a thousand pieces costs as much as one that arrives whole. And a header
//! alone allocates little memory: counts and lengths are checked against [`Limits`] first, and the
//! buffer grows only as bytes arrive.
//!
//! Most reads are short, and have only complete arrays. `Decoder::decode_in_place` tries a short
//! read first, in the memory that it has arrived in. If that fails, the read goes to the buffer.

mod batch;
mod renaming;

use std::ops::Range;

use bytes::BytesMut;
use kv_protocol::command::CommandError;
use kv_protocol::command::inline::split_words;
use kv_protocol::command::input_bytes::InputBytes;
use kv_protocol::command::program::is_payload;
use kv_protocol::command::received::SharedInput;
use kv_protocol::command::span::Span;
use kv_protocol::command::write::MAX_VALUE_BYTES;

pub(super) use batch::Kept;
pub use batch::{Arguments, RequestBatch};

/// The limits on the requests of one client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Arguments of one request, the command's name included.
    pub arguments: usize,
    /// Bytes of one argument.
    pub bulk_bytes: usize,
    /// Bytes of one request as it stands on the wire.
    pub request_bytes: usize,
    /// Bytes of one inline command, its line end not counted.
    pub inline_bytes: usize,
    /// The most requests in one batch. Later requests wait in the buffer for the next batch.
    pub batch_requests: usize,
}

/// The limits of the protocol itself, as in Redis. A client that exceeds them gets Redis' error,
/// and its connection is closed.
pub(super) const PROTOCOL_LIMITS: Limits = Limits {
    arguments: 1024 * 1024,
    bulk_bytes: 512 * 1024 * 1024,
    request_bytes: usize::MAX,
    inline_bytes: 64 * 1024,
    batch_requests: usize::MAX,
};

/// The limit on the offset and on the length of a request in a batch, so that a [`Span`] can
/// address all its words.
const MAX_BATCH_BYTES: usize = 1 << 30;
const MAX_REQUEST_BYTES: usize = Span::MAX - MAX_BATCH_BYTES;

impl Default for Limits {
    fn default() -> Self {
        Limits {
            arguments: 128 * 1024,
            bulk_bytes: MAX_VALUE_BYTES,
            request_bytes: MAX_VALUE_BYTES + 8 * 1024 * 1024,
            inline_bytes: 64 * 1024,
            batch_requests: 1024,
        }
    }
}

/// The reason why a client's bytes are not a request, in the words of Redis. Each of these errors
/// closes the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    /// The argument count is no number or above [`Limits::arguments`].
    #[error("Protocol error: invalid multibulk length")]
    InvalidCount,
    /// The line that should hold the argument count does not end.
    #[error("Protocol error: too big mbulk count string")]
    EndlessCount,
    /// An argument does not start with `$`.
    #[error("Protocol error: expected '$', got '{}'", char::from(*.0).escape_default())]
    ExpectedBulk(u8),
    /// The length of an argument is no number or above [`Limits::bulk_bytes`].
    #[error("Protocol error: invalid bulk length")]
    InvalidLength,
    /// The line that should hold an argument's length does not end.
    #[error("Protocol error: too big bulk count string")]
    EndlessLength,
    /// An argument is not followed by CR LF.
    #[error("Protocol error: bulk string is not terminated by CRLF")]
    Unterminated,
    /// The whole request is above [`Limits::request_bytes`].
    #[error("Protocol error: request is too big")]
    RequestTooBig,
    /// An inline command is above [`Limits::inline_bytes`].
    #[error("Protocol error: too big inline request")]
    InlineTooBig,
    /// The quotes of an inline command do not pair up.
    #[error("Protocol error: unbalanced quotes in request")]
    UnbalancedQuotes,
}

/// Where the decoder stands inside a request.
#[derive(Clone, Copy, Debug)]
enum State {
    /// At the first byte of a request.
    Start,
    /// In an array, at the `$` of an argument, `missing` of which are still to come.
    Length { missing: usize },
    /// In an array, at the bytes of an argument, the first of `missing`.
    Bulk { length: usize, missing: usize },
    /// In an inline command; bytes before `searched` hold no line end.
    Inline { searched: usize },
}

/// The parser of one connection. It holds positions only; the bytes stay in the connection's
/// buffer.
///
/// # Invariants
/// - `cursor` and every span lie inside the buffer that is passed to the next [`Decoder::decode`].
/// - The request in progress starts at offset 0 of that buffer.
#[derive(Debug)]
pub struct Decoder {
    limits: Limits,
    /// The limits of the node. A request that exceeds them is skipped and refused.
    kept: Limits,
    /// Set while the request in progress is skipped.
    refusal: Option<CommandError>,
    state: State,
    cursor: usize,
    spans: Vec<Range<usize>>,
}

impl Decoder {
    /// Returns the decoder for a new connection. A request beyond `limits` is a protocol error.
    pub fn new(limits: Limits) -> Self {
        Decoder { limits, kept: limits, refusal: None, state: State::Start, cursor: 0, spans: Vec::new() }
    }

    /// Returns a decoder that refuses a request beyond `kept`, and continues with the next request.
    /// Only a request beyond the limits of the protocol is a protocol error.
    pub(super) fn keeping(kept: Limits) -> Self {
        let limits = Limits {
            inline_bytes: kept.inline_bytes,
            batch_requests: kept.batch_requests,
            ..PROTOCOL_LIMITS
        };
        Decoder { kept, ..Decoder::new(limits) }
    }

    /// Makes each later request beyond `limits` a protocol error.
    pub(super) fn limit(&mut self, limits: Limits) {
        self.limits = limits;
        self.kept = limits;
    }

    /// Changes the limits for later requests. `kept` has the meaning that it has in
    /// [`Decoder::keeping`].
    pub(super) fn keep(&mut self, kept: Limits) {
        let Decoder { limits, kept, .. } = Decoder::keeping(kept);
        self.limits = limits;
        self.kept = kept;
    }

    /// Moves the complete requests at the front of `buffer` into `batch`, at most
    /// [`Limits::batch_requests`] of them.
    ///
    /// `buffer` must hold what it held after the last call, with new bytes only at its end. `batch`
    /// is cleared first. After an error, `batch` has the requests before the invalid bytes, and the
    /// caller must answer them before it closes the connection.
    pub fn decode(&mut self, buffer: &mut BytesMut, batch: &mut RequestBatch) -> Result<(), ProtocolError> {
        batch.clear();
        if buffer.is_empty() {
            return Ok(());
        }
        let input = SharedInput::get_mut(&mut batch.input).expect("an empty batch shares nothing");
        let mut start = 0; // of the request in progress
        let mut outcome = Ok(());
        while batch.requests.len() < self.limits.batch_requests && start < buffer.len().min(MAX_BATCH_BYTES) {
            let first = input.spans.len();
            if let State::Start = self.state
                && let Some(end) = short_request(buffer, start, &self.kept, &mut input.spans)
            {
                batch.requests.push((first..input.spans.len()).into());
                self.cursor = end;
                start = end;
                continue;
            }
            std::hint::cold_path();
            input.spans.truncate(first);
            match self.request(buffer, start) {
                Ok(true) => {
                    start = self.cursor;

                    if let Some(error) = self.refusal.take() {
                        batch.refusals.push((batch.requests.len(), error));
                        batch.requests.push((first..first).into());
                    } else if !self.spans.is_empty() {
                        input.spans.extend(self.spans.drain(..).map(Span::from));
                        batch.requests.push((first..input.spans.len()).into());
                    }
                }
                Ok(false) => {
                    if self.refusal.is_some() {
                        // The request is refused, so the bytes that have arrived of it can be
                        // dropped.
                        start = self.cursor;
                    }
                    break;
                }
                Err(error) => {
                    outcome = Err(error);
                    break;
                }
            }
        }
        // A buffer with one owner grows without being copied each time.
        if start > 0 {
            input.bytes = InputBytes::Shared(buffer.split_to(start).freeze());
            batch.input_bytes = start;
        }
        self.rebase(start);
        outcome
    }

    /// Fills a cleared batch from its `short_read` without a copy, if that has only complete
    /// [short requests](short_request). Otherwise it changes nothing, and returns false.
    #[inline]
    pub(super) fn decode_in_place(&self, batch: &mut RequestBatch) -> bool {
        debug_assert!(matches!(self.state, State::Start) && batch.input_bytes == 0);
        let input = SharedInput::get_mut(&mut batch.input).expect("an empty batch shares nothing");
        let read = &batch.short_read[..];
        let mut start = 0;
        while start < read.len() {
            let first = input.spans.len();
            let end = short_request(read, start, &self.kept, &mut input.spans);
            let Some(end) = end.filter(|_| batch.requests.len() < self.limits.batch_requests) else {
                input.spans.clear();
                batch.requests.clear();
                return false;
            };
            batch.requests.push((first..input.spans.len()).into());
            start = end;
        }
        input.bytes = InputBytes::Lent(std::mem::take(&mut batch.short_read));
        batch.input_bytes = start;
        true
    }

    /// Shifts the positions of a partial request after `by` bytes were taken off the buffer's
    /// front.
    fn rebase(&mut self, by: usize) {
        self.cursor -= by;
        // A request with a million words takes many reads, and only the first one shifts it.
        if by > 0 {
            self.spans.iter_mut().for_each(|span| *span = span.start - by..span.end - by);
        }
        if let State::Inline { searched } = &mut self.state {
            *searched -= by;
        }
        if self.spans.capacity() > 4096 && self.spans.is_empty() {
            self.spans = Vec::new();
        }
    }

    /// Whether a request has begun and is not complete. Its bytes need not be in the buffer: it may
    /// be skipped.
    pub(super) fn is_in_request(&self) -> bool {
        self.refusal.is_some()
    }

    /// The memory for the offsets of the words of a request that is not complete.
    pub(super) fn memory_bytes(&self) -> usize {
        size_of_val(&self.spans[..])
    }

    /// Bytes of the argument in progress that are still to come, if `buffered` bytes have arrived.
    pub(super) fn announced(&self, buffered: usize) -> usize {
        match self.state {
            State::Bulk { length, .. } if self.refusal.is_none() => {
                (self.cursor + length + 2).saturating_sub(buffered)
            }
            _ => 0,
        }
    }

    /// Refuses the request in progress: drops the words so far, and skips the remaining ones.
    fn refuse(&mut self, error: CommandError) {
        self.refusal.get_or_insert(error);
        self.spans.clear();
    }

    /// Continues to parse the request that begins at `start`. Returns true if the request is
    /// complete. Its words are then in `self.spans`, which is empty for an empty line or an empty
    /// array.
    #[inline(never)]
    fn request(&mut self, buffer: &mut BytesMut, start: usize) -> Result<bool, ProtocolError> {
        loop {
            match self.state {
                State::Start => match buffer.get(self.cursor) {
                    None => return Ok(false),
                    Some(b'*') => {
                        let (count, next) = match number_line(buffer, self.cursor + 1) {
                            Line::Partial => return Ok(false),
                            Line::Endless => return Err(ProtocolError::EndlessCount),
                            Line::Bad => return Err(ProtocolError::InvalidCount),
                            Line::Number(count, next) => (count, next),
                        };
                        if count > self.limits.arguments as i64 {
                            return Err(ProtocolError::InvalidCount);
                        }
                        if count > self.kept.arguments as i64 {
                            self.refuse(CommandError::TooManyKeys);
                        }
                        self.cursor = next;
                        match usize::try_from(count) {
                            Ok(missing) if missing > 0 => self.state = State::Length { missing },
                            _ => return Ok(true), // an empty array asks nothing; Redis answers nothing
                        }
                    }
                    Some(_) => self.state = State::Inline { searched: self.cursor },
                },
                State::Length { missing } => {
                    match buffer.get(self.cursor) {
                        None => return Ok(false),
                        Some(b'$') => {}
                        Some(&other) => return Err(ProtocolError::ExpectedBulk(other)),
                    }
                    let (length, next) = match number_line(buffer, self.cursor + 1) {
                        Line::Partial => return Ok(false),
                        Line::Endless => return Err(ProtocolError::EndlessLength),
                        Line::Bad => return Err(ProtocolError::InvalidLength),
                        Line::Number(length, next) => (length, next),
                    };
                    let length = usize::try_from(length).map_err(|_| ProtocolError::InvalidLength)?;
                    if length > self.limits.bulk_bytes {
                        return Err(ProtocolError::InvalidLength);
                    }
                    let request_bytes = (next - start).saturating_add(length + 2);
                    if self.refusal.is_none()
                        && request_bytes > self.limits.request_bytes.min(MAX_REQUEST_BYTES)
                    {
                        return Err(ProtocolError::RequestTooBig);
                    }
                    let word = |index: usize| &buffer[self.spans[index].clone()];
                    if length > self.kept.bulk_bytes && !is_payload(self.spans.len(), word) {
                        self.refuse(CommandError::ValueTooLarge);
                    } else if request_bytes > self.kept.request_bytes
                        // A request with a payload may be twice as long.
                        && (request_bytes / 2 > self.kept.request_bytes
                            || !(0..=self.spans.len()).any(|index| is_payload(index, word)))
                    {
                        self.refuse(CommandError::CommandTooLarge);
                    }
                    self.cursor = next;
                    self.state = State::Bulk { length, missing };
                }
                State::Bulk { mut length, missing } => {
                    if self.refusal.is_some() {
                        let skipped = length.min(buffer.len() - self.cursor);
                        self.cursor += skipped;
                        length -= skipped;
                        self.state = State::Bulk { length, missing };
                    }
                    let end = self.cursor + length;
                    // The first byte after the value is checked as soon as it arrives, so that the
                    // result does not depend on how the bytes are split into reads.
                    match &buffer[end.min(buffer.len())..(end + 2).min(buffer.len())] {
                        [b'\r', b'\n'] => {}
                        [] | [b'\r'] => return Ok(false),
                        _ => return Err(ProtocolError::Unterminated),
                    }
                    if self.refusal.is_none() {
                        self.spans.push(self.cursor..end);
                    }
                    self.cursor = end + 2;
                    if missing > 1 {
                        self.state = State::Length { missing: missing - 1 };
                    } else {
                        self.state = State::Start;
                        return Ok(true);
                    }
                }
                State::Inline { searched } => {
                    let Some(found) = buffer[searched..].iter().position(|&byte| byte == b'\n') else {
                        if buffer.len() - start > self.limits.inline_bytes {
                            return Err(ProtocolError::InlineTooBig);
                        }
                        self.state = State::Inline { searched: buffer.len() };
                        return Ok(false);
                    };
                    let newline = searched + found;
                    if newline - start > self.limits.inline_bytes {
                        return Err(ProtocolError::InlineTooBig);
                    }
                    let line_end = if buffer[..newline].ends_with(b"\r") && newline > start {
                        newline - 1
                    } else {
                        newline
                    };
                    split_words(buffer, start..line_end, &mut self.spans)
                        .ok_or(ProtocolError::UnbalancedQuotes)?;
                    self.cursor = newline + 1;
                    self.state = State::Start;
                    return Ok(true);
                }
            }
        }
    }
}

/// Adds the words of a complete array of short bulks within `limits`, and returns its end. That is
/// nearly every request. `None` leaves it to [`Decoder::request`], which can resume and refuse.
#[inline(always)]
fn short_request(buffer: &[u8], start: usize, limits: &Limits, spans: &mut Vec<Span>) -> Option<usize> {
    let (count, mut rest) = short_header(b'*', &buffer[start..])?;
    for _ in 0..count {
        let (length, word) = short_header(b'$', rest)?;
        let ([b'\r', b'\n'], after) = word.get(length..)?.split_first_chunk()? else { return None };
        let offset = buffer.len() - word.len();
        spans.push((offset..offset + length).into());
        rest = after;
    }
    let end = buffer.len() - rest.len();
    // No word is longer than its request, so one comparison checks both limits.
    let is_short = end - start <= limits.bulk_bytes.min(limits.request_bytes);
    (is_short && (1..=limits.arguments).contains(&count)).then_some(end)
}

/// Reads a line of `kind` with at most three digits. Returns its number and the bytes after it.
#[inline(always)]
fn short_header(kind: u8, bytes: &[u8]) -> Option<(usize, &[u8])> {
    let (line, _) = bytes.split_first_chunk::<6>()?;
    // If the line has one digit, `first` is its value. If any of the three other bytes differs from
    // `expected`, `first` is above 9.
    let expected = u32::from_le_bytes([kind, b'0', b'\r', b'\n']);
    let first = (u32::from_le_bytes(*line.first_chunk()?) ^ expected).rotate_right(8) as usize;
    if first <= 9 {
        return Some((first, &bytes[4..]));
    }
    let digit = |index: usize| Some(usize::from(line[index] ^ b'0')).filter(|digit| *digit <= 9);
    let first = digit(1).filter(|_| line[0] == kind)?;
    let second = digit(2)?;
    match line[3..] {
        [b'\r', b'\n', _] => Some((10 * first + second, &bytes[5..])),
        [_, b'\r', b'\n'] => Some((100 * first + 10 * second + digit(3)?, &bytes[6..])),
        _ => None,
    }
}

enum Line {
    Partial,
    Endless,
    Bad,
    /// The number, and the offset after its CR LF.
    Number(i64, usize),
}

/// The longest line that can hold a number this parser accepts, with room for a sign.
const NUMBER_BYTES: usize = 20;

/// Reads a decimal number that begins at `from` and ends in CR LF. It must have a digit and no
/// blanks, and its only sign may be `-`.
fn number_line(buffer: &[u8], from: usize) -> Line {
    let line = &buffer[from.min(buffer.len())..];
    let (negative, digits_at) = match line.first() {
        None => return Line::Partial,
        Some(b'-') => (true, 1),
        Some(_) => (false, 0),
    };
    let mut value: i64 = 0;
    let mut digits = 0;
    for (offset, &byte) in line[digits_at..].iter().enumerate() {
        match byte {
            b'0'..=b'9' => {
                digits += 1;
                if digits_at + digits > NUMBER_BYTES {
                    return Line::Endless;
                }
                let Some(next) =
                    value.checked_mul(10).and_then(|value| value.checked_add(i64::from(byte - b'0')))
                else {
                    return Line::Bad;
                };
                value = next;
            }
            b'\r' if digits > 0 => {
                let newline = digits_at + offset + 1;
                return match line.get(newline) {
                    None => Line::Partial,
                    Some(b'\n') => Line::Number(if negative { -value } else { value }, from + newline + 1),
                    Some(_) => Line::Bad,
                };
            }
            _ => return Line::Bad,
        }
    }
    Line::Partial
}

#[cfg(test)]
mod tests;
