//! Data directories that are empty, belong to another node or cluster, or contradict the conf file.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use kv_node::storage::volume::Volume;
use raft_core::wal::{Wal, WalConfig};

use super::*;

impl Cluster {
    pub(super) fn directory(&self, id: usize) -> PathBuf {
        self.config.settings.data.join(format!("node-{id}"))
    }

    /// Stops a node and gives it an empty disk.
    pub(super) fn replace_disk(&mut self, id: usize) {
        self.stop(id);
        std::fs::remove_dir_all(self.directory(id)).unwrap();
    }

    /// Stops a node and damages its log where it was durable.
    pub(super) fn damage_log(&mut self, id: usize) {
        self.stop(id);
        let segment = self.directory(id).join("wal/0000000000000001.wal");
        let mut content = std::fs::read(&segment).unwrap();
        // In the first batch, which begins with the second block.
        content[4096 + 40] ^= 1;
        std::fs::write(&segment, content).unwrap();
    }

    pub(super) fn put_some(&self, node: usize, name: &str) {
        let batch = (0..20).map(|number| put(&format!("{name}{number}"), "v")).collect();
        let answers = execute(self.node(node), batch);
        assert!(answers.iter().all(Result::is_ok), "{answers:?}");
    }

    #[track_caller]
    pub(super) fn assert_has(&self, name: &str) {
        let batch = (0..20).map(|number| get(&format!("{name}{number}"))).collect();
        let answers = execute(self.node(self.leader()), batch);
        assert!(answers.iter().all(|answer| *answer == value("v")), "{name}: {answers:?}");
    }

    pub(super) fn wait_until_ready(&self, id: usize) {
        wait("a ready node", || self.node(id).ready().ok());
    }

    /// Why a node does not start with this configuration. Its directory must stay as it is.
    fn refusal(&self, config: &Config, id: usize) -> String {
        let directory = config.settings.data.join(format!("node-{id}"));
        let before = content(&directory);
        let error = start(config.clone(), NodeId(id as u64)).err().expect("the node must not start");
        assert!(content(&directory) == before, "a refused start has written something: {error}");
        error.to_string()
    }
}

/// All files below a directory.
fn content(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in directory.read_dir().into_iter().flatten() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(content(&path));
        } else {
            found.insert(path.clone(), std::fs::read(path).unwrap());
        }
    }
    found
}

#[test]
fn disks_replaced_one_after_the_other_lose_nothing() {
    in_simulation(|| {
        let mut cluster = Cluster::start(3, &[]);
        let first = cluster.leader();
        for (round, id) in [(first + 1) % 3, (first + 2) % 3, first].into_iter().enumerate() {
            cluster.put_some(cluster.leader(), &format!("round{round}-"));
            cluster.replace_disk(id);
            cluster.restart(id);
            cluster.wait_until_ready(id);
            let replica = cluster.node(id).group.replica();
            assert!(replica.remembers() && replica.identity().forgotten_term > 0);
            let members = cluster.node(cluster.leader()).group.replica().members();
            let member = members.get(NodeId(id as u64)).unwrap();
            assert!(member.votes() && member.incarnation == replica.incarnation(), "{members}");
        }
        (0..3).for_each(|round| cluster.assert_has(&format!("round{round}-")));
        cluster.assert_equal_states();
    });
}

/// Nodes 0 and 1 have acknowledged what node 2 has missed; node 1 loses its disk, and node 0 is
/// away.
#[test]
fn an_emptied_node_and_one_that_missed_writes_elect_no_leader() {
    in_simulation(|| {
        let mut cluster = Cluster::start(3, &[]);
        cluster.leader();
        cluster.stop(2);
        cluster.put_some(cluster.leader(), "acknowledged");
        cluster.stop(0);
        cluster.replace_disk(1);
        cluster.restart(1);
        cluster.restart(2);
        let waits = |note: &String| note.contains("lost its data") && note.contains("waits for node 0 (");
        wait("the reason", || Some(cluster.node(1).status().note).filter(waits));
        assert!(cluster.node(1).ready().is_err_and(|reason| reason.contains("lost its data")));
        assert_eq!(cluster.node(2).status().leader_id, None);
        cluster.restart(0);
        cluster.assert_has("acknowledged");
        cluster.wait_until_ready(1);
        assert_eq!(cluster.node(1).status().note, "");
        cluster.assert_equal_states();
    });
}

