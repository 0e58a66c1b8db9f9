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
fn waitaof_counts_the_disks_that_have_the_write() {
    scenario(Layout::default(), |cluster| {
        let followers = cluster.followers(0);
        let mut client = followers[0].connect();
        assert_eq!(client.call("INCR k\nWAITAOF 1 2 100").items(), [1, 2].map(Value::Integer));
        followers[1].disk().set_hanging(true);
        assert_eq!(client.call("INCR k\nWAITAOF 1 2 100").items(), [1, 1].map(Value::Integer));
        followers[1].repair_disk();
        for wrong in ["2 0 0", "0 -1 0", "0 0 -1"] {
            assert_eq!(client.call(&format!("WAITAOF {wrong}")).error_code(), Some("ERR"), "{wrong}");
        }
    });
}

#[test]
fn a_blocked_consumer_claims_an_entry_that_has_become_idle() {
    scenario(Layout::default(), |cluster| {
        for node in [cluster.leader(0), cluster.followers(0).remove(0)] {
            let mut client = node.connect();
            client.call("DEL s\nXADD s 1 f v\nXGROUP CREATE s g 0\nXREADGROUP GROUP g dead STREAMS s >");
            let began = time::now();
            let claimed = client.call("XREADGROUP GROUP g c BLOCK 0 CLAIM 2000 STREAMS s >");
            assert_eq!(claimed.texts(), ["s", "1-0", "f", "v"]);
            assert!((1900..2600).contains(&(time::now() - began).as_millis()));
            assert_eq!(client.call("XREADGROUP GROUP g c BLOCK 1200 CLAIM 2000 STREAMS s >"), Value::Null);
            assert_eq!(client.call("XPENDING s g - + 9").items()[0].items()[3], Value::Integer(2));
        }
    });
}

#[test]
fn writes_that_change_little_have_the_events_of_redis() {
    scenario(Layout::default(), |cluster| {
        let [mut client, mut subscriber] = [(); 2].map(|()| cluster.leader(0).connect());
        client.call("RPUSH list a\nMSET a 1 b 2\nSETBIT bits 1 1\nCONFIG SET notify-keyspace-events EAn");
        subscriber.call("PSUBSCRIBE __keyevent@0__:*");
        client.call("LTRIM none 0 -1\nLTRIM list 0 -1\nSETBIT bits 1 1\nCOPY a b REPLACE\nSETBIT bits 8 0");
        for event in ["ltrim list", "new b", "copy_to b", "setbit bits"] {
            assert_eq!(subscriber.reply().texts()[2..].join(" "), format!("__keyevent@0__:{event}"));
        }
    });
}
