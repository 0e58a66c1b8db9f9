//! Channels, pools and balancers on a host whose name server is slow.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use crate::support::*;
use bytes::Bytes;
use fiber_rpc::tls::Plaintext;
use fiber_rpc::{BalanceConfig, Balanced, CallError, Caller, Channel, ChannelConfig, Request, Server};
use fiber_runtime::sim::{Host, network};
use fiber_runtime::time;

const LOOKUP: Duration = Duration::from_secs(10);
/// Room for the connect and the call, beside the lookup.
const SLACK: Duration = Duration::from_secs(1);

/// Runs `body` on a host whose lookups are slow.
fn with_slow_lookups(body: fn()) {
    simulate(|| {
        let client = Host::new("client");
        network::set_lookup_time(&client, LOOKUP);
        client.spawn(body).join().unwrap();
    });
}

fn start(host: &Host) -> SocketAddr {
    let address = SocketAddr::new(host.ip(), 70);
    let server = Server::builder().service(Any::default()).plaintext(Plaintext::Anywhere);
    host.spawn(move || server.bind(address).unwrap().serve()).detach();
    time::sleep(millis(1));
    address
}

fn channel_to(target: &str) -> Channel {
    Channel::to(target.parse().unwrap(), ChannelConfig::lan())
}

fn answering(caller: &impl Caller, deadline: Instant) -> Result<SocketAddr, CallError> {
    caller.unary(Request::new(ANY, "echo", Bytes::new(), deadline)).map(|reply| reply.peer)
}

/// Calls with a short timeout until `address` answers, and fails the test after `limit`.
#[track_caller]
fn reach<C: Caller>(address: SocketAddr, limit: Duration, caller: impl Fn() -> C) {
    let deadline = time::now() + limit;
    while answering(&caller(), time::now() + millis(100)) != Ok(address) {
        time::sleep(millis(50));
        assert!(time::now() < deadline, "{address} has not answered within {limit:?}");
    }
}

#[test]
fn call_waits_for_one_lookup_however_many_names_the_target_has() {
    with_slow_lookups(|| {
        let _down = Host::new("down");
        let (first, _second) = (start(&Host::new("first")), start(&Host::new("second")));
        let channel = channel_to("unknown:70,down:70,first:70,second:70");
        assert_eq!(answering(&channel, time::now() + LOOKUP + SLACK), Ok(first));
    });
}

#[test]
fn unknown_name_fails_after_its_lookup_and_then_at_once() {
    with_slow_lookups(|| {
        let channel = channel_to("unknown:70");
        for timeout in [LOOKUP + SLACK, SLACK, SLACK] {
            let error = answering(&channel, time::now() + timeout).unwrap_err();
            assert!(error.to_string().contains("cannot look up unknown:70"), "{error}");
            time::sleep(millis(700));
        }
    });
}

#[test]
fn address_is_tried_again_and_again_while_a_name_is_looked_up() {
    with_slow_lookups(|| {
        let host = Host::new("late");
        let channel = channel_to(&format!("unknown:70,{}:70", host.ip()));
        channel.connect();
        time::sleep(2 * SLACK);
        reach(start(&host), SLACK, || channel.clone());
    });
}

#[test]
fn reconnect_uses_the_known_address_and_then_the_late_answer() {
    with_slow_lookups(|| {
        let host = Host::new("db");
        let channel = channel_to("db:70");
        reach(start(&host), LOOKUP + SLACK, || channel.clone());
        time::sleep(6 * LOOKUP);
        host.kill();
        reach(start(&host), SLACK, || channel.clone());
        time::sleep(12 * LOOKUP);
        host.kill();
        reach(start(&Host::new("db")), LOOKUP + SLACK, || channel.clone());
    });
}

#[test]
fn channel_that_is_dropped_leaves_its_lookup_to_the_next_one() {
    with_slow_lookups(|| reach(start(&Host::new("db")), LOOKUP + SLACK, || channel_to("db:70")));
}

#[test]
fn balancer_waits_for_one_lookup_and_finds_all_names() {
    with_slow_lookups(|| {
        for name in ["one", "two", "three"] {
            start(&Host::new(name));
        }
        let deadline = time::now() + LOOKUP + SLACK;
        let target = "one:70,two:70,three:70".parse().unwrap();
        let balanced = Balanced::to(target, ChannelConfig::lan(), BalanceConfig::default());
        assert_eq!(balanced.peers().len(), 3);
        answering(&balanced, deadline).unwrap();
    });
}
