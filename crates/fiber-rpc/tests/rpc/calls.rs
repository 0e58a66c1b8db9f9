//! Calls between a channel and a server, successful and failing ones.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::support::*;
use bytes::Bytes;
use fiber_rpc::frame::{HeaderRef, Kind, flags};
use fiber_rpc::{
    CallContext, CallError, CallOptions, Caller, Channel, ChannelConfig, Code, Dispatch, NotSent, Request,
    Server, ServerLimits, Service, Status, Unknown,
};
use fiber_runtime::net::TcpListener;
use fiber_runtime::{spawn, time};

#[allow(missing_docs, unreachable_pub)]
mod friend {
    fiber_rpc::include_proto!("fixbug");
}

#[test]
fn payloads_of_every_size_arrive_whole_in_both_directions() {
    run(2, || {
        let server = serve(ServerLimits::default());
        let channel = channel(&server);
        for size in [0, 1, 127, 128, 1023, 1024, 1025, 2048, 4096, 65_535, 65_536, 200_000, 1 << 20, 10 << 20]
        {
            let payload = Bytes::from(pattern(size));
            for method in ["echo", "local_echo", "inline_echo"] {
                let reply = channel.call(ANY, method, payload.clone(), soon()).unwrap();
                assert!(reply == payload, "{size} bytes through {method}");
            }
        }
        // As large as the default limit allows. Unoptimised, it takes seconds of CPU time.
        let largest = Bytes::from(pattern(64 << 20));
        assert!(
            channel.call(ANY, "inline_echo", largest.clone(), time::now() + millis(120_000)).unwrap()
                == largest
        );
        assert_eq!(channel.stats().connects, 1);
        server.shutdown(soon());
    });
}

#[test]
fn many_calls_share_one_connection_and_none_gets_another_ones_reply() {
    run(4, || {
        let server = serve(ServerLimits::default());
        let channel = channel(&server);
        let callers: Vec<_> = (0..50)
            .map(|caller| {
                let channel = channel.clone();
                spawn(move || {
                    for round in 0..40 {
                        let method = ["echo", "local_echo", "inline_echo"][round % 3];
                        let payload = Bytes::from(format!("caller {caller}, round {round}"));
                        assert_eq!(channel.call(ANY, method, payload.clone(), soon()).unwrap(), payload);
                    }
                })
            })
            .collect();
        for caller in callers {
            caller.join().unwrap();
        }
        assert_eq!(server.stats().accepted, 1);
        assert_eq!(server.stats().calls, 2000);
        server.shutdown(soon());
    });
}

#[test]
fn slow_call_does_not_hold_up_a_quick_one() {
    run(1, || {
        let (server, release) = serve_waiting(ServerLimits::default());
        let channel = channel(&server);
        let slow = spawn({
            let channel = channel.clone();
            move || channel.call(ANY, "wait", Bytes::from("slow"), soon())
        });
        eventually("the slow call runs", || server.stats().calls_running == 1);
        channel.call(ANY, "echo", Bytes::new(), soon()).unwrap();
        assert!(!slow.is_finished());
        release();
        assert_eq!(slow.join().unwrap().unwrap(), "slow");
        server.shutdown(soon());
    });
}

#[test]
fn unknown_names_refusals_and_panics_are_typed_and_the_connection_survives() {
    run(2, || {
        let server = serve(ServerLimits::default());
        let channel = channel(&server);
        let code = |service: &'static str, method: &'static str| match channel.call(
            service,
            method,
            Bytes::new(),
            soon(),
        ) {
            Err(CallError::Remote(status)) => (status.code(), status.message().to_owned()),
            other => panic!("{service}.{method}: {other:?}"),
        };
        assert_eq!(code("test.None", "echo"), (Code::UnknownService, "no service test.None here".into()));
        assert_eq!(
            code(ANY, "nothing"),
            (Code::UnknownMethod, "service test.Any has no method nothing".into())
        );
        assert_eq!(code(ANY, "inline_nothing").0, Code::UnknownMethod);
        assert_eq!(code(ANY, "refuse"), (Code::Application, "not today".into()));
        let refused = channel.call("test.None", "echo", Bytes::new(), soon()).unwrap_err();
        assert!(refused.is_not_executed(), "no service saw it");
        let failed = channel.call(ANY, "refuse", Bytes::new(), soon()).unwrap_err();
        assert!(!failed.is_not_executed(), "the service saw it");
        assert_eq!(code(ANY, "panic").0, Code::Internal);
        assert_eq!(code(ANY, "inline_panic").0, Code::Internal);
        assert_eq!(channel.call(ANY, "echo", Bytes::from("still here"), soon()).unwrap(), "still here");
        assert_eq!(channel.stats().connects, 1);
        server.shutdown(soon());
    });
}

