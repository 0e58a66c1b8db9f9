//! Users at one node: what each client may do, however it sends a command.

use crate::support::{Client, Node, Reply, request};

const NO_KEY: &str = "NOPERM No permissions to access a key";

fn ok() -> Reply {
    Reply::Simple("OK".to_owned())
}

#[track_caller]
pub(crate) fn do_all(client: &mut Client, lines: &[&str]) {
    lines.iter().for_each(|line| assert_eq!(client.call(line), ok(), "{line}"));
}

/// A client that is the user `app` with these rules.
fn app(node: &Node, rules: &str) -> Client {
    do_all(&mut node.client(), &[&format!("ACL SETUSER app on >pw {rules}")]);
    let mut client = node.client();
    do_all(&mut client, &["AUTH app pw"]);
    client
}

#[test]
fn rights_hold_in_pipelines_and_transactions() {
    let node = Node::start();
    let mut client = app(&node, "~app:* +@all -@dangerous");
    let commands: [&[&[u8]]; 5] = [
        &[b"SET", b"app:a", b"1"],
        &[b"SET", b"b", b"1"],
        &[b"MGET", b"app:a", b"b"],
        &[b"KEYS", b"*"],
        &[b"GET", b"app:a"],
    ];
    client.send_raw(&commands.iter().flat_map(|words| request(words)).collect::<Vec<u8>>());
    assert_eq!(client.reply(), ok());
    assert_eq!(client.reply().error(), NO_KEY);
    assert_eq!(client.reply().error(), NO_KEY);
    assert_eq!(client.reply().error(), "NOPERM User app has no permissions to run the 'keys' command");
    assert_eq!(client.reply(), Reply::bulk("1"));

    do_all(&mut client, &["MULTI"]);
    assert_eq!(client.call("SET b 1").error(), NO_KEY);
    assert_eq!(client.call("EXEC").error(), "EXECABORT Transaction discarded because of previous errors.");
    let queued = Reply::Simple("QUEUED".to_owned());
    do_all(&mut client, &["MULTI"]);
    assert_eq!([client.call("SET app:a 2"), client.call("PING")], [queued.clone(), queued]);
    do_all(&mut node.client(), &["ACL SETUSER app -set"]);
    let replies = client.call("EXEC").array();
    assert!(replies[0].error().starts_with("NOPERM ACLs rules changed between the moment"), "{replies:?}");
    assert_eq!(replies[1], Reply::Simple("PONG".to_owned()));
    assert_eq!(client.call("GET app:a"), Reply::bulk("1"));
}

#[test]
fn changes_reach_clients_that_are_connected() {
    let node = Node::start();
    let mut admin = node.client();
    let mut client = app(&node, "allkeys +@all");
    assert!(client.call("CLIENT INFO").string().contains(" user=app "));
    do_all(&mut admin, &["ACL SETUSER app off"]);
    do_all(&mut client, &["SET k v"]);
    assert!(node.client().call("AUTH app pw").error().starts_with("WRONGPASS "));
    let mut second = node.client();
    do_all(&mut admin, &["ACL SETUSER app on"]);
    do_all(&mut second, &["AUTH app pw"]);
    assert_eq!(admin.call("CLIENT KILL USER app"), Reply::Integer(2));
    assert!(client.is_at_end() && second.is_at_end());

    let mut client = app(&node, "allkeys +@all");
    assert_eq!(admin.call("ACL DELUSER app nobody"), Reply::Integer(1));
    assert!(client.is_at_end(), "its user is gone");
    let mut own = app(&node, "allkeys +@all");
    assert_eq!(own.call("ACL DELUSER app"), Reply::Integer(1));
    assert!(own.is_at_end());
}

#[test]
fn the_user_default_can_be_turned_off() {
    let node = Node::start();
    let mut admin = app(&node, "allkeys +@all");
    let mut before = node.client();
    do_all(&mut before, &["SET k v"]);
    do_all(&mut admin, &["ACL SETUSER default off"]);
    assert_eq!(before.call("GET k"), Reply::bulk("v"), "as in Redis, it was connected before");
    let mut after = node.client();
    assert_eq!(after.call("GET k").error(), "NOAUTH Authentication required.");
    assert!(after.call("HELLO 3").error().starts_with("NOAUTH "));
    assert!(after.call("AUTH default x").error().starts_with("WRONGPASS "));
    do_all(&mut after, &["AUTH app pw"]);
    assert_eq!(after.call("ACL WHOAMI"), Reply::bulk("app"));
    assert_eq!(after.call("RESET"), Reply::Simple("RESET".to_owned()));
    assert_eq!(after.call("GET k").error(), "NOAUTH Authentication required.");
}

