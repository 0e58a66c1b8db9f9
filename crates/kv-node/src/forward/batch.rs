//! `ForwardedBatch` makes a [`LeaderRequest`] of programs, or of the requests of the Rust client.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use fiber_rpc::{CallError, Caller, Code};
use kv_protocol::command::backend::MAX_BATCH_REQUESTS;
use kv_protocol::command::program::MAX_PROGRAMS;
use kv_protocol::command::since::OLDEST_VERSION;
use kv_protocol::command::{
    Choice, Command, CommandError, Error, Limits, Origin, Program, Refusal, Request, Write,
};
use kv_protocol::table;
use kv_protocol::wire::Tagged;
use kv_protocol::wire::programs::{ORIGIN, RunError};
use kv_protocol::wire::proto::ExecuteRequest;
use kv_protocol::wire::requests::{self, Options};
use kv_store::redis::blocking::{GIVE_BACK, PRESENCE};
use kv_store::redis::{self, CrossSlotEffect, Needs};
use kv_values::budget::Budget;
use prost::Message as _;

use super::decision::{Retry, errors_after_loss, needs_other_leader};
use super::forwarder::{LeaderCall, LeaderRequest};
use super::in_flight::Callee;
use super::programs::{Writing, forward};
use crate::group::cross_slot::CrossSlotCounters;
use crate::group::{Answer, Forwarding, Group, Operation, Operations, RequestOptions};
use crate::peers::connections::Peers;

type FromReceipts<T> = fn(Vec<Answer<Program>>) -> Vec<Answer<T>>;

/// An operation that clients send to any node.
pub trait Routed: Operation {
    /// The most operations in one call.
    const MAX_BATCH: usize;

    /// Converts the answers in receipts; `None` for operations that have sessions instead.
    const FROM_RECEIPTS: Option<FromReceipts<Self>> = None;

    /// Checks the operation against the limits.
    ///
    /// # Errors
    /// The operation is invalid, whatever the state of the store.
    fn check(&self, limits: &Limits) -> Result<(), Error>;

    /// Whether the size of the operation alone shows that it passes [`Routed::check`].
    fn is_short(&self, _: &Limits) -> bool {
        false
    }

    /// Returns the first application version that understands the operation.
    fn since(&self) -> u16;

    /// Whether the operation is a script or contains one: see [`table::runs_lua`].
    fn runs_lua(&self) -> bool {
        false
    }

    /// Records whether the scripts of the operation have succeeded.
    fn note_answer(&self, _: &Answer<Self>, _: &Group, _: &LeaderCall<'_>) {}

    /// Records that the leader of a call was lost with the operation in flight. Returns whether the
    /// records of its scripts allow sending it again.
    fn note_loss(&self, _: &Group, _: &LeaderCall<'_>) -> bool {
        true
    }

    /// Counts the operation if a store with shards would refuse it or execute it differently.
    fn note_cross_slot(&self, cross_slot: &CrossSlotCounters);

    /// The first operations of a batch that go into one call.
    fn one_call(batch: &[Self]) -> &[Self] {
        batch
    }

    /// Has another node execute the first operations of a batch. [`forward`] describes `give_up`,
    /// and the number that is returned with the answers.
    fn send<C: Caller + Clone>(
        caller: &C,
        batch: &[Self],
        options: Options,
        budget: &Arc<Budget>,
        origin: Origin,
        give_up: Instant,
        writing: Option<&Writing<'_>>,
    ) -> Result<(Vec<Answer<Self>>, u64), RunError>;
}

impl Routed for Request {
    const MAX_BATCH: usize = MAX_BATCH_REQUESTS;

    fn check(&self, limits: &Limits) -> Result<(), Error> {
        match self {
            Request::Read(read) => read.check(limits).map_err(invalid),
            Request::Write(command) => {
                if let Write::Choose(choice) = &command.write {
                    check_choice(choice)?;
                }
                command.write.check(limits).map_err(invalid)
            }
        }
    }

