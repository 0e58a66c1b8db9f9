//! Each fault in each method, from seeds, and the cases that must not move the leadership.

use moon_testkit::effort::few_or_all;

use super::*;
use crate::core::{Term, TransferRefused};
use crate::replica::{ProposeError, Replica, ReplicaConfig, TransferError};
use crate::sim::cluster::{Options, SimCluster};
use crate::sim::links::Links;
use crate::sim::machine::Watched;
use crate::sim::rng::Rng;
use crate::sim::seeds::for_each_seed;
use crate::testing::simulation;

const SECOND: Duration = Duration::from_secs(1);

const METHODS: [Method; 7] = [
    Method::LookAhead,
    Method::Apply,
    Method::Applied,
    Method::ReplayBytes,
    Method::Freeze,
    Method::WriteTo,
    Method::Restore,
];

const FAULTS: [Fault; 4] = [Fault::Slow(Duration::from_millis(700)), Fault::Hang, Fault::Fail, Fault::Panic];

#[test]
fn the_cluster_goes_on_or_says_why_not() {
    let seeds = few_or_all(METHODS.len(), 2 * METHODS.len() * FAULTS.len());
    for_each_seed(seeds as u64, |seed| {
        let mut rng = Rng::new(seed, "unreliable");
        simulate(seed, *rng.pick(&[3, 3, 5]), |run| {
            // The leader gets each pair in turn, as 7 and 4 have no common divisor.
            let method = METHODS[seed as usize % METHODS.len()];
            let first = run.leader();
            run.faults.plant(first, method, FAULTS[seed as usize % FAULTS.len()]);
            if method == Method::Restore {
                run.make_restore(first);
            }
            for node in run.others(first) {
                if rng.chance(0.3) {
                    run.faults.plant(node, *rng.pick(&METHODS), *rng.pick(&FAULTS));
                }
            }
            run.write(run.leader(), SECOND).ok();
            for node in run.cluster.ids() {
                run.replica(*node).trigger_snapshot();
            }
            run.write_for(12 * SECOND);
            assert!(run.faults.hit_by(first).is_some());
            run.assert_faults_are_reported();
            run.assert_goes_on_if_it_can();
            run.assert_recovers();
        });
        Ok(())
    });
}

#[test]
fn work_that_is_slow_everywhere_causes_no_election() {
    for method in [Method::Apply, Method::Applied] {
        simulate(1, 3, |run| {
            let leader = run.leader();
            let term = run.term();
            run.faults.plant(leader, method, Fault::Slow(20 * SECOND));
            for node in run.others(leader) {
                run.faults.plant(node, method, Fault::Slow(10 * SECOND));
            }
            run.write(leader, 21 * SECOND).unwrap();
            assert_eq!(run.term(), term);
        });
    }
}

#[test]
fn a_slow_leader_that_makes_progress_stays() {
    simulate(2, 3, |run| {
        let term = run.term();
        run.faults.plant(run.leader(), Method::Applied, Fault::Slow(4 * SECOND));
        run.write_for(20 * SECOND);
        assert_eq!(run.term(), term);
    });
}

#[test]
fn a_freeze_that_is_as_slow_as_the_last_causes_no_election() {
    simulate(3, 3, |run| {
        let leader = run.leader();
        let term = run.term();
        run.faults.plant(leader, Method::Freeze, Fault::Slow(9 * SECOND));
        run.replica(leader).trigger_snapshot();
        time::sleep(10 * SECOND);
        run.write(leader, SECOND).unwrap();
        run.replica(leader).trigger_snapshot();
        time::sleep(SECOND / 10);
        // Some ticks pass between the end of the freeze and the next applied entry.
        run.faults.plant(leader, Method::Apply, Fault::Slow(SECOND / 5));
        run.write(leader, 10 * SECOND).unwrap();
        assert_eq!(run.term(), term);
    });
}

#[test]
fn a_long_batch_of_quick_commands_is_no_hang() {
    simulate(5, 3, |run| {
        let leader = run.leader();
        let term = run.term();
        run.faults.plant(leader, Method::Apply, Fault::Slow(SECOND / 10));
        let commands = (0..100).map(|number| ListMachine::command(number, 0)).collect();
        run.replica(leader).propose(commands, time::now() + 11 * SECOND).unwrap();
        assert_eq!(run.term(), term);
    });
}

