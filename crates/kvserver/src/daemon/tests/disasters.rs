//! Repairs whose precondition is false, and files that vanish while a node runs.

use raft_core::recovery::Undone;

use super::*;
use crate::daemon::{Node, Recovery};

/// Node 2 is stopped, and lacks the keys `second` that the two others have.
fn with_stale_node() -> Cluster {
    let mut cluster = Cluster::start(3, &[]);
    cluster.put_some(cluster.leader(), "first");
    cluster.assert_equal_states();
    save_snapshot(cluster.node(2));
    cluster.stop(2);
    cluster.put_some(cluster.leader(), "second");
    cluster
}

fn save_snapshot(node: &Node) {
    node.group.replica().trigger_snapshot();
    wait("a snapshot", || (node.status().snapshot_index > 0).then_some(()));
}

#[test]
fn a_recovery_beside_a_leader_is_refused_and_an_overridden_one_can_be_undone() {
    in_simulation(|| {
        let mut cluster = with_stale_node();
        let config = cluster.config.clone();
        let open = || Recovery::open(&config, 2).unwrap();
        let refusal = open().run().unwrap_err().to_string();
        assert!(refusal.contains("node 0 at") && refusal.contains("node 1 at"), "{refusal}");
        let id = open().ignore_members().run().unwrap();
        assert_eq!(open().run().unwrap(), id, "a second run changes nothing");
        cluster.restart(2);
        wait("the refusal", || cluster.directory(0).join("refused").exists().then_some(()));
        (0..3).for_each(|node| cluster.stop(node));
        for node in [0, 2] {
            let refusal = Recovery::undo(&config, node, id >> 4, false).unwrap_err().to_string();
            assert!(refusal.contains(&format!("cluster {id:016x}")), "{refusal}");
        }
        let undone = [0, 1, 2, 2].map(|node| Recovery::undo(&config, node, id, false).unwrap());
        assert!(
            matches!(undone, [Undone::Readmitted, _, Undone::Restored(_), Undone::Nothing]),
            "{undone:?}"
        );
        // The majority needs the restored directory.
        cluster.restart(0);
        cluster.restart(2);
        cluster.assert_has("second");
    });
}

#[test]
fn a_recovered_node_does_not_begin_beside_members_that_have_come_back() {
    in_simulation(|| {
        let mut cluster = with_stale_node();
        (0..2).for_each(|node| cluster.stop(node));
        let id = Recovery::open(&cluster.config, 2).unwrap().run().unwrap();
        (0..2).for_each(|node| cluster.restart(node));
        cluster.leader();
        let error = start(cluster.config.clone(), NodeId(2)).err().unwrap().to_string();
        assert!(error.contains(&format!("--undo {id:016x}")), "{error}");
        cluster.assert_has("second");
    });
}

#[test]
fn a_node_keeps_the_entries_that_a_forced_leader_lacks() {
    in_simulation(|| {
        let mut cluster = with_stale_node();
        cluster.stop(0);
        cluster.replace_disk(1);
        cluster.restart(2);
        let options = Options { votes_without_data: true, ..Options::default() };
        cluster.nodes[1] = Some(start_with(cluster.config.clone(), NodeId(1), options).unwrap());
        wait("a leader", || cluster.node(2).ready().ok());
        cluster.restart(0);
        let reason = wait("the end of the replica", || cluster.node(0).group.replica().status().stopped);
        assert!(reason.contains("replaces a committed one"), "{reason}");
        cluster.stop(0);
        assert_eq!(Recovery::open(&cluster.config, 0).unwrap().keys(), 40);
    });
}

#[test]
fn a_node_whose_conf_file_names_only_itself_gets_its_data_back() {
    in_simulation(|| {
        let mut cluster = Cluster::start(3, &[]);
        cluster.put_some(cluster.leader(), "k");
        let mut lone = cluster.config.clone();
        lone.nodes.retain(|id, _| *id == 0);
        let start_lone = || Some(start(lone.clone(), NodeId(0)).unwrap());
        cluster.stop(0);
        cluster.nodes[0] = start_lone();
        cluster.wait_until_ready(0);
        wait("the addresses", || cluster.directory(0).join("peers").exists().then_some(()));
        cluster.damage_log(0);
        (1..3).for_each(|node| cluster.stop(node));
        cluster.nodes[0] = start_lone();
        (1..3).for_each(|node| cluster.restart(node));
        cluster.wait_until_ready(0);
        assert_eq!(cluster.node(0).status().keys, 20);
    });
}

#[test]
fn a_lost_snapshot_is_reported_until_it_can_be_saved_again() {
    in_simulation(|| {
        let mut cluster = Cluster::start(1, &[]);
        cluster.put_some(cluster.leader(), "k");
        let node = cluster.node(0);
        save_snapshot(node);
        let folder = cluster.directory(0).join("snapshots");
        std::fs::remove_dir_all(&folder).unwrap();
        std::fs::write(&folder, "in the way").unwrap();
        cluster.put_some(0, "later");
        node.group.replica().trigger_snapshot();
        wait("the report", || node.status().note.contains("snapshots cannot be saved").then_some(()));
        let mut metrics = String::new();
        node.metrics(&mut metrics);
        assert!(metrics.contains("kv_job_failing{job_name=\"snapshot_save\"} 1"), "{metrics}");
        assert!(node.upkeep.storage_check.secure_snapshot(time::now() + Duration::from_secs(1)).is_err());
        std::fs::remove_file(&folder).unwrap();
        wait("the repair", || node.status().note.is_empty().then_some(()));

        std::fs::remove_dir_all(&folder).unwrap();
        node.upkeep.storage_check.secure_snapshot(time::now() + TIMEOUT).unwrap();
        cluster.stop(0);
        cluster.restart(0);
        cluster.assert_has("k");

        std::fs::remove_dir_all(cluster.directory(0).join("wal")).unwrap();
        time::sleep(Duration::from_secs(15));
        assert!(cluster.node(0).api().failing_jobs().contains_key("log_files"));
    });
}
