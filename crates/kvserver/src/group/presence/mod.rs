//! `BlockedClients`: the blocked clients of all nodes, as the executor knows them. They are no part
//! of the state: each node holds a registration, and registers its clients again when that has
//! ended.
//!
//! ```text
//!   node                                        leader
//!   PRESENCE OPEN node former-id base      ──►  ends the former registration ──► new id, index
//!   AWAIT id ticket since BLPOP ...        ──►  the reply, or "blocked"
//!        ◄── log: "ask again" (an offer)   ──   after a push; the element stays in its list
//!   AWAIT ... (the claim)                  ──►  takes the element, and keeps the reply
//!   PRESENCE POLL id index ticket...       ──►  removes these replies ──► the news after the index
//!   PRESENCE CANCEL id ticket              ──►  the reply, if it has taken something
//!   GIVEBACK id ticket reply BLPOP ...     ──►  puts the element back
//! ```
//!
//! An element is taken only for a node that has shown itself alive since the element has arrived.
//! The leader's own node has, and so has the node that has forwarded the push: their clients are
//! served at once, with the reply in the log. All others get an offer, see `serving`.
//!
//! The entry that takes an element keeps the reply in the state, until the node has it. So `AWAIT`
//! and `GIVEBACK` are safe to retry at any later leader. A node that has lost an answer opens a new
//! registration first, which refuses the requests that are still in flight.
//!
//! Beside a member of 0.3.0 no reply is kept. The node then looks for it in the log, up to the
//! index of its new registration.

mod queues;
mod registrations;
mod serving;
mod sockets;

use std::time::Duration;

use bytes::Bytes;
use kv_protocol::command::effect::Effect;
use kv_protocol::command::events::Topic;
use kv_protocol::command::stop::Stop;
use kv_protocol::command::write::MAX_VALUE_BYTES;
use kv_protocol::command::{Call, Reply};
use kv_store::keyspace::Draft;
use kv_store::keyspace::reserved::{RESERVED_DATABASE, reply_key};
use kv_store::redis::blocking::{self, AWAIT, GIVE_BACK, PRESENCE, decode_reply, encode_reply};
use kv_store::redis::{self, Words, give_back};
use raft_core::core::NodeId;

use queues::{QueueName, Queues, State, Waiter};
pub(crate) use registrations::Counts;
use registrations::Registrations;
pub(super) use registrations::TICK;
pub(crate) use sockets::Sockets;

/// A reply that its node never confirms expires after this time.
const REPLY_TTL: Duration = Duration::from_secs(7 * 24 * 3600);

/// # Invariants
/// The registration of each waiter exists.
#[derive(Default)]
pub(super) struct BlockedClients {
    registrations: Registrations,
    queues: Queues,
    /// Waiters so far.
    turns: u64,
}

/// Whether a command is one of those that [`BlockedClients::execute`] takes.
pub(super) fn takes(call: &Call) -> bool {
    call.words.first().is_some_and(|name| name == AWAIT || name == PRESENCE || name == GIVE_BACK)
}

impl BlockedClients {
    /// `own_base` is [that](kv_store::keyspace::receipts::Receipts::base) of the leader's node.
    pub(super) fn new(own_base: u64, can_keep_replies: bool) -> BlockedClients {
        BlockedClients {
            registrations: Registrations::new(own_base, can_keep_replies),
            ..BlockedClients::default()
        }
    }

    pub(super) fn counts(&self) -> Counts {
        Counts { registrations: self.registrations.len(), waiters: self.queues.len() }
    }

    /// Executes a request of a node. Null says that its registration has ended.
    pub(super) fn execute(&mut self, draft: &mut Draft<'_>, call: &Call) -> redis::Result {
        let words = Words(&call.words);
        if words.len() < 4 {
            return Err(redis::SYNTAX);
        }
        let is_presence = words.get(0) == PRESENCE;
        if is_presence && words.is(1, "open") {
            return self.open(draft, words);
        }
        let registration = number(words, if is_presence { 2 } else { 1 })?;
        if !self.registrations.has(registration) {
            return Ok(Reply::Null);
        }
        self.registrations.renew(registration);
        if !is_presence {
            draft.within(call.database, |draft| self.execute_once(draft, registration, words))
        } else if words.is(1, "cancel") {
            let ticket = number(words, 3)?;
            let was_blocked = self.queues.remove(ticket).is_some();
            Ok(kept_answer(draft, ticket).unwrap_or(redis::flag(was_blocked)))
        } else if words.is(1, "poll") {
            self.poll(draft, registration, words)
        } else {
            count_subscribers(draft, registration, words)
        }
    }

