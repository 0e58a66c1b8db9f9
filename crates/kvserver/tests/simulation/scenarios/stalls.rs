//! A stage of the way of a request hangs, and the watchdog acts.

use std::time::Duration;

use fiber_runtime::time;
use kvserver::daemon::sim::Work;

use super::scenario;
use crate::client::Value;
use crate::cluster::Layout;
use crate::simulate::within;
use crate::{pace, trace, turns};

const SECOND: Duration = Duration::from_secs(1);

/// The allowed lag, and time for the looks of the watchdog and a transfer.
const STALL_TIME: Duration = Duration::from_secs(7);

type Hold = fn(&Work) -> bool;

/// Each stage that a test can hold, with the words that name it.
const STAGES: [(Hold, &str); 2] = [
    (|work| *work == Work::Execute, "the executor answers nothing"),
    (|work| matches!(work, Work::Apply(_)), "committed entries are not applied"),
];

#[test]
fn a_stalled_leader_is_not_ready_names_the_stage_and_steps_aside_for_good() {
    for (hold, symptom) in STAGES {
        scenario(Layout { preferred: Some(0), ..Layout::default() }, |cluster| {
            let stalled = &cluster.members(0)[0];
            let leads =
                || (cluster.leader(0).id == stalled.id).then_some(()).ok_or("another leads".to_owned());
            within(10 * SECOND, leads);
            cluster.await_health();
            pace::hold(stalled, Some(hold));
            stalled.connect().send("INCR k");
            time::sleep(STALL_TIME);
            for _ in 0..30 {
                let reason = stalled.readiness().unwrap_err();
                assert!(reason.contains(symptom), "{reason}");
                assert!(leads().is_err());
                assert_eq!(cluster.members(0)[1].connect().call("INCR other").error_code(), None);
                time::sleep(SECOND);
            }
            assert!(stalled.status().unwrap().note.contains(symptom));
            assert_eq!(cluster.leader(0).verdict().unwrap(), "degraded");

            pace::hold(stalled, None);
            within(2 * SECOND, || stalled.readiness());
            within(10 * SECOND, leads);
            turns::take_turns(cluster, &[""]);
        });
    }
}

#[test]
fn if_no_voter_can_take_over_no_node_is_ready_and_the_store_is_unavailable() {
    scenario(Layout::default(), |cluster| {
        let leader = cluster.leader(0);
        cluster.followers(0).iter().for_each(|follower| follower.disk().set_hanging(true));
        leader.connect().send("INCR k");
        time::sleep(STALL_TIME);
        assert!(leader.readiness().unwrap_err().contains("no majority has stored"));
        for machine in cluster.members(0) {
            assert!(machine.readiness().is_err());
            assert_eq!(machine.verdict().unwrap(), "unavailable");
        }
        cluster.members(0).iter().for_each(|machine| machine.repair_disk());
        cluster.await_health();
    });
}

#[test]
fn a_single_node_that_is_stalled_says_so_until_it_answers_again() {
    for (hold, symptom) in STAGES {
        scenario(Layout { nodes: 1, ..Layout::default() }, |cluster| {
            let node = cluster.leader(0);
            pace::hold(&node, Some(hold));
            node.connect().send("INCR k");
            time::sleep(4 * SECOND);
            assert_eq!(node.readiness(), Ok(()));
            time::sleep(STALL_TIME - 4 * SECOND);
            assert!(node.readiness().unwrap_err().contains(symptom));
            assert_eq!(node.verdict().unwrap(), "unavailable");
            pace::hold(&node, None);
            within(2 * SECOND, || node.readiness());
        });
    }
}

#[test]
fn the_watchdog_writes_nothing_and_takes_a_frozen_process_for_no_stall() {
    scenario(Layout { nodes: 1, ..Layout::default() }, |cluster| {
        let node = cluster.leader(0);
        node.disk().set_sync_latency(SECOND, SECOND);
        let mut client = node.connect();
        client.send("INCR k");
        time::sleep(SECOND * 3 / 4);
        node.freeze();
        time::sleep(60 * SECOND);
        node.thaw();
        client.reply();
        time::sleep(5 * SECOND);
        let before = node.status().unwrap();
        time::sleep(60 * SECOND);
        let after = node.status().unwrap();
        assert_eq!((after.last_log_index, after.wal_bytes), (before.last_log_index, before.wal_bytes));
        assert_eq!(trace::count("this node is stalled"), 0);
    });
}

#[test]
fn a_deposed_leader_that_catches_up_by_a_snapshot_serves_when_it_leads_again() {
    let settings = "snapshot_log_bytes=64KiB trailing_entries=0".to_owned();
    scenario(Layout { settings, ..Layout::default() }, |cluster| {
        let deposed = cluster.leader(0);
        assert_eq!(deposed.connect().call("SET k 1").text(), "OK");
        cluster.isolate(&deposed);
        let mut clients = Vec::from_iter((0..10).map(|_| deposed.connect()));
        for client in &mut clients {
            client.send(&"INCR lost\n".repeat(100));
            time::sleep(SECOND / 100);
        }
        time::sleep(10 * SECOND);
        let mut client = cluster.leader(0).connect();
        for _ in 0..10 {
            assert_eq!(client.call(&format!("SET large {}", "x".repeat(100_000))).text(), "OK");
            time::sleep(SECOND / 10);
        }
        let [lost, kept] = [&deposed, &cluster.leader(0)].map(|it| it.status().unwrap().last_log_index);
        assert!(lost > kept + 100, "the log that is lost ends at {lost}, and the other at {kept}");
        cluster.reset_connections(&deposed);
        cluster.reconnect(&deposed);
        cluster.await_health();
        assert_eq!(trace::count("installed a snapshot"), 1);
        turns::take_turns(cluster, &[""]);
        assert_eq!(client.call("GET lost"), Value::Null);
    });
}