    fn since(&self) -> u16 {
        match self {
            Request::Write(Command { write: Write::Choose(choice), .. }) => {
                Program::Choice(choice.clone()).since()
            }
            _ => OLDEST_VERSION,
        }
    }

    fn note_cross_slot(&self, cross_slot: &CrossSlotCounters) {
        if let Some(effect) = CrossSlotEffect::of_route(self.route()) {
            cross_slot.count("rust_client", effect);
        }
    }

    fn one_call(batch: &[Request]) -> &[Request] {
        requests::one_call(batch)
    }

    fn send<C: Caller + Clone>(
        caller: &C,
        batch: &[Request],
        options: Options,
        _: &Arc<Budget>,
        origin: Origin,
        _: Instant,
        writing: Option<&Writing<'_>>,
    ) -> Result<(Vec<Answer<Request>>, u64), RunError> {
        let caller = Tagged::on(caller.clone(), ORIGIN, Some(origin));
        let result = match writing {
            Some(Writing { clock, .. }) => {
                requests::execute_by(&caller, batch, options, clock, origin.start_by(options.deadline))
            }
            None => requests::execute(&caller, batch, options),
        };
        match result {
            Ok(answers) => Ok((answers.answers, 0)),
            Err(requests::ExecuteError::BadReply(reason)) => Err(RunError::Unknown(reason)),
            Err(requests::ExecuteError::Call(CallError::Remote(status)))
                if status.code() == Code::InvalidArgument =>
            {
                Ok((vec![Err(Error::Rejected { message: status.to_string() }); batch.len()], 0))
            }
            Err(requests::ExecuteError::Call(error)) => Err(error.into()),
        }
    }
}

impl Routed for Program {
    const MAX_BATCH: usize = MAX_PROGRAMS;

    const FROM_RECEIPTS: Option<FromReceipts<Program>> = Some(|answers| answers);

    #[inline]
    fn check(&self, limits: &Limits) -> Result<(), Error> {
        if let Program::Choice(choice) = self {
            check_choice(choice)?;
        }
        match Program::check(self, limits) {
            Err(_) if matches!(self, Program::Single(call) if is_between_nodes(&call.words)) => Ok(()),
            checked => checked.map_err(invalid),
        }
    }

    #[inline(always)]
    fn is_short(&self, limits: &Limits) -> bool {
        matches!(self, Program::Received(received) if received.is_short(limits))
    }

    fn since(&self) -> u16 {
        Program::since(self)
    }

    fn runs_lua(&self) -> bool {
        table::runs_lua(self)
    }

    fn note_answer(&self, answer: &Answer<Program>, group: &Group, call: &LeaderCall<'_>) {
        call.scripts().note_answer(group, self, answer);
    }

    fn note_loss(&self, group: &Group, call: &LeaderCall<'_>) -> bool {
        call.scripts().note_loss(group, self, call.to)
    }

    fn note_cross_slot(&self, cross_slot: &CrossSlotCounters) {
        cross_slot.note_program(self, true);
    }

