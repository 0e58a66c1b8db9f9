//! Commands that the state machine executes, in a cluster: deadlines under changing leaders, and
//! transactions.

use kv_protocol::command::stop::OUT_OF_MEMORY;
use kv_protocol::command::{Call, Program, Reply};

use super::*;

pub(super) fn call(line: &str) -> Program {
    let words = line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
    Program::Single(Call { database: 0, words })
}

#[track_caller]
pub(super) fn run(node: &super::super::Node, line: &str) -> Reply {
    let mut answers = node.run(&[call(line)], time::now() + TIMEOUT, 1 << 20, ReadMode::Configured);
    answers.pop().unwrap().unwrap_or_else(|error| panic!("{line}: {error}"))
}

pub(super) fn bulk(text: &'static str) -> Reply {
    Reply::Bulk(Bytes::from_static(text.as_bytes()))
}

#[test]
fn every_node_executes_programs_and_all_states_are_equal() {
    in_simulation(|| {
        let cluster = Cluster::start(3, &[]);
        cluster.leader();
        for writer in 0..3 {
            assert_eq!(run(cluster.node(writer), &format!("SETEX key{writer} 100 v")), Reply::OK);
            for reader in 0..3 {
                assert_eq!(run(cluster.node(reader), &format!("GET key{writer}")), bulk("v"));
                let ttl = run(cluster.node(reader), &format!("TTL key{writer}"));
                assert!(matches!(ttl, Reply::Integer(50..=100)), "{ttl:?}");
            }
        }
        let node = cluster.node(cluster.follower());
        let batch: Vec<Program> =
            ["SET n 1", "INCR n", "GET n", "DEL n", "GET n"].into_iter().map(call).collect();
        let mut replies = Vec::new();
        while replies.len() < batch.len() {
            replies.extend(node.run(
                &batch[replies.len()..],
                time::now() + TIMEOUT,
                1 << 20,
                ReadMode::Configured,
            ));
        }
        let replies: Vec<Reply> = replies.into_iter().map(Result::unwrap).collect();
        assert_eq!(replies, [Reply::OK, Reply::Integer(2), bulk("2"), Reply::Integer(1), Reply::Null]);
        cluster.assert_equal_states();
    });
}

#[test]
fn a_forwarded_command_of_megabytes_arrives_whole() {
    in_simulation(|| {
        let cluster = Cluster::start(3, &[]);
        let leader = cluster.node(cluster.leader());
        let [a, b, c] = ["a", "b", "c"].map(|letter| letter.repeat(750_000));
        assert_eq!(run(cluster.node(cluster.follower()), &format!("MSET a {a} b {b} c {c}")), Reply::OK);
        assert!(run(leader, "MGET a b c") == Reply::Array([a, b, c].map(Reply::text).to_vec()));
    });
}

#[test]
fn a_forwarded_reply_keeps_its_types() {
    in_simulation(|| {
        let cluster = Cluster::start(3, &[]);
        cluster.leader();
        let reply = run(cluster.node(cluster.follower()), "LCS a b IDX");
        assert_eq!(reply, Reply::fields([("matches", Reply::Array(Vec::new())), ("len", Reply::Integer(0))]));
    });
}

#[test]
fn a_key_that_has_expired_stays_so_under_a_leader_whose_clock_is_behind() {
    in_simulation(|| {
        let mut cluster = Cluster::start(3, &[]);
        let first = cluster.leader();
        let node = cluster.node(first);
        run(node, "SET short v PX 50");
        run(node, "SET long v EX 1000");
        wait("the end of a key", || (run(node, "GET short") == Reply::Null).then_some(()));
        for node in cluster.running() {
            node.group.clock.shift_ms.store(-3_600_000, Ordering::Relaxed);
        }
        cluster.stop(first);
        for node in cluster.running() {
            assert_eq!(run(node, "GET short"), Reply::Null);
            assert_eq!(execute_one(node, get("short")), Ok(Response::Read(ReadOutcome::Value(None))));
            let ttl = run(node, "TTL long");
            assert!(matches!(ttl, Reply::Integer(900..=4600)), "{ttl:?}");
        }
        cluster.assert_equal_states();
    });
}

/// The next leader may not have applied the deadline yet when the first command arrives.
#[test]
fn a_counter_that_has_expired_begins_anew_under_the_next_leader() {
    in_simulation(|| {
        let mut cluster = Cluster::start(3, &[]);
        let first = cluster.leader();
        run(cluster.node(first), "SET n 5 PX 1");
        cluster.stop(first);
        let node = cluster.running().next().unwrap();
        let increment = Write::Increment { key: Bytes::from_static(b"n"), delta: 1 };
        let answer = execute_one(node, Request::Write(increment.into()));
        assert_eq!(answer, Ok(Response::Written(Outcome::Integer(1))));
        assert_eq!(run(node, "GET n"), bulk("1"));
    });
}

