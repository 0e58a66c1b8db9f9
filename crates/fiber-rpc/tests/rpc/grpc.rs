//! Calls and streams between a gRPC channel and a server, and the services for gRPC's tools.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use fiber_rpc::builtin::health::health_check_response::ServingStatus;
use fiber_rpc::builtin::health::{HealthCheckRequest, HealthClient};
use fiber_rpc::intercept::BearerAuth;
use fiber_rpc::metrics::Outcome;
use fiber_rpc::tls::PeerName;
use fiber_rpc::{
    BalanceConfig, Balanced, CallContext, CallError, CallOptions, Caller, Channel, ChannelConfig,
    ChannelState, ClientStream, Code, Compression, Incoming, MethodKind, NotSent, Outgoing, Policy, Protocol,
    Request, Retry, RetryConfig, Server, ServerBuilder, ServerHandle, ServerLimits, Service, ShutdownReport,
    Status, Unknown,
};
use fiber_runtime::sim::network;
use fiber_runtime::{scope, spawn, time};

use crate::certificates::{Authority, client_tls, client_tls_as, mutual_tls};
use crate::support::*;

pub(crate) const TALK: &str = "test.Talk";

/// Streams, and calls that show their context. The number counts the messages that `flood` has
/// sent, and the handlers that have seen their caller go.
#[derive(Clone, Default)]
pub(crate) struct Talk(pub(crate) Arc<AtomicUsize>);

impl Service for Talk {
    fn name(&self) -> &str {
        TALK
    }

    fn method_kind(&self, method: &str) -> MethodKind {
        let is_stream = ["echo", "flood", "deaf", "fail_late"].contains(&method);
        MethodKind::new(is_stream, is_stream)
    }

    fn call(&self, cx: &CallContext, method: &str, payload: Bytes) -> Result<Bytes, Status> {
        match method {
            "metadata" => {
                cx.reply_header("first", "header");
                cx.metadata()
                    .iter()
                    .for_each(|(name, value)| cx.reply_metadata(name.to_vec(), value.to_vec()));
                Ok(cx.trace_context().clone())
            }
            "bad_metadata" => {
                cx.reply_metadata("text", "é");
                Ok(payload)
            }
            "fail_with_details" => {
                if !payload.is_empty() {
                    cx.reply_header("first", payload);
                }
                cx.reply_metadata("text", "é");
                cx.reply_metadata("a", "0");
                Err(Status::new(Code::NotFound, "see the details"))
            }
            "who" => match cx.peer_identity().unwrap().names() {
                [PeerName::Dns(name)] => Ok(name.clone().into()),
                names => panic!("{names:?}"),
            },
            "decline" => Err(Status::not_executed(Code::Unavailable, "ask é").with_leader("db2:70")),
            _ => {
                cx.cancel_token().cancelled();
                self.0.fetch_add(1, Ordering::SeqCst);
                Ok(payload)
            }
        }
    }

    fn stream(
        &self,
        cx: &CallContext,
        method: &str,
        mut incoming: Incoming,
        outgoing: Outgoing,
    ) -> Result<(), Status> {
        match method {
            "echo" => {
                while let Some(message) = incoming.recv()? {
                    outgoing.send(message)?;
                }
                cx.reply_metadata("end", "of echo");
                Ok(())
            }
            "flood" => loop {
                outgoing.send(vec![7; 10_000])?;
                self.0.fetch_add(1, Ordering::SeqCst);
            },
            "fail_late" => {
                (0..10).try_for_each(|_| outgoing.send(vec![7; 10_000]))?;
                Err(Status::new(Code::DataLoss, "the rest is lost"))
            }
            _ => {
                cx.cancel_token().cancelled();
                Ok(())
            }
        }
    }
}

pub(crate) fn start(builder: ServerBuilder) -> (ServerHandle, Arc<AtomicUsize>) {
    let talk = Talk::default();
    let count = Arc::clone(&talk.0);
    (builder.service(talk).service(Any::default()).bind(any_address()).unwrap().spawn(), count)
}

