//! `ChangeSource`: answers a question about the changes of one shard from this node's disk, for
//! its own clients and for other nodes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_runtime::sync::Spin;
use fiber_runtime::time;
use kv_protocol::command::glob::literals;
use kv_protocol::command::reserved::READERS_SINCE_SETTING;
use kv_protocol::command::since::DETAILS_SINCE;
use kv_protocol::slots::{FIRST_SHARD, ShardId, SlotEpoch};
use kv_store::keyspace::Pin;
use kv_store::keyspace::first_copy::FirstCopy;
use kv_values::feed::{Listing, Selection};
use serde::{Deserialize, Serialize};

use super::copies::Copies;
use super::cursor::{Boundary, Position};
use super::scan::{self, Missing, Scanned};
use super::sieve::{self, Sieve};
use crate::forward::barrier::ReadBarrier;
use crate::group::{Group, LogPoint};

/// The longest wait for another node's reader. The next question shows whether this node still has
/// a leader.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(3);

/// The readers that find nothing share this time for each look, and for each command that they
/// pass. That is about ten times the work, so together they take a tenth of a core.
const FRUITLESS_LOOK: Duration = Duration::from_micros(200);
const FRUITLESS_COMMAND: Duration = Duration::from_nanos(500);

/// How far the clock of another shard, or that of a client, may be ahead of this one.
pub(super) const CLOCK_MARGIN_MS: u64 = 60_000;

