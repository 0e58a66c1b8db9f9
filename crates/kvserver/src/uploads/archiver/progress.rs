//! `Progress`: what the fiber of the archiver knows between two rounds.

use std::io;
use std::time::Instant;

use fiber_runtime::{JoinHandle, time};
use kv_archive::format::{Name, Timeline};
use kv_archive::idle::MARKER_PERIOD_MS;
use kv_archive::packer::Packer;
use kv_node::peers::full_status::{ArchiveStatus, FullStatus};
use raft_core::core::Index;

use super::audit::{Audit, Finding};
use super::position::{Position, Shown};
use super::survey::Survey;
use super::{CANNOT_CONTINUE, UPLOAD_PERIOD};

/// The most damaged objects that are remembered. The oldest one is forgotten first.
const MAX_DAMAGED: usize = 64;

#[derive(Default)]
pub(super) struct Progress {
    /// The cluster, shard and group that the rest is about. Its `began_ms` is 0.
    pub(super) home: Option<Timeline>,
    pub(super) position: Option<Position>,
    /// Whether this node has seen the archive advance to `position`.
    pub(super) has_advanced: bool,
    /// When the newest timeline of its group has begun, as far as listings have shown.
    pub(super) newest_began_ms: u64,
    pub(super) shown: Shown,
    /// The archive has all writes up to this time. In an idle shard, `position` is earlier.
    pub(super) complete_ms: u64,
    /// The shard is idle once this node has uploaded a marker with this time.
    pub(super) idle_from_ms: u64,
    /// Whether a copy of this node writes into the timeline of `position`.
    pub(super) must_branch: bool,
    /// Whether this node is a copy of one that writes the archive. That lasts until it stops.
    pub(super) is_copy: bool,
    /// `position` is the end of a range if `until_ms` is its time.
    pub(super) status: ArchiveStatus,
    /// The end of the rest after the last failure.
    pub(super) rests_until: Option<Instant>,
    /// The end of the wait for a member whose log continues the archive.
    pub(super) yields_until: Option<Instant>,
    /// Whether another member may have the entries after `position`.
    pub(super) others_may_continue: bool,
    /// The work beside the log. There is one task at a time.
    pub(super) task: Option<JoinHandle<Outcome>>,
    /// `None` until an upkeep has found the base of `position`, and while a task has the audit.
    pub(super) audit: Option<Box<Audit>>,
    /// The entry before the first one that this node has uploaded since the last audit began.
    pub(super) unread_after: Option<Index>,
    pub(super) damaged: Vec<Name>,
    /// When the next upkeep is due, and after how many more bytes of log objects. `None` is now.
    pub(super) next_upkeep: Option<(Instant, u64)>,
    /// When retention is applied next while uploads fail. `None` is now.
    pub(super) next_pruning: Option<Instant>,
    pub(super) base_problem: Option<String>,
    pub(super) packer: Packer,
    /// When its next step is due. `None` is now.
    pub(super) next_packing: Option<Instant>,
}

/// The result of a task.
pub(super) enum Outcome {
    Surveyed(io::Result<Box<Survey>>),
    Audited(Box<Audit>, io::Result<Finding>),
    Pruned(io::Result<()>),
    Packed(Packer, io::Result<bool>),
}

impl Progress {
    pub(super) fn home(&self) -> Timeline {
        self.home.expect("a round begins with it")
    }

    pub(super) fn is_resting(&self) -> bool {
        self.rests_until.is_some_and(|until| time::now() < until)
    }

    /// Whether the newest entries of the archive have a base.
    pub(super) fn is_restorable(&self) -> bool {
        self.position.is_some_and(|position| position.name.time_ms == self.status.until_ms.max(1))
    }

    /// The marker of this node, if the shard is idle.
    pub(super) fn idle_marker(&self) -> Option<Name> {
        let own = self.position.filter(|position| position.is_own)?.name;
        (own.is_marker() && own.time_ms >= self.idle_from_ms).then_some(own)
    }

    /// Takes over up to when the writer has seen no write. Its status is from after `asked_ms`.
    pub(super) fn learn_age(&mut self, others: &[FullStatus], asked_ms: u64) {
        let Some(position) = self.position.filter(|it| !it.is_own && it.name.is_marker()) else { return };
        let is_current = |it: &&ArchiveStatus| it.is_writer && it.until_ms == position.name.time_ms;
        if let Some(writer) = others.iter().filter_map(|other| other.archive.as_ref()).find(is_current) {
            let latest_ms = writer.until_ms + MARKER_PERIOD_MS;
            self.complete_ms = asked_ms.saturating_sub(writer.age_ms).clamp(writer.until_ms, latest_ms);
        }
    }

    /// Takes over the position and the range of the member that knows the latest ones.
    pub(super) fn learn(&mut self, others: &[FullStatus], now_ms: u64) {
        self.others_may_continue = false;
        for other in others.iter().filter_map(|other| other.archive.as_ref()) {
            self.others_may_continue |= other.problem != CANNOT_CONTINUE;
            let position =
                Position::parse(&other.position).filter(|it| it.name.timeline.home() == self.home());
            let is_later =
                |it: &Position| self.position.is_none_or(|own| own.order(now_ms) < it.order(now_ms));
            let Some(position) = position.filter(is_later) else { continue };
            self.has_advanced = self.position.is_some();
            let is_same = self.move_to(position);
            self.shown = Shown::default();
            self.status.until_ms = other.until_ms;
            self.status.uploader = other.uploader;
            if !is_same || !self.is_restorable() {
                // The other writer may leave the archive to this one before it has a base.
                self.next_upkeep = None;
            }
            self.status.from_ms = other.from_ms;
            self.status.gaps = other.gaps;
            self.status.problem.clear();
        }
    }

