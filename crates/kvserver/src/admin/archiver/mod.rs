//! Writes the continuous archive: one member of each shard uploads what it has applied.
//!
//! ```text
//!   each member   asks the others for their status ──► learns where the archive ends, and keeps
//!                                                      its own log from there on
//!   the writer    read point ──► entries from its disk ──► log objects, or a marker     `log`
//!                 beside that: lists the bucket ──► a base if one is due ──► retention  `upkeep`
//! ```
//!
//! Members that see different peers may both write. Their objects then overlap, so the choice needs
//! no lock. All work on entries and objects is done on the blocking pool, and no write of a client
//! waits for it.

mod log;
mod upkeep;

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_runtime::{FiberBuilder, JoinHandle, offload, time};
use kv_protocol::command::Role;
use kv_protocol::slots::FIRST_SHARD;
use raft_core::replica::ReadPoint;

use crate::archive::format::{Name, Timeline};
use crate::background::Job;
use crate::bucket::Bucket;
use crate::conf::Config;
use crate::full_status::{ArchiveStatus, FullStatus};
use crate::group::Group;
use crate::runtime::spawn_for;
use crate::stop::Stop;
use crate::storage::forecast::needed_bytes;
use crate::storage::space::Space;
use crate::telemetry::status::StatusReporter;
use log::Position;
use upkeep::Survey;

/// The time between two uploads. A graceful shutdown waits as long for the last one.
const UPLOAD_PERIOD: Duration = Duration::from_secs(2);

/// The time between two rounds of the other members, and of a writer that lacks a base.
const LOOK_PERIOD: Duration = Duration::from_secs(1);

/// Pause between two checks whether the node has started, or a snapshot is complete.
const PAUSE: Duration = Duration::from_millis(100);

/// Another member takes over when the writer has made no progress for so long.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(3);

/// After a failure a node leaves the archive to others for so long, if one of them is able.
const REST: Duration = Duration::from_secs(10);

/// A member that could write, but whose log does not continue the archive, waits so long for one
/// whose log does. It is longer than [`REST`], so that each of them tries.
const YIELD_TIMEOUT: Duration = Duration::from_secs(30);

/// The problem of that member, by which the others know that they need not wait for it.
const CANNOT_CONTINUE: &str = "its log lacks the next entries, so it leaves the archive to another member";

/// The time between two checks that the newest base is still in the bucket.
const BASE_CHECK_PERIOD: Duration = Duration::from_secs(30);

/// The kind of an error that is not caused by the bucket, and ends with the failover.
const NO_LEADER: io::ErrorKind = io::ErrorKind::NotConnected;

/// The log that is kept for the archive has at most so many times `snapshot_log_bytes`, or the size
/// of the data. Beyond it the archive gets a gap.
const HELD_SNAPSHOT_LOGS: u64 = 8;

pub(crate) struct Archiver {
    config: Arc<Config>,
    space: Arc<Space>,
    group: Arc<Group>,
    reporter: Arc<StatusReporter>,
    bucket: Bucket,
    /// Asks for the last round, and reports its end.
    closing: Stop,
    closed: Stop,
}

/// What the fiber of the archiver knows between two rounds.
#[derive(Default)]
struct Progress {
    /// The cluster, shard and group that the rest is about. Its `began_ms` is 0.
    home: Option<Timeline>,
    position: Option<Position>,
    /// `position` is the end of a range if `until_ms` is its time.
    status: ArchiveStatus,
    /// The end of the [`REST`] after the last failure.
    rests_until: Option<Instant>,
    /// The end of the [`YIELD_TIMEOUT`].
    yields_until: Option<Instant>,
    /// Whether another member may have the entries after `position`.
    others_may_continue: bool,
    /// The base that the end of the archive needs, and when to check that it is still there.
    base_check: Option<(Name, Instant)>,
    upkeep: Option<JoinHandle<io::Result<Survey>>>,
    /// When the next upkeep is due, and after how many more bytes of log objects. `None` is now.
    next_upkeep: Option<(Instant, u64)>,
    base_problem: Option<String>,
}

impl Archiver {
    #[cfg(feature = "sim")]
    pub(crate) fn status(&self) -> Option<ArchiveStatus> {
        self.reporter.archive_status()
    }

    pub(crate) fn new(
        config: &Arc<Config>,
        space: &Arc<Space>,
        group: &Arc<Group>,
        reporter: &Arc<StatusReporter>,
        bucket: Bucket,
    ) -> Arc<Archiver> {
        Arc::new(Archiver {
            config: Arc::clone(config),
            space: Arc::clone(space),
            group: Arc::clone(group),
            reporter: Arc::clone(reporter),
            bucket,
            closing: Stop::default(),
            closed: Stop::default(),
        })
    }

