//! Decodes bytes into frames, in whatever portions the bytes arrive.

use std::io::{self, Read};

use bytes::{Buf, Bytes, BytesMut};
use fiber_runtime::cache;
use prost::Message as _;
use rustc_hash::FxHashMap;

use super::header::{Header, Kind, PlainHeader, flags};
use super::placement::{PAGE, gap_before_payload};
use super::{Frame, FrameError, FrameLimits, spare};

/// Bytes that the first read of a connection asks for, and each read of a quiet one.
const MIN_READ: usize = 1 << 10;
/// Bytes that a read asks for when the peer keeps filling the buffer.
const MAX_READ: usize = 64 << 10;
/// A payload above this size gets memory of its own and is read straight into it.
pub(crate) const LARGE_PAYLOAD: usize = 32 << 10;
/// Most bytes that a read inside a large payload asks for.
const MAX_LARGE_READ: usize = 512 << 10;
/// Bytes that a read asks for beyond the end of a part of a message. That is room for the header of
/// the next part and little of its payload, since a payload that goes through the read buffer is
/// copied again.
const AFTER_PART: usize = 512;
/// Memory reserved ahead of the bytes of a large payload; the n-th one of several in progress gets
/// the n-th part of it. Until the bytes arrive it is not touched, so it is not resident.
const RESERVE_AHEAD: usize = 1 << 20;
/// A header length below 2^32 takes at most this many bytes.
const MAX_VARINT: usize = 5;

/// Messages of one connection that arrive in parts at the same time. One more ends the connection.
/// The sender decides how many transfers it interleaves, and every sender of this crate interleaves
/// fewer.
const MAX_PARTIAL_MESSAGES: usize = 4096;

/// Result of [`Decoder::next_frame`].
#[derive(Clone, Debug, PartialEq)]
pub enum Decoded {
    /// A whole frame, or a message whose parts have all arrived. For a message in parts the header
    /// is that of the first part, and its `args_size` is the size of the whole message.
    Frame(Frame),
    /// A long message, or one in parts, begins: the header of its first part. Its bytes follow
    /// unless [`Decoder::refuse`] says that they are not wanted.
    Begin(Header),
    /// The last part of a stream's message that was refused, or is larger than allowed: all of it
    /// has been sent.
    Skipped {
        /// The stream.
        call_id: u64,
        /// Bytes of the message.
        size: u64,
    },
    /// A message that is larger than allowed begins. The header says which call to answer. The
    /// bytes of the message are skipped as they arrive, without being stored.
    Oversize(Header),
}

impl Header {
    /// Whether [`Decoded::Begin`] comes before the message of this frame, of which this is the
    /// first header.
    pub(crate) fn is_announced(&self) -> bool {
        self.has(flags::MORE) || self.args_size > LARGE_PAYLOAD as u64
    }

    /// Bytes of the message that this frame starts, or of the frame itself.
    pub fn total_size(&self) -> u64 {
        if self.has(flags::MORE) { self.message_size } else { self.args_size }
    }
}

#[derive(Debug)]
enum State {
    Head,
    /// The payload is collected in the read buffer.
    Small {
        header: Header,
        size: usize,
    },
    /// The payload is collected in the message's own memory.
    Large {
        message: Message,
        /// Bytes that the message has at the end of this frame.
        target: usize,
        /// Whether further parts follow.
        more: bool,
    },
    /// The payload is dropped as it arrives.
    Skip {
        remaining: u64,
    },
}

/// A message that is still arriving.
#[derive(Debug)]
struct Message {
    /// The header of the first part.
    header: Header,
    /// Bytes of all parts.
    total: usize,
    /// Bytes that may be reserved before any have arrived.
    ahead: usize,
    /// The bytes that have arrived, from `start` on.
    body: Vec<u8>,
    start: usize,
}

/// A message between two of its parts.
#[derive(Debug)]
enum Parts {
    Gathered(Box<Message>),
    /// The message was refused: the parts to come are dropped.
    Refused {
        /// Bytes of the message that are still to come.
        left: u64,
        /// Bytes of the whole message if it is one of a stream, else 0.
        of_stream: u64,
    },
}

