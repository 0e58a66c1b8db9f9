//! Batches of programs that are safe to retry, such as those of an import.
//!
//! A batch may have any length: `fitting` splits it into requests that every node takes.
//!
//! The cost of a batch is not known in advance. So after an attempt that is late, the next one has
//! half of the programs and twice the time.
//!
//! A transaction of a load is not safe to retry. It has a session, and the same timeouts.
//!
//! A script or a library whose outcome is unknown is not sent again: it may have ended its node.

use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::time;
use kv_protocol::command::program::MAX_PROGRAMS;
use kv_protocol::command::{Call, Choice, Error, Program, Reply, Request, Write};
use kv_protocol::slots::{ShardId, slot};
use kv_protocol::table::{Route, only_reads, runs_lua};
use kv_protocol::wire::programs::{ProgramAnswer, RunError};

use super::transactions::{outcome_of, reply_of};
use super::{Attempts, Clerk, ClerkError, TransactionOutcome};

/// How long a cluster may answer reads but execute no program of a batch, before it counts as gone.
const MAX_STALL: Duration = Duration::from_secs(600);

/// The time for an attempt grows up to this, or up to the clerk's timeout.
const MAX_ATTEMPT: Duration = Duration::from_secs(60);

/// Most bytes of a request with several programs: half of the lowest `max_frame_bytes`.
const REQUEST_BYTES: usize = 512 << 10;

/// A batch in progress.
struct PendingBatch<'a> {
    /// The programs without a reply.
    rest: &'a [Program],
    replies: Vec<Reply>,
    /// Most programs of the next attempt.
    window: usize,
    attempt_timeout: Duration,
    /// Whether a program that writes may have been executed.
    may_have_written: bool,
}

/// Lets a write go on after the clerk's timeout, as long as the slot of `key` is served.
#[derive(Debug)]
pub(super) struct Extension {
    key: Bytes,
    until: Instant,
    attempt_timeout: Duration,
}

impl Extension {
    /// Makes an attempt with its deadline. After one that is late, the next has twice the time.
    pub(super) fn attempt<T>(&mut self, execute: impl FnOnce(Instant) -> T) -> T {
        let began = time::now();
        let result = execute(began + self.attempt_timeout);
        if time::now() >= began + self.attempt_timeout / 2 {
            self.attempt_timeout = (2 * self.attempt_timeout).min(MAX_ATTEMPT.max(self.attempt_timeout));
        }
        result
    }
}

/// Why a batch does not advance.
enum Halt {
    /// The deadline has passed, with this error of the last attempt.
    Late(String),
    /// The deadline has passed, and the last node that was asked does not know the request.
    Unsupported(String),
    /// No further attempt may be made.
    Failed(ClerkError),
}

impl Clerk {
    /// Executes programs that may be executed more than once, such as `SET` of keys that no other
    /// client writes. It sends fewer at a time if they are late. As long as the cluster answers
    /// reads, it waits beyond the clerk's timeout: up to ten minutes without progress.
    ///
    /// # Errors
    /// [`ClerkError::Invalid`] if one is refused, [`ClerkError::OutcomeUnknown`] if the deadline
    /// passed, or at the first unknown outcome of a program that runs or loads Lua code. Some may
    /// have been executed. [`ClerkError::NotAppended`] if the deadline passed, and certainly none
    /// has changed anything.
    pub fn repeat_until_done(&self, programs: &[Program]) -> Result<(), ClerkError> {
        let mut batch = self.batch_of(programs);
        let mut progress = time::now();
        while let Some(next) = batch.rest.first() {
            let mut attempts = self.attempts();
            attempts.deadline = attempts.deadline.max(time::now() + batch.attempt_timeout);
            match self.advance(&mut batch, attempts) {
                Ok(()) => progress = time::now(),
                Err(Halt::Late(_))
                    if time::now() < progress + MAX_STALL && self.is_served(first_key(next)) => {}
                Err(halt) => return Err(batch.error(halt)),
            }
        }
        Ok(())
    }

    /// Executes programs that may be executed more than once, and returns their replies. It gives
    /// up after the clerk's timeout without progress.
    ///
    /// # Errors
    /// As [`Clerk::repeat_until_done`].
    #[doc(hidden)]
    pub fn replies(&self, programs: &[Program]) -> Result<Vec<Reply>, ClerkError> {
        let mut batch = self.batch_of(programs);
        while !batch.rest.is_empty() {
            self.advance(&mut batch, self.attempts()).map_err(|halt| batch.error(halt))?;
        }
        Ok(batch.replies)
    }

    /// Executes a transaction with the slot of `key` exactly once. It waits as long as
    /// [`Clerk::repeat_until_done`] does.
    ///
    /// # Errors
    /// As [`Clerk::transact`].
    #[doc(hidden)]
    pub fn choose_until_done(&self, key: &Bytes, choice: Choice) -> Result<TransactionOutcome, ClerkError> {
        let attempt_timeout = self.shared.config.attempt_timeout;
        let extension = Extension { key: key.clone(), until: time::now() + MAX_STALL, attempt_timeout };
        let attempts = Attempts { extension: Some(extension), ..self.attempts() };
        let mut request = Request::Write(Write::Choose(choice).into());
        outcome_of(reply_of(self.write_whole(&mut request, attempts)?)?)
    }

    /// The shard that has a key, by the map that the clerk knows. `None` without a map.
    #[doc(hidden)]
    pub fn shard_of(&self, key: &[u8]) -> Option<ShardId> {
        self.shared.endpoints.owner(Route::Slot(slot(key)))
    }

    /// Asks a node for its map of the shards.
    #[doc(hidden)]
    pub fn refresh_map(&self) {
        self.shared.endpoints.ask_for_map(self.attempt_deadline(&self.attempts()));
    }

