//! `Registration`: what this node knows of its standing at a leader, see `group/presence/`.
//! Blocked clients and the counts of subscribers belong to it. A fiber renews it while there are
//! any.
//!
//! With shards, the node has a registration in each. `relay` gets the events of the others.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use fiber_runtime::sync::{Mutex, Notify, Semaphore, Spin};
use kv_process::background::{Failures, Job};
use kv_protocol::command::{Error, Refusal};
use kv_protocol::decimal;
use kv_protocol::slots::ShardId;
use kv_protocol::wire::proto::{RelayRequest, RelayResponse};

use super::blocked::Blocked;

/// Pause between two renewals. A failover is noticed by the next one.
pub(in crate::resp) const PERIOD: Duration = Duration::from_millis(200);

/// Pause between two looks at the applied entries.
pub(in crate::resp) const PAUSE: Duration = Duration::from_millis(1);

pub(in crate::resp) struct Registration {
    /// `None` for the node's own.
    pub(in crate::resp) shard: Option<ShardId>,
    /// Blocked clients whose keys are in its shard. Relaxed: each of them calls `need`.
    pub(in crate::resp) waiters: AtomicUsize,
    /// In another shard: the last entry whose events are delivered, from the first registration
    /// on.
    pub(in crate::resp) delivered: Mutex<Option<u64>>,
    pub(in crate::resp) relayed: Spin<Relayed>,
    state: Spin<State>,
    /// Request IDs whose replies this node has, and the shard still keeps.
    pub(in crate::resp) received: Spin<Vec<u64>>,
    /// One fiber at a time opens a registration or reports subscribers.
    pub(in crate::resp) turn: Semaphore,
    /// For the fiber that renews: a client needs the registration, and the registration has ended.
    pub(in crate::resp) needed: Notify,
    pub(in crate::resp) ended: Notify,
    /// For the fiber that fetches the events of another shard.
    pub(in crate::resp) opened: Notify,
    /// Its shard has left the cluster. Relaxed: `wake` follows.
    is_removed: AtomicBool,
    blocked: Arc<Blocked>,
}

/// A registration as the leader has opened it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::resp) struct Grant {
    pub(in crate::resp) id: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::resp) enum State {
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

impl Registration {
    pub(in crate::resp) fn new(shard: Option<ShardId>, blocked: &Arc<Blocked>) -> Arc<Registration> {
        Arc::new(Registration {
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
            is_removed: AtomicBool::new(false),
            blocked: Arc::clone(blocked),
        })
    }

    pub(in crate::resp) fn state(&self) -> State {
        self.state.lock(|state| *state)
    }

    pub(in crate::resp) fn grant(&self) -> Option<Grant> {
        if let State::Open(grant) = self.state() { Some(grant) } else { None }
    }

    /// Has the next renewal remove the reply that the shard keeps for a request ID.
    pub(in crate::resp) fn confirm(&self, request_id: u64) {
        self.received.lock(|received| received.push(request_id));
        self.need();
    }

    pub(in crate::resp) fn open(&self, grant: Grant) {
        self.state.lock(|state| state.open(grant));
    }

    /// Gives a grant up, because the leader has ended it or its state there is in doubt. `None`
    /// stands for any.
    pub(in crate::resp) fn end(&self, grant: Option<Grant>) {
        let has_ended = self.state.lock(|state| state.end(grant));
        if has_ended {
            tracing::debug!(target: "kvserver::resp::push::registration", "the lease of this node has ended");
            self.blocked.wake_all();
            self.wake();
        }
    }

    /// Ends the registration and its fibers.
    pub(in crate::resp) fn remove(&self) {
        assert!(self.shard.is_some(), "the lease in the own shard is removed");
        self.is_removed.store(true, Ordering::Relaxed);
        self.end(None);
        self.wake();
    }

    pub(in crate::resp) fn is_removed(&self) -> bool {
        self.is_removed.load(Ordering::Relaxed)
    }

    /// Reports the outcome of a background job that runs for each registration.
    pub(in crate::resp) fn note_job(&self, failures: &Failures, job: Job, error: Option<&Error>) {
        let reason = error.map(|error| {
            self.shard.map_or_else(|| error.to_string(), |shard| format!("shard {shard}: {error}"))
        });
        failures.set_for(job, self.shard.map_or(u64::MAX, u64::from), reason);
    }

    pub(super) fn add_waiter(&self) {
        self.waiters.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn remove_waiter(&self) {
        let before = self.waiters.fetch_sub(1, Ordering::Relaxed);
        assert!(before > 0, "no client waits in shard {:?}", self.shard);
    }

    pub(in crate::resp) fn unconfirmed(&self) -> usize {
        self.received.lock(|received| received.len())
    }

    /// Has it renewed from now on, as long as a client needs it.
    pub(in crate::resp) fn need(&self) {
        self.needed.notify_one();
    }

    pub(in crate::resp) fn wake(&self) {
        self.ended.notify_one();
        self.need();
    }
}

pub(in crate::resp) fn number(number: u64) -> Bytes {
    Box::<[u8]>::from(decimal::digits(number.cast_signed(), &mut [0; 20])).into()
}

/// As [`number`] for each, with one allocation.
pub(in crate::resp) fn number_words<const N: usize>(numbers: [u64; N]) -> [Bytes; N] {
    let mut all = BytesMut::with_capacity(20 * N);
    numbers.map(|number| {
        all.extend_from_slice(decimal::digits(number.cast_signed(), &mut [0; 20]));
        all.split().freeze()
    })
}

pub(in crate::resp) fn late() -> Error {
    Error::refused(Refusal::DeadlineExceeded)
}

/// What this node knows of the relay of another shard.
#[derive(Clone, Copy, Default)]
pub(in crate::resp) struct Relayed {
    /// The ID of the log that it reads, or 0.
    pub(in crate::resp) cluster: u64,
    /// The version of this node's [interest](kv_store::keyspace::interest) that the leader has.
    pub(in crate::resp) known: u64,
    /// The subscriptions up to this version must miss no message.
    pub(in crate::resp) promised: u64,
}

impl Relayed {
    /// Notes a response, and returns whether it may be delivered. The interest has `version` now.
    pub(in crate::resp) fn accept(
        &mut self,
        request: &RelayRequest,
        response: &RelayResponse,
        version: u64,
    ) -> bool {
        let covered = response.interest_version.unwrap_or(version);
        if covered < self.promised || request.cluster != self.cluster {
            return false;
        }
        self.promised = covered;
        self.known = response.interest_version.unwrap_or(0);
        self.cluster = response.cluster;
        true
    }
}
