//! Nodes of several releases in one cluster: which commands they take.

use super::*;

impl Cluster {
    /// Starts a node that pretends to understand this version.
    fn start_of_version(&mut self, id: usize, version: u16, joins: bool) {
        let options = Options { application: Some(version), joins, ..Options::default() };
        self.nodes[id] = Some(start_with(self.config.clone(), NodeId(id as u64), options).unwrap());
    }

    fn versions(&self) -> Vec<u16> {
        self.running().map(|node| node.group.versions.common()).collect()
    }
}

#[test]
fn a_new_kind_of_command_is_refused_until_every_member_understands_it() {
    in_simulation(|| {
        let mut cluster = Cluster::prepare(3, &[]);
        (0..3).for_each(|id| cluster.start_of_version(id, if id == 2 { 1 } else { 7 }, false));
        cluster.leader();
        assert_eq!(cluster.versions(), [1, 1, 1]);
        let choice = kv_protocol::command::Choice::new(Vec::new(), Vec::new(), Vec::new());
        let batch = [put("k", "v"), Request::Write(Write::Choose(choice).into()), put("k", "v")];
        for node in cluster.running() {
            assert_eq!(node.dispatcher.understood(&batch), Ok(&batch[..1]), "the others wait for their turn");
            let refusal = node.dispatcher.understood(&batch[1..]).unwrap_err().to_string();
            assert!(refusal.contains("and node 2 runs an older one"), "{refusal}");
        }
        cluster.stop(2);
        cluster.start_of_version(2, 7, false);
        wait("the version of the upgraded node", || (cluster.versions() == [7, 7, 7]).then_some(()));
        assert_eq!(cluster.node(2).dispatcher.understood(&batch), Ok(&batch[..]));
        // The log may have such commands from now on.
        cluster.stop(2);
        let older = Options { application: Some(6), ..Options::default() };
        let error =
            start_with(cluster.config.clone(), NodeId(2), older).err().expect("it is older").to_string();
        assert!(error.contains("Start the node with the newer release"), "{error}");
        cluster.start_of_version(2, 7, false);
        cluster.assert_equal_states();
    });
}

#[test]
fn an_upgraded_node_does_not_call_itself_older() {
    in_simulation(|| {
        let mut cluster = Cluster::prepare(3, &[]);
        (0..3).for_each(|id| cluster.start_of_version(id, 1, false));
        cluster.leader();
        cluster.stop(0);
        cluster.start_of_version(0, 7, false);
        cluster.assert_equal_states();
        let refusal = cluster.node(0).group.versions.refusal(7).to_string();
        assert!(refusal.ends_with("and at least one of the nodes 1, 2 runs an older one"), "{refusal}");
    });
}

#[test]
fn a_refusal_names_a_node_that_has_missed_the_bootstrap() {
    in_simulation(|| {
        let mut cluster = Cluster::prepare(3, &[]);
        cluster.restart(0);
        let forced = Options { votes_without_data: true, ..Options::default() };
        cluster.nodes[1] = Some(start_with(cluster.config.clone(), NodeId(1), forced).unwrap());
        let leader = cluster.leader();
        let choice = kv_protocol::command::Choice::new(Vec::new(), Vec::new(), Vec::new());
        let batch = [Request::Write(Write::Choose(choice).into())];
        let refusal = cluster.node(leader).dispatcher.understood(&batch).unwrap_err().to_string();
        assert!(refusal.contains("node 2 runs an older one or has not joined the cluster yet"), "{refusal}");
        cluster.restart(2);
        wait("its version", || cluster.node(leader).dispatcher.understood(&batch).ok());
    });
}

#[test]
fn a_node_that_understands_less_than_the_cluster_is_not_added() {
    in_simulation(|| {
        let mut cluster = Cluster::prepare(2, &[]);
        let all = cluster.config.clone();
        cluster.config.nodes.remove(&1);
        cluster.start_of_version(0, 7, false);
        cluster.leader();
        cluster.config = all;
        cluster.start_of_version(1, 6, true);
        let clerk = Clerk::new(vec![cluster.endpoints()[0]], ClerkConfig::default()).unwrap();
        let refused = clerk.change_member(&change(MemberChange::Add, 1, &cluster.config)).unwrap_err();
        assert!(refused.to_string().contains("node 1 runs an older release"), "{refused}");
        cluster.stop(1);
        cluster.start_of_version(1, 7, true);
        clerk.change_member(&change(MemberChange::Add, 1, &cluster.config)).unwrap();
        wait("its vote", || clerk.members().unwrap().iter().all(|member| member.votes).then_some(()));
        assert_eq!(cluster.versions(), [7, 7]);
    });
}

#[test]
fn older_members_get_entries_that_they_read_with_the_same_effects() {
    in_simulation(|| {
        let mut cluster = Cluster::prepare(3, &[]);
        (0..3).for_each(|id| cluster.start_of_version(id, if id == 2 { 6 } else { 7 }, false));
        wait("the versions", || (cluster.versions() == [6, 6, 6]).then_some(()));
        let node = cluster.node(cluster.leader());
        let run = |line: &str| super::programs::run(node, line);
        let clerk =
            Clerk::new(cluster.endpoints(), ClerkConfig { timeout: TIMEOUT, ..ClerkConfig::default() })
                .unwrap();
        for round in 1..=3 {
            assert_eq!(clerk.increment("n", 1).unwrap(), 2 * round - 1);
            assert_eq!(
                run("EVAL return(redis.call('incr','n')) 0"),
                kv_protocol::command::Reply::Integer(2 * round)
            );
            run("APPEND text ab");
        }
        run("RENAME text other");
        assert_eq!(clerk.get("other").unwrap().unwrap(), "ababab");
        cluster.assert_equal_states();
    });
}
