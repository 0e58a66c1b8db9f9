//! The node's part of `/metrics`.
//!
//! The cluster and the shard are labels of `kv_cluster_member_info` only. Labels on all metrics
//! would break the programs that read lines of `name value`.

use fiber_runtime::{Handle, Metrics, WorkerMetrics};
use kv_process::background::Job;
use kv_process::metrics::Text;
use kv_process::metrics::text::labels;
use kv_protocol::command::Role;
use kv_protocol::slots::FIRST_SHARD;
use raft_core::replica::ReplicaStatus;

use super::StatusReporter;
use crate::verdict::closes_slots;

impl StatusReporter {
    pub fn write_metrics(&self, out: &mut String) {
        self.metrics.encode(out);
        self.peers.diagnostics().write_prometheus(out);
        let status = self.status_now();
        let summary = self.group.store.summary();
        let mut text = Text::new(out);
        text.family("kv_build_info", "1, with the version of the program.", "gauge");
        text.sample("kv_build_info", &labels(&[("version", &status.version)]), 1);
        if let Some(number) = self.group.replica.get().map(|replica| replica.cluster()).filter(|it| *it != 0)
        {
            text.family("kv_cluster_info", "1, with the cluster ID in the label number.", "gauge");
            text.sample("kv_cluster_info", &labels(&[("number", &format!("{number:016x}"))]), 1);
            self.write_membership(&mut text, number);
        }
        let is_read =
            |name: &str| kv_store::redis::command(name.as_bytes()).is_some_and(|it| it.is_in("read"));
        let reads = self.metrics.sum_where("kv_requests_total", is_read);
        text.counter("kv_reads_total", "Requests of Redis clients in the ACL category @read.", reads);
        let is_leader = u64::from(status.role == Role::Leader);
        text.gauge("kv_raft_is_leader", "1 if this node leads.", is_leader);
        text.gauge(
            "kv_raft_is_witness",
            "1 if this node is a witness.",
            u8::from(self.group.config.is_witness),
        );
        self.write_changes(&mut text);
        let has_leader = u64::from(status.leader_id.is_some());
        text.gauge("kv_raft_has_leader", "1 if this node knows a leader.", has_leader);
        text.gauge(
            "kv_raft_log_current",
            "1 if the log of this node is current.",
            u64::from(self.detector.has_current_log()),
        );
        let vitals = self.vitals_now();
        text.gauge(
            "kv_raft_loading",
            "1 while this node loads a snapshot or replays its log.",
            u8::from(vitals.is_loading),
        );
        let blocked_clients = self.group.blocked_clients();
        text.gauge(
            "kv_leader_leases",
            "As a leader: nodes with blocked clients, subscribers or caches.",
            blocked_clients.registrations,
        );
        text.gauge(
            "kv_leader_waiters",
            "As a leader: blocked clients of all nodes.",
            blocked_clients.waiters,
        );
        let kept = self.group.store.view().hidden().kept_replies;
        text.gauge(
            "kv_kept_replies",
            "Replies to blocked clients that their nodes have not confirmed.",
            kept,
        );
        text.gauge("kv_raft_term", "Current term.", status.term);
        text.gauge("kv_raft_commit_index", "Highest index known to be committed.", status.commit_index);
        text.gauge("kv_raft_applied_index", "Highest applied index.", status.applied_index);
        text.gauge("kv_raft_last_log_index", "Index of the last entry of the log.", status.last_log_index);
        text.gauge("kv_raft_snapshot_index", "Last index of the newest snapshot.", status.snapshot_index);
        text.gauge(
            "kv_disk_full",
            "1 if writes that add data would be refused here.",
            u64::from(status.disk_full),
        );
        text.gauge(
            "kv_disk_free_bytes",
            "Free space on the disk of the data directory.",
            self.space.free_bytes(),
        );
        text.gauge(
            "kv_disk_total_bytes",
            "Size of the disk of the data directory.",
            self.space.total_bytes(),
        );
        text.counter(
            "kv_disk_throttled_writes_total",
            "Batches of writes that were delayed because a snapshot was late.",
            self.group.throttle.delayed(),
        );
        let name = "kv_disk_throttling_member";
        text.family(
            name,
            "As a leader: 1 for the member whose disk has delayed writes in the last 5 s.",
            "gauge",
        );
        let cause = self.group.throttle.delays_for().map(|id| id.0);
        for id in self.members.all_members_now().iter().map(|member| member.id) {
            text.sample(name, &labels(&[("member", &id.to_string())]), u8::from(cause == Some(id)));
        }
        let used = self.group.store.view().memory_bytes();
        text.gauge("kv_memory_used_bytes", "Memory of the data, as it counts against max_memory.", used);
        text.gauge("kv_max_memory_bytes", "The limit max_memory; 0 is none.", self.group.memory.limit());
        text.gauge(
            "kv_memory_full",
            "1 if writes that add data would get OOM here.",
            u8::from(vitals.is_out_of_memory()),
        );
        let defragmenter = self.group.memory.defragmenter.figures();
        text.gauge(
            "kv_memory_defrag_running",
            "1 while the node defragments its memory.",
            u64::from(defragmenter.is_running()),
        );
        text.counter(
            "kv_memory_defrag_moved_bytes_total",
            "Bytes that defragmentation has copied.",
            defragmenter.moves.bytes,
        );
        text.counter(
            "kv_memory_throttled_writes_total",
            "Batches of writes that were delayed because memory grew too fast, or the container was full.",
            self.group.memory.throttle.waits(),
        );
        let budget = self.group.current_budget();
        text.gauge("kv_budget_limit_bytes", "The limit memory_budget.", budget.limit());
        text.family("kv_budget_bytes", "Memory that counts against memory_budget, by part.", "gauge");
        budget
            .parts()
            .for_each(|(part, bytes)| text.sample("kv_budget_bytes", &labels(&[("part", part)]), bytes));
        text.counter(
            "kv_budget_evicted_clients_total",
            "Clients that were disconnected at memory_budget.",
            budget.evicted_clients(),
        );
        text.counter(
            "kv_budget_refused_commands_total",
            "Commands that were refused at memory_budget.",
            budget.refused_commands(),
        );
        let evicted = self.group.memory.evicted_keys();
        text.counter("kv_evicted_keys_total", "Keys that this node has evicted as the leader.", evicted);
        text.counter("kv_expired_keys_total", "Expired keys that were removed.", summary.ended_keys);
        text.gauge(
            "kv_clock_offset_seconds",
            "How far the clock of the cluster is ahead of the system time of this node.",
            self.group.clock_offset_ms() as f64 / 1000.0,
        );
        text.gauge("kv_keys", "Keys in the store.", status.keys);
        text.gauge("kv_live_bytes", "Bytes of keys and values in the store.", status.live_bytes);
        text.gauge("kv_versions", "Versions in memory, superseded ones included.", summary.versions);
        text.gauge("kv_sessions", "Sessions of kvctl and the Rust client.", status.sessions);
        if let Some(archive) = self.archive_status() {
            // The time since the start would end the alert of an outage at each restart.
            let age = match archive.until_ms {
                0 => "+Inf".to_owned(),
                _ => (archive.age_ms as f64 / 1000.0).to_string(),
            };
            text.gauge(
                "kv_archive_age_seconds",
                "How long ago the archive of this shard last had all writes; +Inf if it can restore no known moment.",
                age,
            );
            text.gauge("kv_archive_gaps", "Periods in the archive that cannot be restored.", archive.gaps);
        }
        if let Some(backup) = &status.backup {
            let interval = self.config.settings.backup_interval_ms.as_secs();
            text.gauge("kv_backup_interval_seconds", "Time between two scheduled backups.", interval);
            text.gauge(
                "kv_backup_last_timestamp_seconds",
                "When the newest backup in the directory of this node was written, since 1970.",
                backup.last_ms / 1000,
            );
            let has_failed = u64::from(!backup.problem.is_empty());
            text.gauge("kv_backup_failed", "1 if the last backup of this node has failed.", has_failed);
        }
        self.certificates.write_certificates(&mut text);
        if let Some(replica) = self.group.replica.get() {
            write_replica(&mut text, &replica.status());
        }
        self.drift.write_metrics(&mut text);
        self.write_way_back(&mut text);
        self.write_jobs(&mut text);
        self.detector.write_health(&mut text);
        self.write_shard(&mut text);
        self.check_result.write_metrics(&mut text);
        if let Some(runtime) = Handle::try_current() {
            write_runtime(&mut text, &runtime.metrics());
        }
    }

