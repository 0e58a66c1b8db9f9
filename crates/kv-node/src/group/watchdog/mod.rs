//! The watchdog of the whole way of a request.
//!
//! ```text
//!   queue ──► executor ──► log ──► replication ──► apply ──► client
//! ```
//!
//! A node is *stalled* if work has waited for [`Group::max_lag`], and nothing was answered. It is
//! not ready then, it reports the stage as a failing job, and a leader steps aside. The watchdog
//! writes nothing to the log. It counts its looks, so a pause of the whole process is no stall.
//!
//! One watchdog covers all stages, because a check for each stage would miss the waits between
//! them. An idle node stays idle, so its fault shows only with the first request.

mod rule;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use fiber_runtime::sync::Spin;
use fiber_runtime::time;
use kv_process::background::Job;
use kv_protocol::command::{Error, Refusal};
use kv_store::machine::KvMachine;
use raft_core::core::{Index, Role};
use raft_core::replica::Replica;

use super::Group;
use super::operation::BackgroundTask;
use super::options::RequestOptions;
use rule::{Executor, Facts, Stage, Watch};

/// Pause between two looks.
const PERIOD: Duration = Duration::from_millis(500);

/// The time that a script may take to end after its time limit.
const OVERTIME: Duration = Duration::from_secs(2);

/// What the executor and apply show the watchdog. Relaxed: it publishes nothing. Each batch
/// writes it, so it has its own cache lines.
#[derive(Default)]
#[repr(align(128))]
pub(super) struct Liveness {
    has_jobs: AtomicBool,
    is_executing: AtomicBool,
    /// No batch was answered since one was refused for lack of time or room.
    has_timed_out: AtomicBool,
    /// See [`Facts::awaited`]; 0 is none.
    awaited: AtomicU64,
    answers: AtomicU64,
    /// Written by the watchdog: the stage and the cause, for people.
    stall: Spin<Option<String>>,
}

impl Liveness {
    pub(super) fn set_has_jobs(&self, has_jobs: bool) {
        self.has_jobs.store(has_jobs, Ordering::Relaxed);
    }

    pub(super) fn set_executing(&self, is_executing: bool) {
        self.is_executing.store(is_executing, Ordering::Relaxed);
    }

    /// Notes that the oldest batch without replies builds on the log up to `last`.
    pub(super) fn note_awaited(&self, last: Index) {
        self.awaited.store(last, Ordering::Relaxed);
    }

    /// Notes the end of the oldest batch. One that is not answered is executed again.
    pub(super) fn note_replied(&self, is_answered: bool) {
        self.awaited.store(0, Ordering::Relaxed);
        self.note_end(is_answered);
    }

    /// Notes that the executor has refused jobs.
    pub(super) fn note_refusal(&self, error: &Error) {
        let is_timeout = matches!(
            error,
            Error::NotExecuted { reason: Refusal::Overloaded | Refusal::DeadlineExceeded, .. }
        );
        self.note_end(!is_timeout);
    }

    fn note_end(&self, is_answered: bool) {
        self.has_timed_out.store(!is_answered, Ordering::Relaxed);
        self.answers.fetch_add(is_answered.into(), Ordering::Relaxed);
    }
}

impl Group {
    /// Why this node cannot serve from its own state: it loads, or is stalled.
    pub fn hindrance(&self) -> Option<String> {
        self.loading_note().or_else(|| self.liveness.stall.lock(|stall| stall.clone()))
    }

    fn facts(&self, replica: &Replica<KvMachine>) -> Facts {
        let status = replica.status();
        let liveness = &*self.liveness;
        let is_set = |flag: &AtomicBool| flag.load(Ordering::Relaxed);
        let executor = if is_set(&liveness.is_executing) {
            Executor::Executes
        } else if is_set(&liveness.has_jobs) || is_set(&liveness.has_timed_out) || !self.queue.is_empty() {
            Executor::Waits
        } else {
            Executor::Idle
        };
        Facts {
            leads: status.role == Role::Leader,
            last: status.last_log_index,
            persisted: status.persisted_index,
            commit: status.commit_index,
            applied: status.applied_index,
            loads: self.loading.is_loading() && replica.failures().apply.is_none(),
            executor,
            has_overdue_script: self.scripts.has_overdue(OVERTIME),
            awaited: Some(liveness.awaited.load(Ordering::Relaxed)).filter(|index| *index > 0),
            answers: liveness.answers.load(Ordering::Relaxed),
        }
    }

