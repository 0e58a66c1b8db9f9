//! `Leases`: opens the [`Lease`] of each shard, and renews it while clients need it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::sync::Spin;
use fiber_runtime::{FiberBuilder, time};
use kv_protocol::command::{Call, Error, Program, Refusal, Reply};
use kv_protocol::slots::ShardId;
use kv_store::redis::blocking::presence;
use raft_core::core::NodeId;

use super::blocked::Blocked;
use super::registration::{Grant, Lease, PAUSE, PERIOD, State, late, number};
use super::relay::Relay;
use super::subscriptions::Subscriptions;
use super::tracking::Caches;
use crate::api::{NodeApi, not_replicated};
use crate::background::Job;
use crate::listener::Front;
use crate::resp::client::Client;
use crate::resp::config::Timeouts;
use crate::resp::metrics::Metrics;
use crate::runtime::{at_once, spawn_for};
use crate::stop::Stop;

/// If the log has not brought a notice so long after the leader has reported it, its client asks.
const LOG_TIME: Duration = Duration::from_millis(100);

/// Most replies that one request confirms.
const CONFIRMATIONS: usize = 1024;

/// Ends a grant unless that is taken out, also if the fiber is cancelled.
struct Doubt<'a>(&'a Lease, Option<Grant>);

impl Drop for Doubt<'_> {
    fn drop(&mut self) {
        if self.1.is_some() {
            self.0.end(self.1);
        }
    }
}

/// The lease in the node's own shard, and those in the others. `stop` begins when the server has
/// stopped, and its clients need no leader any more.
pub(in crate::resp) struct Leases {
    pub(in crate::resp) node: Arc<dyn NodeApi>,
    pub(in crate::resp) timeouts: Arc<Timeouts>,
    pub(in crate::resp) metrics: Arc<Metrics>,
    front: Arc<Front<Client>>,
    pub(in crate::resp) stop: Arc<Stop>,
    pub(in crate::resp) blocked: Arc<Blocked>,
    subscriptions: Arc<Subscriptions>,
    own: Arc<Lease>,
    caches: Arc<Caches>,
    pub(in crate::resp) relay: Arc<Relay>,
    others: Spin<BTreeMap<ShardId, Arc<Lease>>>,
}

impl Leases {
    #[expect(clippy::too_many_arguments, reason = "it names each part that it uses")]
    pub(in crate::resp) fn new(
        node: &Arc<dyn NodeApi>,
        timeouts: &Arc<Timeouts>,
        metrics: &Arc<Metrics>,
        front: &Arc<Front<Client>>,
        stop: &Arc<Stop>,
        blocked: &Arc<Blocked>,
        subscriptions: &Arc<Subscriptions>,
        own: &Arc<Lease>,
        caches: &Arc<Caches>,
        relay: &Arc<Relay>,
    ) -> Arc<Leases> {
        Arc::new(Leases {
            node: Arc::clone(node),
            timeouts: Arc::clone(timeouts),
            metrics: Arc::clone(metrics),
            front: Arc::clone(front),
            stop: Arc::clone(stop),
            blocked: Arc::clone(blocked),
            subscriptions: Arc::clone(subscriptions),
            own: Arc::clone(own),
            caches: Arc::clone(caches),
            relay: Arc::clone(relay),
            others: Spin::default(),
        })
    }

    /// The own one first.
    pub(in crate::resp) fn all(&self) -> Vec<Arc<Lease>> {
        self.others.lock(|others| [&self.own].into_iter().chain(others.values()).cloned().collect())
    }

    /// # Errors
    /// With `forward=off`: another node leads, and a new request belongs there.
    pub(in crate::resp) fn check_forwarding(&self) -> Result<(), Error> {
        let group = self.node.raft_group().ok_or_else(not_replicated)?;
        if self.node.forwards() {
            return Ok(());
        }
        match self.node.leader() {
            Some(leader) if leader == group.config.id.0 => Ok(()),
            Some(leader) => {
                Err(Error::NotExecuted { reason: Refusal::NotLeader, leader: Some(NodeId(leader)) })
            }
            None => Err(Error::refused(Refusal::NoLeader)),
        }
    }

    /// The lease in a shard. The fibers of another shard's lease begin here.
    pub(in crate::resp) fn lease_in(self: &Arc<Self>, shard: Option<ShardId>) -> Arc<Lease> {
        let own = || Some(self.node.routes()?.own.shard);
        let Some(shard) = shard.filter(|shard| Some(*shard) != own()) else {
            return Arc::clone(&self.own);
        };
        let new = Lease::new(Some(shard), &self.blocked);
        if !self.subscriptions.is_empty() {
            // The shard is newer than they are, so they need all its messages.
            *new.delivered.lock() = Some(0);
        }
        let lease = self.others.lock(|all| Arc::clone(all.entry(shard).or_insert_with(|| Arc::clone(&new))));
        if Arc::ptr_eq(&lease, &new) {
            type Body = fn(&Leases, &Lease);
            let fibers: [(_, Body); 2] = [
                ("keep-lease", Leases::keep_lease),
                ("relay", |leases, lease| leases.relay.follow_relay(lease)),
            ];
            for (name, run) in fibers {
                let leases = Arc::clone(self);
                let lease = Arc::clone(&lease);
                FiberBuilder::new().name(name).spawn(move || run(&leases, &lease)).detach();
            }
        }
        lease
    }

