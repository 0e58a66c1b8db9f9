//! `Lease`: the node's side of its presence at the leader, see `group/presence.rs`. Blocked clients
//! and the counts of subscribers are registered under it. A fiber renews it while there are any.
//!
//! With shards, the node has a lease in each. It gets the notices of the others from their leaders.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::sync::{Mutex, Notify, Semaphore, Spin};
use fiber_runtime::{FiberBuilder, time};

use super::Link;
use super::server::Door;
use crate::command::{Call, KvError, Program, Refusal, Reply};
use crate::keyspace::notices::Notice;
use crate::redis::blocking::PRESENCE;
use crate::shards::at_once;
use crate::slots::ShardId;
use crate::wire::proto::NoticesRequest;

/// Pause between two renewals. A failover is noticed by the next one.
const PERIOD: Duration = Duration::from_millis(200);

/// Pause between two looks at the applied entries.
const PAUSE: Duration = Duration::from_millis(1);

/// How long a subscriber waits for another shard. It gets that shard's messages when it is back.
const REMOTE_TIME: Duration = Duration::from_secs(1);

/// The lease in the node's own shard, and those in the others.
pub(super) struct Leases {
    pub(super) own: Arc<Lease>,
    others: Spin<BTreeMap<ShardId, Arc<Lease>>>,
}

