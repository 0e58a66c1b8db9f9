//! Writes the continuous archive: one member of each shard uploads what it has applied.
//!
//! ```text
//!   each member   asks the others for their status ──► learns where the archive ends, and keeps
//!                                                      its own log from there on
//!   the writer    read point ──► entries from its disk ──► log objects, or a marker     `log`
//!                 beside that: lists the bucket ──► retention ──► a base if one is due  `upkeep`
//!                              reads back what the latest moment needs                  `audit`
//!                              replaces old log objects by packs
//! ```
//!
//! Members that see different peers may both write. Their objects then overlap, so the choice needs
//! no lock. All work on entries and objects is done on the blocking pool, and no write of a client
//! waits for it. `lineage` recognises copies of a node, `checks` finds nodes with another archive,
//! `horizon` says how far retention may go, and `orders` has the requests of `kvctl archive base`.
//!
//! The archive has no manifest: the names of the objects say what can be restored. A writer
//! continues a timeline only if its log has the last archived entry, so a recovery cannot mix two
//! histories.

mod audit;
mod checks;
mod claim;
mod confirmation;
mod horizon;
mod lineage;
mod log;
mod orders;
mod position;
mod progress;
mod survey;
mod upkeep;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::sync::Spin;
use fiber_runtime::{FiberBuilder, JoinHandle, offload, time};
use kv_admin::sharing::Sharing;
use kv_archive::bucket::Bucket;
use kv_archive::calls::Order;
use kv_archive::format::Timeline;
use kv_archive::{branches, packer};
use kv_config::Config;
use kv_node::group::Group;
use kv_node::peers::full_status::FullStatus;
use kv_node::shards::Shards;
use kv_node::status::StatusReporter;
use kv_node::storage::forecast::needed_bytes;
use kv_node::storage::space::Space;
use kv_process::background::Job;
use kv_process::runtime::date::unix_time;
use kv_process::runtime::spawn_for;
use kv_process::runtime::stop::Stop;
use kv_protocol::command::Role;
use kv_protocol::slots::{FIRST_SHARD, Standing};

use audit::{Audit, Finding};
use horizon::Horizon;
use orders::Orders;
use position::Position;
use progress::{Outcome, Progress};
use upkeep::Plan;

/// The time between two uploads. A graceful shutdown waits as long for the last one.
const UPLOAD_PERIOD: Duration = Duration::from_secs(2);

/// The time between two rounds of the other members, and of a writer that lacks a base.
const LOOK_PERIOD: Duration = Duration::from_secs(1);

/// The time between two looks for log objects to pack.
const PACK_PERIOD: Duration = Duration::from_secs(600);

/// The instance of [`Job::ArchivePrune`] for packing.
const PACKING: u64 = 1;

/// Pause between two checks whether the node has started, or a snapshot is complete.
const PAUSE: Duration = Duration::from_millis(100);

/// Time without progress of the writer after which another member takes over.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a node leaves the archive to others after a failure, if one of them is able.
const REST: Duration = Duration::from_secs(10);

/// How long a member whose log does not continue the archive waits for one whose log does. It is
/// longer than [`REST`], so that each of them tries.
const YIELD_TIMEOUT: Duration = Duration::from_secs(30);

/// The problem of that member, by which the others know that they need not wait for it.
const CANNOT_CONTINUE: &str = "its log lacks the next entries, so it leaves the archive to another member";

/// The kind of an error that is not caused by the bucket, and ends with the failover.
const NO_LEADER: io::ErrorKind = io::ErrorKind::NotConnected;

/// The limit of the log that is kept for the archive, in multiples of `snapshot_log_bytes`, unless
/// the data is larger. Beyond it the archive gets a gap.
const HELD_SNAPSHOT_LOGS: u64 = 8;

pub(crate) struct Archiver {
    config: Arc<Config>,
    space: Arc<Space>,
    group: Arc<Group>,
    shards: Arc<Shards>,
    reporter: Arc<StatusReporter>,
    sharing: Arc<Sharing>,
    bucket: Bucket,
    orders: Spin<Orders>,
    /// It is opened in the first round.
    horizon: Spin<Horizon>,
    /// Asks for the last round, and reports its end.
    closing: Stop,
    closed: Stop,
}

/// The instances of [`Job::ArchiveCheck`].
#[derive(Clone, Copy)]
enum Check {
    Rivals,
    Sharing,
    Audit,
}

impl Archiver {
    #[cfg(feature = "sim")]
    pub(crate) fn status(&self) -> Option<kv_node::peers::full_status::ArchiveStatus> {
        self.reporter.archive_status()
    }

