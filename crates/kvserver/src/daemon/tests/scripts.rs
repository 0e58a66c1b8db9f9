//! Scripts in a cluster: what they do is atomic, lasting and the same on all nodes.

use kv_protocol::command::{Call, Program, Reply, Watched};

use super::programs::{bulk, run};
use super::*;

fn words(words: &[&str]) -> Call {
    let words = words.iter().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
    Call { database: 0, words }
}

#[track_caller]
fn eval(node: &super::super::Node, arguments: &[&str]) -> Reply {
    let program = Program::Single(words(arguments));
    let mut answers = node.run(&[program], time::now() + TIMEOUT, 1 << 20, ReadMode::Configured);
    answers.pop().unwrap().unwrap_or_else(|error| panic!("{arguments:?}: {error}"))
}

fn error(reply: Reply) -> String {
    let Reply::Error(text) = reply else { panic!("no error: {reply:?}") };
    text.into_owned()
}

#[test]
fn every_node_runs_scripts_and_all_states_are_equal() {
    in_simulation(|| {
        let mut cluster = Cluster::start(3, &[]);
        cluster.leader();
        let release =
            "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0";
        for (id, expected) in [(0, 1), (1, 1), (2, 1)] {
            let node = cluster.node(id);
            assert_eq!(run(node, "SET lock mine PX 30000"), Reply::OK);
            assert_eq!(eval(node, &["EVAL", release, "1", "lock", "other"]), Reply::Integer(0));
            assert_eq!(eval(node, &["EVAL", release, "1", "lock", "mine"]), Reply::Integer(expected));
            assert_eq!(run(node, "GET lock"), Reply::Null);
        }
        let loaded = eval(cluster.node(0), &["SCRIPT", "LOAD", "return {KEYS[1], ARGV[1]}"]);
        let Reply::Bulk(digest) = loaded else { panic!("{loaded:?}") };
        let digest = std::str::from_utf8(&digest).unwrap();
        for node in cluster.running() {
            let reply = eval(node, &["EVALSHA", digest, "1", "a", "b"]);
            assert_eq!(reply, Reply::Array(vec![bulk("a"), bulk("b")]));
        }
        // A script that is known and only reads changes nothing.
        let revision = || cluster.node(cluster.leader()).group.store.summary().revision;
        let before = revision();
        eval(cluster.node(0), &["EVAL", release, "1", "lock", "mine"]);
        assert_eq!(revision(), before);
        cluster.assert_equal_states();
        cluster.stop(cluster.leader());
        let node = cluster.running().next().unwrap();
        assert!(matches!(eval(node, &["EVAL", release, "1", "lock", "mine"]), Reply::Integer(0)));
    });
}

#[test]
fn no_change_is_lost_when_many_clients_change_one_key() {
    const CLIENTS: usize = 20;
    const CHANGES: usize = 10;
    in_simulation(|| {
        let cluster = Cluster::start(3, &[]);
        cluster.leader();
        let add =
            "local n = tonumber(redis.call('get', KEYS[1]) or 0) + 1 redis.call('set', KEYS[1], n) return n";
        let clients: Vec<_> = (0..CLIENTS)
            .map(|client| {
                let node = Arc::clone(cluster.node(client % 3));
                fiber_runtime::spawn(move || {
                    for change in 0..CHANGES {
                        if (client + change) % 4 == 0 {
                            run(&node, "INCR n");
                        } else {
                            assert!(matches!(eval(&node, &["EVAL", add, "1", "n"]), Reply::Integer(1..)));
                        }
                    }
                })
            })
            .collect();
        clients.into_iter().for_each(|client| client.join().unwrap());
        assert_eq!(run(cluster.node(0), "INCRBY n 0"), Reply::Integer((CLIENTS * CHANGES) as i64));
        cluster.assert_equal_states();
    });
}

