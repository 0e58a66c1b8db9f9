//! The program under the names `redis-cli` and `valkey-cli`: one command, or one a line of standard
//! input, for health checks and scripts. It has no prompt.
//!
//! As with Redis' program, the exit status is 0 if the server replies, also with an error, and 1
//! with `-e`. A reply has no timeout, because `SAVE` and `BLPOP` may take any time.

use std::ffi::OsString;
use std::io::{self, BufRead as _, BufReader, IsTerminal as _, Read, Seek as _, Write};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::net::UnixStream;
use std::process::ExitCode;
use std::time::Duration;

use fiber_rpc::tls::{ClientTls, TlsStream};
use kv_process::durable::NewFile;
use kv_transfer::follow::receive_file;
use kv_transfer::redis::{AUTHORITIES, ServerAddress, TlsFiles};
use kv_transfer::terminal::say;
use redis::{Parser, Value};

use crate::syntax::{path_of, split};

const HELP: &str = "\
Sends a command to a Redis server. Without one, each line of standard input is a command.

Usage: redis-cli [OPTIONS] [COMMAND [ARGUMENT]...]
  -h HOST            default: 127.0.0.1
  -p PORT            default: 6379
  -s SOCKET          a Unix socket instead
  -u URL             redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE] instead
  -t SECONDS         the time to connect
  -a, --pass TEXT    the password; REDISCLI_AUTH keeps it out of the list of processes
  --user NAME        the user of that password
  -n NUMBER          the database
  -e                 exit with 1 if the reply is an error
  --raw, --no-raw    print replies without or with types and quotes; default: with, on a terminal
  --rdb FILE         save all keys in an RDB file, instead of a command
  --tls              connect with TLS, as a URL rediss:// does
  --cacert FILE      the CA certificates; default: those of the system
  --cert, --key FILE a client certificate and its private key
  --sni NAME         the name in the server's certificate; default: the host
  --no-auth-warning  accepted
";

/// The commands whose replies go on until the connection ends.
const LISTENING: [&str; 4] = ["monitor", "subscribe", "psubscribe", "ssubscribe"];

#[derive(Default)]
struct Options {
    host: Option<Vec<u8>>,
    port: Option<Vec<u8>>,
    socket: Option<Vec<u8>>,
    user: Option<Vec<u8>>,
    password: Option<Vec<u8>>,
    database: Option<Vec<u8>>,
    url: Option<Vec<u8>>,
    timeout: Option<Vec<u8>>,
    rdb: Option<Vec<u8>>,
    has_tls: bool,
    ca: Option<Vec<u8>>,
    cert: Option<Vec<u8>>,
    key: Option<Vec<u8>>,
    server_name: Option<Vec<u8>>,
    is_raw: bool,
    fails_on_error: bool,
}

