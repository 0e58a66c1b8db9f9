//! MULTI, EXEC, DISCARD and WATCH over a socket.

use crate::support::{Node, Reply};

fn ok() -> Reply {
    Reply::Simple("OK".into())
}

fn queued() -> Reply {
    Reply::Simple("QUEUED".into())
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
            assert!(matches!(reply, Reply::Error(_)));
            assert!(client.call("EXEC").error().starts_with("EXECABORT "));
            assert_eq!(client.call("MULTI"), ok());
            assert_eq!((client.call("SET a 1"), client.call("INCR a")), (queued(), queued()));
        } else {
            assert_eq!(reply, queued(), "{command}");
        }
    }
    assert_eq!(other.call("EXISTS a b"), Reply::Integer(0));
    let replies = client.call("EXEC").array();
    let not_an_integer = Reply::Error("ERR value is not an integer or out of range".into());
    let expected =
        [ok(), Reply::Integer(2), Reply::Simple("PONG".into()), Reply::bulk("2"), not_an_integer, ok(), ok()];
    assert_eq!(replies, expected, "a command that fails does not stop the others");
    assert_eq!(client.call("GET b"), Reply::bulk("2"), "the connection is in database 3 now");
    assert_eq!((other.call("GET a"), other.call("GET b")), (Reply::bulk("2"), Reply::NULL));
}

#[test]
fn discard_forgets_the_commands() {
    let node = Node::start();
    let mut client = node.client();
    client.send_raw(b"SET k 1\r\nMULTI\r\nDEL k\r\nDISCARD\r\nEXISTS k\r\nEXEC\r\nDISCARD\r\n");
    let replies: Vec<Reply> = (0..7).map(|_| client.reply()).collect();
    let error = |text: &str| Reply::Error(text.into());
    let expected = [
        ok(),
        ok(),
        queued(),
        ok(),
        Reply::Integer(1),
        error("ERR EXEC without MULTI"),
        error("ERR DISCARD without MULTI"),
    ];
    assert_eq!(replies, expected);
    // The end of the connection, too.
    client.call("MULTI");
    client.call("DEL k");
    assert_eq!(client.call("RESET"), Reply::Simple("RESET".into()));
    assert_eq!(client.call("GET k"), Reply::bulk("1"));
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
        assert!(!matches!(other.call(change), Reply::Error(_)), "{change}");
        client.send_raw(b"MULTI\r\nSET k mine\r\nEXEC\r\nGET k\r\n");
        let replies: Vec<Reply> = (0..4).map(|_| client.reply()).collect();
        let is_executed = matches!(change, "GET k" | "SET l 1");
        let expected = if is_executed { Reply::Array(vec![ok()]) } else { Reply::NULL };
        assert_eq!(replies[2], expected, "{change}");
        assert_eq!(replies[3] == Reply::bulk("mine"), is_executed, "{change}: {replies:?}");
    }
    // Also one that was set and removed again.
    client.call("WATCH new");
    other.call("SET new 1");
    other.call("DEL new");
    client.call("MULTI");
    assert_eq!(client.call("EXEC"), Reply::NULL);
    client.call("WATCH k");
    other.call("SET k 5");
    assert_eq!(client.call("UNWATCH"), ok());
    client.send_raw(b"MULTI\r\nGET k\r\nEXEC\r\n");
    assert_eq!((client.reply(), client.reply()), (ok(), queued()));
    assert_eq!(client.reply(), Reply::Array(vec![Reply::bulk("5")]));
    // The reply to a transaction that was stopped is a null array.
    client.call("WATCH k");
    other.call("SET k 6");
    client.call("MULTI");
    client.send_raw(b"EXEC\r\n");
    let mut reply = [0; 5];
    std::io::Read::read_exact(&mut client.stream, &mut reply).unwrap();
    assert_eq!(&reply, b"*-1\r\n");
}

#[test]
fn commands_behind_a_refused_transaction_work_on_the_database_before_it() {
    let node = Node::with_settings("max_value_bytes=1KiB\nmax_command_bytes=1KiB");
    let mut client = node.client();
    client.send_raw(b"SET gone 1\r\nSELECT 1\r\nSET kept 1\r\nSELECT 0\r\n");
    (0..4).for_each(|_| assert_eq!(client.reply(), ok()));
    // The listener queues both values, and the node refuses their sum.
    let set = format!("SET k {}\r\n", "x".repeat(600));
    client.send_raw(format!("MULTI\r\nSELECT 1\r\n{set}{set}EXEC\r\nFLUSHDB\r\n").as_bytes());
    assert_eq!([(); 4].map(|()| client.reply()), [ok(), queued(), queued(), queued()]);
    assert_eq!(
        client.reply().error(),
        "ERR command exceeds the maximum allowed size (max_command_bytes): split it, or use kvctl import"
    );
    assert_eq!(client.reply(), ok());
    assert_eq!(client.call("EXISTS gone"), Reply::Integer(0));
    assert_eq!(client.call("SELECT 1"), ok());
    assert_eq!(client.call("EXISTS kept"), Reply::Integer(1));
}

#[test]
fn watched_keys_have_a_limit_and_count_once() {
    let mut config = kv_listeners::resp::Config::default();
    config.limits.request_bytes = 1000;
    let node = Node::with(config);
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
    assert_eq!((client.call("MULTI"), client.call("EXEC")), (ok(), Reply::NULL));
}
