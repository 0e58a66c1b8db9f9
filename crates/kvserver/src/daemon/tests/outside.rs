//! Nodes outside of their cluster: removed ones, and one that was away while all others were
//! replaced. And members that ask others for the way to the leader.

use super::*;

impl Cluster {
    /// Starts nodes 3 to 5, which wait to become members of the cluster of nodes 0 to 2. Their conf
    /// file names all six.
    fn start_newcomers(&mut self) -> Config {
        let mut all = self.config.clone();
        for id in 3..6 {
            all.nodes.insert(id, NodeAddresses { rpc: free_address(), resp: None, http: None });
        }
        let options = Options { joins: true, ..Options::default() };
        for id in 3..6 {
            self.nodes.push(Some(start_with(all.clone(), NodeId(id), options).unwrap()));
        }
        all
    }

    /// Waits until a node knows that nodes 3 to 5 are the members, and checks that it serves
    /// clients.
    fn assert_outside(&self, id: usize) {
        let node = self.node(id);
        let expected = "this node is no member of the cluster any more. The members are the nodes 3, 4, 5";
        wait("the present members", || node.ready().err().filter(|reason| reason == expected));
        let status = node.status();
        assert_eq!(status.note, expected);
        assert_eq!(status.members.iter().map(|member| member.id).collect::<Vec<_>>(), [3, 4, 5]);
        wait("the present leader", || (node.status().leader_id == Some(self.leader() as u64)).then_some(()));
        assert_eq!(execute_one(node, get("k")), value("v"));
        assert!(execute_one(node, put("k", "v")).is_ok());
        assert_eq!(node.scan(0, 10, time::now() + TIMEOUT, ReadMode::Configured).unwrap().keys, ["k"]);
    }
}

#[test]
fn nodes_outside_of_the_cluster_find_members_that_they_do_not_know() {
    in_simulation(|| {
        let mut cluster = Cluster::start(3, &[]);
        execute_one(cluster.node(0), put("k", "v")).unwrap();
        // It learns of nothing that happens now.
        cluster.stop(2);
        let all = cluster.start_newcomers();
        assert_eq!(
            execute_one(cluster.node(3), get("k")),
            value("v"),
            "a node that waits serves clients, too"
        );
        let clerk =
            Clerk::new(cluster.endpoints(), ClerkConfig { timeout: TIMEOUT, ..ClerkConfig::default() });
        let clerk = clerk.unwrap();
        let votes = |id| clerk.members().unwrap().iter().any(|member| member.id == id && member.votes);
        for id in 3..6 {
            clerk.change_member(&change(MemberChange::Add, id, &all)).unwrap();
            wait("the vote of a new node", || votes(id).then_some(()));
        }
        for id in 0..3 {
            clerk.change_member(&change(MemberChange::Remove, id, &all)).unwrap();
        }
        cluster.assert_outside(0);
        cluster.assert_outside(1);
        cluster.restart(2);
        cluster.assert_outside(2);
        let members = clerk.members().unwrap();
        assert_eq!(
            members.iter().map(|member| member.id).collect::<Vec<_>>(),
            [3, 4, 5],
            "told by node 0 or 1"
        );
        clerk.transfer_leadership(if cluster.leader() == 3 { 4 } else { 3 }).unwrap();
    });
}

#[test]
fn followers_that_missed_the_leader_find_it_at_an_address_that_their_conf_file_lacks() {
    in_simulation(|| {
        let mut cluster = Cluster::start(3, &[]);
        execute_one(cluster.node(0), put("k", "v")).unwrap();
        let moved = cluster.follower();
        cluster.stop(moved);
        // The others keep the conf file with which they were started.
        cluster.config.nodes.get_mut(&(moved as u64)).unwrap().rpc = free_address();
        cluster.restart(moved);
        let clerk = Clerk::new(cluster.endpoints(), ClerkConfig::default()).unwrap();
        wait("lead of the moved node", || clerk.transfer_leadership(moved as u64).ok());

        let followers = || (0..3).filter(|id| *id != moved).map(|id| cluster.node(id));
        followers().for_each(|node| node.members.note_missing_leader());
        for node in followers() {
            wait("way to the leader", || (!node.members.misses_leader.load(Ordering::Relaxed)).then_some(()));
            assert!(execute_one(node, put("k", "w")).is_ok());
            let request = change(MemberChange::Promote, moved as u64, &cluster.config);
            node.upkeep.changes.change_member(&request, time::now() + TIMEOUT).unwrap();
        }
    });
}
