//! Members that change while clients write.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use moon_testkit::effort::few_or_all;

use super::*;
use crate::core::{Member, Membership, Standing};

fn simulate_with(seed: u64, founders: usize, all: usize, body: impl FnOnce(Cluster) + Send + 'static) {
    let tune = |config: &mut ReplicaConfig| {
        config.snapshot_entries = 300;
        config.core.trailing_entries = 20;
        config.chunk_bytes = 2000;
    };
    crate::testing::simulation(seed).run(move || body(Cluster::with(seed, founders, all, tune)));
}

/// Makes these nodes the members: new ones as learners that are promoted when they have caught up.
fn set_members(members: &mut Membership, nodes: &[u64]) {
    let gone: Vec<NodeId> =
        members.members().iter().map(|it| it.id).filter(|id| !nodes.contains(&id.0)).collect();
    for &node in nodes {
        if members.get(NodeId(node)).is_none() {
            let mut learner = Member::new(NodeId(node));
            learner.promote = true;
            members.set(learner);
        }
    }
    gone.into_iter().for_each(|id| members.remove(id));
}

/// Sends the change to the current leader until it is made.
fn change(cluster: &Cluster, edit: impl Fn(&mut Membership) + Clone + Send + 'static) {
    cluster.wait("the members to change", |cluster| {
        let leader = cluster.leader();
        match cluster.replica(leader).change_members(edit.clone(), soon()) {
            Ok(_) => Some(()),
            Err(ChangeError::Refused(_) | ChangeError::Busy) => None,
            Err(error) => panic!("{error}"),
        }
    });
}

fn voters(cluster: &Cluster) -> Vec<u64> {
    let members = cluster.replica(cluster.leader()).members();
    members.conf_state().voters.iter().map(|id| id.0).collect()
}

/// Adds `nodes`, waits until they vote, and removes all others.
fn become_members(cluster: &Cluster, nodes: &'static [u64]) {
    change(cluster, move |members| {
        let all = members.members().iter().map(|it| it.id.0).chain(nodes.iter().copied()).collect::<Vec<_>>();
        set_members(members, &all);
    });
    cluster.wait("the new nodes to vote", |cluster| {
        let voters = voters(cluster);
        nodes.iter().all(|node| voters.contains(node)).then_some(())
    });
    change(cluster, move |members| set_members(members, nodes));
    cluster.wait("the others to be gone", |cluster| (voters(cluster) == nodes).then_some(()));
}

/// Writes one number after the other to the current leader. A write that was certainly not appended
/// is retried.
struct Client {
    stop: Arc<AtomicBool>,
    longest: Arc<AtomicU64>,
    fiber: fiber_runtime::JoinHandle<Vec<u64>>,
}

impl Client {
    fn start(net: &Arc<Net>) -> Client {
        let (stop, longest) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let (net, stopped, slowest) = (net.clone(), stop.clone(), longest.clone());
        let fiber = fiber_runtime::spawn(move || {
            let mut written = Vec::new();
            while !stopped.load(Ordering::SeqCst) {
                let value = written.len() as u64;
                let began = time::now();
                while !write(&net, value) {
                    time::sleep(Duration::from_millis(1));
                }
                let took = time::now().duration_since(began).as_millis() as u64;
                slowest.fetch_max(took, Ordering::SeqCst);
                written.push(value);
            }
            written
        });
        Client { stop, longest, fiber }
    }

    /// Returns the written numbers, and the longest time that a write took, in milliseconds.
    fn stop(self) -> (Vec<u64>, u64) {
        self.stop.store(true, Ordering::SeqCst);
        (self.fiber.join().unwrap(), self.longest.load(Ordering::SeqCst))
    }
}

fn write(net: &Net, value: u64) -> bool {
    let nodes: Vec<_> = net.nodes.lock(|nodes| nodes.values().cloned().collect());
    let Some(leader) = nodes.iter().find(|node| node.status().role == Role::Leader) else { return false };
    match leader.propose(vec![command(value)], soon()) {
        Ok(_) => true,
        Err(error) => {
            assert!(error.is_not_appended(), "write {value}: {error}");
            false
        }
    }
}

