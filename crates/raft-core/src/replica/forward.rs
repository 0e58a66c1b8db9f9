//! Commands and reads on a node that does not lead.
//!
//! ```text
//!   follower                                    leader
//!   keeps the results of what it applies
//!   Forwarded { commands } ───────────────────► propose, or read_barrier without commands
//!                          ◄─────────────────── the index of the first command, or the read index
//!   waits until it has applied that far,
//!   and takes the results of these entries
//! ```
//!
//! Results are not sent: every node computes the same ones (thesis §6.4 for the reads). A
//! read is forwarded only if the leader gives no [read point](Replica::read_point).

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::sync::channel::SendTimeoutError;
use fiber_runtime::time;

use crate::core::{Index, NodeId};

use super::apply::ApplyJob;
use super::error::{ProposeError, ReadError};
use super::event::{ProposalReply, ReplicaEvent};
use super::handle::{Replica, await_results};
use super::leader::{Failed, ForwardError, Route, until_executed};
use super::results::Claim;
use super::state_machine::StateMachine;
use super::transport::Forwarded;

/// The number of election timeouts and round trips after which an unanswered read goes to the next
/// leader.
const READ_TIMEOUT_FACTOR: u32 = 4;

type Proposed<O> = Result<(Index, Vec<O>), Failed<ProposeError>>;

impl<S: StateMachine> Replica<S> {
    /// Returns a handle whose [`propose`](Replica::propose) and
    /// [`read_barrier`](Replica::read_barrier) work on any node that has the state. They wait for
    /// a leader until their deadline, and forward to it. Commands are sent again only if they were
    /// certainly not appended. A witness has no state to answer from, so it returns `NotLeader`.
    ///
    /// Clones of the result forward, too; other handles of the node do not. A leader accepts
    /// forwarded requests only if its [`RaftService`](super::RaftService) has such a handle. If it
    /// has none, or if the [`Transport`](super::Transport) cannot forward, the error is
    /// `NotLeader`.
    ///
    /// A follower may have applied more than its leader. So combine reads on followers with
    /// [`Replica::lease_barrier`], and not with [`Replica::has_lease`] alone.
    #[must_use = "only the returned handle forwards"]
    pub fn with_forwarding(self) -> Replica<S> {
        Replica { forwards: true, ..self }
    }

    /// Executes the request of another node, and returns the answer for
    /// [`Transport::forward`](super::Transport::forward). Blocks the calling fiber only.
    ///
    /// # Errors
    /// Why there is no result. The request is not forwarded again.
    pub fn deliver_forwarded(&self, request: Forwarded, deadline: Instant) -> Result<Index, ForwardError> {
        if !self.forwards {
            return Err(ForwardError::Unsupported);
        }
        if request.commands.is_empty() {
            return self.read_here(deadline).map_err(|error| match error {
                ReadError::NotLeader { .. } | ReadError::Stopped => ForwardError::Unreachable,
                ReadError::Overloaded => ForwardError::Overloaded,
                ReadError::TimedOut => ForwardError::TimedOut,
            });
        }
        self.propose_here(request.commands, deadline).map(|(first, _)| first).map_err(|error| match error {
            ProposeError::NotLeader { .. } | ProposeError::Transferring { .. } | ProposeError::Stopped => {
                ForwardError::Unreachable
            }
            ProposeError::Overloaded => ForwardError::Overloaded,
            ProposeError::TooLarge { bytes, limit } => ForwardError::TooLarge { bytes, limit },
            ProposeError::OutcomeUnknown { reason } => ForwardError::OutcomeUnknown(reason.to_owned()),
        })
    }

    pub(super) fn propose_anywhere(
        &self,
        commands: &[Bytes],
        deadline: Instant,
    ) -> Result<(Index, Vec<S::Output>), ProposeError> {
        until_executed(deadline, Duration::MAX, || match Route::new(self.id(), self.standing()) {
            _ if self.shared.is_stopping() => Err(Failed::Final(ProposeError::Stopped)),
            Route::Here(_) => self.propose_here(commands.to_vec(), deadline).map_err(|error| match error {
                ProposeError::NotLeader { .. } | ProposeError::Transferring { .. } => Failed::Retry(error),
                error => Failed::Final(error),
            }),
            Route::There(leader) => self.propose_at(leader, commands, deadline),
            Route::Nowhere => Err(Failed::Retry(ProposeError::NotLeader { leader: None })),
        })
    }

