//! Shared code of the tests: a runtime, a server with a few services, and a peer that sends raw
//! bytes.
// Helpers of tests unwrap as tests do.
#![allow(dead_code, unreachable_pub, missing_docs, clippy::unwrap_used)]

use std::io::Write;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use fiber_rpc::backoff::BackoffConfig;
use fiber_rpc::frame::{Decoded, Decoder, Frame, FrameLimits, HeaderRef, Kind, encode};
use fiber_rpc::handshake::{Windows, greeting};
use fiber_rpc::{
    CallContext, Channel, ChannelConfig, Dispatch, HealthConfig, Protocol, Server, ServerHandle,
    ServerLimits, Service, Status,
};
use fiber_runtime::net::{TcpListener, TcpSocket, TcpStream};
use fiber_runtime::sim::Sim;
use fiber_runtime::{JoinHandle, Runtime, time};

/// Starts a runtime.
pub fn start(builder: fiber_runtime::Builder) -> std::io::Result<Runtime> {
    // SAFETY: no fiber waits while it uses a thread-local.
    unsafe { builder.start() }
}

/// Runs `body` as a fiber of a fresh runtime.
pub fn run<T: Send + 'static>(workers: usize, body: impl FnOnce() -> T + Send + 'static) -> T {
    let runtime = start(Runtime::builder().workers(workers)).unwrap();
    runtime.block_on(body)
}

/// Runs `body` on virtual time and simulated sockets. Only such a test may limit a duration, or
/// expect a step to happen before a short sleep or timeout ends.
pub fn simulate<T>(body: impl FnOnce() -> T) -> T {
    simulation(1).run(body)
}

pub const PROTOCOLS: [Protocol; 2] = [Protocol::Native, Protocol::Grpc];

/// Runs `body` as [`simulate`] does, once for each protocol.
pub fn simulate_both(body: impl Fn(Protocol)) {
    for protocol in PROTOCOLS {
        println!("with {protocol:?}");
        simulate(|| body(protocol));
    }
}

/// Returns the simulation of `seed`.
pub fn simulation(seed: u64) -> Sim {
    // SAFETY: no fiber waits while it uses a thread-local.
    unsafe { Sim::with_seed(seed) }
}

/// A deadline that a successful test never reaches.
pub fn soon() -> Instant {
    time::now() + Duration::from_secs(20)
}

pub fn millis(n: u64) -> Duration {
    Duration::from_millis(n)
}

/// Waits until `condition` holds, and fails the test if it does not in time.
pub fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = soon();
    while !condition() {
        assert!(time::now() < deadline, "never happened: {what}");
        time::sleep(millis(1));
    }
}

/// Returns a command that runs only the calling test, whose name the harness gives to its thread.
pub fn this_test_again() -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", std::thread::current().name().unwrap(), "--nocapture"]);
    command
}

