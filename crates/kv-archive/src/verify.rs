//! Reads all objects of a cluster, compares them with its [inventory](crate::inventory), and checks
//! that its latest moment can be restored.

use std::collections::BTreeMap;
use std::io;

use kv_protocol::slots::{ShardId, Slots};
use raft_core::core::Index;

use crate::ahead::Ahead;
use crate::branches;
use crate::bucket::Bucket;
use crate::catalog::{Shard, Stored};
use crate::format::{Kind, Link, Log, Name, is_damage};
use crate::history::shown;
use crate::inventory::Inventory;
use crate::objects::{Fetched, fetch, members, or_packed};
use crate::reader::{Event, Reader, foreign};
use crate::restore::{Goal, Time, restore};

/// The objects that were read.
#[derive(Clone, Copy, Debug, Default)]
pub struct Totals {
    pub objects: u64,
    pub bytes: u64,
}

/// Reports each problem as [`Event::Damage`], and adds to `totals`.
///
/// # Errors
/// The bucket fails.
pub fn verify(reader: &Reader, totals: &mut Totals, report: &mut dyn FnMut(Event)) -> io::Result<()> {
    let mut problems = Vec::from_iter(latest_problem(reader, report));
    let total =
        totals.bytes + reader.shards.values().flat_map(|it| &it.objects).map(|it| it.bytes).sum::<u64>();
    for (id, shard) in &reader.shards {
        let mut check = Check {
            reader,
            shard,
            totals,
            report,
            total,
            furthest: None,
            links: BTreeMap::new(),
            packed: 0,
            fork: None,
            has_damage: false,
        };
        shard.timelines().try_for_each(|objects| check.timeline(objects))?;
        let is_explained = check.has_damage || !shard.rivals.is_empty() || !shard.open_forks.is_empty();
        problems.extend(losses(*id, &Inventory::read(&reader.bucket, shard)?, is_explained)?);
        problems.extend(shard.rivals.iter().copied().map(branches::explain));
        if shard.ranges.is_empty() {
            let lack =
                if shard.lone_bases.is_empty() { "no complete base" } else { "bases, but not their log" };
            problems.push(format!("shard {id} of cluster {:016x} has {lack}", reader.cluster));
        }
    }
    problems.into_iter().for_each(|problem| report(Event::Damage(problem)));
    Ok(())
}

/// Returns what the inventory misses. If the shard has other problems, they may explain its gaps.
fn losses(id: ShardId, inventory: &Inventory<'_>, is_explained: bool) -> io::Result<Vec<String>> {
    let bases = inventory.lost_bases()?.into_iter();
    let mut losses =
        Vec::from_iter(bases.map(|base| format!("the base {base} is missing, and was not pruned")));
    if !is_explained {
        losses.extend(
            inventory.stranded_bases().map(|base| format!("the log after the base {base} is missing")),
        );
        let gap = |(from, until)| format!("shard {id} has a gap from {} to {}", shown(from), shown(until));
        losses.extend(inventory.open_gaps().into_iter().map(gap));
    }
    Ok(Vec::from_iter(
        losses.into_iter().map(|loss| format!("{loss}. `kvctl archive accept` accepts the loss")),
    ))
}

/// Only the states have the slot map, so a store with shards is replayed.
fn latest_problem(reader: &Reader, report: &mut dyn FnMut(Event)) -> Option<String> {
    if reader.shards.values().any(|shard| !shard.rivals.is_empty()) {
        return None;
    }
    let is_sharded = |shard: &Shard| shard.objects.iter().any(|it| it.name.timeline.group != reader.cluster);
    let result = if reader.shards.values().any(is_sharded) {
        let goal = Goal {
            time: Some(Time::Latest),
            revisions: BTreeMap::new(),
            timelines: Vec::new(),
            slots: Slots::all(),
        };
        let mut progress = |event| {
            if !matches!(event, Event::Damage(_)) {
                report(event);
            }
        };
        restore(reader, &goal, &mut progress, |_| Ok(())).map(drop)
    } else {
        let latest = |id: &ShardId| reader.locator(*id, &[]).map_or(Ok(()), |it| it.latest().map(drop));
        reader.shards.keys().try_for_each(latest)
    };
    result.err().map(|problem| format!("the latest moment cannot be restored: {problem}"))
}

/// The check of one shard.
struct Check<'a> {
    reader: &'a Reader,
    shard: &'a Shard,
    totals: &'a mut Totals,
    report: &'a mut dyn FnMut(Event),
    /// The bytes of `totals` when all shards are read.
    total: u64,
    /// The log object that reaches furthest so far, with its entries if it is whole.
    furthest: Option<(Index, Option<Log>)>,
    /// What the log says about the last entry of each base.
    links: BTreeMap<Index, Option<Link>>,
    /// The last entry of a pack so far. The objects before it may have been removed.
    packed: Index,
    /// The entry after which the timeline has two histories, whose objects contradict each other.
    fork: Option<Index>,
    /// Whether a problem of an object was reported.
    has_damage: bool,
}

