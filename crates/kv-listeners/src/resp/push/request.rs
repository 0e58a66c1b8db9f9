//! `BlockingRequest`: the node's side of one blocking command. `group/presence/` has the protocol.
//!
//! ```text
//!   Free ── AWAIT ──► InDoubt ── "blocked" ──► Blocked ── reply in the log, or CANCEL ──► Free
//!                      │   ▲                      │
//!                      │   └── AWAIT, after an offer or under a new registration
//!                      └── reply ──► Free
//! ```

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::sync::Notify;
use fiber_runtime::time;
use kv_node::shards::Port;
use kv_protocol::command::{Call, Error, Refusal, Reply};
use kv_protocol::slots::{Redirect, ShardId};
use kv_store::redis::Needs;
use kv_store::redis::blocking::{self, AWAIT, GIVE_BACK, decode_reply, encode_reply};

use super::blocked::{End, Mailbox};
use super::departures;
use super::registrar::{Registrar, unexpected};
use super::registration::{Grant, Registration, number, number_words};
use crate::resp::reply::Answer;

/// The first and the longest pause after a request that has found a frozen slot, or no leader.
pub(in crate::resp) const FROZEN_PAUSE: Duration = Duration::from_millis(4);
const MAX_PAUSE: Duration = Duration::from_millis(64);

/// Pause between two attempts to give something back to a leader whose disk is full.
const FULL_PAUSE: Duration = Duration::from_millis(500);

/// Does what [`sleep`] does. A connection also watches its socket meanwhile.
pub(in crate::resp) type Sleep<'a> = dyn FnMut(&Notify, Option<Instant>) + 'a;

/// Waits for `news`, at most `until`.
pub(in crate::resp) fn sleep(news: &Notify, until: Option<Instant>) {
    match until {
        Some(until) => drop(news.wait_until(until)),
        None => news.wait(),
    }
}

/// What the leader knows of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// Nothing, and it takes nothing.
    Free,
    /// A call has no answer, so the command may wait, or be served.
    InDoubt(Grant),
    /// It has waited after the entry with this index.
    Blocked(Grant, u64),
}

/// What the node wants of the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Purpose {
    Wait,
    /// The client has left.
    Cancel,
    /// The client has left, and this encoded reply was for it.
    GiveBack(Bytes),
}

pub(in crate::resp) struct BlockingRequest {
    registrar: Arc<Registrar>,
    mailbox: Arc<Mailbox>,
    port: Port,
    slot: Option<u16>,
    /// The registration in the shard of the request's keys.
    registration: Arc<Registration>,
    number: u64,
    call: Arc<Call>,
    /// Whether the command may change a key.
    writes: bool,
    purpose: Purpose,
    state: State,
    /// Its place in the order of all clients, while it counts as blocked.
    since: Option<u64>,
    /// The command is to be executed once more, even after its timeout.
    must_ask: bool,
    /// The command is executed again after this time, also if no key has changed.
    pub(in crate::resp) period: Option<Duration>,
    /// A request was not refused, so the client waits for its outcome beyond the timeout.
    is_accepted: bool,
    /// The [parts](encode_reply) of a reply that has taken something, until the client has it.
    pub(in crate::resp) taken: Option<Vec<Reply>>,
}

impl State {
    fn grant(self) -> Option<Grant> {
        match self {
            State::Free => None,
            State::InDoubt(grant) | State::Blocked(grant, _) => Some(grant),
        }
    }
}

impl BlockingRequest {
    pub(in crate::resp) fn new(
        registrar: &Arc<Registrar>,
        mailbox: Arc<Mailbox>,
        port: Port,
        slot: Option<u16>,
        call: Arc<Call>,
    ) -> BlockingRequest {
        let registration =
            registrar.registration_in(slot.and_then(|slot| registrar.node.routes()?.owner(slot)));
        registration.add_waiter();
        registrar.metrics.blocking_requests.add(1);
        BlockingRequest {
            registrar: Arc::clone(registrar),
            number: registrar.blocked.register(&mailbox),
            mailbox,
            port,
            slot,
            registration,
            writes: Needs::of(&call.words).writes,
            call,
            purpose: Purpose::Wait,
            state: State::Free,
            since: None,
            must_ask: true,
            period: None,
            is_accepted: false,
            taken: None,
        }
    }

