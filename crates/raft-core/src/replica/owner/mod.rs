//! The owner fiber: owns the core, passes events to it, and carries out its effects.
//!
//! One round: takes all queued events, steps them, ticks if a tick is due, then carries out the
//! effects of all of them at once. Events of one round share one write, one append per peer and one
//! round of heartbeats. The owner never waits for the disk, the network or the state machine.
//!
//! | file | mechanism |
//! |---|---|
//! | `round` | the loop: waits for events, and passes them to the core |
//! | `effects` | carries out the effects of the core |
//! | `requests` | the proposals and reads of clients, until the core has answered them |
//! | `snapshots` | which snapshots are sent, and which are kept |
//! | `rescue` | replaces a log that waits for room by a snapshot |
//! | `watchdog` | reports the jobs that hang |

mod effects;
mod requests;
mod rescue;
mod round;
mod snapshots;
mod watchdog;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use fiber_runtime::sync::channel::{Receiver, Sender};
use fiber_runtime::time;

use crate::core::{
    Core, Effect, Index, Marks, Membership, Message, NodeId, PeerStatus, Restored, Run, SnapshotMeta, Ticket,
    WITNESS_WINDOW_BYTES,
};
use crate::replica::apply::ApplyJob;
use crate::replica::config::ReplicaConfig;
use crate::replica::error::ReplicaError;
use crate::replica::event::ReplicaEvent;
use crate::replica::evicted::Loads;
use crate::replica::members::MembershipDriver;
use crate::replica::outbox::Outbox;
use crate::replica::pending::Expectation;
use crate::replica::reads::Points;
use crate::replica::shared::Shared;
use crate::replica::status::ReplicaCounters;
use crate::replica::ticker::Ticker;
use crate::replica::traces::Traces;
use crate::replica::transport::Transport;
use crate::snapshot::SnapshotStore;
use crate::wal::{self, Disk, Identity, LogReader};

use requests::Requests;
use rescue::Rescue;
use snapshots::Snapshots;
use watchdog::Watchdog;

/// The parts of an owner.
pub(super) struct Parts<O, D: Disk> {
    pub(super) config: Arc<ReplicaConfig>,
    pub(super) shared: Arc<Shared>,
    pub(super) store: Arc<SnapshotStore<D>>,
    pub(super) transport: Arc<dyn Transport>,
    pub(super) events: Receiver<ReplicaEvent<O>>,
    /// For fibers that report results.
    pub(super) sender: Sender<ReplicaEvent<O>>,
    pub(super) wal: Sender<wal::Job>,
    pub(super) apply: Sender<ApplyJob<O>>,
    /// The newest durable snapshot.
    pub(super) newest: Option<SnapshotMeta>,
    /// The entries after it that are only on disk.
    pub(super) evicted: Marks,
    /// The members at the last of these, and the index since which they are in effect.
    pub(super) members: (Index, Membership),
    pub(super) reader: Arc<LogReader<D>>,
    /// The most memory of applied entries.
    pub(super) log_memory: u64,
    /// See [`Core::limit_unapplied_memory`].
    pub(super) unapplied_memory: u64,
    pub(super) identity: Arc<Identity>,
    pub(super) incarnation: u64,
    pub(super) stall_timeout: Duration,
    /// Whether this node asks for a lease when it leads.
    pub(super) asks_for_lease: bool,
    /// See [`Core::campaign_only_as`]. `None` if the replica has no agent.
    pub(super) incarnations: Option<(Vec<u64>, u16)>,
}

/// The state of the owner fiber.
///
/// # Invariants
/// The tickets of writes ascend. The core appends all commands of a proposal, or none.
pub(super) struct Owner<O, D: Disk> {
    config: Arc<ReplicaConfig>,
    core: Core,
    shared: Arc<Shared>,
    transport: Arc<dyn Transport>,
    events: Receiver<ReplicaEvent<O>>,
    sender: Sender<ReplicaEvent<O>>,
    wal: Outbox<wal::Job>,
    apply: Outbox<ApplyJob<O>>,
    requests: Requests<O>,
    /// Appended proposals. The apply fiber gets them with its next entries, so it is woken once.
    expected: Vec<Expectation<O>>,
    snapshots: Snapshots<D>,
    rescue: Option<Rescue>,
    ticker: Ticker,
    watchdog: Watchdog,
    /// See [`Ticker`]. A tick does not wake a follower that hears its leader in time.
    max_planned_ticks: u32,
    persisted: Ticket,
    applied: u64,
    /// The newest write of entries.
    writing: Ticket,
    outgoing: BTreeMap<NodeId, Vec<Message>>,
    effects: Vec<(Effect, Vec<Run>)>,
    /// Peers for which a message was dropped; the core is notified in the next round.
    unreachable: BTreeSet<NodeId>,
    counters: ReplicaCounters,
    membership_driver: MembershipDriver,
    points: Points,
    loads: Loads<D>,
    /// Memory for the next status.
    peers: Vec<PeerStatus>,
    traces: Traces,
}

