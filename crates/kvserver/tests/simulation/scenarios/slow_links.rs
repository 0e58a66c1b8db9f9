//! Nodes whose link carries one frame in more time than a ping or a chunk of a snapshot may take.

use std::time::Duration;

use fiber_runtime::sim::network;
use fiber_runtime::time;

use super::scenario;
use crate::cluster::Layout;
use crate::simulate::{concurrently, within};

#[test]
fn a_follower_catches_up_through_a_slow_link_from_the_log_and_from_a_snapshot() {
    const LATENCY: Duration = Duration::from_millis(35);
    for settings in ["", "snapshot_log_bytes=64KiB trailing_entries=1"] {
        scenario(Layout { settings: settings.to_owned(), ..Layout::default() }, |cluster| {
            let leader = cluster.leader(0);
            let follower = cluster.followers(0).remove(0);
            cluster.isolate(&follower);
            time::sleep(Duration::from_secs(5));
            let mut client = leader.connect();
            for key in 0..30 {
                let value = String::from_iter((0..4096).map(|_| format!("{:016x}", fiber_runtime::random())));
                assert_eq!(client.call(&format!("SET {key} {value}")).text(), "OK");
            }
            let written = leader.status().unwrap().applied_index;
            // About 60 kB a second.
            network::set_buffer_bytes(4096);
            cluster.set_latency(&follower, &(LATENCY..=LATENCY));
            cluster.reconnect(&follower);
            let began = time::now();
            within(Duration::from_secs(150), || match follower.status().unwrap().applied_index {
                applied if applied < written => Err(format!("{follower} has {applied} of {written} entries")),
                _ => Ok(()),
            });
            assert!(time::now() - began > Duration::from_secs(25), "the link is not slow");
        });
    }
}

#[test]
fn a_follower_behind_a_narrow_link_answers_by_the_deadline() {
    scenario(Layout { settings: "request_timeout_ms=1500".to_owned(), ..Layout::default() }, |cluster| {
        let (leader, follower) = (cluster.leader(0), cluster.followers(0).remove(0));
        let value = String::from_iter((0..40_000).map(|_| format!("{:016x}", fiber_runtime::random())));
        let write = format!("SET long {value}");
        network::limit_rate(&leader.host, &follower.host, 50_000);
        network::limit_rate(&follower.host, &leader.host, 50_000);
        assert_eq!(leader.connect().call(&write).text(), "OK");
        // The writes are more than the connection to the leader takes at once.
        concurrently(12, |client| {
            let began = time::now();
            let reply = follower.connect().call(if client == 0 { "GET long" } else { &write });
            assert!(reply.error_code().is_some(), "the link is not narrow");
            assert!(time::now() - began < Duration::from_secs(3), "{reply:?} comes late to client {client}");
        });
    });
}
