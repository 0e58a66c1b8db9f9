//! The properties of a call as HTTP headers: its deadline, compression, trace context and metadata.

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use bytes::Bytes;
use http::header::{CONTENT_TYPE, TE};
use http::{HeaderMap, HeaderName, HeaderValue};

use crate::compress::Compression;
use crate::metadata::{Metadata, MetadataEntry};
use crate::status::{Code, Status};

const TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");
const ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
const ACCEPT_ENCODING: HeaderName = HeaderName::from_static("grpc-accept-encoding");
const TRACE_PARENT: HeaderName = HeaderName::from_static("traceparent");
const TRACE_STATE: HeaderName = HeaderName::from_static("tracestate");

const GRPC: &str = "application/grpc";
const GZIP: HeaderValue = HeaderValue::from_static("gzip");

/// The units of a timeout, in nanoseconds. Its number has at most eight digits.
const UNITS: [(u8, u64); 6] = [
    (b'n', 1),
    (b'u', 1_000),
    (b'm', 1_000_000),
    (b'S', 1_000_000_000),
    (b'M', 60_000_000_000),
    (b'H', 3_600_000_000_000),
];
const MAX_TIMEOUT_NUMBER: u64 = 99_999_999;

/// An entry of metadata that HTTP cannot carry.
#[derive(Debug, thiserror::Error)]
#[error(
    "gRPC cannot carry the metadata {0:?}: names have letters, digits and -_. and must not be reserved, \
     and values are printable ASCII unless the name ends in -bin"
)]
pub(crate) struct BadMetadata(String);

/// The properties of a request, in the form of the native header.
#[derive(Default)]
pub(crate) struct Properties {
    /// The remaining time in microseconds; 0 is none.
    pub(crate) deadline_us: u64,
    pub(crate) encoding: Compression,
    pub(crate) trace_context: Bytes,
    pub(crate) metadata: Metadata,
}

impl Properties {
    /// Reads the headers of a request. The error is the answer to the call.
    pub(crate) fn read(headers: &HeaderMap) -> Result<Properties, Status> {
        let mut properties = Properties::default();
        let (mut parent, mut state) = (None, Vec::new());
        for (name, value) in headers {
            match name.as_str() {
                "grpc-timeout" => {
                    let malformed = || Status::refusal(Code::Internal, "grpc-timeout is malformed");
                    properties.deadline_us = read_timeout(value.as_bytes()).ok_or_else(malformed)?;
                }
                "grpc-encoding" => properties.encoding = read_encoding(value)?,
                "traceparent" => parent = Some(value.as_bytes()),
                "tracestate" => state.push(value.as_bytes()),
                _ => read_entry(name, value, &mut properties.metadata),
            }
        }
        properties.trace_context = match parent {
            None => Bytes::new(),
            Some(parent) if state.is_empty() => Bytes::copy_from_slice(parent),
            Some(parent) => [parent, &state.join(&b',')].join(&b'\n').into(),
        };
        Ok(properties)
    }

    /// Makes the headers of a request.
    pub(crate) fn write(&self) -> Result<HeaderMap, BadMetadata> {
        let mut headers = opening(self.encoding);
        headers.insert(TE, HeaderValue::from_static("trailers"));
        headers.insert(ACCEPT_ENCODING, GZIP);
        if self.deadline_us > 0 {
            headers.insert(TIMEOUT, write_timeout(self.deadline_us));
        }
        let trace = self.trace_context.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
        for (name, line) in [TRACE_PARENT, TRACE_STATE].into_iter().zip(trace) {
            // The server would ignore a malformed context, too.
            headers.extend(HeaderValue::from_bytes(line).map(|value| (name, value)));
        }
        write_metadata(self.metadata.entries(), &mut headers)?;
        Ok(headers)
    }
}

/// Whether the headers are those of gRPC, with any format of messages.
pub(crate) fn is_grpc(headers: &HeaderMap) -> bool {
    let rest = headers.get(CONTENT_TYPE).and_then(|value| value.as_bytes().strip_prefix(GRPC.as_bytes()));
    matches!(rest, Some([] | [b'+' | b';', ..]))
}

/// Returns the headers with which each direction of a call begins.
pub(crate) fn opening(encoding: Compression) -> HeaderMap {
    let mut headers = HeaderMap::new();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(GRPC));
    if encoding == Compression::Gzip {
        headers.insert(ENCODING, GZIP);
    }
    headers
}

/// Returns the headers of a refusal. They name the encodings that the server knows.
pub(crate) fn refusing() -> HeaderMap {
    let mut headers = opening(Compression::None);
    headers.insert(ACCEPT_ENCODING, GZIP);
    headers
}

/// Returns how the messages of a response may be compressed.
pub(crate) fn encoding(headers: &HeaderMap) -> Result<Compression, Status> {
    headers.get(ENCODING).map_or(Ok(Compression::None), read_encoding)
}

/// Appends the headers that are metadata.
pub(crate) fn read_metadata(headers: &HeaderMap, metadata: &mut Metadata) {
    headers.iter().for_each(|(name, value)| read_entry(name, value, metadata));
}

/// Appends metadata to headers. Names become lower case.
pub(crate) fn write_metadata(entries: &[MetadataEntry], headers: &mut HeaderMap) -> Result<(), BadMetadata> {
    for entry in entries {
        let appended = header_of(entry).and_then(|(name, value)| headers.try_append(name, value).ok());
        appended.ok_or_else(|| BadMetadata(String::from_utf8_lossy(&entry.name).into_owned()))?;
    }
    Ok(())
}

