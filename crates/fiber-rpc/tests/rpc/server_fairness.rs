//! One greedy peer, and another one that must get its share.
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use crate::support::*;
use bytes::Bytes;
use fiber_rpc::frame::{Frame, Kind};
use fiber_rpc::{CallContext, Code, Dispatch, Server, ServerLimits, Service, Status};
use fiber_runtime::sync::Spin;
use fiber_runtime::time;

const GREEDY: &str = "127.0.0.2";
const MODEST: &str = "127.0.0.3";

/// Expects that the connection is refused, with this text in the reason.
fn is_refused(mut peer: RawPeer, reason: &str) {
    let away = peer.receive().unwrap();
    assert_eq!(away.header.kind(), Some(Kind::GoAway));
    assert_eq!(Code::from_wire(away.header.status_code), Code::Overloaded);
    let message = String::from_utf8_lossy(&away.header.status_message).into_owned();
    assert!(message.contains(reason), "{message}");
    assert_eq!(peer.receive(), None);
}

/// Whether the call was refused as overloaded, and is safe to retry.
fn is_overloaded(reply: &Frame) -> bool {
    let overloaded = Code::from_wire(reply.header.status_code) == Code::Overloaded;
    assert_eq!(overloaded, reply.header.not_started, "{reply:?}");
    overloaded
}

#[test]
fn connections_of_one_address_have_a_limit_of_their_own() {
    run(1, || {
        let server = serve(ServerLimits { max_connections_per_peer: 3, ..ServerLimits::default() });
        let mut greedy: Vec<_> = (0..3).map(|_| RawPeer::connect_from(GREEDY, server.local_addr())).collect();
        is_refused(RawPeer::silent_from(GREEDY, server.local_addr()), "too many connections of this peer");
        let _modest = RawPeer::connect_from(MODEST, server.local_addr());
        assert_eq!((server.stats().connections, server.stats().refused), (4, 1));
        // A released connection can be replaced by a new one.
        drop(greedy.pop());
        eventually("a place is free", || server.stats().connections == 3);
        drop(RawPeer::connect_from(GREEDY, server.local_addr()));
        server.shutdown(soon());
    });
}

#[test]
fn a_needed_peer_gets_a_place_beyond_the_limit_in_place_of_a_silent_one() {
    run(1, || {
        let limits = ServerLimits { max_connections: 1, ..ServerLimits::default() };
        let builder = Server::builder().limits(limits).overflow(2, |address| address.to_string() == MODEST);
        let server = builder.bind("127.0.0.1:0".parse().unwrap()).unwrap().spawn();
        let address = server.local_addr();
        let _client = RawPeer::connect_from(GREEDY, address);
        is_refused(RawPeer::silent_from(GREEDY, address), "too many connections");
        let first = RawPeer::connect_from(MODEST, address);
        let mut silent = RawPeer::silent_from(MODEST, address);
        let _second = RawPeer::connect_from(MODEST, address);
        while silent.receive().is_some() {}
        eventually("the silent peer is gone", || server.stats().connections == 3);
        is_refused(RawPeer::silent_from(MODEST, address), "too many connections");
        drop(first);
        eventually("a place is free", || server.stats().connections == 2);
        drop(RawPeer::connect_from(MODEST, address));
        server.shutdown(soon());
    });
}

#[test]
fn one_peer_cannot_take_the_last_places() {
    run(1, || {
        let server = serve(ServerLimits { max_connections: 18, ..ServerLimits::default() });
        let greedy: Vec<_> = (0..16).map(|_| RawPeer::connect_from(GREEDY, server.local_addr())).collect();
        is_refused(RawPeer::silent_from(GREEDY, server.local_addr()), "more than its share of connections");
        let _modest = (
            RawPeer::connect_from(MODEST, server.local_addr()),
            RawPeer::connect_from("127.0.0.4", server.local_addr()),
        );
        is_refused(RawPeer::silent_from(MODEST, server.local_addr()), "too many connections");
        assert_eq!(server.stats().connections, 18);
        drop(greedy);
        server.shutdown(soon());
    });
}