/// Functions and users are keys of the last database.
#[test]
fn clients_do_not_reach_the_keys_of_the_server() {
    let node = Node::start();
    let mut client = app(&node, "allkeys +@all");
    do_all(&mut client, &["SELECT 15"]);
    let key = b"\xffmoon\xffusers";
    for words in
        [&[b"GET", &key[..]][..], &[b"SET", key, b"x"], &[b"RENAME", b"k", key], &[b"DEL", b"k", key]]
    {
        client.send(words);
        assert_eq!(client.reply().error(), "NOPERM this key belongs to the server", "{words:?}");
    }
    do_all(&mut client, &["MULTI"]);
    client.send(&[b"DEL", key]);
    assert_eq!(client.reply().error(), "NOPERM this key belongs to the server");
    assert!(client.call("EXEC").error().starts_with("EXECABORT "));
    do_all(&mut client, &["SELECT 0"]);
    client.send(&[b"SET", key, b"x"]);
    assert_eq!(client.reply(), ok(), "other databases have no such keys");
    client.send(&[b"MOVE", key, b"15"]);
    assert_eq!(client.reply().error(), "NOPERM this key belongs to the server");
    // The database is chosen when the transaction is executed.
    do_all(&mut client, &["MULTI"]);
    client.call("SELECT 15");
    client.send(&[b"DEL", key]);
    assert_eq!(client.reply(), Reply::Simple("QUEUED".to_owned()));
    let replies = client.call("EXEC").array();
    assert_eq!(replies[1].error(), "NOPERM this key belongs to the server");
    do_all(&mut client, &["FLUSHALL", "SELECT 15"]);
    client.send(&[b"KEYS", b"\\\xffmoon\xff*"]);
    assert_eq!(client.reply(), Reply::Array(vec![]));
    assert_eq!(client.call("ACL USERS").array().len(), 2);
}

#[test]
fn refused_requests_are_listed_without_passwords() {
    let node = Node::start();
    let mut client = app(&node, "~a +get +acl");
    for _ in 0..2 {
        client.call("GET b");
    }
    client.call("SET a 1");
    client.call("AUTH app wrong-password");
    let entries = client.call("ACL LOG").array();
    let field = |entry: &Reply, name: &str| {
        let fields = entry.clone().array();
        let index = fields.iter().position(|field| *field == Reply::bulk(name)).unwrap();
        fields[index + 1].clone()
    };
    let seen: Vec<[Reply; 4]> = entries
        .iter()
        .map(|entry| ["reason", "object", "username", "count"].map(|name| field(entry, name)))
        .collect();
    let expected = [("auth", "AUTH", 1), ("command", "set", 1), ("key", "b", 2)];
    let expected = expected.map(|(reason, object, count)| {
        [Reply::bulk(reason), Reply::bulk(object), Reply::bulk("app"), Reply::Integer(count)]
    });
    assert_eq!(seen, expected);
    assert!(!format!("{entries:?}").contains("wrong-password"));
    do_all(&mut client, &["ACL LOG RESET"]);
    assert_eq!(client.call("ACL LOG"), Reply::Array(vec![]));
}

#[test]
fn two_changes_at_the_same_time_are_both_made() {
    const CLIENTS: usize = 4;
    let node = Node::start();
    std::thread::scope(|scope| {
        for number in 0..CLIENTS {
            let mut client = node.client();
            scope.spawn(move || {
                for user in 0..5 {
                    do_all(&mut client, &[&format!("ACL SETUSER user{number}-{user} on >x ~*")]);
                }
            });
        }
    });
    assert_eq!(node.client().call("ACL USERS").array().len(), 5 * CLIENTS + 1);
}

/// They would take effect although a watched key has changed.
#[test]
fn transactions_do_not_change_users() {
    let node = Node::start();
    let mut client = node.client();
    for line in ["ACL SETUSER x on", "acl deluser x"] {
        do_all(&mut client, &["MULTI"]);
        assert!(client.call(line).error().contains("not allowed in transactions"));
        assert!(client.call("EXEC").error().starts_with("EXECABORT "));
    }
    assert_eq!(client.call("ACL USERS"), Reply::Array(vec![Reply::bulk("default")]));
}