    /// Has a lease in each shard of the map, and in no other.
    pub(in crate::resp) fn follow_map(self: &Arc<Self>) {
        let Some(routes) = self.node.routes() else { return };
        routes.map.shards.keys().for_each(|shard| drop(self.lease_in(Some(*shard))));
        let is_gone = |shard: &ShardId, _: &mut _| {
            *shard <= routes.map.last_id && !routes.map.shards.contains_key(shard)
        };
        for (_, lease) in self.others.lock(|all| all.extract_if(.., is_gone).collect::<Vec<_>>()) {
            lease.remove();
        }
    }

    /// Calls `work` for all leases at the same time. The first result is that of the own one.
    pub(in crate::resp) fn in_all_shards<T>(
        self: &Arc<Self>,
        deadline: Instant,
        work: impl Fn(&Lease, Instant) -> T,
    ) -> Vec<(Option<ShardId>, T)> {
        self.follow_map();
        let short = deadline.min(time::now() + self.timeouts.remote());
        at_once(self.all(), |it| (it.shard, work(&it, if it.shard.is_some() { short } else { deadline })))
    }

    /// Has the leader of a lease's shard execute one command.
    fn ask(&self, lease: &Lease, call: Call, deadline: Instant) -> Result<Reply, Error> {
        self.node.run_in(lease.shard, Program::Single(call), deadline)
    }

    /// The same for a request about a ticket. If it may still be executed, the grant ends, so that
    /// the next one refuses it.
    pub(in crate::resp) fn ask_under(
        &self,
        lease: &Lease,
        grant: Grant,
        call: Call,
        deadline: Instant,
    ) -> Result<Reply, Error> {
        let mut doubt = Doubt(lease, Some(grant));
        let answer = self.ask(lease, call, deadline);
        let holds = match &answer {
            Err(Error::NotExecuted { reason: Refusal::Overloaded | Refusal::DeadlineExceeded, .. }) => {
                grant.keeps_replies
            }
            Ok(Reply::Null) | Err(Error::NotExecuted { .. } | Error::OutcomeUnknown { .. }) => false,
            Ok(_) | Err(_) => true,
        };
        if holds {
            doubt.1 = None;
        }
        answer
    }

    /// The same for a request about the lease, which is always safe to retry.
    fn tell(&self, lease: &Lease, call: Call, deadline: Instant) -> Result<Reply, Error> {
        self.ask(lease, call, deadline).map_err(|error| match error {
            Error::OutcomeUnknown { .. } => Error::refused(Refusal::LeaderUnreachable),
            error => error,
        })
    }

    /// Returns the grant of a lease, and gets one if there is none.
    pub(in crate::resp) fn open(&self, lease: &Lease, deadline: Instant) -> Result<Grant, Error> {
        if let Some(grant) = lease.grant() {
            return Ok(grant);
        }
        let group = self.node.raft_group().ok_or_else(not_replicated)?;
        group.store.notices.want();
        let _turn = lease.turn.acquire_until(deadline).ok_or_else(late)?;
        let former = match lease.state() {
            State::Open(grant) => return Ok(grant),
            State::InDoubt(former) => former.id,
            State::Closed => 0,
        };
        // No member of another shard has that id.
        let node = if lease.shard.is_some() { u64::MAX } else { group.config.id.0 };
        let reply = self.tell(
            lease,
            presence("open", [node, former, group.store.receipts.base()].map(number)),
            deadline,
        )?;
        let [id, index, ref rest @ ..] = numbers(&reply)[..] else { return Err(unexpected(&reply)) };
        let grant = Grant { id, index, keeps_replies: !rest.is_empty() };
        if lease.shard.is_some() {
            self.relay.begin_relay(lease, index);
        }
        self.subscriptions.report_all(lease.shard);
        lease.open(grant);
        Ok(grant)
    }

    /// Has all leases renewed at once.
    pub(in crate::resp) fn wake_leases(&self) {
        self.all().iter().for_each(|lease| lease.wake());
    }

    /// Ends the fibers of all leases, once the leaders need nothing more or at `deadline`.
    pub(in crate::resp) fn stop_leases(&self, deadline: Instant) {
        let leases = self.all();
        self.wake_leases();
        let is_busy = || self.metrics.tickets.get() > 0 || leases.iter().any(|lease| lease.unconfirmed() > 0);
        while is_busy() && time::now() < deadline {
            time::sleep(PAUSE);
        }
        self.stop.begin();
        self.wake_leases();
        self.blocked.wake_all();
    }

