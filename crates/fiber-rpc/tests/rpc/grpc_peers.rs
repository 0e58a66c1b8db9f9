//! Peers that send raw HTTP/2: bad clients of a server, and servers that fail a channel's calls.

use std::io::{Read, Write};
use std::net::Shutdown;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use fiber_rpc::{
    CallError, Caller, Channel, ChannelConfig, Code, Protocol, Request, Server, ServerHandle, ServerLimits,
    Status, Unknown,
};
use fiber_runtime::net::{TcpListener, TcpStream};
use fiber_runtime::sim::network;
use fiber_runtime::{random, spawn, time};

use crate::grpc::{TALK, grpc, start};
use crate::support::{
    ANY, Any, connect, eventually, localhost, millis, simulate, simulation, soon, speaking,
};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GO_AWAY: u8 = 7;
const WINDOW: u8 = 8;
const CONTINUATION: u8 = 9;

const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

const REFUSED_STREAM: u32 = 7;
const CANCEL: u32 = 8;
const ENHANCE_YOUR_CALM: u32 = 11;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Encodes short headers without any table.
fn block(headers: &[(&str, &str)]) -> Vec<u8> {
    let text = |text: &str| [&[text.len() as u8], text.as_bytes()].concat();
    headers.iter().flat_map(|(name, value)| [vec![0], text(name), text(value)].concat()).collect()
}

fn head(stream: u32, service: &str, method: &str, more: &[(&str, &str)]) -> Vec<u8> {
    let path = format!("/{service}/{method}");
    let fixed =
        [(":method", "POST"), (":scheme", "http"), (":path", &path), ("content-type", "application/grpc")];
    frame(HEADERS, END_HEADERS, stream, &block(&[&fixed, more].concat()))
}

fn message(flag: u8, payload: &[u8]) -> Vec<u8> {
    [&[flag], &(payload.len() as u32).to_be_bytes()[..], payload].concat()
}

fn call(stream: u32, service: &str, method: &str, payload: &[u8]) -> Vec<u8> {
    [head(stream, service, method, &[]), frame(DATA, END_STREAM, stream, &message(0, payload))].concat()
}

/// The numbers of a client's first `count` streams.
fn streams(count: u32) -> impl Iterator<Item = u32> {
    (0..count).map(|number| 2 * number + 1)
}

struct Raw(TcpStream);

impl Raw {
    fn client(server: &ServerHandle) -> Raw {
        let mut peer = Raw(connect(server));
        peer.send(&[PREFACE, &frame(SETTINGS, 0, 0, b"")].concat());
        peer.until(SETTINGS).unwrap();
        peer.send(&frame(SETTINGS, 1, 0, b""));
        peer
    }

    fn server(listener: &TcpListener) -> Raw {
        let mut peer = Raw(listener.accept().unwrap().0);
        peer.0.read_exact(&mut [0; PREFACE.len()]).unwrap();
        peer.send(&[frame(SETTINGS, 0, 0, b""), frame(SETTINGS, 1, 0, b"")].concat());
        peer
    }

    /// Returns whether the peer has taken the bytes.
    fn send(&mut self, bytes: &[u8]) -> bool {
        self.0.write_all(bytes).is_ok()
    }

    /// Returns the stream and the payload of the next frame of this kind; `None` at the end.
    fn until(&mut self, kind: u8) -> Option<(u32, Vec<u8>)> {
        loop {
            let mut header = [0; 9];
            self.0.read_exact(&mut header).ok()?;
            let [a, b, c, found, _, stream @ ..] = header;
            let mut payload = vec![0; u32::from_be_bytes([0, a, b, c]) as usize];
            self.0.read_exact(&mut payload).ok()?;
            if found == kind {
                return Some((u32::from_be_bytes(stream), payload));
            }
        }
    }

    /// Returns the error code of the next reset or go-away.
    fn error(&mut self, kind: u8) -> u32 {
        u32::from_be_bytes(
            *self.until(kind).unwrap().1[if kind == GO_AWAY { 4 } else { 0 }..].first_chunk().unwrap(),
        )
    }
}

