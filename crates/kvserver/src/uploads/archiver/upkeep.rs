//! The writer's work beside the log: it lists the objects of its shard, removes what retention
//! does not need, and uploads a base if one is due.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::time::Duration;

use fiber_runtime::{offload, time};
use kv_archive::branches::{fork, rivals};
use kv_archive::catalog::{Range, Shard, Stored};
use kv_archive::format::{Kind, Name, Timeline, is_damage, read_base};
use kv_archive::idle::MARKER_PERIOD_MS;
use kv_archive::inventory::{self, Inventory};
use kv_archive::listing::{self, Scope};
use kv_archive::objects::check;
use kv_archive::retention;
use kv_process::background::Job;
use kv_process::runtime::date::unix_time;
use kv_protocol::slots::{FIRST_SHARD, ShardId};
use raft_core::core::Index;
use raft_core::replica::SnapshotCheck;

use super::position::Position;
use super::survey::{Chain, Survey};
use super::{Archiver, PAUSE};

/// A base is due after this time, or after half of the retention.
const BASE_PERIOD: Duration = Duration::from_secs(24 * 3600);

/// The number of listings in the period between two bases.
const SURVEYS_PER_BASE: u32 = 24;

/// The least log, in multiples of `snapshot_log_bytes`, that makes a base due early. The log must
/// also be as large as the last base.
const SNAPSHOT_LOGS_PER_BASE: u64 = 4;

/// How long a base waits for its snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(3600);

/// A new timeline may show only after this time that it overlaps another one, or after the next
/// marker if that one is idle.
const SETTLE_TIME: Duration = Duration::from_secs(6);

/// What an upkeep begins with.
pub(super) struct Plan {
    /// The position of a log object that is in the bucket, or has been replaced.
    pub(super) position: Position,
    /// Whether an operator has asked for a base.
    pub(super) is_ordered: bool,
    /// The objects that audits could not read.
    pub(super) damaged: Vec<Name>,
    /// Whether the status waits for it. It then lists only what the latest moment needs.
    pub(super) is_urgent: bool,
}

impl Archiver {
    pub(super) fn keep_up(&self, plan: &Plan) -> io::Result<Box<Survey>> {
        let Name { timeline, last, time_ms: now_ms, .. } = plan.position.name;
        let scope = if plan.is_urgent { Scope::LATEST } else { Scope::Whole };
        let shard = offload(|| self.list(timeline, &scope))?;
        let is_whole = !shard.objects.iter().any(|it| it.name.is_skipped());
        let objects = shard.objects_of(timeline);
        let is_in = |name: &Name, it: &Stored| {
            it.name == *name || it.name.is_span() && name.timeline == timeline && name.overlaps(it.name)
        };
        let (damaged, removed): (Vec<Name>, Vec<Name>) =
            plan.damaged.iter().partition(|name| objects.iter().any(|it| is_in(name, it)));
        let mut survey = Box::new(Survey {
            timeline,
            chain: None,
            // An audit does not see a fork before the newest base.
            is_forked: offload(|| fork(&self.bucket, objects, |_| true))?.is_some(),
            rivals: shard.rivals.first().copied(),
            removed,
            uploaded: None,
            from_ms: shard.ranges.first().map_or(0, |range| range.from_ms),
            until_ms: shard.ranges.iter().map(|range| range.until_ms).max().unwrap_or(0),
            gaps: (shard.gaps().len() + damaged.iter().filter(|name| name.kind != Kind::Base).count()) as u64,
            next: None,
        });
        if survey.is_forked {
            return Ok(survey);
        }
        // A bucket that is nearly full may have room for the base only afterwards.
        let has_pruned = is_whole && self.prune(&shard, timeline, now_ms);
        let range = shard.ranges.iter().rfind(|range| range.timeline() == timeline && range.last >= last);
        let least = match range.map(|range| (range, *range.bases.last().expect("a range has a base"))) {
            None => Some(first_index_before(&shard, plan.position.name).max(1)),
            Some((range, base)) => {
                let is_needed = |name: &&Name| **name == base.name || name.last > base.name.last;
                let broken = damaged.iter().filter(is_needed).map(|name| name.last).max();
                let first_after =
                    range.logs_after(base.name.last).next().map_or(base.name.last, |it| it.name.after());
                let newest = shard
                    .objects
                    .iter()
                    .map(|it| it.name.timeline)
                    .filter(|it| it.cluster == timeline.cluster);
                let chain = Chain {
                    base,
                    first_after,
                    newest: newest.max().unwrap_or(timeline),
                    rivals: survey.rivals,
                };
                // Its writer may have stopped before the record, or may have been an older release.
                // A bucket that is full gets the record in a later upkeep.
                drop(offload(|| inventory::record(&self.bucket, base.name)));
                survey.chain = broken.is_none().then_some(chain);
                if broken.is_some() {
                    survey.until_ms = 0;
                }
                survey.next = self.time_for_base(range, now_ms);
                broken.or(survey.next.is_none().then_some(base.name.last + 1))
            }
        };
        let ordered = plan.is_ordered.then(|| self.read_point().map(|point| point.index)).transpose()?;
        if let Some(least) = least.max(ordered) {
            survey.uploaded = Some(self.upload_base(timeline, least)?);
        }
        let is_young = |it: &[Stored]| {
            now_ms.abs_diff(it[0].name.timeline.began_ms) < SETTLE_TIME.as_millis() as u64 + MARKER_PERIOD_MS
        };
        if has_pruned || !is_whole || survey.uploaded.is_some() {
            survey.next = None;
        } else if shard.timelines().nth(1).is_some() && shard.timelines().any(is_young) {
            survey.next = survey.next.map(|(pause, bytes)| (pause.min(SETTLE_TIME), bytes));
        }
        Ok(survey)
    }

