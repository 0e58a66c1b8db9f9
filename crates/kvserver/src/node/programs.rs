//! Executing programs: here if this node leads, else on the leader.
//!
//! ```text
//!   programs that only read   ──► read barrier, then this node's state
//!   others                    ──► one entry of the log with the leader's time; its outcome are the replies
//! ```
//!
//! A key ends when an entry of the log carries a time that is not before its deadline. Programs
//! that write always carry one. If a read meets a key that ends by the leader's clock, an empty
//! command carries the time first. So no node reads an ended key, and none reads it again, whatever
//! happens to the [clock](super::clock).

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::time;
use raft_core::core::Term;
use raft_core::replica::Replica;

use super::Node;
use super::clock::Stamp;
use super::execute::{ExecuteOptions, Hop, NO_SCRIPTS};
use super::routes::{Trouble, from_propose};
use crate::command::program::{self, MAX_PROGRAMS, Rules, decode_replies};
use crate::command::{Command, KvError, Outcome, Program, ReadMode, Refusal, Reply, Request, Write};
use crate::keyspace::Summary;
use crate::redis;
use crate::service::programs::{self, Failure};

/// The reply to one program.
pub(crate) type ProgramAnswer = Result<Reply, KvError>;

/// How often the leader looks for keys that have ended.
const PERIOD: Duration = Duration::from_millis(100);

/// The same while no key has a deadline.
const IDLE_PERIOD: Duration = Duration::from_secs(1);

/// Longest entry that lies in one buffer with others.
const SHORT_ENTRY_BYTES: usize = 4 << 10;

/// Commands that the leader appends at once to remove ended keys. Each removes some.
const REMOVALS: usize = 8;

impl Node {
    /// Executes the first programs of a batch; see [`Backend::run`](crate::command::Backend::run).
    pub(crate) fn run_programs(&self, batch: &[Program], options: ExecuteOptions) -> Vec<ProgramAnswer> {
        let Some(first) = batch.first() else { return Vec::new() };
        if let Some(problem) = self.program_problem(first) {
            return vec![Err(problem)];
        }
        // One frame and one entry hold them.
        let most = self.config.settings.max_command_bytes;
        let mut bytes = 0;
        let fitting = batch.iter().take(MAX_PROGRAMS).take_while(|program| {
            bytes += program.payload_bytes() + 16;
            bytes <= most && self.program_problem(program).is_none()
        });
        let part = &batch[..fitting.count().max(1)];
        let answers = self.at_leader(
            options.deadline,
            options.forwarding,
            |_| {
                // The node may have joined a cluster with older members since it looked.
                if self.knows_programs() {
                    self.run_here(part, options)
                } else {
                    Ok(vec![Err(self.refusal_for_version(Program::SINCE))])
                }
            },
            |hop| self.run_there(hop, part, options),
        );
        let mut answers = answers.unwrap_or_else(|Trouble { reason, leader }| {
            vec![Err(KvError::NotAppended { reason, leader }); part.len()]
        });
        let has_failed =
            matches!(answers.last(), Some(Err(KvError::NotAppended { .. } | KvError::OutcomeUnknown { .. })));
        if has_failed {
            answers.resize(batch.len(), Err(KvError::refused(Refusal::Skipped)));
        }
        answers
    }

    /// Returns the error of a program that is wrong in every state.
    fn program_problem(&self, program: &Program) -> Option<KvError> {
        if !self.knows_programs() {
            return Some(self.refusal_for_version(Program::SINCE));
        }
        let invalid = |message| Some(KvError::Invalid { message });
        let since = program.since();
        if since > Program::SINCE && self.application_version() < since {
            return Some(self.refusal_for_version(since));
        }
        if let Program::Choice(choice) = program
            && redis::run_scripts(choice.calls())
        {
            return invalid(NO_SCRIPTS.to_owned());
        }
        if let Err(error) = program.check(&self.config.settings.limits()) {
            return invalid(error.to_string());
        }
        // What a script adds is known when it has run.
        if redis::has_scripts(program) { None } else { self.refusal_for(program).and_then(invalid) }
    }

    /// Whether every member understands programs. The lowest version among the members never falls,
    /// so a member remembers that they do. A node that does not take part may join older members.
    pub(crate) fn knows_programs(&self) -> bool {
        if self.knows_programs.load(Ordering::Relaxed) {
            return true;
        }
        let members = self.replica.get().map(Replica::members).unwrap_or_default();
        let is_known = self.version_among(&members) >= Program::SINCE;
        if is_known && members.get(self.id).is_some() {
            self.knows_programs.store(true, Ordering::Relaxed);
        }
        is_known
    }

    /// The newest rules that all members know.
    pub(super) fn rules(&self) -> Rules {
        Rules::of_version(self.application_version())
    }