#[test]
fn one_of_two_nodes_gets_its_data_back() {
    in_simulation(|| {
        let mut cluster = Cluster::start(2, &[]);
        cluster.put_some(cluster.leader(), "k");
        cluster.replace_disk(1);
        cluster.restart(1);
        cluster.wait_until_ready(1);
        cluster.replace_disk(0);
        cluster.restart(0);
        cluster.wait_until_ready(0);
        cluster.assert_has("k");
    });
}

#[test]
fn damaged_data_is_copied_from_the_others_and_the_damaged_files_are_kept() {
    in_simulation(|| {
        let mut cluster = Cluster::start(3, &[]);
        cluster.put_some(cluster.leader(), "k");
        let id = cluster.leader();
        cluster.damage_log(id);
        cluster.restart(id);
        cluster.wait_until_ready(id);
        assert!(cluster.node(id).group.replica().identity().forgotten_term > 0);
        assert!(cluster.directory(id).join("damaged-1/wal/0000000000000001.wal").exists());
        cluster.assert_has("k");
        cluster.assert_equal_states();
    });
}

#[test]
fn damaged_data_stays_where_it_is_if_no_other_node_has_any() {
    in_simulation(|| {
        let mut alone = Cluster::start(1, &[]);
        alone.put_some(alone.leader(), "k");
        alone.damage_log(0);
        let message = alone.refusal(&alone.config, 0);
        assert!(message.contains("the log is damaged") && message.contains("Restore the file"), "{message}");

        let mut cluster = Cluster::start(3, &[]);
        cluster.put_some(cluster.leader(), "k");
        (0..3).for_each(|id| cluster.damage_log(id));
        (0..3).for_each(|id| cluster.restart(id));
        let waits = |reason: &String| reason.contains("its data is damaged");
        (0..3).for_each(|id| {
            wait("the reason", || cluster.node(id).ready().err().filter(waits));
            assert!(!cluster.directory(id).join("damaged-1").exists());
        });
    });
}

#[test]
fn a_command_of_a_newer_release_stops_the_node_and_the_message_says_what_to_do() {
    in_simulation(|| {
        let cluster = Cluster::start(1, &[]);
        cluster.put_some(cluster.leader(), "k");
        let replica = cluster.node(0).group.replica().clone();
        assert!(replica.propose(vec![bytes::Bytes::from_static(&[9, 1])], time::now() + TIMEOUT).is_err());
        let message = replica.wait_fatal().unwrap().to_string();
        assert!(message.contains("version 9 is not supported. A newer release wrote it."), "{message}");
    });
}

#[test]
fn a_new_cluster_waits_for_a_missing_node_and_names_it() {
    in_simulation(|| {
        let mut cluster = Cluster::prepare(3, &[]);
        cluster.restart(0);
        cluster.restart(1);
        let waits = |reason: &String| reason.contains("waits for node 2 (");
        let reason = wait("the reason", || cluster.node(0).ready().err().filter(waits));
        assert!(reason.contains(kv_node::members::VOTE_FLAG), "{reason}");
        cluster.restart(2);
        cluster.leader();
        let members = |id: usize| cluster.node(id).group.replica().identity().members.clone();
        assert!(members(0).cluster() != 0 && members(0) == members(1) && members(1) == members(2));
        assert!((0..3).all(|id| cluster.node(id).group.replica().identity().forgotten_term == 0));
    });
}

