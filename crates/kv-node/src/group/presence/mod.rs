//! `BlockedClients`: the blocked clients of all nodes, as the executor knows them. They are no part
//! of the state: each node holds a registration, and registers its clients again when that has
//! ended.
//!
//! ```text
//!   node                                        leader
//!   PRESENCE OPEN node former base version ──►  ends the former registration ──► new id, index
//!   AWAIT id req-id since BLPOP ...        ──►  the reply, or "blocked"
//!        ◄── log: "ask again" (an offer)   ──   after a push; the element stays in its list
//!   AWAIT ... (the claim)                  ──►  takes the element, and keeps the reply
//!   PRESENCE POLL id index req-id...       ──►  removes these replies ──► the news after the index
//!   PRESENCE CANCEL id req-id              ──►  the reply, if it has taken something
//!   GIVEBACK id req-id reply BLPOP ...     ──►  puts the element back
//! ```
//!
//! An element is taken only for a node that has shown itself alive since the element has arrived.
//! The leader's own node has, and so has the node that has forwarded the push: their clients are
//! served at once, with the reply in the log. All others get an offer, see `serving`. An `AWAIT`
//! takes what it finds, though its node may have died while it was on its way, or waited behind
//! earlier claims. To rule that out, each pop from a busy queue would need an offer.
//!
//! The entry that takes an element keeps the reply in the state, until the node has it. So `AWAIT`
//! and `GIVEBACK` are safe to retry at any later leader. A node that has lost an answer opens a new
//! registration first, which refuses the requests that are still in flight.
//!
//! An offer costs a second commit. But a heartbeat shows only that a node was alive before the
//! push, and a pop cannot be undone after a consumer group has read on.
//!
//! Even a pop that finds an element at once keeps its reply in the state. A receipt would be
//! cheaper, but a snapshot drops receipts, and a node that was cut off could then neither deliver
//! the element nor give it back. The element is in the log twice, and in memory for another 0.2 s.

mod lookahead;
mod queues;
mod registrations;
mod serving;
mod sockets;

use std::time::Duration;

use bytes::Bytes;
use kv_protocol::command::effect::Effect;
use kv_protocol::command::events::Topic;
use kv_protocol::command::since::POP_SOURCE_SINCE;
use kv_protocol::command::stop::Stop;
use kv_protocol::command::write::MAX_VALUE_BYTES;
use kv_protocol::command::{Call, Reply};
use kv_protocol::turn;
use kv_store::keyspace::WriteBatch;
use kv_store::keyspace::reserved::{RESERVED_DATABASE, reply_key};
use kv_store::redis::blocking::{self, AWAIT, GIVE_BACK, PRESENCE, checkpoints, decode_reply, encode_reply};
use kv_store::redis::give_back::{self, Source};
use kv_store::redis::{self, Words};
use raft_core::core::NodeId;

use lookahead::Lookahead;
use queues::{QueueName, Queues, State, Waiter};
pub(crate) use registrations::Counts;
use registrations::Registrations;
pub(super) use registrations::TICK;
pub use sockets::{RequestIds, Sockets};

/// A reply that its node never confirms expires after this time.
const REPLY_TTL: Duration = Duration::from_secs(7 * 24 * 3600);

const MISSED_ENTRY: &str =
    "UNBLOCKED an entry may have been removed from the stream before it could be delivered";

/// # Invariants
/// The registration of each waiter exists.
#[derive(Default)]
pub(super) struct BlockedClients {
    registrations: Registrations,
    queues: Queues,
    lookahead: Lookahead,
    /// Waiters so far.
    turns: u64,
    /// Whether all members read the [`checkpoints`] of `XREAD`.
    adds_checkpoints: bool,
}

/// Whether a command is one of those that [`BlockedClients::execute`] takes.
pub(super) fn takes(call: &Call) -> bool {
    call.words.first().is_some_and(|name| name == AWAIT || name == PRESENCE || name == GIVE_BACK)
}