/// Turns received bytes into frames, and the parts of a message into one message.
///
/// Bytes come in through [`read_from`](Self::read_from) or [`extend`](Self::extend) in any
/// portions. Frames come out of [`next_frame`](Self::next_frame) until it returns `None`: an
/// incomplete frame is a value, not an error.
///
/// # Invariants
/// - The memory held is at most twice the bytes that arrived and were not yet taken, plus one read
///   and 1 MiB for a message in progress (for n of them 1 + 1/2 + ... + 1/n MiB), whatever a header
///   announces.
///
/// ```
/// use fiber_rpc::frame::{Decoded, Decoder, FrameLimits};
///
/// let mut decoder = Decoder::new(FrameLimits::default());
/// decoder.extend(b"\x04\x18\x02\x40");
/// assert_eq!(decoder.next_frame(), Ok(None));
/// decoder.extend(b"\x02hi");
/// let Ok(Some(Decoded::Frame(frame))) = decoder.next_frame() else { panic!("the frame is complete") };
/// assert_eq!(frame.payload, "hi");
/// ```
#[derive(Debug)]
pub struct Decoder {
    buffer: BytesMut,
    /// Whether the memory of `buffer` went to [`spare`] since the last short read.
    gave_buffer: bool,
    limits: FrameLimits,
    state: State,
    /// Messages of which some parts have arrived, by call.
    parts: FxHashMap<u64, Parts>,
    /// Payload bytes of all parts that have begun to arrive since the start of the connection.
    part_bytes: u64,
    read_size: usize,
}

impl Decoder {
    /// Makes an empty decoder; it takes no memory before the first byte.
    pub fn new(limits: FrameLimits) -> Decoder {
        Decoder {
            buffer: BytesMut::new(),
            gave_buffer: false,
            limits,
            state: State::Head,
            parts: FxHashMap::default(),
            part_bytes: 0,
            read_size: MIN_READ,
        }
    }

    /// Reads once into the buffer. `Ok(0)` is the end of the stream.
    pub fn read_from(&mut self, source: &mut impl Read) -> io::Result<usize> {
        self.read_from_source(&mut Zeroed(source))
    }

    /// As [`read_from`](Self::read_from), from a source that can write to uninitialised memory.
    pub(crate) fn read_from_source(&mut self, source: &mut impl Source) -> io::Result<usize> {
        if let State::Large { message, target, .. } = &mut self.state {
            take_part(&mut self.buffer, message, *target);
            let missing = *target - message.arrived();
            if missing > 0 {
                let room = missing.min(MAX_LARGE_READ);
                message.reserve(room);
                if room < missing || message.total == *target {
                    return source.append(&mut message.body, room, &mut []);
                }
                // Another part follows; its header is read along.
                let filled = self.buffer.len();
                self.buffer.resize(filled + AFTER_PART, 0);
                let result = source.append(&mut message.body, room, &mut self.buffer[filled..]);
                let rest = result.as_ref().map_or(0, |read| read.saturating_sub(room));
                self.buffer.truncate(filled + rest);
                return result;
            }
        }
        // The next bytes are the header of a part; its payload is better read straight into the
        // message.
        let room = if self.parts.is_empty() { self.read_size } else { AFTER_PART };
        let read = self.fill(source, room)?;
        if self.parts.is_empty() {
            if read == room {
                self.read_size = (room * 2).min(MAX_READ);
            } else if read > 0 && read < room / 4 {
                self.read_size = (room / 2).max(MIN_READ);
            }
        }
        Ok(read)
    }

    /// Reads up to `room` bytes to the end of the buffer.
    fn fill(&mut self, source: &mut impl Read, room: usize) -> io::Result<usize> {
        if room == MIN_READ {
            return self.fill_short(source);
        }
        let filled = self.buffer.len();
        self.buffer.resize(filled + room, 0);
        let result = source.read(&mut self.buffer[filled..]);
        self.buffer.truncate(filled + *result.as_ref().unwrap_or(&0));
        result
    }

    /// Reads by way of the stack, so that a quiet connection needs no buffer while it waits.
    #[inline(never)]
    fn fill_short(&mut self, source: &mut impl Read) -> io::Result<usize> {
        let mut bytes = [0; MIN_READ];
        let read = source.read(&mut bytes)?;
        cache::prefetch(self);
        if self.gave_buffer && self.buffer.is_empty() {
            self.buffer = spare::take();
        }
        self.gave_buffer = false;
        self.buffer.extend_from_slice(&bytes[..read]);
        Ok(read)
    }

