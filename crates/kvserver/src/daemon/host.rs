//! Starts the replica of the store, with the settings of the node and its way to ask its peers.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use fiber_runtime::time;
use kv_admin::space::SpaceWatch;
use kv_config::{Config, LeaseUse, Settings};
use kv_node::error::NodeError;
use kv_node::group::Group;
use kv_node::members::PROGRAM;
use kv_node::peers::connections::Peers;
use kv_node::peers::view::MemberView;
use kv_node::storage::directory;
use kv_node::storage::disk::NodeDisk;
use kv_node::storage::space::Space;
use kv_process::metrics::Registry;
use kv_protocol::wire::proto::{EndTermRequest, KvPeerClient};
use kv_store::machine::KvMachine;
use kv_values::tunable::Tunable;
use raft_core::core::{Membership, NodeId, Term};
use raft_core::members::{Conf, Inquirer, NoAnswer, Question, Reply, Start, Zone};
use raft_core::replica::{Origin, Prepared, Replica, ReplicaConfig, ReplicaError, Roster};

use super::options::Options;
use super::sizing::budget_bytes;

/// A load that stands still for this time counts as a hang. A shorter pause is the end of a large
/// snapshot, or a busy machine. While a node serves, the watchdog of its group acts sooner.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The parts that the replica is made of.
pub(crate) struct NodeHost {
    pub(super) config: Arc<Config>,
    pub(super) metrics: Arc<Registry>,
    pub(super) space: Arc<Space>,
    pub(super) roster: Arc<Roster>,
    pub(super) peers: Arc<Peers>,
    pub(super) group: Arc<Group>,
    pub(super) members: Arc<MemberView>,
    pub(super) space_watch: Arc<SpaceWatch>,
}

impl NodeHost {
    /// Starts the replica. The group gets it when its log is open.
    pub(super) fn start(&self) -> Result<Replica<KvMachine>, ReplicaError> {
        let conf = self.roster.conf();
        // A log of version 0.1 takes its members from here.
        let mut origin = Origin::new(Membership::of_voters(&Vec::from_iter(conf.nodes.keys().copied())));
        origin.cluster.clone_from(&conf.name);
        origin.application = conf.application;
        let inquirer = PeerInquirer {
            id: conf.id,
            peers: Arc::clone(&self.peers),
            members: Arc::downgrade(&self.members),
        };
        let group = Arc::clone(&self.group);
        let space_watch = Arc::clone(&self.space_watch);
        let opened = move |replica: &Replica<KvMachine>| {
            let stamps = Arc::downgrade(&group);
            replica.set_read_stamp(move || stamps.upgrade().map_or(0, |group| group.stamp()));
            assert!(group.replica.set(replica.clone()).is_ok(), "a node recovers once");
            space_watch.start();
        };
        let prepared = self.prepare(origin)?.with_roster(Arc::clone(&self.roster), Arc::new(inquirer));
        prepared.on_open(opened).start(self.peers.transport().clone())
    }

    fn disk(&self) -> Arc<NodeDisk> {
        let settings = &self.config.settings;
        let disk = NodeDisk::new(settings.sync, Arc::clone(&self.space), &self.metrics);
        let is_small = (1..=LITTLE_MEMORY_BYTES).contains(&settings.max_memory);
        Arc::new(disk.with_little_memory(is_small || self.group.config.is_witness))
    }

