//! The reads of a pipeline with writes are executed early, and answer as at their place in it.

use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::sim::network;
use fiber_runtime::time;
use kvserver::daemon::sim::Work;

use super::scenario;
use crate::client::{Client, Value};
use crate::cluster::{Cluster, Layout};
use crate::draw::{below, one_in, pick};
use crate::machine::{Machine, RESP_PORT};
use crate::{pace, trace};

const EARLY: &str = "a job has early reads";
const REPEATED: &str = "an early read is repeated";

/// Time for a request to reach the executor.
const ARRIVAL: Duration = Duration::from_millis(20);

/// All keys of one client have the prefix `#`.
const DATA: &str = "MSET #s 1 #t 2\nHSET #h f 1 g 2\nRPUSH #l a b\nZADD #z 1 a\nSADD #m a";
const READS: &str = "GET #s\nMGET #t #s #new\nEXISTS #new\nHGETALL #h\nHGET #h f\nLRANGE #l 0 -1\n\
    ZSCORE #z a\nSCARD #m\nSTRLEN #h\nTYPE #s\nEXPIRETIME #s";
const WRITES: [&str; 14] = [
    "SET #s other",
    "SET #new 1",
    "APPEND #s 1",
    "DEL #t #h #s",
    "MSET #t 3 #s 4",
    "COPY #t #s REPLACE",
    "HINCRBY #h f 1",
    "RPOPLPUSH #l #l",
    "ZINCRBY #z 1 a",
    "SREM #m a",
    "EXPIREAT #s 4000000000",
    "SORT #l ALPHA STORE #new",
    "MULTI\nINCR #t\nHDEL #h f\nEXEC",
    "SELECT 1\nSET #s elsewhere\nGET #s\nSELECT 0",
];

/// Runs `body` for the leader of `{a}`, for a follower, and for a node of each other shard.
fn at_each_node(shards: usize, body: impl Fn(&Cluster, &Arc<Machine>) + Sync) {
    scenario(Layout { shards, ..Layout::default() }, |cluster| {
        network::set_splits(false);
        let others = (1..shards).map(|shard| cluster.leader(shard));
        for node in [cluster.leader(0), cluster.followers(0).remove(0)].into_iter().chain(others) {
            // Shard 0 has all keys, and with shards only its cluster port flushes them.
            let port = if shards == 1 { RESP_PORT } else { RESP_PORT + 10_000 };
            assert_eq!(Client::connect_to(&cluster.leader(0), port).unwrap().call("FLUSHALL").text(), "OK");
            body(cluster, &node);
        }
    });
}

fn with_prefix(lines: &str) -> String {
    lines.replace('#', "{a}")
}

fn replies(client: &mut Client, lines: &str) -> Vec<Value> {
    lines.lines().map(|_| client.reply()).collect()
}

fn pipeline(client: &mut Client, lines: &str) -> Vec<Value> {
    client.send(lines);
    replies(client, lines)
}

fn one_by_one(client: &mut Client, lines: &str) -> Vec<Value> {
    lines.lines().map(|line| client.call(line)).collect()
}

#[test]
fn the_executor_repeats_only_the_reads_of_changed_keys() {
    at_each_node(2, |_, node| {
        let mut client = node.connect();
        client.call(&with_prefix(&format!("{DATA}\nEXPIRE #t 1000")));
        for (write, repeats) in [("SET #other 1", 0), ("MSET #other 1 #m 1", 1)] {
            let before = [EARLY, REPEATED].map(trace::count);
            pipeline(&mut client, &with_prefix(&format!("{READS}\n{write}\n{READS}")));
            assert_eq!([EARLY, REPEATED].map(trace::count), [before[0] + 1, before[1] + repeats], "{node}");
        }
    });
}

#[test]
fn random_pipelines_answer_as_their_commands_do_one_by_one() {
    at_each_node(2, |_, node| {
        let reads = Vec::from_iter(READS.lines());
        let mut client = node.connect();
        for round in 0..40 {
            let draw = |_| if one_in(4) { pick(&WRITES) } else { pick(&reads) };
            let lines = Vec::from_iter((0..5 + below(40)).map(draw)).join("\n");
            let [together, apart] = [pipeline, one_by_one].map(|send| {
                client.call(&with_prefix(&format!("DEL #h #l #z #m #new\n{DATA}")));
                send(&mut client, &with_prefix(&lines))
            });
            assert_eq!(together, apart, "{node}, round {round}: {lines}");
        }
    });
}

