//! The protocol byte by byte: golden frames of every kind, and a whole conversation with a server.
//! Each is cut short at every byte and damaged in every bit.
//!
//! The golden bytes were made by another encoder than the one under test.
use std::net::Shutdown;

use crate::support::*;
use bytes::Bytes;
use fiber_rpc::frame::{Decoded, Decoder, Frame, FrameError, FrameLimits, HeaderRef, Kind, flags};
use fiber_rpc::handshake::{Windows, greeting};
use fiber_rpc::metadata::MetadataEntry;
use fiber_rpc::{
    CallContext, Caller, Channel, ClientStream, Code, Incoming, MethodKind, Outgoing, Request, Server,
    ServerLimits, Service, Status,
};
use fiber_runtime::net::{TcpListener, TcpStream};
use fiber_runtime::{spawn, time};
use moon_testkit::effort::few_or_all;
use prost::Message;

fn unhex(text: &str) -> Vec<u8> {
    (0..text.len() / 2).map(|i| u8::from_str_radix(&text[2 * i..2 * i + 2], 16).unwrap()).collect()
}

/// A frame: its name, its header, its payload, its bytes.
type Golden = (&'static str, HeaderRef<'static>, &'static [u8], &'static str);

const CALL: HeaderRef<'static> =
    HeaderRef { service_name: b"moon.echo.Echo", method_name: b"Echo", ..HeaderRef::new(Kind::Request, 0) };

static METADATA: [MetadataEntry; 2] = [
    MetadataEntry { name: Bytes::from_static(b"tenant"), value: Bytes::from_static(b"blue") },
    MetadataEntry { name: Bytes::from_static(b"k"), value: Bytes::new() },
];

/// One frame of each kind, and of each field.
fn golden() -> Vec<Golden> {
    let new = HeaderRef::new;
    vec![
        (
            "request",
            HeaderRef { call_id: 300, deadline_us: 1_500_000, ..CALL },
            b"hello",
            "1f0a0e6d6f6f6e2e6563686f2e4563686f12044563686f180538ac0248e0c65b68656c6c6f",
        ),
        (
            "request with metadata and trace context",
            HeaderRef { call_id: 1, trace_context: b"trace", metadata: &METADATA, ..CALL },
            b"",
            "360a0e6d6f6f6e2e6563686f2e4563686f12044563686f3801620574726163658a010e0a0674656e616e741204626c75658a01030a016b",
        ),
        (
            "request that opens a stream",
            HeaderRef { call_id: 2, flags: flags::STREAM, ..CALL },
            b"",
            "1a0a0e6d6f6f6e2e6563686f2e4563686f12044563686f38027002",
        ),
        (
            "first part of a message",
            HeaderRef { call_id: 3, flags: flags::MORE, message_size: 10, ..CALL },
            b"hello",
            "1e0a0e6d6f6f6e2e6563686f2e4563686f12044563686f180538037001780a68656c6c6f",
        ),
        ("last part of a message", new(Kind::Data, 3), b"there", "061805380340087468657265"),
        (
            "compressed message of a stream",
            HeaderRef { compression: 1, original_size: 1000, ..new(Kind::Data, 2) },
            b"\x01\x02",
            "0b180228e8073001380240080102",
        ),
        ("response", new(Kind::Response, 300), b"hi", "07180238ac0240016869"),
        (
            "refusal",
            HeaderRef {
                status_code: 5,
                status_message: b"busy",
                not_started: true,
                ..new(Kind::Response, 300)
            },
            b"",
            "0f38ac02400150055a04627573796801",
        ),
        (
            "one-way call",
            HeaderRef { method_name: b"Note", kind: Kind::OneWay, ..CALL },
            b"!",
            "1a0a0e6d6f6f6e2e6563686f2e4563686f12044e6f74651801400221",
        ),
        ("ping", new(Kind::Ping, 7), b"", "0438074003"),
        ("pong", new(Kind::Pong, 7), b"", "0438074004"),
        (
            "go away",
            HeaderRef { status_code: 6, status_message: b"stopping", ..new(Kind::GoAway, 0) },
            b"",
            "0e400550065a0873746f7070696e67",
        ),
        ("cancel", new(Kind::Cancel, 300), b"", "0538ac024006"),
        ("end", new(Kind::End, 2), b"", "0438024009"),
        (
            "window of a stream",
            HeaderRef { credit: 65_536, ..new(Kind::Window, 2) },
            b"",
            "093802400a8001808004",
        ),
        (
            "window of the connection",
            HeaderRef { credit: 1 << 20, ..new(Kind::Window, 0) },
            b"",
            "07400a8001808040",
        ),
        ("padding", new(Kind::Padding, 0), b"\0\0\0", "041803400b000000"),
    ]
}

