//! A server that stops: in order if its peers allow it, else at the deadline.

use std::io::Read;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::support::*;
use bytes::Bytes;
use fiber_rpc::frame::Kind;
use fiber_rpc::{
    CallContext, CallError, Caller, Channel, ChannelState, ClientStream, Code, Incoming, MethodKind,
    Outgoing, Request, Server, ServerLimits, Service, ShutdownReport, Status,
};
use fiber_runtime::{Runtime, spawn, time};

const CLEAN: ShutdownReport = ShutdownReport { abandoned_calls: 0, cut_connections: 0 };

#[test]
fn running_calls_are_finished_and_answered() {
    simulate(|| {
        let server = serve(ServerLimits::default());
        let channel = channel(&server);
        let caller = spawn({
            let channel = channel.clone();
            move || channel.call(ANY, "sleep", Bytes::from("200"), soon())
        });
        eventually("the call runs", || server.stats().calls_running == 1);
        let begin = time::now();
        assert_eq!(server.shutdown(soon()), CLEAN);
        assert!(time::now() - begin < millis(5000), "{:?}", time::now() - begin);
        assert_eq!(caller.join().unwrap().unwrap(), "200");
        let error = channel.call(ANY, "echo", Bytes::new(), soon()).unwrap_err();
        assert!(error.is_not_sent(), "{error}");
        channel.close();
    });
}

#[test]
fn idle_channels_let_go_at_once() {
    simulate(|| {
        let server = serve(ServerLimits::default());
        let channel = channel(&server);
        channel.call(ANY, "echo", Bytes::new(), soon()).unwrap();
        let begin = time::now();
        assert_eq!(server.shutdown(soon()), CLEAN);
        assert!(time::now() - begin < millis(900), "{:?}", time::now() - begin);
        assert!(channel.wait_state(ChannelState::Disconnected, soon()));
        channel.close();
    });
}

#[test]
fn serve_returns_after_shutdown_and_the_address_is_free() {
    run(1, || {
        let server = Server::builder().service(Any::default()).bind(any_address()).unwrap();
        let handle = server.handle();
        let serving = spawn(move || server.serve());
        let address = handle.local_addr();
        Channel::new(address, patient()).call(ANY, "echo", Bytes::new(), soon()).unwrap();
        handle.shutdown(soon());
        serving.join().unwrap();
        drop(handle);
        let again = serve_again(address);
        Channel::new(address, patient()).call(ANY, "echo", Bytes::new(), soon()).unwrap();
        again.shutdown(soon());
    });
}

#[test]
fn calls_that_do_not_end_are_abandoned_at_the_deadline() {
    simulate(|| {
        let (server, release) = serve_waiting(ServerLimits::default());
        let channel = channel(&server);
        let caller = spawn({
            let channel = channel.clone();
            move || channel.call(ANY, "wait", Bytes::new(), soon())
        });
        eventually("the call runs", || server.stats().calls_running == 1);
        let begin = time::now();
        let report = server.shutdown(begin + millis(100));
        assert!(time::now() - begin < millis(5000), "{:?}", time::now() - begin);
        assert_eq!(report, ShutdownReport { abandoned_calls: 1, cut_connections: 1 });
        assert!(!caller.join().unwrap().unwrap_err().is_not_sent());
        channel.close();
        release();
        eventually("the call ends in its own time", || server.stats().calls_running == 0);
    });
}

#[test]
fn call_on_the_reader_that_does_not_end_is_abandoned_as_well() {
    simulate(|| {
        let service = Any::default();
        let sleeping = Arc::clone(&service.sleeping);
        let server = Server::builder().service(service).bind(any_address()).unwrap().spawn();
        let channel = channel(&server);
        let caller = spawn({
            let channel = channel.clone();
            move || channel.call(ANY, "inline_sleep", Bytes::from("1500"), soon())
        });
        eventually("the call runs", || sleeping.load(Ordering::SeqCst) == 1);
        let report = server.shutdown(time::now() + millis(100));
        assert_eq!(report, ShutdownReport { abandoned_calls: 1, cut_connections: 1 });
        assert!(!caller.join().unwrap().unwrap_err().is_not_sent());
        channel.close();
    });
}