/// A service that calls another one, and returns its errors.
struct Relay(Channel);

impl Service for Relay {
    fn name(&self) -> &str {
        "test.Relay"
    }

    fn call(&self, _cx: &CallContext, _method: &str, payload: Bytes) -> Result<Bytes, Status> {
        let result = self.0.call("test.None", "echo", payload, soon());
        result.map_err(|error| error.status().expect("it is answered").clone())
    }
}

#[test]
fn refusal_that_a_service_passes_on_does_not_say_that_the_service_was_not_started() {
    run(2, || {
        let behind = serve(ServerLimits::default());
        let relay = Relay(channel(&behind));
        let server = Server::builder().service(relay).bind(any_address()).unwrap().spawn();
        let error = channel(&server).call("test.Relay", "any", Bytes::new(), soon()).unwrap_err();
        assert_eq!(error.status().map(Status::code), Some(Code::UnknownService), "{error}");
        assert!(!error.is_not_executed(), "the relay may have done its own part");
        server.shutdown(soon());
        behind.shutdown(soon());
    });
}

/// Answers under the name of [`Relay`]'s service behind it that it does not lead.
struct Follower;

impl Service for Follower {
    fn name(&self) -> &str {
        "test.None"
    }

    fn call(&self, _: &CallContext, _: &str, _: Bytes) -> Result<Bytes, Status> {
        Err(Status::not_executed(Code::Unavailable, "not the leader").with_leader("db2:7"))
    }
}

#[test]
fn service_says_not_executed_and_names_the_leader_for_its_own_call_only() {
    run(2, || {
        let follower = Server::builder().service(Follower).bind(any_address()).unwrap().spawn();
        let error = channel(&follower).call("test.None", "any", Bytes::new(), soon()).unwrap_err();
        assert!(error.is_not_executed(), "{error}");
        assert_eq!(error.status().unwrap().leader(), Some("db2:7"));
        let relay = Server::builder().service(Relay(channel(&follower))).bind(any_address()).unwrap().spawn();
        let error = channel(&relay).call("test.Relay", "any", Bytes::new(), soon()).unwrap_err();
        assert!(!error.is_not_executed(), "the relay may have done its own part");
        assert_eq!(error.status().unwrap().leader(), None);
    });
}

#[test]
fn missed_deadline_is_an_unknown_outcome_and_the_late_reply_is_dropped() {
    simulate(|| {
        let server = serve(ServerLimits::default());
        let channel = channel(&server);
        channel.call(ANY, "echo", Bytes::new(), soon()).unwrap();
        let begin = time::now();
        // If the deadline ended the service, its answer could arrive before this side has noticed
        // the deadline.
        let error = channel.call(ANY, "sleep_on", Bytes::from("500"), begin + millis(50)).unwrap_err();
        assert!(time::now() - begin >= millis(50));
        assert!(error.is_deadline() && !error.is_not_sent(), "{error}");
        assert!(matches!(error, CallError::OutcomeUnknown { reason: Unknown::DeadlineExceeded, .. }));
        eventually("the late reply is dropped", || channel.stats().late_replies == 1);
        assert_eq!(channel.call(ANY, "echo", Bytes::from("next"), soon()).unwrap(), "next");
        server.shutdown(soon());
    });
}

#[test]
fn deadline_that_has_passed_sends_nothing() {
    run(1, || {
        let server = serve(ServerLimits::default());
        let channel = channel(&server);
        channel.call(ANY, "echo", Bytes::new(), soon()).unwrap();
        let error = channel.call(ANY, "echo", Bytes::new(), time::now()).unwrap_err();
        assert!(matches!(error, CallError::NotSent { reason: NotSent::DeadlineExceeded, .. }), "{error}");
        assert_eq!(server.stats().calls, 1);
        server.shutdown(soon());
    });
}

#[test]
fn service_sees_the_callers_deadline() {
    simulate(|| {
        let server = serve(ServerLimits::default());
        let channel = channel(&server);
        let reply =
            channel.call(ANY, "remaining", Bytes::new(), time::now() + Duration::from_secs(9)).unwrap();
        let left: u64 = String::from_utf8(reply.to_vec()).unwrap().parse().unwrap();
        assert!((5000..=9000).contains(&left), "{left} ms");
        server.shutdown(soon());
    });
}

