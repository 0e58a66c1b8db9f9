//! `Lease`: the node's side of its presence at the leader, see `group/presence/`. Blocked clients
//! and the counts of subscribers are registered under it. A fiber renews it while there are any.
//!
//! With shards, the node has a lease in each. `relay` gets the notices of the others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::sync::{Mutex, Notify, Semaphore, Spin};
use fiber_runtime::{FiberBuilder, time};
use kv_protocol::command::{Call, Error, Program, Refusal, Reply};
use kv_protocol::slots::ShardId;
use kv_store::redis::blocking::presence;
use raft_core::core::NodeId;

use super::relay::Relayed;
use super::server::Door;
use crate::api::not_replicated;
use crate::background::Job;
use crate::group::Group;
use crate::runtime::at_once;
use crate::stop::Stop;

/// Pause between two renewals. A failover is noticed by the next one.
pub(super) const PERIOD: Duration = Duration::from_millis(200);

/// Pause between two looks at the applied entries.
const PAUSE: Duration = Duration::from_millis(1);

/// If the log has not brought a notice so long after the leader has reported it, its client asks.
const LOG_TIME: Duration = Duration::from_millis(100);

/// Most replies that one request confirms.
const CONFIRMATIONS: usize = 1024;

/// The lease in the node's own shard, and those in the others.
pub(super) struct Leases {
    pub(super) own: Arc<Lease>,
    others: Spin<BTreeMap<ShardId, Arc<Lease>>>,
    /// Begins when the server has stopped, and its clients need no leader any more.
    pub(super) stop: Stop,
}

impl Default for Leases {
    fn default() -> Leases {
        Leases { own: Lease::new(None), others: Spin::default(), stop: Stop::default() }
    }
}

impl Leases {
    /// The own one first.
    pub(super) fn all(&self) -> Vec<Arc<Lease>> {
        self.others.lock(|others| [&self.own].into_iter().chain(others.values()).cloned().collect())
    }
}

pub(super) struct Lease {
    /// `None` for the node's own.
    pub(super) shard: Option<ShardId>,
    /// Blocked clients whose keys are in its shard. Relaxed: each of them calls `need`.
    pub(super) waiters: AtomicUsize,
    /// In another shard: the last entry whose notices are delivered, from the first lease on.
    pub(super) delivered: Mutex<Option<u64>>,
    pub(super) relayed: Spin<Relayed>,
    state: Spin<State>,
    /// Tickets whose replies this node has, and the shard still keeps.
    received: Spin<Vec<u64>>,
    /// One fiber at a time opens a lease or reports subscribers.
    turn: Semaphore,
    /// For the fiber that renews: a client needs the lease, and the lease has ended.
    needed: Notify,
    ended: Notify,
    /// For the fiber that fetches the notices of another shard.
    pub(super) opened: Notify,
}

/// A lease as the leader has opened it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Grant {
    pub(super) id: u64,
    /// No later entry serves a ticket under an earlier grant.
    pub(super) index: u64,
    /// False beside a member of 0.3.0.
    pub(super) keeps_replies: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Closed,
    Open(Grant),
    /// It has ended here, and maybe not at the leader.
    InDoubt(Grant),
}

impl State {
    fn open(&mut self, grant: Grant) {
        assert!(!matches!(self, State::Open(_)), "{grant:?} is opened over {self:?}");
        *self = State::Open(grant);
    }

    /// Returns whether it has ended one.
    fn end(&mut self, only: Option<Grant>) -> bool {
        let State::Open(grant) = *self else { return false };
        if only.is_some_and(|only| only != grant) {
            return false;
        }
        *self = State::InDoubt(grant);
        true
    }
}

/// Ends a grant unless that is taken out, also if the fiber is cancelled.
struct Doubt<'a>(&'a Door, &'a Lease, Option<Grant>);

impl Drop for Doubt<'_> {
    fn drop(&mut self) {
        if self.2.is_some() {
            self.0.end_lease(self.1, self.2);
        }
    }
}

impl Lease {
    fn new(shard: Option<ShardId>) -> Arc<Lease> {
        Arc::new(Lease {
            shard,
            waiters: AtomicUsize::new(0),
            delivered: Mutex::new(None),
            relayed: Spin::default(),
            state: Spin::new(State::Closed),
            received: Spin::default(),
            turn: Semaphore::new(1),
            needed: Notify::new(),
            ended: Notify::new(),
            opened: Notify::new(),
        })
    }

    fn state(&self) -> State {
        self.state.lock(|state| *state)
    }

    pub(super) fn grant(&self) -> Option<Grant> {
        if let State::Open(grant) = self.state() { Some(grant) } else { None }
    }

    /// Has the next renewal remove the reply that the shard keeps for a ticket.
    pub(super) fn confirm(&self, ticket: u64) {
        self.received.lock(|received| received.push(ticket));
        self.need();
    }

    fn unconfirmed(&self) -> usize {
        self.received.lock(|received| received.len())
    }