    /// Appends bytes that were received in another way.
    pub fn extend(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Returns the next whole frame, `None` if more bytes are needed. After an error the decoder
    /// cannot be used any more.
    pub fn next_frame(&mut self) -> Result<Option<Decoded>, FrameError> {
        if !self.is_partial() {
            self.release_buffer();
            return Ok(None);
        }
        let Some((header, size)) = self.plain_frame() else { return self.next_in_steps() };
        self.buffer.advance(1);
        let bytes = self.buffer.split_to(size + header.args_size as usize).freeze();
        Ok(Some(Decoded::Frame(header.into_frame(bytes, size))))
    }

    /// Gives the empty buffer of a quiet connection away, unless a frame still shares its memory.
    fn release_buffer(&mut self) {
        if self.is_quiet() && self.buffer.try_reclaim(self.buffer.capacity() + 1) {
            self.gave_buffer = spare::give(&mut self.buffer);
        }
    }

    /// Returns the next header and its size if the frame needs no state: it is whole, short and
    /// plain, the size takes one byte, and no message is arriving in parts.
    fn plain_frame(&self) -> Option<(PlainHeader, usize)> {
        if !matches!(self.state, State::Head) || !self.parts.is_empty() {
            return None;
        }
        let (&size, rest) = self.buffer.split_first()?;
        let size = usize::from(size);
        if size == 0 || size > self.limits.max_header.min(0x7f) {
            return None;
        }
        let (header, rest) = rest.split_at_checked(size)?;
        let header = PlainHeader::parse(header)?;
        let longest = rest.len().min(LARGE_PAYLOAD).min(self.limits.max_payload);
        (header.args_size <= longest as u64).then_some((header, size))
    }

    /// Decodes any frame, as far as its bytes have arrived.
    #[inline(never)]
    fn next_in_steps(&mut self) -> Result<Option<Decoded>, FrameError> {
        loop {
            match std::mem::replace(&mut self.state, State::Head) {
                State::Head => {
                    let Some(header) = self.take_header()? else { return Ok(None) };
                    if let Some(event) = self.begin(header)? {
                        return Ok(Some(event));
                    }
                }
                State::Small { header, size } => {
                    if self.buffer.len() < size {
                        self.state = State::Small { header, size };
                        return Ok(None);
                    }
                    let payload = self.buffer.split_to(size).freeze();
                    return Ok(Some(Decoded::Frame(Frame { header, payload })));
                }
                State::Large { mut message, target, more } => {
                    take_part(&mut self.buffer, &mut message, target);
                    if message.arrived() < target {
                        self.state = State::Large { message, target, more };
                        return Ok(None);
                    }
                    if more {
                        self.parts.insert(message.header.call_id, Parts::Gathered(Box::new(message)));
                        continue;
                    }
                    let Message { mut header, body, start, .. } = message;
                    let payload = Bytes::from(body).slice(start..);
                    header.args_size = payload.len() as u64;
                    return Ok(Some(Decoded::Frame(Frame { header, payload })));
                }
                State::Skip { remaining } => {
                    let skipped = usize::try_from(remaining).unwrap_or(usize::MAX).min(self.buffer.len());
                    self.buffer.advance(skipped);
                    let remaining = remaining - skipped as u64;
                    if remaining > 0 {
                        self.state = State::Skip { remaining };
                        return Ok(None);
                    }
                }
            }
        }
    }

    /// Called when a header is complete: decides where its payload goes.
    fn begin(&mut self, mut header: Header) -> Result<Option<Decoded>, FrameError> {
        let kind = header.kind();
        // A sender that cancels in the middle of a message will not send the rest. `message_size`
        // has no meaning in such a frame on the wire. Here it shows the layers above how much of a
        // stream's message is missing.
        if kind == Some(Kind::Cancel) {
            header.message_size = match self.parts.remove(&header.call_id) {
                Some(Parts::Gathered(message)) => message.of_stream(),
                Some(Parts::Refused { of_stream, .. }) => of_stream,
                None => 0,
            };
        }
        if kind == Some(Kind::Data)
            && let Some(parts) = self.parts.remove(&header.call_id)
        {
            return self.begin_part(&header, parts);
        }
        let more = header.has(flags::MORE);
        let (size, total) = (header.args_size, header.total_size());
        if more && (total < size || total == 0) {
            return Err(FrameError::BadParts { call_id: header.call_id, announced: total });
        }
        let begins = more || matches!(kind, Some(Kind::Request | Kind::OneWay));
        if begins && self.parts.contains_key(&header.call_id) {
            return Err(FrameError::BadParts { call_id: header.call_id, announced: total });
        }
        if more && self.parts.len() >= MAX_PARTIAL_MESSAGES {
            return Err(FrameError::TooManyPartialMessages { limit: MAX_PARTIAL_MESSAGES });
        }
        let limit = self.limits.max_payload;
        let announced = total;
        let Some(total) = usize::try_from(total).ok().filter(|&total| total <= limit) else {
            if more {
                let of_stream = if kind == Some(Kind::Data) { announced } else { 0 };
                self.parts.insert(header.call_id, Parts::Refused { left: announced - size, of_stream });
            }
            self.state = State::Skip { remaining: size };
            return Ok(Some(Decoded::Oversize(header)));
        };
        // It is at most the total, which fits.
        let size = usize::try_from(size).unwrap_or(total);
        if !more && size <= LARGE_PAYLOAD {
            self.state = State::Small { header, size };
            return Ok(None);
        }
        // Large messages tend to follow each other. Bytes in the read buffer are copied again.
        self.read_size = MIN_READ;
        header.compact();
        let ahead = RESERVE_AHEAD / (1 + self.parts.len());
        let message = Message { header: header.clone(), total, ahead, body: Vec::new(), start: 0 };
        self.state = State::Large { message, target: size, more };
        Ok(Some(Decoded::Begin(header)))
    }

    /// Handles a further part of a message.
    fn begin_part(&mut self, header: &Header, parts: Parts) -> Result<Option<Decoded>, FrameError> {
        let more = header.has(flags::MORE);
        match parts {
            Parts::Refused { left, of_stream } => {
                let left = left.checked_sub(header.args_size).filter(|&left| more || left == 0);
                let Some(left) = left else {
                    return Err(FrameError::BadParts {
                        call_id: header.call_id,
                        announced: header.args_size,
                    });
                };
                if more {
                    self.parts.insert(header.call_id, Parts::Refused { left, of_stream });
                }
                self.part_bytes = self.part_bytes.saturating_add(header.args_size);
                self.state = State::Skip { remaining: header.args_size };
                let skipped = Decoded::Skipped { call_id: header.call_id, size: of_stream };
                return Ok((!more && of_stream > 0).then_some(skipped));
            }
            Parts::Gathered(message) => {
                let target = (message.arrived() as u64).saturating_add(header.args_size);
                let complete = target == message.total as u64;
                let target = usize::try_from(target).ok().filter(|&target| target <= message.total);
                let Some(target) = target.filter(|_| more || complete) else {
                    let announced = message.total as u64;
                    return Err(FrameError::BadParts { call_id: header.call_id, announced });
                };
                self.part_bytes = self.part_bytes.saturating_add(header.args_size);
                self.state = State::Large { message: *message, target, more };
            }
        }
        Ok(None)
    }

    /// Refuses the message of this call, which [`Decoded::Begin`] announced: the bytes that have
    /// arrived are dropped, and those to come are skipped.
    pub fn refuse(&mut self, call_id: u64) {
        if let Some(parts) = self.parts.get_mut(&call_id)
            && let Parts::Gathered(message) = parts
        {
            let left = (message.total - message.arrived()) as u64;
            *parts = Parts::Refused { left, of_stream: message.of_stream() };
        }
        match &self.state {
            State::Large { message, target, more } if message.header.call_id == call_id => {
                if *more {
                    let left = (message.total - *target) as u64;
                    let of_stream = message.of_stream();
                    self.parts.insert(call_id, Parts::Refused { left, of_stream });
                }
                self.state = State::Skip { remaining: (*target - message.arrived()) as u64 };
            }
            _ => {}
        }
    }

    fn take_header(&mut self) -> Result<Option<Header>, FrameError> {
        let Some((prefix, size)) = header_length(&self.buffer)? else { return Ok(None) };
        if size == 0 {
            return Err(FrameError::EmptyHeader);
        }
        let limit = self.limits.max_header;
        let Some(size) = usize::try_from(size).ok().filter(|&size| size <= limit) else {
            return Err(FrameError::HeaderTooLarge { size, limit });
        };
        if self.buffer.len() < prefix + size {
            return Ok(None);
        }
        self.buffer.advance(prefix);
        Ok(Some(Header::decode(self.buffer.split_to(size).freeze())?))
    }

    /// Whether part of a frame has arrived.
    pub fn is_partial(&self) -> bool {
        !matches!(self.state, State::Head) || !self.buffer.is_empty()
    }

    /// Whether part of a message has arrived.
    pub fn is_in_message(&self) -> bool {
        self.is_partial() || !self.parts.is_empty()
    }

    /// Whether the peer sends little: the last read was short, and ended with a whole message.
    pub(crate) fn is_quiet(&self) -> bool {
        self.read_size == MIN_READ && !self.is_in_message()
    }

    /// Whether bytes of a header have arrived, and wait to be decoded.
    pub(crate) fn is_at_header(&self) -> bool {
        matches!(self.state, State::Head) && !self.buffer.is_empty()
    }

    /// Sets the limit for the messages that begin from now on.
    pub(crate) fn set_max_payload(&mut self, bytes: usize) {
        self.limits.max_payload = bytes;
    }

    /// Keeps the next read short, so that the buffer does not grow.
    pub(crate) fn read_little(&mut self) {
        self.read_size = MIN_READ;
    }

    /// The number of messages that are between two of their parts.
    pub(crate) fn partial_messages(&self) -> usize {
        self.parts.len()
    }

    /// Whether a message is between two of its parts.
    pub fn has_parts(&self) -> bool {
        !self.parts.is_empty()
    }

    /// Bytes of parts, of all messages together, that have begun to arrive: a measure of progress.
    pub fn part_bytes(&self) -> u64 {
        self.part_bytes
    }

    /// Bytes that have arrived and do not belong to a message yet.
    pub(crate) fn buffered(&self) -> &[u8] {
        &self.buffer
    }

    /// Payload bytes of the frame in progress that are still to come; 0 if its header is not
    /// complete.
    pub fn missing(&self) -> u64 {
        match &self.state {
            State::Head => 0,
            State::Small { size, .. } => size.saturating_sub(self.buffer.len()) as u64,
            State::Large { message, target, .. } => (target - message.arrived()) as u64,
            State::Skip { remaining } => *remaining,
        }
    }

    /// Bytes of memory the decoder holds.
    pub fn capacity(&self) -> usize {
        let body = if let State::Large { message, .. } = &self.state { message.body.capacity() } else { 0 };
        let parts = self.parts.values().map(|parts| match parts {
            Parts::Gathered(message) => message.body.capacity(),
            Parts::Refused { .. } => 0,
        });
        self.buffer.capacity() + body + parts.sum::<usize>()
    }
}

/// A source of bytes.
pub(crate) trait Source: Read {
    /// Appends up to `max` bytes to `buffer`, and puts the bytes after them into `rest`. The result
    /// counts both.
    fn append(&mut self, buffer: &mut Vec<u8>, max: usize, rest: &mut [u8]) -> io::Result<usize>;
}

/// A source that needs initialised memory, which is zeroed for it; no more of it than one read
/// usually fills.
pub(crate) struct Zeroed<'a, R>(pub(crate) &'a mut R);

