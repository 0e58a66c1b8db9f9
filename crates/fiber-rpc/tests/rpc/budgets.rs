//! Everything that is counted for a peer is released, whatever the peer does: bytes of arguments,
//! credit of streams, memory.

use std::io::Write;
use std::net::Shutdown;
use std::time::Duration;

use bytes::Bytes;
use fiber_rpc::frame::{Decoder, FrameLimits, HeaderRef, Kind, flags};
use fiber_rpc::intercept::{IncomingCall, Interceptor, Next};
use fiber_rpc::metadata::MetadataEntry;
use fiber_rpc::stream::Windows;
use fiber_rpc::{
    CallContext, CallError, Caller, Channel, ChannelConfig, ClientStream, Code, Compression, Incoming,
    MethodKind, NotSent, Outgoing, Request, Server, ServerLimits, Service, Status,
};
use fiber_runtime::time;

use crate::support::*;

const SERVICE: &str = "test.Budgets";

struct Budgets;

impl Service for Budgets {
    fn name(&self) -> &str {
        SERVICE
    }

    fn is_interruptible(&self, _: &str) -> bool {
        true
    }

    fn method_kind(&self, method: &str) -> MethodKind {
        if method == "metadata" { MethodKind::Unary } else { MethodKind::Bidirectional }
    }

    fn call(&self, cx: &CallContext, _method: &str, payload: Bytes) -> Result<Bytes, Status> {
        cx.reply_metadata("long", vec![7; 20_000]);
        Ok(payload)
    }

    fn stream(
        &self,
        _cx: &CallContext,
        method: &str,
        mut incoming: Incoming,
        outgoing: Outgoing,
    ) -> Result<(), Status> {
        match method {
            "large" => outgoing.send(vec![1; 16 << 20])?,
            // Takes one message and keeps it.
            "keep" => {
                let _message = incoming.recv()?;
                time::sleep(Duration::from_secs(3600));
            }
            _ => {}
        }
        while let Some(message) = incoming.recv()? {
            outgoing.send(message)?;
        }
        Ok(())
    }
}

fn open(channel: &Channel, method: &'static str) -> ClientStream {
    let deadline = time::now() + Duration::from_secs(5);
    channel.open(Request::new(SERVICE, method, Bytes::new(), deadline)).expect("there is a connection")
}

fn echoes(channel: &Channel) {
    let mut stream = open(channel, "echo");
    stream.sender.send("hi").expect("there is credit");
    assert_eq!(stream.receiver.recv().expect("it answers").expect("with a message"), "hi");
    stream.sender.finish().expect("it is open");
}

/// The first part of a request of 50 MiB.
fn beginning(call_id: u64) -> Vec<u8> {
    let header = HeaderRef {
        service_name: ANY.as_bytes(),
        method_name: b"echo",
        args_size: 1,
        flags: flags::MORE,
        message_size: 50 << 20,
        ..HeaderRef::new(Kind::Request, call_id)
    };
    frame(&header, b"x")
}

#[test]
fn number_of_an_arriving_request_cannot_be_used_again() {
    run(1, || {
        for payload in [b"tiny".to_vec(), pattern(40_000)] {
            let server = serve(ServerLimits::default());
            let mut peer = RawPeer::connect(server.local_addr());
            peer.send(&beginning(5));
            eventually("it is counted", || server.stats().call_bytes == 50 << 20);
            peer.send(&request(5, "echo", &payload));
            let answer = peer.receive_call().unwrap();
            assert_eq!(answer.header.kind(), Some(Kind::GoAway), "{answer:?}");
            drop(peer);
            eventually("nothing stays reserved", || server.stats().call_bytes == 0);
            server.shutdown(soon());
        }
    });
}

