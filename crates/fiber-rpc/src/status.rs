//! The status of a call that failed on the server.

use std::borrow::Cow;
use std::fmt;

use crate::frame::Header;
use crate::metadata::MetadataEntry;

/// Longest status message that goes on the wire, in bytes; the rest is cut off.
pub const MAX_STATUS_MESSAGE_BYTES: usize = 1024;

/// Name of the metadata entry that carries [`Status::leader`].
const LEADER: &str = "leader";

/// Longest address of a leader that goes on the wire, in bytes; a longer one is left out.
const MAX_LEADER_BYTES: usize = 512;

/// Why a call failed on the server, as a number on the wire.
///
/// The numbers are part of the protocol: new ones may be added, existing ones never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Code {
    /// The call succeeded.
    Ok,
    /// The server has no service of that name.
    UnknownService,
    /// The service has no method of that name.
    UnknownMethod,
    /// The arguments cannot be decoded, are too large, or make no sense.
    InvalidArgument,
    /// The call's deadline had passed before the server started it.
    DeadlineExceeded,
    /// A limit of the server was reached; the call was not started.
    Overloaded,
    /// The server is stopping, or the service cannot work now.
    Unavailable,
    /// The service failed in an unexpected way, for example by a panic.
    Internal,
    /// The service's own error; the message is for its client.
    Application,
    /// The caller cancelled the call.
    Cancelled,
    /// The caller is not authenticated.
    Unauthenticated,
    /// The caller may not do this.
    PermissionDenied,
    /// The two sides speak no common version of the protocol.
    Incompatible,
    /// The thing that the call names does not exist.
    NotFound,
    /// The thing that the call would create exists.
    AlreadyExists,
    /// The state of the service does not allow the call. A retry alone does not help.
    FailedPrecondition,
    /// The call has lost a conflict, as a transaction may. Its caller may start over.
    Aborted,
    /// The call reaches beyond the present end of something, such as a file.
    OutOfRange,
    /// Data is lost or damaged.
    DataLoss,
}

impl Code {
    /// The code's number in the frame header.
    pub const fn to_wire(self) -> u32 {
        match self {
            Code::Ok => 0,
            Code::UnknownService => 1,
            Code::UnknownMethod => 2,
            Code::InvalidArgument => 3,
            Code::DeadlineExceeded => 4,
            Code::Overloaded => 5,
            Code::Unavailable => 6,
            Code::Internal => 7,
            Code::Application => 8,
            Code::Cancelled => 9,
            Code::Unauthenticated => 10,
            Code::PermissionDenied => 11,
            Code::Incompatible => 12,
            Code::NotFound => 13,
            Code::AlreadyExists => 14,
            Code::FailedPrecondition => 15,
            Code::Aborted => 16,
            Code::OutOfRange => 17,
            Code::DataLoss => 18,
        }
    }

    /// The code of a number; a number from a newer peer is [`Code::Internal`].
    pub const fn from_wire(number: u32) -> Code {
        match number {
            0 => Code::Ok,
            1 => Code::UnknownService,
            2 => Code::UnknownMethod,
            3 => Code::InvalidArgument,
            4 => Code::DeadlineExceeded,
            5 => Code::Overloaded,
            6 => Code::Unavailable,
            8 => Code::Application,
            9 => Code::Cancelled,
            10 => Code::Unauthenticated,
            11 => Code::PermissionDenied,
            12 => Code::Incompatible,
            13 => Code::NotFound,
            14 => Code::AlreadyExists,
            15 => Code::FailedPrecondition,
            16 => Code::Aborted,
            17 => Code::OutOfRange,
            18 => Code::DataLoss,
            _ => Code::Internal,
        }
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Code::Ok => "ok",
            Code::UnknownService => "unknown service",
            Code::UnknownMethod => "unknown method",
            Code::InvalidArgument => "invalid argument",
            Code::DeadlineExceeded => "deadline exceeded",
            Code::Overloaded => "overloaded",
            Code::Unavailable => "unavailable",
            Code::Internal => "internal error",
            Code::Application => "application error",
            Code::Cancelled => "cancelled",
            Code::Unauthenticated => "unauthenticated",
            Code::PermissionDenied => "permission denied",
            Code::Incompatible => "incompatible peer",
            Code::NotFound => "not found",
            Code::AlreadyExists => "already exists",
            Code::FailedPrecondition => "failed precondition",
            Code::Aborted => "aborted",
            Code::OutOfRange => "out of range",
            Code::DataLoss => "data loss",
        })
    }
}

/// A failed call as the server reports it: a [`Code`] and a readable message.
#[derive(Clone, Debug, Eq, thiserror::Error)]
#[error("{code}: {message}")]
pub struct Status {
    code: Code,
    message: Cow<'static, str>,
    execution: Execution,
    leader: Option<Box<str>>,
}

/// What a status says about the effect of its call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Execution {
    Possible,
    /// There was none, says a server. A service that returns such a status has it from a call of
    /// its own, so it says nothing about the call that the service serves.
    Refused,
    /// There was none, says the service that returns this status.
    Declined,
}

/// A status equals the one that its caller receives.
impl PartialEq for Status {
    fn eq(&self, other: &Status) -> bool {
        (self.code, self.message(), self.is_not_started(), self.leader())
            == (other.code, other.message(), other.is_not_started(), other.leader())
    }
}

impl Status {
    /// Makes a status of any code but [`Code::Ok`].
    ///
    /// # Panics
    /// If `code` is [`Code::Ok`]: a success is an `Ok(..)`, not a status.
    pub fn new(code: Code, message: impl Into<Cow<'static, str>>) -> Status {
        assert_ne!(code, Code::Ok, "a Status describes a failure; success is Ok(..)");
        Status { code, message: message.into(), execution: Execution::Possible, leader: None }
    }

