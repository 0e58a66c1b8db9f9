//! Nodes of several releases in one cluster: which of them take part, and which commands they take.

use kv_protocol::command::Reply;
use kv_protocol::command::since::{APPLICATION_VERSION, OLDEST_VERSION};

use super::programs::run;
use super::*;

/// The version of a release that is refused.
const TOO_OLD: u16 = OLDEST_VERSION - 1;

impl Cluster {
    /// Starts a node that pretends to understand this version.
    fn start_of_version(&mut self, id: usize, version: u16, joins: bool) {
        let options = Options { application: Some(version), joins, ..Options::default() };
        self.nodes[id] = Some(start_with(self.config.clone(), NodeId(id as u64), options).unwrap());
    }

    /// Starts three nodes of one version, and writes the key `before`.
    fn of_version(version: u16) -> Cluster {
        let mut cluster = Cluster::prepare(3, &[]);
        (0..3).for_each(|id| cluster.start_of_version(id, version, false));
        assert_eq!(run(cluster.node(cluster.leader()), "SET before v"), Reply::OK);
        cluster.assert_equal_states();
        cluster
    }

    fn upgrade(&mut self, id: usize) {
        self.stop(id);
        self.restart(id);
    }

    fn versions(&self) -> Vec<u16> {
        self.running().map(|node| node.group.versions.common()).collect()
    }

    fn await_note(&self, id: usize, words: &str) {
        wait(words, || self.node(id).status().note.contains(words).then_some(()));
    }

    /// Waits until one of these nodes leads, and returns it.
    fn leader_among(&self, ids: [usize; 2]) -> usize {
        wait("a leader", || ids.into_iter().find(|id| self.node(*id).status().role == Role::Leader))
    }
}

/// Runs one command of each kind that the first release did not have.
fn assert_serves_everything(node: &super::super::Node) {
    assert_eq!(run(node, "SET short v EX 600"), Reply::OK);
    for line in ["HSET h f v", "LPUSH l v", "EVAL return(1) 0", "HSETEX e EX 600 FIELDS 1 f v"] {
        assert_eq!(run(node, line), Reply::Integer(1), "{line}");
    }
}

#[test]
fn the_new_version_counts_when_every_member_has_it_and_bars_the_way_back() {
    in_simulation(|| {
        let mut cluster = Cluster::of_version(OLDEST_VERSION);
        cluster.upgrade(0);
        cluster.leader();
        cluster.assert_equal_states();
        let versions = &cluster.node(0).group.versions;
        assert!(!versions.all_understand(APPLICATION_VERSION));
        let refusal = versions.refusal(APPLICATION_VERSION).to_string();
        assert!(refusal.ends_with("and at least one of the nodes 1, 2 runs an older one"), "{refusal}");
        (1..3).for_each(|id| cluster.upgrade(id));
        wait("the new version", || (cluster.versions() == [APPLICATION_VERSION; 3]).then_some(()));
        cluster.assert_equal_states();

        cluster.stop(2);
        let older = Options { application: Some(OLDEST_VERSION), ..Options::default() };
        let error = start_with(cluster.config.clone(), NodeId(2), older).err().expect("it is older");
        assert!(error.to_string().contains("Start the node with the newer release"), "{error}");
    });
}

#[test]
fn a_cluster_serves_every_command_while_a_founder_is_missing() {
    in_simulation(|| {
        let mut cluster = Cluster::prepare(3, &[]);
        cluster.restart(0);
        let forced = Options { votes_without_data: true, ..Options::default() };
        cluster.nodes[1] = Some(start_with(cluster.config.clone(), NodeId(1), forced).unwrap());
        let leader = cluster.node(cluster.leader());
        assert!(leader.group.versions.all_understand(APPLICATION_VERSION));
        assert_serves_everything(leader);
        cluster.restart(2);
        cluster.assert_equal_states();
    });
}

