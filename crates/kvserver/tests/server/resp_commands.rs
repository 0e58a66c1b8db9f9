//! What each command answers, over a socket.

use std::net::SocketAddr;

use crate::support::{Client, Node, Reply};

fn integer(value: i64) -> Reply {
    Reply::Integer(value)
}

fn ok() -> Reply {
    Reply::Simple("OK".into())
}

/// Runs `(command, expected reply)` pairs in turn.
fn script(client: &mut Client, steps: &[(&str, Reply)]) {
    for (line, expected) in steps {
        assert_eq!(client.call(line), *expected, "{line}");
    }
}

#[test]
fn strings_behave_as_in_redis() {
    let node = Node::start();
    let not_an_integer = || Reply::Error("ERR value is not an integer or out of range".into());
    script(
        &mut node.client(),
        &[
            ("GET a", Reply::NULL),
            ("SET a 1", ok()),
            ("get a", Reply::bulk("1")),
            ("SETNX a 2", integer(0)),
            ("SETNX b 2", integer(1)),
            ("GETSET a 3", Reply::bulk("1")),
            ("GETSET new x", Reply::NULL),
            ("GETDEL new", Reply::bulk("x")),
            ("GETDEL new", Reply::NULL),
            ("APPEND a 45", integer(3)),
            ("STRLEN a", integer(3)),
            ("STRLEN none", integer(0)),
            ("GETRANGE a 1 -1", Reply::bulk("45")),
            ("GETRANGE none 0 -1", Reply::bulk("")),
            ("GETRANGE a x 1", not_an_integer()),
            ("INCR a", integer(346)),
            ("DECR a", integer(345)),
            ("INCRBY a -5", integer(340)),
            ("DECRBY a 40", integer(300)),
            ("INCRBY a 1.5", not_an_integer()),
            ("DECRBY a -9223372036854775808", Reply::Error("ERR decrement would overflow".into())),
            (
                "INCRBY a 9223372036854775807",
                Reply::Error("ERR increment or decrement would overflow".into()),
            ),
            ("SET text abc", ok()),
            ("INCR text", not_an_integer()),
            ("MSET x 1 y 2 z 3", ok()),
            ("MSET x 1 y", Reply::Error("ERR wrong number of arguments for 'mset' command".into())),
            ("MSETNX x 9 w 9", integer(0)),
            ("MSETNX v 8 w 9", integer(1)),
            ("MGET x none w", Reply::Array(vec![Reply::bulk("1"), Reply::NULL, Reply::bulk("9")])),
        ],
    );
}

#[test]
fn set_options_decide_and_report() {
    let node = Node::start();
    let syntax = || Reply::Error("ERR syntax error".into());
    script(
        &mut node.client(),
        &[
            ("SET a 1 XX", Reply::NULL),
            ("SET a 1 NX", ok()),
            ("SET a 2 nx", Reply::NULL),
            ("SET a 2 xx", ok()),
            ("SET a 3 GET", Reply::bulk("2")),
            ("SET b 1 GET", Reply::NULL),
            ("SET a 4 NX GET", Reply::bulk("3")),
            ("GET a", Reply::bulk("3")),
            ("SET a 5 KEEPTTL", ok()),
            ("SET a 6 IFEQ 5", ok()),
            ("SET a 7 IFEQ 5", Reply::NULL),
            ("SET a 7 NX XX", syntax()),
            ("SET a 7 IFEQ 6 NX", syntax()),
            ("SET a 7 IFEQ", syntax()),
            ("SET a 7 NONSENSE", syntax()),
            ("SET a 7 KEEPTTL EX 10", syntax()),
            ("SET a 7 EX 10 KEEPTTL", syntax()),
            ("SET a 7 EX 10 PX 10", syntax()),
            ("SET a 7 EX", syntax()),
            ("SET a 7 EX x", Reply::Error("ERR value is not an integer or out of range".into())),
            ("SET a 7 EX 0", Reply::Error("ERR invalid expire time in 'set' command".into())),
            ("GET a", Reply::bulk("6")),
            ("CAS a 6 8", integer(1)),
            ("CAS a 6 9", integer(0)),
            ("CAS none 6 9", integer(0)),
            ("GET a", Reply::bulk("8")),
        ],
    );
}