#[test]
fn parts_larger_than_announced_are_refused_without_overflow() {
    let mut decoder = Decoder::new(FrameLimits::default());
    decoder.extend(&beginning(5));
    while decoder.next_frame().unwrap().is_some() {}
    // Data, call 5, MORE, with a size that overflows: the encoder of this crate never writes it.
    let mut head = vec![3 << 3];
    let mut size = u64::MAX - 50;
    while size >= 128 {
        head.push(size as u8 | 128);
        size >>= 7;
    }
    head.push(size as u8);
    head.extend([7 << 3, 5, 8 << 3, 8, 14 << 3, 1]);
    decoder.extend(&[head.len() as u8]);
    decoder.extend(&head);
    decoder.next_frame().unwrap_err();
}

#[test]
fn cancelled_long_message_gives_its_credit_back() {
    run(1, || {
        let server = Server::builder().service(Budgets).bind(any_address()).unwrap().spawn();
        let channel = Channel::new(server.local_addr(), patient());
        for _ in 0..4 {
            let stream = open(&channel, "large");
            eventually("it runs", || server.stats().calls_running == 1);
            drop(stream);
            eventually("it is over", || server.stats().calls_running == 0);
            echoes(&channel);
        }
        assert_eq!(channel.stats().connects, 1);
        server.shutdown(soon());
    });
}

/// Refuses every call of the method "refused", after a delay.
struct Refuse;

impl Interceptor for Refuse {
    fn intercept(&self, call: &mut IncomingCall<'_>, next: Next<'_>) -> Result<Bytes, Status> {
        if call.method() == "refused" {
            time::sleep(millis(20));
            return Err(Status::application("not this one"));
        }
        next.run(call)
    }
}

#[test]
fn refused_stream_gives_back_the_credit_of_what_had_arrived() {
    simulate(|| {
        let windows = Windows { stream: 256 << 10, connection: 512 << 10 };
        let limits = ServerLimits { windows, ..ServerLimits::default() };
        let builder = Server::builder().service(Budgets).interceptor(Refuse).limits(limits);
        let server = builder.bind(any_address()).unwrap().spawn();
        let channel = Channel::new(server.local_addr(), patient());
        for _ in 0..10 {
            let mut stream = open(&channel, "refused");
            stream.sender.send(vec![1; 100_000]).unwrap();
            let error = stream.receiver.recv().unwrap_err();
            assert_eq!(error.status().map(Status::code), Some(Code::Application), "{error}");
        }
        echoes(&channel);
        server.shutdown(soon());
    });
}

#[test]
fn metadata_that_the_peer_does_not_take_costs_its_call_only() {
    run(1, || {
        let mut limits = ServerLimits::default();
        limits.frame.max_header = 1000;
        let server = Server::builder().service(Budgets).limits(limits).bind(any_address()).unwrap().spawn();
        let channel = Channel::new(server.local_addr(), patient());
        let error = channel.call(SERVICE, "metadata", Bytes::from("a"), soon()).unwrap_err();
        assert_eq!(error.status().map(Status::code), Some(Code::Internal), "{error}");
        // The other direction: the caller knows the server's limit from the greeting.
        let options = fiber_rpc::CallOptions::new(soon()).metadata("long", vec![7; 1000]);
        let error = channel.unary(Request::new(SERVICE, "metadata", "a", options)).unwrap_err();
        let too_large = |reason: &NotSent| matches!(reason, NotSent::TooLarge { limit: 1000, .. });
        assert!(matches!(&error, CallError::NotSent { reason, .. } if too_large(reason)), "{error}");
        echoes(&channel);
        assert_eq!(channel.stats().connects, 1);
        server.shutdown(soon());
    });
}

