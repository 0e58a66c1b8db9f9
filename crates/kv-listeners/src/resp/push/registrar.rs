//! `Registrar`: opens the [`Registration`] of each shard, and renews it while clients need it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::sync::Spin;
use fiber_runtime::{FiberBuilder, time};
use kv_process::background::Job;
use kv_process::runtime::stop::Stop;
use kv_process::runtime::{at_once, spawn_for};
use kv_protocol::command::since::APPLICATION_VERSION;
use kv_protocol::command::{Call, Error, Program, Refusal, Reply};
use kv_protocol::slots::ShardId;
use kv_store::redis::blocking::presence;
use raft_core::core::NodeId;

use super::blocked::Blocked;
use super::registration::{Grant, PAUSE, PERIOD, Registration, State, late, number};
use super::relay::Relay;
use super::subscriptions::Subscriptions;
use super::tracking::TrackingTable;
use crate::api::NodeApi;
use crate::listener::Listener;
use crate::resp::client::Client;
use crate::resp::config::Timeouts;
use crate::resp::metrics::Metrics;

/// How long a client waits for the log to bring an event that the leader has reported, before it
/// asks.
const LOG_TIME: Duration = Duration::from_millis(100);

/// Most replies that one request confirms.
const CONFIRMATIONS: usize = 1024;

/// Ends a grant unless that is taken out, also if the fiber is cancelled.
struct GrantGuard<'a>(&'a Registration, Option<Grant>);

impl Drop for GrantGuard<'_> {
    fn drop(&mut self) {
        if self.1.is_some() {
            self.0.end(self.1);
        }
    }
}

/// The registration in the node's own shard, and those in the others. `stop` begins when the server
/// has stopped, and its clients need no leader any more.
pub(in crate::resp) struct Registrar {
    pub(in crate::resp) node: Arc<NodeApi>,
    pub(in crate::resp) timeouts: Arc<Timeouts>,
    pub(in crate::resp) metrics: Arc<Metrics>,
    pub(in crate::resp) listener: Arc<Listener<Client>>,
    pub(in crate::resp) stop: Arc<Stop>,
    pub(in crate::resp) blocked: Arc<Blocked>,
    pub(in crate::resp) subscriptions: Arc<Subscriptions>,
    pub(in crate::resp) own: Arc<Registration>,
    pub(in crate::resp) tracking_table: Arc<TrackingTable>,
    pub(in crate::resp) relay: Arc<Relay>,
    pub(in crate::resp) others: Spin<BTreeMap<ShardId, Arc<Registration>>>,
}

impl Registrar {
    /// The own one first.
    pub(in crate::resp) fn all(&self) -> Vec<Arc<Registration>> {
        self.others.lock(|others| [&self.own].into_iter().chain(others.values()).cloned().collect())
    }

    /// # Errors
    /// With `forward=off`: another node leads, and a new request belongs there.
    pub(in crate::resp) fn check_forwarding(&self) -> Result<(), Error> {
        if self.node.forwards() {
            return Ok(());
        }
        match self.node.leader() {
            Some(leader) if leader == self.node.id().0 => Ok(()),
            Some(leader) => {
                Err(Error::NotExecuted { reason: Refusal::NotLeader, leader: Some(NodeId(leader)) })
            }
            None => Err(Error::refused(Refusal::NoLeader)),
        }
    }

    /// The registration in a shard. The fibers of another shard's registration begin here.
    pub(in crate::resp) fn registration_in(self: &Arc<Self>, shard: Option<ShardId>) -> Arc<Registration> {
        let own = || Some(self.node.routes()?.own.shard);
        let Some(shard) = shard.filter(|shard| Some(*shard) != own()) else {
            return Arc::clone(&self.own);
        };
        let new = Registration::new(Some(shard), &self.blocked);
        if !self.subscriptions.is_empty() {
            // The shard is newer than they are, so they need all its messages.
            *new.delivered.lock() = Some(0);
        }
        let registration =
            self.others.lock(|all| Arc::clone(all.entry(shard).or_insert_with(|| Arc::clone(&new))));
        if Arc::ptr_eq(&registration, &new) {
            type Body = fn(&Registrar, &Registration);
            let fibers: [(_, Body); 2] = [
                ("keep-lease", Registrar::keep_registered),
                ("relay", |this, registration| this.relay.follow_relay(registration)),
            ];
            for (name, run) in fibers {
                let this = Arc::clone(self);
                let registration = Arc::clone(&registration);
                FiberBuilder::new().name(name).spawn(move || run(&this, &registration)).detach();
            }
        }
        registration
    }

