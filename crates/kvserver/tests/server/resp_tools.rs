//! What tools ask: who is connected, what is slow, how the server is.

use std::collections::HashMap;

use crate::support::{Node, Value, request};

fn bulk(text: &str) -> Value {
    Value::bulk(text)
}

#[test]
fn tools_get_the_answers_of_a_redis_without_users_and_modules() {
    let node = Node::start();
    let mut client = node.client();
    // On a busy machine any command may be slow.
    client.call("CONFIG SET slowlog-log-slower-than -1");
    client.call("SET k value");
    let error = |text: &str| Value::Error(text.into());
    for (command, expected) in [
        ("ACL WHOAMI", bulk("default")),
        ("ACL USERS", Value::Array(vec![bulk("default")])),
        ("ACL GETUSER nobody", Value::Null),
        ("ACL FROB", error("ERR unknown subcommand 'FROB'. Try ACL HELP.")),
        ("MODULE LIST", Value::Array(vec![])),
        ("SLOWLOG LEN", Value::Integer(0)),
        ("SLOWLOG GET", Value::Array(vec![])),
        ("SLOWLOG GET -2", error("ERR count should be greater than or equal to -1")),
        ("SLOWLOG RESET", Value::Simple("OK".into())),
        ("LATENCY LATEST", Value::Array(vec![])),
        ("LATENCY RESET", Value::Integer(0)),
        ("MEMORY USAGE none", Value::Null),
        ("OBJECT ENCODING k", bulk("embstr")),
        ("OBJECT REFCOUNT k", Value::Integer(1)),
    ] {
        assert_eq!(client.call(command), expected, "{command}");
    }
    assert!(matches!(client.call("MEMORY USAGE k"), Value::Integer(6..)));
    let role = client.call("ROLE").array();
    assert_eq!((role[0].text(), role[2].clone().array().len()), ("master".into(), 2));
    for command in ["ACL", "CLIENT", "CLUSTER", "MEMORY", "MODULE", "OBJECT", "SLOWLOG"] {
        let lines = client.call(&format!("{command} HELP")).array();
        assert!(lines.len() > 1 && lines[0].text().starts_with(command), "{lines:?}");
    }
}

#[test]
fn help_and_command_show_the_rows_of_subcommands() {
    let node = Node::start();
    let mut client = node.client();
    let help: Vec<String> = client.call("SLOWLOG HELP").array().iter().map(Value::text).collect();
    assert_eq!(help[1..3], ["GET [count]", "    Returns the newest slow commands."]);
    let container = client.call("COMMAND INFO slowlog").array().remove(0).array();
    let names: Vec<String> =
        container[9].clone().array().into_iter().map(|row| row.array()[0].text()).collect();
    assert_eq!(names, ["slowlog|get", "slowlog|len", "slowlog|reset", "slowlog|help"]);
    assert!(client.call("CLIENT INFO").text().contains(" cmd=client|info "));
}

#[test]
fn a_missing_command_can_be_named_only_in_rules() {
    let node = Node::start();
    let mut client = node.client();
    assert_eq!(client.call("ACL SETUSER u +debug +cluster|meet"), Value::Simple("OK".into()));
    assert_eq!(client.call("ACL DRYRUN u CLUSTER MEET host 1"), Value::Simple("OK".into()));
    assert!(client.call("ACL DRYRUN u CLUSTER FORGET 1").text().contains("no permissions"));
    assert_eq!(
        client.call("CLUSTER MEET host 1").error(),
        "ERR unknown subcommand 'MEET'. Try CLUSTER HELP."
    );
    for command in ["DEBUG SLEEP 0", "REVISION k"] {
        assert!(client.call(command).error().starts_with("ERR unknown command"), "{command}");
    }
    assert_eq!(
        client.call("COMMAND INFO debug cluster|meet revision").array(),
        [Value::Null, Value::Null, Value::Null]
    );
}

#[test]
fn info_counts_hits_keys_and_deadlines() {
    let node = Node::start();
    let mut client = node.client();
    for command in ["SET a 1", "SET b 1 EX 100", "GET a", "MGET a none", "SELECT 2", "SET c 1", "GET none"] {
        client.call(command);
    }
    let info = client.call("INFO").text();
    for line in ["db0:keys=2,expires=1,avg_ttl=0", "db2:keys=1,expires=0,avg_ttl=0", "keyspace_hits:2"] {
        assert!(info.contains(&format!("{line}\r\n")), "{line} in {info}");
    }
    assert!(info.contains("keyspace_misses:2\r\n") && info.contains("used_memory_peak_human:"), "{info}");
}

