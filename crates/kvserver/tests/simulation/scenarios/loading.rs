//! Only a node that can serve becomes the leader or a voter, and a node that loads says so.

use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::time;

use super::scenario;
use crate::client::{Client, Value};
use crate::cluster::{Cluster, Layout};
use crate::machine::{Machine, RESP_PORT};
use crate::pace::{self, Size};
use crate::simulate::{SETTLE_TIME, within};
use crate::trace;

const SECOND: Duration = Duration::from_secs(1);

/// Longer than the time after which a load without progress is a hang.
const LOAD_TIME: Duration = Duration::from_secs(40);

/// A node that starts replays for long.
fn with_long_log() -> Layout {
    Layout {
        size: Size { per_byte: Duration::ZERO, per_entry: LOAD_TIME / 1000, longest: LOAD_TIME },
        ..Layout::default()
    }
}

/// A node that returns loads a snapshot for long.
fn with_large_snapshot() -> Layout {
    Layout {
        size: Size { per_byte: LOAD_TIME / 20_000, per_entry: Duration::ZERO, longest: LOAD_TIME },
        settings: "snapshot_log_bytes=64KiB trailing_entries=0".to_owned(),
        ..Layout::default()
    }
}

/// Writes 1,000 entries, and enough data for snapshots.
fn fill(cluster: &Cluster) {
    let mut client = cluster.leader(0).connect();
    client.call(&["INCR k"; 1000].join("\n"));
    for _ in 0..3 {
        client.call(&format!("SET large {}", "x".repeat(150_000)));
        time::sleep(cluster.layout.size.longest);
    }
}

/// Restarts a follower, after writes that it has or has not stored.
fn restart_follower(cluster: &Cluster, has_missed_writes: bool) -> Arc<Machine> {
    let follower = Arc::clone(&cluster.followers(0)[0]);
    if has_missed_writes {
        follower.kill();
    }
    fill(cluster);
    follower.kill();
    cluster.boot(&follower);
    follower
}

/// Writes at `witness` until `loader` has loaded, and returns the longest wait.
fn longest_pause(witness: &Arc<Machine>, loader: &Machine) -> Duration {
    let began = trace::now();
    let mut client = witness.connect();
    let mut longest = Duration::ZERO;
    while trace::now() < pace::loads_until(loader) + 3 * SECOND {
        let sent = trace::now();
        assert_eq!(client.call("INCR k").error_code(), None);
        longest = longest.max(trace::now() - sent);
        time::sleep(SECOND / 20);
    }
    assert!(trace::now() - began > LOAD_TIME / 2, "{loader} has not loaded for long");
    assert_eq!(trace::count("a job makes no progress") + trace::count("this node is stalled"), 0);
    longest
}

fn each_load(body: impl Fn(&Cluster, bool) + Sync) {
    for (layout, has_missed_writes) in
        [(with_long_log(), false), (with_long_log(), true), (with_large_snapshot(), true)]
    {
        scenario(layout, |cluster| body(cluster, has_missed_writes));
    }
}

#[test]
fn a_preferred_node_leads_only_after_its_load() {
    each_load(|cluster, has_missed_writes| {
        let leader = cluster.leader(0);
        let preferred = restart_follower(cluster, has_missed_writes);
        cluster.set_priority(&preferred, 10).unwrap();
        let pause = longest_pause(&leader, &preferred);
        assert!(pause < SECOND / 5, "{pause:?}");
        assert_eq!(cluster.leader(0).id, preferred.id);
    });
}

#[test]
fn a_transfer_to_a_node_that_loads_is_refused() {
    each_load(|cluster, has_missed_writes| {
        let leader = cluster.leader(0);
        let loader = restart_follower(cluster, has_missed_writes);
        time::sleep(2 * SECOND);
        let error = cluster.clerk(0).transfer_leadership(loader.id).unwrap_err().to_string();
        assert!(error.contains("is loading"), "{error}");
        assert_eq!(cluster.leader(0).id, leader.id);
    });
}

#[test]
fn neither_a_shutdown_nor_an_election_chooses_a_node_that_loads() {
    for (end, limit) in [(Machine::stop as fn(&Machine), SECOND / 4), (Machine::crash, 2 * SECOND)] {
        each_load(|cluster, has_missed_writes| {
            let leader = cluster.leader(0);
            let other = Arc::clone(&cluster.followers(0)[1]);
            let loader = restart_follower(cluster, has_missed_writes);
            time::sleep(2 * SECOND);
            end(&leader);
            let pause = longest_pause(&other, &loader);
            assert!(pause < limit, "{pause:?}");
            assert_eq!(cluster.leader(0).id, other.id);
        });
    }
}

#[test]
fn a_new_member_votes_only_after_its_load() {
    for layout in [with_long_log(), with_large_snapshot()] {
        scenario(layout, |cluster| {
            fill(cluster);
            let began = trace::now();
            let member = cluster.add_member(0);
            assert!(trace::now() - began > LOAD_TIME / 2 && pace::loads_until(&member) <= trace::now());
        });
    }
}

