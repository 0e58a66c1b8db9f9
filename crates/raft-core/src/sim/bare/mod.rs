//! Bare cores in a cluster: no fibers, no files, one queue of events in virtual time.
//!
//! The simulator of whole replicas runs the real code of every layer. This one runs the real core
//! alone and acts as the driver itself, in ways that the contract of [`Effect`] allows and a real
//! driver rarely uses: writes complete late, effects are collected after several events,
//! acknowledgements and snapshots cross in flight. A run takes a few milliseconds, so a test can
//! run thousands of seeds.
//!
//! When the cluster has recovered from all other faults, one follower loses its disk, or gets an
//! older copy of it back (`lost_disk`). The cluster must send it the missing entries. With
//! [`run_on_bad_machines`], clocks are wrong all the time, and disks become slow or hang in the end
//! (`machines`). The cluster must continue to serve clients.
//!
//! ```text
//!   queue (time, what) --> one node steps one event --> effects --> storage, network, state machine --> queue
//!                                   |                      '------> World: the properties of the paper
//!                                   '--> core and disk: monotonic, committed is durable, promises are durable,
//!                                        reads are linearizable, leases are current
//! ```

mod disk;
mod leases;
mod lost_disk;
mod machines;
mod members;
mod node;
mod options;
mod queue;
mod trace;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use crate::core::{Config, Core, Effect, Event, Index, Membership, Message, NodeId, Role, Term};

use super::faults::FaultOptions;
use super::invariants::committed_is_durable::CommittedIsDurable;
use super::invariants::monotonic::Monotonic;
use super::invariants::promises_are_durable::check_promise;
use super::invariants::reads_are_linearizable::{check_answer, check_read};
use super::invariants::{Observation, Verdict, Violation, World};
use super::links::Links;
use super::oracle::Oracle;
use super::rng::Rng;
use leases::Leases;
use lost_disk::LostDisk;
use machines::BadMachines;
pub use members::MemberChanges;
use node::{Node, Request};
pub use options::Options;
use queue::{Queue, What};
use trace::Trace;

/// One tick of the cores.
const TICK: Duration = Duration::from_millis(10);

/// Share of the lost messages whose loss is reported to the sender.
const NOTICED_LOSS: f64 = 0.3;

/// The result of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// Writes acknowledged to clients.
    pub acknowledged: u64,
    /// Reads answered.
    pub reads: u64,
    /// Entries committed.
    pub committed: Index,
    /// Terms that had a leader.
    pub leaders: u64,
    /// Crashes.
    pub crashes: u64,
    /// Snapshots installed on a follower.
    pub installed: u64,
    /// A fingerprint of all events.
    pub trace_hash: u64,
}

/// Runs `seed`.
///
/// # Errors
/// The first property that did not hold.
pub fn run(options: &Options, seed: u64) -> Result<Summary, Violation> {
    run_cluster(Cluster::new(options.clone(), None, seed)).map(|cluster| cluster.summary())
}

/// Runs `seed` while the members change. Returns also how many changes were appended.
///
/// # Errors
/// The first property that did not hold.
pub fn run_with_changes(
    options: &Options,
    changes: &MemberChanges,
    seed: u64,
) -> Result<(Summary, u64), Violation> {
    let cluster = run_cluster(Cluster::new(options.clone(), Some(changes.clone()), seed))?;
    Ok((cluster.summary(), cluster.changes))
}

/// Runs `seed` with clocks that run at different speeds and step, and with slow disks or a hanging
/// one at the end.
///
/// # Errors
/// The first property that did not hold.
pub fn run_on_bad_machines(options: &Options, seed: u64) -> Result<Summary, Violation> {
    let mut cluster = Cluster::new(options.clone(), None, seed);
    cluster.bad_machines = Some(BadMachines::new(options.nodes, seed));
    run_cluster(cluster).map(|cluster| cluster.summary())
}

fn run_cluster(mut cluster: Cluster) -> Result<Cluster, Violation> {
    cluster.run();
    match cluster.world.violation() {
        Some(violation) => {
            Err(Violation { found: format!("{}{}", violation.found, cluster.trace), ..violation.clone() })
        }
        None => Ok(cluster),
    }
}

