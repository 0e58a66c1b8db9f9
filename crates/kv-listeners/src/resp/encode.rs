//! Replies to bytes: the RESP2 and RESP3 encoder and the output of one connection.
//!
//! Last step of a request at the Redis listener. All replies of a batch are encoded into one reused
//! buffer and leave in one send. A long value is not copied: the buffer notes where it belongs, and
//! the send gathers it from where it lies.

use std::io::{self, IoSlice, Write};

use bytes::Bytes;
use kv_protocol::command::Reply;
use kv_protocol::command::strings::{self, Shape, Strings};
use kv_protocol::turn;

/// Which dialect a connection speaks. `HELLO` switches it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Version {
    /// RESP2: what every client starts with.
    #[default]
    Two,
    /// RESP3: maps, and a null of its own.
    Three,
}

/// Values from this length on are sent from where they lie instead of being copied.
const LARGE_BYTES: usize = 16 * 1024;

/// Room for the copied bytes of an element or a pair. A longer one lets the buffer grow at once.
const ELEMENT_BYTES: usize = 1 << 20;

/// Capacity that an idle output keeps for its next batch.
const KEPT_BYTES: usize = 16 * 1024;

/// Slices handed to one vectored write.
const SLICES: usize = 64;

/// The code of a refusal that no library retries.
pub(super) const NOT_EXECUTED: &str = "NOTEXECUTED";

/// Codes that errors begin with.
const CODES: &[&str] = &[
    "ERR",
    "WRONGTYPE",
    "CLUSTERDOWN",
    "TRYAGAIN",
    NOT_EXECUTED,
    "UNKNOWN",
    "MOVED",
    "LOADING",
    "OOM",
    "NOAUTH",
    "NOPERM",
    "WRONGPASS",
    "DENIED",
    "EXECABORT",
    "NOSCRIPT",
    "BUSY",
    "NOTBUSY",
    "BUSYKEY",
    "UNKILLABLE",
    "READONLY",
    "NOPROTO",
    "NOGROUP",
    "BUSYGROUP",
    "UNBLOCKED",
    "BADCURSOR",
    "HISTORYGONE",
    "WRONGCLUSTER",
];

/// Stands for the codes that scripts make up: they may contain anything.
pub(super) const OTHER_CODE: &str = "_OTHER";

/// The code of an error if it is one of the server, else [`OTHER_CODE`].
pub(super) fn known_code(code: &str) -> &'static str {
    CODES.iter().find(|known| **known == code).unwrap_or(&OTHER_CODE)
}

/// Replies on their way to the client.
///
/// # Invariants
/// - The offsets in `large` never decrease and lie within `buffer`.
#[derive(Clone, Debug, Default)]
pub struct Output {
    buffer: Vec<u8>,
    /// Values that were not copied, each with the offset in `buffer` that it goes in front of.
    large: Vec<(usize, Bytes)>,
    large_bytes: usize,
    /// Bytes that an earlier send has sent already.
    sent: usize,
    /// All errors since [`Output::take_errors`].
    errors: Vec<ErrorCode>,
}

/// The first word of an error in an [`Output`].
#[derive(Clone, Debug)]
struct ErrorCode {
    code: Box<str>,
    /// Its offset in the buffer. `None` if it is final: it is sent, or a command has returned it.
    offset: Option<usize>,
}

/// A place between two replies of an [`Output`]. It is valid until the next send.
#[derive(Clone, Copy)]
pub(super) struct Mark {
    buffer: usize,
    large: usize,
    errors: usize,
}

impl Output {
    /// An empty output; takes no memory.
    pub fn new() -> Self {
        Output::default()
    }

    /// Bytes that wait to be sent.
    pub fn len(&self) -> usize {
        self.buffer.len() + self.large_bytes - self.sent
    }

    /// The bytes in memory: those of a partial send stay until all are sent.
    pub(super) fn held_bytes(&self) -> usize {
        self.len() + self.sent
    }

