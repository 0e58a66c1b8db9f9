//! The members of a cluster of real processes change while clients write.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kv_client::{BlockingClerk, ClerkConfig};

use super::*;

/// Counts as fast as it gets answers, until it is asked to stop. Returns the last number and the
/// longest time for one.
fn count(stop: &AtomicBool, mut next: impl FnMut() -> i64) -> (i64, Duration) {
    let mut last = 0;
    let mut longest = Duration::ZERO;
    while !stop.load(Ordering::SeqCst) {
        let start = Instant::now();
        let number = next();
        longest = longest.max(start.elapsed());
        assert_eq!(number, last + 1, "each increment counts once");
        last = number;
    }
    (last, longest)
}

/// One node becomes three, then five, then three, and then all of them are replaced by new ones. A
/// Redis client stays with the first node, which is no member in the end; a clerk knows all nodes.
#[test]
fn no_write_fails_while_all_members_change() {
    // A stall of a busy machine must not end a leader: what it has not answered then fails with an
    // unknown outcome.
    let (first, ports) = Fixture::with_listeners("election_ms=3000\n");
    let others = Fixture::new(7, "");
    let own: String = std::fs::read_to_string(first.conf()).unwrap();
    let all = std::fs::read_to_string(others.conf()).unwrap();
    // The nodes of the second file get the numbers 1 to 7.
    let all: String =
        (0..7).rev().fold(all, |text, id| text.replace(&format!("node{id}"), &format!("node{}", id + 1)));
    std::fs::write(others.conf(), own + &all).unwrap();
    let port = |id: usize| {
        let key = format!("node{id}port=");
        all.lines().find_map(|line| line.strip_prefix(&key)).unwrap().to_owned()
    };
    let mut nodes: Vec<Option<Guard>> = (0..8).map(|_| None).collect();
    let quiet = |mut command: Command| Guard::start(command.stdout(Stdio::null()).stderr(Stdio::null()));
    nodes[0] = Some(quiet(first.kvserver(&["--id", "0"])));
    first.wait_until_served();

    let stop = Arc::new(AtomicBool::new(false));
    let redis = {
        let stop = Arc::clone(&stop);
        let mut client = BufReader::new(connect(ports.resp));
        std::thread::spawn(move || {
            count(&stop, || {
                client.get_mut().write_all(b"INCR by-redis\r\n").unwrap();
                let mut reply = String::new();
                client.read_line(&mut reply).unwrap();
                let number = reply.strip_prefix(':').and_then(|number| number.trim_end().parse().ok());
                number.unwrap_or_else(|| panic!("a write failed: {reply}"))
            })
        })
    };
    let endpoints = (1..8).map(port).chain([ports.rpc.to_string()]);
    let endpoints = endpoints.map(|port| format!("127.0.0.1:{port}").parse().unwrap()).collect();
    let clerk =
        BlockingClerk::new(endpoints, ClerkConfig { timeout: TIMEOUT, ..ClerkConfig::default() }).unwrap();
    let clerk = {
        let stop = Arc::clone(&stop);
        std::thread::spawn(move || (count(&stop, || clerk.increment("by-clerk", 1).unwrap()), clerk))
    };

    // A change may be refused while a node starts, and can be repeated.
    let change = |arguments: &[&str]| {
        wait_for_success(|| others.kvctl(&[&["member"], arguments, &["--timeout-ms", "10000"]].concat()));
    };
    for (id, node) in nodes.iter_mut().enumerate().skip(1) {
        let number = id.to_string();
        *node = Some(quiet(others.kvserver(&["--id", &number, "--join"])));
        let address = format!("127.0.0.1:{}", port(id));
        match id {
            // Three members, then five.
            1..5 => change(&["add", &number, &address]),
            5 => {
                change(&["remove", "1"]);
                change(&["remove", "2"]);
                change(&["replace", "0", "5", &address]);
            }
            _ => change(&["replace", &(id - 3).to_string(), &number, &address]),
        }
    }
    // The processes of the old members end, except the one that the Redis client talks to.
    for node in &mut nodes[1..5] {
        let mut node = node.take().unwrap();
        node.signal("TERM");
        assert!(node.wait_for_end().success());
    }
    stop.store(true, Ordering::SeqCst);
    let (by_redis, redis_pause) = redis.join().unwrap();
    let ((by_clerk, clerk_pause), clerk) = clerk.join().unwrap();
    println!("longest pause: {redis_pause:?} for the Redis client, {clerk_pause:?} for the clerk");
    drop(nodes[0].take());
    // The list comes from any node, which may lag.
    wait_until("the nodes 5 to 7 are the only members", || {
        let members = text(&others.kvctl(&["--json", "member", "list"]));
        (5..8).all(|id| members.contains(&format!("\"id\":{id},"))) && members.matches("\"id\"").count() == 3
    });
    for (key, number) in [("by-redis", by_redis), ("by-clerk", by_clerk)] {
        assert!(number > 0);
        assert_eq!(clerk.get(key).unwrap().as_deref(), Some(number.to_string().as_bytes()), "{key}");
    }
}

#[test]
fn with_the_same_flags_low_ids_found_a_cluster_and_high_ones_join_it() {
    let both = Fixture::new(2, "");
    let conf = std::fs::read_to_string(both.conf()).unwrap();
    let lines: Vec<&str> = conf.lines().collect();
    let one = Fixture::new(0, &(lines[..2].join("\n") + "\n"));
    let _founder = Guard::start(&mut one.kvserver(&["--id", "0", "--join-from", "1"]));
    one.wait_until_served();
    let recovery = one.kvserver(&["recover", "--id", "0", "--force"]).output().unwrap();
    assert_fails(&recovery, 1, "is in use by another process. Stop the node first");
    let _newcomer = Guard::start(&mut both.kvserver(&["--id", "1", "--join-from", "1"]));
    let address = lines[3].replace("node1port=", "127.0.0.1:");
    let add = || both.kvctl(&["member", "add", "1", &address, "--timeout-ms", "30000"]).status.success();
    wait_until("node 1 votes", add);

    // The node listens on 127.0.0.1 only.
    let typo = address.replace("127.0.0.1", "127.0.0.2");
    let refusal =
        format!("node 2 does not answer at {typo}: Connection refused. Start it first, with --join");
    assert_fails(&both.kvctl(&["member", "replace", "1", "2", &typo, "--timeout-ms", "30000"]), 1, &refusal);
    let output = both.kvctl(&["member", "add", "1", &address, "--resp", &typo, "--timeout-ms", "30000"]);
    assert_fails(&output, 4, &format!("To correct it: kvctl member add 1 {address} --resp HOST:PORT"));
    assert_eq!(output.stdout, b"OK\n");
}