#[test]
fn one_peer_with_many_connections_cannot_take_all_calls() {
    simulate(|| {
        let (server, release) = serve_waiting(ServerLimits { max_calls: 90, ..ServerLimits::default() });
        let mut greedy: Vec<_> = (0..5).map(|_| RawPeer::connect_from(GREEDY, server.local_addr())).collect();
        for peer in &mut greedy {
            for id in 1..=40 {
                peer.send(&request(id, "wait", b""));
            }
        }
        eventually("all have been looked at", || {
            let stats = server.stats();
            stats.calls_running as u64 + stats.overloaded == 200
        });
        assert_eq!(server.stats().calls_running, 80, "eight ninths of ninety");
        assert_eq!(server.stats().overloaded, 120);
        // The other one is served while the greedy one waits.
        let mut modest = RawPeer::connect_from(MODEST, server.local_addr());
        for id in 1..=5 {
            modest.send(&request(id, "sleep", b"10"));
        }
        for _ in 1..=5 {
            let reply = modest.receive_call().unwrap();
            assert!(!is_overloaded(&reply), "{reply:?}");
        }
        eventually("only the greedy calls are left", || server.stats().calls_running == 80);
        release();
        let mut refused = 0;
        for peer in &mut greedy {
            for _ in 1..=40 {
                refused += usize::from(is_overloaded(&peer.receive_call().unwrap()));
            }
        }
        assert_eq!(refused, 120);
        // The resources of that peer are free again.
        eventually("nothing runs", || server.stats().calls_running == 0);
        greedy[0].send(&request(99, "echo", b"again"));
        assert_eq!(greedy[0].receive_call().unwrap().payload, "again");
        server.shutdown(soon());
    });
}

#[test]
fn one_peer_cannot_take_all_bytes() {
    simulate(|| {
        let limits = ServerLimits { max_call_bytes: 900_000, ..ServerLimits::default() };
        let server = serve(limits);
        let mut greedy: Vec<_> = (0..3).map(|_| RawPeer::connect_from(GREEDY, server.local_addr())).collect();
        // A number of milliseconds in twenty thousand digits.
        let payload = format!("{:0>20000}", 1500);
        for peer in &mut greedy {
            for id in 1..=20 {
                peer.send(&request(id, "sleep", payload.as_bytes()));
            }
        }
        eventually("all have been looked at", || server.stats().calls == 60);
        let held = server.stats().call_bytes;
        assert!(
            (780_000..=800_000).contains(&held),
            "{held} of 900,000 bytes, of which eight ninths are fair"
        );
        let mut modest = RawPeer::connect_from(MODEST, server.local_addr());
        modest.send(&request(1, "echo", &pattern(50_000)));
        let reply = modest.receive_call().unwrap();
        assert!(!is_overloaded(&reply), "{reply:?}");
        let mut refused = 0;
        for peer in &mut greedy {
            for _ in 1..=20 {
                refused += usize::from(is_overloaded(&peer.receive_call().unwrap()));
            }
        }
        assert!(refused >= 20, "{refused}");
        eventually("nothing is held", || server.stats().call_bytes == 0);
        server.shutdown(soon());
    });
}

/// `test.Order`: computes for a millisecond, and records the address of the caller.
#[derive(Clone, Default)]
struct Order(Arc<Spin<Vec<IpAddr>>>);

impl Service for Order {
    fn name(&self) -> &str {
        ANY
    }

    fn dispatch(&self, _method: &str) -> Dispatch {
        Dispatch::Fiber
    }

    fn call(&self, cx: &CallContext, _method: &str, _payload: Bytes) -> Result<Bytes, Status> {
        self.0.lock(|order| order.push(cx.peer().ip()));
        let begin = std::time::Instant::now();
        while begin.elapsed() < millis(1) {
            std::hint::spin_loop();
        }
        Ok(Bytes::new())
    }
}

#[test]
fn calls_of_a_modest_peer_do_not_wait_behind_all_those_of_a_greedy_one() {
    run(1, || {
        let order = Order::default();
        let server = Server::builder().service(order.clone()).bind(any_address()).unwrap().spawn();
        let mut greedy: Vec<_> =
            (0..10).map(|_| RawPeer::connect_from(GREEDY, server.local_addr())).collect();
        for peer in &mut greedy {
            let calls: Vec<u8> = (1..=200).flat_map(|id| request(id, "spin", b"")).collect();
            peer.send(&calls);
        }
        eventually("they wait in line", || server.stats().calls_running > 1000);
        let mut modest = RawPeer::connect_from(MODEST, server.local_addr());
        let before = order.0.lock(|order| order.len());
        for id in 1..=5 {
            modest.send(&request(id, "spin", b""));
        }
        let mut answered = BTreeSet::new();
        for _ in 1..=5 {
            answered.insert(modest.receive_call().unwrap().header.call_id);
        }
        assert_eq!(answered, (1..=5).collect());
        let order = order.0.lock(|order| order.clone());
        let modest: IpAddr = MODEST.parse().unwrap();
        let places: Vec<_> = order
            .iter()
            .enumerate()
            .filter(|(_, peer)| **peer == modest)
            .map(|(place, _)| place - before)
            .collect();
        // First the calls that start directly, then those that take turns.
        assert!(places.iter().all(|place| *place < 400), "of 2,000 calls: {places:?}");
        server.shutdown(time::now());
    });
}