    /// Notes a log object of `bytes` that this node, `id`, has uploaded.
    pub(super) fn advance(&mut self, id: u64, next: Position, bytes: u64) {
        let row = self.status.uploader.filter(|_| self.position.is_some_and(|position| position.is_own));
        self.status.uploader = row.or(Some((id, next.name.time_ms)));
        let was_restorable = self.is_restorable();
        let is_same = self.move_to(next);
        if is_same && was_restorable {
            self.status.until_ms = next.name.time_ms;
        }
        self.next_upkeep =
            self.next_upkeep.filter(|_| is_same).map(|(at, left)| (at, left.saturating_sub(bytes)));
        self.has_advanced = true;
        self.unread_after = self.unread_after.or((!next.name.is_marker()).then(|| next.name.after()));
    }

    /// Returns whether the timeline stays the same.
    fn move_to(&mut self, next: Position) -> bool {
        let is_same = self.is_on(next.name.timeline);
        if !is_same {
            self.must_branch = false;
            self.unread_after = None;
            self.audit = None;
        }
        self.position = Some(next);
        self.complete_ms = next.name.time_ms;
        self.yields_until = None;
        is_same
    }

    fn is_on(&self, timeline: Timeline) -> bool {
        self.position.is_some_and(|position| position.name.timeline == timeline)
    }

    pub(super) fn take_survey(&mut self, survey: Survey) {
        self.base_problem = None;
        let Some(position) = self.position.filter(|it| it.name.timeline == survey.timeline) else { return };
        if survey.is_forked {
            return self.leave_timeline();
        }
        let former = self.audit.take().map(|audit| *audit);
        self.audit = survey.chain.map(|chain| Box::new(Audit::of(chain, former)));
        self.damaged.retain(|name| !survey.removed.contains(name));
        self.newest_began_ms = survey.rivals.iter().flatten().map(|it| it.began_ms).max().unwrap_or(0);
        self.status.from_ms = survey.from_ms;
        self.status.gaps = survey.gaps;
        self.status.until_ms = if survey.chain.is_some() { position.name.time_ms } else { survey.until_ms };
        self.next_upkeep = survey.next.map(|(pause, bytes)| (time::now() + pause, bytes));
    }

    pub(super) fn take_audit(&mut self, mut audit: Box<Audit>, finding: io::Result<Finding>) {
        if !self.is_on(audit.timeline()) {
            return;
        }
        match finding {
            Ok(Finding::Whole(_)) => {}
            Ok(Finding::Changed) => self.next_upkeep = None,
            Ok(Finding::Forked | Finding::Disputed(_)) => return self.leave_timeline(),
            Ok(Finding::Missing(problem)) => {
                tracing::error!(
                    target: "kvserver::admin::archiver::progress",
                    "{problem}; was the archive emptied or unmounted?"
                );
                self.lose_base(problem.to_owned());
            }
            Ok(Finding::Damaged(name, error)) => {
                tracing::error!(
                    target: "kvserver::admin::archiver::progress",
                    %error,
                    "the archive has a damaged object"
                );
                if self.damaged.len() == MAX_DAMAGED {
                    self.damaged.remove(0);
                }
                self.damaged.push(name);
                self.lose_base(error.to_string());
            }
            Err(_) => audit.due = time::now() + 2 * UPLOAD_PERIOD,
        }
        self.audit = Some(audit);
    }

    fn lose_base(&mut self, problem: String) {
        self.base_problem = Some(problem);
        self.status.until_ms = 0;
        self.next_upkeep = None;
    }

    fn leave_timeline(&mut self) {
        tracing::error!(
            target: "kvserver::admin::archiver::progress",
            "a copy of this node has written into its timeline of the archive"
        );
        self.must_branch = true;
        self.audit = None;
        self.status.until_ms = 0;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kv_archive::format::{Link, LogBuilder};

    use super::*;

    fn text(began_ms: u64, last: u64, time_ms: u64) -> String {
        let timeline = Timeline { cluster: 1, shard: 0, began_ms, group: 1 };
        let (name, _) = LogBuilder::new(last, Link::default()).finish(timeline, time_ms, false);
        format!("{name} 1 1")
    }

    /// The progress of a node at `own` after another one has reported `position`.
    fn learn(own: &str, position: String, until_ms: u64) -> Progress {
        let mut progress = Progress {
            home: Some(Timeline { cluster: 1, shard: 0, began_ms: 0, group: 1 }),
            position: Position::parse(own),
            next_upkeep: Some((time::now() + Duration::from_secs(3600), 1)),
            ..Progress::default()
        };
        let archive = ArchiveStatus { position, until_ms, ..ArchiveStatus::default() };
        progress.learn(&[FullStatus { archive: Some(archive), ..FullStatus::default() }], 600);
        progress
    }

    #[test]
    fn a_writer_surveys_at_once_when_it_learns_a_position_that_may_lack_a_base() {
        for (began_ms, until_ms, is_due) in
            [(100, 500, false), (100, 300, true), (400, 300, true), (400, 500, true)]
        {
            let progress = learn(&text(100, 7, 300), text(began_ms, 9, 500), until_ms);
            assert_eq!(progress.next_upkeep.is_none(), is_due, "timeline {began_ms}, until {until_ms}");
        }
    }

    #[test]
    fn a_marker_from_before_a_set_back_is_not_the_latest() {
        for (own_ms, other_ms) in [(90_000, 500), (500, 90_000)] {
            let progress = learn(&text(100, 7, own_ms), text(100, 7, other_ms), other_ms);
            assert_eq!(progress.position.unwrap().name.time_ms, 500);
        }
    }
}
