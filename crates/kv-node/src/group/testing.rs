//! Three nodes of a group in the simulator, and the check of what their clients have seen.
//!
//! A write appends its number to its keys. So the final values show the order of all writes, and
//! each reply shows which of them it saw.

use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use fiber_runtime::sim::random_u64;
use fiber_runtime::{spawn, time};
use kv_protocol::command::Reply;
use kv_store::keyspace::Bounds;
use kv_store::machine::KvMachine;
use raft_core::core::{Member, Membership, Message, NodeId, Standing};
use raft_core::replica::{Dropped, Origin, Replica, ReplicaConfig, Transport, TransportError};
use raft_core::sim::SimDisk;
use raft_core::snapshot::{SnapshotAck, SnapshotChunk};

use super::{Config, Dates, Group, Host, Scripts};

/// All nodes have the same date, and report it at once.
struct Machine {
    id: NodeId,
    started: Instant,
    ahead_ms: u64,
}

impl Host for Machine {
    fn date(&self) -> u64 {
        1_800_000_000_000 + self.ahead_ms + (time::now() - self.started).as_millis() as u64
    }

    fn dates(&self, _: &Membership, _: u64, _: Instant) -> Dates {
        let own = self.id;
        let date = self.date();
        Box::new((0..3).map(NodeId).filter(move |id| *id != own).map(move |id| (id, date)))
    }

    fn full_disk(&self) -> Option<String> {
        None
    }

    fn has_lost(&self, _: NodeId) -> bool {
        false
    }
}

/// A disk, with its node while that runs.
type DiskAndNode = (Arc<SimDisk>, Option<Arc<Group>>);

pub(crate) struct Network {
    application: u16,
    started: Instant,
    ahead_ms: u64,
    machines: Mutex<Vec<DiskAndNode>>,
    pub(crate) cut_off: Mutex<Option<NodeId>>,
}

impl Network {
    /// Starts members with a version of the application, whose date is ahead of that of others.
    pub(crate) fn start(seed: u64, application: u16, ahead_ms: u64) -> Arc<Network> {
        let machines = Mutex::new((0..3).map(|_| (Arc::new(SimDisk::new(seed)), None)).collect());
        let network = Arc::new(Network {
            application,
            started: time::now(),
            ahead_ms,
            machines,
            cut_off: Mutex::default(),
        });
        (0..3).for_each(|id| drop(network.start_node(NodeId(id))));
        network
    }

    pub(crate) fn start_node(self: &Arc<Self>, id: NodeId) -> Arc<Group> {
        let mut config = ReplicaConfig::new(id, (0..3).map(NodeId).collect(), "/data");
        config.core.seed = random_u64();
        // A crash copies the files, and a segment is filled with zeros.
        config.segment_bytes = 128 << 10;
        config.fill_bytes = 16 << 10;
        let Network { application, started, ahead_ms, .. } = **self;
        let member = |id| {
            let mut member = Member::new(NodeId(id)).with(Standing::Voter);
            member.application = application;
            member
        };
        let origin = Origin::new(Membership::new(1, (0..3).map(member)));
        let election_timeout = Duration::from_millis(300);
        let group = Config {
            is_witness: false,
            id,
            application,
            bounds: Bounds::WIDEST,
            prefers_lease: false,
            election_timeout,
            write_time: Duration::MAX,
            declared: Default::default(),
        };
        let scripts = Scripts::new(
            Arc::default(),
            Arc::new(crate::group::cross_slot::CrossSlotCounters::new(&Default::default(), false)),
            Default::default(),
        );
        let group = Group::start(group, Machine { id, started, ahead_ms }, scripts);
        let disk = Arc::clone(&self.machines.lock().unwrap()[id.0 as usize].0);
        let prepared = Replica::prepare(origin, config, KvMachine::behind(group.store.clone()), disk);
        let wire = Wire(Arc::downgrade(self), Arc::downgrade(&group));
        assert!(group.replica.set(prepared.unwrap().start(Arc::new(wire)).unwrap()).is_ok());
        self.machines.lock().unwrap()[id.0 as usize].1 = Some(Arc::clone(&group));
        group
    }

    /// The nodes that run.
    pub(crate) fn nodes(&self) -> Vec<Arc<Group>> {
        self.machines.lock().unwrap().iter().filter_map(|(_, node)| node.clone()).collect()
    }

