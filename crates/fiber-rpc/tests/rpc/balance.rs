//! Balancing, retries and hedging over servers and their connections.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use crate::support::*;
use bytes::Bytes;
use fiber_rpc::{
    BalanceConfig, Balanced, BudgetConfig, CallContext, CallOptions, Caller, Hedge, HedgeConfig, HedgeDelay,
    Incoming, MethodKind, Outgoing, OutlierConfig, Policy, Pool, PoolConfig, Readiness, Request, Retry,
    RetryConfig, Server, ServerHandle, Service, Status,
};
use fiber_runtime::{JoinHandle, spawn, time};

/// A service with latencies that the test sets.
#[derive(Clone, Default)]
struct Node {
    delay_ms: Arc<AtomicU64>,
    calls: Arc<AtomicUsize>,
    running: Arc<AtomicUsize>,
}

impl Service for Node {
    fn name(&self) -> &str {
        "test.Node"
    }

    fn call(&self, _cx: &CallContext, _method: &str, payload: Bytes) -> Result<Bytes, Status> {
        self.calls.fetch_add(1, Ordering::SeqCst);
        let running = Running(&self.running);
        running.0.fetch_add(1, Ordering::SeqCst);
        match self.delay_ms.load(Ordering::SeqCst) {
            0 => {}
            delay => time::sleep(millis(delay)),
        }
        Ok(payload)
    }

    fn is_interruptible(&self, _: &str) -> bool {
        true
    }

    fn method_kind(&self, method: &str) -> MethodKind {
        if method == "echoes" { MethodKind::Bidirectional } else { MethodKind::Unary }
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

struct Running<'a>(&'a AtomicUsize);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Node {
    fn serve(&self, address: SocketAddr) -> ServerHandle {
        Server::builder().service(self.clone()).bind(address).expect("the address is free").spawn()
    }

    fn takes(&self, delay_ms: u64) {
        self.delay_ms.store(delay_ms, Ordering::SeqCst);
    }

