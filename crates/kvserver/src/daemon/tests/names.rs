//! Nodes that have names instead of addresses, and numbers with gaps.

use kv_config::look_up;

use super::*;

/// The configuration with some of the nodes only.
fn only(config: &Config, ids: &[u64]) -> Config {
    let mut config = config.clone();
    config.nodes.retain(|id, _| ids.contains(id));
    config.settings.advertised.retain(|id, _| ids.contains(id));
    config
}

impl Cluster {
    /// Takes node 3 into a cluster of nodes 0, 1 and 2. `all` names the four.
    fn add_node_3(&mut self, all: &Config) -> Clerk {
        let options = Options { joins: true, ..Options::default() };
        self.nodes[3] = Some(start_with(all.clone(), NodeId(3), options).unwrap());
        let nodes = all.nodes.keys().flat_map(|id| look_up(&all.member(*id).unwrap().rpc).unwrap()).collect();
        let clerk = Clerk::new(nodes, ClerkConfig { timeout: TIMEOUT, ..ClerkConfig::default() }).unwrap();
        clerk.change_member(&change(MemberChange::Add, 3, all)).unwrap();
        let votes = || clerk.members().unwrap().iter().any(|member| member.id == 3 && member.votes);
        wait("vote of the new node", || votes().then_some(()));
        clerk
    }
}

#[test]
fn nodes_with_names_form_a_cluster_and_take_in_another() {
    // With the resolver of the system.
    in_runtime(|| {
        let mut cluster = Cluster::prepare_on("localhost", 4, &[]);
        let all = cluster.config.clone();
        cluster.config = only(&all, &[0, 1, 2]);
        (0..3).for_each(|id| cluster.restart(id));
        let follower = cluster.follower();
        execute_one(cluster.node(follower), put("k", "v")).unwrap();
        let clerk = cluster.add_node_3(&all);
        assert!(clerk.members().unwrap().iter().all(|member| member.rpc.starts_with("localhost:")));
        // The names stand in the log now.
        for id in 0..3 {
            cluster.stop(id);
            cluster.restart(id);
            wait("the node to be ready", || cluster.node(id).ready().ok());
        }
        assert_eq!(execute_one(cluster.node(cluster.follower()), get("k")), value("v"));
        cluster.assert_equal_states();
    });
}

#[test]
fn a_cluster_goes_on_without_node_0_and_with_a_conf_file_that_does_not_name_it() {
    in_simulation(|| {
        let mut cluster = Cluster::prepare(4, &[]);
        let all = cluster.config.clone();
        cluster.config = only(&all, &[0, 1, 2]);
        (0..3).for_each(|id| cluster.restart(id));
        execute_one(cluster.node(cluster.leader()), put("k", "v")).unwrap();
        let clerk = cluster.add_node_3(&all);
        clerk.change_member(&change(MemberChange::Remove, 0, &all)).unwrap();
        (0..4).for_each(|id| cluster.stop(id));
        cluster.config = only(&all, &[1, 2, 3]);
        (1..4).for_each(|id| cluster.restart(id));
        assert_eq!(execute_one(cluster.node(cluster.follower()), get("k")), value("v"));
        // Also as a new cluster, and as a node that has lost its disk.
        cluster.stop(2);
        std::fs::remove_dir_all(cluster.config.settings.data.join("node-2")).unwrap();
        cluster.restart(2);
        wait("the node to be ready", || cluster.node(2).ready().ok());
        cluster.assert_equal_states();
    });
}