pub(crate) fn grpc(server: &ServerHandle) -> Channel {
    Channel::new(server.local_addr(), speaking(Protocol::Grpc))
}

fn open(channel: &Channel, method: &'static str) -> ClientStream {
    channel.open(Request::new(TALK, method, Bytes::new(), CallOptions::unlimited())).unwrap()
}

fn code(error: &CallError) -> Code {
    error.status().unwrap_or_else(|| panic!("{error}")).code()
}

#[test]
fn one_port_serves_both_protocols_through_one_dispatch() {
    run(2, || {
        let (server, _) = start(Server::builder().interceptor(BearerAuth::new(["s3cret"])));
        for protocol in PROTOCOLS {
            let channel = Channel::new(server.local_addr(), speaking(protocol));
            let options = CallOptions::new(soon()).metadata("authorization", "Bearer s3cret");
            for method in ["echo", "inline_echo", "local_echo"] {
                for size in [0, 1, 70_000, 5 << 20] {
                    let reply = channel.unary(Request::new(ANY, method, pattern(size), options.clone()));
                    assert!(reply.unwrap().payload == pattern(size), "{protocol:?} {method} {size}");
                }
            }
            let error = channel.call(ANY, "echo", Bytes::new(), soon()).unwrap_err();
            assert!(code(&error) == Code::Unauthenticated && error.is_not_executed(), "{error}");
            channel.close();
        }
        let reports = server.metrics().unwrap().read();
        let echo = reports.iter().find(|report| report.method == "echo").unwrap();
        assert_eq!((echo.count(Outcome::OK), echo.count(Outcome::Status(Code::Unauthenticated))), (8, 2));
        eventually("nothing is held", || (server.stats().call_bytes, server.stats().connections) == (0, 0));
    });
}

#[test]
fn server_that_says_no_refuses_grpc_at_once() {
    simulate(|| {
        let (server, _) = start(Server::builder().grpc(false));
        let began = time::now();
        assert!(grpc(&server).call(ANY, "echo", Bytes::new(), soon()).unwrap_err().is_not_sent());
        assert!(time::now() - began < millis(100) && server.stats().foreign == 1, "{:?}", server.stats());
        answers(&server);
    });
}

#[test]
fn failures_keep_their_code_their_leader_and_whether_they_were_executed() {
    simulate_both(|protocol| {
        let (server, _) = start(Server::builder());
        let channel = Channel::new(server.local_addr(), speaking(protocol));
        let fail = |service, method| channel.call(service, method, Bytes::new(), soon()).unwrap_err();
        let declined = Status::not_executed(Code::Unavailable, "ask é").with_leader("db2:70");
        assert_eq!(fail(TALK, "decline"), declined.into());
        assert_eq!(fail(ANY, "refuse"), Status::application("not today").into());
        assert_eq!(code(&fail(ANY, "absent")), Code::UnknownMethod);
        let error = fail("test.Absent", "echo");
        assert!(code(&error) == Code::UnknownService && error.is_not_executed(), "{error}");
    });
}

#[test]
fn metadata_and_the_trace_context_travel() {
    simulate_both(|protocol| {
        let (server, _) = start(Server::builder());
        let channel = Channel::new(server.local_addr(), speaking(protocol));
        let mut options =
            CallOptions::new(soon()).metadata("tenant", "blue").metadata("key-bin", &b"\0\xff"[..]);
        options.trace_context = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01\na=b".into();
        let reply = channel.unary(Request::new(TALK, "metadata", "", options.clone())).unwrap();
        assert_eq!(reply.payload, options.trace_context);
        let expected = [(&b"first"[..], &b"header"[..]), (b"tenant", b"blue"), (b"key-bin", b"\0\xff")];
        assert_eq!(Vec::from_iter(reply.metadata.iter()), expected);
    });
}

