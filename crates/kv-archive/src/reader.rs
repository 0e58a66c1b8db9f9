//! `Reader`: the objects of one cluster in an archive. It replays one shard.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use fiber_runtime::time;
use kv_process::runtime::date::unix_time;
use kv_process::sorting::SharedSort as _;
use kv_protocol::slots::{FIRST_SHARD, ShardId};
use kv_store::machine::KvMachine;
use raft_core::core::EntryKind;
use raft_core::replica::StateMachine as _;

use crate::branches;
use crate::bucket::Bucket;
use crate::catalog::{Shard, Stored};
use crate::format::{Link, Name, Timeline, is_damage, read_base};
use crate::history::shown;
use crate::idle::silence_ms;
use crate::listing::{Scope, list};
use crate::locator::{Locator, Point};
use crate::logs::Logs;
use crate::objects::{list_from, members};

/// Entries that are applied between two publications, which free replaced values.
const ENTRIES_PER_PUBLICATION: u64 = 1024;

/// A running writer is no later with a marker than this.
const LAG_MS: u64 = 5000;

/// One cluster of an archive, as it was listed.
pub struct Reader {
    pub bucket: Bucket,
    pub cluster: u64,
    pub shards: BTreeMap<ShardId, Shard>,
    /// How long the listing has taken. A shard that was listed first lacks the objects since.
    pub(crate) listing_ms: u64,
}

/// What a long read reports while it runs.
pub enum Event {
    /// The number of names that were listed since the last report.
    Listed(usize),
    /// The moment is after the marker of an idle shard, whose next one is due.
    Waiting(ShardId),
    /// The `bytes` that have been read in all shards, of about `total`.
    Read { shard: ShardId, bytes: u64, total: u64 },
    /// An object is damaged or missing, and the read continues without it.
    Damage(String),
}

impl Reader {
    /// Lists the archive, and returns a reader for each cluster, or for the `chosen` one.
    ///
    /// # Errors
    /// The archive cannot be listed, or has no such cluster.
    pub fn all(
        bucket: &Bucket,
        chosen: Option<u64>,
        scope: &Scope,
        report: &mut dyn FnMut(Event),
    ) -> Result<Vec<Reader>, String> {
        let began = time::now();
        let mut clusters = list_clusters(bucket, chosen, scope, report).map_err(|error| error.to_string())?;
        let listing_ms = (time::now() - began).as_millis() as u64;
        join_former_clusters(&mut clusters, chosen);
        let reader = |(cluster, shards)| Reader { bucket: bucket.clone(), cluster, shards, listing_ms };
        let mut all: Vec<Reader> = clusters.into_iter().map(reader).collect();
        all.shared_sort_by_key(Reader::period);
        let location = bucket.location();
        if all.is_empty() {
            return Err(format!("{location} has no archive: name what the key `archive` of the nodes names"));
        }
        if let Some(chosen) = chosen.filter(|chosen| all.iter().all(|it| it.cluster != *chosen)) {
            return Err(format!("{location} has no cluster {chosen:016x}, but these:{}", lines(&all)));
        }
        all.retain(|it| chosen.is_none_or(|chosen| chosen == it.cluster));
        for shard in all.iter_mut().flat_map(|reader| reader.shards.values_mut()) {
            find_copies(bucket, shard).map_err(|error| error.to_string())?;
        }
        Ok(all)
    }

    /// Returns the reader of the `chosen` cluster, or of the only one. If the time of `scope` is
    /// very recent, it waits for the next markers of idle shards.
    ///
    /// # Errors
    /// As [`Reader::all`], or there are several clusters to choose from.
    pub fn open(
        bucket: &Bucket,
        chosen: Option<u64>,
        scope: &Scope,
        report: &mut dyn FnMut(Event),
    ) -> Result<Reader, String> {
        let only = |report: &mut dyn FnMut(Event)| {
            <[Reader; 1]>::try_from(Reader::all(bucket, chosen, scope, report)?).map(|[only]| only).map_err(
                |all| format!("{} has several clusters. Choose one:{}", bucket.location(), lines(&all)),
            )
        };
        let reader = only(report)?;
        let Scope::Moment { time_ms: Some(time_ms), .. } = *scope else { return Ok(reader) };
        let mut has_advanced = false;
        for objects in reader.shards.values().flat_map(Shard::timelines) {
            has_advanced |=
                await_marker(bucket, objects, time_ms, report).map_err(|error| error.to_string())?;
        }
        if has_advanced { only(report) } else { Ok(reader) }
    }

