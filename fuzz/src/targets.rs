//! The targets: each takes the bytes of one input, and returns unless the library is at fault.

use std::io::{Read, Write};
use std::net::SocketAddr;
use std::sync::OnceLock;
use std::time::Duration;

use bytes::BytesMut;
use fiber_rpc::frame::{Decoded, Decoder, FrameError, FrameLimits, Header, HeaderRef, Kind, encode, flags};
use fiber_rpc::handshake::{Windows, greeting};
use fiber_rpc::stream::{ClientStream, Incoming, Outgoing};
use fiber_rpc::{
    Bytes, CallContext, CallOptions, Caller, Channel, ChannelConfig, Dispatch, MethodKind, Request, Server,
    ServerLimits, Service, Status,
};
use fiber_runtime::net::{TcpListener, TcpStream};
use fiber_runtime::{Runtime, spawn, time};

/// Inputs are small, so whatever they announce, a decoder that holds more than this follows the
/// announcement. A message in progress may have 1 MiB, the second one half of that, the third a
/// third ...
const MAX_DECODER_MEMORY: usize = 8 << 20;
/// Nothing here waits for anything but this machine.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A payload may be much larger than what an input holds, so that memory taken for an announced
/// size would be seen.
const LIMITS: FrameLimits = FrameLimits { max_header: 1 << 10, max_payload: 8 << 20 };

/// The first byte says how the rest is cut. The frames must not depend on it, memory must not
/// follow what a header announces, and a header must survive being written again.
pub fn decoder(data: &[u8]) {
    let Some((&cuts, bytes)) = data.split_first() else { return };
    let mut decoder = Decoder::new(LIMITS);
    decoder.extend(bytes);
    let mut whole = Vec::new();
    let whole_end = drain(&mut decoder, &mut whole);

    let mut decoder = Decoder::new(LIMITS);
    let mut source = Portions { bytes, step: u32::from(cuts) };
    let mut cut = Vec::new();
    let cut_end = loop {
        let end = drain(&mut decoder, &mut cut);
        if end.is_some() {
            break end;
        }
        match decoder.read_from(&mut source) {
            Ok(0) => break None,
            Ok(_) => {}
            Err(error) => panic!("reading from memory failed: {error}"),
        }
    };
    assert_eq!((&whole, &whole_end), (&cut, &cut_end), "the frames depend on how the bytes are cut");

    for decoded in &whole {
        let header = match decoded {
            Decoded::Frame(frame) => &frame.header,
            Decoded::Begin(header) | Decoded::Oversize(header) => header,
            Decoded::Skipped { .. } => continue,
        };
        rewrite(header);
    }
}

/// The frames that are complete; `Some` is the error after which there are no more.
fn drain(decoder: &mut Decoder, into: &mut Vec<Decoded>) -> Option<FrameError> {
    loop {
        let decoded = decoder.next_frame();
        let held = decoder.capacity();
        assert!(held <= MAX_DECODER_MEMORY, "the decoder holds {held} bytes");
        match decoded {
            Ok(Some(decoded)) => into.push(decoded),
            Ok(None) => return None,
            Err(error) => return Some(error),
        }
    }
}

/// Bytes that come in portions of changing size.
/// It has its own generator, because the inputs of the corpus select their cuts by this sequence.
struct Portions<'a> {
    bytes: &'a [u8],
    step: u32,
}

impl Read for Portions<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        self.step = self.step.wrapping_mul(1_103_515_245).wrapping_add(12_345);
        let portion = 1 + (self.step >> 16) as usize % 61;
        let size = portion.min(self.bytes.len()).min(buffer.len());
        let (taken, rest) = self.bytes.split_at(size);
        buffer[..size].copy_from_slice(taken);
        self.bytes = rest;
        Ok(size)
    }
}

