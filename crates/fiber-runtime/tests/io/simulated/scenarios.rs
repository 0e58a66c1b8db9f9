//! One table of TCP scenarios, which have the same outcomes on Linux and in a simulation.
//!
//! No step depends on how long a packet travels: a step that needs a packet waits for its effect.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr};
use std::time::Duration;

use fiber_runtime::net::{TcpListener, TcpSocket, TcpStream};
use fiber_runtime::time;
use libc::{EADDRINUSE, EADDRNOTAVAIL, ECONNREFUSED, ECONNRESET, EPIPE};

use self::{End::*, Outcome::*, Reuse::*, Step::*};
use crate::common::{TIMEOUT, explore};

/// Each row has a name, the listener's option, the steps, and the outcomes of the steps that have
/// one. A scenario begins with a listener and one accepted connection.
#[rustfmt::skip]
const SCENARIOS: &[(&str, Reuse, &[Step], &[Outcome])] = &[
    ("a close delivers the send queue", Plain,
        &[Fill(Server), Close(Server), Drain(Client)], &[Complete, Done]),
    ("a half-close delivers the send queue in spite of input", Plain,
        &[Fill(Server), Shut(Server, Shutdown::Write), Ping(Client), AwaitInput(Server), Drain(Client)],
        &[Done, Complete, Done]),
    ("a close after the peer's FIN delivers the send queue", Plain,
        &[Shut(Client, Shutdown::Write), AwaitEnd(Server), Fill(Server), Close(Server), Drain(Client)],
        &[Complete, Done]),
    ("a FIN after the close leaves the send queue alone", Plain,
        &[Fill(Server), Close(Server), Shut(Client, Shutdown::Write), Drain(Client)], &[Complete, Done]),
    ("both ends half-close with full send queues", Plain,
        &[Fill(Server), Fill(Client), Shut(Server, Shutdown::Write), Shut(Client, Shutdown::Write),
            Drain(Client), Close(Client), Drain(Server)],
        &[Complete, Done, Complete, Done]),
    ("a close with unread input loses the send queue", Plain,
        &[Ping(Client), AwaitInput(Server), Fill(Server), Close(Server), AwaitEnd(Client), Drain(Client)],
        &[Done, Truncated, Failed(ECONNRESET)]),
    ("a close with unread input loses a queued FIN", Plain,
        &[Ping(Client), Shut(Client, Shutdown::Write), AwaitEnd(Server), Fill(Server),
            Shut(Server, Shutdown::Write), Close(Server), AwaitEnd(Client), Drain(Client)],
        &[Done, Truncated, Failed(ECONNRESET)]),
    ("input after a close loses the send queue", Plain,
        &[Fill(Server), Close(Server), Ping(Client), AwaitEnd(Client), Drain(Client), Ping(Client)],
        &[Done, Truncated, Failed(ECONNRESET), Failed(EPIPE)]),
    ("input after a full shutdown loses the send queue", Plain,
        &[Fill(Server), Shut(Server, Shutdown::Both), Ping(Client), AwaitEnd(Client), Drain(Client)],
        &[Done, Truncated, Failed(ECONNRESET)]),
    ("a linger of zero loses the send queue", Plain,
        &[Fill(Server), Abort(Server), AwaitEnd(Client), Drain(Client)], &[Truncated, Failed(ECONNRESET)]),
    ("a reset leaves the receive buffer readable", Plain,
        &[Ping(Server), AwaitInput(Client), Abort(Server), AwaitEnd(Client), Drain(Client)],
        &[Done, Complete, Failed(ECONNRESET)]),
    ("the reader's close resets a stalled writer", Plain,
        &[Fill(Server), AwaitInput(Client), Close(Client), AwaitReset(Server), Ping(Server), Ping(Server)],
        &[Failed(ECONNRESET), Failed(EPIPE)]),
    ("a reset after a FIN breaks the pipe", Plain,
        &[Close(Server), AwaitEnd(Client), Ping(Client), AwaitReset(Client), Ping(Client)],
        &[Done, Failed(EPIPE)]),
    ("a reset is reported while the last FIN is queued", Plain,
        &[Shut(Client, Shutdown::Write), AwaitEnd(Server), Fill(Server), Shut(Server, Shutdown::Write),
            AwaitInput(Client), Close(Client), AwaitReset(Server), Ping(Server)],
        &[Failed(ECONNRESET)]),
    ("a listener holds its port", Address,
        &[Bind(Server, Plain), Bind(Server, Address), Bind(Server, Port)], &[Failed(EADDRINUSE); 3]),
    ("listeners share a port with SO_REUSEPORT", Port, &[Bind(Server, Port), Listen], &[Done, Done]),
    ("a client's connection holds its port", Plain,
        &[Bind(Client, Plain), Bind(Client, Address)], &[Failed(EADDRINUSE); 2]),
    ("an accepted connection holds its port", Address,
        &[StopListening, Bind(Server, Plain), Bind(Server, Address), Listen],
        &[Failed(EADDRINUSE), Done, Done]),
    ("only one of two bound sockets may listen", Address,
        &[StopListening, Bind(Server, Address), Bind(Server, Address), Listen, Listen],
        &[Done, Done, Done, Failed(EADDRINUSE)]),
    ("a port without a listener refuses connections", Plain,
        &[StopListening, Connect], &[Failed(ECONNREFUSED)]),
    ("two connections cannot have the same addresses", Address,
        &[StopListening, Bind(Server, Address), ConnectToClient], &[Done, Failed(EADDRNOTAVAIL)]),
    ("a closed socket holds its port while it sends", Plain,
        &[StopListening, Fill(Server), Close(Server), Bind(Server, Plain)], &[Failed(EADDRINUSE)]),
    ("a port in TIME_WAIT needs SO_REUSEADDR", Address,
        &[StopListening, Close(Server), AwaitEnd(Client), Close(Client), Bind(Server, Plain),
            Bind(Server, Address), Listen],
        &[Failed(EADDRINUSE), Done, Done]),
    ("a port in TIME_WAIT needs SO_REUSEADDR on the old socket, too", Plain,
        &[StopListening, Shut(Server, Shutdown::Write), AwaitEnd(Client), Close(Client), AwaitEnd(Server),
            Close(Server), Bind(Server, Address)],
        &[Failed(EADDRINUSE)]),
    ("the end that closes second has no TIME_WAIT", Plain,
        &[StopListening, Close(Client), AwaitEnd(Server), Close(Server), AwaitFreePort, Listen], &[Done]),
    ("a reset frees the port of an open socket", Plain,
        &[StopListening, Abort(Client), AwaitFreePort, Listen], &[Done]),
    ("input frees the port of a closed socket", Plain,
        &[StopListening, Close(Server), Ping(Client), AwaitFreePort, Listen], &[Done, Done]),
];

