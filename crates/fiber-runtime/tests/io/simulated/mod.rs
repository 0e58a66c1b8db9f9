//! Simulated hosts, and TCP between them.

mod closing;
mod differential;
mod hosts;
mod lookups;
mod network;
mod scenarios;
mod sockets;

use std::io::{ErrorKind, Read};
use std::time::Duration;

use fiber_runtime::net::{TcpListener, TcpStream};
use fiber_runtime::sim::Host;

const SEEDS: u64 = 20;
const SECOND: Duration = Duration::from_secs(1);

/// Two hosts, and a connection from `near` on the client to `far` on the server.
struct Pair {
    client: Host,
    server: Host,
    listener: TcpListener,
    near: TcpStream,
    far: TcpStream,
}

fn pair() -> Pair {
    let client = Host::new("client");
    let server = Host::new("server");
    let listener = on(&server, || TcpListener::bind("0.0.0.0:80")).unwrap();
    let near = connect(&client).unwrap();
    let (far, _) = listener.accept().unwrap();
    Pair { client, server, listener, near, far }
}

fn on<T: Send + 'static>(host: &Host, body: impl FnOnce() -> T + Send + 'static) -> T {
    host.spawn(body).join().unwrap()
}

fn connect(host: &Host) -> Result<TcpStream, ErrorKind> {
    on(host, || TcpStream::connect("server:80").map_err(|error| error.kind()))
}

/// Reads until the stream ends, fails, or is silent for a second, and compares text and error.
#[track_caller]
fn assert_reads(mut stream: &TcpStream, text: &str, error: Option<ErrorKind>) {
    stream.set_read_timeout(Some(SECOND)).unwrap();
    let mut read = String::new();
    let outcome = stream.read_to_string(&mut read);
    assert_eq!((read.as_str(), outcome.err().map(|error| error.kind())), (text, error));
}
