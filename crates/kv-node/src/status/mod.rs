//! Where the node stands: `/status`, `/readyz` and `/metrics`.

mod exposition;
mod flushes;
mod redis_replicas;

use std::sync::Arc;
use std::time::Instant;

use fiber_runtime::sync::Spin;
use fiber_runtime::time;
use kv_config::Config;
use kv_process::metrics::{Registry, process};
use kv_process::runtime::date::unix_time;
use kv_protocol::command::{Activity, BackupStatus, NodeStatus, Role};
use kv_protocol::slots::FIRST_SHARD;
use raft_core::core::Role as RaftRole;
use raft_core::replica::Roster;

use crate::auth::certificates::Certificates;
use crate::auth::users::Auth;
use crate::drift::DriftCheck;
use crate::group::Group;
use crate::group::memory_throttle::Throttled;
use crate::members::Shortage;
use crate::peers::connections::Peers;
use crate::peers::full_status::{ArchiveStatus, FullStatus};
use crate::peers::health::FailureDetector;
use crate::peers::view::MemberView;
use crate::storage::space::Space;
use crate::topology::check_result::CheckResult;
use crate::topology::inquiries::Inquiries;
use crate::verdict::Vitals;
use flushes::Flushes;
pub use redis_replicas::RedisReplicas;

/// The question of `KvClients` whether a node is ready. The answer's `lines` has the reason if it
/// is not, and its `count` is 1 if the node waits for its turn to stop. A node that wants to
/// stop adds its ID: the other one must then also reach a majority without it.
pub const IS_READY: &str = "is-ready";

pub struct StatusReporter {
    pub config: Arc<Config>,
    pub metrics: Arc<Registry>,
    pub check_result: Arc<CheckResult>,
    pub space: Arc<Space>,
    pub roster: Arc<Roster>,
    pub peers: Arc<Peers>,
    pub group: Arc<Group>,
    pub members: Arc<MemberView>,
    pub detector: Arc<FailureDetector>,
    pub auth: Arc<Auth>,
    pub certificates: Arc<Certificates>,
    pub drift: Arc<DriftCheck>,
    pub inquiries: Arc<Inquiries>,
    pub started: Instant,
    pub reported: Reported,
}

/// What other parts have reported to a [`StatusReporter`].
#[derive(Default)]
pub struct Reported {
    /// What the node knows of the backups in its directory.
    backup: Spin<BackupStatus>,
    /// What it knows of the archive, up to when that lacks no write, and until when the node
    /// counts as able to write it.
    archive: Spin<(ArchiveStatus, u64, Option<Instant>)>,
    /// The requests in the last sample of the dashboard, and those of them that have failed.
    requests: Spin<(u64, u64)>,
    flushes: Spin<Flushes>,
    /// When the certificate of each member expires, by the reports for the dashboard.
    expiries_ms: Spin<Vec<(u64, u64)>>,
    /// The waits for memory up to the last sample, and whether that sample had some.
    memory_waits: Spin<(u64, bool)>,
    pub redis_replicas: RedisReplicas,
}

impl StatusReporter {
    pub fn status_now(&self) -> NodeStatus {
        NodeStatus { activity: self.activity(), ..self.status_without_activity() }
    }

    /// It reads no file and no metric.
    pub fn status_without_activity(&self) -> NodeStatus {
        let summary = self.group.store.summary();
        let mut status = NodeStatus {
            id: self.group.id().0,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            pid: process::id(),
            uptime_ms: time::now().saturating_duration_since(self.started).as_millis() as u64,
            applied_index: summary.applied_index,
            revision: summary.revision,
            keys: self.group.key_count(),
            live_bytes: summary.live_bytes,
            sessions: summary.sessions,
            state_hash: format!("{:016x}", summary.state_hash),
            members: self.members.members_now(),
            disk_full: self.space.is_full(),
            open_listeners: self.auth.open_listeners(),
            backup: self.backup_status(),
            ..NodeStatus::default()
        };
        if self.group.config.is_witness {
            status.applied_index = self.group.applied_index();
            status.state_hash.clear();
        }
        status.note = self.roster.note();
        if let Some(replica) = self.group.replica.get() {
            if status.note.is_empty() && replica.identity().forgotten_term > 0 && self.roster.is_replacing() {
                "its earlier data is lost; it gets it back from the others, and votes after that"
                    .clone_into(&mut status.note);
            }
            if let Some(outside) = self.members.outside() {
                status.note = outside;
            }
            let raft = replica.status();
            status.role = match raft.role {
                RaftRole::Follower => Role::Follower,
                RaftRole::PreCandidate => Role::PreCandidate,
                RaftRole::Candidate => Role::Candidate,
                RaftRole::Leader => Role::Leader,
            };
            status.term = raft.term;
            status.leader_id = self.members.leader_now(raft.leader).map(|leader| leader.0);
            status.commit_index = raft.commit_index;
            status.last_log_index = raft.last_log_index;
            status.snapshot_index = raft.snapshot_index;
            status.fsyncs = raft.fsyncs;
            status.wal_bytes = raft.wal_bytes;
        }
        let note = Some(self.check_result.add_note(status.note)).filter(|note| !note.is_empty());
        let note = note.into_iter().chain(self.group.loading_note());
        let failures = self.group.failures.lasting().into_iter().map(|failure| failure.to_string());
        let source = self.group.store.view().source().map(|source| source.to_string());
        status.note = Vec::from_iter(note.chain(source).chain(failures)).join("; ");
        if self.check_result.differs() {
            status.role = Role::Follower;
            status.leader_id = None;
        }
        status
    }

