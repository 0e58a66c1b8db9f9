//! Reads all objects of a cluster, and checks that its latest moment can be restored.

use std::collections::{BTreeMap, BTreeSet, btree_map};
use std::io;

use kv_protocol::slots::{ShardId, Slots};
use raft_core::core::Index;

use super::branches;
use super::catalog::{Shard, Stored};
use super::format::{Kind, Log, Name, is_damage};
use super::objects::read_log;
use super::reader::{Event, Reader, foreign};
use super::restore::{Goal, Time, restore};

/// The objects that were read.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Totals {
    pub(crate) objects: u64,
    pub(crate) bytes: u64,
}

/// Reports each problem as [`Event::Damage`], and adds to `totals`.
///
/// # Errors
/// The bucket fails.
pub(crate) fn verify(reader: &Reader, totals: &mut Totals, report: &mut dyn FnMut(Event)) -> io::Result<()> {
    let mut problems = Vec::from_iter(latest_problem(reader));
    for (id, shard) in &reader.shards {
        let mut check = Check { reader, shard, totals, report, absent: Vec::new(), bytes: 0 };
        shard.timelines().try_for_each(|objects| check.timeline(objects))?;
        check.absent_objects()?;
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

/// Only the states have the slot map, so a store with shards is replayed.
fn latest_problem(reader: &Reader) -> Option<String> {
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
        restore(reader, &goal, &mut |_| {}, |_| Ok(())).map(drop)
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
    /// The objects that were listed, but not found.
    absent: Vec<(Name, io::Error)>,
    bytes: u64,
}

impl Check<'_> {
    /// Reports each object that is damaged, missing, or no continuation of the one before it.
    fn timeline(&mut self, objects: &[Stored]) -> io::Result<()> {
        let total = self.shard.objects.iter().map(|object| object.bytes).sum();
        // The log object that reaches furthest so far, with its entries if it is whole.
        let mut furthest: Option<(Index, Option<Log>)> = None;
        for object in objects {
            let name = object.name;
            let mut log = None;
            let link = match name.kind {
                Kind::Base => self.reader.base(object, &mut |_| {}, |_| Ok(())).map(Some),
                Kind::Log { after, .. } => {
                    read_log(&self.reader.bucket, &name).map(|it| log.insert(it).link_at(after))
                }
            };
            let expected = furthest.as_ref().and_then(|(_, log)| log.as_ref()?.link_at(name.after()));
            match link {
                Ok(link) if link.zip(expected).is_some_and(|(own, other)| !own.matches(other)) => {
                    self.damage(name, &foreign(object).to_string());
                }
                Ok(_) => {
                    self.totals.objects += 1;
                    self.totals.bytes += object.bytes;
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => self.absent.push((name, error)),
                Err(error) if is_damage(&error) => self.damage(name, &error.to_string()),
                Err(error) => return Err(error),
            }
            if name.kind != Kind::Base {
                let last = furthest.as_ref().map_or(name.after(), |(last, _)| *last);
                if last < name.after() {
                    let entries = format!("entries {} to {}", last + 1, name.after());
                    let missing = Name { last: name.after(), ..name };
                    self.damage(missing, &format!("the {entries} before the object {name} are missing"));
                }
                if furthest.is_none() || last < name.last {
                    furthest = Some((name.last, log));
                }
            }
            self.bytes += object.bytes;
            (self.report)(Event::Read { shard: name.timeline.shard, bytes: self.bytes, total });
        }
        if let Some((timeline, index)) = self.shard.forks.iter().find(|it| it.0 == objects[0].name.timeline) {
            let id = timeline.id();
            let problem =
                format!("a node and a copy of it have both continued timeline {id} after revision {index}");
            (self.report)(Event::Damage(problem));
        }
        Ok(())
    }

    /// Excuses the objects that the writer has replaced or retention has removed meanwhile.
    fn absent_objects(&mut self) -> io::Result<()> {
        let absent = std::mem::take(&mut self.absent);
        let mut listed = BTreeMap::new();
        for (name, error) in absent {
            let timeline = name.timeline;
            if let btree_map::Entry::Vacant(entry) = listed.entry(timeline) {
                let objects = self.reader.bucket.list(&timeline.folder())?;
                let names = BTreeSet::from_iter(objects.iter().filter_map(|it| Name::parse(&it.name)));
                let first_base = names.iter().find(|it| it.kind == Kind::Base).copied();
                entry.insert((names, first_base));
            }
            let (names, first_base) = &listed[&timeline];
            let has_successor =
                || self.shard.ranges.iter().any(|it| it.timeline().began_ms > timeline.began_ms);
            let is_obsolete = match first_base {
                Some(base) => name.last < base.last || (name.kind == Kind::Base && name < *base),
                None => has_successor(),
            };
            let is_replaced = name.is_marker() && !names.is_empty();
            if names.contains(&name) || !(is_replaced || is_obsolete) {
                self.damage(name, &error.to_string());
            }
        }
        Ok(())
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
        (self.report)(Event::Damage(format!("{problem}. {advice}")));
    }
}
