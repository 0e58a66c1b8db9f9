//! The state of all shards at a moment. Each shard is replayed by itself, so only one is in memory.
//!
//! Shards have their own clocks, and their archives end at different entries. So the states may
//! disagree about a slot that moves:
//!
//! | the source | the target | the keys come from |
//! |---|---|---|
//! | has the slot, also frozen | does not own it yet | the source |
//! | has the slot | owns it | the target, which has gained it by the later move |
//! | has released it | does not own it yet | the source at its `Freeze`, in a second replay |

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;

use kv_process::sorting::SharedSort as _;
use kv_protocol::command::effect::Effect;
use kv_protocol::command::reserved::{OWNERSHIP, RESERVED_DATABASE};
use kv_protocol::slots::{self, FIRST_SHARD, Loss, Map, Move, Ownership, Phase, ShardId, Slots, Standing};
use kv_store::keyspace::Dump;
use raft_core::core::{Entry, Index};

use crate::catalog::Range;
use crate::format::Timeline;
use crate::history::{effects_of, shown};
use crate::locator::Point;
use crate::reader::{Event, Reader};

/// The archives of shards that work end closer together than this.
pub const MAX_SPREAD_MS: u64 = 60_000;

/// A time as `--at` names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Time {
    /// Milliseconds since 1970. Entries of this very time are included.
    At(u64),
    /// The last archived entry of each shard.
    Latest,
}

/// What to restore.
#[derive(Clone, Debug)]
pub struct Goal {
    /// It applies to the shards without a revision.
    pub time: Option<Time>,
    /// The last entry that is included.
    pub revisions: BTreeMap<ShardId, Index>,
    /// In their shards, only these count.
    pub timelines: Vec<Timeline>,
    /// Only these must be in the archive.
    pub slots: Slots,
}

/// The keys of some slots, from one state of one shard.
#[derive(Debug)]
pub struct Piece<T> {
    pub shard: ShardId,
    /// The last entry of the state.
    pub revision: Index,
    /// The moment up to which the state is complete.
    pub time_ms: u64,
    /// The slots whose keys count. `backup` may have others, too.
    pub slots: Slots,
    pub backup: T,
    own: Ownership,
}

/// Returns pieces that have each slot of the goal exactly once. The users, functions and settings
/// of the first one count. `keep` turns each state into a backup; some of these may be dropped.
///
/// # Errors
/// The archive does not have the moment, an object that is needed is damaged, or `keep` fails.
pub fn restore<T>(
    reader: &Reader,
    goal: &Goal,
    report: &mut dyn FnMut(Event),
    keep: impl FnMut(Dump) -> io::Result<T>,
) -> Result<Vec<Piece<T>>, String> {
    let points = reader.shards.keys().map(|&id| (id, locate(reader, goal, id))).collect();
    let mut restore = Restore {
        reader,
        goal,
        report,
        keep,
        points,
        map: Map::default(),
        pieces: Vec::new(),
        read_bytes: 0,
    };
    for &shard in goal.revisions.keys() {
        restore.locate(shard)?;
    }
    if goal.slots == Slots::all() {
        restore.locate(FIRST_SHARD)?;
    }
    for &shard in reader.shards.keys() {
        let is_removed = shard <= restore.map.last_id && !restore.map.shards.contains_key(&shard);
        if let Ok(point) = restore.locate(shard)
            && (!is_removed || restore.map.shards.is_empty())
        {
            restore.add(point)?;
            restore.check_owners()?;
        }
    }
    let mut missing = restore.divide();
    while !missing.is_empty() {
        missing = missing.without(&restore.add_released(&missing)?);
    }
    if goal.time == Some(Time::Latest) {
        restore.check_losses()?;
        restore.check_ends()?;
    }
    Ok(restore.pieces)
}

/// Returns where the archive has the goal for a shard, or why it does not.
fn locate<'a>(reader: &'a Reader, goal: &'a Goal, id: ShardId) -> Result<Point<'a>, String> {
    let locator = reader.locator(id, &goal.timelines)?;
    match (goal.revisions.get(&id), goal.time) {
        (Some(&revision), _) => locator.at_revision(revision),
        (None, Some(Time::At(time_ms))) => locator.at_time(time_ms),
        (None, Some(Time::Latest)) => locator.latest(),
        (None, None) => Err(format!(
            "each shard has its own revisions: add --at-revision {id}:REVISION, or --at TIME for the others"
        )),
    }
}

struct Restore<'a, T, K> {
    reader: &'a Reader,
    goal: &'a Goal,
    report: &'a mut dyn FnMut(Event),
    keep: K,
    /// Of each shard in the archive.
    points: BTreeMap<ShardId, Result<Point<'a>, String>>,
    /// The newest one in the states so far; empty without shards.
    map: Map,
    pieces: Vec<Piece<T>>,
    read_bytes: u64,
}