#[derive(Clone, Copy, Debug)]
enum End {
    Client,
    Server,
}

/// No option, `SO_REUSEADDR` or `SO_REUSEPORT`.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Reuse {
    Plain,
    Address,
    Port,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// Writes one byte. Has an outcome.
    Ping(End),
    /// Writes until the send queue is full.
    Fill(End),
    /// Reads to the end. Has two outcomes: whether all bytes came, and how the stream ended.
    Drain(End),
    Shut(End, Shutdown),
    Close(End),
    /// Closes with a linger of zero.
    Abort(End),
    AwaitInput(End),
    /// Waits for a FIN or a reset, and reads nothing.
    AwaitEnd(End),
    AwaitReset(End),
    StopListening,
    /// Binds a new socket to the address of an end. Has an outcome.
    Bind(End, Reuse),
    /// Waits until a new socket without options has bound the server's address.
    AwaitFreePort,
    /// Listens on the newest bound socket. Has an outcome.
    Listen,
    /// Connects a new socket to the server's address. Has an outcome.
    Connect,
    /// Connects the newest bound socket to the client's address. Has an outcome.
    ConnectToClient,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Outcome {
    Done,
    Failed(i32),
    Complete,
    Truncated,
}

/// The sockets of a scenario. The arrays are indexed by [`End`].
struct Scene {
    name: &'static str,
    streams: [Option<TcpStream>; 2],
    addresses: [SocketAddr; 2],
    written: [usize; 2],
    listeners: Vec<TcpListener>,
    bound: Vec<TcpSocket>,
    outcomes: Vec<Outcome>,
}

impl Scene {
    fn new(name: &'static str, reuse: Reuse) -> Scene {
        // No other test uses this loopback address, so none takes a port that a scenario frees.
        let ip = Ipv4Addr::from_bits(0x7f80_0000 | std::process::id());
        let listener = bind((ip, 0).into(), reuse).unwrap().listen(1).unwrap();
        let client = socket(Plain).connect(listener.local_addr().unwrap(), None).unwrap();
        let streams = [client, listener.accept().unwrap().0];
        for stream in &streams {
            stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        }
        Scene {
            name,
            addresses: streams.each_ref().map(|stream| stream.local_addr().unwrap()),
            streams: streams.map(Some),
            written: [0; 2],
            listeners: vec![listener],
            bound: Vec::new(),
            outcomes: Vec::new(),
        }
    }