    /// Applies the retention without an upload. A node that has lost its cluster, or whose history
    /// is another one, removes nothing.
    pub(super) fn make_room(&self, position: Position) -> io::Result<()> {
        let now_ms = self.read_point()?.stamp;
        if offload(|| self.descends_from(position))? {
            let timeline = position.name.timeline;
            self.prune(&offload(|| self.list(timeline, &Scope::Whole))?, timeline, now_ms);
        }
        Ok(())
    }

    pub(super) fn survey_period(&self) -> Duration {
        self.base_period() / SURVEYS_PER_BASE
    }

    fn base_period(&self) -> Duration {
        BASE_PERIOD.min(self.horizon.lock(|horizon| horizon.retention()) / 2)
    }

    /// Returns [`Survey::next`], or `None` if a range needs a new base now.
    fn time_for_base(&self, range: &Range, now_ms: u64) -> Option<(Duration, u64)> {
        let base = range.bases.last().expect("a range has a base");
        let log_bytes: u64 = range.logs_after(base.name.last).map(|log| log.bytes).sum();
        let least = SNAPSHOT_LOGS_PER_BASE * self.config.settings.snapshot_log_bytes as u64;
        let left_bytes = base.bytes.max(least).saturating_sub(log_bytes);
        // A wrong clock may have dated the base in the future.
        let is_old = now_ms.abs_diff(base.name.time_ms) >= self.base_period().as_millis() as u64;
        (left_bytes > 0 && !(is_old && log_bytes > 0)).then(|| (self.survey_period(), left_bytes))
    }

    /// Lists the objects of this shard, and those from the time when it was a cluster of its own.
    fn list(&self, own: Timeline, scope: &Scope) -> io::Result<Shard> {
        let mut shard = self.list_shard(own.cluster, own.shard, scope)?;
        let groups = BTreeSet::from_iter(shard.objects.iter().map(|object| object.name.timeline.group));
        for group in groups.into_iter().filter(|group| *group != own.cluster) {
            let mut former = self.list_shard(group, FIRST_SHARD, scope)?;
            if own.shard != FIRST_SHARD {
                // They are not moments of the store.
                former.ranges.clear();
            }
            shard.join(former);
        }
        shard.rivals = rivals(&self.bucket, &shard)?;
        Ok(shard)
    }

    pub(super) fn list_shard(&self, cluster: u64, shard: ShardId, scope: &Scope) -> io::Result<Shard> {
        let mut catalog = listing::list(&self.bucket, &Timeline::prefix(cluster, shard), scope, &mut |_| {})?;
        Ok(catalog.clusters.get_mut(&cluster).and_then(|shards| shards.remove(&shard)).unwrap_or_default())
    }

