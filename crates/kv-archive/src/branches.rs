//! The histories that copies of a node have written. A copy has the cluster ID of its original, so
//! its objects lie among those of the original, and nothing says which node is the copy.
//!
//! ```text
//!   rivals   timeline 1   ───────────────►        a fork   timeline 1   ───────┬───────►
//!            timeline 2          ────────►                                     └───────►
//! ```
//!
//! Two members of one cluster may overlap in the same ways, but their entries are equal.
//!
//! The writers of a fork leave it for a branch each, but one may fail before that. So the timeline
//! is a rival of its branches while the fork is *open*, which is until an operator resolves it.
//!
//! Two copies that upload as many entries in the same millisecond use one name, so one object
//! replaces the other. That leaves no overlap, and only the [`Seams`] show it.

use std::collections::BTreeMap;
use std::io;

use raft_core::core::{Index, Term};

use crate::bucket::Bucket;
use crate::catalog::{Shard, Stored};
use crate::format::{Kind, Link, Name, Timeline};
use crate::objects::{Fetched, check_with, fetch, if_whole, members, read_log};

/// Two writers of one history date the same entry no further apart than this.
const DISAGREEMENT_MS: u64 = 5000;

/// The most objects before an overlap in which a fork is sought.
const MAX_HIDDEN: usize = 16;

/// The links with which some objects of a timeline begin and end.
pub struct Seams {
    starts: BTreeMap<Index, Link>,
    ends: Vec<(Index, Link)>,
}

impl Seams {
    /// Begins with the link from which the writer goes on.
    pub fn leading_to(last: Index, link: Link) -> Seams {
        Seams { starts: BTreeMap::from([(last, link)]), ends: Vec::new() }
    }

    /// Verifies an object, and notes its links.
    ///
    /// # Errors
    /// Those of [`check`](crate::objects::check).
    pub fn check(&mut self, bucket: &Bucket, object: &Stored) -> io::Result<()> {
        check_with(bucket, object, &mut |name, log| {
            let link = |index| log.link_at(index).expect("a log object has the entries of its name");
            self.starts.entry(name.after()).or_insert(link(name.after()));
            self.ends.push((name.last, link(name.last)));
        })
    }

    /// Returns the last entries of the objects that another history continues.
    pub fn disputed(mut self) -> Vec<(Index, Link)> {
        self.starts.retain(|_, link| *link != Link::default());
        self.ends.retain(|(index, end)| self.starts.get(index).is_some_and(|start| !start.matches(*end)));
        self.ends
    }
}

/// Returns the pairs of timelines that one Raft group has written at the same time, with different
/// entries. After them come those of an open fork and a later timeline.
///
/// # Errors
/// The bucket fails.
pub fn rivals(bucket: &Bucket, shard: &Shard) -> io::Result<Vec<[Timeline; 2]>> {
    let ends = Vec::from_iter(shard.timelines().filter_map(end_of));
    let mut found = Vec::new();
    let mut forked = Vec::new();
    for (position, one) in ends.iter().enumerate() {
        let later = ends[position + 1..].iter().filter(|it| it.timeline.home() == one.timeline.home());
        let later = Vec::from_iter(later);
        let has_fork = !later.is_empty() && fork(bucket, shard.objects_of(one.timeline), |_| true)?.is_some();
        let pairs = if has_fork { &mut forked } else { &mut found };
        for other in later {
            let pair = [one.timeline, other.timeline];
            let overlaps = pair[0].began_ms.max(pair[1].began_ms) < one.time_ms.min(other.time_ms);
            if (has_fork || (overlaps && differ(bucket, shard, pair)?)) && !is_resolved(bucket, one.timeline)?
            {
                pairs.push(pair);
            }
        }
    }
    found.append(&mut forked);
    Ok(found)
}

/// Whether an operator has resolved the fork in a timeline.
///
/// # Errors
/// The bucket fails.
pub fn is_resolved(bucket: &Bucket, timeline: Timeline) -> io::Result<bool> {
    Ok(!bucket.list_after(&timeline.resolution_note(), "", 1)?.is_empty())
}

/// Returns the timelines in which the writers of a fork may have gone on alone. If they begin their
/// branches in the same millisecond, that is one more timeline with a fork.
fn successors(shard: &Shard, forked: Timeline) -> impl Iterator<Item = Timeline> {
    let all = shard.timelines().map(|objects| objects[0].name.timeline);
    let unforked = all.filter(|own| shard.forks.iter().all(|(it, _)| it != own));
    unforked.filter(move |it| it.home() == forked.home() && it.began_ms > forked.began_ms)
}