#[test]
fn if_all_hang_the_leader_stays_until_one_recovers() {
    for choice in 0..2 {
        simulate(4, 3, |run| {
            let term = run.term();
            for node in run.cluster.ids() {
                run.faults.plant(*node, Method::Apply, Fault::Hang);
            }
            run.write_for(7 * SECOND);
            run.assert_faults_are_reported();
            assert_eq!(run.term(), term);
            let recovered = run.others(run.leader())[choice];
            run.faults.remove(recovered);
            run.write_for(25 * SECOND);
            assert_eq!((run.leader(), run.term()), (recovered, term + 1));
        });
    }
}

#[test]
fn a_follower_that_hangs_gets_no_leadership_and_forwards_nothing() {
    for (seed, method) in (0..).zip([Method::Apply, Method::Applied, Method::Freeze, Method::Restore]) {
        simulate(seed, 3, |run| {
            let leader = run.leader();
            let term = run.term();
            let hung = run.others(leader)[0];
            run.faults.plant(hung, method, Fault::Hang);
            if method == Method::Restore {
                run.make_restore(hung);
            }
            run.write(leader, SECOND).unwrap();
            time::sleep(SECOND);
            run.replica(hung).trigger_snapshot();
            time::sleep(6 * SECOND);

            let refused = run.replica(leader).transfer_to(hung, time::now() + SECOND);
            assert_eq!(refused, Err(TransferError::Refused(TransferRefused::Stalled { to: hung })));
            run.replica(leader).transfer_leadership(hung);
            run.cluster
                .replica(leader)
                .unwrap()
                .propose(vec![ListMachine::command(1, 0)], time::now() + SECOND)
                .unwrap();
            assert_eq!(run.write(hung, SECOND), Err(ProposeError::NotLeader { leader: Some(leader) }));
            assert_eq!(run.term(), term);

            run.cluster.crash(leader);
            time::sleep(2 * SECOND);
            assert_ne!(run.leader(), hung);
        });
    }
}

#[test]
fn a_node_that_hangs_and_has_the_longest_log_wins_and_steps_aside() {
    simulate(6, 3, |run| {
        let leader = run.leader();
        let [hung, lagging] = run.others(leader)[..] else { unreachable!() };
        run.faults.plant(hung, Method::Applied, Fault::Hang);
        run.cluster.crash(lagging);
        run.write(leader, SECOND).unwrap();
        time::sleep(2 * SECOND);
        run.cluster.crash(leader);
        run.cluster.start(lagging);
        assert_eq!(run.replica(lagging).wait_leader(time::now() + 3 * SECOND), Some(hung));
        time::sleep(6 * SECOND);
        run.write(lagging, SECOND).unwrap();
    });
}

#[test]
fn a_log_that_hangs_is_reported() {
    simulate(7, 1, |run| {
        let node = run.leader();
        run.cluster.disk(node).set_sync_latency(60 * SECOND, 61 * SECOND);
        run.write(node, 6 * SECOND).unwrap_err();
        let failures = run.replica(node).failures();
        assert!(failures.log.is_some() && failures.apply.is_none(), "{failures:?}");
    });
}

struct Run {
    cluster: Arc<SimCluster<Unreliable>>,
    faults: Faults,
}

/// Runs `body` on a cluster whose nodes have applied one command.
fn simulate(seed: u64, nodes: usize, body: impl FnOnce(&Run)) {
    fn configure(config: &mut ReplicaConfig, _: &mut Rng) {
        config.tick = Duration::from_millis(20);
        config.core.trailing_entries = 0;
        config.segment_bytes = 32 << 10;
        config.fill_bytes = 16 << 10;
        config.block_bytes = 512;
    }
    simulation(seed).run(|| {
        let faults = Faults::default();
        let shared = faults.clone();
        let make = move |node| Unreliable { list: ListMachine::default(), node, faults: shared.clone() };
        let cluster = SimCluster::new(Options { configure, ..Options::calm(nodes) }, seed, make);
        cluster.start_all();
        let run = Run { cluster, faults };
        run.write(NodeId(1), 5 * SECOND).unwrap();
        assert!(run.cluster.wait_for_agreement(SECOND, || true));
        body(&run);
        assert!(run.cluster.violation().is_none(), "{:?}", run.cluster.violation());
    });
}

impl Run {
    fn replica(&self, node: NodeId) -> Replica<Watched<Unreliable>> {
        self.cluster.replica(node).unwrap().with_forwarding()
    }