#[test]
fn a_new_cluster_notes_removals_from_the_first_watched_key_on() {
    in_simulation(|| {
        let cluster = Cluster::start(1, &[]);
        let node = cluster.node(cluster.leader());
        let before = run(node, "WATCH k");
        assert_eq!(run(node, "WATCH k"), before);
        // These need no program, so their entries are those of the first release.
        execute_one(node, put("k", "v")).unwrap();
        execute_one(node, Request::Write(Write::Take { key: Bytes::from_static(b"k") }.into())).unwrap();
        assert_ne!(run(node, "WATCH k"), before);
    });
}

/// Caches list and remove all their keys with one command each.
#[test]
fn commands_take_and_report_many_keys() {
    in_simulation(|| {
        let cluster = Cluster::start(1, &[]);
        let node = cluster.node(cluster.leader());
        for part in 0..2 {
            let pairs: String = (0..6000).map(|number| format!(" key{part}:{number} v")).collect();
            run(node, &format!("MSET{pairs}"));
        }
        for (pattern, count) in [("key*", 12_000), ("key1:*", 6000), ("*:5999", 2)] {
            let reply = run(node, &format!("KEYS {pattern}"));
            assert!(matches!(&reply, Reply::Array(keys) if keys.len() == count), "{pattern}");
            let script = format!("EVAL return(#redis.call('keys','{pattern}')) 0");
            assert_eq!(run(node, &script), Reply::Integer(count as i64));
        }
        let keys: String = (0..70_000).map(|number| format!(" key1:{number}")).collect();
        assert_eq!(run(node, &format!("DEL{keys}")), Reply::Integer(6000));
    });
}

#[test]
fn a_transaction_has_any_number_of_commands() {
    let calls = |count| vec![Call { database: 0, words: vec![Bytes::from("INCR"), Bytes::from("n")] }; count];
    let transaction = move |count| Program::Transaction { watched: Vec::new(), calls: calls(count) };
    in_simulation(move || {
        let cluster = Cluster::start(1, &[]);
        let node = cluster.node(cluster.leader());
        let answers = node.run(&[transaction(65_537)], time::now() + TIMEOUT, 1 << 20, ReadMode::Configured);
        assert!(matches!(&answers[..], [Ok(Reply::Array(replies))] if replies.len() == 65_537));
        assert_eq!(run(node, "GET n"), bulk("65537"));
    });
}

/// No client reads the keys, and nothing else is written.
#[test]
fn keys_that_have_expired_are_removed_by_themselves() {
    in_simulation(|| {
        let cluster = Cluster::start(3, &[]);
        let node = cluster.node(cluster.leader());
        let keys: Vec<Program> = (0..1000).map(|number| call(&format!("PSETEX key{number} 20 v"))).collect();
        assert_eq!(node.run(&keys, time::now() + TIMEOUT, 1 << 20, ReadMode::Configured).len(), keys.len());
        for node in cluster.running() {
            wait("an empty store", || (node.status().keys == 0).then_some(()));
        }
        cluster.assert_equal_states();
    });
}

#[test]
fn a_leader_takes_no_more_than_its_memory_until_keys_are_removed() {
    in_simulation(|| {
        let cluster = Cluster::start(1, &[("max_memory", "20000")]);
        let node = cluster.node(0);
        let answer = |line: &str| {
            node.run(&[call(line)], time::now() + TIMEOUT, 1 << 20, ReadMode::Configured).remove(0)
        };
        let value = "v".repeat(1000);
        let refused = Err(Error::OutOfMemory { message: OUT_OF_MEMORY.to_owned() });
        let set = |number: usize| answer(&format!("SET key{number} {value}"));
        // There is room for no key.
        node.group.memory.set_own_limit(1);
        assert_eq!(set(0), refused);
        node.group.memory.set_own_limit(20_000);
        let taken = (0..100).take_while(|number| set(*number) != refused).count();
        assert!((10..=20).contains(&taken), "{taken} values of 1000 bytes");
        assert_eq!(execute_one(node, put("other", &value)).unwrap_err().to_string(), OUT_OF_MEMORY);
        assert_eq!(answer("GET key0"), Ok(Reply::Bulk(value.clone().into())));
        assert_eq!(answer("EXPIRE key0 1000"), Ok(Reply::Integer(1)));
        assert_eq!(answer("PERSIST key0"), Ok(Reply::Integer(1)));
        assert_eq!(answer("SETRANGE key0 5000 x"), refused);
        assert_eq!(answer("DEL key0 key1"), Ok(Reply::Integer(2)));
        assert_eq!(set(0), Ok(Reply::OK));

        node.group.memory.set_own_limit(1);
        assert_eq!(node.api().refusal_to_queue(), Some(OUT_OF_MEMORY));
        assert_eq!(set(0), refused);
        let script = "EVAL redis.call('set','key0','1') 0";
        assert_eq!(answer(script), Ok(Reply::Error(OUT_OF_MEMORY.into())));
        node.group.memory.set_own_limit(0);
        assert_eq!(node.api().refusal_to_queue(), None);
        assert_eq!(answer(script), Ok(Reply::Null));
    });
}

