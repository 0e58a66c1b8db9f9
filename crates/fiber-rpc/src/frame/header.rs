//! The frame header as protobuf.
//!
//! ```proto
//! message RpcHeader {
//!   bytes  service_name   = 1;   // as in KVstorageBaseRaft-cpp
//!   bytes  method_name    = 2;   // as in KVstorageBaseRaft-cpp
//!   uint64 args_size      = 3;   // payload of this frame; uint32 there, same bytes on the wire
//!   reserved 4;                  // `compressed` in a fork of that project; field 6 replaces it
//!   uint64 original_size  = 5;   // bytes of the message before it was compressed
//!   uint32 compression    = 6;   // Compression; absent is none
//!   uint64 call_id        = 7;   // chosen by the caller, repeated in the reply
//!   uint32 kind           = 8;   // Kind; absent is a request, as all frames there
//!   uint64 deadline_us    = 9;   // time the caller still waits when it sends, in microseconds; 0 is for ever
//!   uint32 status_code    = 10;  // Code; absent is success
//!   string status_message = 11;
//!   bytes  trace_context  = 12;  // W3C trace context, see the module `trace`
//!   bool   not_started    = 13;  // with a status: the call was not executed, and may be sent again
//!   uint32 flags          = 14;  // see `flags`
//!   uint64 message_size   = 15;  // with MORE on the first part: bytes of the whole message as it travels
//!   uint64 credit         = 16;  // of a Window: bytes that the receiver takes on top
//!   repeated MetadataEntry metadata = 17;  // { bytes name = 1; bytes value = 2; }
//! }
//! ```
//!
//! A deadline is sent as the time left, not as a point in time, because the clocks of two machines
//! differ.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};

use super::Frame;
use crate::metadata::{self, MetadataEntry};

/// Bits of the field `flags`.
pub mod flags {
    /// The payload is a part of a message; the next part follows in a
    /// [`Kind::Data`](super::Kind::Data) of the same call.
    pub const MORE: u32 = 1;
    /// The request opens a call whose messages, in either direction, come as
    /// [`Kind::Data`](super::Kind::Data).
    pub const STREAM: u32 = 2;
}

/// The purpose of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    /// A call that is answered by a [`Kind::Response`] of the same call id.
    Request,
    /// The answer: a payload, or a status. It ends the call.
    Response,
    /// A call that is not answered.
    OneWay,
    /// Checks whether the peer is alive. Answered by a [`Kind::Pong`] of the same call id.
    Ping,
    /// The answer to a ping.
    Pong,
    /// The sender accepts no new calls on this connection; the status gives the reason.
    GoAway,
    /// The caller no longer wants the call.
    Cancel,
    /// The first frame of each side: version, limits and features.
    Hello,
    /// A message of a stream, or a further part of a message.
    Data,
    /// The caller sends no more messages in this stream.
    End,
    /// More credit for messages: of the stream, or of the connection if the call id is 0.
    Window,
    /// Padding: it moves the position of the next frame, or is a sign of life.
    Padding,
}

impl Kind {
    /// The kind's number in the header.
    pub const fn to_wire(self) -> u32 {
        match self {
            Kind::Request => 0,
            Kind::Response => 1,
            Kind::OneWay => 2,
            Kind::Ping => 3,
            Kind::Pong => 4,
            Kind::GoAway => 5,
            Kind::Cancel => 6,
            Kind::Hello => 7,
            Kind::Data => 8,
            Kind::End => 9,
            Kind::Window => 10,
            Kind::Padding => 11,
        }
    }

    /// Returns the kind of a number. Receivers skip frames of a kind that they do not know.
    pub const fn from_wire(number: u32) -> Option<Kind> {
        Some(match number {
            0 => Kind::Request,
            1 => Kind::Response,
            2 => Kind::OneWay,
            3 => Kind::Ping,
            4 => Kind::Pong,
            5 => Kind::GoAway,
            6 => Kind::Cancel,
            7 => Kind::Hello,
            8 => Kind::Data,
            9 => Kind::End,
            10 => Kind::Window,
            11 => Kind::Padding,
            _ => return None,
        })
    }
}