#[test]
fn call_whose_deadline_passed_on_the_way_is_not_started() {
    run(1, || {
        let any = Any::default();
        let started = Arc::clone(&any.started);
        let server = Server::builder().service(any).bind(any_address()).unwrap().spawn();
        let mut peer = RawPeer::connect(server.local_addr());
        // A deadline of one microsecond, behind a call that takes longer than that on the reader
        // fiber.
        let header = fiber_rpc::frame::HeaderRef {
            service_name: ANY.as_bytes(),
            method_name: b"echo",
            deadline_us: 1,
            ..fiber_rpc::frame::HeaderRef::new(fiber_rpc::frame::Kind::Request, 2)
        };
        let mut bytes = request(1, "inline_make", b"100000");
        bytes.extend(frame(&header, b""));
        peer.send(&bytes);
        assert_eq!(peer.receive().unwrap().header.call_id, 1);
        let reply = peer.receive().unwrap();
        assert_eq!(
            (reply.header.call_id, Code::from_wire(reply.header.status_code)),
            (2, Code::DeadlineExceeded)
        );
        assert_eq!(started.load(Ordering::SeqCst), 1);
        assert_eq!(server.stats().expired, 1);
        server.shutdown(soon());
    });
}

#[test]
fn one_way_sends_arrive_and_are_not_answered() {
    simulate(|| {
        let any = Any::default();
        let seen = Arc::clone(&any.one_ways);
        let server = Server::builder().service(any).bind(any_address()).unwrap().spawn();
        let channel = channel(&server);
        let error = channel.send(ANY, "note", Bytes::new()).unwrap_err();
        assert!(error.is_not_sent(), "nothing waits for the connection: {error}");
        channel.call(ANY, "echo", Bytes::new(), soon()).unwrap();
        for method in ["note", "inline_note"].iter().cycle().take(100) {
            channel.send(ANY, *method, Bytes::from_static(b"payload")).unwrap();
        }
        eventually("all notes arrive", || seen.load(Ordering::SeqCst) == 100);
        assert_eq!(channel.in_flight(), 0);
        server.shutdown(soon());
    });
}

/// Notes the sizes of the messages in the order in which they come.
struct Sizes(Arc<Mutex<Vec<usize>>>);

impl Service for Sizes {
    fn name(&self) -> &str {
        ANY
    }

    fn dispatch(&self, _: &str) -> Dispatch {
        Dispatch::Inline
    }

    fn call(&self, _: &CallContext, _: &str, payload: Bytes) -> Result<Bytes, Status> {
        self.0.lock().unwrap().push(payload.len());
        Ok(Bytes::new())
    }
}

#[test]
fn one_way_calls_keep_their_order_if_they_are_asked_to() {
    run(1, || {
        let sizes = Arc::new(Mutex::new(Vec::new()));
        let server =
            Server::builder().service(Sizes(Arc::clone(&sizes))).bind(any_address()).unwrap().spawn();
        let channel = channel(&server);
        channel.call(ANY, "greet", Bytes::new(), soon()).unwrap();
        let sent = [5 << 20, 10, 3 << 20, 0, 20];
        for (in_order, last) in [(true, 1), (false, 2)] {
            sizes.lock().unwrap().clear();
            for size in sent {
                let options = CallOptions::unlimited().in_order(in_order);
                channel.one_way(Request::new(ANY, "note", vec![1; size], options)).unwrap();
            }
            // It has no place in that order.
            channel.one_way(Request::new(ANY, "note", vec![1; last], CallOptions::unlimited())).unwrap();
            eventually("all are there", || sizes.lock().unwrap().len() == sent.len() + 1);
            let mut came = sizes.lock().unwrap().clone();
            assert_ne!(came.last(), Some(&last), "a short one overtakes a long one");
            came.retain(|size| *size != last);
            assert_eq!(came == sent, in_order, "{came:?}");
        }
        server.shutdown(soon());
    });
}