#[test]
fn keys_are_counted_removed_and_typed() {
    let node = Node::start();
    script(
        &mut node.client(),
        &[
            ("DBSIZE", integer(0)),
            ("MSET a 1 b 2 c 3", ok()),
            ("DBSIZE", integer(3)),
            ("EXISTS a a none", integer(2)),
            ("TYPE a", Reply::Simple("string".into())),
            ("TYPE none", Reply::Simple("none".into())),
            ("TTL a", integer(-1)),
            ("PTTL none", integer(-2)),
            ("DEL a none", integer(1)),
            ("UNLINK b c", integer(2)),
            ("EXISTS a b c", integer(0)),
        ],
    );
}

#[test]
fn scan_walks_over_every_key_once() {
    let node = Node::start();
    let mut client = node.client();
    for number in 0..95 {
        client.call(&format!("SET user:{number:03} x"));
        client.call(&format!("SET other:{number:03} x"));
    }
    let mut walk = |options: &str| {
        let mut cursor = "0".to_owned();
        let mut found = Vec::new();
        loop {
            let page = client.call(&format!("SCAN {cursor}{options}")).array();
            cursor = page[0].string();
            found.extend(page[1].clone().array().iter().map(Reply::string));
            if cursor == "0" {
                return found;
            }
        }
    };
    let mut all = walk("");
    all.sort();
    all.dedup();
    assert_eq!(all.len(), 190);
    assert_eq!(walk(" MATCH user:* COUNT 7").len(), 95);
    assert_eq!(walk(" COUNT 1000").len(), 190);
    assert_eq!(walk(" MATCH *:00? COUNT 50 TYPE string").len(), 20);
    assert_eq!(walk(" TYPE list").len(), 0);
    assert_eq!(client.call("KEYS user:01?").array().len(), 10);
    assert_eq!(client.call("SCAN 12345").error(), "ERR invalid cursor");
    assert_eq!(client.call("SCAN x").error(), "ERR invalid cursor");
    assert_eq!(client.call("SCAN 0 COUNT 0").error(), "ERR syntax error");
    let page = client.call("SCAN 0 COUNT 4294967296").array();
    assert_eq!((page[0].string(), page[1].clone().array().len()), ("0".to_owned(), 190));
}

/// Whatever stands around it in a pipeline.
#[test]
fn scan_sees_what_was_written_before_it_and_not_what_comes_after() {
    let node = Node::start();
    let mut client = node.client();
    client.send_raw(b"SET a 1\r\nSCAN 0\r\nDEL a\r\nSCAN 0\r\nSCAN x\r\nPING\r\n");
    let replies: Vec<Reply> = (0..6).map(|_| client.reply()).collect();
    let page = |value: &Reply| {
        let page = value.clone().array();
        (page[0].string(), page[1].clone().array().iter().map(Reply::string).collect::<Vec<_>>())
    };
    assert_eq!(page(&replies[1]), ("0".to_owned(), vec!["a".to_owned()]));
    assert_eq!(page(&replies[3]), ("0".to_owned(), vec![]));
    assert_eq!(replies[4].error(), "ERR invalid cursor");
    assert_eq!(replies[5].string(), "PONG");
}

