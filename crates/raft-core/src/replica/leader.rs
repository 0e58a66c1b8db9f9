//! The way of a request to the leader: where it goes, how long it waits for an election, and which
//! failures allow a retry.
//!
//! [`Replica::with_forwarding`](super::Replica::with_forwarding) uses it for commands and reads. A
//! service that forwards whole requests of its own uses the same three parts:
//!
//! | question | answer |
//! |---|---|
//! | Where does the request go? | [`Route`] |
//! | May it be sent again after a failed call? | [`ForwardError`] |
//! | When, and for how long? | [`until_executed`] |

use std::time::{Duration, Instant};

use fiber_rpc::{CallError, Code, NotSent};
use fiber_runtime::time;

use crate::core::{NodeId, Role, Term};

/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(5);

/// An attempt that took longer than this waited for an answer.
const LONG_ATTEMPT: Duration = Duration::from_millis(100);

/// The node that must execute a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// This node, which leads in this term.
    Here(Term),
    /// Another node.
    There(NodeId),
    /// No leader is known.
    Nowhere,
}

impl Route {
    /// Returns the route from node `id`, given its [`standing`](super::Replica::standing).
    pub fn new(id: NodeId, (role, term, leader): (Role, Term, Option<NodeId>)) -> Route {
        match (role, leader) {
            (Role::Leader, _) => Route::Here(term),
            (_, Some(leader)) if leader != id => Route::There(leader),
            _ => Route::Nowhere,
        }
    }
}

/// Why a request that was forwarded has no result. Only after [`ForwardError::OutcomeUnknown`] may
/// it have been executed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ForwardError {
    /// The node was not reached, or does not lead.
    #[error("the leader was not reached")]
    Unreachable,
    /// The node is at a limit.
    #[error("the leader is overloaded")]
    Overloaded,
    /// The deadline passed before the node began.
    #[error("the request timed out before the leader began it")]
    TimedOut,
    /// The request does not fit into a frame, or exceeds a limit of the node.
    #[error("a request of {bytes} bytes is larger than the limit of {limit}")]
    TooLarge {
        /// The command's size.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// The transport or the node does not know such requests, or does not accept them.
    #[error("the leader takes no such request")]
    Unsupported,
    /// The request may be executed now, later or never. Only a read is safe to retry.
    #[error("{0}")]
    OutcomeUnknown(String),
}

impl From<&CallError> for ForwardError {
    fn from(error: &CallError) -> ForwardError {
        if let CallError::NotSent { reason: NotSent::TooLarge { size, limit }, .. } = *error {
            return ForwardError::TooLarge { bytes: size, limit };
        }
        match error.status().map(fiber_rpc::Status::code) {
            Some(Code::UnknownService | Code::UnknownMethod) => ForwardError::Unsupported,
            _ if !error.is_not_executed() => ForwardError::OutcomeUnknown(error.to_string()),
            Some(Code::Overloaded) => ForwardError::Overloaded,
            Some(Code::DeadlineExceeded) => ForwardError::TimedOut,
            _ => ForwardError::Unreachable,
        }
    }
}

/// The error of one attempt of [`until_executed`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failed<E> {
    /// The request was not executed, and another leader may take it.
    Retry(E),
    /// The request may have been executed, or would fail again.
    Final(E),
}

/// Calls `attempt` until it succeeds or fails finally. Gives up at `deadline`, or when it has
/// waited for a leader for `leader_timeout`. Time that an attempt waits for an answer is not time
/// without a leader, so the timeout begins again after it.
///
/// # Errors
/// The error of the last attempt.
pub fn until_executed<T, E>(
    deadline: Instant,
    leader_timeout: Duration,
    mut attempt: impl FnMut() -> Result<T, Failed<E>>,
) -> Result<T, E> {
    let mut waits_since = time::now();
    let mut began = waits_since;
    loop {
        let error = match attempt() {
            Ok(result) => return Ok(result),
            Err(Failed::Final(error)) => return Err(error),
            Err(Failed::Retry(error)) => error,
        };
        let now = time::now();
        if now.saturating_duration_since(began) > LONG_ATTEMPT {
            waits_since = now;
        }
        let next = now + PAUSE;
        if next >= deadline || next.saturating_duration_since(waits_since) >= leader_timeout {
            return Err(error);
        }
        time::sleep(PAUSE);
        began = time::now();
    }
}
