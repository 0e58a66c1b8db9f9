//! Transactions at a node that has lost its leader.

use std::time::Duration;

use fiber_runtime::sim::network;
use fiber_runtime::time;

use crate::client::{Client, Value};
use crate::cluster::Layout;
use crate::scenario::scenario;

#[test]
fn a_refused_watch_discards_the_next_transaction_unless_its_keys_are_watched_again() {
    let ok = || Value::Text("OK".to_owned());
    let execute = |client: &mut Client| {
        assert_eq!(client.call("SET k mine").text(), "QUEUED");
        client.call("EXEC")
    };
    scenario(Layout::default(), |cluster| {
        network::set_splits(false);
        let alone = &cluster.followers(0)[0];
        // A node that has just started fails earlier, when it checks the rights.
        for restarts in [false, true] {
            cluster.isolate(alone);
            if restarts {
                alone.kill();
                cluster.boot(alone);
            }
            time::sleep(Duration::from_secs(3));
            let [mut hasty, mut pooled, mut careless, mut retrying] = [(); 4].map(|()| alone.connect());
            hasty.send("WATCH k\nMULTI");
            assert_eq!(hasty.codes("WATCH k\nMULTI"), "CLUSTERDOWN -");
            for (client, keys) in [(&mut pooled, "other"), (&mut careless, "other k"), (&mut retrying, "k")] {
                assert_eq!(client.call(&format!("WATCH {keys}")).error_code(), Some("CLUSTERDOWN"));
            }
            cluster.reconnect(alone);
            cluster.await_health();
            assert_eq!(execute(&mut hasty).error_code(), Some("EXECABORT"));
            for client in [&mut pooled, &mut careless] {
                assert_eq!(client.call("MULTI"), ok());
                assert_eq!(execute(client).error_code(), Some("EXECABORT"));
            }
            assert_eq!(retrying.call("WATCH k"), ok());
            for client in [&mut retrying, &mut hasty, &mut pooled, &mut careless] {
                assert_eq!(client.call("MULTI"), ok());
                assert_eq!(execute(client), Value::Array(vec![ok()]));
            }
        }
        let mut client = alone.connect();
        let refused = format!("WATCH {}", "k".repeat(100_000));
        client.send(&refused);
        time::sleep(Duration::from_millis(10));
        client.send("MULTI");
        assert_eq!(client.codes("WATCH\nMULTI"), "ERR -");
        assert_eq!(execute(&mut client).error_code(), Some("EXECABORT"));
        assert_eq!(client.call(&format!("{refused}\nUNWATCH\nMULTI")), ok());
        assert_eq!(execute(&mut client), Value::Array(vec![ok()]));
        assert_eq!(client.call(&refused).error_code(), Some("ERR"));
        assert_eq!(client.call("MULTI"), ok());
        assert_eq!(execute(&mut client), Value::Array(vec![ok()]));
    });
}
