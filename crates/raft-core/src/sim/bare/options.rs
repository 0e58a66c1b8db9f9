//! Options of a run: the number of cores, their settings, and the faults.

use std::time::Duration;

use crate::core::Index;

use super::super::faults::FaultOptions;
use super::super::rng::Rng;

/// The options of a run of bare cores.
#[derive(Clone, Debug)]
pub struct Options {
    /// How many nodes.
    pub nodes: usize,
    /// The faults.
    pub faults: FaultOptions,
    /// How long faults occur.
    pub chaos: Duration,
    /// How long after the last fault a write may take to be acknowledged and reach every node.
    pub recovery: Duration,
    /// Mean time between two requests of clients.
    pub request_every: Duration,
    /// The number of entries that a node applies between two snapshots.
    pub snapshot_every: Index,
    /// See [`Config`](crate::core::Config).
    pub election_ticks: u32,
    /// See [`Config`](crate::core::Config). Safety must not depend on it.
    pub pre_vote: bool,
    /// See [`Config`](crate::core::Config). Safety must not depend on it.
    pub check_quorum: bool,
}

impl Options {
    /// `nodes` nodes with the fault mix of `seed`.
    pub fn swarm(nodes: usize, seed: u64) -> Options {
        let mut rng = Rng::new(seed, "options");
        match rng.below(6) {
            0 => return Options::short_reigns(nodes, &mut rng),
            1 => return Options::deposed_leaders(nodes, &mut rng),
            _ => {}
        }
        Options {
            nodes,
            faults: FaultOptions::swarm(seed),
            chaos: Duration::from_secs(5),
            recovery: Duration::from_secs(10),
            request_every: Duration::from_millis(8),
            snapshot_every: *rng.pick(&[15, 60, 1_000_000]),
            election_ticks: *rng.pick(&[5, 15]),
            pre_vote: rng.chance(0.6),
            check_quorum: rng.chance(0.7),
        }
    }

    /// Leaders that are cut off and do not notice it, while answers to their last heartbeats are
    /// still in flight: these must not confirm a read.
    fn deposed_leaders(nodes: usize, rng: &mut Rng) -> Options {
        let ms = Duration::from_millis;
        let faults = FaultOptions {
            straggling: 0.2,
            partition_every: Some(rng.duration(&(ms(300)..ms(800)))),
            partition_for: rng.duration(&(ms(200)..ms(1000))),
            ..FaultOptions::none()
        };
        Options {
            nodes,
            faults,
            chaos: Duration::from_secs(5),
            recovery: Duration::from_secs(10),
            request_every: ms(8),
            snapshot_every: 60,
            election_ticks: 5,
            pre_vote: false,
            check_quorum: false,
        }
    }

    /// Leaders that crash soon after their election, few requests, and candidates without PreVote:
    /// entries of several terms survive on some nodes, as in Figure 8 of the paper.
    fn short_reigns(nodes: usize, rng: &mut Rng) -> Options {
        Options {
            nodes,
            faults: FaultOptions::leader_churn(rng),
            chaos: Duration::from_secs(5),
            recovery: Duration::from_secs(10),
            request_every: *rng.pick(&[Duration::from_millis(15), Duration::from_millis(50)]),
            snapshot_every: 1_000_000,
            election_ticks: 5,
            pre_vote: false,
            check_quorum: false,
        }
    }
}
