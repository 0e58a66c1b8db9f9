//! A connection may end at any moment. Its [`Wait`] then becomes an orphan: a fiber cancels the
//! [`BlockingRequest`] at the leader, and gives back what the request has taken.

use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::sync::{Notify, Spin};
use fiber_runtime::{FiberBuilder, time};
use kv_node::shards::Port;
use kv_process::net::stream::Stream;
use kv_process::runtime::spawn_for;
use kv_process::runtime::stop::Stop;
use kv_protocol::command::{Call, Reply};

use super::blocked::{End, Mailbox};
use super::registrar::Registrar;
use super::request::{BlockingRequest, Sleep};
use crate::listener::Listener;
use crate::resp::client::Client;
use crate::resp::metrics::Metrics;
use crate::resp::reply::Answer;

/// One blocking command of a client, until the socket has its reply.
pub(in crate::resp) struct Wait {
    orphans: Arc<Orphans>,
    /// `None` only while it is dropped.
    request: Option<BlockingRequest>,
    pub(in crate::resp) mailbox: Arc<Mailbox>,
}

impl Wait {
    /// Without a slot, the node's own shard is asked first.
    pub(in crate::resp) fn new(
        orphans: &Arc<Orphans>,
        (connection, port): (u64, Port),
        socket: &Arc<Stream>,
        slot: Option<u16>,
        call: Arc<Call>,
    ) -> Wait {
        let mailbox = Arc::new(Mailbox::new(socket));
        mailbox.mail.lock(|mail| mail.connection = Some(connection));
        let request = BlockingRequest::new(&orphans.registrar, Arc::clone(&mailbox), port, slot, call);
        if orphans.listener.is_stopping() {
            mailbox.end(End::Disconnected);
        }
        Wait { orphans: Arc::clone(orphans), request: Some(request), mailbox }
    }

    fn request(&mut self) -> &mut BlockingRequest {
        self.request.as_mut().expect("it is there until the wait is dropped")
    }

    /// Has the command executed again after each `period`, also if no key has changed.
    pub(in crate::resp) fn set_period(&mut self, period: Option<Duration>) {
        self.request().period = period;
    }

    /// Waits for the reply, through any number of failovers. A `timeout` of zero is for ever.
    ///
    /// # Errors
    /// It has ended without a reply.
    pub(in crate::resp) fn run(&mut self, timeout: Duration, sleep: &mut Sleep<'_>) -> Result<Answer, End> {
        let until = (!timeout.is_zero()).then(|| time::recent() + timeout);
        let outcome = self.request().run(until, sleep);
        self.mailbox.mail.lock(|mail| mail.connection = None);
        outcome
    }

    /// Whether something is given back unless [`Wait::note_sent`] is called.
    pub(in crate::resp) fn has_taken(&mut self) -> bool {
        self.request().taken.is_some()
    }

    /// Whether the client is gone, now that its reply is there. It may yield.
    pub(in crate::resp) fn is_undeliverable(&mut self) -> bool {
        self.request().is_undeliverable()
    }

    /// Notes that the client may have the reply.
    pub(in crate::resp) fn note_sent(mut self) {
        self.request().taken = None;
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        let Some(request) = self.request.take().filter(|request| !request.is_finished()) else { return };
        self.mailbox.mail.lock(|mail| mail.connection = None);
        let mut orphan = Some(request);
        self.orphans.waiting.lock(|orphans| {
            if let Some(orphans) = orphans {
                orphans.extend(orphan.take());
            }
        });
        self.orphans.has_orphans.notify_one();
    }
}

/// Drops all present and later orphans when their fiber ends or is cancelled.
struct Adopting<'a>(&'a Orphans);

impl Drop for Adopting<'_> {
    fn drop(&mut self) {
        drop(self.0.waiting.lock(Option::take));
    }
}

pub(in crate::resp) struct Orphans {
    metrics: Arc<Metrics>,
    listener: Arc<Listener<Client>>,
    stop: Arc<Stop>,
    registrar: Arc<Registrar>,
    /// The orphans that have no fiber yet. A connection whose fiber is cancelled starts none.
    /// `None` when nobody cancels them any more: a request here would keep the node in memory.
    waiting: Spin<Option<Vec<BlockingRequest>>>,
    has_orphans: Notify,
}

impl Orphans {
    pub(in crate::resp) fn new(
        metrics: &Arc<Metrics>,
        listener: &Arc<Listener<Client>>,
        stop: &Arc<Stop>,
        registrar: &Arc<Registrar>,
    ) -> Arc<Orphans> {
        Arc::new(Orphans {
            metrics: Arc::clone(metrics),
            listener: Arc::clone(listener),
            stop: Arc::clone(stop),
            registrar: Arc::clone(registrar),
            waiting: Spin::new(Some(Vec::new())),
            has_orphans: Notify::default(),
        })
    }

    pub(in crate::resp) fn start(self: &Arc<Self>) {
        spawn_for(self, "orphans", Self::adopt_all);
    }

    /// Ends the fiber, once the registrations have stopped.
    pub(in crate::resp) fn wake(&self) {
        self.has_orphans.notify_one();
    }

    /// Gives each orphan a fiber, until the server has stopped. A request needs an open
    /// registration to become one, so a node without a leader has about as many as it had clients.
    pub(in crate::resp) fn adopt_all(self: &Arc<Self>) {
        let _adopting = Adopting(self);
        while !self.stop.has_begun() {
            self.has_orphans.wait();
            let orphans = self.waiting.lock(|orphans| orphans.replace(Vec::new()));
            for request in orphans.into_iter().flatten() {
                let this = Arc::clone(self);
                FiberBuilder::new().name("orphan").spawn(move || this.cancel(request)).detach();
            }
        }
    }

    fn cancel(&self, mut request: BlockingRequest) {
        request.abandon();
        let Some(reply) = request.taken.take() else { return };
        self.metrics.undelivered.increment();
        let problem = match request.give_back(&reply) {
            Ok(Reply::Error(error)) => error.into_owned(),
            Err(error) => error.to_string(),
            Ok(_) => {
                return tracing::debug!(
                    target: "kvserver::resp::push::orphans",
                    "an undelivered reply was given back"
                );
            }
        };
        self.metrics.not_given_back.increment();
        tracing::warn!(
            target: "kvserver::resp::push::orphans",
            slot = request.first_slot(),
            problem,
            "an undelivered reply was not given back"
        );
    }
}
