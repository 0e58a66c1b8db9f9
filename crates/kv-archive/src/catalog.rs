//! What a listing of an archive holds: clusters, their shards, and the moments that each shard can
//! restore. It is a pure function of the names and sizes of objects.
//!
//! ```text
//!   timeline 1   base ─ log ─ log ─ base ─ log ─ marker
//!   timeline 2                                              log ─ base ─ log ─ log
//!                ├─────────────── range ──────────────┤─── gap ──├──── range ────┤
//! ```
//!
//! Objects of two writers may overlap. The shards of a cluster at a moment are those whose states
//! have its slots then; a shard without a range at that moment may not have existed.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use kv_process::sorting::SharedSort as _;
use kv_protocol::slots::ShardId;
use raft_core::core::Index;

use crate::bucket::Object;
use crate::clock::{self, Crossing, Reading, Source};
use crate::format::{Kind, Name, Timeline, is_damage};
use crate::history::shown;

#[derive(Debug, Default)]
pub struct Catalog {
    /// By their IDs. A cluster that was recovered has a new one, unless it has shards. A shard has
    /// been a cluster of its own before it was added.
    pub clusters: BTreeMap<u64, BTreeMap<ShardId, Shard>>,
}

/// An object of the archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stored {
    pub name: Name,
    pub bytes: u64,
}

#[derive(Debug, Default)]
pub struct Shard {
    /// All of its objects, also those that belong to no range.
    pub objects: Vec<Stored>,
    /// In the order of their first moments.
    pub ranges: Vec<Range>,
    /// The bases that no log object reaches. Each has one revision, but no moment: its last entry
    /// may be much older than its name.
    pub lone_bases: Vec<Range>,
    /// The timelines that have a [note](Timeline::branch_note).
    pub(crate) branches: BTreeSet<Timeline>,
    /// What [`rivals`](crate::branches::rivals) has found, if it was asked.
    pub rivals: Vec<[Timeline; 2]>,
    /// The timelines whose ranges end at a [`fork`](crate::branches::fork).
    pub(crate) forks: Vec<(Timeline, Index)>,
    /// The forked timelines that have no [note](Timeline::resolution_note).
    pub(crate) open_forks: Vec<Timeline>,
}

/// Bases and log objects of one timeline, between which no entry is missing.
#[derive(Debug)]
pub struct Range {
    /// The first and the last moment that it can restore.
    pub from_ms: u64,
    pub until_ms: u64,
    /// Its last entry.
    pub last: Index,
    /// At least one, in the order of their entries.
    pub bases: Vec<Stored>,
    /// In the order of their first entries, with markers.
    pub logs: Vec<Stored>,
    /// The times of its objects, in the order of their last entries.
    pub(crate) readings: Vec<Reading>,
}

impl Stored {
    /// Returns `None` for a name that the format does not write.
    pub(crate) fn of(object: &Object) -> Option<Stored> {
        Some(Stored { name: Name::parse(&object.name)?, bytes: object.bytes })
    }
}

impl Catalog {
    /// `branches` are the timelines that have a [note](Timeline::branch_note).
    pub(crate) fn of(objects: Vec<Stored>, branches: Vec<Timeline>) -> Catalog {
        let mut catalog = Catalog::default();
        for object in objects {
            catalog.shard_of(object.name.timeline).objects.push(object);
        }
        for timeline in branches {
            catalog.shard_of(timeline).branches.insert(timeline);
        }
        for shards in catalog.clusters.values_mut() {
            shards.retain(|_, shard| !shard.objects.is_empty());
            shards.values_mut().for_each(Shard::arrange);
        }
        catalog.clusters.retain(|_, shards| !shards.is_empty());
        catalog
    }

    fn shard_of(&mut self, timeline: Timeline) -> &mut Shard {
        self.clusters.entry(timeline.cluster).or_default().entry(timeline.shard).or_default()
    }
}

impl Shard {
    /// Adds what the shard has archived under a former cluster ID.
    pub fn join(&mut self, former: Shard) {
        self.objects.extend(former.objects);
        self.branches.extend(former.branches);
        self.ranges.extend(former.ranges);
        self.lone_bases.extend(former.lone_bases);
        self.ranges.shared_sort_by_key(|range| range.from_ms);
    }

    /// Ends the ranges of a timeline with the entry `index`, after which it has two histories.
    pub(crate) fn end_at_fork(&mut self, timeline: Timeline, index: Index) {
        self.forks.push((timeline, index));
        self.arrange();
    }

