//! `ErrorLine`: an error as a Redis client gets it.

use std::borrow::Cow;

use kv_protocol::command::{Error, Refusal};

/// An error for a client. Its variant decides what happens to the rest of the client's pipeline:
/// see [`Pipeline::note_line`](super::pipeline::Pipeline::note_line).
#[derive(Clone, Debug)]
pub(super) enum ErrorLine {
    /// The request itself has failed, as with `WRONGTYPE` or `NOPERM`.
    Final(Cow<'static, str>),
    /// The client must send the request to another node.
    Moved(String),
    /// The node cannot serve the request now, so the client may send it again.
    Transient(Cow<'static, str>),
}

impl ErrorLine {
    pub(super) const fn transient(text: &'static str) -> ErrorLine {
        ErrorLine::Transient(Cow::Borrowed(text))
    }

    pub(super) fn is_transient(&self) -> bool {
        matches!(self, ErrorLine::Transient(_))
    }

    /// The code and the message.
    pub(super) fn text(&self) -> &str {
        match self {
            ErrorLine::Final(text) | ErrorLine::Transient(text) => text,
            ErrorLine::Moved(text) => text,
        }
    }
}

impl From<&Error> for ErrorLine {
    fn from(error: &Error) -> ErrorLine {
        let text = error_text(error).into();
        if error.is_transient() { ErrorLine::Transient(text) } else { ErrorLine::Final(text) }
    }
}

impl From<Error> for ErrorLine {
    fn from(error: Error) -> ErrorLine {
        ErrorLine::from(&error)
    }
}

impl From<String> for ErrorLine {
    fn from(text: String) -> ErrorLine {
        ErrorLine::Final(text.into())
    }
}

impl From<&'static str> for ErrorLine {
    fn from(text: &'static str) -> ErrorLine {
        ErrorLine::Final(text.into())
    }
}

/// The error line of a request without an answer.
///
/// The code decides what clients do next. They repeat a command that was answered with
/// `CLUSTERDOWN`, `TRYAGAIN` or `LOADING`, so these stand for commands that were not appended and
/// for nothing else. A command whose fate is unknown gets a code that no client acts upon. The
/// connection replaces the three codes if it is not safe to resend the whole pipeline.
pub(super) fn error_text(error: &Error) -> String {
    match error {
        Error::NotExecuted { reason, .. } => {
            let code = match reason {
                Refusal::Starting => "LOADING",
                Refusal::NoLeader | Refusal::NotLeader | Refusal::LeaderUnreachable | Refusal::Stopping => {
                    "CLUSTERDOWN"
                }
                Refusal::Overloaded
                | Refusal::Transferring
                | Refusal::DeadlineExceeded
                | Refusal::Skipped => "TRYAGAIN",
            };
            format!("{code} {reason}")
        }
        Error::OutcomeUnknown { reason } => format!("UNKNOWN outcome unknown: {reason}"),
        // The limit on memory has a code of its own, as in Redis.
        Error::OutOfMemory { message } => message.clone(),
        Error::Moved { .. } | Error::Migrating { .. } | Error::CrossSlot | Error::Rejected { .. } => {
            format!("ERR {error}")
        }
    }
}