#[test]
fn a_cluster_grows_shrinks_and_moves_to_new_nodes_while_clients_write() {
    for seed in 1..=few_or_all(1, 4) {
        simulate_with(seed, 1, 8, |cluster| {
            cluster.leader();
            let client = Client::start(&cluster.net);
            become_members(&cluster, &[0, 1, 2]);
            become_members(&cluster, &[0, 1, 2, 3, 4]);
            become_members(&cluster, &[0, 3, 4]);
            become_members(&cluster, &[5, 6, 7]);
            time::sleep(Duration::from_millis(200));
            let (written, longest) = client.stop();
            assert!(written.len() > 100, "{} writes", written.len());
            assert!(longest < 500, "a write took {longest} ms");
            for node in 5..8 {
                cluster.wait("a member to have every write", |cluster| {
                    (cluster.lines(node) == written).then_some(())
                });
            }
            cluster.end();
        });
    }
}

#[test]
fn a_new_member_forwards_each_command_once_while_the_leaders_change() {
    for seed in 1..=4 {
        simulate_with(seed, 1, 4, |cluster| {
            // It begins before its node is a member.
            let replica = cluster.replica(3).clone().with_forwarding();
            let stop = Arc::new(AtomicBool::new(false));
            let stopped = stop.clone();
            let client = fiber_runtime::spawn(move || {
                let write = |value: &u64| {
                    let indices = replica.propose(vec![command(*value)], soon()).unwrap();
                    assert!(replica.read_barrier(soon()).unwrap() >= indices[0]);
                };
                (0..).take_while(|_| !stopped.load(Ordering::SeqCst)).inspect(write).collect::<Vec<_>>()
            });
            let goes_on = || {
                let before = cluster.lines(3).len();
                cluster.wait("more writes", |cluster| (cluster.lines(3).len() > before + 3).then_some(()));
            };
            become_members(&cluster, &[0, 1, 2, 3]);
            goes_on();
            for transferee in [3, 1] {
                cluster.replica(cluster.leader()).transfer_to(NodeId(transferee), soon()).unwrap();
                goes_on();
            }
            become_members(&cluster, &[0, 2, 3]);
            goes_on();
            stop.store(true, Ordering::SeqCst);
            let written = client.join().unwrap();
            assert_eq!(cluster.lines(3), written);
            cluster.end();
        });
    }
}

#[test]
fn members_outlive_snapshots_and_restarts() {
    simulate_with(5, 1, 3, |mut cluster| {
        cluster.leader();
        change(&cluster, |members| {
            let mut member = Member::new(NodeId(1)).with(Standing::Voter);
            member.addresses = vec!["192.0.2.1:21920".to_owned()];
            members.set(member);
        });
        let leader = cluster.leader();
        for value in 0..400 {
            cluster.propose(leader, &[value]).unwrap();
        }
        for node in 0..2 {
            cluster.wait("a snapshot", |cluster| {
                (cluster.replica(node).status().snapshot_index > 0).then_some(())
            });
        }
        let members = cluster.replica(leader).members();
        for node in 0..2 {
            cluster.crash(node);
            cluster.start(node);
            assert_eq!(cluster.replica(node).members(), members);
        }
        // A node that joins now gets the snapshot, which names all members.
        change(&cluster, |members| set_members(members, &[0, 1, 2]));
        cluster.wait("node 2 to vote", |cluster| (voters(cluster) == [0, 1, 2]).then_some(()));
        cluster.wait("node 2 to know it", |cluster| {
            let members = cluster.replica(2).members();
            (members.get(NodeId(1)).is_some_and(|it| it.addresses.len() == 1) && members.members().len() == 3)
                .then_some(())
        });
        assert!(cluster.replica(2).status().counters.snapshots_installed >= 1);
        cluster.end();
    });
}

#[test]
fn a_node_that_does_not_answer_is_added_only_by_force() {
    simulate_with(6, 3, 4, |cluster| {
        let leader = cluster.replica(cluster.leader()).clone();
        cluster.net.cut.lock(|cut| cut.push(NodeId(3)));
        let add = |members: &mut Membership| members.set(Member::new(NodeId(3)));
        assert_eq!(leader.change_members(add, soon()), Err(ChangeError::Outdated(NodeId(3))));
        assert_eq!(leader.force_members(add, soon()).unwrap().members().len(), 4);
        cluster.net.cut.lock(Vec::clear);
        cluster.end();
    });
}

