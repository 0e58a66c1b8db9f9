//! What one Redis process knows by itself, and several nodes must get right together.

use fiber_runtime::time;

use super::scenario;
use crate::client::Value;
use crate::cluster::Layout;

#[test]
fn the_next_leader_judges_watched_keys() {
    scenario(Layout::default(), |cluster| {
        let leader = cluster.leader(0);
        let node = &cluster.followers(0)[0];
        let mut clients = [node.connect(), node.connect()];
        clients[0].call("WATCH untouched");
        clients[1].call("WATCH touched");
        leader.connect().call("SET touched 1\nFLUSHDB");
        leader.kill();
        let replies = clients.map(|mut client| client.call("MULTI\nINCR k\nEXEC"));
        assert_eq!(replies, [Value::Array(vec![Value::Integer(1)]), Value::Null]);
    });
}

#[test]
fn wait_counts_the_replicas_that_have_the_write() {
    scenario(Layout::default(), |cluster| {
        let followers = cluster.followers(0);
        for node in [&cluster.leader(0), &followers[0]] {
            let mut client = node.connect();
            assert_eq!(client.call("INCR k\nWAIT 2 100"), Value::Integer(2));
            followers[1].disk().set_hanging(true);
            assert_eq!(client.call("MULTI\nINCR k\nWAIT 2 0\nEXEC").items()[1], Value::Integer(1));
            let began = time::now();
            assert_eq!(client.call("INCR k\nWAIT 2 100"), Value::Integer(1));
            assert!((100..200).contains(&(time::now() - began).as_millis()));
            followers[1].repair_disk();
            assert_eq!(client.call("WAIT 9 0"), Value::Integer(2));
        }
    });
}

#[test]
fn a_client_id_names_nobody_at_another_node() {
    scenario(Layout { shards: 2, ..Layout::default() }, |cluster| {
        let machines = cluster.machines();
        let mut client = machines[0].connect();
        let id = client.call("CLIENT ID").number();
        for mut other in machines[1..].iter().map(|machine| machine.connect()) {
            for request in ["KILL ID", "UNBLOCK", "LIST ID", "TRACKING ON REDIRECT"] {
                assert_eq!(
                    other.call(&format!("CLIENT {request} {id}")).error_code(),
                    Some("ERR"),
                    "{request}"
                );
            }
        }
        assert_eq!(machines[0].connect().call(&format!("CLIENT KILL ID {id}")), Value::Integer(1));
    });
}