#[test]
fn a_script_without_an_end_stops_no_read_and_is_killed() {
    // The script must run beside the other commands, on a thread.
    in_runtime(|| {
        let cluster = Cluster::start(1, &[]);
        let node = Arc::clone(cluster.node(cluster.leader()));
        assert!(error(eval(&node, &["SCRIPT", "KILL"])).starts_with("NOTBUSY "));
        let own = Arc::clone(&node);
        let endless = "redis.call('set', 'k', 'v') while true do pcall(function() while true do end end) end";
        let script = fiber_runtime::spawn(move || eval(&own, &["EVAL", endless, "0"]));
        wait("a script that runs", || {
            assert_eq!(eval(&node, &["EVAL_RO", "return 1", "0"]), Reply::Integer(1));
            assert_eq!(run(&node, "GET k"), Reply::Null);
            (eval(&node, &["SCRIPT", "KILL"]) == Reply::OK).then_some(())
        });
        assert!(error(script.join().unwrap()).contains("killed by user"));
        assert_eq!(run(&node, "GET k"), Reply::Null, "nothing of it has happened");
    });
}

/// No function of Lua that searches can be stopped: those of the server can.
#[test]
fn a_search_without_an_end_stops_no_read_and_is_killed() {
    // The script must run beside the other commands, on a thread.
    in_runtime(|| {
        let cluster = Cluster::start(1, &[]);
        let node = Arc::clone(cluster.node(cluster.leader()));
        let own = Arc::clone(&node);
        let endless = "return ('a'):rep(60):find(('a?'):rep(60) .. ('a'):rep(60))";
        let script = fiber_runtime::spawn(move || eval(&own, &["EVAL", endless, "0"]));
        wait("a script that runs", || {
            assert_eq!(eval(&node, &["EVAL_RO", "return 1", "0"]), Reply::Integer(1));
            (eval(&node, &["SCRIPT", "KILL"]) == Reply::OK).then_some(())
        });
        assert!(error(script.join().unwrap()).contains("killed by user"));
    });
}

#[test]
fn scripts_take_thousands_of_keys_and_search_as_in_lua() {
    in_simulation(|| {
        let cluster = Cluster::start(1, &[]);
        let node = cluster.node(cluster.leader());
        let many = [vec!["EVAL", "return #KEYS", "20000"], vec!["k"; 20_000]].concat();
        assert_eq!(eval(node, &many), Reply::Integer(20_000));
        for (script, expected) in [
            ("return ('hello world'):gsub('o', function(o) return o:upper() end)", "hellO wOrld"),
            ("return ('$name is $what'):gsub('%$(%w+)', { name = 'x', what = 5 })", "x is 5"),
            ("return ('abc'):gsub('', '-')", "-a-b-c-"),
            ("return ('abc'):gsub('', function() return '-' end)", "-a-b-c-"),
            ("return ('abc'):gsub('^%w', function() return '-' end)", "-bc"),
            (
                "local t = {} for k, v in ('a=1, b=2'):gmatch('(%w)=(%w)') do t[#t + 1] = v .. k end return table.concat(t)",
                "1a2b",
            ),
            (
                "local t = {} for n = 1, 20000 do t[n] = 20001 - n end table.sort(t) return t[1] .. t[20000]",
                "120000",
            ),
        ] {
            assert_eq!(eval(node, &["EVAL", script, "0"]), bulk(expected), "{script}");
        }
    });
}

#[test]
fn a_transaction_with_scripts_is_one() {
    in_simulation(|| {
        let cluster = Cluster::start(1, &[]);
        let node = cluster.node(cluster.leader());
        let Reply::Array(revisions) = run(node, "WATCH k") else { panic!("no revisions") };
        let Reply::Integer(revision) = revisions[0] else { panic!("no revision") };
        let watched = vec![Watched { database: 0, key: Bytes::from("k"), revision: revision as u64 }];
        let calls = vec![
            words(&["SET", "k", "1"]),
            words(&["EVAL", "return redis.call('incr', KEYS[1])", "1", "k"]),
            words(&["EVAL", "redis.call('incr', KEYS[1]) error('no')", "1", "k"]),
            words(&["GET", "k"]),
        ];
        let transaction = [Program::Transaction { watched, calls }];
        let reply =
            node.run(&transaction, time::now() + TIMEOUT, 1 << 20, ReadMode::Configured).remove(0).unwrap();
        let Reply::Array(replies) = reply else { panic!("{reply:?}") };
        assert_eq!((&replies[0], &replies[1], &replies[3]), (&Reply::OK, &Reply::Integer(2), &bulk("3")));
        assert!(matches!(&replies[2], Reply::Error(_)), "a script that fails keeps what it has done");
        let reply =
            node.run(&transaction, time::now() + TIMEOUT, 1 << 20, ReadMode::Configured).remove(0).unwrap();
        assert_eq!(reply, Reply::NullArray, "the watched key has changed");
        assert_eq!(run(node, "GET k"), bulk("3"));
    });
}