#[test]
fn what_grpc_cannot_carry_is_not_sent() {
    simulate(|| {
        let (server, _) = start(Server::builder());
        let channel = grpc(&server);
        let with =
            |name, value| Request::new(ANY, "echo", "", CallOptions::new(soon()).metadata(name, value));
        let requests = [
            with("text", "é"),
            with("a b", ""),
            with("grpc-status", "0"),
            Request::new(ANY, "a b", "", soon()),
        ];
        let errors = requests.map(|request| channel.unary(request).unwrap_err());
        for error in errors.into_iter().chain(channel.send(ANY, "note", Bytes::new()).err()) {
            assert!(
                matches!(error, CallError::NotSent { reason: NotSent::Unsupported { .. }, .. }),
                "{error}"
            );
        }
        assert_eq!(server.stats().calls, 0);
        assert_eq!(
            code(&channel.call(TALK, "bad_metadata", Bytes::new(), soon()).unwrap_err()),
            Code::Internal
        );
    });
}

#[test]
fn handler_learns_of_the_deadline_and_of_a_cancellation() {
    simulate(|| {
        let (server, gone) = start(Server::builder());
        let channel = grpc(&server);
        let left = |options| channel.unary(Request::new(ANY, "remaining", "", options)).unwrap().payload;
        assert_eq!(left(CallOptions::unlimited()), "0");
        let within: u64 =
            str::from_utf8(&left(CallOptions::within(millis(500_000)))).unwrap().parse().unwrap();
        assert!((499_900..=500_000).contains(&within), "{within}");

        let error = channel.call(TALK, "wait", Bytes::new(), time::now() + millis(100)).unwrap_err();
        assert!(
            matches!(error, CallError::OutcomeUnknown { reason: Unknown::DeadlineExceeded, .. }),
            "{error}"
        );
        let pending = channel.call_async(Request::new(TALK, "wait", "", CallOptions::unlimited()));
        time::sleep(millis(100));
        assert_eq!(gone.load(Ordering::SeqCst), 1);
        pending.cancel();
        eventually("the handler ends", || gone.load(Ordering::SeqCst) == 2);
    });
}

#[test]
fn streams_of_any_messages_arrive_whole_and_in_order_however_the_network_cuts_them() {
    for seed in 0..4 {
        simulation(seed).run(|| {
            network::set_splits(true);
            let (server, _) = start(Server::builder());
            let compression = [Compression::None, Compression::Gzip][seed as usize % 2];
            let channel =
                Channel::new(server.local_addr(), ChannelConfig { compression, ..speaking(Protocol::Grpc) });
            scope(|scope| {
                for _ in 0..4 {
                    let most = |number: usize| {
                        if number.is_multiple_of(20) { 400_000 } else { [1, 50, 3000][number % 3] }
                    };
                    let sizes =
                        Vec::from_iter((0..40).map(|number| fiber_runtime::random() as usize % most(number)));
                    let message = |size: usize| vec![size as u8; size];
                    let ClientStream { sender, mut receiver } = open(&channel, "echo");
                    let sent = sizes.clone();
                    scope.spawn(move || {
                        sent.into_iter().for_each(|size| sender.send(message(size)).unwrap());
                        sender.finish().unwrap();
                    });
                    scope.spawn(move || {
                        sizes
                            .into_iter()
                            .for_each(|size| assert!(receiver.recv().unwrap().unwrap() == message(size)));
                        assert_eq!(receiver.recv().unwrap(), None);
                        assert_eq!(receiver.trailers().get("end"), Some(&b"of echo"[..]));
                    });
                }
            });
            eventually("nothing is held", || server.stats().call_bytes == 0);
        });
    }
}

#[test]
fn messages_before_a_failure_arrive_and_return_their_credit() {
    simulate_both(|protocol| {
        let (server, _) = start(Server::builder());
        let channel = Channel::new(server.local_addr(), speaking(protocol));
        // Together they are more than the window of the connection.
        for _ in 0..50 {
            let mut stream = open(&channel, "fail_late");
            time::sleep(millis(100));
            (0..10).for_each(|_| assert_eq!(stream.receiver.recv().unwrap().unwrap().len(), 10_000));
            assert_eq!(code(&stream.receiver.recv().unwrap_err()), Code::DataLoss);
        }
    });
}

