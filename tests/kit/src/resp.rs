//! A minimal Redis client: one blocking connection. It retries nothing, so a test sees every reply
//! unchanged.

use std::fmt;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// The longest string and the most array elements this client accepts.
const MOST: usize = 512 << 20;

/// A reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// `+OK`
    Simple(String),
    /// `-ERR ...`, without the sign.
    Error(String),
    /// `:1`
    Integer(i64),
    /// `$3`; `None` is the null.
    Bulk(Option<Vec<u8>>),
    /// `*2`, or a set of RESP3.
    Array(Vec<Reply>),
    /// `%2` of RESP3.
    Map(Vec<(Reply, Reply)>),
    /// `=8` of RESP3, without `txt:`.
    Verbatim(String),
}

impl Reply {
    /// The null of either protocol version, also the null array.
    pub const NULL: Reply = Reply::Bulk(None);

    /// Returns the bulk string with `text`.
    pub fn bulk(text: &str) -> Reply {
        Reply::Bulk(Some(text.as_bytes().to_vec()))
    }

    /// Returns the text of a string, and panics for any other reply.
    #[track_caller]
    pub fn string(&self) -> String {
        self.text().unwrap_or_else(|| panic!("not a string: {self:?}"))
    }

    /// Returns the message of an error, and panics for any other reply.
    #[track_caller]
    pub fn error(&self) -> &str {
        let Reply::Error(message) = self else { panic!("not an error: {self:?}") };
        message
    }

    /// Returns the elements of an array, and panics for any other reply.
    #[track_caller]
    pub fn array(self) -> Vec<Reply> {
        let Reply::Array(elements) = self else { panic!("not an array: {self:?}") };
        elements
    }

    /// Whether it is `+OK`.
    pub fn is_ok(&self) -> bool {
        *self == Reply::Simple("OK".into())
    }

    /// The text of a string reply; `None` for the null and everything else.
    pub fn text(&self) -> Option<String> {
        match self {
            Reply::Bulk(Some(bytes)) => Some(String::from_utf8_lossy(bytes).into_owned()),
            Reply::Simple(text) | Reply::Verbatim(text) => Some(text.clone()),
            _ => None,
        }
    }

    /// Whether it is an error which reports that the command was not appended to the log, so that
    /// it may be retried.
    pub fn is_not_appended(&self) -> bool {
        let safe = ["CLUSTERDOWN", "TRYAGAIN", "LOADING", "NOTEXECUTED", "MOVED"];
        matches!(self, Reply::Error(text) if safe.iter().any(|code| text.starts_with(code)))
    }
}

/// Why there is no reply.
#[derive(Debug)]
pub enum Failure {
    /// There was no connection: nothing was sent.
    NotSent(io::Error),
    /// The request may have arrived; its reply did not.
    NoReply(io::Error),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::NotSent(error) => write!(f, "not sent: {error}"),
            Failure::NoReply(error) => write!(f, "no reply: {error}"),
        }
    }
}

/// A connection to one node, opened on first use and again after a failure.
#[derive(Debug)]
pub struct Client {
    address: SocketAddr,
    timeout: Duration,
    connection: Option<BufReader<TcpStream>>,
}

impl Client {
    /// Makes a client of the node at `address` that waits at most `timeout` for a reply.
    pub fn new(address: SocketAddr, timeout: Duration) -> Client {
        Client { address, timeout, connection: None }
    }

    /// Sends one command and reads its reply.
    ///
    /// # Errors
    /// If there is no reply. The connection is then closed, so that a late reply is never taken for
    /// that of another command.
    pub fn call(&mut self, words: &[&str]) -> Result<Reply, Failure> {
        self.call_bytes(&words.iter().map(|word| word.as_bytes()).collect::<Vec<_>>())
    }

    /// [`Client::call`] with words that need not be text.
    ///
    /// # Errors
    /// As there.
    pub fn call_bytes(&mut self, words: &[&[u8]]) -> Result<Reply, Failure> {
        Ok(self.pipeline(&[words])?.remove(0))
    }

    /// Sends all commands at once and reads their replies.
    ///
    /// # Errors
    /// When not all replies came.
    pub fn pipeline(&mut self, commands: &[&[&[u8]]]) -> Result<Vec<Reply>, Failure> {
        self.exchange(commands, commands.len())
    }