    fn send<C: Caller + Clone>(
        caller: &C,
        batch: &[Program],
        options: Options,
        budget: &Arc<Budget>,
        origin: Origin,
        give_up: Instant,
        writing: Option<&Writing<'_>>,
    ) -> Result<(Vec<Answer<Program>>, u64), RunError> {
        forward(caller, batch, options, budget, origin, give_up, writing)
    }
}

/// Whether nodes make this command, so that the limits for clients do not apply.
#[cold]
fn is_between_nodes(words: &[Bytes]) -> bool {
    redis::is_between_shards(words)
        || redis::is_from_source(words)
        || words.first().is_some_and(|name| name == PRESENCE || name == GIVE_BACK)
}

#[cold]
fn invalid(error: CommandError) -> Error {
    Error::Rejected { message: error.to_string() }
}

#[inline(never)]
fn check_choice(choice: &Choice) -> Result<(), Error> {
    let message = || "scripts and functions cannot be part of such a transaction".to_owned();
    if redis::needs(choice.calls()).lua { Err(Error::Rejected { message: message() }) } else { Ok(()) }
}

/// The refusal, if the whole batch was refused because the node it was sent to does not lead.
fn common_refusal<T>(answers: &[Result<T, Error>]) -> Option<Error> {
    let mut common = None;
    for answer in answers {
        match answer {
            Err(Error::NotExecuted { reason: Refusal::Skipped, .. }) => {}
            Err(Error::NotExecuted {
                reason:
                    reason @ (Refusal::NotLeader
                    | Refusal::NoLeader
                    | Refusal::Transferring
                    | Refusal::Starting
                    | Refusal::Stopping),
                leader,
            }) => common = Some(Error::NotExecuted { reason: *reason, leader: *leader }),
            _ => return None,
        }
    }
    common
}

/// Whether the scripts of a batch may go to another leader if theirs is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resend {
    /// No leader was lost so far.
    Allowed,
    /// A leader was lost. The operations without an answer are to be sent once more.
    Due,
    /// This is the second time that they are sent.
    Used,
}

/// Operations that fit into one call, of which the leader answers the first ones. The list of
/// answers is empty if the leader has died before any operation had an effect, another node leads,
/// and all operations may be sent again.
pub(crate) struct ForwardedBatch<'a, T> {
    pub(crate) operations: Operations<'a, T>,
    pub(crate) group: &'a Group,
    pub(crate) peers: &'a Peers,
    /// Returns before each attempt how many operations may start, or the error of the first one.
    pub(crate) admit: &'a dyn Fn() -> Result<usize, Error>,
    pub(crate) resend: Cell<Resend>,
}

impl<T: Routed> ForwardedBatch<'_, T> {
    /// Decides about the operations that have had no effect at a lost leader. Returns for each
    /// whether it has a script that must not be sent again.
    #[cold]
    fn suspects(&self, call: &LeaderCall<'_>, lost: &[T]) -> Vec<bool> {
        // A node that passes on the call of another cannot know how often it was sent before.
        let is_first_loss =
            self.resend.get() != Resend::Used && call.options.forwarding != Forwarding::ToLeader;
        let is_suspect = |it: &T| it.runs_lua() && !(it.note_loss(self.group, call) && is_first_loss);
        let suspects = Vec::from_iter(lost.iter().map(is_suspect));
        if !suspects.contains(&true) && lost.iter().any(T::runs_lua) {
            tracing::debug!(target: "kvserver::forward::batch", "a script is sent once more");
            self.resend.set(Resend::Due);
        }
        suspects
    }
}

