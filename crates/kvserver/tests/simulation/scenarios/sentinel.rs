//! What Sentinel clients check: each address that they get says in `ROLE` what it was listed as.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use fiber_runtime::time;

use super::scenario;
use crate::client::{Client, Silence, Value};
use crate::cluster::{Cluster, Layout};
use crate::machine::RESP_PORT;
use crate::trace;

const SECOND: Duration = Duration::from_secs(1);

fn connect(cluster: &Cluster, address: SocketAddr) -> Client {
    let machine = cluster.machines().into_iter().find(|it| it.resp_address().ip() == address.ip()).unwrap();
    Client::connect_to(&machine, address.port()).unwrap()
}

fn name(client: &mut Client) -> String {
    client.call("SENTINEL MASTERS").texts()[1].to_owned()
}

/// The addresses in a reply to `SENTINEL REPLICAS` or `SENTINEL SENTINELS`.
fn listed(client: &mut Client, kind: &str) -> Vec<SocketAddr> {
    let name = name(client);
    let address = |node: &Value| {
        let fields: BTreeMap<_, _> = node.texts().chunks(2).map(|pair| (pair[0], pair[1])).collect();
        format!("{}:{}", fields["ip"], fields["port"]).parse().unwrap()
    };
    client.call(&format!("SENTINEL {kind} {name}")).items().iter().map(address).collect()
}

fn has_info(client: &mut Client, line: &str) -> bool {
    client.call("INFO").text().lines().any(|own| own.starts_with(line))
}

#[test]
fn no_replicas_are_listed_without_a_replica_port() {
    scenario(Layout::default(), |cluster| {
        let mut client = cluster.leader(0).connect();
        assert_eq!(listed(&mut client, "REPLICAS"), []);
        let followers = Vec::from_iter(cluster.followers(0).iter().map(|it| it.resp_address()));
        assert_eq!(listed(&mut client, "SENTINELS"), followers);
        assert!(has_info(
            &mut client,
            &format!("slave1:ip={},port={RESP_PORT},state=online,", followers[1].ip())
        ));
        assert!(!has_info(&mut client, "sentinel_masters"));
    });
}

#[test]
fn each_listed_port_says_what_it_was_listed_as() {
    let settings = "sentinel_port_offset=100 replica_port_offset=200".into();
    scenario(Layout { settings, shards: 2, ..Layout::default() }, |cluster| {
        let leader = cluster.leader(1);
        let master = leader.resp_address();
        let mut sentinel = Client::connect_to(&leader, RESP_PORT + 100).unwrap();
        let name = name(&mut sentinel);
        let named = sentinel.call(&format!("SENTINEL GET-MASTER-ADDR-BY-NAME {name}"));
        assert_eq!(named.texts().join(":"), master.to_string());
        assert_eq!(leader.connect().call("SET k v\nROLE").texts()[0], "master");

        let [sentinels, replicas] = ["SENTINELS", "REPLICAS"].map(|kind| listed(&mut sentinel, kind));
        assert_eq!([sentinels.len(), replicas.len()], [2, 2]);
        for mut other in sentinels.into_iter().map(|address| connect(cluster, address)) {
            assert_eq!(other.call("ROLE").texts(), ["sentinel", &name]);
            assert!(has_info(&mut other, "redis_mode:sentinel"));
            assert!(has_info(
                &mut other,
                &format!("master0:name={name},status=ok,address={master},slaves=2,")
            ));
        }
        for mut replica in replicas.into_iter().map(|address| connect(cluster, address)) {
            assert_eq!(replica.call("ROLE").texts(), ["slave", &master.ip().to_string(), "connected"]);
            for line in ["role:slave", "master_link_status:up", "redis_mode:standalone", "cluster_enabled:0"]
            {
                assert!(has_info(&mut replica, line), "{line}");
            }
            assert_eq!(replica.call("GET k").text(), "v", "the key is in the other shard");
        }
    });
}

#[test]
fn failover_makes_another_voter_the_leader() {
    scenario(Layout::default(), |cluster| {
        for asks_leader in [true, false] {
            let former = cluster.leader(0);
            let mut client = if asks_leader { former.connect() } else { cluster.followers(0)[0].connect() };
            assert_eq!(client.call("SENTINEL FAILOVER other").error_code(), Some("ERR"));
            let name = name(&mut client);
            assert_eq!(client.call(&format!("SENTINEL FAILOVER {name}")).text(), "OK");
            assert_ne!(cluster.leader(0).id, former.id);
            cluster.await_health();
        }
    });
}

#[test]
fn failover_is_refused_without_another_voter() {
    scenario(Layout { nodes: 1, ..Layout::default() }, |cluster| {
        let mut client = cluster.leader(0).connect();
        let name = name(&mut client);
        assert_eq!(client.call(&format!("SENTINEL FAILOVER {name}")).error_code(), Some("NOGOODSLAVE"));
    });
}

/// Transfers the leadership, and returns the longest wait of a write at the former leader.
fn longest_wait_in_transfer(cluster: &Cluster) -> Duration {
    let mut client = cluster.leader(0).connect();
    cluster.clerk(0).transfer_leadership(cluster.followers(0)[0].id).unwrap();
    let wait = |_| {
        time::sleep(SECOND / 50);
        let began = trace::now();
        assert_eq!(client.call("INCR n").error_code(), None);
        trace::now() - began
    };
    (0..100).map(wait).max().unwrap()
}

fn has_sentinel_clients(cluster: &Cluster) -> bool {
    has_info(&mut cluster.leader(0).connect(), "sentinel_clients_present:1")
}

#[test]
fn writes_are_held_only_while_some_node_has_a_sentinel_client() {
    for shards in [1, 2] {
        scenario(Layout { shards, ..Layout::default() }, |cluster| {
            let mut client = cluster.followers(shards - 1)[0].connect();
            name(&mut client);
            time::sleep(60 * SECOND);
            assert!(has_sentinel_clients(cluster));
            assert!(longest_wait_in_transfer(cluster) > SECOND / 2);
            drop(client);
            time::sleep(13 * SECOND);
            assert!(!has_sentinel_clients(cluster));
            assert!(longest_wait_in_transfer(cluster) < SECOND / 5);
        });
    }
}

#[test]
fn a_node_that_is_cut_off_closes_the_connection_of_a_client_that_has_asked_long_ago() {
    scenario(Layout::default(), |cluster| {
        name(&mut cluster.followers(0)[0].connect());
        let master = cluster.leader(0);
        let mut old = master.connect();
        time::sleep(60 * SECOND);
        assert!(!has_sentinel_clients(cluster));
        let mut new = master.connect();
        cluster.isolate(&master);
        assert_eq!(old.receive(15 * SECOND), Err(Silence::Closed));
        assert_eq!(new.receive(SECOND), Err(Silence::TimedOut));
    });
}