    pub(crate) fn start(self: &Arc<Self>) {
        spawn_for(self, "archive", Self::run);
    }

    /// Uploads the last entries, and waits a short time for that unless the bucket is failing.
    pub(crate) fn close(&self, grace: Duration) {
        self.closing.begin();
        if self.reporter.archive_status().is_some_and(|status| status.problem.is_empty()) {
            self.closed.sleep(grace.min(UPLOAD_PERIOD));
        }
    }

    fn is_closing(&self) -> bool {
        self.closing.has_begun() || self.group.is_stopping()
    }

    fn run(self: &Arc<Self>) {
        let mut progress = Box::<Progress>::default();
        while !self.is_closing() {
            self.hold_log(&progress);
            let pause = if self.home().is_some() { self.round(&mut progress) } else { PAUSE };
            self.closing.tick(pause);
        }
        // The writer may have stopped before the last writes, so each member does this.
        let is_worth_it =
            progress.position.is_some() && progress.status.problem.is_empty() && !self.group.is_stopping();
        if is_worth_it && let Err(error) = self.upload(&mut progress) {
            tracing::warn!(%error, "the last entries are not in the archive");
        }
        self.closed.begin();
    }

    /// Where the objects of this node belong. `None` until its cluster has an ID.
    fn home(&self) -> Option<Timeline> {
        let group = Some(self.group.replica.get()?.cluster()).filter(|group| *group != 0)?;
        let (cluster, shard) =
            self.group.store.routes().map_or((group, FIRST_SHARD), |it| (it.own.cluster, it.own.shard));
        Some(Timeline { cluster, shard, began_ms: 0, group })
    }

    /// Keeps the entries that the archive lacks, as far as the disk can spare their room.
    fn hold_log(&self, progress: &Progress) {
        let Some(replica) = self.group.replica.get() else { return };
        let live_bytes = self.group.store.summary().live_bytes;
        let limit = live_bytes.max(HELD_SNAPSHOT_LOGS * self.config.settings.snapshot_log_bytes as u64);
        let spare =
            self.space.free_bytes().saturating_sub(needed_bytes(live_bytes, self.space.total_bytes()));
        // The next writer compares the last archived entry, too.
        let after = progress.position.map_or(0, |position| position.name.last.saturating_sub(1));
        replica.hold_log_after(after, limit.min(spare / 2));
    }

    /// Returns the period of the next round.
    fn round(self: &Arc<Self>, progress: &mut Progress) -> Duration {
        if progress.home != self.home() {
            // Shards were enabled, or this cluster has become a shard of another one.
            *progress = Progress { home: self.home(), upkeep: progress.upkeep.take(), ..Progress::default() };
        }
        let is_ready = self.reporter.readiness().is_ok();
        self.publish(progress, is_ready);
        let members = self.reporter.overview();
        progress.learn(&members[1..]);
        self.collect_upkeep(progress);
        progress.status.is_writer = is_ready && is_chosen(&members);
        if progress.status.is_writer {
            self.write(progress);
        } else {
            progress.next_upkeep = None;
            progress.base_check = None;
            progress.base_problem = None;
            self.group.failures.clear(Job::ArchivePrune);
        }
        self.publish(progress, is_ready);
        match (is_ready, progress.status.is_writer && progress.is_restorable()) {
            (false, _) if progress.position.is_none() => LOOK_PERIOD / 4,
            (_, false) => LOOK_PERIOD,
            (_, true) => UPLOAD_PERIOD,
        }
    }

    fn write(self: &Arc<Self>, progress: &mut Progress) {
        match self.upload(progress).and_then(|()| self.check_base(progress)) {
            Ok(()) => {
                progress.status.problem.clear();
                self.begin_upkeep(progress);
            }
            Err(error) => {
                let lacks_leader = error.kind() == NO_LEADER;
                if progress.status.problem.is_empty() && !lacks_leader {
                    tracing::warn!(%error, "the archive cannot be written");
                }
                progress.status.problem = error.to_string();
                progress.rests_until = Some(time::now() + if lacks_leader { UPLOAD_PERIOD } else { REST });
            }
        }
    }

    /// Uploads the entries that this node has applied.
    fn upload(&self, progress: &mut Progress) -> io::Result<()> {
        if progress.position.is_none() {
            self.publish(progress, true);
            progress.position = offload(|| self.find_position(progress.home()))?;
        }
        // It is asked for after the position is known, so it is not before that position.
        let point = self.read_point();
        let known = point.as_ref().ok().copied();
        if known.is_some() || progress.position.is_some_and(|position| position.is_own) {
            let until_ms = known.map_or(0, earliest_ms);
            offload(|| self.upload_log(progress, until_ms))?;
        }
        point.map(drop)
    }

