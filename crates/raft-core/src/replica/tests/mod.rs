//! Tests of the replica's fibers: three nodes in a simulation, on simulated disks, with a network
//! in memory.

mod addresses;
mod appender;
mod cluster;
mod directories;
mod disk_use;
mod durable;
mod evicted;
mod failures;
mod far;
mod faults;
mod forwarding;
mod half_broken;
mod kept;
mod members;
mod reads;
mod real;
mod slow_links;
mod snapshots;
mod witness;

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::sim::{self, Group};
use fiber_runtime::sync::Spin;
use fiber_runtime::time;

use super::*;
use crate::core::{Body, EntryId, Index, Message, NodeId, PROTOCOL, Role};
use crate::sim::SimDisk;
use crate::snapshot::{ChunkRefusal, SnapshotAck, SnapshotChunk};
use crate::testing::simulation;

/// Every command, with its position.
type Lines = Arc<Vec<(EntryId, Bytes)>>;

/// A command that only a newer [`Ledger`] knows.
const NEWER: u64 = u64::MAX;

/// A command that takes half a second.
const SLOW: u64 = u64::MAX - 1;

/// A state machine that keeps every command, with its position.
#[derive(Clone, Default)]
struct Ledger {
    lines: Lines,
    shown: Arc<Spin<Lines>>,
    /// How long the snapshots that are begun now take to write.
    save_time: Arc<Spin<Duration>>,
    /// Whether it knows all commands.
    is_newer: bool,
    is_witness: bool,
}

struct Frozen(Lines, Duration);

impl StateMachine for Ledger {
    type Output = Index;

    fn is_witness(&self) -> bool {
        self.is_witness
    }

    fn try_apply(&mut self, id: EntryId, command: Bytes) -> io::Result<Index> {
        match u64::from_le_bytes(command[..].try_into().unwrap_or_default()) {
            NEWER if !self.is_newer => Err(io::Error::other("only a newer release knows it")),
            SLOW => {
                time::sleep(Duration::from_millis(500));
                Ok(self.apply(id, command))
            }
            _ => Ok(self.apply(id, command)),
        }
    }

    fn apply(&mut self, id: EntryId, command: Bytes) -> Index {
        assert_ne!(&command[..], b"panic", "asked to");
        Arc::make_mut(&mut self.lines).push((id, command));
        id.index
    }

    fn applied(&mut self, _: Index) {
        let lines = self.lines.clone();
        self.shown.lock(|shown| *shown = lines);
    }

    fn freeze(&mut self) -> Box<dyn FrozenState> {
        Box::new(Frozen(self.lines.clone(), self.save_time.lock(|time| *time)))
    }

    fn restore(&mut self, source: &mut dyn Read) -> io::Result<()> {
        let mut bytes = Vec::new();
        source.read_to_end(&mut bytes)?;
        let mut rest = &bytes[..];
        let mut number = || -> io::Result<u64> {
            let (head, tail) = rest.split_first_chunk().ok_or(io::ErrorKind::UnexpectedEof)?;
            rest = tail;
            Ok(u64::from_le_bytes(*head))
        };
        let mut lines = Vec::new();
        while let Ok(term) = number() {
            let (index, value) = (number()?, number()?);
            lines.push((EntryId { term, index }, Bytes::from(value.to_le_bytes().to_vec())));
        }
        self.lines = Arc::new(lines);
        Ok(())
    }
}

impl FrozenState for Frozen {
    fn write_to(self: Box<Self>, sink: &mut dyn Write) -> io::Result<()> {
        time::sleep(self.1);
        for (id, command) in self.0.iter() {
            sink.write_all(&id.term.to_le_bytes())?;
            sink.write_all(&id.index.to_le_bytes())?;
            sink.write_all(command)?;
        }
        Ok(())
    }
}

fn command(value: u64) -> Bytes {
    Bytes::from(value.to_le_bytes().to_vec())
}