/// A header as it was received; its bytes share the read buffer.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Header {
    /// Full name of the service.
    #[prost(bytes = "bytes", tag = "1")]
    pub service_name: Bytes,
    /// Name of the method.
    #[prost(bytes = "bytes", tag = "2")]
    pub method_name: Bytes,
    /// Length of the payload of this frame in bytes.
    #[prost(uint64, tag = "3")]
    pub args_size: u64,
    /// Length of the message in bytes before it was compressed.
    #[prost(uint64, tag = "5")]
    pub original_size: u64,
    /// See [`Compression`](crate::Compression).
    #[prost(uint32, tag = "6")]
    pub compression: u32,
    /// Number of the call on its connection.
    #[prost(uint64, tag = "7")]
    pub call_id: u64,
    /// See [`Kind`]; [`Header::kind`] decodes it.
    #[prost(uint32, tag = "8")]
    pub kind_number: u32,
    /// Remaining time in microseconds; 0 is none.
    #[prost(uint64, tag = "9")]
    pub deadline_us: u64,
    /// See [`Code`](crate::Code).
    #[prost(uint32, tag = "10")]
    pub status_code: u32,
    /// Text of the status; bytes here, so that an invalid character does not end the connection.
    #[prost(bytes = "bytes", tag = "11")]
    pub status_message: Bytes,
    /// W3C trace context.
    #[prost(bytes = "bytes", tag = "12")]
    pub trace_context: Bytes,
    /// With a status: the call was not executed.
    #[prost(bool, tag = "13")]
    pub not_started: bool,
    /// See [`flags`].
    #[prost(uint32, tag = "14")]
    pub flags: u32,
    /// On the first part of a message: bytes of all its parts.
    #[prost(uint64, tag = "15")]
    pub message_size: u64,
    /// In a [`Kind::Window`]: additional bytes that the receiver accepts.
    #[prost(uint64, tag = "16")]
    pub credit: u64,
    /// Names and values beside the payload.
    #[prost(message, repeated, tag = "17")]
    pub metadata: Vec<MetadataEntry>,
}

impl Header {
    /// The purpose of the frame, `None` if a newer peer knows more kinds than this version.
    pub fn kind(&self) -> Option<Kind> {
        Kind::from_wire(self.kind_number)
    }

    /// Copies all bytes into memory of their own. Otherwise a header that is kept while more
    /// arrives would hold the read buffer.
    pub(super) fn compact(&mut self) {
        let Header { service_name, method_name, status_message, trace_context, metadata, .. } = self;
        for bytes in [service_name, method_name, status_message, trace_context] {
            *bytes = Bytes::copy_from_slice(bytes);
        }
        metadata::compact(metadata);
    }

    /// Whether this bit of [`flags`] is set.
    pub fn has(&self, flag: u32) -> bool {
        self.flags & flag != 0
    }
}

/// A header to be sent: like [`Header`], but borrowed, so that encoding allocates nothing.
#[derive(Clone, Copy, Debug)]
pub struct HeaderRef<'a> {
    /// Full name of the service.
    pub service_name: &'a [u8],
    /// Name of the method.
    pub method_name: &'a [u8],
    /// Length of the payload of this frame in bytes.
    pub args_size: u64,
    /// Length of the message in bytes before it was compressed.
    pub original_size: u64,
    /// See [`Compression`](crate::Compression).
    pub compression: u32,
    /// Number of the call on its connection.
    pub call_id: u64,
    /// The purpose of the frame.
    pub kind: Kind,
    /// Remaining time in microseconds; 0 is none.
    pub deadline_us: u64,
    /// See [`Code`](crate::Code).
    pub status_code: u32,
    /// Text of the status.
    pub status_message: &'a [u8],
    /// W3C trace context.
    pub trace_context: &'a [u8],
    /// With a status: the call was not executed.
    pub not_started: bool,
    /// See [`flags`].
    pub flags: u32,
    /// On the first part of a message: bytes of all its parts.
    pub message_size: u64,
    /// In a [`Kind::Window`]: additional bytes that the receiver accepts.
    pub credit: u64,
    /// Names and values beside the payload.
    pub metadata: &'a [MetadataEntry],
}

