//! `Client`: one connection of a Redis client. It retries nothing.

use std::fmt;
use std::io::{self, Write as _};
use std::net::Shutdown;
use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::net::TcpStream;
use fiber_runtime::time;

use crate::draw::pick;
use crate::machine::{Life, Machine};
use crate::trace;

/// Longer than any request of a scenario may take.
const CALL_TIME: Duration = Duration::from_secs(30);

/// The time after which a connection to a dead machine is noticed, as by TCP keepalive.
const KEEPALIVE: Duration = Duration::from_millis(500);

/// The right logins of a [locked](crate::cluster::Cluster::lock) cluster.
const LOGINS: [&str; 3] = ["AUTH admin", "AUTH default admin", "AUTH app pw"];

/// A reply or a push. Maps and sets are arrays, and all kinds of strings and doubles are text.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Value {
    Null,
    Integer(i64),
    Text(String),
    Error(String),
    Array(Vec<Value>),
    Push(Vec<Value>),
}

/// Why there is no value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Silence {
    TimedOut,
    Closed,
}

pub(crate) struct Client {
    pub(crate) machine: Arc<Machine>,
    /// The process at the other end.
    pub(crate) life: Arc<Life>,
    name: String,
    stream: TcpStream,
    input: Vec<u8>,
    /// The next reply is that to its login.
    is_logging_in: bool,
}

impl Client {
    pub(crate) fn connect(machine: &Arc<Machine>) -> Option<Client> {
        Client::connect_to(machine, machine.resp_address().port())
    }

    /// Logs in if the machine [needs that](Machine::needs_login), without waiting for the reply.
    pub(crate) fn connect_to(machine: &Arc<Machine>, port: u16) -> Option<Client> {
        let mut client = Client::stranger(machine, port)?;
        if machine.needs_login() {
            client.send(pick(&LOGINS));
            client.is_logging_in = true;
        }
        Some(client)
    }

    /// Connects without a login.
    pub(crate) fn stranger(machine: &Arc<Machine>, port: u16) -> Option<Client> {
        let stream =
            TcpStream::connect_timeout(&(machine.host.ip(), port).into(), Duration::from_millis(100)).ok()?;
        stream.set_write_timeout(Some(CALL_TIME)).ok()?;
        let name = format!("{machine}:{}", stream.local_addr().ok()?.port());
        let life = machine.life();
        Some(Client {
            machine: Arc::clone(machine),
            life,
            name,
            stream,
            input: Vec::new(),
            is_logging_in: false,
        })
    }

    /// Sends commands in one write, one for each line. See [`words`]. If that fails, so does a
    /// later [`Client::receive`].
    pub(crate) fn send(&mut self, lines: &str) {
        tracing::trace!(client = %self.name, ?lines, "request");
        let mut output = Vec::new();
        for words in lines.lines().map(words) {
            write!(output, "*{}\r\n", words.len()).unwrap();
            words.iter().for_each(|word| write!(output, "${}\r\n{word}\r\n", word.len()).unwrap());
        }
        self.send_bytes(&output);
    }

    /// Sends raw bytes of the protocol, without waiting for a reply.
    pub(crate) fn send_bytes(&mut self, bytes: &[u8]) {
        let _ = self.stream.write_all(bytes);
    }

    /// Returns the next value. After a timeout, all that the node has sent is read.
    pub(crate) fn receive(&mut self, timeout: Duration) -> Result<Value, Silence> {
        let mut deadline = time::now() + timeout;
        loop {
            let mut rest = &self.input[..];
            if let Some(value) = Value::parse(&mut rest) {
                let length = self.input.len() - rest.len();
                trace::note_received(self.input.drain(..length).as_slice());
                tracing::trace!(client = %self.name, ?value, "reply");
                if !std::mem::take(&mut self.is_logging_in) {
                    return Ok(value);
                } else if value.error_code().is_none() {
                    // The login is a request with a deadline of its own.
                    deadline = time::now() + timeout;
                    continue;
                }
                assert!(value.is_unavailable(), "{self} has a right password, and gets {value:?}");
                tracing::debug!("a login is postponed");
                // As a library does, it gives up the connection.
                let _ = self.stream.shutdown(Shutdown::Both);
                self.input.clear();
                return Err(Silence::Closed);
            }
            let is_dead = !self.life.is_alive();
            let is_last = is_dead || time::now() >= deadline;
            self.stream.set_nonblocking(is_last).unwrap();
            self.stream.set_read_deadline((!is_last).then(|| deadline.min(time::now() + KEEPALIVE)));
            match self.stream.read_append(&mut self.input, 16 << 10).map_err(|error| error.kind()) {
                Ok(1..) => {}
                Err(io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) if !is_last => {}
                Err(io::ErrorKind::WouldBlock) if !is_dead => {
                    self.stream.set_nonblocking(false).unwrap();
                    return Err(Silence::TimedOut);
                }
                _ => return Err(Silence::Closed),
            }
            self.stream.set_nonblocking(false).unwrap();
        }
    }

