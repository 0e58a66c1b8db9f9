//! Scripts.

use std::time::Duration;

use fiber_runtime::sim::network;
use fiber_runtime::sync::Spin;
use fiber_runtime::time;

use super::scenario;
use crate::client::Value;
use crate::cluster::{Cluster, Layout};
use crate::simulate::concurrently;
use crate::trace;

const COUNT: &str = r#"EVAL "return redis.call('INCR', KEYS[1])" 1 k"#;
const READ: &str = r#"EVAL_RO "return redis.call('GET', KEYS[1])" 1 k"#;

/// Runs `body` with one shard and with two. Its second argument is the shard that has the key `k`.
fn with_key(body: impl Fn(&Cluster, usize) + Sync) {
    for shard in [0, 1] {
        scenario(Layout { shards: shard + 1, ..Layout::default() }, |cluster| {
            if shard > 0 {
                cluster.move_slot("k", shard).unwrap();
                cluster.await_moves();
            }
            body(cluster, shard);
        });
    }
}

#[test]
fn an_endless_script_times_out_and_changes_nothing() {
    scenario(Layout::default(), |cluster| {
        let mut client = cluster.followers(0)[0].connect();
        let reply = client.call(r#"EVAL "redis.call('SET', KEYS[1], 1) while true do end" 1 key"#);
        assert_eq!(reply.error_code(), Some("ERR"), "{reply:?}");
        assert_eq!(client.call("GET key"), Value::Null);
    });
}

#[test]
fn a_script_that_runs_again_keeps_its_place_and_counts_once() {
    scenario(Layout::default(), |cluster| {
        let leader = cluster.leader(0);
        let mut calls = 0;
        let rests =
            ["for _ = 1, 1e5 do end", "for _ = 1, 100 do redis.call('TIME') end", "redis.log(2, 'text')"];
        for node in [&leader, &cluster.followers(0)[0]] {
            for rest in rests {
                let long = format!(r#"EVAL "local n = redis.call('INCR', KEYS[1]) {rest} return n" 1 k"#);
                for lines in [[&long, COUNT, COUNT], [COUNT, &long, COUNT]] {
                    time::sleep(Duration::from_secs(1));
                    let mut client = node.connect();
                    client.send(&lines.join("\n"));
                    for _ in lines {
                        calls += 1;
                        assert_eq!(client.reply(), Value::Integer(calls), "{lines:?}");
                    }
                }
            }
        }
        assert_eq!(trace::count("a script runs again on another thread"), 12);
        assert_eq!(trace::count("from a script"), 4);
        let statistics = leader.connect().call("INFO commandstats");
        assert!(statistics.text().contains(&format!("cmdstat_incr:calls={calls},")), "{statistics:?}");
    });
}

#[test]
fn a_script_whose_leader_has_died_is_not_sent_to_the_next_one() {
    with_key(|cluster, shard| {
        let mut cases = vec![
            (READ.to_owned(), "UNKNOWN"),
            (COUNT.to_owned(), "UNKNOWN"),
            ("FCALL_RO f 1 k".to_owned(), "UNKNOWN"),
            (format!("MULTI\n{READ}\nEXEC"), "- - UNKNOWN"),
            (format!("GET k\n{READ}\nGET k"), "NOTEXECUTED UNKNOWN NOTEXECUTED"),
            (format!("INCR k\n{READ}"), "NOTEXECUTED UNKNOWN"),
            ("SET k 0\nGET k".to_owned(), "- -"),
        ];
        if shard == 0 {
            cases.push(("FUNCTION LOAD code".to_owned(), "UNKNOWN"));
            cases.push(("FUNCTION LIST".to_owned(), "-"));
        }
        let node = &cluster.followers(0)[0];
        assert_eq!(node.connect().call("SET k 0").text(), "OK");
        let leader = cluster.leader(shard);
        leader.freeze();
        let mut clients: Vec<_> = cases.iter().map(|_| node.connect()).collect();
        // The rest of a pipeline that arrives in parts would rightly go to the next leader.
        network::set_splits(false);
        clients.iter_mut().zip(&cases).for_each(|(client, (lines, _))| client.send(lines));
        time::sleep(Duration::from_millis(20));
        network::set_splits(true);
        leader.kill();
        for (client, (lines, expected)) in clients.iter_mut().zip(&cases) {
            assert_eq!(client.codes(lines), *expected, "{lines}");
        }
        assert_eq!(node.connect().call(COUNT), Value::Integer(1));
    });
}

#[test]
fn a_script_in_the_log_gets_its_reply_after_its_leader_has_died() {
    with_key(|cluster, shard| {
        let node = &cluster.followers(0)[0];
        let mut client = node.connect();
        // The first run stores the text of a script, so the log would have its reply, too.
        assert_eq!(client.call(&format!("{READ}\n{COUNT}")), Value::Integer(1));
        let leader = cluster.leader(shard);
        network::cut(&leader.host, &node.host);
        // Both scripts are in flight only if they arrive in one piece.
        network::set_splits(false);
        client.send(&format!("{COUNT}\n{READ}"));
        time::sleep(Duration::from_millis(50));
        leader.crash();
        assert_eq!(client.reply(), Value::Integer(2));
        assert_eq!(client.reply().error_code(), Some("UNKNOWN"));
        assert_eq!(client.call("GET k").number(), 2);
    });
}

#[test]
fn a_script_that_was_not_sent_waits_for_the_next_leader() {
    with_key(|cluster, shard| {
        let mut client = cluster.followers(0)[0].connect();
        assert_eq!(client.call(COUNT), Value::Integer(1));
        cluster.leader(shard).kill();
        time::sleep(Duration::from_millis(20));
        assert_eq!(client.call(READ).number(), 1);
    });
}

#[test]
fn scripts_get_no_error_from_a_transfer_or_a_graceful_shutdown() {
    with_key(|cluster, shard| {
        let node = &cluster.followers(0)[0];
        let next = cluster.followers(shard).pop().unwrap();
        let is_done = Spin::new(false);
        concurrently(3, |role| {
            if role == 0 {
                time::sleep(Duration::from_millis(20));
                cluster.clerk(shard).transfer_leadership(next.id).unwrap();
                time::sleep(Duration::from_millis(20));
                next.stop();
                return is_done.lock(|is_done| *is_done = true);
            }
            let mut client = node.connect();
            while !is_done.lock(|is_done| *is_done) {
                let reply = client.call([COUNT, READ][role - 1]);
                assert_eq!(reply.error_code(), None, "{reply:?}");
            }
        });
    });
}

#[test]
fn every_node_knows_a_renamed_command_only_by_its_new_name() {
    let settings = "rename_commands='FLUSHALL\t\"\"\tINCR\tcount'".to_owned();
    scenario(Layout { settings, ..Layout::default() }, |cluster| {
        let mut sum = 0;
        for node in cluster.members(0) {
            let mut client = node.connect();
            for lines in ["COUNT n\ncount n", "MULTI\ncount n\nEXEC", r#"EVAL "redis.call('Count', 'n')" 0"#]
            {
                client.call(lines);
            }
            client.call(&format!("ONCE reply{sum} 60 count n"));
            sum += 5;
            for name in ["flushall", "incr"] {
                let key = if name == "incr" { "n" } else { "sync" };
                let script = format!(r#"EVAL "redis.call('{name}', '{key}')" 0"#);
                for line in [format!("{name} {key}"), format!("ONCE other 60 {name} {key}"), script] {
                    assert_eq!(client.call(&line).error_code(), Some("ERR"), "{line}");
                }
                assert_eq!(
                    client.call(&format!("MULTI\n{name} {key}\nEXEC")).error_code(),
                    Some("EXECABORT")
                );
            }
            assert_eq!(client.call("GET n").text(), sum.to_string());
        }
    });
}
