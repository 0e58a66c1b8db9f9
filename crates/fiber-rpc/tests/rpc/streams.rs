//! Streams, flow control, long messages beside short ones, and cancellation that crosses the wire.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use crate::support::*;
use bytes::Bytes;
use fiber_rpc::frame::{HeaderRef, Kind, flags};
use fiber_rpc::stream::Windows;
use fiber_rpc::{
    CallContext, CallError, CallOptions, Caller, Channel, ChannelConfig, ClientStream, Code, Compression,
    Incoming, MethodKind, NotSent, Outgoing, Request, Server, ServerHandle, ServerLimits, Service, Status,
    Unknown,
};
use fiber_runtime::net::TcpStream;
use fiber_runtime::{spawn, time};

const SERVICE: &str = "test.Streams";

/// State that a test can observe from outside.
#[derive(Clone, Default)]
struct Seen {
    /// Messages that the service has sent or received.
    messages: Arc<AtomicU64>,
    /// Whether a handler was unwound.
    unwound: Arc<AtomicBool>,
}

struct Streams {
    seen: Seen,
}

/// Records that an unwinding fiber dropped it.
struct Unwound(Arc<AtomicBool>);

impl Drop for Unwound {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.store(true, Ordering::SeqCst);
        }
    }
}

fn number(payload: &[u8]) -> u64 {
    std::str::from_utf8(payload).ok().and_then(|text| text.parse().ok()).expect("it is a number")
}

impl Service for Streams {
    fn name(&self) -> &str {
        SERVICE
    }

    fn method_kind(&self, method: &str) -> MethodKind {
        match method {
            "echo" | "flood" | "sum" | "first" | "refuse" | "hang" | "deaf" => MethodKind::Bidirectional,
            _ => MethodKind::Unary,
        }
    }

    fn max_message(&self, method: &str) -> Option<usize> {
        (method == "small").then_some(1000)
    }

    fn is_interruptible(&self, method: &str) -> bool {
        method != "sleep_on"
    }

    fn call(&self, cx: &CallContext, method: &str, payload: Bytes) -> Result<Bytes, Status> {
        match method {
            "echo_once" | "small" => {
                cx.reply_metadata("seen", cx.metadata().get("tenant").unwrap_or(b"nobody").to_vec());
                Ok(payload)
            }
            "echo_counted" => {
                self.seen.messages.fetch_add(1, Ordering::SeqCst);
                Ok(payload)
            }
            "sleep" | "sleep_on" => {
                let _unwound = Unwound(Arc::clone(&self.seen.unwound));
                self.seen.messages.fetch_add(1, Ordering::SeqCst);
                time::sleep(Duration::from_millis(number(&payload)));
                self.seen.messages.fetch_add(1, Ordering::SeqCst);
                Ok(payload)
            }
            _ => Err(Status::unknown_method(SERVICE, method)),
        }
    }

    fn stream(
        &self,
        cx: &CallContext,
        method: &str,
        mut incoming: Incoming,
        outgoing: Outgoing,
    ) -> Result<(), Status> {
        let _unwound = Unwound(Arc::clone(&self.seen.unwound));
        match method {
            "echo" => {
                while let Some(message) = incoming.recv()? {
                    outgoing.send(message)?;
                }
                cx.reply_metadata("end", "of echo");
                Ok(())
            }
            // Sends messages of a given size until that fails.
            "flood" => {
                let size = number(&incoming.recv()?.expect("a message comes first")) as usize;
                loop {
                    outgoing.send(vec![7; size])?;
                    self.seen.messages.fetch_add(1, Ordering::SeqCst);
                }
            }
            "sum" => {
                let mut sum = 0;
                while let Some(message) = incoming.recv()? {
                    sum += number(&message);
                }
                outgoing.send(sum.to_string())
            }
            // Receives one message and returns.
            "first" => outgoing.send(incoming.recv()?.expect("a message comes first")),
            "refuse" => Err(Status::application("no streams today")),
            // Takes no message after the first, and continues until it is interrupted.
            "deaf" => {
                incoming.recv()?;
                drop(incoming);
                while self.seen.messages.load(Ordering::SeqCst) == 0 {
                    time::sleep(millis(1));
                }
                Ok(())
            }
            // Takes nothing until it is interrupted.
            "hang" => {
                time::sleep(Duration::from_secs(3600));
                Ok(())
            }
            _ => Err(Status::unknown_method(SERVICE, method)),
        }
    }
}

