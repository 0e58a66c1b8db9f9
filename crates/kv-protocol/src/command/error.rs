//! `Error`: why a request has no answer. It is the one error between a connection and the store.

use std::fmt;

use raft_core::core::NodeId;

/// The number of a shard. It is never used again.
pub type ShardId = u16;

/// The error for `Route::Refused`. Client libraries know it, because Redis sends the same.
pub const CROSS_SLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";

/// Why a request has no answer. Only after [`Error::OutcomeUnknown`] may it have had an effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The request was not executed and never will be, so a retry is safe.
    #[error("not executed, safe to retry: {reason}")]
    NotExecuted { reason: Refusal, leader: Option<NodeId> },
    /// The request may take effect, now or later. Only a client with a session may retry it.
    #[error("outcome unknown: {reason}")]
    OutcomeUnknown { reason: String },
    /// Another shard owns the slot.
    #[error("the cluster is sharded: slot {slot} is in shard {shard}")]
    Moved { slot: u16, shard: ShardId },
    /// The slot is frozen, and the same shard is to be asked again.
    #[error("the cluster is sharded: slot {slot} is moving")]
    Migrating { slot: u16 },
    /// The keys have several slots.
    #[error("{CROSS_SLOT}")]
    CrossSlot,
    /// The message begins with the code `OOM`.
    #[error("{message}")]
    OutOfMemory { message: String },
    /// The node does not take the request, and a retry does not help.
    #[error("{message}")]
    Rejected { message: String },
}

/// Why a command was not appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// No leader is known, and none appeared in time.
    #[error("no leader")]
    NoLeader,
    /// Another node leads, and this one does not forward.
    #[error("not the leader")]
    NotLeader,
    /// The leader is known but cannot be reached from here.
    #[error("leader unreachable")]
    LeaderUnreachable,
    /// Too much is queued: slow down and try again.
    #[error("overloaded")]
    Overloaded,
    /// The leadership is being transferred.
    #[error("leadership transfer in progress")]
    Transferring,
    /// The node has not recovered its state yet.
    #[error("node is starting")]
    Starting,
    /// The node is shutting down.
    #[error("node is stopping")]
    Stopping,
    /// The deadline passed before the command was submitted.
    #[error("deadline exceeded")]
    DeadlineExceeded,
    /// An earlier request of the same batch failed, so this one was not started.
    #[error("an earlier request of the batch failed")]
    Skipped,
}

/// [`Error::Moved`] or [`Error::Migrating`]: the command has changed nothing, and no later one of
/// its batch was started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Redirect {
    pub slot: u16,
    /// `None` while the slot is frozen.
    pub owner: Option<ShardId>,
}

impl Error {
    /// A refusal without a known leader.
    pub fn refused(reason: Refusal) -> Error {
        Error::NotExecuted { reason, leader: None }
    }

    /// Converts the error reply of a command.
    pub fn from_reply(text: &str) -> Error {
        Error::from_code(text.trim_start_matches("ERR ").to_owned())
    }

    /// Reads an error that is not [transient](Error::is_transient) from its text. The protocol
    /// between nodes and the released API have only the text of these errors.
    pub fn from_text(message: String) -> Error {
        let redirect = || {
            let (slot, state) = message.strip_prefix("the cluster is sharded: slot ")?.split_once(" is ")?;
            let owner = state.strip_prefix("in shard ").and_then(|shard| shard.parse().ok());
            Some(Redirect { slot: slot.parse().ok()?, owner }.error())
        };
        redirect().unwrap_or_else(|| Error::from_code(message))
    }

    fn from_code(message: String) -> Error {
        if message == CROSS_SLOT {
            Error::CrossSlot
        } else if message.starts_with("OOM ") {
            Error::OutOfMemory { message }
        } else {
            Error::Rejected { message }
        }
    }

    /// Whether the cluster has failed to answer. The other errors are its answers to the request.
    pub fn is_transient(&self) -> bool {
        matches!(self, Error::NotExecuted { .. } | Error::OutcomeUnknown { .. })
    }

    /// Whether the operation may be sent again, so that none of its batch may overtake it.
    pub fn is_retried(&self) -> bool {
        matches!(self, Error::NotExecuted { .. } | Error::Moved { .. } | Error::Migrating { .. })
    }
}

impl Redirect {
    pub fn of<T>(answer: &Result<T, Error>) -> Option<Redirect> {
        Redirect::of_error(answer.as_ref().err()?)
    }

    pub fn of_error(error: &Error) -> Option<Redirect> {
        match *error {
            Error::Moved { slot, shard } => Some(Redirect { slot, owner: Some(shard) }),
            Error::Migrating { slot } => Some(Redirect { slot, owner: None }),
            _ => None,
        }
    }

    pub fn error(self) -> Error {
        match self.owner {
            Some(shard) => Error::Moved { slot: self.slot, shard },
            None => Error::Migrating { slot: self.slot },
        }
    }
}

impl fmt::Display for Redirect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.error().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_travel_as_the_texts_that_released_nodes_read() {
        for (error, text) in [
            (Error::Moved { slot: 7, shard: 2 }, "the cluster is sharded: slot 7 is in shard 2"),
            (Error::Migrating { slot: 7 }, "the cluster is sharded: slot 7 is moving"),
            (Error::CrossSlot, "CROSSSLOT Keys in request don't hash to the same slot"),
            (Error::OutOfMemory { message: "OOM full".to_owned() }, "OOM full"),
            (Error::Rejected { message: "OOMPH".to_owned() }, "OOMPH"),
        ] {
            assert_eq!(error.to_string(), text);
            assert_eq!(Error::from_text(text.to_owned()), error);
        }
    }

    #[test]
    fn the_reply_of_a_command_is_never_a_redirect() {
        let error = Error::from_reply("ERR the cluster is sharded: slot 7 is moving");
        assert!(matches!(error, Error::Rejected { .. }), "{error:?}");
    }
}