/// What a header says is the same after it was encoded and decoded.
fn rewrite(header: &Header) {
    let Some(kind) = header.kind() else { return };
    let again = HeaderRef {
        service_name: &header.service_name,
        method_name: &header.method_name,
        // The payload is not of interest here.
        args_size: 0,
        original_size: header.original_size,
        compression: header.compression,
        call_id: header.call_id,
        kind,
        deadline_us: header.deadline_us,
        status_code: header.status_code,
        status_message: &header.status_message,
        trace_context: &header.trace_context,
        not_started: header.not_started,
        // Nor is the rest of the message.
        flags: header.flags & !flags::MORE,
        message_size: header.message_size,
        credit: header.credit,
        metadata: &header.metadata,
    };
    // An empty message has no encoding as a frame.
    if again.encoded_len() == 0 {
        return;
    }
    let mut wire = BytesMut::new();
    encode(&again, b"", &mut wire);
    let mut decoder = Decoder::new(FrameLimits { max_header: 4 << 10, ..LIMITS });
    decoder.extend(&wire);
    match decoder.next_frame() {
        Ok(Some(Decoded::Frame(frame))) => {
            let flags = header.flags & !flags::MORE;
            assert_eq!(frame.header, Header { args_size: 0, flags, ..header.clone() });
        }
        other => panic!("{header:?} came back as {other:?}"),
    }
}

/// The bytes of one connection to a server, which then still answers another one.
pub fn server(data: &[u8]) {
    let bytes = data.to_vec();
    runtime().block_on(move || {
        let address = server_address();
        let mut peer = Peer::connect(address);
        peer.send_all_and_end(&greeted(&bytes));
        peer.read_to_end();

        let mut fresh = Peer::connect(address);
        fresh.send_all_and_end(&greeted(&request("echo", b"fresh")));
        let mut frames = Vec::new();
        let mut decoder = Decoder::new(LIMITS);
        decoder.extend(&fresh.read_to_end());
        assert_eq!(drain(&mut decoder, &mut frames), None, "the server's own frames are well-formed");
        let answered = frames.iter().any(|decoded| {
            matches!(decoded, Decoded::Frame(frame)
                if frame.header.kind() == Some(Kind::Response) && frame.payload == "fresh")
        });
        assert!(answered, "a fresh connection got {frames:?}");
    });
}

/// The bytes that a server sends to a channel with one call: the call ends, and so does the
/// channel.
pub fn client(data: &[u8]) {
    let bytes = data.to_vec();
    runtime().block_on(move || {
        let listener = TcpListener::bind(any_address()).expect("a port is free");
        let address = listener.local_addr().expect("the listener has an address");
        let hostile = spawn(move || {
            let mut peer = Peer::over(listener.accept().expect("the channel connects").0);
            peer.send_all_and_end(&greeted(&bytes));
            peer.read_to_end();
        });
        let channel = Channel::new(address, ChannelConfig { frame: LIMITS, ..ChannelConfig::default() });
        let began = time::now();
        // A call and a stream at once. Any outcome will do, as long as there is one.
        let streaming = spawn({
            let channel = channel.clone();
            move || use_stream(&channel)
        });
        let _ = channel.call(SERVICE, "echo", Bytes::from_static(b"payload"), began + TIMEOUT);
        streaming.join().expect("the stream ended");
        assert!(time::now() - began < TIMEOUT, "a call outlived its connection");
        channel.close();
        hostile.join().expect("the peer saw the end of the connection");
    });
}

/// Sends a few messages and takes whatever comes, until the end.
fn use_stream(channel: &Channel) {
    let request = Request::new(SERVICE, "both", "", CallOptions::within(TIMEOUT));
    let Ok(ClientStream { sender, mut receiver }) = channel.open(request) else { return };
    for payload in ["first", "", "third"] {
        if sender.send(payload).is_err() {
            break;
        }
    }
    // The call may have ended already.
    let _ = sender.finish();
    while let Ok(Some(_)) = receiver.recv() {}
}

/// As [`server`], with well-formed frames that the input describes: what they mean is in disorder,
/// not how they are written.
pub fn server_frames(data: &[u8]) {
    server(&frames(data));
}

/// As [`client`], with well-formed frames that the input describes.
pub fn client_frames(data: &[u8]) {
    client(&frames(data));
}