    fn propose_at(&self, leader: NodeId, commands: &[Bytes], deadline: Instant) -> Proposed<S::Output> {
        let not_leader = ProposeError::NotLeader { leader: Some(leader) };
        if self.shared.apply_hangs() {
            // The results come from the own state machine, so the outcome would be unknown.
            return Err(Failed::Retry(not_leader));
        }
        let admission = Arc::new(self.admit(commands).map_err(Failed::Final)?);
        // The entries may be applied here before the leader's answer arrives. They reach the apply
        // fiber through the same queue, after this job.
        let keep = ApplyJob::KeepResults(Arc::downgrade(&admission));
        self.events.send_until(ReplicaEvent::Apply(keep), deadline).map_err(|error| match error {
            SendTimeoutError::Timeout(_) => Failed::Final(ProposeError::Overloaded),
            SendTimeoutError::Closed(_) => Failed::Final(ProposeError::Stopped),
        })?;
        let request = Forwarded { from: self.id(), to: leader, commands: commands.to_vec() };
        let first = self.forward(request, deadline).map_err(|error| match error {
            ForwardError::Unreachable | ForwardError::TimedOut => Failed::Retry(not_leader),
            ForwardError::Unsupported => Failed::Final(not_leader),
            ForwardError::Overloaded => Failed::Final(ProposeError::Overloaded),
            ForwardError::TooLarge { bytes, limit } => Failed::Final(ProposeError::TooLarge { bytes, limit }),
            ForwardError::OutcomeUnknown(cause) => {
                tracing::debug!(%leader, cause, "a forwarded proposal has no result");
                Failed::Final(ProposeError::OutcomeUnknown { reason: "the leader did not confirm it" })
            }
        })?;
        let (reply, client) = ProposalReply::new(None);
        let claim = Claim { indices: first..first.saturating_add(commands.len() as u64), reply };
        // If it is not queued, the dropped reply makes the outcome unknown.
        drop(self.events.send_until(ReplicaEvent::Apply(ApplyJob::Claim(claim)), deadline));
        await_results(&client, deadline).map_err(Failed::Final)
    }

    fn forward(&self, request: Forwarded, deadline: Instant) -> Result<Index, ForwardError> {
        self.shared.stop_on_panic("forward", || self.transport.forward(request, deadline))
    }

    pub(super) fn read_anywhere(&self, deadline: Instant) -> Result<Index, ReadError> {
        until_executed(deadline, Duration::MAX, || match Route::new(self.id(), self.standing()) {
            _ if self.shared.is_stopping() => Err(Failed::Final(ReadError::Stopped)),
            Route::Here(_) => self.read_here(deadline).map_err(|error| match error {
                ReadError::NotLeader { .. } => Failed::Retry(error),
                error => Failed::Final(error),
            }),
            Route::There(leader) => self.read_at(leader, deadline),
            Route::Nowhere => Err(Failed::Retry(ReadError::NotLeader { leader: None })),
        })
    }

    fn read_at(&self, leader: NodeId, deadline: Instant) -> Result<Index, Failed<ReadError>> {
        match self.read_point(deadline) {
            // The leader or the transport may have no read points.
            Err(ReadError::NotLeader { leader: known }) if known == Some(leader) => {}
            Err(error @ ReadError::NotLeader { .. }) => return Err(Failed::Retry(error)),
            result => return result.map(|point| point.index).map_err(Failed::Final),
        }
        let election_timeout = self.config.tick * self.config.core.election_ticks;
        let timeout = (election_timeout + self.longest_round_trip()) * READ_TIMEOUT_FACTOR;
        let request = Forwarded { from: self.id(), to: leader, commands: Vec::new() };
        let answer = self.forward(request, deadline.min(time::now() + timeout));
        let index = answer.map_err(|error| match error {
            ForwardError::Unsupported => Failed::Final(ReadError::NotLeader { leader: Some(leader) }),
            ForwardError::Overloaded => Failed::Final(ReadError::Overloaded),
            _ => Failed::Retry(ReadError::TimedOut),
        })?;
        self.wait_applied(index, deadline).map(|()| index).map_err(Failed::Final)
    }
}