struct Cluster {
    options: Options,
    seed: u64,
    rng: Rng,
    queue: Queue,
    trace: Trace,
    nodes: Vec<Node>,
    ids: Vec<NodeId>,
    links: Links,
    chaos: bool,
    world: World,
    monotonic: Monotonic,
    durable: CommittedIsDurable,
    oracle: Oracle,
    next_command: u64,
    leaders: BTreeMap<Term, NodeId>,
    crashes: u64,
    installed: u64,
    /// The members at each index for which a node took a snapshot.
    members: BTreeMap<Index, Membership>,
    member_changes: Option<MemberChanges>,
    changes: u64,
    lost_disk: LostDisk,
    bad_machines: Option<BadMachines>,
    leases: Leases,
}

impl Cluster {
    fn new(options: Options, member_changes: Option<MemberChanges>, seed: u64) -> Cluster {
        let spares = member_changes.as_ref().map_or(0, |changes| changes.spares);
        let ids: Vec<NodeId> = (1..=(options.nodes + spares) as u64).map(NodeId).collect();
        let mut cluster = Cluster {
            rng: Rng::new(seed, "bare"),
            seed,
            queue: Queue::default(),
            trace: Trace::new(),
            nodes: ids.iter().map(|id| Node::new(*id)).collect(),
            ids,
            links: Links::new(),
            chaos: true,
            world: World::new(),
            monotonic: Monotonic::default(),
            durable: CommittedIsDurable::default(),
            oracle: Oracle::new(),
            next_command: 0,
            leaders: BTreeMap::new(),
            crashes: 0,
            installed: 0,
            members: BTreeMap::new(),
            member_changes,
            changes: 0,
            lost_disk: LostDisk::new(&options.faults),
            bad_machines: None,
            leases: Leases::new(seed),
            options,
        };
        for node in 0..cluster.nodes.len() {
            cluster.start(node);
        }
        let faults = cluster.options.faults.clone();
        cluster.after(faults.crash_every, What::Crash);
        cluster.after(faults.partition_every, What::Partition);
        cluster.after(faults.transfer_every, What::Transfer);
        let members_every = cluster.member_changes.as_ref().map(|changes| changes.every);
        cluster.after(members_every, What::ChangeMembers);
        cluster.after(Some(cluster.options.request_every), What::Request);
        cluster.queue.push(cluster.options.chaos / 2, What::CopyDisks);
        cluster.queue.push(cluster.options.chaos, What::ChaosEnds);
        cluster
    }

    fn summary(&self) -> Summary {
        let (acknowledged, reads, ..) = self.oracle.counts();
        Summary {
            acknowledged,
            reads,
            committed: self.world.last_committed(),
            leaders: self.leaders.len() as u64,
            crashes: self.crashes,
            installed: self.installed,
            trace_hash: self.queue.trace_hash(),
        }
    }

    /// Runs until all nodes agree again after the faults, or a property does not hold.
    fn run(&mut self) {
        while self.world.violation().is_none() {
            let Some(what) = self.queue.pop() else { break };
            if self.queue.now() > self.last_fault() + self.options.recovery {
                let (acknowledged, ..) = self.oracle.counts();
                let views: Vec<String> = self.nodes.iter().map(Node::describe).collect();
                let found = format!(
                    "{:?} after the last fault: {acknowledged} writes acknowledged; {}",
                    self.options.recovery,
                    views.join("; ")
                );
                self.world.report("progress after healing", found);
                return;
            }
            self.happen(what);
            self.check_leases();
            self.check_lost_disk();
            if !self.chaos
                && !self.has_slow_disks()
                && self.has_recovered()
                && !self.lose_a_disk()
                && !self.slow_down_disks()
            {
                return;
            }
        }
    }

    /// Whether a write that was requested after the faults is acknowledged, every node has applied
    /// everything, and every earlier request has its answer.
    fn has_recovered(&self) -> bool {
        let committed = self.world.last_committed();
        self.oracle.last_acknowledged() >= Some(self.healed_command())
            && self.nodes.iter().all(|node| {
                node.applied() == committed && node.is_caught_up() && !node.waits_since(self.healed_command())
            })
            && self.oracle.acknowledged().all(|(_, id)| id.index <= committed)
    }

    /// The first command that is sent after the faults; later ones have larger numbers.
    fn healed_command(&self) -> u64 {
        1 << 32
    }

