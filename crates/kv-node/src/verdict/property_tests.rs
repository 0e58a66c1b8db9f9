//! What holds for every verdict, on random sets of faults. `MOON_SEEDS` tries more of them.

use kv_protocol::command::{Health, Member, MemberHealth, NodeStatus, Role};
use raft_core::sim::rng::Rng;
use raft_core::sim::seeds::for_each_seed;

use super::*;
use crate::peers::full_status::FullStatus;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Dead,
    /// The node runs, and no handshake with it succeeds.
    Refuses,
    Behind,
    Loading,
    Stalled,
    /// Each fsync takes this many more milliseconds.
    SlowDisk(u64),
    FullDisk,
    NarrowLink,
    LateSnapshot,
    DamagedSnapshot,
    FailedBackup,
}

use Fault::*;

const FAULTS: [Fault; 13] = [
    Dead,
    Refuses,
    Behind,
    Loading,
    Stalled,
    SlowDisk(15),
    SlowDisk(80),
    SlowDisk(400),
    FullDisk,
    NarrowLink,
    LateSnapshot,
    DamagedSnapshot,
    FailedBackup,
];

/// A shard whose node 0 leads, or has led last.
#[derive(Clone, Debug)]
struct World {
    size: u64,
    witness: Option<u64>,
    faults: Vec<(u64, Fault)>,
}

impl World {
    fn random(rng: &mut Rng) -> World {
        let size = *rng.pick(&[1, 3, 3, 4, 5]);
        let witness = (size > 1 && rng.chance(0.5)).then_some(size - 1);
        let faults = (0..rng.below(7)).map(|_| (rng.below(size), *rng.pick(&FAULTS))).collect();
        World { size, witness, faults }
    }

    fn has(&self, id: u64, fault: Fault) -> bool {
        self.faults.contains(&(id, fault))
    }

    fn answers(&self, id: u64) -> bool {
        !self.has(id, Dead) && !self.has(id, Refuses)
    }

    fn flush_us(&self, id: u64) -> u64 {
        let delay_ms = |&(node, fault): &(u64, Fault)| match fault {
            SlowDisk(delay_ms) if node == id => delay_ms,
            _ => 0,
        };
        1000 * (1 + self.faults.iter().map(delay_ms).sum::<u64>())
    }

    /// The slow links of the leader, if it has no majority without them.
    fn slow_links(&self) -> Vec<u64> {
        let heard = (1..self.size).filter(|id| self.answers(*id));
        let (slow, fast): (Vec<u64>, Vec<u64>) =
            heard.partition(|id| self.has(*id, NarrowLink) || self.has(0, NarrowLink));
        if (fast.len() as u64) < self.size / 2 { slow } else { Vec::new() }
    }

    fn node(&self, id: u64) -> NodeFacts {
        let member = |id| Member { id, ..Member::default() };
        let mut vitals = Vitals {
            is_loading: self.has(id, Loading),
            flushes: FlushTimes { lowest_us: Some(self.flush_us(id)), highest_us: Some(self.flush_us(id)) },
            misses_leader: id != 0 && !self.answers(0),
            slow_links: if id == 0 { self.slow_links() } else { Vec::new() },
            ..Vitals::default()
        };
        for (fault, job) in [(Stalled, "apply"), (DamagedSnapshot, "snapshot_file"), (FailedBackup, "backup")]
        {
            vitals.failing_jobs.extend(self.has(id, fault).then(|| (job.to_owned(), format!("{job} fails"))));
        }
        let node = NodeStatus {
            id,
            role: if id == 0 { Role::Leader } else { Role::Follower },
            leader_id: Some(0),
            disk_full: self.has(id, FullDisk),
            note: if vitals.is_loading { "loading".to_owned() } else { String::new() },
            ..NodeStatus::default()
        };
        let status = FullStatus {
            is_witness: self.witness == Some(id),
            witnesses: self.witness.into_iter().map(member).collect(),
            delays_writes_for: (0..self.size)
                .find(|it| id == 0 && self.answers(*it) && self.has(*it, LateSnapshot)),
            ..node.into()
        };
        let refusal =
            (self.has(id, Refuses) && !self.has(id, Dead)).then(|| Refusal::Handshake("TLS".to_owned()));
        // The last vitals of a node that does not answer are still known.
        NodeFacts { id, status: self.answers(id).then_some(status), vitals: Some(vitals), refusal }
    }

