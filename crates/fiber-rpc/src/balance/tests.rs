//! The shares of peers in the calls, under virtual time.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64};

use fiber_runtime::sim::Explorer;
use fiber_runtime::{JoinHandle, spawn};
use moon_testkit::effort::few_or_all;

use super::*;
use crate::client::testing::*;
use crate::client::{Hedge, HedgeConfig, HedgeDelay, Retry, RetryConfig};
use crate::testing::simulation;

const SECOND: Duration = Duration::from_secs(1);

/// A peer whose latency, answer and readiness the test changes.
#[derive(Clone)]
struct Node {
    fake: Fake,
    dials: Arc<Dials>,
}

#[derive(Default)]
struct Dials {
    latency_us: AtomicU64,
    /// Calls in a hundred that fail as overloaded, at once.
    failing: AtomicU64,
    away: AtomicBool,
    connecting: AtomicBool,
}

impl Node {
    fn new(latency: Duration) -> Node {
        let dials = Arc::new(Dials::default());
        let fake = Fake::new({
            let dials = Arc::clone(&dials);
            move |call, request| {
                if dials.away.load(Ordering::SeqCst) {
                    return Err(disconnected());
                }
                if (call as u64).wrapping_mul(37) % 100 < dials.failing.load(Ordering::SeqCst) {
                    return Err(overloaded());
                }
                echo_after(Duration::from_micros(dials.latency_us.load(Ordering::SeqCst)), request)
            }
        });
        let node = Node { fake, dials };
        node.takes(latency);
        node
    }

    fn takes(&self, latency: Duration) {
        self.dials.latency_us.store(latency.as_micros() as u64, Ordering::SeqCst);
    }

    fn fails(&self, in_a_hundred: u64) {
        self.dials.failing.store(in_a_hundred, Ordering::SeqCst);
    }

    fn is_away(&self, away: bool) {
        self.dials.away.store(away, Ordering::SeqCst);
    }
}

impl Caller for Node {
    fn unary(&self, request: Request) -> Result<Reply, CallError> {
        self.fake.unary(request)
    }

    fn open(&self, request: Request) -> Result<ClientStream, CallError> {
        self.fake.open(request)
    }

    fn one_way(&self, request: Request) -> Result<(), CallError> {
        self.fake.one_way(request)
    }

    fn readiness(&self) -> Readiness {
        if self.dials.away.load(Ordering::SeqCst) {
            Readiness::Unavailable
        } else if self.dials.connecting.load(Ordering::SeqCst) {
            Readiness::Connecting
        } else {
            Readiness::Ready
        }
    }
}

/// Nodes with similar latencies, like those of equal machines.
fn nodes(count: usize) -> Vec<Node> {
    (0..count).map(|n| Node::new(Duration::from_micros(900 + 50 * n as u64))).collect()
}

fn balanced(nodes: &[Node], config: BalanceConfig) -> Balanced<Node> {
    let address = |n: usize| peer(n as u8 + 1);
    Balanced::new(nodes.iter().enumerate().map(|(n, node)| (address(n), node.clone())), config)
}

fn policy(policy: Policy) -> BalanceConfig {
    BalanceConfig { policy, outliers: OutlierConfig::never(), ..BalanceConfig::default() }
}

/// Fibers that make one call after the other, with a pause, until [`failures`] stops them.
struct Callers {
    over: Arc<AtomicBool>,
    fibers: Vec<JoinHandle<usize>>,
}

fn load(caller: impl Caller + Clone, callers: usize) -> Callers {
    let over = Arc::new(AtomicBool::new(false));
    let call = |caller: &dyn Caller, over: &AtomicBool| {
        let mut failed = 0;
        while !over.load(Ordering::SeqCst) {
            failed += usize::from(caller.unary(idempotent("x", SECOND)).is_err());
            time::sleep(millis(4));
        }
        failed
    };
    let one = |_| {
        let (caller, over) = (caller.clone(), Arc::clone(&over));
        spawn(move || call(&caller, &over))
    };
    let fibers = (0..callers).map(one).collect();
    Callers { over, fibers }
}

fn failures(callers: Callers) -> usize {
    callers.over.store(true, Ordering::SeqCst);
    callers.fibers.into_iter().map(|caller| caller.join().unwrap()).sum()
}