#[test]
fn slow_reader_stops_its_sender_and_delays_no_other_call() {
    simulate(|| {
        let (server, flooded) = start(Server::builder());
        let channel = grpc(&server);
        let (mut down, up) = (open(&channel, "flood"), open(&channel, "deaf"));
        let uploaded = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&uploaded);
        spawn(move || {
            while up.sender.send(vec![7; 10_000]).is_ok() {
                let _ = &up.receiver;
                count.fetch_add(1, Ordering::SeqCst);
            }
        })
        .detach();
        time::sleep(millis(300_000));
        // A window each for the receiver, for HTTP/2 and for the sender's session.
        for sent in [&flooded, &uploaded] {
            assert!((26..=80).contains(&sent.load(Ordering::SeqCst)), "{sent:?} messages of 10 KB");
        }
        channel.call(ANY, "echo", pattern(1 << 20).into(), soon()).unwrap();
        (0..1000).for_each(|_| drop(down.receiver.recv().unwrap().unwrap()));
        channel.close();
        eventually("nothing is held", || (server.stats().calls_running, server.stats().call_bytes) == (0, 0));
    });
}

#[test]
fn tiny_messages_for_a_slow_reader_do_not_end_the_connection() {
    simulate(|| {
        let (server, _) = start(Server::builder());
        let channel = grpc(&server);
        let stream = open(&channel, "deaf");
        (0..25_000).for_each(|_| stream.sender.send("").unwrap());
        channel.call(ANY, "echo", Bytes::new(), soon()).unwrap();
        assert_eq!((channel.stats().connects, server.stats().calls_running), (1, 1));
    });
}

#[test]
fn long_reply_does_not_hold_up_short_calls() {
    simulate(|| {
        network::set_latency(millis(1)..=millis(1));
        let (server, _) = start(Server::builder());
        let channel = grpc(&server);
        let mut long = channel.call_async(Request::new(ANY, "inline_make", "10000000", soon()));
        (0..10).for_each(|_| drop(channel.call(ANY, "echo", Bytes::new(), soon()).unwrap()));
        assert!(!long.is_finished());
        assert_eq!(long.wait().unwrap().payload.len(), 10_000_000);
    });
}

#[test]
fn requests_of_running_calls_hold_no_window() {
    simulate(|| {
        let (server, _) = start(Server::builder());
        let channel = grpc(&server);
        let wait =
            |_| channel.call_async(Request::new(TALK, "wait", vec![0; 30_000], CallOptions::unlimited()));
        let _pending = Vec::from_iter((0..400).map(wait));
        eventually("three windows of requests have begun", || server.stats().calls_running == 400);
    });
}

#[test]
fn balancer_and_retries_hide_a_server_that_stops_and_one_that_declines() {
    simulate(|| {
        let full = ServerLimits { max_calls: 0, ..ServerLimits::default() };
        let servers =
            [Server::builder(), Server::builder(), Server::builder().limits(full)].map(|it| start(it).0);
        let peers = servers.iter().map(|server| (server.local_addr(), grpc(server)));
        let balanced =
            Balanced::new(peers, BalanceConfig { policy: Policy::RoundRobin, ..BalanceConfig::default() });
        let caller = Retry::new(balanced, RetryConfig::default());
        for number in 0..60 {
            if number == 30 {
                servers[0].shutdown(soon());
            }
            caller.unary(Request::new(ANY, "echo", "", soon())).unwrap();
            time::sleep(millis(1000));
        }
        let stats = servers.map(|server| server.stats());
        assert!(
            stats[0].calls > 0 && stats[0].calls + stats[1].calls == 60 && stats[2].overloaded > 0,
            "{stats:?}"
        );
    });
}