    pub fn vitals_now(&self) -> Vitals {
        let (requests, failed) = self.reported.requests.lock(|counts| *counts);
        let members = self.members.member_entries();
        let slow_links = self.group.replica.get().map(|replica| replica.failures().slow_links);
        let failures = self.group.failures.lasting();
        let now = time::now();
        Vitals {
            time_ms: (unix_time().as_millis() as u64).saturating_add_signed(self.group.clock_offset_ms()),
            used_memory: self.group.store.view().memory_bytes(),
            max_memory: self.group.memory.limit(),
            evicts: self.group.memory.evicts(),
            used_budget: self.group.store.budget.used() as u64,
            usable_memory: process::usable_memory_bytes(),
            disk_free: self.space.free_bytes(),
            disk_total: self.space.total_bytes(),
            flushes: self.reported.flushes.lock(|flushes| flushes.times(now)),
            certificate: self.certificates.facts(),
            member_expiries_ms: self.reported.expiries_ms.lock(|expiries_ms| expiries_ms.clone()),
            backup: self.backup_status(),
            backup_interval_ms: self.config.settings.backup_interval_ms.as_millis() as u64,
            has_refused_write: self.group.memory.has_refused(),
            requests,
            failed,
            learners: members.iter().filter(|member| !member.votes).map(|member| member.id).collect(),
            failing_jobs: failures.iter().map(|it| (it.job.name().to_owned(), it.to_string())).collect(),
            is_sharded: self.group.store.routes().is_some(),
            is_loading: self.group.loading_note().is_some(),
            way_back: self.way_back(),
            state_note: self.check_result.note(),
            drift: self.drift.drift(),
            zones: self.detector.zones(),
            misses_leader: self.detector.misses_leader(),
            slow_links: slow_links.unwrap_or_default().iter().map(|id| id.0).collect(),
            delays_writes_for_memory: self.group.memory.throttle.holds(Throttled::Clients)
                && self.reported.memory_waits.lock(|(_, has_waited)| *has_waited),
        }
    }

    /// Ends a period of the dashboard, which had these requests.
    pub fn end_period(&self, requests: u64, failed: u64) {
        self.reported.requests.lock(|counts| *counts = (requests, failed));
        let waits = self.group.memory.throttle.waits();
        self.reported.memory_waits.lock(|known| *known = (waits, waits > known.0));
        let fsyncs = self.metrics.distribution(&["kv_wal_fsync_duration_seconds"]);
        let now = time::now();
        self.reported.flushes.lock(|flushes| flushes.note(fsyncs, now));
    }

    /// Notes when the certificate of each member expires.
    pub fn set_expiries(&self, expiries_ms: Vec<(u64, u64)>) {
        self.reported.expiries_ms.lock(|known| *known = expiries_ms);
    }

    fn activity(&self) -> Activity {
        let (timed_requests, request_us) = self.metrics.durations("kv_request_duration_seconds");
        let usage = process::usage();
        let mut activity = Activity::default();
        activity.requests = self.metrics.sum("kv_requests_total");
        activity.timed_requests = timed_requests;
        activity.request_us = request_us;
        activity.clients = self.metrics.sum("kv_connections");
        activity.processor_ms = (usage.cpu_seconds * 1000.0) as u64;
        activity.memory_bytes = usage.resident_bytes;
        activity
    }

    /// Whether clients can be served: the node has caught up once since its start, it leads or
    /// follows a live leader, its log is current, and neither of the two loads or is stalled.
    pub fn readiness(&self) -> Result<(), String> {
        self.serves().map_err(|reason| self.check_result.add_note(reason))
    }