/// The share of each node in the calls of the next `time`, in per cent.
fn shares(nodes: &[Node], time: Duration) -> Vec<f64> {
    let before: Vec<_> = nodes.iter().map(|node| node.fake.calls()).collect();
    time::sleep(time);
    let calls: Vec<_> = nodes.iter().zip(before).map(|(node, before)| node.fake.calls() - before).collect();
    let all = calls.iter().sum::<usize>() as f64;
    calls.into_iter().map(|calls| calls as f64 * 100.0 / all).collect()
}

#[test]
fn peer_that_is_50_ms_slower_loses_its_share_within_10_s_and_gets_it_back() {
    simulation(1).run(|| {
        let nodes = nodes(5);
        let balanced = balanced(&nodes, policy(Policy::PeakEwma));
        let callers = load(balanced, 20);
        let even = shares(&nodes, SECOND * 5);
        assert!(even.iter().all(|share| (12.0..30.0).contains(share)), "{even:?}");
        nodes[2].takes(millis(51));
        // The whole of the ten seconds, from the first slow answer on.
        let slow = shares(&nodes, SECOND * 10);
        assert!(slow[2] < 1.0, "{slow:?}");
        let later = shares(&nodes, SECOND * 10);
        assert!(later[2] > 0.0 && later[2] < 1.0, "tried again now and then, {later:?}");
        nodes[2].takes(millis(1));
        time::sleep(SECOND * 10);
        let back = shares(&nodes, SECOND * 5);
        assert!((12.0..30.0).contains(&back[2]), "{back:?}");
        assert_eq!(failures(callers), 0);
    });
}

#[test]
fn least_loaded_gives_a_slow_peer_less_since_its_calls_pile_up() {
    simulation(1).run(|| {
        let nodes = nodes(5);
        let balanced = balanced(&nodes, policy(Policy::LeastLoaded));
        let callers = load(balanced, 40);
        nodes[2].takes(millis(51));
        let slow = shares(&nodes, SECOND * 10);
        assert!(slow[2] < 8.0, "{slow:?}");
        nodes[2].takes(millis(1));
        let back = shares(&nodes, SECOND * 10);
        assert!((15.0..25.0).contains(&back[2]), "{back:?}");
        assert_eq!(failures(callers), 0);
    });
}

#[test]
fn round_robin_is_even_and_skips_absent_peers() {
    simulation(1).run(|| {
        let nodes = nodes(5);
        let balanced = balanced(&nodes, policy(Policy::RoundRobin));
        let calls = |count: usize| {
            let before: Vec<_> = nodes.iter().map(|node| node.fake.calls()).collect();
            for _ in 0..count {
                balanced.unary(request("x", SECOND)).unwrap();
            }
            nodes.iter().zip(before).map(|(node, before)| node.fake.calls() - before).collect::<Vec<_>>()
        };
        assert_eq!(calls(100), [20; 5]);
        nodes[1].is_away(true);
        assert_eq!(calls(100), [25, 0, 25, 25, 25]);
        nodes[1].is_away(false);
        assert_eq!(calls(100), [20; 5]);
    });
}

#[test]
fn absent_peers_are_not_called_while_others_are_there() {
    for policy_of in [Policy::RoundRobin, Policy::LeastLoaded, Policy::PeakEwma] {
        simulation(1).run(|| {
            let nodes = nodes(3);
            let balanced = balanced(&nodes, policy(policy_of));
            nodes[0].is_away(true);
            nodes[2].dials.connecting.store(true, Ordering::SeqCst);
            for _ in 0..100 {
                balanced.unary(request("x", SECOND)).unwrap();
            }
            let calls: Vec<_> = nodes.iter().map(|node| node.fake.calls()).collect();
            assert_eq!(calls, [0, 100, 0], "one that still connects is not waited for");
            nodes[1].is_away(true);
            balanced.unary(request("x", SECOND)).unwrap();
            assert_eq!(nodes[2].fake.calls(), 1, "unless there is no other");
            nodes[2].is_away(true);
            assert_eq!(balanced.readiness(), Readiness::Unavailable);
            assert_eq!(balanced.unary(request("x", SECOND)).unwrap_err(), disconnected());
        });
    }
}

