//! One HTTP request to a collector.

use std::io::{self, ErrorKind, Write as _};
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_rpc::tls::ClientTls;
use fiber_runtime::net::TcpStream;

use super::Endpoint;
use crate::stream::Stream;

/// Bytes of an answer. Collectors answer with some ten bytes, or with a short reason.
const MAX_ANSWER: usize = 64 << 10;

/// Lines in the head of an answer.
const MAX_HEADERS: usize = 64;

/// What a collector has answered.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Answer {
    pub(super) status: u16,
    /// How long to wait before the next request.
    pub(super) retry_after: Option<Duration>,
    /// Nothing if its length was not given first.
    pub(super) body: Vec<u8>,
}

/// Sends `body` on a connection of its own and waits for the answer. Called in a fiber.
///
/// # Errors
/// There was no answer before `deadline`.
pub(super) fn post(
    endpoint: &Endpoint,
    tls: Option<&ClientTls>,
    headers: &[(String, String)],
    body: &[u8],
    deadline: Instant,
) -> io::Result<Answer> {
    let stream = TcpStream::connect_until((&*endpoint.host, endpoint.port), Some(deadline))?;
    let stream = match tls {
        None => Stream::Plain(stream),
        Some(tls) => Stream::Tls(Arc::new(tls.connect(stream, Some(deadline))?)),
    };
    stream.set_write_deadline(Some(deadline));
    stream.set_read_deadline(Some(deadline));
    let mut request = format!(
        "POST {} HTTP/1.1\r\nHost: {}\r\nUser-Agent: moon-kvserver/{}\r\nContent-Type: application/x-protobuf\r\n\
         Content-Length: {}\r\nConnection: close\r\n",
        endpoint.path,
        endpoint.place(),
        env!("CARGO_PKG_VERSION"),
        body.len()
    );
    for (name, value) in headers {
        request.push_str(&format!("{name}: {value}\r\n"));
    }
    request.push_str("\r\n");
    let written = (&stream).write_all(request.as_bytes()).and_then(|()| (&stream).write_all(body));
    // A collector may refuse a request before it has read all of it.
    read_answer(&mut &stream).map_err(|error| written.err().unwrap_or(error))
}

fn read_answer(stream: &mut impl io::Read) -> io::Result<Answer> {
    let mut bytes = Vec::new();
    loop {
        if let Some(answer) = parse(&bytes)? {
            return Ok(answer);
        }
        let before = bytes.len();
        if before >= MAX_ANSWER {
            return Err(malformed("the answer is too long"));
        }
        bytes.resize(MAX_ANSWER.min(before + 4096), 0);
        let read = stream.read(&mut bytes[before..])?;
        bytes.truncate(before + read);
        if read == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
    }
}

fn malformed(reason: &str) -> io::Error {
    io::Error::new(
        ErrorKind::InvalidData,
        format!("not an answer of a collector for OTLP over HTTP: {reason}"),
    )
}

/// The answer at the beginning of `bytes`; nothing if it is not complete.
fn parse(bytes: &[u8]) -> io::Result<Option<Answer>> {
    let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
    let mut head = httparse::Response::new(&mut headers);
    let length = match head.parse(bytes).map_err(|error| malformed(&error.to_string()))? {
        httparse::Status::Partial => return Ok(None),
        httparse::Status::Complete(length) => length,
    };
    let status = head.code.unwrap_or_default();
    if (100..200).contains(&status) {
        return parse(&bytes[length..]);
    }
    let number = |name: &str| {
        let header = head.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name))?;
        std::str::from_utf8(header.value).ok()?.trim().parse::<u64>().ok()
    };
    let body = &bytes[length..];
    let expected = usize::try_from(number("content-length").unwrap_or(0)).unwrap_or(usize::MAX);
    if body.len() < expected {
        return Ok(None);
    }
    let retry_after = number("retry-after").map(Duration::from_secs);
    Ok(Some(Answer { status, retry_after, body: body[..expected].to_vec() }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_are_read_to_their_end() {
        let text = b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 429 Slow down\r\nretry-after: 7\r\nContent-Length: 3\r\n\r\nabcd";
        for len in 0..text.len() - 1 {
            assert_eq!(parse(&text[..len]).unwrap(), None, "{len} bytes");
        }
        let answer = read_answer(&mut &text[..]).unwrap();
        assert_eq!((answer.status, &*answer.body), (429, &b"abc"[..]));
        assert_eq!(answer.retry_after, Some(Duration::from_secs(7)));
        let chunked = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n";
        assert_eq!(read_answer(&mut &chunked[..]).unwrap().status, 200);
    }

    #[test]
    fn what_is_no_answer_is_an_error() {
        let endless = vec![b'a'; 2 * MAX_ANSWER];
        let head = b"HTTP/1.1 200 OK\r\nContent-Length: 99999999\r\n\r\n";
        let long = [&head[..], &endless].concat();
        for text in [&b""[..], b"HTTP/1.1 200 OK\r\n", b"-ERR unknown command\r\n", &endless, &long] {
            assert!(read_answer(&mut &text[..]).is_err());
        }
    }
}