    pub(crate) fn new(
        config: &Arc<Config>,
        space: &Arc<Space>,
        group: &Arc<Group>,
        shards: &Arc<Shards>,
        reporter: &Arc<StatusReporter>,
        sharing: &Arc<Sharing>,
        bucket: Bucket,
    ) -> Arc<Archiver> {
        Arc::new(Archiver {
            config: Arc::clone(config),
            space: Arc::clone(space),
            group: Arc::clone(group),
            shards: Arc::clone(shards),
            reporter: Arc::clone(reporter),
            sharing: Arc::clone(sharing),
            bucket: bucket.counted_in(&group.store.budget),
            orders: Spin::default(),
            horizon: Spin::default(),
            closing: Stop::default(),
            closed: Stop::default(),
        })
    }

    pub(crate) fn start(self: &Arc<Self>) {
        spawn_for(self, "archive", Self::run);
        spawn_for(self, "archive-check", Self::check_sharing);
    }

    /// Orders a new base, or looks at the order with `number`.
    pub(crate) fn order_base(&self, number: Option<u64>) -> Order {
        let is_writer = self.reporter.archive_status().is_some_and(|status| status.is_writer);
        if is_writer || number.is_some() {
            self.orders.lock(|orders| orders.ask(number))
        } else {
            Order::Redirect
        }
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
            tracing::warn!(
                target: "kvserver::admin::archiver",
                %error,
                "the last entries are not in the archive"
            );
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
        if progress.home.is_none() {
            self.open_horizon();
        }
        if progress.home != self.home() {
            // Shards were enabled, or this cluster has become a shard of another one.
            *progress = Progress { home: self.home(), task: progress.task.take(), ..Progress::default() };
        }
        // The archive of a fenced shard is continued by its successor.
        let is_fenced = self.group.store.routes().is_some_and(|it| it.own.standing == Standing::Fenced);
        let is_ready = self.reporter.readiness().is_ok() && !is_fenced;
        self.publish(progress, is_ready);
        let asked_ms = self.group.clock_ms();
        let members = self.reporter.overview();
        progress.learn(&members[1..], self.group.clock_ms());
        progress.learn_age(&members[1..], asked_ms);
        self.observe_date(progress);
        self.collect_task(progress);
        progress.status.is_writer = is_ready && is_chosen(&members);
        if progress.status.is_writer {
            self.write(progress);
        } else {
            progress.next_upkeep = None;
            progress.audit = None;
            progress.base_problem = None;
            self.orders.lock(|orders| orders.end_all(Order::Redirect));
            self.group.failures.clear(Job::ArchivePrune);
            self.group.failures.set_for(Job::ArchivePrune, PACKING, None);
            for check in [Check::Rivals, Check::Audit] {
                self.group.failures.set_for(Job::ArchiveCheck, check as u64, None);
            }
        }
        self.publish(progress, is_ready);
        match (is_ready, progress.status.is_writer && progress.is_restorable()) {
            (false, _) if progress.position.is_none() => LOOK_PERIOD / 4,
            (_, false) => LOOK_PERIOD,
            (_, true) => UPLOAD_PERIOD,
        }
    }

    fn open_horizon(&self) {
        let settings = &self.config.settings;
        let dir = self.directory();
        let date_ms = unix_time().as_millis() as u64;
        let opened =
            offload(|| Horizon::open(self.space.volume(), &dir, settings.archive_retention, date_ms));
        self.horizon.lock(|horizon| *horizon = opened);
    }

    fn observe_date(&self, progress: &Progress) {
        let Some(position) = progress.position else { return };
        let date_ms = unix_time().as_millis() as u64;
        let now = time::now();
        self.horizon.lock(|horizon| horizon.observe(date_ms, position.name.time_ms, now));
    }

    fn write(self: &Arc<Self>, progress: &mut Progress) {
        match self.upload(progress) {
            Ok(()) => {
                progress.status.problem.clear();
                self.begin_task(progress);
            }
            Err(error) => {
                let lacks_leader = error.kind() == NO_LEADER;
                if progress.status.problem.is_empty() && !lacks_leader {
                    tracing::warn!(
                        target: "kvserver::admin::archiver",
                        %error,
                        "the archive cannot be written"
                    );
                }
                progress.status.problem = error.to_string();
                progress.rests_until = Some(time::now() + if lacks_leader { UPLOAD_PERIOD } else { REST });
                if !lacks_leader {
                    self.orders.lock(|orders| orders.end_all(Order::Failed(error.to_string())));
                    self.begin_pruning(progress);
                }
            }
        }
    }

    /// Uploads the entries that this node has applied.
    fn upload(&self, progress: &mut Progress) -> io::Result<()> {
        if progress.position.is_none() {
            self.find_position(progress)?;
            self.observe_date(progress);
        }
        // It is asked for after the position is known, so it is not before that position.
        let confirmed = self.confirm_time();
        let known = confirmed.as_ref().ok().copied();
        if known.is_some() || progress.position.is_some_and(|position| position.is_own) {
            offload(|| self.upload_log(progress, known.unwrap_or(0)))?;
        }
        confirmed.map(drop)
    }