    /// Whether the first bytes of a value have arrived, and not its last.
    pub(crate) fn has_partial_value(&self) -> bool {
        !self.input.is_empty()
    }

    /// Sends commands, and returns the reply to the last one, which must come.
    #[track_caller]
    pub(crate) fn call(&mut self, lines: &str) -> Value {
        self.send(lines);
        for _ in lines.lines().skip(1) {
            self.reply();
        }
        self.reply()
    }

    /// Returns the error codes of the replies to some lines, with `-` for a reply that is no error.
    #[track_caller]
    pub(crate) fn codes(&mut self, lines: &str) -> String {
        Vec::from_iter(lines.lines().map(|_| self.reply().error_code().unwrap_or("-").to_owned())).join(" ")
    }

    /// Returns the next value, which must come.
    #[track_caller]
    pub(crate) fn reply(&mut self) -> Value {
        self.receive(CALL_TIME).expect("the node replies")
    }
}

impl fmt::Display for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        tracing::trace!(client = %self.name, "close");
    }
}

/// Splits a command at its blanks. What stands between double quotes is one word.
pub(crate) fn words(line: &str) -> Vec<&str> {
    let mut words = Vec::new();
    for (index, part) in line.split('"').enumerate() {
        if index % 2 == 0 { words.extend(part.split_ascii_whitespace()) } else { words.push(part) }
    }
    words
}

impl Value {
    /// Takes one value off `input`. `None` if it is incomplete.
    pub(crate) fn parse(input: &mut &[u8]) -> Option<Value> {
        let end = input.iter().position(|byte| *byte == b'\n')?;
        let kind = input[0];
        let line = std::str::from_utf8(&input[1..end - 1]).unwrap();
        *input = &input[end + 1..];
        let length = || line.parse::<usize>().unwrap();
        let mut elements = |count| (0..count).map(|_| Value::parse(input)).collect::<Option<Vec<_>>>();
        Some(match kind {
            b'_' => Value::Null,
            b'$' | b'*' if line == "-1" => Value::Null,
            b'+' | b',' | b'#' => Value::Text(line.to_owned()),
            b'-' => Value::Error(line.to_owned()),
            b':' => Value::Integer(line.parse().unwrap()),
            b'*' | b'~' => Value::Array(elements(length())?),
            b'%' => Value::Array(elements(2 * length())?),
            b'>' => Value::Push(elements(length())?),
            b'$' | b'=' => {
                let (text, rest) = input.split_at_checked(length() + 2)?;
                *input = rest;
                Value::Text(String::from_utf8_lossy(&text[..length()]).into_owned())
            }
            _ => panic!("no RESP: {}{line}", char::from(kind)),
        })
    }

    /// The text of a string. Null is the empty string.
    #[track_caller]
    pub(crate) fn text(&self) -> &str {
        match self {
            Value::Text(text) => text,
            Value::Null => "",
            other => panic!("{other:?} is no string"),
        }
    }

    /// An integer, or a string with one. Null is 0.
    #[track_caller]
    pub(crate) fn number(&self) -> usize {
        match self {
            Value::Integer(number) => *number as usize,
            Value::Null => 0,
            other => other.text().parse().unwrap(),
        }
    }

    /// The elements of an array or a push. Null has none.
    #[track_caller]
    pub(crate) fn items(&self) -> &[Value] {
        match self {
            Value::Array(items) | Value::Push(items) => items,
            Value::Null => &[],
            other => panic!("{other:?} is no array"),
        }
    }

    /// The first word of an error.
    pub(crate) fn error_code(&self) -> Option<&str> {
        if let Value::Error(text) = self { text.split(' ').next() } else { None }
    }

    /// Whether it is an error after which some libraries resend the whole pipeline.
    pub(crate) fn invites_retry(&self) -> bool {
        matches!(self.error_code(), Some("LOADING" | "CLUSTERDOWN" | "TRYAGAIN"))
    }

    /// Whether it is an error which reports that the cluster has not answered.
    pub(crate) fn is_unavailable(&self) -> bool {
        self.invites_retry() || matches!(self.error_code(), Some("NOTEXECUTED" | "UNKNOWN"))
    }

    /// All strings in it, at any depth.
    pub(crate) fn texts(&self) -> Vec<&str> {
        match self {
            Value::Text(text) => vec![text],
            Value::Array(items) | Value::Push(items) => items.iter().flat_map(Value::texts).collect(),
            _ => Vec::new(),
        }
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Null => write!(f, "nil"),
            Value::Integer(number) => write!(f, "{number}"),
            Value::Text(text) => write!(f, "{text:?}"),
            Value::Error(text) => write!(f, "(error) {text}"),
            Value::Array(items) => write!(f, "{items:?}"),
            Value::Push(items) => write!(f, "(push) {items:?}"),
        }
    }
}
