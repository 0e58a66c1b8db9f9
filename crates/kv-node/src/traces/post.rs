//! One HTTP request to a collector.

use std::io;
use std::time::{Duration, Instant, SystemTime};

use fiber_rpc::tls::ClientTls;
use kv_process::net::http_client::{Limit, agent};
use ureq::Error;

use super::Endpoint;

/// Bytes of an answer. Collectors answer with some ten bytes, or with a short reason. A longer
/// answer is an error.
const MAX_ANSWER: usize = 64 << 10;

/// What a collector has answered.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Answer {
    pub(super) status: u16,
    /// How long to wait before the next request.
    pub(super) retry_after: Option<Duration>,
    pub(super) body: Vec<u8>,
}

/// Sends `body` on a connection of its own and waits for the answer. Follows no redirect and uses
/// no proxy. Called in a fiber.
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
    let limit = Limit::Total { deadline, received_bytes: MAX_ANSWER };
    let request = agent(tls.cloned(), limit).post(&endpoint.0);
    let request = request.content_type("application/x-protobuf").header("Connection", "close");
    let request = headers.iter().fold(request, |request, (name, value)| request.header(name, value));
    let mut response = request.send(body).map_err(explain)?;
    let retry_after = response.headers().get("retry-after");
    Ok(Answer {
        status: response.status().as_u16(),
        retry_after: retry_after.and_then(|value| pause(value.to_str().ok()?, SystemTime::now())),
        body: response.body_mut().read_to_vec().map_err(explain)?,
    })
}

/// Reads `Retry-After`: seconds, or a date (RFC 9110, section 10.2.3).
fn pause(text: &str, now: SystemTime) -> Option<Duration> {
    let until = || Some(httpdate::parse_http_date(text).ok()?.duration_since(now).unwrap_or_default());
    text.parse().ok().map(Duration::from_secs).or_else(until)
}

/// Compresses a body for `Content-Encoding: gzip` (RFC 1952).
pub(super) fn gzip(body: &[u8]) -> Vec<u8> {
    const CRC: crc::Crc<u32> = crc::Crc::<u32>::new(&crc::CRC_32_ISO_HDLC);
    // Deflate, no name, no time, an unknown system.
    const HEADER: &[u8] = &[0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
    let deflated = miniz_oxide::deflate::compress_to_vec(body, 1);
    [HEADER, &deflated, &CRC.checksum(body).to_le_bytes(), &(body.len() as u32).to_le_bytes()].concat()
}

fn explain(error: Error) -> io::Error {
    match error {
        Error::Io(error) => error,
        error => io::Error::other(format!("not an answer of a collector for OTLP over HTTP: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpListener;

    use super::*;
    use crate::traces::tests::{TIMEOUT, in_runtime};

    /// Posts to a server that reads the head of the request, sends `answer` and closes. Also
    /// returns that head.
    fn exchange(body: &[u8], answer: &[u8]) -> (io::Result<Answer>, Vec<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = listener.local_addr().unwrap().to_string().parse().unwrap();
        let answer = answer.to_vec();
        let server = fiber_runtime::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let lines = BufReader::new(&stream).lines().map(|line| line.unwrap().to_lowercase());
            let head = lines.take_while(|line| !line.is_empty()).collect();
            // The client does not read all of a long answer.
            let _ = stream.write_all(&answer);
            head
        });
        let headers = [("Api-Key".to_owned(), "a\tb".to_owned())];
        let answer = post(&endpoint, None, &headers, body, fiber_runtime::time::now() + TIMEOUT);
        (answer, server.join().unwrap())
    }

    fn answer(text: &[u8]) -> io::Result<Answer> {
        exchange(b"", text).0
    }

    #[test]
    fn answers_are_read_to_their_end() {
        in_runtime(|| {
            let text = b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 429 Slow down\r\nretry-after: 7\r\nContent-Length: 3\r\n\r\nabcd";
            for len in 0..text.len() - 1 {
                assert_eq!(answer(&text[..len]).ok(), None, "{len} bytes");
            }
            let whole = answer(text).unwrap();
            assert_eq!((whole.status, &*whole.body), (429, &b"abc"[..]));
            assert_eq!(whole.retry_after, Some(Duration::from_secs(7)));
            let chunked =
                b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n1\r\nc\r\n0\r\n\r\n";
            assert_eq!(answer(chunked).unwrap().body, b"abc");
        });
    }

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(86_400);
        let texts = ["120", "Fri, 02 Jan 1970 00:01:30 GMT", "Thu, 01 Jan 1970 00:00:00 GMT", "-1", "soon"];
        let seconds = texts.map(|text| pause(text, now).map(|pause| pause.as_secs()));
        assert_eq!(seconds, [Some(120), Some(90), Some(0), None, None]);
    }

    #[test]
    fn gzip_reads_a_compressed_body() {
        let body = b"span ".repeat(1000);
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, gzip(&body)).unwrap();
        let read =
            std::process::Command::new("gzip").arg("-dc").stdin(file.reopen().unwrap()).output().unwrap();
        assert!(read.status.success() && read.stdout == body && gzip(&body).len() < 200, "{read:?}");
    }

    #[test]
    fn what_is_no_answer_is_an_error() {
        in_runtime(|| {
            let endless = vec![b'a'; 2 * MAX_ANSWER];
            let head = b"HTTP/1.1 200 OK\r\nContent-Length: 99999999\r\n\r\n";
            let long = [&head[..], &endless].concat();
            for text in [&b""[..], b"HTTP/1.1 200 OK\r\n", b"-ERR unknown command\r\n", &endless, &long] {
                assert!(answer(text).is_err());
            }
            let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", endless.len());
            let error = answer(&[head.as_bytes(), &endless].concat()).unwrap_err();
            assert!(error.to_string().starts_with("not an answer of a collector"), "{error}");
        });
    }

    #[test]
    fn a_request_has_its_headers_and_follows_no_redirect() {
        in_runtime(|| {
            let redirect = b"HTTP/1.1 302 Found\r\nLocation: /other\r\nContent-Length: 0\r\n\r\n";
            let (answer, head) = exchange(b"", redirect);
            assert_eq!(answer.unwrap().status, 302);
            for line in
                ["api-key: a\tb", "content-length: 0", "user-agent: moon-kvserver/", "host: 127.0.0.1:"]
            {
                assert!(head.iter().any(|sent| sent.starts_with(line)), "{line}: {head:?}");
            }
        });
    }

    #[test]
    fn a_refusal_before_the_end_of_the_request_is_an_answer() {
        in_runtime(|| {
            let refusal = b"HTTP/1.1 413 Too Large\r\nContent-Length: 0\r\n\r\n";
            assert_eq!(exchange(&vec![0; 32 << 20], refusal).0.unwrap().status, 413);
        });
    }
}