impl Check<'_> {
    /// Reports each object that is damaged, missing, or no continuation of the one before it.
    fn timeline(&mut self, objects: &[Stored]) -> io::Result<()> {
        let bucket = &self.reader.bucket;
        let timeline = objects[0].name.timeline;
        let (bases, logs): (Vec<Stored>, Vec<Stored>) =
            objects.iter().partition(|it| it.name.kind == Kind::Base);
        self.fork = self.shard.forks.iter().find(|it| it.0 == timeline).map(|(_, index)| *index);
        self.furthest = None;
        self.packed = 0;
        self.links = bases.iter().map(|base| (base.name.last, None)).collect();
        for item in Ahead::new(bucket, logs.into_iter().flat_map(|it| members(bucket, it)), fetch) {
            let (object, fetched) = item?;
            self.reach(object.name)?;
            let name = object.name;
            if name.last <= self.packed
                && fetched.as_ref().is_err_and(|it| it.kind() == io::ErrorKind::NotFound)
            {
                continue;
            }
            let result =
                or_packed(bucket, name.timeline, name.after(), fetched).and_then(|it| self.follow(&it));
            self.advance(name.last, None);
            self.conclude(object, result)?;
        }
        for base in bases {
            let expected = self.links[&base.name.last];
            let mut progress = |event| {
                if let Event::Read { shard, bytes, .. } = event {
                    (self.report)(Event::Read { shard, bytes: self.totals.bytes + bytes, total: self.total });
                }
            };
            let link = self.reader.base(&base, &mut progress, |_| Ok(()));
            self.conclude(base, link.and_then(|link| self.compare(base.name, Some(link), expected)))?;
        }
        if let Some(index) = self.fork.filter(|_| self.shard.open_forks.contains(&timeline)) {
            (self.report)(Event::Damage(branches::explain_fork(timeline, index)));
        }
        Ok(())
    }

    /// Reports the entries that are missing before a log object.
    fn reach(&mut self, name: Name) -> io::Result<()> {
        while let Some(last) =
            self.furthest.as_ref().map(|(last, _)| *last).filter(|last| *last < name.after())
        {
            let problem =
                format!("the entries {} to {} before the object {name} are missing", last + 1, name.after());
            let missing = Err(io::Error::new(io::ErrorKind::NotFound, problem));
            let found = or_packed(&self.reader.bucket, name.timeline, last, missing);
            if let Err(error) = found.and_then(|pack| self.follow(&pack)) {
                let kind = Kind::Log { after: last, has_flush: false };
                return self.fail(Name { kind, last: name.after(), ..name }, error);
            }
        }
        Ok(())
    }

    /// Verifies log objects, and that each continues the entries before it.
    fn follow(&mut self, fetched: &Fetched) -> io::Result<()> {
        for (name, object) in &fetched.parts {
            let log = Log::read(name, object)?;
            let link = log.link_at(name.after());
            let expected = self.furthest.as_ref().and_then(|(_, log)| log.as_ref()?.link_at(name.after()));
            for (index, link) in self.links.range_mut(name.after()..=name.last) {
                *link = link.or_else(|| log.link_at(*index));
            }
            self.advance(name.last, Some(log));
            self.compare(*name, link, expected)?;
        }
        if let [_, .., (last, _)] = &fetched.parts[..] {
            self.packed = self.packed.max(last.last);
        }
        Ok(())
    }

    fn compare(&self, name: Name, own: Option<Link>, expected: Option<Link>) -> io::Result<()> {
        let differs = own.zip(expected).is_some_and(|(own, other)| !own.matches(other));
        if differs && self.fork.is_none_or(|index| name.last <= index) { Err(foreign(name)) } else { Ok(()) }
    }

    fn advance(&mut self, last: Index, log: Option<Log>) {
        if self.furthest.as_ref().is_none_or(|(own, _)| *own < last) {
            self.furthest = Some((last, log));
        }
    }

    fn conclude(&mut self, Stored { name, bytes }: Stored, result: io::Result<()>) -> io::Result<()> {
        if let Err(error) = result {
            return self.fail(name, error);
        }
        self.totals.objects += 1;
        self.totals.bytes += bytes;
        (self.report)(Event::Read {
            shard: name.timeline.shard,
            bytes: self.totals.bytes,
            total: self.total,
        });
        Ok(())
    }

    /// Reports damage, and returns an error of the bucket.
    fn fail(&mut self, name: Name, error: io::Error) -> io::Result<()> {
        if !is_damage(&error) {
            return Err(error);
        }
        if error.kind() != io::ErrorKind::NotFound || !self.is_excused(name)? {
            self.damage(name, &error.to_string());
        }
        Ok(())
    }

    /// Whether the writer has replaced an object, or retention has removed it meanwhile.
    fn is_excused(&self, name: Name) -> io::Result<bool> {
        let bucket = &self.reader.bucket;
        // The bases of a timeline sort before its log.
        let first = first_name(bucket, &name.timeline.folder())?;
        let is_obsolete = match first.filter(|it| it.kind == Kind::Base) {
            Some(base) => name.last < base.last || (name.kind == Kind::Base && name < base),
            None => self.shard.ranges.iter().any(|it| it.timeline().began_ms > name.timeline.began_ms),
        };
        let is_replaced = name.is_marker() && first.is_some();
        Ok((is_obsolete || is_replaced) && first_name(bucket, &name.to_string())?.is_none())
    }

    /// Reports a problem of an object, and whether the latest moment needs that object.
    fn damage(&mut self, name: Name, problem: &str) {
        let is_later = |it: &Stored| {
            let order =
                |name: Name| (name.timeline.began_ms, name.last, name.kind == Kind::Base, name.time_ms);
            it.name.kind == Kind::Base && order(it.name) > order(name)
        };
        let advice = match self.shard.objects.iter().any(is_later) {
            true => "The moments from the next base on do not need it",
            false => "`kvctl archive base` makes the present moment restorable without it",
        };
        self.has_damage = true;
        (self.report)(Event::Damage(format!("{problem}. {advice}")));
    }
}

fn first_name(bucket: &Bucket, prefix: &str) -> io::Result<Option<Name>> {
    // Two of them may be notes.
    Ok(bucket.list_after(prefix, "", 3)?.iter().find_map(|it| Name::parse(&it.name)))
}
