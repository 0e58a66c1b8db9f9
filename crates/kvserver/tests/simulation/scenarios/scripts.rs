//! Scripts.

use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::sim::network;
use fiber_runtime::sync::Spin;
use fiber_runtime::time;

use super::scenario;
use crate::client::{Client, Value};
use crate::cluster::{Cluster, Layout};
use crate::machine::Machine;
use crate::simulate::concurrently;
use crate::trace;

const COUNT: &str = r#"EVAL "return redis.call('INCR', KEYS[1])" 1 k"#;
const READ: &str = r#"EVAL_RO "return redis.call('GET', KEYS[1])" 1 k"#;

/// Runs `body` with one shard and with two. Its second argument is the shard that has the key `k`.
fn with_key(body: impl Fn(&Cluster, usize) + Sync) {
    for shard in [0, 1] {
        scenario(
            Layout { shards: shard + 1, settings: "split_requests=on".to_owned(), ..Layout::default() },
            |cluster| {
                if shard > 0 {
                    cluster.move_slot("k", shard).unwrap();
                    cluster.await_moves();
                }
                body(cluster, shard);
            },
        );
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
fn a_new_script_whose_leader_has_died_is_not_sent_to_the_next_one() {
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
        assert_eq!(client.reply().number(), 2, "the script without a receipt goes to the next leader");
        assert_eq!(client.call("GET k").number(), 2);
    });
}

/// Sends each of `cases` from its own client at `node`, and has the frozen leader of a shard meet
/// its `end` with all of them in flight. Returns the error codes of each.
fn codes_after_loss(
    cluster: &Cluster,
    shard: usize,
    node: &Arc<Machine>,
    cases: &[&str],
    end: impl FnOnce(&Machine),
) -> Vec<String> {
    let leader = cluster.leader(shard);
    let mut clients = Vec::from_iter(cases.iter().map(|_| node.connect()));
    leader.freeze();
    network::set_splits(false);
    clients.iter_mut().zip(cases).for_each(|(client, lines)| client.send(lines));
    time::sleep(Duration::from_millis(20));
    network::set_splits(true);
    end(&leader);
    clients.iter_mut().zip(cases).map(|(client, lines)| client.codes(lines)).collect()
}

/// Loads a library with the function `name`, which runs `body`.
fn load_function(client: &mut Client, name: &str, body: &str) {
    let code = format!("#!lua name={name}\nredis.register_function('{name}', function(keys) {body} end)");
    let request =
        format!("*4\r\n$8\r\nFUNCTION\r\n$4\r\nLOAD\r\n$7\r\nREPLACE\r\n${}\r\n{code}\r\n", code.len());
    client.send_bytes(request.as_bytes());
    assert_eq!(client.reply().text(), name);
}