    fn happen(&mut self, what: What) {
        match what {
            What::Tick(node, life) if self.lives(node, life) => {
                let (ticks, pause) = self.tick_of(node);
                self.in_a_while(pause, What::Tick(node, life));
                (0..ticks).for_each(|_| self.step(node, Event::Tick));
            }
            What::Flush(node, life) if self.lives(node, life) => self.flush(node),
            What::Deliver(message) => {
                // A partition stops messages that are sent from now on. Messages in flight arrive:
                // late echoes reach a leader that is cut off.
                let to = self.place(message.to);
                self.step(to, Event::Message(message));
            }
            What::Synced(node, life, ticket) if self.lives(node, life) => {
                self.nodes[node].storage.sync(ticket);
                self.start_sync(node);
                self.step(node, Event::Persisted { ticket });
            }
            What::Applied(node, life, index) if self.lives(node, life) => self.applied(node, index),
            What::SnapshotSaved(node, life, meta) if self.lives(node, life) => {
                self.nodes[node].storage.save_snapshot(meta.clone());
                self.step(node, Event::SnapshotSaved { meta });
            }
            What::SnapshotArrives { from, to, term, meta } => {
                let to_place = self.place(to);
                if self.nodes[to_place].runs() && self.links.passes(from, to) {
                    let members = self.members[&meta.last.index].clone();
                    self.step_with(to_place, |core| core.receive_snapshot(from, term, meta, members));
                }
            }
            What::SnapshotSent(node, life, to, meta) if self.lives(node, life) => {
                self.step(node, Event::SnapshotSent { to, meta });
            }
            What::Unreachable(node, life, peer) if self.lives(node, life) => {
                self.step(node, Event::Unreachable { peer });
            }
            What::Start(node) if !self.nodes[node].runs() => self.start(node),
            What::Crash if self.chaos => {
                let all = self.rng.chance(self.options.faults.blackout);
                let leader = self.leader();
                let one = leader
                    .filter(|_| self.rng.chance(self.options.faults.leader_share))
                    .unwrap_or(self.any_node());
                for node in 0..self.nodes.len() {
                    if (all || node == one) && self.nodes[node].runs() {
                        self.crash(node);
                    }
                }
                self.after(self.options.faults.crash_every, What::Crash);
            }
            What::CrashOne(node, life) if self.chaos && self.lives(node, life) => self.crash(node),
            What::Partition if self.chaos => {
                let one_way = self.rng.chance(self.options.faults.one_way);
                let leader = self.leader().map(|node| self.ids[node]);
                self.links.partition(&mut self.rng, &self.ids, leader, one_way);
                self.after(Some(self.options.faults.partition_for), What::Heal);
                self.after(self.options.faults.partition_every, What::Partition);
            }
            What::Heal => self.links.heal(),
            What::Transfer if self.chaos => {
                if let Some(leader) = self.leader() {
                    let to = *self.rng.pick(&self.ids);
                    self.step(leader, Event::TransferLeadership { to });
                }
                self.after(self.options.faults.transfer_every, What::Transfer);
            }
            What::ChangeOnce(node, life) if self.lives(node, life) => self.change_members(node),
            What::ChangeMembers => {
                if let Some(leader) = self.leader() {
                    self.change_members(leader);
                }
                let every = self.member_changes.as_ref().map(|changes| changes.every);
                self.after(
                    every.map(|every| if self.chaos { every } else { TICK * 10 }),
                    What::ChangeMembers,
                );
            }
            What::Request => {
                self.request();
                self.after(Some(self.options.request_every), What::Request);
            }
            What::ChaosEnds => {
                self.chaos = false;
                self.links.heal();
                self.options.faults = FaultOptions::none();
                self.next_command = self.healed_command();
                for node in 0..self.nodes.len() {
                    if !self.nodes[node].runs() {
                        self.start(node);
                    }
                }
            }
            What::CopyDisks => self.copy_disks(),
            What::MessagesArrive => {
                let sync = self.options.faults.sync.clone();
                self.options.faults = FaultOptions { sync, ..FaultOptions::none() };
            }
            // Events that a crash, or the end of the faults, has made void.
            _ => {}
        }
    }

