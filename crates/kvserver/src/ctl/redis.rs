//! A client of a running Redis server, for `kvctl import`.

use std::fmt;
use std::io::{self, BufRead, BufReader, Read, Write as _};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use fiber_rpc::tls::ClientTls;
use fiber_runtime::time;

use crate::stream::Stream;

/// How long the server may take to accept a connection, and for each part of a reply.
const PATIENCE: Duration = Duration::from_secs(30);

/// The longest string, and the most elements of an array, that a server may send.
const MOST: i64 = 512 << 20;

/// The longest line.
const MAX_LINE_BYTES: u64 = 64 << 10;

/// Arrays in arrays that are followed.
const MAX_DEPTH: usize = 8;

/// The certificates of the system's authorities on Debian and its like.
const AUTHORITIES: &str = "/etc/ssl/certs/ca-certificates.crt";

/// The variable that `redis-cli` takes a password from.
const PASSWORD_VARIABLE: &str = "REDISCLI_AUTH";

/// The files for a URL `rediss://`.
#[derive(Args, Clone, Default, PartialEq, Eq)]
pub(super) struct TlsFiles {
    /// CA certificates for the server of a URL rediss://, a PEM file [default: those of the system]
    #[arg(long, value_name = "FILE")]
    redis_ca: Option<PathBuf>,
    /// Client certificate for that server, a PEM file. Redis demands one by default
    #[arg(long, value_name = "FILE", requires = "redis_key")]
    redis_cert: Option<PathBuf>,
    /// Private key of the client certificate, a PEM file
    #[arg(long, value_name = "FILE", requires = "redis_cert")]
    redis_key: Option<PathBuf>,
}

/// Where a server is, and how to log in there.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Place {
    host: String,
    port: u16,
    user: Option<String>,
    password: Option<String>,
    /// The only database that is meant.
    pub(super) database: Option<u64>,
    /// `None` for a connection without TLS.
    tls: Option<TlsFiles>,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let colon = self.host.contains(':');
        let (open, close) = if colon { ("[", "]") } else { ("", "") };
        write!(f, "{open}{}{close}:{}", self.host, self.port)
    }
}

impl Place {
    /// Whether a text is meant as the URL of a server.
    pub(super) fn is_url(text: &str) -> bool {
        text.contains("://")
    }

    /// Reads `redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE]`, or `rediss://` for TLS.
    ///
    /// # Errors
    /// The problem with the URL, without the password.
    pub(super) fn read(url: &str, tls: &TlsFiles) -> Result<Place, String> {
        let form =
            "the URL of a server is redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE], or rediss:// for TLS";
        let (is_encrypted, rest) = match url.split_once("://") {
            Some(("redis", rest)) => (false, rest),
            Some(("rediss", rest)) => (true, rest),
            _ => return Err(form.to_owned()),
        };
        let (login, place) =
            rest.rsplit_once('@').map_or((None, rest), |(login, place)| (Some(login), place));
        let (place, database) = place.split_once('/').unwrap_or((place, ""));
        let database = match database {
            "" => None,
            number => {
                Some(number.parse().map_err(|_| format!("{number:?} is no number of a database; {form}"))?)
            }
        };
        let (host, port) = match place.strip_prefix('[').and_then(|place| place.split_once(']')) {
            Some((host, port)) => (host, port.strip_prefix(':').or(port.is_empty().then_some("6379"))),
            None => place.split_once(':').map_or((place, Some("6379")), |(host, port)| (host, Some(port))),
        };
        let port = port.and_then(|port| port.parse().ok()).filter(|port| *port > 0);
        let port = port.filter(|_| !host.is_empty()).ok_or(form)?;
        let (user, password) = match login.map(|login| login.split_once(':').unwrap_or(("", login))) {
            None => (None, std::env::var(PASSWORD_VARIABLE).ok()),
            Some((user, password)) => (Some(decoded(user)?), Some(decoded(password)?)),
        };
        Ok(Place {
            host: host.to_owned(),
            port,
            user: user.filter(|user| !user.is_empty()),
            password,
            database,
            tls: is_encrypted.then(|| tls.clone()),
        })
    }
}

/// Replaces `%40` and its like in a part of a URL.
fn decoded(text: &str) -> Result<String, String> {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let code = part.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok());
        bytes.push(code.ok_or("write %25 for % in the password of a URL")?);
        bytes.extend_from_slice(&part.as_bytes()[2..]);
    }
    String::from_utf8(bytes).map_err(|_| "the password in the URL is not UTF-8".to_owned())
}

/// A reply in RESP2.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Reply {
    Bytes(Vec<u8>),
    Integer(i64),
    Error(String),
    Array(Vec<Reply>),
    Nothing,
}