    fn calls(&self) -> usize {
        self.calls.load(Ordering::SeqCst)
    }
}

fn start(count: usize) -> (Vec<Node>, Vec<ServerHandle>) {
    let nodes: Vec<_> = (0..count).map(|_| Node::default()).collect();
    let servers = nodes.iter().map(|node| node.serve(any_address())).collect();
    (nodes, servers)
}

fn idempotent(timeout: Duration) -> Request {
    Request::new("test.Node", "any", "x", CallOptions::within(timeout).idempotent(true))
}

/// Fibers that make calls until they are stopped, and record the failures.
fn load(caller: impl Caller + Clone, stop: &Arc<AtomicBool>) -> Vec<JoinHandle<Vec<String>>> {
    (0..8)
        .map(|_| {
            let (caller, stop) = (caller.clone(), Arc::clone(stop));
            spawn(move || {
                let mut failed = Vec::new();
                while !stop.load(Ordering::SeqCst) {
                    if let Err(error) = caller.unary(idempotent(Duration::from_secs(10))) {
                        failed.push(error.to_string());
                    }
                    time::sleep(millis(1));
                }
                failed
            })
        })
        .collect()
}

fn end(callers: Vec<JoinHandle<Vec<String>>>, stop: &AtomicBool) {
    stop.store(true, Ordering::SeqCst);
    let failed: Vec<_> =
        callers.into_iter().flat_map(|caller| caller.join().expect("no caller panics")).collect();
    assert!(failed.is_empty(), "{} calls failed, the first: {}", failed.len(), failed[0]);
}

fn share(nodes: &[Node], of: usize, time: Duration) -> f64 {
    let before: Vec<_> = nodes.iter().map(Node::calls).collect();
    time::sleep(time);
    let calls: Vec<_> = nodes.iter().zip(before).map(|(node, before)| node.calls() - before).collect();
    calls[of] as f64 * 100.0 / calls.iter().sum::<usize>() as f64
}

#[test]
fn peer_that_becomes_slow_loses_its_calls_and_gets_them_back() {
    simulate(|| {
        let (nodes, servers) = start(5);
        let addresses = servers.iter().map(ServerHandle::local_addr);
        // A short time constant, for a short test: other tests check the defaults.
        let config = BalanceConfig { decay: millis(300), seed: Some(1), ..BalanceConfig::default() };
        let balanced = Balanced::channels(addresses, patient(), config);
        let stop = Arc::default();
        let callers = load(balanced, &stop);
        eventually("it gets its part", || share(&nodes, 2, millis(500)) > 5.0);
        nodes[2].takes(50);
        eventually("it loses its calls", || share(&nodes, 2, millis(1500)) < 5.0);
        nodes[2].takes(0);
        eventually("it gets its part again", || share(&nodes, 2, millis(300)) > 10.0);
        end(callers, &stop);
    });
}

#[test]
fn no_call_fails_while_a_peer_leaves_and_returns() {
    simulate(|| {
        let (nodes, servers) = start(3);
        let addresses: Vec<_> = servers.iter().map(ServerHandle::local_addr).collect();
        let balanced = Balanced::channels(addresses.clone(), patient(), BalanceConfig::default());
        let retry = Retry::new(balanced.clone(), RetryConfig { max_attempts: 5, ..RetryConfig::default() });
        let stop = Arc::default();
        let callers = load(retry, &stop);
        // A peer whose first call was slow by chance gets no others for a while.
        eventually("it gets its part", || share(&nodes, 0, millis(300)) > 5.0);
        let mut successors = Vec::new();
        // First with an orderly shutdown, then with interrupted calls.
        for (away, grace) in [(0, millis(20_000)), (1, Duration::ZERO)] {
            servers[away].shutdown(time::now() + grace);
            eventually("it is known to be away", || balanced.peers()[away].readiness != Readiness::Ready);
            assert_eq!(share(&nodes, away, millis(300)), 0.0);
            successors.push(nodes[away].serve(addresses[away]));
            eventually("it is called again", || share(&nodes, away, millis(100)) > 5.0);
        }
        end(callers, &stop);
    });
}

#[test]
fn hedge_hides_a_peer_that_hangs() {
    simulate(|| {
        let (nodes, servers) = start(2);
        let addresses = servers.iter().map(ServerHandle::local_addr);
        let config = BalanceConfig { policy: Policy::RoundRobin, ..BalanceConfig::default() };
        let balanced = Balanced::channels(addresses, patient(), config);
        eventually("both are connected", || {
            balanced.peers().iter().all(|peer| peer.readiness == Readiness::Ready)
        });
        let budget = BudgetConfig { min_per_second: 100.0, ..BudgetConfig::default() };
        let config = HedgeConfig { delay: HedgeDelay::Fixed(millis(20)), budget };
        let hedge = Hedge::new(balanced.clone(), config);
        nodes[1].takes(8000);
        for _ in 0..10 {
            let begin = time::now();
            hedge.unary(idempotent(Duration::from_secs(10))).unwrap();
            assert!(time::now() - begin < millis(7000), "the hanging one was waited for");
        }
        let stats = hedge.stats();
        assert_eq!((stats.calls, stats.won), (10, stats.hedged));
        assert!(stats.hedged >= 1, "{stats:?}");
        eventually("nothing of it is left", || balanced.peers().iter().all(|peer| peer.in_flight == 0));
        let begin = time::now();
        eventually("on the server neither", || nodes[1].running.load(Ordering::SeqCst) == 0);
        assert!(time::now() - begin < millis(5000), "it was not the cancellation that ended the calls");
    });
}

#[test]
fn balancer_over_pooled_peers_uses_their_connections() {
    simulate(|| {
        let (nodes, servers) = start(3);
        let pool = Pool::new(PoolConfig::default());
        let peer = |server: &ServerHandle| (server.local_addr(), pool.caller(server.local_addr()));
        let balanced = Balanced::new(servers.iter().map(peer), BalanceConfig::default());
        let replies = fiber_rpc::Batch::new()
            .concurrency(50)
            .first_error(&balanced, (0..600).map(|_| idempotent(Duration::from_secs(20))))
            .unwrap();
        assert_eq!(replies.len(), 600);
        assert_eq!(nodes.iter().map(Node::calls).sum::<usize>(), 600);
        assert!(nodes.iter().all(|node| node.calls() > 0));
        assert_eq!((pool.stats().peers, pool.stats().leased), (3, 0));
        assert!(servers.iter().all(|server| (1..=4).contains(&server.stats().accepted)));
    });
}

#[test]
fn pooled_peers_that_were_idle_or_away_get_their_part_again() {
    simulate(|| {
        let (nodes, servers) = start(3);
        let pool = Pool::new(PoolConfig { idle_timeout: millis(60), ..PoolConfig::default() });
        let peer = |server: &ServerHandle| (server.local_addr(), pool.caller(server.local_addr()));
        let outliers = OutlierConfig { interval: millis(20), ..OutlierConfig::default() };
        let config = BalanceConfig { policy: Policy::RoundRobin, outliers, ..BalanceConfig::default() };
        let balanced = Balanced::new(servers.iter().map(peer), config);
        for _ in 0..2 {
            let before: Vec<_> = nodes.iter().map(Node::calls).collect();
            eventually("all are called", || {
                balanced.unary(idempotent(Duration::from_secs(20))).unwrap();
                nodes.iter().zip(&before).all(|(node, before)| node.calls() > *before)
            });
            eventually("the pool has closed all connections", || pool.stats().channels == 0);
        }
    });
}

#[test]
fn stream_is_load_at_its_peer_until_it_ends() {
    simulate(|| {
        let (_nodes, servers) = start(2);
        let addresses = servers.iter().map(ServerHandle::local_addr);
        let config = BalanceConfig { policy: Policy::LeastLoaded, ..BalanceConfig::default() };
        let balanced = Balanced::channels(addresses, patient(), config);
        eventually("both are connected", || {
            balanced.peers().iter().all(|peer| peer.readiness == Readiness::Ready)
        });
        // Calls, so that their latency is known.
        for _ in 0..20 {
            balanced.unary(idempotent(Duration::from_secs(20))).unwrap();
        }
        let open = || balanced.open(Request::new("test.Node", "echoes", "", soon())).unwrap();
        let loads = || balanced.peers().iter().map(|peer| peer.in_flight).collect::<Vec<_>>();
        let mut streams: Vec<_> = (0..10).map(|_| open()).collect();
        assert_eq!(loads(), [5, 5], "each goes where there are fewer");
        for stream in &mut streams {
            stream.sender.send("x").unwrap();
            assert_eq!(stream.receiver.recv().unwrap().unwrap(), "x");
        }
        assert_eq!(loads(), [5, 5]);
        // One ends normally, with its receiver still there; the others are dropped.
        let mut ended = streams.pop().unwrap();
        ended.sender.finish().unwrap();
        assert_eq!(ended.receiver.recv().unwrap(), None);
        assert_eq!(loads().iter().sum::<usize>(), 9);
        time::sleep(millis(800));
        drop(streams);
        assert_eq!(loads(), [0, 0]);
        let slow =
            balanced.peers().iter().any(|peer| peer.latency.is_none_or(|latency| latency > millis(400)));
        assert!(!slow, "how long a stream lives is no latency: {balanced:?}");
    });
}

#[test]
fn stream_of_a_pooled_peer_keeps_its_lease_and_its_connection() {
    run(2, || {
        let (_nodes, servers) = start(1);
        let config = PoolConfig {
            idle_timeout: millis(50),
            max_connections_per_peer: 1,
            max_calls_per_connection: 1,
            ..PoolConfig::default()
        };
        let pool = Pool::new(config);
        let caller = pool.caller(servers[0].local_addr());
        let mut stream = caller.open(Request::new("test.Node", "echoes", "", soon())).unwrap();
        let error = caller.unary(idempotent(millis(200))).unwrap_err();
        assert!(error.is_not_executed(), "the only lease is taken: {error}");
        stream.sender.send("still here").unwrap();
        assert_eq!(stream.receiver.recv().unwrap().unwrap(), "still here");
        drop(stream);
        caller.unary(idempotent(Duration::from_secs(20))).unwrap();
        assert_eq!(pool.stats().leased, 0);
        // A stream without a lease counts as use, too.
        let channel = pool.channel(servers[0].local_addr());
        let mut stream = channel.open(Request::new("test.Node", "echoes", "", soon())).unwrap();
        drop(channel);
        time::sleep(millis(200));
        stream.sender.send("still here").unwrap();
        assert_eq!(stream.receiver.recv().unwrap().unwrap(), "still here");
    });
}
