//! One run of whole replicas in several zones, with readers at every node.
//!
//! The delays between zones are long, and differ by direction. The timers of each node run up to a
//! tenth too fast or too slow, and reads of the disk take time. The nemesis cuts links and loses
//! messages. Then the zone of the leader is lost, and the others must serve writes without it.
//!
//! | client | checked |
//! |---|---|
//! | a reader with read points | It sees all that any client had seen before its read began. |
//! | a reader with local reads, at a random node each time | It sees all that any client had seen a bound before, and never an older state than the last time. |

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use fiber_runtime::time;

use crate::core::{Index, NodeId};
use crate::replica::ReplicaConfig;

use super::cluster::{Member, Options, SimCluster, lock, small_limits};
use super::faults::FaultOptions;
use super::invariants::Violation;
use super::machine::ListMachine;
use super::oracle::Floor;
use super::rng::Rng;

/// How long a client waits for an answer.
const TIMEOUT: Duration = Duration::from_secs(3);

/// How long a phase may take until its writes are acknowledged.
const RECOVERY: Duration = Duration::from_secs(60);

/// Writes that are acknowledged in each phase.
const WRITES: u64 = 15;

/// The cluster of a run.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Layout {
    /// The number of nodes in each zone. Any one zone must leave a majority.
    pub zones: Vec<usize>,
    /// The longest round-trip time between two zones.
    pub round_trip: Duration,
    /// A fault for testing the checks: readers do not wait until their node has applied the point.
    pub reads_early: bool,
}

impl Layout {
    /// Makes a layout. `zones` has the number of nodes in each zone.
    pub fn new(zones: &[usize], round_trip: Duration) -> Layout {
        Layout { zones: zones.to_vec(), round_trip, reads_early: false }
    }
}

/// The result of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    /// Reads by a read point that nodes answered while they did not lead.
    pub follower_reads: u64,
    /// Local reads that were answered without waiting.
    pub local_reads: u64,
}

/// What the fibers of a run share.
struct Run {
    cluster: Arc<SimCluster<ListMachine>>,
    layout: Layout,
    /// What was visible at which time.
    history: Mutex<Vec<(Instant, Floor)>>,
    summary: Mutex<Summary>,
    acknowledged: AtomicU64,
    is_over: AtomicBool,
}

/// Runs `seed`.
///
/// # Errors
/// The first property that did not hold.
pub fn run(layout: &Layout, seed: u64) -> Result<Summary, Violation> {
    let layout = layout.clone();
    super::runtime::simulation(seed).run(move || {
        let faults = FaultOptions {
            loss: 0.02,
            duplication: 0.02,
            straggling: 0.01,
            delay: Duration::from_micros(100)..Duration::from_millis(1) + layout.round_trip / 10,
            partition_every: Some(Duration::from_millis(500) + layout.round_trip * 8),
            partition_for: Duration::from_millis(500),
            one_way: 0.3,
            ..FaultOptions::none()
        };
        let options = Options { nodes: layout.zones.iter().sum(), faults, configure: drifting };
        let run = Arc::new(Run {
            cluster: SimCluster::new(options, seed, |_| ListMachine::default()),
            layout,
            history: Mutex::default(),
            summary: Mutex::default(),
            acknowledged: AtomicU64::new(0),
            is_over: AtomicBool::new(false),
        });
        run.play();
        run.is_over.store(true, Ordering::SeqCst);
        run.cluster.violation().map_or_else(|| Ok(*lock(&run.summary)), Err)
    })
}

/// Small limits, the default timeouts, and timers that drift.
fn drifting(config: &mut ReplicaConfig, rng: &mut Rng) {
    small_limits(config, rng);
    (config.core.pre_vote, config.core.check_quorum, config.core.election_ticks) = (true, true, 15);
    (config.core.max_inflight_messages, config.chunk_timeout) = (256, TIMEOUT);
    config.tick = config.tick.mul_f64(0.9 + rng.unit() * 0.2);
}

impl Run {
    fn play(self: &Arc<Run>) {
        let cluster = &self.cluster;
        self.place_nodes();
        cluster.start_all();
        for client in 0..3 {
            self.repeat(format!("writer {client}"), Run::write);
        }
        for node in cluster.ids().iter().copied() {
            cluster.disk(node).set_read_latency(Duration::from_millis(3));
            self.repeat(format!("reader {node}"), move |run, _| run.read(node));
            let mut seen = 0;
            self.repeat(format!("local reader {node}"), move |run, rng| run.read_locally(rng, &mut seen));
        }
        cluster.unleash();
        self.serve("writes while links are cut");
        cluster.heal();
        let lost = self.zone_of(cluster.leader().unwrap_or(cluster.ids()[0]));
        cluster
            .ids()
            .iter()
            .filter(|node| self.zone_of(**node) == lost)
            .for_each(|node| cluster.crash(*node));
        self.serve("writes without a zone");
        cluster.start_all();
        self.serve("writes after the return of a zone");
        self.is_over.store(true, Ordering::SeqCst);
        if !cluster.wait_for_agreement(RECOVERY, || true) {
            cluster.report("progress after healing", cluster.describe());
        }
    }