    /// Has a registration in each shard of the map, and in no other.
    pub(in crate::resp) fn follow_map(self: &Arc<Self>) {
        let Some(routes) = self.node.routes() else { return };
        routes.map.shards.keys().for_each(|shard| drop(self.registration_in(Some(*shard))));
        let is_gone = |shard: &ShardId, _: &mut _| {
            *shard <= routes.map.last_id && !routes.map.shards.contains_key(shard)
        };
        for (_, registration) in self.others.lock(|all| all.extract_if(.., is_gone).collect::<Vec<_>>()) {
            registration.remove();
        }
    }

    /// Calls `work` for all registrations at the same time. The first result is that of the own
    /// one.
    pub(in crate::resp) fn in_all_shards<T>(
        self: &Arc<Self>,
        deadline: Instant,
        work: impl Fn(&Registration, Instant) -> T,
    ) -> Vec<(Option<ShardId>, T)> {
        self.follow_map();
        let short = deadline.min(time::now() + self.timeouts.remote());
        at_once(self.all(), |it| (it.shard, work(&it, if it.shard.is_some() { short } else { deadline })))
    }

    /// Has the leader of a registration's shard execute one command.
    fn ask(&self, registration: &Registration, call: Call, deadline: Instant) -> Result<Reply, Error> {
        self.node.run_in(registration.shard, Program::Single(call), deadline)
    }

    /// Sends the shard's leader a request about a blocked client. If it may still be executed, the
    /// grant ends, so that the next one refuses it.
    pub(in crate::resp) fn ask_under(
        &self,
        registration: &Registration,
        grant: Grant,
        call: Call,
        deadline: Instant,
    ) -> Result<Reply, Error> {
        let mut grant_guard = GrantGuard(registration, Some(grant));
        let answer = self.ask(registration, call, deadline);
        let holds = match &answer {
            Err(Error::NotExecuted { reason: Refusal::Overloaded | Refusal::DeadlineExceeded, .. }) => true,
            Ok(Reply::Null) | Err(Error::NotExecuted { .. } | Error::OutcomeUnknown { .. }) => false,
            Ok(_) | Err(_) => true,
        };
        if holds {
            grant_guard.1 = None;
        }
        answer
    }

    /// Sends the shard's leader a request about the registration, which is always safe to retry.
    fn ask_idempotent(
        &self,
        registration: &Registration,
        call: Call,
        deadline: Instant,
    ) -> Result<Reply, Error> {
        self.ask(registration, call, deadline).map_err(|error| match error {
            Error::OutcomeUnknown { .. } => Error::refused(Refusal::LeaderUnreachable),
            error => error,
        })
    }

    /// Returns the grant of a registration, and gets one if there is none.
    pub(in crate::resp) fn open(
        &self,
        registration: &Registration,
        deadline: Instant,
    ) -> Result<Grant, Error> {
        if let Some(grant) = registration.grant() {
            return Ok(grant);
        }
        self.node.store().apply_events.want();
        let _turn = registration.turn.acquire_until(deadline).ok_or_else(late)?;
        let former = match registration.state() {
            State::Open(grant) => return Ok(grant),
            State::InDoubt(former) => former.id,
            State::Closed => 0,
        };
        // No member of another shard has that id.
        let node = if registration.shard.is_some() { u64::MAX } else { self.node.id().0 };
        let reply = self.ask_idempotent(
            registration,
            presence(
                "open",
                [node, former, self.node.store().receipts.base(), APPLICATION_VERSION.into()].map(number),
            ),
            deadline,
        )?;
        let [id, index, _] = numbers(&reply)[..] else { return Err(unexpected(&reply)) };
        let grant = Grant { id };
        if registration.shard.is_some() {
            self.relay.begin_relay(registration, index);
        }
        self.subscriptions.report_all(registration.shard);
        registration.open(grant);
        Ok(grant)
    }