impl Reply {
    pub(super) fn bytes(self) -> Result<Vec<u8>, String> {
        match self {
            Reply::Bytes(bytes) => Ok(bytes),
            other => Err(other.unexpected()),
        }
    }

    pub(super) fn text(self) -> Result<String, String> {
        self.bytes().map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
    }

    pub(super) fn integer(self) -> Result<i64, String> {
        match self {
            Reply::Integer(number) => Ok(number),
            other => Err(other.unexpected()),
        }
    }

    pub(super) fn array(self) -> Result<Vec<Reply>, String> {
        match self {
            Reply::Array(replies) => Ok(replies),
            other => Err(other.unexpected()),
        }
    }

    fn unexpected(self) -> String {
        let kind = match self {
            Reply::Error(error) => return format!("Redis answers: {error}"),
            Reply::Bytes(_) => "a string",
            Reply::Integer(_) => "a number",
            Reply::Array(_) => "an array",
            Reply::Nothing => "nothing",
        };
        format!("Redis answers with {kind}, which does not fit the command")
    }
}

/// A connection that is used by one fiber.
pub(super) struct Connection {
    input: BufReader<Input>,
    place: String,
    /// The likely cause if the connection breaks before the first reply.
    advice: &'static str,
    database: u64,
}

/// The reading side of a stream.
struct Input(Stream);

impl Read for Input {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.set_read_deadline(Some(time::now() + PATIENCE));
        (&self.0).read(buffer)
    }
}

impl Connection {
    /// Connects and logs in.
    ///
    /// # Errors
    /// Why that does not work.
    pub(super) fn open(place: &Place) -> Result<Connection, String> {
        let failed = |error: &dyn fmt::Display| format!("cannot connect to {place}: {error}");
        let tls = place.tls.clone().map(|files| {
            let tls = ClientTls::builder().root_file(files.redis_ca.unwrap_or_else(|| AUTHORITIES.into()));
            match files.redis_cert.zip(files.redis_key) {
                Some((certificate, key)) => tls.identity_files(certificate, key),
                None => tls,
            }
        });
        let tls = tls
            .map(|tls| tls.server_name(&place.host).build())
            .transpose()
            .map_err(|error| failed(&error))?;
        let deadline = time::now() + PATIENCE;
        let stream = Stream::connect(&place.host, place.port, tls.as_ref(), deadline);
        let input = BufReader::with_capacity(256 << 10, Input(stream.map_err(|error| failed(&error))?));
        let advice = match &place.tls {
            Some(TlsFiles { redis_cert: None, .. }) => {
                ". If it demands a client certificate, use --redis-cert"
            }
            _ => "",
        };
        let mut connection = Connection { input, place: place.to_string(), advice, database: 0 };
        if let Some(password) = &place.password {
            let user = place.user.as_ref().map(|user| user.as_bytes());
            let words: Vec<&[u8]> =
                [&b"AUTH"[..]].into_iter().chain(user).chain([password.as_bytes()]).collect();
            connection.ask(&words)?.text().map_err(|error| failed(&error))?;
        }
        Ok(connection)
    }

    /// Chooses the database of the next commands.
    ///
    /// # Errors
    /// The server refuses.
    pub(super) fn select(&mut self, database: u64) -> Result<(), String> {
        if self.database != database {
            self.ask(&[b"SELECT", database.to_string().as_bytes()])?.text()?;
            self.database = database;
        }
        Ok(())
    }

    /// Sends a command and waits for its reply.
    ///
    /// # Errors
    /// There is none.
    pub(super) fn ask(&mut self, words: &[&[u8]]) -> Result<Reply, String> {
        self.send([words.to_vec()].into_iter())?;
        self.reply()
    }

    /// Sends commands, whose replies are read one after the other.
    ///
    /// # Errors
    /// The connection is broken.
    pub(super) fn send<'a>(&mut self, commands: impl Iterator<Item = Vec<&'a [u8]>>) -> Result<(), String> {
        let mut bytes = Vec::new();
        for words in commands {
            bytes.extend_from_slice(format!("*{}\r\n", words.len()).as_bytes());
            for word in words {
                bytes.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
                bytes.extend_from_slice(word);
                bytes.extend_from_slice(b"\r\n");
            }
        }
        let mut stream = &self.input.get_ref().0;
        stream.set_write_deadline(Some(time::now() + PATIENCE));
        stream.write_all(&bytes).and_then(|()| stream.flush()).map_err(|error| self.lost(&error))
    }

    /// The next reply.
    ///
    /// # Errors
    /// The connection is broken, or the other side speaks something else.
    pub(super) fn reply(&mut self) -> Result<Reply, String> {
        let reply = read_reply(&mut self.input, 0).map_err(|error| self.lost(&error))?;
        self.advice = "";
        Ok(reply)
    }

    fn lost(&self, error: &io::Error) -> String {
        format!("{} does not answer as Redis does: {error}{}", self.place, self.advice)
    }
}