    /// Shows a stall, or that there is none.
    fn report(&self, stage: Option<Stage>, facts: &Facts) {
        let failure = stage.map(|stage| describe(stage, facts));
        for job in Job::STAGES {
            let reason = failure.as_ref().filter(|(stalled, _)| *stalled == job);
            self.failures.set(job, reason.map(|(_, reason)| reason.clone()));
        }
        let text = failure.map(|(job, reason)| format!("{}: {reason}", job.symptom()));
        let before = self.liveness.stall.lock(|stall| std::mem::replace(stall, text.clone()));
        match (before, text) {
            (None, Some(reason)) => tracing::warn!(
                target: "kvserver::group::watchdog",
                reason,
                "this node is stalled"
            ),
            (Some(_), None) => tracing::info!(
                target: "kvserver::group::watchdog",
                "this node is no longer stalled"
            ),
            _ => {}
        }
    }

    /// After jobs have timed out, sends one that changes nothing. Without clients, nothing else
    /// would show that the way is free again.
    fn probe(&self) {
        let Liveness { has_timed_out, has_jobs, .. } = &*self.liveness;
        if has_timed_out.load(Ordering::Relaxed) && !has_jobs.load(Ordering::Relaxed) {
            self.try_queue(BackgroundTask::Evict, RequestOptions::until(time::now() + self.leader_timeout()));
        }
    }
}

fn describe(stage: Stage, facts: &Facts) -> (Job, String) {
    let Facts { persisted, commit, applied, executor, .. } = *facts;
    match stage {
        Stage::Script => (Job::Executor, "a script runs beyond its time limit".to_owned()),
        Stage::Executor if executor == Executor::Executes => {
            (Job::Executor, "a command or a script holds it".to_owned())
        }
        Stage::Executor => (Job::Executor, "it waits for the clock of the cluster, or for room".to_owned()),
        Stage::Log => (Job::Log, format!("the disk is full or hangs after entry {persisted}")),
        Stage::Replication => (Job::Replication, format!("no majority has stored entry {}", commit + 1)),
        Stage::Apply => (Job::Apply, format!("no progress after entry {applied}")),
        Stage::Replies => (Job::Replies, "a batch waits although the log has decided it".to_owned()),
    }
}

/// Returns when the node stops.
pub(super) fn watch(group: &Group) {
    let mut watch = Watch::default();
    let mut next_transfer = time::now();
    while !group.is_stopping() {
        group.stop.tick(PERIOD);
        group.freezes.note_life(time::now());
        let Some(replica) = group.replica.get() else { continue };
        let facts = group.facts(replica);
        let (stage, waited) =
            watch.look(facts).map_or((None, Duration::ZERO), |it| (Some(it.0), PERIOD * it.1));
        let limit = if stage == Some(Stage::Script) { PERIOD } else { group.max_lag() };
        let stalled = stage.filter(|_| waited >= limit);
        group.report(stalled, &facts);
        group.failures.set(Job::Links, replica.failures().links);
        // The replica sees the other stages itself.
        let cannot_lead = matches!(stalled, Some(Stage::Executor | Stage::Script | Stage::Replies));
        replica.decline_leadership(cannot_lead || group.is_draining());
        group.probe();

        // Another leader would only begin a long command again. A cleanup may take the whole time
        // of its request, which is twice that of other commands.
        let has_time_left = stalled == Some(Stage::Executor)
            && facts.executor == Executor::Executes
            && (group.scripts.has_running() || waited < group.config.write_time.saturating_mul(2));
        // No transfer overtakes the entries. The replica steps down if their links are broken.
        let is_own_fault = stalled.is_some_and(|stage| stage != Stage::Replication);
        if is_own_fault && facts.leads && !has_time_left && time::now() >= next_transfer {
            tracing::warn!(target: "kvserver::group::watchdog", "a stalled leader steps aside");
            group.transfer_leadership(&[]);
            next_transfer = time::now() + group.leader_timeout();
        }
    }
}
