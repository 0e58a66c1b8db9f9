//! A node half works, and the verdict names it.

use std::net::Ipv4Addr;
use std::time::Duration;

use fiber_runtime::sim::network;
use fiber_runtime::time;
use kv_config::Config;
use kv_config::Password;
use kv_protocol::wire::proto::MemberChange;

use super::scenario;
use crate::cluster::{Cluster, Layout};
use crate::machine::Machine;
use crate::simulate::within;

const SECOND: Duration = Duration::from_secs(1);

/// Time for a comparison of the settings, and for the next survey.
const COMPARISON_TIME: Duration = Duration::from_secs(7);

/// After this time without progress, a rolling change is over.
const ROLLING_TIME: Duration = Duration::from_secs(60);

/// Nodes on several machines need a cluster secret beside a password.
fn with_secret() -> Layout {
    Layout { settings: "cluster_secret=common".to_owned(), ..Layout::default() }
}

fn restart(cluster: &Cluster, machine: &Machine, change: impl FnOnce(&mut Config)) {
    machine.stop();
    cluster.boot_with(machine, change);
}

/// Waits until the node has a problem, and returns the messages of all.
fn await_problem(machine: &Machine, limit: Duration, message: &str) -> Vec<String> {
    within(limit, || {
        let problems = machine.findings().0;
        if problems.iter().any(|it| it == message) { Ok(problems) } else { Err(format!("{problems:?}")) }
    })
}

#[test]
fn a_rolling_change_is_a_remark_and_a_node_that_misses_it_a_problem() {
    scenario(with_secret(), |cluster| {
        let nodes = cluster.members(0);
        let change = |config: &mut Config| config.settings.password = Password::new("new");
        for (node, odd) in
            [(0, "node 0 differs from that of nodes 1, 2"), (1, "node 2 differs from that of nodes 0, 1")]
        {
            restart(cluster, &nodes[node], change);
            let is_named = || nodes[2].findings().1.concat().contains(&format!("`password` of {odd}"));
            time::sleep(COMPARISON_TIME);
            assert!(is_named(), "{:?}", nodes[2].findings());
            time::sleep(ROLLING_TIME * 3 / 4 - COMPARISON_TIME);
            assert_eq!(nodes[2].findings().0, [""; 0]);
        }
        let message = "The setting `password` of node 2 differs from that of nodes 0, 1.";
        assert_eq!(await_problem(&nodes[0], ROLLING_TIME / 4 + COMPARISON_TIME, message), [message]);
        assert_eq!(nodes[2].metric("kv_config_differing_nodes{key=\"password\"}"), 2.0);

        restart(cluster, &nodes[2], change);
        time::sleep(COMPARISON_TIME);
        assert_eq!(nodes[0].verdict().unwrap(), "healthy");
        assert!(nodes.iter().all(|node| node.metric("kv_config_differing_nodes") == 0.0));
    });
}

#[test]
fn a_node_that_a_wrong_or_missing_secret_locks_out_is_named_by_the_others() {
    for secret in ["another", ""] {
        scenario(
            Layout { settings: "cluster_secret=common".to_owned(), ..Layout::default() },
            move |cluster| {
                let nodes = cluster.members(0);
                restart(cluster, &nodes[2], |config| {
                    config.settings.cluster_secret = secret.parse().unwrap()
                });
                let message = "The setting `cluster_secret` of node 2 differs from that of nodes 0, 1.";
                time::sleep(ROLLING_TIME);
                let problems = await_problem(&nodes[0], 2 * COMPARISON_TIME, message);
                assert!(!problems.concat().contains("is down"), "{problems:?}");
            },
        );
    }
}

#[test]
fn a_shard_may_have_its_own_memory_limit_but_not_its_own_password() {
    scenario(Layout { shards: 2, nodes: 1, ..with_secret() }, |cluster| {
        restart(cluster, &cluster.members(1)[0], |config| {
            config.settings.max_memory = 1 << 30;
            config.settings.password = Password::new("new");
        });
        let message = "Shard 1: the setting `password` differs from that of shard 0.";
        time::sleep(ROLLING_TIME);
        assert_eq!(await_problem(&cluster.leader(0), 2 * COMPARISON_TIME, message), [message]);
    });
}

#[test]
fn the_peers_of_a_node_that_listens_on_loopback_say_why_it_is_down() {
    scenario(Layout::default(), |cluster| {
        let nodes = cluster.members(0);
        let hide = |config: &mut Config| {
            let own = config.nodes.get_mut(&2).unwrap();
            own.rpc.set_ip(Ipv4Addr::LOCALHOST.into());
        };
        restart(cluster, &nodes[2], hide);
        let message = "Node 2 listens on the loopback address 127.0.0.1:21920, which its peers on other machines do \
            not reach. Set node2listen.";
        for node in &nodes {
            await_problem(node, COMPARISON_TIME, message);
            assert_eq!(node.metric("kv_config_loopback_members"), 1.0);
        }
    });
}