fn read_reply(input: &mut impl BufRead, depth: usize) -> io::Result<Reply> {
    let line = read_line(input)?;
    let (kind, rest) = line.split_first().ok_or_else(|| io::Error::other("an empty line"))?;
    let text = String::from_utf8_lossy(rest);
    let number = || text.parse::<i64>().map_err(|_| io::Error::other(format!("{text:?} is no number")));
    let length = || match number()? {
        length @ ..=MOST => Ok(u64::try_from(length).ok()),
        length => Err(io::Error::other(format!("a length of {length}"))),
    };
    Ok(match kind {
        b'+' => Reply::Bytes(rest.to_vec()),
        b'-' => Reply::Error(text.into_owned()),
        b':' => Reply::Integer(number()?),
        b'$' => match length()? {
            None => Reply::Nothing,
            Some(length) => Reply::Bytes(read_string(input, length)?),
        },
        b'*' => match length()? {
            None => Reply::Nothing,
            Some(_) if depth == MAX_DEPTH => return Err(io::Error::other("too many arrays in arrays")),
            Some(length) => {
                Reply::Array((0..length).map(|_| read_reply(input, depth + 1)).collect::<io::Result<_>>()?)
            }
        },
        _ => return Err(io::Error::other(format!("a line begins with {:?}", char::from(*kind)))),
    })
}

/// A line without its end.
fn read_line(input: &mut impl BufRead) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    input.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut line)?;
    match line.strip_suffix(b"\r\n") {
        Some(content) => Ok(content.to_vec()),
        None if line.is_empty() => Err(io::Error::other("the connection is closed")),
        None => Err(io::Error::other("a line does not end")),
    }
}

fn read_string(input: &mut impl BufRead, length: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    input.by_ref().take(length + 2).read_to_end(&mut bytes)?;
    let content = bytes.len().checked_sub(2).filter(|content| *content as u64 == length);
    let content = content.filter(|content| &bytes[*content..] == b"\r\n");
    bytes.truncate(content.ok_or_else(|| io::Error::other("a string is cut"))?);
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_those_of_redis_cli() {
        let place = |url: &str| {
            let place = Place::read(url, &TlsFiles::default()).unwrap();
            let login = format!(
                "{}:{}",
                place.user.clone().unwrap_or_default(),
                place.password.clone().unwrap_or_default()
            );
            (place.to_string(), login, place.database, place.tls.is_some())
        };
        assert_eq!(place("redis://localhost"), ("localhost:6379".into(), ":".into(), None, false));
        assert_eq!(
            place("rediss://app:p%40ss:w@[::1]:7000/3"),
            ("[::1]:7000".into(), "app:p@ss:w".into(), Some(3), true)
        );
        assert_eq!(
            place("redis://:secret@10.0.0.1/"),
            ("10.0.0.1:6379".into(), ":secret".into(), None, false)
        );
        for bad in [
            "http://a",
            "redis://",
            "redis://a:0",
            "redis://a:b",
            "redis://a/b",
            "redis://:%zz@a",
            "redis://[::1",
        ] {
            let error =
                Place::read(bad, &TlsFiles::default()).err().unwrap_or_else(|| panic!("{bad} is taken"));
            assert!(!error.contains("zz"), "{error}");
        }
    }

    #[test]
    fn replies_of_all_kinds_are_read() {
        let mut input = &b"+OK\r\n-ERR no\r\n:-7\r\n$3\r\na\r\n\r\n$-1\r\n*2\r\n$0\r\n\r\n*0\r\n*-1\r\n"[..];
        let mut next = || read_reply(&mut input, 0).unwrap();
        assert_eq!(next(), Reply::Bytes(b"OK".to_vec()));
        assert_eq!(next(), Reply::Error("ERR no".into()));
        assert_eq!(next(), Reply::Integer(-7));
        assert_eq!(next(), Reply::Bytes(b"a\r\n".to_vec()));
        assert_eq!(next(), Reply::Nothing);
        assert_eq!(next(), Reply::Array(vec![Reply::Bytes(Vec::new()), Reply::Array(Vec::new())]));
        assert_eq!(next(), Reply::Nothing);
        for bad in [
            &b""[..],
            b"+OK",
            b"HTTP/1.1 400\r\n",
            b"$5\r\nab\r\n",
            b"$x\r\n",
            b"$99999999999\r\n",
            b"$1\r\nabc",
        ] {
            assert!(read_reply(&mut &bad[..], 0).is_err(), "{bad:?}");
        }
    }
}
