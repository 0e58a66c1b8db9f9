//! A client of a running Redis server, for `kvctl import`.
//!
//! The redis crate encodes the commands and parses the replies. They travel over a [`Stream`],
//! because the crate's own connection has no limit for the length of a reply.

use std::fmt;
use std::io::{self, BufRead, BufReader, Read, Write as _};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use fiber_rpc::tls::ClientTls;
use fiber_runtime::time;
use kv_process::net::stream::Stream;
use percent_encoding::percent_decode_str;
use redis::{Cmd, FromRedisValue, Parser, Value, cmd};
use url::{Host, Url};

/// How long the server may take to accept a connection, and for each part of a reply.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Bytes of a reply: a little more than the longest string of Redis. A longer reply is an error.
const MAX_REPLY_BYTES: u64 = 513 << 20;

/// The stack of a fiber that reads replies. The parser follows 100 nested arrays, and needs up to
/// 25 KiB for each in a debug build. Deeper nesting is an error.
pub(crate) const STACK_BYTES: usize = 8 << 20;

/// The certificates of the system's authorities on Debian and its like.
pub const AUTHORITIES: &str = "/etc/ssl/certs/ca-certificates.crt";

/// The variable that `redis-cli` takes a password from.
const PASSWORD_VARIABLE: &str = "REDISCLI_AUTH";

/// The files for a URL `rediss://`.
#[derive(Args, Clone, Default, PartialEq, Eq)]
pub struct TlsFiles {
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
pub struct ServerAddress {
    host: String,
    port: u16,
    pub user: Option<String>,
    pub password: Option<String>,
    /// The only database that is meant.
    pub database: Option<u64>,
    /// `None` for a connection without TLS.
    tls: Option<TlsFiles>,
}

impl fmt::Display for ServerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let colon = self.host.contains(':');
        let (open, close) = if colon { ("[", "]") } else { ("", "") };
        write!(f, "{open}{}{close}:{}", self.host, self.port)
    }
}

impl ServerAddress {
    /// Whether a text is meant as the URL of a server.
    pub fn is_url(text: &str) -> bool {
        text.contains("://")
    }

    /// Another node of the same cluster, with the same login. A node that does not know its host
    /// names none, or `?`.
    pub(crate) fn neighbour(&self, host: Option<String>, port: u16) -> ServerAddress {
        let host = host.filter(|host| !host.is_empty() && host != "?").unwrap_or_else(|| self.host.clone());
        ServerAddress { host, port, ..self.clone() }
    }

    /// Waits for the name server, before a short timeout begins. A connect reuses a slow answer.
    pub(crate) fn look_up(&self) -> Result<(), String> {
        let found = fiber_runtime::net::lookup(&self.host, self.port);
        found.map(drop).map_err(|error| format!("cannot connect to {self}: {error}"))
    }

    pub fn without_login(&self) -> ServerAddress {
        ServerAddress { user: None, password: None, ..self.clone() }
    }

    /// Returns this address with the login `[USER:]PASSWORD`.
    pub(crate) fn with_login(&self, login: &str) -> ServerAddress {
        let (user, password) = login.split_once(':').unwrap_or(("", login));
        let user = Some(user.to_owned()).filter(|user| !user.is_empty());
        ServerAddress { user, password: Some(password.to_owned()), ..self.clone() }
    }

    /// The host and the port.
    pub fn socket(&self) -> (&str, u16) {
        (&self.host, self.port)
    }