fn header_of(MetadataEntry { name, value }: &MetadataEntry) -> Option<(HeaderName, HeaderValue)> {
    let is_plain = name.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(byte));
    let name = HeaderName::from_bytes(name).ok().filter(|name| is_plain && !is_reserved(name))?;
    let value = match is_binary(&name) {
        true => STANDARD_NO_PAD.encode(value).into(),
        false => value.iter().all(|byte| (b' '..=b'~').contains(byte)).then(|| value.clone())?,
    };
    Some((name, HeaderValue::from_maybe_shared::<Bytes>(value).ok()?))
}

fn read_entry(name: &HeaderName, value: &HeaderValue, metadata: &mut Metadata) {
    if is_reserved(name) {
        return;
    }
    let own_name = Bytes::copy_from_slice(name.as_ref());
    if !is_binary(name) {
        return metadata.push(own_name, Bytes::copy_from_slice(value.as_bytes()));
    }
    // A proxy may join the values of a name. A value that is not Base64 is left out.
    for text in value.to_str().unwrap_or_default().split(',') {
        if let Ok(bytes) = STANDARD_NO_PAD.decode(text.trim().trim_end_matches('=')) {
            metadata.push(own_name.clone(), bytes);
        }
    }
}

fn is_binary(name: &HeaderName) -> bool {
    name.as_str().ends_with("-bin")
}

/// Whether HTTP, gRPC or this crate gives the header a meaning, so that it is not metadata.
fn is_reserved(name: &HeaderName) -> bool {
    const OF_HTTP: [&str; 8] = [
        "te",
        "content-type",
        "content-length",
        "connection",
        "keep-alive",
        "proxy-connection",
        "transfer-encoding",
        "upgrade",
    ];
    let text = name.as_str();
    (text.starts_with("grpc-") && !is_binary(name))
        || text.starts_with("fiber-rpc-")
        || OF_HTTP.contains(&text)
}

fn read_encoding(value: &HeaderValue) -> Result<Compression, Status> {
    match value.as_bytes() {
        b"identity" => Ok(Compression::None),
        b"gzip" => Ok(Compression::Gzip),
        _ => Err(Status::refusal(Code::UnknownMethod, format!("the encoding {value:?} is not supported"))),
    }
}

/// Returns microseconds, and at least one, because 0 means no deadline.
fn read_timeout(text: &[u8]) -> Option<u64> {
    let (letter, digits) = text.split_last()?;
    let (_, nanos) = UNITS.iter().find(|(unit, _)| unit == letter)?;
    let number: u32 = str::from_utf8(digits).ok()?.parse().ok()?;
    let micros = (u128::from(number) * u128::from(*nanos)).div_ceil(1000);
    Some(u64::try_from(micros).unwrap_or(u64::MAX).max(1))
}

/// Rounds up, so that the server never gives up before its caller.
fn write_timeout(micros: u64) -> HeaderValue {
    let mut forms = UNITS[1..].iter().map(|(letter, nanos)| (micros.div_ceil(nanos / 1000), *letter));
    let fitting = forms.find(|(number, _)| *number <= MAX_TIMEOUT_NUMBER);
    let (number, letter) = fitting.unwrap_or((MAX_TIMEOUT_NUMBER, b'H'));
    HeaderValue::try_from(format!("{number}{}", char::from(letter))).expect("digits and a letter are valid")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_of_every_unit_is_read_and_a_malformed_one_is_not() {
        let good = [("0n", 1), ("1500n", 2), ("7u", 7), ("7m", 7_000), ("7S", 7_000_000), ("1M", 60_000_000)];
        for (text, micros) in good {
            assert_eq!(read_timeout(text.as_bytes()), Some(micros), "{text}");
        }
        assert_eq!(read_timeout(b"99999999H"), Some(99_999_999 * 3_600_000_000));
        for text in ["", "S", "7", "7s", "-7S", "7.5S", "99999999999999999999S"] {
            assert_eq!(read_timeout(text.as_bytes()), None, "{text}");
        }
    }

    #[test]
    fn timeout_is_written_with_eight_digits_and_never_shortened() {
        for micros in (0..48).flat_map(|bit| [(1_u64 << bit) + 1, 3 << bit]) {
            let text = write_timeout(micros);
            let read = read_timeout(text.as_bytes()).unwrap();
            assert!(
                text.len() <= 9 && (micros..=micros + micros / 10_000).contains(&read),
                "{micros}: {text:?}"
            );
        }
    }

    #[test]
    fn properties_survive_the_wire() {
        let mut metadata = Metadata::new();
        metadata.push("tenant", "blue");
        metadata.push("tenant", "red");
        metadata.push("key-bin", &b"\0\xff,\n"[..]);
        let trace_context = Bytes::from("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01\na=b,c=d");
        let sent = Properties { deadline_us: 1234, encoding: Compression::Gzip, trace_context, metadata };
        let read = Properties::read(&sent.write().unwrap()).unwrap();
        assert_eq!((read.deadline_us, read.encoding), (1234, Compression::Gzip));
        assert_eq!((read.trace_context, read.metadata), (sent.trace_context, sent.metadata));
    }

    #[test]
    fn binary_values_are_read_with_padding_and_joined() {
        let headers = HeaderMap::from_iter([("a-bin".parse().unwrap(), "YQ==, Yg".parse().unwrap())]);
        let metadata = Properties::read(&headers).unwrap().metadata;
        assert_eq!(Vec::from_iter(metadata.iter().map(|(_, value)| value)), [b"a", b"b"]);
    }
}