    /// Waits until this node has applied all acknowledged writes. The stamp is the leader's clock.
    fn read_point(&self) -> io::Result<ReadPoint> {
        let deadline = self.group.call_deadline(LOOK_PERIOD);
        let problem = loop {
            match self.group.replica().read_point(deadline) {
                Ok(point) if point.stamp > 0 => return Ok(point),
                Ok(_) if time::now() + PAUSE < deadline => time::sleep(PAUSE),
                Ok(_) => break "the leader has not set the clock of the cluster".to_owned(),
                Err(error) => break format!("no leader confirms the log: {error}"),
            }
        };
        Err(io::Error::new(NO_LEADER, problem))
    }

    /// Asks for a new base if the bucket has lost the newest one, as when it was emptied.
    fn check_base(&self, progress: &mut Progress) -> io::Result<()> {
        let is_due = |(_, at): &(Name, Instant)| *at <= time::now() && progress.upkeep.is_none();
        let Some((base, _)) = progress.base_check.filter(is_due) else { return Ok(()) };
        let is_there = !offload(|| self.bucket.list(&base.to_string()))?.is_empty();
        progress.base_check = is_there.then(|| (base, time::now() + BASE_CHECK_PERIOD));
        if !is_there {
            tracing::error!(%base, "the archive has lost its newest base; was it emptied or unmounted?");
            progress.base_problem = Some("the archive has lost its newest base".to_owned());
            progress.status.until_ms = 0;
            progress.next_upkeep = None;
        }
        Ok(())
    }

    fn begin_upkeep(self: &Arc<Self>, progress: &mut Progress) {
        let is_due = progress.next_upkeep.is_none_or(|(at, bytes)| at <= time::now() || bytes == 0);
        if let Some(position) = progress.position.filter(|_| is_due && progress.upkeep.is_none()) {
            let this = Arc::clone(self);
            progress.upkeep =
                Some(FiberBuilder::new().name("archive-upkeep").spawn(move || this.keep_up(position)));
        }
    }

    fn collect_upkeep(&self, progress: &mut Progress) {
        let Some(Ok(result)) = progress.upkeep.take_if(|fiber| fiber.is_finished()).map(JoinHandle::join)
        else {
            return;
        };
        progress.base_problem = result.as_ref().err().map(ToString::to_string);
        match result {
            Ok(survey) => progress.take_survey(&survey),
            Err(error) => {
                tracing::warn!(%error, "the archive gets no new base");
                let is_lasting = error.kind() != NO_LEADER;
                progress.next_upkeep = is_lasting.then(|| (time::now() + REST, u64::MAX));
                if is_lasting && !progress.is_restorable() {
                    progress.rests_until = Some(time::now() + REST);
                }
            }
        }
    }

    /// Shows the progress to operators and to the other members.
    fn publish(&self, progress: &Progress, is_ready: bool) {
        let mut status = progress.status.clone();
        self.group.failures.set(Job::Archive, Some(status.problem.clone()).filter(|it| !it.is_empty()));
        self.group.failures.set(Job::ArchiveBase, progress.base_problem.clone());
        if status.problem.is_empty() {
            status.problem = progress.base_problem.clone().unwrap_or_default();
        }
        if let Some(position) = progress.position {
            status.index = position.name.last;
            status.position = position.to_string();
        }
        let able_until = (is_ready && !progress.is_resting()).then(|| time::now() + PROGRESS_TIMEOUT);
        self.reporter.set_archive(status, able_until);
    }
}

impl Progress {
    fn home(&self) -> Timeline {
        self.home.expect("a round begins with it")
    }

    fn is_resting(&self) -> bool {
        self.rests_until.is_some_and(|until| time::now() < until)
    }

    /// Whether the newest entries of the archive have a base.
    fn is_restorable(&self) -> bool {
        self.position.is_some_and(|position| position.name.time_ms == self.status.until_ms.max(1))
    }

    /// Takes over the position and the range of the member that knows the latest ones.
    fn learn(&mut self, others: &[FullStatus]) {
        self.others_may_continue = false;
        for other in others.iter().filter_map(|other| other.archive.as_ref()) {
            self.others_may_continue |= other.problem != CANNOT_CONTINUE;
            let Some(position) = Position::parse(&other.position).filter(|it| it.is_at(self.home())) else {
                continue;
            };
            if self.position.is_none_or(|own| own.order() < position.order()) {
                let former = self.position.replace(position);
                self.yields_until = None;
                self.status.until_ms = other.until_ms;
                let is_same = former.is_some_and(|own| own.name.timeline == position.name.timeline);
                if !is_same || !self.is_restorable() {
                    // The other writer may leave the archive to this one before it has a base.
                    self.next_upkeep = None;
                    self.base_check = None;
                }
                self.status.from_ms = other.from_ms;
                self.status.gaps = other.gaps;
                self.status.problem.clear();
            }
        }
    }

