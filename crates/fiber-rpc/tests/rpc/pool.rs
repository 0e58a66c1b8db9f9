//! The pool: few connections for many calls, and none for unused peers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::support::*;
use bytes::Bytes;
use fiber_rpc::{
    Batch, CallError, CallOptions, Caller, ChannelState, NotSent, Pool, PoolConfig, Request, Server,
    ServerLimits,
};
use fiber_runtime::sync::Mutex;
use fiber_runtime::{spawn, time};

#[test]
fn thousand_concurrent_calls_open_at_most_ten_connections() {
    run(2, || {
        let server = serve(ServerLimits::default());
        let address = server.local_addr();
        let pool = Pool::new(PoolConfig::default());
        let callers: Vec<_> = (0..1000)
            .map(|caller: u32| {
                let pool = pool.clone();
                spawn(move || {
                    let payload = Bytes::from(format!("{}", 20 + caller % 20));
                    pool.channel(address)
                        .call(ANY, "sleep", payload.clone(), soon())
                        .map(|reply| reply == payload)
                })
            })
            .collect();
        for caller in callers {
            assert!(caller.join().unwrap().unwrap());
        }
        let (accepted, stats) = (server.stats().accepted, pool.stats());
        assert!((1..=10).contains(&accepted), "{accepted} connections");
        assert_eq!(stats.created + stats.reused, 1000);
        assert!(stats.reuse_ratio() > 0.9, "{stats:?}");
        drop(pool);
        server.shutdown(soon());
    });
}

#[test]
fn busy_channels_get_company_up_to_the_limit() {
    simulate(|| {
        let server = serve(ServerLimits::default());
        let address = server.local_addr();
        let config =
            PoolConfig { calls_per_connection: 1, max_connections_per_peer: 3, ..PoolConfig::default() };
        let pool = Pool::new(config);
        let first = pool.channel(address);
        first.connect();
        assert!(first.wait_state(ChannelState::Healthy, soon()));
        let mut callers = Vec::new();
        for running in 1..=12 {
            let channel = pool.channel(address);
            channel.connect();
            assert!(channel.wait_state(ChannelState::Healthy, soon()));
            callers.push(spawn(move || channel.call(ANY, "sleep", Bytes::from("500"), soon())));
            eventually("the call runs", || server.stats().calls_running >= running);
        }
        assert_eq!(server.stats().accepted, 3);
        assert_eq!(pool.stats().channels, 3);
        for caller in callers {
            caller.join().unwrap().unwrap();
        }
        drop(pool);
        drop(first);
        server.shutdown(soon());
    });
}

#[test]
fn idle_channels_are_discarded_and_held_ones_are_not() {
    simulate(|| {
        let servers = [serve(ServerLimits::default()), serve(ServerLimits::default())];
        let pool = Pool::new(PoolConfig { idle_timeout: millis(60), ..PoolConfig::default() });
        let held = pool.channel(servers[0].local_addr());
        held.call(ANY, "echo", Bytes::new(), soon()).unwrap();
        pool.channel(servers[1].local_addr()).call(ANY, "echo", Bytes::new(), soon()).unwrap();
        assert_eq!((pool.stats().channels, pool.stats().peers), (2, 2));
        eventually("the idle one is closed", || servers[1].stats().connections == 0);
        assert_eq!((pool.stats().discarded, pool.stats().channels), (1, 1));
        assert_eq!(servers[0].stats().connections, 1);
        drop(held);
        eventually("and the other one, once it is not in use", || servers[0].stats().connections == 0);
        // The pool still works.
        pool.channel(servers[1].local_addr()).call(ANY, "echo", Bytes::new(), soon()).unwrap();
        assert_eq!(pool.stats().created, 3);
        drop(pool);
        for server in servers {
            server.shutdown(soon());
        }
    });
}

#[test]
fn dropped_pool_closes_its_channels() {
    run(1, || {
        let server = serve(ServerLimits::default());
        let pool = Pool::new(PoolConfig::default());
        pool.channel(server.local_addr()).call(ANY, "echo", Bytes::new(), soon()).unwrap();
        assert_eq!(server.stats().connections, 1);
        drop(pool);
        eventually("the connection ends", || server.stats().connections == 0);
        server.shutdown(soon());
    });
}

#[test]
fn dead_peer_gets_one_channel_and_calls_fail_at_once() {
    simulate(|| {
        let server = serve(ServerLimits::default());
        let address = server.local_addr();
        server.shutdown(soon());
        drop(server);
        let pool =
            Pool::new(PoolConfig { channel: patient(), calls_per_connection: 0, ..PoolConfig::default() });
        let begin = time::now();
        for _ in 0..50 {
            assert!(pool.channel(address).call(ANY, "echo", Bytes::new(), soon()).unwrap_err().is_not_sent());
        }
        assert!(time::now() - begin < millis(5000));
        assert_eq!(pool.stats().created, 1);
    });
}

