//! The flushes in the archive of a cluster, and the arguments of a restore that undo each. The
//! [`Locator`](crate::locator::Locator) of a restore has checked these arguments.

use std::collections::BTreeMap;

use kv_process::sorting::SharedSort as _;
use kv_protocol::slots::ShardId;
use raft_core::core::Index;

use crate::catalog::Range;
use crate::format::{Timeline, time_of};
use crate::history::{Flush, LogTime};
use crate::locator::Point;
use crate::objects::read_log;
use crate::reader::{Event, Reader};

/// One command flushes all shards within this time.
const SPREAD_MS: u64 = 5000;

/// A flush of one shard.
#[derive(Clone, Debug)]
pub struct Found {
    pub timeline: Timeline,
    /// If its time is frozen, it has the time of its object, which is up to seconds later.
    pub flush: Flush,
}

/// Selects the state of all shards before a flush.
#[derive(Debug, Default)]
pub struct Undo {
    /// A time that selects the `revisions`, if there is one.
    pub time_ms: Option<u64>,
    pub revisions: BTreeMap<ShardId, Index>,
    /// The timelines that must be named, because the time and the revisions alone are ambiguous.
    pub timelines: Vec<Timeline>,
}

/// Returns the flushes that a restore can undo, by their times.
pub fn find(reader: &Reader, report: &mut dyn FnMut(Event)) -> Vec<(Found, Undo)> {
    let mut all: Vec<Found> = Vec::new();
    for range in reader.shards.values().flat_map(|shard| &shard.ranges) {
        all.extend(of_range(reader, range, report));
    }
    all.shared_sort_by_key(|found| (found.flush.time.time_ms, found.timeline.shard, found.flush.revision));
    // Two timelines may share their first entries.
    all.dedup_by(|one, other| one.timeline.group == other.timeline.group && one.flush == other.flush);
    all.iter().map(|found| (found.clone(), undo(reader, found, &all))).collect()
}

/// Reads only the objects that have flushes.
fn of_range(reader: &Reader, range: &Range, report: &mut dyn FnMut(Event)) -> Vec<Found> {
    let timeline = range.timeline();
    let locator = reader.locator(timeline.shard, &[]).expect("the shard has a range");
    let mut all = BTreeMap::new();
    for object in range.logs.iter().filter(|it| it.name.has_flush()) {
        let log = match read_log(&reader.bucket, &object.name) {
            Ok(log) => log,
            Err(error) => {
                report(Event::Damage(format!("{error}. Its flushes are not listed")));
                continue;
            }
        };
        for mut flush in Flush::among(&log.entries, LogTime::default()) {
            let earlier = || locator.find_back(range, flush.revision, time_of).ok().flatten();
            let own_ms = if flush.time.is_frozen { Some(object.name.time_ms) } else { flush.time.time_ms };
            flush.time.time_ms = own_ms.or_else(earlier);
            all.insert(flush.revision, Found { timeline, flush });
        }
    }
    all.into_values().filter(|found| found.flush.revision > range.bases[0].name.last).collect()
}

fn undo(reader: &Reader, own: &Found, all: &[Found]) -> Undo {
    let distance = |other: &Found| Some(own.flush.time.time_ms?.abs_diff(other.flush.time.time_ms?));
    let is_same_command = |other: &&Found| {
        other.flush.databases == own.flush.databases && distance(other).is_some_and(|it| it <= SPREAD_MS)
    };
    let of_shard = |&id: &ShardId| match id == own.timeline.shard {
        true => Some(own),
        false => all
            .iter()
            .filter(|it| it.timeline.shard == id)
            .filter(is_same_command)
            .min_by_key(|it| distance(it)),
    };
    let parts = Vec::from_iter(reader.shards.keys().filter_map(of_shard));
    let first_ms = parts.iter().map(|part| part.flush.time.time_ms).min().flatten();
    let before_ms = first_ms.and_then(|first_ms| first_ms.checked_sub(1));
    let mut undo = Undo { time_ms: before_ms, ..Undo::default() };
    for Found { timeline, flush } in parts {
        let revision = flush.revision - 1;
        let is_it =
            |point: Point<'_>| point.revision == revision && point.range.timeline().group == timeline.group;
        let selects = |timelines: &[Timeline]| {
            let Ok(locator) = reader.locator(timeline.shard, timelines) else { return (false, false) };
            let by_time =
                !flush.time.is_frozen && before_ms.is_some_and(|it| locator.at_time(it).is_ok_and(is_it));
            (locator.at_revision(revision).is_ok_and(is_it), by_time)
        };
        let (mut plain, chosen) = (selects(&[]), [*timeline]);
        if plain != (true, true) && selects(&chosen) > plain {
            plain = selects(&chosen);
            undo.timelines.push(*timeline);
        }
        undo.time_ms = undo.time_ms.filter(|_| plain.1);
        undo.revisions.insert(timeline.shard, revision);
    }
    for &id in reader.shards.keys() {
        if !undo.revisions.contains_key(&id)
            && let Some(point) =
                before_ms.and_then(|it| reader.locator(id, &[]).ok()?.acknowledged_at(it).ok())
        {
            undo.revisions.insert(id, point.revision);
        }
    }
    undo
}