/// Records that an operator trusts the successors of a fork. It may be repeated.
///
/// # Errors
/// The timeline has no fork or no successor, its successors are rivals, or the bucket fails.
pub fn resolve(bucket: &Bucket, shard: &Shard, forked: Timeline) -> Result<(), String> {
    let id = forked.id();
    let later = Vec::from_iter(successors(shard, forked));
    if shard.forks.iter().all(|(it, _)| *it != forked) {
        return Err(format!("timeline {id} has no fork. `kvctl archive verify` names those that have one"));
    } else if shard.objects.iter().all(|it| it.name.timeline.began_ms <= forked.began_ms) {
        return Err(format!("no timeline follows {id}. Start the original node first"));
    } else if let Some(pair) = shard.rivals.iter().find(|[one, _]| later.contains(one)) {
        return Err(explain(*pair));
    }
    bucket.put(&forked.resolution_note(), b"").map_err(|error| error.to_string())
}

/// Resolves the fork before a timeline that an operator is about to remove, if that is a choice:
/// other successors remain, and none can have its history. They stay its rivals until it is gone.
/// Returns them if it has resolved a fork.
///
/// # Errors
/// The bucket fails.
pub fn note_discard(bucket: &Bucket, shard: &Shard, timeline: Timeline) -> io::Result<Vec<Timeline>> {
    let mut trusted = Vec::new();
    let is_rival = |other| shard.rivals.iter().any(|pair| pair.contains(&timeline) && pair.contains(&other));
    let is_earlier = |forked: &Timeline| {
        shard.ranges.iter().all(|it| it.timeline() != *forked || it.until_ms <= timeline.began_ms)
    };
    for forked in shard.open_forks.iter().copied().filter(is_earlier) {
        let (removed, kept): (Vec<_>, Vec<_>) = successors(shard, forked).partition(|it| *it == timeline);
        if !removed.is_empty() && !kept.is_empty() && kept.iter().copied().all(is_rival) {
            bucket.put(&forked.resolution_note(), b"")?;
            trusted = kept;
        }
    }
    Ok(trusted)
}

/// Whether a timeline has an open fork, or is all that follows one. The original's writes may then
/// be nowhere else.
pub fn is_irreplaceable(shard: &Shard, timeline: Timeline) -> bool {
    shard.open_forks.iter().any(|it| *it == timeline || successors(shard, *it).eq([timeline]))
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

/// If two objects of a timeline have different entries at one index, returns an entry up to which
/// the timeline has one history. The objects are in the order of their first entries. It compares
/// only those that overlap an earlier one, and for which `is_new` returns true.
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
            let conflict = |index| {
                let (one, other) = logs.as_ref()?;
                one.link_at(index).zip(other.link_at(index)).filter(|(one, other)| !one.matches(*other))
            };
            if let Some((one, other)) = conflict(name.after()) {
                return hidden_fork(bucket, objects, name.after(), one.term.min(other.term)).map(Some);
            }
            if (name.after()..=name.last.min(furthest.last)).any(|index| conflict(index).is_some()) {
                return Ok(Some(furthest.after()));
            }
        }
        if name.last > furthest.last {
            furthest = name;
        }
    }
    Ok(None)
}

/// Returns an entry before a fork whose first objects were replaced or lost: the histories already
/// differ at `index`. A copy begins a term when it starts, so they agree before `term`, which is
/// the earlier of their terms there.
fn hidden_fork(bucket: &Bucket, objects: &[Stored], index: Index, term: Term) -> io::Result<Index> {
    let is_earlier = |it: &Stored| it.name.after() < index.min(it.name.last);
    let listed = objects.iter().rev().copied().filter(is_earlier);
    let earlier = listed.flat_map(|it| Vec::from_iter(members(bucket, it)).into_iter().rev());
    let mut common = index.saturating_sub(1);
    for object in earlier.filter(|it| it.as_ref().map_or(true, is_earlier)).take(MAX_HIDDEN) {
        let object = object?;
        // Its objects were old, and audited, when they were packed.
        if matches!(object.name.kind, Kind::Pack { .. }) {
            break;
        }
        common = object.name.after();
        let link = if_whole(fetch(bucket, &object))?.and_then(|fetched| fetched.link_at(common));
        if link.is_some_and(|link| link.term < term) {
            break;
        }
    }
    Ok(common)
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
        "a node and a copy of it have written the timelines {} and {}. Stop the copy, find its \
         timeline with `kvctl archive list`, and remove that with `kvctl archive prune --timeline ID`. If it has none \
         of its own, `kvctl archive verify` says what to do",
        one.id(),
        other.id()
    )
}

/// The problem of an open fork after the entry `index`, and its remedy.
pub(crate) fn explain_fork(timeline: Timeline, index: Index) -> String {
    let id = timeline.id();
    format!(
        "a node and a copy of it have both continued timeline {id} after revision {index}. Keep it, and remove the \
         later timelines of the copy. When only those of the original remain, run `kvctl archive prune --resolve {id}`"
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