fn start(limits: ServerLimits) -> (ServerHandle, Seen) {
    let seen = Seen::default();
    let service = Streams { seen: seen.clone() };
    let server = Server::builder().service(service).limits(limits).bind(any_address());
    (server.expect("a port is free").spawn(), seen)
}

fn open(channel: &Channel, method: &'static str) -> ClientStream {
    channel.open(Request::new(SERVICE, method, Bytes::new(), soon())).expect("there is a connection")
}

#[test]
fn messages_go_both_ways_in_order_and_end_with_metadata() {
    run(2, || {
        let (server, _) = start(ServerLimits::default());
        let channel = channel(&server);
        let ClientStream { sender, mut receiver } = open(&channel, "echo");
        let sizes = [0, 1, 5000, 300_000, 2, 5_000_000, 3, 2_000_000, 0];
        let writer = spawn(move || {
            for size in sizes {
                sender.send(pattern(size)).unwrap();
            }
            sender.finish().unwrap();
        });
        for size in sizes {
            assert_eq!(receiver.recv().unwrap().unwrap(), pattern(size), "{size} bytes");
        }
        assert_eq!(receiver.recv().unwrap(), None);
        assert_eq!(receiver.recv().unwrap(), None, "the end stays the end");
        assert_eq!(receiver.trailers().get("end"), Some(&b"of echo"[..]));
        writer.join().unwrap();
        drop(receiver);
        eventually("nothing runs", || server.stats().calls_running == 0 && channel.in_flight() == 0);
        server.shutdown(soon());
    });
}

#[test]
fn sender_does_not_wait_for_a_service_that_takes_no_more_messages() {
    run(2, || {
        let (server, seen) = start(ServerLimits::default());
        let channel = channel(&server);
        let ClientStream { sender, mut receiver } = open(&channel, "deaf");
        // Many times the window of the stream, and the window of the connection, which others need.
        for _ in 0..200 {
            sender.send(pattern(50_000)).unwrap();
        }
        sender.finish().unwrap();
        seen.messages.store(1, Ordering::SeqCst);
        assert_eq!(receiver.recv().unwrap(), None);
        server.shutdown(soon());
    });
}

#[test]
fn client_streaming_and_server_answering_once() {
    run(1, || {
        let (server, _) = start(ServerLimits::default());
        let channel = channel(&server);
        let ClientStream { sender, mut receiver } = open(&channel, "sum");
        for n in 1..=1000 {
            sender.send(n.to_string()).unwrap();
        }
        sender.finish().unwrap();
        assert_eq!(receiver.recv().unwrap().unwrap(), "500500");
        assert_eq!(receiver.recv().unwrap(), None);
        server.shutdown(soon());
    });
}

#[test]
fn slow_reader_bounds_what_the_server_sends_and_delays_no_other_call() {
    run(2, || {
        let (server, seen) = start(ServerLimits::default());
        let windows = Windows { stream: 64 << 10, connection: 1 << 20 };
        let channel = Channel::new(server.local_addr(), ChannelConfig { windows, ..patient() });
        let ClientStream { sender, mut receiver } = open(&channel, "flood");
        sender.send("10000").unwrap();
        eventually("the window is used up", || seen.messages.load(Ordering::SeqCst) >= 7);
        // A second stream and plain calls share the connection meanwhile.
        let other = open(&channel, "echo");
        let mut receiver_of_other = other.receiver;
        for round in 0..200 {
            other.sender.send(pattern(1000)).unwrap();
            assert_eq!(receiver_of_other.recv().unwrap().unwrap().len(), 1000, "round {round}");
            channel.call(SERVICE, "echo_once", Bytes::from("x"), soon()).unwrap();
        }
        assert_eq!(seen.messages.load(Ordering::SeqCst), 7, "64 KiB are seven messages of 10,064 bytes");
        // A client that continues to read gets more messages.
        for _ in 0..100 {
            assert_eq!(receiver.recv().unwrap().unwrap().len(), 10_000);
        }
        assert_eq!(channel.stats().connects, 1);
        drop((sender, receiver));
        other.sender.finish().unwrap();
        eventually("nothing runs", || server.stats().calls_running == 0);
        server.shutdown(soon());
    });
}

