//! The clients of a node share jobs, and each keeps its own outcome.

use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::time;
use kvserver::daemon::sim::Work;

use super::scenario;
use crate::client::{Client, Silence, Value};
use crate::cluster::{Cluster, Layout};
use crate::machine::{Machine, RESP_PORT};
use crate::{pace, trace};

const MILLISECOND: Duration = Duration::from_millis(1);
const CLIENTS: usize = 24;
const SHARED: &str = "a job has the batches of several clients";
const ENDED_EARLY: &str = "a job has ended before the batch of a client";

/// The requests of a client that add `#` to its counter, which is the last number of the replies.
const COMMAND: &str = "INCRBY {a}# #";
const PIPELINE: &str = "SET {a}other# 1\nGET {a}other#\nINCRBY {a}# #";
const TRANSACTION: &str = "MULTI\nINCRBY {a}# #\nEXEC";
const SCRIPT: &str = "EVAL \"return redis.call('incrby', KEYS[1], #)\" 1 {a}#";

/// Clients of one node whose requests arrive at the same moment.
struct Crowd {
    node: Arc<Machine>,
    /// Each has its number, from 1 on.
    clients: Vec<(usize, Client)>,
}

impl Crowd {
    fn at(node: &Arc<Machine>) -> Crowd {
        Crowd::at_port(node, RESP_PORT)
    }

    fn at_port(node: &Arc<Machine>, port: u16) -> Crowd {
        let connect = |number| {
            let mut client = Client::connect_to(node, port).unwrap();
            assert_eq!(client.call(&format!("DEL {{a}}{number}")).error_code(), None);
            (number, client)
        };
        Crowd { node: Arc::clone(node), clients: (1..=CLIENTS).map(connect).collect() }
    }

    /// Has each client send `lines`, but each sixth one `odd_lines`.
    fn send(&mut self, lines: &str, odd_lines: &str) {
        self.node.freeze();
        for (number, client) in &mut self.clients {
            client.send(&if is_odd(*number) { odd_lines } else { lines }.replace('#', &number.to_string()));
        }
        time::sleep(10 * MILLISECOND);
        self.node.thaw();
    }

    /// Removes the clients that have sent the odd lines.
    fn take_odd(&mut self) -> Vec<(usize, Client)> {
        self.clients.extract_if(.., |(number, _)| is_odd(*number)).collect()
    }

    /// Checks that `lines` have counted once for each client.
    #[track_caller]
    fn assert_counted(&mut self, lines: &str) {
        for (number, client) in &mut self.clients {
            let replies = Vec::from_iter(lines.lines().map(|_| client.reply()));
            assert!(replies.iter().all(|reply| reply.error_code().is_none()), "{number}: {replies:?}");
            let last = replies.last().unwrap();
            assert_eq!(if lines == TRANSACTION { &last.items()[0] } else { last }.number(), *number);
        }
        self.send("GET {a}#", "GET {a}#");
        for (number, client) in &mut self.clients {
            assert_eq!(client.reply().text(), number.to_string());
        }
    }
}

fn is_odd(number: usize) -> bool {
    number % 6 == 3
}

/// Runs `body` on two shards. Shard 0 has the slot of `{a}`, and shard 1 that of `{b}`.
fn with_shards(body: impl Fn(&Cluster) + Sync) {
    let settings = "cluster_port_offset=10".to_owned();
    scenario(Layout { shards: 2, settings, ..Layout::default() }, |cluster| {
        cluster.move_slot("{b}", 1).unwrap();
        cluster.await_moves();
        body(cluster);
    });
}

/// The leader of `{a}`, one of its followers, and a node of the other shard.
fn entries(cluster: &Cluster) -> [Arc<Machine>; 3] {
    [cluster.leader(0), cluster.followers(0).remove(0), cluster.leader(1)]
}

#[test]
fn commands_pipelines_transactions_and_scripts_share_jobs_and_calls_at_every_node() {
    with_shards(|cluster| {
        for node in entries(cluster) {
            for lines in [COMMAND, PIPELINE, TRANSACTION, SCRIPT] {
                let mut crowd = Crowd::at(&node);
                let calls = node.metric("kv_forwarded_total");
                let shared = trace::count(SHARED);
                crowd.send(lines, lines);
                time::sleep(50 * MILLISECOND);
                assert!(trace::count(SHARED) > shared, "{node}: {lines}");
                let calls = node.metric("kv_forwarded_total") - calls;
                assert!(calls <= (CLIENTS / 3) as f64, "{node} has made {calls} calls: {lines}");
                crowd.assert_counted(lines);
            }
        }
    });
}

#[test]
fn a_large_reply_or_a_refusal_of_one_client_leaves_the_others_their_replies() {
    with_shards(|cluster| {
        for node in entries(cluster) {
            node.connect().call("SETRANGE {a}large 1048575 x");
            for (odd, code) in [("GETEX {a}large", None), ("SETRANGE {a}x 900000000 x", Some("ERR"))] {
                let mut crowd = Crowd::at(&node);
                crowd.send(PIPELINE, odd);
                for (_, mut client) in crowd.take_odd() {
                    assert_eq!(client.reply().error_code(), code);
                }
                crowd.assert_counted(PIPELINE);
            }
        }
        assert!(trace::count(ENDED_EARLY) > 0);
    });
}