#[test]
fn what_a_script_may_not_do_is_refused_and_others_are_not_harmed() {
    // Deep recursion needs the stack of a thread: a simulated `offload` runs on that of its fiber.
    in_runtime(|| {
        let cluster = Cluster::start(1, &[("max_command_bytes", "2MiB"), ("max_value_bytes", "1MiB")]);
        let node = cluster.node(cluster.leader());
        let scripts = [
            ("local s = 'x' while true do s = s .. s end", "not enough memory"),
            ("local function f() return f() + 1 end return f()", "stack overflow"),
            ("return ('a'):rep(1000):find(('a?'):rep(1000))", "pattern too complex"),
            ("return loadstring('\\27Lua')()", ""),
            ("return redis.call('set', 'k', ('x'):rep(2000000))", "exceeds the maximum"),
            ("for n = 1, 10 do redis.call('set', 'k' .. n, ('x'):rep(1000000)) end", "changes too much"),
            ("local s = ('x'):rep(2^20) local t = {} for n = 1, 80 do t[n] = s end return t", "too large"),
            ("string.format = nil", "readonly"),
            ("return redis.call('pfselftest')", "called from script: 'pfselftest'"),
            ("getmetatable('').__index = nil", ""),
            ("local t = { ('x'):rep(2^16) } for n = 2, 8 do t[n] = t end return t", "too large"),
            ("local t = {} for n = 1, 20 do t[n] = t end return cjson.encode(t)", ""),
            ("local s = ('x'):rep(2^25) return redis.call('del', s, s, s)", "too long"),
            ("local t = {} for n = 1, 7990 do t[n] = 'x' .. n end return #cmsgpack.pack(unpack(t))", ""),
        ];
        for (script, expected) in scripts {
            let reply = eval(node, &["EVAL", script, "0"]);
            if !expected.is_empty() {
                assert!(error(reply).contains(expected), "{script}");
            }
            assert_eq!(eval(node, &["EVAL", "return ('%d'):format(7)", "0"]), bulk("7"), "{script}");
            assert_eq!(run(node, "GET k1"), Reply::Null, "{script} has left a part of its changes");
        }
        let mut nested = eval(node, &["EVAL", "local t = {} t[1] = t return t", "0"]);
        while let Reply::Array(mut replies) = nested {
            nested = replies.remove(0);
        }
        assert_eq!(error(nested), "ERR reached lua stack limit");
    });
}

#[test]
fn no_script_and_no_transaction_makes_an_entry_that_nodes_cannot_read() {
    in_simulation(|| {
        let mut cluster = Cluster::start(1, &[]);
        let long = "redis.call('get', ('x'):rep(70000)) redis.call('set', 'a', 1) return 1";
        assert_eq!(eval(cluster.node(0), &["EVAL", long, "0"]), Reply::Integer(1));
        let watched = vec![Watched { database: 0, key: "x".repeat(70_000).into(), revision: 0 }];
        let transaction = [Program::Transaction { watched, calls: vec![words(&["SET", "a", "2"])] }];
        let answer =
            cluster.node(0).run(&transaction, time::now() + TIMEOUT, 1 << 20, ReadMode::Configured).remove(0);
        assert!(matches!(answer, Err(Error::Rejected { .. })), "{answer:?}");
        // More programs than an entry has, from one client.
        let set = Program::Single(words(&["EVAL", "return redis.call('incr', KEYS[1])", "1", "n"]));
        let mut batch = vec![set; 1500];
        let mut count = 0;
        while !batch.is_empty() {
            let answers = cluster.node(0).run(&batch, time::now() + TIMEOUT, 1 << 20, ReadMode::Configured);
            for answer in &answers {
                count += 1;
                assert_eq!(answer, &Ok(Reply::Integer(count)));
            }
            batch.drain(..answers.len());
        }
        cluster.stop(0);
        cluster.restart(0);
        cluster.leader();
        assert_eq!(run(cluster.node(0), "GET a"), bulk("1"));
    });
}

