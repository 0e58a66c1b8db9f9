//! What the logs and errors of a cluster must not contain: passwords and values.
//!
//! The test sends them everywhere at the most talkative level: through all ports of all nodes, in
//! requests that succeed, fail and break the protocol, across a crash, and in conf files with
//! mistakes. Then it searches all that was written. An error reply to a Redis client may repeat the
//! words of that client, as in Redis.

use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::time::Duration;

use moon_testkit::program::server;
use moon_testkit::resp::Reply;
use moon_tests::cluster::{Cluster, Options, TIMEOUT};

const PASSWORD: &str = "p4ssw0rd-Qx7";
const VALUE: &str = "v4lue-Zk9";

/// Sends bytes to a port and reads until the node closes the connection.
fn send(at: SocketAddr, text: &str) {
    let mut stream = TcpStream::connect_timeout(&at, Duration::from_secs(5)).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
    // The node may close at any byte.
    let _ = stream.write_all(text.as_bytes()).and_then(|()| stream.shutdown(Shutdown::Write));
    let mut answer = [0; 4096];
    while matches!(stream.read(&mut answer), Ok(1..)) {}
}

/// Fails if a text contains a secret. Shows the line without it.
#[track_caller]
fn assert_clean(what: &str, text: &str) {
    for secret in [PASSWORD, VALUE] {
        let line = text.lines().find(|line| line.contains(secret));
        assert!(line.is_none(), "{what} shows a secret: {}", line.unwrap_or_default());
    }
}

fn output(command: &mut Command) -> String {
    let output = command.output().unwrap();
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

#[test]
fn logs_and_errors_show_neither_passwords_nor_values() {
    // A collector of traces that never answers: failures are logged, too.
    let collector = TcpListener::bind("127.0.0.1:0").unwrap();
    let options = Options::nodes(3)
        .set("log_level", "trace")
        .set("max_value_bytes", "1KiB")
        .set("traces_endpoint", format!("http://{}", collector.local_addr().unwrap()));
    let mut cluster = Cluster::start(&options);
    let leader = cluster.wait_for_leader();
    let long = VALUE.repeat(200);
    let commands: &[&[&str]] = &[
        &["ACL", "SETUSER", "alice", "on", &format!(">{PASSWORD}"), "~*", "+@all"],
        &["ACL", "SETUSER", "alice", "nonsense", &format!(">{PASSWORD}")],
        &["ACL", "SETUSER", "alice", &format!("!{PASSWORD}")],
        &["AUTH", "alice", &format!("{PASSWORD}-wrong")],
        &["AUTH", PASSWORD],
        &["HELLO", "3", "AUTH", "nobody", PASSWORD],
        &["CONFIG", "SET", "requirepass", PASSWORD],
        &["SET", "key", VALUE],
        &["SET", "key", VALUE, "NONSENSE"],
        &["SET", "key", &long],
        &["SETEX", "ends", "1", VALUE],
        &["INCR", "key"],
        &["APPEND", "key", VALUE],
        &[VALUE, PASSWORD],
        &["EVAL", "return redis.call('SET', KEYS[1], ARGV[1])", "1", "key", VALUE],
        &["EVAL", "error(ARGV[1])", "0", VALUE],
        &["EVAL", "return redis.call('SET', KEYS[1], ARGV[1], ARGV[1])", "1", "key", VALUE],
        &["MULTI"],
        &["SET", "key", VALUE],
        &["INCRBYFLOAT", "key", VALUE],
        &["EXEC"],
        &["AUTH", "alice", PASSWORD],
    ];
    for node in 0..3 {
        let mut client = cluster.client(node);
        for words in commands {
            let reply = client.call(words).unwrap();
            assert!(!matches!(&reply, Reply::Error(text) if text.starts_with("CLUSTERDOWN")), "{reply:?}");
        }
        let at = cluster.addresses(node);
        for port in [at.resp, at.http, at.rpc] {
            send(port, &format!("AUTH \"{PASSWORD}\r\n"));
            send(port, &format!("*2\r\n$4\r\nAUTH\r\n{PASSWORD}\r\n"));
            send(port, &format!("*-5\r\n{VALUE}\r\n"));
            send(
                port,
                &format!(
                    "GET /{VALUE}?p={PASSWORD} HTTP/1.1\r\nHost: test\r\nAuthorization: {PASSWORD}\r\n\r\n"
                ),
            );
            send(port, &format!("{PASSWORD} {VALUE}\r\n\r\n"));
        }
    }
    let kvctl = |words: &[&str]| {
        let text = output(Command::new(server()).arg("ctl").arg("-f").arg(cluster.conf()).args(words));
        assert_clean(&format!("kvctl {}", words[0]), &text);
    };
    kvctl(&["put", "key", VALUE]);
    kvctl(&["put", "key", &long]);
    kvctl(&["cas", "missing", VALUE, VALUE]);
    kvctl(&["incr", "key"]);
    let backup = cluster.data().join("backup");
    let backup = backup.to_str().unwrap();
    kvctl(&["backup", backup]);
    kvctl(&["restore", backup]);
    let mut damaged = fs::read(backup).unwrap();
    let place = damaged.windows(VALUE.len()).position(|part| part == VALUE.as_bytes()).unwrap();
    damaged[place - 1] ^= 1;
    fs::write(backup, damaged).unwrap();
    kvctl(&["restore", backup, "--users"]);

    // What a node says about its fibers, and what it says when it finds its data again.
    cluster.process(leader).signal("USR1");
    cluster.kill(leader);
    cluster.wait_for_leader();
    cluster.start_node(leader);
    cluster.wait_for_answer(leader);
    cluster.wait_for_agreement();
    (0..3).for_each(|node| cluster.process(node).signal("TERM"));
    for node in 0..3 {
        cluster.process(node).wait_for_end(TIMEOUT);
        let log = cluster.process(node).log();
        assert!(
            log.contains("TRACE") && log.contains("wrong password"),
            "node {node} logs too little: {log}"
        );
        assert_clean(&format!("the log of node {node}"), &log);
    }

    let conf = fs::read_to_string(cluster.conf()).unwrap();
    for line in [
        format!("password {PASSWORD}"),
        format!("password=\"{PASSWORD}"),
        format!("password={PASSWORD}\npassword={PASSWORD}"),
        format!("pasword={PASSWORD}"),
        format!("password={PASSWORD}\npassword_file=file"),
        format!("traces_endpoint=https://user:{PASSWORD}@collector"),
    ] {
        let path = cluster.data().join("wrong.conf");
        fs::write(&path, format!("{conf}{line}\n")).unwrap();
        let checked = Command::new(server()).arg("check").arg(&path).output().unwrap();
        assert!(!checked.status.success(), "{line} is taken");
        assert_clean(&format!("the error for {}", &line[..8]), &String::from_utf8_lossy(&checked.stderr));
    }
}
