//! `KvError`: the released form of [`Error`]. It cannot grow, so it has most errors as text.

use bytes::Bytes;
use kv_protocol::command::{DecodeError, Error, Refusal, Response};
use raft_core::core::NodeId;

/// Why a request has no answer. The two kinds must never be mixed up: clients send a refused
/// command again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KvError {
    /// The command was not appended to the log and never will be: sending it again is safe.
    #[error("not executed, safe to retry: {reason}")]
    NotAppended {
        /// Why.
        reason: Refusal,
        /// The leader, as far as this node knows.
        leader: Option<NodeId>,
    },
    /// The command may have been appended, or may still be: it can have taken effect, now or later.
    /// Only a client with a session may send it again.
    #[error("outcome unknown: {reason}")]
    OutcomeUnknown {
        /// What happened, for people.
        reason: String,
    },
    /// The request is not one this node takes; sending it again does not help. Nothing was
    /// appended.
    #[error("{message}")]
    Invalid {
        /// What is wrong with it, for people.
        message: String,
    },
}

impl KvError {
    /// A refusal without a known leader.
    pub fn refused(reason: Refusal) -> KvError {
        KvError::NotAppended { reason, leader: None }
    }
}

impl From<Error> for KvError {
    fn from(error: Error) -> KvError {
        match error {
            Error::NotExecuted { reason, leader } => KvError::NotAppended { reason, leader },
            Error::OutcomeUnknown { reason } => KvError::OutcomeUnknown { reason },
            error => KvError::Invalid { message: error.to_string() },
        }
    }
}

impl From<KvError> for Error {
    fn from(error: KvError) -> Error {
        match error {
            KvError::NotAppended { reason, leader } => Error::NotExecuted { reason, leader },
            KvError::OutcomeUnknown { reason } => Error::OutcomeUnknown { reason },
            KvError::Invalid { message } => Error::from_text(message),
        }
    }
}

/// Converts the errors among some answers, in either direction.
pub fn convert<T, E, F: From<E>>(answers: Vec<Result<T, E>>) -> Vec<Result<T, F>> {
    answers.into_iter().map(|answer| answer.map_err(F::from)).collect()
}

/// The binary form of a batch's answers: version byte, count, answers.
pub fn encode_answers(answers: &[Result<Response, KvError>]) -> Bytes {
    kv_protocol::command::encode_answers(&convert(answers.to_vec()))
}

/// Reads what [`encode_answers`] wrote.
///
/// # Errors
/// The first thing that is not as it would have been written.
pub fn decode_answers(bytes: Bytes) -> Result<Vec<Result<Response, KvError>>, DecodeError> {
    kv_protocol::command::decode_answers(bytes).map(convert)
}