/// One connection that carries `calls` at a time, and `waiting` callers that wait.
fn narrow(calls: usize, waiting: usize) -> PoolConfig {
    PoolConfig {
        max_connections_per_peer: 1,
        calls_per_connection: calls,
        max_calls_per_connection: calls,
        max_waiting_per_peer: waiting,
        ..PoolConfig::default()
    }
}

fn not_sent(error: &CallError) -> &NotSent {
    match error {
        CallError::NotSent { reason, .. } => reason,
        other => panic!("it was sent: {other}"),
    }
}

#[test]
fn thousand_calls_with_leases_never_exceed_connections_nor_calls_per_connection() {
    simulate(|| {
        let service = Any::default();
        let most_running = Arc::clone(&service.most_sleeping);
        let server = Server::builder().service(service).bind(any_address()).unwrap().spawn();
        let config = PoolConfig {
            max_connections_per_peer: 3,
            calls_per_connection: 8,
            max_calls_per_connection: 16,
            ..PoolConfig::default()
        };
        let pool = Pool::new(config);
        let most_waiting = Arc::new(AtomicUsize::new(0));
        let watch = spawn({
            let (most, pool) = (Arc::clone(&most_waiting), pool.clone());
            move || loop {
                most.fetch_max(pool.stats().waiting, Ordering::Relaxed);
                time::sleep(millis(1));
            }
        });
        let sleep = |n: usize| Request::new(ANY, "sleep", format!("{}", 5 + n % 5), soon());
        let caller = pool.caller(server.local_addr());
        let replies = Batch::new().concurrency(1000).first_error(&caller, (0..1000).map(sleep)).unwrap();
        assert_eq!(replies.len(), 1000);
        watch.cancel();
        let (running, waiting) = (most_running.load(Ordering::Relaxed), most_waiting.load(Ordering::Relaxed));
        assert!((17..=48).contains(&running), "{running} calls at a time on three connections of sixteen");
        assert!(waiting > 500, "at most {waiting} waited");
        assert!((1..=3).contains(&server.stats().accepted), "{} connections", server.stats().accepted);
        let stats = pool.stats();
        assert_eq!((stats.created + stats.reused, stats.refused), (1000, 0), "{stats:?}");
        assert_eq!((stats.waiting, stats.leased), (0, 0), "{stats:?}");
    });
}

#[test]
fn waiting_callers_are_served_in_their_order() {
    run(1, || {
        let server = serve(ServerLimits::default());
        let address = server.local_addr();
        let pool = Pool::new(narrow(1, 100));
        let first = pool.checkout(address, soon()).unwrap();
        let order = Arc::new(Mutex::new(Vec::new()));
        let waiters: Vec<_> = (0..20)
            .map(|n| {
                let waiter = spawn({
                    let (pool, order) = (pool.clone(), Arc::clone(&order));
                    move || {
                        let lease = pool.checkout(address, soon()).unwrap();
                        order.lock().push(n);
                        lease.call(ANY, "echo", Bytes::new(), soon()).map(drop)
                    }
                });
                eventually("it waits", || pool.stats().waiting == n + 1);
                waiter
            })
            .collect();
        // A new caller does not pass the waiting ones, although the connection is free for a
        // moment.
        drop(first);
        let last = pool.checkout(address, soon()).unwrap();
        assert_eq!(order.lock().len(), 20);
        drop(last);
        for waiter in waiters {
            waiter.join().unwrap().unwrap();
        }
        assert_eq!(*order.lock(), (0..20).collect::<Vec<_>>());
        assert_eq!(pool.stats().waited, 21);
    });
}

#[test]
fn waiting_callers_come_first_when_a_peer_that_has_answered_gets_another_connection() {
    run(1, || {
        let server = serve(ServerLimits::default());
        let address = server.local_addr();
        let pool = Pool::new(PoolConfig { max_connections_per_peer: 2, ..narrow(1, 10) });
        let lease = pool.checkout(address, soon()).unwrap();
        let order = Arc::new(Mutex::new(Vec::new()));
        let wait = |name: &'static str| {
            spawn({
                let (pool, order) = (pool.clone(), Arc::clone(&order));
                move || {
                    let lease = pool.checkout(address, soon()).unwrap();
                    order.lock().push(name);
                    lease
                }
            })
        };
        let first = wait("first");
        eventually("there is no second connection to a peer that has not answered", || {
            pool.stats().waiting == 1
        });
        lease.connect();
        assert!(lease.wait_state(ChannelState::Healthy, soon()));
        let second = wait("second");
        let first = first.join().unwrap();
        assert_eq!((pool.stats().channels, pool.stats().waiting), (2, 1));
        drop((lease, first));
        drop(second.join().unwrap());
        assert_eq!(*order.lock(), ["first", "second"]);
    });
}