#[test]
fn a_transfer_reports_its_outcome() {
    simulate_with(7, 3, 3, |cluster| {
        let leader = cluster.leader();
        let id = |node: usize| NodeId(node as u64);
        let (transferee, other) = ((leader + 1) % 3, (leader + 2) % 3);
        let refused = cluster.replica(transferee).transfer_to(id(other), soon());
        assert!(matches!(refused, Err(TransferError::Refused(_))), "{refused:?}");
        cluster.replica(leader).transfer_to(id(transferee), soon()).unwrap();
        assert_eq!(cluster.leader(), transferee);
        cluster.net.cut.lock(|cut| cut.push(id(other)));
        let given_up = cluster.replica(transferee).transfer_to(id(other), soon());
        assert_eq!(given_up, Err(TransferError::GivenUp { to: id(other) }));
        cluster.net.cut.lock(Vec::clear);
        cluster.end();
    });
}

/// Crashes, lost messages and changes of the members at the same time. Every write that was
/// acknowledged stays.
#[test]
fn a_cluster_whose_nodes_crash_while_members_change_loses_nothing() {
    for seed in 10..few_or_all(11, 16) {
        simulate_with(seed, 3, 6, |mut cluster| {
            cluster.leader();
            let (stop, acknowledged) = (Arc::new(AtomicBool::new(false)), Arc::new(Spin::new(Vec::new())));
            let client = {
                let (net, stop, acknowledged) = (cluster.net.clone(), stop.clone(), acknowledged.clone());
                fiber_runtime::spawn(move || {
                    for value in 0.. {
                        if stop.load(Ordering::SeqCst) {
                            return;
                        }
                        let nodes: Vec<_> = net.nodes.lock(|nodes| nodes.values().cloned().collect());
                        let leader = nodes.iter().find(|node| node.status().role == Role::Leader);
                        let deadline = time::now() + Duration::from_millis(500);
                        match leader.map(|leader| leader.propose(vec![command(value)], deadline)) {
                            Some(Ok(_)) => acknowledged.lock(|values| values.push(value)),
                            _ => time::sleep(Duration::from_millis(5)),
                        }
                    }
                })
            };
            cluster.net.loss.lock(|loss| *loss = 5);
            let sets: [&[u64]; 5] = [&[0, 1, 2, 3], &[3, 4, 5], &[1, 4], &[0, 1, 2], &[0, 1, 2, 3, 4, 5]];
            for nodes in sets {
                let victim = sim::random_u64() as usize % 6;
                let leader = cluster.leader();
                let changing = cluster.replica(leader).clone();
                let change = fiber_runtime::spawn(move || {
                    let deadline = time::now() + Duration::from_secs(1);
                    // It may fail in any way: another step follows.
                    let _ = changing.change_members(move |members| set_voters(members, nodes), deadline);
                });
                time::sleep(Duration::from_micros(sim::random_u64() % 20_000));
                cluster.crash(victim);
                change.join().unwrap();
                cluster.start(victim);
                time::sleep(Duration::from_millis(300));
            }
            cluster.net.loss.lock(|loss| *loss = 0);
            change(&cluster, |members| set_voters(members, &[0, 1, 2]));
            stop.store(true, Ordering::SeqCst);
            client.join().unwrap();
            let acknowledged = acknowledged.lock(std::mem::take);
            assert!(acknowledged.len() > 20, "{} writes", acknowledged.len());
            cluster.wait("every member to have every write", |cluster| {
                let has_all = |node| {
                    let lines = cluster.lines(node);
                    acknowledged.iter().all(|value| lines.contains(value))
                };
                (0..3).all(has_all).then_some(())
            });
            cluster.end();
        });
    }
}