/// The network: the addresses of the nodes, and the links between them.
#[derive(Default)]
struct Net {
    nodes: Spin<BTreeMap<NodeId, Replica<Ledger>>>,
    cut: Spin<Vec<NodeId>>,
    /// Drops this share of the messages, in percent.
    loss: Spin<u64>,
    /// For some links, by sender and receiver: the largest append that passes.
    append_limits: Spin<BTreeMap<(NodeId, NodeId), usize>>,
    /// For some senders: the bytes of appends that leave in a second, and when the link is free.
    rates: Spin<BTreeMap<NodeId, (u64, Instant)>>,
    /// For some receivers: how often they have reported that bytes arrive.
    progress: Spin<BTreeMap<NodeId, u64>>,
    chunks: Spin<u64>,
    chunks_panic: Spin<bool>,
    /// A node that never receives the request to take over.
    deaf: Spin<Option<NodeId>>,
    /// Nodes that know no forwarded requests and no read points.
    old_programs: Spin<Vec<NodeId>>,
    /// How long the answer to a forwarded request takes.
    answer_time: Spin<Duration>,
    /// How long a message takes in addition, one way.
    distance: Spin<Duration>,
    /// The round trip that the transports report, if it is not the true one.
    stale_round_trip: Spin<Option<Duration>>,
    /// The sender and receiver of each message for a read point.
    read_messages: Spin<Vec<(NodeId, NodeId)>>,
    /// A node that receives no entries and no heartbeats.
    starved: Spin<Option<NodeId>>,
    /// The offset that an old program has asked for last: it drops other chunks.
    wanted: Spin<Option<u64>>,
    /// The memory for applied entries of the nodes that start now, unless it is the usual one.
    log_memory: Spin<Option<u64>>,
    /// Whether the nodes that start now ask for leases.
    has_leases: Spin<bool>,
}

impl Net {
    fn delay(&self) -> Duration {
        self.distance.lock(|distance| *distance) + Duration::from_micros(50 + sim::random_u64() % 1000)
    }

    /// Queues an append at its sender, and returns how long it waits there.
    fn queue(&self, message: &Message) -> Duration {
        let (bytes, now) = (super::handle::entry_bytes(message) as u64, time::now());
        self.rates.lock(|rates| match (&message.body, rates.get_mut(&message.from)) {
            (Body::AppendEntries(_), Some((rate, free))) => {
                *free = now.max(*free) + Duration::from_micros(1100 + bytes * 1_000_000 / *rate);
                *free - now
            }
            _ => Duration::ZERO,
        })
    }

    fn reach(&self, from: NodeId, to: NodeId) -> Option<Replica<Ledger>> {
        if self.cut.lock(|cut| cut.contains(&from) || cut.contains(&to)) {
            return None;
        }
        self.nodes.lock(|nodes| nodes.get(&to).cloned())
    }
}

/// One node's end of the network.
struct End(Arc<Net>);

impl Transport for End {
    fn send(&self, message: Message) -> Result<(), Dropped> {
        let (net, from, to) = (self.0.clone(), message.from, message.to);
        if net.reach(from, to).is_none() {
            return Err(Dropped);
        }
        let loss = net.loss.lock(|loss| *loss);
        let is_unheard = message.body == Body::TimeoutNow && net.deaf.lock(|deaf| *deaf == Some(to));
        let is_starved = net.starved.lock(|starved| *starved == Some(to));
        let limit = net.append_limits.lock(|limits| limits.get(&(from, to)).copied());
        let is_too_large = limit.is_some_and(|limit| super::handle::entry_bytes(&message) > limit);
        if is_unheard || is_starved || is_too_large || sim::random_u64() % 100 < loss {
            return Ok(());
        }
        let delay = net.delay() + net.queue(&message);
        drop(fiber_runtime::spawn(move || {
            time::sleep(delay);
            if let Some(replica) = net.reach(from, to) {
                replica.deliver(message);
            }
        }));
        Ok(())
    }

    fn send_read(&self, message: ReadMessage) -> Result<(), Dropped> {
        let (net, from, to) = (self.0.clone(), message.from, message.to);
        if net.old_programs.lock(|old| old.contains(&to)) {
            return Err(Dropped);
        }
        net.read_messages.lock(|all| all.push((from, to)));
        drop(fiber_runtime::spawn(move || {
            time::sleep(net.delay());
            net.reach(from, to).inspect(|replica| replica.deliver_read(message));
        }));
        Ok(())
    }

    fn round_trip(&self, _: NodeId) -> Option<Duration> {
        let stale = self.0.stale_round_trip.lock(|stale| *stale);
        stale.or(Some(self.0.distance.lock(|distance| *distance) * 2))
    }

    fn progress(&self, to: NodeId) -> Option<u64> {
        self.0.progress.lock(|progress| progress.get(&to).copied())
    }

