//! The RPC of KVstorageBaseRaft-cpp has the defects that the comments describe. Each test shows
//! that this crate does not have the defect.

use crate::support::*;
use bytes::Bytes;
use fiber_rpc::frame::{HeaderRef, Kind};
use fiber_rpc::{CallContext, CallError, Channel, Code, Server, ServerLimits, Status};
use fiber_runtime::net::TcpListener;
use fiber_runtime::{spawn, time};

mod echo {
    #![allow(missing_docs)]
    fiber_rpc::include_proto!("moon.echo");
}

/// Implements a service of typed methods, so that arguments can fail to parse.
struct Typed;

impl echo::Echo for Typed {
    fn echo(&self, _: &CallContext, request: echo::EchoRequest) -> Result<echo::EchoReply, Status> {
        Ok(echo::EchoReply { payload: request.payload })
    }

    fn delay(&self, _: &CallContext, request: echo::DelayRequest) -> Result<echo::EchoReply, Status> {
        Ok(echo::EchoReply { payload: request.payload })
    }
}

/// Defect: replies are cut at 1024 bytes.
#[test]
fn reply_over_1024_bytes_arrives_whole() {
    run(1, || {
        let server = serve(ServerLimits::default());
        let channel = channel(&server);
        for size in [1015, 1024, 1025, 1030, 4000, 200_000] {
            let reply = channel.call(ANY, "make", Bytes::from(size.to_string()), soon()).unwrap();
            assert!(reply == pattern(size), "{size} bytes");
        }
        server.shutdown(soon());
    });
}

/// Defect: a request in two segments is lost. Of two requests in one segment only the first is
/// answered, and one of 200 KB is never answered.
#[test]
fn split_and_coalesced_requests_are_all_answered() {
    run(1, || {
        let server = serve(ServerLimits::default());
        let mut peer = RawPeer::connect(server.local_addr());
        let one = request(1, "echo", b"split");
        for byte in &one {
            peer.send(std::slice::from_ref(byte));
            fiber_runtime::yield_now();
        }
        assert_eq!(peer.receive().unwrap().payload, "split");

        let many: Vec<u8> = (2..102).flat_map(|id| request(id, "inline_echo", b"together")).collect();
        peer.send(&many);
        for id in 2..102 {
            assert_eq!(peer.receive().unwrap().header.call_id, id);
        }

        let large = pattern(200 << 10);
        peer.send(&request(200, "echo", &large));
        assert!(peer.receive().unwrap().payload == large);
        server.shutdown(soon());
    });
}

/// Defect: an unknown service or method, or arguments that do not parse, get no reply, and the
/// client waits for ever.
#[test]
fn every_bad_request_is_answered_and_every_wait_has_an_end() {
    simulate(|| {
        let typed = echo::EchoServer::new(Typed);
        let server =
            Server::builder().service(Any::default()).service(typed).bind(any_address()).unwrap().spawn();
        let channel = channel(&server);
        for (service, method, code) in
            [("nobody", "echo", Code::UnknownService), (ANY, "nothing", Code::UnknownMethod)]
        {
            let error = channel.call(service, method, Bytes::new(), soon()).unwrap_err();
            assert_eq!(error.status().map(|status| status.code()), Some(code), "{error}");
        }
        // A field of length 100 in three bytes.
        let broken = Bytes::from_static(b"\x0a\x64x");
        let error = channel.call("moon.echo.Echo", "Echo", broken, soon()).unwrap_err();
        assert_eq!(error.status().map(Status::code), Some(Code::InvalidArgument), "{error}");
        let begin = time::now();
        let error = channel.call(ANY, "sleep", Bytes::from("60000"), begin + millis(50)).unwrap_err();
        assert!(error.is_deadline());
        assert!(time::now() - begin < millis(5000));
        server.shutdown(time::now());
    });
}