#[test]
fn connection_commands_answer_in_place() {
    let node = Node::follower();
    let mut client = node.client();
    let id = match client.call("CLIENT ID") {
        Reply::Integer(id) => id,
        other => panic!("{other:?}"),
    };
    script(
        &mut client,
        &[
            ("PING", Reply::Simple("PONG".into())),
            ("PING hello", Reply::bulk("hello")),
            ("ECHO hello", Reply::bulk("hello")),
            ("SELECT 0", ok()),
            ("SELECT 16", Reply::Error("ERR DB index is out of range".into())),
            ("CLIENT GETNAME", Reply::NULL),
            ("CLIENT SETNAME me", ok()),
            ("CLIENT GETNAME", Reply::bulk("me")),
            ("CLIENT SETINFO LIB-NAME test", ok()),
            ("CLIENT SETINFO LIB-VER 1.0", ok()),
            ("CLIENT NO-EVICT ON", ok()),
            ("CLIENT FROB", Reply::Error("ERR unknown subcommand 'FROB'. Try CLIENT HELP.".into())),
            ("CLIENT ID 1", Reply::Error("ERR wrong number of arguments for 'client|id' command".into())),
            ("READONLY", ok()),
            ("READWRITE", ok()),
            ("WAIT 1 0", integer(1)),
            ("CLUSTER MYID", Reply::bulk(&format!("{:040}", node.status().id))),
            ("CLUSTER KEYSLOT foo", integer(12_182)),
            ("GET", Reply::Error("ERR wrong number of arguments for 'get' command".into())),
            (
                "FROB a b",
                Reply::Error("ERR unknown command 'FROB', with args beginning with: 'a' 'b' ".into()),
            ),
        ],
    );
    let list = client.call("CLIENT LIST").string();
    assert!(
        list.contains(&format!("id={id} ")) && list.contains("name=me ") && list.contains("lib-name=test"),
        "{list}"
    );
    assert_eq!(client.call("CLIENT INFO").string().lines().count(), 1);
    assert_eq!(client.call("TIME").array().len(), 2);
    assert_eq!(client.call("RESET"), Reply::Simple("RESET".into()));
    assert_eq!(client.call("CLIENT GETNAME"), Reply::NULL);
    assert_eq!(client.call("QUIT"), ok());
    assert!(client.is_at_end());
}

/// The replies of Redis 7.0.15 without a configured password.
#[test]
fn any_password_fits_the_default_user() {
    let node = Node::start();
    let mut client = node.client();
    const WRONG: &str = "WRONGPASS invalid username-password pair or user is disabled.";
    assert_eq!(client.call("AUTH default secret"), ok());
    assert_eq!(client.call("AUTH Default secret").error(), WRONG);
    assert_eq!(client.call("AUTH other secret").error(), WRONG);
    assert_eq!(client.call("AUTH a b c").error(), "ERR syntax error");
    assert!(
        client.call("AUTH secret").error().starts_with("ERR AUTH <password> called without any password")
    );
    assert_eq!(client.call("HELLO 3 AUTH other secret").error(), WRONG);
    assert_eq!(client.call("HELLO 3 AUTH default").error(), "ERR Syntax error in HELLO option 'AUTH'");
    assert_eq!(client.call("HELLO 3 SETNAME me AUTH other secret").error(), WRONG);
    assert_eq!(client.call("CLIENT GETNAME"), Reply::bulk("me"), "options take effect in their order");
    assert!(matches!(client.call("HELLO 3 AUTH default secret SETNAME you"), Reply::Map(_)));
    assert_eq!(client.call("CLIENT GETNAME"), Reply::bulk("you"));
}

#[test]
fn hello_switches_the_dialect_and_keeps_the_shapes() {
    let node = Node::start();
    let mut client = node.client();
    let flat = client.call("HELLO").array();
    assert_eq!(flat.len(), 14, "a map of seven pairs is a flat array in RESP2");
    let position = flat.iter().position(|value| *value == Reply::bulk("proto")).unwrap();
    assert_eq!(flat[position + 1], Reply::Integer(2));

    let Reply::Map(pairs) = client.call("HELLO 3 SETNAME me") else { panic!("RESP3 has maps") };
    let of = |name: &str| pairs.iter().find(|(key, _)| *key == Reply::bulk(name)).unwrap().1.clone();
    assert_eq!(of("proto"), Reply::Integer(3));
    assert_eq!(of("mode"), Reply::bulk("standalone"));
    assert_eq!(of("role"), Reply::bulk("master"));
    assert_eq!(of("modules"), Reply::Array(vec![]));
    assert!(matches!(of("id"), Reply::Integer(_)));
    assert_eq!(client.call("CLIENT GETNAME"), Reply::bulk("me"));

    client.send_raw(b"GET none\r\n");
    let mut null = [0; 3];
    std::io::Read::read_exact(&mut client.stream, &mut null).unwrap();
    assert_eq!(&null, b"_\r\n");
    assert!(matches!(client.call("CONFIG GET save"), Reply::Map(pairs) if pairs.len() == 1));
    assert!(matches!(client.call("INFO server"), Reply::Verbatim(_)));

    assert_eq!(client.call("HELLO 4").error(), "NOPROTO unsupported protocol version");
    assert!(client.call("HELLO 3 NONSENSE").error().contains("Syntax error in HELLO"));
    assert!(matches!(client.call("HELLO 2"), Reply::Array(_)));
    assert!(matches!(client.call("CONFIG GET save"), Reply::Array(_)));
}