    pub(crate) fn serves(&self) -> Result<(), String> {
        if self.check_result.differs() {
            return Err("node does not serve".to_owned());
        }
        if self.group.is_stopping() {
            return Err("node is stopping".to_owned());
        }
        if let Some(hindrance) = self.group.hindrance() {
            return Err(hindrance);
        }
        let Some(replica) = self.group.replica.get() else {
            let reason = Some(self.roster.note()).filter(|reason| !reason.is_empty());
            return Err(reason.unwrap_or_else(|| "node is starting".to_owned()));
        };
        if let Some(outside) = self.members.outside() {
            return Err(outside);
        }
        if replica.is_distrusted() {
            let reason = "its state differs from the leader's, so it forwards all reads and never campaigns; a restart ends that";
            return Err(reason.to_owned());
        }
        if self.group.leads() && replica.failures().has_slow_links {
            // The transfer lasts until its target has caught up over these links.
            return Err("its links are slow, so it transfers the leadership, and takes no write".to_owned());
        }
        if let Some(leader) = self.detector.hindered_leader() {
            return Err(format!("the leader, node {leader}, is loading or stalled"));
        }
        if self.group.lacks_shared_keys() {
            return Err("this new shard has not received the users and the settings yet".to_owned());
        }
        if replica.caught_up() {
            if !self.detector.has_current_log() {
                return Err("the log of this node is not current".to_owned());
            }
            let replacing = self.roster.is_replacing();
            let waits = || "node has its data back and waits for its vote".to_owned();
            return if replacing { Err(waits()) } else { Ok(()) };
        }
        let status = replica.status();
        Err(match status.leader {
            None => match self.roster.note() {
                note if note.is_empty() => "no leader is known".to_owned(),
                note => format!("no leader is known; {note}"),
            },
            Some(leader) => {
                let applied = status.applied_index;
                format!("node is catching up with node {leader}: it has applied {applied} entries so far")
            }
        })
    }

    /// The data that the node waits for. A node that is no member any more waits for none.
    pub fn shortage(&self) -> Shortage {
        let is_outside = self.group.replica.get().is_some() && self.members.outside().is_some();
        if is_outside { Shortage::default() } else { self.roster.shortage().into() }
    }

    pub fn full_status(&self) -> FullStatus {
        let node = self.status_now();
        FullStatus {
            shortage: (!node.note.is_empty()).then(|| self.shortage()),
            node,
            archive: self.archive_status(),
            max_log_rate: self.space.asked_rate(),
            delays_writes_for: self.group.throttle.delays_for().map(|id| id.0),
            is_witness: self.group.config.is_witness,
            witnesses: self.members.witnesses_now(),
        }
    }

    /// The states of the members, this node first.
    pub fn overview(&self) -> Vec<FullStatus> {
        [self.full_status()].into_iter().chain(self.members.statuses_of_others()).collect()
    }

    /// The backups in the directory of this node. `None` if it writes none.
    fn backup_status(&self) -> Option<BackupStatus> {
        if self.config.settings.backup_dir.is_none() || self.is_later_shard() || self.group.config.is_witness
        {
            return None;
        }
        Some(self.reported.backup.lock(|status| status.clone()))
    }

    pub fn update_backup(&self, change: impl FnOnce(&mut BackupStatus)) {
        self.reported.backup.lock(change);
    }

    pub fn archive_status(&self) -> Option<ArchiveStatus> {
        self.config.settings.archive.as_ref().filter(|_| !self.group.config.is_witness)?;
        let (mut status, complete_ms, able_until) = self.reported.archive.lock(|archive| archive.clone());
        status.is_able = able_until.is_some_and(|until| time::now() < until);
        if status.is_writer && able_until.is_some() && !status.is_able && status.problem.is_empty() {
            "the bucket is slow, or does not answer".clone_into(&mut status.problem);
        }
        status.age_ms = match status.until_ms {
            0 => time::now().saturating_duration_since(self.started).as_millis() as u64,
            until_ms => self.group.clock_ms().saturating_sub(until_ms.max(complete_ms)),
        };
        Some(status)
    }

    pub fn set_archive(&self, status: ArchiveStatus, complete_ms: u64, able_until: Option<Instant>) {
        self.reported.archive.lock(|archive| *archive = (status, complete_ms, able_until));
    }

    pub fn is_later_shard(&self) -> bool {
        self.group.store.routes().is_some_and(|routes| routes.own.shard != FIRST_SHARD)
    }
}