fn limited(limits: ServerLimits) -> ServerHandle {
    start(Server::builder().limits(limits)).0
}

/// Checks that the server holds nothing for a peer that has gone, and serves another one.
fn recovers(server: &ServerHandle) {
    eventually("the peer is forgotten", || {
        let stats = server.stats();
        (stats.connections, stats.calls_running, stats.call_bytes) == (0, 0, 0)
    });
    assert_eq!(grpc(server).call(ANY, "echo", "honest".into(), soon()).unwrap(), "honest");
}

#[test]
fn streams_beyond_the_limit_are_refused_and_very_many_end_the_connection() {
    simulate(|| {
        let server = limited(ServerLimits { max_calls_per_connection: 10, ..ServerLimits::default() });
        let mut peer = Raw::client(&server);
        peer.send(&streams(11).flat_map(|stream| call(stream, TALK, "wait", b"")).collect::<Vec<_>>());
        assert_eq!((peer.error(RESET), server.stats().calls_running), (REFUSED_STREAM, 10));
        peer.send(
            &streams(1500).skip(11).flat_map(|stream| head(stream, TALK, "wait", &[])).collect::<Vec<_>>(),
        );
        assert_eq!((peer.error(GO_AWAY), server.stats().calls), (ENHANCE_YOUR_CALM, 10));
        recovers(&server);
    });
}

#[test]
fn flood_of_resets_ends_the_connection_and_runs_no_handler() {
    simulate(|| {
        let server = limited(ServerLimits::default());
        let mut peer = Raw::client(&server);
        let pair = |stream| {
            [call(stream, ANY, "echo", b""), frame(RESET, 0, stream, &CANCEL.to_be_bytes())].concat()
        };
        peer.send(&streams(5000).flat_map(pair).collect::<Vec<_>>());
        assert_eq!(peer.error(GO_AWAY), ENHANCE_YOUR_CALM);
        // A read can end between a request and its reset.
        assert!(server.stats().calls < 10 && server.stats().malformed == 1, "{:?}", server.stats());
        recovers(&server);
    });
}

#[test]
fn handlers_of_calls_that_were_reset_still_count() {
    simulate(|| {
        let server = limited(ServerLimits { max_calls_per_connection: 10, ..ServerLimits::default() });
        let mut peer = Raw::client(&server);
        for stream in streams(100) {
            peer.send(&call(stream, ANY, "sleep_on", b"5000"));
            time::sleep(millis(10));
            peer.send(&frame(RESET, 0, stream, &CANCEL.to_be_bytes()));
        }
        assert_eq!((server.stats().calls_running, server.stats().overloaded), (10, 90));
    });
}

#[test]
fn large_headers_fail_their_call_and_endless_ones_end_the_connection() {
    simulate(|| {
        let server = limited(ServerLimits::default());
        let mut peer = Raw::client(&server);
        let value = "v".repeat(100);
        peer.send(&head(1, ANY, "echo", &[("name", &*value); 80]));
        assert_eq!(peer.until(HEADERS).unwrap().0, 1);
        peer.send(&frame(HEADERS, 0, 3, &block(&[(":method", "POST")])));
        peer.send(&frame(CONTINUATION, 0, 3, &block(&[("name", &*value); 100])).repeat(20));
        assert_ne!(peer.error(GO_AWAY), 0);
        assert_eq!(server.stats().calls, 0);
        recovers(&server);
    });
}