#[test]
fn client_kill_ends_the_connections_that_it_names() {
    let node = Node::start();
    let mut client = node.client();
    let mut other = node.client();
    let mut third = node.client();
    let Value::Integer(id) = other.call("CLIENT ID") else { panic!("an id is a number") };
    for (command, expected) in [
        ("CLIENT KILL ID x", "ERR client-id should be greater than 0"),
        ("CLIENT KILL 127.0.0.1:1", "ERR No such client"),
        ("CLIENT KILL USER nobody", "ERR No such user 'nobody'"),
        ("CLIENT KILL TYPE frob", "ERR Unknown client type 'frob'"),
        ("CLIENT KILL ID 1 ADDR", "ERR syntax error"),
    ] {
        assert_eq!(client.call(command).error(), expected, "{command}");
    }
    assert_eq!(client.call("CLIENT KILL ID 99999"), Value::Integer(0));
    // The second one comes before the fiber of that connection has ended.
    client.send_raw(format!("CLIENT KILL ID {id}\r\n").repeat(2).as_bytes());
    assert_eq!([client.reply(), client.reply()], [Value::Integer(1), Value::Integer(0)]);
    assert!(other.is_at_end());
    // The server lists a connection only after it has accepted it.
    third.call("PING");
    let address = third.stream.get_ref().local_addr().unwrap();
    assert_eq!(client.call(&format!("CLIENT KILL {address}")), Value::Simple("OK".into()));
    assert!(third.is_at_end());
    assert_eq!(client.call("CLIENT LIST").text().lines().count(), 1);
    assert_eq!(client.call("CLIENT KILL TYPE normal SKIPME no"), Value::Integer(1));
    assert!(client.is_at_end(), "after its reply");
}

#[test]
fn client_list_reports_the_database_and_the_transaction() {
    let node = Node::start();
    let mut client = node.client();
    let mut other = node.client();
    for command in ["SELECT 3", "MULTI", "SET a 1", "GET a"] {
        other.call(command);
    }
    let list = client.call("CLIENT LIST").text();
    assert!(list.contains(" flags=x db=3 ") && list.contains(" multi=2 "), "{list}");
}

#[test]
fn command_reports_the_keys_of_a_request() {
    let node = Node::start();
    let mut client = node.client();
    let array = |words: &[&str]| Value::Array(words.iter().map(|word| bulk(word)).collect());
    for (command, expected) in [
        ("COMMAND GETKEYS GET a", array(&["a"])),
        ("COMMAND GETKEYS MSET a 1 b 2", array(&["a", "b"])),
        ("COMMAND GETKEYS MEMORY USAGE a", array(&["a"])),
        ("COMMAND GETKEYS EVAL code 1 a b", array(&["a"])),
        ("COMMAND GETKEYS ONCE k 10 MSET a 1 b 2", array(&["k", "a", "b"])),
        ("COMMAND GETKEYS ONCE k 10 INCR", array(&["k"])),
        ("COMMAND GETKEYS EVAL code 0", array(&[])),
        ("COMMAND GETKEYS PING", Value::Error("ERR The command has no key arguments".into())),
        ("COMMAND GETKEYS FROB a", Value::Error("ERR Invalid command specified".into())),
        ("COMMAND GETKEYS GET", Value::Error("ERR Invalid number of arguments specified for command".into())),
        ("COMMAND LIST FILTERBY PATTERN client|k*", array(&["client|kill"])),
    ] {
        assert_eq!(client.call(command), expected, "{command}");
    }
    let flags =
        |words: &[&str]| Value::Array(words.iter().map(|word| Value::Simple((*word).into())).collect());
    let info = client.call("COMMAND INFO config|get client|frob").array();
    assert_eq!(info[0].clone().array()[..2], [bulk("config|get"), Value::Integer(-3)]);
    assert_eq!(info[1], Value::Null);
    let expected = Value::Array(vec![bulk("a"), flags(&["OW", "update"])]);
    assert_eq!(client.call("COMMAND GETKEYSANDFLAGS SET a 1"), Value::Array(vec![expected]));
}

#[test]
fn replies_are_left_out_as_long_as_the_client_wants() {
    let node = Node::start();
    let mut client = node.client();
    // In one write, and in one write each: a batch must not make a difference.
    for is_whole in [true, false] {
        let mut all = Vec::new();
        for line in [
            "PING 1",
            "CLIENT REPLY SKIP",
            "PING 2",
            "PING 3",
            "CLIENT REPLY OFF",
            "SET k v",
            "FROB",
            "SCAN 0",
            "CLIENT REPLY SKIP",
            "WATCH k",
            "SET k w",
            "CLIENT REPLY ON",
            "GET k",
            "CLIENT REPLY SKIP",
            "CLIENT REPLY SKIP",
            "GET k",
            "GET k",
            "CLIENT REPLY SKIP",
            "CLIENT REPLY ON",
            "CLIENT REPLY OFF",
            "GET k",
            "RESET",
            "CLIENT REPLY ON",
            "CLIENT REPLY SKIP",
            "RESET",
            "PING 4",
        ] {
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            if is_whole { all.extend(request(&words)) } else { client.send(&words) }
        }
        client.send_raw(&all);
        for expected in ["1", "3", "OK", "w", "w", "OK", "RESET", "OK", "4"] {
            assert_eq!(client.reply().text(), expected);
        }
    }
}

