//! Drives an echo server: a number of connections, each with one message in flight, from one thread
//! with epoll.
//!
//! This program is no contestant: it drives every server, so that only the servers differ.
//!
//! ```text
//! echo_load drive address=127.0.0.1:40123 connections=100 millis=1000     requests per second, waits
//! echo_load count address=127.0.0.1:40123 connections=100 requests=5000   5000 requests, then ends
//! echo_load hold address=127.0.0.1:40123 connections=10000                one message each, then nothing
//! echo_load pair address=127.0.0.1:40123 server=4711 rival_address=127.0.0.1:40124 rival=4712
//! ```
//!
//! With `protocol=rpc`, each message is a call of fiber-rpc, for the server of `rpc_ours`.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

use bench_kit::load::processor_time;
use bench_kit::{Arguments, fail, report, serve_until_stopped, unknown};
use bytes::BytesMut;
use fiber_rpc::frame::{self, Decoder, FrameLimits, HeaderRef, Kind};
use fiber_rpc::handshake::{self, Windows};
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use moon_bench::latency::Latencies;
use socket2::{Domain, Socket, Type};

fn main() {
    let arguments = Arguments::from_env();
    let address = address_of(&arguments, "address");
    let done = match arguments.question() {
        "drive" => drive(address, &arguments),
        "pair" => pair(address, &arguments),
        "count" => count(address, &arguments),
        "hold" => hold(address, &arguments),
        _ => unknown(&arguments),
    };
    if let Err(error) = done {
        fail(&format!("{}: {error}", arguments.question()));
    }
}

fn address_of(arguments: &Arguments, name: &str) -> SocketAddr {
    match arguments.text(name).map(str::parse) {
        Some(Ok(address)) => address,
        _ => fail(&format!("{name}= needs the address of a server")),
    }
}

/// Sends on all connections as fast as the answers arrive, for some time after a warm-up.
/// With `server=PID`, also reports the CPU time of that process per request.
fn drive(address: SocketAddr, arguments: &Arguments) -> io::Result<()> {
    let mut load = Load::connect(address, Exchange::of(arguments), arguments)?;
    let length = Duration::from_millis(arguments.number("millis", 1000));
    load.run(Limit::Time(length / 5))?;
    load.latencies = Latencies::new();
    let server = arguments.text("server").map(|_| arguments.number("server", 0) as u32);
    let before = server.map(processor_time);
    let start = Instant::now();
    let requests = load.run(Limit::Time(length))?;
    let took = start.elapsed();
    if let Some((after, before)) = server.map(processor_time).zip(before) {
        // The server has also answered the requests that were in flight at the limit.
        let answered = requests + load.connections.len() as u64;
        report("server", after.saturating_sub(before).as_secs_f64() * 1e6 / answered as f64, "us");
    }
    let summary = load.latencies.summary();
    report("requests", requests as f64, "");
    report("rate", requests as f64 / took.as_secs_f64(), "/s");
    report("p50", summary.p50_us, "us");
    report("p99", summary.p99_us, "us");
    report("p999", summary.p999_us, "us");
    report("max", summary.max_us, "us");
    Ok(())
}

/// Drives a server and an echoing rival in short turns, and reports the CPU time of each per
/// request. A machine's speed changes from second to second, and so affects both alike.
fn pair(address: SocketAddr, arguments: &Arguments) -> io::Result<()> {
    const TURN_MILLIS: u64 = 100;
    let side = |name, address, exchange| {
        let load = Load::connect(address, exchange, arguments)?;
        io::Result::Ok((name, load, Duration::ZERO, 0))
    };
    let mut sides = [
        side("server", address, Exchange::of(arguments))?,
        side("rival", address_of(arguments, "rival_address"), Exchange::echo(arguments))?,
    ];
    for _ in 0..arguments.number("millis", 1000).div_ceil(TURN_MILLIS) {
        for (name, load, time, requests) in &mut sides {
            let process = arguments.number(name, 0) as u32;
            let connections = load.connections.len() as u64;
            // The other server has filled the caches.
            load.run(Limit::Requests(2 * connections))?;
            let before = settled_processor_time(process);
            *requests += load.run(Limit::Time(Duration::from_millis(TURN_MILLIS)))? + connections;
            *time += settled_processor_time(process).saturating_sub(before);
        }
    }
    for (name, _, time, requests) in sides {
        report(name, time.as_secs_f64() * 1e6 / requests as f64, "us");
    }
    Ok(())
}