    fn prepare(&self, origin: Origin) -> Result<Prepared<KvMachine, NodeDisk>, ReplicaError> {
        let id = self.group.id();
        let config = &self.config;
        let store = &self.group.store;
        let path = directory::path(&config.settings.data, id);
        tracing::info!(%id, data = %path.display(), "recovering");
        let begin = time::now();
        let replica = replica_config(&config.settings, id, config, path);
        let machine = if self.group.config.is_witness {
            KvMachine::witness()
        } else {
            KvMachine::behind(store.clone())
        };
        let prepared =
            Replica::prepare_showing(origin, replica, machine, self.disk(), self.group.loading.clone())?;
        let summary = store.summary();
        let took = time::now().saturating_duration_since(begin);
        tracing::info!(
            applied_index = summary.applied_index,
            keys = summary.keys,
            took_ms = took.as_millis() as u64,
            "recovered"
        );
        // The store is in memory, yields within large batches, and freezes without a copy.
        let prepared =
            prepared.applies_on_worker(kv_process::runtime::HOME).with_stall_timeout(STALL_TIMEOUT);
        let budget = budget_bytes(&config.settings, config.settings.max_memory);
        let most = if self.group.config.is_witness { WITNESS_UNAPPLIED_BYTES } else { usize::MAX };
        let prepared = prepared.with_unapplied_memory((budget / UNAPPLIED_SHARE).min(most) as u64);
        let prepared = match config.settings.read_mode {
            LeaseUse::Never => prepared,
            LeaseUse::OnRequest | LeaseUse::Always => prepared.with_lease(),
        };
        Ok(match self.peers.traces() {
            None => prepared,
            Some(traces) => prepared.with_spans(traces.sink()),
        })
    }
}

/// Asks the peers by the service `KvMeeting`, which also checks their release.
struct PeerInquirer {
    id: NodeId,
    peers: Arc<Peers>,
    /// The view has the replica, and the replica has this inquirer.
    members: Weak<MemberView>,
}

impl Inquirer for PeerInquirer {
    fn ask(
        &self,
        id: NodeId,
        address: &str,
        question: &Question,
        deadline: Instant,
    ) -> Result<Reply, NoAnswer> {
        let members = self.members.upgrade().ok_or_else(|| "this node has stopped".to_owned())?;
        Ok(members.ask_peer(id, address, question, deadline)?)
    }

    fn name_start(&self, start: Start) {
        self.peers.transport().name_start(start);
    }

    fn reach(&self, id: NodeId, address: &str) {
        self.peers.transport().reach(id, address);
    }

    fn end_term(&self, id: NodeId, term: Term, deadline: Instant) {
        if let Some(channel) = self.peers.transport().channel(id) {
            // It only saves time.
            let _ = KvPeerClient::new(channel.clone())
                .end_term(&EndTermRequest { from: self.id.0, term }, deadline);
        }
    }

    fn outdated_nodes(&self) -> Vec<NodeId> {
        self.peers.releases().outdated_nodes()
    }
}

/// What the conf file and the command line say about the place of node `id`.
pub(crate) fn conf(config: &Config, id: NodeId, options: Options) -> Conf {
    let members = config.nodes.keys().filter_map(|id| config.member(*id));

    let zone = config.settings.zones.get(&id.0).cloned();
    Conf {
        id,
        name: config.settings.cluster.clone(),
        nodes: members
            .map(|member| (NodeId(member.id), vec![member.rpc, member.resp, member.http]))
            .collect(),
        application: options.application(),
        founders: None,
        zone: Some(Zone {
            is_preferred: zone.is_some() && zone == config.settings.preferred_zone,
            name: zone.unwrap_or_default(),
        }),
        is_witness: config.is_witness(id.0),
        joins: options.joins,
        is_forced: options.votes_without_data,
        occasion: options.occasion,
        program: PROGRAM,
    }
}

/// The error with which this node ends.
pub(super) fn start_failure(config: &Config, id: NodeId, source: Arc<ReplicaError>) -> NodeError {
    match &*source {
        ReplicaError::Refused(reason) => {
            NodeError::System { action: "take part in the cluster", source: io::Error::other(reason.clone()) }
        }
        _ => NodeError::Recover { id: id.0, path: directory::path(&config.settings.data, id), source },
    }
}

/// What a frame with one entry takes beside it, at most.
const FRAME_OVERHEAD: usize = 64 << 10;

/// Up to this `max_memory`, the formula for a node's size has no room for what the allocator keeps
/// while the log is read.
const LITTLE_MEMORY_BYTES: usize = 64 << 20;

/// The entries that a follower has not applied take at most this part of the memory budget.
const UNAPPLIED_SHARE: usize = 4;

/// The most memory for such entries on a witness.
const WITNESS_UNAPPLIED_BYTES: usize = 8 << 20;