    fn start(&mut self, place: usize) {
        let id = self.ids[place];
        let restored = self.nodes[place].storage.restore();
        let snapshot = restored.snapshot.as_ref().map_or_else(Default::default, |meta| meta.last);
        let seen =
            Observation::Started { term: restored.hard_state.term, snapshot, entries: &restored.entries };
        self.world.observe(id, &seen);
        let life = self.nodes[place].begin_life(snapshot.index);
        let voters = self.ids[..self.options.nodes].to_vec();
        let members = match &restored.snapshot {
            Some(meta) => self.members[&meta.last.index].clone(),
            None if voters.contains(&id) => Membership::of_voters(&voters),
            None => Membership::default(),
        };
        let mut config = Config::new(id, voters);
        config.seed = Rng::new(self.seed ^ (life << 32), &format!("core {id}")).draw();
        // Small limits, so that runs reach each of them.
        config.heartbeat_ticks = *self.rng.pick(&[1, 2, 3]);
        config.max_append_bytes = *self.rng.pick(&[1, 200, 4_000, 1 << 20]);
        config.max_inflight_messages = *self.rng.pick(&[1, 4, 256]);
        if Rng::new(self.seed, "limits").chance(0.4) {
            (config.max_append_bytes, config.max_inflight_messages) = (1, 1);
        }
        config.max_inflight_bytes = *self.rng.pick(&[100, 10_000, 16 << 20]);
        config.max_uncommitted_bytes = *self.rng.pick(&[300, 3_000, 1 << 20]);
        config.max_waiting_reads = *self.rng.pick(&[2, 1_000]);
        config.trailing_entries = *self.rng.pick(&[0, 20, 1_000]);
        config.trailing_bytes = *self.rng.pick(&[100, 100_000]);
        config.max_apply_bytes = *self.rng.pick(&[1, 100, 1 << 20]);
        config.election_ticks = self.options.election_ticks;
        config.pre_vote = self.options.pre_vote;
        config.check_quorum = self.options.check_quorum;
        match self.nodes[place].boot(config, restored, members) {
            Ok(()) => {
                self.use_leases(place);
                self.nodes[place].core().into_iter().for_each(|core| core.watch_links_and_disk(TICK));
                let first_tick = self.rng.duration(&(Duration::ZERO..TICK));
                self.in_a_while(first_tick, What::Tick(place, life));
                self.flush(place);
            }
            Err(error) => self.world.report("restart", format!("node {id}: {error}")),
        }
    }

    fn crash(&mut self, place: usize) {
        self.crashes += 1;
        self.world.observe(self.ids[place], &Observation::Crashed);
        self.monotonic.forget(self.ids[place]);
        for request in self.nodes[place].crash(&mut self.rng) {
            let _ = request; // Its client gets no answer.
            self.oracle.unknown();
        }
        let down_for = self.rng.around(self.options.faults.down_for);
        let down_for = self.leases.restart_after(down_for);
        self.in_a_while(down_for, What::Start(place));
    }

    /// Steps the event. The effects are taken at once, or together with those of events that follow
    /// shortly.
    fn step(&mut self, place: usize, event: Event) {
        if !self.nodes[place].runs() {
            return;
        }
        let now = self.queue.now();
        self.trace.note(|| format!("{now:?} node {} <- {event:?}", place + 1));
        self.step_with(place, |core| core.step(event));
    }

    fn step_with(&mut self, place: usize, step: impl FnOnce(&mut Core)) {
        let now = self.clock(place);
        let Some(core) = self.nodes[place].core() else { return };
        core.set_time(now);
        step(core);
        self.inspect(place);
        if self.rng.chance(0.3) {
            let life = self.nodes[place].life;
            let pause = self.rng.duration(&(Duration::ZERO..Duration::from_micros(500)));
            self.in_a_while(pause, What::Flush(place, life));
        } else {
            self.flush(place);
        }
    }

    fn flush(&mut self, place: usize) {
        let id = self.ids[place];
        let Some(core) = self.nodes[place].core() else { return };
        let effects: Vec<Effect> = core.take_effects().collect();
        self.world.observe_effects(id, &effects);
        for effect in effects {
            self.trace.note(|| format!("node {id} -> {effect:?}"));
            if let Err(violation) = self.carry_out(place, effect) {
                self.world.report(&violation.property, violation.found);
            }
        }
        self.inspect(place);
    }

    /// Checks the properties that need the core and the disks.
    fn inspect(&mut self, place: usize) {
        let Some(core) = self.nodes[place].running() else { return };
        let nodes = &self.nodes;
        let holds = |id: NodeId, entry| nodes[place_of(id)].storage.holds(entry);
        let verdict = self.monotonic.check(self.ids[place], core);
        let verdict = verdict.and_then(|()| self.durable.check(core, holds));
        if let Err(violation) = verdict {
            self.world.report(&violation.property, violation.found);
        }
    }