    fn snapshot_chunk(&self, chunk: SnapshotChunk, _: Instant) -> Result<SnapshotAck, TransportError> {
        assert!(!self.0.chunks_panic.lock(|panics| *panics), "{}", crate::testing::PLANTED_PANIC);
        let is_far = !self.0.distance.lock(|distance| distance.is_zero());
        time::sleep(if is_far { self.0.delay() * 2 } else { Duration::from_micros(500) });
        let lost = |reason: &str| TransportError { to: chunk.to, reason: reason.to_owned() };
        let replica = self.0.reach(chunk.from, chunk.to).ok_or(lost("unreachable"))?;
        self.0.chunks.lock(|chunks| *chunks += 1);
        let (from, to) = (chunk.from, chunk.to);
        if self.0.old_programs.lock(|old| old.contains(&to))
            && let Some(offset) = self.0.wanted.lock(|wanted| wanted.filter(|wanted| *wanted != chunk.offset))
        {
            return Ok(SnapshotAck::Wanted { offset });
        }
        let ack = replica.deliver_chunk(chunk.clone());
        if let SnapshotAck::Wanted { offset } = ack {
            self.0.wanted.lock(|wanted| *wanted = Some(offset));
        }
        self.0.reach(from, to).map(|_| ack).ok_or(lost("unreachable"))
    }

    fn forward(&self, request: Forwarded, deadline: Instant) -> Result<Index, ForwardError> {
        let leader = self.0.reach(request.from, request.to).ok_or(ForwardError::Unreachable)?;
        let is_old = self.0.old_programs.lock(|old| old.contains(&request.to));
        let leader = if is_old { leader } else { leader.with_forwarding() };
        let answer = leader.deliver_forwarded(request, deadline);
        let arrival = time::now() + self.0.answer_time.lock(|time| *time);
        time::sleep_until(arrival.min(deadline));
        if arrival < deadline { answer } else { Err(ForwardError::OutcomeUnknown("timed out".to_owned())) }
    }

    fn protocol(&self, from: NodeId, to: &crate::core::Member, _: Instant) -> Result<u16, TransportError> {
        if self.0.reach(from, to.id).is_none() {
            return Err(TransportError { to: to.id, reason: "unreachable".to_owned() });
        }
        Ok(PROTOCOL)
    }
}

/// A machine: its disk outlives its processes.
struct Machine {
    disk: SimDisk,
    process: Option<Process>,
    seed: u64,
    is_witness: bool,
}

struct Process {
    group: Group,
    replica: Replica<Ledger>,
    shown: Arc<Spin<Lines>>,
    save_time: Arc<Spin<Duration>>,
}

/// Machines with a node each. The first ones are the founders of the cluster.
struct Cluster {
    net: Arc<Net>,
    machines: Vec<Machine>,
    founders: usize,
    tune: fn(&mut ReplicaConfig),
}

impl Cluster {
    fn new(seed: u64, tune: fn(&mut ReplicaConfig)) -> Cluster {
        Cluster::with(seed, 3, 3, tune)
    }

    /// `founders` nodes, and others that wait to become members.
    fn with(seed: u64, founders: usize, all: usize, tune: fn(&mut ReplicaConfig)) -> Cluster {
        let machines = (0..all as u64)
            .map(|node| {
                let disk = SimDisk::new(seed * 10 + node);
                disk.set_sync_latency(Duration::from_micros(100), Duration::from_millis(2));
                Machine { disk, process: None, seed: seed * 10 + node, is_witness: false }
            })
            .collect();
        let mut cluster = Cluster { net: Arc::default(), machines, founders, tune };
        (0..all).for_each(|node| cluster.start(node));
        cluster
    }

    fn try_start(&mut self, node: usize) -> Result<(), Arc<ReplicaError>> {
        let machine = &mut self.machines[node];
        let id = NodeId(node as u64);
        let joins = node >= self.founders;
        let voters = if joins { vec![id] } else { (0..self.founders as u64).map(NodeId).collect() };
        let mut config = ReplicaConfig::new(id, voters, "/data");
        config.segment_bytes = 64 << 10;
        config.fill_bytes = 16 << 10;
        config.block_bytes = 512;
        machine.seed += 1000;
        config.core.seed = machine.seed;
        (self.tune)(&mut config);
        let ledger = Ledger { is_witness: machine.is_witness, ..Ledger::default() };
        let (shown, save_time) = (ledger.shown.clone(), ledger.save_time.clone());
        let (disk, transport) = (Arc::new(machine.disk.clone()), Arc::new(End(self.net.clone())));
        let group = Group::new(format!("node {node}"));
        let log_memory = self.net.log_memory.lock(|bytes| *bytes);
        let has_lease = self.net.has_leases.lock(|has| *has);
        let started = group
            .spawn(move || {
                let founders = if joins { &[][..] } else { &config.core.voters };
                let origin = Origin::new(crate::core::Membership::of_voters(founders));
                let prepared = Prepared::new(origin, config, ledger, disk, Default::default(), log_memory)?;
                if has_lease { prepared.with_lease() } else { prepared }.start(transport)
            })
            .join();
        let replica = started.expect("starting does not panic").map_err(Arc::new)?;
        self.net.nodes.lock(|nodes| nodes.insert(id, replica.clone()));
        machine.process = Some(Process { group, replica, shown, save_time });
        Ok(())
    }