#[test]
fn reads_are_confirmed_as_the_client_has_chosen_before_them() {
    use kvserver::command::ReadMode::{Configured, Lease, Quorum};
    let node = Node::start();
    let mut client = node.client();
    let lines = [
        "GET k",
        "CLIENT READ-MODE QUORUM",
        "GET k",
        "CLIENT READ-MODE lease",
        "WATCH k",
        "CLIENT READ-MODE other",
        "GET k",
        "CLIENT READ-MODE DEFAULT",
        "GET k",
        "CLIENT READ-MODE LEASE",
        "RESET",
        "GET k",
    ];
    let pipeline: Vec<u8> = lines
        .iter()
        .flat_map(|line| request(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>()))
        .collect();
    client.send_raw(&pipeline);
    let replies: Vec<Value> = lines.iter().map(|_| client.reply()).collect();
    assert_eq!(replies[5], Value::Error("ERR syntax error".into()));
    let modes = node.backend.read_modes.lock().clone();
    assert_eq!(modes, [Configured, Quorum, Lease, Lease, Configured, Configured]);
}

/// What redis_exporter asks in each scrape, with the options that ask for more, and how it reads
/// the answers.
#[test]
fn redis_exporter_understands_every_answer() {
    let node = Node::start();
    let mut client = node.client();
    for command in ["SET k 12", "SET other value EX 100", "GET k", "GET k", "MGET k none", "SELECT 0"] {
        client.call(command);
    }
    assert_eq!(client.call("PING"), Value::Simple("PONG".into()));
    assert_eq!(client.call("CLIENT SETNAME redis_exporter"), Value::Simple("OK".into()));

    let info = client.call("INFO ALL").text();
    let fields: HashMap<&str, &str> = info.lines().filter_map(|line| line.split_once(':')).collect();
    // The labels of its metric `instance_info`.
    for name in ["role", "redis_version", "redis_mode", "os", "maxmemory_policy", "tcp_port", "process_id"] {
        assert!(!fields[name].is_empty(), "{name}");
    }
    for name in [
        "uptime_in_seconds",
        "connected_clients",
        "blocked_clients",
        "maxclients",
        "used_memory",
        "used_memory_rss",
        "used_memory_peak",
        "maxmemory",
        "mem_fragmentation_ratio",
        "loading",
        "rdb_changes_since_last_save",
        "aof_enabled",
        "total_connections_received",
        "total_commands_processed",
        "rejected_connections",
        "expired_keys",
        "evicted_keys",
        "keyspace_hits",
        "keyspace_misses",
        "connected_slaves",
        "master_repl_offset",
        "used_cpu_sys",
        "used_cpu_user",
    ] {
        assert!(fields[name].parse::<f64>().is_ok(), "{name}:{}", fields[name]);
    }
    let figures = |field: &str| -> Vec<(String, f64)> {
        let parts = fields[field].split(',').map(|part| part.split_once('=').unwrap());
        parts.map(|(name, value)| (name.to_owned(), value.parse().unwrap())).collect()
    };
    assert_eq!(figures("db0")[..2], [("keys".to_owned(), 2.0), ("expires".to_owned(), 1.0)]);
    let calls = figures("cmdstat_get");
    let names: Vec<&str> = calls.iter().map(|(name, _)| &**name).collect();
    assert_eq!(names, ["calls", "usec", "usec_per_call", "rejected_calls", "failed_calls"]);
    assert!(calls[0].1 == 2.0 && calls[1].1 > 0.0, "{calls:?}");
    let settings = client.call("CONFIG GET *").array();
    for name in ["databases", "maxclients", "maxmemory", "slowlog-max-len"] {
        let index = settings.iter().position(|setting| setting.text() == name).unwrap();
        assert!(settings[index + 1].text().parse::<f64>().is_ok(), "{name}");
    }
    assert_eq!(client.call("CONFIG GET commandlog-*"), Value::Array(vec![]));

    assert_eq!(client.call("LATENCY LATEST"), Value::Array(vec![]));
    assert!(matches!(client.call("LATENCY HISTOGRAM get"), Value::Array(parts) if parts.len() == 2));

    assert!(matches!(client.call("SLOWLOG LEN"), Value::Integer(_)));
    for command in ["SLOWLOG GET 1", "SLOWLOG GET 10", "MODULE LIST"] {
        client.call(command).array();
    }
    for line in client.call("CLIENT LIST").text().lines() {
        assert!(line.starts_with("id=") && line.split(' ').nth(1).unwrap().starts_with("addr="), "{line}");
        assert!(line.split(' ').all(|part| part.matches('=').count() == 1), "{line}");
    }

    // For `--check-keys`.
    assert_eq!(client.call("SCAN 0 MATCH k* COUNT 1000").array().len(), 2);
    assert_eq!(client.call("TYPE k"), Value::Simple("string".into()));
    assert!(matches!(client.call("MEMORY USAGE k"), Value::Integer(_)));
    assert!(client.call("PFCOUNT k").error().starts_with("ERR unknown command"));
    assert_eq!(client.call("STRLEN k"), Value::Integer(2));
    // For Valkey and its modules.
    assert!(client.call("COMMANDLOG LEN slow").error().starts_with("ERR unknown command"));
    client.call("INFO MODULES").text();
}
