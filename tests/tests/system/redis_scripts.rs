//! Runs identical scripts on `kvserver` and on Redis: the replies must have the same bytes, in
//! RESP2 and in RESP3.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use moon_tests::cluster::{Cluster, Options};

use crate::redis::Redis;

/// Redis 8.8 sends the line break of this error, which breaks the protocol.
const AS_IN_7_0: &str = r"error({err = 'X a\r\nb'})";

/// Returns the reply to each command, with escapes.
fn replies(address: SocketAddr, protocol: &str, commands: &[Vec<&str>]) -> Vec<String> {
    const END: &str = "end of the reply";
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let mut call = |words: &[&str]| {
        let encoded: String = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
        stream.write_all(format!("*{}\r\n{encoded}ECHO '{END}'\r\n", words.len()).as_bytes()).unwrap();
        let (mut reply, end) = (Vec::new(), format!("${}\r\n{END}\r\n", END.len()));
        while !reply.ends_with(end.as_bytes()) {
            let mut byte = [0];
            stream.read_exact(&mut byte).unwrap();
            reply.extend(byte);
        }
        reply[..reply.len() - end.len()].escape_ascii().to_string()
    };
    call(&["HELLO", protocol]);
    commands.iter().map(|words| call(words)).collect()
}

fn assert_same_replies(commands: &[Vec<&str>]) {
    let Some([redis, old]) = Redis::start_both() else { return };
    let cluster = Cluster::start(&Options::nodes(1));
    let mut differences = Vec::new();
    for protocol in ["2", "3"] {
        let found = replies(cluster.addresses(0).resp, protocol, commands);
        let [new, old] = [&redis, &old].map(|it| replies(it.address, protocol, commands));
        for ((command, found), (new, old)) in commands.iter().zip(found).zip(new.into_iter().zip(old)) {
            let expected = if command.contains(&AS_IN_7_0) { old } else { new };
            if found != expected {
                differences
                    .push(format!("RESP{protocol} {command:?}\n  kvserver: {found}\n  Redis:    {expected}"));
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn scripts_answer_as_in_redis() {
    let lines = include_str!("redis_scripts.txt").lines();
    let scripts = lines.filter(|line| !line.is_empty() && !line.starts_with("--"));
    assert_same_replies(&scripts.map(|script| vec!["EVAL", script, "0"]).collect::<Vec<_>>());
}

#[test]
fn headers_and_registrations_are_read_as_in_redis() {
    let load = |code| vec!["FUNCTION", "LOAD", code];
    assert_same_replies(&[
        vec!["EVAL", "#!lua flags=\"no-writes\"\nreturn redis.call('set', 'k', 1)", "0"],
        vec!["EVAL", "#!lua 'flags=no-writes,allow-stale'\nreturn 1", "0"],
        vec!["EVAL", "#!lua flags=\"no-writes\nreturn 1", "0"],
        vec!["EVAL", "#!lua FLAGS=no-writes\nreturn 1", "0"],
        load(
            "#!LUA NAME=l\nredis.register_function{FUNCTION_NAME='f', Callback=function() return 1 end, \
             FLAGS={'allow-stale', 'NO-WRITES', 'no-writes'}, Description=5}",
        ),
        vec!["FUNCTION", "LIST"],
        vec!["FCALL_RO", "f", "0"],
        load("#!lua name=x\nredis.register_function{[true]=1}"),
        load("#!lua name=x\nredis.register_function{other=1}"),
        load(
            "#!lua name=kept\nlocal call redis.register_function('kept', function(keys, arguments) \
             call = call or redis.call return call('echo', keys[1] .. arguments[1]) end)",
        ),
        vec!["FCALL", "kept", "1", "a", "b"],
        vec!["FCALL", "kept", "1", "c", "d"],
        vec!["FUNCTION", "FLUSH"],
    ]);
}
