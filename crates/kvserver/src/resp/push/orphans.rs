//! A connection may end at any moment. Its [`Wait`] then becomes an orphan: a fiber cancels the
//! [`Ticket`] at the leader, and gives back what the ticket has taken.

use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::sync::{Notify, Spin};
use fiber_runtime::{FiberBuilder, time};
use kv_protocol::command::{Call, Reply};

use super::blocked::{End, Mailbox};
use super::registrar::Leases;
use super::request::Ticket;
use crate::listener::Front;
use crate::resp::client::Client;
use crate::resp::metrics::Metrics;
use crate::resp::reply::Answer;
use crate::runtime::spawn_for;
use crate::shards::Port;
use crate::stop::Stop;
use crate::stream::Stream;

/// One blocking command of a client, until the socket has its reply.
pub(in crate::resp) struct Wait {
    orphans: Arc<Orphans>,
    /// `None` only while it is dropped.
    ticket: Option<Ticket>,
    pub(in crate::resp) mailbox: Arc<Mailbox>,
}

impl Wait {
    /// Without a slot, the node's own shard is asked first.
    pub(in crate::resp) fn new(
        orphans: &Arc<Orphans>,
        (connection, port): (u64, Port),
        socket: &Arc<Stream>,
        slot: Option<u16>,
        call: Call,
    ) -> Wait {
        let mailbox = Arc::new(Mailbox::new(socket));
        mailbox.mail.lock(|mail| mail.connection = Some(connection));
        let ticket = Ticket::new(&orphans.leases, Arc::clone(&mailbox), port, slot, call);
        if orphans.front.is_stopping() {
            mailbox.end(End::Gone);
        }
        Wait { orphans: Arc::clone(orphans), ticket: Some(ticket), mailbox }
    }

    fn ticket(&mut self) -> &mut Ticket {
        self.ticket.as_mut().expect("it is there until the wait is dropped")
    }

    /// Waits for the reply, through any number of failovers. A `timeout` of zero is for ever.
    /// `idle` is called before it sleeps.
    ///
    /// # Errors
    /// It has ended without a reply.
    pub(in crate::resp) fn run(&mut self, timeout: Duration, idle: &mut dyn FnMut()) -> Result<Answer, End> {
        let until = (!timeout.is_zero()).then(|| time::now() + timeout);
        let outcome = self.ticket().run(until, idle);
        self.mailbox.mail.lock(|mail| mail.connection = None);
        outcome
    }

    /// Whether something is given back unless [`Wait::note_sent`] is called.
    pub(in crate::resp) fn has_taken(&mut self) -> bool {
        self.ticket().taken.is_some()
    }

    /// Notes that the client may have the reply.
    pub(in crate::resp) fn note_sent(mut self) {
        self.ticket().taken = None;
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        let Some(ticket) = self.ticket.take().filter(|ticket| !ticket.is_settled()) else { return };
        self.mailbox.mail.lock(|mail| mail.connection = None);
        let mut orphan = Some(ticket);
        self.orphans.waiting.lock(|orphans| {
            if let Some(orphans) = orphans {
                orphans.extend(orphan.take());
            }
        });
        self.orphans.has_orphans.notify_one();
    }
}

/// Drops all present and later orphans when their fiber ends or is cancelled.
struct Settling<'a>(&'a Orphans);

impl Drop for Settling<'_> {
    fn drop(&mut self) {
        drop(self.0.waiting.lock(Option::take));
    }
}

pub(in crate::resp) struct Orphans {
    metrics: Arc<Metrics>,
    front: Arc<Front<Client>>,
    stop: Arc<Stop>,
    leases: Arc<Leases>,
    /// Those that have no fiber yet. A connection whose fiber is cancelled starts none. `None` when
    /// nobody settles them any more: a ticket here would keep the node in memory.
    waiting: Spin<Option<Vec<Ticket>>>,
    has_orphans: Notify,
}

impl Orphans {
    pub(in crate::resp) fn new(
        metrics: &Arc<Metrics>,
        front: &Arc<Front<Client>>,
        stop: &Arc<Stop>,
        leases: &Arc<Leases>,
    ) -> Arc<Orphans> {
        Arc::new(Orphans {
            metrics: Arc::clone(metrics),
            front: Arc::clone(front),
            stop: Arc::clone(stop),
            leases: Arc::clone(leases),
            waiting: Spin::new(Some(Vec::new())),
            has_orphans: Notify::default(),
        })
    }

    pub(in crate::resp) fn start(self: &Arc<Self>) {
        spawn_for(self, "orphans", Self::settle_orphans);
    }

    /// Ends the fiber, once the leases have stopped.
    pub(in crate::resp) fn wake(&self) {
        self.has_orphans.notify_one();
    }

    /// Gives each orphan a fiber, until the server has stopped. A ticket needs an open lease to
    /// become one, so a node without a leader has about as many as it had clients.
    pub(in crate::resp) fn settle_orphans(self: &Arc<Self>) {
        let _settling = Settling(self);
        while !self.stop.has_begun() {
            self.has_orphans.wait();
            let orphans = self.waiting.lock(|orphans| orphans.replace(Vec::new()));
            for ticket in orphans.into_iter().flatten() {
                let this = Arc::clone(self);
                FiberBuilder::new().name("orphan").spawn(move || this.settle(ticket)).detach();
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