    /// The settings of a replica of this server.
    pub(crate) fn replica_settings(&self) -> [(&'static str, String); 4] {
        [
            ("replica-read-only", "yes".to_owned()),
            ("masteruser", self.user.clone().unwrap_or_default()),
            ("masterauth", self.password.clone().unwrap_or_default()),
            ("tls-replication", if self.tls.is_some() { "yes" } else { "no" }.to_owned()),
        ]
    }

    /// Reads `redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE]`, or `rediss://` for TLS.
    ///
    /// # Errors
    /// The problem with the URL, without the password.
    pub fn read(url: &str, tls: &TlsFiles) -> Result<ServerAddress, String> {
        let form =
            "the URL of a server is redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE], or rediss:// for TLS";
        let (scheme, rest) =
            url.split_once("://").filter(|(scheme, _)| ["redis", "rediss"].contains(scheme)).ok_or(form)?;
        // The login is taken off first, because a password may have `/`, `?` and `#` unescaped.
        let (login, address) =
            rest.rsplit_once('@').map_or((None, rest), |(login, address)| (Some(login), address));
        let url = Url::parse(&format!("{scheme}://{address}")).ok();
        let url = url
            .filter(|url| url.query().or(url.fragment()).is_none() && url.port() != Some(0))
            .ok_or(form)?;
        let host = match url.host().ok_or(form)? {
            Host::Ipv6(address) => address.to_string(),
            host => host.to_string(),
        };
        let database = match url.path().trim_start_matches('/') {
            "" => None,
            number => Some(number.parse().map_err(|_| format!("the database is not a number; {form}"))?),
        };
        let decoded = |text| {
            let text = percent_decode_str(text).decode_utf8();
            text.map(String::from).map_err(|_| "the password in the URL is not UTF-8")
        };
        let (user, password) = match login.map(|login| login.split_once(':').unwrap_or(("", login))) {
            None => (None, std::env::var(PASSWORD_VARIABLE).ok()),
            Some((user, password)) => (Some(decoded(user)?), Some(decoded(password)?)),
        };
        Ok(ServerAddress {
            host,
            port: url.port().unwrap_or(6379),
            user: user.filter(|user| !user.is_empty()),
            password,
            database,
            tls: (scheme == "rediss").then(|| tls.clone()),
        })
    }
}

/// Converts a reply to the type that its command returns.
///
/// # Errors
/// The reply is an error, or has another type.
pub(crate) fn typed<T: FromRedisValue>(reply: Value) -> Result<T, String> {
    if let Some(error) = refusal(&reply) {
        return Err(format!("Redis answers: {error}"));
    }
    // The crate's message would show the data.
    T::from_redis_value(reply)
        .map_err(|_| "Redis answers with a type that does not fit the command".to_owned())
}

/// Whether a reply is an error whose text begins with `start`.
pub(crate) fn is_error(reply: &Value, start: &str) -> bool {
    refusal(reply).is_some_and(|error| error.starts_with(start))
}

fn refusal(reply: &Value) -> Option<String> {
    let Value::ServerError(error) = reply else { return None };
    Some([error.code()].into_iter().chain(error.details()).collect::<Vec<_>>().join(" "))
}

/// Why there is no connection to a server.
pub(crate) enum OpenError {
    Unreachable(String),
    /// The server has answered with an error, for example to the login.
    Refused(String),
}

impl From<OpenError> for String {
    fn from(error: OpenError) -> String {
        let (OpenError::Unreachable(problem) | OpenError::Refused(problem)) = error;
        problem
    }
}

/// A connection that is used by one fiber, with a stack of [`STACK_BYTES`].
pub(crate) struct Connection {
    input: BufReader<Input>,
    parser: Parser,
    address: String,
    /// The likely cause if the connection breaks before the first reply.
    advice: &'static str,
    database: u64,
}

/// The reading side of a stream.
struct Input(Stream);

impl Read for Input {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.set_read_deadline(Some(time::now() + TIMEOUT));
        (&self.0).read(buffer)
    }
}

impl Connection {
    /// Connects and logs in.
    ///
    /// # Errors
    /// Why that does not work.
    pub(crate) fn open(address: &ServerAddress) -> Result<Connection, String> {
        Ok(Connection::try_open(address)?)
    }

    /// As [`Connection::open`], for a caller that distinguishes a refused login.
    pub(crate) fn try_open(address: &ServerAddress) -> Result<Connection, OpenError> {
        let text = |error: &dyn fmt::Display| format!("cannot connect to {address}: {error}");
        let failed = |error: &dyn fmt::Display| OpenError::Unreachable(text(error));
        let tls = address.tls.clone().map(|files| {
            let tls = ClientTls::builder().root_file(files.redis_ca.unwrap_or_else(|| AUTHORITIES.into()));
            match files.redis_cert.zip(files.redis_key) {
                Some((certificate, key)) => tls.identity_files(certificate, key),
                None => tls,
            }
        });
        let tls = tls
            .map(|tls| tls.server_name(&address.host).build())
            .transpose()
            .map_err(|error| failed(&error))?;
        let deadline = time::now() + TIMEOUT;
        let stream = Stream::connect(&address.host, address.port, tls.as_ref(), deadline);
        let input = BufReader::with_capacity(256 << 10, Input(stream.map_err(|error| failed(&error))?));
        let advice = match &address.tls {
            Some(TlsFiles { redis_cert: None, .. }) => {
                ". If it demands a client certificate, use --redis-cert"
            }
            _ => "",
        };
        let mut connection =
            Connection { input, parser: Parser::new(), address: address.to_string(), advice, database: 0 };
        if let Some(password) = &address.password {
            let reply = connection
                .ask(cmd("AUTH").arg(&address.user).arg(password))
                .map_err(OpenError::Unreachable)?;
            typed::<String>(reply).map_err(|error| OpenError::Refused(text(&error)))?;
        }
        Ok(connection)
    }

    /// Chooses the database of the next commands.
    ///
    /// # Errors
    /// The server refuses.
    pub(crate) fn select(&mut self, database: u64) -> Result<(), String> {
        if self.database != database {
            typed::<String>(self.ask(cmd("SELECT").arg(database))?)?;
            self.database = database;
        }
        Ok(())
    }

