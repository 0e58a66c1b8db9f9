//! MULTI, EXEC, DISCARD and WATCH over a socket.

use std::sync::atomic::Ordering;

use crate::support::{Node, Value};

fn ok() -> Value {
    Value::Simple("OK".into())
}

fn queued() -> Value {
    Value::Simple("QUEUED".into())
}

#[test]
fn a_transaction_is_executed_as_one_at_exec() {
    let node = Node::start();
    let mut client = node.client();
    let mut other = node.client();
    assert_eq!(client.call("MULTI"), ok());
    for command in ["SET a 1", "INCR a", "LPUSHX", "PING", "GET a", "INCRBY a x", "SELECT 3", "SET b 2"] {
        let reply = client.call(command);
        if command == "LPUSHX" {
            assert!(matches!(reply, Value::Error(_)));
            assert!(client.call("EXEC").error().starts_with("EXECABORT "));
            assert_eq!(client.call("MULTI"), ok());
            assert_eq!((client.call("SET a 1"), client.call("INCR a")), (queued(), queued()));
        } else {
            assert_eq!(reply, queued(), "{command}");
        }
    }
    assert_eq!(other.call("EXISTS a b"), Value::Integer(0));
    let replies = client.call("EXEC").array();
    let not_an_integer = Value::Error("ERR value is not an integer or out of range".into());
    let expected =
        [ok(), Value::Integer(2), Value::Simple("PONG".into()), Value::bulk("2"), not_an_integer, ok(), ok()];
    assert_eq!(replies, expected, "a command that fails does not stop the others");
    assert_eq!(client.call("GET b"), Value::bulk("2"), "the connection is in database 3 now");
    assert_eq!((other.call("GET a"), other.call("GET b")), (Value::bulk("2"), Value::Null));
}

#[test]
fn discard_forgets_the_commands() {
    let node = Node::start();
    let mut client = node.client();
    client.send_raw(b"SET k 1\r\nMULTI\r\nDEL k\r\nDISCARD\r\nEXISTS k\r\nEXEC\r\nDISCARD\r\n");
    let replies: Vec<Value> = (0..7).map(|_| client.reply()).collect();
    let error = |text: &str| Value::Error(text.into());
    let expected = [
        ok(),
        ok(),
        queued(),
        ok(),
        Value::Integer(1),
        error("ERR EXEC without MULTI"),
        error("ERR DISCARD without MULTI"),
    ];
    assert_eq!(replies, expected);
    // The end of the connection, too.
    client.call("MULTI");
    client.call("DEL k");
    assert_eq!(client.call("RESET"), Value::Simple("RESET".into()));
    assert_eq!(client.call("GET k"), Value::bulk("1"));
}

#[test]
fn a_watched_key_that_has_changed_stops_the_transaction() {
    let node = Node::start();
    let mut client = node.client();
    let mut other = node.client();
    let changes =
        ["SET k 2", "APPEND k x", "DEL k", "EXPIRE k 100", "FLUSHALL", "RENAME k l", "GET k", "SET l 1"];
    for change in changes {
        client.call("SET k 1");
        assert_eq!(client.call("WATCH k none"), ok());
        assert!(!matches!(other.call(change), Value::Error(_)), "{change}");
        client.send_raw(b"MULTI\r\nSET k mine\r\nEXEC\r\nGET k\r\n");
        let replies: Vec<Value> = (0..4).map(|_| client.reply()).collect();
        let is_executed = matches!(change, "GET k" | "SET l 1");
        let expected = if is_executed { Value::Array(vec![ok()]) } else { Value::Null };
        assert_eq!(replies[2], expected, "{change}");
        assert_eq!(replies[3] == Value::bulk("mine"), is_executed, "{change}: {replies:?}");
    }
    // Also one that was set and removed again.
    client.call("WATCH new");
    other.call("SET new 1");
    other.call("DEL new");
    client.call("MULTI");
    assert_eq!(client.call("EXEC"), Value::Null);
    client.call("WATCH k");
    other.call("SET k 5");
    assert_eq!(client.call("UNWATCH"), ok());
    client.send_raw(b"MULTI\r\nGET k\r\nEXEC\r\n");
    assert_eq!((client.reply(), client.reply()), (ok(), queued()));
    assert_eq!(client.reply(), Value::Array(vec![Value::bulk("5")]));
    // The reply to a transaction that was stopped is a null array.
    client.call("WATCH k");
    other.call("SET k 6");
    client.call("MULTI");
    client.send_raw(b"EXEC\r\n");
    let mut reply = [0; 5];
    std::io::Read::read_exact(&mut client.stream, &mut reply).unwrap();
    assert_eq!(&reply, b"*-1\r\n");
}