    fn run_here(&self, batch: &[Program], options: ExecuteOptions) -> Result<Vec<ProgramAnswer>, Trouble> {
        let ExecuteOptions { deadline, reply_bytes, read_mode, .. } = options;
        let scripts = batch.iter().take_while(|program| redis::has_scripts(program)).count();
        let plain = batch.iter().position(redis::has_scripts).unwrap_or(batch.len());
        let reads = batch[..plain].iter().take_while(|program| redis::only_reads(program)).count();
        let (part, result) = if scripts > 0 {
            let part = &batch[..scripts];
            (part, self.run_scripts(part, options))
        } else if reads > 0 {
            let part = &batch[..reads];
            (part, self.run_reads(part, deadline, reply_bytes, read_mode))
        } else {
            let part = &batch[..plain];
            self.wait_for_scripts(deadline);
            (part, self.run_writes(part, deadline, reply_bytes))
        };
        match result {
            Ok(replies) => Ok(replies.into_iter().map(Ok).collect()),
            Err(KvError::NotAppended {
                reason: reason @ (Refusal::NotLeader | Refusal::Transferring),
                leader,
            }) => Err(Trouble { reason, leader }),
            Err(error) => Ok(vec![Err(error); part.len()]),
        }
    }

    pub(super) fn run_reads(
        &self,
        batch: &[Program],
        deadline: Instant,
        reply_bytes: usize,
        mode: ReadMode,
    ) -> Result<Vec<Reply>, KvError> {
        self.await_current(self.replica(), deadline, mode)?;
        let now = self.stamp(deadline)?;
        if let Some(replies) = self.store.view().run(batch, now.time(), reply_bytes) {
            return Ok(replies);
        }
        self.log_time(&now, 1, deadline)?;
        // A snapshot from another leader may have taken the place of the state.
        self.store.view().run(batch, now.time(), reply_bytes).ok_or(KvError::refused(Refusal::NotLeader))
    }

    pub(super) fn run_writes(
        &self,
        batch: &[Program],
        deadline: Instant,
        reply_bytes: usize,
    ) -> Result<Vec<Reply>, KvError> {
        let (now, value_bytes) = (self.stamp(deadline)?, self.config.settings.max_value_bytes);
        self.run_entry(
            program::entry_with(self.rules(), now.time(), value_bytes, reply_bytes, batch),
            deadline,
        )
    }

    /// Appends an entry with programs and gives their replies.
    pub(super) fn run_entry(&self, entry: Bytes, deadline: Instant) -> Result<Vec<Reply>, KvError> {
        let outcome = self.replica().propose(vec![entry], deadline).map_err(from_propose)?.pop();
        let replies = match outcome.expect("each proposed command has an outcome") {
            Outcome::Stored { previous: Some(replies), .. } => decode_replies(replies).ok(),
            _ => None,
        };
        replies.ok_or_else(|| KvError::OutcomeUnknown {
            reason: "this node cannot apply the command".to_owned(),
        })
    }

    /// Makes `now` the time of the log, by commands that change nothing else and remove ended keys.
    pub(super) fn log_time(&self, now: &Stamp, commands: usize, deadline: Instant) -> Result<(), KvError> {
        let nothing = program::stamped(now.time(), &Command::from(Write::Delete { keys: Vec::new() }));
        match self.replica().propose(vec![nothing; commands], deadline) {
            Ok(_) => Ok(()),
            // The request itself was not appended.
            Err(error) => Err(match from_propose(error) {
                KvError::OutcomeUnknown { .. } => KvError::refused(Refusal::DeadlineExceeded),
                error => error,
            }),
        }
    }

    /// Makes sure that the local state knows the deadlines that an earlier leader has acknowledged.
    /// Waits at most once in a term.
    pub(super) fn learn_deadlines(&self, deadline: Instant, term: Term) -> Result<(), KvError> {
        if self.complete_term.load(Ordering::Acquire) != term {
            self.await_current(self.replica(), deadline, ReadMode::Configured)?;
            self.complete_term.store(term, Ordering::Release);
        }
        Ok(())
    }

    /// Makes sure that reads of the local state meet no key that ends by now.
    pub(super) fn end_keys(&self, reads: &[Request], deadline: Instant) -> Result<(), KvError> {
        let view = self.store.view();
        if !view.has_deadlines() {
            return Ok(());
        }
        let now = self.stamp(deadline)?;
        let meets_one = reads.iter().any(|request| match request {
            Request::Read(read) => view.has_ending(read, now.time()),
            Request::Write(_) => false,
        });
        if meets_one { self.log_time(&now, 1, deadline) } else { Ok(()) }
    }