    fn start(&mut self, node: usize) {
        self.try_start(node).unwrap();
    }

    /// kill -9.
    fn kill(&mut self, node: usize) {
        let process = self.machines[node].process.take().expect("a killed node was running");
        drop(self.net.nodes.lock(|nodes| nodes.remove(&NodeId(node as u64))));
        process.group.cancel();
    }

    /// kill -9 and a power cut.
    fn crash(&mut self, node: usize) {
        self.kill(node);
        let machine = &mut self.machines[node];
        machine.disk = machine.disk.crash();
    }

    fn replica(&self, node: usize) -> &Replica<Ledger> {
        &self.machines[node].process.as_ref().expect("the node runs").replica
    }

    /// Makes the snapshots that `node` begins from now on take this long to write.
    fn set_save_time(&self, node: usize, time: Duration) {
        let process = self.machines[node].process.as_ref().expect("the node runs");
        process.save_time.lock(|save_time| *save_time = time);
    }

    fn running(&self) -> Vec<usize> {
        (0..self.machines.len()).filter(|&node| self.machines[node].process.is_some()).collect()
    }

    fn lines(&self, node: usize) -> Vec<u64> {
        let process = self.machines[node].process.as_ref().expect("the node runs");
        let shown = process.shown.lock(|shown| shown.clone());
        shown.iter().map(|(_, line)| u64::from_le_bytes(line[..].try_into().unwrap())).collect()
    }

    /// Waits for a state; the time is virtual.
    fn wait<T>(&self, what: &str, mut state: impl FnMut(&Cluster) -> Option<T>) -> T {
        let deadline = time::now() + Duration::from_secs(30);
        loop {
            if let Some(reached) = state(self) {
                return reached;
            }
            if time::now() > deadline {
                let status: Vec<_> = self.running().iter().map(|&node| self.replica(node).status()).collect();
                panic!("never reached: {what}\n{status:#?}");
            }
            time::sleep(Duration::from_millis(5));
        }
    }

    /// The leader that a majority follows.
    fn leader(&self) -> usize {
        self.wait("a leader", |cluster| {
            let leads = |&node: &usize| {
                let status = cluster.replica(node).status();
                let cut = cluster.net.cut.lock(|cut| cut.contains(&NodeId(node as u64)));
                status.role == Role::Leader && status.commit_index > 0 && !cut
            };
            cluster
                .running()
                .into_iter()
                .filter(leads)
                .max_by_key(|&node| cluster.replica(node).status().term)
        })
    }

    fn propose(&self, node: usize, values: &[u64]) -> Result<Vec<Index>, ProposeError> {
        let commands = values.iter().map(|&value| command(value)).collect();
        self.replica(node).propose(commands, time::now() + Duration::from_secs(5))
    }

    /// Waits until every running node has the same lines, `expected` if given.
    fn wait_equal(&self, expected: Option<&[u64]>) -> Vec<u64> {
        self.wait("equal states", |cluster| {
            let all: Vec<_> = cluster.running().into_iter().map(|node| cluster.lines(node)).collect();
            let is_equal = all.windows(2).all(|pair| pair[0] == pair[1]);
            let fits = expected.is_none_or(|expected| all[0] == expected);
            (is_equal && fits).then(|| all[0].clone())
        })
    }

    fn end(mut self) {
        for node in self.running() {
            let process = self.machines[node].process.take().unwrap();
            drop(self.net.nodes.lock(|nodes| nodes.remove(&NodeId(node as u64))));
            process.replica.stop();
            process.group.cancel();
        }
    }
}

fn simulate(seed: u64, tune: fn(&mut ReplicaConfig), body: impl FnOnce(Cluster) + Send + 'static) {
    simulation(seed).run(move || body(Cluster::new(seed, tune)));
}

fn plain(_: &mut ReplicaConfig) {}

fn soon() -> Instant {
    time::now() + Duration::from_secs(5)
}