const LIMITS: FrameLimits = FrameLimits { max_header: 1 << 10, max_payload: 64 << 20 };

/// Returns all frames of `bytes`, and the error after which there are no more. It checks that the
/// decoder takes little memory, because no input here is longer than a few hundred bytes.
fn decode(bytes: &[u8]) -> (Vec<Decoded>, Option<FrameError>) {
    let mut decoder = Decoder::new(LIMITS);
    let (mut source, mut frames) = (bytes, Vec::new());
    loop {
        loop {
            let decoded = decoder.next_frame();
            assert!(decoder.capacity() <= (1 << 20) + (128 << 10), "{} bytes held", decoder.capacity());
            match decoded {
                Ok(Some(decoded)) => frames.push(decoded),
                Ok(None) => break,
                Err(error) => return (frames, Some(error)),
            }
        }
        if decoder.read_from(&mut source).unwrap() == 0 {
            return (frames, None);
        }
    }
}

#[test]
fn every_kind_of_frame_has_its_golden_bytes_and_is_decoded_from_them() {
    for (what, header, payload, hex) in golden() {
        let header = HeaderRef { args_size: payload.len() as u64, ..header };
        assert_eq!(frame(&header, payload), unhex(hex), "{what}");
        // A message in parts is a frame only when it is complete.
        if header.flags & flags::MORE != 0 {
            continue;
        }
        let (frames, error) = decode(&unhex(hex));
        assert_eq!(error, None, "{what}");
        let [Decoded::Frame(Frame { header: found, payload: bytes })] = &frames[..] else {
            panic!("{what}: {frames:?}");
        };
        assert_eq!(found.kind(), Some(header.kind), "{what}");
        assert_eq!((found.call_id, &bytes[..]), (header.call_id, payload), "{what}");
        assert_eq!(frame(&HeaderRef { metadata: &found.metadata, ..header }, bytes), unhex(hex), "{what}");
    }
    let kinds: std::collections::HashSet<Kind> = golden().iter().map(|golden| golden.1.kind).collect();
    assert_eq!(kinds.len(), 11, "every kind but the greeting, which has a test of its own: {kinds:?}");
}

/// The document for authors of other clients and servers.
const DOCUMENT: &str = include_str!("../../docs/rpc-protocol.md");

#[test]
fn document_shows_the_golden_bytes_and_every_number() {
    let mut lines: Vec<_> =
        golden().iter().map(|(what, _, _, hex)| format!("| {what} | `{hex}` |")).collect();
    lines.extend((0..).map_while(Kind::from_wire).map(|kind| format!("| {} | {kind:?} | ", kind.to_wire())));
    lines.extend((0..=12).map(|number| format!("| {number} | {} |", Code::from_wire(number))));
    for line in lines {
        assert!(DOCUMENT.contains(&line), "docs/rpc-protocol.md has no line {line}");
    }
}

/// `moon.echo.Echo` of the document.
struct Echo;

impl Service for Echo {
    fn name(&self) -> &str {
        "moon.echo.Echo"
    }

    fn method_kind(&self, _method: &str) -> MethodKind {
        MethodKind::Bidirectional
    }

    fn call(&self, _cx: &CallContext, _method: &str, payload: Bytes) -> Result<Bytes, Status> {
        Ok(payload)
    }

    fn stream(&self, _: &CallContext, _: &str, incoming: Incoming, outgoing: Outgoing) -> Result<(), Status> {
        echo(incoming, &outgoing)
    }
}

fn echo(mut incoming: Incoming, outgoing: &Outgoing) -> Result<(), Status> {
    while let Some(message) = incoming.recv()? {
        outgoing.send(message)?;
    }
    Ok(())
}

