//! A watch of the Rust client never takes the changes of one shard for those of another.

use std::ops::ControlFlow;
use std::time::Duration;

use fiber_runtime::{spawn, time, with_timeout};
use kv_protocol::slots::SHARD_BIT;
use kvserver::clerk::{Clerk, ClerkConfig, Watch, WatchError};
use serde_json::json;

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

#[test]
fn a_watch_is_lost_when_its_cluster_becomes_a_shard_of_another() {
    scenario(Layout::default(), |cluster| {
        let shard = cluster.start_empty();
        let clerk = cluster.clerk(shard);
        let watcher = spawn(move || clerk.watch(Watch::key("key"), |_, _| ControlFlow::Continue(())));
        time::sleep(SECOND);
        assert!(!watcher.is_finished());
        within(SETTLE_TIME, || cluster.change_shards(&json!("Enable")));
        within(SETTLE_TIME, || cluster.change_shards(&json!({ "Add": cluster.peer_ports(shard) })));
        let end = with_timeout(5 * SECOND, || watcher.join().unwrap()).expect("the watch ends");
        assert!(matches!(end, Err(WatchError::Lost { .. })), "{end:?}");
    });
}