#[test]
fn payloads_that_the_writer_makes_keep_their_order_and_limits_also_on_a_spare_worker() {
    run(4, || {
        let sizes = Arc::new(Mutex::new(Vec::new()));
        let server =
            Server::builder().service(Sizes(Arc::clone(&sizes))).bind(any_address()).unwrap().spawn();
        let channel = channel(&server);
        channel.connect_on(0);
        channel.call(ANY, "greet", Bytes::new(), soon()).unwrap();
        let request = || Request::new(ANY, "note", Bytes::new(), CallOptions::unlimited().in_order(true));
        let sent = [2 << 20, 10, 3 << 20, 0, 20];
        for size in sent {
            channel.one_way_with(request(), size + 7, move || Bytes::from(vec![1; size])).unwrap();
        }
        eventually("all are there", || sizes.lock().unwrap().len() == 1 + sent.len());
        assert_eq!(sizes.lock().unwrap()[1..], sent);

        let error = channel.one_way_with(request(), 1 << 40, || unreachable!()).unwrap_err();
        assert!(matches!(error, CallError::NotSent { reason: NotSent::TooLarge { .. }, .. }), "{error}");
        server.shutdown(soon());
    });
}

#[test]
fn one_way_to_an_unknown_service_is_dropped_and_the_connection_survives() {
    run(1, || {
        let server = serve(ServerLimits::default());
        let channel = channel(&server);
        channel.call(ANY, "echo", Bytes::new(), soon()).unwrap();
        channel.send("test.None", "note", Bytes::new()).unwrap();
        channel.send(ANY, "panic", Bytes::new()).unwrap();
        assert_eq!(channel.call(ANY, "echo", Bytes::from("x"), soon()).unwrap(), "x");
        assert_eq!(channel.stats().connects, 1);
        server.shutdown(soon());
    });
}

#[test]
fn payload_above_the_limit_is_refused_before_it_is_sent() {
    run(1, || {
        let server = serve(ServerLimits::default());
        let mut config = patient();
        config.frame.max_payload = 1000;
        let channel = fiber_rpc::Channel::new(server.local_addr(), config);
        let error = channel.call(ANY, "echo", Bytes::from(vec![0; 1001]), soon()).unwrap_err();
        assert!(matches!(
            error,
            CallError::NotSent { reason: NotSent::TooLarge { size: 1001, limit: 1000 }, .. }
        ));
        let error = channel.call(ANY, "m".repeat(9000), Bytes::new(), soon()).unwrap_err();
        assert!(matches!(error, CallError::NotSent { reason: NotSent::TooLarge { .. }, .. }), "{error}");
        // The server knows the limit from the greeting: it sends an error instead of a reply above
        // the limit.
        let error = channel.call(ANY, "make", Bytes::from("100000"), soon()).unwrap_err();
        assert_eq!(error.status().map(|status| status.code()), Some(Code::Internal), "{error}");
        assert_eq!(channel.call(ANY, "make", Bytes::from("1000"), soon()).unwrap().len(), 1000);
        assert_eq!(channel.stats().connects, 1);
        server.shutdown(soon());
    });
}

#[test]
fn reply_above_the_servers_limit_is_an_internal_error() {
    run(1, || {
        let mut limits = ServerLimits::default();
        limits.frame.max_payload = 1000;
        let server = serve(limits);
        let channel = channel(&server);
        let error = channel.call(ANY, "make", Bytes::from("1001"), soon()).unwrap_err();
        assert_eq!(error.status().map(|status| status.code()), Some(Code::Internal));
        server.shutdown(soon());
    });
}

#[test]
fn calls_beyond_the_limit_are_answered_with_overloaded() {
    simulate(|| {
        let server = serve(ServerLimits { max_calls_per_connection: 2, ..ServerLimits::default() });
        let channel = channel(&server);
        let running: Vec<_> = (0..2)
            .map(|_| {
                let channel = channel.clone();
                spawn(move || channel.call(ANY, "sleep", Bytes::from("300"), soon()))
            })
            .collect();
        eventually("two calls run", || server.stats().calls_running == 2);
        let error = channel.call(ANY, "echo", Bytes::new(), soon()).unwrap_err();
        assert_eq!(error.status().map(|status| status.code()), Some(Code::Overloaded), "{error}");
        assert!(error.is_not_executed() && !error.is_not_sent());
        for call in running {
            call.join().unwrap().unwrap();
        }
        channel.call(ANY, "echo", Bytes::new(), soon()).unwrap();
        assert_eq!(server.stats().overloaded, 1);
        server.shutdown(soon());
    });
}