#[test]
fn a_node_with_data_starts_whatever_nodes_its_conf_file_names() {
    in_simulation(|| {
        let mut cluster = Cluster::start(3, &[]);
        cluster.put_some(cluster.leader(), "k");
        let mut more = cluster.config.clone();
        more.nodes.insert(3, NodeAddresses { rpc: free_address(), resp: None, http: None });
        let mut fewer = cluster.config.clone();
        fewer.nodes.retain(|id, _| *id == 1);
        for edited in [more, fewer] {
            cluster.stop(1);
            cluster.nodes[1] = Some(start(edited, NodeId(1)).unwrap());
            cluster.wait_until_ready(1);
            assert_eq!(cluster.node(1).status().members.len(), 3);
        }
        cluster.assert_has("k");
        cluster.assert_equal_states();
    });
}

/// Node 2 starts once without its volume. Then node 1 misses writes, and the volume is back.
#[test]
fn a_former_directory_gives_no_vote_until_it_is_recorded_again() {
    in_simulation(|| {
        let mut cluster = Cluster::start(3, &[]);
        cluster.put_some(cluster.leader(), "first");
        cluster.stop(2);
        let directory = cluster.directory(2);
        let volume = cluster.directory(2).with_extension("volume");
        std::fs::rename(&directory, &volume).unwrap();
        cluster.restart(2);
        cluster.wait_until_ready(2);
        cluster.assert_equal_states();
        cluster.stop(1);
        cluster.put_some(cluster.leader(), "second");
        cluster.stop(0);
        cluster.replace_disk(2);
        std::fs::rename(&volume, &directory).unwrap();
        cluster.restart(1);
        cluster.restart(2);
        let waits = |note: &String| note.contains("only 1 of 3 voting nodes");
        wait("the reason", || Some(cluster.node(2).status().note).filter(waits));
        cluster.restart(0);
        cluster.wait_until_ready(2);
        cluster.assert_has("second");
        cluster.assert_equal_states();
    });
}

#[test]
fn nodes_that_must_vote_without_data_elect_the_one_that_has_it() {
    in_simulation(|| {
        let mut cluster = Cluster::start(3, &[]);
        cluster.put_some(cluster.leader(), "k");
        cluster.assert_equal_states();
        (0..2).for_each(|id| cluster.replace_disk(id));
        let options = Options { votes_without_data: true, ..Options::default() };
        for id in 0..2 {
            cluster.nodes[id] = Some(start_with(cluster.config.clone(), NodeId(id as u64), options).unwrap());
        }
        (0..3).for_each(|id| cluster.wait_until_ready(id));
        cluster.assert_has("k");
        cluster.assert_equal_states();
    });
}

#[test]
fn a_recovered_node_serves_its_data_alone_and_its_former_peers_stop() {
    in_simulation(|| {
        let mut cluster = Cluster::start(3, &[]);
        cluster.put_some(cluster.leader(), "k");
        cluster.assert_equal_states();
        let recovery = |cluster: &Cluster| super::super::Recovery::open(&cluster.config, 2);
        assert!(recovery(&cluster).is_err(), "the node runs");
        (0..3).for_each(|id| cluster.stop(id));
        let stopped = recovery(&cluster).unwrap();
        assert_eq!((stopped.keys(), stopped.survivor().members.members().len()), (20, 3));
        stopped.run().unwrap();
        cluster.restart(2);
        cluster.assert_has("k");
        let former = start(cluster.config.clone(), NodeId(0)).unwrap();
        let error = former.replica.wait_fatal().unwrap().to_string();
        assert!(error.contains("`kvserver recover` has made node 2 the cluster"), "{error}");
        former.stop(Duration::ZERO);
    });
}

