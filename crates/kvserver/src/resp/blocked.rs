//! `Blocked`: the clients of this node that wait in a blocking command, and what they leave behind.
//!
//! A connection may end at any moment. Its [`Wait`] then becomes an orphan: a fiber cancels the
//! [`Ticket`] at the leader, and gives back what the ticket has taken.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use fiber_runtime::sync::{Notify, Spin};
use fiber_runtime::{FiberBuilder, time};
use kv_protocol::command::{Call, Reply, random};

use super::reply::Answer;
use super::server::Door;
use super::ticket::Ticket;
use crate::group::Sockets;
use crate::shards::Port;
use crate::stream::Stream;

/// Why a client stops waiting without a reply. A later variant replaces an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum End {
    Timeout,
    /// `CLIENT UNBLOCK ... ERROR`
    Error,
    /// The server stops.
    Stopping,
    /// The client has left.
    Gone,
}

pub(super) struct Blocked {
    mailboxes: Spin<BTreeMap<u64, Arc<Mailbox>>>,
    pub(super) sockets: Arc<Sockets>,
    /// It begins at random, so the tickets of all nodes and all their starts differ.
    next: AtomicU64,
    /// Other shards tell the tickets of this process by it. It is not 0.
    pub(super) first_ticket: u64,
    /// Clients that the leader has confirmed as blocked, and those that `CLIENT PAUSE` holds.
    pub(super) count: AtomicUsize,
    /// Orphans that have no fiber yet. A connection whose fiber is cancelled starts none.
    /// `None` when nobody settles them any more: a ticket here would keep the server in memory.
    orphans: Spin<Option<Vec<Ticket>>>,
    pub(super) has_orphans: Notify,
}

/// What happens to one client while it waits.
#[derive(Default)]
pub(super) struct Mailbox {
    socket: Weak<Stream>,
    pub(super) mail: Spin<Mail>,
    pub(super) news: Notify,
}

#[derive(Default)]
pub(super) struct Mail {
    /// Set while the connection waits.
    pub(super) connection: Option<u64>,
    /// The newest notice, with the index of its entry: a reply, or empty for "ask again".
    pub(super) notice: Option<(u64, Bytes)>,
    pub(super) end: Option<End>,
    /// The reply may have been among notices that this node has missed.
    pub(super) has_gap: bool,
}

impl Mailbox {
    fn put(&self, change: impl FnOnce(&mut Mail)) {
        self.mail.lock(change);
        self.news.notify_one();
    }

    pub(super) fn end(&self, end: End) {
        self.put(|mail| mail.end = mail.end.max(Some(end)));
    }
}

impl Default for Blocked {
    fn default() -> Blocked {
        let first_ticket = (random::any() >> 2) + 1;
        Blocked {
            mailboxes: Spin::default(),
            sockets: Arc::default(),
            first_ticket,
            next: AtomicU64::new(first_ticket),
            count: AtomicUsize::new(0),
            orphans: Spin::new(Some(Vec::new())),
            has_orphans: Notify::new(),
        }
    }
}

impl Blocked {
    /// Returns a new ticket, whose notices go to `mailbox`.
    pub(super) fn register(&self, mailbox: &Arc<Mailbox>) -> u64 {
        let ticket = self.next.fetch_add(1, Ordering::Relaxed);
        self.mailboxes.lock(|all| all.insert(ticket, Arc::clone(mailbox)));
        self.sockets.insert(ticket, mailbox.socket.clone());
        ticket
    }

    pub(super) fn unregister(&self, ticket: u64) {
        self.sockets.remove(ticket);
        let removed = self.mailboxes.lock(|all| all.remove(&ticket));
        assert!(removed.is_some(), "ticket {ticket} is not registered");
    }

    fn all(&self) -> Vec<Arc<Mailbox>> {
        self.mailboxes.lock(|all| all.values().cloned().collect())
    }

