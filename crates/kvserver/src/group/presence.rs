//! `Presence`: the blocked clients of all nodes, as the executor knows them. They are no part of
//! the state: each node holds a lease, and registers its clients again when that has ended.
//!
//! ```text
//!   node                                        leader
//!   PRESENCE OPEN node former-lease        ──►  ends the former lease ──► new lease, index
//!   AWAIT lease ticket since BLPOP ...     ──►  the reply, or "blocked"
//!        ◄── log: Served { ticket, reply } ──   after a write to one of its keys
//!   PRESENCE CANCEL lease ticket           ──►  whether it was still blocked
//! ```
//!
//! A reply that takes an element is in the log, in the entry that takes it. So a node that has lost
//! an answer or its leader opens a new lease, applies the log up to that index, and knows for each
//! ticket whether it was served. No later entry serves a ticket of the former lease.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use bytes::Bytes;
use raft_core::core::NodeId;

use crate::command::effect::Effect;
use crate::command::events::Topic;
use crate::command::program::encode_replies_with;
use crate::command::reply::Types;
use crate::command::{Call, Reply, random};
use crate::hash::HashMap;
use crate::keyspace::Draft;
use crate::keyspace::reserved::OWNERSHIP;
use crate::redis::blocking::{self, Wanted};
use crate::redis::{self, Words};

/// A lease ends if its node does not renew it for so long, or when the connection to it breaks.
const LEASE: Duration = Duration::from_secs(3);

/// When a client began to wait by the clock of the cluster, and a number. Earlier ones come first.
type Turn = (u64, u64);

type QueueName = (u8, Bytes, Wanted);

#[derive(Default)]
pub(super) struct Presence {
    leases: HashMap<u64, Lease>,
    waiters: HashMap<u64, Waiter>,
    /// The tickets that wait for each key. No queue is empty.
    queues: HashMap<QueueName, BTreeMap<Turn, u64>>,
    /// Queues whose key has changed, each with the first turn that has not tried since.
    ready: VecDeque<(QueueName, Turn)>,
    /// Tickets whose slot is not served any more. Their nodes ask again.
    displaced: Vec<u64>,
    turns: u64,
}

struct Lease {
    node: NodeId,
    /// `None` after a renewal, until the next check.
    renewed: Option<Instant>,
}

struct Waiter {
    lease: u64,
    turn: Turn,
    call: Call,
    queues: Vec<QueueName>,
}

/// Whether a command is one of the two that [`Presence::execute`] takes.
pub(super) fn takes(call: &Call) -> bool {
    call.words.first().is_some_and(|name| name == blocking::AWAIT || name == blocking::PRESENCE)
}

impl Presence {
    /// Executes `PRESENCE` or `AWAIT`. Null says that the lease has ended.
    pub(super) fn execute(
        &mut self,
        draft: &mut Draft<'_>,
        Call { database, words }: &Call,
    ) -> redis::Result {
        if words.len() < 4 {
            return Err(redis::SYNTAX);
        }
        let (words, index) = (Words(words), Reply::Integer(draft.seen_revision() as i64));
        let number = |place| words.integer(place).map(i64::cast_unsigned);
        if words.get(0) == blocking::AWAIT {
            let call = Call { database: *database, words: words.tail(4).to_vec() };
            return Ok(self.begin(draft, number(1)?, number(2)?, number(3)?, call));
        }
        if words.is(1, "open") {
            self.end(draft, number(3)?);
            let lease = random::any() >> 1 | 1;
            self.leases.insert(lease, Lease { node: NodeId(number(2)?), renewed: None });
            return Ok(Reply::Array(vec![Reply::Integer(lease as i64), index]));
        }
        let lease = number(2)?;
        let Some(Lease { renewed, .. }) = self.leases.get_mut(&lease) else { return Ok(Reply::Null) };
        *renewed = None;
        if words.is(1, "cancel") {
            return Ok(redis::flag(self.remove(number(3)?).is_some()));
        }
        // `RENEW lease 0 (topic name count)...` has the subscribers that have changed.
        for place in (4..words.len().saturating_sub(2)).step_by(3) {
            let (topic, count) =
                (Topic::ALL.get(number(place)? as usize).ok_or(redis::SYNTAX)?, number(place + 2)?);
            draft
                .audience_mut()
                .into_iter()
                .for_each(|it| it.set(lease, *topic, words.get(place + 1), count));
        }
        Ok(index)
    }

    /// Returns `[reply]`, or `[since, words]` if the client is blocked.
    fn begin(&mut self, draft: &mut Draft<'_>, lease: u64, ticket: u64, since: u64, call: Call) -> Reply {
        if !self.leases.contains_key(&lease) {
            return Reply::Null;
        }
        let Some(keys) = blocking::keys(&call.words) else { return redis::SYNTAX.into() };
        if let Some(reply) = attempt(draft, &call) {
            if draft.effect_bytes() > 0 {
                serve(draft, ticket, Some(&reply));
            }
            return Reply::Array(vec![reply]);
        }
        self.turns += 1;
        // The words may be part of a large buffer.
        let words = draft.within(call.database, |draft| blocking::pinned(draft, &call.words));
        let call = Call { words: words.iter().map(|word| Bytes::copy_from_slice(word)).collect(), ..call };
        let turn = (if since == 0 { draft.time() } else { since }, self.turns);
        let queues: Vec<_> = keys
            .into_iter()
            .map(|(place, wanted)| (call.database, call.words[place].clone(), wanted))
            .collect();
        self.remove(ticket);
        for name in &queues {
            self.queues.entry(name.clone()).or_default().insert(turn, ticket);
        }
        self.waiters.insert(ticket, Waiter { lease, turn, call, queues });
        Reply::Array(vec![
            Reply::Integer(turn.0 as i64),
            Reply::Array(words.into_iter().map(Reply::Bulk).collect()),
        ])
    }