    /// See [`Lease::need`].
    pub(in crate::resp) fn need_leases(&self) {
        self.all().iter().for_each(|lease| lease.need());
    }

    /// Renews a lease. Returns an index after which the log has only writes that were not
    /// acknowledged before the call.
    pub(in crate::resp) fn renew(&self, lease: &Lease, deadline: Instant) -> Result<u64, Error> {
        loop {
            let grant = self.open(lease, deadline)?;
            match self.tell(lease, presence("renew", [grant.id, 0].map(number)), deadline)? {
                Reply::Integer(index) => return Ok(index as u64),
                Reply::Null if time::now() < deadline => lease.end(Some(grant)),
                _ => return Err(late()),
            }
        }
    }

    /// Tells a leader the numbers of subscribers that have changed.
    pub(in crate::resp) fn report_subscribers(&self, lease: &Lease, deadline: Instant) -> Result<(), Error> {
        loop {
            let grant = self.open(lease, deadline)?;
            let _turn = lease.turn.acquire_until(deadline).ok_or_else(late)?;
            if lease.grant() != Some(grant) {
                continue;
            }
            let changes = self.subscriptions.take_changes(lease.shard);
            if changes.is_empty() {
                return Ok(());
            }
            let mut doubt = Doubt(lease, Some(grant));
            self.relay.announce_interest(lease, deadline);
            let report = presence("renew", [grant.id, 0].map(number).into_iter().chain(changes));
            if let Reply::Integer(_) = self.tell(lease, report, deadline)? {
                doubt.1 = None;
            }
        }
    }

    /// Renews a lease, confirms replies, and wakes the clients whose notices are overdue.
    /// They have those up to the entry `known`. Returns the next such index.
    fn poll(&self, lease: &Lease, known: u64, deadline: Instant) -> Result<u64, Error> {
        let grant = self.open(lease, deadline)?;
        if !grant.keeps_replies {
            return self.renew(lease, deadline);
        }
        let delivered = lease
            .delivered
            .lock()
            .unwrap_or(self.node.raft_group().ok_or_else(not_replicated)?.store.notices.published());
        let tickets = lease.received.lock(|all| all[..all.len().min(CONFIRMATIONS)].to_vec());
        let arguments = [grant.id, known.max(delivered)].into_iter().chain(tickets.iter().copied());
        let reply = self.tell(lease, presence("poll", arguments.map(number)), deadline)?;
        let [index, ref news @ ..] = numbers(&reply)[..] else {
            lease.end(Some(grant));
            return Ok(known);
        };
        lease.received.lock(|all| {
            assert!(all.starts_with(&tickets), "another fiber has confirmed some of {tickets:?}");
            all.drain(..tickets.len());
        });
        let (news, _) = news.as_chunks();
        if let Some([last, _]) = news.last()
            && self.relay.await_delivery(lease, *last, time::now() + LOG_TIME).is_err()
        {
            tracing::debug!("blocked clients are woken without the log");
            for [index, ticket] in news {
                self.blocked.deliver(*ticket, *index, Bytes::new());
            }
        }
        Ok(index)
    }

    fn needs(&self, lease: &Lease) -> bool {
        matches!(lease.state(), State::InDoubt(_))
            || lease.waiters.load(Ordering::Relaxed) > 0
            || lease.unconfirmed() > 0
            || !self.subscriptions.is_idle(lease.shard)
            || self.caches.clients() > 0
    }

    /// Renews a lease while clients need it, until the server stops or the shard is removed.
    pub(in crate::resp) fn keep_lease(&self, lease: &Lease) {
        let mut known = 0;
        while !self.stop.has_begun() && !lease.is_removed() {
            if !self.needs(lease) {
                lease.note_job(&self.front.failures, Job::Lease, None);
                lease.needed.wait();
                continue;
            }
            if lease.grant().is_some() && lease.unconfirmed() < CONFIRMATIONS {
                lease.ended.wait_until(time::now() + PERIOD);
            }
            let deadline = time::now() + self.timeouts.request();
            let result = self.poll(lease, known, deadline).and_then(|index| {
                known = index;
                self.report_subscribers(lease, deadline)
            });
            lease.note_job(&self.front.failures, Job::Lease, result.as_ref().err());
            if result.is_err() {
                self.stop.sleep(PERIOD);
            }
        }
        lease.note_job(&self.front.failures, Job::Lease, None);
        self.subscriptions.forget(lease.shard);
    }

    /// Waits until the changes that this node has applied are reported, so that later replies do
    /// not overtake their invalidations.
    pub(in crate::resp) fn await_invalidations(&self, deadline: Instant) {
        if let Some(group) = self.node.raft_group() {
            // They are sent all the same, only later.
            let _ = self.relay.await_delivery(&self.own, group.store.notices.published(), deadline);
        }
    }

    pub(in crate::resp) fn start(self: &Arc<Self>) {
        spawn_for(self, "keep-lease", |leases| leases.keep_lease(&leases.own));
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