    fn arrange(&mut self) {
        self.objects.shared_sort_by_key(|it| (it.name.timeline, it.name.after(), it.name));
        let is_common = |name: &Name| {
            let is_after = |index: Index| name.last > index || (name.last == index && name.is_marker());
            !self.forks.iter().any(|&(timeline, index)| timeline == name.timeline && is_after(index))
        };
        let ranges =
            self.timelines().flat_map(|objects| ranges_of(objects.iter().filter(|it| is_common(&it.name))));
        let (lone_bases, ranges) = ranges.partition(|range| range.logs.is_empty());
        self.lone_bases = lone_bases;
        self.ranges = ranges;
        self.ranges.shared_sort_by_key(|range| range.from_ms);
    }

    /// The periods between the ranges: the last moment before each, and the first one after it.
    pub fn gaps(&self) -> Vec<(u64, u64)> {
        let mut gaps = Vec::new();
        let mut until_ms = self.ranges.first().map_or(0, |range| range.until_ms);
        for range in &self.ranges {
            if range.from_ms > until_ms {
                gaps.push((until_ms, range.from_ms));
            }
            until_ms = until_ms.max(range.until_ms);
        }
        gaps
    }

    /// The time up to which entries are stored after the last range. They cannot be restored,
    /// because an object before them is missing, or because their base has not arrived.
    pub fn stranded_until(&self) -> Option<u64> {
        let newest = self.ranges.iter().max_by_key(|range| (range.timeline().began_ms, range.last))?;
        self.stranded_after(newest, |_| true)
    }

    /// Returns the time up to which entries that cannot be restored are stored after `range`, in
    /// the timelines that `counts` accepts.
    pub(crate) fn stranded_after(&self, range: &Range, counts: impl Fn(Timeline) -> bool) -> Option<u64> {
        let own = range.timeline();
        let is_later = |name: &Name| match name.timeline {
            other if other == own => name.last > range.last,
            other if other.group == own.group && !self.has_branch_between([own, other]) => {
                name.last > range.last && other.began_ms > own.began_ms
                    || name.time_ms > range.until_ms && !self.ranges.iter().any(|it| it.timeline() == other)
            }
            other => other.began_ms > own.began_ms,
        };
        let logs = self.objects.iter().map(|it| it.name).filter(|name| name.kind != Kind::Base);
        logs.filter(|name| counts(name.timeline) && is_later(name)).map(|name| name.time_ms).max()
    }

    /// Whether the later of two timelines of one group is known to lack entries of the earlier.
    pub fn has_branch_between(&self, [one, other]: [Timeline; 2]) -> bool {
        let (earlier, later) = (one.began_ms.min(other.began_ms), one.began_ms.max(other.began_ms));
        self.branches.iter().any(|it| it.group == one.group && earlier < it.began_ms && it.began_ms <= later)
    }

    /// The objects of each timeline, in the order of their first entries.
    pub fn timelines(&self) -> impl Iterator<Item = &[Stored]> {
        self.objects.chunk_by(|one, next| one.name.timeline == next.name.timeline)
    }

    pub fn objects_of(&self, timeline: Timeline) -> &[Stored] {
        self.timelines().find(|objects| objects[0].name.timeline == timeline).unwrap_or_default()
    }
}

impl Range {
    pub fn timeline(&self) -> Timeline {
        self.bases[0].name.timeline
    }

    /// Returns each crossing in the log that a time may mean.
    pub(crate) fn crossings(&self, time_ms: u64) -> Vec<Crossing> {
        let is_steady = clock::passes(&self.readings).nth(1).is_none();
        if is_steady && time_ms < self.from_ms {
            Vec::new()
        } else {
            clock::crossings(&self.readings, time_ms)
        }
    }

    /// Explains an error in the log object after entry `last`, and what can be restored without
    /// that object.
    pub(crate) fn explain(&self, last: Index, error: &io::Error) -> String {
        if !is_damage(error) {
            return error.to_string();
        }
        let mut others = Vec::new();
        if last >= self.bases[0].name.last {
            others.push(format!("revision {last} of this shard"));
            let before = self.readings.iter().rfind(|reading| reading.last <= last);
            others.extend(before.map(|reading| format!("the moments until {}", shown(reading.time_ms))));
        }
        let damaged = self.logs_after(last).next().map_or(last, |log| log.name.last);
        let next = self.bases.iter().find(|base| base.name.last >= damaged);
        others.extend(next.map(|base| format!("the moments from {} on", shown(base.name.time_ms))));
        if others.is_empty() {
            return error.to_string();
        }
        format!("{error}. These do not need it: {}", others.join("; "))
    }