impl<T: Routed> LeaderRequest for ForwardedBatch<'_, T> {
    type Output = Vec<Answer<T>>;

    fn retry(&self) -> Retry {
        let writes = self.operations.iter().any(|operation| operation.needs().writes);
        Retry::of_batch(writes, self.operations.iter().any(T::runs_lua), T::FROM_RECEIPTS.is_some())
    }

    fn local(&self, options: RequestOptions) -> Result<Vec<Answer<T>>, Error> {
        let count = match (self.admit)() {
            Ok(count) => count,
            Err(error) => return Ok(vec![Err(error)]),
        };
        match self.group.execute(self.operations.prefix(count), options) {
            Err(error) if !needs_other_leader(&error) => {
                Ok(failed(&self.operations[..count], &error, Error::refused(Refusal::Skipped)))
            }
            result => result,
        }
    }

    fn remote(&self, call: &LeaderCall<'_>) -> Result<Vec<Answer<T>>, Error> {
        let batch = match (self.admit)() {
            Ok(count) => T::one_call(&self.operations[..count]),
            Err(error) => return Ok(vec![Err(error)]),
        };
        let needs = batch.iter().map(T::needs).fold(Needs::default(), Needs::with);
        let RequestOptions { deadline, reply_bytes, read_mode, origin, .. } = call.options;
        // A write must wait for its own answer. So must a script, which may take long.
        let deadline = if needs.writes || needs.lua { deadline } else { call.read_deadline() };
        let options = Options { no_forward: call.must_lead, read_mode, reply_bytes, deadline };
        // The operations without a receipt are sent again. If a script among them must not be, it
        // waits for the callee instead, whose refusal shows that it is alive.
        let may_resend = |answers: &Vec<_>| {
            !self.suspects(call, batch.get(answers.len()..).unwrap_or_default()).contains(&true)
        };
        let logged = || call.logged_answers().filter(may_resend);
        // The reads after the last write leave no receipt.
        let last_write = if needs.writes { batch.iter().rposition(|it| it.needs().writes) } else { None };
        let writing = last_write.map(|last| call.writing(last + 1, &logged));
        let caller = self.peers.commands_over(call.channel.clone());
        let unreachable = call.refusal(Refusal::LeaderUnreachable);
        call.count_batch();
        let budget = &self.group.store.budget;
        match (T::send(&caller, batch, options, budget, origin, call.give_up(), writing.as_ref()), call.to) {
            (Ok((answers, index)), _) => {
                call.note_shown(index);
                if needs.lua {
                    batch
                        .iter()
                        .zip(&answers)
                        .for_each(|(it, answer)| it.note_answer(answer, self.group, call));
                }
                common_refusal(&answers).map_or(Ok(answers), Err)
            }
            (Err(RunError::NotStarted(reason)), _) => Err(call.refusal(reason)),
            (Err(RunError::Unknown(reason)), _) if needs.writes => {
                call.unanswered.set(batch.len());
                Ok(failed(batch, &Error::OutcomeUnknown { reason }, unreachable))
            }
            (Err(RunError::Unknown(_)), _) if batch.iter().any(T::runs_lua) => {
                let errors = errors_after_loss(&self.suspects(call, batch), &unreachable);
                if !errors.is_empty() {
                    return Ok(errors.into_iter().map(Err).collect());
                }
                // The forwarder retries after a refusal.
                self.resend.set(Resend::Used);
                Err(unreachable)
            }
            (Err(RunError::Refused(reason)), Callee::Shard { shard, .. }) => {
                Err(Error::Rejected { message: format!("shard {shard}: {reason}") })
            }
            (Err(_), _) => Err(unreachable),
        }
    }

    fn unknown_outcome(answers: &Vec<Answer<T>>) -> Option<&Error> {
        answers
            .iter()
            .filter_map(|answer| answer.as_ref().err())
            .find(|error| matches!(error, Error::OutcomeUnknown { .. }))
    }

    fn recovered(&self, call: &LeaderCall<'_>, answers: Vec<Answer<Program>>) -> Option<Vec<Answer<T>>> {
        let mut answers = T::FROM_RECEIPTS?(answers);
        let lost = self.operations.get(answers.len()..call.unanswered.get()).unwrap_or_default();
        let unreachable = Error::refused(Refusal::LeaderUnreachable);
        answers.extend(errors_after_loss(&self.suspects(call, lost), &unreachable).into_iter().map(Err));
        Some(answers)
    }
}

/// Whether the encoded `request` of a call is a batch that its receiver must not send on.
pub fn must_lead(service: &str, request: &Bytes) -> bool {
    matches!(service, "moon.kv.Kv" | "moon.kv.KvStream" | "moon.kv.KvProgram")
        && ExecuteRequest::decode(request.clone()).is_ok_and(|request| request.no_forward)
}

/// The answers to a batch that has failed as a whole. A read without a script is never in doubt: it
/// gets `for_reads` in place of an unknown outcome.
fn failed<T: Routed>(batch: &[T], error: &Error, for_reads: Error) -> Vec<Answer<T>> {
    let is_unknown = matches!(error, Error::OutcomeUnknown { .. });
    let is_plain_read = |operation: &T| !operation.needs().writes && !operation.runs_lua();
    let error = |operation: &T| if is_unknown && is_plain_read(operation) { &for_reads } else { error };
    batch.iter().map(|operation| Err(error(operation).clone())).collect()
}
