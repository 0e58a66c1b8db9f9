//! A refusal fails the rest of its pipeline, so no write lands in another database, or under
//! another user.

use std::time::Duration;

use fiber_runtime::sim::network;
use fiber_runtime::time;

use super::scenario;
use crate::client::{Client, Silence, Value};
use crate::cluster::{Cluster, Layout};

const SECOND: Duration = Duration::from_secs(1);

/// A command that needs shard 0.
const REFUSED: &str = "CONFIG SET slowlog-max-len 5";

fn keys_in(cluster: &Cluster, database: u8) -> String {
    let keys = cluster.leader(0).connect().call(&format!("SELECT {database}\nKEYS *"));
    let mut keys = keys.texts();
    keys.sort_unstable();
    keys.join(" ")
}

/// Sends a pipeline in one piece, and returns the codes of its replies.
fn codes(client: &mut Client, lines: &str) -> String {
    network::set_splits(false);
    client.send(lines);
    client.codes(lines)
}

/// Runs `body` with a client of a healthy shard, which has the key `k`. Shard 0 is down, so the
/// node refuses [`REFUSED`] at once, and would execute a write.
fn without_first_shard(body: impl Fn(&mut Client) + Sync) {
    scenario(Layout { shards: 2, ..Layout::default() }, |cluster| {
        cluster.move_slot("k", 1).unwrap();
        cluster.await_moves();
        let mut client = cluster.leader(1).connect();
        assert_eq!(client.call("ACL SETUSER app on >pw ~* +@all").text(), "OK");
        time::sleep(SECOND);
        cluster.members(0).iter().for_each(|machine| machine.kill());
        assert!(client.call(REFUSED).is_unavailable());
        time::sleep(5 * SECOND);
        network::set_splits(false);
        body(&mut client);
    });
}

#[test]
fn a_pipeline_that_is_resent_writes_to_its_own_databases() {
    const PIPELINE: &str = "SET a 1\nSELECT 1\nSET b 1\nSELECT 2\nSET c 1";
    // In the first case the node still trusts its leader when it plans the pipeline.
    for wait in [Duration::ZERO, 3 * SECOND] {
        scenario(Layout::default(), |cluster| {
            let node = cluster.followers(0).remove(0);
            let mut client = node.connect();
            client.call("GET a");
            cluster.isolate(&node);
            time::sleep(wait);
            let refused = codes(&mut client, PIPELINE);
            assert!(!refused.contains('-'), "{refused}");
            cluster.reconnect(&node);
            cluster.await_health();
            if refused.starts_with("UNKNOWN") {
                // That code invites no retry.
                assert_eq!(client.receive(SECOND), Err(Silence::Closed));
                client = node.connect();
            }
            assert_eq!(codes(&mut client, PIPELINE), "- - - - -");
            assert_eq!([0, 1, 2].map(|database| keys_in(cluster, database)), ["a", "b", "c"]);
        });
    }
}

#[test]
fn a_late_reply_does_not_wait_for_the_next_request_of_its_pipeline() {
    const SYNC: Duration = Duration::from_millis(300);
    scenario(Layout::default(), |cluster| {
        cluster.await_health();
        cluster.members(0).iter().for_each(|node| node.disk().set_sync_latency(SYNC, SYNC));
        let mut client = cluster.leader(0).connect();
        network::set_splits(false);
        let lines = "SET a 1\nACL SETUSER one on\nACL SETUSER two on\nSET b 1";
        client.send(lines);
        for line in lines.lines() {
            let began = time::now();
            assert_eq!(client.receive(5 * SECOND).unwrap().text(), "OK", "{line}");
            assert!(time::now() - began >= SYNC, "the reply to {line} has come with the one before");
        }
    });
}

/// Sends a request after a long pause, and checks that the connection ends without executing it.
#[track_caller]
fn assert_ends(client: &mut Client, request: &str) {
    time::sleep(2 * SECOND);
    client.send(request);
    while let Ok(reply) = client.receive(SECOND) {
        assert!(reply.is_unavailable(), "{request}: {reply:?}");
    }
    assert_eq!(client.receive(SECOND), Err(Silence::Closed), "{request}");
}

#[test]
fn no_other_request_follows_a_refused_change_of_the_connection() {
    without_first_shard(|first| {
        for change in [
            "SELECT 1",
            "AUTH app pw",
            "HELLO 3 AUTH app pw",
            "RESET",
            "MULTI\nAUTH app pw\nSELECT 1\nEXEC",
            "MULTI\nCLIENT TRACKING OFF\nEXEC",
        ] {
            for request in ["INCR k", "ACL WHOAMI"] {
                let mut client = first.machine.connect();
                let refused = codes(&mut client, &format!("{REFUSED}\n{change}"));
                assert!(!refused.ends_with('-'), "{change}: {refused}");
                assert_ends(&mut client, request);
            }
        }
    });
}

#[test]
fn a_connection_that_cannot_change_back_is_closed_after_its_replies() {
    without_first_shard(|first| {
        for (there, back) in [("SELECT 1", "SELECT 0"), ("AUTH app pw", "RESET"), ("HELLO 3", "HELLO 2")] {
            let mut client = first.machine.connect();
            let replies = codes(&mut client, &format!("{there}\n{REFUSED}\n{back}\nECHO more"));
            assert_eq!(replies.matches('-').count(), 1, "{there}: {replies}");
            assert_eq!(client.receive(SECOND), Err(Silence::Closed), "{there}");
        }
    });
}

