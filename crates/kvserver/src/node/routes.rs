//! The way to the leader: forwarding over rpc, and what every failure on it means for the batch.

use std::time::Duration;

use fiber_rpc::intercept::Intercepted;
use fiber_rpc::{CallError, Code};
use fiber_runtime::time;
use raft_core::core::NodeId;
use raft_core::replica::{ProposeError, ReadError};

use super::execute::{ExecuteOptions, Hop};
use super::{Answer, Node};
use crate::command::{KvError, NodeStatus, Refusal, Request};
use crate::service::client::{self, Answers, Failure, Options};
use crate::service::proto::{KvClient, StatusRequest};

/// Why a batch was not appended anywhere.
#[derive(Clone, Copy, Debug)]
pub(super) struct Trouble {
    pub(super) reason: Refusal,
    pub(super) leader: Option<NodeId>,
}

/// The result of forwarding a batch.
#[derive(Debug)]
pub(super) enum Forwarded {
    /// Answers to the first requests, to be given to the client as they are.
    Answers(Vec<Answer>),
    /// Nothing of the batch was or will be appended: it may be sent again.
    NotAppended(Trouble),
}

/// How long a node may take to say whether its disk has room.
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);

impl Node {
    /// Whether another node answers, and its disk is not full.
    pub(super) fn has_room(&self, id: NodeId) -> bool {
        let Some(address) = self.target(id) else { return false };
        let client = KvClient::new(Intercepted::new(self.pool.channel_to(&address), self.calls.clone()));
        let answer = client.status(&StatusRequest {}, time::now() + STATUS_TIMEOUT).ok();
        let status = answer.and_then(|answer| serde_json::from_str::<NodeStatus>(&answer.json).ok());
        status.is_some_and(|status| !status.disk_full)
    }

    /// Sends a batch to the leader or towards it, once. The leader answers its first requests.
    pub(super) fn forward(
        &self,
        Hop { to: leader, must_lead }: Hop,
        batch: &[Request],
        ExecuteOptions { deadline, reply_bytes, read_mode, .. }: ExecuteOptions,
    ) -> Forwarded {
        let not_appended = |reason| Forwarded::NotAppended(Trouble { reason, leader: Some(leader) });
        let Some(address) = self.target(leader) else {
            return not_appended(Refusal::LeaderUnreachable);
        };
        self.forwarded.increment();
        let batch = client::one_call(batch);
        let only_reads = batch.iter().all(|request| matches!(request, Request::Read(_)));
        let options = Options {
            no_forward: must_lead,
            read_mode,
            reply_bytes,
            frame_bytes: self.config.settings.max_frame_bytes,
            // A read that gets no answer may go to the next leader; a write must wait for its own
            // answer.
            deadline: if only_reads { deadline.min(time::now() + self.leader_patience()) } else { deadline },
        };
        let channel = self.pool.channel_to(&address);
        let _under_way = self.forwards.begin(leader, &channel);
        let caller = self.commands_over(channel);
        let lost = match client::execute(&caller, batch, options) {
            Ok(Answers { answers, .. }) => {
                return match common_refusal(&answers) {
                    Some(trouble) => Forwarded::NotAppended(trouble),
                    None => Forwarded::Answers(answers),
                };
            }
            Err(Failure::BadReply(reason)) => format!("node {leader}: {reason}"),
            Err(Failure::Call(CallError::Remote(status))) if status.code() == Code::InvalidArgument => {
                let message = status.to_string();
                return Forwarded::Answers(vec![Err(KvError::Invalid { message }); batch.len()]);
            }
            Err(Failure::Call(error)) => match client::refusal(&error) {
                Ok(reason) => return not_appended(reason),
                Err(lost) => lost,
            },
        };
        if only_reads {
            return not_appended(Refusal::LeaderUnreachable);
        }
        let answers = batch.iter().map(|request| match request {
            Request::Write(_) => Err(KvError::OutcomeUnknown { reason: lost.clone() }),
            // Reading again is always safe.
            Request::Read(_) => {
                Err(KvError::NotAppended { reason: Refusal::LeaderUnreachable, leader: Some(leader) })
            }
        });
        Forwarded::Answers(answers.collect())
    }
}

/// The refusal, if the whole batch was refused because the node it was sent to does not lead.
fn common_refusal(answers: &[Answer]) -> Option<Trouble> {
    let mut common = None;
    for answer in answers {
        match answer {
            Err(KvError::NotAppended { reason: Refusal::Skipped, .. }) => {}
            Err(KvError::NotAppended {
                reason:
                    reason @ (Refusal::NotLeader
                    | Refusal::NoLeader
                    | Refusal::Transferring
                    | Refusal::Starting
                    | Refusal::Stopping),
                leader,
            }) => common = Some(Trouble { reason: *reason, leader: *leader }),
            _ => return None,
        }
    }
    common
}

/// Converts the error of a proposal into that of the client.
pub(super) fn from_propose(error: ProposeError) -> KvError {
    match error {
        ProposeError::NotLeader { leader } => KvError::NotAppended { reason: Refusal::NotLeader, leader },
        ProposeError::Overloaded => KvError::refused(Refusal::Overloaded),
        ProposeError::Transferring { to } => {
            KvError::NotAppended { reason: Refusal::Transferring, leader: Some(to) }
        }
        error @ ProposeError::TooLarge { .. } => KvError::Invalid { message: error.to_string() },
        ProposeError::Stopped => KvError::refused(Refusal::Stopping),
        error @ ProposeError::OutcomeUnknown { .. } => KvError::OutcomeUnknown { reason: error.to_string() },
    }
}

/// What a failed barrier means for the client. Reading has no effect: trying again is always safe.
pub(super) fn from_read(error: ReadError) -> KvError {
    match error {
        ReadError::NotLeader { leader } => KvError::NotAppended { reason: Refusal::NotLeader, leader },
        ReadError::Stopped => KvError::refused(Refusal::Stopping),
        ReadError::Overloaded => KvError::refused(Refusal::Overloaded),
        ReadError::TimedOut => KvError::refused(Refusal::DeadlineExceeded),
    }
}
