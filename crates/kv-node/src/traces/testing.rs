//! A small collector of traces, for the tests of the exporter and of whole nodes.
#![allow(clippy::unwrap_used, reason = "only tests run this")]

use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

use prost::Message as _;

use super::otlp::{ExportRequest, KeyValue, Span, Value};

/// A collector on a thread of this process. It keeps the bodies of the requests that it has
/// answered with success.
pub struct Collector {
    pub(super) address: SocketAddr,
    bodies: Arc<Mutex<Vec<Vec<u8>>>>,
    is_over: Arc<AtomicBool>,
}

impl Collector {
    /// Takes everything.
    pub fn start() -> Collector {
        Collector::answering(&[])
    }

    /// Gives these answers first, and then takes everything.
    pub(super) fn answering(answers: &[&str]) -> Collector {
        Collector::with(answers, |plain| plain)
    }

    /// Starts a collector that gives `answers` first. `wrap` may encrypt each connection.
    pub(super) fn with<S: Read + Write>(
        answers: &[&str],
        wrap: impl Fn(TcpStream) -> S + Send + 'static,
    ) -> Collector {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let collector = Collector {
            address: listener.local_addr().unwrap(),
            bodies: Arc::default(),
            is_over: Arc::default(),
        };
        let bodies = Arc::clone(&collector.bodies);
        let is_over = Arc::clone(&collector.is_over);
        let mut answers: Vec<String> = answers.iter().rev().map(|answer| (*answer).to_owned()).collect();
        thread::spawn(move || {
            for stream in listener.incoming().take_while(|_| !is_over.load(Ordering::Relaxed)) {
                let mut stream = wrap(stream.unwrap());
                let Ok(body) = read_request(&mut stream) else { continue };
                let answer =
                    answers.pop().unwrap_or_else(|| "200 OK\r\nContent-Length: 0\r\n\r\n".to_owned());
                if answer.starts_with("200") {
                    bodies.lock().unwrap().push(body);
                }
                // An exporter that has given up is gone.
                let _ = write!(stream, "HTTP/1.1 {answer}");
            }
        });
        collector
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    pub fn bodies(&self) -> Vec<Vec<u8>> {
        self.bodies.lock().unwrap().clone()
    }

    /// All spans, each with the id of its node.
    pub fn spans(&self) -> Vec<(String, Span)> {
        let requests = self.bodies().into_iter().map(|body| ExportRequest::decode(&*body).unwrap());
        let of_node = |spans: super::otlp::ResourceSpans| {
            let node = text(&spans.resource.unwrap().attributes, "service.instance.id").unwrap();
            let spans = spans.scope_spans.into_iter().flat_map(|spans| spans.spans);
            spans.map(|span| (node.clone(), span)).collect::<Vec<_>>()
        };
        requests.flat_map(|request| request.resource_spans).flat_map(of_node).collect()
    }
}

impl Drop for Collector {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        let _ = TcpStream::connect(self.address);
    }
}

/// The text of an attribute.
pub fn text(attributes: &[KeyValue], name: &str) -> Option<String> {
    let value = attributes.iter().find(|attribute| attribute.key == name)?.value.clone()?.value?;
    match value {
        Value::Text(text) => Some(text),
        Value::Number(number) => Some(number.to_string()),
    }
}

fn read_request(stream: &mut dyn Read) -> io::Result<Vec<u8>> {
    let mut stream = BufReader::new(stream);
    let mut line = String::new();
    let mut length = 0;
    let mut is_first = true;
    loop {
        line.clear();
        if stream.read_line(&mut line)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if std::mem::take(&mut is_first) {
            assert_eq!(line, "POST /v1/traces HTTP/1.1\r\n");
        }
        let lower = line.to_ascii_lowercase();
        if let Some(value) = lower.strip_prefix("content-length:") {
            length = value.trim().parse().unwrap();
        }
        if lower.starts_with("content-type:") {
            assert!(lower.contains("application/x-protobuf"), "{line}");
        }
        if line == "\r\n" {
            break;
        }
    }
    let mut body = vec![0; length];
    stream.read_exact(&mut body)?;
    Ok(body)
}
