//! What an archive is expected to have. A listing alone cannot distinguish a lost base from one
//! that retention has removed, so each shard has empty objects that say so.
//!
//! ```text
//!   CLUSTER/SHARD/inventory/BEGAN-GROUP-INDEX-TIME   this base was uploaded, and is not pruned
//!   CLUSTER/SHARD/inventory/gap-TIME                 an operator has accepted the gap after TIME
//! ```
//!
//! The writer records a base after it has read it back, and retention removes the record before the
//! base. So the oldest record says how far retention has pruned, and a crash between two of these
//! steps never looks like a loss. The records lie outside the timelines, so they outlast the loss
//! of a whole one. Bases of releases up to 0.7.0 have none.

use std::collections::BTreeSet;
use std::io;

use crate::bucket::Bucket;
use crate::catalog::Shard;
use crate::format::{Kind, Name, Timeline};

const FOLDER: &str = "inventory/";

/// The records of one shard.
pub struct Inventory<'a> {
    bucket: &'a Bucket,
    shard: &'a Shard,
    bases: Vec<Name>,
    /// The last moment before each accepted gap, with the name of its record.
    gaps: Vec<(u64, String)>,
}

/// Records a base that is whole in the bucket.
///
/// # Errors
/// The bucket fails.
pub fn record(bucket: &Bucket, base: Name) -> io::Result<()> {
    if !exists(bucket, &record_of(base))? {
        bucket.put(&record_of(base), b"")?;
    }
    Ok(())
}

/// Removes the record of a base that is about to be removed, or whose loss is accepted.
///
/// # Errors
/// The bucket fails.
pub fn forget(bucket: &Bucket, base: Name) -> io::Result<()> {
    Ok(bucket.delete(&record_of(base))?)
}

impl<'a> Inventory<'a> {
    /// Lists the records of a shard, also those under its former cluster IDs.
    ///
    /// # Errors
    /// The bucket fails.
    pub fn read(bucket: &'a Bucket, shard: &'a Shard) -> io::Result<Inventory<'a>> {
        let mut inventory = Inventory { bucket, shard, bases: Vec::new(), gaps: Vec::new() };
        for prefix in BTreeSet::from_iter(shard.timelines().map(|objects| prefix(objects[0].name.timeline))) {
            for object in bucket.list(&format!("{prefix}{FOLDER}"))? {
                let name = &object.name[prefix.len() + FOLDER.len()..];
                inventory.bases.extend(base_of(&prefix, name));
                let gap = name.strip_prefix("gap-").and_then(|time_ms| time_ms.parse().ok());
                inventory.gaps.extend(gap.map(|time_ms| (time_ms, object.name)));
            }
        }
        Ok(inventory)
    }

    /// Returns the recorded bases that are missing.
    ///
    /// # Errors
    /// The bucket fails.
    pub fn lost_bases(&self) -> io::Result<Vec<Name>> {
        let mut lost = Vec::new();
        for base in self.unlisted() {
            // It may have been uploaded or pruned since the shard was listed.
            if !exists(self.bucket, &base.to_string())? && exists(self.bucket, &record_of(base))? {
                lost.push(base);
            }
        }
        Ok(lost)
    }

    /// Returns the recorded bases whose log is missing. A base that is ahead of all log objects of
    /// its timeline is none of them: its writer may have stopped before the next upload.
    pub fn stranded_bases(&self) -> impl Iterator<Item = Name> {
        let lone = self.shard.lone_bases.iter().map(|range| range.bases[0].name);
        lone.filter(|base| {
            let logs = self.shard.objects_of(base.timeline).iter().filter(|it| it.name.kind != Kind::Base);
            let is_forked = self.shard.forks.iter().any(|(timeline, _)| *timeline == base.timeline);
            let is_ahead = logs.map(|log| log.name.last).max().is_some_and(|last| last < base.last);
            self.bases.contains(base) && !is_forked && !is_ahead
        })
    }

    /// Returns the [gaps](Shard::gaps) that nobody has accepted.
    pub fn open_gaps(&self) -> Vec<(u64, u64)> {
        let mut gaps = self.shard.gaps();
        gaps.retain(|(from_ms, _)| self.gaps.iter().all(|(accepted, _)| accepted != from_ms));
        gaps
    }

    /// Accepts the present gaps, and the loss of the bases that are missing or have no log. Returns
    /// the numbers of these gaps and bases.
    ///
    /// # Errors
    /// The bucket fails.
    pub fn accept(&self) -> io::Result<(usize, usize)> {
        let gaps = self.open_gaps();
        for (from_ms, _) in &gaps {
            let before = self.shard.ranges.iter().find(|range| range.until_ms == *from_ms);
            let prefix = prefix(before.expect("a gap follows a range").timeline());
            self.bucket.put(&format!("{prefix}{FOLDER}gap-{from_ms:013}"), b"")?;
        }
        let bases = Vec::from_iter(self.lost_bases()?.into_iter().chain(self.stranded_bases()));
        bases.iter().try_for_each(|base| forget(self.bucket, *base))?;
        Ok((gaps.len(), bases.len()))
    }

    /// Removes the records of losses that the moments from `oldest_ms` on do not feel.
    ///
    /// # Errors
    /// The bucket fails.
    pub fn expire(&self, oldest_ms: u64) -> io::Result<()> {
        let bases = self.shard.ranges.iter().flat_map(|range| &range.bases).map(|base| base.name.time_ms);
        let Some(kept_ms) = bases.filter(|time_ms| *time_ms <= oldest_ms).max() else { return Ok(()) };
        self.unlisted()
            .filter(|base| base.time_ms < kept_ms)
            .try_for_each(|base| forget(self.bucket, base))?;
        let is_gone = |time_ms: u64| self.shard.ranges.iter().all(|range| time_ms < range.from_ms);
        for (_, name) in self.gaps.iter().filter(|(time_ms, _)| is_gone(*time_ms)) {
            self.bucket.delete(name)?;
        }
        Ok(())
    }

    fn unlisted(&self) -> impl Iterator<Item = Name> {
        let is_listed = |base: &Name| self.shard.objects_of(base.timeline).iter().any(|it| it.name == *base);
        self.bases.iter().copied().filter(move |base| !is_listed(base))
    }
}

fn prefix(timeline: Timeline) -> String {
    Timeline::prefix(timeline.cluster, timeline.shard)
}

fn record_of(Name { timeline, last, time_ms, .. }: Name) -> String {
    format!("{}{FOLDER}{}-{last:020}-{time_ms:013}", prefix(timeline), timeline.id())
}

/// The inverse of [`record_of`], for the `name` of a record in its folder.
fn base_of(prefix: &str, name: &str) -> Option<Name> {
    let [began_ms, group, last, time_ms] = Vec::from_iter(name.split('-'))[..] else { return None };
    Name::parse(&format!("{prefix}{began_ms}-{group}/base/{last}-{time_ms}"))
}

fn exists(bucket: &Bucket, name: &str) -> io::Result<bool> {
    Ok(bucket.list_after(name, "", 1)?.iter().any(|object| object.name == name))
}