    /// Makes the server's refusal of a call that its service never saw.
    pub(crate) fn refusal(code: Code, message: impl Into<Cow<'static, str>>) -> Status {
        Status { execution: Execution::Refused, ..Status::new(code, message) }
    }

    /// Makes the status with which a service promises that the call had no effect and never will.
    /// The caller sees [`CallError::is_not_executed`](crate::CallError::is_not_executed), and may
    /// send the call again even if it is not idempotent. [`Retry`](crate::Retry) does so for
    /// [`Code::Unavailable`] and [`Code::Overloaded`].
    ///
    /// ```
    /// use fiber_rpc::{CallError, Code, Status};
    ///
    /// let status = Status::not_executed(Code::Unavailable, "not the leader").with_leader("db2.example:7000");
    /// assert_eq!(status.leader(), Some("db2.example:7000"));
    /// assert!(CallError::Remote(status).is_not_executed());
    /// ```
    ///
    /// # Panics
    /// As [`Status::new`].
    pub fn not_executed(code: Code, message: impl Into<Cow<'static, str>>) -> Status {
        Status { execution: Execution::Declined, ..Status::new(code, message) }
    }

    /// Names the server that the caller should ask instead, as `host:port`.
    #[must_use]
    pub fn with_leader(self, address: impl fmt::Display) -> Status {
        Status { leader: Some(address.to_string().into()), ..self }
    }

    /// The server that the caller should ask instead, if the service named one. Parse it as a
    /// [`Target`](crate::Target).
    pub fn leader(&self) -> Option<&str> {
        self.leader.as_deref()
    }

    /// Makes a status with the service's own error.
    pub fn application(message: impl Into<Cow<'static, str>>) -> Status {
        Status::new(Code::Application, message)
    }

    /// Makes the status for arguments that the service refuses.
    pub fn invalid_argument(message: impl Into<Cow<'static, str>>) -> Status {
        Status::new(Code::InvalidArgument, message)
    }

    /// Makes the status for a method that the service does not have;
    /// [`Service::call`](crate::Service::call) returns it.
    pub fn unknown_method(service: &str, method: &str) -> Status {
        Status::new(Code::UnknownMethod, format!("service {service} has no method {method}"))
    }

    /// Marks a status as one that a service has returned. Only the service's own promise that it
    /// did nothing stays.
    pub(crate) fn started(self) -> Status {
        match self.execution {
            Execution::Refused => Status { execution: Execution::Possible, leader: None, ..self },
            Execution::Possible | Execution::Declined => self,
        }
    }

    /// Makes the status for a service that the server does not have.
    pub(crate) fn unknown_service(service: &str) -> Status {
        Status::refusal(Code::UnknownService, format!("no service {service} here"))
    }

    /// Makes the status of a call that its caller cancelled.
    pub(crate) fn cancelled() -> Status {
        Status::new(Code::Cancelled, "the caller cancelled the call")
    }

    /// Why the call failed.
    pub fn code(&self) -> Code {
        self.code
    }

    /// The readable message.
    pub fn message(&self) -> &str {
        &self.message
    }

    /// Whether the server refused the call before its service saw it: at a limit, while stopping,
    /// after the deadline, or because it does not have the service. Also true if the service
    /// answered with [`Status::not_executed`]. Such a call was certainly not executed.
    pub fn is_not_started(&self) -> bool {
        self.execution != Execution::Possible
    }

    /// Whether this is the refusal of a server that goes away, so that the next one may be asked.
    pub(crate) fn is_turned_away(&self) -> bool {
        self.code == Code::Unavailable && self.is_not_started() && self.leader.is_none()
    }

    /// Returns the leader's address as metadata for the wire.
    pub(crate) fn wire_leader(&self) -> Option<MetadataEntry> {
        let leader = self.leader().filter(|leader| leader.len() <= MAX_LEADER_BYTES)?;
        Some(MetadataEntry { name: LEADER.into(), value: leader.to_owned().into() })
    }

    /// Returns the message for the wire: cut at a character boundary if it is too long.
    pub(crate) fn wire_message(&self) -> &[u8] {
        let end = self.message.floor_char_boundary(MAX_STATUS_MESSAGE_BYTES);
        &self.message.as_bytes()[..end]
    }

    /// The status a frame header carries, `None` for success.
    pub(crate) fn from_wire(header: &Header) -> Option<Status> {
        match Code::from_wire(header.status_code) {
            Code::Ok => None,
            code => {
                let message = String::from_utf8_lossy(&header.status_message).into_owned().into();
                let execution = if header.not_started { Execution::Refused } else { Execution::Possible };
                let leader = header.metadata.iter().find(|entry| entry.name == LEADER);
                let leader = leader.and_then(|entry| std::str::from_utf8(&entry.value).ok()).map(Box::from);
                Some(Status { code, message, execution, leader })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_survives_the_wire() {
        for number in 0..19 {
            assert_eq!(Code::from_wire(number).to_wire(), number);
        }
        assert_eq!(Code::from_wire(4_000_000_000), Code::Internal);
    }

    #[test]
    fn long_message_is_cut_at_a_character_boundary() {
        let status = Status::application("é".repeat(MAX_STATUS_MESSAGE_BYTES));
        let wire = status.wire_message();
        assert!(wire.len() <= MAX_STATUS_MESSAGE_BYTES, "{} bytes", wire.len());
        assert!(std::str::from_utf8(wire).is_ok());
    }

    #[test]
    fn success_is_not_a_status() {
        let header = Header { status_message: "ignored".into(), ..Header::default() };
        assert_eq!(Status::from_wire(&header), None);
        assert!(std::panic::catch_unwind(|| Status::new(Code::Ok, "fine")).is_err());
    }
}