    fn carry_out(&mut self, place: usize, effect: Effect) -> Verdict {
        let id = self.ids[place];
        let life = self.nodes[place].life;
        match effect {
            Effect::Persist { ticket, hard_state, entries, snapshot, must_sync } => {
                self.installed += u64::from(snapshot.is_some());
                let write = disk::Write { ticket, hard_state, snapshot, entries, must_sync };
                self.nodes[place].storage.submit(write);
                self.start_sync(place);
            }
            Effect::Send(message) => {
                let node = &self.nodes[place];
                if let Some(core) = node.running() {
                    let holds = |entry| node.storage.holds(entry);
                    let committed = |index| self.world.committed_term(index);
                    check_promise(core, node.storage.hard_state(), holds, committed, &message)?;
                }
                self.send(message);
            }
            Effect::Apply { entries } => {
                let last = entries.last().map_or(0, |entry| entry.id.index);
                self.nodes[place].hand_out(entries);
                let takes = self.rng.duration(&(Duration::ZERO..Duration::from_millis(2)));
                let done = self.nodes[place].occupy_machine(self.queue.now(), takes);
                self.queue.push(done, What::Applied(place, life, last));
            }
            Effect::Restore { meta } => {
                // A driver may save the file as the newest snapshot before the log has its record.
                if self.rng.chance(0.5) {
                    self.nodes[place].storage.save_snapshot(meta.clone());
                }
                let members = self.members[&meta.last.index].clone();
                for _ in 0..self.nodes[place].restore(meta.last.index, &members) {
                    self.oracle.unknown();
                }
            }
            Effect::SendSnapshot { to, term } => self.send_snapshot(place, to, term),
            Effect::Appended { tag, first, count } => {
                let request = check_answer(id, tag, self.nodes[place].answer(tag))?;
                self.nodes[place].appended(request, first, count);
            }
            Effect::Rejected { tag, .. } => {
                check_answer(id, tag, self.nodes[place].answer(tag))?;
                self.oracle.refused();
            }
            Effect::ReadReady { tag, index } => {
                let request = check_answer(id, tag, self.nodes[place].answer(tag))?;
                check_read(id, index, request.committed)?;
                self.nodes[place].read_ready(request, index);
                self.answer_reads(place);
            }
            Effect::RoleChanged { role: Role::Leader, term, .. } => {
                self.leaders.insert(term, id);
                // A leader that changes the members before anything else.
                if self.member_changes.is_some() && self.rng.chance(0.3) {
                    self.in_a_while(Duration::ZERO, What::ChangeOnce(place, life));
                }
            }
            Effect::RoleChanged { .. } | Effect::Fatal(_) => {}
        }
        Ok(())
    }

    /// Begins to sync everything submitted so far, unless a sync is in progress: its end begins the
    /// next one.
    fn start_sync(&mut self, place: usize) {
        if self.hangs(place) {
            return;
        }
        let Some(ticket) = self.nodes[place].storage.begin_sync() else { return };
        let slow = if self.rng.chance(self.options.faults.slow_sync) { 50 } else { 1 };
        let takes = self.rng.duration(&self.options.faults.sync) * slow;
        let life = self.nodes[place].life;
        self.in_a_while(takes, What::Synced(place, life, ticket));
    }

    fn applied(&mut self, place: usize, index: Index) {
        let life = self.nodes[place].life;
        for (request, id, mine) in self.nodes[place].apply_to(index) {
            if !mine {
                self.oracle.refused(); // Another leader's entry took its place.
            } else if let Err(found) = self.oracle.write_acknowledged(request.floor, request.name, id) {
                self.world.report("real-time order", found);
            }
        }
        self.answer_reads(place);
        self.step(place, Event::Applied { index });
        let node = &mut self.nodes[place];
        if let Some((meta, members)) = node.snapshot_due(self.options.snapshot_every) {
            self.members.insert(meta.last.index, members);
            let takes = self.rng.duration(&(Duration::from_millis(1)..Duration::from_millis(50)));
            self.in_a_while(takes, What::SnapshotSaved(place, life, meta));
        }
    }