impl HeaderRef<'_> {
    /// Makes a header of this kind and call, with every other field empty.
    pub const fn new(kind: Kind, call_id: u64) -> HeaderRef<'static> {
        HeaderRef {
            service_name: &[],
            method_name: &[],
            args_size: 0,
            original_size: 0,
            compression: 0,
            call_id,
            kind,
            deadline_us: 0,
            status_code: 0,
            status_message: &[],
            trace_context: &[],
            not_started: false,
            flags: 0,
            message_size: 0,
            credit: 0,
            metadata: &[],
        }
    }

    /// Visits the fields in the order of their tags, in which prost writes [`Header`], too.
    fn visit(&self, mut field: impl FnMut(u32, Value<'_>)) {
        field(1, Value::Bytes(self.service_name));
        field(2, Value::Bytes(self.method_name));
        field(3, Value::Number(self.args_size));
        field(5, Value::Number(self.original_size));
        field(6, Value::Number(u64::from(self.compression)));
        field(7, Value::Number(self.call_id));
        field(8, Value::Number(u64::from(self.kind.to_wire())));
        field(9, Value::Number(self.deadline_us));
        field(10, Value::Number(u64::from(self.status_code)));
        field(11, Value::Bytes(self.status_message));
        field(12, Value::Bytes(self.trace_context));
        field(13, Value::Number(u64::from(self.not_started)));
        field(14, Value::Number(u64::from(self.flags)));
        field(15, Value::Number(self.message_size));
        field(16, Value::Number(self.credit));
        for entry in self.metadata {
            field(17, Value::Entry(entry));
        }
    }

    /// Bytes of the encoded header.
    pub fn encoded_len(&self) -> usize {
        let mut total = 0;
        self.visit(|tag, value| {
            total += match value {
                Value::Number(0) | Value::Bytes([]) => 0,
                Value::Number(number) => key_len(tag) + encoded_len_varint(number),
                Value::Bytes(bytes) => key_len(tag) + encoded_len_varint(bytes.len() as u64) + bytes.len(),
                Value::Entry(entry) => {
                    let len = entry.encoded_len();
                    key_len(tag) + encoded_len_varint(len as u64) + len
                }
            };
        });
        total
    }

    /// Whether every field is empty except the names, the sizes of the payload, call id, kind,
    /// deadline, flags and credit.
    fn is_plain(&self) -> bool {
        self.metadata.is_empty()
            && self.status_message.is_empty()
            && self.trace_context.is_empty()
            && self.status_code == 0
            && !self.not_started
            && (u64::from(self.compression) | self.original_size | self.message_size) == 0
    }

    /// Encodes the header with its length in front, if it has only the fields that almost every
    /// frame has. It writes the same bytes as [`encode`](Self::encode), without visiting each field
    /// twice.
    pub(super) fn encode_plain<'b>(&self, room: &'b mut [u8; PLAIN_ROOM]) -> Option<&'b [u8]> {
        let names = self.service_name.len() + self.method_name.len();
        if names > PLAIN_NAMES || !self.is_plain() {
            return None;
        }
        // The length of a plain header fits into one byte, which is filled in at the end.
        let mut end = 1;
        let mut bytes = |tag: u8, value: &[u8]| {
            if !value.is_empty() {
                room[end] = tag << 3 | 2;
                // It is below 128.
                room[end + 1] = value.len() as u8;
                room[end + 2..end + 2 + value.len()].copy_from_slice(value);
                end += 2 + value.len();
            }
        };
        bytes(1, self.service_name);
        bytes(2, self.method_name);
        let mut number = |tag: u8, mut value: u64| {
            if value != 0 {
                room[end] = tag << 3;
                end += 1;
                while value >= 0x80 {
                    room[end] = value as u8 | 0x80;
                    value >>= 7;
                    end += 1;
                }
                room[end] = value as u8;
                end += 1;
            }
        };
        number(3, self.args_size);
        number(7, self.call_id);
        number(8, u64::from(self.kind.to_wire()));
        number(9, self.deadline_us);
        number(14, u64::from(self.flags));
        if self.credit != 0 {
            // Tags from 16 on take two bytes; the general encoder handles them.
            return None;
        }
        room[0] = (end - 1) as u8;
        Some(&room[..end])
    }

    /// Appends the header.
    pub fn encode(&self, out: &mut impl BufMut) {
        self.visit(|tag, value| match value {
            Value::Number(0) | Value::Bytes([]) => {}
            Value::Number(number) => {
                encode_key(tag, WireType::Varint, out);
                encode_varint(number, out);
            }
            Value::Bytes(bytes) => {
                encode_key(tag, WireType::LengthDelimited, out);
                encode_varint(bytes.len() as u64, out);
                out.put_slice(bytes);
            }
            Value::Entry(entry) => {
                encode_key(tag, WireType::LengthDelimited, out);
                encode_varint(entry.encoded_len() as u64, out);
                entry.encode_raw(out);
            }
        });
    }
}