#[test]
fn calls_beyond_the_streams_of_the_server_wait_and_are_not_sent() {
    simulate(|| {
        let limits = ServerLimits { max_calls_per_connection: 1, ..ServerLimits::default() };
        let (server, _) = start(Server::builder().limits(limits));
        let channel = grpc(&server);
        channel.ping(soon()).unwrap();
        let mut first = open(&channel, "echo");
        assert!(
            channel.call(ANY, "echo", Bytes::new(), time::now() + millis(500)).unwrap_err().is_not_sent()
        );
        // Their messages are more than the window of a connection.
        let waiting = Vec::from_iter((0..20).map(|_| open(&channel, "echo")));
        waiting.iter().for_each(|stream| stream.sender.send(vec![0; 300_000]).unwrap());
        first.sender.send("word").unwrap();
        assert_eq!(first.receiver.recv().unwrap().unwrap(), "word");
        assert_eq!(server.stats().calls, 1);
        drop(waiting);
        first.sender.finish().unwrap();
        assert_eq!(first.receiver.recv().unwrap(), None);
        channel.call(ANY, "echo", Bytes::new(), soon()).unwrap();
    });
}

#[test]
fn message_above_a_limit_fails_its_call_only() {
    simulate(|| {
        let mut limits = ServerLimits::default();
        limits.frame.max_payload = 100_000;
        let (server, _) = start(Server::builder().limits(limits));
        for compression in [Compression::None, Compression::Gzip] {
            let mut config = ChannelConfig { compression, ..speaking(Protocol::Grpc) };
            config.frame.max_payload = 200_000;
            let channel = Channel::new(server.local_addr(), config.clone());
            let error = channel.call(ANY, "echo", vec![0; 100_001].into(), soon()).unwrap_err();
            assert!(code(&error) == Code::InvalidArgument && error.is_not_executed(), "{error}");
            let mut stream = open(&channel, "echo");
            stream.sender.send(vec![0; 100_001]).unwrap();
            assert_eq!(code(&stream.receiver.recv().unwrap_err()), Code::InvalidArgument);
            assert_eq!(channel.call(ANY, "echo", vec![0; 100_000].into(), soon()).unwrap().len(), 100_000);
            assert_eq!(channel.stats().connects, 1);

            config.frame.max_payload = 1000;
            let error = Channel::new(server.local_addr(), config)
                .call(ANY, "make", "1001".into(), soon())
                .unwrap_err();
            let reason = Unknown::ReplyTooLarge { size: 1001, limit: 1000 };
            assert_eq!(error, CallError::OutcomeUnknown { peer: server.local_addr(), reason });
        }
    });
}

#[test]
fn idle_channel_stays_healthy_and_keeps_its_connection() {
    simulate(|| {
        let (server, _) = start(Server::builder());
        let channel = grpc(&server);
        channel.connect();
        assert!(channel.wait_state(ChannelState::Healthy, soon()));
        assert_eq!(
            channel.wait_state_change(ChannelState::Healthy, time::now() + Duration::from_secs(600)),
            None
        );
        assert!(channel.ping(soon()).unwrap() > Duration::ZERO);
        assert_eq!(channel.stats().connects, 1);
    });
}

#[test]
fn shutdown_waits_for_a_reply_that_takes_long_to_send() {
    simulate_both(|protocol| {
        network::set_latency(millis(200)..=millis(200));
        let (server, _) = start(Server::builder());
        let channel = Channel::new(server.local_addr(), speaking(protocol));
        let deadline = time::now() + millis(200_000);
        channel.ping(deadline).unwrap();
        let long = channel.call_async(Request::new(ANY, "make", "4000000", deadline));
        eventually("the call has begun", || server.stats().calls == 1);
        assert_eq!(server.shutdown(deadline), ShutdownReport { abandoned_calls: 0, cut_connections: 0 });
        assert_eq!(long.wait().unwrap().payload.len(), 4_000_000);
    });
}