    fn answer_reads(&mut self, place: usize) {
        let applied = self.nodes[place].applied();
        for request in self.nodes[place].reads_up_to(applied) {
            if let Err(found) = self.oracle.read_answered(request.floor, applied) {
                self.world.report("real-time order", format!("node {}: {found}", self.ids[place]));
            }
        }
    }

    /// Sends a client's request to a node, mostly to one that leads or believes to lead.
    fn request(&mut self) {
        let any = self.any_node();
        let place = if self.rng.chance(0.3) {
            Some(any).filter(|node| self.nodes[*node].leads()).or(self.leader())
        } else {
            self.leader().filter(|_| self.rng.chance(0.8))
        };
        let place = place.unwrap_or(any);
        if !self.nodes[place].runs() {
            return;
        }
        self.next_command += 1;
        let committed = self.durable.highest();
        let request = Request { name: self.next_command, floor: self.oracle.start(), committed };
        let tag = self.nodes[place].ask(request);
        let event = if self.rng.chance(0.3) {
            Event::Read { tag }
        } else {
            let filler = vec![0; self.rng.below(60) as usize];
            let command = Bytes::from([&request.name.to_be_bytes()[..], &filler].concat());
            let count = *self.rng.pick(&[0, 1, 1, 1, 1, 1, 1, 3]);
            Event::Propose { tag, commands: vec![command; count] }
        };
        self.step(place, event);
    }

    fn send(&mut self, message: Message) {
        let faults = self.options.faults.clone();
        if self.rng.chance(faults.crash_after(&message)) {
            let place = self.place(message.from);
            self.in_a_while(Duration::ZERO, What::CrashOne(place, self.nodes[place].life));
        }
        if self.rng.chance(faults.loss) || !self.links.passes(message.from, message.to) {
            if self.rng.chance(NOTICED_LOSS) {
                let place = self.place(message.from);
                self.in_a_while(TICK, What::Unreachable(place, self.nodes[place].life, message.to));
            }
            return;
        }
        if self.rng.chance(faults.duplication) {
            let delay = self.rng.duration(&faults.straggling_delay);
            self.in_a_while(delay, What::Deliver(message.clone()));
        }
        let range = if self.rng.chance(faults.straggling) { &faults.straggling_delay } else { &faults.delay };
        let delay = self.rng.duration(range);
        self.in_a_while(delay, What::Deliver(message));
    }

    fn send_snapshot(&mut self, place: usize, to: NodeId, term: Term) {
        let from = self.ids[place];
        let life = self.nodes[place].life;
        let takes = self.rng.duration(&(Duration::from_millis(2)..Duration::from_millis(80)));
        let lost = self.rng.chance(self.options.faults.loss * 2.0) || !self.links.passes(from, to);
        let meta = self.nodes[place].storage.snapshot().cloned().filter(|_| !lost);
        if let Some(meta) = &meta {
            let meta = meta.clone();
            self.in_a_while(takes, What::SnapshotArrives { from, to, term, meta: meta.clone() });
            if self.rng.chance(self.options.faults.duplication) {
                self.in_a_while(takes * 5, What::SnapshotArrives { from, to, term, meta });
            }
        }
        self.in_a_while(takes, What::SnapshotSent(place, life, to, meta));
    }

    fn leader(&self) -> Option<usize> {
        let leading = |node: &&Node| node.leads();
        let best = self.nodes.iter().filter(leading).max_by_key(|node| node.term());
        best.map(|node| self.place(node.id))
    }

    fn any_node(&mut self) -> usize {
        self.rng.below(self.nodes.len() as u64) as usize
    }

    fn place(&self, id: NodeId) -> usize {
        place_of(id)
    }

    fn lives(&self, node: usize, life: u64) -> bool {
        self.nodes[node].runs() && self.nodes[node].life == life
    }

    fn in_a_while(&mut self, delay: Duration, what: What) {
        self.queue.push(self.queue.now() + delay, what);
    }

    /// Schedules an event after about `mean`, if there is a `mean`.
    fn after(&mut self, mean: Option<Duration>, what: What) {
        if let Some(mean) = mean {
            let delay = self.rng.around(mean);
            self.in_a_while(delay, what);
        }
    }
}

/// Returns the position of a node in the list of all nodes.
fn place_of(id: NodeId) -> usize {
    id.0 as usize - 1
}
