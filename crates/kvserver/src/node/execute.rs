//! Executing batches: here if this node leads, else on the leader, else after a short wait for one.
//!
//! What makes this correct is the line between "nothing was appended", after which the batch may
//! take another way, and everything else, after which it may not: a batch is never sent twice if it
//! may have been executed once.

use std::time::Instant;

use fiber_runtime::time;
use raft_core::core::{NodeId, Term};
use raft_core::replica::Replica;
use raft_core::replica::leader::{Failed, Route, until_executed};

use super::routes::{Forwarded, Trouble};
use super::runs::Run;
use super::{Answer, Node};
use crate::command::backend::answer_bytes;
use crate::command::{
    CommandError, KvError, Outcome, ReadMode, ReadOutcome, Refusal, Request, Response, Write,
};
use crate::config::LeaseUse;
use crate::machine::KvMachine;
use crate::redis;

/// The error for a [`Choice`](crate::command::Choice) with scripts, whose effects are known only
/// after they have run.
pub(super) const NO_SCRIPTS: &str = "scripts and functions cannot be part of such a transaction";

/// Whether a request that this node cannot execute may be sent on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Forwarding {
    /// Nowhere: this node must lead, or refuse.
    Off,
    /// To the leader. For requests of clerks, which ask another node themselves, and of other
    /// nodes, so that no request goes round in circles.
    ToLeader,
    /// Also to a member that reaches the leader, if this node does not.
    ThroughOthers,
}

/// How a batch is executed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ExecuteOptions {
    pub(crate) deadline: Instant,
    /// About how many bytes of answers are wanted. The requests behind them are not started.
    pub(crate) reply_bytes: usize,
    pub(crate) read_mode: ReadMode,
    pub(crate) forwarding: Forwarding,
}

/// Where a request is sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Hop {
    pub(super) to: NodeId,
    /// That node must lead, or refuse. Otherwise it sends the request on to the leader.
    pub(super) must_lead: bool,
}

impl Hop {
    pub(super) fn to_leader(to: NodeId) -> Hop {
        Hop { to, must_lead: true }
    }
}

impl Node {
    /// Executes a batch in order; see [`Backend::execute`](crate::command::Backend::execute).
    pub(crate) fn execute_batch(
        &self,
        batch: &[Request],
        deadline: Instant,
        forwarding: Forwarding,
    ) -> Vec<Answer> {
        let options = ExecuteOptions {
            deadline,
            reply_bytes: self.reply_bytes(),
            read_mode: ReadMode::Configured,
            forwarding,
        };
        let mut answers = Vec::with_capacity(batch.len());
        while answers.len() < batch.len() {
            answers.extend(self.execute_first(&batch[answers.len()..], options));
        }
        answers
    }

    /// Executes the first requests of a batch; see
    /// [`Backend::execute_some`](crate::command::Backend::execute_some).
    pub(crate) fn execute_first(&self, batch: &[Request], options: ExecuteOptions) -> Vec<Answer> {
        let Some(first) = batch.first() else { return Vec::new() };
        if let Some(problem) = self.problem(first) {
            return vec![Err(problem)];
        }
        // One frame holds them when they are forwarded.
        let most = self.config.settings.max_frame_bytes / 2;
        let mut bytes = 0;
        let fitting = batch.iter().take_while(|request| {
            bytes += request.payload_bytes() + 64;
            bytes <= most && self.problem(request).is_none()
        });
        let part = &batch[..fitting.count().max(1)];
        let mut answers = self.execute_part(part, options);
        let failed =
            matches!(answers.last(), Some(Err(KvError::NotAppended { .. } | KvError::OutcomeUnknown { .. })));
        if failed {
            let skipped = |request| Err(self.problem(request).unwrap_or(KvError::refused(Refusal::Skipped)));
            answers.extend(batch[answers.len()..].iter().map(skipped));
        }
        answers
    }

    /// Returns the error of a request that is wrong in every state.
    fn problem(&self, request: &Request) -> Option<KvError> {
        let result = match request {
            Request::Write(command) => {
                // A repeated write is answered from the table of sessions.
                let is_repeated =
                    || command.session.is_some_and(|session| self.store.view().has_applied(session));
                if let Some(message) = self.refusal_for_space(&command.write)
                    && !is_repeated()
                {
                    return Some(KvError::Invalid { message });
                }
                if let Write::Choose(choice) = &command.write
                    && redis::run_scripts(choice.calls())
                {
                    return Some(KvError::Invalid { message: NO_SCRIPTS.to_owned() });
                }
                command.write.check(&self.config.settings.limits())
            }
            Request::Read(read) => read.check(&self.config.settings.limits()),
        };
        result.err().map(|error| KvError::Invalid { message: error.to_string() })
    }