#[test]
fn a_cluster_with_an_old_stored_version_serves_every_command_while_a_member_is_down() {
    for_each_seed(1, |seed| {
        for version in [0, 1, 6, TOO_OLD] {
            simulate(seed, move || {
                let mut cluster = Cluster::of_version(version);
                (0..3).for_each(|id| cluster.stop(id));
                (0..2).for_each(|id| cluster.restart(id));
                let leader = cluster.node(cluster.leader());
                assert_eq!(leader.group.replica().members().application(), version);
                assert_serves_everything(leader);
                cluster.restart(2);
                wait("the new version", || (cluster.versions() == [APPLICATION_VERSION; 3]).then_some(()));
                cluster.assert_equal_states();
            });
        }
        Ok(())
    });
}

#[test]
fn a_member_that_is_too_old_gets_no_entry_gives_no_majority_and_keeps_its_data() {
    in_simulation(|| {
        let mut cluster = Cluster::of_version(TOO_OLD);
        (0..2).for_each(|id| cluster.stop(id));
        let old_log = cluster.node(2).group.replica().last_entry();
        (0..2).for_each(|id| cluster.restart(id));
        let leader = cluster.leader_among([0, 1]);
        assert_serves_everything(cluster.node(leader));
        cluster.await_note(leader, "node 2 runs a release before 0.6.0");

        cluster.stop(1 - leader);
        wait("the end of its term", || (cluster.node(leader).status().role != Role::Leader).then_some(()));
        let term = cluster.node(leader).status().term;
        time::sleep(Duration::from_secs(10));
        assert!(cluster.running().all(|node| node.status().leader_id.is_none()));
        assert_eq!(cluster.node(leader).status().term, term);
        assert_eq!(cluster.node(2).group.replica().last_entry(), old_log);
        assert_eq!(cluster.node(2).status().keys, 1);

        cluster.upgrade(2);
        cluster.leader();
        cluster.assert_equal_states();
        assert_eq!(run(cluster.node(2), "EXISTS before h"), Reply::Integer(2));
    });
}

#[test]
fn a_new_node_does_not_follow_a_majority_that_is_too_old() {
    in_simulation(|| {
        let mut cluster = Cluster::of_version(TOO_OLD);
        cluster.upgrade(0);
        cluster.await_note(0, "node 1, 2 runs a release before 0.6.0");
        wait("the end of its following", || cluster.node(0).status().leader_id.is_none().then_some(()));
        let new_log = cluster.node(0).group.replica().last_entry();
        assert_eq!(run(cluster.node(cluster.leader_among([1, 2])), "SET meanwhile v"), Reply::OK);
        time::sleep(Duration::from_secs(10));
        assert_eq!(cluster.node(0).group.replica().last_entry(), new_log);

        cluster.upgrade(1);
        let leader = cluster.leader_among([0, 1]);
        assert_eq!(run(cluster.node(leader), "EXISTS before meanwhile"), Reply::Integer(2));
        cluster.upgrade(2);
        cluster.assert_equal_states();
    });
}

#[test]
fn a_node_that_understands_less_than_the_cluster_is_not_added() {
    in_simulation(|| {
        let mut cluster = Cluster::prepare(2, &[]);
        let all = cluster.config.clone();
        cluster.config.nodes.remove(&1);
        cluster.restart(0);
        cluster.leader();
        cluster.config = all;
        let clerk = Clerk::new(vec![cluster.endpoints()[0]], ClerkConfig::default()).unwrap();
        for (version, words) in [
            (TOO_OLD, "node 1 runs a release before 0.6.0"),
            (OLDEST_VERSION, "node 1 runs an older release"),
        ] {
            cluster.start_of_version(1, version, true);
            let refused = clerk.change_member(&change(MemberChange::Add, 1, &cluster.config)).unwrap_err();
            assert!(refused.to_string().contains(words), "{refused}");
            cluster.stop(1);
        }
        cluster.start_of_version(1, APPLICATION_VERSION, true);
        clerk.change_member(&change(MemberChange::Add, 1, &cluster.config)).unwrap();
        wait("its vote", || clerk.members().unwrap().iter().all(|member| member.votes).then_some(()));
        assert_eq!(cluster.versions(), [APPLICATION_VERSION; 2]);
    });
}