    fn write_changes(&self, text: &mut Text<'_>) {
        let retained = self.group.change_log.retained();
        let age_ms = Some(retained.oldest_ms)
            .filter(|time| *time > 0)
            .map(|time| self.group.clock_ms().saturating_sub(time));
        text.gauge(
            "kv_history_age_seconds",
            "The age of the oldest change that this node keeps for CHANGES.",
            age_ms.unwrap_or(0) as f64 / 1000.0,
        );
        let retention = self.config.settings.changes_retention.as_secs();
        text.gauge("kv_history_retention_seconds", "The setting changes_retention.", retention);
        text.gauge("kv_history_bytes", "The files that this node keeps only for CHANGES.", retained.bytes);
        text.gauge(
            "kv_history_limit_bytes",
            "The room for these files: changes_disk_percent of the disk, or less if the disk is short.",
            retained.limit_bytes,
        );
    }

    /// Writes the series by which queries group the nodes. Labels on the other series would break
    /// their readers. `number` is the ID of the node's Raft group.
    fn write_membership(&self, text: &mut Text<'_>, number: u64) {
        if self.group.config.is_witness {
            // It does not know its shard.
            return;
        }
        let routes = self.group.store.routes();
        let first = routes.as_ref().and_then(|routes| routes.map.shards.get(&FIRST_SHARD));
        let (id, shard) = routes.as_ref().map_or((number, FIRST_SHARD), |it| (it.own.cluster, it.own.shard));
        let labels = labels(&[
            ("cluster", first.map_or(&self.config.settings.cluster, |first| &first.name)),
            ("cluster_id", &format!("{id:016x}")),
            ("shard", &shard.to_string()),
            ("node", &self.group.id().to_string()),
        ]);
        text.family("kv_cluster_member_info", "1, with the cluster and the shard of this node.", "gauge");
        text.sample("kv_cluster_member_info", &labels, 1);
    }

