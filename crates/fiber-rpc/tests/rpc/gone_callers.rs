//! Handlers whose caller has cancelled the call, missed its deadline, or vanished.

use std::net::Shutdown;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::certificates::{Authority, client_tls, server_tls};
use crate::support::*;
use bytes::Bytes;
use fiber_rpc::frame::{HeaderRef, Kind};
use fiber_rpc::handshake::Windows;
use fiber_rpc::tls::Plaintext;
use fiber_rpc::{
    CallContext, CallOptions, Caller, Channel, ChannelConfig, Code, Incoming, MethodKind, Outgoing, Request,
    Server, ServerHandle, ServerLimits, Service, Status,
};
use fiber_runtime::sim::{Host, network};
use fiber_runtime::sync::Semaphore;
use fiber_runtime::time;

mod echo {
    #![allow(missing_docs)]
    fiber_rpc::include_proto!("moon.echo");
}

use echo::{DelayRequest, EchoClient, EchoReply, EchoRequest, EchoServer};

/// How far the handlers have come.
struct Steps {
    started: AtomicUsize,
    notified: AtomicUsize,
    gate: Semaphore,
    ended: AtomicUsize,
}

#[derive(Clone)]
struct Slow(Arc<Steps>);

impl Slow {
    fn new() -> Slow {
        let zero = || AtomicUsize::new(0);
        Slow(Arc::new(Steps { started: zero(), notified: zero(), gate: Semaphore::new(0), ended: zero() }))
    }

    /// Waits until the caller has gone, and then for the gate.
    fn outlast(&self, cx: &CallContext) {
        self.0.started.fetch_add(1, Ordering::SeqCst);
        cx.cancel_token().cancelled();
        self.0.notified.fetch_add(usize::from(cx.is_cancelled()), Ordering::SeqCst);
        drop(self.0.gate.acquire());
        self.0.ended.fetch_add(1, Ordering::SeqCst);
    }
}

fn reaches(counter: &AtomicUsize, count: usize) {
    eventually("the handlers reach a step", || counter.load(Ordering::SeqCst) == count);
}

impl Service for Slow {
    fn name(&self) -> &str {
        "test.Slow"
    }

    fn method_kind(&self, method: &str) -> MethodKind {
        if method == "flood" { MethodKind::Bidirectional } else { MethodKind::Unary }
    }

    fn call(&self, cx: &CallContext, _: &str, _: Bytes) -> Result<Bytes, Status> {
        self.outlast(cx);
        Ok(Bytes::new())
    }

    fn stream(
        &self,
        _: &CallContext,
        _: &str,
        mut incoming: Incoming,
        outgoing: Outgoing,
    ) -> Result<(), Status> {
        self.0.started.fetch_add(1, Ordering::SeqCst);
        while outgoing.send(vec![0; 16 << 10]).is_ok() {}
        self.0.ended.fetch_add(usize::from(incoming.recv().is_err()), Ordering::SeqCst);
        Ok(())
    }
}

impl echo::Echo for Slow {
    fn echo(&self, cx: &CallContext, _: EchoRequest) -> Result<EchoReply, Status> {
        self.outlast(cx);
        Ok(EchoReply::default())
    }

    fn delay(&self, cx: &CallContext, _: DelayRequest) -> Result<EchoReply, Status> {
        self.outlast(cx);
        Ok(EchoReply::default())
    }

    fn is_interruptible(&self, method: &str) -> bool {
        method == "Delay"
    }
}

fn serve_slow(limits: ServerLimits) -> (ServerHandle, Arc<Steps>) {
    let slow = Slow::new();
    let server = Server::builder().service(slow.clone()).service(EchoServer::new(slow.clone()));
    (server.limits(limits).bind(any_address()).unwrap().spawn(), slow.0)
}

#[test]
fn handler_of_a_cancelled_call_is_notified_runs_to_its_end_and_counts_until_then() {
    run(2, || {
        let (server, steps) =
            serve_slow(ServerLimits { max_calls_per_connection: 1, ..ServerLimits::default() });
        let channel = channel(&server);
        let call =
            channel.call_async(Request::new("test.Slow", "any", Bytes::new(), CallOptions::unlimited()));
        reaches(&steps.started, 1);
        drop(call);
        reaches(&steps.notified, 1);
        let refusal = channel.call("test.Slow", "any", Bytes::new(), soon()).unwrap_err();
        assert_eq!(refusal.status().map(Status::code), Some(Code::Overloaded), "{refusal}");
        steps.gate.release(1);
        reaches(&steps.ended, 1);
    });
}

#[test]
fn handler_is_notified_of_a_deadline_without_a_cancel_and_runs_to_its_end() {
    simulate(|| {
        let (server, steps) = serve_slow(ServerLimits::default());
        let mut peer = RawPeer::connect(server.local_addr());
        let header = HeaderRef {
            service_name: b"test.Slow",
            method_name: b"any",
            deadline_us: 1_000_000,
            ..HeaderRef::new(Kind::Request, 1)
        };
        peer.send(&frame(&header, b""));
        reaches(&steps.notified, 1);
        steps.gate.release(1);
        reaches(&steps.ended, 1);
    });
}

