//! Lists an archive of any size. One *span* stands for many consecutive log objects, which are
//! [listed again](crate::objects::members) if they are read.
//!
//! ```text
//!   objects   base ─ log ─ log ─ … ─ log ─ base ─ log ─ … ─ log ─ flush ─ log ─ … ─ log ─ log
//!   Whole     base ─ log ─────── span ──── base ─ log ─── span ── flush ──── span ─ log ─ log
//!   Moment    base ─ log ─ span, skipped ─ base ─ log ─── span ── flush ──── span ─ log ─ log
//! ```
//!
//! A skipped span was never listed. It counts as whole, and a replay through it checks that.
//!
//! | who | lists |
//! |---|---|
//! | `restore --at latest`, and a node that starts | the bases, and the log after the newest base of each timeline |
//! | `restore` of another moment | also the log from the second base before it to the second after it, and at least a day after it; all, if the times of the bases are out of order |
//! | `archive list`, `verify`, `prune`, and the writer once an hour | all objects, with one request for each 1,000; they keep a few names of each 1,000 in memory |
//!
//! With `--cluster`, no other cluster is listed. `kvctl` has 64 requests in flight, and reads about
//! 64 MiB ahead. It retries for minutes. It shows its progress each second on a terminal, and else
//! every ten seconds.

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;

use kv_protocol::slots::ShardId;
use raft_core::core::Index;

use crate::bucket::Bucket;
use crate::catalog::{Catalog, Stored};
use crate::format::{Kind, Name, Timeline};
use crate::objects::list_from;
use crate::pack::{self, follows};

/// The memory of a name in a page.
const NAME_BYTES: usize = 256;

/// After a larger set-back of the clock, the writer uploads a base whose time is out of order.
const SET_BACK_MS: u64 = 86_400_000;

/// Which log objects are listed. All timelines and bases are, and a short log is listed whole.
#[derive(Clone, Debug)]
pub enum Scope {
    Whole,
    /// The log objects after the newest base, and those that a time and the revisions need.
    Moment {
        time_ms: Option<u64>,
        revisions: BTreeMap<ShardId, Index>,
    },
}

impl Scope {
    pub const LATEST: Scope = Scope::Moment { time_ms: None, revisions: BTreeMap::new() };

    /// The entries whose objects are wanted, in a timeline with these bases.
    #[expect(clippy::single_range_in_vec_init, reason = "the elements are ranges")]
    fn windows(&self, bases: &[Name]) -> Vec<RangeInclusive<Index>> {
        let (Scope::Moment { time_ms, revisions }, Some(newest)) = (self, bases.last()) else {
            return vec![0..=Index::MAX];
        };
        let of_time = |time_ms: u64| {
            if !bases.is_sorted_by_key(|base| base.time_ms) {
                return 0..=Index::MAX;
            }
            // One more base on each side shows whether the clock was set back near the time.
            let next = bases.partition_point(|base| base.time_ms <= time_ms);
            // A clock that was ahead may have dated several bases before it has shown the time.
            let end = bases.iter().skip(next + 1).find(|base| base.time_ms - time_ms > SET_BACK_MS);
            next.checked_sub(2).map_or(0, |it| bases[it].last)..=end.map_or(Index::MAX, |it| it.last)
        };
        let of_revision = |&revision: &Index| {
            bases.iter().rfind(|base| base.last <= revision).map_or(0, |base| base.last)..=revision
        };
        let windows = [time_ms.map(of_time), revisions.get(&newest.timeline.shard).map(of_revision)];
        windows.into_iter().flatten().chain([newest.last..=Index::MAX]).collect()
    }
}