    fn write_shard(&self, text: &mut Text<'_>) {
        let Some(routes) = self.group.store.routes() else { return };
        let load = &self.group.load;
        let is_moving = routes.own.is_moving() || routes.own.foreign.is_some();
        let (slot, share) = load.busiest();
        text.gauge("kv_shard_id", "The shard of this node.", u64::from(routes.own.shard));
        text.gauge("kv_shard_slots", "Slots that the shard owns.", routes.own.slots.len());
        text.gauge("kv_shard_moving", "1 while slots move to or from the shard.", u64::from(is_moving));
        let breaches = self.inquiries.breaches(&routes.map);
        text.gauge(
            "kv_shard_breaches",
            "Known breaches of the rule that one shard serves each slot.",
            breaches.len(),
        );
        text.gauge(
            "kv_shard_slots_closed",
            "1 if a known breach keeps some slots from being served.",
            u8::from(breaches.iter().any(closes_slots)),
        );
        text.counter(
            "kv_shard_writes_total",
            "Writes of clients that this node executed as the leader.",
            load.writes(),
        );
        text.gauge("kv_shard_busiest_slot", "The slot with most of the last 7,000 writes.", u64::from(slot));
        text.gauge(
            "kv_shard_busiest_slot_share",
            "The busiest slot's share of the last 7,000 writes, from 0 to 1.",
            share,
        );
    }

    fn write_way_back(&self, text: &mut Text<'_>) {
        let is_linked = self.way_back().map(|(_, is_linked)| is_linked);
        text.gauge(
            "kv_way_back_expected",
            "1 from a takeover until a failback or the end of the migration.",
            u64::from(is_linked.is_some()),
        );
        text.gauge(
            "kv_way_back_linked",
            "1 if the old Redis server has its copy, and follows this node.",
            u64::from(is_linked == Some(true)),
        );
    }

