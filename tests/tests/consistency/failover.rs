//! Three processes under load, whose leader gets `kill -9`.

use std::time::Instant;

use moon_testkit::wait::wait_until;
use moon_tests::cluster::{Cluster, Options, TIMEOUT};
use moon_tests::workload::{Load, assert_all_present};

#[test]
fn killed_leader_is_replaced_and_nothing_acknowledged_is_lost() {
    let mut cluster = Cluster::start(&Options::nodes(3));
    let leader = cluster.wait_for_leader();
    let survivors: Vec<usize> = (0..3).filter(|node| *node != leader).collect();
    let load = Load::start(&cluster, &survivors, 4, "failover", 64);
    wait_until("some writes", TIMEOUT, || load.acknowledged() > 200);

    let killed = Instant::now();
    cluster.kill(leader);
    let before = load.acknowledged();
    wait_until("writes after the kill", TIMEOUT, || load.acknowledged() > before + 200);
    let report = load.stop();
    let gap = report.longest_gap(killed);
    println!("kill -9 of the leader: writes stood still for {gap:?}; {report}");

    let successor = cluster.wait_for_leader();
    assert_ne!(successor, leader);
    assert_all_present(&cluster, successor, &report.acknowledged);
    // The killed node restarts and catches up.
    cluster.start_node(leader);
    cluster.wait_for_answer(leader);
    cluster.wait_for_agreement();
    assert_all_present(&cluster, leader, &report.acknowledged);
}