    fn zone_of(&self, node: NodeId) -> usize {
        let mut last = 0;
        let holds = |nodes: &usize| {
            last += *nodes as u64;
            node.0 <= last
        };
        self.layout.zones.iter().position(holds).expect("each node is in a zone")
    }

    fn place_nodes(&self) {
        for (from, to) in
            self.cluster.ids().iter().flat_map(|from| self.cluster.ids().iter().map(|to| (*from, *to)))
        {
            let zones = (self.zone_of(from), self.zone_of(to));
            let one_way = self.layout.round_trip / 2;
            let distance =
                Rng::new(self.cluster.seed(), &format!("{zones:?}")).duration(&(one_way / 4..one_way));
            if zones.0 != zones.1 {
                self.cluster.network().set_distance(from, to, distance);
            }
        }
    }

    /// Runs a client: one operation after the other, with pauses, until the run is over.
    fn repeat(self: &Arc<Run>, name: String, mut operation: impl FnMut(&Run, &mut Rng) + Send + 'static) {
        let run = Arc::clone(self);
        let client = move || {
            let mut rng = Rng::new(run.cluster.seed(), &name);
            while !run.is_over.load(Ordering::SeqCst) {
                operation(&run, &mut rng);
                time::sleep(rng.duration(
                    &(Duration::from_millis(5)..Duration::from_millis(10) + run.layout.round_trip),
                ));
            }
        };
        fiber_runtime::spawn(client).detach();
    }

    /// Waits until [`WRITES`] more writes are acknowledged.
    fn serve(&self, phase: &str) {
        let (wanted, deadline) = (self.acknowledged.load(Ordering::SeqCst) + WRITES, time::now() + RECOVERY);
        while self.acknowledged.load(Ordering::SeqCst) < wanted
            && self.cluster.run_for(Duration::from_millis(50))
        {
            if time::now() > deadline {
                return self.cluster.report(phase, self.cluster.describe());
            }
        }
    }

    fn write(&self, rng: &mut Rng) {
        let Some(member) = self.cluster.member(*rng.pick(self.cluster.ids())) else { return };
        let (floor, name) = (self.cluster.with_oracle(|oracle| oracle.start()), rng.draw());
        let commands = vec![ListMachine::command(name, 200)];
        if let Ok(outputs) = member.replica.with_forwarding().propose(commands, time::now() + TIMEOUT) {
            self.acknowledged.fetch_add(1, Ordering::SeqCst);
            self.check(
                "real-time order",
                self.cluster.with_oracle(|oracle| oracle.write_acknowledged(floor, name, outputs[0].0)),
            );
        }
    }

    fn read(&self, node: NodeId) {
        let Some(member) = self.cluster.member(node) else { return };
        let (floor, deadline) = (self.cluster.with_oracle(|oracle| oracle.start()), time::now() + TIMEOUT);
        let point = match self.layout.reads_early {
            true => member.replica.ask_point(false, deadline),
            false => member.replica.read_point(deadline),
        };
        if point.is_ok() {
            lock(&self.summary).follower_reads += u64::from(self.cluster.leader() != Some(node));
            self.check_read("reads at any node are linearizable", &member, floor);
        }
    }

    /// `seen` is the index of the state that this client has read last.
    fn read_locally(&self, rng: &mut Rng, seen: &mut Index) {
        let Some(member) = self.cluster.member(*rng.pick(self.cluster.ids())) else { return };
        let (began, staleness) = (time::now(), self.layout.round_trip * *rng.pick(&[1, 3]));
        let floor =
            lock(&self.history).iter().rfind(|(at, _)| *at + staleness <= began).map(|(_, floor)| *floor);
        if member.replica.read_point_within(staleness, *seen, began + TIMEOUT).is_err() {
            return;
        }
        lock(&self.summary).local_reads += u64::from(time::now() == began);
        if member.applied() < *seen {
            let found = format!("node {} shows {} after {seen}", member.replica.id(), member.applied());
            self.cluster.report("local reads never go back", found);
        }
        *seen = member.applied();
        if let Some(floor) = floor {
            self.check_read("local reads keep their bound", &member, floor);
        }
    }

    fn check_read(&self, property: &str, member: &Member<ListMachine>, floor: Floor) {
        let result = self.cluster.with_oracle(|oracle| oracle.read_answered(floor, member.applied()));
        self.check(property, result.map_err(|found| format!("node {}: {found}", member.replica.id())));
    }

    /// Reports the verdict of the oracle, and records what is visible now.
    fn check(&self, property: &str, verdict: Result<(), String>) {
        lock(&self.history).push((time::now(), self.cluster.with_oracle(|oracle| oracle.start())));
        if let Err(found) = verdict {
            self.cluster.report(property, found);
        }
    }
}