impl BlockedClients {
    /// `own_base` is [that](kv_store::keyspace::receipts::Receipts::base) of the leader's node.
    pub(super) fn new(own_base: u64) -> BlockedClients {
        BlockedClients { registrations: Registrations::new(own_base), ..BlockedClients::default() }
    }

    pub(super) fn begin_batch(&mut self, adds_checkpoints: bool) {
        self.adds_checkpoints = adds_checkpoints;
        self.lookahead.begin_batch();
    }

    pub(super) fn counts(&self) -> Counts {
        Counts { registrations: self.registrations.len(), waiters: self.queues.len() }
    }

    /// Executes a request of a node. Null says that its registration has ended.
    pub(super) fn execute(&mut self, write_batch: &mut WriteBatch<'_>, call: &Call) -> redis::Result {
        let words = redis::borrow(&call.words);
        let words = Words(&words);
        if words.len() < 4 {
            return Err(redis::SYNTAX);
        }
        let is_presence = words.get(0) == PRESENCE.as_bytes();
        if is_presence && words.is(1, "open") {
            return self.open(write_batch, words);
        }
        let registration = number(words, if is_presence { 2 } else { 1 })?;
        if !self.registrations.has(registration) {
            return Ok(Reply::Null);
        }
        self.registrations.renew(registration);
        if !is_presence {
            let mut answer = write_batch.within(call.database, |write_batch| {
                self.execute_once(write_batch, registration, call, words)
            })?;
            if let Reply::Array(parts) = &mut answer
                && parts.len() == 2
                && !self.registrations.keeps_sources(registration)
            {
                parts.remove(0);
            }
            Ok(answer)
        } else if words.is(1, "cancel") {
            let request_id = number(words, 3)?;
            let was_blocked = self.queues.remove(request_id).is_some();
            Ok(kept_answer(write_batch, request_id).unwrap_or(redis::flag(was_blocked)))
        } else if words.is(1, "poll") {
            self.poll(write_batch, registration, words)
        } else {
            count_subscribers(write_batch, registration, words)
        }
    }

    /// Returns the registration and the index, and a 1, by which a node of 0.6.0 sees that replies
    /// are kept.
    fn open(&mut self, write_batch: &mut WriteBatch<'_>, words: Words<'_>) -> redis::Result {
        let node = NodeId(number(words, 2)?);
        if words.len() < 5 {
            return Err(redis::SYNTAX);
        }
        let base = number(words, 4)?;
        let former = number(words, 3)?;
        if self.registrations.has(former)
            && let Some(subscriber_counts) = write_batch.subscriber_counts_mut()
        {
            // The node reports its subscribers again in later requests.
            subscriber_counts.unsettle();
        }
        self.end_registration(write_batch, former);
        let keeps_sources = words.len() > 5 && number(words, 5)? >= POP_SOURCE_SINCE.into();
        let registration = self.registrations.open(node, base, keeps_sources);
        Ok(Reply::Array([registration, write_batch.seen_revision(), 1].map(integer).into()))
    }

    /// Returns the index, and then the index and the request ID of each event that the node lacks.
    fn poll(
        &mut self,
        write_batch: &mut WriteBatch<'_>,
        registration: u64,
        words: Words<'_>,
    ) -> redis::Result {
        for index in 4..words.len() {
            write_batch.forget_reply(number(words, index)?);
        }
        let news = self.registrations.news_after(registration, number(words, 3)?).flatten();
        Ok(Reply::Array([write_batch.seen_revision()].into_iter().chain(news).map(integer).collect()))
    }