#[test]
fn malformed_requests_are_answered_at_once_and_reach_no_handler() {
    // 64 KiB of zeros, whose last four bytes claim 10.
    let mut bomb = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    bomb.write_all(&vec![0; 64 << 10]).unwrap();
    let mut bomb = bomb.finish().unwrap();
    *bomb.last_chunk_mut().unwrap() = 10_u32.to_le_bytes();
    let gzip = &[("grpc-encoding", "gzip")][..];
    let cases = [
        (&[][..], vec![0, 0xff, 0xff, 0xff, 0xff], 0, Code::InvalidArgument),
        (&[], Vec::new(), END_STREAM, Code::Internal),
        (&[], vec![0, 0], END_STREAM, Code::Internal),
        (&[], message(0, b"cut")[..6].to_vec(), END_STREAM, Code::Internal),
        (&[], message(0, b"one").repeat(2), 0, Code::Internal),
        (&[], message(1, b"no encoding"), END_STREAM, Code::Internal),
        (gzip, message(1, b"\0\0\0\0"), END_STREAM, Code::Internal),
        (gzip, message(1, &bomb), END_STREAM, Code::InvalidArgument),
        (&[("grpc-encoding", "snappy")], Vec::new(), 0, Code::UnknownMethod),
        (&[("grpc-timeout", "soon")], Vec::new(), 0, Code::Internal),
    ];
    for (headers, data, flags, code) in cases {
        simulate(|| {
            let service = Any::default();
            let started = service.started.clone();
            let server = Server::builder().service(service).bind(localhost()).unwrap().spawn();
            let mut peer = Raw::client(&server);
            let began = time::now();
            peer.send(&[head(1, ANY, "echo", headers), frame(DATA, flags, 1, &data)].concat());
            peer.until(HEADERS).unwrap();
            let reports = server.metrics().unwrap().read();
            let counted: u64 =
                reports.iter().map(|it| it.count(fiber_rpc::metrics::Outcome::Status(code))).sum();
            assert_eq!((counted, started.load(Ordering::SeqCst)), (1, 0), "{headers:?} {data:?}");
            assert!(time::now() - began < millis(100));
        });
    }
}

#[test]
fn requests_that_never_end_count_for_the_limits_and_time_out() {
    simulate(|| {
        let server =
            limited(ServerLimits { max_call_bytes_per_connection: 1 << 20, ..ServerLimits::default() });
        let mut peer = Raw::client(&server);
        for stream in streams(100) {
            peer.send(
                &[
                    head(stream, ANY, "echo", &[]),
                    frame(DATA, 0, stream, &message(0, &vec![0; 100_000])[..9]),
                ]
                .concat(),
            );
        }
        time::sleep(millis(100));
        assert_eq!((server.stats().overloaded, server.stats().call_bytes / 100_000), (90, 10));
        time::sleep(Duration::from_secs(35));
        assert_eq!((server.stats().connections, server.stats().call_bytes), (1, 0));
    });
}

#[test]
fn message_of_a_stream_that_lacks_its_last_byte_counts_and_times_out() {
    simulate(|| {
        let server = limited(ServerLimits::default());
        let mut peer = Raw::client(&server);
        peer.send(&[head(1, TALK, "echo", &[]), frame(DATA, 0, 1, &message(0, &[0; 1000])[..1004])].concat());
        time::sleep(millis(100));
        assert_eq!((server.stats().calls_running, server.stats().call_bytes), (1, 1000));
        time::sleep(Duration::from_secs(35));
        assert_eq!((server.stats().calls_running, server.stats().call_bytes), (0, 0));
    });
}

#[test]
fn peer_that_takes_no_replies_gets_no_more_calls_and_is_disconnected() {
    // It grants no window, or it grants all and does not read its socket.
    for grants in [false, true] {
        simulate(|| {
            let server = limited(ServerLimits::default());
            let mut peer = Raw::client(&server);
            if grants {
                peer.send(&frame(SETTINGS, 0, 0, &[0, 4, 0x7f, 0, 0, 0]));
                peer.send(&frame(WINDOW, 0, 0, &[0x7f, 0, 0, 0]));
            }
            let calls = streams(1000).flat_map(|stream| call(stream, ANY, "inline_make", b"100000"));
            peer.send(&calls.collect::<Vec<_>>());
            time::sleep(Duration::from_secs(20));
            let stats = server.stats();
            assert!(stats.calls < 60 && (4 << 20..6 << 20).contains(&stats.call_bytes), "{stats:?}");
            recovers(&server);
        });
    }
}

#[test]
fn flood_of_pings_from_a_peer_that_does_not_read_is_not_read_either() {
    simulate(|| {
        let server = limited(ServerLimits::default());
        let mut peer = Raw::client(&server);
        let pings = frame(PING, 0, 0, &[0; 8]).repeat(4000);
        let taken = (0..1000).take_while(|_| peer.send(&pings)).count();
        assert!(taken * pings.len() < 2 << 20, "{taken}");
        recovers(&server);
    });
}

