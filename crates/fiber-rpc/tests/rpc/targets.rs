//! Channels, pools and balancers to host names, and to several places of one peer.

use std::net::SocketAddr;

use crate::certificates::{Authority, server_tls};
use crate::support::*;
use bytes::Bytes;
use fiber_rpc::tls::ClientTls;
use fiber_rpc::{
    BalanceConfig, Balanced, Caller, Channel, ChannelConfig, Pool, PoolConfig, Request, Server, ServerHandle,
    Target,
};
use fiber_runtime::net::TcpListener;
use fiber_runtime::sim::Host;
use fiber_runtime::time;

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

#[test]
fn balancer_follows_its_name_and_checks_certificates_against_it() {
    simulate(|| {
        let authority = Authority::new();
        let start = || {
            let server = Server::builder().service(Any::default()).tls(server_tls(&authority.server("db")));
            let host = Host::new("db");
            let address = SocketAddr::new(host.ip(), 70);
            host.spawn(move || server.bind(address).unwrap().spawn()).join().unwrap()
        };
        let tls = Some(ClientTls::builder().root_pem(&authority.root).build().unwrap());
        let config = ChannelConfig { tls, ..patient() };
        let balanced = Balanced::to("db:70".parse().unwrap(), config, BalanceConfig::default());
        assert_eq!(answering(&balanced), None);

        let first = start();
        time::sleep(millis(1100));
        assert_eq!(answering(&balanced), Some(first.local_addr()));

        let in_flight = balanced.call_async(Request::new(ANY, "sleep", Bytes::from("15000"), soon()));
        let second = start();
        time::sleep(millis(10_100));
        assert_eq!(balanced.peers().len(), 1);
        assert_eq!(answering(&balanced), Some(second.local_addr()));
        assert_eq!(in_flight.wait().unwrap().peer, first.local_addr());

        second.shutdown(soon());
        let third = start();
        time::sleep(millis(1100));
        assert_eq!(answering(&balanced), Some(third.local_addr()));

        drop(balanced);
        eventually("the connections end", || first.stats().connections + third.stats().connections == 0);
    });
}