#[test]
fn a_script_ends_though_others_change_its_key_all_the_time() {
    in_simulation(|| {
        let cluster = Cluster::start(1, &[]);
        let node = Arc::clone(cluster.node(cluster.leader()));
        let is_over = Arc::new(AtomicBool::new(false));
        let writers: Vec<_> = (0..30)
            .map(|_| {
                let node = Arc::clone(&node);
                let is_over = Arc::clone(&is_over);
                fiber_runtime::spawn(move || {
                    while !is_over.load(Ordering::Relaxed) {
                        run(&node, "INCR n");
                    }
                })
            })
            .collect();
        let add = "local n = redis.call('get', KEYS[1]) or 0 redis.call('set', KEYS[1], n + 1) return n";
        for _ in 0..20 {
            assert!(!matches!(eval(&node, &["EVAL", add, "1", "n"]), Reply::Error(_)));
        }
        is_over.store(true, Ordering::Relaxed);
        writers.into_iter().for_each(|writer| writer.join().unwrap());
    });
}

#[test]
fn flags_of_scripts_say_what_they_may_do_at_the_limit_of_memory() {
    in_simulation(|| {
        let cluster = Cluster::start(1, &[]);
        let node = cluster.node(cluster.leader());
        let library = "#!lua name=memory
            local function set(keys) return redis.call('set', keys[1], 'v') end
            redis.register_function('limited', set)
            redis.register_function{function_name='free', callback=set, flags={'allow-oom'}}
            redis.register_function{function_name='reader', callback=function() return 1 end, flags={'no-writes'}}";
        eval(node, &["FUNCTION", "LOAD", library]);
        node.group.memory.set_own_limit(1);
        assert_eq!(
            eval(node, &["EVAL", "#!lua flags=allow-oom\nredis.call('set', 'k', 'v') return 1", "0"]),
            Reply::Integer(1)
        );
        for arguments in [
            &["EVAL", "return redis.call('set', 'k', 'v')", "0"][..],
            &["EVAL", "#!lua\nreturn 1", "0"],
            &["FCALL", "limited", "1", "k"],
        ] {
            assert!(error(eval(node, arguments)).starts_with("OOM "), "{arguments:?}");
        }
        assert_eq!(eval(node, &["FCALL", "free", "1", "k"]), Reply::OK);
        for arguments in [
            &["EVAL", "return 1", "0"][..],
            &["EVAL", "#!lua flags=no-writes\nreturn 1", "0"],
            &["FCALL", "reader", "0"],
        ] {
            assert_eq!(eval(node, arguments), Reply::Integer(1), "{arguments:?}");
        }
    });
}

#[test]
fn a_script_that_begins_with_a_removal_goes_on_at_the_limit_of_memory() {
    in_simulation(|| {
        let cluster = Cluster::start(1, &[]);
        let node = cluster.node(cluster.leader());
        run(node, "MSET job 1 other 1");
        node.group.memory.set_own_limit(1);
        let finish = "redis.call('del', 'job') return redis.call('set', 'result', 1)";
        assert!(matches!(eval(node, &["SCRIPT", "LOAD", finish]), Reply::Bulk(_)));
        assert_eq!(eval(node, &["EVAL", finish, "0"]), Reply::OK);
        assert_eq!(eval(node, &["EVAL", finish, "0"]), Reply::OK, "also if nothing was removed");
        let reversed = "redis.call('set', 'next', 1) redis.call('del', 'other')";
        assert!(error(eval(node, &["EVAL", reversed, "0"])).starts_with("OOM "));
        assert_eq!(run(node, "EXISTS result other next"), Reply::Integer(2));
    });
}