    /// The log objects that have the entries after `index`, in order and without markers. Each may
    /// begin with entries of the one before: see [`Log::continuation`].
    ///
    /// [`Log::continuation`]: crate::format::Log::continuation
    pub fn logs_after(&self, mut index: Index) -> impl Iterator<Item = &Stored> {
        self.logs.iter().filter(move |log| {
            let adds_entries = log.name.last > index;
            index = index.max(log.name.last);
            adds_entries
        })
    }
}

/// Takes the objects of one timeline, in the order of their first entries. A lone base becomes a
/// range without log objects.
fn ranges_of<'a>(objects: impl Iterator<Item = &'a Stored>) -> Vec<Range> {
    let (mut bases, logs): (Vec<Stored>, Vec<Stored>) =
        objects.partition(|object| object.name.kind == Kind::Base);
    let mut runs: Vec<(Index, Vec<Stored>)> = Vec::new();
    for log in logs {
        match runs.last_mut().filter(|(last, _)| log.name.after() <= *last) {
            Some((last, logs)) => {
                *last = log.name.last.max(*last);
                logs.push(log);
            }
            None => runs.push((log.name.last, vec![log])),
        }
    }
    let mut ranges = Vec::new();
    for (last, logs) in runs {
        let indices = logs[0].name.after()..=last;
        let own;
        (own, bases) =
            bases.into_iter().partition::<Vec<Stored>, _>(|base| indices.contains(&base.name.last));
        if !own.is_empty() {
            ranges.push(range_of(own, logs, last));
        }
    }
    let lone = |base: Stored| {
        let Name { last, time_ms, .. } = base.name;
        Range {
            from_ms: time_ms,
            until_ms: time_ms,
            last,
            bases: vec![base],
            logs: Vec::new(),
            readings: Vec::new(),
        }
    };
    ranges.extend(bases.into_iter().map(lone));
    ranges
}

/// One of the `logs` must reach the first of the `bases`.
pub(crate) fn range_of(bases: Vec<Stored>, logs: Vec<Stored>, last: Index) -> Range {
    let reading = |name: Name| {
        let source = if name.is_marker() { Source::Marker } else { Source::Entries };
        let source = name.pause_ms().map_or(source, |pause_ms| Source::Several { pause_ms });
        Reading { last: name.last, time_ms: name.time_ms, source }
    };
    // Before 0.5.0, an object whose entries name no time may have the time 0.
    let is_dated = |it: &&Stored| it.name.time_ms > 0 || it.name.last == last;
    let mut readings = Vec::from_iter(logs.iter().filter(is_dated).map(|log| reading(log.name)));
    readings.shared_sort_by_key(|it| (it.last, it.time_ms, it.source == Source::Marker));
    date_overlaps(&mut readings, &logs);
    let base = bases[0].name;
    let first = readings.partition_point(|reading| reading.last < base.last);
    let is_between = base.time_ms < readings[first].time_ms
        && readings[..first].last().is_none_or(|before| before.time_ms <= base.time_ms);
    if is_between {
        readings.insert(first, Reading { source: Source::Base, ..reading(base) });
    }
    // The last entries decide: the clock may have been set back.
    let newest = clock::passes(&readings[first..]).next_back().expect("a log object reaches the base");
    let until_ms = clock::peak(newest);
    let from_ms = Some(readings[first].time_ms).filter(|it| *it <= until_ms).unwrap_or(newest[0].time_ms);
    Range { from_ms, until_ms, last, bases, logs, readings }
}

/// A writer without a leader dates an object by its entries, or by the newest object that it knows.
/// If it has missed the objects of another writer, that is no set-back: it gets their time.
fn date_overlaps(readings: &mut [Reading], logs: &[Stored]) {
    let falls = |from: &Reading, to: &Reading| to.time_ms.saturating_add(clock::TOLERANCE_MS) < from.time_ms;
    for at in 1..readings.len() {
        let (before, own) = (readings[at - 1], readings[at]);
        if own.source != Source::Entries || !falls(&before, &own) {
            continue;
        }
        let object = logs.iter().find(|it| (it.name.last, it.name.time_ms) == (own.last, own.time_ms));
        let after = object.map_or(own.last, |it| it.name.after());
        let newest = readings[..at].iter().rfind(|it| it.last <= after);
        // If two writers have uploaded up to the same entry, it may know only the earlier object.
        let known = newest.map(|newest| {
            let is_twin = |it: &&Reading| it.last == newest.last && it.source == Source::Entries;
            readings.iter().find(is_twin).filter(|_| newest.source == Source::Entries).unwrap_or(newest)
        });
        if known.is_none_or(|known| !falls(known, &own)) {
            let repeated = readings[at..].iter_mut().take_while(|it| it.time_ms == own.time_ms);
            repeated.for_each(|it| it.time_ms = before.time_ms);
        }
    }
}