#[test]
fn channels_limit_on_calls_is_not_sent() {
    simulate(|| {
        let server = serve(ServerLimits::default());
        let channel = fiber_rpc::Channel::new(
            server.local_addr(),
            fiber_rpc::ChannelConfig { max_calls: 1, ..patient() },
        );
        let first = spawn({
            let channel = channel.clone();
            move || channel.call(ANY, "sleep", Bytes::from("300"), soon())
        });
        eventually("the first call runs", || server.stats().calls_running == 1);
        let error = channel.call(ANY, "echo", Bytes::new(), soon()).unwrap_err();
        assert!(
            matches!(error, CallError::NotSent { reason: NotSent::TooManyCalls { limit: 1 }, .. }),
            "{error}"
        );
        first.join().unwrap().unwrap();
        server.shutdown(soon());
    });
}

struct Friends;

impl friend::FiendServiceRpc for Friends {
    fn get_friends_list(
        &self,
        _cx: &fiber_rpc::CallContext,
        request: friend::GetFriendsListRequest,
    ) -> Result<friend::GetFriendsListResponse, fiber_rpc::Status> {
        if request.userid == 0 {
            return Err(fiber_rpc::Status::invalid_argument("nobody is number 0"));
        }
        Ok(friend::GetFriendsListResponse {
            result: Some(friend::ResultCode::default()),
            friends: ["gao yang", "liu hong", "wang shuo"].map(Bytes::from).to_vec(),
        })
    }
}

#[test]
fn generated_stubs_call_the_friend_service_of_the_original() {
    run(1, || {
        let service = friend::FiendServiceRpcServer::new(Friends);
        let server = Server::builder().service(service).bind(any_address()).unwrap().spawn();
        let client = friend::FiendServiceRpcClient::new(channel(&server));
        let request = friend::GetFriendsListRequest { userid: 1000 };
        let reply = client.get_friends_list(&request, soon()).unwrap();
        assert_eq!(reply.friends, ["gao yang", "liu hong", "wang shuo"]);
        assert_eq!(reply.result.unwrap().errcode, 0);

        let error =
            client.get_friends_list(&friend::GetFriendsListRequest { userid: 0 }, soon()).unwrap_err();
        assert_eq!(error.status().unwrap().message(), "nobody is number 0");
        let call = |method: &'static str, payload: &'static [u8]| {
            let payload = Bytes::from_static(payload);
            client.channel().call("fixbug.FiendServiceRpc", method, payload, soon()).unwrap_err()
        };
        assert_eq!(call("GetFriendsList", b"\xff").status().unwrap().code(), Code::InvalidArgument);
        assert_eq!(call("GetEnemiesList", b"").status().unwrap().code(), Code::UnknownMethod);
        server.shutdown(soon());
    });
}

#[test]
fn time_that_long_arguments_take_to_arrive_counts_for_the_deadline() {
    simulate(|| {
        let server = serve(ServerLimits::default());
        let mut peer = RawPeer::connect(server.local_addr());
        let first = HeaderRef {
            service_name: ANY.as_bytes(),
            method_name: b"remaining",
            args_size: 3,
            message_size: 6,
            flags: flags::MORE,
            deadline_us: 5_000_000,
            ..HeaderRef::new(Kind::Request, 1)
        };
        peer.send(&frame(&first, b"one"));
        time::sleep(millis(300));
        peer.send(&frame(&HeaderRef { args_size: 3, ..HeaderRef::new(Kind::Data, 1) }, b"two"));
        let reply = peer.receive_call().unwrap();
        let left: u64 = std::str::from_utf8(&reply.payload).unwrap().parse().unwrap();
        assert!(left <= 4_750, "{left} ms of 5000 are left after 300");
        server.shutdown(soon());
    });
}

#[test]
fn connect_timeout_holds_for_a_greeting_that_does_not_end() {
    simulate(|| {
        let listener = TcpListener::bind(any_address()).unwrap();
        let config = ChannelConfig { connect_timeout: millis(200), ..patient() };
        let channel = Channel::new(listener.local_addr().unwrap(), config);
        let peer = spawn(move || {
            let mut peer = RawPeer::silent(listener.accept().unwrap().0);
            peer.send(&hello()[..5]);
            while peer.receive().is_some() {}
        });
        let begin = time::now();
        let error = channel.call(ANY, "echo", Bytes::new(), soon()).unwrap_err();
        assert!(error.is_not_sent() && !error.is_deadline(), "{error}");
        assert!(time::now() - begin < millis(5000), "{:?}", time::now() - begin);
        channel.close();
        peer.join().unwrap();
    });
}
