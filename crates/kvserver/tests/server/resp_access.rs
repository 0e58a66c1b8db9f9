//! Clients of a node with a password.

use crate::support::{Node, Reply, request};

const NO_AUTH: &str = "NOAUTH Authentication required.";
const WRONG: &str = "WRONGPASS invalid username-password pair or user is disabled.";

fn ok() -> Reply {
    Reply::Simple("OK".to_owned())
}

fn node() -> Node {
    Node::with_settings("password=\"open sesame\"")
}

#[test]
fn a_client_needs_the_password_for_everything_but_greeting() {
    let node = node();
    let mut client = node.client();
    for command in ["GET k", "SET k v", "PING", "MULTI", "CLIENT LIST", "CONFIG GET *", "EXEC"] {
        assert!(client.call(command).error().contains(NO_AUTH), "{command}");
    }
    assert!(client.call("HELLO 3").error().starts_with("NOAUTH HELLO must be called"));
    assert_eq!(client.call("AUTH default nothing").error(), WRONG);
    client.send(&[b"AUTH", b"open sesame!"]);
    assert_eq!(client.reply().error(), WRONG);
    client.send(&[b"AUTH", b"open sesame"]);
    assert_eq!(client.reply(), ok());
    assert_eq!(client.call("SET k v"), ok());
    // A wrong one later changes nothing.
    assert_eq!(client.call("AUTH default nothing").error(), WRONG);
    assert_eq!(client.call("GET k"), Reply::bulk("v"));
    assert_eq!(
        client.call("ACL LIST").array(),
        [Reply::bulk(
            "user default on sanitize-payload #41ef4bb0b23661e66301aac36066912dac037827b4ae63a7b1165a5aa93ed4eb ~* &* +@all"
        )]
    );
    assert_eq!(client.call("RESET"), Reply::Simple("RESET".to_owned()));
    assert_eq!(client.call("GET k").error(), NO_AUTH);
    client.send(&[b"HELLO", b"3", b"AUTH", b"default", b"open sesame"]);
    assert!(matches!(client.reply(), Reply::Map(_)));
    assert_eq!(client.call("GET k"), Reply::bulk("v"));
}

#[test]
fn a_pipeline_may_begin_with_the_password() {
    let node = node();
    let mut client = node.client();
    let value = vec![b'x'; 100_000];
    let mut pipeline = request(&[b"AUTH", b"open sesame"]);
    pipeline.extend(request(&[b"SET", b"k", &value]));
    pipeline.extend(request(&[b"STRLEN", b"k"]));
    client.send_raw(&pipeline);
    assert_eq!([client.reply(), client.reply(), client.reply()], [ok(), ok(), Reply::Integer(100_000)]);
}

#[test]
fn a_stranger_cannot_fill_the_memory() {
    let node = node();
    for start in ["*11\r\n", "*2\r\n$4\r\nAUTH\r\n$16385\r\n"] {
        let mut client = node.client();
        client.send_raw(start.as_bytes());
        assert!(client.reply().error().starts_with("ERR Protocol error"), "{start:?}");
        assert!(client.is_at_end());
    }
}