#[test]
fn mutual_tls_chooses_the_protocol_and_names_the_client() {
    run(1, || {
        let authority = Authority::new();
        let (server, _) = start(Server::builder().tls(mutual_tls(&authority.server("db.test"), &authority)));
        let call = |protocol, tls, service, method, size| {
            let channel = Channel::new(server.local_addr(), ChannelConfig { tls, ..speaking(protocol) });
            channel.call(service, method, pattern(size).into(), soon())
        };
        let tls = client_tls_as(&authority, &authority.client("web.test"));
        for protocol in PROTOCOLS {
            assert_eq!(call(protocol, Some(tls.clone()), TALK, "who", 0).unwrap(), "web.test");
            assert!(call(protocol, Some(tls.clone()), ANY, "echo", 3 << 20).unwrap() == pattern(3 << 20));
            assert!(call(protocol, Some(client_tls(&authority)), ANY, "echo", 0).unwrap_err().is_not_sent());
            let error = call(protocol, None, ANY, "echo", 0).unwrap_err();
            assert!(error.is_not_sent() && error.to_string().contains("TLS"), "{error}");
        }
    });
}

#[test]
fn health_follows_the_program_and_the_shutdown() {
    simulate(|| {
        let (server, _) = start(Server::builder());
        let health = HealthClient::new(grpc(&server));
        let of = |service: &str| HealthCheckRequest { service: service.to_owned() };
        let check = |service| health.check(&of(service), soon()).map(|reply| reply.status());
        assert_eq!((check(""), check(TALK)), (Ok(ServingStatus::Serving), Ok(ServingStatus::Serving)));
        assert_eq!(code(&check("test.Absent").unwrap_err()), Code::NotFound);

        let mut changes = health.watch(&of(TALK), CallOptions::unlimited()).unwrap();
        let mut next = || changes.recv().map(|reply| reply.unwrap().status());
        assert_eq!(next(), Ok(ServingStatus::Serving));
        server.set_serving(TALK, false);
        assert_eq!((next(), check("")), (Ok(ServingStatus::NotServing), Ok(ServingStatus::Serving)));
        server.set_serving(TALK, true);
        assert_eq!(next(), Ok(ServingStatus::Serving));
        assert_eq!(server.shutdown(soon()), ShutdownReport { abandoned_calls: 0, cut_connections: 0 });
        assert_eq!(next(), Ok(ServingStatus::NotServing));
        assert_eq!(code(&next().unwrap_err()), Code::Unavailable);
    });
}

#[test]
fn reflection_lists_and_finds_what_has_a_schema_and_only_if_it_is_on() {
    simulate(|| {
        let ask = |server: &ServerHandle, version, field: u8, text: &str| {
            let service = format!("grpc.reflection.{version}.ServerReflection");
            let channel = grpc(server);
            let mut stream = channel.open(Request::new(service, "ServerReflectionInfo", "", soon()))?;
            stream.sender.send([&[field << 3 | 2, text.len() as u8], text.as_bytes()].concat())?;
            Ok::<_, CallError>(String::from_utf8_lossy(&stream.receiver.recv()?.unwrap()).into_owned())
        };
        let (server, _) = start(Server::builder().reflection(true));
        for version in ["v1", "v1alpha"] {
            let list = ask(&server, version, 7, "").unwrap();
            assert!(list.contains("grpc.health.v1.Health") && !list.contains(TALK), "{list}");
        }
        for symbol in [
            "Health",
            "Health.Watch",
            "HealthCheckResponse.ServingStatus",
            "HealthCheckResponse.SERVING",
            "Health.Absent",
        ] {
            let answer = ask(&server, "v1", 4, &format!("grpc.health.v1.{symbol}")).unwrap();
            assert_eq!(answer.contains("health.proto"), symbol != "Health.Absent", "{symbol}: {answer}");
        }
        let (silent, _) = start(Server::builder());
        assert_eq!(code(&ask(&silent, "v1", 7, "").unwrap_err()), Code::UnknownService);
    });
}