    /// Notes a log object of `bytes` that this node has uploaded.
    fn advance(&mut self, next: Position, bytes: u64) {
        let is_same = self.position.is_some_and(|position| position.name.timeline == next.name.timeline);
        if is_same && self.is_restorable() {
            self.status.until_ms = next.name.time_ms;
        }
        self.next_upkeep =
            self.next_upkeep.filter(|_| is_same).map(|(at, left)| (at, left.saturating_sub(bytes)));
        self.position = Some(next);
        self.yields_until = None;
    }

    fn take_survey(&mut self, survey: &Survey) {
        let Some(position) = self.position.filter(|it| it.name.timeline == survey.timeline) else { return };
        self.base_check = survey.base.map(|base| (base, time::now() + BASE_CHECK_PERIOD));
        self.status.from_ms = survey.from_ms;
        self.status.gaps = survey.gaps;
        self.status.until_ms = if survey.base.is_some() { position.name.time_ms } else { survey.until_ms };
        self.next_upkeep = survey.next.map(|(pause, bytes)| (time::now() + pause, bytes));
    }
}

/// A time by the leader's clock that is not after the moment at which a point was asked for.
fn earliest_ms(point: ReadPoint) -> u64 {
    point.stamp.saturating_sub(time::now().saturating_duration_since(point.asked).as_millis() as u64)
}

/// Whether the first member uploads. An able follower comes before the leader, and the present
/// writer before the others. If no member is able, all try.
fn is_chosen(members: &[FullStatus]) -> bool {
    let able = members.iter().filter_map(|it| Some((it, it.archive.as_ref().filter(|own| own.is_able)?)));
    let chosen =
        able.min_by_key(|(member, archive)| (member.role == Role::Leader, !archive.is_writer, member.id));
    chosen.is_none_or(|(member, _)| member.id == members[0].id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::format::{Link, LogBuilder};

    #[test]
    fn a_writer_surveys_at_once_when_it_learns_a_position_that_may_lack_a_base() {
        let text = |began_ms, last, time_ms| {
            let timeline = Timeline { cluster: 1, shard: 0, began_ms, group: 1 };
            let (name, _) = LogBuilder::new(last, Link::default()).finish(timeline, time_ms, false);
            format!("{name} 1 1")
        };
        for (began_ms, until_ms, is_due) in
            [(100, 500, false), (100, 300, true), (400, 300, true), (400, 500, true)]
        {
            let mut progress = Progress {
                home: Some(Timeline { cluster: 1, shard: 0, began_ms: 0, group: 1 }),
                position: Some(Position::parse(&text(100, 7, 300)).unwrap()),
                next_upkeep: Some((time::now() + Duration::from_secs(3600), 1)),
                ..Progress::default()
            };
            let archive =
                ArchiveStatus { position: text(began_ms, 9, 500), until_ms, ..ArchiveStatus::default() };
            progress.learn(&[FullStatus { archive: Some(archive), ..FullStatus::default() }]);
            assert_eq!(progress.next_upkeep.is_none(), is_due, "timeline {began_ms}, until {until_ms}");
        }
    }

    #[test]
    fn one_follower_writes_until_it_is_unable_and_all_try_if_none_is_able() {
        let writers = |states: [(bool, bool); 3]| {
            let member = |(id, (is_able, is_writer))| {
                let archive = ArchiveStatus { is_able, is_writer, ..ArchiveStatus::default() };
                let role = if id == 0 { Role::Leader } else { Role::Follower };
                FullStatus {
                    node: kv_protocol::command::NodeStatus { id, role, ..Default::default() },
                    archive: Some(archive),
                    ..FullStatus::default()
                }
            };
            let mut members: Vec<FullStatus> = (0..).zip(states).map(member).collect();
            let writes = |_: &u64| {
                let writes = is_chosen(&members);
                members.rotate_left(1);
                writes
            };
            (0..3).filter(writes).collect::<Vec<u64>>()
        };
        let [able, writing, failed] = [(true, false), (true, true), (false, true)];
        assert_eq!(writers([writing, able, able]), [1]);
        assert_eq!(writers([able, able, writing]), [2]);
        assert_eq!(writers([able, failed, able]), [2]);
        assert_eq!(writers([able, failed, failed]), [0]);
        assert_eq!(writers([failed, failed, failed]), [0, 1, 2]);
    }
}