    /// Executes `AWAIT` or `GIVEBACK`, unless its request ID has a reply already.
    fn execute_once(
        &mut self,
        write_batch: &mut WriteBatch<'_>,
        registration: u64,
        call: &Call,
        words: Words<'_>,
    ) -> redis::Result {
        let request_id = number(words, 2)?;
        if let Some(answer) = kept_answer(write_batch, request_id) {
            tracing::debug!(target: "kvserver::group::presence", "a kept reply is returned again");
            return Ok(answer);
        }
        if words.get(0) == AWAIT.as_bytes() {
            let since = number(words, 3)?;
            let Some((checkpoints, sent)) = checkpoints::split(&call.words[4..]) else {
                return self.begin(
                    write_batch,
                    registration,
                    request_id,
                    since,
                    (words.tail(4), &call.words[4..]),
                );
            };
            let words = redis::borrow(&sent);
            // A reader that has stayed in its queues has missed nothing.
            if !self.queues.has(request_id) && checkpoints::may_miss_entry(write_batch, &words, checkpoints) {
                return Ok(answer(write_batch, request_id, vec![Reply::Error(MISSED_ENTRY.into())]));
            }
            return self.begin(write_batch, registration, request_id, since, (&words, &sent));
        }
        let parts = decode_reply(Bytes::copy_from_slice(words.get(3))).ok_or(redis::SYNTAX)?;
        let (undelivered, before) = parts.split_last().ok_or(redis::SYNTAX)?;
        let source = before.first().and_then(Source::from_reply);
        let reply = give_back::execute(write_batch, words.tail(4), undelivered, source);
        Ok(answer(write_batch, request_id, vec![reply]))
    }

    /// Returns `[reply]` or `[source, reply]`, or `[index, since, words]` if the client is blocked.
    /// The node sends these words from then on. The leader's own node gets none if it can keep its
    /// own.
    fn begin(
        &mut self,
        write_batch: &mut WriteBatch<'_>,
        registration: u64,
        request_id: u64,
        since: u64,
        (words, sent): (&[&[u8]], &[Bytes]),
    ) -> redis::Result {
        let spec = blocking::find(words).ok_or(redis::SYNTAX)?;
        let database = write_batch.database();
        let queues_of = |words: &[Bytes]| {
            let queue = |(key, wanted, after)| (QueueName::new(database, key, wanted), after);
            Vec::from_iter(turn::paced(blocking::needs(spec, words).into_iter()).map(queue))
        };
        assert!(
            self.registrations.has(registration),
            "request {request_id} waits without its registration {registration}"
        );
        self.turns += 1;
        let (turn, former) = match self.queues.remove(request_id) {
            Some(former) => (former.turn, former.state),
            None => ((if since == 0 { write_batch.time() } else { since }, self.turns), State::Asleep),
        };
        let state = match former.offer() {
            Some(queue) if self.queues.has_offer_before(queue, turn) => {
                State::Claimed { queue: queue.clone(), tick: self.registrations.now() }
            }
            offer => {
                let must_queue = offer.is_none()
                    && self.queues.has_reservations()
                    && self.queues.has_offered_all(write_batch, &queues_of(sent));
                match attempt(write_batch, database, words) {
                    None => {}
                    Some(parts) if must_queue && has_succeeded(write_batch, &parts) => write_batch.undo(),
                    Some(parts) => {
                        tracing::debug!(
                            target: "kvserver::group::presence",
                            request_id,
                            takes = write_batch.effect_bytes() > 0,
                            "a blocking command is answered without waiting"
                        );
                        return Ok(answer(write_batch, request_id, parts));
                    }
                }
                State::Asleep
            }
        };
        let (words, shown) = match blocking::pinned(write_batch, words) {
            // Its connection holds this memory anyway.
            None if self.registrations.is_own(registration) => (sent.to_vec(), Vec::new()),
            pinned => {
                let checked = pinned.as_ref().filter(|_| self.adds_checkpoints);
                let checked = checked.and_then(|words| checkpoints::add(write_batch, words));
                let words = pinned.unwrap_or_else(|| blocking::copy_words(words));
                let shown = checked.as_ref().unwrap_or(&words).iter().cloned().map(Reply::Bulk).collect();
                (words, shown)
            }
        };
        let queues = queues_of(&words);
        self.queues
            .insert(request_id, Waiter { registration, turn, call: Call { database, words }, queues, state });
        Ok(Reply::Array(vec![integer(write_batch.seen_revision()), integer(turn.0), Reply::Array(shown)]))
    }

    fn end_registration(&mut self, write_batch: &mut WriteBatch<'_>, registration: u64) {
        if !self.registrations.has(registration) {
            return;
        }
        self.registrations.remove(registration);
        self.queues.remove_registration(registration);
        if let Some(subscriber_counts) = write_batch.subscriber_counts_mut() {
            subscriber_counts.forget(registration);
        }
    }