    fn execute_part(&self, batch: &[Request], options: ExecuteOptions) -> Vec<Answer> {
        let answers = self.at_leader(
            options.deadline,
            options.forwarding,
            |term| match self.understood(batch, Request::since) {
                Ok(batch) => self.execute_here(batch, options, term),
                Err(refusal) => Ok(vec![Err(refusal)]),
            },
            |hop| match self.understood(batch, Request::since) {
                Ok(batch) => match self.forward(hop, batch, options) {
                    Forwarded::Answers(answers) => Ok(answers),
                    Forwarded::NotAppended(trouble) => Err(trouble),
                },
                Err(refusal) => Ok(vec![Err(refusal)]),
            },
        );
        answers.unwrap_or_else(|trouble| refuse(batch, trouble.reason, trouble.leader))
    }

    /// Executes something at the leader: here if this node leads, else there. Tries again for a
    /// while if the leadership is on its way to somewhere: after an error nothing was appended.
    pub(super) fn at_leader<T>(
        &self,
        deadline: Instant,
        forwarding: Forwarding,
        here: impl Fn(Term) -> Result<T, Trouble>,
        there: impl Fn(Hop) -> Result<T, Trouble>,
    ) -> Result<T, Trouble> {
        let refuse = |reason, leader| Err(Failed::Final(Trouble { reason, leader }));
        let detour = || self.detour().filter(|_| forwarding == Forwarding::ThroughOthers);
        let start = time::now();
        // The leader that another node has named. One that hears from no leader learns of a new one
        // in this way first.
        let mut named = None;
        until_executed(deadline, self.leader_patience(), || {
            if self.is_stopping() {
                return refuse(Refusal::Stopping, None);
            }
            let result = match self.route() {
                None => return refuse(Refusal::Starting, None),
                Some(Route::Here(term)) => here(term),
                Some(Route::There(leader)) if forwarding == Forwarding::Off => {
                    return refuse(Refusal::NotLeader, Some(leader));
                }
                Some(route) => {
                    let leader = match route {
                        Route::There(leader) => Some(Hop::to_leader(leader)),
                        _ => None,
                    };
                    match named.take().map(Hop::to_leader).or_else(detour).or(leader) {
                        Some(hop) => there(hop),
                        None => Err(Trouble { reason: Refusal::NoLeader, leader: None }),
                    }
                }
            };
            let trouble = match result {
                Ok(result) => return Ok(result),
                Err(trouble) => trouble,
            };
            let has_waited = time::now().saturating_duration_since(start) >= self.config.settings.election_ms;
            if trouble.reason == Refusal::LeaderUnreachable
                || (trouble.reason == Refusal::NoLeader && has_waited)
            {
                self.note_missing_leader();
            }
            if matches!(trouble.reason, Refusal::NotLeader | Refusal::Transferring) && self.report().is_some()
            {
                named = trouble.leader.filter(|leader| *leader != self.id);
            }
            Err(if forwarding == Forwarding::Off { Failed::Final(trouble) } else { Failed::Retry(trouble) })
        })
    }

    fn route(&self) -> Option<Route> {
        let Some(replica) = self.replica.get() else {
            // A cluster that forms has no leader yet; a node that recovers may take long.
            return self.roster.is_read().then_some(Route::Nowhere);
        };
        let (role, term, leader) = replica.standing();
        Some(Route::new(self.id, (role, term, self.leader_now(leader))))
    }