#[test]
fn a_full_container_stops_the_data_below_max_memory() {
    in_simulation(|| {
        let cluster = Cluster::start(1, &[("max_memory", "1MiB")]);
        let node = cluster.node(cluster.leader());
        let value = "v".repeat(1000);
        let set = |number: usize| execute_one(node, put(&format!("key{number}"), &value));
        node.group.memory.set_ceiling(0);
        assert_eq!(set(0).unwrap_err().to_string(), OUT_OF_MEMORY);
        node.group.memory.set_ceiling(20_000);
        let taken = (0..100).take_while(|number| set(*number).is_ok()).count();
        assert!((10..=20).contains(&taken), "{taken} values of 1000 bytes");
        assert_eq!(run(node, "DEL key0"), Reply::Integer(1));
        assert_eq!(node.group.memory.limit(), 1 << 20);

        // 3 is `allkeys-random`.
        node.api().keep_settings(&[("maxmemory-policy", 3)], time::now() + TIMEOUT).unwrap();
        assert!((0..100).all(|number| set(number).is_ok()));
        assert!(matches!(run(node, "DBSIZE"), Reply::Integer(10..=20)));
        node.group.memory.set_ceiling(u64::MAX);
        assert!((0..100).all(|number| set(number).is_ok()));
        assert_eq!(run(node, "DBSIZE"), Reply::Integer(100));
    });
}

#[test]
fn what_would_pass_a_limit_is_refused_alone_and_without_effect() {
    in_simulation(|| {
        let cluster = Cluster::start(1, &[("max_memory", "5500000"), ("max_key_bytes", "16")]);
        let node = cluster.node(cluster.leader());
        let transaction = |lines: &[String]| {
            let calls = lines.iter().flat_map(|line| call(line).calls().to_vec()).collect();
            Program::Transaction { watched: Vec::new(), calls }
        };
        let grow: Vec<String> = (0..5).map(|key| format!("SETRANGE big{key} 1000000 x")).collect();
        let long = "k".repeat(17);
        let mut batch = vec![
            (call("SETRANGE v 1000000 x"), ""),
            (transaction(&grow), "OOM"),
            (call(&format!("BITOP XOR d{}", " v".repeat(3000))), "does too much"),
            (call(&format!("SET {long} 1 EX 100")), "key exceeds"),
            (call(&format!("RENAME v {long}")), "key exceeds"),
        ];
        // Each of them is small enough, as long as those before it are not counted.
        batch.extend(grow.iter().zip(["", "", "", "OOM", "OOM"]).map(|(line, error)| (call(line), error)));
        let (programs, expected): (Vec<Program>, Vec<&str>) = batch.into_iter().unzip();
        let answers = node.run(&programs, time::now() + TIMEOUT, 1 << 20, ReadMode::Configured);
        assert_eq!(answers.len(), programs.len());
        for (answer, expected) in answers.iter().zip(expected) {
            let is_done = matches!(answer, Ok(Reply::Integer(1_000_001)));
            assert!(
                if expected.is_empty() { is_done } else { format!("{answer:?}").contains(expected) },
                "{answer:?}"
            );
        }
        assert_eq!(run(node, "DBSIZE"), Reply::Integer(4));
    });
}

#[test]
fn a_setting_holds_on_all_nodes_and_after_a_change_of_the_leader() {
    in_simulation(|| {
        let mut cluster = Cluster::start(3, &[("max_memory", "1MiB")]);
        let leader = cluster.leader();
        let follower = cluster.follower();
        assert_eq!(
            cluster.node(follower).api().keep_settings(&[("maxmemory", 10)], time::now() + TIMEOUT),
            Ok(())
        );
        cluster.stop(leader);
        let node = cluster.node(cluster.leader());
        assert_eq!(execute_one(node, put("k", "v")).unwrap_err().to_string(), OUT_OF_MEMORY);
        node.api().keep_settings(&[("maxmemory", 1 << 20)], time::now() + TIMEOUT).unwrap();
        assert_eq!(
            (node.api().setting("maxmemory"), node.group.memory.limit()),
            (None, 1 << 20),
            "the configuration file decides again"
        );
    });
}

#[test]
fn a_flush_frees_what_the_database_takes_with_the_entries_before_it() {
    in_simulation(|| {
        let cluster = Cluster::start(1, &[("max_memory", "1500000")]);
        let node = cluster.node(cluster.leader());
        let lines = ["SETRANGE a 1000000 x", "FLUSHDB", "SETRANGE b 1000000 x"];
        let answers = node.run(&lines.map(call), time::now() + TIMEOUT, 1 << 20, ReadMode::Configured);
        assert!(answers.len() == 3 && answers.iter().all(Result::is_ok), "{answers:?}");
        let lines = ["DEL b", "FLUSHDB", "SETRANGE c 1000000 x", "SETRANGE d 1000000 x"];
        let calls = lines.iter().flat_map(|line| call(line).calls().to_vec()).collect();
        let transaction = [Program::Transaction { watched: Vec::new(), calls }];
        let answers = node.run(&transaction, time::now() + TIMEOUT, 1 << 20, ReadMode::Configured);
        assert_eq!(answers, [Err(Error::OutOfMemory { message: OUT_OF_MEMORY.to_owned() })]);
    });
}
