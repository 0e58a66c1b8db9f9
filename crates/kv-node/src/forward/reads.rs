//! Answers reads from this node's own state, while another node leads.
//!
//! ```text
//!   linearizable   ask the leader for its commit index and its clock, apply that far, read
//!   local          read at once, if such an answer is recent and the client has seen nothing newer
//! ```
//!
//! Whatever cannot be answered in this way goes to the leader: scripts, keys that have expired by
//! the leader's clock and not yet in the log, and all reads while this node lags.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use fiber_runtime::time;
use kv_config::Config;
use kv_process::metrics::{Counter, Registry};
use kv_protocol::command::Program;
use kv_protocol::slots::Redirect;
use kv_store::machine::KvMachine;
use kv_store::redis::{Needs, Route};
use raft_core::core::Role;
use raft_core::replica::{ReadPoint, Replica};

use super::batch::Routed;
use super::forwarder::Forwarder;
use crate::group::{Answer, Forwarding, Group, Operation, RequestOptions};

/// How long reads go to the leader after a read point has come too late.
const REST: Duration = Duration::from_secs(1);

/// What `READONLY STALE` has asked for.
#[derive(Clone, Copy, Debug)]
pub struct LocalReads {
    /// The staleness bound: a read sees every write whose acknowledgement is older than this.
    pub staleness: Duration,
    /// The highest log index that any reply to the connection may reflect. It is `None` after a
    /// reply from the leader.
    pub seen: Option<u64>,
}

fn is_plain_read<T: Operation>(operation: &T) -> bool {
    let needs = operation.needs();
    !needs.writes && !needs.lua
}

pub struct FollowerReads {
    config: Arc<Config>,
    group: Arc<Group>,
    forwarder: Arc<Forwarder>,
    started: Instant,
    /// Until this uptime, linearizable reads go to the leader.
    rests_until_ms: AtomicU64,
    follower_reads: Arc<Counter>,
    local_reads: Arc<Counter>,
}

impl FollowerReads {
    pub fn new(
        config: &Arc<Config>,
        group: &Arc<Group>,
        forwarder: &Arc<Forwarder>,
        metrics: &Registry,
    ) -> Arc<FollowerReads> {
        Arc::new(FollowerReads {
            config: Arc::clone(config),
            group: Arc::clone(group),
            forwarder: Arc::clone(forwarder),
            started: time::now(),
            rests_until_ms: AtomicU64::new(0),
            follower_reads: read_counter(metrics, "linearizable"),
            local_reads: read_counter(metrics, "local"),
        })
    }

    /// Answers the first operations of a batch linearizably. Returns `None` if the leader must
    /// answer them.
    pub(super) fn read_as_follower<T: Routed>(
        &self,
        batch: &[T],
        options: RequestOptions,
    ) -> Option<Vec<Answer<T>>> {
        let replica = self.readable()?;
        let may_read = options.forwarding != Forwarding::Off
            && matches!(replica.standing(), (Role::Follower, _, Some(_)))
            && replica.caught_up()
            && batch.iter().all(is_plain_read)
            && !self.group.memory.counts_reads();
        let uptime = || time::now().saturating_duration_since(self.started);
        // Relaxed: no other data depends on it.
        if !may_read || (uptime().as_millis() as u64) < self.rests_until_ms.load(Ordering::Relaxed) {
            return None;
        }
        let deadline = self.read_deadline(options.deadline);
        let ask = if self.group.may_use_lease(options.read_mode) {
            Replica::read_point_by_lease
        } else {
            Replica::read_point
        };
        let Ok(point) = ask(replica, deadline) else {
            if time::now() >= deadline {
                self.rests_until_ms.store((uptime() + REST).as_millis() as u64, Ordering::Relaxed);
            }
            return None;
        };
        self.read_at(point, &batch[..T::together(batch, Needs::default())], options)
            .inspect(|_| self.follower_reads.increment())
    }

    /// Answers the first programs of a batch with a bound on staleness. `None` if they must be
    /// linearizable.
    pub fn read_locally(
        &self,
        batch: &[Program],
        local: &mut LocalReads,
        options: RequestOptions,
    ) -> Option<Vec<Answer<Program>>> {
        let limits = self.config.settings.limits();
        let routes = self.group.store.routes();
        let is_own = |program: &Program| {
            routes
                .as_ref()
                .is_none_or(|it| matches!(program.route(), Route::Slot(slot) if it.own.serves(slot)))
        };
        let reads = batch
            .iter()
            .take_while(|it| is_plain_read(*it) && it.check(&limits).is_ok() && is_own(it))
            .count();
        let replica = self.readable()?;
        if reads == 0 {
            return None;
        }
        let seen = *local.seen.get_or_insert_with(|| self.forwarder.newest_shown());
        let point =
            replica.read_point_within(local.staleness, seen, self.read_deadline(options.deadline)).ok()?;
        let mut answers = self.read_at(point, &batch[..reads], options)?;
        answers.pop_if(|last| Redirect::of(last).is_some());
        if answers.is_empty() {
            return None;
        }
        self.local_reads.increment();
        Some(answers)
    }

    /// The replica, if clients may see its state.
    fn readable(&self) -> Option<&Replica<KvMachine>> {
        // `is_stopping` also covers a node whose state hash differs, because such a node has begun
        // to stop.
        if self.group.is_stopping() {
            return None;
        }
        self.group.replica.get().filter(|replica| !replica.is_witness())
    }

    /// Returns an earlier deadline, which leaves time to ask the leader for the values before
    /// `deadline`.
    #[inline]
    pub(crate) fn read_deadline(&self, deadline: Instant) -> Instant {
        let now = time::now();
        now + self.group.leader_timeout().min(deadline.saturating_duration_since(now) / 2)
    }

    pub(crate) fn read_at<T: Operation>(
        &self,
        point: ReadPoint,
        batch: &[T],
        options: RequestOptions,
    ) -> Option<Vec<Answer<T>>> {
        // A stamp of 0 comes from a new leader that has no clock yet.
        (point.stamp > 0).then(|| T::read_applied(&self.group, batch, point.stamp, options))?
    }
}

fn read_counter(metrics: &Registry, kind: &str) -> Arc<Counter> {
    let help = "Batches of reads answered from this node's state: linearizable as a follower, or local.";
    metrics.counter("kv_replica_reads_total", help, &[("kind", kind)])
}