/// Makes these nodes the voters, whether they have caught up or not.
fn set_voters(members: &mut Membership, nodes: &[u64]) {
    let gone: Vec<NodeId> =
        members.members().iter().map(|it| it.id).filter(|id| !nodes.contains(&id.0)).collect();
    gone.into_iter().for_each(|id| members.remove(id));
    for &node in nodes {
        if !members.get(NodeId(node)).is_some_and(Member::votes) {
            members.set(Member::new(NodeId(node)).with(Standing::Voter));
        }
    }
}

#[test]
fn a_node_that_is_about_to_start_is_waited_for() {
    simulate_with(8, 3, 4, |cluster| {
        let leader = cluster.leader();
        cluster.net.cut.lock(|cut| cut.push(NodeId(3)));
        let net = cluster.net.clone();
        let starting = fiber_runtime::spawn(move || {
            time::sleep(Duration::from_millis(300));
            net.cut.lock(Vec::clear);
        });
        let added =
            cluster.replica(leader).change_members(|members| members.set(Member::new(NodeId(3))), soon());
        assert!(added.is_ok(), "{added:?}");
        starting.join().unwrap();
        cluster.end();
    });
}

fn prefer(members: &mut Membership, node: usize, priority: i8) {
    if let Some(mut member) = members.get(NodeId(node as u64)).cloned() {
        member.priority = priority;
        members.set(member);
    }
}

fn wait_to_lead(cluster: &Cluster, node: usize) {
    cluster.wait("the preferred node to lead", |cluster| (cluster.leader() == node).then_some(()));
}

#[test]
fn a_member_of_higher_priority_leads_as_soon_as_it_has_caught_up() {
    for seed in 20..22 {
        simulate_with(seed, 3, 4, |mut cluster| {
            let preferred = (cluster.leader() + 1) % 3;
            let client = Client::start(&cluster.net);
            change(&cluster, move |members| prefer(members, preferred, 1));
            wait_to_lead(&cluster, preferred);
            // A new member with an even higher priority, which first receives the data.
            change(&cluster, |members| {
                let mut member = Member::new(NodeId(3));
                (member.promote, member.priority) = (true, 2);
                members.set(member);
            });
            wait_to_lead(&cluster, 3);
            let (written, longest) = client.stop();
            assert!(longest < 100, "a write took {longest} ms of {}", written.len());
            // It leads again after a restart, and needs the entries of that time first.
            cluster.crash(3);
            wait_to_lead(&cluster, preferred);
            cluster.propose(preferred, &(1000..1500).collect::<Vec<_>>()).unwrap();
            cluster.start(3);
            wait_to_lead(&cluster, 3);
            cluster.end();
        });
    }
}

#[test]
fn a_preferred_node_that_loses_the_leadership_again_and_again_gets_it_ever_more_rarely() {
    simulate_with(25, 3, 3, |mut cluster| {
        let preferred = (cluster.leader() + 1) % 3;
        change(&cluster, move |members| prefer(members, preferred, 1));
        let end = time::now() + Duration::from_secs(20);
        let mut reigns = 0;
        while time::now() < end {
            if cluster.leader() == preferred {
                reigns += 1;
                cluster.crash(preferred);
                cluster.start(preferred);
            }
            time::sleep(Duration::from_millis(50));
        }
        // It may also win an election by chance.
        assert!((2..6).contains(&reigns), "it led {reigns} times in 20 seconds");
        cluster.end();
    });
}

#[test]
fn a_preferred_node_that_cannot_take_over_is_asked_ever_more_rarely() {
    simulate_with(26, 3, 3, |cluster| {
        let leader = cluster.leader();
        let preferred = (leader + 1) % 3;
        cluster.net.deaf.lock(|deaf| *deaf = Some(NodeId(preferred as u64)));
        change(&cluster, move |members| prefer(members, preferred, 1));
        let (mut attempts, mut is_handing_over) = (0, false);
        let end = time::now() + Duration::from_secs(20);
        while time::now() < end {
            assert_eq!(cluster.leader(), leader);
            let refused = matches!(cluster.propose(leader, &[1]), Err(ProposeError::Transferring { .. }));
            attempts += u32::from(refused && !is_handing_over);
            is_handing_over = refused;
            time::sleep(Duration::from_millis(20));
        }
        assert!((2..5).contains(&attempts), "it was asked {attempts} times in 20 seconds");
        cluster.end();
    });
}