#[test]
fn conversation_of_the_document_takes_place() {
    run(1, || {
        let server = Server::builder().service(Echo).bind(any_address()).unwrap().spawn();
        let mut client = RawPeer::silent(TcpStream::connect(server.local_addr()).unwrap());
        let lines = DOCUMENT.split("## A conversation").nth(1).unwrap().split("```").nth(1).unwrap();
        let mut said = 0;
        for (side, bytes) in lines.lines().filter_map(|line| line.split_once(' ')) {
            said += 1;
            if side == "client" {
                client.send(&unhex(bytes));
                continue;
            }
            let Frame { header, payload } = client.receive().unwrap();
            if bytes == "Hello" {
                assert_eq!(header.kind(), Some(Kind::Hello));
            } else {
                assert_eq!(
                    [header.encode_length_delimited_to_vec(), payload.to_vec()].concat(),
                    unhex(bytes)
                );
            }
        }
        assert_eq!(said, 11);
        server.shutdown(soon());
    });
}

#[test]
fn greeting_has_its_golden_bytes() {
    let software = concat!("moon fiber-rpc/", env!("CARGO_PKG_VERSION"));
    let windows = Windows { stream: 256 << 10, connection: 4 << 20 };
    let limits = FrameLimits { max_header: 8 << 10, max_payload: 128 << 20 };
    let mut expected = unhex("0d4d4f4f4e10011801208040288080804030808010388080800240074a");
    expected.push(software.len() as u8);
    expected.extend(software.bytes());
    assert_eq!(greeting(limits, windows), expected);
}

#[test]
fn parts_of_a_message_are_joined_around_other_frames() {
    let [first, last, ping] = ["first part of a message", "last part of a message", "ping"]
        .map(|name| unhex(golden().into_iter().find(|golden| golden.0 == name).unwrap().3));
    let (frames, error) = decode(&[first, ping, last].concat());
    assert_eq!(error, None);
    let whole: Vec<_> = frames
        .iter()
        .filter_map(|decoded| match decoded {
            Decoded::Frame(frame) => Some((frame.header.kind(), frame.payload.clone())),
            _ => None,
        })
        .collect();
    let expected = [(Some(Kind::Ping), Bytes::new()), (Some(Kind::Request), Bytes::from("hellothere"))];
    assert_eq!(whole, expected);
}

#[test]
fn no_truncation_of_any_kind_is_a_frame_or_an_error() {
    for (what, _, _, hex) in golden() {
        let bytes = unhex(hex);
        for length in 0..bytes.len() {
            let (frames, error) = decode(&bytes[..length]);
            let whole = frames.iter().filter(|decoded| matches!(decoded, Decoded::Frame(_))).count();
            assert_eq!((whole, error), (0, None), "{what} cut to {length} bytes waits for the rest");
        }
    }
}

#[test]
fn every_flipped_bit_of_every_kind_is_a_frame_or_an_error_and_takes_no_memory() {
    let (mut errors, mut frames) = (0, 0);
    for (_, _, _, hex) in golden() {
        let bytes = unhex(hex);
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            // `decode` checks the memory; the test also checks that it returns.
            let (found, error) = decode(&damaged);
            errors += usize::from(error.is_some());
            frames += usize::from(!found.is_empty());
        }
    }
    assert!(errors > 100 && frames > 100, "{errors} errors and {frames} frames: the damage did not matter");
}

/// Unary methods as in [`Any`], and a stream that echoes.
struct Streams(Any);

impl Service for Streams {
    fn name(&self) -> &str {
        ANY
    }

    fn method_kind(&self, method: &str) -> MethodKind {
        if method == "both" { MethodKind::Bidirectional } else { MethodKind::Unary }
    }

    fn call(&self, cx: &CallContext, method: &str, payload: Bytes) -> Result<Bytes, Status> {
        self.0.call(cx, method, payload)
    }

    fn stream(
        &self,
        _cx: &CallContext,
        _method: &str,
        incoming: Incoming,
        outgoing: Outgoing,
    ) -> Result<(), Status> {
        echo(incoming, &outgoing)
    }
}

/// Returns all kinds of frames that clients send, in one connection.
fn conversation() -> Vec<u8> {
    let open = |id, flags| HeaderRef {
        service_name: ANY.as_bytes(),
        method_name: b"both",
        flags,
        ..HeaderRef::new(Kind::Request, id)
    };
    let data = |id, payload: &[u8]| {
        frame(&HeaderRef { args_size: payload.len() as u64, ..HeaderRef::new(Kind::Data, id) }, payload)
    };
    let part =
        HeaderRef { flags: flags::MORE, message_size: 6, args_size: 3, ..HeaderRef::new(Kind::Data, 2) };
    [
        hello(),
        request(1, "echo", b"unary"),
        frame(&open(2, flags::STREAM), b""),
        data(2, b"one"),
        frame(&part, b"two"),
        frame(&HeaderRef::new(Kind::Ping, 9), b""),
        data(2, b"two"),
        frame(&HeaderRef { credit: 1000, ..HeaderRef::new(Kind::Window, 2) }, b""),
        frame(&HeaderRef { credit: 1000, ..HeaderRef::new(Kind::Window, 0) }, b""),
        frame(&HeaderRef::new(Kind::End, 2), b""),
        frame(&open(3, flags::STREAM), b""),
        frame(&HeaderRef::new(Kind::Cancel, 3), b""),
    ]
    .concat()
}