/// Lets a server fall asleep first: the kernel updates a running thread's time only at its ticks.
fn settled_processor_time(process: u32) -> Duration {
    std::thread::sleep(Duration::from_millis(1));
    processor_time(process)
}

/// Sends this many messages on all connections together.
fn count(address: SocketAddr, arguments: &Arguments) -> io::Result<()> {
    let mut load = Load::connect(address, Exchange::of(arguments), arguments)?;
    let requests = load.run(Limit::Requests(arguments.number("requests", 1000)))?;
    report("requests", requests as f64, "");
    Ok(())
}

/// Holds connections that have sent one message each and are silent from then on, until the
/// standard input closes.
fn hold(address: SocketAddr, arguments: &Arguments) -> io::Result<()> {
    let mut load = Load::connect(address, Exchange::of(arguments), arguments)?;
    let all = load.connections.len() as u64;
    load.run(Limit::Requests(all))?;
    serve_until_stopped(address);
    Ok(())
}

#[derive(Clone, Copy)]
enum Limit {
    Time(Duration),
    Requests(u64),
}

/// The bytes that each connection sends and expects.
struct Exchange {
    /// The first frame of an RPC connection.
    greeting: Option<Vec<u8>>,
    message: Vec<u8>,
    answer: Vec<u8>,
}

impl Exchange {
    fn of(arguments: &Arguments) -> Exchange {
        match arguments.text("protocol") {
            Some("echo") | None => Exchange::echo(arguments),
            Some("rpc") => Exchange::call(&Exchange::echo(arguments).message),
            Some(other) => fail(&format!("protocol={other}: neither `echo` nor `rpc`")),
        }
    }

    fn echo(arguments: &Arguments) -> Exchange {
        let message: Vec<u8> = (0..arguments.number("bytes", 64)).map(|at| at as u8).collect();
        Exchange { greeting: None, answer: message.clone(), message }
    }

    /// Returns a call with a deadline. Its ID is free again with each response.
    fn call(payload: &[u8]) -> Exchange {
        let encode = |header, payload: &[u8]| {
            let mut bytes = BytesMut::new();
            frame::encode(&HeaderRef { args_size: payload.len() as u64, ..header }, payload, &mut bytes);
            bytes.to_vec()
        };
        let hello = handshake::greeting(FrameLimits::default(), Windows::default());
        let request = HeaderRef {
            service_name: b"bench.Echo",
            method_name: b"Echo",
            deadline_us: 60_000_000,
            ..HeaderRef::new(Kind::Request, 1)
        };
        Exchange {
            greeting: Some(encode(HeaderRef::new(Kind::Hello, 0), &hello)),
            message: encode(request, payload),
            answer: encode(HeaderRef::new(Kind::Response, 1), payload),
        }
    }

    /// Sends the greeting, if there is one, and waits for the server's.
    fn greet(&self, stream: &mut TcpStream) -> io::Result<()> {
        let Some(greeting) = &self.greeting else { return Ok(()) };
        stream.write_all(greeting)?;
        let mut decoder = Decoder::new(FrameLimits::default());
        while decoder.next_frame().map_err(io::Error::other)?.is_none() {
            if decoder.read_from(stream)? == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(())
    }
}

struct Connection {
    stream: TcpStream,
    /// When the message in flight was sent.
    sent: Instant,
    /// Bytes of its answer that have arrived.
    back: usize,
}

struct Load {
    poll: Poll,
    connections: Vec<Connection>,
    exchange: Exchange,
    latencies: Latencies,
}

impl Load {
    fn connect(address: SocketAddr, exchange: Exchange, arguments: &Arguments) -> io::Result<Self> {
        /// Fewer than the `accept` queue of any server holds: a connection that finds it full
        /// retries only after a second.
        const AHEAD: u64 = 64;
        let poll = Poll::new()?;
        let mut connections = Vec::new();
        for number in 0..arguments.number("connections", 1) {
            let mut stream = connect(address, number, arguments.number("group", 0))?;
            exchange.greet(&mut stream)?;
            if number % AHEAD == AHEAD - 1 {
                // When a server answers on this connection, it has accepted those before it.
                stream.write_all(&exchange.message)?;
                stream.read_exact(&mut vec![0; exchange.answer.len()])?;
            }
            stream.set_nonblocking(true)?;
            let token = Token(connections.len());
            poll.registry().register(&mut SourceFd(&stream.as_raw_fd()), token, Interest::READABLE)?;
            connections.push(Connection { stream, sent: Instant::now(), back: 0 });
        }
        Ok(Load { poll, connections, exchange, latencies: Latencies::new() })
    }