    /// Has it renewed from now on, as long as a client needs it.
    pub(super) fn need(&self) {
        self.needed.notify_one();
    }

    fn wake(&self) {
        self.ended.notify_one();
        self.need();
    }
}

pub(super) fn number(number: u64) -> Bytes {
    number.cast_signed().to_string().into()
}

fn late() -> Error {
    Error::refused(Refusal::DeadlineExceeded)
}

impl Door {
    pub(super) fn group(&self) -> Result<&Arc<Group>, Error> {
        self.node.raft_group().ok_or_else(not_replicated)
    }

    /// # Errors
    /// With `forward=off`: another node leads, and a new request belongs there.
    pub(super) fn check_forwarding(&self) -> Result<(), Error> {
        let group = self.group()?;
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
    pub(super) fn lease_in(self: &Arc<Self>, shard: Option<ShardId>) -> Arc<Lease> {
        let own = || Some(self.routes()?.own.shard);
        let Some(shard) = shard.filter(|shard| Some(*shard) != own()) else {
            return Arc::clone(&self.leases.own);
        };
        let new = Lease::new(Some(shard));
        if !self.subscriptions.is_empty() {
            // The shard is newer than they are, so they need all its messages.
            *new.delivered.lock() = Some(0);
        }
        let lease =
            self.leases.others.lock(|all| Arc::clone(all.entry(shard).or_insert_with(|| Arc::clone(&new))));
        if Arc::ptr_eq(&lease, &new) {
            type Body = fn(&Door, &Lease);
            let fibers: [(_, Body); 2] = [("keep-lease", Door::keep_lease), ("relay", Door::follow_relay)];
            for (name, run) in fibers {
                let (door, lease) = (Arc::clone(self), Arc::clone(&lease));
                FiberBuilder::new().name(name).spawn(move || run(&door, &lease)).detach();
            }
        }
        lease
    }

    /// Has a lease in each shard of the map, and in no other.
    pub(super) fn follow_map(self: &Arc<Self>) {
        let Some(routes) = self.routes() else { return };
        routes.map.shards.keys().for_each(|shard| drop(self.lease_in(Some(*shard))));
        let is_gone = |shard: &ShardId, _: &mut _| {
            *shard <= routes.map.last_id && !routes.map.shards.contains_key(shard)
        };
        for (_, lease) in self.leases.others.lock(|all| all.extract_if(.., is_gone).collect::<Vec<_>>()) {
            self.end_lease(&lease, None);
            lease.wake();
        }
    }

    /// Whether the fibers of a lease go on.
    pub(super) fn keeps(&self, lease: &Lease) -> bool {
        let is_listed = |shard| {
            self.leases.others.lock(|all| all.get(&shard).is_some_and(|it| std::ptr::eq(&**it, lease)))
        };
        !self.leases.stop.has_begun() && lease.shard.is_none_or(is_listed)
    }

    /// Calls `work` for all leases at the same time. The first result is that of the own one.
    pub(super) fn in_all_shards<T>(
        self: &Arc<Self>,
        deadline: Instant,
        work: impl Fn(&Lease, Instant) -> T,
    ) -> Vec<(Option<ShardId>, T)> {
        self.follow_map();
        let short = deadline.min(time::now() + self.remote_timeout());
        at_once(self.leases.all(), |it| {
            (it.shard, work(&it, if it.shard.is_some() { short } else { deadline }))
        })
    }

    /// Has the leader of a lease's shard execute one command.
    fn ask(&self, lease: &Lease, call: Call, deadline: Instant) -> Result<Reply, Error> {
        self.node.run_in(lease.shard, Program::Single(call), deadline)
    }

    /// The same for a request about a ticket. If it may still be executed, the grant ends, so that
    /// the next one refuses it.
    pub(super) fn ask_under(
        &self,
        lease: &Lease,
        grant: Grant,
        call: Call,
        deadline: Instant,
    ) -> Result<Reply, Error> {
        let mut doubt = Doubt(self, lease, Some(grant));
        let answer = self.ask(lease, call, deadline);
        let holds = match &answer {
            Err(Error::NotExecuted { reason: Refusal::Overloaded | Refusal::DeadlineExceeded, .. }) => {
                grant.keeps_replies
            }
            Ok(Reply::Null) | Err(Error::NotExecuted { .. } | Error::OutcomeUnknown { .. }) => false,
            Ok(_) | Err(_) => true,
        };
        if holds {
            doubt.2 = None;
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
    pub(super) fn open(&self, lease: &Lease, deadline: Instant) -> Result<Grant, Error> {
        if let Some(grant) = lease.grant() {
            return Ok(grant);
        }
        let group = self.group()?;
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
            self.begin_relay(lease, index);
        }
        self.subscriptions.report_all(lease.shard);
        lease.state.lock(|state| state.open(grant));
        Ok(grant)
    }

    /// Waits until the clients of this node were told of all entries of a shard up to `index`.
    pub(super) fn await_delivery(&self, lease: &Lease, index: u64, deadline: Instant) -> Result<(), Error> {
        let notices = &self.group()?.store.notices;
        let is_delivered = || match lease.shard {
            None => Ok(notices.has_delivered(index)),
            Some(_) if lease.delivered.lock().is_none_or(|delivered| delivered >= index) => Ok(true),
            Some(_) => self.fetch(lease, Duration::ZERO, deadline).map(|delivered| delivered >= index),
        };
        while !is_delivered()? {
            if time::now() >= deadline {
                return Err(late());
            }
            time::sleep(PAUSE);
        }
        Ok(())
    }

    /// Gives a grant up, because the leader has ended it or its state there is in doubt. `None`
    /// stands for any.
    pub(super) fn end_lease(&self, lease: &Lease, grant: Option<Grant>) {
        let has_ended = lease.state.lock(|state| state.end(grant));
        if has_ended {
            tracing::debug!("the lease of this node has ended");
            self.blocked.wake_all();
            lease.wake();
        }
    }

    /// Has all leases renewed at once.
    pub(super) fn wake_leases(&self) {
        self.leases.all().iter().for_each(|lease| lease.wake());
    }

    /// Ends the fibers of all leases, once the leaders need nothing more or at `deadline`.
    pub(super) fn stop_leases(&self, deadline: Instant) {
        let leases = self.leases.all();
        self.wake_leases();
        let is_busy = || self.metrics.tickets.get() > 0 || leases.iter().any(|lease| lease.unconfirmed() > 0);
        while is_busy() && time::now() < deadline {
            time::sleep(PAUSE);
        }
        self.leases.stop.begin();
        self.wake_leases();
        self.blocked.wake_all();
        self.blocked.has_orphans.notify_one();
    }

    /// See [`Lease::need`].
    pub(super) fn need_leases(&self) {
        self.leases.all().iter().for_each(|lease| lease.need());
    }

    /// Renews a lease. Returns an index after which the log has only writes that were not
    /// acknowledged before the call.
    pub(super) fn renew(&self, lease: &Lease, deadline: Instant) -> Result<u64, Error> {
        loop {
            let grant = self.open(lease, deadline)?;
            match self.tell(lease, presence("renew", [grant.id, 0].map(number)), deadline)? {
                Reply::Integer(index) => return Ok(index as u64),
                Reply::Null if time::now() < deadline => self.end_lease(lease, Some(grant)),
                _ => return Err(late()),
            }
        }
    }

    /// Tells a leader the numbers of subscribers that have changed.
    pub(super) fn report_subscribers(&self, lease: &Lease, deadline: Instant) -> Result<(), Error> {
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
            let mut doubt = Doubt(self, lease, Some(grant));
            self.announce_interest(lease, deadline);
            let report = presence("renew", [grant.id, 0].map(number).into_iter().chain(changes));
            if let Reply::Integer(_) = self.tell(lease, report, deadline)? {
                doubt.2 = None;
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
        let delivered = lease.delivered.lock().unwrap_or(self.group()?.store.notices.published());
        let tickets = lease.received.lock(|all| all[..all.len().min(CONFIRMATIONS)].to_vec());
        let arguments = [grant.id, known.max(delivered)].into_iter().chain(tickets.iter().copied());
        let reply = self.tell(lease, presence("poll", arguments.map(number)), deadline)?;
        let [index, ref news @ ..] = numbers(&reply)[..] else {
            self.end_lease(lease, Some(grant));
            return Ok(known);
        };
        lease.received.lock(|all| drop(all.drain(..tickets.len())));
        let (news, _) = news.as_chunks();
        if let Some([last, _]) = news.last()
            && self.await_delivery(lease, *last, time::now() + LOG_TIME).is_err()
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
    pub(super) fn keep_lease(&self, lease: &Lease) {
        let mut known = 0;
        while self.keeps(lease) {
            if !self.needs(lease) {
                self.note_job(Job::Lease, lease, None);
                lease.needed.wait();
                continue;
            }
            if lease.grant().is_some() && lease.unconfirmed() < CONFIRMATIONS {
                lease.ended.wait_until(time::now() + PERIOD);
            }
            let deadline = time::now() + self.request_timeout();
            let result = self.poll(lease, known, deadline).and_then(|index| {
                known = index;
                self.report_subscribers(lease, deadline)
            });
            self.note_job(Job::Lease, lease, result.as_ref().err());
            if result.is_err() {
                self.leases.stop.sleep(PERIOD);
            }
        }
        self.note_job(Job::Lease, lease, None);
        self.subscriptions.forget(lease.shard);
    }

    /// Reports the outcome of a background job that runs for each lease.
    pub(super) fn note_job(&self, job: Job, lease: &Lease, error: Option<&Error>) {
        let reason = error.map(|error| {
            lease.shard.map_or_else(|| error.to_string(), |shard| format!("shard {shard}: {error}"))
        });
        self.front.failures.set_for(job, lease.shard.map_or(u64::MAX, u64::from), reason);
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

pub(super) fn unexpected(reply: &Reply) -> Error {
    Error::Rejected { message: format!("the leader has answered {reply:?}") }
}