#[test]
fn announced_sizes_do_not_make_the_window_wrap() {
    run(1, || {
        let server = Server::builder().service(Budgets).bind(any_address()).unwrap().spawn();
        let stream = |call_id| HeaderRef {
            service_name: SERVICE.as_bytes(),
            method_name: b"keep",
            flags: flags::STREAM,
            ..HeaderRef::new(Kind::Request, call_id)
        };
        let data = |call_id, size: usize| {
            let header = HeaderRef { args_size: size as u64, ..HeaderRef::new(Kind::Data, call_id) };
            frame(&header, &vec![0; size])
        };
        // Almost 2^64: an overflowing addition would reduce the held amount.
        let announcement = |call_id| HeaderRef {
            flags: flags::MORE,
            message_size: u64::MAX - 100_000,
            ..HeaderRef::new(Kind::Data, call_id)
        };
        let mut peer = RawPeer::connect(server.local_addr());
        for call_id in 1..=100 {
            let round = [
                frame(&stream(call_id), b""),
                data(call_id, 100_000),
                frame(&announcement(1000 + call_id), b""),
            ];
            // The server may have closed the connection.
            let _ = peer.stream.write_all(&round.concat());
        }
        let _ = peer.stream.shutdown(Shutdown::Write);
        let away =
            std::iter::from_fn(|| peer.receive()).find(|frame| frame.header.kind() == Some(Kind::GoAway));
        let text = away.expect("it is told why").header.status_message;
        assert!(String::from_utf8_lossy(&text).contains("window"), "{text:?}");

        // The same in one frame, after a message that was taken.
        let mut peer = RawPeer::connect(server.local_addr());
        peer.send(&[frame(&stream(1), b""), data(1, 100)].concat());
        eventually("it runs", || server.stats().calls_running == 1);
        time::sleep(millis(20));
        // Data of call 1 with a payload of 2^64 - 1 bytes: the encoder of this crate never writes
        // it.
        let head = [&[3 << 3][..], &[0xff; 9], &[1, 7 << 3, 1, 8 << 3, 8]].concat();
        peer.send(&[&[head.len() as u8], &head[..]].concat());
        let away =
            std::iter::from_fn(|| peer.receive()).find(|frame| frame.header.kind() == Some(Kind::GoAway));
        assert!(away.is_some(), "it is told why");
        eventually("nothing is left", || server.stats().calls_running == 0);
        server.shutdown(soon());
    });
}

#[test]
fn metadata_counts_as_memory_of_its_call() {
    simulate(|| {
        let server = serve(ServerLimits::default());
        let mut peer = RawPeer::connect(server.local_addr());
        // 4 KB on the wire.
        let metadata = vec![MetadataEntry::default(); 1300];
        let header = HeaderRef {
            service_name: ANY.as_bytes(),
            method_name: b"sleep",
            args_size: 3,
            metadata: &metadata,
            ..HeaderRef::new(Kind::Request, 1)
        };
        peer.send(&frame(&header, b"200"));
        eventually("it is counted", || server.stats().call_bytes >= 1300 * size_of::<MetadataEntry>());
        assert_eq!(peer.receive_call().unwrap().payload, "200");
        eventually("it is given back", || server.stats().call_bytes == 0);
        server.shutdown(soon());
    });
}

#[test]
fn compressed_messages_of_streams_count_as_large_as_they_were() {
    run(1, || {
        let limits = ServerLimits { max_call_bytes_per_connection: 4 << 20, ..ServerLimits::default() };
        let server = Server::builder().service(Budgets).limits(limits).bind(any_address()).unwrap().spawn();
        let config = ChannelConfig { compression: Compression::Zstd, ..patient() };
        let channel = Channel::new(server.local_addr(), config);
        // A few hundred bytes each, which the server decompresses to a megabyte.
        let streams: Vec<_> = (0..20)
            .map(|_| {
                let stream = channel
                    .open(Request::new(SERVICE, "keep", Bytes::new(), soon()))
                    .expect("there is a connection");
                stream.sender.send(vec![0; 1 << 20]).unwrap();
                stream
            })
            .collect();
        eventually("four fit", || server.stats().overloaded == 16);
        assert_eq!((server.stats().calls_running, server.stats().call_bytes), (4, 4 << 20));
        drop(streams);
        eventually("they are given back", || server.stats().call_bytes == 0);
        server.shutdown(soon());
    });
}
