//! The way to the leader: forwarding over rpc, and what every failure on it means for the batch.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_rpc::intercept::Intercepted;
use fiber_rpc::{CallError, Caller, Code};
use fiber_runtime::time;
use kv_protocol::command::backend::MAX_BATCH_REQUESTS;
use kv_protocol::command::program::{MAX_PROGRAMS, decode_answers};
use kv_protocol::command::since::{EFFECTS_SINCE, lowest_version};
use kv_protocol::command::{
    Choice, CommandError, Error, Limits, NodeStatus, Origin, Program, Refusal, Request, Write,
};
use kv_protocol::wire::Tagged;
use kv_protocol::wire::programs::{Failure, ORIGIN};
use kv_protocol::wire::proto::{KvClient, StatusRequest};
use kv_protocol::wire::requests::{self, Options};
use kv_store::budget::Budget;
use kv_store::keyspace::receipts::Ticket;
use kv_store::redis::blocking::{GIVE_BACK, PRESENCE};
use kv_store::redis::{self, Hazard, Needs};
use raft_core::core::{NodeId, Term};

use super::Node;
use super::execute::{Hop, failed};
use crate::group::{Answer, Operation, RequestOptions};
use crate::hazards::Hazards;
use crate::peers::forward::{Writing, forward};

/// Why a batch was not appended anywhere.
#[derive(Clone, Copy, Debug)]
pub(super) struct Trouble {
    pub(super) reason: Refusal,
    pub(super) leader: Option<NodeId>,
}

impl Trouble {
    /// Takes the errors out of a result after which another node may be asked.
    pub(super) fn split<T>(result: Result<T, Error>) -> Result<Result<T, Error>, Trouble> {
        use Refusal::{LeaderUnreachable, NoLeader, NotLeader, Transferring};
        match result {
            Err(Error::NotExecuted {
                reason: reason @ (NotLeader | NoLeader | Transferring | LeaderUnreachable),
                leader,
            }) => Err(Trouble { reason, leader }),
            result => Ok(result),
        }
    }

    pub(super) fn error(self) -> Error {
        Error::NotExecuted { reason: self.reason, leader: self.leader }
    }
}

type ReadReceipt<T> = fn(Bytes) -> Option<Vec<Answer<T>>>;

/// An operation that clients send to any node.
pub(crate) trait Routed: Operation {
    /// Most of them in one call.
    const MAX_BATCH: usize;

    /// Reads a receipt; `None` for operations that have sessions instead.
    const RECEIPT: Option<ReadReceipt<Self>> = None;

    /// # Errors
    /// It is wrong in every state.
    fn check(&self, limits: &Limits) -> Result<(), Error>;

    /// The first version of the application that understands it.
    fn since(&self) -> u16;

    /// Counts it if shards refuse it or execute it differently.
    fn note_hazard(&self, hazards: &Hazards);

    /// The first operations of a batch that go into one call.
    fn one_call(batch: &[Self]) -> &[Self] {
        batch
    }

    /// Has another node execute the first of them. See [`forward`] for the number.
    fn send<C: Caller + Clone>(
        caller: &C,
        batch: &[Self],
        options: Options,
        budget: &Arc<Budget>,
        origin: Origin,
        writing: Option<&Writing<'_, Answer<Self>>>,
    ) -> Result<(Vec<Answer<Self>>, u64), Failure>;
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
        Request::since(self)
    }

    fn note_hazard(&self, hazards: &Hazards) {
        if let Some(hazard) = Hazard::of_route(self.route()) {
            hazards.count("rust_client", hazard);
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
        _: Option<&Writing<'_, Answer<Request>>>,
    ) -> Result<(Vec<Answer<Request>>, u64), Failure> {
        match requests::execute(&Tagged::on(caller.clone(), ORIGIN, Some(origin)), batch, options) {
            Ok(answers) => Ok((answers.answers, 0)),
            Err(requests::Failure::BadReply(reason)) => Err(Failure::Unknown(reason)),
            Err(requests::Failure::Call(CallError::Remote(status)))
                if status.code() == Code::InvalidArgument =>
            {
                Ok((vec![Err(Error::Rejected { message: status.to_string() }); batch.len()], 0))
            }
            Err(requests::Failure::Call(error)) => Err(error.into()),
        }
    }
}

impl Routed for Program {
    const MAX_BATCH: usize = MAX_PROGRAMS;

    const RECEIPT: Option<ReadReceipt<Program>> = Some(|receipt| decode_answers(receipt).ok());