#[test]
fn only_the_client_that_exceeds_the_memory_budget_is_refused() {
    let transaction = format!("MULTI\nINCR greedy\nMGET{}\nEXEC", " page".repeat(200));
    let script = "EVAL \"redis.call('incr', 'greedy') return string.rep('x', 1e7)\" 0";
    scenario(Layout { settings: "memory_budget=8MiB".to_owned(), ..Layout::default() }, |cluster| {
        for node in [cluster.leader(0), cluster.followers(0).remove(0)] {
            node.connect().call("SETRANGE page 99999 x");
            for (lines, odd) in [(TRANSACTION, &*transaction), (SCRIPT, script)] {
                let mut crowd = Crowd::at(&node);
                let shared = trace::count(SHARED);
                crowd.send(lines, odd);
                for (_, mut client) in crowd.take_odd() {
                    let last = Vec::from_iter(odd.lines().map(|_| client.reply())).pop().unwrap();
                    assert!(matches!(last, Value::Error(text) if text.contains("memory_budget")), "{odd}");
                }
                assert!(trace::count(SHARED) > shared, "{node}: {lines}");
                crowd.assert_counted(lines);
            }
            assert_eq!(node.connect().call("EXISTS greedy"), Value::Integer(0));
        }
    });
}

#[test]
fn a_client_that_is_evicted_during_its_job_leaves_the_others_their_replies() {
    const EVICTED: &str = "kv_budget_evicted_clients_total";
    let watch = |client: &mut Client, keys: usize| {
        for key in 0..keys {
            assert_eq!(client.call(&format!("WATCH {key}{}", "x".repeat(60_000))).error_code(), None);
        }
    };
    scenario(Layout { settings: "memory_budget=8MiB".to_owned(), ..Layout::default() }, |cluster| {
        let leader = cluster.leader(0);
        for node in [Arc::clone(&leader), cluster.followers(0).remove(0)] {
            let mut crowd = Crowd::at(&node);
            crowd.clients.retain(|(number, _)| !is_odd(*number) || *number == 9);
            watch(&mut crowd.clients.iter_mut().find(|(number, _)| is_odd(*number)).unwrap().1, 110);
            assert_eq!(node.metric(EVICTED), 0.0);
            let shared = trace::count(SHARED);
            pace::hold(&leader, Some(|work| *work == Work::Execute));
            crowd.send(COMMAND, COMMAND);
            watch(&mut node.connect(), 40);
            assert_eq!(node.metric(EVICTED), 1.0);
            assert!(trace::count(SHARED) > shared, "{node}");
            pace::hold(&leader, None);
            assert_eq!(crowd.take_odd()[0].1.receive(100 * MILLISECOND), Err(Silence::Closed));
            crowd.assert_counted(COMMAND);
        }
    });
}

#[test]
fn only_the_readers_of_an_expired_key_wait_for_a_busy_executor() {
    with_shards(|cluster| {
        let leader = cluster.leader(0);
        for node in entries(cluster) {
            let mut crowd = Crowd::at(&node);
            leader.connect().call("SET {a}short 1 PX 300");
            pace::hold(&leader, Some(|work| *work == Work::Execute));
            time::sleep(400 * MILLISECOND);
            crowd.send("EXISTS {a}#", "EXISTS {a}short");
            let waiting = crowd.take_odd();
            for (_, client) in &mut crowd.clients {
                assert_eq!(client.receive(100 * MILLISECOND).unwrap(), Value::Integer(0));
            }
            pace::hold(&leader, None);
            waiting.into_iter().for_each(|(_, mut client)| assert_eq!(client.reply(), Value::Integer(0)));
        }
    });
}

#[test]
fn slow_reads_share_no_job() {
    scenario(Layout::default(), |cluster| {
        let mut crowd = Crowd::at(&cluster.leader(0));
        crowd.send("HGETALL {a}#", "KEYS *");
        assert!(crowd.clients.iter_mut().all(|(_, client)| client.reply().items().is_empty()));
        assert_eq!(trace::count(SHARED), 0);
    });
}

#[test]
fn a_forwarded_write_does_not_log_the_long_replies_of_other_clients() {
    scenario(Layout::default(), |cluster| {
        let leader = cluster.leader(0);
        leader.connect().call("SETRANGE long 29999 x");
        let mut crowd = Crowd::at(&cluster.followers(0)[0]);
        let before = leader.metric("kv_wal_written_bytes_total");
        crowd.send(COMMAND, "SET long 1 NX GET");
        assert!(crowd.take_odd().iter_mut().all(|(_, client)| client.reply().text().len() == 30_000));
        crowd.assert_counted(COMMAND);
        let growth = leader.metric("kv_wal_written_bytes_total") - before;
        assert!((1.0..30_000.0).contains(&growth), "{growth}");
    });
}