#[test]
fn a_node_that_loads_wins_with_the_only_complete_log_and_then_steps_aside() {
    scenario(with_long_log(), |cluster| {
        let leader = cluster.leader(0);
        let other = Arc::clone(&cluster.followers(0)[1]);
        let loader = restart_follower(cluster, false);
        time::sleep(2 * SECOND);
        let term = leader.status().unwrap().term;
        cluster.isolate(&other);
        assert_eq!(leader.connect().call("INCR k"), Value::Integer(1001));
        leader.crash();
        cluster.reset_connections(&other);
        cluster.reconnect(&other);
        let mut client = other.connect();
        within(6 * SECOND, || {
            let reply = client.call("GET k");
            (reply.texts() == ["1001"]).then_some(()).ok_or(format!("{reply:?}"))
        });
        assert!(loader.readiness().is_err() && cluster.leader(0).id == other.id);
        assert_eq!(other.status().unwrap().term, term + 2);
    });
}

#[test]
fn a_follower_that_loads_forwards_commands_and_refuses_those_that_need_its_state() {
    each_load(|cluster, has_missed_writes| {
        let loader = restart_follower(cluster, has_missed_writes);
        time::sleep(3 * SECOND);
        let began = trace::now();
        let mut client = loader.connect();
        assert_eq!(client.call("INCR k"), Value::Integer(1001));
        assert_eq!(client.call("PING").text(), "PONG");
        assert_eq!(client.call("BLPOP list 0").error_code(), Some("LOADING"));
        assert_eq!(client.call("SUBSCRIBE news").error_code(), Some("LOADING"));
        assert!(trace::now() - began < SECOND / 5);
        assert!(loader.readiness().unwrap_err().contains("loading: it has"));
        assert_eq!(loader.verdict().unwrap(), "degraded");
    });
}

#[test]
fn a_single_node_that_replays_answers_loading_and_shows_its_progress() {
    scenario(Layout { nodes: 1, ..with_long_log() }, |cluster| {
        let node = cluster.leader(0);
        fill(cluster);
        node.kill();
        cluster.boot(&node);
        let mut shares = Vec::new();
        for _ in 0..4 {
            time::sleep(if shares.is_empty() { SECOND } else { LOAD_TIME / 4 });
            let began = trace::now();
            let mut client = node.connect();
            for request in ["GET k", "PING", "PING hello", "INCR k", "BLPOP list 0", "EVAL return 0"] {
                assert_eq!(client.call(request).error_code(), Some("LOADING"), "{request}");
            }
            assert!(trace::now() - began < SECOND / 10);
            let info = client.call("INFO persistence");
            let field = |name: &str| info.text().lines().find_map(|line| line.strip_prefix(name)).unwrap();
            assert_eq!([field("loading:"), field("loading_stage:")], ["1", "replay"]);
            shares.push(field("loading_loaded_perc:").parse::<f64>().unwrap());
            assert!(node.readiness().unwrap_err().contains("log entries"));
            assert!(node.status().unwrap().note.contains("log entries"));
            assert_eq!(node.verdict().unwrap(), "starting");
        }
        assert!(shares.is_sorted_by(|earlier, later| earlier < later), "{shares:?}");
        within(SETTLE_TIME, || node.readiness());
        assert_eq!(node.connect().call("GET k").number(), 1000);
        assert_eq!(node.connect().call("PING").text(), "PONG");
    });
}

#[test]
fn ping_is_refused_as_reads_are_while_all_nodes_replay_except_at_the_sentinel_port() {
    let settings = "strict_ports=on sentinel_port_offset=100 replica_port_offset=200 cluster_port_offset=300";
    scenario(Layout { settings: settings.to_owned(), ..with_long_log() }, |cluster| {
        fill(cluster);
        let members = cluster.members(0);
        members.iter().for_each(|machine| machine.kill());
        members.iter().for_each(|machine| cluster.boot(machine));
        time::sleep(LOAD_TIME / 4);
        for machine in &members {
            let call =
                |offset, request| Client::connect_to(machine, RESP_PORT + offset).unwrap().call(request);
            for offset in [0, 200] {
                assert_eq!(call(offset, "GET k").error_code(), Some("LOADING"), "{machine}");
                assert_eq!(call(offset, "PING").error_code(), Some("LOADING"), "{machine}");
            }
            assert!(call(300, "PING").invites_retry(), "{machine}");
            assert_eq!(call(100, "PING").text(), "PONG");
        }
        for machine in &members {
            within(SETTLE_TIME + LOAD_TIME, || machine.readiness());
            assert_eq!(machine.connect().call("PING").text(), "PONG");
        }
    });
}

/// The log has too few entries and bytes for any other rule.
#[test]
fn a_short_log_that_is_slow_to_replay_gets_a_snapshot_on_each_node() {
    for (allowed_ms, is_due) in [(5, true), (2000, false), (0, false)] {
        let settings = format!("snapshot_replay_ms={allowed_ms}");
        scenario(Layout { settings, ..Layout::default() }, |cluster| {
            let mut client = cluster.leader(0).connect();
            for score in 0..4 {
                let members = String::from_iter((0..1000).map(|member| format!(" {score} {member}")));
                client.call(&format!("ZADD ranks{members}"));
            }
            time::sleep(3 * SECOND);
            for machine in cluster.members(0) {
                assert_eq!(machine.metric("kv_raft_snapshot_index") > 0.0, is_due, "{machine}");
                machine.crash();
                cluster.boot(&machine);
            }
            assert_eq!(cluster.leader(0).connect().call("ZCOUNT ranks 3 3"), Value::Integer(1000));
        });
    }
}