    /// Uploads a snapshot that includes the entry `least`, verifies it on the way and in the
    /// bucket, and returns its last entry.
    fn upload_base(&self, timeline: Timeline, least: Index) -> io::Result<Index> {
        let replica = self.group.replica();
        let deadline = time::now() + SNAPSHOT_TIMEOUT;
        while replica.newest_snapshot().index < least {
            if self.is_closing() || time::now() >= deadline {
                return Err(io::Error::other("no snapshot is complete"));
            }
            replica.trigger_snapshot();
            self.closing.sleep(PAUSE);
            if let Some(problem) = replica.snapshot_failures().save {
                return Err(io::Error::other(problem));
            }
        }
        let result = offload(|| replica.open_snapshot()).map_err(io::Error::other).and_then(|snapshot| {
            let time_ms = self.read_point()?.stamp;
            let name = Name { timeline, kind: Kind::Base, last: snapshot.last.index, time_ms };
            let bytes = snapshot.bytes;
            offload(|| {
                let mut copy = self.bucket.upload(&name.to_string())?;
                read_base(&name, bytes, Tee { archiver: self, source: snapshot, copy: &mut copy }, |_| {
                    Ok(())
                })?;
                copy.finish()?;
                self.read_back(&Stored { name, bytes })?;
                inventory::record(&self.bucket, name)
            })?;
            tracing::info!(
                target: "kvserver::admin::archiver::upkeep",
                %name,
                bytes,
                "the archive has a new base"
            );
            Ok(name.last)
        });
        if result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::InvalidData) {
            // The check replaces a damaged snapshot.
            replica.check_snapshot(SnapshotCheck::Whole).map_err(io::Error::other)?;
        }
        result
    }

    /// Removes the objects that are too old, and returns whether it has.
    fn prune(&self, shard: &Shard, own: Timeline, leader_ms: u64) -> bool {
        let own_ms = unix_time().as_millis() as u64;
        let oldest_ms = self.horizon.lock(|horizon| horizon.oldest_ms(leader_ms));
        let result = offload(|| {
            let parts = retention::obsolete(shard, own, oldest_ms, leader_ms.max(own_ms));
            retention::remove(&self.bucket, &parts, || self.is_closing())?;
            Inventory::read(&self.bucket, shard)?.expire(oldest_ms)?;
            io::Result::Ok(parts.iter().map(retention::Obsolete::count).sum::<usize>())
        });
        match &result {
            Ok(0) => {}
            Ok(objects) => tracing::info!(
                target: "kvserver::admin::archiver::upkeep",
                objects,
                "old objects of the archive are removed"
            ),
            Err(error) => tracing::warn!(
                target: "kvserver::admin::archiver::upkeep",
                %error,
                "old objects of the archive are not removed"
            ),
        }
        self.group.failures.note(Job::ArchivePrune, &result);
        result.is_ok_and(|objects| objects > 0)
    }

    /// Reads a new base back, and removes it if it is damaged.
    fn read_back(&self, base: &Stored) -> io::Result<()> {
        let Err(error) = check(&self.bucket, base) else { return Ok(()) };
        if is_damage(&error) {
            self.bucket.delete(&base.name.to_string())?;
        }
        Err(io::Error::other(format!("the new base cannot be read back: {error}")))
    }
}

/// The lowest index from which the log objects lead to `end` without a missing entry.
fn first_index_before(shard: &Shard, end: Name) -> Index {
    let names = shard.objects.iter().rev().map(|object| object.name);
    let logs = names.filter(|name| name.timeline == end.timeline && name.kind != Kind::Base);
    logs.fold(end.last, |first, log| if log.last >= first { first.min(log.after()) } else { first })
}

/// Writes to `copy` all that is read from `source`, until the node stops.
struct Tee<'a, R, W> {
    archiver: &'a Archiver,
    source: R,
    copy: W,
}

impl<R: Read, W: Write> Read for Tee<'_, R, W> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.archiver.group.is_stopping() {
            return Err(io::Error::other("the node stops"));
        }
        let read = self.source.read(buffer)?;
        self.copy.write_all(&buffer[..read])?;
        Ok(read)
    }
}