    fn check(&self, limits: &Limits) -> Result<(), Error> {
        if let Program::Choice(choice) = self {
            check_choice(choice)?;
        }
        match Program::check(self, limits) {
            Err(_) if matches!(self, Program::Single(call) if is_between_nodes(&call.words)) => Ok(()),
            checked => checked.map_err(invalid),
        }
    }

    fn since(&self) -> u16 {
        Program::since(self)
    }

    fn note_hazard(&self, hazards: &Hazards) {
        hazards.note_program(self, true);
    }

    fn send<C: Caller + Clone>(
        caller: &C,
        batch: &[Program],
        options: Options,
        budget: &Arc<Budget>,
        origin: Origin,
        writing: Option<&Writing<'_, Answer<Program>>>,
    ) -> Result<(Vec<Answer<Program>>, u64), Failure> {
        forward(caller, batch, options, budget, origin, writing)
    }
}

/// Whether nodes make this command, so that the limits for clients do not apply.
fn is_between_nodes(words: &[Bytes]) -> bool {
    redis::is_between_shards(words) || words.first().is_some_and(|name| name == PRESENCE || name == GIVE_BACK)
}

fn invalid(error: CommandError) -> Error {
    Error::Rejected { message: error.to_string() }
}

fn check_choice(choice: &Choice) -> Result<(), Error> {
    let message = || "scripts and functions cannot be part of such a transaction".to_owned();
    if redis::needs(choice.calls()).lua { Err(Error::Rejected { message: message() }) } else { Ok(()) }
}

/// How long a node may take to say whether its disk has room.
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);

/// How long after its deadline the answer to a write may begin.
const ANSWER_TIME: Duration = Duration::from_millis(500);

/// How long one look at the log waits for a read point.
const POINT_TIME: Duration = Duration::from_millis(200);

/// Pause between two looks for the next leader.
const PAUSE: Duration = Duration::from_millis(5);

impl Node {
    /// Whether another node answers, and its disk is not full.
    pub(super) fn has_room(&self, id: NodeId) -> bool {
        let Some(address) = self.target(id) else { return false };
        let client = KvClient::new(Intercepted::new(self.pool.channel_to(&address), self.calls.clone()));
        let answer = client.status(&StatusRequest {}, self.group.call_deadline(STATUS_TIMEOUT)).ok();
        let status = answer.and_then(|answer| serde_json::from_str::<NodeStatus>(&answer.json).ok());
        status.is_some_and(|status| !status.disk_full)
    }

    /// Sends a batch to the leader or towards it, once. The leader answers its first operations.
    /// There are no answers if it has died before it executed any, and another one leads.
    ///
    /// # Errors
    /// Nothing of the batch was or will be appended: it may be sent again.
    pub(super) fn forward<T: Routed>(
        &self,
        Hop { to: leader, must_lead }: Hop,
        batch: &[T],
        RequestOptions { deadline, reply_bytes, read_mode, origin, .. }: RequestOptions,
    ) -> Result<Vec<Answer<T>>, Trouble> {
        let refuse = |reason| Err(Trouble { reason, leader: Some(leader) });
        let Some(address) = self.target(leader) else { return refuse(Refusal::LeaderUnreachable) };
        self.forwarded.increment();
        let batch = T::one_call(batch);
        let needs = batch.iter().map(T::needs).fold(Needs::default(), Needs::with);
        // A read that gets no answer may go to the next leader; a write must wait for its own
        // answer. So must a script, which may take long.
        let is_quick = !needs.writes && !needs.lua;
        let options = Options {
            no_forward: must_lead,
            read_mode,
            reply_bytes,
            frame_bytes: self.config.settings.max_frame_bytes,
            deadline: if is_quick {
                deadline.min(time::now() + self.group.leader_patience())
            } else {
                deadline
            },
        };
        let term = self.receipt_term(leader).filter(|_| must_lead && needs.writes && T::RECEIPT.is_some());
        let ticket = term.map(|_| self.group.store.receipts.ticket());
        let origin =
            Origin { ticket: ticket.as_ref().map_or(0, |it| it.number), term: term.unwrap_or(0), ..origin };
        let channel = self.pool.channel_to(&address);
        let in_flight = self.forwards.begin(leader, &channel);
        let logged = || self.logged_answers(ticket.as_ref()?, batch, origin.term);
        let writing =
            Writing { clock: &self.leader_clock, give_up: self.give_up_after(deadline), logged: &logged };
        let writing = needs.writes.then_some(&writing);
        let budget = &self.group.store.budget;
        let answers = match T::send(&self.commands_over(channel), batch, options, budget, origin, writing) {
            Ok((answers, index)) => {
                // Relaxed: only the fiber that has the answers depends on it.
                self.shown_by_leader.fetch_max(index, Ordering::Relaxed);
                common_refusal(&answers).map_or(Ok(answers), Err)?
            }
            Err(Failure::NotStarted(reason)) => return refuse(reason),
            Err(Failure::Unknown(reason)) if needs.writes => {
                let unreachable =
                    Error::NotExecuted { reason: Refusal::LeaderUnreachable, leader: Some(leader) };
                failed(batch, &Error::OutcomeUnknown { reason }, unreachable)
            }
            Err(_) => return refuse(Refusal::LeaderUnreachable),
        };
        drop(in_flight);
        let is_unknown = answers.iter().any(|answer| matches!(answer, Err(Error::OutcomeUnknown { .. })));
        let settled =
            ticket.as_ref().filter(|_| is_unknown).and_then(|_| self.settle(logged, origin.term, deadline));
        Ok(settled.unwrap_or(answers))
    }

