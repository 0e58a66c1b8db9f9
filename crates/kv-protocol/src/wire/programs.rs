//! Has a node execute programs.

use bytes::Bytes;
use fiber_rpc::typed::TypedReceiver;
use fiber_rpc::{CallError, Caller, Code, Status};
use fiber_runtime::time;

use super::proto::{self, ExecuteRequest, ExecuteResponse, KvProgramClient};
use super::requests::Options;
use super::ticks::{Reading, ReceiverClock, START_BY};
use super::{TRANSFER, Tagged, is_refusal};
use crate::command::program::{decode_answers, encode_programs};
use crate::command::{Error, Program, Refusal, Reply};
use crate::table::only_reads;

/// The reply to one program.
pub type ProgramAnswer = Result<Reply, Error>;

/// Name of the metadata with which a node asks for replies in the types of RESP3. Other callers
/// get flat replies.
pub const TYPED: &str = "typed";

/// Name of the metadata with the `Origin` of a batch. The field `leader` of the last part of the
/// answers then has an index that they do not go beyond.
pub const ORIGIN: &str = "origin";

/// Why there are no answers.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// Nothing was executed, and nothing will be.
    #[error("{0}")]
    NotStarted(Refusal),
    /// Not executed: there is no connection, for this reason.
    #[error("{0}")]
    Unreachable(String),
    /// Not executed: the caller has not logged in, or lacks a right.
    #[error("{0}")]
    Refused(String),
    /// Not executed: the node runs an older release, which does not know the request.
    #[error("{0}")]
    Unsupported(String),
    /// The programs may have been executed.
    #[error("{0}")]
    Unknown(String),
}

impl From<CallError> for RunError {
    fn from(error: CallError) -> RunError {
        match &error {
            CallError::NotSent { .. } => RunError::Unreachable(error.to_string()),
            CallError::Remote(status) if is_refusal(status) => RunError::Refused(status.to_string()),
            CallError::Remote(status)
                if matches!(
                    status.code(),
                    Code::UnknownService | Code::UnknownMethod | Code::InvalidArgument
                ) =>
            {
                RunError::Unsupported(format!("this needs a newer release on all nodes: {status}"))
            }
            _ if !error.is_not_executed() => RunError::Unknown(error.to_string()),
            _ => RunError::NotStarted(match error.status().map(Status::code) {
                Some(Code::Overloaded) => Refusal::Overloaded,
                Some(Code::DeadlineExceeded) => Refusal::DeadlineExceeded,
                _ => Refusal::LeaderUnreachable,
            }),
        }
    }
}

/// Has the node with this `clock` execute the first of some programs. No write among them starts
/// after the deadline. The replies are flat.
pub fn run<C: Caller + Clone>(
    caller: &C,
    programs: &[Program],
    options: Options,
    clock: &ReceiverClock,
) -> Result<Vec<ProgramAnswer>, RunError> {
    let call = |start_by: Option<u64>| -> Result<_, RunError> {
        let mut parts = send(&Tagged::on(caller.clone(), START_BY, start_by), programs, options)?;
        let mut answers = Vec::new();
        let mut reading = None;
        while let Some(part) = parts.recv()? {
            answers.extend_from_slice(&part.answers);
            reading = Reading::split(&part.leader).1;
        }
        Ok((decode(answers, programs)?, reading))
    };
    if programs.iter().all(only_reads) {
        return Ok(call(None)?.0);
    }
    clock.send_in_time(options.deadline, |ticks| call(Some(ticks)))
}

/// Sends programs, and returns the stream of the parts of their answers.
pub fn send<C: Caller + Clone>(
    caller: &C,
    programs: &[Program],
    options: Options,
) -> Result<TypedReceiver<ExecuteResponse>, CallError> {
    let Options { deadline, reply_bytes, read_mode, no_forward } = options;
    let request = ExecuteRequest {
        batch: encode_programs(programs),
        no_forward,
        reply_bytes: reply_bytes as u64,
        timeout_ms: deadline.saturating_duration_since(time::now()).as_millis().max(1) as u64,
        read_mode: proto::ReadMode::from(read_mode).into(),
    };
    KvProgramClient::new(caller.clone()).run(&request, deadline + TRANSFER)
}

/// Reads the joined parts: the answers to the first of `programs`.
pub fn decode(answers: Vec<u8>, programs: &[Program]) -> Result<Vec<ProgramAnswer>, RunError> {
    match decode_answers(Bytes::from(answers)) {
        Ok(answers) if (1..=programs.len()).contains(&answers.len()) => Ok(answers),
        Ok(answers) => Err(RunError::Unknown(format!("{} answers to {}", answers.len(), programs.len()))),
        Err(error) => Err(RunError::Unknown(format!("the answers cannot be decoded: {error}"))),
    }
}
