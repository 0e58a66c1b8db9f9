//! The Redis listener with clients that pipeline, send garbage, send slowly, stall, or are too
//! many.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use crate::support::{Client, Node, Reply, TIMEOUT, request, wait_until};
use kv_listeners::resp::{Config, Limits};

/// The batches with writes that the node has given to Raft.
const BATCHES: &str = "kv_raft_proposals_total";

#[test]
fn a_pipeline_is_one_batch_answered_in_order() {
    let node = Node::start();
    let mut client = node.client();
    let mut bytes = Vec::new();
    for number in 0..100 {
        let number = number.to_string();
        bytes.extend(request(&[b"SET", b"k", number.as_bytes()]));
        bytes.extend(request(&[b"GET", b"k"]));
        bytes.extend(request(&[b"ECHO", number.as_bytes()]));
        bytes.extend(b"FROB\r\n");
    }
    let before = node.metric(BATCHES);
    client.send_raw(&bytes);
    for number in 0..100 {
        let number = Reply::bulk(&number.to_string());
        assert_eq!(client.reply(), Reply::Simple("OK".into()));
        assert_eq!(client.reply(), number, "a read sees the write before it");
        assert_eq!(client.reply(), number);
        assert!(client.reply().error().starts_with("ERR unknown command 'FROB'"));
    }
    let batches = node.metric(BATCHES) - before;
    let requests = node.requests();
    assert_eq!(requests, 200, "local commands do not reach the node");
    assert!(batches < 50, "{batches} batches for one pipeline");
}

#[test]
fn a_batch_takes_what_the_socket_has_wherever_a_read_ends() {
    for (count, value_bytes) in [(400, 100), (48, 1000), (6, 9000)] {
        let node = Node::start();
        let mut client = node.client();
        let before = node.metric(BATCHES);
        // The socket takes one write of this size at once.
        client.send_raw(&request(&[b"SET", b"key", &vec![b'x'; value_bytes]]).repeat(count));
        (0..count).for_each(|_| assert_eq!(client.reply(), Reply::Simple("OK".into())));
        let batches = node.metric(BATCHES) - before;
        assert!(batches <= 2, "{batches} batches for {count} values of {value_bytes} bytes");
    }
}

#[test]
fn a_dialect_switched_in_a_pipeline_holds_from_there_on() {
    let node = Node::start();
    let mut client = node.client();
    client.send_raw(b"GET none\r\nHELLO 3\r\nGET none\r\nHELLO 2\r\nGET none\r\nQUIT\r\nPING\r\n");
    let mut text = String::new();
    client.stream.read_to_string(&mut text).unwrap();
    assert!(text.starts_with("$-1\r\n%7\r\n"), "{text:?}");
    assert!(text.contains("\r\n_\r\n*14\r\n"), "{text:?}");
    assert!(text.ends_with("$-1\r\n+OK\r\n"), "nothing is answered after QUIT: {text:?}");
}

#[test]
fn requests_split_at_every_byte_are_answered() {
    let node = Node::start();
    let mut client = node.client();
    client.stream.get_mut().set_nodelay(true).unwrap();
    let bytes = [&request(&[b"SET", b"key", b"value"])[..], b"get key\r\n", &request(&[b"PING"])].concat();
    for byte in bytes {
        client.send_raw(&[byte]);
    }
    assert_eq!(client.reply(), Reply::Simple("OK".into()));
    assert_eq!(client.reply(), Reply::bulk("value"));
    assert_eq!(client.reply(), Reply::Simple("PONG".into()));
}

#[test]
fn garbage_is_refused_and_disconnected_and_others_are_served() {
    let node = Node::start();
    let limits = Limits::default();
    let long = "x".repeat(limits.inline_bytes + 1);
    for (bytes, expected) in [
        (&b"*x\r\n"[..], "ERR Protocol error: invalid multibulk length"),
        (b"*9999999\r\n", "ERR Protocol error: invalid multibulk length"),
        (b"*1\r\n!\r\n", "ERR Protocol error: expected '$', got '!'"),
        (b"*1\r\n$-5\r\n", "ERR Protocol error: invalid bulk length"),
        (b"*1\r\n$999999999999\r\n", "ERR Protocol error: invalid bulk length"),
        (b"*1\r\n$1\r\nabc", "ERR Protocol error: bulk string is not terminated by CRLF"),
        (b"set \"a\r\n", "ERR Protocol error: unbalanced quotes in request"),
        (long.as_bytes(), "ERR Protocol error: too big inline request"),
    ] {
        let mut client = node.client();
        client.send_raw(b"PING\r\n");
        client.send_raw(bytes);
        assert_eq!(client.reply(), Reply::Simple("PONG".into()), "what came before is answered");
        assert_eq!(client.reply().error(), expected);
        assert!(client.is_at_end());
    }
    assert_eq!(node.client().call("PING"), Reply::Simple("PONG".into()));
}

