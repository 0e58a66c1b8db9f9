//! `Locator`: finds the one state of a shard that a time or a revision selects. If there are
//! several, the error names them, each with the argument that chooses it.
//!
//! A restore does not guess, because an archive cannot show which of two clocks was wrong, or which
//! of two nodes is a copy. The writer leaves the evidence in the names of its objects.

use std::io;

use raft_core::core::{Entry, Index};

use crate::ahead::Ahead;
use crate::branches::{differ, is_resolved};
use crate::bucket::Bucket;
use crate::catalog::{Range, Shard, Stored, range_of};
use crate::clock::{Crossing, Reading, Source};
use crate::format::{Log, Timeline, is_damage, sets_back, time_of};
use crate::history::{LogTime, changes_data, has_source_after, shown};
use crate::logs::Logs;
use crate::objects::{fetch, if_whole, members, missing, or_packed};

/// The longest delay from an entry's time to its commit, unless the time of the log stands still.
const COMMIT_TIME_MS: u64 = 60_000;

/// How long a node may have served before it begins a timeline beside its copy's.
const START_TIME_MS: u64 = 10_000;

pub struct Locator<'a> {
    pub(crate) bucket: &'a Bucket,
    pub(crate) shard: &'a Shard,
    /// Whether messages name the shard.
    pub(crate) is_sharded: bool,
    /// If the shard has some of these, its other timelines do not count.
    pub(crate) timelines: &'a [Timeline],
}

/// A state that can be restored.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Point<'a> {
    pub(crate) range: &'a Range,
    /// Its last entry.
    pub(crate) revision: Index,
}

/// What a time may mean at one [`Crossing`].
#[derive(Default)]
struct Candidates {
    revisions: Vec<Index>,
    /// Whether they differ because entries have no times.
    is_undated: bool,
}

impl Point<'_> {
    /// About how many bytes its replay reads.
    pub(crate) fn bytes(self) -> u64 {
        let Some(base) = self.range.bases.iter().rfind(|base| base.name.last <= self.revision) else {
            return 0;
        };
        let share = |Stored { name, bytes }: &Stored| {
            let wanted = name.last.min(self.revision).saturating_sub(name.after().max(base.name.last));
            (u128::from(*bytes) * u128::from(wanted) / u128::from(name.last - name.after()).max(1)) as u64
        };
        base.bytes + self.range.logs_after(base.name.last).map(share).sum::<u64>()
    }
}