/// Lists the objects below `prefix`. `report` gets the number of names in each page.
///
/// # Errors
/// The bucket fails.
pub fn list(
    bucket: &Bucket,
    prefix: &str,
    scope: &Scope,
    report: &mut dyn FnMut(usize),
) -> io::Result<Catalog> {
    let mut walk = Walk { page_objects: bucket.page_objects, ..Walk::default() };
    let mut branches = Vec::new();
    let mut after = String::new();
    loop {
        let page = bucket.list_after(prefix, &after, bucket.page_objects)?;
        let _charge = bucket.charge((page.len() + walk.objects.len()) * NAME_BYTES);
        report(page.len());
        page.iter().filter_map(Stored::of).for_each(|object| walk.add(object));
        branches.extend(page.iter().filter_map(|object| Timeline::of_branch_note(&object.name)));
        let Some(last) = page.get(bucket.page_objects - 1) else { break };
        let is_in_log = Name::parse(&last.name).is_some_and(|name| name.kind != Kind::Base);
        let skipped = if is_in_log { walk.skip(bucket, scope)? } else { None };
        after = skipped.unwrap_or_else(|| last.name.clone());
    }
    walk.end_run();
    Ok(Catalog::of(walk.objects, branches))
}

#[derive(Default)]
struct Walk {
    page_objects: usize,
    objects: Vec<Stored>,
    /// The timeline of the last object, its bases, and the highest entry of its log so far.
    timeline: Option<Timeline>,
    bases: Vec<Name>,
    reached: Index,
    /// The last log objects, of which each [`follows`] the one before.
    run: Vec<Stored>,
}

impl Walk {
    fn add(&mut self, object: Stored) {
        let name = object.name;
        if self.timeline != Some(name.timeline) {
            self.end_run();
            self.timeline = Some(name.timeline);
            self.bases.clear();
            self.reached = 0;
        }
        if name.kind == Kind::Base {
            self.bases.push(name);
            return self.objects.push(object);
        }
        // Replays and retention begin at a base, so no span reaches one.
        let next_base = self.bases.get(self.bases.partition_point(|base| base.last < name.after()));
        let continues = name.after() == self.reached
            && self.run.last().is_some_and(|before| follows(before.name, name))
            && next_base.is_none_or(|base| base.last > name.last);
        if !continues || self.run.len() == self.page_objects {
            self.end_run();
        }
        self.run.push(object);
        self.reached = self.reached.max(name.last);
    }

    /// Turns the middle of a long run into a span. Its ends show overlaps, and an idle shard.
    fn end_run(&mut self) {
        let mut inner = (1..self.run.len().saturating_sub(2)).filter(|at| !self.run[*at].name.is_marker());
        let ends = inner.next().zip(inner.next_back());
        if let Some((first, last)) = ends.filter(|(first, last)| last - first >= self.page_objects / 16) {
            let parts = &self.run[first..=last];
            let name = pack::name_of(self.run[first - 1].name, parts.iter().map(|it| it.name));
            let pause_ms = name.pause_ms().expect("a pack has one");
            let kind = Kind::Span { after: name.after(), pause_ms, objects: parts.len() as u32 };
            let span = Stored { name: Name { kind, ..name }, bytes: parts.iter().map(|it| it.bytes).sum() };
            self.run.splice(first..=last, [span]);
        }
        self.objects.append(&mut self.run);
    }

    /// Skips the log up to the next window, and returns the text after which the listing goes on.
    fn skip(&mut self, bucket: &Bucket, scope: &Scope) -> io::Result<Option<String>> {
        let windows = scope.windows(&self.bases);
        let wanted = windows.iter().filter(|it| *it.end() >= self.reached).map(|it| *it.start()).min();
        let Some((timeline, wanted)) = self.timeline.zip(wanted) else { return Ok(None) };
        // Names sort by their first entries, and that of the object with `wanted` is unknown.
        let mut distance: Index = 16;
        while let Some(from) = wanted.checked_sub(distance).filter(|from| *from > self.reached) {
            let next = list_from(bucket, timeline, from, 1)?.pop().map(|it| it.name);
            if let Some(next) =
                next.filter(|it| it.timeline == timeline && (self.reached + 1..wanted).contains(&it.after()))
            {
                self.end_run();
                let kind = Kind::Span { after: self.reached, pause_ms: 0, objects: 0 };
                self.reached = next.after();
                self.objects.push(Stored { name: Name { kind, last: self.reached, ..next }, bytes: 0 });
                return Ok(Some(timeline.before_log(self.reached)));
            }
            distance = distance.saturating_mul(16);
        }
        Ok(None)
    }
}