/// Most bytes of names in a plain header, so that its length fits into a varint of one byte: the
/// numbers take at most 45 bytes, the tags and lengths of the names 4.
const PLAIN_NAMES: usize = 127 - 45 - 4;
/// Room for a plain header: its length, names with their tags and lengths, and numbers.
pub(super) const PLAIN_ROOM: usize = 128;

/// A received header that has only the fields that almost every header has. prost decodes all
/// others.
#[derive(Default)]
pub(super) struct PlainHeader {
    /// Where the names are in the encoded header.
    service_name: Range<usize>,
    method_name: Range<usize>,
    pub(super) args_size: u64,
    call_id: u64,
    kind_number: u32,
    deadline_us: u64,
}

impl PlainHeader {
    /// Returns `None` for every unusual header, malformed bytes included.
    #[inline]
    pub(super) fn parse(bytes: &[u8]) -> Option<PlainHeader> {
        let mut header = PlainHeader::default();
        let mut at = 0;
        while at < bytes.len() {
            let tag = bytes[at];
            at += 1;
            let mut value = 0;
            let mut shift = 0;
            loop {
                let byte = *bytes.get(at)?;
                at += 1;
                // The general decoder handles a tenth byte.
                if shift == 63 {
                    return None;
                }
                value |= u64::from(byte & 0x7f) << shift;
                shift += 7;
                if byte < 0x80 {
                    break;
                }
            }
            match tag {
                NAME_1 | NAME_2 => {
                    let end = at.checked_add(usize::try_from(value).ok()?)?;
                    if end > bytes.len() {
                        return None;
                    }
                    if tag == NAME_1 {
                        header.service_name = at..end;
                    } else {
                        header.method_name = at..end;
                    }
                    at = end;
                }
                NUMBER_3 => header.args_size = value,
                NUMBER_7 => header.call_id = value,
                NUMBER_8 => header.kind_number = value as u32,
                NUMBER_9 => header.deadline_us = value,
                _ => return None,
            }
        }
        Some(header)
    }

    /// Makes the frame of `bytes`: the `size` bytes that were parsed, and then the payload.
    #[inline(always)]
    pub(super) fn into_frame(self, mut bytes: Bytes, size: usize) -> Frame {
        let service_name = bytes.slice(self.service_name);
        let method_name = bytes.slice(self.method_name);
        bytes.advance(size);
        let header = Header {
            service_name,
            method_name,
            args_size: self.args_size,
            original_size: 0,
            compression: 0,
            call_id: self.call_id,
            kind_number: self.kind_number,
            deadline_us: self.deadline_us,
            status_code: 0,
            status_message: Bytes::new(),
            trace_context: Bytes::new(),
            not_started: false,
            flags: 0,
            message_size: 0,
            credit: 0,
            metadata: Vec::new(),
        };
        Frame { header, payload: bytes }
    }
}

/// Tags of bytes and of numbers as they are written: field number and wire type.
const NAME_1: u8 = 1 << 3 | 2;
const NAME_2: u8 = 2 << 3 | 2;
const NUMBER_3: u8 = 3 << 3;
const NUMBER_7: u8 = 7 << 3;
const NUMBER_8: u8 = 8 << 3;
const NUMBER_9: u8 = 9 << 3;

/// The value of a field; a zero and empty bytes are not written.
enum Value<'a> {
    Number(u64),
    Bytes(&'a [u8]),
    Entry(&'a MetadataEntry),
}