    /// Whether it may be dropped.
    pub(in crate::resp) fn is_finished(&self) -> bool {
        self.state == State::Free && self.taken.is_none()
    }

    /// Whether the client is gone, now that its reply is there. It may yield.
    pub(super) fn is_undeliverable(&self) -> bool {
        departures::has_left(&self.registrar.blocked.sockets, self.number)
    }

    /// Returns the slot of the first key, for the log, which shows no names of keys.
    pub(in crate::resp) fn first_slot(&self) -> Option<u16> {
        let key = blocking::awaited_keys(&self.call.words).next()?;
        Some(kv_protocol::slots::slot(&key))
    }

    /// Waits for the reply.
    ///
    /// # Errors
    /// It has ended without one.
    pub(in crate::resp) fn run(
        &mut self,
        until: Option<Instant>,
        sleep: &mut Sleep<'_>,
    ) -> Result<Answer, End> {
        if self.purpose == Purpose::Wait
            && self.registration.shard.is_none()
            && let Err(error) = self.registrar.check_forwarding()
        {
            return Ok(Err(error));
        }
        let mut give_up = None;
        let mut pause = FROZEN_PAUSE;
        let mut refusal = Error::refused(Refusal::NoLeader);
        loop {
            if let Some(reply) = self.read_event() {
                return Ok(Ok(reply));
            }
            if self.registrar.stop.has_begun() {
                return Err(End::Disconnected);
            }
            let now = time::now();
            let end = self.end(until.is_some_and(|until| now >= until));
            let mut deadline = now + self.registrar.timeouts.request();
            match end {
                None => {}
                Some(End::Disconnected) => return Err(End::Disconnected),
                Some(end) if self.state == State::Free && !(self.must_ask && end == End::Timeout) => {
                    return Err(end);
                }
                Some(end) if end != End::Stopping && self.needs_outcome() => {}
                Some(end) => {
                    deadline = *give_up.get_or_insert(deadline);
                    if time::now() >= deadline {
                        return if self.is_accepted { Err(end) } else { Ok(Err(refusal)) };
                    }
                }
            }
            let wake_at = if end.is_some() { Some(deadline) } else { until };
            match self.step(end, deadline, wake_at, sleep) {
                Ok(Some(reply)) => return Ok(Ok(reply)),
                Ok(None) => {}
                Err(error) => {
                    if let Err(error) = self.prepare_retry(&error) {
                        return Ok(Err(error));
                    }
                    if let Error::NotExecuted { .. } = error {
                        refusal = error;
                    }
                    sleep(&Notify::new(), Some(time::now() + pause));
                    pause = (pause * 2).min(MAX_PAUSE);
                }
            }
        }
    }

    /// Cancels it at the leader, however long that takes. It may have taken something by then.
    pub(in crate::resp) fn abandon(&mut self) {
        self.purpose = Purpose::Cancel;
        // No client waits for the outcome, and `taken` has what matters of it.
        let _ = self.run(None, &mut sleep);
    }

    /// Gives back what it has taken, in the shard that has its slot by now.
    pub(in crate::resp) fn give_back(&mut self, parts: &[Reply]) -> Answer {
        self.purpose = Purpose::GiveBack(encode_reply(parts));
        self.port = Port::Plain;
        self.turn_to(self.registration.shard);
        loop {
            let stopped = Err(Error::refused(Refusal::Stopping));
            let answer = self.run(None, &mut sleep).unwrap_or(stopped);
            if self.registrar.stop.has_begun() || matches!(answer, Ok(_) | Err(Error::OutcomeUnknown { .. }))
            {
                return answer;
            }
            self.registrar.stop.sleep(FULL_PAUSE);
        }
    }

    fn end(&self, has_timed_out: bool) -> Option<End> {
        match self.purpose {
            Purpose::Wait if self.may_take_next() && self.has_left() => Some(End::Disconnected),
            Purpose::Wait => {
                self.mailbox.mail.lock(|mail| mail.end).or(has_timed_out.then_some(End::Timeout))
            }
            Purpose::Cancel => Some(End::Error),
            Purpose::GiveBack(_) => None,
        }
    }