    /// Whether nothing waits to be sent.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Appends bytes that are encoded already.
    #[inline]
    pub fn raw(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Appends what waits in another output.
    pub fn append(&mut self, other: Output) {
        assert_eq!(other.sent, 0, "the other output was not sent in part");
        let shift = self.buffer.len();
        self.buffer.extend_from_slice(&other.buffer);
        self.large.extend(other.large.into_iter().map(|(offset, value)| (offset + shift, value)));
        self.large_bytes += other.large_bytes;
        for ErrorCode { code, offset } in other.errors {
            self.errors.push(ErrorCode { code, offset: offset.map(|offset| offset + shift) });
        }
    }

    /// The codes of all errors since the last call, as the messages have them.
    pub(super) fn take_errors(&mut self) -> Vec<Box<str>> {
        std::mem::take(&mut self.errors).into_iter().map(|error| error.code).collect()
    }

    /// Whether the node has refused a request with one of `codes`.
    pub(super) fn has_refusal(&self, codes: &[&str]) -> bool {
        self.count_refusals(codes) > 0
    }

    /// The number of requests that the node has refused with one of `codes`.
    pub(super) fn count_refusals(&self, codes: &[&str]) -> usize {
        self.errors.iter().filter(|error| error.offset.is_some() && codes.contains(&&*error.code)).count()
    }

    /// Changes the code of each refusal with one of `codes` to `new`.
    pub(super) fn reword_refusals(&mut self, codes: &[&str], new: &str) {
        if !self.has_refusal(codes) {
            return;
        }
        assert_eq!(self.sent, 0, "the output was not sent in part");
        let former = std::mem::take(&mut self.buffer);
        let mut large = self.large.iter_mut().map(|(offset, _)| offset).peekable();
        let mut copy = |buffer: &mut Vec<u8>, start: usize, end: usize| {
            while let Some(offset) = large.next_if(|offset| **offset <= end) {
                *offset = *offset - start + buffer.len();
            }
            buffer.extend_from_slice(&former[start..end]);
        };
        let mut copied = 0;
        for error in &mut self.errors {
            let Some(offset) = error.offset else { continue };
            copy(&mut self.buffer, copied, offset);
            copied = offset + error.code.len();
            if codes.contains(&&*error.code) {
                error.code = new.into();
            }
            error.offset = Some(self.buffer.len());
            self.buffer.extend_from_slice(error.code.as_bytes());
        }
        copy(&mut self.buffer, copied, former.len());
    }

    pub(super) fn error_count(&self) -> usize {
        self.errors.len()
    }

    pub(super) fn mark(&self) -> Mark {
        Mark { buffer: self.buffer.len(), large: self.large.len(), errors: self.errors.len() }
    }

    /// Drops what was appended after `mark`.
    pub(super) fn truncate(&mut self, mark: Mark) {
        self.buffer.truncate(mark.buffer);
        self.errors.truncate(mark.errors);
        for (_, value) in self.large.drain(mark.large..) {
            self.large_bytes -= value.len();
        }
    }

    /// `+OK`.
    #[inline]
    pub fn ok(&mut self) {
        self.raw(b"+OK\r\n");
    }

    /// A simple string. `text` must not hold a line end.
    pub fn simple(&mut self, text: &str) {
        assert!(!text.contains(['\r', '\n']), "a simple string is one line, got {text:?}");
        self.buffer.push(b'+');
        self.raw(text.as_bytes());
        self.crlf();
    }

    /// An error; `message` starts with its code, such as `ERR`. Line ends in it become blanks.
    pub fn error(&mut self, message: &str) {
        self.error_at(message, Some(self.buffer.len() + 1));
    }

    fn error_at(&mut self, message: &str, offset: Option<usize>) {
        self.errors.extend(message.split(' ').next().map(|code| ErrorCode { code: code.into(), offset }));
        self.buffer.push(b'-');
        self.buffer
            .extend(message.bytes().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }));
        self.crlf();
    }

    /// An integer.
    #[inline]
    pub fn integer(&mut self, value: i64) {
        if let Ok(positive) = usize::try_from(value) {
            return self.header(b':', positive);
        }
        self.raw(b":-");
        strings::put_number(&mut self.buffer, value.unsigned_abs());
    }

    /// A count as an integer; what lies above the protocol's integers is sent as the largest of
    /// them.
    pub fn count(&mut self, value: u64) {
        self.integer(i64::try_from(value).unwrap_or(i64::MAX));
    }

    /// A bulk string, copied.
    #[inline]
    pub fn bulk(&mut self, value: &[u8]) {
        self.copy(value);
    }

    #[inline(always)]
    fn copy(&mut self, value: &[u8]) {
        self.header(b'$', value.len());
        self.raw(value);
        self.crlf();
    }

    /// A bulk string, shared when it is long.
    #[inline(always)]
    pub fn value(&mut self, value: &Bytes) {
        if value.len() < LARGE_BYTES { self.copy(value) } else { self.share(value) }
    }

    fn share(&mut self, value: &Bytes) {
        self.header(b'$', value.len());
        self.large.push((self.buffer.len(), value.clone()));
        self.large_bytes += value.len();
        self.crlf();
    }

    /// The absence of a value.
    pub fn null(&mut self, version: Version) {
        self.raw(match version {
            Version::Two => b"$-1\r\n",
            Version::Three => b"_\r\n",
        });
    }

    /// The absence of an array.
    pub fn null_array(&mut self, version: Version) {
        self.raw(match version {
            Version::Two => b"*-1\r\n",
            Version::Three => b"_\r\n",
        });
    }

    /// The head of an array; its `length` elements follow.
    pub fn array(&mut self, length: usize) {
        self.header(b'*', length);
    }

    /// The head of a map; its `pairs` keys and values follow in turn. RESP2 has none and gets a
    /// flat array.
    pub fn map(&mut self, pairs: usize, version: Version) {
        match version {
            Version::Two => self.header(b'*', pairs * 2),
            Version::Three => self.header(b'%', pairs),
        }
    }

    /// The head of a set; its `length` elements follow. RESP2 has none and gets an array.
    pub fn set(&mut self, length: usize, version: Version) {
        let kind = if version == Version::Three { b'~' } else { b'*' };
        self.header(kind, length);
    }

    /// The head of something that the client has not asked for; its `length` parts follow. RESP2
    /// gets an array.
    pub(crate) fn push(&mut self, length: usize, version: Version) {
        self.header(if version == Version::Three { b'>' } else { b'*' }, length);
    }

    /// A longer text for a person. RESP3 marks it as such, so that redis-cli prints it as it is.
    pub fn verbatim(&mut self, text: &str, version: Version) {
        self.formatted(*b"txt", text.as_bytes(), version);
    }

    fn formatted(&mut self, format: [u8; 3], text: &[u8], version: Version) {
        if version == Version::Two {
            return self.bulk(text);
        }
        self.header(b'=', text.len() + 4);
        [&format[..], b":", text, b"\r\n"].into_iter().for_each(|part| self.raw(part));
    }

    /// Appends the reply of a command.
    #[inline(always)]
    pub fn reply(&mut self, reply: &Reply, version: Version) {
        // Most replies are one of these, and need no stack frame for the recursion.
        match reply {
            Reply::Status(text) if text == "OK" => self.ok(),
            Reply::Bulk(value) => self.value(value),
            Reply::Integer(number) => self.integer(*number),
            _ => self.any_reply(reply, version),
        }
    }

    fn any_reply(&mut self, reply: &Reply, version: Version) {
        let is_typed = version == Version::Three;
        #[deny(clippy::wildcard_enum_match_arm)]
        match reply {
            Reply::Status(text) => self.simple(text),
            Reply::Error(text) => self.error_at(text, None),
            Reply::Line { is_error, text } => {
                let code = if *is_error { text.split(|byte| *byte == b' ').next() } else { None };
                let code = code.map(|code| String::from_utf8_lossy(code).into());
                self.errors.extend(code.map(|code| ErrorCode { code, offset: None }));
                self.buffer.push(if *is_error { b'-' } else { b'+' });
                self.raw(text);
                self.crlf();
            }
            Reply::Integer(number) => self.integer(*number),
            Reply::Double(text) | Reply::BigNumber(text) if is_typed => {
                self.buffer.push(if matches!(reply, Reply::Double(_)) { b',' } else { b'(' });
                self.raw(text);
                self.crlf();
            }
            Reply::Bulk(value) | Reply::Double(value) | Reply::BigNumber(value) => self.value(value),
            Reply::Boolean(is_true) if is_typed => self.raw(if *is_true { b"#t\r\n" } else { b"#f\r\n" }),
            Reply::Boolean(is_true) => self.integer(i64::from(*is_true)),
            Reply::Verbatim { format, text } => self.formatted(*format, text, version),
            Reply::Null => self.null(version),
            Reply::NullArray => self.null_array(version),
            Reply::Array(replies) | Reply::Set(replies) => {
                let is_set = is_typed && matches!(reply, Reply::Set(_));
                self.header(if is_set { b'~' } else { b'*' }, replies.len());
                turn::for_each(replies.iter(), |reply| self.element(reply, version));
            }
            Reply::Map(pairs) | Reply::Pairs(pairs) | Reply::Table(pairs) => {
                let is_nested = if is_typed {
                    matches!(reply, Reply::Pairs(_))
                } else {
                    matches!(reply, Reply::Table(_))
                };
                if is_nested {
                    self.array(pairs.len())
                } else {
                    self.map(pairs.len(), version)
                }
                turn::for_each(pairs.iter(), |(first, second)| {
                    if is_nested {
                        self.array(2);
                    }
                    self.element(first, version);
                    self.reply(second, version);
                });
            }
            Reply::Strings(shape, strings) => self.strings(*shape, strings, version),
            _ => kv_protocol::unknown_variant(),
        }
    }

    /// Appends a part of a reply. A long buffer grows before that, because it can yield here.
    #[inline(always)]
    fn element(&mut self, reply: &Reply, version: Version) {
        turn::reserve(&mut self.buffer, ELEMENT_BYTES);
        self.reply(reply, version);
    }

    fn strings(&mut self, shape: Shape, strings: &Strings, version: Version) {
        match shape {
            Shape::Scores if version == Version::Three => return self.scores(strings),
            Shape::Array | Shape::Scores => self.array(strings.count()),
            Shape::Set => self.set(strings.count(), version),
            Shape::Map => self.map(strings.count() / 2, version),
        }
        self.raw(strings.resp());
    }

    /// In RESP3 each member is in an array with its score, which is a double.
    fn scores(&mut self, strings: &Strings) {
        self.array(strings.count() / 2);
        let mut texts = strings.texts();
        while let (Some(member), Some(score)) = (texts.next(), texts.next()) {
            self.array(2);
            self.bulk(member);
            self.buffer.push(b',');
            self.raw(score);
            self.crlf();
        }
    }

    /// Sends everything. When `to` does not wait and takes no more, the error is
    /// [`io::ErrorKind::WouldBlock`] and the next send goes on there. After any other error the
    /// connection is of no use any more, and the rest is gone.
    #[inline(always)]
    pub fn send(&mut self, to: &mut impl Write) -> io::Result<()> {
        let result = if self.large.is_empty() { self.send_plain(to) } else { self.send_gathered(to) };
        if !matches!(&result, Err(error) if error.kind() == io::ErrorKind::WouldBlock) {
            self.clear();
        }
        result
    }

    #[inline(always)]
    fn send_plain(&mut self, to: &mut impl Write) -> io::Result<()> {
        while self.sent < self.buffer.len() {
            self.sent += written(to.write(&self.buffer[self.sent..]))?;
        }
        Ok(())
    }

    #[inline(never)]
    fn send_gathered(&mut self, to: &mut impl Write) -> io::Result<()> {
        let mut pieces: Vec<&[u8]> = Vec::with_capacity(self.large.len() * 2 + 1);
        let mut copied = 0;
        for (offset, value) in &self.large {
            pieces.push(&self.buffer[copied..*offset]);
            pieces.push(value);
            copied = *offset;
        }
        pieces.push(&self.buffer[copied..]);
        let mut pieces = skip(&mut pieces, self.sent);
        while !pieces.is_empty() {
            let slices: Vec<IoSlice<'_>> =
                pieces.iter().take(SLICES).map(|piece| IoSlice::new(piece)).collect();
            let written = written(to.write_vectored(&slices))?;
            self.sent += written;
            pieces = skip(pieces, written);
        }
        Ok(())
    }

    /// Returns what waits, as one piece.
    pub(super) fn take(&mut self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.len());
        self.send(&mut bytes).expect("a vector takes everything");
        bytes
    }

    /// Drops what waits and gives back memory that only an unusual batch needed.
    #[inline]
    pub fn clear(&mut self) {
        self.buffer.clear();
        self.sent = 0;
        if self.buffer.capacity() > KEPT_BYTES || !self.errors.is_empty() || !self.large.is_empty() {
            self.clear_unusual();
        }
    }

    #[cold]
    fn clear_unusual(&mut self) {
        self.buffer.shrink_to(KEPT_BYTES);
        self.errors.iter_mut().for_each(|error| error.offset = None);
        self.large.clear();
        self.large_bytes = 0;
    }

    #[inline(always)]
    fn header(&mut self, kind: u8, length: usize) {
        strings::put_header(&mut self.buffer, kind, length);
    }

    fn crlf(&mut self) {
        self.raw(b"\r\n");
    }
}

/// What a write has taken; nothing if it was interrupted. A peer that takes nothing for ever is an
/// error.
fn written(result: io::Result<usize>) -> io::Result<usize> {
    match result {
        Ok(0) => Err(io::ErrorKind::WriteZero.into()),
        Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(0),
        result => result,
    }
}

/// Takes `bytes` off the front of `pieces`, and empty pieces with them.
fn skip<'a, 'b>(mut pieces: &'a mut [&'b [u8]], mut bytes: usize) -> &'a mut [&'b [u8]] {
    while let Some(piece) = pieces.first_mut() {
        if bytes < piece.len() {
            *piece = &piece[bytes..];
            break;
        }
        bytes -= piece.len();
        pieces = &mut pieces[1..];
    }
    pieces
}

#[cfg(test)]
mod tests;
