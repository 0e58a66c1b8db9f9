//! The figures, their names, and the text for Prometheus.

use std::time::Duration;

use super::*;

fn now() -> Instant {
    time::now()
}

#[test]
fn calls_are_counted_by_how_they_end() {
    let metrics = CallMetrics::new();
    metrics.begin("s", "m", 10, now()).end(Outcome::OK, 3);
    metrics.begin("s", "m", 10, now()).end(Outcome::NotSent, 0);
    metrics.refuse("s", "m", Outcome::Status(Code::Overloaded));
    drop(metrics.begin("s", "m", 10, now()));
    let running = metrics.begin("s", "m", 10, now());
    let [method] = &metrics.read()[..] else { panic!("one method was called") };
    assert_eq!((method.in_flight, method.request_bytes, method.response_bytes), (1, 40, 3));
    assert_eq!(method.count(Outcome::OK), 1);
    assert_eq!(method.count(Outcome::NotSent), 1);
    assert_eq!(method.count(Outcome::Status(Code::Overloaded)), 1);
    assert_eq!(method.count(Outcome::Unknown), 1, "the caller left");
    assert_eq!(method.latency.count(), 3, "a refused call did not run");
    drop(running);
}

#[test]
fn names_that_no_service_knows_take_no_slot() {
    let metrics = CallMetrics::new();
    for n in 0..1000 {
        let method = format!("made_up_{n}");
        metrics.begin_unproven("s", &method, 1, now()).end(Outcome::Status(Code::UnknownMethod), 0);
        metrics.refuse("made up", &method, Outcome::Status(Code::UnknownService));
    }
    metrics.begin_unproven("s", "real", 1, now()).end(Outcome::OK, 0);
    drop(metrics.begin_unproven("s", "panics", 1, now()));
    let read = metrics.read();
    let names: Vec<_> = read.iter().map(|method| method.method.as_str()).collect();
    assert_eq!(names, ["panics", "real", OTHER]);
    assert_eq!(read[2].count(Outcome::Status(Code::UnknownMethod)), 1000);
    assert_eq!(read[2].count(Outcome::Status(Code::UnknownService)), 1000);
    assert!(read.iter().all(|method| method.in_flight == 0), "{read:?}");
    assert_eq!((read[1].request_bytes, read[2].request_bytes), (1, 1000));
}

#[test]
fn every_code_has_a_place_of_its_own() {
    for number in 0..20 {
        let outcome = Outcome::Status(Code::from_wire(number));
        assert_eq!(Outcome::of_index(outcome.index()), outcome);
    }
    for outcome in [Outcome::NotSent, Outcome::Unknown] {
        assert_eq!(Outcome::of_index(outcome.index()), outcome);
    }
}

#[test]
fn prometheus_text_has_every_family_once_and_every_sample_in_its_family() {
    let metrics = CallMetrics::new();
    metrics.begin("a.B", "C", 10, now()).end(Outcome::OK, 3);
    metrics.begin("a.B", "D\"", 1, now()).end(Outcome::Status(Code::Internal), 0);
    let mut text = String::new();
    metrics.write_prometheus(Side::Server, &mut text);
    assert!(
        text.contains("fiber_rpc_server_calls_total{service=\"a.B\",method=\"C\",code=\"ok\"} 1\n"),
        "{text}"
    );
    assert!(text.contains("method=\"D\\\"\",code=\"internal_error\"} 1\n"), "{text}");
    assert!(text.contains("fiber_rpc_server_call_seconds_count{service=\"a.B\",method=\"C\"} 1\n"), "{text}");
    assert!(
        text.contains("fiber_rpc_server_request_bytes_total{service=\"a.B\",method=\"C\"} 10\n"),
        "{text}"
    );
    let mut family = "";
    for line in text.lines() {
        if let Some(rest) = line.strip_prefix("# TYPE ") {
            family = rest.split(' ').next().unwrap();
            assert_eq!(text.matches(&format!("# TYPE {family} ")).count(), 1, "{family}");
        } else if !line.starts_with('#') {
            assert!(line.starts_with(family), "{line} in {family}");
        }
    }
    let mut client = String::new();
    metrics.write_prometheus(Side::Client, &mut client);
    assert!(client.starts_with("# HELP fiber_rpc_client_calls_total "), "{client}");
}

#[test]
fn latency_runs_from_begin_to_end() {
    let metrics = CallMetrics::new();
    crate::testing::simulation(1).run(|| {
        let call = metrics.begin("s", "m", 0, now());
        time::sleep(Duration::from_secs(1));
        call.end(Outcome::OK, 0);
    });
    assert_eq!(metrics.read()[0].latency.sum().as_millis(), 1000);
}