impl Default for Leases {
    fn default() -> Leases {
        Leases { own: Lease::new(None), others: Spin::default() }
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
    delivered: Mutex<Option<u64>>,
    /// The lease that holds, and one that has ended here and maybe not at the leader. 0 is none.
    numbers: Spin<(u64, u64)>,
    /// One fiber at a time opens a lease or reports subscribers.
    turn: Semaphore,
    /// For the fiber that renews: a client needs the lease, and the lease has ended.
    needed: Notify,
    ended: Notify,
    /// For the fiber that fetches the notices of another shard.
    opened: Notify,
}

impl Lease {
    fn new(shard: Option<ShardId>) -> Arc<Lease> {
        Arc::new(Lease {
            shard,
            waiters: AtomicUsize::new(0),
            delivered: Mutex::new(None),
            numbers: Spin::default(),
            turn: Semaphore::new(1),
            needed: Notify::new(),
            ended: Notify::new(),
            opened: Notify::new(),
        })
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

fn late() -> KvError {
    KvError::refused(Refusal::DeadlineExceeded)
}

impl Door {
    pub(super) fn link(&self) -> Result<&dyn Link, KvError> {
        let message = "this server has no blocking commands, no pub/sub and no client-side caching";
        self.link.as_deref().ok_or_else(|| KvError::Invalid { message: message.to_owned() })
    }

    /// The lease in a shard. The fibers of another shard's lease begin here.
    pub(super) fn lease_in(self: &Arc<Self>, shard: Option<ShardId>) -> Arc<Lease> {
        let own = || Some(self.routes()?.own.shard);
        let Some(shard) = shard.filter(|shard| Some(*shard) != own()) else {
            return Arc::clone(&self.leases.own);
        };
        let new = Lease::new(Some(shard));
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
    fn keeps(&self, lease: &Lease) -> bool {
        let is_listed = |shard| {
            self.leases.others.lock(|all| all.get(&shard).is_some_and(|it| std::ptr::eq(&**it, lease)))
        };
        !self.front.is_stopping() && lease.shard.is_none_or(is_listed)
    }

    /// Calls `work` for all leases at the same time. The first result is that of the own one.
    pub(super) fn in_all_shards<T>(
        self: &Arc<Self>,
        deadline: Instant,
        work: impl Fn(&Lease, Instant) -> T,
    ) -> Vec<(Option<ShardId>, T)> {
        self.follow_map();
        let short =
            deadline.min(time::now() + REMOTE_TIME + self.request_timeout() - self.config.request_timeout);
        at_once(self.leases.all(), |it| {
            (it.shard, work(&it, if it.shard.is_some() { short } else { deadline }))
        })
    }

    /// Has the leader of a lease's shard execute one command.
    pub(super) fn ask(&self, lease: &Lease, call: Call, deadline: Instant) -> Result<Reply, KvError> {
        self.link()?.run_in(lease.shard, Program::Single(call), deadline)
    }

    /// The same for a subcommand of `PRESENCE`. None of them has an effect that a client could see.
    pub(super) fn tell(
        &self,
        lease: &Lease,
        name: &'static str,
        numbers: [u64; 2],
        rest: Vec<Bytes>,
        deadline: Instant,
    ) -> Result<Reply, KvError> {
        let words = [PRESENCE.into(), name.into()].into_iter().chain(numbers.map(number)).chain(rest);
        self.ask(lease, Call { database: 0, words: words.collect() }, deadline).map_err(|error| match error {
            KvError::OutcomeUnknown { .. } => KvError::refused(Refusal::LeaderUnreachable),
            error => error,
        })
    }

    /// Returns the number of a lease, and opens one if there is none. This node has then delivered
    /// every reply that the log has for tickets of earlier numbers.
    pub(super) fn open(&self, lease: &Lease, deadline: Instant) -> Result<u64, KvError> {
        if let (current @ 1.., _) = lease.numbers.lock(|numbers| *numbers) {
            return Ok(current);
        }
        let link = self.link()?;
        link.notices().want();
        let _turn = lease.turn.acquire_until(deadline).ok_or_else(late)?;
        let former = match lease.numbers.lock(|numbers| *numbers) {
            (0, former) => former,
            (current, _) => return Ok(current),
        };
        // No member of another shard has that id.
        let node = if lease.shard.is_some() { u64::MAX } else { link.node() };
        let reply = self.tell(lease, "open", [node, former], Vec::new(), deadline)?;
        let Reply::Array(parts) = &reply else { return Err(unexpected(&reply)) };
        let [Reply::Integer(opened), Reply::Integer(index)] = parts[..] else {
            return Err(unexpected(&reply));
        };
        let is_first = lease.delivered.lock().is_none();
        if is_first && lease.shard.is_some() {
            *lease.delivered.lock() = Some(index as u64);
            // The changes of that shard are reported only from now on.
            self.invalidate_all();
        }
        self.await_delivery(lease, index as u64, deadline)?;
        self.subscriptions.report_all(lease.shard);
        lease.numbers.lock(|numbers| *numbers = (opened as u64, 0));
        lease.opened.notify_one();
        Ok(opened as u64)
    }

    /// Waits until the clients of this node were told of all entries of a shard up to `index`.
    pub(super) fn await_delivery(&self, lease: &Lease, index: u64, deadline: Instant) -> Result<(), KvError> {
        let notices = self.link()?.notices();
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

    /// Delivers the next notices of another shard, and returns the last entry that is delivered.
    fn fetch(&self, lease: &Lease, wait: Duration, deadline: Instant) -> Result<u64, KvError> {
        let Some((shard, after)) = lease.shard.zip(*lease.delivered.lock()) else { return Ok(0) };
        let request = NoticesRequest {
            after,
            wants_changes: self.caches.clients() > 0,
            wait_ms: wait.as_millis() as u64,
        };
        let (mut notices, until) = self.link()?.relayed(shard, &request, deadline)?;
        // Another fiber may have fetched some of them meanwhile.
        let mut delivered = lease.delivered.lock();
        notices.retain(|(index, _)| Some(*index) > *delivered);
        if !request.wants_changes && until > after && self.caches.clients() > 0 {
            // A client has begun to cache meanwhile.
            notices.push((until, Notice::Flushed));
        }
        self.deliver(lease, notices);
        *delivered = delivered.max(Some(until));
        Ok(delivered.unwrap_or(until))
    }

    /// Delivers the notices of another shard, from its first lease on.
    fn follow_relay(&self, lease: &Lease) {
        while self.keeps(lease) {
            if lease.delivered.lock().is_none() {
                lease.opened.wait_until(time::now() + REMOTE_TIME);
            } else if self.fetch(lease, PERIOD, time::now() + self.request_timeout()).is_err() {
                self.front.pause(PERIOD);
            }
        }
    }

    /// Gives a number up, because the leader has ended it or its state there is in doubt. `None`
    /// stands for any.
    pub(super) fn end_lease(&self, lease: &Lease, number: Option<u64>) {
        let is_meant = |current: u64| current > 0 && number.is_none_or(|number| number == current);
        if lease.numbers.lock(|numbers| is_meant(numbers.0).then(|| *numbers = (0, numbers.0))).is_some() {
            self.blocked.wake_all();
            lease.wake();
        }
    }

    pub(super) fn wake_leases(&self) {
        self.leases.all().iter().for_each(|lease| lease.wake());
    }

    /// See [`Lease::need`].
    pub(super) fn need_leases(&self) {
        self.leases.all().iter().for_each(|lease| lease.need());
    }

    /// Renews a lease. Returns an index after which the log has only writes that were not
    /// acknowledged before the call.
    pub(super) fn renew(&self, lease: &Lease, deadline: Instant) -> Result<u64, KvError> {
        loop {
            let number = self.open(lease, deadline)?;
            match self.tell(lease, "renew", [number, 0], Vec::new(), deadline)? {
                Reply::Integer(index) => return Ok(index as u64),
                Reply::Null if time::now() < deadline => self.end_lease(lease, Some(number)),
                _ => return Err(late()),
            }
        }
    }

    /// Tells a leader the numbers of subscribers that have changed.
    pub(super) fn report_subscribers(&self, lease: &Lease, deadline: Instant) -> Result<(), KvError> {
        /// Also ends the number if this fiber is cancelled before the answer.
        struct Doubt<'a>(&'a Door, &'a Lease, Option<u64>);
        impl Drop for Doubt<'_> {
            fn drop(&mut self) {
                self.2.into_iter().for_each(|number| self.0.end_lease(self.1, Some(number)));
            }
        }
        loop {
            let number = self.open(lease, deadline)?;
            let _turn = lease.turn.acquire_until(deadline).ok_or_else(late)?;
            if lease.numbers.lock(|numbers| numbers.0 != number) {
                continue;
            }
            let mut doubt = Doubt(self, lease, Some(number));
            let changes = self.subscriptions.take_changes(lease.shard);
            let is_done = changes.is_empty();
            if is_done
                || matches!(self.tell(lease, "renew", [number, 0], changes, deadline)?, Reply::Integer(_))
            {
                doubt.2 = None;
            }
            if is_done {
                return Ok(());
            }
        }
    }

    /// Renews a lease while clients need it, until the server stops or the shard is removed.
    pub(super) fn keep_lease(&self, lease: &Lease) {
        let mut answered = Some(time::now());
        while self.keeps(lease) {
            let is_in_doubt = lease.numbers.lock(|numbers| numbers.1 > 0);
            if !is_in_doubt
                && lease.waiters.load(Ordering::Relaxed) == 0
                && self.subscriptions.is_idle(lease.shard)
                && self.caches.clients() == 0
            {
                lease.needed.wait();
                answered = Some(time::now());
                continue;
            }
            // The messages of a new shard are needed at once.
            if lease.shard.is_none() || lease.delivered.lock().is_some() {
                lease.ended.wait_until(time::now() + PERIOD);
            }
            let deadline = time::now() + self.request_timeout();
            if self.renew(lease, deadline).and_then(|_| self.report_subscribers(lease, deadline)).is_ok() {
                answered = Some(time::now());
                continue;
            }
            if answered.take_if(|answered| time::now() > *answered + self.request_timeout()).is_some() {
                // Others may write without this node learning of it.
                self.invalidate_all();
            }
            self.front.pause(PAUSE);
        }
        self.subscriptions.forget(lease.shard);
    }
}

pub(super) fn unexpected(reply: &Reply) -> KvError {
    KvError::Invalid { message: format!("the leader has answered {reply:?}") }
}