#[test]
fn the_directory_of_another_cluster_is_refused_by_name() {
    in_simulation(|| {
        let mut orders = Cluster::start(1, &[("cluster", "orders")]);
        let mut billing = Cluster::start(1, &[("cluster", "billing")]);
        billing.put_some(0, "bill");
        orders.replace_disk(0);
        billing.stop(0);
        std::fs::rename(billing.directory(0), orders.directory(0)).unwrap();
        let message = orders.refusal(&orders.config, 0);
        assert!(message.contains(r#"data of the cluster "billing""#), "{message}");
        std::fs::rename(orders.directory(0), billing.directory(0)).unwrap();
        billing.restart(0);
        billing.assert_has("bill");
    });
}

#[test]
fn the_directory_of_a_cluster_with_the_same_name_is_refused_by_the_others() {
    in_simulation(|| refuse_each_other(Cluster::start(3, &[]), Cluster::start(3, &[])));
}

/// Clusters of 0.1.0 have no numbers by which they could know each other.
#[test]
fn clusters_of_the_first_release_get_numbers_and_refuse_each_other() {
    in_simulation(|| {
        let upgraded = || {
            let mut cluster = Cluster::prepare(3, &[]);
            for id in 0..3 {
                let log = WalConfig::new(NodeId(id as u64), 1 + id as u64);
                Wal::open(Arc::new(Volume::REAL), cluster.directory(id).join("wal"), log).unwrap();
            }
            (0..3).for_each(|id| cluster.restart(id));
            let numbers =
                || cluster.running().map(|node| node.group.replica().cluster()).collect::<BTreeSet<_>>();
            wait("a number", || (numbers().len() == 1 && !numbers().contains(&0)).then_some(()));
            cluster
        };
        refuse_each_other(upgraded(), upgraded());
    });
}

/// Gives a node of `orders` the directory of a node of `billing`.
fn refuse_each_other(mut orders: Cluster, mut billing: Cluster) {
    orders.put_some(orders.leader(), "order");
    billing.put_some(billing.leader(), "bill");
    orders.replace_disk(0);
    billing.stop(0);
    std::fs::rename(billing.directory(0), orders.directory(0)).unwrap();
    let foreign = start(orders.config.clone(), NodeId(0)).unwrap();
    let error = foreign.replica.wait_fatal().unwrap().to_string();
    assert!(error.contains("data of another cluster with the same name"), "{error}");
    assert_eq!(foreign.node().status().leader_id, None, "no leader talks to it");
    foreign.stop(Duration::ZERO);
    orders.assert_has("order");
    orders.assert_equal_states();
}

/// Node 1 is restored from a backup that was made before it acknowledged writes with node 0, which
/// is away.
#[test]
fn an_older_copy_of_a_directory_is_refused_by_nodes_that_have_seen_a_later_start() {
    in_simulation(|| {
        let mut cluster = Cluster::start(3, &[]);
        cluster.leader();
        cluster.stop(1);
        let directory = cluster.directory(1);
        let backup = cluster.directory(1).with_extension("backup");
        copy(&directory, &backup);
        cluster.restart(1);
        let start = |id: usize| {
            let starts = std::fs::read_to_string(cluster.directory(id).join("starts")).unwrap();
            starts.lines().find(|line| line.starts_with("1 ")).map(str::to_owned)
        };
        wait("a start that all others know", || (start(0) == start(1) && start(2) == start(1)).then_some(()));
        cluster.stop(2);
        cluster.put_some(cluster.leader(), "acknowledged");
        cluster.stop(0);
        cluster.stop(1);
        std::fs::remove_dir_all(&directory).unwrap();
        std::fs::rename(&backup, &directory).unwrap();
        cluster.restart(1);
        cluster.restart(2);
        let checked = cluster.nodes[1].as_ref().unwrap().replica.wait_fatal();
        let message = checked.unwrap().to_string();
        assert!(message.contains("is an older copy: node 2 knows a later start of it"), "{message}");
        cluster.stop(1);
        assert!(
            cluster.refusal(&cluster.config, 1).contains("is an older copy"),
            "also when no node answers"
        );
        cluster.restart(0);
        cluster.assert_has("acknowledged");
    });
}

fn copy(from: &std::path::Path, to: &std::path::Path) {
    std::fs::create_dir(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}