/// Sends each of `inputs` in a connection of its own to one server. The server must end all of
/// them, hold nothing afterwards, and still work.
fn survive(inputs: impl Iterator<Item = Vec<u8>> + Send + 'static) {
    run(2, move || {
        let limits = ServerLimits { frame_timeout: millis(2000), ..ServerLimits::default() };
        let service = Streams(Any::default());
        let server = Server::builder().service(service).limits(limits).bind(any_address()).unwrap().spawn();
        for bytes in inputs {
            let mut peer = RawPeer::silent(TcpStream::connect(server.local_addr()).unwrap());
            peer.send(&bytes);
            peer.stream.shutdown(Shutdown::Write).unwrap();
            // A read waits for 20 s at most, and fails the test then.
            while peer.receive().is_some() {}
        }
        eventually("nothing is held", || {
            let stats = server.stats();
            (stats.connections, stats.calls_running, stats.call_bytes) == (0, 0, 0)
        });
        let mut fresh = RawPeer::connect(server.local_addr());
        fresh.send(&request(1, "echo", b"still here"));
        assert_eq!(fresh.receive_call().unwrap().payload, "still here");
        server.shutdown(soon());
    });
}

#[test]
fn conversation_makes_sense_to_the_server() {
    run(1, || {
        let server = Server::builder().service(Streams(Any::default())).bind(any_address()).unwrap().spawn();
        let mut peer = RawPeer::silent(TcpStream::connect(server.local_addr()).unwrap());
        peer.send(&conversation());
        let mut seen = Vec::new();
        while seen.len() < 6 {
            let frame = peer.receive().unwrap();
            seen.push((frame.header.call_id, frame.header.kind().unwrap(), frame.payload.to_vec()));
        }
        for expected in [
            (1, Kind::Response, b"unary".to_vec()),
            (2, Kind::Data, b"one".to_vec()),
            (2, Kind::Data, b"twotwo".to_vec()),
            (2, Kind::Response, Vec::new()),
            (9, Kind::Pong, Vec::new()),
        ] {
            assert!(seen.contains(&expected), "no {expected:?} in {seen:?}");
        }
        server.shutdown(soon());
    });
}

#[test]
fn no_truncated_conversation_harms_the_server() {
    let whole = conversation();
    survive((0..whole.len()).map(move |length| whole[..length].to_vec()));
}

/// Returns every bit of `bytes` in a thorough run, and otherwise every ninth one.
fn bits_to_flip(bytes: &[u8]) -> impl Iterator<Item = usize> + use<> {
    (0..bytes.len() * 8).step_by(few_or_all(9, 1))
}

#[test]
fn no_flipped_bit_of_a_conversation_harms_the_server() {
    let whole = conversation();
    survive(bits_to_flip(&whole).map(move |bit| {
        let mut damaged = whole.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        damaged
    }));
}

/// Returns all kinds of frames that servers send, to a client whose first call is unary and whose
/// second one is a stream.
fn answers() -> Vec<u8> {
    let data = |payload: &[u8]| {
        frame(&HeaderRef { args_size: payload.len() as u64, ..HeaderRef::new(Kind::Data, 2) }, payload)
    };
    let part =
        HeaderRef { flags: flags::MORE, message_size: 6, args_size: 3, ..HeaderRef::new(Kind::Data, 2) };
    let end = HeaderRef { metadata: &METADATA, ..HeaderRef::new(Kind::Response, 2) };
    let away = HeaderRef { status_code: 6, status_message: b"stopping", ..HeaderRef::new(Kind::GoAway, 0) };
    [
        data(b"one"),
        frame(&part, b"two"),
        frame(&HeaderRef::new(Kind::Pong, 9), b""),
        data(b"two"),
        response(1, b"unary"),
        frame(&HeaderRef { credit: 1000, ..HeaderRef::new(Kind::Window, 2) }, b""),
        frame(&HeaderRef { credit: 1000, ..HeaderRef::new(Kind::Window, 0) }, b""),
        frame(&part, b"two"),
        frame(&HeaderRef::new(Kind::Cancel, 2), b""),
        frame(&end, b""),
        frame(&away, b""),
    ]
    .concat()
}