#[test]
fn a_script_of_eval_is_known_to_the_next_leader_until_many_others_have_come() {
    in_simulation(|| {
        let mut cluster = Cluster::start(3, &[]);
        let first = cluster.leader();
        let digest = |text: &str| kv_script::digest(text.as_bytes());
        for (command, text) in [("EVAL_RO", "return 1"), ("EVAL", "return 2")] {
            eval(cluster.node(first), &[command, text, "0"]);
        }
        cluster.stop(first);
        let node = cluster.node(cluster.leader());
        let by_digest = |text: &str| eval(node, &["EVALSHA", &digest(text), "0"]);
        assert_eq!((by_digest("return 1"), by_digest("return 2")), (Reply::Integer(1), Reply::Integer(2)));
        for part in 0..3 {
            let one = |number| words(&["EVAL", &format!("return {}", 1000 * part + number), "0"]);
            let others = Program::Transaction { watched: Vec::new(), calls: (10..510).map(one).collect() };
            node.run(&[others], time::now() + TIMEOUT, 1 << 20, ReadMode::Configured).remove(0).unwrap();
            assert_eq!(by_digest("return 2"), Reply::Integer(2), "it is in use");
        }
        assert!(error(by_digest("return 1")).starts_with("NOSCRIPT"));
        assert!(
            (500..=1000).contains(&node.api().remembered_scripts()),
            "{}",
            node.api().remembered_scripts()
        );
        eval(node, &["SCRIPT", "FLUSH"]);
        assert!(error(by_digest("return 2")).starts_with("NOSCRIPT"));
    });
}

#[test]
fn functions_are_kept_with_the_data_and_a_dump_is_restored_as_a_whole_or_not_at_all() {
    in_simulation(|| {
        let cluster = Cluster::start(1, &[]);
        let node = cluster.node(cluster.leader());
        let load = |library: &str, function: &str| {
            let code = format!(
                "#!lua name={library}\nredis.register_function('{function}', function() return 1 end)"
            );
            assert_eq!(eval(node, &["FUNCTION", "LOAD", &code]), Reply::Bulk(library.to_owned().into()));
        };
        let send = |call| {
            node.run(&[Program::Single(call)], time::now() + TIMEOUT, 1 << 20, ReadMode::Configured)
                .remove(0)
                .unwrap()
        };
        load("a", "g");
        load("b", "f");
        for (line, expected) in [
            (&["SET", "own", "1"][..], Reply::OK),
            (&["DBSIZE"], Reply::Integer(1)),
            (&["KEYS", "*"], Reply::Array(vec![bulk("own")])),
            (&["FLUSHALL"], Reply::OK),
            (&["DBSIZE"], Reply::Integer(0)),
            (&["RANDOMKEY"], Reply::Null),
            (&["SCAN", "0"], Reply::Array(vec![bulk("0"), Reply::Array(Vec::new())])),
            (&["FCALL", "f", "0"], Reply::Integer(1)),
        ] {
            assert_eq!(send(Call { database: 15, ..words(line) }), expected, "{line:?}");
        }
        let Reply::Bulk(dump) = eval(node, &["FUNCTION", "DUMP"]) else { panic!("no dump") };
        eval(node, &["FUNCTION", "FLUSH"]);
        load("c", "F");
        let restore = |policy: &'static str| {
            send(Call {
                database: 0,
                words: vec!["FUNCTION".into(), "RESTORE".into(), dump.clone(), policy.into()],
            })
        };
        assert_eq!(error(restore("append")), "ERR Function f already exists");
        assert_eq!(error(eval(node, &["FCALL", "g", "0"])), "ERR Function not found");
        assert_eq!(restore("flush"), Reply::OK);
        assert_eq!(eval(node, &["FCALL", "G", "0"]), Reply::Integer(1));
        assert_eq!(eval(node, &["FUNCTION", "DELETE", "a"]), Reply::OK);
        assert_eq!(error(eval(node, &["FCALL", "g", "0"])), "ERR Function not found");
    });
}