#[test]
fn slow_server_bounds_what_the_client_sends() {
    simulate(|| {
        let limits = ServerLimits {
            windows: Windows { stream: 64 << 10, connection: 1 << 20 },
            ..ServerLimits::default()
        };
        let (server, _) = start(limits);
        let channel = channel(&server);
        let request = Request::new(SERVICE, "hang", Bytes::new(), time::now() + millis(300));
        let ClientStream { sender, receiver } = channel.open(request).unwrap();
        let mut sent = 0;
        let error = loop {
            match sender.send(vec![0; 10_000]) {
                Ok(()) => sent += 1,
                Err(error) => break error,
            }
        };
        assert_eq!(sent, 7, "64 KiB are seven messages of 10,064 bytes");
        assert!(error.is_deadline(), "{error}");
        drop((sender, receiver));
        eventually("the deadline ends it on the server as well", || server.stats().calls_running == 0);
        server.shutdown(soon());
    });
}

#[test]
fn connection_window_is_given_back_by_streams_that_are_dropped_unread() {
    run(2, || {
        let (server, _) = start(ServerLimits::default());
        let windows = Windows { stream: 64 << 10, connection: 128 << 10 };
        let channel = Channel::new(server.local_addr(), ChannelConfig { windows, ..patient() });
        // Each leaves up to 64 KiB unread. If their credit were not granted again, the third stream
        // would starve.
        for round in 0..20 {
            let ClientStream { sender, mut receiver } = open(&channel, "flood");
            sender.send("10000").unwrap();
            assert_eq!(receiver.recv().unwrap().unwrap().len(), 10_000, "round {round}");
        }
        server.shutdown(soon());
    });
}

#[test]
fn dropped_receiver_cancels_the_call_on_the_server() {
    simulate(|| {
        let (server, seen) = start(ServerLimits::default());
        let channel = channel(&server);
        let ClientStream { sender, receiver } = open(&channel, "hang");
        eventually("it runs", || server.stats().calls_running == 1);
        drop(receiver);
        eventually("the handler is unwound", || seen.unwound.load(Ordering::SeqCst));
        eventually("it is over", || server.stats().calls_running == 0);
        assert_eq!(server.stats().cancelled, 1);
        let error = sender.send("more").unwrap_err();
        assert!(matches!(&error, CallError::OutcomeUnknown { reason: Unknown::Cancelled, .. }), "{error}");
        server.shutdown(soon());
    });
}

#[test]
fn sender_dropped_before_the_end_is_no_end() {
    simulate(|| {
        let (server, _) = start(ServerLimits::default());
        let channel = channel(&server);
        let ClientStream { sender, mut receiver } = open(&channel, "sum");
        sender.send("1").unwrap();
        eventually("it runs", || server.stats().calls_running == 1);
        drop(sender);
        let error = receiver.recv().unwrap_err();
        assert!(matches!(&error, CallError::OutcomeUnknown { reason: Unknown::Cancelled, .. }), "{error}");
        eventually("the server gives up, too", || server.stats().calls_running == 0);

        // Nothing was sent yet: the same without the server.
        let ClientStream { sender, mut receiver } = open(&channel, "sum");
        drop(sender);
        let error = receiver.recv().unwrap_err();
        assert!(matches!(&error, CallError::NotSent { reason: NotSent::Cancelled, .. }), "{error}");
        server.shutdown(soon());
    });
}

#[test]
fn caller_that_times_out_ends_the_handler_unless_it_must_run_on() {
    simulate(|| {
        let (server, seen) = start(ServerLimits::default());
        let channel = channel(&server);
        let error =
            channel.call(SERVICE, "sleep", Bytes::from("60000"), time::now() + millis(60)).unwrap_err();
        assert!(error.is_deadline(), "{error}");
        eventually("the handler is unwound", || seen.unwound.load(Ordering::SeqCst));
        eventually("it is over", || server.stats().calls_running == 0);

        seen.unwound.store(false, Ordering::SeqCst);
        let started = seen.messages.load(Ordering::SeqCst);
        let deadline = time::now() + millis(40);
        channel.call(SERVICE, "sleep_on", Bytes::from("200"), deadline).unwrap_err();
        eventually("it runs to its end", || seen.messages.load(Ordering::SeqCst) == started + 2);
        assert!(!seen.unwound.load(Ordering::SeqCst));
        server.shutdown(soon());
    });
}