    /// Whether the client has closed its connection. Before the first request, the worker's last
    /// poll is recent enough: it has brought the command, and would have brought the close.
    fn has_left(&self) -> bool {
        let is_first = self.state == State::Free && !self.is_accepted;
        !(is_first && self.mailbox.is_socket_quiet()) && self.registrar.blocked.sockets.has_left(self.number)
    }

    /// Whether the next step may ask the leader for an element.
    fn may_take_next(&self) -> bool {
        let is_blocked =
            matches!(self.state, State::Blocked(grant, _) if self.registration.grant() == Some(grant));
        self.writes && (self.must_ask || !is_blocked)
    }

    /// Whether only the leader can say how it ends.
    fn needs_outcome(&self) -> bool {
        let may_have_taken = self.state != State::Free && self.is_accepted && self.writes;
        may_have_taken || self.purpose == Purpose::Cancel
    }

    /// Returns the reply, if the log has brought it.
    fn read_event(&mut self) -> Option<Reply> {
        let (index, event) = self.mailbox.mail.lock(|mail| mail.event.take())?;
        match self.state {
            State::Blocked(_, after) if index <= after => return None,
            // The event may be older than the request. The leader knows the outcome.
            State::InDoubt(_) => return None,
            State::Free => return None,
            State::Blocked(..) => {}
        }
        if let Some(parts) = decode_reply(event) {
            return Some(self.finish(parts));
        }
        self.must_ask = true;
        None
    }

    fn finish(&mut self, mut parts: Vec<Reply>) -> Reply {
        let reply = parts.pop().expect("the last part is the reply");
        assert!(self.taken.is_none(), "ticket {} is served twice", self.number);
        self.state = State::Free;
        self.set_since(None);
        if self.writes {
            self.registration.confirm(self.number);
            if !matches!(reply, Reply::Error(_)) {
                parts.push(reply.clone());
                self.taken = Some(parts);
            }
        }
        reply
    }

    fn set_since(&mut self, since: Option<u64>) {
        let count = &self.registrar.blocked.count;
        match (self.since, since) {
            (None, Some(_)) => drop(count.fetch_add(1, Ordering::Relaxed)),
            (Some(_), None) => drop(count.fetch_sub(1, Ordering::Relaxed)),
            _ => {}
        }
        self.since = since;
    }

    /// Sends one request, or sleeps until there are news.
    fn step(
        &mut self,
        end: Option<End>,
        deadline: Instant,
        wake_at: Option<Instant>,
        sleep: &mut Sleep<'_>,
    ) -> Result<Option<Reply>, Error> {
        let Some(grant) = self.registration.grant() else {
            // That may take long, so the caller looks at the client again.
            return self.registrar.open(&self.registration, deadline).map(|_| None);
        };
        let Some(former) = self.state.grant() else { return self.ask(grant, deadline) };
        let must_ask = self.must_ask || former != grant || matches!(self.state, State::InDoubt(_));
        if must_ask && end <= Some(End::Timeout) {
            return self.ask(grant, deadline);
        }
        if end.is_some() {
            return self.cancel(grant, deadline);
        }
        let ask_at = self.period.map(|period| time::now() + period);
        sleep(&self.mailbox.news, wake_at.into_iter().chain(ask_at).min());
        self.must_ask |= ask_at.is_some_and(|ask_at| time::now() >= ask_at);
        Ok(None)
    }

