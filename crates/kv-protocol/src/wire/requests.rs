//! Has a node execute the requests of clerks.
//!
//! A batch whose answers are small is one call with one reply. Answers of any size come as a stream
//! of parts, and a write that returns a value is always sent that way: once it was executed, its
//! answer must arrive.
//!
//! ```text
//!   Kv.Execute            batch ──►   ◄── answers to its first requests, as many as fit
//!   KvStream.Execute      batch ──►   ◄── part ◄── part ◄── part of the answers
//! ```

use std::time::Instant;

use bytes::Bytes;
use fiber_rpc::{CallError, Caller};
use fiber_runtime::time;

use super::proto::{self, ExecuteRequest, KvClient, KvStreamClient};
use super::ticks::{Reading, ReceiverClock, START_BY};
use super::{TRANSFER, Tagged};
use crate::command::{Error, ReadMode, Request, Response, decode_answers, encode_requests};

/// The answer to one request.
pub type Answer = Result<Response, Error>;

/// Answers to the first requests of a batch, at least one; the others were not started.
#[derive(Debug)]
pub struct Answers {
    pub answers: Vec<Answer>,
    /// Where the leader listens for clerks, as far as the node knows; empty if it does not.
    pub leader: String,
}

/// Why there are no answers.
#[derive(Debug)]
pub enum ExecuteError {
    Call(CallError),
    /// The node executed the batch and answered with something else.
    BadReply(String),
}

impl From<CallError> for ExecuteError {
    fn from(error: CallError) -> ExecuteError {
        ExecuteError::Call(error)
    }
}

/// How a batch is to be executed.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The node must lead, or refuse.
    pub no_forward: bool,
    pub read_mode: ReadMode,
    /// About how many bytes of answers are wanted.
    pub reply_bytes: usize,
    pub deadline: Instant,
}

/// The first requests of a batch, as many as go into one call. The others are not sent with them,
/// so nothing that happens to the call concerns them.
pub fn one_call(batch: &[Request]) -> &[Request] {
    match batch.iter().position(returns_value) {
        None | Some(0) => batch,
        Some(index) => &batch[..index],
    }
}

/// Does what [`execute`] does at the node with this `clock`. No write starts after `start_by`.
pub fn execute_by<C: Caller + Clone>(
    caller: &C,
    batch: &[Request],
    options: Options,
    clock: &ReceiverClock,
    start_by: Instant,
) -> Result<Answers, ExecuteError> {
    if !batch.iter().any(|request| matches!(request, Request::Write(_))) {
        return execute(caller, batch, options);
    }
    let mut leader = String::new();
    let answers = clock.send_in_time(start_by, |ticks| -> Result<_, ExecuteError> {
        let answered = execute(&Tagged::on(caller.clone(), START_BY, Some(ticks)), batch, options)?;
        let (address, reading) = Reading::split(&answered.leader);
        address.clone_into(&mut leader);
        Ok((answered.answers, reading))
    })?;
    Ok(Answers { answers, leader })
}

/// Sends what [`one_call`] has chosen to a node.
pub fn execute<C: Caller + Clone>(
    caller: &C,
    batch: &[Request],
    options: Options,
) -> Result<Answers, ExecuteError> {
    if !returns_value(&batch[0]) {
        let answers = in_one_frame(caller, batch, options)?;
        if !answers.answers.is_empty() {
            return Ok(answers);
        }
        // The first answer does not fit into a frame.
    }
    let answers = in_parts(caller, batch, options)?;
    if answers.answers.is_empty() {
        return Err(ExecuteError::BadReply("no answer".to_owned()));
    }
    Ok(answers)
}

/// Whether a request changes the store and its answer carries a value: it cannot be repeated if the
/// answer is lost.
fn returns_value(request: &Request) -> bool {
    matches!(request, Request::Write(command) if command.write.returns_values())
}

fn in_one_frame<C: Caller + Clone>(
    caller: &C,
    batch: &[Request],
    options: Options,
) -> Result<Answers, ExecuteError> {
    let request = ExecuteRequest {
        batch: encode_requests(batch),
        no_forward: options.no_forward,
        reply_bytes: options.reply_bytes as u64,
        timeout_ms: 0,
        read_mode: proto::ReadMode::from(options.read_mode).into(),
    };
    let reply = KvClient::new(caller.clone()).execute(&request, options.deadline)?;
    checked(reply.answers, reply.leader, batch.len())
}

fn in_parts<C: Caller + Clone>(
    caller: &C,
    batch: &[Request],
    options: Options,
) -> Result<Answers, ExecuteError> {
    let timeout = options.deadline.saturating_duration_since(time::now());
    let request = ExecuteRequest {
        batch: encode_requests(batch),
        no_forward: options.no_forward,
        reply_bytes: options.reply_bytes as u64,
        timeout_ms: timeout.as_millis() as u64,
        read_mode: proto::ReadMode::from(options.read_mode).into(),
    };
    let mut parts = KvStreamClient::new(caller.clone()).execute(&request, options.deadline + TRANSFER)?;
    let mut answers = Vec::new();
    let mut leader = String::new();
    while let Some(part) = parts.recv()? {
        answers.extend_from_slice(&part.answers);
        leader = part.leader;
    }
    checked(Bytes::from(answers), leader, batch.len())
}

fn checked(answers: Bytes, leader: String, requests: usize) -> Result<Answers, ExecuteError> {
    let answers = decode_answers(answers)
        .map_err(|error| ExecuteError::BadReply(format!("the answers cannot be decoded: {error}")))?;
    if answers.len() > requests {
        return Err(ExecuteError::BadReply(format!("{} answers to {requests} requests", answers.len())));
    }
    Ok(Answers { answers, leader })
}