#[test]
fn end_of_the_connection_ends_the_handlers() {
    simulate(|| {
        let (server, seen) = start(ServerLimits::default());
        let channel = channel(&server);
        let stream = open(&channel, "hang");
        eventually("it runs", || server.stats().calls_running == 1);
        channel.close();
        eventually("the handler is unwound", || seen.unwound.load(Ordering::SeqCst));
        drop(stream);
        server.shutdown(soon());
    });
}

#[test]
fn server_that_has_ended_the_call_wants_no_more() {
    run(2, || {
        let (server, _) = start(ServerLimits::default());
        let channel = channel(&server);
        let ClientStream { sender, mut receiver } = open(&channel, "first");
        sender.send("one").unwrap();
        assert_eq!(receiver.recv().unwrap().unwrap(), "one");
        assert_eq!(receiver.recv().unwrap(), None);
        let error = sender.send("two").unwrap_err();
        assert!(
            matches!(&error, CallError::OutcomeUnknown { reason: Unknown::StreamEnded, .. }),
            "the message was not sent, but its call was executed: {error}"
        );

        let ClientStream { sender: _sender, mut receiver } = open(&channel, "refuse");
        let error = receiver.recv().unwrap_err();
        assert_eq!(error.status().map(Status::message), Some("no streams today"));
        server.shutdown(soon());
    });
}

#[test]
fn refusal_comes_from_the_receiver_however_soon_it_arrives() {
    run(2, || {
        let (server, _) = start(ServerLimits::default());
        let channel = channel(&server);
        // A thread that wakes the writer often loses its CPU to it, and then to the server.
        fiber_runtime::offload(|| {
            for _ in 0..500 {
                let mut stream = open(&channel, "refuse");
                let error = stream.receiver.recv().unwrap_err();
                assert_eq!(error.status().map(Status::message), Some("no streams today"));
            }
        });
        server.shutdown(soon());
    });
}

#[test]
fn message_that_is_too_large_costs_itself_and_says_nothing_about_its_call() {
    run(1, || {
        let mut limits = ServerLimits::default();
        limits.frame.max_payload = 1000;
        let (server, _) = start(limits);
        let channel = channel(&server);
        let mut stream = open(&channel, "echo");
        stream.sender.send("one").unwrap();
        let error = stream.sender.send(vec![0; 1001]).unwrap_err();
        assert!(
            matches!(
                &error,
                CallError::OutcomeUnknown {
                    reason: Unknown::MessageTooLarge { size: 1001, limit: 1000 },
                    ..
                }
            ),
            "{error}"
        );
        stream.sender.send("two").unwrap();
        for message in ["one", "two"] {
            assert_eq!(stream.receiver.recv().unwrap().unwrap(), message);
        }
        drop(stream);
        server.shutdown(soon());
    });
}

#[test]
fn methods_are_called_in_the_way_they_are_meant_to_be() {
    run(1, || {
        let (server, _) = start(ServerLimits::default());
        let channel = channel(&server);
        let mut stream = open(&channel, "echo_once");
        let error = stream.receiver.recv().unwrap_err();
        assert_eq!(error.status().map(Status::code), Some(Code::InvalidArgument), "{error}");
        assert!(error.is_not_executed());
        let mut stream = channel.open(Request::new("no.such", "x", Bytes::new(), soon())).unwrap();
        let error = stream.receiver.recv().unwrap_err();
        assert_eq!(error.status().map(Status::code), Some(Code::UnknownService), "{error}");
        server.shutdown(soon());
    });
}

#[test]
fn metadata_travels_both_ways() {
    run(1, || {
        let (server, _) = start(ServerLimits::default());
        let channel = channel(&server);
        let options = CallOptions::new(soon()).metadata("tenant", "blue");
        let reply = channel.unary(Request::new(SERVICE, "echo_once", "x", options)).unwrap();
        assert_eq!(reply.metadata.get("seen"), Some(&b"blue"[..]));
        server.shutdown(soon());
    });
}

