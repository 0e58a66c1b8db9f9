//! The records of a store that follows Redis, and the way back after a take-over.

use std::io::Write as _;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fiber_runtime::net::TcpStream;
use fiber_runtime::time;
use kv_node::for_redis::Commands;
use kv_protocol::source::{Fork, Link, Step, WayBack, WayBackStep};

use super::scenario;
use crate::cluster::{Cluster, Layout};
use crate::machine::{Machine, RESP_PORT};
use crate::simulate::within;

const SECOND: Duration = Duration::from_secs(1);

/// Takes a step with the commands of `lines`, and returns the ID and the offset of the link.
fn take(cluster: &Cluster, step: &Step, lines: &str) -> Option<(String, u64)> {
    let mut commands = Commands::new(Vec::new(), 0);
    lines.lines().for_each(|line| commands.put(&Vec::from_iter(line.split(' ').map(str::as_bytes))).unwrap());
    let program = step.program(["key".into(), Bytes::from(commands.out)]);
    let reply = cluster.clerk(0).replies(&[program]).unwrap().remove(0);
    let record: serde_json::Value = kv_protocol::source::record_of(&reply).unwrap()?;
    let link = &record["links"][0];
    Some((link["id"].as_str()?.to_owned(), link["offset"].as_u64()?))
}

fn begin(cluster: &Cluster) {
    take(cluster, &Step::Begin { copy: 1, former: None, address: "old".to_owned() }, "");
    take(cluster, &Step::Stream { copy: 1, links: vec![Link { id: "a".to_owned(), ..Link::default() }] }, "");
}

#[test]
fn a_link_enters_a_new_history_only_without_a_write_after_the_fork() {
    scenario(Layout::default(), |cluster| {
        let apply = |id: &str, offset, lines| {
            let step = Step::Apply { copy: 1, link: 0, id: id.to_owned(), offset, is_same_history: true };
            take(cluster, &step, lines).unwrap()
        };
        let fork = |offset| {
            let fork = Fork { former: "a".to_owned(), offset, id: "b".to_owned() };
            take(cluster, &Step::Fork { copy: 1, link: 0, fork }, "").unwrap()
        };
        begin(cluster);
        let (_, first) = apply("a", 0, "APPEND k 1");
        let (_, second) = apply("a", first, "APPEND k 2");
        let idle = apply("a", second, "PING\nSELECT 0\nPUBLISH hello x");
        assert_eq!(apply("b", idle.1, "APPEND k x"), idle);
        assert_eq!(fork(first), idle);
        assert_eq!(fork(second), ("b".to_owned(), second));
        assert_eq!(apply("a", second, "APPEND k y"), ("b".to_owned(), second));
        apply("b", second, "APPEND k 3");
        assert_eq!(cluster.leader(0).connect().call("GET k").text(), "123");
    });
}

/// Connects as the replica with this port, and acknowledges for two seconds.
fn replicate(node: &Arc<Machine>, port: u16, position: &str) -> TcpStream {
    let mut stream = TcpStream::connect_until((node.host.ip(), RESP_PORT), None).unwrap();
    write!(stream, "REPLCONF listening-port {port} capa eof\r\nPSYNC {position}\r\n").unwrap();
    for _ in 0..2 {
        time::sleep(SECOND);
        stream.write_all(b"*3\r\n$8\r\nREPLCONF\r\n$3\r\nACK\r\n$1\r\n0\r\n").unwrap();
    }
    stream
}

#[test]
fn the_verdict_and_the_metrics_show_whether_the_old_server_follows_any_node() {
    scenario(Layout::default(), |cluster| {
        let nodes = cluster.members(0);
        let expect = |verdict: &str, expected_and_linked: [f64; 2], time| {
            within(time, || {
                let sum = |name| nodes.iter().map(|node| node.metric(name)).sum::<f64>();
                let seen = (nodes[2].verdict(), ["kv_way_back_expected", "kv_way_back_linked"].map(sum));
                (seen == (Some(verdict.to_owned()), expected_and_linked))
                    .then_some(())
                    .ok_or(format!("{seen:?}"))
            });
        };
        begin(cluster);
        take(cluster, &Step::WayBack(WayBackStep::Keep(WayBack::default())), "");
        take(cluster, &Step::Offer { copy: 1 }, "");
        let old = replicate(&nodes[0], 6379, "a 1");
        expect("healthy", [3.0, 1.0], SECOND);
        assert_eq!(nodes[0].connect().call("DBSIZE").number(), 0);

        drop(old);
        let _other = replicate(&nodes[0], 6380, "? -1");
        expect("degraded", [3.0, 0.0], SECOND);
        let _hanging = replicate(&nodes[1], 6379, "? -1");
        expect("healthy", [3.0, 1.0], SECOND);
        expect("degraded", [3.0, 0.0], 12 * SECOND);
        take(cluster, &Step::WayBack(WayBackStep::Forget), "");
        expect("healthy", [0.0, 0.0], SECOND);
    });
}
