//! The fiber that fills the history: it looks for events each second, takes a sample at the end of
//! each period, and then fetches the samples of the other members.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_rpc::Channel;
use fiber_runtime::time;
use kv_listeners::resp::{CommandTotals, Statistics};
use kv_node::peers::broadcast::broadcast;
use kv_node::verdict::Vitals;
use kv_process::metrics::process;
use raft_core::core::Role;
use raft_core::replica::Replica;

use super::events::{self, Look, Standing};
use super::history::{PERIOD_MS, Report, Sample, Usage};
use super::{Dashboard, fetch};

const TICK: Duration = Duration::from_secs(1);

/// The delay after the end of a period by which the other nodes have their samples.
const SETTLED_MS: u64 = 1500;

/// How long a member may take to answer.
const TIMEOUT: Duration = Duration::from_millis(800);

/// Entries of the slow log in a report.
const SLOW_COMMANDS: usize = 10;

impl Dashboard {
    /// Returns when the node stops. `listener` is the one for Redis clients.
    pub fn record_history(&self, listener: Option<Arc<Statistics>>) {
        self.journal.note_event(format!(
            "Node {} started with version {}.",
            self.group.id(),
            env!("CARGO_PKG_VERSION")
        ));
        let now_ms = self.journal.cluster_time_ms();
        let mut recorder = Recorder {
            dashboard: self,
            listener,
            look: Look::default(),
            counted: Sample { time_ms: now_ms - now_ms % PERIOD_MS, ..Sample::default() },
            counted_at: time::now(),
            cpu_ms: (process::usage().cpu_seconds * 1000.0) as u64,
            lacked_leader: false,
            commands: VecDeque::from([CommandTotals::default()]),
        };
        recorder.report();
        let mut fetched_ms = 0;
        loop {
            self.group.stop.tick(TICK);
            if self.group.is_stopping() {
                return;
            }
            recorder.look();
            let now_ms = self.journal.cluster_time_ms();
            let ended_ms = now_ms - now_ms % PERIOD_MS;
            if ended_ms != recorder.counted.time_ms {
                recorder.sample(ended_ms);
                recorder.report();
            }
            if ended_ms != fetched_ms && now_ms >= ended_ms + SETTLED_MS && self.fetch_samples(ended_ms) {
                fetched_ms = ended_ms;
                self.surveyor.follow_map();
            }
        }
    }

    /// Asks the other members for what this node lacks. Returns false if there is more.
    fn fetch_samples(&self, ended_ms: u64) -> bool {
        let members = self.group.replica.get().map(Replica::members).unwrap_or_default();
        let known = self.journal.with_history(|history| history.known.clone());
        let deadline = self.group.call_deadline(TIMEOUT);
        let ask = move |channel: Channel| Ok(fetch(channel, &known, deadline));
        let updates = broadcast(self.peers.transport(), self.group.id(), &members, deadline, ask)
            .filter_map(|(id, update)| Some((id.0, update?)));
        let updates = updates.collect();
        let (is_complete, mut expiries_ms) = self.journal.with_history(|history| {
            let is_complete = history.apply_round(updates, ended_ms);
            (is_complete, Vitals::expiries_ms(history.reports.iter().map(|(id, it)| (*id, &it.vitals))))
        });
        expiries_ms.retain(|id, _| members.members().iter().any(|member| member.id.0 == *id));
        self.reporter.set_expiries(Vec::from_iter(expiries_ms));
        is_complete
    }
}

struct Recorder<'a> {
    dashboard: &'a Dashboard,
    listener: Option<Arc<Statistics>>,
    look: Look,
    /// The counts from the start to the last sample.
    counted: Sample,
    counted_at: Instant,
    cpu_ms: u64,
    /// Since the last sample.
    lacked_leader: bool,
    /// The totals at each report of the last minute, oldest first.
    commands: VecDeque<CommandTotals>,
}

impl Recorder<'_> {
    fn look(&mut self) {
        let dashboard = self.dashboard;
        let health = self.dashboard.detector.health_now();
        let Some(raft) = dashboard.group.replica.get().map(Replica::status) else {
            self.lacked_leader = true;
            return;
        };
        self.lacked_leader |= dashboard.members.leader_now(raft.leader).is_none();
        let members = health.members.iter().map(|it| (it.id, Standing { votes: it.votes, is_up: it.is_up }));
        let knows_members = !health.is_cut_off && raft.leader.is_some();
        let look = Look {
            leads: (raft.role == Role::Leader).then_some(raft.term),
            is_cut_off: health.is_cut_off,
            members: if knows_members { members.collect() } else { self.look.members.clone() },
            snapshots_installed: raft.counters.snapshots_installed,
        };
        let events =
            events::between(&self.look, &look, dashboard.journal.cluster_time_ms(), dashboard.group.id().0);
        dashboard
            .journal
            .with_history(|history| events.into_iter().for_each(|event| history.add_event(event)));
        self.look = look;
    }

    fn sample(&mut self, time_ms: u64) {
        let dashboard = self.dashboard;
        let metrics = &self.dashboard.metrics;
        let now = time::now();
        let clerks = &dashboard.clerk_metrics;
        let counted = Sample {
            time_ms,
            node: dashboard.group.id().0,
            requests: metrics.sum("kv_requests_total") + clerks.duration.count(),
            failed: metrics.sum_where("kv_request_errors_total", |kind| kind != "invalid")
                + clerks.errors.get(),
            errors: metrics.sum("kv_error_replies_total") + clerks.errors.get(),
            latencies: metrics
                .distribution(&["kv_request_duration_seconds", "kv_clerk_request_duration_seconds"]),
            ..Sample::default()
        };
        let usage = process::usage();
        let cpu_ms = (usage.cpu_seconds * 1000.0) as u64;
        let sample = Sample {
            usage: Usage { cpu_ms: cpu_ms.saturating_sub(self.cpu_ms), memory_bytes: usage.resident_bytes },
            span_ms: (now - self.counted_at).as_millis() as u64,
            requests: counted.requests - self.counted.requests,
            failed: counted.failed - self.counted.failed,
            errors: counted.errors - self.counted.errors,
            latencies: counted.latencies.since(&self.counted.latencies),
            lacked_leader: std::mem::take(&mut self.lacked_leader),
            ..counted
        };
        dashboard.reporter.end_period(sample.requests, sample.failed);
        self.counted = counted;
        self.counted_at = now;
        self.cpu_ms = cpu_ms;
        let members = dashboard.members.member_entries();
        dashboard.journal.with_history(|history| {
            history.add(sample);
            history.trim(time_ms, |id| members.iter().any(|member| member.id == id));
        });
    }

    fn report(&mut self) {
        let dashboard = self.dashboard;
        let listener = self.listener.as_deref();
        let totals = listener.map(Statistics::command_totals).unwrap_or_default();
        let commands = totals.since(&self.commands[0]);
        self.commands.push_back(totals);
        if self.commands.len() as u64 > 60_000 / PERIOD_MS {
            self.commands.pop_front();
        }
        let report = Report {
            vitals: dashboard.reporter.vitals_now(),
            redis_clients: listener.map_or(0, Statistics::clients),
            slow: listener.map(|it| it.slow_commands(SLOW_COMMANDS)).unwrap_or_default(),
            commands,
        };
        dashboard.journal.with_history(|history| history.reports.insert(dashboard.group.id().0, report));
    }
}
