//! Clients that wait in a blocking command. Each has a ticket, under which the log has its reply.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::sync::{Notify, Spin};
use fiber_runtime::time;

use super::lease::{Lease, number, unexpected};
use super::reply::Answer;
use super::server::Door;
use crate::command::program::decode_replies_with;
use crate::command::reply::Types;
use crate::command::{Call, KvError, Refusal, Reply, random};
use crate::hash::HashMap;
use crate::redis::blocking::AWAIT;
use crate::shards::Port;
use crate::slots::{Elsewhere, Routes, ShardId};

/// Pause after a request that has found no leader.
const PAUSE: Duration = Duration::from_millis(20);

/// Pause while the slot of its keys is frozen.
pub(super) const FROZEN_PAUSE: Duration = Duration::from_millis(4);

/// Why a client stops waiting without a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    Timeout,
    /// `CLIENT UNBLOCK ... ERROR`
    Error,
    /// The client has left, or the server stops.
    Gone,
}

pub(super) struct Blocked {
    tickets: Spin<HashMap<u64, Arc<Mailbox>>>,
    /// It begins at random, so the tickets of all nodes and all their starts differ.
    next: AtomicU64,
    /// Clients that the leader has confirmed as blocked, and those that `CLIENT PAUSE` holds.
    pub(super) count: AtomicUsize,
}

/// What happens to one client while it waits.
#[derive(Default)]
pub(super) struct Mailbox {
    connection: u64,
    mail: Spin<Mail>,
    news: Notify,
}

#[derive(Default)]
struct Mail {
    reply: Option<Bytes>,
    end: Option<End>,
    /// The reply may have been among notices that this node has missed.
    has_gap: bool,
}

impl Mailbox {
    fn put(&self, change: impl FnOnce(&mut Mail)) {
        self.mail.lock(change);
        self.news.notify_one();
    }

    pub(super) fn end(&self, end: End) {
        self.put(|mail| mail.end = mail.end.or(Some(end)));
    }
}

impl Default for Blocked {
    fn default() -> Blocked {
        Blocked {
            tickets: Spin::default(),
            next: AtomicU64::new(random::any() >> 2),
            count: AtomicUsize::new(0),
        }
    }
}

impl Blocked {
    fn all(&self) -> Vec<Arc<Mailbox>> {
        self.tickets.lock(|tickets| tickets.values().cloned().collect())
    }

    pub(super) fn deliver(&self, ticket: u64, reply: Bytes) {
        if let Some(mailbox) = self.tickets.lock(|tickets| tickets.get(&ticket).cloned()) {
            mailbox.put(|mail| mail.reply = Some(reply));
        }
    }

    pub(super) fn note_gap(&self) {
        self.all().iter().for_each(|mailbox| mailbox.put(|mail| mail.has_gap = true));
    }

    pub(super) fn wake_all(&self) {
        self.all().iter().for_each(|mailbox| mailbox.news.notify_one());
    }

    /// Ends the wait of a connection, or of all. Returns whether one has waited.
    pub(super) fn unblock(&self, connection: Option<u64>, end: End) -> bool {
        let meant = self.all().into_iter().filter(|it| connection.is_none_or(|id| id == it.connection));
        meant.map(|mailbox| mailbox.end(end)).count() > 0
    }
}

/// One blocking command of a client.
pub(super) struct Wait<'a> {
    door: &'a Arc<Door>,
    port: Port,
    slot: Option<u16>,
    /// That in the shard of its keys.
    lease: Arc<Lease>,
    ticket: u64,
    pub(super) mailbox: Arc<Mailbox>,
    call: Call,
    until: Option<Instant>,
    /// The number of the lease under which the leader may have the ticket, or may have served it.
    held: Option<u64>,
    /// Its place in the order of all clients, from the first answer on.
    since: u64,
    /// The command is to be executed once more, even if the time is over.
    must_ask: bool,
    /// The leader has served it, so the reply is on its way.
    is_served: bool,
}