#[test]
fn wait_ends_at_its_deadline_and_a_full_line_refuses_at_once() {
    simulate(|| {
        let server = serve(ServerLimits::default());
        let address = server.local_addr();
        let pool = Pool::new(narrow(1, 2));
        let lease = pool.checkout(address, soon()).unwrap();
        let begin = time::now();
        let error = pool.checkout(address, begin + millis(50)).unwrap_err();
        assert_eq!(*not_sent(&error), NotSent::DeadlineExceeded);
        assert!(time::now() - begin >= millis(50));
        assert_eq!(pool.stats().waiting, 0, "a caller that gave up does not wait any more");

        let wait = || {
            spawn({
                let pool = pool.clone();
                move || pool.checkout(address, soon()).map(drop)
            })
        };
        let waiters = [wait(), wait()];
        eventually("both wait", || pool.stats().waiting == 2);
        let begin = time::now();
        let error = pool.checkout(address, soon()).unwrap_err();
        assert_eq!(*not_sent(&error), NotSent::PoolFull { waiting: 2 });
        assert!(time::now() - begin < millis(5000), "it waited all the same");
        assert!(error.is_not_executed());
        assert_eq!(pool.stats().refused, 2);
        // A cancelled waiter leaves the queue, too, and the other one gets the lease.
        let [cancelled, served] = waiters;
        cancelled.cancel();
        assert!(cancelled.join().unwrap_err().is_cancelled());
        assert_eq!(pool.stats().waiting, 1);
        drop(lease);
        served.join().unwrap().unwrap();
        assert_eq!(pool.stats().leased, 0);
    });
}

#[test]
fn lease_that_arrives_at_the_deadline_goes_to_the_next_in_line() {
    run(2, || {
        let server = serve(ServerLimits::default());
        let address = server.local_addr();
        let pool = Pool::new(narrow(1, 1000));
        for round in 0..200 {
            let lease = pool.checkout(address, soon()).unwrap();
            let deadline = time::now() + std::time::Duration::from_micros(200 + round % 20 * 10);
            let impatient = spawn({
                let pool = pool.clone();
                move || pool.checkout(address, deadline).map(drop)
            });
            let patient = spawn({
                let pool = pool.clone();
                move || pool.checkout(address, soon()).map(drop)
            });
            time::sleep_until(deadline);
            drop(lease);
            let _ = impatient.join().unwrap();
            patient.join().unwrap().unwrap();
        }
        let stats = pool.stats();
        assert_eq!((stats.waiting, stats.leased), (0, 0), "{stats:?}");
    });
}

#[test]
fn caller_of_a_pool_passes_deadlines_and_sends_on() {
    simulate(|| {
        let server = serve(ServerLimits::default());
        let pool = Pool::new(narrow(1, 10));
        let caller = pool.caller(server.local_addr());
        let late = Request::new(ANY, "sleep", "5000", CallOptions::within(millis(50)));
        assert!(caller.unary(late).unwrap_err().is_deadline());
        caller.one_way(Request::new(ANY, "note", "", soon())).unwrap();
        let request = Request::new(ANY, "echo", "x", soon());
        assert_eq!(caller.call_async(request).wait().unwrap().payload, "x");
        assert_eq!(pool.stats().leased, 0);
    });
}

#[test]
fn minimum_is_made_at_first_use_and_kept_when_idle() {
    simulate(|| {
        let server = serve(ServerLimits::default());
        let address = server.local_addr();
        let config = PoolConfig {
            min_connections_per_peer: 2,
            calls_per_connection: 1,
            idle_timeout: millis(60),
            ..PoolConfig::default()
        };
        let pool = Pool::new(config);
        pool.channel(address).call(ANY, "echo", Bytes::new(), soon()).unwrap();
        eventually("the minimum is there", || server.stats().connections == 2);
        let leases: Vec<_> = (0..4)
            .map(|_| {
                let lease = pool.checkout(address, soon()).unwrap();
                lease.connect();
                assert!(lease.wait_state(ChannelState::Healthy, soon()));
                lease
            })
            .collect();
        // A channel of the minimum that was still connecting may have been passed over.
        eventually("only the leased ones are left", || pool.stats().channels == 4);
        time::sleep(millis(200));
        assert_eq!(pool.stats().channels, 4, "what is leased is not idle");
        let created = pool.stats().created;
        drop(leases);
        eventually("what is beyond the minimum is closed", || server.stats().connections == 2);
        time::sleep(millis(200));
        assert_eq!((server.stats().connections, pool.stats().created), (2, created), "the minimum stays");
        pool.remove(address);
        eventually("until the peer is given up", || server.stats().connections == 0);
        assert_eq!(pool.stats().peers, 0);
    });
}