#[test]
fn peer_whose_calls_fail_is_ejected_and_returns_gradually() {
    for policy_of in [Policy::RoundRobin, Policy::LeastLoaded] {
        simulation(3).run(|| {
            let nodes = nodes(5);
            let config = BalanceConfig { policy: policy_of, ..BalanceConfig::default() };
            let balanced = balanced(&nodes, config);
            let callers = load(balanced.clone(), 20);
            time::sleep(SECOND);
            nodes[2].fails(100);
            time::sleep(SECOND);
            assert!(balanced.peers()[2].ejected, "{balanced:?}");
            let aside = shares(&nodes, SECOND * 5);
            assert_eq!(aside[2], 0.0, "{aside:?}");
            nodes[2].fails(0);
            // Ten seconds after the ejection it is back, with a tenth of its share.
            time::sleep(SECOND * 4);
            let first = shares(&nodes, SECOND * 2);
            assert!(first[2] > 0.2 && first[2] < 10.0, "{policy_of:?}: {first:?}");
            time::sleep(SECOND * 15);
            let last = shares(&nodes, SECOND * 5);
            assert!((12.0..30.0).contains(&last[2]), "{policy_of:?}: {last:?}");
            let failed = failures(callers);
            assert!(failed < 40, "{policy_of:?}: {failed} calls failed");
        });
    }
}

#[test]
fn peer_that_fails_every_third_call_is_found_by_its_share_of_successes() {
    simulation(1).run(|| {
        let nodes = nodes(5);
        let outliers = OutlierConfig { consecutive_failures: 0, ..OutlierConfig::default() };
        let balanced = balanced(&nodes, BalanceConfig { outliers, ..policy(Policy::RoundRobin) });
        let callers = load(balanced.clone(), 20);
        nodes[4].fails(33);
        time::sleep(SECOND * 4);
        assert!(!balanced.peers()[4].ejected, "the interval is not over");
        time::sleep(SECOND * 2);
        let ejected: Vec<_> = balanced.peers().iter().map(|peer| peer.ejected).collect();
        assert_eq!(ejected, [false, false, false, false, true]);
        failures(callers);
    });
}

#[test]
fn slow_peer_is_ejected_from_a_round_robin_if_that_is_asked_for() {
    simulation(1).run(|| {
        let nodes = nodes(5);
        let outliers = OutlierConfig { latency_factor: 5.0, ..OutlierConfig::default() };
        let balanced = balanced(&nodes, BalanceConfig { outliers, ..policy(Policy::RoundRobin) });
        let callers = load(balanced.clone(), 20);
        nodes[0].takes(millis(51));
        time::sleep(SECOND * 6);
        assert!(balanced.peers()[0].ejected);
        let slow = shares(&nodes, SECOND * 5);
        assert_eq!(slow[0], 0.0);
        nodes[0].takes(millis(1));
        time::sleep(SECOND * 20);
        let back = shares(&nodes, SECOND * 5);
        assert!((15.0..25.0).contains(&back[0]), "{back:?}");
        assert_eq!(failures(callers), 0);
    });
}

#[test]
fn when_all_fail_no_more_than_the_allowed_share_is_put_aside() {
    simulation(1).run(|| {
        let nodes = nodes(5);
        let balanced = balanced(&nodes, BalanceConfig::default());
        let callers = load(balanced.clone(), 20);
        nodes.iter().for_each(|node| node.fails(100));
        for _ in 0..50 {
            time::sleep(millis(100));
            let ejected = balanced.peers().iter().filter(|peer| peer.ejected).count();
            assert!(ejected <= 2, "{ejected} of 5");
        }
        assert_eq!(balanced.peers().iter().filter(|peer| peer.ejected).count(), 2);
        failures(callers);
    });
}

#[test]
fn peer_that_was_away_for_a_moment_is_not_ejected_for_it() {
    simulation(1).run(|| {
        let nodes = nodes(3);
        let balanced = balanced(&nodes, BalanceConfig::default());
        let until = time::now() + SECOND * 10;
        let callers = load(balanced.clone(), 20);
        time::sleep(SECOND);
        // Calls that are in flight fail while the peer is disconnected.
        let fail = |n: usize| {
            let load = Load::new(Arc::clone(&balanced.list()[n]), time::now());
            balanced.end(load, &Err(lost()), until);
        };
        nodes[1].is_away(true);
        (0..50).for_each(|_| fail(1));
        assert!(!balanced.peers()[1].ejected);
        nodes[1].is_away(false);
        let back = shares(&nodes, SECOND * 5);
        assert!(back[1] > 20.0, "{back:?}");
        // With a connection, the same failures count against the peer.
        (0..5).for_each(|_| fail(1));
        assert!(balanced.peers()[1].ejected);
        failures(callers);
    });
}