#[test]
fn a_browser_is_disconnected_without_executing_its_body() {
    let node = Node::start();
    let mut client = node.client();
    client.send_raw(b"POST / HTTP/1.1\r\nHost: a\r\n\r\nSET a 1\r\n");
    assert!(client.is_at_end());
    assert_eq!(node.client().call("GET a"), Reply::NULL);
}

#[test]
fn a_value_of_many_megabytes_arrives_whole() {
    let node = Node::with_settings("max_value_bytes=12MiB");
    let mut client = node.client();
    let value: Vec<u8> = (0..10 * 1024 * 1024_u32).map(|index| (index >> 10) as u8 ^ index as u8).collect();
    client.send(&[b"SET", b"big", &value]);
    assert_eq!(client.reply(), Reply::Simple("OK".into()));
    client.send(&[b"GET", b"big"]);
    assert!(client.reply() == Reply::Bulk(Some(value)));
}

/// Client libraries send a pipeline whole before they read its first reply.
#[test]
fn a_pipeline_is_taken_whole_though_its_first_replies_wait() {
    let node = Node::start();
    let mut client = node.client();
    let value = |round: u8| vec![round; 1024 * 1024];
    client.send(&[b"SET", b"v", &value(0)]);
    assert_eq!(client.reply(), Reply::Simple("OK".into()));
    // More than the kernel keeps for a client that does not read, in both directions.
    for round in 1..=32 {
        client.send(&[b"GET", b"v"]);
        client.send(&[b"SET", b"v", &value(round)]);
    }
    client.send(&[b"GET", b"v"]);
    for round in 1..=32 {
        assert!(client.reply() == Reply::Bulk(Some(value(round - 1))), "round {round}");
        assert_eq!(client.reply(), Reply::Simple("OK".into()));
    }
    assert!(client.reply() == Reply::Bulk(Some(value(32))));
    assert_eq!(client.call("PING"), Reply::Simple("PONG".into()), "the connection goes on");
    wait_until("the memory is free", || node.metric("kv_client_backlog_bytes") == 0);
}

/// Sends `GET big` and large `SET`s until far more waits than the limits allow, then reads what
/// came of it.
fn send_too_much(node: &Node) -> (usize, Reply) {
    let mut client = node.client();
    for _ in 0..64 {
        client.send(&[b"GET", b"big"]);
    }
    for _ in 0..32 {
        client.send(&[b"SET", b"other", &vec![1; 1024 * 1024]]);
    }
    let mut replies = 0;
    loop {
        match client.reply() {
            Reply::Bulk(Some(value)) => assert_eq!(value.len(), 1024 * 1024),
            error @ Reply::Error(_) => {
                assert!(client.is_at_end(), "nothing follows the error");
                return (replies, error);
            }
            other => panic!("{other:?}"),
        }
        replies += 1;
    }
}

#[test]
fn a_client_with_too_much_waiting_gets_its_replies_so_far_and_the_limits_name() {
    let limit = 8 * 1024 * 1024;
    for (config, name) in [
        (Config { max_client_backlog_bytes: limit, ..Config::default() }, "max_client_backlog_bytes"),
        (Config { max_backlog_bytes: limit, ..Config::default() }, "max_backlog_bytes"),
    ] {
        let node = Node::with(config);
        let mut writer = node.client();
        writer.send(&[b"SET", b"big", &vec![7; 1024 * 1024]]);
        assert_eq!(writer.reply(), Reply::Simple("OK".into()));
        let (replies, error) = send_too_much(&node);
        assert!(error.error().contains(&format!("{name} ({limit})")), "{error:?}");
        assert!(replies > 0, "what was executed is answered");
        assert_eq!(writer.call("GET other"), Reply::NULL, "what comes after the limit is not executed");
        assert_eq!(writer.call("PING"), Reply::Simple("PONG".into()));
    }
}

/// Redis takes arguments of up to 512 MiB. Clients see an error only if they can send the request
/// to its end.
#[test]
fn a_request_too_large_to_keep_gets_an_error_and_the_connection_goes_on() {
    let limits = Limits {
        arguments: 100,
        bulk_bytes: 1024 * 1024,
        request_bytes: 2 * 1024 * 1024,
        ..Limits::default()
    };
    let node = Node::with(Config { limits, ..Config::default() });
    let mut client = node.client();
    let long = vec![b'x'; 40 * 1024 * 1024];
    let half = vec![b'x'; 1024 * 1024];
    client.send(&[b"SET", b"k", &long]);
    client.send(&[b"SET", b"k", b"small"]);
    client.send(&vec![&b"MSET"[..]; 70_001]);
    client.send(&[b"MSET", b"k", &half, b"l", &half]);
    client.send(&[b"GET", b"k"]);
    assert_eq!(client.reply().error(), "ERR value exceeds the maximum allowed size (max_value_bytes)");
    assert_eq!(client.reply(), Reply::Simple("OK".into()));
    assert_eq!(client.reply().error(), "ERR command names too many keys");
    assert_eq!(
        client.reply().error(),
        "ERR command exceeds the maximum allowed size (max_command_bytes): split it, or use kvctl import"
    );
    assert_eq!(client.reply(), Reply::bulk("small"));
}