    pub(super) fn deliver(&self, ticket: u64, index: u64, reply: Bytes) {
        // Under the lock, so that no notice reaches a mailbox which has another ticket by now.
        let mailbox = self.mailboxes.lock(|all| {
            let mailbox = all.get(&ticket)?;
            mailbox.mail.lock(|mail| mail.notice = mail.notice.take().max(Some((index, reply))));
            Some(Arc::clone(mailbox))
        });
        if let Some(mailbox) = mailbox {
            mailbox.news.notify_one();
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
        let is_meant = |own: u64| connection.is_none_or(|id| id == own);
        let mut meant = self.all();
        meant.retain(|mailbox| mailbox.mail.lock(|mail| mail.connection).is_some_and(is_meant));
        meant.iter().for_each(|mailbox| mailbox.end(end));
        !meant.is_empty()
    }
}

/// One blocking command of a client, until the socket has its reply.
pub(super) struct Wait {
    door: Arc<Door>,
    /// `None` only while it is dropped.
    ticket: Option<Ticket>,
    pub(super) mailbox: Arc<Mailbox>,
}

impl Wait {
    /// Without a slot, the node's own shard is asked first.
    pub(super) fn new(
        door: &Arc<Door>,
        (connection, port): (u64, Port),
        socket: &Arc<Stream>,
        slot: Option<u16>,
        call: Call,
    ) -> Wait {
        let mailbox = Arc::new(Mailbox { socket: Arc::downgrade(socket), ..Mailbox::default() });
        mailbox.mail.lock(|mail| mail.connection = Some(connection));
        let ticket = Ticket::new(door, Arc::clone(&mailbox), port, slot, call);
        if door.front.is_stopping() {
            mailbox.end(End::Gone);
        }
        Wait { door: Arc::clone(door), ticket: Some(ticket), mailbox }
    }

    fn ticket(&mut self) -> &mut Ticket {
        self.ticket.as_mut().expect("it is there until the wait is dropped")
    }

    /// Waits for the reply, through any number of failovers. A `timeout` of zero is for ever.
    /// `idle` is called before it sleeps.
    ///
    /// # Errors
    /// It has ended without a reply.
    pub(super) fn run(&mut self, timeout: Duration, idle: &mut dyn FnMut()) -> Result<Answer, End> {
        let until = (!timeout.is_zero()).then(|| time::now() + timeout);
        let outcome = self.ticket().run(until, idle);
        self.mailbox.mail.lock(|mail| mail.connection = None);
        outcome
    }

    /// Whether something is given back unless [`Wait::note_sent`] is called.
    pub(super) fn has_taken(&mut self) -> bool {
        self.ticket().taken.is_some()
    }

    /// Notes that the client may have the reply.
    pub(super) fn note_sent(mut self) {
        self.ticket().taken = None;
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        let Some(ticket) = self.ticket.take().filter(|ticket| !ticket.is_settled()) else { return };
        self.mailbox.mail.lock(|mail| mail.connection = None);
        let mut orphan = Some(ticket);
        self.door.blocked.orphans.lock(|orphans| {
            if let Some(orphans) = orphans {
                orphans.extend(orphan.take());
            }
        });
        self.door.blocked.has_orphans.notify_one();
    }
}

/// Drops all present and later orphans when their fiber ends or is cancelled.
struct Settling<'a>(&'a Blocked);

impl Drop for Settling<'_> {
    fn drop(&mut self) {
        drop(self.0.orphans.lock(Option::take));
    }
}

impl Door {
    /// Gives each orphan a fiber, until the server has stopped. A ticket needs an open lease to
    /// become one, so a node without a leader has about as many as it had clients.
    pub(super) fn settle_orphans(self: &Arc<Self>) {
        let _settling = Settling(&self.blocked);
        while !self.leases.stop.has_begun() {
            self.blocked.has_orphans.wait();
            let orphans = self.blocked.orphans.lock(|orphans| orphans.replace(Vec::new()));
            for ticket in orphans.into_iter().flatten() {
                let door = Arc::clone(self);
                FiberBuilder::new().name("orphan").spawn(move || door.settle(ticket)).detach();
            }
        }
    }

    fn settle(&self, mut ticket: Ticket) {
        ticket.abandon();
        let Some(reply) = ticket.taken.take() else { return };
        self.metrics.undelivered.increment();
        let problem = match ticket.give_back(&reply) {
            Ok(Reply::Error(error)) => error.into_owned(),
            Err(error) => error.to_string(),
            Ok(_) => return tracing::debug!("an undelivered reply was given back"),
        };
        self.metrics.not_given_back.increment();
        tracing::warn!(key = ticket.first_key(), problem, "an undelivered reply was not given back");
    }
}