#[test]
fn config_set_changes_all_settings_of_a_command_or_none() {
    let node = Node::start();
    let mut client = node.client();
    let failed = "ERR CONFIG SET failed (possibly related to argument";
    for (command, error) in [
        ("CONFIG SET a b", "ERR Unknown option or number of arguments for CONFIG SET - 'a'".to_owned()),
        ("CONFIG SET save", "ERR wrong number of arguments for 'config|set' command".to_owned()),
        (
            "CONFIG SET slowlog-max-len 1 SLOWLOG-MAX-LEN 2",
            format!("{failed} 'slowlog-max-len') - duplicate parameter"),
        ),
        (
            "CONFIG SET slowlog-max-len 1 databases 4",
            format!(
                "{failed} 'databases') - can't set immutable config: it is set in the node's configuration file"
            ),
        ),
        (
            "CONFIG SET slowlog-max-len 1 slowlog-log-slower-than never",
            format!(
                "{failed} 'slowlog-log-slower-than') - argument must be between -1 and 9223372036854775807 inclusive"
            ),
        ),
    ] {
        assert_eq!(client.call(command).error(), error);
    }
    assert_eq!(client.call("CONFIG GET slowlog-max-len").array()[1].string(), "128");
    assert_eq!(client.call("CONFIG SET databases 16 maxmemory-policy NOEVICTION"), ok());

    assert_eq!(client.call("CONFIG SET slowlog-max-len 2 slowlog-log-slower-than 0"), ok());
    for _ in 0..3 {
        assert_eq!(client.call("SET key 1"), ok());
    }
    assert_eq!(client.call("SLOWLOG LEN"), Reply::Integer(2));
    assert_eq!(client.call("CONFIG SET slowlog-log-slower-than -1 slowlog-max-len 1"), ok());
    assert_eq!(client.call("SET key 1"), ok());
    assert_eq!(client.call("SLOWLOG LEN"), Reply::Integer(1));
}

#[test]
fn an_offset_beyond_the_longest_value_has_the_error_of_redis() {
    let node = Node::start();
    let mut client = node.client();
    for offset in ["9223372036854775807", "2147483647"] {
        let error = client.call(&format!("SETRANGE k {offset} A"));
        assert_eq!(error.error(), "ERR string exceeds maximum allowed size (proto-max-bulk-len)");
    }
    assert_eq!(client.call("EXISTS k"), integer(0));
}

#[test]
fn save_is_refused_without_a_file_and_in_transactions() {
    let node = Node::start();
    let mut client = node.client();
    for command in ["SAVE", "BGSAVE", "BGSAVE SCHEDULE", "BGREWRITEAOF"] {
        assert!(client.call(command).error().starts_with("ERR this node has no "), "{command}");
    }
    assert_eq!(client.call("BGSAVE NOW").error(), "ERR syntax error");
    assert!(matches!(client.call("LASTSAVE"), Reply::Integer(1_700_000_000..)));
    assert!(client.call("SHUTDOWN").error().starts_with("ERR SHUTDOWN is not supported"));
    for command in ["SAVE", "SHUTDOWN NOSAVE"] {
        assert_eq!(client.call("MULTI"), ok());
        assert_eq!(client.call(command).error(), "ERR Command not allowed inside a transaction");
        assert!(client.call("EXEC").error().starts_with("EXECABORT "));
    }
}