/// The holder's pipeline is executed and not applied, so the next holder reads early before it.
#[test]
fn the_next_holder_of_a_lock_reads_what_the_last_one_has_written() {
    let others = ["FLUSHDB", "SWAPDB 0 1", "EVAL \"redis.call('del', KEYS[1])\" 1 #s"];
    at_each_node(1, |cluster, node| {
        let leader = cluster.leader(0);
        let [mut last, mut next] = [&leader, node].map(Machine::connect);
        for write in WRITES.into_iter().chain(others) {
            last.call(&with_prefix(&format!("FLUSHALL\n{DATA}\nSET #lock last")));
            let before = pipeline(&mut last, &with_prefix(READS));
            // The executor notes written keys from the first job with early reads on.
            pipeline(&mut next, &with_prefix(&format!("SET #lock next NX\n{READS}")));
            let release = with_prefix(&format!("{write}\nDEL #lock"));
            let take = with_prefix(&format!("SET #lock next NX\n{READS}\nDEL #lock"));
            let repeated = trace::count(REPEATED);
            pace::hold(&leader, Some(|work| matches!(work, Work::Apply(_))));
            for (client, lines) in [(&mut last, &release), (&mut next, &take)] {
                client.send(lines);
                time::sleep(ARRIVAL);
            }
            pace::hold(&leader, None);
            replies(&mut last, &release);
            let seen = replies(&mut next, &take);
            let after = pipeline(&mut last, &with_prefix(READS));
            assert_eq!(seen[0].text(), "OK", "{node}: {write}");
            assert_eq!(seen[1..=after.len()], after, "{node}: {write}");
            assert!(before == after || trace::count(REPEATED) > repeated, "{node}: {write}");
        }
    });
}

#[test]
fn a_holder_reads_nothing_that_is_written_after_it_has_released_its_lock() {
    at_each_node(1, |cluster, node| {
        let leader = cluster.leader(0);
        let [mut last, mut next] = [node, &leader].map(Machine::connect);
        last.call("MSET data old lock last");
        let release = "GET data\n".repeat(4) + "DEL lock";
        pace::hold(&leader, Some(|work| matches!(work, Work::Apply(_))));
        last.send(&release);
        time::sleep(ARRIVAL);
        next.send("SET lock next NX\nSET data new");
        time::sleep(ARRIVAL);
        pace::hold(&leader, None);
        assert_eq!(next.reply().text(), "OK");
        assert_eq!(Value::Array(replies(&mut last, &release)).texts(), ["old"; 4], "{node}");
    });
}

#[test]
fn a_read_that_waits_for_the_executor_sees_the_time_of_its_place() {
    at_each_node(1, |cluster, node| {
        let leader = cluster.leader(0);
        let [mut first, mut client] = [&leader, node].map(Machine::connect);
        client.call("SET short 1 PX 300\nSET long 1 PX 9000\nHSET h f 1 g 2\nHPEXPIRE h 300 FIELDS 1 f");
        let lines = "INCR n\nGET short\nMGET long short\nHLEN h\nGET long\nPTTL long";
        pipeline(&mut client, lines);
        pace::hold(&leader, Some(|work| *work == Work::Execute));
        first.send("INCR n");
        time::sleep(ARRIVAL);
        client.send(lines);
        time::sleep(Duration::from_millis(400));
        pace::hold(&leader, None);
        let seen = replies(&mut client, lines);
        let one = Value::Text("1".to_owned());
        let both = Value::Array(vec![one.clone(), Value::Null]);
        assert_eq!(seen[..5], [Value::Integer(3), Value::Null, both, Value::Integer(1), one], "{node}");
        assert!(seen[5].number() <= 8600, "{node}: {seen:?}");
    });
}

#[test]
fn an_early_read_uses_its_key_at_its_place() {
    at_each_node(1, |_, node| {
        let mut client = node.connect();
        client.call("CONFIG SET maxmemory-policy allkeys-lru\nCONFIG SET maxmemory 100mb");
        client.call("MSET a 1 b 1");
        time::sleep(Duration::from_secs(30));
        let early = trace::count(EARLY);
        let lines =
            "OBJECT IDLETIME a\nGET a\nGET b\nGET c\nGET d\nSET x 1\nOBJECT IDLETIME a\nOBJECT IDLETIME b";
        let seen = pipeline(&mut client, lines);
        assert!(trace::count(EARLY) > early);
        assert_eq!(
            [0, 6, 7].map(|index| seen[index].number() > 10),
            [true, false, false],
            "{node}: {seen:?}"
        );
    });
}

#[test]
fn large_values_between_writes_keep_their_places() {
    at_each_node(1, |_, node| {
        let mut client = node.connect();
        let bytes = 3 << 20;
        client.call(&format!("SETRANGE large {} x", bytes - 1));
        let seen = pipeline(&mut client, &"GET large\nGET large\nAPPEND large y\n".repeat(3));
        for (appends, replies) in seen.chunks(3).enumerate() {
            let lengths = [replies[0].text().len(), replies[1].text().len(), replies[2].number() - 1];
            assert_eq!(lengths, [bytes + appends; 3], "{node}");
        }
    });
}
