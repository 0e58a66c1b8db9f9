//! `Audit`: the writer keeps checking the objects that the latest moment needs, which are the
//! newest base and the log after it. The cost of a check has a bound, so a long log takes several.
//!
//! | a check | of a shard with writes | of an idle one |
//! |---|---|---|
//! | comes every | 30 s | 5 min |
//! | lists the base, the new log objects, and of the others | 4,000 | 1,000 |
//! | reads the new log objects, and of the others | 64, or 2 MiB | 4, or 2 MiB |
//! | reads the base, at most every | 30 s, and 8 s for each MiB | ten times that |

use std::collections::BTreeSet;
use std::io;
use std::time::{Duration, Instant};

use fiber_runtime::time;
use kv_archive::branches::{Seams, fork, is_resolved};
use kv_archive::bucket::Bucket;
use kv_archive::catalog::Stored;
use kv_archive::format::{Kind, Link, Name, Timeline, is_damage};
use kv_archive::objects::{if_whole, list_from};
use kv_process::sorting::SharedSort as _;
use raft_core::core::Index;

use super::position::Position;
use super::survey::Chain;

const PERIOD: Duration = Duration::from_secs(30);

/// The first check comes soon, because two copies of a node may have started together.
const FIRST_PERIOD: Duration = Duration::from_secs(4);

/// Time without an entry after which a shard is idle.
const IDLE_TIME: Duration = Duration::from_secs(60);
const IDLE_PERIOD: Duration = Duration::from_secs(300);
const IDLE_OBJECTS: usize = 4;

/// The objects in a page of a list, and the pages of a check.
const PAGE: usize = 1000;
const PAGES: usize = 4;

/// A check reads no more new objects. The others are read in their turn.
const NEW_OBJECTS: usize = 256;
const NEW_BYTES: u64 = 16 << 20;

const OLD_OBJECTS: usize = 64;
const OLD_BYTES: u64 = 2 << 20;

const BASE_BYTES_PER_SECOND: u64 = 128 << 10;

pub(super) struct Audit {
    chain: Chain,
    pub(super) due: Instant,
    period: Duration,
    /// Where the list of older objects goes on, and where that of new ones does.
    old: Cursor,
    new: Cursor,
    /// The older object that was read last. A count would skip objects while the log grows.
    turn: Option<Name>,
    /// The entry before the first upload of this node that no check has followed.
    unread_after: Option<Index>,
    base_read: Instant,
    last_entry: Instant,
    /// The objects that overlap another one, and were compared with it.
    compared: BTreeSet<Name>,
}

#[derive(Debug)]
pub(super) enum Finding {
    /// The highest entry in the listed objects.
    Whole(Index),
    /// A timeline has appeared or is gone.
    Changed,
    /// An object may be lost. Only a whole listing can confirm that.
    Missing(&'static str),
    Damaged(Name, io::Error),
    /// A copy of this node writes into its timeline.
    Forked,
    /// Objects end with these entries, and the log goes on from others. A copy of this node may
    /// have uploaded them under the same names.
    Disputed(Vec<(Index, Link)>),
}

/// The log is whole up to `reached`, with an object that begins after the entry `after`.
#[derive(Clone, Copy, Debug)]
struct Cursor {
    after: Index,
    reached: Index,
}

impl Audit {
    /// Begins with a chain, or goes on with it if `former` has checked it.
    pub(super) fn of(chain: Chain, former: Option<Audit>) -> Audit {
        let now = time::now();
        let start = Cursor::start(&chain);
        match former.filter(|former| former.timeline() == chain.base.name.timeline) {
            Some(former) if former.chain.base == chain.base => Audit { chain, ..former },
            Some(former) => {
                Audit { chain, old: start, new: start, turn: None, compared: BTreeSet::new(), ..former }
            }
            None => Audit {
                chain,
                due: now + FIRST_PERIOD,
                period: FIRST_PERIOD,
                old: start,
                new: start,
                turn: None,
                unread_after: None,
                base_read: now,
                last_entry: now,
                compared: BTreeSet::new(),
            },
        }
    }

    pub(super) fn timeline(&self) -> Timeline {
        self.chain.base.name.timeline
    }

    /// Notes that this node has uploaded the entries after `after`.
    pub(super) fn note_uploads(&mut self, after: Option<Index>) {
        self.unread_after = self.unread_after.or(after);
    }

    /// Whether the next check is due, if the log ends with the entry `end`.
    pub(super) fn is_due(&self, end: Index) -> bool {
        self.due <= time::now() || (self.is_idle() && end > self.new.reached)
    }