impl<'a> Locator<'a> {
    /// Returns the state after an entry.
    ///
    /// # Errors
    /// No history or several histories have that revision, or the bucket fails.
    pub(crate) fn at_revision(&self, revision: Index) -> Result<Point<'a>, String> {
        let found = self.all().filter(|range| (range.bases[0].name.last..=range.last).contains(&revision));
        let Some(range) = self.of_one_history(found.collect(), &format!("revision {revision}"))?.pop() else {
            let spans = self.all().map(|it| format!("{} to {}", it.bases[0].name.last, it.last));
            let spans = Vec::from_iter(spans).join(", ");
            let (whose, forks) = (self.whose(), self.forks());
            return Err(format!(
                "the archive{whose} has no revision {revision}, but the revisions {spans}{forks}"
            ));
        };
        let is_disputed = |[one, other]: &[Timeline; 2]| {
            *other == range.timeline()
                && self.shard.forks.iter().any(|(it, index)| it == one && *index < revision)
        };
        if self.rivals().any(is_disputed) {
            return Err(self.choose(&format!("revision {revision}"), [range].into_iter()));
        }
        Ok(Point { range, revision })
    }

    /// Returns the state after the last archived entry.
    ///
    /// # Errors
    /// Several histories have a last entry, later entries cannot be restored, or the bucket fails.
    pub(crate) fn latest(&self) -> Result<Point<'a>, String> {
        let newest = self.all().max_by_key(|range| (range.timeline().began_ms, range.last));
        let mut range = newest.ok_or_else(|| format!("the archive{} has no complete base", self.whose()))?;
        self.check_rivals(u64::MAX, "a last write")?;
        let others = self.ranges().filter(|it| it.timeline() != range.timeline());
        if let Some(longer) = others.max_by_key(|it| it.until_ms).filter(|it| it.until_ms > range.until_ms) {
            self.of_one_history(vec![longer, range], "a last write")?;
            range = if longer.last >= range.last { longer } else { range };
        }
        if let Some(stranded_ms) = self.shard.stranded_after(range, |timeline| self.counts(timeline)) {
            return Err(format!(
                "the archive{} has writes until {} that cannot be restored, because an object or a base is missing{}. \
                 To accept their loss and restore the state of {}, add {}",
                self.whose(),
                shown(stranded_ms),
                self.forks(),
                shown(range.until_ms),
                self.arguments(Point { range, revision: range.last })
            ));
        }
        Ok(Point { range, revision: range.last })
    }

    /// Checks that the history of the latest state has all archived writes of its Raft group. An
    /// archive that fails this is whole, but only an operator knows which history counts.
    ///
    /// # Errors
    /// A copy of a node, or an older data directory, has begun a branch.
    pub fn check_branches(&self) -> Result<(), String> {
        let timelines = || self.all().map(Range::timeline);
        let Some(newest) = timelines().max_by_key(|it| it.began_ms) else { return Ok(()) };
        let own = || timelines().filter(|it| it.group == newest.group);
        // A resolved fork explains the branch that follows it.
        let hides_writes = |branch: Timeline| {
            let before = own().filter(|it| it.began_ms < branch.began_ms).max_by_key(|it| it.began_ms);
            before.is_some_and(|it| !is_resolved(self.bucket, it).unwrap_or(false))
        };
        if own().filter(|it| self.shard.branches.contains(it)).any(hides_writes) {
            return Err(
                self.choose("a last write", self.all().filter(|it| it.timeline().group == newest.group))
            );
        }
        Ok(())
    }

    /// Returns the state after the entries of a millisecond.
    ///
    /// # Errors
    /// The time selects no state or several, or an object of that time cannot be read.
    pub(crate) fn at_time(&self, time_ms: u64) -> Result<Point<'a>, String> {
        self.with_writes_in_flight(self.acknowledged_at(time_ms)?, time_ms)
    }

    /// As [`Locator::at_time`], but at the end of a timeline it may lack the writes in flight.
    pub(crate) fn acknowledged_at(&self, time_ms: u64) -> Result<Point<'a>, String> {
        let time = shown(time_ms);
        let what = format!("the moment {time}");
        self.check_rivals(time_ms, &what)?;
        let mut crossings = Vec::new();
        for range in self.ranges() {
            crossings.push((range, self.crossings(range, time_ms).map_err(|error| error.to_string())?));
        }
        let found = crossings.iter().filter(|(_, all)| !all.is_empty()).map(|(range, _)| *range);
        let mut points: Vec<Point<'a>> = Vec::new();
        let mut undated = None;
        for range in self.of_one_history(found.collect(), &what)? {
            for &crossing in
                crossings.iter().filter(|(it, _)| std::ptr::eq(*it, range)).flat_map(|(_, all)| all)
            {
                let Candidates { revisions, is_undated } = self.search(range, &crossing)?;
                points.extend(revisions.into_iter().map(|revision| Point { range, revision }));
                undated = undated.or(is_undated.then_some(crossing));
            }
        }
        points.dedup_by_key(|point| point.revision);
        let is_unique = points.len() == 1;
        points.retain(|point| point.revision >= point.range.bases[0].name.last);
        let choices = || Vec::from_iter(points.iter().map(|point| self.arguments(*point))).join(" or ");
        match (&points[..], undated) {
            ([], _) => Err(self.nearest(time_ms)),
            ([only], _) if is_unique => Ok(*only),
            (_, Some(Crossing { before, after, .. })) => Err(format!(
                "{time} selects no single state of the archive{}: the store followed Redis, and its writes between {} \
                 and {} have no times. Choose the state before or after them with {}",
                self.whose(),
                shown(before.time_ms),
                shown(after.time_ms),
                choices()
            )),
            (_, None) => Err(format!(
                "{time} selects no single state of the archive{}: the clock of the cluster was set back, so it was \
                 wrong for the earlier or for the later state. Choose with {}",
                self.whose(),
                choices()
            )),
        }
    }

    /// The arguments of `kvctl restore` that select a state.
    pub(crate) fn arguments(&self, Point { range, revision }: Point<'_>) -> String {
        let timeline = range.timeline();
        let shard = if self.is_sharded { format!("{}:", timeline.shard) } else { String::new() };
        let has_it = |it: &&Range| (it.bases[0].name.last..=it.last).contains(&revision);
        let is_alone = self.shard.ranges.iter().chain(&self.shard.lone_bases).filter(has_it).count() == 1;
        let choice = if is_alone { String::new() } else { format!(" --timeline {}", timeline.id()) };
        format!("--at-revision {shard}{revision}{choice}")
    }

    /// Searches the entries of `range` from `last` backwards, until `find` returns something.
    ///
    /// # Errors
    /// An object cannot be read.
    pub(crate) fn find_back<T>(
        &self,
        range: &Range,
        last: Index,
        mut find: impl FnMut(&Entry) -> Option<T>,
    ) -> Result<Option<T>, String> {
        let listed = Vec::from_iter(range.logs_after(0).filter(|it| it.name.after() < last));
        let objects = listed
            .into_iter()
            .rev()
            .flat_map(|it| Vec::from_iter(members(self.bucket, *it)).into_iter().rev());
        let is_needless = |it: &Stored| it.name.is_marker() || it.name.after() >= last;
        let search = || {
            let mut next = last;
            for item in
                Ahead::new(self.bucket, objects.filter(|it| !it.as_ref().is_ok_and(is_needless)), fetch)
            {
                let (Stored { name, .. }, fetched) = item?;
                if name.after() >= next {
                    continue;
                }
                let fetched = match name.last >= next {
                    true => fetched,
                    false => Err(missing(name.timeline, next)),
                };
                for (name, object) in
                    or_packed(self.bucket, name.timeline, next - 1, fetched)?.parts.iter().rev()
                {
                    let log = Log::read(name, object)?;
                    let found =
                        log.entries.iter().rev().filter(|entry| entry.id.index <= next).find_map(&mut find);
                    if found.is_some() {
                        return Ok(found);
                    }
                    next = next.min(name.after());
                }
            }
            io::Result::Ok(None)
        };
        search().map_err(|error| error.to_string())
    }

    /// Returns the crossings of a time, by the single log objects in the spans and packs around it.
    fn crossings(&self, range: &Range, time_ms: u64) -> io::Result<Vec<Crossing>> {
        // A span may have packs.
        let logs = self.opened(&self.opened(&range.logs, time_ms)?, time_ms)?;
        Ok(range_of(range.bases.clone(), logs, range.last).crossings(time_ms))
    }

    /// Replaces the spans and packs around a time by their objects, unless their end is lost.
    fn opened(&self, logs: &[Stored], time_ms: u64) -> io::Result<Vec<Stored>> {
        let mut all: Vec<Stored> = Vec::new();
        for (at, object) in logs.iter().enumerate() {
            let name = object.name;
            let before = logs[..at].iter().rfind(|it| it.name.last <= name.after() && !it.name.is_skipped());
            let next = logs[at + 1..].iter().find(|it| it.name.after() >= name.last).unwrap_or(object);
            let times = before.map_or(0, |it| it.name.time_ms)..=name.time_ms.max(next.name.time_ms);
            let inside: Vec<Stored> =
                if name.pause_ms().is_none() || name.is_skipped() || !times.contains(&time_ms) {
                    Vec::new()
                } else if name.is_span() {
                    members(self.bucket, *object).collect::<io::Result<_>>()?
                } else {
                    if_whole(fetch(self.bucket, object))?
                        .unwrap_or_default()
                        .names()
                        .map(|name| Stored { name, bytes: 0 })
                        .collect()
                };
            if inside.iter().any(|it| it.name.last >= name.last) {
                // A skipped span has the time of the next object, or it would look like a set-back.
                if let Some(skipped) = all.last_mut().filter(|it| it.name.is_skipped()) {
                    skipped.name.time_ms = inside[0].name.time_ms;
                }
                all.extend(inside)
            } else {
                all.push(*object)
            }
        }
        Ok(all)
    }

    /// Reads the entries at a crossing. An entry may be committed long after its time, so the
    /// search ends only with an entry that is known to be later.
    fn search(&self, range: &Range, crossing: &Crossing) -> Result<Candidates, String> {
        let mut found = Candidates::default();
        let mut last = crossing.before.last;
        let mut time = None;
        let mut is_past = false;
        let mut logs = Logs::new(self.bucket, range, last, crossing.end);
        while let Some(read) = logs.read().transpose() {
            let (_, log) = match read {
                Err(error) if is_damage(&error) && last >= crossing.after.last => break,
                log => log.map_err(|error| range.explain(last, &error))?,
            };
            let wanted = last + 1..=crossing.end;
            let entries = Vec::from_iter(log.entries.iter().filter(|entry| wanted.contains(&entry.id.index)));
            let time = time.get_or_insert_with(|| self.time_before(range, crossing.before, &entries));
            for entry in entries {
                let own = time.pass(entry);
                let is_late =
                    own.time_ms > Some(crossing.time_ms) || (own.is_frozen && last >= crossing.after.last);
                let is_undated = !is_late && own.is_frozen && !found.is_undated && changes_data(entry);
                if (is_late && !is_past) || is_undated {
                    found.revisions.push(last);
                }
                found.is_undated |= is_undated;
                is_past = is_late;
                last = entry.id.index;
            }
            if is_past {
                return Ok(found);
            }
        }
        found.revisions.push(last);
        Ok(found)
    }

    /// Continues a search that has reached the end of its range. Writes that were in flight when a
    /// timeline ended are only in the next one.
    fn with_writes_in_flight(&self, point: Point<'a>, time_ms: u64) -> Result<Point<'a>, String> {
        let Point { range: ended, revision: last } = point;
        let continues = |it: &&Range| {
            last == ended.last && it.from_ms > time_ms && (it.logs[0].name.after()..it.last).contains(&last)
        };
        for range in self.ranges().filter(continues) {
            let found = self.in_flight(ended, range, time_ms).map_err(|error| error.to_string())?;
            let Some(revision) = found else { continue };
            if revision >= range.bases[0].name.last {
                return self.with_writes_in_flight(Point { range, revision }, time_ms);
            }
            return Err(format!(
                "{} is in a gap of the archive{}: no base precedes the writes that were in flight then. \
                 {} restores every write that was acknowledged by then",
                shown(time_ms),
                self.whose(),
                self.arguments(point)
            ));
        }
        Ok(point)
    }

    /// Returns the last entry of `next` up to a time, if that adds writes to those of `ended`.
    fn in_flight(&self, ended: &Range, next: &Range, time_ms: u64) -> io::Result<Option<Index>> {
        if differ(self.bucket, self.shard, [ended.timeline(), next.timeline()])? {
            return Ok(None);
        }
        let before = Reading { last: ended.last, time_ms, source: Source::Entries };
        let mut last = ended.last;
        let mut has_writes = false;
        let mut time = None;
        let mut logs = Logs::new(self.bucket, next, last, next.last);
        'logs: while let Some((_, log)) = if_whole(logs.read())?.flatten() {
            let entries = Vec::from_iter(log.entries.iter().filter(|entry| entry.id.index > last));
            let time = time.get_or_insert_with(|| self.time_before(ended, before, &entries));
            for entry in entries {
                let own = time.pass(entry);
                if own.time_ms > Some(time_ms) || own.is_frozen || sets_back(entry) {
                    break 'logs;
                }
                has_writes = has_writes || changes_data(entry);
                last = entry.id.index;
            }
        }
        Ok(has_writes.then_some(last))
    }

    /// The time of the log at a reading, as far as the `entries` after it need it.
    fn time_before(&self, range: &Range, before: Reading, entries: &[&Entry]) -> LogTime {
        let first = entries.iter().find(|entry| changes_data(entry) || time_of(entry).is_some());
        let first_ms = first.and_then(|entry| time_of(entry));
        if first_ms > Some(before.time_ms) {
            return LogTime { time_ms: Some(before.time_ms), is_frozen: false };
        }
        // The time stands still since the last record of a source, unless it has changed since.
        let mut time_ms = None;
        let is_frozen = self.find_back(range, before.last, |entry| {
            let named = time_of(entry);
            time_ms = time_ms.or(named);
            let has_moved = named.is_some() && named != first_ms.or(time_ms);
            if has_moved { Some(false) } else { has_source_after(entry) }
        });
        let is_stale = first_ms.or(time_ms).is_none_or(|it| it + COMMIT_TIME_MS < before.time_ms);
        LogTime { time_ms, is_frozen: is_frozen.ok().flatten().unwrap_or(first.is_some() && is_stale) }
    }

    /// Fails if a node and its copy have both run before a time. The one that has outlived the
    /// other may be the copy.
    fn check_rivals(&self, time_ms: u64, what: &str) -> Result<(), String> {
        let has_begun = |it: &Timeline| it.began_ms <= time_ms.saturating_add(START_TIME_MS);
        let rivals = Vec::from_iter(self.rivals().filter(|pair| pair.iter().all(has_begun)).flatten());
        // Either node may have gone on in a later timeline.
        let ranges =
            self.all().filter(|range| rivals.iter().any(|it| it.began_ms <= range.timeline().began_ms));
        if rivals.is_empty() { Ok(()) } else { Err(self.choose(what, ranges)) }
    }

    /// Keeps the ranges of the timeline that has begun last, if all ranges are of one history.
    fn of_one_history(&self, mut ranges: Vec<&'a Range>, what: &str) -> Result<Vec<&'a Range>, String> {
        let Some(newest) = ranges.iter().map(|it| it.timeline()).max_by_key(|it| it.began_ms) else {
            return Ok(ranges);
        };
        for other in ranges.iter().map(|range| range.timeline()).filter(|other| *other != newest) {
            if differ(self.bucket, self.shard, [other, newest]).map_err(|error| error.to_string())? {
                return Err(self.choose(what, ranges.iter().copied()));
            }
        }
        ranges.retain(|range| range.timeline() == newest);
        Ok(ranges)
    }

    fn choose(&self, what: &str, ranges: impl Iterator<Item = &'a Range>) -> String {
        let line = |range: &Range| {
            let (from, until) = (shown(range.from_ms), shown(range.until_ms));
            let revisions = format!("revisions {} to {}", range.bases[0].name.last, range.last);
            format!("\n  --timeline {}  {from} to {until}, {revisions}", range.timeline().id())
        };
        format!(
            "several timelines of the archive{} may have {what}, as when a copy of a node has run. Choose one:{}",
            self.whose(),
            String::from_iter(ranges.map(line))
        )
    }

    /// Explains that no range has a time, and names the nearest moments.
    fn nearest(&self, time_ms: u64) -> String {
        let before = self.ranges().map(|range| range.until_ms).filter(|until| *until < time_ms).max();
        let after = self.ranges().map(|range| range.from_ms).filter(|from| *from > time_ms).min();
        let (time, whose) = (shown(time_ms), self.whose());
        let advice =
            |last| format!(". To take the last state of only this shard, add {}", self.arguments(last));
        let lack = match (before.map(shown), after.map(shown)) {
            (Some(before), None) if self.shard.stranded_until().is_some() => format!(
                "is in a gap of the archive{whose}: an object or a base is missing. The nearest moment is {before}"
            ),
            (Some(before), Some(after)) => {
                format!("is in a gap of the archive{whose}. The nearest moments are {before} and {after}")
            }
            (None, Some(after)) => format!("is before the archive{whose}. Its first moment is {after}"),
            (Some(before), None) => format!(
                "is after the end of the archive{whose}. Its last moment is {before}, and --at latest restores it{}",
                self.latest().ok().filter(|_| self.is_sharded).map(advice).unwrap_or_default()
            ),
            (None, None) => format!("is in no range of the archive{whose}"),
        };
        let lone = self.all().filter(|range| range.logs.is_empty());
        let lone = lone.min_by_key(|base| base.until_ms.abs_diff(time_ms)).map(|range| {
            let arguments = self.arguments(Point { range, revision: range.last });
            format!(
                ". {arguments} restores a base from before {}, whose log is missing",
                shown(range.until_ms)
            )
        });
        format!("{time} {lack}{}{}", self.forks(), lone.unwrap_or_default())
    }

    fn forks(&self) -> String {
        let text = |(timeline, index): &(Timeline, Index)| {
            format!(
                ". A node and a copy of it have both continued timeline {} after revision {index}",
                timeline.id()
            )
        };
        self.shard.forks.iter().map(text).collect()
    }

    fn counts(&self, timeline: Timeline) -> bool {
        self.timelines.contains(&timeline) || self.timelines.iter().all(|it| it.shard != timeline.shard)
    }

    fn ranges(&self) -> impl Iterator<Item = &'a Range> {
        self.shard.ranges.iter().filter(move |range| self.counts(range.timeline()))
    }

    /// The ranges, and the bases without a log.
    fn all(&self) -> impl Iterator<Item = &'a Range> {
        self.shard.lone_bases.iter().filter(move |base| self.counts(base.timeline())).chain(self.ranges())
    }

    fn rivals(&self) -> impl Iterator<Item = &'a [Timeline; 2]> {
        self.shard.rivals.iter().filter(move |pair| pair.iter().all(|timeline| self.counts(*timeline)))
    }

    fn whose(&self) -> String {
        let named = self.shard.objects.first().filter(|_| self.is_sharded);
        named.map(|object| format!(" of shard {}", object.name.timeline.shard)).unwrap_or_default()
    }
}