#[test]
fn a_client_that_never_reads_is_cut_off() {
    // Whether it passes the limit of what may wait or not.
    for max_client_backlog_bytes in [Config::default().max_client_backlog_bytes, 1024 * 1024] {
        cut_off_a_client_that_never_reads(max_client_backlog_bytes);
    }
}

fn cut_off_a_client_that_never_reads(max_client_backlog_bytes: usize) {
    let node = Node::with(Config {
        write_timeout: Duration::from_millis(300),
        min_bytes_per_second: 10 * 1024 * 1024,
        max_client_backlog_bytes,
        ..Config::default()
    });
    let mut writer = node.client();
    let value = vec![7; 1024 * 1024];
    writer.send(&[b"SET", b"big", &value]);
    assert_eq!(writer.reply(), Reply::Simple("OK".into()));

    let mut deaf = TcpStream::connect(node.resp).unwrap();
    deaf.set_write_timeout(Some(Duration::from_millis(100))).unwrap();
    let asks = request(&[b"GET", b"big"]).repeat(1000);
    let before = node.requests();
    let start = Instant::now();
    // Goes on asking without reading until the server cuts it off.
    loop {
        match deaf.write(&asks) {
            Ok(_) => {}
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {}
            Err(_) => break,
        }
        assert!(start.elapsed() < TIMEOUT, "not cut off");
    }
    let executed = node.requests() - before;
    assert!(executed <= 2 * 1024, "{executed} requests executed for a client that reads none");
    assert_eq!(node.client().call("PING"), Reply::Simple("PONG".into()));
}

#[test]
fn a_request_that_does_not_go_on_is_cut_off_and_idle_clients_are_not() {
    let node = Node::with(Config { partial_timeout: Duration::from_millis(200), ..Config::default() });
    let mut idle = node.client();
    let mut slow = node.client();
    slow.send_raw(b"*2\r\n$3\r\nGET\r\n$1");
    assert!(slow.is_at_end(), "cut off");
    assert_eq!(idle.call("PING"), Reply::Simple("PONG".into()));
}

#[test]
fn idle_clients_are_disconnected_if_wanted() {
    let config = Config { idle_timeout: Some(Duration::from_millis(100)), ..Config::default() };
    // The request is there before the timeout begins.
    let (_node, mut client) = Node::after(config, |address| {
        let mut client = Client::connect(address);
        client.send(&[b"PING"]);
        client
    });
    assert_eq!(client.reply(), Reply::Simple("PONG".into()));
    assert!(client.is_at_end());
}

#[test]
fn the_client_too_many_gets_an_error() {
    let node = Node::with(Config { max_clients: 3, ..Config::default() });
    let mut clients: Vec<Client> = (0..3).map(|_| node.client()).collect();
    for client in &mut clients {
        assert_eq!(client.call("PING"), Reply::Simple("PONG".into()));
    }
    let mut refused = node.client();
    assert_eq!(refused.reply().error(), "ERR max number of clients reached");
    assert!(refused.is_at_end());
    drop(clients.pop());
    // The place is free as soon as the server has noticed.
    wait_until("the place is free again", || {
        let mut client = node.client();
        client.stream.get_mut().write_all(b"PING\r\n").is_ok()
            && matches!(client.stream.read(&mut [0; 7]), Ok(7))
    });
}

#[test]
fn shutdown_ends_idle_clients_and_accepts_no_more() {
    let node = Node::with(Config::default());
    let mut clients: Vec<Client> = (0..10).map(|_| node.client()).collect();
    for client in &mut clients {
        assert_eq!(client.call("PING"), Reply::Simple("PONG".into()));
    }
    let handle = node.listener.clone().unwrap();
    let shutdown = node.runtime.spawn(move || handle.shutdown(TIMEOUT * 100));
    wait_until("the shutdown ends without its grace period", || shutdown.is_finished());
    shutdown.join().unwrap();
    for client in &mut clients {
        assert!(client.is_at_end());
    }
    wait_until("no client is accepted", || match TcpStream::connect(node.resp) {
        Err(_) => true,
        Ok(mut stream) => {
            stream.set_read_timeout(Some(TIMEOUT)).unwrap();
            !matches!(stream.read(&mut [0]), Ok(1))
        }
    });
}

#[test]
fn many_clients_at_once_get_their_own_replies() {
    let node = Node::start();
    std::thread::scope(|scope| {
        for thread in 0..8 {
            let node = &node;
            scope.spawn(move || {
                let mut client = node.client();
                for round in 0..200 {
                    let key = format!("k{thread}");
                    let value = format!("v{thread}.{round}");
                    client.send(&[b"SET", key.as_bytes(), value.as_bytes()]);
                    client.send(&[b"GET", key.as_bytes()]);
                    assert_eq!(client.reply(), Reply::Simple("OK".into()));
                    assert_eq!(client.reply(), Reply::bulk(&value));
                }
            });
        }
    });
}