/// The entries in flight to one follower take at most this part of the memory budget. The leader
/// holds them until the socket takes them, and so does the follower until it appends them.
const WINDOW_SHARE: usize = 8;

/// The largest entry that raft-core takes. A larger frame holds more replies.
const MAX_ENTRY_BYTES: usize = 64 << 20;

/// Smaller segments of the log would cost more syncs than they free space.
const SMALLEST_SEGMENT: Tunable = Tunable::new(4 << 20, &[32 << 10]);

/// A start reads a whole segment into memory.
const LARGEST_WITNESS_SEGMENT: u64 = 16 << 20;

/// Alignment of the batches of the log.
const BLOCK_BYTES: Tunable = Tunable::new(4096, &[512]);

/// The number of entries after which a snapshot is due, however small they are.
const SNAPSHOT_ENTRIES: Tunable = Tunable::new(1_000_000, &[1_000_000, 50]);

/// Size of the parts in which a snapshot is sent.
const CHUNK_BYTES: Tunable = Tunable::new(1 << 20, &[1 << 20, 2 << 10]);

pub(crate) fn replica_config(
    settings: &Settings,
    id: NodeId,
    config: &Config,
    path: PathBuf,
) -> ReplicaConfig {
    let voters = config.nodes.keys().map(|id| NodeId(*id)).collect();
    let mut replica = ReplicaConfig::new(id, voters, path);
    replica.tick = settings.tick_ms;
    replica.snapshot_log_bytes = settings.snapshot_log_bytes as u64;
    replica.snapshot_entries = SNAPSHOT_ENTRIES.get() as u64;
    // Whole segments are removed, so several must fit into what is kept.
    let smallest = SMALLEST_SEGMENT.get() as u64;
    let largest = if config.is_witness(id.0) { LARGEST_WITNESS_SEGMENT } else { replica.segment_bytes };
    replica.segment_bytes = (replica.snapshot_log_bytes / 4).clamp(smallest, largest);
    replica.fill_bytes = smallest / 4;
    replica.block_bytes = BLOCK_BYTES.get() as u32;
    // An older snapshot is of no use without the log after it, which is gone.
    replica.snapshots.keep = 1;
    replica.snapshot_wal_bytes = (4 * replica.snapshot_log_bytes).max(2 * replica.segment_bytes);
    replica.max_pending_bytes = settings.max_inflight_bytes;
    replica.max_command_bytes = (settings.max_frame_bytes - FRAME_OVERHEAD).min(MAX_ENTRY_BYTES);
    // A part of a snapshot must fit into a frame.
    replica.chunk_bytes = CHUNK_BYTES.get().min(settings.max_frame_bytes / 2);
    replica.core.max_append_bytes = replica.core.max_append_bytes.min(settings.max_frame_bytes / 2);
    let window = budget_bytes(settings, settings.max_memory) / WINDOW_SHARE;
    replica.core.max_inflight_bytes = replica.core.max_inflight_bytes.min(window);
    replica.core.heartbeat_ticks = settings.heartbeat_ticks();
    replica.core.election_ticks = settings.election_ticks();
    replica.core.trailing_entries = settings.trailing_entries as u64;
    replica.core.trailing_bytes = settings.trailing_bytes;
    replica.core.max_uncommitted_bytes = settings.max_inflight_bytes;
    // Nodes that start together must not campaign together.
    replica.core.seed = fiber_runtime::random();
    replica
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn the_window_for_a_follower_shrinks_with_a_small_budget() {
        for (lines, window) in
            [("", 16 << 20), ("max_memory=16MiB", 16 << 20), ("memory_budget=16MiB", 2 << 20)]
        {
            let text = format!("node0ip=127.0.0.1\nnode0port=7000\n{lines}");
            let config = Config::parse(Path::new("t.conf"), &text, [], []).unwrap().0;
            let replica = replica_config(&config.settings, NodeId(0), &config, PathBuf::new());
            assert_eq!(replica.core.max_inflight_bytes, window, "{lines}");
        }
    }
}
