//! Reads at any node, from its own state.
//!
//! A *read point* is an index that covers every command that was acknowledged before the point was
//! asked for. A node that has applied it may answer a read.
//!
//! ```text
//!   readers ── read_point ──► owner fiber: `Points` ── `ReadMessage` ──► leader, other voters
//!      │                           │ a point that is applied
//!      └── read_point_within ──► `Freshness`
//! ```
//!
//! `rounds` gathers the readers, `question` has the messages and the rule that decides them,
//! `points` the part of the owner fiber, and `freshness` the newest point for reads that accept an
//! older state.
//!
//! A follower that asks for a read point counts the majority itself. A read then takes one round
//! trip instead of two, except during a membership change.

mod freshness;
mod points;
mod question;
mod rounds;

use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_runtime::sync::Spin;
use fiber_runtime::sync::channel::SendTimeoutError;
use fiber_runtime::time;

use crate::core::Index;

use super::apply::ApplyJob;
use super::error::ReadError;
use super::event::ReplicaEvent;
use super::handle::Replica;
use super::state_machine::StateMachine;

pub(super) use freshness::Freshness;
pub(super) use points::Points;
pub use question::ReadMessage;
pub(super) use question::{Proof, ReadBody};
pub(super) use rounds::{NextRound, Reply, Round};

/// A position of the log at which the local state may be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReadPoint {
    /// This node has applied all entries up to here. They include every command that was
    /// acknowledged, or seen by a read, before `asked`.
    pub index: Index,
    /// The number that the leader took when it named the index, see [`Replica::set_read_stamp`].
    pub stamp: u64,
    /// When this node asked for the point, by [`time::now`].
    pub asked: Instant,
}

/// The readers that the owner has not taken yet.
pub(super) struct NextRounds {
    pub(super) barrier: NextRound<Index>,
    point: NextRound<ReadPoint>,
    /// The readers that accept the leader's lease in place of a majority.
    leased_point: NextRound<ReadPoint>,
}

impl NextRounds {
    pub(super) fn new() -> NextRounds {
        NextRounds { barrier: NextRound::new(), point: NextRound::new(), leased_point: NextRound::new() }
    }

    pub(super) fn readers(&self) -> usize {
        self.barrier.readers() + self.point.readers() + self.leased_point.readers()
    }

    /// Refuses all readers from now on.
    pub(super) fn stop(&self) {
        self.barrier.stop();
        self.point.stop();
        self.leased_point.stop();
    }
}

/// The application's source of [`ReadPoint::stamp`].
pub(super) struct Stamp(Spin<Arc<dyn Fn() -> u64 + Send + Sync>>);

impl Stamp {
    pub(super) fn new() -> Stamp {
        Stamp(Spin::new(Arc::new(|| 0)))
    }

    fn take(&self) -> u64 {
        self.0.lock(|stamp| Arc::clone(stamp))()
    }
}

impl<S: StateMachine> Replica<S> {
    /// Waits until the local state machine may be read, on any node: its state then includes every
    /// command that was acknowledged anywhere before this call. It takes one round trip, and
    /// readers that wait at the same time share it. The leader sends an index and no values.
    ///
    /// A follower may have applied more than its leader. So if followers answer reads, the leader
    /// must use [`Replica::lease_barrier`] and not [`Replica::has_lease`] alone.
    ///
    /// # Errors
    /// [`ReadError::NotLeader`] without delay if this node cannot ask: it knows no leader, cannot
    /// reach it, or the leader's release or the [`Transport`](super::Transport) has no read points.
    /// Send the read to the named leader then, or retry. A read may always be retried.
    pub fn read_point(&self, deadline: Instant) -> Result<ReadPoint, ReadError> {
        let point = self.ask_point(false, deadline)?;
        self.wait_applied(point.index, deadline).map(|()| point)
    }

    /// As [`Replica::read_point`], but relies on the leader's lease while it has one. Then the
    /// leader asks no other node, and a follower waits for the leader only. This depends on clocks,
    /// see [`Replica::has_lease`].
    ///
    /// # Errors
    /// As [`Replica::read_point`].
    pub fn read_point_by_lease(&self, deadline: Instant) -> Result<ReadPoint, ReadError> {
        let asked = time::now();
        let point = match self.leased_index() {
            Some(index) => {
                let stamp = self.shared.stop_on_panic("read", || self.shared.stamp.take());
                ReadPoint { index, stamp, asked }
            }
            None => self.ask_point(true, deadline)?,
        };
        self.wait_applied(point.index, deadline).map(|()| point)
    }