#[test]
fn config_resetstat_lets_info_count_from_zero() {
    let node = Node::start();
    let mut client = node.client();
    assert_eq!(client.call("GET missing"), Reply::NULL);
    assert!(client.call("INFO stats").string().contains("keyspace_misses:1\r\n"));
    assert_eq!(client.call("CONFIG RESETSTAT"), ok());
    assert!(client.call("INFO stats").string().contains("keyspace_misses:0\r\n"));
    assert!(!client.call("INFO commandstats").string().contains("cmdstat_get:"));
    assert_eq!(client.call("GET missing"), Reply::NULL);
    assert!(client.call("INFO commandstats").string().contains("cmdstat_get:calls=1,"));

    client.call("NOSUCH");
    client.call("EXEC");
    assert!(client.call("INFO errorstats").string().contains("errorstat_ERR:count=2\r\n"));
    assert_eq!(client.call("CONFIG RESETSTAT"), ok());
    assert!(!client.call("INFO errorstats").string().contains("errorstat"));
}

#[test]
fn client_list_shows_the_bytes_of_its_own_request() {
    let node = Node::start();
    let mut client = node.client();
    // *2, $6, CLIENT, $4 and LIST, each with a line end.
    assert!(client.call("CLIENT LIST").string().contains(" qbuf=26 "));
}

#[test]
fn tools_find_what_they_ask_for() {
    let node = Node::follower();
    let mut client = node.client();
    // redis-benchmark
    assert_eq!(client.call("CONFIG GET save"), Reply::Array(vec![Reply::bulk("save"), Reply::bulk("")]));
    assert_eq!(
        client.call("CONFIG GET appendonly"),
        Reply::Array(vec![Reply::bulk("appendonly"), Reply::bulk("yes")])
    );
    assert_eq!(client.call("CONFIG GET nosuch"), Reply::Array(vec![]));
    for command in ["CONFIG GET", "COMMAND LIST FILTERBY PATTERN"] {
        let [fits, long] =
            [16_384, 16_385].map(|bytes| client.call(&format!("{command} {}", "x".repeat(bytes))));
        assert_eq!(fits, Reply::Array(vec![]));
        assert!(matches!(&long, Reply::Error(error) if error.contains("16384 bytes")), "{long:?}");
    }
    let all = client.call("CONFIG GET maxmemory* bind *of").array();
    for name in ["maxmemory", "maxmemory-samples", "maxmemory-clients", "bind", "replicaof", "slaveof"] {
        assert!(all.contains(&Reply::bulk(name)), "{name}");
    }
    assert!(client.call("CONFIG GET max*").array().len() >= 6);
    // redis-cli
    let commands = client.call("COMMAND").array();
    assert_eq!(client.call("COMMAND COUNT"), Reply::Integer(commands.len() as i64));
    let names = client.call("COMMAND LIST").array();
    assert_eq!(names.iter().filter(|name| !name.string().contains('|')).count(), commands.len());
    assert!(names.contains(&Reply::bulk("client|list")));
    for command in commands {
        let fields = command.array();
        assert_eq!(fields.len(), 10);
        assert!(matches!(fields[1], Reply::Integer(arity) if arity != 0));
    }
    let info = client.call("COMMAND INFO get nosuch").array();
    assert_eq!(info[0].clone().array()[1], Reply::Integer(2));
    assert_eq!(info[1], Reply::NULL);
    assert_eq!(client.call("COMMAND DOCS get").array().len(), 2);
    for subcommand in ["DOCS", "INFO"] {
        let refusal = client.call(&format!("COMMAND {subcommand}{}", " acl".repeat(2000)));
        assert!(format!("{refusal:?}").contains("commands at a time"), "{refusal:?}");
    }
    // cluster clients
    let status = node.status();
    let leader = status.leader_id.unwrap();
    let mut members = status.members;
    members.sort_by_key(|member| member.id != leader);
    let expected = Vec::from_iter(members.iter().map(|it| it.resp.parse::<SocketAddr>().unwrap().port()));
    let slots = client.call("CLUSTER SLOTS").array();
    let shard = slots[0].clone().array();
    assert_eq!((&shard[0], &shard[1]), (&Reply::Integer(0), &Reply::Integer(16_383)));
    let ports: Vec<Reply> = shard[2..].iter().map(|node| node.clone().array()[1].clone()).collect();
    let as_reply = |port: &u16| Reply::Integer((*port).into());
    assert_eq!(ports, Vec::from_iter(expected.iter().map(as_reply)), "the leader, then the others");
    let nodes = client.call("CLUSTER NODES").string();
    assert_eq!(nodes.lines().count(), 3);
    assert!(nodes.lines().all(|line| line.split(' ').count() >= 8), "{nodes}");
    assert!(nodes.lines().next().unwrap().contains(&format!(":{0}@{0} master - ", expected[0])), "{nodes}");
    assert!(client.call("CLUSTER INFO").string().contains("cluster_state:ok"));
    assert_eq!(client.call("CLUSTER SHARDS").array().len(), 1);
    // ioredis, dashboards
    let info = client.call("INFO").string();
    let term = format!("raft_term:{}", status.term);
    let leader = format!("raft_leader_id:{leader}");
    for line in ["redis_version:8.8.0", "loading:0", "role:master", &term, &leader] {
        assert!(info.lines().any(|found| found == line), "{line} in {info}");
    }
    let section = client.call("INFO raft").string();
    assert!(section.starts_with("# Raft\r\n") && !section.contains("redis_version"), "{section}");
}

