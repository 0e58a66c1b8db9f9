//! Machines with addresses and disks, the network between them, and the processes of nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::time::{Duration, Instant};

use crate::core::{EntryId, Member, Membership, Message, NodeId, PROTOCOL, Role};
use crate::replica::{
    Dropped, FrozenState, Origin, Replica, ReplicaConfig, ReplicaError, Roster, StateMachine, Transport,
    TransportError,
};
use crate::sim::SimDisk;
use crate::sim::rng::Rng;
use crate::snapshot::{SnapshotAck, SnapshotChunk};
use bytes::Bytes;
use fiber_runtime::sim::Group;
use fiber_runtime::time;

use super::oracle::Oracle;
use crate::members::facts::recorded_address;
use crate::members::{Conf, Inquirer, NoAnswer, Question, Reply, Start, random_number};

pub(super) const DIRECTORY: &str = "node";

/// The state of a node: the numbers that clients have written, in order.
#[derive(Clone, Default)]
pub(super) struct Journal(Arc<Mutex<Vec<u64>>>);

/// See the module's documentation.
pub(super) struct World {
    pub(super) rng: Mutex<Rng>,
    snapshot_entries: u64,
    /// The running processes, by their address.
    processes: Mutex<BTreeMap<String, Arc<Process>>>,
    pub(super) cuts: Mutex<BTreeSet<(NodeId, NodeId)>>,
    pub(super) oracle: Mutex<Oracle>,
    pub(super) began: Instant,
}

/// One run of a program.
pub(super) struct Process {
    me: Weak<Process>,
    world: Weak<World>,
    group: Group,
    pub(super) roster: Arc<Roster>,
    /// Set before the log is open.
    handle: OnceLock<Replica<Journal>>,
    pub(super) journal: Journal,
    disk: SimDisk,
    start: OnceLock<Start>,
    /// Where its transport reaches each node.
    routes: Mutex<BTreeMap<NodeId, String>>,
    /// Where it tries if nothing listens there.
    further: Mutex<BTreeMap<NodeId, String>>,
    /// Why it has ended by itself.
    end: OnceLock<String>,
}

/// The transport of a process.
struct Wire(Weak<Process>);

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap()
}

impl Journal {
    pub(super) fn numbers(&self) -> Vec<u64> {
        lock(&self.0).clone()
    }

    /// Whether one of the two continues the other.
    pub(super) fn agrees_with(&self, numbers: &[u64]) -> bool {
        let own = lock(&self.0);
        own.starts_with(numbers) || numbers.starts_with(&own)
    }
}

impl StateMachine for Journal {
    /// The place of the number.
    type Output = usize;

    fn apply(&mut self, _: EntryId, command: Bytes) -> usize {
        let mut numbers = lock(&self.0);
        numbers.push(u64::from_le_bytes(command[..].try_into().unwrap()));
        numbers.len() - 1
    }

    fn freeze(&mut self) -> Box<dyn FrozenState> {
        let bytes: Vec<u8> = self.numbers().into_iter().flat_map(u64::to_le_bytes).collect();
        Box::new(move |sink: &mut dyn io::Write| sink.write_all(&bytes))
    }

    fn restore(&mut self, source: &mut dyn io::Read) -> io::Result<()> {
        let mut bytes = Vec::new();
        source.read_to_end(&mut bytes)?;
        *lock(&self.0) = bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect();
        Ok(())
    }
}

impl World {
    pub(super) fn new(seed: u64) -> Arc<World> {
        let mut rng = Rng::new(seed, "world");
        let snapshot_entries = *rng.pick(&[8, 1_000_000]);
        Arc::new(World {
            rng: Mutex::new(rng),
            snapshot_entries,
            processes: Mutex::default(),
            cuts: Mutex::default(),
            oracle: Mutex::default(),
            began: time::now(),
        })
    }

    pub(super) fn replica_config(&self, id: NodeId) -> ReplicaConfig {
        let mut config = ReplicaConfig::new(id, vec![id], DIRECTORY);
        config.tick = Duration::from_millis(100);
        config.chunk_timeout = Duration::from_millis(500);
        config.core.heartbeat_ticks = 2;
        config.core.election_ticks = 6;
        config.core.seed = random_number();
        config.core.trailing_entries = 2;
        config.segment_bytes = 16 << 10;
        config.fill_bytes = 4 << 10;
        config.block_bytes = 512;
        config.snapshot_entries = self.snapshot_entries;
        config
    }