/// Where a reader begins, unless that is now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Start {
    Oldest,
    /// Milliseconds since 1970.
    Time(u64),
    Copy,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Question {
    /// Where the log ends, and which slots the shard has there.
    End(ShardId),
    Start(ShardId, Start),
    Changes(Query),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Query {
    pub(super) position: Position,
    /// The moves whose gain may be passed.
    pub(super) transit: Vec<u64>,
    pub(super) count: usize,
    pub(super) pattern: Option<Vec<u8>>,
    pub(super) database: Option<u8>,
    #[serde(default)]
    pub(super) values: bool,
    /// Whether to wait for a change, and how long. The default is [`MAX_WAIT`].
    pub(super) waits: bool,
    pub(super) wait: Option<Duration>,
    /// Whether other shards are asked, too. Only a node of 0.6.0 reads it.
    pub(super) is_raced: bool,
}

impl Query {
    fn selection(&self) -> Selection<'_> {
        Selection { pattern: self.pattern.as_deref(), database: self.database, values: self.values }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Answer {
    End(Position, SlotEpoch),
    /// `has_more` says that a question at `reached` would be answered at once.
    Changes {
        reached: Position,
        boundary: Option<Boundary>,
        has_more: bool,
    },
    /// This node does not have the next changes. Another one may.
    Gone,
    /// This node knows the cursor, has no wanted change before this entry, and lacks the entry.
    GoneFrom(u64),
    /// No node has them. The text says why.
    Lost(String),
    /// This node serves its limit of first copies.
    Busy,
    /// The changes of some slots cannot be found.
    Repaired,
    OtherCluster,
}

/// See the module's documentation.
#[derive(Clone)]
pub struct ChangeSource {
    pub(super) group: Arc<Group>,
    barrier: Arc<ReadBarrier>,
    /// The most bytes of a single message to another node.
    pub(super) frame_bytes: usize,
    sieve: Arc<Sieve>,
    copies: Arc<Copies>,
    /// When the next reader that has found nothing may look again.
    next_look: Arc<Spin<Instant>>,
}

impl ChangeSource {
    pub fn new(group: &Arc<Group>, barrier: &Arc<ReadBarrier>, frame_bytes: usize) -> ChangeSource {
        ChangeSource {
            group: Arc::clone(group),
            barrier: Arc::clone(barrier),
            frame_bytes,
            sieve: Arc::default(),
            copies: Arc::default(),
            next_look: Arc::new(Spin::new(time::now())),
        }
    }

    /// Answers from a state with every write that was acknowledged before the call.
    ///
    /// # Errors
    /// Why another node should be asked.
    pub(super) fn answer(&self, question: &Question) -> Result<(Answer, Listing), String> {
        let Group { store, replica, versions, .. } = &*self.group;
        let replica = replica.get().filter(|_| !self.group.loads_for_long()).ok_or("the node is loading")?;
        let deadline = time::now() + self.group.leader_timeout();
        replica.read_point(deadline).map_err(|error| error.to_string())?;
        if !versions.all_understand(DETAILS_SINCE) {
            return Err("the nodes of the previous release have the changes".to_owned());
        }
        let (Question::End(shard)
        | Question::Start(shard, _)
        | Question::Changes(Query { position: Position { shard, .. }, .. })) = *question;
        match store.routes() {
            Some(routes) if !routes.own.is_active() => return Err("the shard waits for a repair".to_owned()),
            routes if routes.as_ref().map_or(FIRST_SHARD, |routes| routes.own.shard) != shard => {
                return Err(format!("the node is not of shard {shard}"));
            }
            _ => {}
        }
        let cluster = replica.cluster();
        let alone = |answer| (answer, Listing::default());
        let result = match question {
            Question::End(_) => self.start(None, deadline).map(alone),
            Question::Start(_, start) => self.start(Some(*start), deadline).map(alone),
            Question::Changes(query) if [0, cluster].contains(&query.position.cluster) => {
                self.changes(query, Position { cluster, ..query.position })
            }
            Question::Changes(_) => Ok(alone(Answer::OtherCluster)),
        };
        result.or_else(|missing| match missing {
            Missing::Here => Ok(alone(Answer::Gone)),
            Missing::From(next) => Ok(alone(Answer::GoneFrom(next))),
            Missing::Everywhere(reason) => Ok(alone(Answer::Lost(reason.to_owned()))),
            Missing::Now(reason) => Err(reason),
        })
    }

    /// Pins the state, and returns the place from which on its log has details.
    fn end(&self, is_long: bool, deadline: Instant) -> Result<(Pin, LogPoint), Missing> {
        let group = &self.group;
        while group.adds_details(group.clock_ms()) && time::now() < deadline {
            let view = group.keys()?;
            let pin = if is_long { view.pin_long() } else { view.pin_one() };
            while group.replica().applied_index() < pin.revision() && time::now() < deadline {
                time::sleep(sieve::PAUSE);
            }
            match group.command_before(pin.revision() + 1)? {
                Some(last) if scan::is_since(&last, 0) => return Ok((pin, LogPoint::after(&last))),
                // Entries without details may still be on their way. Only the leader can pass them.
                _ => group.log_time(1, deadline)?,
            }
        }
        Err("the shard does not know of a reader yet".into())
    }

    fn start(&self, start: Option<Start>, deadline: Instant) -> Result<Answer, Missing> {
        let group = &self.group;
        let (pin, end) = self.end(start == Some(Start::Copy), deadline)?;
        let own = pin.routes().map(|routes| routes.own);
        let epoch = SlotEpoch::of(pin.revision(), own.as_deref());
        // The shards agree about their slots only since each has last changed its own.
        let steady = own.map_or(0, |own| own.changed_at) + 1;
        let before = |index| group.command_before(index).map(|entry| entry.as_ref().map(LogPoint::after));
        let mut copy = 0;
        let point = match start {
            _ if epoch.slots.is_empty() => LogPoint { next: Position::WITHOUT_SLOTS, ..LogPoint::default() },
            None => end,
            Some(Start::Copy) => {
                let first = self.copies.begin(group, FirstCopy::new(pin, epoch.slots.clone()));
                let Some(first) = first else { return Ok(Answer::Busy) };
                copy = first;
                end
            }
            Some(Start::Oldest) => {
                let margin = if epoch.shard == FIRST_SHARD { 0 } else { CLOCK_MARGIN_MS };
                let since = group.readers_mark(READERS_SINCE_SETTING).saturating_sub(margin);
                let next = scan::search(group, since, end.next)?.max(steady);
                before(next)?.unwrap_or(LogPoint { next, ..LogPoint::default() })
            }
            Some(Start::Time(time)) => match scan::search(group, time, end.next)? {
                next if next < steady => return Err(Missing::Everywhere("slots have moved since that time")),
                next => before(next)?.filter(|point| (1..time).contains(&point.time)).ok_or(Missing::Here)?,
            },
        };
        let cluster = group.replica().cluster();
        Ok(Answer::End(Position { shard: epoch.shard, cluster, point, gained: epoch.gained, copy }, epoch))
    }

    fn changes(&self, query: &Query, mut position: Position) -> Result<(Answer, Listing), Missing> {
        if position.copy != 0 {
            let page = self.copies.page(position.copy, query.selection(), query.count);
            let (listing, copy) = page.ok_or(Missing::Here)?;
            self.barrier.await_leader(position.point.next - 1)?;
            let has_more = copy != 0 || position.point.next <= self.group.replica().applied_index();
            return Ok((
                Answer::Changes { reached: Position { copy, ..position }, boundary: None, has_more },
                listing,
            ));
        }
        if position.point.next == Position::FIRST_GAIN {
            let own = self.group.store.routes().ok_or("the node has no state yet")?.own.clone();
            position.point.next = match own.beginnings.iter().find(|(number, _)| *number > position.gained) {
                Some((_, index)) => *index,
                None if own.gained > position.gained => {
                    return Err(Missing::Everywhere("slots have moved without a reader"));
                }
                None => return Err("the node has not applied the move".into()),
            };
        }
        scan::check(&self.group, position.point)?;
        let (Scanned { listing, reached, has_more, .. }, boundary) = self.await_changes(query, position)?;
        if !listing.is_empty() {
            self.barrier.await_leader(reached.next - 1)?;
        }
        Ok((
            Answer::Changes { reached: Position { point: reached, ..position }, boundary, has_more },
            listing,
        ))
    }

    fn await_changes(
        &self,
        query: &Query,
        position: Position,
    ) -> Result<(Scanned, Option<Boundary>), Missing> {
        let group = &self.group;
        let began = time::now();
        let end = began + query.wait.unwrap_or(MAX_WAIT) * u32::from(query.waits);
        let logged = group.replica().log_position();
        let until = || {
            let now = time::now();
            let is_checked = now < began + MAX_WAIT || group.is_caught_up();
            let goes_on = now < end && is_checked && !group.is_stopping() && !self.has_logged_much(logged);
            goes_on.then(|| end.min(now + MAX_WAIT))
        };
        let mut runs = query.pattern.as_deref().map(literals).unwrap_or_default();
        runs.sort_by_key(|run| std::cmp::Reverse(run.len()));
        let mut from = position.point;
        let mut misses = 0;
        loop {
            let (mut scanned, boundary) = self.read(query, position.shard, from)?;
            if !scanned.listing.is_empty() || boundary.is_some() || time::now() >= end {
                return Ok((scanned, boundary));
            } else if scanned.epoch.is_some() {
                // The reader has to pass this move at its source first.
                group.stop.sleep(end.saturating_duration_since(time::now()).min(MAX_WAIT));
                return Ok((scanned, None));
            }
            if misses > 0 || scanned.has_more {
                self.pause_after_miss(scanned.commands, end);
            }
            if !scanned.has_more {
                // Another run may be rarer than the one that has woken the reader in vain.
                let run = runs.get(misses % runs.len().max(1)).map_or(&[][..], Vec::as_slice);
                let (passed, may_have_changed) = self.sieve.wait(group, (run, scanned.reached), until);
                scanned.reached = passed;
                if !may_have_changed {
                    return Ok((scanned, None));
                }
                misses += 1;
            }
            from = scanned.reached;
        }
    }

    /// Reads the changes from a place on, up to the next change of the shard's slots. The result
    /// keeps that epoch only if the reader cannot pass it yet.
    fn read(
        &self,
        query: &Query,
        shard: ShardId,
        from: LogPoint,
    ) -> Result<(Scanned, Option<Boundary>), Missing> {
        let mut scanned = scan::scan(&self.group, from, query.selection(), query.count)?;
        let Some((epoch, after)) = scanned.epoch.take() else { return Ok((scanned, None)) };
        let boundary = match epoch.last {
            None if scanned.commands == 0 => return Err(Missing::Everywhere("a shard was repaired")),
            None => return Ok((scanned, None)),
            Some((number, target)) if target != shard => {
                Boundary::Lost { number, target, has_slots: !epoch.slots.is_empty() }
            }
            Some(_) if query.transit.contains(&epoch.gained) => Boundary::Gained { number: epoch.gained },
            Some(_) => {
                return Ok((Scanned { has_more: false, epoch: Some((epoch, after)), ..scanned }, None));
            }
        };
        Ok((Scanned { reached: after, ..scanned }, Some(boundary)))
    }

    /// Whether the log has grown by a fair part of the history since it was at `position`.
    pub(super) fn has_logged_much(&self, position: u64) -> bool {
        let limit = self.group.change_log.retained().limit_bytes.max(1 << 20);
        self.group.replica.get().is_some_and(|replica| replica.log_position() > position + limit / 4)
    }

    /// Delays a reader that has passed `commands` in vain, at most until `end`.
    pub(super) fn pause_after_miss(&self, commands: usize, end: Instant) {
        let now = time::now();
        let turn = self.next_look.lock(|next| {
            let turn = (*next).clamp(now, now + MAX_WAIT);
            *next = turn + FRUITLESS_LOOK + FRUITLESS_COMMAND * commands as u32;
            turn
        });
        self.group.stop.sleep(turn.min(end).saturating_duration_since(now));
    }
}