    /// Sends a command and waits for its reply.
    ///
    /// # Errors
    /// There is none.
    pub(crate) fn ask(&mut self, command: &Cmd) -> Result<Value, String> {
        self.send(&command.get_packed_command())?;
        self.reply()
    }

    /// Sends packed commands, whose replies are read one after the other.
    ///
    /// # Errors
    /// The connection is broken.
    pub(crate) fn send(&mut self, commands: &[u8]) -> Result<(), String> {
        let mut stream = &self.input.get_ref().0;
        stream.set_write_deadline(Some(time::now() + TIMEOUT));
        stream.write_all(commands).and_then(|()| stream.flush()).map_err(|error| self.lost(&error))
    }

    /// The next reply.
    ///
    /// # Errors
    /// The connection is broken, or the other side speaks something else.
    pub(crate) fn reply(&mut self) -> Result<Value, String> {
        let reply = read_reply(&mut self.parser, (&mut self.input).take(MAX_REPLY_BYTES));
        let reply = reply.map_err(|error| self.lost(&error))?;
        self.advice = "";
        Ok(reply)
    }

    /// Both directions, for a protocol that goes on without replies.
    pub(crate) fn into_halves(self) -> (impl BufRead + Send + use<>, Stream) {
        let output = self.input.get_ref().0.share();
        (self.input, output)
    }

    fn lost(&self, error: &dyn fmt::Display) -> String {
        format!("{} does not answer as Redis does: {error}{}", self.address, self.advice)
    }
}

fn read_reply(parser: &mut Parser, mut input: io::Take<impl Read>) -> Result<Value, String> {
    parser.parse_value(&mut input).map_err(|error| match error {
        _ if input.limit() == 0 => "a reply is too long".to_owned(),
        error if error.is_io_error() => error.to_string(),
        // The parser's message has several lines, and shows bytes as numbers.
        _ => "a reply is not valid RESP".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_those_of_redis_cli() {
        let address = |url: &str| {
            let address = ServerAddress::read(url, &TlsFiles::default()).unwrap();
            let login = format!(
                "{}:{}",
                address.user.clone().unwrap_or_default(),
                address.password.clone().unwrap_or_default()
            );
            (address.to_string(), login, address.database, address.tls.is_some())
        };
        assert_eq!(address("redis://localhost"), ("localhost:6379".into(), ":".into(), None, false));
        assert_eq!(
            address("rediss://app:p%40ss:w@[::1]:7000/3"),
            ("[::1]:7000".into(), "app:p@ss:w".into(), Some(3), true)
        );
        assert_eq!(
            address("redis://:secret@10.0.0.1/"),
            ("10.0.0.1:6379".into(), ":secret".into(), None, false)
        );
        assert_eq!(address("redis://u:1/?#%z@a:1"), ("a:1".into(), "u:1/?#%z".into(), None, false));
        for bad in [
            "http://a",
            "redis://",
            "redis://a:0",
            "redis://a:b",
            "redis://a/b",
            "redis://:zz%ff@a",
            "redis://a?zz",
            "redis://a#zz",
            "redis://[::1",
        ] {
            let error = ServerAddress::read(bad, &TlsFiles::default())
                .err()
                .unwrap_or_else(|| panic!("{bad} is taken"));
            assert!(!error.contains("zz"), "{error}");
        }
    }

    #[test]
    fn replies_of_all_kinds_are_read() {
        let mut input = &b"+OK\r\n-ERR no\r\n:-7\r\n$3\r\na\r\n\r\n$-1\r\n*2\r\n$0\r\n\r\n*0\r\n*-1\r\n"[..];
        let mut parser = Parser::new();
        let mut next = || read_reply(&mut parser, (&mut input).take(MAX_REPLY_BYTES)).unwrap();
        assert_eq!(typed(next()), Ok("OK".to_owned()));
        assert_eq!(typed::<String>(next()), Err("Redis answers: ERR no".into()));
        assert_eq!(next(), Value::Int(-7));
        assert_eq!(next(), Value::BulkString(b"a\r\n".to_vec()));
        assert_eq!(next(), Value::Nil);
        assert_eq!(next(), Value::Array(vec![Value::BulkString(Vec::new()), Value::Array(Vec::new())]));
        assert_eq!(next(), Value::Nil);
        for bad in [
            &b""[..],
            b"+OK",
            b"HTTP/1.1 400\r\n",
            b"$5\r\nab\r\n",
            b"$x\r\n",
            b"$99999999999\r\n",
            b"$1\r\nabc",
        ] {
            assert!(read_reply(&mut Parser::new(), bad.take(MAX_REPLY_BYTES)).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn a_reply_without_end_is_an_error() {
        for start in ["+", "$99999999999\r\n"] {
            let endless = start.as_bytes().chain(io::repeat(b'a')).take(1 << 16);
            assert_eq!(read_reply(&mut Parser::new(), endless), Err("a reply is too long".to_owned()));
        }
    }
}