    /// Pauses before the next attempt of a write. Returns false if no time is left for one.
    pub(super) fn pause_for_write(&self, attempts: &mut Attempts) -> bool {
        if attempts.pause() {
            return true;
        }
        let is_extended = |it: &Extension| time::now() < it.until && self.is_served(it.key.clone());
        let goes_on = attempts.extension.as_ref().is_some_and(is_extended);
        if goes_on {
            attempts.deadline = time::now() + self.shared.config.timeout;
        }
        goes_on
    }

    fn batch_of<'a>(&self, programs: &'a [Program]) -> PendingBatch<'a> {
        let attempt_timeout = self.shared.config.attempt_timeout.min(self.shared.config.timeout);
        PendingBatch {
            rest: programs,
            replies: Vec::new(),
            window: MAX_PROGRAMS,
            attempt_timeout,
            may_have_written: false,
        }
    }

    /// Whether a leader answers a read of a key.
    fn is_served(&self, key: Bytes) -> bool {
        self.replies(&[Program::Single(Call { database: 0, words: vec!["EXISTS".into(), key] })]).is_ok()
    }

    /// Makes attempts until a further program has its reply.
    fn advance(&self, batch: &mut PendingBatch<'_>, mut attempts: Attempts) -> Result<(), Halt> {
        let rest = batch.rest;
        loop {
            let sent = fitting(rest, batch.window);
            let began = time::now();
            // Lua code has no second attempt after a late one, so it gets the whole time.
            let deadline = match sent.iter().any(runs_lua) {
                true => began + self.shared.config.timeout,
                false => attempts.deadline.min(began + batch.attempt_timeout),
            };
            let result = self.shared.endpoints.run(sent, deadline, self.read_mode);
            if time::now() >= began + batch.attempt_timeout / 2 {
                batch.window = sent.len().div_ceil(2);
                batch.attempt_timeout =
                    (2 * batch.attempt_timeout).min(MAX_ATTEMPT.max(self.shared.config.timeout));
            }
            if let Some(cause) = unknown_script(sent, &result) {
                let reason = format!("{cause}. Lua code is not sent again, because it may have ended a node");
                return Err(Halt::Failed(ClerkError::OutcomeUnknown { reason }));
            }
            batch.may_have_written |= may_have_written(sent, &result);
            let is_unsupported = matches!(result, Err(RunError::Unsupported(_)));
            match result {
                Ok(answers) => batch.take(answers, &mut attempts).map_err(Halt::Failed)?,
                Err(RunError::Refused(message)) => return Err(Halt::Failed(ClerkError::Invalid { message })),
                Err(failure) => attempts.note_silence(failure.to_string()),
            }
            if batch.rest.len() < rest.len() {
                return Ok(());
            }
            if !attempts.pause() {
                let halt = if is_unsupported { Halt::Unsupported } else { Halt::Late };
                return Err(halt(attempts.reason));
            }
        }
    }
}

/// Returns the programs of the next request: the first one, and those that fit beside it.
fn fitting(programs: &[Program], most: usize) -> &[Program] {
    let mut bytes = 0;
    let fits = |program: &&Program| {
        bytes += program.payload_bytes();
        bytes <= REQUEST_BYTES
    };
    &programs[..programs.iter().take(most).take_while(fits).count().max(1)]
}

/// Whether an attempt may have executed a program that writes.
fn may_have_written(sent: &[Program], result: &Result<Vec<ProgramAnswer>, RunError>) -> bool {
    match result {
        Ok(answers) => sent.iter().zip(answers).any(|(program, answer)| {
            matches!(answer, Ok(_) | Err(Error::OutcomeUnknown { .. })) && !only_reads(program)
        }),
        Err(RunError::Unknown(_)) => !sent.iter().all(only_reads),
        Err(_) => false,
    }
}

fn first_key(program: &Program) -> Bytes {
    program.calls().first().and_then(|call| call.words.get(1)).cloned().unwrap_or_default()
}

/// Returns the cause, if an attempt has left the outcome of a program with Lua code unknown.
fn unknown_script<'a>(sent: &[Program], result: &'a Result<Vec<ProgramAnswer>, RunError>) -> Option<&'a str> {
    match result {
        Ok(answers) => sent.iter().zip(answers).find_map(|(program, answer)| match answer {
            Err(Error::OutcomeUnknown { reason }) if runs_lua(program) => Some(reason.as_str()),
            _ => None,
        }),
        Err(RunError::Unknown(reason)) if sent.iter().any(runs_lua) => Some(reason),
        Err(_) => None,
    }
}

impl PendingBatch<'_> {
    /// Returns the error for a batch that ends without all replies.
    fn error(&self, halt: Halt) -> ClerkError {
        match halt {
            Halt::Failed(error) => error,
            Halt::Late(reason) | Halt::Unsupported(reason) if self.may_have_written => {
                ClerkError::OutcomeUnknown { reason }
            }
            Halt::Late(reason) | Halt::Unsupported(reason) => ClerkError::NotAppended { reason },
        }
    }

    /// Takes the replies up to the first program that must be retried.
    fn take(
        &mut self,
        answers: Vec<Result<Reply, Error>>,
        attempts: &mut Attempts,
    ) -> Result<(), ClerkError> {
        for answer in answers {
            match answer {
                Ok(Reply::Error(message)) => {
                    return Err(ClerkError::Invalid { message: message.into_owned() });
                }
                Ok(reply) => {
                    self.replies.push(reply);
                    self.rest = &self.rest[1..];
                }
                Err(error) if !error.is_transient() => {
                    return Err(ClerkError::Invalid { message: error.to_string() });
                }
                Err(error) => {
                    attempts.note(error.to_string());
                    break;
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
