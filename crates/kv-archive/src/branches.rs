//! The histories that copies of a node have written. A copy has the cluster ID of its original, so
//! its objects lie among those of the original, and nothing says which node is the copy.
//!
//! ```text
//!   rivals   timeline 1   ───────────────►        a fork   timeline 1   ───────┬───────►
//!            timeline 2          ────────►                                     └───────►
//! ```
//!
//! Two members of one cluster may overlap in the same ways, but their entries are equal.

use std::io;

use raft_core::core::Index;

use crate::bucket::Bucket;
use crate::catalog::{Shard, Stored};
use crate::format::{Kind, Link, Name, Timeline};
use crate::objects::{Fetched, fetch, if_whole, members, read_log};

/// Two writers of one history date the same entry no further apart than this.
const DISAGREEMENT_MS: u64 = 5000;

/// Returns the pairs of timelines that one Raft group has written at the same time, with different
/// entries.
///
/// # Errors
/// The bucket fails.
pub fn rivals(bucket: &Bucket, shard: &Shard) -> io::Result<Vec<[Timeline; 2]>> {
    let ends = Vec::from_iter(shard.timelines().filter_map(end_of));
    let mut found = Vec::new();
    for (position, one) in ends.iter().enumerate() {
        for other in &ends[position + 1..] {
            let pair = [one.timeline, other.timeline];
            let overlaps = pair[0].began_ms.max(pair[1].began_ms) < one.time_ms.min(other.time_ms);
            if overlaps && pair[0].home() == pair[1].home() && differ(bucket, shard, pair)? {
                found.push(pair);
            }
        }
    }
    Ok(found)
}

/// Whether two timelines have different histories.
///
/// # Errors
/// The bucket fails.
pub(crate) fn differ(bucket: &Bucket, shard: &Shard, pair: [Timeline; 2]) -> io::Result<bool> {
    if pair[0].group != pair[1].group || shard.has_branch_between(pair) {
        return Ok(true);
    }
    let [one, other] = pair.map(|timeline| shard.objects_of(timeline));
    let Some((one_end, other_end)) = end_of(one).zip(end_of(other)) else { return Ok(false) };
    // One says that an entry was written by a time, and the other that it was not.
    let contradicts = |objects: &[Stored], end: Name| {
        logs(objects).any(|it| it.last > end.last && it.time_ms.saturating_add(DISAGREEMENT_MS) < end.time_ms)
    };
    if contradicts(one, other_end) || contradicts(other, one_end) {
        return Ok(true);
    }
    let index = one_end.last.min(other_end.last);
    let links = link_at(bucket, one, index)?.zip(link_at(bucket, other, index)?);
    Ok(links.is_some_and(|(one, other)| !one.matches(other)))
}

/// Returns the last entry before the first two objects of a timeline that have different entries
/// at one index. The objects are in the order of their first entries. It reads only those that
/// overlap an earlier one, and for which `is_new` returns true.
///
/// # Errors
/// The bucket fails.
pub fn fork(
    bucket: &Bucket,
    objects: &[Stored],
    mut is_new: impl FnMut(Name) -> bool,
) -> io::Result<Option<Index>> {
    let mut names = logs(objects).filter(|name| !name.is_marker() && !name.is_span());
    let mut cached = None;
    let Some(mut furthest) = names.next() else { return Ok(None) };
    for name in names {
        if name.after() < furthest.last && name.pause_ms().or(furthest.pause_ms()).is_some() {
            let pair = if furthest.pause_ms().is_some() { [furthest, name] } else { [name, furthest] };
            if contradicts_pack(bucket, pair, &mut cached, &mut is_new)? {
                return Ok(Some(furthest.after()));
            }
        } else if name.after() < furthest.last && is_new(name) {
            let logs = if_whole(read_log(bucket, &furthest))?.zip(if_whole(read_log(bucket, &name))?);
            let mut common = name.after()..=name.last.min(furthest.last);
            if logs.is_some_and(|(one, other)| {
                common.any(|index| {
                    one.link_at(index).zip(other.link_at(index)).is_some_and(|(a, b)| !a.matches(b))
                })
            }) {
                return Ok(Some(furthest.after()));
            }
        }
        if name.last > furthest.last {
            furthest = name;
        }
    }
    Ok(None)
}

/// Whether a pack and an object that overlaps it differ in their last common entry. `cached` keeps
/// the pack, because all of its own objects overlap it until they are removed.
fn contradicts_pack(
    bucket: &Bucket,
    [pack, other]: [Name; 2],
    cached: &mut Option<(Name, Fetched)>,
    is_new: &mut dyn FnMut(Name) -> bool,
) -> io::Result<bool> {
    let read = |name| if_whole(fetch(bucket, &Stored { name, bytes: 0 })).map(Option::unwrap_or_default);
    let (_, own) = match cached {
        Some(entry) if entry.0 == pack => entry,
        _ => cached.insert((pack, read(pack)?)),
    };
    if own.names().any(|name| name == other) || !is_new(other) {
        return Ok(false);
    }
    let index = pack.last.min(other.last);
    Ok(own.link_at(index).zip(read(other)?.link_at(index)).is_some_and(|(one, other)| !one.matches(other)))
}

/// The problem of an archive with rivals, and its remedy.
pub fn explain([one, other]: [Timeline; 2]) -> String {
    format!(
        "a node and a copy of it have written the timelines {} and {} at the same time. Stop the copy, find its \
         timeline with `kvctl archive list`, and remove that with `kvctl archive prune --timeline ID`",
        one.id(),
        other.id()
    )
}

/// The newest log object of a timeline.
pub fn end_of(objects: &[Stored]) -> Option<Name> {
    logs(objects).max_by_key(|name| (name.last, name.time_ms))
}

fn logs(objects: &[Stored]) -> impl Iterator<Item = Name> {
    objects.iter().map(|object| object.name).filter(|name| name.kind != Kind::Base)
}

fn link_at(bucket: &Bucket, objects: &[Stored], index: Index) -> io::Result<Option<Link>> {
    let has_it =
        |it: &Stored| it.name.kind != Kind::Base && (it.name.after()..=it.name.last).contains(&index);
    let mut found = objects.iter().copied().filter(has_it).flat_map(|it| members(bucket, it));
    let Some(object) = found.find(|it| it.as_ref().map_or(true, has_it)) else { return Ok(None) };
    Ok(if_whole(fetch(bucket, &object?))?.and_then(|fetched| fetched.link_at(index)))
}
