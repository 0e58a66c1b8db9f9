//! A refusal has a code that libraries retry only if its whole pipeline is safe to resend.

use std::time::Duration;

use fiber_runtime::sim::network;
use fiber_runtime::time;

use crate::client::Client;
use crate::cluster::{Cluster, Layout};
use crate::machine::RESP_PORT;
use crate::scenario::scenario;

const SECOND: Duration = Duration::from_secs(1);

/// Sends a pipeline, with a short gap at each `|`. `LONG` stands for a long value.
fn codes(client: &mut Client, pipeline: &str) -> String {
    let lines = pipeline.replace(';', "\n").replace("LONG", &"x".repeat(20_000));
    for piece in lines.split('|') {
        client.send(piece);
        time::sleep(SECOND / 50);
    }
    client.codes(&lines.replace('|', "\n"))
}

/// Runs `body` while the shard of the key `down` is down.
fn with_dead_shard(settings: &str, body: impl Fn(&Cluster) + Sync) {
    scenario(Layout { shards: 2, nodes: 1, settings: settings.into(), ..Layout::default() }, |cluster| {
        network::set_splits(false);
        cluster.move_slot("down", 1).unwrap();
        cluster.await_moves();
        cluster.leader(1).kill();
        assert!(cluster.leader(0).connect().call("GET down").is_unavailable());
        body(cluster);
    });
}

#[test]
fn a_write_anywhere_in_the_pipeline_forbids_a_retry() {
    for settings in ["strict_ports=on", "max_pipeline=1"] {
        with_dead_shard(settings, |cluster| {
            let mut client = cluster.leader(0).connect();
            for (pipeline, expected) in [
                ("INCR up; INCR down", "- NOTEXECUTED"),
                ("PUBLISH news 1; INCR down; INCR up", "- NOTEXECUTED NOTEXECUTED"),
                ("MULTI; RPUSH jobs 1 2; EXEC; WATCH {down}other", "- - - NOTEXECUTED"),
                ("UNWATCH; BLPOP jobs 0; GET down", "- - NOTEXECUTED"),
                ("SET long LONG | INCR down", "- NOTEXECUTED"),
                ("INCR up | SET down LONG", "- NOTEXECUTED"),
                ("SET down LONG | INCR up", "NOTEXECUTED NOTEXECUTED"),
                ("INCR up; EVAL \"return {err='TRYAGAIN mine'}\" 1 up", "- TRYAGAIN"),
            ] {
                assert_eq!(codes(&mut client, pipeline), expected, "{pipeline}");
                time::sleep(SECOND / 5);
            }
        });
    }
}

#[test]
fn a_pipeline_without_an_effect_invites_a_retry() {
    with_dead_shard("", |cluster| {
        let mut client = cluster.leader(0).connect();
        for (pipeline, expected) in [
            ("INCR up", "-"),
            ("INCR down", "CLUSTERDOWN"),
            ("GET up; INCR down; GET up", "- CLUSTERDOWN TRYAGAIN"),
            ("INCR down; INCR up", "CLUSTERDOWN TRYAGAIN"),
            ("GET down; BLPOP jobs 0", "CLUSTERDOWN TRYAGAIN"),
            ("MULTI; INCR down; EXEC", "- - CLUSTERDOWN"),
            ("SET down LONG", "CLUSTERDOWN"),
            ("SET long LONG", "-"),
        ] {
            assert_eq!(codes(&mut client, pipeline), expected, "{pipeline}");
        }
        time::sleep(SECOND / 5);
        assert_eq!(codes(&mut client, "INCR down"), "CLUSTERDOWN");
    });
}

#[test]
fn a_leader_that_is_lost_within_a_pipeline_forbids_a_retry() {
    scenario(Layout::default(), |cluster| {
        network::set_splits(false);
        let alone = &cluster.followers(0)[0];
        let mut writer = alone.connect();
        writer.send_bytes(b"INCR k\r\nIN");
        assert_eq!(writer.reply().number(), 1);
        cluster.isolate(alone);
        time::sleep(3 * SECOND);
        writer.send_bytes(b"CR k\r\n");
        assert_eq!(writer.reply().error_code(), Some("NOTEXECUTED"));
        assert_eq!(codes(&mut writer, "INCR k"), "CLUSTERDOWN");
    });
}

#[test]
fn the_cluster_port_of_a_shard_invites_no_retry_at_other_shards() {
    scenario(Layout { shards: 2, ..Layout::default() }, |cluster| {
        let alone = cluster.leader(0);
        cluster.followers(0).iter().for_each(|follower| follower.kill());
        time::sleep(3 * SECOND);
        assert_eq!(codes(&mut alone.connect(), "INCR k"), "CLUSTERDOWN");
        assert_eq!(codes(&mut Client::connect_to(&alone, RESP_PORT + 10_000).unwrap(), "INCR k"), "TRYAGAIN");
    });
}

#[test]
fn a_transaction_is_not_retried_without_its_watch() {
    scenario(Layout { shards: 2, nodes: 1, ..Layout::default() }, |cluster| {
        let mut client = cluster.leader(1).connect();
        assert_eq!(codes(&mut client, "WATCH k"), "-");
        cluster.leader(0).kill();
        assert!(client.call("GET k").is_unavailable());
        assert_eq!(codes(&mut client, "MULTI; INCR k; EXEC"), "- - NOTEXECUTED");
    });
}
