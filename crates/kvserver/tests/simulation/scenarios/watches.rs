//! A watch of the Rust client never takes the changes of one shard for those of another.

use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::time::Duration;

use fiber_runtime::{JoinHandle, spawn, time, with_timeout};
use kv_client::{Clerk, ClerkConfig, Watch, WatchError};
use kv_protocol::slots::SHARD_BIT;
use serde_json::json;

use super::emptied::{empty_follower, finish_load};
use super::scenario;
use crate::cluster::Layout;
use crate::pace::Size;
use crate::simulate::{SETTLE_TIME, concurrently, within};

const SECOND: Duration = Duration::from_secs(1);

/// A node does not know its shard until it has loaded its state. Seed 21290 has found this.
#[test]
fn a_watch_that_begins_at_a_loading_node_gets_revisions_of_its_shard() {
    let size = Size { per_byte: Duration::ZERO, per_entry: SECOND / 4, longest: 2 * SECOND };
    scenario(Layout { shards: 2, size, ..Layout::default() }, |cluster| {
        within(SETTLE_TIME, || cluster.move_slot("key", 1));
        cluster.await_moves();
        let loader = &cluster.followers(1)[0];
        loader.kill();
        cluster.boot(loader);
        concurrently(20, |number| {
            time::sleep(SECOND / 10 * number as u32);
            let clerk = Clerk::new(vec![loader.rpc_address()], ClerkConfig::default()).unwrap();
            let watched = clerk.watch(Watch::key("key"), |_, next| {
                assert_eq!(next >> SHARD_BIT, 1, "watch {number} is to continue at {next}");
                ControlFlow::Break(())
            });
            watched.unwrap();
        });
    });
}

/// Starts a watch that ends only with an error. It outlasts long outages.
fn start_watch(nodes: Vec<SocketAddr>, watch: Watch) -> JoinHandle<WatchError> {
    let config = ClerkConfig { timeout: 60 * SECOND, ..ClerkConfig::default() };
    let clerk = Clerk::new(nodes, config).unwrap();
    spawn(move || clerk.watch(watch, |_, _| ControlFlow::Continue(())).unwrap_err())
}

fn end_of(watcher: JoinHandle<WatchError>) -> WatchError {
    with_timeout(20 * SECOND, || watcher.join().unwrap()).expect("the watch ends")
}

fn assert_other_log(end: &WatchError) {
    let asks_for_read = end.to_string().ends_with("Read the keys again");
    assert!(asks_for_read && matches!(end, WatchError::Lost { next: 0, .. }), "{end:?}");
}

#[test]
fn an_emptied_node_continues_no_watch_of_several_shards() {
    scenario(Layout { shards: 2, ..Layout::default() }, |cluster| {
        within(SETTLE_TIME, || cluster.move_slot("key", 1));
        cluster.await_moves();
        let from = cluster.leader(0).status().unwrap().applied_index + 1;
        let loader = empty_follower(cluster, 0);
        let watchers =
            [(); 20].map(|()| start_watch(vec![loader.rpc_address()], Watch::prefix("k").from(from)));
        time::sleep(SECOND / 10);
        finish_load(&loader);
        for end in watchers.map(end_of) {
            assert!(matches!(end, WatchError::Refused { .. }), "{end:?}");
        }
    });
}

#[test]
fn a_watch_is_lost_when_its_cluster_becomes_a_shard_of_another() {
    for is_connected in [true, false] {
        scenario(Layout::default(), |cluster| {
            let shard = cluster.start_empty();
            let node = &cluster.followers(shard)[0];
            let watcher = start_watch(vec![node.rpc_address()], Watch::key("key"));
            time::sleep(SECOND);
            assert!(!watcher.is_finished());
            if !is_connected {
                node.kill();
            }
            within(SETTLE_TIME, || cluster.change_shards(&json!("Enable")));
            within(SETTLE_TIME, || cluster.change_shards(&json!({ "Add": cluster.peer_ports(shard) })));
            if !is_connected {
                cluster.boot(node);
            }
            assert_other_log(&end_of(watcher));
        });
    }
}

/// A recovery can lose writes that the watch has reported, and give their revisions to others.
#[test]
fn a_watch_is_lost_when_its_cluster_is_recovered() {
    scenario(Layout::default(), |cluster| {
        let survivor = &cluster.followers(0)[0];
        survivor.kill();
        cluster.leader(0).connect().call(&["INCR key"; 10].join("\n"));
        let watcher = start_watch(cluster.peer_ports(0), Watch::key("key"));
        time::sleep(SECOND);
        cluster.members(0).iter().for_each(|machine| machine.kill());
        cluster.recover(survivor).unwrap();
        assert_other_log(&end_of(watcher));
    });
}