    pub(super) fn has_fault(&self) -> bool {
        lock(&self.oracle).fault.is_some()
    }

    pub(super) fn processes(&self) -> Vec<Arc<Process>> {
        lock(&self.processes).values().filter(|process| process.ended().is_none()).cloned().collect()
    }

    /// Starts a node at the address that its conf file has for it.
    pub(super) fn start(self: &Arc<World>, conf: Conf, disk: SimDisk) -> Arc<Process> {
        let address = conf.nodes[&conf.id][0].clone();
        let routes = conf.nodes.iter().map(|(id, addresses)| (*id, addresses[0].clone())).collect();
        let process = Arc::new_cyclic(|me| Process {
            me: me.clone(),
            world: Arc::downgrade(self),
            group: Group::new(format!("node {}", conf.id)),
            roster: Arc::new(Roster::new(conf, DIRECTORY.into(), Arc::new(disk.clone()))),
            handle: OnceLock::new(),
            journal: Journal::default(),
            disk,
            start: OnceLock::new(),
            routes: Mutex::new(routes),
            further: Mutex::default(),
            end: OnceLock::new(),
        });
        assert!(
            lock(&self.processes).insert(address, Arc::clone(&process)).is_none(),
            "the address is in use"
        );
        let host = Arc::clone(&process);
        let config = self.replica_config(process.id());
        let run = move || {
            let wire = Arc::new(Wire(host.me.clone()));
            let origin = Origin::new(Membership::default());
            let started = Replica::prepare(origin, config, host.journal.clone(), Arc::new(host.disk.clone()))
                .and_then(|prepared| prepared.with_roster(host.roster.clone(), wire.clone()).start(wire));
            let error = match started {
                Ok(replica) => host.handle.get_or_init(|| replica).wait_fatal(),
                Err(error) => Some(Arc::new(error)),
            };
            // A process whose invariant is broken still answers, until its operator ends it.
            if let Some(error) = error.filter(|error| !matches!(**error, ReplicaError::Invariant(_))) {
                host.end.set(error.to_string()).unwrap();
            }
        };
        process.group.spawn(run).detach();
        process
    }

    /// Asks at `address` from the machine of the stopped node `from`.
    pub(super) fn ask(&self, from: NodeId, address: &str) -> Result<Reply, String> {
        let answer = |peer: Arc<Process>| peer.run(|peer| peer.roster.answer(Question::default()).ok())?;
        let peer = self.reach(from, address).filter(|peer| peer.handle.get().is_some());
        peer.and_then(answer).ok_or_else(|| "connection refused".to_owned())
    }

    /// The process at an address, if it runs and the link is whole.
    fn reach(&self, from: NodeId, address: &str) -> Option<Arc<Process>> {
        let peer = lock(&self.processes).get(address).cloned().filter(|peer| peer.end.get().is_none())?;
        let is_cut = lock(&self.cuts).contains(&(from.min(peer.id()), from.max(peer.id())));
        (!is_cut).then_some(peer)
    }

    /// Cuts the power of a process. Returns its disk as the next start finds it.
    pub(super) fn crash(&self, process: &Arc<Process>) -> SimDisk {
        lock(&self.processes).retain(|_, other| !Arc::ptr_eq(other, process));
        process.group.cancel();
        process.disk.crash()
    }
}

impl Process {
    pub(super) fn id(&self) -> NodeId {
        self.roster.conf().id
    }

    pub(super) fn replica(&self) -> Option<&Replica<Journal>> {
        self.handle.get().filter(|replica| replica.is_open())
    }

    pub(super) fn cluster(&self) -> Option<u64> {
        self.replica().map(Replica::cluster)
    }

    /// What it reports to an operator.
    pub(super) fn message(&self) -> String {
        self.ended().unwrap_or_else(|| self.roster.note())
    }

    pub(super) fn leads(&self) -> bool {
        self.ended().is_none() && self.replica().is_some_and(|replica| replica.standing().0 == Role::Leader)
    }

    /// Whether it serves as a full member.
    pub(super) fn is_ready(&self) -> bool {
        let serves =
            |replica: &Replica<Journal>| replica.caught_up() && replica.members().get(self.id()).is_some();
        self.ended().is_none() && self.replica().is_some_and(serves) && !self.roster.is_replacing()
    }

