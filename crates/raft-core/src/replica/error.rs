//! Errors of a replica. Every error of a command says whether the command may have been appended.

use std::io;

use fiber_rpc::{Code, Status};

use crate::core::{ConfigError, Invariant, NodeId, SnapshotMeta};
use crate::snapshot::SnapshotError;
use crate::wal::WalError;

/// Why a replica did not start, or stopped without a request.
#[derive(Debug, thiserror::Error)]
pub enum ReplicaError {
    /// The settings are invalid.
    #[error("invalid replica configuration: {0}")]
    Config(String),
    /// The state in the log does not fit the settings, or contradicts itself.
    #[error(transparent)]
    Core(#[from] ConfigError),
    /// The node must not take part with this directory. The text says what to do.
    #[error("{0}")]
    Refused(String),
    /// The log could not be opened or written.
    #[error(transparent)]
    Wal(#[from] WalError),
    /// A snapshot that is needed could not be read.
    #[error("{0}{advice}", advice = advice(.0))]
    Snapshot(#[from] SnapshotError),
    /// The state machine could not load a snapshot.
    #[error("the state machine refused the snapshot of entry {} (term {}): {source}", meta.last.index, meta.last.term)]
    Restore {
        /// The snapshot.
        meta: SnapshotMeta,
        /// The error of the state machine.
        source: io::Error,
    },
    /// A thread could not be started.
    #[error("cannot start a thread of the replica: {0}")]
    Thread(io::Error),
    /// An invariant of the protocol does not hold. Continuing could lose data.
    #[error("an invariant is broken: {}{}", .0.message, if .0.is_overruled() { OVERRULED } else { "" })]
    Invariant(Invariant),
    /// This part of the replica panicked, or code of the application that it called.
    /// [`ReplicaStatus::stopped`](super::ReplicaStatus::stopped) has the message of the panic.
    #[error("the {0} fiber panicked")]
    Panicked(&'static str),
}

/// Advice for a node whose cluster has gone on without its entries.
const OVERRULED: &str = ". To go on, move this directory away, keep it, and start the node without data";

impl ReplicaError {
    /// Whether the log or the snapshot that it names is damaged or missing.
    pub fn is_damage(&self) -> bool {
        match self {
            ReplicaError::Wal(error) => error.is_corruption(),
            ReplicaError::Snapshot(error) => error.is_damage(),
            _ => false,
        }
    }
}

/// Returns advice about a snapshot that the log names and that is damaged or missing.
fn advice(error: &SnapshotError) -> &'static str {
    match error {
        SnapshotError::Corrupt { .. } | SnapshotError::Missing { .. } => {
            ". The entries before it are not in the log any more. Restore the file. Or move the whole directory of the node \
             away and start it as one that has lost its data; a majority must have theirs"
        }
        _ => "",
    }
}

/// Why a proposal has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Not appended: this node does not lead, or a new leader replaced what it appended.
    #[error("not the leader; {}", leader.map_or("no leader is known".to_owned(), |id| format!("node {id} is")))]
    NotLeader {
        /// The leader, as far as the node knows.
        leader: Option<NodeId>,
    },
    /// Not appended: too many commands wait.
    #[error("too many commands are in flight")]
    Overloaded,
    /// Not appended: a transfer of the leadership is in progress.
    #[error("a leadership transfer to node {to} is in progress")]
    Transferring {
        /// The node that receives it.
        to: NodeId,
    },
    /// Not appended: a command is too large.
    #[error("a command of {bytes} bytes is larger than the limit of {limit}")]
    TooLarge {
        /// The command's size.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// Not appended: the replica has stopped.
    #[error("the replica has stopped")]
    Stopped,
    /// The commands may or may not be applied, now or later, some of them or all.
    #[error("the outcome is unknown: {reason}")]
    OutcomeUnknown {
        /// The reason.
        reason: &'static str,
    },
}

impl ProposeError {
    /// Whether it is certain that no command of the batch will ever be applied, so that it may be
    /// retried.
    pub fn is_not_appended(&self) -> bool {
        !matches!(self, ProposeError::OutcomeUnknown { .. })
    }
}

/// Shows the caller of a handler whether its call is safe to retry. The handler must have had no
/// other effect.
impl From<ProposeError> for Status {
    fn from(error: ProposeError) -> Status {
        let message = error.to_string();
        match error {
            ProposeError::NotLeader { .. } | ProposeError::Transferring { .. } | ProposeError::Stopped => {
                Status::not_executed(Code::Unavailable, message)
            }
            ProposeError::Overloaded => Status::not_executed(Code::Overloaded, message),
            ProposeError::TooLarge { .. } => Status::not_executed(Code::InvalidArgument, message),
            ProposeError::OutcomeUnknown { .. } => Status::new(Code::Unavailable, message),
        }
    }
}

/// Why a read was not confirmed. A read may always be retried.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// This node does not lead.
    #[error("not the leader; {}", leader.map_or("no leader is known".to_owned(), |id| format!("node {id} is")))]
    NotLeader {
        /// The leader, as far as the node knows.
        leader: Option<NodeId>,
    },
    /// Too many reads wait.
    #[error("too many reads are waiting")]
    Overloaded,
    /// No majority answered in time, or the state machine is behind.
    #[error("the read was not confirmed in time")]
    TimedOut,
    /// The replica has stopped.
    #[error("the replica has stopped")]
    Stopped,
}

/// Shows the caller of a handler that its call is safe to retry. The handler must have had no
/// effect before the read.
impl From<ReadError> for Status {
    fn from(error: ReadError) -> Status {
        let code = match error {
            ReadError::NotLeader { .. } | ReadError::TimedOut | ReadError::Stopped => Code::Unavailable,
            ReadError::Overloaded => Code::Overloaded,
        };
        Status::not_executed(code, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_read_is_a_status_that_is_safe_to_retry() {
        for (error, code) in [
            (ReadError::NotLeader { leader: Some(NodeId(2)) }, Code::Unavailable),
            (ReadError::Overloaded, Code::Overloaded),
            (ReadError::TimedOut, Code::Unavailable),
            (ReadError::Stopped, Code::Unavailable),
        ] {
            assert_eq!(Status::from(error.clone()), Status::not_executed(code, error.to_string()));
        }
    }
}