    fn take(&mut self, step: Step) {
        let [client, server] = self.addresses;
        match step {
            Ping(end) => {
                let result = self.stream(end).write(b"x");
                self.written[end as usize] += self.note(result).unwrap_or(0);
            }
            Fill(end) => self.written[end as usize] += fill(self.stream(end)),
            Drain(end) => {
                let mut bytes = Vec::new();
                let result = self.stream(end).read_to_end(&mut bytes);
                let is_complete = bytes.len() == self.written[1 - end as usize];
                self.outcomes.push(if is_complete { Complete } else { Truncated });
                self.note(result);
            }
            Shut(end, how) => self.stream(end).shutdown(how).unwrap(),
            Close(end) => self.streams[end as usize] = None,
            Abort(end) => {
                self.stream(end).set_linger(Some(Duration::ZERO)).unwrap();
                self.take(Close(end));
            }
            AwaitInput(end) => assert_eq!(self.stream(end).peek(&mut [0]).unwrap(), 1, "{}", self.name),
            AwaitEnd(end) => self.wait(step, || self.stream(end).is_peer_closed().then_some(())),
            AwaitReset(end) => self.wait(step, || self.stream(end).peer_addr().is_err().then_some(())),
            // A close alone would take effect late if another test has just forked.
            StopListening => self.listeners.remove(0).shutdown().unwrap(),
            Bind(end, reuse) => {
                let socket = self.note(bind(self.addresses[end as usize], reuse));
                self.bound.extend(socket);
            }
            AwaitFreePort => self.bound.push(self.wait(step, || bind(server, Plain).ok())),
            Listen => {
                let socket = self.bound.pop().expect(self.name);
                let listener = self.note(socket.listen(1));
                self.listeners.extend(listener);
            }
            Connect => drop(self.note(TcpStream::connect(server))),
            ConnectToClient => {
                let socket = self.bound.pop().expect(self.name);
                self.note(socket.connect(client, None));
            }
        }
    }

    fn stream(&self, end: End) -> &TcpStream {
        self.streams[end as usize].as_ref().unwrap()
    }

    fn note<T>(&mut self, result: io::Result<T>) -> Option<T> {
        self.outcomes.push(match &result {
            Ok(_) => Done,
            Err(error) => Failed(error.raw_os_error().unwrap_or_else(|| panic!("{}: {error}", self.name))),
        });
        result.ok()
    }

    /// Waits for a state. The deadline is shorter than TIME_WAIT.
    fn wait<T>(&self, step: Step, state: impl Fn() -> Option<T>) -> T {
        let deadline = time::now() + TIMEOUT;
        loop {
            if let Some(value) = state() {
                return value;
            }
            assert!(time::now() < deadline, "{}: {step:?} timed out", self.name);
            time::sleep(Duration::from_millis(1));
        }
    }
}

fn socket(reuse: Reuse) -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuse_address(reuse == Address).unwrap();
    socket.set_reuse_port(reuse == Port).unwrap();
    // A full send queue must not fit into the peer's buffer, whatever the kernel's defaults are.
    socket.set_send_buffer_size(200 << 10).unwrap();
    socket.set_recv_buffer_size(64 << 10).unwrap();
    socket
}

fn bind(address: SocketAddr, reuse: Reuse) -> io::Result<TcpSocket> {
    let socket = socket(reuse);
    socket.bind(address).map(|()| socket)
}

/// Writes until a write would wait, and returns the number of bytes.
fn fill(stream: &TcpStream) -> usize {
    let mut written = 0;
    loop {
        match stream.try_write_vectored(&[io::IoSlice::new(&[0; 16 << 10])]) {
            Ok(count) => written += count,
            Err(error) if error.kind() == ErrorKind::WouldBlock => return written,
            Err(error) => panic!("a write failed after {written} bytes: {error}"),
        }
    }
}

fn check_scenarios() {
    for &(name, reuse, steps, outcomes) in SCENARIOS {
        let mut scene = Scene::new(name, reuse);
        for &step in steps {
            scene.take(step);
        }
        assert_eq!(scene.outcomes, outcomes, "{name}");
    }
}

#[test]
fn linux_has_the_outcomes_of_the_table() {
    check_scenarios();
}

#[test]
fn simulation_has_the_outcomes_of_the_table() {
    explore(super::SEEDS, check_scenarios);
}