#[test]
fn a_refused_select_closes_a_connection_without_replies() {
    without_first_shard(|client| {
        client.send(&format!("CLIENT REPLY OFF\n{REFUSED}\nSELECT 1\nCLIENT REPLY ON"));
        assert_eq!(client.receive(10 * SECOND), Err(Silence::Closed));
    });
}

#[test]
fn no_write_follows_a_refused_select_in_a_later_piece_of_its_pipeline() {
    without_first_shard(|first| {
        for writes in [1, 100, 5000] {
            let mut client = first.machine.connect();
            let piece = vec!["INCR k"; writes].join("\n");
            client.send(&format!("{REFUSED}\nSELECT 1\n{piece}"));
            assert_ends(&mut client, &piece);
            assert_eq!([first.call("GET k"), first.call("SELECT 1\nGET k")], [Value::Null, Value::Null]);
            first.call("SELECT 0");
        }
    });
}

#[test]
fn a_pipeline_of_many_requests_has_no_hole_between_its_pieces() {
    without_first_shard(|client| {
        let piece = ["INCR k"; 100].join("\n");
        client.send(&format!("{REFUSED}\n{piece}"));
        for _ in 0..4 {
            time::sleep(SECOND / 20);
            client.send(&piece);
        }
        (0..=500).for_each(|index| assert!(client.reply().is_unavailable(), "{index}"));
        assert_eq!(client.call("INCR k"), Value::Integer(1));
    });
}

#[test]
fn a_request_for_a_dead_shard_refuses_the_change_of_database_after_it() {
    scenario(Layout { shards: 2, ..Layout::default() }, |cluster| {
        cluster.move_slot("far", 1).unwrap();
        cluster.await_moves();
        cluster.members(1).iter().for_each(|machine| machine.kill());
        for change in ["SELECT 1", "SELECT 1", "MULTI\nSELECT 1\nEXEC"] {
            let mut client = cluster.leader(0).connect();
            let refused = codes(&mut client, &format!("SET far 1\n{change}"));
            assert!(!refused.ends_with('-'), "{change}: {refused}");
            assert_ends(&mut client, "SET near 1");
        }
    });
}

#[test]
fn a_pipeline_that_has_read_in_another_database_is_not_to_be_resent() {
    scenario(Layout { shards: 2, ..Layout::default() }, |cluster| {
        cluster.move_slot("far", 1).unwrap();
        cluster.await_moves();
        cluster.members(1).iter().for_each(|machine| machine.kill());
        time::sleep(10 * SECOND);
        let mut client = cluster.leader(0).connect();
        assert_eq!(codes(&mut client, "GET near\nSELECT 1\nGET far"), "- - NOTEXECUTED");
        assert!(cluster.leader(0).connect().call("SELECT 1\nGET far").invites_retry());
    });
}

#[test]
fn errors_of_a_command_itself_stop_nothing() {
    scenario(Layout::default(), |cluster| {
        let mut client = cluster.followers(0)[0].connect();
        let pipeline = "SET a x\nLPUSH a 1\nFROB\nEVAL \"return {err='BUSY made up'}\" 0\nSELECT 1\nSET b 1";
        assert_eq!(codes(&mut client, pipeline), "- WRONGTYPE ERR BUSY - -");
        assert_eq!([0, 1].map(|database| keys_in(cluster, database)), ["a", "b"]);
    });
}

#[test]
fn a_transaction_that_is_not_executed_changes_neither_the_database_nor_the_user() {
    scenario(Layout::default(), |cluster| {
        let mut client = cluster.leader(0).connect();
        client.call("ACL SETUSER app on >pw ~* +@all\nWATCH k\nSET k 1");
        assert_eq!(client.call("MULTI\nAUTH app pw\nSELECT 1\nEXEC"), Value::Null);
        assert_eq!(client.call("ACL WHOAMI").text(), "default");
        assert_eq!(client.call("GET k").text(), "1");
    });
}

#[test]
fn a_transaction_that_is_not_executed_closes_a_connection_whose_tracking_it_has_ended() {
    scenario(Layout::default(), |cluster| {
        let mut client = cluster.leader(0).connect();
        client.call("HELLO 3\nCLIENT TRACKING ON\nWATCH k\nSET k 1");
        assert_eq!(client.call("MULTI\nCLIENT TRACKING OFF\nEXEC"), Value::Null);
        assert_eq!(client.receive(SECOND), Err(Silence::Closed));
    });
}

#[test]
fn a_select_holds_after_a_transaction_that_has_failed_by_itself() {
    scenario(
        Layout { shards: 2, settings: "split_requests=on".to_owned(), ..Layout::default() },
        |cluster| {
            cluster.move_slot("far", 1).unwrap();
            cluster.await_moves();
            let mut client = cluster.leader(0).connect();
            let replies = codes(&mut client, "MULTI\nSET far 1\nSET near 1\nEXEC\nSELECT 1");
            assert!(replies.ends_with(" -") && !replies.ends_with("- -"), "{replies}");
            client.call("SET later 1");
            assert_eq!(keys_in(cluster, 1), "later");
        },
    );
}