impl<R: Read> Read for Zeroed<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl<R: Read> Source for Zeroed<'_, R> {
    fn append(&mut self, buffer: &mut Vec<u8>, max: usize, _rest: &mut [u8]) -> io::Result<usize> {
        let filled = buffer.len();
        buffer.resize(filled + max.min(MAX_READ), 0);
        let result = self.0.read(&mut buffer[filled..]);
        buffer.truncate(filled + *result.as_ref().unwrap_or(&0));
        result
    }
}

/// Moves the bytes of the message that are in `buffer`, up to `target` bytes of it, into the body.
fn take_part(buffer: &mut BytesMut, message: &mut Message, target: usize) {
    let part = buffer.len().min(target - message.arrived());
    if part > 0 {
        message.reserve(part);
        message.body.extend_from_slice(&buffer[..part]);
        buffer.advance(part);
    }
}

impl Message {
    /// Returns its bytes if it is a message of a stream, else 0.
    fn of_stream(&self) -> u64 {
        if self.header.kind() == Some(Kind::Data) { self.total as u64 } else { 0 }
    }

    /// Bytes of the message that have arrived.
    fn arrived(&self) -> usize {
        self.body.len() - self.start
    }

    /// Makes room for `more` bytes: a fixed amount ahead or double of what arrived, but never
    /// beyond the message's size.
    fn reserve(&mut self, more: usize) {
        let arrived = self.arrived();
        if self.body.capacity() - self.body.len() < more {
            let ahead = more.max(arrived).max(self.ahead).min(self.total - arrived);
            if self.body.capacity() == 0 && self.total > LARGE_PAYLOAD {
                self.body.reserve_exact(PAGE + ahead);
                self.start = gap_before_payload(&self.body);
                self.body.resize(self.start, 0);
            } else {
                self.body.reserve_exact(ahead);
            }
        }
    }
}

/// Reads the varint at the start of `bytes`: returns its own length and its value.
fn header_length(bytes: &[u8]) -> Result<Option<(usize, u64)>, FrameError> {
    let mut value = 0u64;
    for (index, &byte) in bytes.iter().take(MAX_VARINT).enumerate() {
        value |= u64::from(byte & 0x7f) << (7 * index);
        if byte < 0x80 {
            return Ok(Some((index + 1, value)));
        }
    }
    if bytes.len() >= MAX_VARINT { Err(FrameError::BadHeaderLength) } else { Ok(None) }
}