    /// The term of `leader`, if this node follows it and the log may have receipts.
    fn receipt_term(&self, leader: NodeId) -> Option<Term> {
        let replica = self.group.replica.get()?;
        let (_, term, own) = replica.standing();
        (own == Some(leader) && lowest_version(&replica.members()) >= EFFECTS_SINCE).then_some(term)
    }

    /// See [`Writing::give_up`].
    pub(super) fn give_up_after(&self, deadline: Instant) -> Instant {
        deadline + ANSWER_TIME + self.group.round_trip() * 2
    }

    /// As [`Node::final_answers`], for a batch that this node has forwarded.
    fn logged_answers<T: Routed>(
        &self,
        ticket: &Ticket<'_>,
        batch: &[T],
        term: Term,
    ) -> Option<Vec<Answer<T>>> {
        // The reads after the last write leave no receipt, and may be repeated.
        let length = batch.iter().rposition(|operation| operation.needs().writes)? + 1;
        let answers = self.final_answers::<T>(|| ticket.receipts(), length, term)?;
        // A receipt is noted before local reads can see its entry.
        self.shown_by_leader.fetch_max(self.group.store.receipts.last_index(), Ordering::Relaxed);
        Some(answers)
    }

    /// Returns the answers in the receipts of a batch, if the leader of `term` can add none: they
    /// cover its first `length` operations, or the log has all entries of that term.
    pub(super) fn final_answers<T: Routed>(
        &self,
        receipts: impl Fn() -> Option<Vec<Bytes>>,
        length: usize,
        term: Term,
    ) -> Option<Vec<Answer<T>>> {
        let replica = self.group.replica.get()?;
        let read = || Some(receipts()?.into_iter().map(T::RECEIPT?).collect::<Option<Vec<_>>>()?.concat());
        let answers = read()?;
        if answers.len() >= length {
            return Some(answers);
        }
        let is_over =
            replica.standing().1 > term && replica.read_point(self.group.call_deadline(POINT_TIME)).is_ok();
        if is_over { read() } else { None }
    }

    /// Waits for the [final answers](Node::final_answers) to a batch whose call has failed. `None`
    /// if they are not known until `deadline`, or the leader of `term` stays.
    pub(super) fn settle<A>(
        &self,
        logged: impl Fn() -> Option<A>,
        term: Term,
        deadline: Instant,
    ) -> Option<A> {
        let (replica, patience) = (self.group.replica.get()?, time::now() + self.group.leader_patience());
        loop {
            if let Some(answers) = logged() {
                return Some(answers);
            }
            let (_, present, leader) = replica.standing();
            // After a stall this node has not missed a dead leader yet, so the leader must answer.
            let has_stayed = present == term
                && leader.is_some()
                && time::now() >= patience
                && replica.read_point(deadline.min(time::now() + self.group.leader_patience())).is_ok()
                && replica.standing().1 == term;
            if has_stayed || self.is_stopping() || time::now() + PAUSE >= deadline {
                return logged();
            }
            time::sleep(PAUSE);
        }
    }
}

/// The refusal, if the whole batch was refused because the node it was sent to does not lead.
pub(super) fn common_refusal<T>(answers: &[Result<T, Error>]) -> Option<Trouble> {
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
            }) => common = Some(Trouble { reason: *reason, leader: *leader }),
            _ => return None,
        }
    }
    common
}