#[test]
fn a_script_that_has_succeeded_before_goes_to_the_next_leader_and_takes_effect_once() {
    for end in [Machine::kill, Machine::crash, |_: &Machine| ()] {
        with_key(|cluster, shard| {
            let node = &cluster.followers(0)[0];
            let mut client = node.connect();
            load_function(&mut client, "f", "return redis.call('INCR', keys[1])");
            let digest = client.call(r#"SCRIPT LOAD "return redis.call('INCRBY', KEYS[1], 1)""#);
            let by_digest = format!("EVALSHA {} 1 k", digest.text());
            let transaction = format!("MULTI\n{COUNT}\nEXEC");
            let pipeline = format!("INCR k\n{READ}\n{COUNT}");
            let cases = [COUNT, READ, &by_digest, "FCALL f 1 k", &transaction, &pipeline];
            // The follower applies the library.
            time::sleep(Duration::from_secs(1));
            cases.iter().for_each(|lines| assert_eq!(client.call(lines).error_code(), None));
            let codes = codes_after_loss(cluster, shard, node, &cases, end);
            assert_eq!(codes, ["-", "-", "-", "-", "- - -", "- - -"]);
            assert_eq!(client.call("GET k").number(), 12);
        });
    }
}

#[test]
fn a_script_that_has_succeeded_at_another_node_goes_to_the_next_leader() {
    scenario(Layout::default(), |cluster| {
        assert_eq!(cluster.leader(0).connect().call(COUNT), Value::Integer(1));
        time::sleep(Duration::from_secs(1));
        let node = &cluster.followers(0)[0];
        assert_eq!(codes_after_loss(cluster, 0, node, &[COUNT], Machine::kill), ["-"]);
        assert_eq!(node.connect().call("GET k").number(), 2);
    });
}

#[test]
fn code_that_has_only_failed_or_was_only_loaded_or_has_changed_is_not_sent_to_the_next_leader() {
    scenario(Layout::default(), |cluster| {
        let node = &cluster.followers(0)[0];
        let mut client = node.connect();
        let failing = r#"EVAL "error('no')" 0"#;
        assert_eq!(client.call(failing).error_code(), Some("ERR"));
        let loaded = format!("EVALSHA {} 0", client.call(r#"SCRIPT LOAD "return 1""#).text());
        for body in ["return 1", "return 2"] {
            load_function(&mut client, "f", body);
            time::sleep(Duration::from_secs(1));
            if body == "return 1" {
                assert_eq!(client.call("FCALL f 0"), Value::Integer(1));
            }
        }
        let codes = codes_after_loss(cluster, 0, node, &[failing, &loaded, "FCALL f 0"], Machine::kill);
        assert_eq!(codes, ["UNKNOWN"; 3]);
    });
}

#[test]
fn a_script_that_ends_its_leaders_is_not_sent_to_a_third_one() {
    for command in ["EVAL", "EVAL_RO"] {
        scenario(Layout { nodes: 5, ..Layout::default() }, |cluster| {
            let node = &cluster.followers(0)[0];
            cluster.set_priority(node, -1).unwrap();
            // The script may go through a third node, so no reply must leave a leader at once.
            let latency = Duration::from_millis(10)..=Duration::from_millis(10);
            cluster.machines().iter().for_each(|machine| cluster.set_latency(machine, &latency));
            let script = format!(r#"{command} "redis.log(2, 'text') return 1" 0"#);
            let mut client = node.connect();
            assert_eq!(client.call(&script), Value::Integer(1));
            let before = trace::count("from a script");
            client.send(&script);
            for runs in 1..=2 {
                let deadline = time::now() + Duration::from_secs(10);
                while trace::count("from a script") < before + runs {
                    assert!(time::now() < deadline, "leader {runs} does not get the script");
                    time::sleep(Duration::from_millis(2));
                }
                // The reply is still on its way.
                let leader = cluster.leader(0);
                cluster.reset_connections(&leader);
                leader.kill();
            }
            assert_eq!(client.reply().error_code(), Some("UNKNOWN"));
            assert_eq!(trace::count("from a script"), before + 2);
            assert_eq!(client.call(&script), Value::Integer(1));
        });
    }
}

#[test]
fn a_library_reaches_the_other_shards_without_a_comparison_of_all_libraries() {
    with_key(|cluster, _| {
        let mut client = cluster.followers(0)[0].connect();
        load_function(&mut client, "first", "return 0");
        time::sleep(Duration::from_secs(1));
        let comparisons = trace::count("all shared keys are compared");
        for number in 0..20 {
            load_function(&mut client, &format!("f{}", number % 7), &format!("return {number}"));
            assert_eq!(client.call(&format!("FCALL f{} 1 k", number % 7)), Value::Integer(number));
        }
        assert_eq!(client.call("FUNCTION DELETE first\nFCALL first 1 k").error_code(), Some("ERR"));
        assert_eq!(client.call("FLUSHALL\nFUNCTION DELETE f0\nFCALL f1 1 k"), Value::Integer(15));
        assert_eq!(trace::count("all shared keys are compared"), comparisons);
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