    /// Sends a command without waiting for its reply.
    ///
    /// # Errors
    /// If it cannot be sent.
    pub fn send(&mut self, words: &[&str]) -> Result<(), Failure> {
        self.exchange(&[&words.iter().map(|word| word.as_bytes()).collect::<Vec<_>>()], 0).map(drop)
    }

    /// Reads the next reply or message.
    ///
    /// # Errors
    /// If none comes in time.
    pub fn receive(&mut self) -> Result<Reply, Failure> {
        Ok(self.exchange(&[], 1)?.remove(0))
    }

    fn exchange(&mut self, commands: &[&[&[u8]]], replies: usize) -> Result<Vec<Reply>, Failure> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.connect().map_err(Failure::NotSent)?,
        };
        let requests = Vec::from_iter(commands.iter().map(|words| request(words))).concat();
        connection.get_mut().write_all(&requests).map_err(Failure::NoReply)?;
        let replies = (0..replies).map(|_| read_reply(&mut connection));
        let replies = replies.collect::<io::Result<Vec<_>>>().map_err(Failure::NoReply)?;
        self.connection = Some(connection);
        Ok(replies)
    }

    fn connect(&self) -> io::Result<BufReader<TcpStream>> {
        let stream = TcpStream::connect_timeout(&self.address, self.timeout)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(self.timeout))?;
        stream.set_write_timeout(Some(self.timeout))?;
        Ok(BufReader::new(stream))
    }
}

/// Encodes a command as an array of bulk strings.
pub fn request(words: &[&[u8]]) -> Vec<u8> {
    let mut out = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        out.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
    out
}

fn broken(what: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.into())
}

/// Reads one reply.
///
/// # Errors
/// The reply is incomplete, or is no RESP.
pub fn read_reply(from: &mut impl BufRead) -> io::Result<Reply> {
    let mut line = String::new();
    from.by_ref().take(MOST as u64).read_line(&mut line)?;
    let Some(line) = line.strip_suffix("\r\n") else {
        return Err(io::Error::new(
            io::ErrorKind::UnexpectedEof,
            format!("connection closed after {line:?}"),
        ));
    };
    let rest = line.get(1..).unwrap_or("");
    let number = || rest.parse::<i64>().map_err(|_| broken(format!("no number in {line:?}")));
    let length = |number: i64| match usize::try_from(number) {
        Ok(length) if length <= MOST => Ok(length),
        _ => Err(broken(format!("length {number}"))),
    };
    match line.as_bytes().first() {
        Some(b'+') => Ok(Reply::Simple(rest.to_owned())),
        Some(b'-') => Ok(Reply::Error(rest.to_owned())),
        Some(b':') => Ok(Reply::Integer(number()?)),
        Some(b'_') => Ok(Reply::Bulk(None)),
        Some(b'$' | b'*') if number()? == -1 => Ok(Reply::Bulk(None)),
        Some(b'$') => Ok(Reply::Bulk(Some(read_string(from, length(number()?)?)?))),
        Some(b'=') => {
            let bytes = read_string(from, length(number()?)?)?;
            let text = bytes.strip_prefix(b"txt:").ok_or_else(|| broken("a verbatim string is no text"))?;
            Ok(Reply::Verbatim(String::from_utf8_lossy(text).into_owned()))
        }
        Some(b'*' | b'~') => {
            let length = length(number()?)?;
            (0..length).map(|_| read_reply(from)).collect::<io::Result<_>>().map(Reply::Array)
        }
        Some(b'%') => {
            let pairs = (0..length(number()?)?).map(|_| Ok((read_reply(from)?, read_reply(from)?)));
            pairs.collect::<io::Result<_>>().map(Reply::Map)
        }
        _ => Err(broken(format!("unknown reply {line:?}"))),
    }
}

fn read_string(from: &mut impl BufRead, length: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    from.by_ref().take(length as u64 + 2).read_to_end(&mut bytes)?;
    if bytes.len() != length + 2 || !bytes.ends_with(b"\r\n") {
        return Err(broken(format!("bulk string of {length} bytes is cut or does not end in CRLF")));
    }
    bytes.truncate(length);
    Ok(bytes)
}