    /// Executes the first requests of a batch on this node, in as few [`Run`]s as possible.
    ///
    /// # Errors
    /// Nothing was appended or read, because this node does not lead any more.
    fn execute_here(
        &self,
        batch: &[Request],
        options: ExecuteOptions,
        term: Term,
    ) -> Result<Vec<Answer>, Trouble> {
        let reply_bytes = options.reply_bytes;
        let mut answers: Vec<Answer> = Vec::new();
        let mut bytes = 0;
        // Whether the local state is at least as new as the arrival of the batch. A barrier makes
        // it so, and so does an own write: its entry was appended after the batch arrived, so
        // whatever was acknowledged before is committed before it.
        let mut is_current = false;
        while answers.len() < batch.len() && bytes < reply_bytes {
            let rest = &batch[answers.len()..];
            let run = Run::first_of(rest, &self.store.view(), reply_bytes - bytes);
            let result = match run {
                Run::Reads(count) => {
                    let options = ExecuteOptions { reply_bytes: reply_bytes - bytes, ..options };
                    self.read_run(&rest[..count], options, is_current)
                }
                Run::Writes(count) => self.write_run(&rest[..count], options, term),
            };
            match result {
                Ok(all) if all.len() == batch.len() => return Ok(all),
                Ok(more) => {
                    bytes += more.iter().map(answer_bytes).sum::<usize>();
                    answers.extend(more);
                    is_current = true;
                }
                Err(KvError::NotAppended {
                    reason: reason @ (Refusal::NotLeader | Refusal::Transferring),
                    leader,
                }) if answers.is_empty() => return Err(Trouble { reason, leader }),
                Err(error) => {
                    answers.extend(rest[..run.len()].iter().map(|request| match (request, &error) {
                        // A read has no effect, so it is never in doubt.
                        (Request::Read(_), KvError::OutcomeUnknown { .. }) => {
                            Err(KvError::refused(Refusal::Skipped))
                        }
                        _ => Err(error.clone()),
                    }));
                    break;
                }
            }
        }
        Ok(answers)
    }

    /// Waits until the local state has everything that was acknowledged before this call. With a
    /// lease it has.
    pub(super) fn await_current(
        &self,
        replica: &Replica<KvMachine>,
        deadline: Instant,
        mode: ReadMode,
    ) -> Result<(), KvError> {
        if !(self.may_use_lease(mode) && replica.has_lease()) {
            replica.read_barrier(deadline).map_err(super::routes::from_read)?;
        }
        Ok(())
    }

    /// Whether a lease is enough for such reads, if this node has one.
    pub(super) fn may_use_lease(&self, mode: ReadMode) -> bool {
        match mode {
            ReadMode::Configured => self.config.settings.read_mode == LeaseUse::Always,
            ReadMode::Quorum => false,
            ReadMode::Lease => true,
        }
    }

    /// Answers reads behind one barrier, until there are `reply_bytes` of answers.
    fn read_run(
        &self,
        reads: &[Request],
        ExecuteOptions { deadline, reply_bytes, read_mode, .. }: ExecuteOptions,
        is_current: bool,
    ) -> Result<Vec<Answer>, KvError> {
        if !is_current {
            self.await_current(self.replica(), deadline, read_mode)?;
        }
        self.end_keys(reads, deadline)?;
        let view = self.store.view();
        let mut answers = Vec::with_capacity(reads.len());
        let mut bytes = 0;
        let reads = reads.iter().map(|request| match request {
            Request::Read(read) => read,
            Request::Write(_) => unreachable!("a run of reads has no {request:?}"),
        });
        view.prefetch(reads.clone());
        for read in reads {
            let answer = self.bounded(view.read(read));
            bytes += answer_bytes(&answer);
            answers.push(answer);
            if bytes >= reply_bytes {
                break;
            }
        }
        Ok(answers)
    }

    /// Executes the first requests of a run with writes: up to the first write that might make a
    /// value too long.
    fn write_run(
        &self,
        batch: &[Request],
        options: ExecuteOptions,
        term: Term,
    ) -> Result<Vec<Answer>, KvError> {
        let deadline = options.deadline;
        let writes = batch.iter().filter_map(written);
        let (certain, claim) = self.growth.claim(writes, &self.store.view(), term);
        let is_write = |request: &Request| matches!(request, Request::Write(_));
        let mut left = certain;
        let doubtful = batch.iter().position(|request| {
            let is_doubtful = is_write(request) && left == 0;
            left = left.saturating_sub(usize::from(is_write(request)));
            is_doubtful
        });
        match doubtful {
            Some(0) => {
                drop(claim);
                self.write_exactly(&batch[0], deadline, term)
            }
            Some(place) if certain == 0 => {
                let options = ExecuteOptions { reply_bytes: usize::MAX, ..options };
                self.read_run(&batch[..place], options, false)
            }
            _ => {
                let result = self.propose(&batch[..doubtful.unwrap_or(batch.len())], deadline, term);
                if matches!(result, Err(KvError::OutcomeUnknown { .. })) {
                    claim.leave_undecided();
                }
                result
            }
        }
    }