#[test]
fn generated_service_is_interrupted_in_the_methods_that_ask_for_it() {
    run(2, || {
        let (server, steps) = serve_slow(ServerLimits::default());
        let client = EchoClient::new(channel(&server));
        let calls = (
            client.echo_async(&EchoRequest::default(), soon()),
            client.delay_async(&DelayRequest::default(), soon()),
        );
        reaches(&steps.started, 2);
        drop(calls);
        eventually("one handler is left", || server.stats().calls_running == 1);
        steps.gate.release(1);
        eventually("no handler is left", || server.stats().calls_running == 0);
        assert_eq!(steps.ended.load(Ordering::SeqCst), 1);
    });
}

#[test]
fn stream_fails_when_its_caller_has_gone_although_another_holds_the_window_of_the_connection() {
    run(1, || {
        let (server, steps) = serve_slow(ServerLimits::default());
        let windows = Windows { stream: 1 << 20, connection: 64 << 10 };
        let channel = Channel::new(server.local_addr(), ChannelConfig { windows, ..patient() });
        let open =
            || channel.open(Request::new("test.Slow", "flood", Bytes::new(), CallOptions::unlimited()));
        let _unread = open().unwrap();
        reaches(&steps.started, 1);
        let second = open().unwrap();
        reaches(&steps.started, 2);
        drop(second);
        reaches(&steps.ended, 1);
    });
}

/// Starts a call or a stream over a link of 50 ms each way, and lets its caller `leave`.
fn handlers_are_notified_after_a_round_trip(is_encrypted: bool, is_stream: bool, leave: fn(&Host, &Channel)) {
    simulate_both(|protocol| {
        network::set_latency(millis(50)..=millis(50));
        let slow = Slow::new();
        let mut server = Server::builder().service(slow.clone()).plaintext(Plaintext::Anywhere);
        let mut config = ChannelConfig { protocol, ..patient() };
        if is_encrypted {
            let authority = Authority::new();
            server = server.tls(server_tls(&authority.server("db.test")));
            config.tls = Some(client_tls(&authority));
        }
        let serve = move || server.bind("0.0.0.0:70".parse().unwrap()).unwrap().spawn();
        let _server = Host::new("server").spawn(serve).join().unwrap();
        let client = Host::new("client");
        let calling = client.spawn(move || {
            let channel = Channel::to("server:70".parse().unwrap(), config);
            let request = |method| Request::new("test.Slow", method, Bytes::new(), CallOptions::unlimited());
            let stream = is_stream.then(|| channel.open(request("flood")).unwrap());
            let call = (!is_stream).then(|| channel.call_async(request("any")));
            (channel, (stream, call))
        });
        let (channel, _calls) = calling.join().unwrap();
        // The stream uses up its window, so that no bytes are in flight.
        time::sleep(millis(5000));
        let seen = || [&slow.0.started, &slow.0.notified, &slow.0.ended].map(|it| it.load(Ordering::SeqCst));
        assert_eq!(seen(), [1, 0, 0]);
        leave(&client, &channel);
        time::sleep(millis(50 + 130));
        assert_eq!(seen(), if is_stream { [1, 0, 1] } else { [1, 1, 0] }, "TLS: {is_encrypted}");
    });
}

#[test]
fn handlers_are_notified_when_their_channel_is_closed() {
    for (is_encrypted, is_stream) in [(false, false), (false, true), (true, false), (true, true)] {
        handlers_are_notified_after_a_round_trip(is_encrypted, is_stream, |_, channel| channel.close());
    }
}

#[test]
fn handlers_are_notified_when_the_process_of_their_caller_is_killed() {
    for (is_encrypted, is_stream) in [(false, false), (false, true), (true, false), (true, true)] {
        handlers_are_notified_after_a_round_trip(is_encrypted, is_stream, |host, _| host.kill());
    }
}

fn call_raw(server: &ServerHandle) -> RawPeer {
    let mut peer = RawPeer::connect(server.local_addr());
    let header =
        HeaderRef { service_name: b"test.Slow", method_name: b"any", ..HeaderRef::new(Kind::Request, 1) };
    peer.send(&frame(&header, b""));
    peer
}

#[test]
fn handler_is_notified_when_a_socket_of_the_kernel_is_closed() {
    run(1, || {
        let limits = ServerLimits { write_timeout: millis(3_600_000), ..ServerLimits::default() };
        let (server, steps) = serve_slow(limits);
        let peer = call_raw(&server);
        reaches(&steps.started, 1);
        drop(peer);
        reaches(&steps.notified, 1);
    });
}

#[test]
fn handler_is_notified_of_a_close_that_follows_a_half_close_and_not_before() {
    simulate(|| {
        let (server, steps) = serve_slow(ServerLimits::default());
        let peer = call_raw(&server);
        peer.stream.shutdown(Shutdown::Write).unwrap();
        time::sleep(millis(10_000));
        assert_eq!(steps.notified.load(Ordering::SeqCst), 0);
        // Unread padding would turn the close into a reset.
        peer.stream.read_append(&mut Vec::new(), 4096).unwrap();
        drop(peer);
        time::sleep(millis(510));
        assert_eq!(steps.notified.load(Ordering::SeqCst), 1);
        assert_eq!(server.shutdown(time::now() + millis(1000)).abandoned_calls, 1, "it is waited for");
    });
}