/// Where clients and tools rely on Redis' exact reply.
#[test]
fn odd_arguments_are_answered_as_by_redis() {
    let node = Node::start();
    let mut client = node.client();
    let error = |text: &str| Reply::Error(text.into());
    let names = |names: &[&str]| Reply::Array(names.iter().map(|name| Reply::bulk(name)).collect());
    script(
        &mut client,
        &[
            ("CLIENT GETREDIR", integer(-1)),
            ("CLIENT LIST ID abc", error("ERR Invalid client ID")),
            ("CLIENT LIST ID 99999 -5", Reply::bulk("")),
            ("CLIENT LIST ID", error("ERR syntax error")),
            ("CLIENT LIST TYPE foo", error("ERR Unknown client type 'foo'")),
            ("CLIENT LIST TYPE replica", Reply::bulk("")),
            ("CLIENT REPLY foo", error("ERR syntax error")),
            ("WAIT 0 -1", error("ERR timeout is negative")),
            ("WAIT 0 x", error("ERR timeout is not an integer or out of range")),
            ("WAIT x 0", error("ERR value is not an integer or out of range")),
            ("COMMAND LIST FILTERBY PATTERN s?t", names(&["set"])),
            (
                "COMMAND LIST FILTERBY ACLCAT cluster",
                names(&["cluster", "readonly", "readwrite", "asking", "sentinel"]),
            ),
            ("COMMAND LIST FILTERBY MODULE none", names(&[])),
            ("COMMAND LIST FILTERBY PATTERN", error("ERR syntax error")),
        ],
    );
    client.send_raw(b"COMMAND INFO nosuch\r\n");
    let mut reply = [0; 9];
    std::io::Read::read_exact(&mut client.stream, &mut reply).unwrap();
    assert_eq!(&reply, b"*1\r\n$-1\r\n");
    let list = client.call("CLIENT LIST TYPE normal").string();
    for field in [" cmd=client|list ", " fd=", " sub=0 ", " multi=-1 ", " qbuf=", " omem=", " redir=-1 "] {
        assert!(list.contains(field), "{field} in {list}");
    }
    assert!(client.call("INFO cpu").string().starts_with("# CPU\r\nused_cpu_sys:"));
    assert!(client.call("INFO commandstats").string().contains("\r\ncmdstat_wait:calls=3,usec="));
    let usual = client.call("INFO").string();
    assert!(usual.contains("# CPU\r\n") && !usual.contains("cmdstat_"), "{usual}");
}

