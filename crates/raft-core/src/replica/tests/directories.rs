//! Lost directories and unsafe changes, at nodes that start as the guide says.

use fiber_rpc::ChannelConfig;

use super::addresses::{SETTLING, World, in_world};
use super::*;
use crate::core::{Member, Membership, Standing};
use crate::recovery::{RecoverError, recover};

impl World {
    fn situation(&self, id: u64) -> String {
        self.running[&id].replica.status().situation.unwrap_or_default()
    }

    fn wipe(&mut self, id: u64) {
        self.crash(id);
        self.setup(id).disk = SimDisk::new(id);
    }
}

#[test]
fn an_empty_disk_and_a_lagging_node_wait_for_the_node_that_has_the_commands() {
    in_world(|mut world| {
        world.elect(0);
        world.crash(2);
        let acknowledged = world.leader().status().commit_index;
        world.wipe(1);
        world.crash(0);
        (1..=2).for_each(|id| world.start(id));
        time::sleep(SETTLING);
        assert!(world.replicas().all(|replica| replica.status().leader.is_none()));
        assert!(world.situation(1).contains("It waits for node 0"), "{}", world.situation(1));
        world.start(0);
        world.assert_all_serve();
        assert!(world.running[&1].replica.applied_index() > acknowledged);
    });
}

#[test]
fn a_founder_that_died_before_the_upgrade_from_0_6_is_replaced() {
    crate::testing::simulation(1).run(|| {
        let mut world = World::with_logs(Some(0));
        world.crash(2);
        world.add(3, true);
        world.change(|members| members.remove(NodeId(2)));
        time::sleep(SETTLING);
        let members = world.leader().members();
        assert_eq!(members.to_string(), "voters=(0 1 3)");
        assert!(members.cluster() != 0 && members.members().iter().all(|member| member.incarnation != 0));
    });
}

#[test]
fn a_node_that_was_removed_while_it_was_down_says_so() {
    in_world(|mut world| {
        world.crash(2);
        world.change(|members| members.remove(NodeId(2)));
        // The leader has given up on sending it the log.
        time::sleep(Duration::from_secs(20));
        world.start(2);
        time::sleep(SETTLING);
        assert!(world.running[&2].replica.members().get(NodeId(2)).is_some());
        assert!(world.situation(2).contains("is no member"), "{}", world.situation(2));
    });
}

#[test]
fn a_change_that_needs_a_dead_voter_is_made_only_by_force() {
    in_world(|mut world| {
        world.elect(0);
        world.crash(2);
        let remove = |members: &mut Membership| members.remove(NodeId(1));
        let refusal = world.leader().change_members(remove, soon()).unwrap_err().to_string();
        assert!(
            refusal.contains("without an answer (node 2)") && refusal.contains("force_members"),
            "{refusal}"
        );
        let forced = world.leader().force_members(remove, soon());
        assert!(matches!(forced, Err(ChangeError::OutcomeUnknown { .. })), "{forced:?}");
    });
}

#[test]
fn of_changes_that_are_sent_at_once_each_is_checked_against_the_result_of_the_others() {
    in_world(|mut world| {
        world.add(3, true);
        world.elect(0);
        world.crash(3);
        let demotions = [1, 2].map(|id| {
            let leader = world.leader().clone();
            // It is made anew, so it has no incarnation.
            let demote =
                move |members: &mut Membership| members.set(Member::new(NodeId(id)).with(Standing::Learner));
            world.setups[&0].host.spawn(move || leader.change_members(demote, soon()))
        });
        let results = demotions.map(|demotion| demotion.join().unwrap());
        assert!(matches!(
            results,
            [Ok(_), Err(ChangeError::Unsafe(_))] | [Err(ChangeError::Unsafe(_)), Ok(_)]
        ));
        world.assert_all_serve();
    });
}

#[test]
fn after_a_lost_majority_the_survivor_is_recovered_and_the_others_are_added_again() {
    in_world(|mut world| {
        let recover_0 = |world: &mut World| {
            world.crash(0);
            let setup = world.setup(0).clone();
            let transport = Arc::new(RpcTransport::new(7, &setup.peers, &ChannelConfig::lan()));
            let result = recover(setup.config(), Ledger::default(), Arc::new(setup.disk), transport);
            world.start(0);
            result
        };
        world.elect(1);
        assert!(matches!(recover_0(&mut world), Err(RecoverError::Refused(_))), "the cluster is alive");
        world.assert_all_serve();
        let acknowledged = world.running[&0].replica.applied_index();
        (1..=2).for_each(|id| world.wipe(id));
        (1..=2).for_each(|id| world.start(id));
        time::sleep(SETTLING);
        assert!(
            world.situation(1).contains("stop node 0 and run `recovery::recover`"),
            "{}",
            world.situation(1)
        );
        recover_0(&mut world).unwrap();
        (1..=2).for_each(|id| world.record(id, true));
        world.assert_all_serve();
        assert!(world.replicas().all(|replica| replica.applied_index() > acknowledged));
    });
}

#[test]
fn a_transport_that_cannot_ask_begins_a_directory_only_from_an_origin() {
    crate::testing::simulation(1).run(|| {
        let config = || ReplicaConfig::new(NodeId(0), vec![NodeId(0), NodeId(1)], "/data");
        let (disk, end) = (Arc::new(SimDisk::new(1)), Arc::new(End(Arc::default())));
        for start in [Replica::start, Replica::join] {
            let refusal =
                start(config(), Ledger::default(), disk.clone(), end.clone()).map(drop).unwrap_err();
            assert!(refusal.to_string().contains("`Transport::inquirer`"), "{refusal}");
        }
        let origin = Origin::new(Membership::of_voters(&config().core.voters));
        Replica::start_from(origin, config(), Ledger::default(), disk.clone(), end.clone()).unwrap().stop();
        Replica::start(config(), Ledger::default(), disk, end).unwrap().stop();
    });
}