    fn leader(&self) -> NodeId {
        self.cluster.leader().unwrap()
    }

    fn term(&self) -> Term {
        self.replica(self.leader()).status().term
    }

    fn others(&self, node: NodeId) -> Vec<NodeId> {
        self.cluster.ids().iter().copied().filter(|other| *other != node).collect()
    }

    fn write(&self, node: NodeId, timeout: Duration) -> Result<(), ProposeError> {
        let command = ListMachine::command(fiber_runtime::random(), 0);
        self.replica(node).propose(vec![command], time::now() + timeout).map(drop)
    }

    /// Writes once a second, with whatever outcome.
    fn write_for(&self, span: Duration) {
        for _ in 0..span.as_secs() {
            let next = time::now() + SECOND;
            self.write(self.cluster.leader().unwrap_or(NodeId(1)), SECOND).ok();
            time::sleep_until(next);
        }
    }

    /// Cuts a node off until it needs a snapshot. The log reaches back to the last but one.
    fn make_restore(&self, node: NodeId) {
        self.cluster.network().with_links(|links| links.isolate(node, &self.others(node)));
        time::sleep(2 * SECOND);
        for _ in 0..3 {
            self.write(self.leader(), SECOND).unwrap();
            self.replica(self.leader()).trigger_snapshot();
            time::sleep(SECOND / 5);
        }
        self.cluster.network().with_links(Links::heal);
        time::sleep(SECOND);
    }

    /// Each node reports its fault, and nothing else.
    fn assert_faults_are_reported(&self) {
        for node in self.cluster.ids() {
            let replica = self.replica(*node);
            let failures = replica.failures();
            let reports = [replica.status().stopped, failures.apply, failures.snapshots.save, failures.log];
            let planted = self.faults.hit_by(*node);
            let expected = match planted.map(|planted| (planted.method, planted.fault)) {
                None | Some((_, Fault::Slow(_))) => [None; 4],
                Some((Method::WriteTo, Fault::Hang)) => [None, None, Some("`write_to`"), None],
                Some((Method::WriteTo, Fault::Fail)) => [None, None, Some("planted"), None],
                Some((Method::Freeze, Fault::Hang)) => [None, Some("`freeze`"), None, None],
                Some((Method::Restore, Fault::Hang)) => [None, Some("`restore`"), None, None],
                Some((_, Fault::Hang)) => [None, Some("`apply`"), None, None],
                Some((_, Fault::Fail | Fault::Panic)) => [Some("planted"), None, None, None],
            };
            let fits = reports.iter().zip(expected).all(|pair| match pair {
                (Some(report), Some(word)) => report.contains(word),
                (report, word) => report.is_none() && word.is_none(),
            });
            // A hang after a batch shows only with the next entry, which needs a majority.
            let status = replica.status();
            let is_idle = expected[1].is_some() && status.applied_index == status.commit_index;
            assert!(fits || is_idle && !self.has_majority(), "node {node} with {planted:?}: {reports:?}");
        }
    }

    fn is_running(&self, node: NodeId) -> bool {
        self.replica(node).status().stopped.is_none()
    }

    fn has_majority(&self) -> bool {
        let nodes = self.cluster.ids();
        nodes.iter().filter(|node| self.is_running(**node)).count() > nodes.len() / 2
    }

    /// While a majority runs, each node whose state machine works serves clients, in one term.
    fn assert_goes_on_if_it_can(&self) {
        if !self.has_majority() {
            return;
        }
        let term = self.term();
        for node in self.cluster.ids() {
            if self.is_running(*node) && self.replica(*node).failures().apply.is_none() {
                assert_eq!(self.write(*node, 5 * SECOND), Ok(()), "{}", self.cluster.describe());
            }
        }
        assert_eq!(self.term(), term);
    }

    /// Without the faults, and after a restart of the stopped nodes, no failure is left.
    fn assert_recovers(&self) {
        for node in self.cluster.ids() {
            self.faults.remove(*node);
            if !self.is_running(*node) {
                self.cluster.crash(*node);
            }
        }
        self.cluster.start_all();
        time::sleep(SECOND);
        for node in self.cluster.ids() {
            self.write(*node, 5 * SECOND).unwrap();
            self.replica(*node).trigger_snapshot();
        }
        time::sleep(SECOND / 2);
        self.assert_faults_are_reported();
    }
}