    /// Does one check. The log must lead to `position`. Blocks the thread.
    ///
    /// # Errors
    /// The bucket fails.
    pub(super) fn check(&mut self, bucket: &Bucket, position: Position) -> io::Result<Finding> {
        if position.name.last > self.new.reached {
            self.last_entry = time::now();
            self.period = self.period.min(PERIOD);
        }
        let finding = self.examine(bucket, position);
        let is_calm = matches!(finding, Ok(Finding::Whole(_))) && self.chain.rivals.is_none();
        let is_idle = is_calm && time::now() >= self.last_entry + IDLE_TIME;
        self.period = if is_idle { IDLE_PERIOD } else { PERIOD.min(self.period * 2) };
        // With a slow bucket, audits must leave time for the upkeep.
        self.due = time::now() + self.period;
        finding
    }

    fn examine(&mut self, bucket: &Bucket, position: Position) -> io::Result<Finding> {
        let end = position.name.last;
        let base = self.chain.base;
        if bucket.list(&base.name.to_string())?.is_empty() {
            return Ok(Finding::Missing("the archive has lost its newest base"));
        }
        let limit = if self.is_idle() { PAGE } else { PAGES * PAGE };
        let old = list_from(bucket, self.timeline(), self.old.after, limit)?;
        // A note of a branch takes a place in the list, too.
        let is_all = old.len() < limit - 1 || old.iter().any(|it| it.name.timeline != self.timeline());
        let new =
            if is_all { old.clone() } else { list_from(bucket, self.timeline(), self.new.after, PAGE)? };
        let has_new_timeline = new.iter().any(|it| it.name.timeline > self.chain.newest);
        let [old, new] = [old, new].map(|objects| self.own_entries(objects));
        for objects in [&old, &new] {
            if fork(bucket, objects, |name| self.compared.insert(name))?.is_some() {
                return Ok(Finding::Forked);
            }
        }
        let unread = Vec::from_iter(new.iter().filter(|it| it.name.last > self.new.reached).copied());
        let old_end = self.old.over(&old);
        let new_end = if old_end.reached > self.new.reached { old_end } else { self.new }.over(&new);
        let has_hole = |cursor: Cursor, objects: &[Stored]| {
            cursor.reached < end && objects.iter().any(|it| it.name.after() > cursor.reached)
        };
        if has_hole(old_end, &old) || has_hole(new_end, &new) || (is_all && old_end.reached < end) {
            return Ok(Finding::Missing("the archive has lost a log object"));
        }
        let whole_log = (is_all && self.old.after == self.chain.first_after).then_some(old);
        let mut chosen = first_of(unread.iter(), NEW_OBJECTS, NEW_BYTES);
        chosen.extend(self.next_in_turn(bucket, whole_log)?);
        chosen.extend(self.base_if_due());
        let mut seams = Seams::leading_to(end, position.link);
        for object in chosen {
            match seams.check(bucket, &object) {
                Err(error) if is_damage(&error) => return Ok(Finding::Damaged(object.name, error)),
                result => result?,
            }
        }
        for object in self.passed_by_base(bucket)? {
            if_whole(seams.check(bucket, &object))?;
        }
        let disputed = seams.disputed();
        if !disputed.is_empty() {
            return Ok(Finding::Disputed(disputed));
        }
        self.old = if is_all { Cursor::start(&self.chain) } else { old_end };
        self.new = new_end;
        self.unread_after = None;
        let highest = new.iter().map(|it| it.name.last).max().unwrap_or(0);
        Ok(if has_new_timeline || self.has_lost_rival(bucket)? {
            Finding::Changed
        } else {
            Finding::Whole(highest)
        })
    }

    fn is_idle(&self) -> bool {
        self.period == IDLE_PERIOD
    }

    fn own_entries(&self, mut objects: Vec<Stored>) -> Vec<Stored> {
        objects.retain(|it| {
            it.name.timeline == self.timeline() && it.name.kind != Kind::Base && !it.name.is_marker()
        });
        // A pack is listed by its last entry.
        objects.shared_sort_by_key(|it| order(it.name));
        objects
    }

    /// Returns the uploads that a new base has passed before their check. The latest moment does
    /// not need them, but they may be the only sign of a copy.
    fn passed_by_base(&self, bucket: &Bucket) -> io::Result<Vec<Stored>> {
        let Some(after) = self.unread_after.filter(|after| *after < self.chain.first_after) else {
            return Ok(Vec::new());
        };
        let objects = self.own_entries(list_from(bucket, self.timeline(), after, NEW_OBJECTS)?);
        let passed = objects.iter().filter(|it| it.name.after() < self.chain.first_after);
        Ok(first_of(passed, NEW_OBJECTS, NEW_BYTES))
    }