    /// Returns the timeline that `--timeline` names.
    ///
    /// # Errors
    /// The cluster has no such timeline.
    pub fn timeline(&self, id: &str) -> Result<Timeline, String> {
        let all = self.shards.values().flat_map(Shard::timelines).map(|objects| objects[0].name.timeline);
        let all = Vec::from_iter(all);
        all.iter().copied().find(|timeline| timeline.id() == id).ok_or_else(|| {
            let ids = Vec::from_iter(all.iter().map(Timeline::id)).join(", ");
            format!("the archive has no timeline {id}, but these: {ids}")
        })
    }

    /// # Errors
    /// The archive has no base of that shard.
    pub fn locator<'a>(&'a self, id: ShardId, timelines: &'a [Timeline]) -> Result<Locator<'a>, String> {
        let shard = self.shards.get(&id).filter(|it| !it.ranges.is_empty() || !it.lone_bases.is_empty());
        let shard = shard.ok_or_else(|| format!("the archive has no complete base of shard {id}"))?;
        Ok(Locator {
            bucket: &self.bucket,
            shard,
            is_sharded: self.shards.len() > 1 || id != FIRST_SHARD,
            timelines,
        })
    }

    /// The first and the last moment of any shard.
    fn period(&self) -> Option<(u64, u64)> {
        let ranges = || self.shards.values().flat_map(|shard| &shard.ranges);
        ranges().map(|range| range.from_ms).min().zip(ranges().map(|range| range.until_ms).max())
    }

    /// Returns the state of a shard at a point. If a base is damaged, the replay begins with the
    /// one before it. [`Event::Read`] counts only the bytes of this shard.
    ///
    /// # Errors
    /// An object that is needed cannot be read.
    pub(crate) fn replay(
        &self,
        Point { range, revision }: Point<'_>,
        report: &mut dyn FnMut(Event),
    ) -> Result<KvMachine, String> {
        let mut bases = range.bases.iter().rev().filter(|base| base.name.last <= revision).peekable();
        let (base, mut machine, mut link) = loop {
            let base = bases.next().ok_or("the archive has no base before this moment")?;
            let mut machine = KvMachine::new();
            match self.base(base, report, |state| machine.restore(state)) {
                Ok(link) => break (base, machine, link),
                Err(error) if is_damage(&error) && bases.peek().is_some() => {
                    report(Event::Damage(format!("{error}. The base before it is used")));
                }
                Err(error) => return Err(error.to_string()),
            }
        };
        let mut applied = base.name.last;
        machine.applied(applied);
        let total = Point { range, revision }.bytes();
        let mut bytes = base.bytes;
        let mut logs = Logs::new(&self.bucket, range, applied, revision);
        while let Some((object, log)) = logs.read().map_err(|error| range.explain(applied, &error))? {
            let explain = |error| range.explain(applied, &error);
            let entries = log.continuation(applied, link).ok_or_else(|| explain(foreign(object.name)))?;
            for entry in entries.iter().take_while(|entry| entry.id.index <= revision) {
                applied = entry.id.index;
                if entry.kind == EntryKind::Command {
                    let result = machine.try_apply(entry.id, entry.data.clone());
                    result.map_err(|error| format!("entry {applied} of {}: {error}", object.name))?;
                }
                if applied.is_multiple_of(ENTRIES_PER_PUBLICATION) {
                    machine.applied(applied);
                }
            }
            machine.applied(applied);
            if applied == revision {
                break;
            }
            link = log.link_at(applied).expect("the object has its last entry");
            bytes += object.bytes;
            report(Event::Read { shard: object.name.timeline.shard, bytes, total: total.max(bytes) });
        }
        Ok(machine)
    }

    pub(crate) fn base(
        &self,
        object: &Stored,
        report: &mut dyn FnMut(Event),
        load: impl FnOnce(&mut dyn io::Read) -> io::Result<()>,
    ) -> io::Result<Link> {
        let source = self.bucket.get(&object.name.to_string())?;
        read_base(&object.name, object.bytes, Counted { source, object, bytes: 0, report }, load)
    }
}

/// Reports how much of an object is read.
struct Counted<'a, R> {
    source: R,
    object: &'a Stored,
    bytes: u64,
    report: &'a mut dyn FnMut(Event),
}

impl<R: io::Read> io::Read for Counted<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.source.read(buffer)?;
        self.bytes += read as u64;
        let shard = self.object.name.timeline.shard;
        (self.report)(Event::Read { shard, bytes: self.bytes, total: self.object.bytes });
        Ok(read)
    }
}