    fn write_jobs(&self, text: &mut Text<'_>) {
        text.family("kv_job_failing", "1 if a background job keeps failing.", "gauge");
        for job in Job::ALL {
            let is_failing = u8::from(self.group.failures.is_lasting(*job));
            // Prometheus has the label `job` for itself.
            text.sample("kv_job_failing", &labels(&[("job_name", job.name())]), is_failing);
        }
        let failed = self.group.replica.get().map_or(0, |replica| replica.snapshot_failures().failed_saves);
        text.counter("kv_raft_snapshots_failed_total", "Own snapshots that could not be saved.", failed);
    }
}

fn write_replica(text: &mut Text<'_>, status: &ReplicaStatus) {
    let raft = &status.counters;
    let wal = &status.wal;
    text.counter("kv_raft_proposed_total", "Commands proposed here and appended.", raft.proposed);
    text.counter("kv_raft_proposals_total", "Batches of commands given to the core.", raft.proposals);
    text.counter("kv_raft_reads_total", "Reads confirmed here.", raft.reads);
    text.counter("kv_raft_messages_sent_total", "Messages sent to peers.", raft.sent);
    text.counter("kv_raft_messages_dropped_total", "Messages the transport did not take.", raft.dropped);
    text.counter("kv_raft_messages_received_total", "Messages received from peers.", raft.received);
    text.counter("kv_raft_messages_refused_total", "Messages refused because too many waited.", raft.refused);
    text.counter("kv_raft_role_changes_total", "Changes of role, term or leader.", raft.role_changes);
    text.counter("kv_raft_snapshots_saved_total", "Own snapshots saved.", raft.snapshots_saved);
    text.counter("kv_raft_snapshots_sent_total", "Snapshots sent to peers.", raft.snapshots_sent);
    text.counter("kv_raft_snapshots_installed_total", "Snapshots installed.", raft.snapshots_installed);
    text.gauge("kv_raft_pending_commands", "Commands that wait for their result.", status.pending_commands);
    text.gauge(
        "kv_raft_backlog_bytes",
        "As a leader: bytes appended and not yet applied.",
        status.backlog_bytes,
    );
    text.gauge("kv_raft_waiting_reads", "As a leader: reads that wait.", status.waiting_reads);
    text.counter("kv_wal_fsyncs_total", "Fsyncs of the write-ahead log.", wal.syncs);
    text.counter("kv_wal_batches_total", "Batches written to the write-ahead log.", wal.batches);
    text.counter("kv_wal_entries_total", "Entries written to the write-ahead log.", wal.entries);
    text.counter("kv_wal_written_bytes_total", "Bytes written to the write-ahead log.", wal.bytes);
    text.gauge("kv_wal_segments", "Segments of the write-ahead log.", wal.segments);
    text.gauge("kv_wal_disk_bytes", "Size of the segments and spare files on disk.", wal.disk_bytes);
}

fn write_runtime(text: &mut Text<'_>, metrics: &Metrics) {
    let sum = |count: fn(&WorkerMetrics) -> u64| metrics.workers.iter().map(count).sum::<u64>();
    text.gauge("kv_fibers", "Fibers that have not ended.", metrics.alive());
    text.counter("kv_fiber_switches_total", "Times a worker resumed a fiber.", sum(|worker| worker.switches));
    text.counter(
        "kv_fiber_steals_total",
        "Fibers that began on another worker.",
        sum(|worker| worker.stolen),
    );
    text.counter(
        "kv_reactor_polls_total",
        "Times a worker asked the kernel for events.",
        sum(|worker| worker.polls),
    );
    text.counter(
        "kv_reactor_events_total",
        "Events the kernel had for workers.",
        sum(|worker| worker.events),
    );
    text.counter("kv_offloads_total", "Calls done by the blocking pool.", metrics.blocking_done);
}