    /// Has all registrations renewed at once.
    pub(in crate::resp) fn wake_all(&self) {
        self.all().iter().for_each(|registration| registration.wake());
    }

    /// Ends the fibers of all registrations, once the leaders need nothing more or at `deadline`.
    pub(in crate::resp) fn stop_all(&self, deadline: Instant) {
        let registrations = self.all();
        self.wake_all();
        let is_busy = || {
            self.metrics.blocking_requests.get() > 0
                || registrations.iter().any(|registration| registration.unconfirmed() > 0)
        };
        while is_busy() && time::now() < deadline {
            time::sleep(PAUSE);
        }
        self.stop.begin();
        self.wake_all();
        self.blocked.wake_all();
    }

    /// See [`Registration::need`].
    pub(in crate::resp) fn need_all(&self) {
        self.all().iter().for_each(|registration| registration.need());
    }

    /// Renews a registration. Returns an index after which the log has only writes that were not
    /// acknowledged before the call.
    pub(in crate::resp) fn renew(
        &self,
        registration: &Registration,
        deadline: Instant,
    ) -> Result<u64, Error> {
        loop {
            let grant = self.open(registration, deadline)?;
            match self.ask_idempotent(registration, presence("renew", [grant.id, 0].map(number)), deadline)? {
                Reply::Integer(index) => return Ok(index as u64),
                Reply::Null if time::now() < deadline => registration.end(Some(grant)),
                _ => return Err(late()),
            }
        }
    }

    /// Sends a leader the numbers of subscribers that have changed.
    pub(in crate::resp) fn report_subscribers(
        &self,
        registration: &Registration,
        deadline: Instant,
    ) -> Result<(), Error> {
        loop {
            let grant = self.open(registration, deadline)?;
            let _turn = registration.turn.acquire_until(deadline).ok_or_else(late)?;
            if registration.grant() != Some(grant) {
                continue;
            }
            let changes = self.subscriptions.take_changes(registration.shard);
            if changes.is_empty() {
                return Ok(());
            }
            let mut grant_guard = GrantGuard(registration, Some(grant));
            self.relay.announce_interest(registration, deadline);
            let report = presence("renew", [grant.id, 0].map(number).into_iter().chain(changes));
            if let Reply::Integer(_) = self.ask_idempotent(registration, report, deadline)? {
                grant_guard.1 = None;
            }
        }
    }

    /// Renews a registration, confirms replies, and wakes the clients whose events are overdue.
    /// They have those up to the entry `known`. Returns the next such index.
    fn poll(&self, registration: &Registration, known: u64, deadline: Instant) -> Result<u64, Error> {
        let grant = self.open(registration, deadline)?;
        let delivered = registration.delivered.lock().unwrap_or(self.node.store().apply_events.published());
        let request_ids = registration.received.lock(|all| all[..all.len().min(CONFIRMATIONS)].to_vec());
        let arguments = [grant.id, known.max(delivered)].into_iter().chain(request_ids.iter().copied());
        let reply = self.ask_idempotent(registration, presence("poll", arguments.map(number)), deadline)?;
        let [index, ref news @ ..] = numbers(&reply)[..] else {
            registration.end(Some(grant));
            return Ok(known);
        };
        registration.received.lock(|all| {
            assert!(all.starts_with(&request_ids), "another fiber has confirmed some of {request_ids:?}");
            all.drain(..request_ids.len());
        });
        let (news, _) = news.as_chunks();
        if let Some([last, _]) = news.last()
            && self.relay.await_delivery(registration, *last, time::now() + LOG_TIME).is_err()
        {
            tracing::debug!(
                target: "kvserver::resp::push::registrar",
                "blocked clients are woken without the log"
            );
            for [index, request_id] in news {
                self.blocked.deliver(*request_id, *index, Bytes::new());
            }
        }
        Ok(index)
    }