/// Returns true in a process that runs only the calling test. In any other process it starts such
/// a process, asserts that the test passes there, and returns false.
#[track_caller]
pub fn alone() -> bool {
    const CHILD: &str = "FIBER_RPC_TEST_CHILD";

    if std::env::var_os(CHILD).is_some() {
        return true;
    }
    let output = this_test_again().env(CHILD, "1").output().unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    print!("{report}");
    eprint!("{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success() && report.contains(" 1 passed"), "{}", output.status);
    false
}

/// The service `test.Any`, raw bytes.
#[derive(Default)]
pub struct Any {
    pub one_ways: Arc<AtomicUsize>,
    pub started: Arc<AtomicUsize>,
    /// Replies of `make` that are complete.
    pub made: Arc<AtomicUsize>,
    /// Lets the calls of `wait` end.
    pub released: Arc<AtomicBool>,
    /// Calls that sleep now, and the highest number so far. The server's own count includes a call
    /// until its reply was sent.
    pub sleeping: Arc<AtomicUsize>,
    pub most_sleeping: Arc<AtomicUsize>,
}

impl Service for Any {
    fn name(&self) -> &str {
        "test.Any"
    }

    fn dispatch(&self, method: &str) -> Dispatch {
        match method {
            _ if method.starts_with("inline") => Dispatch::Inline,
            _ if method.starts_with("local") => Dispatch::Local,
            _ => Dispatch::Fiber,
        }
    }

    fn is_interruptible(&self, method: &str) -> bool {
        method != "sleep_on"
    }

    fn call(&self, cx: &CallContext, method: &str, payload: Bytes) -> Result<Bytes, Status> {
        self.started.fetch_add(1, Ordering::SeqCst);
        match method {
            "echo" | "inline_echo" | "local_echo" => Ok(payload),
            // The payload is a number of milliseconds.
            "sleep" | "sleep_on" | "inline_sleep" => {
                let text = String::from_utf8(payload.to_vec()).unwrap();
                let sleeping = self.sleeping.fetch_add(1, Ordering::SeqCst) + 1;
                self.most_sleeping.fetch_max(sleeping, Ordering::SeqCst);
                time::sleep(millis(text.parse().unwrap()));
                self.sleeping.fetch_sub(1, Ordering::SeqCst);
                Ok(payload)
            }
            "wait" => {
                while !self.released.load(Ordering::SeqCst) {
                    time::sleep(millis(1));
                }
                Ok(payload)
            }
            // The payload is a number of bytes.
            "make" | "inline_make" => {
                let text = String::from_utf8(payload.to_vec()).unwrap();
                let reply = pattern(text.parse().unwrap());
                self.made.fetch_add(1, Ordering::SeqCst);
                Ok(Bytes::from(reply))
            }
            "note" | "inline_note" => {
                assert!(cx.is_one_way());
                self.one_ways.fetch_add(1, Ordering::SeqCst);
                Ok(Bytes::new())
            }
            "remaining" => {
                let left = cx.remaining().map_or(0, |left| left.as_millis() as u64);
                Ok(Bytes::from(left.to_string()))
            }
            "panic" | "inline_panic" => panic!("this service panics when it is told to"),
            "refuse" => Err(Status::application("not today")),
            _ => Err(Status::unknown_method(self.name(), method)),
        }
    }
}

pub const ANY: &str = "test.Any";

/// Bytes that show when a part is missing or moved. Unoptimised code takes seconds to compute
/// megabytes, so one block is repeated. Its length is a prime, which no size of a part matches.
pub fn pattern(len: usize) -> Vec<u8> {
    static BLOCK: LazyLock<Vec<u8>> =
        LazyLock::new(|| (0..100_003_u32).map(|i| (i.wrapping_mul(2_654_435_761) >> 24) as u8).collect());
    let mut bytes = Vec::with_capacity(len);
    while bytes.len() < len {
        bytes.extend_from_slice(&BLOCK[..BLOCK.len().min(len - bytes.len())]);
    }
    bytes
}

/// Any port of a loopback address that no other test has. So no other test takes a port that was
/// closed, and no channel of another test reconnects to it.
pub fn any_address() -> SocketAddr {
    static NEXT: AtomicU16 = AtomicU16::new(1);
    if fiber_runtime::sim::is_simulated() {
        return localhost();
    }
    let [high, low] = NEXT.fetch_add(1, Ordering::Relaxed).to_be_bytes();
    SocketAddr::from(([127, 3, high, low], 0))
}

/// Any port of the address that the name `localhost` has.
pub fn localhost() -> SocketAddr {
    "127.0.0.1:0".parse().unwrap()
}

pub fn serve(limits: ServerLimits) -> ServerHandle {
    Server::builder().service(Any::default()).limits(limits).bind(any_address()).unwrap().spawn()
}

/// As [`serve`], with a function that lets the calls of `wait` end.
pub fn serve_waiting(limits: ServerLimits) -> (ServerHandle, impl Fn()) {
    let service = Any::default();
    let released = Arc::clone(&service.released);
    let server = Server::builder().service(service).limits(limits).bind(any_address()).unwrap().spawn();
    (server, move || released.store(true, Ordering::SeqCst))
}

/// A server at an address that another one had. A child process of another test holds a copy of
/// the old listener until its `exec`.
pub fn serve_again(address: SocketAddr) -> ServerHandle {
    let deadline = soon();
    loop {
        match Server::builder().service(Any::default()).bind(address) {
            Ok(server) => return server.spawn(),
            Err(error) if error.kind() == std::io::ErrorKind::AddrInUse && time::now() < deadline => {
                time::sleep(millis(1));
            }
            Err(error) => panic!("cannot listen at {address} again: {error}"),
        }
    }
}

/// A connection that has sent nothing yet.
pub fn connect(server: &ServerHandle) -> TcpStream {
    let stream = TcpStream::connect(server.local_addr()).unwrap();
    stream.set_nodelay(true).unwrap();
    stream
}

/// Checks that `server` serves a normal peer.
pub fn answers(server: &ServerHandle) {
    let channel = Channel::new(server.local_addr(), patient());
    assert_eq!(channel.call(ANY, "echo", Bytes::from("honest"), soon()).unwrap(), "honest");
    channel.close();
}

/// Intervals of milliseconds instead of seconds.
pub fn quick() -> ChannelConfig {
    ChannelConfig {
        health: HealthConfig {
            heartbeat_interval: millis(60),
            probe_interval: millis(50),
            ping_timeout: millis(50),
            max_failures: 3,
        },
        backoff: BackoffConfig { initial: millis(5), max: millis(40) },
        connect_timeout: millis(500),
        seed: Some(1),
        ..ChannelConfig::default()
    }
}

/// As [`quick`], but with the default timeouts: on a busy machine a greeting or an answer may
/// take longer than `quick` waits.
pub fn patient() -> ChannelConfig {
    let ChannelConfig { health, connect_timeout, .. } = ChannelConfig::default();
    ChannelConfig { health, connect_timeout, ..quick() }
}

pub fn channel(server: &ServerHandle) -> Channel {
    Channel::new(server.local_addr(), ChannelConfig::default())
}

/// The default settings with another protocol.
pub fn speaking(protocol: Protocol) -> ChannelConfig {
    ChannelConfig { protocol, ..ChannelConfig::default() }
}

/// A peer that greets the next channel and then neither reads nor writes, until the result is
/// dropped.
pub fn greet_and_stop(listener: &TcpListener) -> JoinHandle<RawPeer> {
    let listener = listener.try_clone().unwrap();
    fiber_runtime::spawn(move || RawPeer::over(listener.accept().unwrap().0))
}

/// A peer that sends raw bytes, to a server or (accepted) to a channel.
pub struct RawPeer {
    pub stream: TcpStream,
    decoder: Decoder,
}

impl RawPeer {
    /// A client that has greeted the server.
    pub fn connect(address: SocketAddr) -> RawPeer {
        let mut peer = RawPeer::silent(TcpStream::connect(address).unwrap());
        peer.send(&hello());
        let frame = peer.receive().expect("the server answers a greeting");
        assert_eq!(frame.header.kind(), Some(Kind::Hello), "{frame:?}");
        peer
    }

    /// A client at this address of the loopback network, which has sent nothing yet.
    pub fn silent_from(source: &str, address: SocketAddr) -> RawPeer {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(SocketAddr::new(source.parse().unwrap(), 0)).unwrap();
        RawPeer::silent(socket.connect(address, Some(soon())).unwrap())
    }

    /// A client at the loopback address `source`, which has greeted the server.
    pub fn connect_from(source: &str, address: SocketAddr) -> RawPeer {
        let mut peer = RawPeer::silent_from(source, address);
        peer.send(&hello());
        assert_eq!(peer.receive().unwrap().header.kind(), Some(Kind::Hello));
        peer
    }

    /// A server that has accepted a channel's connection, and greeted it.
    pub fn over(stream: TcpStream) -> RawPeer {
        let mut peer = RawPeer::silent(stream);
        let frame = peer.receive().expect("the channel greets");
        assert_eq!(frame.header.kind(), Some(Kind::Hello), "{frame:?}");
        peer.send(&hello());
        peer
    }

    /// A peer that has sent nothing yet.
    pub fn silent(stream: TcpStream) -> RawPeer {
        stream.set_nodelay(true).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        RawPeer { stream, decoder: Decoder::new(FrameLimits::default()) }
    }

    pub fn send(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).unwrap();
    }

    /// Returns the next frame that is not padding, `None` at the end of the stream or a reset.
    pub fn receive(&mut self) -> Option<Frame> {
        loop {
            match self.decoder.next_frame().unwrap() {
                Some(Decoded::Frame(frame)) if frame.header.kind() == Some(Kind::Padding) => continue,
                Some(Decoded::Frame(frame)) => return Some(frame),
                Some(Decoded::Begin(_) | Decoded::Skipped { .. }) => continue,
                Some(Decoded::Oversize(header)) => panic!("oversize frame: {header:?}"),
                None => {}
            }
            match self.decoder.read_from(&mut self.stream) {
                Ok(0) => return None,
                Ok(_) => {}
                Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => return None,
                Err(error) => panic!("read failed: {error}"),
            }
        }
    }

    /// Answers pings, and nothing else, until `done`.
    pub fn answer_pings_until(&mut self, done: impl Fn() -> bool) {
        while !done() {
            self.stream.set_read_timeout(Some(millis(5))).unwrap();
            match self.decoder.next_frame().unwrap() {
                Some(Decoded::Frame(frame)) if frame.header.kind() == Some(Kind::Ping) => {
                    self.send(&crate::support::frame(&HeaderRef::new(Kind::Pong, frame.header.call_id), b""));
                }
                Some(_) => {}
                None => match self.decoder.read_from(&mut self.stream) {
                    Ok(0) => return,
                    Err(error) if error.kind() != std::io::ErrorKind::TimedOut => return,
                    _ => {}
                },
            }
        }
    }

    /// The next frame that is not a ping or a pong.
    pub fn receive_call(&mut self) -> Option<Frame> {
        loop {
            let frame = self.receive()?;
            if !matches!(frame.header.kind(), Some(Kind::Ping | Kind::Pong)) {
                return Some(frame);
            }
        }
    }
}

/// The bytes of a greeting.
pub fn hello() -> Vec<u8> {
    let payload = greeting(FrameLimits::default(), Windows::default());
    let header = HeaderRef { args_size: payload.len() as u64, ..HeaderRef::new(Kind::Hello, 0) };
    frame(&header, &payload)
}

/// The bytes of a request to `test.Any`.
pub fn request(call_id: u64, method: &str, payload: &[u8]) -> Vec<u8> {
    let header = HeaderRef {
        service_name: ANY.as_bytes(),
        method_name: method.as_bytes(),
        args_size: payload.len() as u64,
        ..HeaderRef::new(Kind::Request, call_id)
    };
    frame(&header, payload)
}

pub fn frame(header: &HeaderRef<'_>, payload: &[u8]) -> Vec<u8> {
    let mut out = BytesMut::new();
    encode(header, payload, &mut out);
    out.to_vec()
}

/// The bytes of a successful reply.
pub fn response(call_id: u64, payload: &[u8]) -> Vec<u8> {
    frame(&HeaderRef { args_size: payload.len() as u64, ..HeaderRef::new(Kind::Response, call_id) }, payload)
}
