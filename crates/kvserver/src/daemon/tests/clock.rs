//! The clock of a cluster whose nodes have wrong dates.

use kv_protocol::command::Reply;

use super::programs::{bulk, run};
use super::*;
use crate::daemon::Node;

const DAY: i64 = 86_400_000;

fn shift(node: &Node, by_ms: i64) {
    node.group.clock.shift_ms.store(by_ms, Ordering::Relaxed);
}

fn real_ms() -> i64 {
    kv_process::runtime::date::unix_time().as_millis() as i64
}

/// By how many days the time that commands get is ahead.
fn days_ahead(node: &Node) -> i64 {
    run(node, "SET probe v PX 100000");
    match run(node, "PEXPIRETIME probe") {
        Reply::Integer(deadline @ 1..) => days(deadline - real_ms()),
        // The clock has jumped in between.
        _ => days_ahead(node),
    }
}

fn days(ms: i64) -> i64 {
    (ms + DAY / 2).div_euclid(DAY)
}

/// Leaves a log that is a day ahead, as a leader with a wrong date does.
fn shift_log(node: &Node) {
    let index = node.group.replica().last_entry().index + 1;
    let (entry, ()) = node.group.store.make_entry(index, (real_ms() + DAY) as u64, |_| ());
    node.group.replica().propose(vec![entry], time::now() + TIMEOUT).unwrap();
}

#[track_caller]
fn assert_absolute_times_work(node: &Node) {
    let at = real_ms() / 1000 + 3600;
    for line in [format!("SET k v EXAT {at}"), format!("SET k v PXAT {at}000")] {
        assert_eq!(run(node, &line), Reply::OK);
        assert_eq!(run(node, &format!("EXPIREAT k {at}")), Reply::Integer(1), "{line}");
        assert_eq!(run(node, &format!("GETEX k EXAT {at}")), bulk("v"), "{line}");
        assert!(matches!(run(node, "TTL k"), Reply::Integer(3500..=3600)), "{line}");
    }
    run(node, "DEL request");
    run(node, "ONCE request 3600 INCR counter");
    assert!(matches!(run(node, "EXPIRETIME request"), Reply::Integer(end) if (at..at + 100).contains(&end)));
    let script = run(node, "EVAL return(redis.call('time')[1]+3600) 0");
    assert!(matches!(script, Reply::Integer(end) if (at..at + 100).contains(&end)), "{script:?}");
    let backup: Vec<u8> =
        kv_store::keyspace::Dump::new(node.requests.barrier.state_now(time::now() + TIMEOUT).unwrap())
            .flatten()
            .collect();
    assert!(String::from_utf8_lossy(&backup).contains(&format!("PXAT\r\n$13\r\n{at}000")));
}

#[test]
fn the_wrong_date_of_one_node_does_not_enter_the_log_and_shows_in_its_metric() {
    in_simulation(|| {
        let mut cluster = Cluster::start(3, &[]);
        let first = cluster.leader();
        let transferee = cluster.follower();
        run(cluster.node(first), "SET session v EX 3600");
        for wrong in [first, transferee] {
            shift(cluster.node(wrong), DAY);
            assert_eq!(days_ahead(cluster.node(wrong)), 0);
            wait("the offset", || (days(cluster.node(wrong).group.clock_offset_ms()) == -1).then_some(()));
            shift(cluster.node(first), 0);
        }
        let transfer = || {
            cluster
                .node(cluster.leader())
                .group
                .replica()
                .transfer_to(NodeId(transferee as u64), time::now() + TIMEOUT)
        };
        wait("the transfer", || transfer().ok());
        assert_absolute_times_work(cluster.node(transferee));
        cluster.stop(first);
        assert_eq!(run(cluster.node(transferee), "GET session"), bulk("v"));
    });
}

#[test]
fn a_single_node_follows_a_date_that_stays_and_returns_with_it() {
    in_simulation(|| {
        let cluster = Cluster::start(1, &[]);
        let node = cluster.node(0);
        run(node, "SET session v EX 3600");
        shift(node, DAY);
        assert_eq!(run(node, "GET session"), bulk("v"));
        wait("the jump", || (days_ahead(node) == 1).then_some(()));
        shift(node, 0);
        wait("the return", || (days_ahead(node) == 0).then_some(()));
        assert_eq!(run(node, "GET session"), Reply::Null);
        assert_absolute_times_work(node);
    });
}

#[test]
fn a_log_that_is_ahead_returns_to_real_time() {
    in_simulation(|| {
        let cluster = Cluster::start(3, &[]);
        let leader = cluster.node(cluster.leader());
        (0..20).for_each(|key| drop(run(leader, &format!("SET key{key} v EX 3600"))));
        shift_log(leader);
        let days_of_log = || days(leader.group.store.summary().time as i64 - real_ms());
        assert_eq!(days_of_log(), 1);
        wait("the return", || (days_of_log() == 0).then_some(()));
        assert_eq!(run(leader, "KEYS key*"), Reply::Array(Vec::new()));
        assert_absolute_times_work(leader);
        cluster.assert_equal_states();
    });
}