impl<'a> Wait<'a> {
    /// A `timeout` of zero is for ever. Without a slot, the node's own shard is asked first.
    pub(super) fn new(
        door: &'a Arc<Door>,
        (connection, port): (u64, Port),
        slot: Option<u16>,
        call: Call,
        timeout: Duration,
    ) -> Wait<'a> {
        let (ticket, mailbox) = (
            door.blocked.next.fetch_add(1, Ordering::Relaxed),
            Arc::new(Mailbox { connection, ..Mailbox::default() }),
        );
        door.blocked.tickets.lock(|tickets| tickets.insert(ticket, Arc::clone(&mailbox)));
        if door.front.is_stopping() {
            mailbox.end(End::Gone);
        }
        let until = (!timeout.is_zero()).then(|| time::now() + timeout);
        let lease = door.lease_in(slot.and_then(|slot| door.routes()?.owner(slot)));
        lease.waiters.fetch_add(1, Ordering::Relaxed);
        Wait {
            door,
            port,
            slot,
            lease,
            ticket,
            mailbox,
            call,
            until,
            held: None,
            since: 0,
            must_ask: true,
            is_served: false,
        }
    }

    /// Waits for the reply, through any number of failovers. `idle` is called before it sleeps.
    ///
    /// # Errors
    /// It has ended without a reply, and has taken nothing.
    pub(super) fn run(&mut self, mut idle: impl FnMut()) -> Result<Answer, End> {
        let (door, mut give_up) = (self.door, None);
        let mut trouble = KvError::refused(Refusal::NoLeader);
        loop {
            let (reply, end) = self.mailbox.mail.lock(|mail| (mail.reply.take(), mail.end));
            if let Some(reply) = reply {
                (self.held, self.must_ask) = (None, true);
                if let Some(reply) = decode_replies_with(reply, Types::All).ok().and_then(|mut one| one.pop())
                {
                    return Ok(Ok(reply));
                }
            }
            let end = end.or(self.until.filter(|until| time::now() >= *until).map(|_| End::Timeout));
            if let Some(end) = end.filter(|end| self.held.is_none() && (!self.must_ask || *end == End::Gone))
            {
                return Err(end);
            }
            let patience = time::now() + door.request_timeout();
            let deadline = if end.is_some() { *give_up.get_or_insert(patience) } else { patience };
            if time::now() >= deadline {
                return Ok(Err(if self.held.is_some() {
                    unknown("no leader has confirmed the timeout")
                } else {
                    trouble
                }));
            }
            match door
                .open(&self.lease, deadline)
                .and_then(|lease| self.step(lease, end, deadline, &mut idle))
            {
                Ok(None) => {}
                Ok(Some(answer)) => match Elsewhere::of(&answer).map(|elsewhere| elsewhere.owner) {
                    Some(None) => {
                        idle();
                        time::sleep(FROZEN_PAUSE);
                    }
                    Some(owner) if self.port == Port::Plain => self.turn_to(owner),
                    _ => return Ok(answer),
                },
                Err(error @ KvError::Invalid { .. }) if self.held.is_none() => return Ok(Err(error)),
                // Another node has the leader's address for the client.
                Err(error @ KvError::NotAppended { reason: Refusal::NotLeader, .. })
                    if !door.backend.forwards() && self.since == 0 =>
                {
                    return Ok(Err(error));
                }
                Err(error) => {
                    let has_left = |routes: &Arc<Routes>| {
                        self.lease.shard.is_some_and(|it| !routes.map.shards.contains_key(&it))
                    };
                    match door.routes().filter(has_left) {
                        Some(_) if self.held.is_some() => {
                            return Ok(Err(unknown("its shard has left the cluster")));
                        }
                        Some(routes) => self.turn_to(self.slot.and_then(|slot| routes.owner(slot))),
                        None => {}
                    }
                    trouble = error;
                    idle();
                    time::sleep(PAUSE);
                }
            }
        }
    }

    /// Asks another shard from now on.
    fn turn_to(&mut self, shard: Option<ShardId>) {
        let former = std::mem::replace(&mut self.lease, self.door.lease_in(shard));
        self.lease.waiters.fetch_add(1, Ordering::Relaxed);
        former.waiters.fetch_sub(1, Ordering::Relaxed);
    }

    fn step(
        &mut self,
        lease: u64,
        end: Option<End>,
        deadline: Instant,
        idle: &mut impl FnMut(),
    ) -> Result<Option<Answer>, KvError> {
        let door = self.door;
        match self.held {
            None => return self.ask(lease, deadline),
            Some(former) if former != lease => {
                match self.mailbox.mail.lock(|mail| (mail.reply.is_some(), mail.has_gap)) {
                    (true, _) => {}
                    (false, has_gap) => {
                        self.held = None;
                        return Ok(has_gap.then(|| Err(unknown("this node has fallen behind the log"))));
                    }
                }
            }
            Some(_) if end.is_some() && !self.is_served => {
                match door.tell(&self.lease, "cancel", [lease, self.ticket], Vec::new(), deadline) {
                    Ok(Reply::Integer(1)) => self.held = None,
                    Ok(Reply::Integer(_)) => self.is_served = true,
                    _ => door.end_lease(&self.lease, Some(lease)),
                }
            }
            Some(_) => {
                idle();
                match if end.is_some() { Some(deadline) } else { self.until } {
                    Some(until) => drop(self.mailbox.news.wait_until(until)),
                    None => self.mailbox.news.wait(),
                }
            }
        }
        Ok(None)
    }

    /// Has the leader execute the command, and keep it if it finds nothing.
    fn ask(&mut self, lease: u64, deadline: Instant) -> Result<Option<Answer>, KvError> {
        let door = self.door;
        self.mailbox.mail.lock(|mail| mail.has_gap = false);
        (self.held, self.is_served) = (Some(lease), false);
        let start = [AWAIT.into(), number(lease), number(self.ticket), number(self.since)];
        let words = start.into_iter().chain(self.call.words.iter().cloned()).collect();
        let answer = match door.ask(&self.lease, Call { database: self.call.database, words }, deadline) {
            Ok(Reply::Array(mut parts)) => match (parts.pop(), parts.pop()) {
                (Some(Reply::Array(words)), Some(Reply::Integer(since))) => {
                    door.blocked.count.fetch_add(usize::from(self.since == 0), Ordering::Relaxed);
                    self.lease.need();
                    (self.since, self.must_ask) = (since.max(1) as u64, false);
                    self.call.words = words
                        .into_iter()
                        .filter_map(|word| if let Reply::Bulk(word) = word { Some(word) } else { None })
                        .collect();
                    return Ok(None);
                }
                (reply, _) => reply.ok_or_else(|| unexpected(&Reply::Null)),
            },
            // The ticket may be registered or served all the same.
            failed
            @ (Ok(Reply::Null) | Err(KvError::NotAppended { .. } | KvError::OutcomeUnknown { .. })) => {
                door.end_lease(&self.lease, Some(lease));
                return match failed {
                    Err(error @ KvError::NotAppended { .. }) => Err(error),
                    _ => Ok(None),
                };
            }
            elsewhere if Elsewhere::of(&elsewhere).is_some() => elsewhere,
            // The entry of a command may be refused after its ticket was registered.
            refused => {
                if door.tell(&self.lease, "cancel", [lease, self.ticket], Vec::new(), deadline).is_err() {
                    door.end_lease(&self.lease, Some(lease));
                }
                refused
            }
        };
        self.held = None;
        Ok(Some(answer))
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        self.held.into_iter().for_each(|number| self.door.end_lease(&self.lease, Some(number)));
        self.lease.waiters.fetch_sub(1, Ordering::Relaxed);
        let blocked = &self.door.blocked;
        blocked.count.fetch_sub(usize::from(self.since > 0), Ordering::Relaxed);
        drop(blocked.tickets.lock(|tickets| tickets.remove(&self.ticket)));
    }
}

fn unknown(reason: &str) -> KvError {
    KvError::OutcomeUnknown { reason: reason.to_owned() }
}
