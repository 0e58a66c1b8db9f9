//! Handlers that hold their thread, as a computation or a cold file does, but without CPU time.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, Instant};

use fiber_rpc::{
    Bytes, CallContext, CallError, Channel, Server, ServerBuilder, ServerHandle, Service, Status,
};
use fiber_runtime::{JoinHandle, Runtime, hook, spawn, time};

use crate::support::*;

/// The payload says what a call does. Each answer is the name of a thread.
#[derive(Clone, Default)]
struct Busy {
    holding: Arc<AtomicUsize>,
    released: Arc<AtomicBool>,
}

fn thread_name() -> Bytes {
    std::thread::current().name().unwrap().to_owned().into()
}

fn hold(time: Duration) {
    hook::disabled(|| std::thread::sleep(time));
}

impl Service for Busy {
    fn name(&self) -> &str {
        ANY
    }

    fn call(&self, _: &CallContext, _: &str, payload: Bytes) -> Result<Bytes, Status> {
        match &payload[..] {
            b"spawn" => return Ok(spawn(thread_name).join().unwrap()),
            b"slow" => {
                time::sleep(millis(2));
                hold(millis(400));
                time::sleep(millis(2));
            }
            b"hold" | b"wait and hold" => {
                if payload != "hold" {
                    time::sleep(millis(2));
                }
                self.holding.fetch_add(1, SeqCst);
                let limit = Instant::now() + Duration::from_secs(30);
                while !self.released.load(SeqCst) && Instant::now() < limit {
                    hold(millis(2));
                }
            }
            _ => {}
        }
        Ok(thread_name())
    }
}

struct Served {
    busy: Busy,
    server: ServerHandle,
    channel: Channel,
}

impl Served {
    fn new(builder: ServerBuilder) -> Served {
        let busy = Busy::default();
        let server = builder.service(busy.clone()).bind(any_address()).unwrap().spawn();
        Served { busy, channel: channel(&server), server }
    }

    fn begin(&self, method: &str, action: &'static str) -> JoinHandle<Result<Bytes, CallError>> {
        let (channel, method) = (self.channel.clone(), method.to_owned());
        spawn(move || channel.call(ANY, method, Bytes::from(action), soon()))
    }

    /// Makes a call, and returns whether it has run on a worker.
    fn is_on_worker(&self, method: &str, action: &'static str) -> bool {
        self.begin(method, action).join().unwrap().unwrap().starts_with(b"moon-")
    }

    /// Makes many quick calls at once, and returns how many of them have run on a worker.
    fn burst(&self, method: &str) -> usize {
        let calls: Vec<_> = (0..100).map(|_| self.begin(method, "")).collect();
        calls
            .into_iter()
            .map(|call| call.join().unwrap().unwrap())
            .filter(|it| it.starts_with(b"moon-"))
            .count()
    }

    fn await_holding(&self, calls: usize) {
        eventually("the calls hold their threads", || self.busy.holding.load(SeqCst) == calls);
    }

    fn release(self, calls: Vec<JoinHandle<Result<Bytes, CallError>>>) {
        assert!(calls.iter().all(|call| !call.is_finished()));
        self.busy.released.store(true, SeqCst);
        calls.into_iter().for_each(|call| drop(call.join().unwrap().unwrap()));
        self.channel.close();
        assert_eq!(self.server.shutdown(soon()).abandoned_calls, 0);
    }
}

#[test]
fn the_first_call_that_holds_its_thread_stops_neither_the_worker_nor_another_method() {
    run(1, || {
        let served = Served::new(Server::builder());
        let held = vec![served.begin("report", "hold"), served.begin("export", "hold")];
        served.await_holding(2);
        served.burst("other");
        // A new connection needs the accept fiber, a reader and a writer.
        channel(&served.server).call(ANY, "other", Bytes::new(), soon()).unwrap();
        served.release(held);
    });
}

#[test]
fn calls_of_the_same_method_go_on_while_one_of_its_threads_is_free() {
    run(4, || {
        let served = Served::new(Server::builder());
        let held = (0..3).map(|_| served.begin("report", "hold")).collect();
        served.await_holding(3);
        let calls: Vec<_> = (0..20).map(|_| served.begin("report", "")).collect();
        calls.into_iter().for_each(|call| drop(call.join().unwrap().unwrap()));
        served.release(held);
    });
}

#[test]
fn calls_of_one_connection_that_wait_first_use_as_many_threads_as_there_are_workers() {
    run(4, || {
        let served = Served::new(Server::builder());
        let mut held: Vec<_> = (0..4).map(|_| served.begin("report", "wait and hold")).collect();
        served.await_holding(4);
        held.push(served.begin("report", ""));
        eventually("the fifth call waits", || served.server.stats().calls_running == 5);
        served.release(held);
    });
}

#[test]
fn a_frequent_quick_method_runs_on_the_workers_until_one_of_its_calls_is_slow() {
    run(1, || {
        let served = Served::new(Server::builder());
        // A pause of the machine can count as a slow call, so each attempt has a new method.
        let is_trusted = |method: &String| (0..5).any(|_| served.burst(method) > 0);
        let method = (0..100).map(|number| format!("get{number}")).find(is_trusted).unwrap();
        served.is_on_worker(&method, "slow");
        assert_eq!((0..10).map(|_| served.burst(&method)).sum::<usize>(), 0);
    });
}

#[test]
fn a_method_with_rare_slow_calls_gets_a_thread_for_each_call() {
    run(1, || {
        let served = Served::new(Server::builder());
        served.burst("report");
        served.is_on_worker("report", "slow");
        let held = (0..8).map(|_| served.begin("report", "hold")).collect();
        served.await_holding(8);
        served.burst("report");
        served.release(held);
    });
}

#[test]
fn fibers_that_a_handler_spawns_run_on_the_workers() {
    run(2, || {
        let served = Served::new(Server::builder());
        assert!(!served.is_on_worker("report", ""));
        assert!(served.is_on_worker("report", "spawn"));
    });
}

#[test]
fn a_call_that_finds_no_thread_runs_on_the_workers() {
    run(1, || {
        assert!(Served::new(Server::builder().handler_threads(0)).is_on_worker("report", ""));
        let served = Served::new(Server::builder().handler_threads(1));
        let held = vec![served.begin("report", "hold")];
        served.await_holding(1);
        assert!(served.is_on_worker("other", ""));
        served.release(held);
    });
}

#[test]
fn handler_threads_end_with_their_server() {
    let runtime = start(Runtime::builder().workers(2)).unwrap();
    runtime.block_on(|| {
        let served = Served::new(Server::builder());
        served.burst("report");
        served.release(Vec::new());
    });
    // An idle thread of a running server would stay for longer.
    assert!(runtime.stop(Duration::from_secs(9)).is_clean());
}
