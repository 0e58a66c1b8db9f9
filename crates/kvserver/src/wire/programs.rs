//! Has a node execute programs.

use std::time::Instant;

use bytes::Bytes;
use fiber_rpc::intercept::{ClientInterceptor, Intercepted};
use fiber_rpc::{CallError, Caller, ClientStream, Code, Request};
use fiber_runtime::time;

use super::proto::{self, ExecuteRequest, KvProgramClient};
use super::requests::Options;
use super::{TRANSFER, is_refusal};
use crate::command::program::{decode_answers, encode_programs};
use crate::command::{KvError, Origin, Program, ReadMode, Refusal, Reply};

/// The reply to one program.
pub(crate) type ProgramAnswer = Result<Reply, KvError>;

/// Name of the metadata with which a node asks for replies in the types of RESP3. Other callers
/// get flat replies, and nodes before 0.3.0 ignore it.
pub(crate) const TYPED: &str = "typed";

/// Name of the metadata with the [`Origin`] of a batch. The field `leader` of the last part of the
/// answers then has an index that they do not go beyond.
pub(crate) const ORIGIN: &str = "origin";

#[derive(Clone)]
struct AsNode(Origin);

impl ClientInterceptor for AsNode {
    fn open(&self, mut request: Request, next: &dyn Caller) -> Result<ClientStream, CallError> {
        request.options.metadata.push(TYPED, "");
        request.options.metadata.push(ORIGIN, self.0.to_string());
        next.open(request)
    }
}

/// Why there are no answers.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// Nothing was executed, and nothing will be.
    #[error("{0}")]
    NotStarted(Refusal),
    /// The same: there is no connection, for this reason.
    #[error("{0}")]
    Unreachable(String),
    /// The same: the caller has not logged in, or lacks a right.
    #[error("{0}")]
    Refused(String),
    /// The same: the node runs an older release, which does not know the request.
    #[error("{0}")]
    Unsupported(String),
    /// The programs may have been executed.
    #[error("{0}")]
    Unknown(String),
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Failure {
        match &error {
            CallError::NotSent { .. } => Failure::Unreachable(error.to_string()),
            CallError::Remote(status) if is_refusal(status) => Failure::Refused(status.to_string()),
            CallError::Remote(status)
                if matches!(
                    status.code(),
                    Code::UnknownService | Code::UnknownMethod | Code::InvalidArgument
                ) =>
            {
                Failure::Unsupported(format!("this needs a newer release on all nodes: {status}"))
            }
            _ => super::requests::refusal(&error).map_or_else(Failure::Unknown, Failure::NotStarted),
        }
    }
}

/// As [`run`], for a node that forwards: it asks for the types of RESP3. Also returns an index
/// that the answers do not go beyond; 0 from nodes before 0.3.0.
pub(crate) fn forward<C: Caller + Clone>(
    caller: &C,
    programs: &[Program],
    Options { deadline, reply_bytes, read_mode, no_forward, .. }: Options,
    origin: Origin,
) -> Result<(Vec<ProgramAnswer>, u64), Failure> {
    call(
        &Intercepted::new(caller.clone(), AsNode(origin)),
        programs,
        deadline,
        reply_bytes,
        read_mode,
        no_forward,
    )
}

/// Has a node execute the first of some programs. If it must not lead, it may send them on to the
/// leader. The replies are flat.
pub(crate) fn run<C: Caller + Clone>(
    caller: &C,
    programs: &[Program],
    deadline: Instant,
    reply_bytes: usize,
    read_mode: ReadMode,
    must_lead: bool,
) -> Result<Vec<ProgramAnswer>, Failure> {
    call(caller, programs, deadline, reply_bytes, read_mode, must_lead).map(|(answers, _)| answers)
}

fn call<C: Caller + Clone>(
    caller: &C,
    programs: &[Program],
    deadline: Instant,
    reply_bytes: usize,
    read_mode: ReadMode,
    must_lead: bool,
) -> Result<(Vec<ProgramAnswer>, u64), Failure> {
    let request = ExecuteRequest {
        batch: encode_programs(programs),
        no_forward: must_lead,
        reply_bytes: reply_bytes as u64,
        timeout_ms: deadline.saturating_duration_since(time::now()).as_millis() as u64,
        read_mode: proto::ReadMode::from(read_mode).into(),
    };
    let mut parts = KvProgramClient::new(caller.clone()).run(&request, deadline + TRANSFER)?;
    let (mut answers, mut index) = (Vec::new(), 0);
    while let Some(part) = parts.recv()? {
        answers.extend_from_slice(&part.answers);
        index = part.leader.parse().unwrap_or(0);
    }
    match decode_answers(Bytes::from(answers)) {
        Ok(answers) if (1..=programs.len()).contains(&answers.len()) => Ok((answers, index)),
        Ok(answers) => Err(Failure::Unknown(format!("{} answers to {}", answers.len(), programs.len()))),
        Err(error) => Err(Failure::Unknown(format!("the answers cannot be decoded: {error}"))),
    }
}