    /// Begins the next task beside the log, if one is due.
    fn begin_task(self: &Arc<Self>, progress: &mut Progress) {
        let Some(position) = progress.position.filter(|_| progress.task.is_none()) else { return };
        let this = Arc::clone(self);
        let fiber = FiberBuilder::new().name("archive-upkeep");
        if let Some(mut audit) = progress.audit.take_if(|audit| audit.is_due(position.name.last)) {
            audit.note_uploads(progress.unread_after.take());
            progress.task = Some(fiber.spawn(move || this.audit(audit, position)));
        } else if progress.next_upkeep.is_none_or(|(at, bytes)| at <= time::now() || bytes == 0)
            || self.orders.lock(|orders| orders.is_waiting())
        {
            let plan = Plan {
                position,
                is_ordered: self.orders.lock(Orders::begin),
                damaged: progress.damaged.clone(),
                is_urgent: !progress.is_restorable() && progress.base_problem.is_none(),
            };
            progress.task = Some(fiber.spawn(move || Outcome::Surveyed(this.keep_up(&plan))));
        } else if progress.is_restorable() && progress.next_packing.is_none_or(|at| at <= time::now()) {
            let mut packer = progress.packer;
            // The objects and their pack are in memory together.
            let most_bytes = packer::MAX_BYTES.min(self.group.store.budget.share() / 2);
            progress.task = Some(fiber.spawn(move || {
                let result = offload(|| packer.step(&this.bucket, position.name, most_bytes));
                Outcome::Packed(packer, result)
            }));
        }
    }

    /// Applies the retention while uploads fail, because the bucket may be full.
    fn begin_pruning(self: &Arc<Self>, progress: &mut Progress) {
        let is_due = progress.task.is_none() && progress.next_pruning.is_none_or(|at| at <= time::now());
        if let Some(position) = progress.position.filter(|_| is_due && !progress.must_branch) {
            let this = Arc::clone(self);
            let prune = move || Outcome::Pruned(this.make_room(position));
            progress.task = Some(FiberBuilder::new().name("archive-upkeep").spawn(prune));
        }
    }

    fn audit(&self, mut audit: Box<Audit>, position: Position) -> Outcome {
        let finding = match offload(|| audit.check(&self.bucket, position)) {
            // No member has archived an entry that is not committed.
            Ok(Finding::Whole(highest))
                if highest > self.group.replica().applied_index()
                    && self.read_point().is_ok_and(|_| highest > self.group.replica().applied_index()) =>
            {
                Ok(Finding::Forked)
            }
            Ok(Finding::Disputed(ends)) => {
                offload(|| self.contradict(position.name, &ends)).map(|()| Finding::Disputed(ends))
            }
            finding => finding,
        };
        Outcome::Audited(audit, finding)
    }

    fn collect_task(&self, progress: &mut Progress) {
        match progress.task.take_if(|fiber| fiber.is_finished()).map(JoinHandle::join) {
            None | Some(Err(_)) => {}
            Some(Ok(Outcome::Audited(audit, finding))) => {
                let problem = finding.as_ref().err().map(ToString::to_string);
                self.group.failures.set_for(Job::ArchiveCheck, Check::Audit as u64, problem);
                progress.take_audit(audit, finding);
            }
            Some(Ok(Outcome::Packed(packer, result))) => {
                progress.packer = packer;
                progress.next_packing = match result {
                    Ok(true) => None,
                    Ok(false) => Some(time::now() + PACK_PERIOD),
                    Err(_) => Some(time::now() + 3 * REST),
                };
                let problem = result.err().map(|error| format!("log objects are not packed: {error}"));
                self.group.failures.set_for(Job::ArchivePrune, PACKING, problem);
            }
            Some(Ok(Outcome::Pruned(result))) => {
                let pause = if result.is_ok() { self.survey_period() } else { REST };
                progress.next_pruning = Some(time::now() + pause);
            }
            Some(Ok(Outcome::Surveyed(Ok(survey)))) => {
                let rivals = survey.rivals.map(branches::explain);
                self.group.failures.set_for(Job::ArchiveCheck, Check::Rivals as u64, rivals);
                let found = survey.chain.map(|chain| chain.base.name.last);
                self.orders.lock(|orders| orders.note(survey.uploaded, found));
                progress.take_survey(*survey);
            }
            Some(Ok(Outcome::Surveyed(Err(error)))) => {
                tracing::warn!(target: "kvserver::admin::archiver", %error, "the archive gets no new base");
                let is_lasting = error.kind() != NO_LEADER;
                let outcome = if is_lasting { Order::Failed(error.to_string()) } else { Order::Redirect };
                self.orders.lock(|orders| orders.end(outcome));
                progress.base_problem = Some(error.to_string());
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
            if progress.has_advanced {
                self.sharing.note(position.name);
            }
        }
        let able_until = (is_ready && !progress.is_resting()).then(|| time::now() + PROGRESS_TIMEOUT);
        let complete_ms = if progress.is_restorable() { progress.complete_ms } else { 0 };
        self.reporter.set_archive(status, complete_ms, able_until);
    }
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
    use kv_node::peers::full_status::ArchiveStatus;

    use super::*;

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
