//! No script ends a node or keeps it from serving: `extremes.lua` calls every function with extreme
//! arguments.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{fs, thread};

use moon_testkit::resp::{Client, Reply};
use moon_tests::cluster::{Cluster, Options};

const SCRIPT: &str = include_str!("../../../crates/kv-script/src/tests/extremes.lua");

/// CPU time that a node may use after `SCRIPT KILL`. It is less than the time limit of a script.
const OVERRUN: Duration = Duration::from_secs(4);

/// One node, with a connection for scripts and one that kills them.
struct Node {
    cluster: Cluster,
    runner: Client,
    killer: Client,
}

impl Node {
    fn start() -> Node {
        let mut cluster = Cluster::start(&Options::nodes(1));
        cluster.wait_until_ready();
        Node { runner: cluster.client(0), killer: cluster.client(0), cluster }
    }

    /// Runs a script, and kills it after `time`. Returns `None` if it was killed.
    fn eval(&mut self, time: Duration, script: &str, arguments: &[&str]) -> Option<Reply> {
        let pid = self.cluster.process(0).pid();
        let (running, ended) = mpsc::channel::<()>();
        let killer = &mut self.killer;
        let (reply, killed_at) = thread::scope(|scope| {
            let killing = scope.spawn(move || {
                while ended.recv_timeout(time) == Err(RecvTimeoutError::Timeout) {
                    if killer.call(&["SCRIPT", "KILL"]).is_ok_and(|reply| reply.is_ok()) {
                        return Some(cpu_time(pid));
                    }
                }
                None
            });
            let reply = self.runner.call(&[&["EVAL", script, "0"], arguments].concat());
            drop(running);
            (reply, killing.join().unwrap())
        });
        let reply = reply.unwrap_or_else(|failure| panic!("{arguments:?}: {failure}"));
        let Some(killed_at) = killed_at else { return Some(reply) };
        let overrun = cpu_time(pid) - killed_at;
        assert!(overrun < OVERRUN, "{arguments:?} has run for {overrun:?} after SCRIPT KILL");
        Some(reply).filter(|reply| !matches!(reply, Reply::Error(text) if text.contains("SCRIPT KILL")))
    }

    fn list(&mut self, mode: &str) -> Vec<Reply> {
        match self.runner.call(&["EVAL", SCRIPT, "0", mode]).unwrap() {
            Reply::Array(replies) => replies,
            reply => panic!("{mode}: {reply:?}"),
        }
    }

    fn functions(&mut self) -> Vec<String> {
        let names: Vec<_> = self.list("names").iter().filter_map(Reply::text).collect();
        assert!(names.len() > 120, "{names:?}");
        names
    }

    /// Returns the indices of the extreme values, and those of the large values.
    fn values(&mut self) -> (Vec<String>, Vec<String>) {
        let [Reply::Integer(extreme), Reply::Integer(large)] = self.list("counts")[..] else {
            panic!("no counts")
        };
        let indices = |count: i64| (1..=count).map(|index| index.to_string()).collect();
        (indices(extreme), indices(large))
    }

    fn assert_serves(&mut self) {
        assert!(self.runner.call(&["SET", "key", "value"]).unwrap().is_ok());
        self.cluster.assert_running();
    }
}

/// Returns the CPU time of a process. Linux reports it in hundredths of a second.
fn cpu_time(pid: u32) -> Duration {
    let line = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    let (_, fields) = line.rsplit_once(") ").unwrap();
    let ticks: u64 = fields.split(' ').skip(11).take(2).map(|field| field.parse::<u64>().unwrap()).sum();
    Duration::from_millis(10 * ticks)
}

#[test]
fn every_function_survives_extreme_arguments() {
    let mut node = Node::start();
    let (values, _) = node.values();
    for name in node.functions() {
        let mut ends_within = |milliseconds, words: &[&str]| {
            let reply = node.eval(Duration::from_millis(milliseconds), SCRIPT, words);
            assert!(matches!(reply, None | Some(Reply::Integer(1..))), "{words:?}: {reply:?}");
            reply.is_some()
        };
        for first in &values {
            // One slow call must not hide those after it.
            if !ends_within(200, &["extremes", &name, first]) {
                for second in &values {
                    ends_within(21, &["extremes", &name, first, second]);
                }
            }
        }
    }
    node.assert_serves();
}

#[test]
fn every_function_is_killed_with_large_arguments() {
    let mut node = Node::start();
    let (_, values) = node.values();
    for name in node.functions() {
        for large in &values {
            let reply = node.eval(Duration::from_millis(21), SCRIPT, &["endless", &name, large]);
            assert_eq!(reply, None, "{name} with the large value {large}");
        }
    }
    node.assert_serves();
}

#[test]
fn a_range_that_overflows_in_unpack_is_refused_at_every_node() {
    let mut cluster = Cluster::start(&Options::nodes(3));
    cluster.wait_until_ready();
    for node in 0..3 {
        let reply = cluster.client(node).call(&["EVAL_RO", "return {unpack({1, 2, 3}, 0, 2147483647)}", "0"]);
        assert!(matches!(&reply, Ok(Reply::Error(text)) if text.contains("too many results")), "{reply:?}");
    }
    cluster.assert_running();
}