#[test]
fn new_calls_of_a_peer_that_stays_are_answered_with_unavailable() {
    simulate(|| {
        let server = serve(ServerLimits::default());
        let mut peer = RawPeer::connect(server.local_addr());
        peer.send(&request(1, "sleep", b"300"));
        eventually("the call runs", || server.stats().calls_running == 1);
        let stopping = spawn({
            let server = server.clone();
            move || server.shutdown(soon())
        });
        assert_eq!(peer.receive().unwrap().header.kind(), Some(Kind::GoAway));
        for method in ["echo", "inline_echo"] {
            peer.send(&request(2, method, b""));
            let reply = peer.receive().unwrap();
            assert_eq!(
                (reply.header.call_id, Code::from_wire(reply.header.status_code)),
                (2, Code::Unavailable)
            );
        }
        assert_eq!(peer.receive().unwrap().payload, "300");
        // The peer does not close its side, and is disconnected after a grace period.
        assert_eq!(peer.receive(), None);
        assert_eq!(stopping.join().unwrap().cut_connections, 1);
    });
}

#[test]
fn runtime_stops_although_channels_and_servers_are_open() {
    let runtime = crate::support::start(Runtime::builder().workers(2)).unwrap();
    let (server, channel, caller) = runtime.block_on(|| {
        let server = serve(ServerLimits::default());
        let channel = channel(&server);
        let caller = spawn({
            let channel = channel.clone();
            move || channel.call(ANY, "sleep", Bytes::from("60000"), time::now() + millis(60_000))
        });
        eventually("the call runs", || server.stats().calls_running == 1);
        (server, channel, caller)
    });
    let report = runtime.stop(millis(50));
    assert!(report.leftover.is_empty(), "{report}");
    // Accept, connection, its writer, the call; channel, its reader, its writer; the caller.
    assert!(report.cancelled > 0 && report.cancelled <= 8, "{report}");
    assert!(caller.is_finished());
    assert_eq!((server.stats().connections, server.stats().calls_running), (0, 0));
    assert_eq!(channel.in_flight(), 0);
}

#[test]
fn long_reply_to_a_slow_reader_arrives_whole() {
    run(1, || {
        let server = serve(ServerLimits::default());
        let mut peer = RawPeer::connect(server.local_addr());
        peer.send(&request(1, "make", b"40000000"));
        // For the service the call ends when its reply is queued; the peer takes two seconds to
        // read it.
        eventually("the reply is queued", || server.stats().calls == 1 && server.stats().calls_running == 0);
        let begin = time::now();
        let stopping = spawn({
            let server = server.clone();
            move || server.shutdown(soon())
        });
        let mut read = 0;
        let mut buffer = vec![0; 200_000];
        while read < 40_000_000 {
            let got = peer.stream.read(&mut buffer).unwrap();
            assert!(got > 0, "cut off after {read} of 40,000,000 bytes and {:?}", begin.elapsed());
            read += got;
            time::sleep(millis(10));
        }
        assert!(begin.elapsed() > millis(1500), "it was not slow: {:?}", begin.elapsed());
        assert!(stopping.join().unwrap().cut_connections <= 1);
    });
}

/// `test.Talk`: echoes messages until the caller has no more.
struct Talk;

impl Service for Talk {
    fn name(&self) -> &str {
        "test.Talk"
    }

    fn method_kind(&self, _method: &str) -> MethodKind {
        MethodKind::Bidirectional
    }

    fn call(&self, _cx: &CallContext, method: &str, _payload: Bytes) -> Result<Bytes, Status> {
        Err(Status::unknown_method(self.name(), method))
    }

    fn stream(
        &self,
        _cx: &CallContext,
        _method: &str,
        mut incoming: Incoming,
        outgoing: Outgoing,
    ) -> Result<(), Status> {
        while let Some(message) = incoming.recv()? {
            outgoing.send(message)?;
        }
        Ok(())
    }
}