/// The most frames of one input. [`MAX_BYTES`] limits their payloads.
const MAX_FRAMES: usize = 200;
const MAX_BYTES: usize = 1 << 20;

/// The frames that `data` describes, a few bytes for each.
fn frames(data: &[u8]) -> Vec<u8> {
    let mut take = Take(data);
    let mut wire = BytesMut::new();
    let mut count = 0;
    while !take.0.is_empty() && count < MAX_FRAMES && wire.len() < MAX_BYTES {
        count += 1;
        let (kind, id, what) = (take.byte(), take.byte(), take.byte());
        let method = METHODS[usize::from(what) % METHODS.len()];
        let mut header = HeaderRef {
            service_name: if what & 0x08 == 0 { SERVICE.as_bytes() } else { b"" },
            method_name: method.as_bytes(),
            flags: u32::from(what >> 4 & 3),
            // Two calls in a row may well have the same number.
            ..HeaderRef::new(KINDS[usize::from(kind & 0x0f) % KINDS.len()], u64::from(id % 6))
        };
        let payload = if what & 0x80 == 0 { Vec::new() } else { take.payload() };
        header.args_size = payload.len() as u64;
        // The high bits ask for fields that most frames do not have.
        if kind & 0x10 != 0 {
            header.credit = take.number();
        }
        if kind & 0x20 != 0 {
            header.message_size = take.number();
        }
        if kind & 0x40 != 0 {
            header.compression = u32::from(take.byte() % 4);
            header.original_size = take.number();
        }
        if kind & 0x80 != 0 {
            header.deadline_us = take.number();
            header.status_code = u32::from(take.byte() % 10);
            header.not_started = header.deadline_us & 1 != 0;
        }
        if header.encoded_len() > 0 {
            encode(&header, &payload, &mut wire);
        }
    }
    wire.to_vec()
}

const KINDS: [Kind; 12] = [
    Kind::Request,
    Kind::Response,
    Kind::OneWay,
    Kind::Ping,
    Kind::Pong,
    Kind::GoAway,
    Kind::Cancel,
    Kind::Hello,
    Kind::Data,
    Kind::End,
    Kind::Window,
    Kind::Padding,
];

const METHODS: [&str; 8] = ["echo", "local", "both", "many", "sum", "refuse", "missing", "fiber"];

/// Takes an input apart; where it ends, everything is zero.
struct Take<'a>(&'a [u8]);

impl Take<'_> {
    fn byte(&mut self) -> u8 {
        let Some((&first, rest)) = self.0.split_first() else { return 0 };
        self.0 = rest;
        first
    }

    /// Small numbers, and those around powers of two.
    fn number(&mut self) -> u64 {
        let byte = self.byte();
        let power = 1u64 << (byte & 63);
        match byte >> 6 {
            0 => u64::from(byte),
            1 => power,
            2 => power - 1,
            _ => u64::MAX - power,
        }
    }

    /// Some bytes of the input, or many equal ones.
    fn payload(&mut self) -> Vec<u8> {
        let size = usize::from(self.byte());
        if size >= 0xf0 {
            return vec![self.byte(); (size - 0xef) * 10_000];
        }
        let (taken, rest) = self.0.split_at(size.min(self.0.len()));
        self.0 = rest;
        taken.to_vec()
    }
}

/// One worker: reader, writer and both peers take turns, so that a run depends on its input as much
/// as it can.
fn runtime() -> &'static Runtime {
    static RUNTIME: OnceLock<Runtime> = OnceLock::new();
    // SAFETY: no fiber waits while it uses a thread-local.
    RUNTIME.get_or_init(|| unsafe { Runtime::builder().workers(1).start() }.expect("the runtime starts"))
}

fn server_address() -> SocketAddr {
    static ADDRESS: OnceLock<SocketAddr> = OnceLock::new();
    *ADDRESS.get_or_init(|| {
        let limits = ServerLimits { frame: LIMITS, ..ServerLimits::default() };
        let server = Server::builder().service(Target).limits(limits).bind(any_address());
        server.expect("a port is free").spawn().local_addr()
    })
}