    /// Returns the registration and the index, and a third number if replies are kept. A node of
    /// 0.3.0 sends no base.
    fn open(&mut self, draft: &mut Draft<'_>, words: Words<'_>) -> redis::Result {
        let node = NodeId(number(words, 2)?);
        let base = (words.len() > 4).then(|| number(words, 4)).transpose()?;
        self.end_registration(draft, number(words, 3)?);
        let registration = self.registrations.open(node, base);
        let mut parts = vec![integer(registration), integer(draft.seen_revision())];
        if self.registrations.keeps_replies(registration) {
            parts.push(Reply::Integer(1));
        }
        Ok(Reply::Array(parts))
    }

    /// Returns the index, and then the index and the ticket of each notice that the node lacks.
    fn poll(&mut self, draft: &mut Draft<'_>, registration: u64, words: Words<'_>) -> redis::Result {
        for index in 4..words.len() {
            let key = reply_key(number(words, index)?);
            if draft.get_from(RESERVED_DATABASE, &key).is_some() {
                draft.apply(Effect::Remove { database: RESERVED_DATABASE, key });
            }
        }
        let news = self.registrations.news_after(registration, number(words, 3)?).flatten();
        Ok(Reply::Array([draft.seen_revision()].into_iter().chain(news).map(integer).collect()))
    }

    /// Executes `AWAIT` or `GIVEBACK`, unless its ticket has a reply already.
    fn execute_once(&mut self, draft: &mut Draft<'_>, registration: u64, words: Words<'_>) -> redis::Result {
        let ticket = number(words, 2)?;
        if let Some(answer) = kept_answer(draft, ticket) {
            tracing::debug!("a kept reply is returned again");
            return Ok(answer);
        }
        if words.get(0) == AWAIT {
            return self.begin(draft, registration, ticket, number(words, 3)?, words.tail(4));
        }
        let undelivered = decode_reply(words.get(3).clone()).ok_or(redis::SYNTAX)?;
        let reply = give_back::execute(draft, words.tail(4), &undelivered);
        Ok(self.answer(draft, registration, ticket, reply))
    }

    /// Returns `[reply]`, or `[index, since, words]` if the client is blocked.
    fn begin(
        &mut self,
        draft: &mut Draft<'_>,
        registration: u64,
        ticket: u64,
        since: u64,
        words: &[Bytes],
    ) -> redis::Result {
        // The words may be part of a large buffer.
        let pinned: Vec<Bytes> =
            blocking::pinned(draft, words).iter().map(|it| Bytes::copy_from_slice(it)).collect();
        let database = draft.database();
        let needs = blocking::needs(&pinned).ok_or(redis::SYNTAX)?;
        let queues: Vec<_> = needs
            .into_iter()
            .map(|((key, wanted), after)| (QueueName { database, key, wanted }, after))
            .collect();
        assert!(
            self.registrations.has(registration),
            "request {ticket} waits without its registration {registration}"
        );
        self.turns += 1;
        let (turn, former) = match self.queues.remove(ticket) {
            Some(former) => (former.turn, former.state),
            None => ((if since == 0 { draft.time() } else { since }, self.turns), State::Asleep),
        };
        let state = match former.offer() {
            Some(queue) if self.queues.has_offer_before(queue, turn) => {
                State::Claimed { queue: queue.clone(), tick: self.registrations.now() }
            }
            offer => {
                let must_queue = offer.is_none() && self.queues.has_offered_all(draft, &queues);
                match attempt(draft, database, words) {
                    None => {}
                    Some(reply) if must_queue && has_succeeded(draft, &reply) => draft.undo(),
                    Some(reply) => return Ok(self.answer(draft, registration, ticket, reply)),
                }
                State::Asleep
            }
        };
        let shown = Reply::Array(pinned.iter().cloned().map(Reply::Bulk).collect());
        self.queues.insert(
            ticket,
            Waiter { registration, turn, call: Call { database, words: pinned }, queues, state },
        );
        Ok(Reply::Array(vec![integer(draft.seen_revision()), integer(turn.0), shown]))
    }