#[test]
fn unread_streams_do_not_stop_the_one_that_is_read() {
    simulate(|| {
        let server = limited(ServerLimits::default());
        let mut peer = Raw::client(&server);
        peer.send(&frame(WINDOW, 0, 0, &[0x7f, 0, 0, 0]));
        streams(100).for_each(|stream| _ = peer.send(&head(stream, TALK, "flood", &[])));
        peer.send(&frame(WINDOW, 0, 199, &[0x7f, 0, 0, 0]));
        peer.0.set_read_deadline(Some(soon()));
        let mut read = 0;
        while read < 10 << 20 {
            let (stream, data) = peer.until(DATA).unwrap();
            read += if stream == 199 { data.len() } else { 0 };
        }
        assert!(server.stats().call_bytes < 100 * (80 << 10), "{:?}", server.stats());
        drop(peer);
        recovers(&server);
    });
}

#[test]
fn silent_peers_are_disconnected() {
    simulate(|| {
        let server = limited(ServerLimits::default());
        let (mut greeted, mut half) = (Raw::client(&server), Raw(connect(&server)));
        let began = time::now();
        half.send(&PREFACE[..10]);
        assert_eq!((half.until(GO_AWAY), (time::now() - began).as_secs()), (None, 10));
        assert_eq!(greeted.error(GO_AWAY), 0);
        assert!((120..130).contains(&(time::now() - began).as_secs()));
        recovers(&server);
    });
}

#[test]
fn damaged_frames_leave_nothing_behind() {
    let session = [
        call(1, ANY, "echo", b"hello"),
        head(3, TALK, "echo", &[("grpc-timeout", "1S"), ("key-bin", "YQ")]),
        frame(DATA, 0, 3, &message(0, b"one").repeat(3)),
        head(5, TALK, "flood", &[]),
        frame(WINDOW, 0, 5, &[0, 1, 0, 0]),
        frame(RESET, 0, 5, &CANCEL.to_be_bytes()),
        frame(DATA, END_STREAM, 3, &message(0, b"two")),
    ];
    simulation(1).run(|| {
        let server = limited(ServerLimits::default());
        for _ in 0..300 {
            let mut peer = Raw::client(&server);
            for part in &session {
                let mut part = part.clone();
                if random().is_multiple_of(4) {
                    let at = random() as usize % part.len();
                    part[at] ^= 1 << (random() % 8);
                }
                peer.send(&part);
                time::sleep(millis(random() % 3));
            }
        }
        assert!(server.stats().malformed > 10 && server.stats().calls > 300, "{:?}", server.stats());
        recovers(&server);
    });
}

/// Returns how a call ends if the server answers its request with `answer`, and then closes.
fn answered_with(answer: Vec<u8>) -> CallError {
    simulate(|| {
        let listener = TcpListener::bind(localhost()).unwrap();
        let channel = Channel::new(listener.local_addr().unwrap(), speaking(Protocol::Grpc));
        let pending = channel.call_async(Request::new(ANY, "echo", "hello", soon()));
        let mut peer = Raw::server(&listener);
        drop(listener);
        peer.until(DATA).unwrap();
        peer.send(&answer);
        time::sleep(millis(100));
        drop(peer);
        pending.wait().unwrap_err()
    })
}