/// Answers two calls of a channel with each of `inputs`, and nothing else. Both calls must end.
/// Returns how many succeeded.
fn hear(inputs: impl Iterator<Item = Vec<u8>> + Send + 'static) -> usize {
    simulate(move || {
        let mut good = 0;
        for bytes in inputs {
            // One listener for each input, because the channel reconnects until it is closed.
            let listener = TcpListener::bind(any_address()).unwrap();
            let channel = Channel::new(listener.local_addr().unwrap(), patient());
            let begin = time::now();
            let unary = spawn({
                let channel = channel.clone();
                move || channel.call(ANY, "echo", Bytes::new(), soon()).is_ok()
            });
            let mut peer = RawPeer::over(listener.accept().unwrap().0);
            peer.receive_call().unwrap();
            let request = Request::new(ANY, "both", Bytes::new(), soon());
            let ClientStream { sender, mut receiver } = channel.open(request).unwrap();
            peer.receive_call().unwrap();
            peer.send(&bytes);
            peer.stream.shutdown(Shutdown::Write).unwrap();
            while let Ok(Some(_)) = receiver.recv() {}
            good += usize::from(unary.join().unwrap()) + usize::from(receiver.recv().is_ok());
            assert!(time::now() - begin < millis(15_000), "{bytes:x?} held its client up");
            drop(sender);
            channel.close();
        }
        good
    })
}

#[test]
fn no_truncated_or_flipped_answer_harms_the_client() {
    let whole = answers();
    assert_eq!(hear(std::iter::once(whole.clone())), 2, "they make sense");
    let cut = whole.clone();
    hear((0..whole.len()).map(move |length| cut[..length].to_vec()));
    hear(bits_to_flip(&whole).map(move |bit| {
        let mut damaged = whole.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        damaged
    }));
}

/// A fuzz target found this: with two calls of one number, the table lost the first one, a stream
/// that could never be ended.
#[test]
fn number_of_a_running_call_cannot_be_given_to_another() {
    run(2, || {
        let server = Server::builder().service(Streams(Any::default())).bind(any_address()).unwrap().spawn();
        let mut peer = RawPeer::connect(server.local_addr());
        let stream = HeaderRef {
            service_name: ANY.as_bytes(),
            method_name: b"both",
            flags: flags::STREAM,
            ..HeaderRef::new(Kind::Request, 1)
        };
        peer.send(&[frame(&stream, b""), request(1, "echo", b"")].concat());
        let away = loop {
            let frame = peer.receive_call().unwrap();
            if frame.header.kind() == Some(Kind::GoAway) {
                break frame;
            }
            // The first answer may be the end of the stream; nothing succeeds.
            assert_ne!(frame.header.status_code, 0, "{frame:?}");
        };
        let text = String::from_utf8_lossy(&away.header.status_message).into_owned();
        assert!(text.contains("the number 1, which is that of a running one"), "{text}");
        while let Some(frame) = peer.receive() {
            assert_ne!(frame.header.status_code, 0, "{frame:?}");
        }
        eventually("both calls are gone", || {
            let stats = server.stats();
            (stats.connections, stats.calls_running) == (0, 0)
        });
        server.shutdown(soon());
    });
}

/// A stream without a number is in no table, so the end of the connection does not reach it.
#[test]
fn one_way_call_opens_no_stream() {
    run(2, || {
        let server = Server::builder().service(Streams(Any::default())).bind(any_address()).unwrap().spawn();
        let mut peer = RawPeer::connect(server.local_addr());
        let stream = HeaderRef {
            service_name: ANY.as_bytes(),
            method_name: b"both",
            flags: flags::STREAM,
            ..HeaderRef::new(Kind::OneWay, 0)
        };
        peer.send(&[frame(&stream, b""), request(1, "echo", b"answered")].concat());
        assert_eq!(peer.receive_call().unwrap().payload, "answered");
        drop(peer);
        eventually("nothing is left of it", || {
            let stats = server.stats();
            (stats.connections, stats.calls_running) == (0, 0)
        });
        server.shutdown(soon());
    });
}
