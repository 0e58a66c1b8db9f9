//! `ChangeSource`: answers a question about the changes of one shard from this node's history, for
//! its own clients and for other nodes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fiber_rpc::{CallContext, Code, Service, Status};
use fiber_runtime::time;
use kv_protocol::slots::{self, FIRST_SHARD, ShardId, SlotEpoch};
use kv_store::keyspace::{Compacted, Listing, Selection, WatchCursor};
use serde::{Deserialize, Serialize};

use super::cursor::{Boundary, Position};
use crate::forward::barrier::ReadBarrier;
use crate::group::Group;

pub(super) const SERVICE: &str = "moon.kv.KvChanges";
pub(super) const READ: &str = "Read";

/// The longest wait for changes. The next question shows whether the node still has a leader.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(3);

/// The longest wait of a position that needs the source of a move to be read first.
const HELD_WAIT: Duration = Duration::from_millis(100);

/// An answer ends with the revision in which it reaches these bytes.
const ANSWER_BYTES: usize = 256 << 10;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Question {
    /// Where the log ends, and which slots the shard has there.
    End(ShardId),
    Changes(Query),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Query {
    pub(super) position: Position,
    /// The moves whose gain may be passed.
    pub(super) transit: Vec<u64>,
    pub(super) count: usize,
    pub(super) pattern: Option<Vec<u8>>,
    pub(super) waits: bool,
    /// Whether the reader may drop the answer, because another shard has answered first.
    pub(super) is_raced: bool,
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
    /// The changes of some slots cannot be found.
    Repaired,
    OtherCluster,
}

/// See the module's documentation.
#[derive(Clone)]
pub struct ChangeSource {
    pub group: Arc<Group>,
    pub barrier: Arc<ReadBarrier>,
    /// The most bytes of an answer to another node.
    pub frame_bytes: usize,
}

impl ChangeSource {
    /// Answers from a state with every write that was acknowledged before the call.
    ///
    /// # Errors
    /// Why another node should be asked.
    pub(super) fn answer(&self, question: &Question) -> Result<(Answer, Listing), String> {
        let Group { store, replica, .. } = &*self.group;
        let replica = replica.get().filter(|_| !self.group.loads_for_long()).ok_or("the node is loading")?;
        let deadline = time::now() + self.group.leader_timeout();
        replica.read_point(deadline).map_err(|error| error.to_string())?;
        let (Question::End(shard) | Question::Changes(Query { position: Position { shard, .. }, .. })) =
            *question;
        match store.routes() {
            Some(routes) if !routes.own.is_active() => return Err("the shard waits for a repair".to_owned()),
            routes if routes.as_ref().map_or(FIRST_SHARD, |routes| routes.own.shard) != shard => {
                return Err(format!("the node is not of shard {shard}"));
            }
            _ => {}
        }
        let cluster = replica.cluster();
        let changes = store.changes();
        let query = match question {
            Question::Changes(query) if [0, cluster].contains(&query.position.cluster) => query,
            Question::Changes(_) => return Ok((Answer::OtherCluster, Listing::default())),
            Question::End(_) => {
                let end = changes.end();
                let epoch = changes.next_epoch(None, WatchCursor::at(end)).ok().flatten();
                let epoch = epoch.ok_or("the node installs a snapshot")?;
                let next = if epoch.slots.is_empty() { Position::WITHOUT_SLOTS } else { end };
                let position = Position { shard, cluster, next, gained: epoch.gained };
                return Ok((Answer::End(position, SlotEpoch::clone(&epoch)), Listing::default()));
            }
        };
        let next = match query.position.next {
            Position::FIRST_GAIN => {
                changes.first_gain_after(query.position.gained).ok_or("the node has not applied the move")?
            }
            // The log has lost entries that the cursor has passed, as with an older copy of all
            // disks.
            next if next > changes.end() => return Ok((Answer::Gone, Listing::default())),
            next => next,
        };
        let position = Position { cluster, next, ..query.position };
        let Ok((answer, listing)) = self.await_changes(query, position) else {
            return Ok((Answer::Gone, Listing::default()));
        };
        if let (Answer::Changes { reached, .. }, false) = (&answer, listing.is_empty()) {
            self.barrier.await_leader(reached.next - 1).map_err(|error| error.to_string())?;
        }
        Ok((answer, listing))
    }

    fn await_changes(&self, query: &Query, mut position: Position) -> Result<(Answer, Listing), Compacted> {
        if !query.waits {
            return self.read(query, position);
        }
        let changes = self.group.store.changes();
        let listener = changes.listen(query.pattern.as_deref());
        let began = time::now();
        loop {
            let mut is_held = false;
            let waited = listener.wait(|| {
                let end = changes.end();
                let found = self.read(query, position);
                let Ok((Answer::Changes { reached, has_more: false, .. }, listing)) = &found else {
                    return Err(found);
                };
                position = *reached;
                is_held = position.next < end;
                let until = began + if is_held && query.is_raced { HELD_WAIT } else { MAX_WAIT };
                let is_over = listener.must_report() || self.group.is_stopping() || time::now() >= until;
                if is_over || !listing.is_empty() { Err(found) } else { Ok(until) }
            });
            match waited {
                Ok(passed) if !is_held => position.next = position.next.max(passed),
                Ok(_) => {}
                Err(found) => return found,
            }
        }
    }

    /// Reads the changes from `position` on, up to the next change of the shard's slots.
    fn read(&self, query: &Query, position: Position) -> Result<(Answer, Listing), Compacted> {
        let changes = self.group.store.changes();
        // The end is read first, so that no epoch before it is missed.
        let published = changes.end();
        let from = WatchCursor::at(position.next);
        let epoch = changes.next_epoch(None, from)?.expect("an epoch comes before the cursor");
        let following = changes.next_epoch(Some(epoch.index), from)?.filter(|it| it.index < published);
        let (end, boundary) = match following.as_deref() {
            None => (published, None),
            Some(SlotEpoch { last: None, index, .. }) if *index == position.next => {
                return Ok((Answer::Repaired, Listing::default()));
            }
            Some(SlotEpoch { last: None, index, .. }) => (*index, None),
            Some(SlotEpoch { last: Some((number, target)), index, slots, .. })
                if *target != position.shard =>
            {
                (
                    index + 1,
                    Some(Boundary::Lost { number: *number, target: *target, has_slots: !slots.is_empty() }),
                )
            }
            Some(SlotEpoch { gained, index, .. }) if query.transit.contains(gained) => {
                (index + 1, Some(Boundary::Gained { number: *gained }))
            }
            Some(SlotEpoch { index, .. }) => (*index, None),
        };
        let slots = epoch.slots.to_string();
        let pattern = query.pattern.as_deref();
        let selection =
            Selection { pattern, count: query.count, bytes: ANSWER_BYTES, slots: slots.as_bytes() };
        let (listing, next) = changes.list(position.next, end, selection)?;
        let is_repaired = following.is_some_and(|it| it.last.is_none());
        let has_more = next < end || boundary.is_some() || is_repaired;
        let boundary = boundary.filter(|_| next == end);
        Ok((Answer::Changes { reached: Position { next, ..position }, boundary, has_more }, listing))
    }
}

/// Reads the result of the service: a line of JSON, and the changes.
pub(super) fn decode(bytes: &[u8]) -> Option<(Answer, Listing)> {
    let (answer, listing) = bytes.split_at(bytes.iter().position(|byte| *byte == b'\n')?);
    Some((slots::decode(answer).ok()?, Listing::decode(&listing[1..])?))
}

impl Service for ChangeSource {
    fn name(&self) -> &str {
        SERVICE
    }

    /// It only reads, and a reader that has left must not keep a fiber.
    fn is_interruptible(&self, _: &str) -> bool {
        true
    }

    fn call(&self, _: &CallContext, method: &str, payload: Bytes) -> Result<Bytes, Status> {
        if method != READ {
            return Err(Status::unknown_method(SERVICE, method));
        }
        let question = slots::decode(&payload).map_err(Status::invalid_argument)?;
        let (answer, listing) =
            self.answer(&question).map_err(|reason| Status::new(Code::Unavailable, reason))?;
        let bytes = [&slots::encode(&answer), &b"\n"[..], listing.as_bytes()].concat();
        // The keys of one entry, such as that of `SWAPDB`, may not fit into a frame.
        let is_too_long = bytes.len() > self.frame_bytes;
        Ok(if is_too_long { [&slots::encode(&Answer::Gone), &b"\n"[..]].concat() } else { bytes }.into())
    }
}