    /// Returns the older objects to read. Without a list of the whole log, it lists the next ones.
    fn next_in_turn(&mut self, bucket: &Bucket, whole_log: Option<Vec<Stored>>) -> io::Result<Vec<Stored>> {
        let is_whole = whole_log.is_some();
        let after = self.turn.map_or(self.chain.first_after, |name| name.after());
        let listed = whole_log.map_or_else(|| list_from(bucket, self.timeline(), after, PAGE), Ok)?;
        // Markers that were not removed may fill a page.
        let is_further = |name: &Name| name.timeline == self.timeline() && name.after() > after;
        let page_end = listed.get(PAGE - 1).map(|it| it.name).filter(is_further);
        let mut old = self.own_entries(listed);
        old.retain(|it| it.name.last <= self.new.reached);
        let (earlier, later) =
            old.split_at(old.partition_point(|it| Some(order(it.name)) <= self.turn.map(order)));
        let earlier = if is_whole { earlier } else { &[] };
        let count = if self.is_idle() { IDLE_OBJECTS } else { OLD_OBJECTS };
        let chosen = first_of(later.iter().chain(earlier), count, OLD_BYTES);
        let is_at_end = !is_whole && chosen.len() == later.len();
        self.turn = if is_at_end { page_end } else { chosen.last().map(|it| it.name) };
        Ok(chosen)
    }

    fn base_if_due(&mut self) -> Option<Stored> {
        let pause = PERIOD.max(Duration::from_secs(self.chain.base.bytes / BASE_BYTES_PER_SECOND));
        if time::now() + FIRST_PERIOD < self.base_read + pause * if self.is_idle() { 10 } else { 1 } {
            return None;
        }
        self.base_read = time::now();
        Some(self.chain.base)
    }

    fn has_lost_rival(&self, bucket: &Bucket) -> io::Result<bool> {
        for rival in self.chain.rivals.iter().flatten().filter(|it| **it != self.timeline()) {
            if bucket.list_after(&(rival.folder() + "log/"), "", 1)?.is_empty() {
                return Ok(true);
            }
        }
        self.chain.rivals.map_or(Ok(false), |[earlier, _]| is_resolved(bucket, earlier))
    }
}

impl Cursor {
    fn start(chain: &Chain) -> Cursor {
        Cursor { after: chain.first_after, reached: chain.base.name.last }
    }

    /// Goes on as far as `objects` leave no entry out.
    fn over(self, objects: &[Stored]) -> Cursor {
        objects.iter().map(|object| object.name).fold(self, |cursor, name| {
            let continues = name.after() <= cursor.reached && name.last > cursor.reached;
            if continues { Cursor { after: name.after(), reached: name.last } } else { cursor }
        })
    }
}

fn order(name: Name) -> (Index, Name) {
    (name.after(), name)
}

/// The first `count` objects, which end with the one that brings them to `bytes`.
fn first_of<'a>(objects: impl Iterator<Item = &'a Stored>, count: usize, bytes: u64) -> Vec<Stored> {
    let mut sum = 0;
    let has_room = |object: &&Stored| {
        let before = sum;
        sum += object.bytes;
        before < bytes
    };
    objects.take(count).take_while(has_room).copied().collect()
}

#[cfg(test)]
mod tests {
    use kv_archive::bucket::Location;

    use super::*;

    #[test]
    fn a_log_that_no_check_lists_whole_is_read_in_order_and_then_again() {
        let folder = tempfile::tempdir().unwrap();
        let bucket = Bucket::open(&Location::Directory(folder.path().to_owned())).unwrap();
        let timeline = Timeline { cluster: 1, shard: 0, began_ms: 1, group: 1 };
        let base = Name { timeline, kind: Kind::Base, last: 0, time_ms: 1 };
        for last in 1..=150 {
            let name = Name { kind: Kind::Log { after: last - 1, has_flush: false }, last, ..base };
            bucket.put(&name.to_string(), b"").unwrap();
        }
        let base = Stored { name: base, bytes: 0 };
        let mut audit = Audit::of(Chain { base, first_after: 0, newest: timeline, rivals: None }, None);
        audit.new.reached = 140;
        let read = (0..4).flat_map(|_| audit.next_in_turn(&bucket, None).unwrap());
        assert_eq!(Vec::from_iter(read.map(|it| it.name.last)), Vec::from_iter((1..=140).chain(1..=64)));
    }
}