#[test]
fn peers_are_added_with_a_slow_start_and_removed_while_calls_go_on() {
    simulation(1).run(|| {
        let nodes = nodes(4);
        let balanced = balanced(&nodes[..3], policy(Policy::RoundRobin));
        let callers = load(balanced.clone(), 20);
        time::sleep(SECOND);
        assert!(!balanced.add(peer(4), nodes[3].clone()));
        let first = shares(&nodes, SECOND);
        assert!(first[3] > 0.5 && first[3] < 10.0, "{first:?}");
        time::sleep(SECOND * 10);
        let even = shares(&nodes, SECOND * 4);
        assert!(even.iter().all(|share| (24.0..26.0).contains(share)), "{even:?}");
        assert!(balanced.remove(peer(1)));
        assert!(!balanced.remove(peer(1)));
        let without = shares(&nodes, SECOND * 4);
        assert_eq!(without[0], 0.0);
        // Another caller for the same address replaces the earlier one.
        assert!(balanced.add(peer(2), Node::new(millis(1))));
        assert_eq!(balanced.peers().len(), 3);
        assert_eq!(failures(callers), 0);
    });
}

#[test]
fn failures_of_a_peer_are_not_those_of_its_successor() {
    simulation(1).run(|| {
        let nodes = nodes(3);
        let balanced = balanced(&nodes, BalanceConfig::default());
        let load = || Load::new(Arc::clone(&balanced.list()[0]), time::now());
        let in_flight: Vec<_> = std::iter::repeat_with(load).take(5).collect();
        assert!(balanced.add(peer(1), Node::new(millis(1))));
        for load in in_flight {
            balanced.end(load, &Err(lost()), time::now() + SECOND);
        }
        assert!(balanced.peers().iter().all(|peer| !peer.ejected), "{balanced:?}");
    });
}

#[test]
fn balancer_without_peers_says_so() {
    simulation(1).run(|| {
        let balanced = balanced(&[], BalanceConfig::default());
        let error = balanced.unary(request("x", SECOND)).unwrap_err();
        assert!(matches!(error, CallError::NotSent { reason: NotSent::NoPeers, .. }), "{error}");
        assert_eq!(balanced.readiness(), Readiness::Unavailable);
    });
}

#[test]
fn attempts_of_one_call_go_to_different_peers() {
    for seed in 0..20 {
        simulation(seed).run(|| {
            let nodes = nodes(3);
            nodes.iter().for_each(|node| node.fails(100));
            let balanced = balanced(&nodes, policy(Policy::LeastLoaded));
            let retry = Retry::new(balanced, RetryConfig { max_attempts: 3, ..RetryConfig::default() });
            assert!(retry.unary(request("x", SECOND)).is_err());
            let calls: Vec<_> = nodes.iter().map(|node| node.fake.calls()).collect();
            assert_eq!(calls, [1, 1, 1]);
        });
    }
}

#[test]
fn second_attempt_of_a_slow_call_goes_elsewhere_and_the_slow_peer_is_remembered() {
    for seed in 0..20 {
        simulation(seed).run(|| {
            let nodes = nodes(2);
            nodes[0].takes(millis(500));
            let balanced = balanced(&nodes, policy(Policy::PeakEwma));
            let config = HedgeConfig { delay: HedgeDelay::Fixed(millis(20)), ..HedgeConfig::default() };
            let hedge = Hedge::new(balanced.clone(), config);
            // One answer each, so that both have figures; the call to the slow peer had no
            // alternative.
            for peer in balanced.list().iter() {
                let load = Load::new(Arc::clone(peer), time::now());
                time::sleep(millis(1));
                balanced.end(load, &echo(&request("x", SECOND)), time::now() + SECOND);
            }
            for _ in 0..20 {
                let began = time::now();
                hedge.unary(idempotent("x", SECOND)).unwrap();
                assert!(millis_since(began) <= 25);
            }
            // Only the first call to it was slow: calls that were cut short have counted.
            assert!(nodes[0].fake.calls() <= 1, "{} calls to the slow one", nodes[0].fake.calls());
            assert_eq!(balanced.peers().iter().map(|peer| peer.in_flight).sum::<usize>(), 0);
        });
    }
}