    /// Sends on every connection, and again on each whose answer has arrived, until the limit. Then
    /// waits for the remaining answers. Returns the number of answers before the limit.
    fn run(&mut self, limit: Limit) -> io::Result<u64> {
        let Load { poll, connections, exchange: Exchange { message, answer, .. }, latencies } = self;
        let mut events = Events::with_capacity(1024);
        let mut back = vec![0; answer.len()];
        let start = Instant::now();
        let (mut sent, mut received, mut counted) = (0_u64, 0_u64, 0_u64);
        let first_round = connections.len() as u64;
        let may_send = |sent: u64, now: Instant| match limit {
            // The first answer always counts: a stall may take the whole time.
            Limit::Time(length) => now - start < length || sent <= first_round,
            Limit::Requests(requests) => sent < requests,
        };
        for connection in connections.iter_mut() {
            if may_send(sent, start) {
                connection.send(message)?;
                sent += 1;
            }
        }
        while received < sent {
            poll.poll(&mut events, Some(Duration::from_secs(20)))?;
            if events.is_empty() {
                return Err(io::Error::new(ErrorKind::TimedOut, "no answer in 20 s"));
            }
            for event in &events {
                let connection = &mut connections[event.token().0];
                if !connection.receive(&mut back)? {
                    continue;
                }
                if back != *answer {
                    return Err(io::Error::new(ErrorKind::InvalidData, "the echo is not what was sent"));
                }
                let now = Instant::now();
                latencies.record(now - connection.sent);
                received += 1;
                if may_send(sent, now) {
                    counted += 1;
                    connection.sent = now;
                    connection.write(message)?;
                    sent += 1;
                }
            }
        }
        Ok(if matches!(limit, Limit::Requests(_)) { received } else { counted })
    }
}

impl Connection {
    fn send(&mut self, message: &[u8]) -> io::Result<()> {
        self.sent = Instant::now();
        self.write(message)
    }

    /// Writes at once: a message is far smaller than the send buffer, which never holds a second
    /// one.
    fn write(&mut self, message: &[u8]) -> io::Result<()> {
        self.back = 0;
        self.stream.write_all(message)
    }

    /// Whether the answer is complete. Events are edge-triggered, so this reads until the answer is
    /// complete (no more than that is in flight) or no bytes are left.
    fn receive(&mut self, back: &mut [u8]) -> io::Result<bool> {
        while self.back < back.len() {
            match self.stream.read(&mut back[self.back..]) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(count) => self.back += count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }
}

/// Connects from one of several loopback addresses, because one has ports for 28,000 connections
/// only. Programs that hold many at once have different values of `group`, so that no two of them
/// search for ports at the same address.
fn connect(address: SocketAddr, number: u64, group: u64) -> io::Result<TcpStream> {
    const PER_SOURCE: u64 = 10_000;
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    if group > 0 || number >= PER_SOURCE {
        let source = Ipv4Addr::new(127, 0, 1 + group as u8, 1 + (number / PER_SOURCE) as u8);
        socket.bind(&SocketAddr::new(IpAddr::V4(source), 0).into())?;
    }
    socket.connect(&address.into())?;
    socket.set_tcp_nodelay(true)?;
    Ok(socket.into())
}