    fn needs(&self, registration: &Registration) -> bool {
        matches!(registration.state(), State::InDoubt(_))
            || registration.waiters.load(Ordering::Relaxed) > 0
            || registration.unconfirmed() > 0
            || !self.subscriptions.is_idle(registration.shard)
            || self.tracking_table.clients() > 0
    }

    /// Renews a registration while clients need it, until the server stops or the shard is removed.
    pub(in crate::resp) fn keep_registered(&self, registration: &Registration) {
        let mut known = 0;
        while !self.stop.has_begun() && !registration.is_removed() {
            if !self.needs(registration) {
                registration.note_job(&self.listener.failures, Job::Registration, None);
                registration.needed.wait();
                continue;
            }
            if registration.grant().is_some() && registration.unconfirmed() < CONFIRMATIONS {
                registration.ended.wait_until(time::now() + PERIOD);
            }
            let deadline = time::now() + self.timeouts.request();
            let result = self.poll(registration, known, deadline).and_then(|index| {
                known = index;
                self.report_subscribers(registration, deadline)
            });
            registration.note_job(&self.listener.failures, Job::Registration, result.as_ref().err());
            if result.is_err() {
                self.stop.sleep(PERIOD);
            }
        }
        registration.note_job(&self.listener.failures, Job::Registration, None);
        self.subscriptions.forget(registration.shard);
    }

    /// Waits until the changes that this node has applied are reported, so that later replies do
    /// not overtake their invalidations.
    pub(in crate::resp) fn await_invalidations(&self, deadline: Instant) {
        // They are sent all the same, only later.
        let _ = self.relay.await_delivery(&self.own, self.node.store().apply_events.published(), deadline);
    }

    /// Waits until the writes that this node has acknowledged are reported. A follower applies them
    /// a moment after their replies, and would then invalidate a value that is newer. That costs
    /// only a cache miss, so the wait is short.
    pub(in crate::resp) fn await_acknowledged(&self, deadline: Instant) {
        const SLACK: Duration = Duration::from_millis(20);
        let deadline = deadline.min(time::now() + self.node.round_trip() + SLACK);
        let _ = self.relay.await_delivery(&self.own, self.node.shown_index(), deadline);
    }

    /// Waits until the acknowledged writes to the own shard and to `shards` are reported. A node
    /// that lags gives up, because the reply to a write waits for this.
    pub(in crate::resp) fn await_written(&self, shards: &BTreeSet<ShardId>) {
        const SLACK: Duration = Duration::from_millis(200);
        let deadline = time::now() + self.node.round_trip() * 2 + SLACK;
        for registration in self.all().iter().filter(|it| it.shard.is_some_and(|id| shards.contains(&id))) {
            let _ = self.relay.fetch(registration, Duration::ZERO, deadline);
        }
        let _ = self.relay.await_delivery(&self.own, self.node.shown_index(), deadline);
        self.await_invalidations(deadline);
    }

    pub(in crate::resp) fn start(self: &Arc<Self>) {
        spawn_for(self, "keep-lease", |this| this.keep_registered(&this.own));
    }
}

/// The numbers in an array.
fn numbers(reply: &Reply) -> Vec<u64> {
    let Reply::Array(parts) = reply else { return Vec::new() };
    parts
        .iter()
        .map_while(|part| if let Reply::Integer(it) = part { Some(it.cast_unsigned()) } else { None })
        .collect()
}

pub(in crate::resp) fn unexpected(reply: &Reply) -> Error {
    Error::Rejected { message: format!("the leader has answered {reply:?}") }
}