#[test]
fn a_redirection_of_one_cluster_client_leaves_the_others_their_replies() {
    with_shards(|cluster| {
        let mut crowd = Crowd::at_port(&cluster.leader(0), RESP_PORT + 10);
        crowd.send(COMMAND, "INCR {b}");
        for (_, mut client) in crowd.take_odd() {
            assert_eq!(client.reply().error_code(), Some("MOVED"));
        }
        crowd.assert_counted(COMMAND);
    });
}

#[test]
fn an_endless_script_costs_the_other_scripts_of_its_job_only_time() {
    scenario(Layout { settings: "request_timeout_ms=2000".to_owned(), ..Layout::default() }, |cluster| {
        for node in [cluster.leader(0), cluster.followers(0).remove(0)] {
            let mut crowd = Crowd::at(&node);
            crowd.clients.retain(|(number, _)| !is_odd(*number) || *number == 9);
            crowd.send(SCRIPT, "EVAL \"while true do end\" 0");
            assert_eq!(crowd.take_odd()[0].1.reply().error_code(), Some("ERR"));
            crowd.assert_counted(SCRIPT);
        }
    });
}

#[test]
fn each_write_of_a_job_counts_once_whenever_its_leader_dies_also_beside_scripts() {
    for micros in [0, 700, 1500, 3000, 6000] {
        scenario(Layout::default(), |cluster| {
            let leader = cluster.leader(0);
            let mut crowd = Crowd::at(&cluster.followers(0)[0]);
            crowd.send(PIPELINE, SCRIPT);
            time::sleep(Duration::from_micros(micros));
            leader.kill();
            let _scripts = crowd.take_odd();
            crowd.assert_counted(PIPELINE);
        });
    }
}

#[test]
fn a_job_that_waits_for_a_leader_drops_only_the_writes_of_clients_that_are_gone() {
    for is_killed in [false, true] {
        scenario(Layout { settings: "election_ms=600".to_owned(), ..Layout::default() }, |cluster| {
            let [node, other] = &cluster.followers(0)[..] else { panic!("there are two followers") };
            let mut operator = node.connect();
            let mut crowd = Crowd::at(node);
            let ids = Vec::from_iter(crowd.clients.iter_mut().map(|(_, it)| it.call("CLIENT ID").number()));
            other.freeze();
            cluster
                .members(0)
                .iter()
                .filter(|it| it.id != node.id && it.id != other.id)
                .for_each(|it| it.kill());
            time::sleep(10 * MILLISECOND);
            crowd.send(COMMAND, "INCR gone");
            time::sleep(50 * MILLISECOND);
            let mut gone = crowd.take_odd();
            gone.retain(|_| is_killed);
            for (number, _) in &gone {
                operator.send(&format!("CLIENT KILL ID {}", ids[number - 1]));
            }
            time::sleep(300 * MILLISECOND);
            other.thaw();
            crowd.assert_counted(COMMAND);
            assert_eq!(node.connect().call("EXISTS gone"), Value::Integer(0));
        });
    }
}

#[test]
fn without_a_majority_each_client_gets_an_unknown_outcome_at_its_own_deadline() {
    scenario(Layout { settings: "request_timeout_ms=2000".to_owned(), ..Layout::default() }, |cluster| {
        let leader = cluster.leader(0);
        let mut crowds = [Crowd::at(&leader), Crowd::at(&leader)];
        cluster.isolate(&leader);
        let sent = crowds.each_mut().map(|crowd| {
            time::sleep(60 * MILLISECOND);
            crowd.send(COMMAND, COMMAND);
            time::now()
        });
        let mut waits = Vec::new();
        for (crowd, sent) in crowds.iter_mut().zip(sent) {
            for (_, client) in &mut crowd.clients {
                assert_eq!(client.reply().error_code(), Some("UNKNOWN"));
                waits.push(time::now() - sent);
            }
        }
        // The clock of the node drifts, for all clients alike.
        assert!(waits[0].abs_diff(2000 * MILLISECOND) < 200 * MILLISECOND, "{waits:?}");
        assert!(waits.iter().all(|wait| wait.abs_diff(waits[0]) < 25 * MILLISECOND), "{waits:?}");
    });
}

#[test]
fn writes_that_have_waited_together_leave_one_entry_in_the_slow_log() {
    scenario(Layout::default(), |cluster| {
        let leader = cluster.leader(0);
        for (lines, entries) in [(COMMAND, 1), ("SET {a}# #", 1), (SCRIPT, CLIENTS)] {
            let mut crowd = Crowd::at(&leader);
            leader.connect().call("CONFIG SET slowlog-log-slower-than 200000\nSLOWLOG RESET");
            pace::hold(&leader, Some(|work| *work == Work::Execute));
            crowd.send(lines, lines);
            time::sleep(400 * MILLISECOND);
            pace::hold(&leader, None);
            crowd.clients.iter_mut().for_each(|(_, client)| assert_eq!(client.reply().error_code(), None));
            assert_eq!(leader.connect().call("SLOWLOG LEN").number(), entries, "{lines}");
        }
    });
}
