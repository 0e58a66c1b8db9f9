//! Keys that expire, over a socket, on a clock that the test sets forward.

use std::sync::atomic::Ordering;

use crate::support::{Client, Node, Value};

fn ok() -> Value {
    Value::Simple("OK".into())
}

fn integer(value: i64) -> Value {
    Value::Integer(value)
}

/// Runs `(command, expected reply)` pairs in turn.
fn script(client: &mut Client, steps: &[(&str, Value)]) {
    for (line, expected) in steps {
        assert_eq!(client.call(line), *expected, "{line}");
    }
}

fn wait_seconds(node: &Node, seconds: u64) {
    node.backend.ahead.fetch_add(seconds * 1000, Ordering::Relaxed);
}

#[test]
fn a_key_ends_when_its_time_has_come() {
    let node = Node::start();
    let mut client = node.client();
    script(
        &mut client,
        &[
            ("SET session x EX 100", ok()),
            ("TTL session", integer(100)),
            ("SETEX other 200 y", ok()),
            ("PSETEX short 50000 z", ok()),
            ("SET lasting 1", ok()),
            ("TTL lasting", integer(-1)),
            ("TTL none", integer(-2)),
            ("DBSIZE", integer(4)),
        ],
    );
    wait_seconds(&node, 60);
    script(
        &mut client,
        &[
            ("GET short", Value::Null),
            ("EXISTS short session other", integer(2)),
            ("SETNX short new", integer(1)),
            ("TTL short", integer(-1)),
            ("GET session", Value::bulk("x")),
        ],
    );
    wait_seconds(&node, 60);
    script(
        &mut client,
        &[
            ("GET session", Value::Null),
            ("APPEND session abc", integer(3)),
            ("STRLEN other", integer(1)),
            ("DBSIZE", integer(4)),
        ],
    );
    wait_seconds(&node, 1000);
    let page = client.call("SCAN 0 COUNT 100").array()[1].clone().array();
    assert_eq!(page.len(), 3, "{page:?}");
    assert_eq!(client.call("KEYS o*"), Value::Array(vec![]));
}

/// As in Redis: what sets a whole value removes the deadline, what changes a part of it does not.
#[test]
fn a_deadline_stays_when_a_value_is_changed_and_goes_when_it_is_set() {
    let node = Node::start();
    let mut client = node.client();
    let changes = [
        ("APPEND k 1", true),
        ("INCR k", true),
        ("INCRBY k 5", true),
        ("GETEX k", true),
        ("SET k 5 KEEPTTL", true),
        ("SET k 5 XX", false),
        ("SET k 5", false),
        ("GETSET k 5", false),
        ("MSET k 5", false),
        ("CAS k 5 6", false),
        ("GETEX k PERSIST", false),
        ("PERSIST k", false),
    ];
    for (change, keeps) in changes {
        client.call("SET k 5 EX 100");
        assert!(!matches!(client.call(change), Value::Error(_)), "{change}");
        assert_eq!(client.call("TTL k"), integer(if keeps { 100 } else { -1 }), "{change}");
    }
}
