//! Runs a node on a simulated host, and lets the simulator of `tests/simulation/` look at it.
//!
//! The node starts, is supervised and stops by the same code as in a process of its own. Only
//! signals, logging and the runtime are left out.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use fiber_runtime::sync::Spin;
use fiber_runtime::sync::channel::{Receiver, Sender, bounded};
use kv_archive::bucket::{Bucket, Location};
use kv_archive::listing::Scope;
use kv_archive::reader::Reader;
use kv_archive::restore::{self, Goal, Time};
use kv_config::Config;
use kv_listeners::resp::encode::{Output, Version};
use kv_node::error::NodeError;
use kv_node::peers::full_status::ArchiveStatus;
use kv_node::storage::volume::Volume;
use kv_protocol::command::Reply;
use kv_protocol::slots::Slots;
use kv_store::keyspace::Dump;
use kv_store::machine::KvMachine;
use kv_store::redis;
use kv_values::tunable;
use raft_core::core::NodeId;
use raft_core::recovery::RecoverError;
use raft_core::sim::SimDisk;
use signal_hook::consts::SIGTERM;

use super::startup::start_on;
use super::supervisor::{Event, MAX_EVENTS, Stop, supervise};
use super::{Node, Options, Recovery};

/// Makes the internal limits of the nodes on this thread tiny. `choice` decides which of them, and
/// 0 changes only the sizes of files.
pub fn shrink_limits(choice: u64) {
    tunable::CHOICE.set(Some(choice));
}

pub use kv_store::pace::Work;

/// Lets the work of the nodes on this thread take time: `pace` sleeps for it, on the node's host.
pub fn set_pace(pace: fn(Work)) {
    kv_store::pace::PACE.set(Some(pace));
}

/// The JSON of `/verdict`. Called in a fiber of the node's host.
pub fn verdict(node: &Node) -> serde_json::Value {
    node.reports.dashboard.verdict_json()
}

/// Returns the round trip for which the timeouts of a node allow.
pub fn round_trip(node: &Node) -> Duration {
    node.group.round_trip()
}

/// Returns the hash slot of a key.
pub fn slot(key: &str) -> u16 {
    kv_protocol::slots::slot(key.as_bytes())
}

/// One run of a node, from its start to its exit.
pub struct Process {
    events: (Sender<Event>, Receiver<Event>),
    node: Spin<Weak<Node>>,
}

impl Default for Process {
    fn default() -> Process {
        Process { events: bounded(MAX_EVENTS), node: Spin::default() }
    }
}

impl Process {
    /// Runs the node until it stops. Called in a fiber of its host.
    ///
    /// # Errors
    /// As [`run_node`](super::run_node).
    pub fn run(&self, config: Config, id: u64, options: Options, disk: SimDisk) -> Result<(), NodeError> {
        let running = start_on(Volume::Simulated(disk), config, NodeId(id), options)?;
        self.node.lock(|node| *node = Arc::downgrade(&running.node));
        supervise(running, options, &self.events.0, &self.events.1, None)
    }

    /// Begins a graceful shutdown.
    pub fn terminate(&self) {
        // Full: the node is stopping already.
        let _ = self.events.0.try_send(Event::Stop(Stop::Signal(SIGTERM)));
    }

    /// The node, once it has started.
    pub fn node(&self) -> Option<Arc<Node>> {
        self.node.lock(|node| node.upgrade())
    }
}

/// [`Recovery::open`] on a simulated disk.
///
/// # Errors
/// The same.
pub fn open_recovery(config: &Config, id: u64, disk: SimDisk) -> Result<Recovery, RecoverError> {
    Recovery::open_on(Volume::Simulated(disk), config, id)
}

/// Returns the newest indices of a node's state, with their hashes.
pub fn state_hashes(node: &Node) -> Vec<(u64, u64)> {
    node.group.store.newest_hashes()
}

/// Returns a node's applied index, and the hash of its state there.
pub fn state(node: &Node) -> (u64, u64) {
    let summary = node.group.store.summary();
    (summary.applied_index, summary.state_hash)
}