#[test]
fn closed_channel_is_replaced() {
    run(1, || {
        let server = serve(ServerLimits::default());
        let address = server.local_addr();
        let pool = Pool::new(narrow(1, 10));
        let channel = pool.channel(address);
        channel.call(ANY, "echo", Bytes::new(), soon()).unwrap();
        channel.close();
        pool.channel(address).call(ANY, "echo", Bytes::new(), soon()).unwrap();
        assert_eq!((pool.stats().created, pool.stats().discarded, pool.stats().channels), (2, 1, 1));
        // The same holds for waiting callers: the room of a closed channel is not lost.
        let lease = pool.checkout(address, soon()).unwrap();
        let waiter = spawn({
            let pool = pool.clone();
            move || pool.checkout(address, soon())?.call(ANY, "echo", Bytes::new(), soon())
        });
        eventually("it waits", || pool.stats().waiting == 1);
        lease.close();
        drop(lease);
        waiter.join().unwrap().unwrap();
        assert_eq!(pool.stats().leased, 0);
    });
}

#[test]
fn channels_that_do_not_reconnect_are_given_up_while_others_work() {
    simulate(|| {
        let server = serve(ServerLimits::default());
        let address = server.local_addr();
        let config = PoolConfig {
            channel: quick(),
            calls_per_connection: 1,
            max_connections_per_peer: 3,
            idle_timeout: millis(400),
            ..PoolConfig::default()
        };
        let pool = Pool::new(config);
        let grow = |leases: usize| -> Vec<_> {
            (0..leases)
                .map(|_| {
                    let lease = pool.checkout(address, soon()).unwrap();
                    lease.connect();
                    assert!(lease.wait_state(ChannelState::Healthy, soon()));
                    lease
                })
                .collect()
        };
        drop(grow(3));
        assert_eq!(pool.stats().channels, 3);
        server.shutdown(soon());
        drop(server);
        let error = |pool: &Pool| pool.channel(address).call(ANY, "echo", Bytes::new(), soon()).unwrap_err();
        eventually("calls fail at once", || matches!(not_sent(&error(&pool)), NotSent::Disconnected { .. }));
        // The restarted server accepts one connection; the pool cannot make the others.
        let limits = ServerLimits { max_connections: 1, ..ServerLimits::default() };
        let server = Server::builder().service(Any::default()).limits(limits).bind(address).unwrap().spawn();
        eventually("only what works is left", || {
            // The idle channels may go before the last one has connected again.
            pool.channel(address).call(ANY, "echo", Bytes::new(), soon()).is_ok()
                && pool.stats().channels == 1
        });
        for _ in 0..20 {
            pool.channel(address).call(ANY, "echo", Bytes::new(), soon()).unwrap();
        }
        assert!(pool.stats().discarded >= 2, "{:?}", pool.stats());
        drop(pool);
        server.shutdown(soon());
    });
}

#[test]
fn server_that_drains_does_not_hold_up_calls_to_its_successor() {
    simulate(|| {
        let old = serve(ServerLimits::default());
        let address = old.local_addr();
        let pool = Pool::new(PoolConfig { channel: patient(), ..narrow(10, 10) });
        let long = spawn({
            let pool = pool.clone();
            move || pool.checkout(address, soon())?.call(ANY, "sleep", Bytes::from("4000"), soon())
        });
        eventually("the call runs", || old.stats().calls_running == 1);
        let begin = time::now();
        let drain = spawn({
            let old = old.clone();
            move || old.shutdown(soon())
        });
        let mut successor = None;
        eventually("the successor listens", || {
            successor = Server::builder().service(Any::default()).bind(address).ok().map(Server::spawn);
            successor.is_some()
        });
        eventually("it is called", || pool.channel(address).call(ANY, "echo", Bytes::new(), soon()).is_ok());
        assert!(time::now() - begin < millis(3500), "only when the old connection had ended");
        assert_eq!(old.stats().calls_running, 1);
        assert_eq!((pool.stats().created, pool.stats().discarded), (1, 0));
        // The call that was in flight ends normally.
        assert_eq!(long.join().unwrap().unwrap(), "4000");
        drain.join().unwrap();
    });
}