#[test]
fn a_disk_is_named_while_it_stays_slow() {
    scenario(Layout { settings: "election_ms=1000".to_owned(), ..Layout::default() }, |cluster| {
        let mut client = cluster.leader(0).connect();
        let slow = &cluster.followers(0)[0];
        // Returns the problems of each second.
        let mut write_for = |seconds| {
            Vec::from_iter((0..seconds).map(|_| {
                let end = time::now() + SECOND;
                assert_eq!(client.call("INCR k").error_code(), None);
                time::sleep_until(end);
                slow.findings().0
            }))
        };
        let throttle = |machine: &Machine| machine.disk().set_sync_latency(SECOND / 5, SECOND / 5);

        throttle(slow);
        assert_eq!(write_for(8).concat(), [""; 0], "a moment does not count");
        let problems = write_for(17).pop().unwrap();
        let is_named = |text: &String| text.starts_with(&format!("The disk of node {} is slow", slow.id));
        assert!(problems.len() == 1 && is_named(&problems[0]), "{problems:?}");
        slow.repair_disk();
        assert_eq!(write_for(11).pop().unwrap(), [""; 0]);

        cluster.members(0).iter().for_each(|machine| throttle(machine));
        let problems = write_for(30).pop().unwrap();
        assert!(
            problems.len() == 3 && problems.iter().all(|it| it.starts_with("The disk of")),
            "{problems:?}"
        );
    });
}

#[test]
fn a_dead_or_frozen_leader_is_an_outage_long_before_the_election() {
    for fault in [Machine::kill, Machine::freeze] {
        scenario(Layout { settings: "election_ms=5000".to_owned(), ..Layout::default() }, |cluster| {
            cluster.await_health();
            let leader = cluster.leader(0);
            let follower = &cluster.followers(0)[0];
            fault(&leader);
            time::sleep(SECOND * 3 / 2);
            assert_eq!(follower.findings().0[0], format!("The leader, node {}, does not answer.", leader.id));
            assert_eq!(follower.verdict().unwrap(), "unavailable");
            leader.kill();
        });
    }
}

#[test]
fn a_witness_that_is_left_alone_counts_and_still_knows_the_other_shards() {
    scenario(Layout { shards: 2, witness: Some(2), ..Layout::default() }, |cluster| {
        cluster.await_health();
        time::sleep(2 * COMPARISON_TIME);
        cluster.data_members(1).iter().for_each(|machine| machine.kill());
        // A node that starts knows of the other shard only what the slot map has.
        let restarted = &cluster.followers(0)[0];
        restart(cluster, restarted, |_| ());
        time::sleep(COMPARISON_TIME);
        let expected = [
            "Shard 1: no quorum: 1 of 3 voters is reachable.",
            "Shard 1: node 0 is down.",
            "Shard 1: node 1 is down.",
        ];
        for machine in cluster.members(0).iter().chain(&cluster.members(1)[2..]) {
            assert_eq!(machine.findings().0, expected, "{machine}");
        }
    });
}

#[test]
fn both_ends_of_a_cut_link_are_named_until_it_works() {
    scenario(Layout { witness: Some(2), ..Layout::default() }, |cluster| {
        cluster.await_health();
        let (leader, follower) = (cluster.leader(0), cluster.followers(0).remove(0));
        let witness = &cluster.members(0)[2];
        network::cut(&leader.host, &follower.host);
        network::cut(&follower.host, &leader.host);
        let message = format!("Node {} runs, but does not hear the leader, node {}.", follower.id, leader.id);
        assert_eq!(await_problem(witness, COMPARISON_TIME, &message), [message.as_str()]);
        await_problem(&follower, COMPARISON_TIME, &message);

        cluster.reconnect(&follower);
        time::sleep(COMPARISON_TIME);
        assert_eq!(witness.findings().0, [""; 0]);
    });
}

#[test]
fn a_removed_node_says_so_in_its_verdict() {
    scenario(Layout::default(), |cluster| {
        let removed = &cluster.followers(0)[0];
        cluster.change_member(MemberChange::Remove, removed);
        time::sleep(COMPARISON_TIME);
        let remarks = removed.findings().1;
        assert!(
            remarks[0].starts_with(&format!("Node {}: this node is no member", removed.id)),
            "{remarks:?}"
        );
    });
}
