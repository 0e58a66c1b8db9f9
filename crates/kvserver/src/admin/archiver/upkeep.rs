//! The writer's work beside the log: it lists the objects of its shard, uploads a base if one is
//! due, and removes what retention does not need.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::time::Duration;

use fiber_runtime::{offload, time};
use kv_protocol::slots::{FIRST_SHARD, ShardId};
use raft_core::core::Index;
use raft_core::replica::SnapshotCheck;

use super::log::Position;
use super::{Archiver, PAUSE};
use crate::archive::catalog::{Catalog, Range, Shard};
use crate::archive::format::{Kind, Name, Timeline, read_base};
use crate::background::Job;
use crate::date::unix_time;

/// A base is due after this time, or after half of the retention.
const BASE_PERIOD: Duration = Duration::from_secs(24 * 3600);

/// So many listings are made in that time.
const SURVEYS_PER_BASE: u32 = 24;

/// A base is also due when the log after it is as large, and has so many times
/// `snapshot_log_bytes`.
const SNAPSHOT_LOGS_PER_BASE: u64 = 4;

/// How long a base waits for its snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(3600);

/// What a listing has shown.
pub(super) struct Survey {
    /// The timeline of the writer, and the newest base of its end.
    pub(super) timeline: Timeline,
    pub(super) base: Option<Name>,
    /// The first and the last moment of all ranges, and the gaps between them.
    pub(super) from_ms: u64,
    pub(super) until_ms: u64,
    pub(super) gaps: u64,
    /// The pause before the next upkeep, and the bytes of log objects that end it. `None` after a
    /// new base, which becomes a part of a range with the next log object.
    pub(super) next: Option<(Duration, u64)>,
}

impl Archiver {
    /// `position` is that of a log object that is in the bucket, or has been replaced.
    pub(super) fn keep_up(&self, position: Position) -> io::Result<Survey> {
        let Name { timeline, last, time_ms: now_ms, .. } = position.name;
        let shard = offload(|| self.list(timeline))?;
        let is_own = |range: &&Range| range.bases[0].name.timeline == timeline && range.last >= last;
        let range = shard.ranges.iter().rfind(is_own);
        let period = BASE_PERIOD.min(self.config.settings.archive_retention / 2);
        let mut survey = Survey {
            timeline,
            base: range.and_then(|range| range.bases.last()).map(|base| base.name),
            from_ms: shard.ranges.first().map_or(0, |range| range.from_ms),
            until_ms: shard.ranges.iter().map(|range| range.until_ms).max().unwrap_or(0),
            gaps: shard.gaps().len() as u64,
            next: None,
        };
        let Some(range) = range else {
            self.upload_base(timeline, first_index_before(&shard, position.name).max(1))?;
            return Ok(survey);
        };
        let base = range.bases.last().expect("a range has a base");
        let log_bytes: u64 = range.logs_after(base.name.last).map(|log| log.bytes).sum();
        let least = SNAPSHOT_LOGS_PER_BASE * self.config.settings.snapshot_log_bytes as u64;
        let left_bytes = base.bytes.max(least).saturating_sub(log_bytes);
        let is_old = now_ms >= base.name.time_ms + period.as_millis() as u64;
        if left_bytes == 0 || (is_old && log_bytes > 0) {
            self.upload_base(timeline, base.name.last + 1)?;
        } else {
            survey.next = Some((period / SURVEYS_PER_BASE, left_bytes));
        }
        let pruned = offload(|| self.prune(&shard, now_ms, base.name));
        if let Err(error) = &pruned {
            tracing::warn!(%error, "old objects of the archive are not removed");
        }
        self.group.failures.note(Job::ArchivePrune, &pruned);
        if pruned.is_ok_and(|objects| objects > 0) {
            survey.next = None;
        }
        Ok(survey)
    }

    /// Lists the objects of this shard, and those from the time when it was a cluster of its own.
    fn list(&self, own: Timeline) -> io::Result<Shard> {
        let mut shard = self.list_shard(own.cluster, own.shard)?;
        let groups = BTreeSet::from_iter(shard.objects.iter().map(|object| object.name.timeline.group));
        for group in groups.into_iter().filter(|group| *group != own.cluster) {
            let mut former = self.list_shard(group, FIRST_SHARD)?;
            if own.shard != FIRST_SHARD {
                // They are not moments of the store.
                former.ranges.clear();
            }
            shard.join(former);
        }
        Ok(shard)
    }

    fn list_shard(&self, cluster: u64, shard: ShardId) -> io::Result<Shard> {
        let objects = self.bucket.list(&Timeline::prefix(cluster, shard))?;
        let mut catalog = Catalog::new(objects.into_iter().map(|object| (object.name, object.bytes)));
        Ok(catalog.clusters.get_mut(&cluster).and_then(|shards| shards.remove(&shard)).unwrap_or_default())
    }

    /// Uploads a snapshot that includes the entry `least`, and verifies it on the way.
    fn upload_base(&self, timeline: Timeline, least: Index) -> io::Result<()> {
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
                io::Result::Ok(copy.finish()?)
            })?;
            tracing::info!(%name, bytes, "the archive has a new base");
            Ok(())
        });
        if result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::InvalidData) {
            // The check replaces a damaged snapshot.
            replica.check_snapshot(SnapshotCheck::Whole).map_err(io::Error::other)?;
        }
        result
    }

    /// Removes the objects that are too old, if the base after them is whole. Returns their number.
    fn prune(&self, shard: &Shard, leader_ms: u64, newest_base: Name) -> io::Result<usize> {
        let clocks_ms = [leader_ms, unix_time().as_millis() as u64];
        let oldest_ms = oldest_ms(clocks_ms, self.config.settings.archive_retention, newest_base.time_ms);
        let Some((kept, obsolete)) = shard.obsolete(oldest_ms).filter(|(_, names)| !names.is_empty()) else {
            return Ok(0);
        };
        read_base(&kept.name, kept.bytes, self.bucket.get(&kept.name.to_string())?, |_| Ok(()))?;
        for name in obsolete.iter().take_while(|_| !self.is_closing()) {
            self.bucket.delete(&name.to_string())?;
        }
        tracing::info!(objects = obsolete.len(), "old objects of the archive are removed");
        Ok(obsolete.len())
    }
}

/// The oldest moment that retention keeps. One clock that is ahead does not move it.
fn oldest_ms([leader_ms, own_ms]: [u64; 2], retention: Duration, newest_base_ms: u64) -> u64 {
    leader_ms.min(own_ms).saturating_sub(retention.as_millis() as u64).min(newest_base_ms)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_follows_the_earlier_clock_and_ends_at_the_newest_base() {
        let retention = Duration::from_millis(100);
        assert_eq!(oldest_ms([9000, 500], retention, 8000), 400);
        assert_eq!(oldest_ms([500, 9000], retention, 450), 400);
        assert_eq!(oldest_ms([9000, 9000], retention, 450), 450);
    }
}