#[test]
fn limit_of_a_method_holds_for_plain_long_and_compressed_arguments() {
    run(1, || {
        let (server, _) = start(ServerLimits::default());
        let channel = channel(&server);
        let call = |size: usize, compression| {
            let options = CallOptions::new(soon()).compression(compression);
            channel.unary(Request::new(SERVICE, "small", vec![0; size], options))
        };
        assert_eq!(call(1000, Compression::None).unwrap().payload.len(), 1000);
        for (size, compression) in
            [(1001, Compression::None), (1 << 20, Compression::None), (1 << 20, Compression::Zstd)]
        {
            let error = call(size, compression).unwrap_err();
            assert_eq!(error.status().map(Status::code), Some(Code::InvalidArgument), "{size}: {error}");
            assert!(error.is_not_executed());
        }
        // The reply may overtake the end of its call on another thread.
        eventually("nothing stays reserved", || server.stats().call_bytes == 0);
        server.shutdown(soon());
    });
}

#[test]
fn hundred_megabytes_do_not_hold_up_small_calls() {
    // One worker: a busy machine slows all sides alike, and no side fills the kernel's buffers
    // while another waits for a CPU.
    run(1, || {
        let (server, seen) = start(ServerLimits::default());
        let channel = channel(&server);
        let large = Bytes::from(pattern(100 << 20));
        let transfer = spawn({
            let (channel, large) = (channel.clone(), large.clone());
            move || channel.call(SERVICE, "echo_counted", large, time::now() + millis(120_000)).unwrap()
        });
        eventually("the transfer runs", || server.stats().call_bytes > 0);
        // Small calls that began during the request of the long one, and during its reply.
        let mut beside = [0, 0];
        while !transfer.is_finished() {
            beside[seen.messages.load(Ordering::SeqCst) as usize] += 1;
            channel.call(SERVICE, "echo_once", Bytes::from("small"), soon()).unwrap();
        }
        assert!(transfer.join().unwrap() == large, "it arrives whole");
        // 800 parts in each direction at two a send: a small call waits for a few of them at most.
        assert!(beside.iter().all(|calls| *calls > 10), "{beside:?} small calls were answered meanwhile");
        assert_eq!(channel.stats().connects, 1);
        server.shutdown(soon());
    });
}

#[test]
fn compressed_calls_and_streams_arrive_as_they_were() {
    run(1, || {
        let (server, _) = start(ServerLimits::default());
        for compression in Compression::ALL {
            let config = ChannelConfig { compression, ..ChannelConfig::default() };
            let channel = Channel::new(server.local_addr(), config);
            for size in [0, 10, 2000, 300_000] {
                let text = Bytes::from("compress me ".repeat(size / 12));
                assert_eq!(channel.call(SERVICE, "echo_once", text.clone(), soon()).unwrap(), text);
                let ClientStream { sender, mut receiver } = open(&channel, "echo");
                sender.send(text.clone()).unwrap();
                assert_eq!(receiver.recv().unwrap().unwrap(), text, "{compression:?}");
                sender.finish().unwrap();
            }
        }
        server.shutdown(soon());
    });
}

#[test]
fn peer_that_ignores_the_window_is_cut_off() {
    run(1, || {
        let (server, _) = start(ServerLimits::default());
        let mut peer = RawPeer::connect(server.local_addr());
        let header = HeaderRef {
            service_name: SERVICE.as_bytes(),
            method_name: b"hang",
            flags: flags::STREAM,
            ..HeaderRef::new(Kind::Request, 1)
        };
        peer.send(&frame(&header, &[]));
        for _ in 0..100 {
            let payload = [0; 10_000];
            let header = HeaderRef { args_size: 10_000, ..HeaderRef::new(Kind::Data, 1) };
            let _ = std::io::Write::write_all(&mut peer.stream, &frame(&header, &payload));
        }
        // The cancelled handler may answer first, from its own thread.
        let mut frames = std::iter::from_fn(|| peer.receive_call());
        let last = frames.find(|it| it.header.kind() != Some(Kind::Response)).expect("it is told why");
        assert_eq!(last.header.kind(), Some(Kind::GoAway));
        assert!(String::from_utf8_lossy(&last.header.status_message).contains("window"), "{last:?}");
        eventually("its handler ends", || server.stats().calls_running == 0);
        assert_eq!(server.stats().malformed, 1);
        server.shutdown(soon());
    });
}