    /// The entries of commands. If a key ends by now, the first of them carries the time.
    /// Transactions always do: they may set deadlines. The caller keeps the stamp until it has
    /// proposed the entries.
    pub(super) fn entries<'a>(
        &self,
        commands: impl Iterator<Item = &'a Command> + Clone,
        deadline: Instant,
    ) -> Result<(Vec<Bytes>, Option<Stamp>), KvError> {
        let view = self.store.view();
        let is_choice = |command: &Command| matches!(command.write, Write::Choose(_));
        let needs_time = view.has_deadlines() || commands.clone().any(is_choice);
        let stamp = needs_time.then(|| self.stamp(deadline)).transpose()?;
        let now = stamp.as_ref().map_or(0, Stamp::time);
        let mut is_due = view.summary().next_deadline <= now;
        // Short entries share a buffer, which saves two allocations for each.
        let is_short = |command: &&Command| command.encoded_bytes() <= SHORT_ENTRY_BYTES;
        let shared_bytes = commands.clone().filter(is_short).map(Command::encoded_bytes).sum();
        let mut shared = Vec::with_capacity(shared_bytes);
        let entry = |command: &'a Command| {
            let is_due = std::mem::take(&mut is_due);
            if is_choice(command) {
                let most = self.config.settings.max_value_bytes;
                Ok(program::bounded_with(self.rules(), now, most, command))
            } else if is_due {
                Ok(program::stamped(now, command))
            } else if is_short(&command) {
                let start = shared.len();
                command.encode_to(&mut shared);
                Err(start..shared.len())
            } else {
                Ok(command.encode())
            }
        };
        let entries: Vec<Result<Bytes, Range<usize>>> = commands.map(entry).collect();
        // Exactly as long as it must be, because the log keeps it.
        let shared = Bytes::copy_from_slice(&shared);
        let entries = entries.into_iter().map(|entry| entry.unwrap_or_else(|place| shared.slice(place)));
        Ok((entries.collect(), stamp))
    }

    /// Removes some keys that have ended, and what emptied databases have left in memory, if this
    /// node leads. Gives the time until there may be more of them.
    fn remove_some_keys(&self) -> Duration {
        let summary = self.store.summary();
        let is_behind = |summary: &Summary| summary.has_ended || self.store.view().can_sweep();
        let was_behind = is_behind(&summary);
        if !was_behind && summary.next_deadline == u64::MAX {
            return IDLE_PERIOD;
        }
        let deadline = time::now() + PERIOD * 10;
        // Only a leader has a clock.
        let Ok(now) = self.stamp(deadline) else { return PERIOD };
        if !was_behind && summary.next_deadline > now.time() {
            return PERIOD;
        }
        let commands = if was_behind { REMOVALS } else { 1 };
        let result = self.log_time(&now, commands, deadline);
        // Many keys may end at once: clients' commands come between the removals.
        if result.is_ok() && is_behind(&self.store.summary()) { PERIOD / 50 } else { PERIOD }
    }

    fn run_there(
        &self,
        Hop { to: leader, must_lead }: Hop,
        batch: &[Program],
        ExecuteOptions { deadline, reply_bytes, read_mode, .. }: ExecuteOptions,
    ) -> Result<Vec<ProgramAnswer>, Trouble> {
        let refuse = |reason| Err(Trouble { reason, leader: Some(leader) });
        let Some(address) = self.target(leader) else { return refuse(Refusal::LeaderUnreachable) };
        self.forwarded.increment();
        let only_reads = batch.iter().all(redis::only_reads);
        // A read that gets no answer may go to the next leader; a write must wait for its own
        // answer.
        let deadline = if only_reads { deadline.min(time::now() + self.leader_patience()) } else { deadline };
        let channel = self.pool.channel_to(&address);
        let _under_way = self.forwards.begin(leader, &channel);
        let caller = self.commands_over(channel);
        match programs::run(&caller, batch, deadline, reply_bytes, read_mode, must_lead) {
            Ok(answers) => match answers.first() {
                Some(Err(KvError::NotAppended {
                    reason:
                        reason @ (Refusal::NotLeader
                        | Refusal::NoLeader
                        | Refusal::Transferring
                        | Refusal::Starting
                        | Refusal::Stopping),
                    leader,
                })) => Err(Trouble { reason: *reason, leader: *leader }),
                _ => Ok(answers),
            },
            Err(Failure::NotStarted(reason)) => refuse(reason),
            Err(Failure::Unreachable(_) | Failure::Refused(_) | Failure::Unsupported(_)) => {
                refuse(Refusal::LeaderUnreachable)
            }
            Err(Failure::Unknown(_)) if only_reads => refuse(Refusal::LeaderUnreachable),
            Err(Failure::Unknown(reason)) => Ok(vec![Err(KvError::OutcomeUnknown { reason }); batch.len()]),
        }
    }
}

/// Removes keys that have ended, whenever this node leads. Returns when the node stops.
pub(super) fn remove_ended_keys(node: &Node) {
    while !node.is_stopping() {
        node.pause(node.remove_some_keys());
    }
}