    /// Returns `[reply]`, and logs the reply if its command has changed something.
    fn answer(&self, draft: &mut Draft<'_>, registration: u64, ticket: u64, reply: Reply) -> Reply {
        if draft.effect_bytes() > 0 {
            self.log_reply(draft, registration, ticket, &reply);
        }
        Reply::Array(vec![reply])
    }

    /// Adds the reply to the entry that has the effects of its command.
    fn log_reply(&self, draft: &mut Draft<'_>, registration: u64, ticket: u64, reply: &Reply) {
        let reply = encode_reply(reply);
        if !self.registrations.keeps_replies(registration) {
            draft.apply(Effect::Served { ticket, reply });
        } else if reply.len() > MAX_VALUE_BYTES {
            draft.stop(Stop::Effects);
        } else {
            let deadline = draft.time() + REPLY_TTL.as_millis() as u64;
            draft.apply(Effect::Kept { ticket, reply, deadline });
        }
    }

    fn end_registration(&mut self, draft: &mut Draft<'_>, registration: u64) {
        if !self.registrations.has(registration) {
            return;
        }
        self.registrations.remove(registration);
        self.queues.remove_registration(registration);
        if let Some(audience) = draft.audience_mut() {
            audience.forget(registration);
        }
    }

    /// Ends the registrations and the offers that have timed out, and notes the streams that have
    /// expired.
    pub(super) fn tick(&mut self, draft: &mut Draft<'_>, round_trip: Duration, lost: &[NodeId]) {
        for registration in self.registrations.tick(round_trip, lost) {
            tracing::debug!("the lease of a node has expired");
            self.end_registration(draft, registration);
        }
        while let Some((tick, ticket)) = self.queues.oldest_offer()
            && self.registrations.has_offer_expired(tick)
        {
            tracing::debug!("an offer to a blocked client has expired");
            // The offer has asked its node to ask again.
            let waiter = self.queues.remove(ticket).expect("an offer has its waiter");
            self.registrations.note_missed_offer(waiter.registration, tick);
        }
        self.queues.note_time(draft.time());
    }
}

/// `PRESENCE RENEW registration 0 (topic name count)...` has the subscribers that have changed.
fn count_subscribers(draft: &mut Draft<'_>, registration: u64, words: Words<'_>) -> redis::Result {
    for index in (4..words.len().saturating_sub(2)).step_by(3) {
        let topic = Topic::ALL.get(number(words, index)? as usize).ok_or(redis::SYNTAX)?;
        let count = number(words, index + 2)?;
        if let Some(audience) = draft.audience_mut() {
            audience.set(registration, *topic, words.get(index + 1), count);
        }
    }
    Ok(integer(draft.seen_revision()))
}

/// Returns `[reply]` if the state has a reply for the ticket.
fn kept_answer(draft: &Draft<'_>, ticket: u64) -> Option<Reply> {
    let kept = draft.get_from(RESERVED_DATABASE, &reply_key(ticket))?;
    Some(Reply::Array(vec![decode_reply(kept.value.into_string()?)?]))
}

/// Executes a blocking command. `None` if it finds nothing.
fn attempt(draft: &mut Draft<'_>, database: u8, words: &[Bytes]) -> Option<Reply> {
    let reply = draft.within(database, |draft| redis::execute(draft, words));
    if matches!(reply, Reply::Null | Reply::NullArray) && draft.stopped().is_none() {
        tracing::debug!("a blocking command finds nothing");
        return None;
    }
    Some(reply)
}

fn has_succeeded(draft: &Draft<'_>, reply: &Reply) -> bool {
    draft.stopped().is_none() && !matches!(reply, Reply::Error(_))
}

fn number(words: Words<'_>, index: usize) -> redis::Result<u64> {
    words.integer(index).map(i64::cast_unsigned)
}

fn integer(number: u64) -> Reply {
    Reply::Integer(number.cast_signed())
}