/// A node that recovers does not know yet that another member runs the first release.
#[test]
fn a_command_never_falls_back_to_database_0() {
    let node = Node::start();
    let mut client = node.client();
    let mut other = node.client();
    assert_eq!(other.call("SET k 0"), ok());
    assert_eq!(client.call("SELECT 5"), ok());
    node.backend.refuses_programs.store(true, Ordering::Relaxed);
    for command in ["SET k 5", "GET k", "DEL k", "SCAN 0", "DBSIZE"] {
        assert_eq!(client.call(command).error(), "ERR a member is too old", "{command}");
    }
    assert_eq!(other.call("GET k"), Value::bulk("0"));
}

#[test]
fn commands_behind_a_refused_transaction_work_on_the_database_before_it() {
    let node = Node::start();
    let mut client = node.client();
    client.send_raw(b"SET gone 1\r\nSELECT 1\r\nSET kept 1\r\nSELECT 0\r\n");
    (0..4).for_each(|_| assert_eq!(client.reply(), ok()));
    client.send_raw(b"MULTI\r\nSELECT 1\r\nSET fate:refused x\r\nEXEC\r\nFLUSHDB\r\n");
    assert_eq!([(); 3].map(|()| client.reply()), [ok(), queued(), queued()]);
    assert_eq!(client.reply().error(), "ERR the test wants it");
    assert_eq!(client.reply(), ok());
    assert_eq!(client.call("EXISTS gone"), Value::Integer(0));
    assert_eq!(client.call("SELECT 1"), ok());
    assert_eq!(client.call("EXISTS kept"), Value::Integer(1));
}

#[test]
fn watched_keys_have_a_limit_and_count_once() {
    let mut config = kvserver::resp::Config::default();
    config.limits.request_bytes = 1000;
    let node = Node::with(config, kvserver::http::Config::default());
    let mut client = node.client();
    let mut other = node.client();
    (0..100).for_each(|_| assert_eq!(client.call("WATCH k"), ok()));
    let refused =
        (0..100).map(|number| client.call(&format!("WATCH key{number}"))).find(|reply| *reply != ok());
    assert_eq!(refused.unwrap().error(), "ERR the watched keys exceed the maximum allowed size");
    assert_eq!(client.call("WATCH k"), ok());
    // What the client has seen first counts.
    assert_eq!((client.call("UNWATCH"), client.call("WATCH k")), (ok(), ok()));
    other.call("SET k 1");
    assert_eq!(client.call("WATCH k"), ok());
    assert_eq!((client.call("MULTI"), client.call("EXEC")), (ok(), Value::Null));
}

#[test]
fn a_transaction_is_not_executed_after_its_watch_has_failed() {
    let node = Node::start();
    let mut client = node.client();
    let execute = |client: &mut crate::support::Client| {
        assert_eq!((client.call("MULTI"), client.call("SET k mine")), (ok(), queued()));
        client.call("EXEC")
    };
    // A node that is behind fails earlier, when it checks the rights.
    for is_behind in [false, true] {
        node.backend.is_behind.store(is_behind, Ordering::Relaxed);
        node.backend.leaderless.store(true, Ordering::Relaxed);
        assert!(client.call("WATCH k").error().starts_with("CLUSTERDOWN "));
        node.backend.leaderless.store(false, Ordering::Relaxed);
        assert!(execute(&mut client).error().starts_with("EXECABORT "));
        assert_eq!(execute(&mut client), Value::Array(vec![ok()]), "the next transaction is a new one");
    }
    assert!(matches!(client.call(&format!("WATCH {}", "k".repeat(100_000))), Value::Error(_)));
    assert!(execute(&mut client).error().starts_with("EXECABORT "));
    assert!(matches!(client.call("WATCH fate:refused"), Value::Error(_)));
    assert_eq!(client.call("UNWATCH"), ok());
    assert_eq!(execute(&mut client), Value::Array(vec![ok()]));
}
