//! A default server beyond its capacity, on virtual time. `src/server/shedding/tests.rs` has many
//! more loads.

use std::time::Duration;

use fiber_rpc::{
    Bytes, CallContext, Channel, Code, Dispatch, Protocol, Server, ServerBuilder, ServerLimits, Service,
    Status,
};
use fiber_runtime::sync::Semaphore;
use fiber_runtime::{JoinHandle, spawn, time};

use crate::support::*;

/// Each query needs one of two connections for 40 ms, so 50 fit into a second.
struct Pooled(Semaphore);

impl Service for Pooled {
    fn name(&self) -> &str {
        ANY
    }

    fn dispatch(&self, method: &str) -> Dispatch {
        if method == "local_query" { Dispatch::Local } else { Dispatch::Fiber }
    }

    fn call(&self, _: &CallContext, method: &str, payload: Bytes) -> Result<Bytes, Status> {
        match method {
            "health" => {}
            "wait" => time::sleep(millis(900)),
            _ => {
                let _connection = self.0.acquire();
                time::sleep(millis(40));
            }
        }
        Ok(payload)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    InTime,
    Refused,
    Unknown,
}

fn serve_pooled(builder: ServerBuilder) -> Channel {
    serve_pooled_by(Protocol::Native, builder)
}

fn serve_pooled_by(protocol: Protocol, builder: ServerBuilder) -> Channel {
    let server = builder.service(Pooled(Semaphore::new(2))).bind(any_address()).unwrap().spawn();
    Channel::new(server.local_addr(), speaking(protocol))
}

/// Makes `calls` calls with a deadline of a second, one after each `pause`.
fn offer(channel: &Channel, method: &'static str, calls: usize, pause: Duration) -> JoinHandle<Vec<Fate>> {
    let channel = channel.clone();
    let call = move || {
        let began = time::now();
        match channel.call(ANY, method, Bytes::new(), began + millis(1000)) {
            Ok(_) => Fate::InTime,
            Err(error) if error.status().is_some_and(|status| status.code() == Code::Overloaded) => {
                assert!(error.is_not_executed() && time::now() < began + millis(20), "{error}");
                Fate::Refused
            }
            Err(_) => Fate::Unknown,
        }
    };
    spawn(move || {
        let start = |_| {
            time::sleep(pause);
            spawn(call.clone())
        };
        Vec::from_iter((0..calls).map(start)).into_iter().map(|call| call.join().unwrap()).collect()
    })
}

fn count(fates: &[Fate], fate: Fate) -> usize {
    fates.iter().filter(|it| **it == fate).count()
}

#[test]
fn an_overloaded_server_answers_its_capacity_refuses_the_rest_at_once_and_recovers() {
    for (method, rate) in [("query", 100), ("query", 500), ("local_query", 100)] {
        simulate_both(|protocol| {
            let channel = serve_pooled_by(protocol, Server::builder());
            let others = ["health", "wait"].map(|method| offer(&channel, method, 120, millis(50)));
            let fates = offer(&channel, method, 6 * rate, millis(1000 / rate as u64)).join().unwrap();
            let settled = &fates[3 * rate..];
            assert!(count(settled, Fate::InTime) >= 140, "{method} at {rate}: {settled:?}");
            assert_eq!(count(settled, Fate::Unknown), 0, "{method} at {rate}");
            for other in others {
                assert_eq!(other.join().unwrap(), [Fate::InTime; 120]);
            }
            assert_eq!(offer(&channel, method, 40, millis(25)).join().unwrap(), [Fate::InTime; 40]);
        });
    }
}

#[test]
fn five_methods_with_one_pool_answer_its_capacity_from_a_cold_start() {
    simulate(|| {
        let channel = serve_pooled(Server::builder());
        let others = ["health", "wait"].map(|method| offer(&channel, method, 100, millis(50)));
        let loads = ["get", "put", "list", "count", "delete"].map(|method| {
            time::sleep(millis(2));
            offer(&channel, method, 500, millis(10))
        });
        let in_time: usize = loads.into_iter().map(|it| count(&it.join().unwrap(), Fate::InTime)).sum();
        assert!(in_time >= 200, "{in_time} of the 250 calls that fit into 5 s");
        for other in others {
            assert_eq!(other.join().unwrap(), [Fate::InTime; 100]);
        }
    });
}

#[test]
fn a_queue_leaves_places_of_its_connection_to_health_checks() {
    simulate(|| {
        let limits = ServerLimits { max_calls_per_connection: 128, ..ServerLimits::default() };
        let channel = serve_pooled(Server::builder().limits(limits));
        let query = |_| {
            time::sleep(millis(5));
            let channel = channel.clone();
            spawn(move || channel.call(ANY, "query", Bytes::new(), time::now() + millis(30_000)).is_ok())
        };
        let health = offer(&channel, "health", 60, millis(47));
        let queries = Vec::from_iter((0..600).map(query));
        assert_eq!(health.join().unwrap(), [Fate::InTime; 60]);
        let answers = Vec::from_iter(queries.into_iter().map(|call| call.join().unwrap()));
        assert!(answers.contains(&false), "the queries have reached the limit");
    });
}

#[test]
fn a_burst_that_fits_and_many_long_waits_are_served() {
    simulate(|| {
        let channel = serve_pooled(Server::builder());
        for (method, calls) in [("query", 50), ("wait", 1000)] {
            let fates = offer(&channel, method, calls, millis(2)).join().unwrap();
            assert_eq!(count(&fates, Fate::InTime), calls, "{method}");
        }
    });
}

#[test]
fn an_exempt_method_is_not_shed() {
    simulate(|| {
        let channel =
            serve_pooled(Server::builder().sheds(|service, method| (service, method) != (ANY, "query")));
        assert_eq!(count(&offer(&channel, "query", 300, millis(10)).join().unwrap(), Fate::Refused), 0);
    });
}