    /// Has the leader execute the command, and keep it if it finds nothing.
    fn ask(&mut self, grant: Grant, deadline: Instant) -> Result<Option<Reply>, Error> {
        self.state = State::InDoubt(grant);
        let [id, request_id] = number_words([grant.id, self.number]);
        let (name, argument) = match &self.purpose {
            Purpose::GiveBack(reply) => (GIVE_BACK, reply.clone()),
            _ => (AWAIT, self.since.map_or(Bytes::from_static(b"0"), number)),
        };
        tracing::debug!(
            target: "kvserver::resp::push::request",
            request_id = self.number,
            keys = ?Vec::from_iter(blocking::awaited_keys(&self.call.words)),
            "a blocking command is sent to the leader"
        );
        let mut words = Vec::with_capacity(4 + self.call.words.len());
        words.extend([name.into(), id, request_id, argument]);
        words.extend_from_slice(&self.call.words);
        let answer = self.registrar.ask_under(
            &self.registration,
            grant,
            Call { database: self.call.database, words },
            deadline,
        );
        let mut parts = match answer {
            Ok(Reply::Array(parts)) => parts,
            Ok(Reply::Null) => return Ok(None),
            Err(Error::OutcomeUnknown { .. }) => {
                self.is_accepted = true;
                return Ok(None);
            }
            Err(error @ Error::NotExecuted { .. }) => return Err(error),
            refused => {
                // Otherwise the entry may have been refused after the request was registered.
                if name == GIVE_BACK || Redirect::of(&refused).is_some() {
                    self.state = State::Free;
                    self.must_ask = true;
                }
                return refused.map(Some);
            }
        };
        if matches!(parts.len(), 1 | 2) {
            return Ok(Some(self.finish(parts)));
        }
        match (parts.pop(), parts.pop(), parts.pop()) {
            (Some(Reply::Array(words)), Some(Reply::Integer(since)), Some(Reply::Integer(index))) => {
                if !words.is_empty() {
                    let word = |word| if let Reply::Bulk(word) = word { Some(word) } else { None };
                    let words = words.into_iter().filter_map(word).collect();
                    self.call = Arc::new(Call { database: self.call.database, words });
                }
                self.state = State::Blocked(grant, index as u64);
                self.set_since(Some(since as u64));
                self.must_ask = false;
                self.is_accepted = true;
                self.registration.need();
                Ok(None)
            }
            _ => Err(unexpected(&Reply::Array(parts))),
        }
    }

    fn cancel(&mut self, grant: Grant, deadline: Instant) -> Result<Option<Reply>, Error> {
        self.state = State::InDoubt(grant);
        self.must_ask = false;
        let call = blocking::presence("cancel", number_words([grant.id, self.number]));
        match self.registrar.ask_under(&self.registration, grant, call, deadline) {
            Ok(Reply::Array(kept)) if !kept.is_empty() => return Ok(Some(self.finish(kept))),
            Ok(Reply::Integer(_)) => self.state = State::Free,
            Err(error @ Error::NotExecuted { .. }) => return Err(error),
            _ => self.registration.end(Some(grant)),
        }
        Ok(None)
    }

    /// Chooses the shard for the next request.
    ///
    /// # Errors
    /// The client gets this instead.
    fn prepare_retry(&mut self, error: &Error) -> Result<(), Error> {
        match error {
            Error::Migrating { .. } => {}
            Error::Moved { slot, shard } if self.port == Port::Plain => {
                self.slot = Some(*slot);
                self.turn_to(Some(*shard));
            }
            Error::NotExecuted { reason, .. } => {
                let Some((routes, shard)) = self.registrar.node.routes().zip(self.registration.shard) else {
                    return Ok(());
                };
                if shard <= routes.map.last_id && !routes.map.shards.contains_key(&shard) {
                    if self.state != State::Free && self.writes {
                        return Err(unknown("its shard has left the cluster"));
                    }
                    self.state = State::Free;
                    self.turn_to(self.slot.and_then(|slot| routes.owner(slot)));
                } else if self.purpose == Purpose::Wait && !self.is_accepted && *reason == Refusal::NoLeader {
                    // That shard has been silent for a whole timeout.
                    return Err(error.clone());
                }
            }
            _ => return Err(error.clone()),
        }
        Ok(())
    }

    /// Goes on in a shard, with a new number: events for the former one may still arrive.
    fn turn_to(&mut self, shard: Option<ShardId>) {
        assert_eq!(self.state, State::Free, "ticket {} leaves a leader that may serve it", self.number);
        let former = std::mem::replace(&mut self.registration, self.registrar.registration_in(shard));
        self.registration.add_waiter();
        former.remove_waiter();
        let former = std::mem::replace(&mut self.number, self.registrar.blocked.register(&self.mailbox));
        self.registrar.blocked.unregister(former);
        self.mailbox.mail.lock(|mail| mail.event = None);
        self.must_ask = true;
    }
}

impl Drop for BlockingRequest {
    fn drop(&mut self) {
        self.set_since(None);
        self.registration.remove_waiter();
        self.registrar.blocked.unregister(self.number);
        self.registrar.metrics.blocking_requests.add(-1);
    }
}

fn unknown(reason: &str) -> Error {
    Error::OutcomeUnknown { reason: reason.to_owned() }
}
