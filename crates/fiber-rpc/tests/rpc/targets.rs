//! Channels and pools to host names, and to several places of one peer.

use std::net::SocketAddr;

use crate::support::*;
use bytes::Bytes;
use fiber_rpc::{Caller, Channel, Pool, PoolConfig, Request, Server, ServerHandle, Target};
use fiber_runtime::net::TcpListener;

fn serve_locally() -> ServerHandle {
    Server::builder().service(Any::default()).bind(localhost()).unwrap().spawn()
}

fn named(server: &ServerHandle) -> Target {
    format!("localhost:{}", server.local_addr().port()).parse().unwrap()
}

/// Returns the address that answers a call.
fn answering(caller: &impl Caller) -> Option<SocketAddr> {
    caller.unary(Request::new(ANY, "echo", Bytes::new(), soon())).ok().map(|reply| reply.peer)
}

fn wait_for(channel: &Channel, server: &ServerHandle) {
    eventually("the server answers", || answering(channel) == Some(server.local_addr()));
    assert_eq!(channel.peer(), server.local_addr());
}

#[test]
fn channel_tries_its_places_in_order_at_each_reconnect() {
    simulate(|| {
        // It accepts connections and never greets.
        let silent = TcpListener::bind(any_address()).unwrap();
        let (second, third) = (serve_locally(), serve_locally());
        let target = Target::from(silent.local_addr().unwrap()).or(&named(&second)).or(&named(&third));
        let channel = Channel::to(target, patient());
        wait_for(&channel, &second);
        second.shutdown(soon());
        wait_for(&channel, &third);
    });
}

#[test]
fn error_names_the_failure_at_each_place() {
    run(1, || {
        let silent = [(); 2].map(|()| TcpListener::bind(any_address()).unwrap());
        let places = silent.each_ref().map(|listener| listener.local_addr().unwrap().to_string());
        let channel = Channel::to(places.join(",").parse().unwrap(), quick());
        let error = channel.call(ANY, "echo", Bytes::new(), soon()).unwrap_err();
        assert!(error.is_not_sent(), "{error}");
        assert!(places.iter().all(|place| error.to_string().contains(&format!("{place}: "))), "{error}");
    });
}

#[test]
fn new_target_ends_the_connection_only_if_it_lacks_its_place() {
    run(2, || {
        let (first, second) = (serve_locally(), serve_locally());
        let channel = Channel::to(named(&first), patient());
        wait_for(&channel, &first);
        channel.set_target(named(&second).or(&named(&first)));
        assert_eq!((answering(&channel), channel.stats().connects), (Some(first.local_addr()), 1));
        channel.set_target(named(&second));
        wait_for(&channel, &second);
    });
}

#[test]
fn pool_shares_the_connections_of_equal_targets() {
    run(1, || {
        let (server, pool) = (serve_locally(), Pool::new(PoolConfig::default()));
        assert_eq!(answering(&pool.channel_to(&named(&server))), Some(server.local_addr()));
        assert_eq!(answering(&pool.caller_to(&named(&server))), Some(server.local_addr()));
        assert_eq!(pool.stats().channels, 1);
        pool.remove_target(&named(&server));
        assert_eq!(pool.stats().channels, 0);
    });
}