/// Returns the same as [`state`] for a data directory whose log was applied again.
pub fn recovered_state(recovery: &Recovery) -> (u64, u64) {
    let summary = recovery.directory.machine.summary();
    (summary.applied_index, summary.state_hash)
}

/// Returns a node's applied index, and whether its shard executes commands for `slot` at that
/// index. A cluster that is no shard serves no slot.
pub fn serves(node: &Node, slot: u16) -> (u64, bool) {
    let store = &node.group.store;
    let permit = node.group.permits.present().expect("a node has one");
    let serves = store.routes().is_some_and(|it| it.own.serves(slot) && permit.allows(&it.own, slot));
    (store.summary().applied_index, serves)
}

/// Whether a reader keeps a past revision of a node's state in memory.
pub fn has_old_pin(node: &Node) -> bool {
    node.group.store.view().has_old_pin()
}

/// False while a node installs a snapshot, for which it has freed the keys of clients.
pub fn has_keys(node: &Node) -> bool {
    node.group.store.keys().is_some()
}

/// Returns the names of the objects in a directory.
pub fn list_objects(directory: &Path) -> Vec<String> {
    let objects = Bucket::open(&Location::Directory(directory.to_owned())).and_then(|it| it.list(""));
    objects.expect("the directory can be read").into_iter().map(|object| object.name).collect()
}

/// Restores a moment, or the latest one, from the archive in a directory. Returns backups, each
/// with the slots whose keys count.
///
/// # Errors
/// Those that `kvctl restore` would print.
pub fn restore(
    directory: &Path,
    time_ms: Option<u64>,
    timeline: Option<&str>,
    slots: Slots,
) -> Result<Vec<(Slots, Vec<u8>)>, String> {
    let mut bucket = Bucket::open(&Location::Directory(directory.to_owned())).map_err(|it| it.to_string())?;
    // Short pages give short archives spans, too.
    bucket.page_objects = 16;
    let scope = Scope::Moment { time_ms, revisions: BTreeMap::new() };
    let reader = Reader::open(&bucket, None, &scope, &mut |_| {})?;
    let goal = Goal {
        time: Some(time_ms.map_or(Time::Latest, Time::At)),
        revisions: BTreeMap::new(),
        timelines: Vec::from_iter(timeline.map(|id| reader.timeline(id)).transpose()?),
        slots,
    };
    let keep = |dump: Dump| Ok(Vec::from_iter(dump).concat());
    let pieces = restore::restore(&reader, &goal, &mut |_| {}, keep)?;
    Ok(pieces.into_iter().map(|piece| (piece.slots, piece.backup)).collect())
}

/// One store without Raft, snapshots or shards. A cluster must give the same replies.
#[derive(Default)]
pub struct Model(KvMachine);

impl Model {
    /// The file that `kvctl backup` would write.
    pub fn backup(&self) -> Vec<u8> {
        Vec::from_iter(Dump::new(self.0.store().view().pin())).concat()
    }

    /// Executes commands as one entry with the time `date_ms`, and returns the array of their
    /// replies in RESP2.
    pub fn execute(&mut self, date_ms: u64, commands: &[Vec<Bytes>]) -> Vec<u8> {
        let replies = self.0.execute(date_ms, |write_batch| {
            commands.iter().map(|words| redis::execute(write_batch, &redis::borrow(words))).collect()
        });
        let mut output = Output::new();
        output.reply(&Reply::Array(replies), Version::Two);
        let mut bytes = Vec::new();
        output.send(&mut bytes).expect("a vector takes all bytes");
        bytes
    }
}

/// What a node knows of the archive, if it has one.
pub fn archive_status(node: &Node) -> Option<ArchiveStatus> {
    node.upkeep.archiver.as_ref()?.status()
}

/// Returns the answer of a node to `kvctl archive base`, as JSON.
pub fn order_base(node: &Node, number: Option<u64>) -> serde_json::Value {
    serde_json::json!(node.upkeep.archiver.as_ref().map(|archiver| archiver.order_base(number)))
}