    /// As [`Replica::read_barrier`], but without a message while this node has a lease. It then
    /// only waits until it has applied what is committed, which a follower may have shown already.
    ///
    /// # Errors
    /// As [`Replica::read_barrier`].
    pub fn lease_barrier(&self, deadline: Instant) -> Result<Index, ReadError> {
        match self.leased_index() {
            Some(index) => self.wait_applied(index, deadline).map(|()| index),
            None => self.read_barrier(deadline),
        }
    }

    /// Waits until the local state includes the entry `at_least`, and every command that was
    /// acknowledged `staleness` or longer before this call, by the monotonic clock of this node.
    ///
    /// It returns at once if this node has applied both `at_least` and a read point that is young
    /// enough. While such calls come at least once a second, the node renews its point in the
    /// background, so they do not wait if `staleness` is above two round trips. It stops two
    /// seconds after the last call.
    ///
    /// A client sees its own writes, and never an older state than before, if `at_least` is the
    /// highest index that it has written or read.
    ///
    /// # Errors
    /// As [`Replica::read_point`].
    pub fn read_point_within(
        &self,
        staleness: Duration,
        at_least: Index,
        deadline: Instant,
    ) -> Result<ReadPoint, ReadError> {
        self.refuse_read_without_state()?;
        self.refuse_distrusted_read()?;
        let (freshness, now) = (&self.shared.freshness, time::now());
        if freshness.demand(staleness) {
            self.shared.nudge();
        }
        let point = match freshness.newest() {
            Some(point) if now.saturating_duration_since(point.asked) < staleness => point,
            _ => self.read_point(deadline)?,
        };
        if at_least > point.index {
            self.wait_applied(at_least, deadline)?;
        }
        Ok(ReadPoint { index: point.index.max(at_least), ..point })
    }

    /// Sets the source of [`ReadPoint::stamp`], such as a clock. The leader calls it after it has
    /// chosen the index of a point. It must be cheap and must not block. Without one, stamps are 0.
    /// The replica keeps the function, so it should not own a handle of the replica.
    pub fn set_read_stamp(&self, stamp: impl Fn() -> u64 + Send + Sync + 'static) {
        let stamp: Arc<dyn Fn() -> u64 + Send + Sync> = Arc::new(stamp);
        drop(self.shared.stamp.0.lock(|present| std::mem::replace(present, stamp)));
    }

    /// Receives a message of [`Transport::send_read`](super::Transport::send_read). Never blocks:
    /// if too many events are queued the message is dropped, as a network may do.
    pub fn deliver_read(&self, message: ReadMessage) {
        let _ = self.events.try_send(ReplicaEvent::ReadMessage(message));
    }

    /// Returns a read point that this node may not have applied yet.
    pub(crate) fn ask_point(&self, trusts_lease: bool, deadline: Instant) -> Result<ReadPoint, ReadError> {
        self.refuse_read_without_state()?;
        self.refuse_distrusted_read()?;
        let _span = self.span("raft read");
        let rounds = &self.shared.next_rounds;
        self.await_round(if trusts_lease { &rounds.leased_point } else { &rounds.point }, deadline)
    }

    /// Joins a round, and waits for its result.
    pub(super) fn await_round<T: Clone>(
        &self,
        next: &NextRound<T>,
        deadline: Instant,
    ) -> Result<T, ReadError> {
        // If the queue is full, the owner runs again anyway.
        let reader = next.join(|| drop(self.events.try_send(ReplicaEvent::Read)))?;
        reader.wait(deadline)
    }

    /// Waits until this node has applied `index`.
    pub(super) fn wait_applied(&self, index: Index, deadline: Instant) -> Result<(), ReadError> {
        if index <= self.shared.applied() {
            return Ok(());
        }
        let reply = Reply::new();
        let reader = reply.reader();
        match self.events.send_until(ReplicaEvent::Apply(ApplyJob::Read { index, reply }), deadline) {
            Ok(()) => reader.wait(deadline).map(drop),
            Err(SendTimeoutError::Timeout(_)) => Err(ReadError::Overloaded),
            Err(SendTimeoutError::Closed(_)) => Err(ReadError::Stopped),
        }
    }

    /// The commit index, if this node has a lease.
    fn leased_index(&self) -> Option<Index> {
        self.has_lease().then(|| self.shared.commit_index())
    }
}