/// Does what the arguments say, of which the first is the program's name, and returns its exit
/// status.
pub fn main(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let words: Vec<Vec<u8>> = arguments.into_iter().skip(1).map(OsString::into_vec).collect();
    let result = match words.first().map(Vec::as_slice) {
        Some(b"--help") => print(HELP.as_bytes()),
        Some(b"-v" | b"--version") => {
            print(format!("redis-cli (Moon {})\n", env!("CARGO_PKG_VERSION")).as_bytes())
        }
        _ => parse(&words).and_then(|(options, command)| run(&options, command)),
    };
    result.map_or_else(
        |problem| {
            say(&problem);
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

/// Returns the options, and the command after them.
fn parse(mut words: &[Vec<u8>]) -> Result<(Options, &[Vec<u8>]), String> {
    let mut options = Options { is_raw: !io::stdout().is_terminal(), ..Options::default() };
    options.password =
        ["REDISCLI_AUTH", "VALKEYCLI_AUTH"].iter().find_map(std::env::var_os).map(OsString::into_vec);
    while let [flag, rest @ ..] = words
        && flag.starts_with(b"-")
    {
        words = rest;
        let unknown = || format!("Unrecognized option or bad number of args for: '{}'", flag.escape_ascii());
        let field = match &flag[..] {
            b"-h" => &mut options.host,
            b"-p" => &mut options.port,
            b"-s" => &mut options.socket,
            b"-n" => &mut options.database,
            b"-a" | b"--pass" => &mut options.password,
            b"--user" => &mut options.user,
            b"-u" => &mut options.url,
            b"-t" => &mut options.timeout,
            b"--rdb" => &mut options.rdb,
            b"--cacert" => &mut options.ca,
            b"--cert" => &mut options.cert,
            b"--key" => &mut options.key,
            b"--sni" => &mut options.server_name,
            switch => {
                match switch {
                    b"--raw" | b"--no-raw" => options.is_raw = switch == b"--raw",
                    b"--tls" => options.has_tls = true,
                    b"-e" => options.fails_on_error = true,
                    b"--no-auth-warning" => {}
                    _ => return Err(unknown()),
                }
                continue;
            }
        };
        let (value, rest) = words.split_first().ok_or_else(unknown)?;
        *field = Some(value.clone());
        words = rest;
    }
    if let Some(url) = &options.url {
        let address = ServerAddress::read(&String::from_utf8_lossy(url), &TlsFiles::default())?;
        let (host, port) = address.socket();
        (options.host, options.port) = (Some(host.into()), Some(port.to_string().into()));
        options.database = address.database.map(|database| database.to_string().into()).or(options.database);
        options.has_tls |= url.starts_with(b"rediss");
        if url.contains(&b'@') {
            (options.user, options.password) = (address.user.map(Vec::from), address.password.map(Vec::from));
        }
    }
    Ok((options, words))
}

fn run(options: &Options, command: &[Vec<u8>]) -> Result<(), String> {
    if command.is_empty() && options.rdb.is_none() && io::stdin().is_terminal() {
        return Err(format!("this redis-cli has no prompt: give it a command\n\n{HELP}"));
    }
    if options.rdb.is_some() && !command.is_empty() {
        return Err("--rdb cannot be used with a command".to_owned());
    }
    let mut server = Server::connect(options)?;
    if let Some(password) = options.password.as_ref().filter(|password| !password.is_empty()) {
        let words = [b"AUTH".to_vec()].into_iter().chain(options.user.clone()).chain([password.clone()]);
        // Health checks give a password to servers that have none.
        server.prepare("AUTH", &Vec::from_iter(words), options.fails_on_error)?;
    }
    if let Some(database) = options.database.as_ref().filter(|database| *database != b"0") {
        let what = format!("SELECT {}", database.escape_ascii());
        server.prepare(&what, &[b"SELECT".to_vec(), database.clone()], true)?;
    }
    if let Some(path) = &options.rdb {
        return server.save_keys(path);
    } else if !command.is_empty() {
        return server.execute(command, options);
    }
    for line in io::stdin().lock().split(b'\n') {
        match split(&line.map_err(|error| format!("cannot read standard input: {error}"))?) {
            Ok(words) if words.is_empty() => {}
            Ok(words) => server.execute(&words, options)?,
            Err(_) if options.fails_on_error => return Err("Invalid argument(s)".to_owned()),
            Err(_) => print(b"Invalid argument(s)\n")?,
        }
    }
    Ok(())
}

trait Socket: Read + Write {}

impl<T: Read + Write> Socket for T {}

struct Server {
    socket: BufReader<Box<dyn Socket>>,
    parser: Parser,
}

impl Server {
    fn connect(options: &Options) -> Result<Server, String> {
        let text = |word: &Option<Vec<u8>>, usual: &str| {
            word.as_ref().map_or(usual.to_owned(), |word| String::from_utf8_lossy(word).into_owned())
        };
        let failed =
            |address: String, error: io::Error| format!("Could not connect to Redis at {address}: {error}");
        let socket: Box<dyn Socket> = match &options.socket {
            Some(path) => Box::new(
                UnixStream::connect(path_of(path))
                    .map_err(|error| failed(text(&options.socket, ""), error))?,
            ),
            None => {
                let host = text(&options.host, "127.0.0.1");
                let port: u16 = text(&options.port, "6379").parse().map_err(|_| "Invalid server port.")?;
                let seconds = text(&options.timeout, "0")
                    .parse()
                    .ok()
                    .and_then(|it| Duration::try_from_secs_f64(it).ok());
                let timeout = seconds.ok_or("Invalid connection timeout for -t.")?;
                let connect = |address| match timeout.is_zero() {
                    true => TcpStream::connect(address),
                    false => TcpStream::connect_timeout(&address, timeout),
                };
                let none = Err(io::ErrorKind::NotFound.into());
                let first = (&*host, port)
                    .to_socket_addrs()
                    .and_then(|all| all.fold(none, |found, next| found.or_else(|_| connect(next))));
                let socket =
                    first.and_then(|stream| secure(stream, options, text(&options.server_name, &host)));
                socket.map_err(|error| failed(format!("{host}:{port}"), error))?
            }
        };
        Ok(Server { socket: BufReader::new(socket), parser: Parser::new() })
    }

    /// Sends a command that precedes that of the user. A refusal is an error if the command
    /// `is_needed`, and only shown otherwise.
    fn prepare(&mut self, what: &str, words: &[Vec<u8>], is_needed: bool) -> Result<(), String> {
        self.send(words)?;
        match error_text(&self.reply()?).map(|error| format!("{what} failed: {error}")) {
            Some(refusal) if is_needed => return Err(refusal),
            Some(refusal) => say(&refusal),
            None => {}
        }
        Ok(())
    }

    /// Gets an RDB file as a replica does. `path` keeps its old contents until that is complete.
    fn save_keys(&mut self, path: &[u8]) -> Result<(), String> {
        self.prepare("REPLCONF", &["REPLCONF", "capa", "eof", "rdb-only", "1"].map(Vec::from), false)?;
        self.send(&[b"SYNC".to_vec()])?;
        let mut save = || {
            if path == b"-" {
                let mut file = tempfile::tempfile()?;
                receive_file(&mut self.socket, &mut file)?;
                file.rewind()?;
                return io::copy(&mut file, &mut io::stdout()).and_then(|_| io::stdout().flush());
            }
            let new = NewFile::to_replace(path_of(path))?;
            receive_file(&mut self.socket, &mut new.file().try_clone()?)?;
            new.replace(path_of(path))
        };
        save().map_err(|error| format!("cannot save {}: {error}", path.escape_ascii()))?;
        say("Transfer finished with success.");
        Ok(())
    }

    fn execute(&mut self, words: &[Vec<u8>], options: &Options) -> Result<(), String> {
        let is = |name: &str| words[0].eq_ignore_ascii_case(name.as_bytes());
        self.send(words)?;
        // The connection ends with the process, so TLS gets no last message.
        let is_end = |error: io::Error| {
            matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset)
        };
        if is("shutdown") && self.socket.fill_buf().map_or_else(is_end, <[u8]>::is_empty) {
            return Ok(());
        }
        loop {
            let reply = self.reply()?;
            let error = error_text(&reply);
            if let Some(error) = error.clone().filter(|_| options.fails_on_error) {
                return Err(error);
            }
            let mut text =
                if options.is_raw || is("info") { raw(&reply) } else { typed(&reply, 0).into_bytes() };
            if !is("info") || error.is_some() {
                text.push(b'\n');
            }
            print(&text)?;
            if error.is_some() || !LISTENING.into_iter().any(is) {
                return Ok(());
            }
        }
    }

    fn send(&mut self, words: &[Vec<u8>]) -> Result<(), String> {
        let mut command = redis::Cmd::new();
        for word in words {
            command.arg(&word[..]);
        }
        self.socket
            .get_mut()
            .write_all(&command.get_packed_command())
            .map_err(|error| format!("Error: {error}"))
    }

    fn reply(&mut self) -> Result<Value, String> {
        self.parser.parse_value(&mut self.socket).map_err(|error| match error.is_io_error() {
            true => "Error: Server closed the connection".to_owned(),
            false => "Error: Protocol error".to_owned(),
        })
    }
}

/// Adds TLS to a connection, if the options ask for it.
fn secure(stream: TcpStream, options: &Options, server_name: String) -> io::Result<Box<dyn Socket>> {
    if !options.has_tls {
        return Ok(Box::new(stream));
    }
    let mut tls =
        ClientTls::builder().root_file(path_of(options.ca.as_deref().unwrap_or(AUTHORITIES.as_bytes())));
    if let Some((cert, key)) = options.cert.as_ref().zip(options.key.as_ref()) {
        tls = tls.identity_files(path_of(cert), path_of(key));
    }
    let tls = tls.server_name(server_name).protocols(&[]).build().map_err(io::Error::other)?;
    // Only a reference reads and writes. The connection lasts as long as the process.
    let stream: &TlsStream = Box::leak(Box::new(tls.connect(OwnedFd::from(stream).into(), None)?));
    Ok(Box::new(stream))
}

fn print(bytes: &[u8]) -> Result<(), String> {
    let mut out = io::stdout();
    out.write_all(bytes).and_then(|()| out.flush()).map_err(|error| format!("cannot print: {error}"))
}

fn error_text(reply: &Value) -> Option<String> {
    let Value::ServerError(error) = reply else { return None };
    Some(Vec::from_iter([error.code()].into_iter().chain(error.details())).join(" "))
}

/// A reply as scripts read it: one element a line.
fn raw(reply: &Value) -> Vec<u8> {
    match reply {
        Value::Nil => Vec::new(),
        Value::Int(number) => number.to_string().into(),
        Value::BulkString(bytes) => bytes.clone(),
        Value::Array(elements) => Vec::from_iter(elements.iter().map(raw)).join(&b'\n'),
        other => error_text(other).map_or_else(|| typed(other, 0), |error| error + "\n").into(),
    }
}

/// A reply as people read it. Its further lines begin with `indent` blanks.
fn typed(reply: &Value, indent: usize) -> String {
    match reply {
        Value::Nil => "(nil)".to_owned(),
        Value::Okay => "OK".to_owned(),
        Value::SimpleString(text) => text.clone(),
        Value::Int(number) => format!("(integer) {number}"),
        Value::BulkString(bytes) => format!("\"{}\"", bytes.escape_ascii().to_string().replace("\\'", "'")),
        Value::Array(elements) if elements.is_empty() => "(empty array)".to_owned(),
        Value::Array(elements) => {
            let width = elements.len().to_string().len();
            let line =
                |(index, it)| format!("{:>width$}) {}", index + 1_usize, typed(it, indent + width + 2));
            Vec::from_iter(elements.iter().enumerate().map(line)).join(&format!("\n{:indent$}", ""))
        }
        // The types of RESP3 come only after `HELLO 3`.
        other => error_text(other).map_or_else(|| format!("{other:?}"), |error| format!("(error) {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_printed_as_redis_cli_prints_them() {
        let reply = |bytes: &[u8]| Parser::new().parse_value(bytes).unwrap();
        let nested = reply(b"*3\r\n:7\r\n*2\r\n$2\r\na\n\r\n$-1\r\n+OK\r\n");
        assert_eq!(typed(&nested, 0), "1) (integer) 7\n2) 1) \"a\\n\"\n   2) (nil)\n3) OK");
        assert_eq!(raw(&nested), b"7\na\n\n\nOK");
        assert_eq!(typed(&reply(b"-NOAUTH Log in.\r\n"), 0), "(error) NOAUTH Log in.");
        assert_eq!(raw(&reply(b"-ERR no\r\n")), b"ERR no\n");
    }
}