/// Lists the `chosen` cluster with its past. Lists all if none is chosen, or if it does not exist.
fn list_clusters(
    bucket: &Bucket,
    chosen: Option<u64>,
    scope: &Scope,
    report: &mut dyn FnMut(Event),
) -> io::Result<BTreeMap<u64, BTreeMap<ShardId, Shard>>> {
    let mut below = |prefix: &str, scope: &Scope| {
        list(bucket, prefix, scope, &mut |names| report(Event::Listed(names))).map(|it| it.clusters)
    };
    let Some(chosen) = chosen else { return below("", scope) };
    let mut clusters = below(&format!("{chosen:016x}/"), scope)?;
    let Some(shards) = clusters.get(&chosen) else { return below("", &Scope::LATEST) };
    let first = shards.get(&FIRST_SHARD).into_iter().flat_map(|shard| &shard.objects);
    for group in BTreeSet::from_iter(first.map(|it| it.name.timeline.group).filter(|group| *group != chosen))
    {
        clusters.extend(below(&format!("{group:016x}/"), scope)?);
    }
    Ok(clusters)
}

/// Waits while the next marker of an idle timeline may bring a time. Returns whether it has come.
fn await_marker(
    bucket: &Bucket,
    objects: &[Stored],
    time_ms: u64,
    report: &mut dyn FnMut(Event),
) -> io::Result<bool> {
    let (Some(end), silence_ms @ 1..) = (branches::end_of(objects), silence_ms(objects)) else {
        return Ok(false);
    };
    let due_ms = end.time_ms.saturating_add(silence_ms + LAG_MS);
    if time_ms <= end.time_ms || time_ms > due_ms {
        return Ok(false);
    }
    let left_ms = due_ms.saturating_sub(unix_time().as_millis() as u64).min(silence_ms + LAG_MS);
    let deadline = time::now() + Duration::from_millis(left_ms);
    if left_ms > 0 {
        report(Event::Waiting(end.timeline.shard));
    }
    loop {
        let newest = list_from(bucket, end.timeline, end.last, bucket.page_objects)?;
        let has_come = newest.iter().any(|it| it.name.time_ms >= time_ms);
        if has_come || time::now() >= deadline {
            return Ok(has_come);
        }
        time::sleep(Duration::from_secs(1));
    }
}

/// Notes where copies of a node have written into the archive of a shard.
fn find_copies(bucket: &Bucket, shard: &mut Shard) -> io::Result<()> {
    let mut forks = Vec::new();
    for objects in shard.timelines() {
        forks.extend(
            branches::fork(bucket, objects, |_| true)?.map(|index| (objects[0].name.timeline, index)),
        );
    }
    for (timeline, index) in forks {
        // A span would take the objects before the fork out of the range, too.
        let has_it =
            |it: &Stored| it.name.timeline == timeline && (it.name.after()..it.name.last).contains(&index);
        for object in Vec::from_iter(shard.objects.extract_if(.., |it| has_it(it))) {
            shard.objects.extend(members(bucket, object).collect::<io::Result<Vec<_>>>()?);
        }
        shard.end_at_fork(timeline, index);
        if !branches::is_resolved(bucket, timeline)? {
            shard.open_forks.push(timeline);
        }
    }
    shard.rivals = branches::rivals(bucket, shard)?;
    Ok(())
}

/// A shard has been a cluster of its own before it was added. What shard 0 has archived then is the
/// past of the whole store. The other shards were empty, and count only if one is `chosen`.
fn join_former_clusters(clusters: &mut BTreeMap<u64, BTreeMap<ShardId, Shard>>, chosen: Option<u64>) {
    let objects = clusters.values().flat_map(BTreeMap::values).flat_map(|shard| &shard.objects);
    let timelines = objects.map(|object| object.name.timeline).filter(|it| it.group != it.cluster);
    let successors = BTreeMap::from_iter(timelines.map(|it| (it.group, (it.cluster, it.shard))));
    for (group, (cluster, shard)) in successors {
        let is_former = |shards: &BTreeMap<ShardId, Shard>| shards.keys().eq(&[FIRST_SHARD]);
        if chosen == Some(group) || !clusters.get(&group).is_some_and(is_former) {
            continue;
        }
        let former = clusters.remove(&group).and_then(|mut shards| shards.remove(&FIRST_SHARD));
        let first = clusters.get_mut(&cluster).and_then(|shards| shards.get_mut(&FIRST_SHARD));
        if let (Some(former), Some(first), FIRST_SHARD) = (former, first, shard) {
            first.join(former);
        }
    }
}

/// One line for each cluster, with the flag that chooses it.
fn lines(all: &[Reader]) -> String {
    let line = |reader: &Reader| {
        let period = reader.period().map(|(from, until)| format!("{} to {}", shown(from), shown(until)));
        let period = period.unwrap_or_else(|| "no complete base".to_owned());
        format!("\n  --cluster {:016x}  {period}, shards: {}", reader.cluster, reader.shards.len())
    };
    all.iter().map(line).collect()
}

pub(crate) fn foreign(name: Name) -> io::Error {
    let problem = format!("the object {name} is refused: it does not continue the entries before it");
    io::Error::new(io::ErrorKind::InvalidData, problem)
}