#[test]
fn peer_that_refuses_fast_does_not_look_fast() {
    simulation(1).run(|| {
        let nodes = nodes(5);
        let balanced = balanced(&nodes, policy(Policy::PeakEwma));
        let callers = load(balanced, 20);
        time::sleep(SECOND);
        nodes[2].fails(100);
        let shares = shares(&nodes, SECOND * 10);
        assert!(shares[2] < 5.0, "it attracts calls by refusing them: {shares:?}");
        failures(callers);
    });
}

#[test]
fn peer_of_which_nothing_is_known_gets_one_call_at_a_time() {
    simulation(1).run(|| {
        let balanced = balanced(&nodes(2), policy(Policy::PeakEwma));
        let callers = load(balanced.clone(), 20);
        time::sleep(millis(100));
        let slow = Node::new(millis(150));
        balanced.insert(peer(9), slow.clone(), Record::new());
        time::sleep(millis(140));
        assert_eq!(slow.fake.most(), 1);
        assert_eq!(failures(callers), 0);
    });
}

#[test]
fn same_seed_makes_the_same_choices_and_another_seed_others() {
    let choices = |seed| {
        simulation(1).run(|| {
            let nodes = nodes(5);
            let config = BalanceConfig { seed: Some(seed), ..policy(Policy::LeastLoaded) };
            let balanced = balanced(&nodes, config);
            let chosen = |_| balanced.pick(None).unwrap().peer.address;
            (0..50).map(chosen).collect::<Vec<_>>()
        })
    };
    assert_eq!(choices(7), choices(7));
    assert_ne!(choices(7), choices(8));
    let mut counts = BTreeMap::new();
    choices(7).into_iter().for_each(|address| *counts.entry(address).or_insert(0) += 1);
    assert_eq!(counts.len(), 5, "each peer is chosen: {counts:?}");
}

#[test]
fn peer_that_hangs_is_put_aside_by_the_deadlines_of_its_calls() {
    simulation(1).run(|| {
        let nodes = nodes(4);
        let config = BalanceConfig { policy: Policy::RoundRobin, ..BalanceConfig::default() };
        let balanced = balanced(&nodes, config);
        nodes[3].takes(SECOND * 3600);
        let mut failed = 0;
        for _ in 0..200 {
            failed += usize::from(balanced.unary(request("x", millis(100))).is_err());
        }
        assert_eq!(failed, 5, "as many as it takes");
        assert!(balanced.peers()[3].ejected);
    });
}

#[test]
fn all_policies_together_run_the_same_way_from_the_same_seed_and_leave_nothing_behind() {
    // SAFETY: no fiber waits while it uses a thread-local.
    unsafe { Explorer::with_seeds(0..few_or_all(1, 6)) }.check_determinism().check(|| {
        let nodes = nodes(4);
        let balanced = balanced(&nodes, BalanceConfig::default());
        let delay = HedgeDelay::Observed { quantile: 0.9, floor: Duration::ZERO };
        let hedge = Hedge::new(balanced.clone(), HedgeConfig { delay, ..HedgeConfig::default() });
        let retry = Retry::new(hedge.clone(), RetryConfig::default());
        let until = time::now() + SECOND * 2;
        let callers = load(retry.clone(), 10);
        while time::now() < until {
            let node = &nodes[fiber_runtime::sim::random_u64() as usize % nodes.len()];
            match fiber_runtime::sim::random_u64() % 5 {
                0 => node.is_away(true),
                1 => node.fails(30),
                2 => node.takes(millis(20)),
                _ => {
                    node.is_away(false);
                    node.fails(0);
                    node.takes(millis(1));
                }
            }
            time::sleep(millis(50));
        }
        let failed = failures(callers);
        time::sleep(millis(100));
        let (retried, hedged) = (retry.stats(), hedge.stats());
        let stopped = retried.exhausted + retried.over_budget + retried.out_of_time;
        assert_eq!(failed as u64, stopped, "each failure has its reason: {retried:?}");
        assert_eq!(hedged.calls, retried.calls + retried.retries);
        let peers = balanced.peers();
        assert_eq!(peers.iter().map(|peer| peer.calls).sum::<u64>(), hedged.calls + hedged.hedged);
        assert_eq!(peers.iter().map(|peer| peer.in_flight).sum::<usize>(), 0, "{peers:?}");
        assert_eq!(nodes.iter().map(|node| node.fake.running()).sum::<usize>(), 0);
    });
}