impl<'a, T, K: FnMut(Dump) -> io::Result<T>> Restore<'a, T, K> {
    fn locate(&self, id: ShardId) -> Result<Point<'a>, String> {
        self.points.get(&id).cloned().unwrap_or_else(|| {
            Err(format!(
                "the archive has no object of shard {id}: its nodes lack the setting `archive`, or name another one. \
                 Choose a moment before the shard got its slots, or leave them out with --slots"
            ))
        })
    }

    /// Replays a shard, and adds a piece with all slots that it has then.
    fn add(&mut self, point: Point<'_>) -> Result<&mut Piece<T>, String> {
        let Point { range, revision: last } = point;
        let shard = range.timeline().shard;
        let done = self.read_bytes;
        let total: u64 = self.points.values().flatten().map(|point| point.bytes()).sum();
        let machine = self.reader.replay(point, &mut |event| match event {
            Event::Read { shard, bytes, .. } => {
                (self.report)(Event::Read { shard, bytes: done + bytes, total: total.max(done + bytes) })
            }
            event => (self.report)(event),
        })?;
        self.read_bytes += point.bytes();
        let pin = machine.store().view().pin();
        let own = match pin.routes() {
            Some(routes) => {
                if self.map.shards.is_empty() || routes.map.version > self.map.version {
                    self.map = Map::clone(&routes.map);
                }
                Ownership::clone(&routes.own)
            }
            None if shard == FIRST_SHARD => Ownership { slots: Slots::all(), ..Ownership::default() },
            None => Ownership::default(),
        };
        let slots = if own.standing == Standing::Fenced { Slots::default() } else { own.slots.clone() };
        let slots = slots.within(&self.goal.slots);
        let revision = pin.revision();
        let is_goal = !self.goal.revisions.contains_key(&shard) && self.locate(shard)?.revision == last;
        let time_ms = match self.goal.time {
            Some(Time::At(time_ms)) if is_goal => time_ms,
            _ if last == range.last && !range.logs.is_empty() => range.until_ms,
            _ => pin.time(),
        };
        let served = Ownership { slots: slots.clone(), ..Ownership::default() };
        let backup = (self.keep)(Dump::of_shard(pin, &served).with_shared());
        let backup = backup.map_err(|error| format!("the state of shard {shard}: {error}"))?;
        self.pieces.push(Piece { shard, revision, time_ms, slots, backup, own });
        Ok(self.pieces.last_mut().expect("it was just added"))
    }

    /// Fails if the archive lacks the goal for a shard that has wanted slots, or may have taken
    /// over frozen ones.
    fn check_owners(&self) -> Result<(), String> {
        let frozen = self.pieces.iter().filter_map(|piece| piece.own.moving(Phase::Frozen));
        let owners = self.map.shards.iter().map(|(&id, shard)| (id, &shard.slots));
        let owners = owners.chain(frozen.map(|moved| (moved.to, &moved.slots)));
        let mut needed = owners.filter(|(_, slots)| !slots.within(&self.goal.slots).is_empty());
        needed.try_for_each(|(shard, _)| self.locate(shard).map(drop))
    }

    /// Fails if the goal is to refill slots, and the latest state has given them up.
    fn check_losses(&self) -> Result<(), String> {
        let is_wanted = |loss: &&Loss| !loss.slots.within(&self.goal.slots).is_empty();
        let Some(Loss { shard: id, slots }) = self.map.losses.iter().rfind(is_wanted) else { return Ok(()) };
        let is_chosen =
            !self.goal.revisions.is_empty() || self.goal.timelines.iter().any(|it| it.shard == *id);
        let Some(shard) =
            self.reader.shards.get(id).filter(|_| self.goal.slots != Slots::all() && !is_chosen)
        else {
            return Ok(());
        };
        let successor = self.locate(*id).ok().filter(|_| self.map.shards.contains_key(id));
        let is_former =
            |it: &&Range| successor.is_none_or(|point| point.range.timeline().group != it.timeline().group);
        let Some(former) = shard.ranges.iter().filter(is_former).max_by_key(|it| it.until_ms) else {
            return Ok(());
        };
        let piece =
            self.pieces.iter().find(|piece| !piece.slots.is_empty()).expect("a piece has the wanted slots");
        let present = self.reader.locator(piece.shard, &[])?.arguments(self.locate(piece.shard)?);
        Err(format!(
            "slots {slots} were emptied when shard {id} was lost, so their latest state lacks its keys. The archive of \
             the lost shard ends at {0}: restore its keys with --at {0}. For the state after the loss, add {present}",
            shown(former.until_ms)
        ))
    }

    /// Fails if the archive of a shard ends long before that of another. The shard may have taken
    /// writes since.
    fn check_ends(&self) -> Result<(), String> {
        let is_open = |id: &ShardId| !self.goal.revisions.contains_key(id);
        let ends = self.map.shards.iter().filter(|(id, _)| is_open(id));
        let ends = Vec::from_iter(ends.filter_map(|(id, shard)| Some((*id, shard, self.locate(*id).ok()?))));
        let newest_ms = ends.iter().map(|(.., point)| point.range.until_ms).max().unwrap_or(0);
        for (id, shard, point) in ends {
            let is_needed = !shard.slots.within(&self.goal.slots).is_empty()
                || self.pieces.iter().any(|piece| piece.shard == id && !piece.slots.is_empty());
            if is_needed && point.range.until_ms + MAX_SPREAD_MS + self.reader.listing_ms < newest_ms {
                return Err(format!(
                    "the archive of shard {id} ends at {0}, and that of another shard at {1}, so later writes of shard \
                     {id} may be missing. To accept that, add {2}. --at {0} restores all shards as of that moment",
                    shown(point.range.until_ms),
                    shown(newest_ms),
                    self.reader.locator(id, &[])?.arguments(point)
                ));
            }
        }
        Ok(())
    }

    /// Leaves each slot to the piece that has gained it last. Returns the slots that none has.
    fn divide(&mut self) -> Slots {
        let mut missing = self.goal.slots.clone();
        let is_member = |piece: &Piece<T>| self.map.shards.contains_key(&piece.shard);
        self.pieces.shared_sort_by_key(|piece| Reverse((is_member(piece), piece.own.gained)));
        for piece in &mut self.pieces {
            piece.slots = piece.slots.within(&missing);
            missing = missing.without(&piece.slots);
        }
        self.pieces.shared_sort_by_key(|piece| piece.shard);
        missing
    }

    /// Adds the state of a source before it has released some of the `missing` slots, and returns
    /// these.
    fn add_released(&mut self, missing: &Slots) -> Result<Slots, String> {
        // The source comes first in most cases, and then no other log is searched.
        let mut pieces = Vec::from_iter(&self.pieces);
        pieces.shared_sort_by_key(|it| Reverse((it.own.number(), it.own.moving(Phase::Released).is_some())));
        let mut last_freeze: Option<(&Range, Index, Move)> = None;
        for piece in pieces {
            let number = last_freeze.as_ref().map_or(0, |(.., moved)| moved.number);
            if piece.own.number() <= number {
                break;
            }
            let range = self.locate(piece.shard)?.range;
            let locator = self.reader.locator(piece.shard, &[])?;
            let is_wanted = |(_, moved): &(Index, Move)| !moved.slots.within(missing).is_empty();
            let found = locator.find_back(range, piece.revision, |it| freeze_in(it).filter(is_wanted))?;
            if let Some((revision, moved)) = found.filter(|(_, moved)| moved.number > number) {
                last_freeze = Some((range, revision, moved));
            }
        }
        let lost = || {
            let first = missing.first().and_then(|slot| self.map.owner(slot));
            let reason = first.and_then(|shard| self.locate(shard).err());
            reason.unwrap_or_else(|| {
                format!(
                    "no shard in the archive has the slots {missing} at this moment. Choose an earlier one from \
                     `kvctl archive list`, or leave them out with --slots"
                )
            })
        };
        let Some((range, revision, moved)) = last_freeze else {
            return Err(self.locate(FIRST_SHARD).err().unwrap_or_else(lost));
        };
        // Once the target has owned the slots, the keys of the source are out of date.
        match self.pieces.iter().find(|piece| piece.shard == moved.to) {
            Some(target) if target.own.gained >= moved.number => return Err(lost()),
            Some(_) => {}
            None => return Err(self.locate(moved.to).err().unwrap_or_else(lost)),
        }
        let slots = moved.slots.within(missing);
        self.add(Point { range, revision })?.slots = slots.clone();
        Ok(slots)
    }
}

/// Returns the index of an entry, and the move whose slots are frozen after it, if it writes such a
/// record.
fn freeze_in(entry: &Entry) -> Option<(Index, Move)> {
    let own: Ownership = effects_of(entry).into_iter().find_map(|effect| match effect {
        Effect::Set { database: RESERVED_DATABASE, key, value, .. } if key == OWNERSHIP => {
            slots::decode(&value).ok()
        }
        _ => None,
    })?;
    Some((entry.id.index, own.moving(Phase::Frozen)?.clone()))
}