#[test]
fn call_is_not_executed_only_if_http2_promises_that() {
    let reset = |reason: u32| frame(RESET, 0, 1, &reason.to_be_bytes());
    let go_away = |last| frame(GO_AWAY, 0, 0, &[0, 0, 0, last, 0, 0, 0, 0]);
    let answer = |flags, headers: &[_]| frame(HEADERS, END_HEADERS | flags, 1, &block(headers));
    let opening = answer(0, &[(":status", "200"), ("content-type", "application/grpc")]);
    for refusal in [reset(REFUSED_STREAM), go_away(0)] {
        assert!(answered_with(refusal).is_not_executed());
    }
    let unknown = |answer| match answered_with(answer) {
        CallError::OutcomeUnknown { reason, .. } => reason,
        error => panic!("{error}"),
    };
    assert!(matches!(unknown(Vec::new()), Unknown::ConnectionLost { .. }));
    assert!(matches!(unknown(go_away(1)), Unknown::ConnectionLost { .. }));
    assert!(matches!(unknown(reset(CANCEL)), Unknown::Reset { .. }));
    assert!(matches!(unknown([&opening[..], &reset(REFUSED_STREAM)].concat()), Unknown::Reset { .. }));
    let without_status = [opening.clone(), frame(DATA, END_STREAM, 1, &message(0, b"hello"))].concat();
    assert!(matches!(unknown(without_status), Unknown::BadReply { .. }));
    let without_reply = [opening, answer(END_STREAM, &[("grpc-status", "0")])].concat();
    assert!(matches!(unknown(without_reply), Unknown::BadReply { .. }));
    for headers in [&[(":status", "503")][..], &[(":status", "200"), ("grpc-status", "14")]] {
        let error = answered_with(answer(END_STREAM, headers));
        assert!(error.status().unwrap().code() == Code::Unavailable && !error.is_not_executed(), "{error}");
    }
}

#[test]
fn go_away_counts_even_if_the_server_closes_right_after_it() {
    for is_in_flight in [false, true] {
        simulate(|| {
            network::set_latency(millis(1)..=millis(1));
            let listener = TcpListener::bind(localhost()).unwrap();
            let next = limited(ServerLimits::default());
            let target = format!("{},{}", listener.local_addr().unwrap(), next.local_addr());
            let channel = Channel::to(target.parse().unwrap(), speaking(Protocol::Grpc));
            channel.connect();
            let mut peer = Raw::server(&listener);
            drop(listener);
            let call = || channel.call_async(Request::new(ANY, "echo", "hello", soon()));
            let early = is_in_flight.then(call);
            time::sleep(millis(100));
            peer.send(&frame(GO_AWAY, 0, 0, &[0; 8]));
            peer.0.shutdown(Shutdown::Write).unwrap();
            time::sleep(millis(2));
            assert_eq!(early.unwrap_or_else(call).wait().unwrap().payload, "hello");
        });
    }
}

#[test]
fn status_with_long_details_arrives() {
    let details = block(&[("stack-trace", &*"v".repeat(100)); 100]);
    let answer = [
        frame(HEADERS, END_STREAM, 1, &block(&[(":status", "200")])),
        frame(CONTINUATION, 0, 1, &details).repeat(20),
        frame(CONTINUATION, END_HEADERS, 1, &block(&[("grpc-status", "5")])),
    ];
    assert_eq!(answered_with(answer.concat()), Status::new(Code::NotFound, "").into());
}

#[test]
fn failure_carries_the_metadata_of_its_handler() {
    simulate(|| {
        let server = limited(ServerLimits::default());
        // The status comes alone, or after headers.
        for (payload, frames) in [("", 1), ("header", 2)] {
            let mut peer = Raw::client(&server);
            peer.send(&call(1, TALK, "fail_with_details", payload.as_bytes()));
            let (_, trailers) = (0..frames).map(|_| peer.until(HEADERS).unwrap()).last().unwrap();
            // "a: 0" in the Huffman code of HPACK.
            assert!(trailers.windows(4).any(|it| it == [0x81, 0x1f, 0x81, 0x07]), "{trailers:x?}");
        }
    });
}

#[test]
fn channel_finds_a_silent_server_without_sending_pings() {
    simulate(|| {
        let listener = TcpListener::bind(localhost()).unwrap();
        let config = ChannelConfig { protocol: Protocol::Grpc, ..ChannelConfig::lan() };
        let channel = Channel::new(listener.local_addr().unwrap(), config);
        let server = spawn(move || Raw::server(&listener).until(PING));
        let error = channel.call(ANY, "echo", Bytes::new(), soon()).unwrap_err();
        assert!(error.to_string().contains("3 pings in a row") && !error.is_not_executed(), "{error}");
        assert_eq!(server.join().unwrap(), None);
    });
}
