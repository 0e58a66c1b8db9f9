//! Commands and reads on nodes that do not lead.

use super::*;

fn forwarding(cluster: &Cluster, node: usize) -> Replica<Ledger> {
    cluster.replica(node).clone().with_forwarding()
}

#[test]
fn every_node_returns_the_results_of_its_own_commands_however_late_the_leader_answers() {
    for answer_ms in [0, 50] {
        simulate(31, plain, move |cluster| {
            cluster.net.answer_time.lock(|time| *time = Duration::from_millis(answer_ms));
            // They begin before there is a leader.
            let client = |number: u64| {
                let replica = forwarding(&cluster, number as usize % 3);
                let values = [2 * number, 2 * number + 1];
                fiber_runtime::spawn(move || (values, replica.propose(values.map(command).to_vec(), soon())))
            };
            let clients: Vec<_> = (0..30).map(client).collect();
            let results: Vec<_> = clients.into_iter().map(|client| client.join().unwrap()).collect();
            assert_eq!(cluster.wait_equal(None).len(), 60);
            let lines = cluster.machines[0].process.as_ref().unwrap().shown.lock(|shown| shown.clone());
            let index = |value| lines.iter().find(|(_, line)| *line == command(value)).unwrap().0.index;
            for (values, indices) in results {
                assert_eq!(indices.unwrap(), values.map(index));
            }
            cluster.end();
        });
    }
}

#[test]
fn a_read_on_a_follower_sees_all_acknowledged_writes() {
    simulate(32, plain, |cluster| {
        let leader = cluster.leader();
        let follower = (leader + 1) % 3;
        for value in 0..20 {
            cluster.propose(leader, &[value]).unwrap();
            forwarding(&cluster, follower).read_barrier(soon()).unwrap();
            assert!(cluster.lines(follower).contains(&value));
        }
        cluster.end();
    });
}

#[test]
fn a_command_waits_for_the_next_leader_and_is_not_sent_again_after_a_lost_answer() {
    simulate(33, plain, |mut cluster| {
        let leader = cluster.leader();
        let replica = forwarding(&cluster, (leader + 1) % 3);
        replica.read_barrier(soon()).unwrap();
        cluster.crash(leader);
        replica.propose(vec![command(1)], soon()).unwrap();
        cluster.start(leader);
        let replica = forwarding(&cluster, (cluster.leader() + 1) % 3);
        cluster.net.answer_time.lock(|time| *time = Duration::from_secs(60));
        let result = replica.propose(vec![command(2)], soon());
        assert!(matches!(result, Err(ProposeError::OutcomeUnknown { .. })), "{result:?}");
        cluster.wait_equal(Some(&[1, 2]));
        cluster.end();
    });
}

#[test]
fn a_follower_keeps_a_limited_number_of_results_for_a_late_answer() {
    let tune = |config: &mut ReplicaConfig| config.max_pending_commands = 4;
    simulate(34, tune, |cluster| {
        let leader = cluster.leader();
        cluster.net.answer_time.lock(|time| *time = Duration::from_secs(2));
        let replica = forwarding(&cluster, (leader + 1) % 3);
        let client = fiber_runtime::spawn(move || replica.propose(vec![command(0)], soon()));
        cluster.wait_equal(Some(&[0]));
        cluster.propose(leader, &[1; 10]).unwrap();
        let result = client.join().unwrap();
        assert!(matches!(result, Err(ProposeError::OutcomeUnknown { .. })), "{result:?}");
        cluster.end();
    });
}

#[test]
fn a_leader_that_does_not_take_forwarded_requests_is_named_to_the_client() {
    simulate(35, plain, |cluster| {
        let leader = cluster.leader();
        let id = cluster.replica(leader).id();
        cluster.net.old_programs.lock(|old| old.push(id));
        let replica = forwarding(&cluster, (leader + 1) % 3);
        let refused = replica.propose(vec![command(1)], soon());
        assert_eq!(refused, Err(ProposeError::NotLeader { leader: Some(id) }));
        assert_eq!(replica.read_barrier(soon()), Err(ReadError::NotLeader { leader: Some(id) }));
        cluster.propose(leader, &[2]).unwrap();
        cluster.wait_equal(Some(&[2]));
        cluster.end();
    });
}