impl<O: Send + 'static, D: Disk> Owner<O, D> {
    /// # Errors
    /// If the core refuses the state in storage.
    pub(super) fn new(parts: Parts<O, D>, restored: Restored) -> Result<Owner<O, D>, ReplicaError> {
        let mut config = parts.config.core.clone();
        if parts.shared.is_witness {
            // As a leader it keeps a copy of the entries in flight.
            config.max_inflight_bytes = config.max_inflight_bytes.min(WITNESS_WINDOW_BYTES);
        }
        let mut core = Core::with_evicted(config, restored, parts.evicted, parts.members)?;
        core.limit_log_memory(parts.log_memory);
        core.limit_unapplied_memory(parts.unapplied_memory);
        match parts.identity.forgotten_term {
            0 => {}
            term if parts.identity.votes_at_once => core.note_loss(term),
            term => core.withhold_votes(term),
        }
        if let Some((incarnations, since)) = &parts.incarnations {
            core.campaign_only_as(incarnations, *since);
            core.guard_against_forced_leaders();
        }
        if parts.shared.is_witness {
            core.act_as_witness();
        }
        let heartbeat = parts.config.core.heartbeat_ticks;
        let election = parts.config.core.election_ticks;
        let election_timeout = parts.config.tick * election;
        core.set_time(time::since_boot());
        core.use_leases(election_timeout, parts.asks_for_lease && !parts.shared.is_witness);
        let watchdog = Watchdog::new(&parts.config, parts.stall_timeout);
        core.watch_apply(watchdog.timeout_ticks);
        core.watch_links_and_disk(parts.config.tick);
        core.campaign_if_alone();
        let mut owner = Owner {
            watchdog,
            membership_driver: MembershipDriver::new(
                parts.config.core.id,
                election_timeout,
                &parts.identity,
                parts.incarnation,
            ),
            points: Points::new(&parts.config, parts.shared.clone(), parts.transport.clone(), time::now()),
            requests: Requests::new(parts.shared.clone(), parts.config.max_merged_bytes),
            snapshots: Snapshots::new(
                parts.config.clone(),
                parts.shared.clone(),
                parts.store,
                parts.transport.clone(),
                parts.newest,
            ),
            rescue: None,
            loads: Loads::new(parts.reader, parts.shared.clone()),
            ticker: Ticker::new(parts.config.tick, time::now()),
            max_planned_ticks: heartbeat.saturating_mul(2).min(election / 2).max(1),
            config: parts.config,
            core,
            applied: parts.shared.applied(),
            shared: parts.shared,
            transport: parts.transport,
            events: parts.events,
            sender: parts.sender,
            wal: Outbox::new(parts.wal),
            apply: Outbox::new(parts.apply),
            expected: Vec::new(),
            persisted: 0,
            writing: 0,
            outgoing: BTreeMap::new(),
            effects: Vec::new(),
            unreachable: BTreeSet::new(),
            counters: ReplicaCounters::default(),
            peers: Vec::new(),
            traces: Traces::default(),
        };
        owner.membership_driver.publish(&owner.core, &owner.shared, &*owner.transport, time::now());
        owner.publish();
        Ok(owner)
    }

    fn publish_load(&self) {
        let Shared { progress, apply_position, .. } = &*self.shared;
        let loads_until = self.core.loads_until();
        if loads_until.is_some() || progress.is_loading() {
            let applied = self.applied.max(apply_position.load(Ordering::Relaxed));
            // No transfer continues without a leader.
            let needless = self.core.leader().map_or(Index::MAX, |_| self.core.commit_index());
            progress.note_core(applied, loads_until, needless);
        }
    }

    fn publish(&mut self) {
        let core = &self.core;
        let role = core.role();
        let term = core.term();
        let mut peers = std::mem::take(&mut self.peers);
        peers.extend(core.peers());
        let snapshot_index = self.snapshots.newest_index();
        self.publish_load();
        self.shared.set_caught_up(self.core.is_caught_up());
        self.shared.set_remembers(self.core.remembers());
        self.shared.set_last_entry(core.last());
        self.shared.log_memory_bytes.store(core.log_memory_bytes(), Ordering::Relaxed);
        let mut shrunk = Vec::new();
        self.shared.publish(|status| {
            if (status.role, status.term) == (role, term) {
                for peer in &peers {
                    let before = status.peers.iter().find(|before| before.id == peer.id);
                    let acknowledged = before.map_or(0, |before| before.match_index);
                    if peer.match_index < acknowledged {
                        shrunk.push((peer.id, acknowledged));
                    }
                }
            }
            status.role = role;
            status.term = term;
            status.leader = core.leader();
            status.commit_index = core.commit_index();
            status.last_log_index = core.last().index;
            status.persisted_index = core.persisted_index();
            status.snapshot_index = snapshot_index;
            status.backlog_bytes = core.leading_bytes();
            status.waiting_reads = core.waiting_reads() + self.requests.uncounted_readers();
            status.counters = self.counters;
            std::mem::swap(&mut status.peers, &mut peers);
        });
        peers.clear();
        self.peers = peers;
        for (peer, acknowledged) in shrunk {
            tracing::error!(
                %peer,
                acknowledged,
                "a follower has lost log entries that it had acknowledged; it is sent them again"
            );
        }
    }
}
