//! Commands at indices that are known beforehand.

use super::*;

#[test]
fn batches_in_flight_get_their_indices_and_none_follows_one_whose_place_is_taken() {
    simulate(41, plain, |cluster| {
        let leader = cluster.leader();
        let last = cluster.propose(leader, &[1]).unwrap()[0];
        let replica = cluster.replica(leader);
        let mut appender = replica.append_at(EntryId { term: replica.standing().1, index: last + 1 });
        let first = appender.append(vec![command(2), command(3)], soon());
        let second = appender.append(vec![command(4)], soon());
        assert_eq!(cluster.propose(leader, &[5]), Ok(vec![last + 4]));
        assert_eq!((first.wait(), second.wait()), (Ok(vec![last + 1, last + 2]), Ok(vec![last + 3])));
        // The second of these names the index that is free.
        for appending in [6, 7].map(|value| appender.append(vec![command(value)], soon())) {
            assert_eq!(appending.wait(), Err(ProposeError::Overloaded));
        }
        assert!(appender.is_broken());
        cluster.wait_equal(Some(&[1, 2, 3, 4, 5]));
        cluster.end();
    });
}

#[test]
fn nothing_is_appended_in_another_term_or_at_a_follower() {
    simulate(42, plain, |cluster| {
        let leader = cluster.leader();
        let index = cluster.propose(leader, &[1]).unwrap()[0] + 1;
        cluster.wait_equal(Some(&[1]));
        let term = cluster.replica(leader).standing().1;
        for (node, term) in [(leader, term - 1), ((leader + 1) % 3, term)] {
            let mut appender = cluster.replica(node).append_at(EntryId { term, index });
            assert!(appender.append(vec![command(2)], soon()).wait().unwrap_err().is_not_appended());
            assert!(appender.is_broken());
        }
        cluster.wait_equal(Some(&[1]));
        cluster.end();
    });
}

/// A state machine whose results are the addresses at which it reads its commands.
struct InPlace;

impl StateMachine for InPlace {
    type Output = usize;

    fn apply(&mut self, id: EntryId, _: Bytes) -> usize {
        unreachable!("{id:?} is applied alone")
    }

    fn apply_run(&mut self, commands: &crate::core::Run, results: &mut impl Extend<usize>) -> io::Result<()> {
        results.extend(commands.payloads().map(|payload| payload.as_ptr().addr()));
        Ok(())
    }

    fn freeze(&mut self) -> Box<dyn FrozenState> {
        Box::new(|_: &mut dyn Write| Ok(()))
    }

    fn restore(&mut self, _: &mut dyn Read) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn the_state_machine_of_the_leader_gets_runs_of_the_very_bytes_that_were_appended() {
    crate::testing::simulation(43).run(|| {
        let config = ReplicaConfig::new(NodeId(0), vec![NodeId(0)], "/data");
        let transport = Arc::new(End(Arc::default()));
        let replica = Replica::start(config, InPlace, Arc::new(SimDisk::new(43)), transport).unwrap();
        let index =
            replica.clone().with_forwarding().propose_indexed(vec![command(1)], soon()).unwrap().0 + 1;
        let buffer = Bytes::from(vec![7; 300 * 8]);
        let commands = buffer.chunks(8).map(|command| buffer.slice_ref(command)).collect();
        let mut appender = replica.append_at(EntryId { term: replica.standing().1, index });
        let addresses = appender.append(commands, soon()).wait().unwrap();
        assert!(addresses.into_iter().eq(buffer.chunks(8).map(|command| command.as_ptr().addr())));
        replica.stop();
    });
}

#[test]
fn the_callback_finds_a_commit_a_refusal_and_the_stop_of_the_replica() {
    simulate(44, plain, |cluster| {
        let leader = cluster.leader();
        let last = cluster.propose(leader, &[1]).unwrap()[0];
        let replica = cluster.replica(leader).clone();
        let append = |index| {
            let (sender, outcomes) = fiber_runtime::sync::channel::bounded(1);
            let waiting = Arc::new(Spin::new(None::<crate::replica::Appending<_>>));
            let seen = Arc::clone(&waiting);
            let callback = move || sender.try_send(seen.lock(|it| it.as_mut()?.try_wait())).unwrap();
            let mut appender =
                replica.append_at(EntryId { term: replica.standing().1, index }).on_outcome(callback);
            fiber_runtime::no_yield(|| {
                let mut appending = appender.append(vec![command(2)], soon());
                assert_eq!(appending.try_wait(), None);
                waiting.lock(|it| *it = Some(appending));
            });
            move || outcomes.recv().unwrap().expect("the outcome is there")
        };
        assert_eq!(append(last + 1)(), Ok(vec![last + 1]));
        assert_eq!(append(last + 1)(), Err(ProposeError::Overloaded));
        let outcome = append(last + 2);
        replica.stop();
        assert!(outcome().is_err());
        cluster.end();
    });
}