    /// Ends the registrations and the offers that have timed out, and notes the streams that have
    /// expired.
    pub(super) fn tick(&mut self, write_batch: &mut WriteBatch<'_>, round_trip: Duration, lost: &[NodeId]) {
        for registration in self.registrations.tick(round_trip, lost) {
            tracing::debug!(target: "kvserver::group::presence", "the lease of a node has expired");
            self.end_registration(write_batch, registration);
        }
        while let Some((tick, request_id)) = self.queues.oldest_offer()
            && self.registrations.has_offer_expired(tick)
        {
            tracing::debug!(target: "kvserver::group::presence", "an offer to a blocked client has expired");
            // The offer makes its node send the command again.
            let waiter = self.queues.remove(request_id).expect("an offer has its waiter");
            self.registrations.note_missed_offer(waiter.registration, tick);
        }
        self.queues.note_time(write_batch.time());
    }
}

/// `PRESENCE RENEW registration 0 (topic name count)...` has the subscribers that have changed.
fn count_subscribers(write_batch: &mut WriteBatch<'_>, registration: u64, words: Words<'_>) -> redis::Result {
    for index in (4..words.len().saturating_sub(2)).step_by(3) {
        let topic = Topic::ALL.get(number(words, index)? as usize).ok_or(redis::SYNTAX)?;
        let count = number(words, index + 2)?;
        if let Some(subscriber_counts) = write_batch.subscriber_counts_mut() {
            subscriber_counts.set(registration, *topic, words.get(index + 1), count);
        }
    }
    Ok(integer(write_batch.seen_revision()))
}

/// Returns the [parts](encode_reply) of a reply, and logs them if its command has changed
/// something.
fn answer(write_batch: &mut WriteBatch<'_>, request_id: u64, parts: Vec<Reply>) -> Reply {
    if write_batch.effect_bytes() > 0 {
        log_reply(write_batch, request_id, &parts);
    }
    Reply::Array(parts)
}

/// Adds the reply to the entry that has the effects of its command.
fn log_reply(write_batch: &mut WriteBatch<'_>, request_id: u64, parts: &[Reply]) {
    let reply = encode_reply(parts);
    if reply.len() > MAX_VALUE_BYTES {
        write_batch.stop(Stop::Effects);
    } else {
        let deadline = write_batch.time() + REPLY_TTL.as_millis() as u64;
        write_batch.apply(Effect::Kept { request_id, reply: &reply, deadline });
    }
}

/// Returns the parts of the reply that the state has for the request ID.
fn kept_answer(write_batch: &WriteBatch<'_>, request_id: u64) -> Option<Reply> {
    let kept = write_batch.get_from(RESERVED_DATABASE, &reply_key(request_id))?;
    Some(Reply::Array(decode_reply(kept.value.into_string()?)?))
}

/// Executes a blocking command, and returns the [parts](encode_reply) of its reply. `None` if it
/// finds nothing.
fn attempt(write_batch: &mut WriteBatch<'_>, database: u8, words: &[&[u8]]) -> Option<Vec<Reply>> {
    let source = write_batch.within(database, |write_batch| Source::of(write_batch, words));
    let reply = write_batch.within(database, |write_batch| redis::execute(write_batch, words));
    if matches!(reply, Reply::Null | Reply::NullArray) && write_batch.stopped().is_none() {
        tracing::debug!(target: "kvserver::group::presence", "a blocking command finds nothing");
        return None;
    }
    Some(source.map(Source::to_reply).into_iter().chain([reply]).collect())
}

fn has_succeeded(write_batch: &WriteBatch<'_>, parts: &[Reply]) -> bool {
    write_batch.stopped().is_none() && !matches!(parts, [.., Reply::Error(_)])
}

fn number(words: Words<'_>, index: usize) -> redis::Result<u64> {
    words.integer(index).map(i64::cast_unsigned)
}

fn integer(number: u64) -> Reply {
    Reply::Integer(number.cast_signed())
}