    fn remove(&mut self, ticket: u64) -> Option<Waiter> {
        let waiter = self.waiters.remove(&ticket)?;
        for name in &waiter.queues {
            if self
                .queues
                .get_mut(name)
                .is_some_and(|queue| queue.remove(&waiter.turn).is_some() && queue.is_empty())
            {
                self.queues.remove(name);
            }
        }
        Some(waiter)
    }

    fn end(&mut self, draft: &mut Draft<'_>, lease: u64) {
        if self.leases.remove(&lease).is_some() {
            let own: Vec<u64> =
                self.waiters.iter().filter(|(_, it)| it.lease == lease).map(|(ticket, _)| *ticket).collect();
            own.into_iter().for_each(|ticket| drop(self.remove(ticket)));
            draft.audience_mut().into_iter().for_each(|audience| audience.forget(lease));
        }
    }

    /// Ends the leases of nodes that are gone, so that no element goes to their clients.
    pub(super) fn check_leases(
        &mut self,
        draft: &mut Draft<'_>,
        now: Instant,
        is_lost: impl Fn(NodeId) -> bool,
    ) {
        let mut ended = Vec::new();
        for (number, lease) in &mut self.leases {
            if now.saturating_duration_since(*lease.renewed.get_or_insert(now)) > LEASE || is_lost(lease.node)
            {
                ended.push(*number);
            }
        }
        ended.into_iter().for_each(|lease| self.end(draft, lease));
    }

    /// Notes the keys that the entry of a draft changes.
    pub(super) fn note_changes(&mut self, draft: &Draft<'_>) {
        if self.queues.is_empty() {
            return;
        }
        let (changes, mut names) = (draft.changes(), Vec::new());
        if changes.keys.iter().any(|(_, key, _)| key == OWNERSHIP) {
            let gone = self.queues.iter().filter(|((_, key, _), _)| !draft.serves(key));
            let gone: Vec<u64> = gone.flat_map(|(_, queue)| queue.values().copied()).collect();
            for ticket in gone {
                let waiter = self.remove(ticket);
                self.displaced.extend(waiter.map(|_| ticket));
            }
        }
        for database in changes.emptied() {
            names.extend(
                self.queues.keys().filter(|name| name.0 == database && name.2 == Wanted::Group).cloned(),
            );
        }
        for (database, key, item) in changes.keys.iter() {
            let wanted = Wanted::ALL.into_iter().filter(|wanted| wanted.wakes(item.as_ref()));
            names.extend(
                wanted
                    .map(|wanted| (*database, key.clone(), wanted))
                    .filter(|name| self.queues.contains_key(name)),
            );
        }
        for next in names.into_iter().map(|name| (name, (0, 0))) {
            // Each client that is served changes its key again.
            if self.ready.back() != Some(&next) {
                self.ready.push_back(next);
            }
        }
    }

    pub(super) fn has_ready(&self) -> bool {
        !self.ready.is_empty() || !self.displaced.is_empty()
    }

    /// Lets the next client try whose key has changed. Returns its ticket if it is served: the
    /// draft then has the entry for that.
    pub(super) fn serve_next(&mut self, draft: &mut Draft<'_>) -> Option<u64> {
        if let Some(ticket) = self.displaced.pop() {
            serve(draft, ticket, None);
            return Some(ticket);
        }
        let ((database, key, wanted), first) = self.ready.front_mut()?;
        let item = draft.get_from(*database, key);
        let queue =
            self.queues.get(&(*database, key.clone(), *wanted)).filter(|_| wanted.wakes(item.as_ref()));
        let Some((turn, &ticket)) = queue.and_then(|queue| queue.range(*first..).next()) else {
            self.ready.pop_front();
            return None;
        };
        *first = (turn.0, turn.1 + 1);
        let is_read = *wanted == Wanted::Entries;
        let Some(reply) = attempt(draft, &self.waiters[&ticket].call) else {
            draft.undo();
            return None;
        };
        self.remove(ticket);
        // Many clients may read the same entries, and each can ask for them itself.
        serve(draft, ticket, Some(&reply).filter(|_| !is_read));
        Some(ticket)
    }
}

/// Executes a blocking command. `None` if it finds nothing.
fn attempt(draft: &mut Draft<'_>, call: &Call) -> Option<Reply> {
    let reply = draft.within(call.database, |draft| redis::execute(draft, &call.words));
    (!matches!(reply, Reply::Null | Reply::NullArray) || draft.stopped().is_some()).then_some(reply)
}

/// Logs the reply for a ticket. Without one, its node sends the command again.
pub(super) fn serve(draft: &mut Draft<'_>, ticket: u64, reply: Option<&Reply>) {
    let reply = reply.map(|reply| encode_replies_with(std::slice::from_ref(reply), Types::All));
    draft.apply(Effect::Served { ticket, reply: reply.unwrap_or_default() });
}
