//! Removes the objects that the moments since some time do not need. The writer of a shard does
//! that, and `kvctl archive prune`.

use std::io;

use crate::bucket::Bucket;
use crate::catalog::{Range, Shard, Stored};
use crate::format::{Kind, Timeline, is_damage};
use crate::inventory;
use crate::objects::{check, members, remove_all};

/// Objects that are not needed if a base is whole.
#[derive(Debug, PartialEq, Eq)]
pub struct Obsolete {
    pub kept: Stored,
    /// A base that will do if `kept` is damaged, because the objects could not make up for that.
    pub spare: Option<Stored>,
    pub objects: Vec<Stored>,
}

impl Obsolete {
    /// Reads the base that stays, and returns it.
    ///
    /// # Errors
    /// It is damaged, or the bucket fails.
    pub fn check(&self, bucket: &Bucket) -> io::Result<Stored> {
        match (check(bucket, &self.kept), self.spare.filter(|spare| *spare != self.kept)) {
            (Err(error), Some(spare)) if is_damage(&error) => check(bucket, &spare).map(|()| spare),
            (result, _) => result.map(|()| self.kept),
        }
    }

    /// The number of objects in the bucket.
    pub fn count(&self) -> usize {
        let count =
            |it: &Stored| if let Kind::Span { objects, .. } = it.name.kind { objects as usize } else { 1 };
        self.objects.iter().map(count).sum()
    }
}

/// Returns what the moments from `oldest_ms` until `now_ms` do not need, in the timeline `own` and
/// in those of its history. The newest base stays, however old it is.
pub fn obsolete(shard: &Shard, own: Timeline, oldest_ms: u64, now_ms: u64) -> Vec<Obsolete> {
    let is_related = |other: Timeline| {
        other.group != own.group
            || !(shard.has_branch_between([own, other])
                || shard.rivals.iter().any(|pair| pair.contains(&own) && pair.contains(&other)))
    };
    let related = shard.ranges.iter().filter(|range| is_related(range.timeline()));
    let Some(newest) = related.max_by_key(|it| (it.timeline() == own, it.timeline().began_ms, it.last))
    else {
        return Vec::new();
    };
    let newest_base = newest.bases.last().expect("a range has a base");
    let oldest_ms = oldest_ms.min(newest_base.name.time_ms);
    let mut main =
        Obsolete { kept: base_at(newest, oldest_ms, now_ms), spare: Some(*newest_base), objects: Vec::new() };
    let mut all = Vec::new();
    for objects in shard.timelines().filter(|objects| is_related(objects[0].name.timeline)) {
        let timeline = objects[0].name.timeline;
        let is_needed = |range: &&Range| range.until_ms >= oldest_ms || std::ptr::eq(*range, newest);
        let ranges = shard.ranges.iter().filter(|range| range.timeline() == timeline);
        if let Some(range) = ranges.filter(is_needed).min_by_key(|range| range.last) {
            let kept = base_at(range, oldest_ms, now_ms);
            let is_old = |it: &&Stored| match it.name.kind {
                Kind::Base => (it.name.last, it.name.time_ms) < (kept.name.last, kept.name.time_ms),
                _ => it.name.last < kept.name.last,
            };
            let spare = (kept == range.bases[0]).then_some(*newest_base);
            all.push(Obsolete { kept, spare, objects: objects.iter().filter(is_old).copied().collect() });
        } else if timeline != own
            && timeline.began_ms < newest.timeline().began_ms
            && objects.iter().all(|object| object.name.time_ms < oldest_ms)
        {
            main.objects.extend(objects);
        }
    }
    all.insert(0, main);
    all.retain(|part| !part.objects.is_empty());
    all
}

/// Removes each part if its base is whole, until `is_cancelled` returns true.
///
/// # Errors
/// A base is damaged, or the bucket fails.
pub fn remove(bucket: &Bucket, parts: &[Obsolete], is_cancelled: impl Fn() -> bool) -> io::Result<()> {
    let mut checked = None;
    for part @ Obsolete { kept, objects, .. } in parts {
        if checked != Some(*kept) {
            checked = Some(part.check(bucket)?);
        }
        for base in objects.iter().filter(|it| it.name.kind == Kind::Base) {
            inventory::forget(bucket, base.name)?;
        }
        // A pack that was written since the listing may reach beyond its span.
        let inside = |span: Stored| {
            members(bucket, span).filter(move |it| !it.as_ref().is_ok_and(|it| it.name.last > span.name.last))
        };
        remove_all(bucket, objects.iter().copied().flat_map(inside).take_while(|_| !is_cancelled()))?;
    }
    Ok(())
}

/// The newest base that all moments of a range since `oldest_ms` can begin with. A base that a
/// wrong clock has dated early is not old if a recent entry comes before it.
fn base_at(range: &Range, oldest_ms: u64, now_ms: u64) -> Stored {
    let recent = range.readings.iter().find(|it| oldest_ms < it.time_ms && it.time_ms <= now_ms);
    let is_old =
        |it: &&Stored| it.name.time_ms <= oldest_ms && recent.is_none_or(|first| it.name.last <= first.last);
    *range.bases.iter().rfind(is_old).unwrap_or(&range.bases[0])
}