    /// Executes a write that might make a value too long, while no other write of its keys is under
    /// way.
    fn write_exactly(
        &self,
        request: &Request,
        deadline: Instant,
        term: Term,
    ) -> Result<Vec<Answer>, KvError> {
        let Request::Write(command) = request else {
            unreachable!("a read makes no value longer: {request:?}")
        };
        let late = || KvError::refused(Refusal::DeadlineExceeded);
        let exact = self.growth.exact(&command.write, deadline).ok_or_else(late)?;
        // An entry that changes nothing: when it is applied, so is everything that was appended
        // before.
        let nothing = Request::Write(Write::Delete { keys: Vec::new() }.into());
        match self.propose(&[nothing], deadline, term) {
            Ok(_) => exact.decided(term),
            // The request itself was not appended.
            Err(KvError::OutcomeUnknown { .. }) => return Err(late()),
            Err(error) => return Err(error),
        }
        let view = self.store.view();
        // A repeated write is answered from the table of sessions and changes nothing.
        let is_repeated = command.session.is_some_and(|session| view.has_applied(session));
        if !is_repeated && exact.is_too_long(&command.write, &view) {
            return Ok(vec![Ok(Response::Written(Outcome::Failed(CommandError::ValueTooLarge)))]);
        }
        let result = self.propose(std::slice::from_ref(request), deadline, term);
        if matches!(result, Err(KvError::OutcomeUnknown { .. })) {
            exact.leave_undecided(&command.write);
        }
        result
    }

    /// Executes writes, and the reads between them, as one proposal. The entries stand one behind
    /// the other in the log, and the store keeps the state after each of them readable, so every
    /// read sees the writes before it and no later one.
    fn propose(&self, batch: &[Request], deadline: Instant, term: Term) -> Result<Vec<Answer>, KvError> {
        self.wait_for_scripts(deadline);
        self.learn_deadlines(deadline, term)?;
        let leading = batch.iter().take_while(|request| matches!(request, Request::Read(_))).count();
        self.end_keys(&batch[..leading], deadline)?;
        let commands = batch.iter().filter_map(|request| match request {
            Request::Write(command) => Some(command),
            Request::Read(_) => None,
        });
        let (commands, _stamp) = self.entries(commands, deadline)?;
        let writes = commands.len();
        // Taken before the entries are appended: from here on nothing that the reads may see is
        // removed.
        let pin = (writes < batch.len()).then(|| self.store.view().pin());
        let (first, outcomes) =
            self.replica().propose_indexed(commands, deadline).map_err(super::routes::from_propose)?;
        assert_eq!(outcomes.len(), writes, "each proposed command has an outcome");
        // After a snapshot from another leader the entries were applied to another state than the
        // pinned one.
        let pin = pin.filter(|pin| self.store.has(pin));
        let mut outcomes = outcomes.into_iter();
        let mut revision = first - 1;
        let answers = batch.iter().map(|request| match request {
            Request::Write(_) => {
                revision += 1;
                Ok(Response::Written(outcomes.next().expect("there is an outcome for each write")))
            }
            Request::Read(read) => match pin.as_ref().and_then(|pin| pin.later(revision).read(read)) {
                Some(outcome) => self.bounded(outcome),
                None => Err(KvError::refused(Refusal::Skipped)),
            },
        });
        Ok(answers.collect())
    }

    /// The answer to a read, or an error if it has many values that are larger together than what
    /// may wait for one client: the same on every node.
    fn bounded(&self, outcome: ReadOutcome) -> Answer {
        let has_many = matches!(outcome, ReadOutcome::Values(_));
        let answer = Ok(Response::Read(outcome));
        if !has_many {
            return answer;
        }
        let (bytes, limit) = (answer_bytes(&answer), self.config.settings.max_client_backlog_bytes);
        if bytes <= limit {
            return answer;
        }
        let message = format!(
            "the reply of {bytes} bytes exceeds max_client_backlog_bytes ({limit}): ask for less at a time"
        );
        Err(KvError::Invalid { message })
    }

    pub(super) fn replica(&self) -> &Replica<KvMachine> {
        self.replica.get().expect("a batch is routed here after recovery")
    }
}

/// The change that a request makes.
fn written(request: &Request) -> Option<&Write> {
    match request {
        Request::Write(command) => Some(&command.write),
        Request::Read(_) => None,
    }
}

/// The same refusal for every request of a batch.
fn refuse(batch: &[Request], reason: Refusal, leader: Option<NodeId>) -> Vec<Answer> {
    vec![Err(KvError::NotAppended { reason, leader }); batch.len()]
}
