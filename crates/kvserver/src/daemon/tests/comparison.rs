//! Nodes whose states differ.

use std::path::PathBuf;

use super::*;
use crate::daemon::Node;
use crate::daemon::repair::repair;

fn metric(node: &Node, name: &str) -> u64 {
    let mut text = String::new();
    node.metrics(&mut text);
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok()).unwrap()
}

fn wait_for_agreement(cluster: &Cluster) {
    let index = cluster.node(cluster.leader()).status().applied_index;
    let agrees = |node: &Arc<Node>| metric(node, "kv_state_agreed_index") >= index && node.ready().is_ok();
    wait("agreement", || cluster.running().all(agrees).then_some(()));
}

/// Writes a key that node `id` does not get.
fn make_differ(cluster: &Cluster, id: usize) {
    // Agreement on an empty log holds at once, also while the cluster still forms.
    execute_one(cluster.node(cluster.leader()), put("first", "v")).unwrap();
    wait_for_agreement(cluster);
    cluster.node(id).group.store.skip_next_entry();
    execute_one(cluster.node(cluster.leader()), put("lost", "v")).unwrap();
}

/// Waits for the end of the comparisons of node `id`, and repairs it as its process does.
fn repair_node(cluster: &mut Cluster, id: usize) {
    let mut running = cluster.nodes[id].take().unwrap();
    let comparing = running.comparing.take().unwrap();
    wait("a closed log", || comparing.is_finished().then_some(()));
    let report = comparing.join().unwrap().unwrap();
    cluster.nodes[id] = Some(repair(running, &report, cluster.config.clone(), Options::default()).unwrap());
    wait_for_agreement(cluster);
    assert_eq!(cluster.node(id).group.store.view().get(&Bytes::from("lost")), Some(Bytes::from("v")));
}

fn aside(cluster: &Cluster, id: usize, number: usize) -> PathBuf {
    cluster.config.settings.data.join(format!("node-{id}/damaged-{number}"))
}

#[test]
fn a_node_that_differs_stops_serving_keeps_its_files_and_gets_its_data_anew() {
    for pick in [Cluster::follower, Cluster::leader] {
        in_simulation(move || {
            let mut cluster = Cluster::start(3, &[]);
            let id = pick(&cluster);
            make_differ(&cluster, id);
            let node = cluster.node(id);
            wait("the verdict", || {
                (metric(node, "kv_state_differs") == 1 && node.group.is_stopping()).then_some(())
            });
            assert!(node.ready().unwrap_err().contains("differs from the majority"));
            assert!(node.status().note.contains("differs from the majority"));
            assert!(execute_one(node, get("lost")).is_err());
            assert!(
                node.requests.barrier.state_now(time::now() + TIMEOUT).is_err(),
                "no backup has that state"
            );
            repair_node(&mut cluster, id);

            let node = cluster.node(id);
            let aside = aside(&cluster, id, 1);
            assert!(aside.join("wal").read_dir().unwrap().count() > 0);
            assert!(node.status().note.contains(aside.to_str().unwrap()));
            assert_eq!(
                cluster.running().map(|node| metric(node, "kv_state_kept_directories")).sum::<u64>(),
                1
            );
            std::fs::remove_dir_all(aside).unwrap();
            wait("the end of the note", || node.status().note.is_empty().then_some(()));
        });
    }
}

#[test]
fn a_node_that_differs_again_and_again_waits_for_an_operator() {
    in_simulation(|| {
        let mut cluster = Cluster::start(3, &[]);
        let id = cluster.follower();
        for number in 1..=3 {
            std::fs::create_dir(aside(&cluster, id, number)).unwrap();
            std::fs::write(aside(&cluster, id, number).join("differs"), "").unwrap();
        }
        make_differ(&cluster, id);
        wait("the advice", || cluster.node(id).ready().err().filter(|why| why.contains("repaired 3 times")));
        std::fs::remove_dir_all(aside(&cluster, id, 2)).unwrap();
        repair_node(&mut cluster, id);
    });
}

#[test]
fn without_a_majority_for_one_hash_the_nodes_report_and_change_nothing() {
    in_simulation(|| {
        let mut cluster = Cluster::start(3, &[]);
        wait_for_agreement(&cluster);
        let absent = cluster.follower();
        cluster.stop(absent);
        let id = cluster.follower();
        make_differ(&cluster, id);
        for node in cluster.running() {
            wait("the dispute", || (metric(node, "kv_state_disputed") == 1).then_some(()));
            assert!(node.status().note.contains("no hash has a majority"));
            assert!(!node.group.is_stopping());
        }
        cluster.restart(absent);
        repair_node(&mut cluster, id);
        assert!(cluster.running().all(|node| metric(node, "kv_state_disputed") == 0));
    });
}

#[test]
fn beside_a_witness_a_follower_that_differs_gives_the_answers_of_the_leader() {
    in_simulation(|| {
        let cluster = Cluster::start(3, &[("node2witness", "on")]);
        let leader = wait("a data node to lead", || Some(cluster.leader()).filter(|id| *id != 2));
        let follower = cluster.node(1 - leader);
        execute_one(cluster.node(leader), put("first", "v")).unwrap();
        assert_eq!(execute_one(follower, get("first")), value("v"));
        wait("a ready follower", || follower.ready().ok());
        follower.group.store.skip_next_entry();
        execute_one(cluster.node(leader), put("lost", "v")).unwrap();
        wait("the dispute", || (metric(follower, "kv_state_disputed") == 1).then_some(()));
        assert_eq!(execute_one(follower, get("lost")), value("v"));
        assert!(follower.ready().unwrap_err().contains("differs from the leader's"));
        assert!(follower.requests.barrier.state_now(time::now() + TIMEOUT).is_err());
        cluster.node(leader).ready().unwrap();

        // The states are equal again when both have written the key.
        execute_one(cluster.node(leader), put("lost", "again")).unwrap();
        wait("an agreement", || follower.ready().ok());
    });
}

#[test]
fn nodes_agree_under_writes_and_after_snapshots_and_restarts() {
    in_simulation(|| {
        let mut cluster = Cluster::start(3, &[("trailing_entries", "0")]);
        let write = |cluster: &Cluster| {
            let batch = (0..50).map(|key| put(&format!("k{key}"), "v")).collect();
            execute(cluster.node(cluster.leader()), batch);
        };
        let absent = cluster.follower();
        cluster.stop(absent);
        write(&cluster);
        for node in cluster.running() {
            node.group.replica().trigger_snapshot();
            wait("a snapshot", || (node.status().snapshot_index > 0).then_some(()));
        }
        cluster.restart(absent);
        let index = cluster.node(cluster.leader()).status().applied_index;
        wait("agreement under writes", || {
            write(&cluster);
            cluster.running().all(|node| metric(node, "kv_state_agreed_index") > index).then_some(())
        });
        assert!(cluster.running().all(|node| node.status().note.is_empty() && !node.group.is_stopping()));
    });
}

#[test]
fn a_single_node_agrees_with_itself_up_to_its_last_write() {
    in_simulation(|| {
        let cluster = Cluster::start(1, &[]);
        for key in ["first", "second"] {
            execute_one(cluster.node(cluster.leader()), put(key, "v")).unwrap();
            wait_for_agreement(&cluster);
        }
    });
}
