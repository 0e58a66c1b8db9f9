//! `Watchdog` finds and reports the jobs that hang: the state machine, the log, the links, and the
//! saving of a snapshot. It counts ticks, so a pause of the whole process is no hang.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::core::{Core, NodeId, ReplicationState};
use crate::replica::config::ReplicaConfig;
use crate::replica::failures::{Activity, Hangs};
use crate::replica::loading::{LoadStage, Loading};
use crate::replica::shared::Shared;

/// The shortest stall timeout, in election timeouts.
const MIN_ELECTION_TIMEOUTS: u32 = 10;

pub(super) struct Watchdog {
    id: NodeId,
    tick: Duration,
    pub(super) timeout_ticks: u32,
    /// [`Shared::apply_position`] and the progress of a restore at the last look.
    apply_position: (u64, Option<Loading>),
    log: Job,
    save: Job,
}

/// The progress of a job.
#[derive(Default)]
struct Job {
    /// A number that changes with each step. `None` while the job has no work.
    position: Option<u64>,
    /// Ticks since the job reached it.
    ticks: u32,
}

impl Watchdog {
    pub(super) fn new(config: &ReplicaConfig, timeout: Duration) -> Watchdog {
        let shortest = config.core.election_ticks.saturating_mul(MIN_ELECTION_TIMEOUTS);
        Watchdog {
            id: config.core.id,
            tick: config.tick,
            timeout_ticks: in_ticks(timeout, config.tick).max(shortest),
            apply_position: (0, None),
            log: Job::default(),
            save: Job::default(),
        }
    }

    /// Looks at the jobs after `ticks` more ticks.
    pub(super) fn look(&mut self, ticks: u32, core: &mut Core, shared: &Shared) {
        let (method, freezing) = match shared.activity.lock(|activity| *activity) {
            Activity::Apply => ("`apply` or `applied`", None),
            Activity::Freeze { last_took } => ("`freeze`", Some(in_ticks(last_took, self.tick))),
            Activity::Restore => ("`restore`", None),
        };
        core.set_freezing(freezing);
        let is_distrusted = shared.is_distrusted.load(Ordering::Relaxed);
        core.set_declining(shared.declines.load(Ordering::Relaxed) || is_distrusted);
        core.set_distrusted(is_distrusted);
        let restoring =
            shared.progress.get().filter(|it| matches!(it.stage, LoadStage::Check | LoadStage::Restore));
        let position = (shared.apply_position.load(Ordering::Relaxed), restoring);
        if position != self.apply_position {
            self.apply_position = position;
            core.note_apply_progress();
        }
        let durable = core.persisted_index();
        self.log.advance(ticks, (durable < core.last().index).then_some(durable));
        let is_saving = shared.is_saving.load(Ordering::SeqCst) && freezing.is_none();
        self.save.advance(ticks, is_saving.then(|| shared.saved_bytes.load(Ordering::Relaxed)));

        let hangs = |ticks| ticks >= self.timeout_ticks;
        let now = Hangs {
            apply: hangs(core.ticks_without_apply())
                .then(|| format!("the state machine hangs in {method} after entry {}", shared.applied())),
            log: hangs(self.log.ticks).then(|| format!("the disk is full or hangs after entry {durable}")),
            save: hangs(self.save.ticks).then(|| "`write_to` or the disk hangs".to_owned()),
            links: describe_links(core),
            slow_links: core.slow_links().collect(),
            stands_back: core.stands_back(),
            has_slow_links: core.has_slow_links(),
            has_slow_disk: core.has_slow_disk(),
        };
        self.publish(now, shared);
        clear_send_failures(core, shared);
    }

    fn publish(&self, now: Hangs, shared: &Shared) {
        let before = shared.hangs.lock(|hangs| std::mem::replace(hangs, now.clone()));
        if now.stands_back && !before.stands_back && !now.has_slow_links {
            tracing::warn!(id = %self.id, "a leader steps down: its large messages reach no majority");
        }
        if now.has_slow_links && !before.has_slow_links {
            tracing::warn!(id = %self.id, "a leader with slow links gives way to a node with faster ones");
        }
        if now.has_slow_disk && !before.has_slow_disk {
            tracing::warn!(id = %self.id, "a leader with a slow disk transfers the leadership");
        }
        let jobs = [
            ("apply", before.apply, now.apply),
            ("log", before.log, now.log),
            ("snapshot-save", before.save, now.save),
            ("links", before.links, now.links),
        ];
        for (job, before, now) in jobs {
            match (before, now) {
                (None, Some(reason)) => tracing::warn!(id = %self.id, job, reason, "a job makes no progress"),
                (Some(_), None) => tracing::info!(id = %self.id, job, "a job makes progress again"),
                _ => {}
            }
        }
    }
}

impl Job {
    fn advance(&mut self, ticks: u32, position: Option<u64>) {
        let is_stuck = position.is_some() && position == self.position;
        self.ticks = if is_stuck { self.ticks.saturating_add(ticks) } else { 0 };
        self.position = position;
    }
}

fn describe_links(core: &Core) -> Option<String> {
    if core.has_slow_links() {
        return Some("its links are slow, so this node does not lead".to_owned());
    }
    let consequence = if core.stands_back() { ", so this node does not lead" } else { "" };
    let failing = names(core.failing_links());
    let failing =
        failing.map(|voters| format!("large messages do not pass to or from {voters}{consequence}"));
    failing.or_else(|| Some(format!("writes wait for the slow links to {}", names(core.slow_links())?)))
}

/// Lists nodes for people, if there are any.
fn names(nodes: impl Iterator<Item = NodeId>) -> Option<String> {
    let names: Vec<String> = nodes.map(|id| format!("node {id}")).collect();
    (!names.is_empty()).then(|| names.join(" and "))
}

/// A peer that has caught up by the log, or was removed, needs no snapshot.
fn clear_send_failures(core: &Core, shared: &Shared) {
    let lags = |id| core.peers().any(|peer| peer.id == id && peer.state != ReplicationState::Replicate);
    shared.snapshot_failures.lock(|failures| failures.send.retain(|id, _| lags(*id)));
}

fn in_ticks(span: Duration, tick: Duration) -> u32 {
    u32::try_from(span.as_nanos() / tick.as_nanos()).unwrap_or(u32::MAX)
}