#[test]
fn peer_without_a_greeting_learns_why_it_is_refused() {
    run(1, || {
        let (server, _) = start(ServerLimits::default());
        let mut old = RawPeer::silent(TcpStream::connect(server.local_addr()).unwrap());
        old.send(&request(1, "echo", b"from the past"));
        let answer = old.receive().expect("it is told");
        assert_eq!(answer.header.kind(), Some(Kind::GoAway));
        assert!(
            String::from_utf8_lossy(&answer.header.status_message).contains("older version"),
            "{answer:?}"
        );
        let mut browser = RawPeer::silent(TcpStream::connect(server.local_addr()).unwrap());
        browser
            .send(b"GET / HTTP/1.1\r\nHost: here\r\nAccept: text/html\r\nUser-Agent: somebody/1.0\r\n\r\n");
        assert_eq!(browser.receive(), None);
        eventually("both are counted", || server.stats().foreign == 2);
        server.shutdown(soon());
    });
}

#[test]
fn long_message_that_is_broken_off_gives_its_credit_back() {
    run(2, || {
        let (server, _) = start(ServerLimits::default());
        let windows = Windows { stream: 64 << 10, connection: 128 << 10 };
        let channel = Channel::new(server.local_addr(), ChannelConfig { windows, ..patient() });
        // Each is far larger than the window of the connection, which is used up until the message
        // is taken or cancelled.
        for round in 0..4 {
            let ClientStream { sender, receiver } = open(&channel, "hang");
            sender.send(vec![1; 100 << 20]).unwrap();
            eventually("some of it has left", || channel.stats().outbox_bytes < 100 << 20);
            drop((sender, receiver));
            let ClientStream { sender, mut receiver } = open(&channel, "echo");
            sender.send(vec![2; 10_000]).unwrap();
            assert_eq!(receiver.recv().unwrap().unwrap().len(), 10_000, "round {round}");
            sender.finish().unwrap();
        }
        // The other direction: the server cancels a message that its client refuses.
        for round in 0..4 {
            let ClientStream { sender, mut receiver } = open(&channel, "flood");
            sender.send("50000000").unwrap();
            if round % 2 == 0 {
                receiver.recv().unwrap();
            }
            drop((sender, receiver));
        }
        assert_eq!(channel.call(SERVICE, "echo_once", Bytes::from("x"), soon()).unwrap(), "x");
        assert_eq!(channel.stats().connects, 1);
        server.shutdown(soon());
    });
}

#[test]
fn peer_cannot_multiply_its_window_by_many_streams() {
    run(1, || {
        let (server, _) = start(ServerLimits::default());
        let mut peer = RawPeer::connect(server.local_addr());
        for call_id in 1..=200 {
            let header = HeaderRef {
                service_name: SERVICE.as_bytes(),
                method_name: b"hang",
                flags: flags::STREAM,
                ..HeaderRef::new(Kind::Request, call_id)
            };
            let _ = std::io::Write::write_all(&mut peer.stream, &frame(&header, &[]));
            // Each stream alone stays within its window.
            let payload = vec![0; 100_000];
            let header = HeaderRef { args_size: 100_000, ..HeaderRef::new(Kind::Data, call_id) };
            let _ = std::io::Write::write_all(&mut peer.stream, &frame(&header, &payload));
        }
        let last = loop {
            // Ending streams return their credit, and their handlers answer from other threads.
            let frame = peer.receive_call().expect("it is told why");
            if !matches!(frame.header.kind(), Some(Kind::Window | Kind::Response)) {
                break frame;
            }
        };
        assert_eq!(last.header.kind(), Some(Kind::GoAway));
        assert!(String::from_utf8_lossy(&last.header.status_message).contains("window"), "{last:?}");
        eventually("its handlers end", || server.stats().calls_running == 0);
        server.shutdown(soon());
    });
}

#[test]
fn stream_whose_deadline_has_passed_is_not_started() {
    run(1, || {
        let (server, seen) = start(ServerLimits::default());
        let mut peer = RawPeer::connect(server.local_addr());
        let header = HeaderRef {
            service_name: SERVICE.as_bytes(),
            method_name: b"refuse",
            flags: flags::STREAM,
            deadline_us: 1,
            ..HeaderRef::new(Kind::Request, 1)
        };
        // The server handles all of this before it starts the call.
        let pings = frame(&HeaderRef::new(Kind::Ping, 1), b"").repeat(100);
        peer.send(&[frame(&header, b""), pings].concat());
        let end = peer.receive_call().unwrap().header;
        assert_eq!(Code::from_wire(end.status_code), Code::DeadlineExceeded, "{end:?}");
        assert!(end.not_started);
        assert_eq!((server.stats().expired, seen.messages.load(Ordering::SeqCst)), (1, 0));
        server.shutdown(soon());
    });
}