fn any_address() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 0))
}

/// The name of the service that the corpus calls.
pub const SERVICE: &str = "fuzz.Target";

/// Echoes in each of the three ways that a method can run.
struct Target;

impl Service for Target {
    fn name(&self) -> &str {
        SERVICE
    }

    fn dispatch(&self, method: &str) -> Dispatch {
        match method {
            "echo" => Dispatch::Inline,
            "local" => Dispatch::Local,
            _ => Dispatch::Fiber,
        }
    }

    fn method_kind(&self, method: &str) -> MethodKind {
        match method {
            "both" => MethodKind::Bidirectional,
            "many" => MethodKind::ServerStreaming,
            "sum" => MethodKind::ClientStreaming,
            _ => MethodKind::Unary,
        }
    }

    fn call(&self, _cx: &CallContext, method: &str, payload: Bytes) -> Result<Bytes, Status> {
        match method {
            "echo" | "local" | "fiber" => Ok(payload),
            "refuse" => Err(Status::application("as it was asked to")),
            _ => Err(Status::unknown_method(SERVICE, method)),
        }
    }

    fn stream(
        &self,
        _cx: &CallContext,
        method: &str,
        mut incoming: Incoming,
        outgoing: Outgoing,
    ) -> Result<(), Status> {
        match method {
            "both" => {
                while let Some(message) = incoming.recv()? {
                    outgoing.send(message)?;
                }
                Ok(())
            }
            "many" => {
                let message = incoming.recv()?.unwrap_or_default();
                (0..10).try_for_each(|_| outgoing.send(message.clone()))
            }
            "sum" => {
                let mut sum = 0;
                while let Some(message) = incoming.recv()? {
                    sum += message.len();
                }
                outgoing.send(sum.to_string())
            }
            _ => Err(Status::unknown_method(SERVICE, method)),
        }
    }
}

/// A greeting, then these bytes. What comes instead of a greeting is the business of the target for
/// decoders.
fn greeted(bytes: &[u8]) -> Vec<u8> {
    let payload = greeting(LIMITS, Windows::default());
    let header = HeaderRef { args_size: payload.len() as u64, ..HeaderRef::new(Kind::Hello, 0) };
    let mut wire = BytesMut::new();
    encode(&header, &payload, &mut wire);
    wire.extend_from_slice(bytes);
    wire.to_vec()
}

/// The bytes of a request to [`Target`].
fn request(method: &str, payload: &[u8]) -> Vec<u8> {
    let header = HeaderRef {
        service_name: SERVICE.as_bytes(),
        method_name: method.as_bytes(),
        args_size: payload.len() as u64,
        ..HeaderRef::new(Kind::Request, 1)
    };
    let mut wire = BytesMut::new();
    encode(&header, payload, &mut wire);
    wire.to_vec()
}

/// The other end of a connection, in bytes.
struct Peer(TcpStream);

impl Peer {
    fn connect(address: SocketAddr) -> Peer {
        Peer::over(TcpStream::connect(address).expect("the server listens"))
    }

    fn over(stream: TcpStream) -> Peer {
        // A fresh socket takes these.
        let _ = stream.set_nodelay(true);
        let _ = stream.set_read_timeout(Some(TIMEOUT));
        let _ = stream.set_write_timeout(Some(TIMEOUT));
        Peer(stream)
    }

    /// The other side may close before it has read everything.
    fn send_all_and_end(&mut self, bytes: &[u8]) {
        if self.0.write_all(bytes).is_ok() {
            let _ = self.0.shutdown(std::net::Shutdown::Write);
        }
    }

    /// Everything until the other side closes.
    fn read_to_end(&mut self) -> Vec<u8> {
        let mut received = Vec::new();
        match self.0.read_to_end(&mut received) {
            Err(error) if error.kind() == std::io::ErrorKind::TimedOut => {
                panic!("the connection is still open {TIMEOUT:?} after its end")
            }
            // A reset is an end as well.
            Ok(_) | Err(_) => received,
        }
    }
}