/// Defect: requests have no id, and threads share a channel without a lock, so replies are swapped.
#[test]
fn replies_out_of_order_find_their_callers() {
    run(2, || {
        let listener = TcpListener::bind(any_address()).unwrap();
        let address = listener.local_addr().unwrap();
        let peer = spawn(move || {
            let mut peer = RawPeer::over(listener.accept().unwrap().0);
            let mut calls: Vec<_> =
                std::iter::repeat_with(|| peer.receive_call().unwrap()).take(20).collect();
            calls.reverse();
            for call in &calls {
                peer.send(&response(call.header.call_id, &call.payload));
            }
            // Held open until the caller has finished.
            while peer.receive().is_some() {}
        });
        let channel = Channel::new(address, fiber_rpc::ChannelConfig::default());
        let callers: Vec<_> = (0..20)
            .map(|caller| {
                let channel = channel.clone();
                spawn(move || {
                    let payload = Bytes::from(format!("caller {caller}"));
                    assert_eq!(channel.call(ANY, "echo", payload.clone(), soon()).unwrap(), payload);
                })
            })
            .collect();
        for caller in callers {
            caller.join().unwrap();
        }
        drop(channel);
        peer.join().unwrap();
    });
}

/// Defect: the end of the connection is parsed as an empty message and taken for success.
#[test]
fn end_of_stream_is_not_an_empty_reply() {
    run(1, || {
        let listener = TcpListener::bind(any_address()).unwrap();
        let address = listener.local_addr().unwrap();
        let peer = spawn(move || {
            let mut peer = RawPeer::over(listener.accept().unwrap().0);
            peer.receive_call().unwrap();
        });
        let channel = Channel::new(address, fiber_rpc::ChannelConfig::default());
        let error = channel.call(ANY, "echo", Bytes::new(), soon()).unwrap_err();
        assert!(matches!(error, CallError::OutcomeUnknown { .. }), "{error}");
        peer.join().unwrap();
        channel.close();
    });
}

/// Defect: the server never frees request and response objects.
#[test]
fn server_holds_nothing_of_a_finished_call() {
    run(2, || {
        let (server, release) =
            serve_waiting(ServerLimits { max_call_bytes: 8 << 20, ..ServerLimits::default() });
        let channel = channel(&server);
        let waiting = spawn({
            let channel = channel.clone();
            move || channel.call(ANY, "wait", Bytes::from("held"), soon())
        });
        eventually("a call runs beside the others", || server.stats().calls_running == 1);
        // Ten times the bytes that all calls together may hold: the test passes only if each call
        // releases its bytes.
        for _ in 0..80 {
            channel.call(ANY, "echo", Bytes::from(vec![1; 1 << 20]), soon()).unwrap();
        }
        release();
        waiting.join().unwrap().unwrap();
        eventually("nothing is held", || (server.stats().calls_running, server.stats().call_bytes) == (0, 0));
        assert_eq!(server.stats().overloaded, 0);
        server.shutdown(soon());
    });
}

/// Defect: sizes have no limit, and a write to a closed socket raises SIGPIPE.
#[test]
fn oversize_requests_are_refused_and_a_vanished_peer_does_no_harm() {
    run(2, || {
        let mut limits = ServerLimits::default();
        limits.frame.max_payload = 1 << 20;
        let server = serve(limits);
        let mut peer = RawPeer::connect(server.local_addr());
        peer.send(&request(1, "echo", &vec![0; (1 << 20) + 1]));
        let reply = peer.receive().unwrap();
        assert_eq!(
            (reply.header.call_id, Code::from_wire(reply.header.status_code)),
            (1, Code::InvalidArgument)
        );
        peer.send(&request(2, "echo", b"the connection survives"));
        assert_eq!(peer.receive().unwrap().payload, "the connection survives");

        // An announced size of a gigabyte takes no memory, and the server does not wait for the
        // bytes.
        let mut giant = RawPeer::connect(server.local_addr());
        let mut header = frame(&HeaderRef { args_size: 0, ..HeaderRef::new(Kind::Request, 3) }, b"");
        header[0] += 7;
        header.splice(1..1, [0x18, 0x80, 0x80, 0x80, 0x80, 0x80, 0x02]);
        giant.send(&header);
        assert_eq!(Code::from_wire(giant.receive().unwrap().header.status_code), Code::InvalidArgument);
        assert_eq!(giant.receive().unwrap().header.kind(), Some(Kind::GoAway));
        assert_eq!(giant.receive(), None);

        // The peer requests much data and disconnects: the write fails, and only that connection
        // ends.
        let mut gone = RawPeer::connect(server.local_addr());
        for id in 0..16 {
            gone.send(&request(id, "make", b"1000000"));
        }
        drop(gone);
        eventually("the connection is gone", || server.stats().connections == 1);
        peer.send(&request(4, "echo", b"still serving"));
        assert_eq!(peer.receive().unwrap().payload, "still serving");
        server.shutdown(soon());
    });
}