    /// Takes the power from a node. What it has not synced may be lost.
    pub(crate) fn crash(&self, id: NodeId) {
        let mut machines = self.machines.lock().unwrap();
        let (disk, node) = &mut machines[id.0 as usize];
        let Some(node) = node.take() else { return };
        *disk = Arc::new(disk.crash());
        drop(machines);
        node.close();
        node.replica().clone().stop();
    }

    pub(crate) fn stop(&self) {
        (0..3).for_each(|id| self.crash(NodeId(id)));
    }
}

/// Holds no node, so that they stop with the test.
struct Wire(Weak<Network>, Weak<Group>);

impl Transport for Wire {
    fn send(&self, message: Message) -> Result<(), Dropped> {
        self.1.upgrade().filter(|sender| !sender.stop.has_begun()).ok_or(Dropped)?;
        let network = self.0.upgrade().ok_or(Dropped)?;
        let peer = network.machines.lock().unwrap()[message.to.0 as usize].1.clone().ok_or(Dropped)?;
        if network.cut_off.lock().unwrap().is_none_or(|id| id != message.to && id != message.from) {
            let deliver = move || {
                time::sleep(millis(1, 15));
                peer.replica().deliver(message);
            };
            spawn(deliver).detach();
        }
        Ok(())
    }

    fn snapshot_chunk(&self, chunk: SnapshotChunk, _: Instant) -> Result<SnapshotAck, TransportError> {
        Err(TransportError { to: chunk.to, reason: "the logs stay whole".to_owned() })
    }
}

pub(crate) fn below(bound: usize) -> usize {
    random_u64() as usize % bound
}

pub(crate) fn millis(least: usize, most: usize) -> Duration {
    Duration::from_millis((least + below(most - least)) as u64)
}

/// What a client has done. Its number is its index in the history.
#[derive(Debug)]
pub(crate) struct Record {
    pub(crate) keys: Vec<usize>,
    pub(crate) writes: bool,
    pub(crate) began: Instant,
    /// When it ended, and what it saw. Without that it is refused, or its outcome is unknown.
    pub(crate) seen: Option<(Instant, Vec<Vec<usize>>)>,
    pub(crate) is_refused: bool,
}

pub(crate) fn numbers(reply: &Reply) -> Vec<usize> {
    let Reply::Bulk(text) = reply else { return Vec::new() };
    std::str::from_utf8(text).unwrap().split_whitespace().map(|number| number.parse().unwrap()).collect()
}

/// Looks for one order of all operations that explains each reply and keeps the order in time.
pub(crate) fn check(history: &[Record]) -> Result<(), String> {
    let orders = &history.last().unwrap().seen.as_ref().unwrap().1;
    // Which operations must come before each one.
    let mut before: Vec<Vec<usize>> = vec![Vec::new(); history.len()];
    orders.iter().flat_map(|order| order.windows(2)).for_each(|pair| before[pair[1]].push(pair[0]));
    for (number, record) in history.iter().enumerate() {
        let copies = |key: &usize| orders[*key].iter().filter(|other| **other == number).count();
        let expected = match record.seen {
            _ if !record.writes || record.is_refused => 0,
            Some(_) => 1,
            None => copies(&record.keys[0]).min(1),
        };
        if record.keys.iter().any(|key| copies(key) != expected) {
            return Err(format!("operation {number} is not applied {expected} times: {record:?}"));
        }
        let is_earlier =
            |other: &usize| history[*other].seen.as_ref().is_some_and(|(ended, _)| *ended < record.began);
        before[number].extend((0..number).filter(is_earlier));
        for (key, seen) in record.keys.iter().zip(record.seen.iter().flat_map(|(_, seen)| seen)) {
            let next = orders[*key].get(seen.len()).copied();
            if !orders[*key].starts_with(seen) || (record.writes && next != Some(number)) {
                return Err(format!("operation {number} saw a value that never was: {record:?}"));
            }
            before[number].extend(seen.last());
            next.filter(|next| *next != number).into_iter().for_each(|next| before[next].push(number));
        }
    }
    let mut is_placed = vec![false; history.len()];
    while let Some(next) =
        (0..history.len()).find(|one| !is_placed[*one] && before[*one].iter().all(|other| is_placed[*other]))
    {
        is_placed[next] = true;
    }
    is_placed
        .iter()
        .position(|is_placed| !is_placed)
        .map_or(Ok(()), |first| Err(format!("no order has a place for operation {first}")))
}