#[test]
fn tracking_info_has_the_form_of_redis_under_resp3() {
    let node = Node::start();
    let mut client = node.client();
    client.call("HELLO 3");
    let Reply::Map(info) = client.call("CLIENT TRACKINGINFO") else { panic!("RESP3 has maps") };
    assert_eq!(info[1], (Reply::bulk("redirect"), integer(-1)));
}

/// Also inside a transaction.
#[test]
fn replies_of_the_state_machine_have_the_types_of_resp3() {
    let node = Node::start();
    let mut client = node.client();
    client.call("HELLO 3");
    client.call("MSET a ohmytext b mynewtext");
    let reply = client.call("LCS a b IDX");
    assert!(matches!(&reply, Reply::Map(fields) if fields.len() == 2), "{reply:?}");
    for line in ["MULTI", "STRLEN a", "LCS a b IDX"] {
        client.call(line);
    }
    assert_eq!(client.call("EXEC"), Reply::Array(vec![integer(8), reply]));
}

/// `redis-cli` makes its hints of them.
#[test]
fn command_docs_have_the_subcommands() {
    let node = Node::start();
    let mut client = node.client();
    let field = |fields: Reply, name: &str| {
        let fields = fields.array();
        fields
            .chunks(2)
            .find(|pair| pair[0] == Reply::bulk(name))
            .unwrap_or_else(|| panic!("{name}: {fields:?}"))[1]
            .clone()
    };
    let all = field(field(client.call("COMMAND DOCS config"), "config"), "subcommands");
    let get = field(client.call("COMMAND DOCS CONFIG|GET"), "config|get");
    assert_eq!(field(all, "config|get"), get);
    assert_eq!(field(field(get, "arguments").array().remove(0), "name"), Reply::bulk("pattern"));
}

#[test]
fn a_wrong_subcommand_discards_its_transaction() {
    let node = Node::start();
    let mut client = node.client();
    for (wrong, error) in [
        ("CONFIG GET", "ERR wrong number of arguments for 'config|get' command"),
        ("OBJECT ENCODING", "ERR wrong number of arguments for 'object|encoding' command"),
        ("CLIENT foo", "ERR unknown subcommand 'foo'. Try CLIENT HELP."),
        ("MEMORY foo k", "ERR unknown subcommand 'foo'. Try MEMORY HELP."),
    ] {
        client.call("MULTI");
        assert_eq!(client.call("CLIENT GETNAME"), Reply::Simple("QUEUED".into()));
        assert_eq!(client.call(wrong), Reply::Error(error.into()));
        assert!(matches!(client.call("EXEC"), Reply::Error(error) if error.starts_with("EXECABORT")));
    }
}

#[test]
fn command_docs_have_the_arguments() {
    let node = Node::start();
    let mut client = node.client();
    client.call("HELLO 3");
    let Reply::Map(docs) = client.call("COMMAND DOCS set mget nosuch") else { panic!("RESP3 has maps") };
    let arguments = |index: usize| {
        let Reply::Map(fields) = &docs[index].1 else { panic!("{docs:?}") };
        fields.iter().find(|(name, _)| *name == Reply::bulk("arguments")).unwrap().1.clone().array()
    };
    let field = |argument: &Reply, name: &str| {
        let Reply::Map(fields) = argument else { panic!("{argument:?}") };
        fields.iter().find(|(field, _)| *field == Reply::bulk(name)).map(|(_, value)| value.clone())
    };
    assert_eq!((docs.len(), &docs[0].0), (2, &Reply::bulk("set")));
    let set = arguments(0);
    assert_eq!(field(&set[0], "type"), Some(Reply::bulk("key")));
    assert_eq!(field(&set[1], "name"), Some(Reply::bulk("value")));
    assert_eq!(field(&set[2], "type"), Some(Reply::bulk("oneof")));
    assert_eq!(field(&set[2], "flags"), Some(Reply::Array(vec![Reply::Simple("optional".into())])));
    assert_eq!(field(&set[3], "token"), Some(Reply::bulk("GET")));
    let mget = arguments(1);
    assert_eq!(field(&mget[0], "flags"), Some(Reply::Array(vec![Reply::Simple("multiple".into())])));
}