    /// The message with which the process has ended.
    pub(super) fn ended(&self) -> Option<String> {
        self.end.get().cloned().or_else(|| self.replica()?.status().stopped)
    }

    /// Runs `work` in this process. `None` if the process crashes meanwhile.
    pub(super) fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Process) -> T + Send + 'static,
    ) -> Option<T> {
        let me = self.me.upgrade()?;
        self.group.spawn(move || work(&me)).join().ok()
    }

    /// The process at an address, if both run and the link is whole.
    pub(super) fn peer_at(&self, address: &str) -> Option<Arc<Process>> {
        self.world.upgrade()?.reach(self.id(), address).filter(|_| self.end.get().is_none())
    }

    /// The process that takes Raft frames for node `id`, with the checks of the RPC service.
    fn receiver(&self, id: NodeId) -> Option<Arc<Process>> {
        let peer = [&self.routes, &self.further]
            .into_iter()
            .find_map(|addresses| self.peer_at(lock(addresses).get(&id)?));
        let peer = peer.filter(|peer| peer.id() == id && peer.roster.accepts(self.start.get().copied()))?;
        (peer.replica()?.cluster() == self.replica()?.cluster()).then_some(peer)
    }

    fn delay(&self) -> Duration {
        let Some(world) = self.world.upgrade() else { return Duration::ZERO };
        lock(&world.rng).duration(&(Duration::from_micros(100)..Duration::from_millis(8)))
    }
}

impl Inquirer for Wire {
    fn ask(&self, _: NodeId, address: &str, question: &Question, _: Instant) -> Result<Reply, NoAnswer> {
        let refused = || NoAnswer::from("connection refused".to_owned());
        let process = self.0.upgrade().ok_or_else(refused)?;
        time::sleep(process.delay());
        let claims = question.caller.as_ref().and_then(|(_, caller)| caller.data());
        if let Some((world, data)) = process.world.upgrade().zip(claims) {
            lock(&world.oracle).stand_ins.extend(data.stand_ins.iter().map(|claim| claim.incarnation));
        }
        let question = question.clone();
        let peer = process.peer_at(address).filter(|peer| peer.handle.get().is_some());
        let reply = peer.and_then(|peer| peer.run(|peer| peer.roster.answer(question).ok())?);
        time::sleep(process.delay());
        reply.filter(|_| process.peer_at(address).is_some()).ok_or_else(refused)
    }

    fn name_start(&self, start: Start) {
        self.0.upgrade().unwrap().start.set(start).unwrap();
    }

    fn reach(&self, id: NodeId, address: &str) {
        let Some(process) = self.0.upgrade() else { return };
        lock(&process.routes).insert(id, address.to_owned());
        lock(&process.further).insert(id, address.to_owned());
    }
}

impl Transport for Wire {
    fn send(&self, message: Message) -> Result<(), Dropped> {
        let sender = self.0.upgrade().ok_or(Dropped)?;
        let peer = sender.receiver(message.to).ok_or(Dropped)?;
        let delay = sender.delay();
        let incarnation = sender.replica().ok_or(Dropped)?.incarnation();
        let deliver = move |peer: Arc<Process>| {
            time::sleep(delay);
            if peer.roster.admits(incarnation, &message) {
                peer.replica().unwrap().deliver(message);
            }
        };
        peer.group.clone().spawn(move || deliver(peer)).detach();
        Ok(())
    }

    fn snapshot_chunk(&self, chunk: SnapshotChunk, _: Instant) -> Result<SnapshotAck, TransportError> {
        let to = chunk.to;
        let deliver = |sender: Arc<Process>| {
            time::sleep(sender.delay());
            sender.receiver(to)?.run(|peer| peer.replica().unwrap().deliver_chunk(chunk))
        };
        self.0
            .upgrade()
            .and_then(deliver)
            .ok_or_else(|| TransportError { to, reason: "no answer".to_owned() })
    }

    fn add_peers(&self, members: &Membership) {
        let Some(process) = self.0.upgrade() else { return };
        let recorded = members
            .members()
            .iter()
            .filter_map(|member| Some((member.id, recorded_address(member)?.clone())));
        lock(&process.routes).extend(recorded);
    }

    fn protocol(&self, _: NodeId, _: &Member, _: Instant) -> Result<u16, TransportError> {
        Ok(PROTOCOL)
    }
}