fn talk(channel: &Channel, deadline: std::time::Instant) -> Result<ClientStream, CallError> {
    channel.open(Request::new("test.Talk", "Talk", Bytes::new(), deadline))
}

#[test]
fn open_streams_go_on_to_their_end_and_no_new_ones_begin() {
    simulate(|| {
        let server = Server::builder().service(Talk).bind(any_address()).unwrap().spawn();
        let channel = channel(&server);
        let mut stream = talk(&channel, soon()).unwrap();
        stream.sender.send(Bytes::from("before")).unwrap();
        assert_eq!(stream.receiver.recv().unwrap().unwrap(), "before");
        let stopping = spawn({
            let server = server.clone();
            move || server.shutdown(soon())
        });
        // As soon as the channel has received the go-away, it opens no more streams.
        eventually("the channel knows", || {
            talk(&channel, soon()).is_err_and(|error| {
                assert!(error.is_not_executed(), "{error}");
                true
            })
        });
        for n in 0..100 {
            let message = Bytes::from(n.to_string());
            stream.sender.send(message.clone()).unwrap();
            assert_eq!(stream.receiver.recv().unwrap().unwrap(), message);
        }
        assert!(!stopping.is_finished(), "it waits for the stream");
        stream.sender.finish().unwrap();
        assert_eq!(stream.receiver.recv().unwrap(), None);
        drop(stream.receiver);
        assert_eq!(stopping.join().unwrap(), CLEAN);
        channel.close();
    });
}

#[test]
fn stream_that_does_not_end_is_cut_at_the_deadline() {
    simulate(|| {
        let server = Server::builder().service(Talk).bind(any_address()).unwrap().spawn();
        let channel = channel(&server);
        let mut stream = talk(&channel, soon()).unwrap();
        stream.sender.send(Bytes::from("and")).unwrap();
        assert_eq!(stream.receiver.recv().unwrap().unwrap(), "and");
        let begin = time::now();
        let report = server.shutdown(begin + millis(200));
        let took = time::now() - begin;
        assert!(took >= millis(200) && took < millis(3000), "{took:?}");
        assert_eq!(report, ShutdownReport { abandoned_calls: 1, cut_connections: 1 });
        let error = stream.receiver.recv().unwrap_err();
        assert!(!error.is_not_executed(), "{error}");
        channel.close();
        eventually("its handler is unwound", || server.stats().calls_running == 0);
    });
}

#[test]
fn later_shutdown_with_an_earlier_deadline_ends_the_first_one() {
    simulate(|| {
        let server = serve(ServerLimits::default());
        let channel = channel(&server);
        let caller = spawn({
            let channel = channel.clone();
            move || channel.call(ANY, "sleep", Bytes::from("60000"), soon())
        });
        eventually("the call runs", || server.stats().calls_running == 1);
        let begin = time::now();
        let patient = spawn({
            let server = server.clone();
            move || server.shutdown(soon())
        });
        eventually("it has begun", || channel.stats().state_changes > 0);
        time::sleep(millis(50));
        let report = server.shutdown(time::now() + millis(50));
        assert_eq!(report, ShutdownReport { abandoned_calls: 1, cut_connections: 1 });
        patient.join().unwrap();
        caller.join().unwrap().unwrap_err();
        assert!(time::now() - begin < millis(10_000), "{:?}", time::now() - begin);
        assert_eq!(server.shutdown(soon()), CLEAN, "there is nothing left to do");
        channel.close();
    });
}

#[test]
fn peer_that_does_not_read_does_not_hold_up_the_end() {
    simulate(|| {
        let server = serve(ServerLimits::default());
        let mut peer = RawPeer::connect(server.local_addr());
        for id in 1..=10 {
            peer.send(&request(id, "make", b"20000000"));
        }
        eventually("replies wait", || server.stats().call_bytes > 20_000_000);
        let begin = time::now();
        let report = server.shutdown(begin + millis(200));
        let took = time::now() - begin;
        assert!(took >= millis(200) && took < millis(3000), "{took:?}");
        assert_eq!(report.cut_connections, 1);
        eventually("nothing is left", || (server.stats().calls_running, server.stats().call_bytes) == (0, 0));
    });
}
