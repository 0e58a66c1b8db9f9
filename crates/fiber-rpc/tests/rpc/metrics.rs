//! Figures per method, on both sides of real calls.

use crate::support::{ANY, Any, any_address, channel, eventually, millis, run, serve, simulate, soon};
use fiber_rpc::intercept::{BearerAuth, BearerToken, Intercepted};
use fiber_rpc::metrics::{CallMetrics, MethodReport, OTHER, Outcome, Side};
use fiber_rpc::{Caller, Code, Request, Server, ServerLimits};
use fiber_runtime::time;

fn of(metrics: &CallMetrics, method: &str) -> MethodReport {
    let found = metrics.read().into_iter().find(|report| report.method == method);
    found.unwrap_or_else(|| panic!("no figures of {method}: {:?}", metrics.read()))
}

#[test]
fn both_sides_count_calls_by_outcome_with_their_bytes_and_times() {
    run(2, || {
        let server = serve(ServerLimits::default());
        let client = CallMetrics::new();
        let caller = Intercepted::new(channel(&server), client.clone());
        for method in ["echo", "inline_echo", "local_echo"] {
            for _ in 0..3 {
                caller.unary(Request::new(ANY, method, "12345", soon())).unwrap();
            }
        }
        caller.unary(Request::new(ANY, "sleep", "30", soon())).unwrap();
        caller.unary(Request::new(ANY, "refuse", "", soon())).unwrap_err();
        caller.unary(Request::new(ANY, "panic", "", soon())).unwrap_err();
        let served = server.metrics().unwrap().clone();
        eventually("the panic is counted", || served.read().iter().any(|report| report.method == "panic"));
        for metrics in [&client, &served] {
            for method in ["echo", "inline_echo", "local_echo"] {
                let report = of(metrics, method);
                assert_eq!(report.calls, [(Outcome::OK, 3)]);
                assert_eq!((report.request_bytes, report.response_bytes, report.in_flight), (15, 15, 0));
                assert_eq!(report.latency.count(), 3);
            }
            assert!(of(metrics, "sleep").latency.sum() >= millis(30));
            assert_eq!(of(metrics, "refuse").count(Outcome::Status(Code::Application)), 1);
            assert_eq!(of(metrics, "panic").count(Outcome::Status(Code::Internal)), 1);
        }
        server.shutdown(soon());
    });
}

#[test]
fn names_that_a_peer_makes_up_share_one_slot() {
    run(1, || {
        let server = serve(ServerLimits::default());
        let channel = channel(&server);
        for n in 0..500 {
            channel.unary(Request::new(ANY, format!("made_up_{n}"), "", soon())).unwrap_err();
            channel.unary(Request::new(format!("made.Up{n}"), "x", "", soon())).unwrap_err();
        }
        channel.unary(Request::new(ANY, "echo", "", soon())).unwrap();
        let read = server.metrics().unwrap().read();
        let names: Vec<_> = read.iter().map(|report| report.method.as_str()).collect();
        assert_eq!(names, ["echo", OTHER]);
        assert_eq!(read[1].count(Outcome::Status(Code::UnknownMethod)), 500);
        assert_eq!(read[1].count(Outcome::Status(Code::UnknownService)), 500);
        server.shutdown(soon());
    });
}

#[test]
fn names_that_an_interceptor_refuses_share_one_slot() {
    run(1, || {
        let server = Server::builder()
            .service(Any::default())
            .interceptor(BearerAuth::new(["s3cret"]))
            .bind(any_address())
            .unwrap()
            .spawn();
        let channel = channel(&server);
        for n in 0..300 {
            channel.unary(Request::new(ANY, format!("made_up_{n}"), "", soon())).unwrap_err();
        }
        let known = Intercepted::new(channel, BearerToken::new("s3cret"));
        known.unary(Request::new(ANY, "echo", "", soon())).unwrap();
        let read = server.metrics().unwrap().read();
        let names: Vec<_> = read.iter().map(|report| report.method.as_str()).collect();
        assert_eq!(names, ["echo", OTHER]);
        assert_eq!(read[1].count(Outcome::Status(Code::Unauthenticated)), 300);
        server.shutdown(soon());
    });
}

#[test]
fn running_calls_are_in_flight_and_refused_ones_are_counted() {
    simulate(|| {
        let limits = ServerLimits { max_calls_per_connection: 1, ..ServerLimits::default() };
        let server = serve(limits);
        let client = CallMetrics::new();
        let caller = std::sync::Arc::new(Intercepted::new(channel(&server), client.clone()));
        let long = fiber_runtime::spawn({
            let caller = std::sync::Arc::clone(&caller);
            move || caller.unary(Request::new(ANY, "sleep", "300", soon())).map(|_| ())
        });
        let served = server.metrics().unwrap();
        eventually("the call runs", || served.read().iter().any(|report| report.in_flight == 1));
        assert_eq!(of(&client, "sleep").in_flight, 1);
        caller.unary(Request::new(ANY, "sleep", "1", soon())).unwrap_err();
        long.join().unwrap().unwrap();
        let report = of(served, "sleep");
        assert_eq!(report.count(Outcome::OK), 1);
        // The method was not known when the second call was refused.
        assert_eq!(of(served, OTHER).count(Outcome::Status(Code::Overloaded)), 1);
        assert_eq!(of(&client, "sleep").count(Outcome::Status(Code::Overloaded)), 1);
        assert_eq!((report.in_flight, of(&client, "sleep").in_flight), (0, 0));
        server.shutdown(soon());
    });
}

#[test]
fn client_distinguishes_unsent_calls_from_unknown_outcomes() {
    simulate(|| {
        let server = serve(ServerLimits::default());
        let client = CallMetrics::new();
        let caller = Intercepted::new(channel(&server), client.clone());
        caller.unary(Request::new(ANY, "echo", "", soon())).unwrap();
        caller.unary(Request::new(ANY, "sleep", "2000", time::now() + millis(30))).unwrap_err();
        caller.unary(Request::new(ANY, "echo", "", time::now())).unwrap_err();
        assert_eq!(of(&client, "sleep").calls, [(Outcome::Unknown, 1)]);
        assert_eq!(of(&client, "echo").calls, [(Outcome::OK, 1), (Outcome::NotSent, 1)]);
        server.shutdown(time::now());
    });
}

#[test]
fn server_can_keep_no_figures_and_servers_can_share_them() {
    run(1, || {
        let silent =
            Server::builder().service(Any::default()).metrics(None).bind(any_address()).unwrap().spawn();
        channel(&silent).unary(Request::new(ANY, "echo", "", soon())).unwrap();
        assert!(silent.metrics().is_none());
        let shared = CallMetrics::with_methods(4);
        let servers = [(); 2].map(|()| {
            let builder = Server::builder().service(Any::default()).metrics(shared.clone());
            builder.bind(any_address()).unwrap().spawn()
        });
        for server in &servers {
            channel(server).unary(Request::new(ANY, "echo", "", soon())).unwrap();
        }
        assert_eq!(of(&shared, "echo").ended(), 2);
        let mut text = String::new();
        shared.write_prometheus(Side::Server, &mut text);
        let line =
            format!("fiber_rpc_server_calls_total{{service=\"{ANY}\",method=\"echo\",code=\"ok\"}} 2\n");
        assert!(text.contains(&line), "{text}");
        for server in servers {
            server.shutdown(soon());
        }
        silent.shutdown(soon());
    });
}