    fn verdict(&self) -> Verdict {
        let member = |id| {
            let mut member = MemberHealth::down(id);
            member.votes = true;
            member.is_up = self.answers(id) && (id == 0 || !self.has(id, Behind));
            member
        };
        let mut health = Health::default();
        health.witnesses.extend(self.witness);
        health.members.extend((0..self.size).filter(|_| self.answers(0)).map(member));
        let nodes = (0..self.size).map(|id| self.node(id)).collect();
        judge(&Facts { shards: vec![ShardFacts { nodes, health, ..Default::default() }], ..Facts::default() })
    }

    /// Whether a fault is present that can cause `problem`.
    fn causes(&self, problem: &Problem) -> bool {
        let at_node =
            |faults: &[Fault]| faults.iter().any(|it| problem.node.is_some_and(|id| self.has(id, *it)));
        let anywhere = |faults: &[Fault]| self.faults.iter().any(|(_, fault)| faults.contains(fault));
        let is_present = problem.node.is_some_and(|id| self.answers(id));
        match problem.kind {
            Kind::Unreachable | Kind::NoQuorum | Kind::NoLeader => anywhere(&[Dead, Refuses, Behind]),
            Kind::NodeDown => at_node(&[Dead, Behind]),
            Kind::Certificate => at_node(&[Refuses]),
            Kind::SlowLink => self.answers(0) && anywhere(&[NarrowLink]),
            Kind::SlowDisk => is_present && problem.node.is_some_and(|id| self.flush_us(id) > 20_000),
            Kind::Loading => is_present && at_node(&[Loading]),
            Kind::Stalled => is_present && at_node(&[Stalled]),
            Kind::DiskFull => is_present && at_node(&[FullDisk]),
            Kind::Delay => is_present && at_node(&[LateSnapshot]),
            Kind::Node => is_present && at_node(&[DamagedSnapshot]),
            Kind::Backup => is_present && at_node(&[FailedBackup]),
            _ => false,
        }
    }
}

/// Calls `check` with random worlds, and prints the world for which it fails.
fn for_each_world(check: impl Fn(&World, &mut Rng) -> Result<(), String>) {
    for_each_seed(20, |seed| {
        let mut rng = Rng::new(seed, "verdict");
        (0..100).try_for_each(|_| {
            let world = World::random(&mut rng);
            check(&world, &mut rng).map_err(|error| format!("{error}\n{world:?}\n{:#?}", world.verdict()))
        })
    });
}

fn demand(holds: bool, complaint: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(complaint()) }
}

#[test]
fn each_member_counts_and_none_that_runs_is_called_down() {
    for_each_world(|world, _| {
        let verdict = world.verdict();
        let shard = &verdict.shards[0];
        let is_whole = verdict.summary.contains(&format!(" of {} node", world.size))
            && shard.voters as u64 == world.size
            && shard.witnesses == Vec::from_iter(world.witness);
        demand(is_whole, || "a member is missing".to_owned())?;
        let is_silent = verdict.problems.iter().any(|problem| problem.kind == Kind::Unreachable);
        demand(is_silent != (0..world.size).any(|id| world.answers(id)), || "who answers?".to_owned())?;
        (0..world.size).try_for_each(|id| {
            let is_down = |it: &Problem| it.node == Some(id) && it.message.ends_with(" is down.");
            let is_right = verdict.problems.iter().any(is_down) == (world.has(id, Dead) && !is_silent);
            demand(is_right, || format!("node {id} is misjudged"))
        })
    });
}

#[test]
fn a_problem_ends_when_its_cause_ends() {
    for_each_world(|world, rng| {
        let mut world = world.clone();
        loop {
            let verdict = world.verdict();
            let stale = verdict.problems.iter().find(|problem| !world.causes(problem));
            demand(stale.is_none(), || format!("{stale:?} has no cause in {world:?}"))?;
            if world.faults.is_empty() {
                return demand(verdict.verdict == State::Healthy, || format!("{verdict:?} without a fault"));
            }
            world.faults.remove(rng.below(world.faults.len() as u64) as usize);
        }
    });
}

#[test]
fn a_further_fault_never_gives_a_better_verdict() {
    // A store that starts serves as little as one that is unavailable.
    let badness = |world: &World| world.verdict().verdict.min(State::Starting);
    for_each_world(|world, rng| {
        let before = badness(world);
        FAULTS.into_iter().try_for_each(|fault| {
            let mut worse = world.clone();
            worse.faults.push((rng.below(world.size), fault));
            demand(badness(&worse) >= before, || format!("{:?} improves it", worse.faults.last()))
        })
    });
}
