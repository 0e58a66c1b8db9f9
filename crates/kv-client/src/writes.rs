//! Writes, exactly once, also while slots move.
//!
//! A session belongs to one shard, and all attempts of a write go there. That shard remembers "not
//! my slot" like any other outcome, so no late attempt is executed if the slot comes back. Only
//! after that answer, or if no attempt can have arrived, does the write go to another shard.

use std::collections::BTreeMap;

use bytes::Bytes;
use fiber_runtime::sync::Spin;
use kv_protocol::command::{Command, CommandError, Error, Outcome, Request, Response, Session, Write};
use kv_protocol::slots::{FIRST_SHARD, Redirect, ShardId, slot};
use kv_protocol::table::{CROSS_SLOT, Route};

use super::sharing::Attempt;
use super::{Attempts, Clerk, ClerkError, unexpected};

/// Most slots whose keys one [`Write::Delete`] removes at a time.
const PARALLEL_SLOTS: usize = 32;

/// The number of shards that are asked for one write without a pause.
const QUICK_REDIRECTS: usize = 3;

/// Why a shard has given no outcome.
enum Miss {
    /// It has not executed the write and never will. This one is to be asked.
    Moved(ShardId),
    Failed(ClerkError),
}

impl Clerk {
    /// Any write, exactly once.
    ///
    /// In a cluster with shards, its keys must have one slot. Only [`Write::Delete`] may have
    /// several: each key is then removed exactly once, but not all at one moment.
    ///
    /// # Errors
    /// See [`ClerkError`].
    pub fn write(&self, write: Write) -> Result<Outcome, ClerkError> {
        let mut request = Request::Write(write.into());
        match (self.write_whole(&mut request, self.attempts()), request) {
            (
                Err(ClerkError::Invalid { message }),
                Request::Write(Command { write: Write::Delete { keys }, .. }),
            ) if message == CROSS_SLOT => self.delete_by_slot(keys),
            (result, _) => result,
        }
    }

    pub(super) fn write_whole(
        &self,
        request: &mut Request,
        mut attempts: Attempts,
    ) -> Result<Outcome, ClerkError> {
        let route = Route::of_request(request);
        let sessions = &self.shared.sessions;
        let mut shard = self.shared.endpoints.owner(route).unwrap_or(FIRST_SHARD);
        let mut redirects = 0;
        loop {
            let session =
                sessions.take(shard).map_or_else(|| self.open_session(shard, route, &mut attempts), Ok);
            let result = session.and_then(|mut session| {
                session.sequence += 1;
                let result = self.write_in(shard, session, request, route, &mut attempts);
                let is_lost = matches!(
                    result,
                    Ok(Outcome::Failed(CommandError::UnknownSession))
                        | Err(Miss::Failed(ClerkError::OutcomeUnknown { .. }))
                );
                if !is_lost {
                    sessions.put_back(shard, session);
                }
                result
            });
            match result {
                // The table has lost this session, and no attempt of this write can have been
                // applied.
                Ok(Outcome::Failed(error @ CommandError::UnknownSession)) => {
                    sessions.forget_idle(shard);
                    attempts.note(error.to_string());
                }
                Ok(Outcome::Failed(error)) => return Err(error.into()),
                Ok(outcome) => return Ok(outcome),
                Err(Miss::Failed(error)) => return Err(error),
                Err(Miss::Moved(owner)) => {
                    shard = owner;
                    redirects += 1;
                    if redirects < QUICK_REDIRECTS {
                        continue;
                    }
                }
            }
            if !self.pause_for_write(&mut attempts) {
                return Err(ClerkError::NotAppended { reason: attempts.reason });
            }
        }
    }

    /// Registers a new session for a write with `route`. Repeating it is harmless, so every failure
    /// is one without effect.
    fn open_session(&self, shard: ShardId, route: Route, attempts: &mut Attempts) -> Result<Session, Miss> {
        let session = self.shared.sessions.make();
        let mut request = Request::Write(Write::OpenSession.into());
        match self.write_in(shard, session, &mut request, route, attempts)? {
            Outcome::Done { .. } => Ok(session),
            other => Err(Miss::Failed(unexpected(&other))),
        }
    }

    /// Sends one write of a session to its shard until there is an answer or no time.
    fn write_in(
        &self,
        shard: ShardId,
        session: Session,
        request: &mut Request,
        route: Route,
        attempts: &mut Attempts,
    ) -> Result<Outcome, Miss> {
        let Request::Write(command) = request else { unreachable!("it was made of a write") };
        command.session = Some(session);
        let endpoints = &self.shared.endpoints;
        let has_effect = command.write != Write::OpenSession;
        // Whether some attempt may have been appended.
        let mut uncertain = false;
        loop {
            let named = (shard != FIRST_SHARD || endpoints.has_shards()).then_some(shard);
            let attempt = self.attempt(named, request, attempts);
            let is_answered = matches!(attempt, Attempt::Answered(_));
            let is_unknown =
                matches!(attempt, Attempt::Lost(_) | Attempt::Answered(Err(Error::OutcomeUnknown { .. })));
            if is_unknown && has_effect && !uncertain {
                // No earlier attempt explains why the outcome is unknown.
                attempts.reason.clear();
            }
            match attempt {
                Attempt::Answered(Ok(Response::Written(outcome))) => match outcome {
                    Outcome::Failed(CommandError::UnknownSession | CommandError::StaleSequence)
                        if uncertain =>
                    {
                        let reason = "the session was lost before the outcome was known".to_owned();
                        return Err(Miss::Failed(ClerkError::OutcomeUnknown { reason }));
                    }
                    outcome => return Ok(outcome),
                },
                Attempt::Answered(Ok(other)) => return Err(Miss::Failed(unexpected(&other))),
                Attempt::Answered(Err(error)) => {
                    attempts.note(error.to_string());
                    let redirect = Redirect::of_error(&error).filter(|it| route == Route::Slot(it.slot));
                    if let Some(owner) = redirect.and_then(|it| it.owner) {
                        endpoints.ask_for_map(self.attempt_deadline(attempts));
                        return Err(Miss::Moved(owner));
                    }
                    match error {
                        Error::NotExecuted { .. } => {}
                        Error::OutcomeUnknown { .. } => uncertain = has_effect,
                        // The shard has looked at the session first, and refuses all later
                        // attempts.
                        _ if !uncertain || error == Error::CrossSlot => {
                            return Err(Miss::Failed(ClerkError::Invalid { message: error.to_string() }));
                        }
                        // Only an earlier attempt that is still in flight can change this answer.
                        _ if !error.is_transient() => attempts.extension = None,
                        _ => {}
                    }
                }
                Attempt::NotSent(reason) => attempts.note_silence(reason),
                Attempt::Lost(reason) => {
                    uncertain = has_effect;
                    attempts.note_silence(reason);
                }
            }
            if !self.pause_for_write(attempts) {
                let reason = std::mem::take(&mut attempts.reason);
                return Err(Miss::Failed(if uncertain {
                    ClerkError::OutcomeUnknown { reason }
                } else {
                    ClerkError::NotAppended { reason }
                }));
            }
            // The shard may be down or removed, and its slots elsewhere.
            if !uncertain && (is_answered || endpoints.has_shards()) {
                endpoints.ask_for_map(self.attempt_deadline(attempts));
                if let Some(owner) = endpoints.owner(route).filter(|owner| *owner != shard) {
                    return Err(Miss::Moved(owner));
                }
            }
        }
    }

    /// Removes keys in one write for each slot. After a failure, no further one is begun.
    fn delete_by_slot(&self, keys: Vec<Bytes>) -> Result<Outcome, ClerkError> {
        let mut parts: BTreeMap<u16, Vec<Bytes>> = BTreeMap::new();
        keys.into_iter().for_each(|key| parts.entry(slot(&key)).or_default().push(key));
        let fibers = parts.len().min(PARALLEL_SLOTS);
        let parts = Spin::new(parts);
        let results = Spin::new(Vec::new());
        fiber_runtime::scope(|scope| {
            let work = || {
                while let Some((_, keys)) = parts.lock(BTreeMap::pop_first) {
                    let mut request = Request::Write(Write::Delete { keys }.into());
                    let result = self.write_whole(&mut request, self.attempts());
                    if result.is_err() {
                        drop(parts.lock(std::mem::take));
                    }
                    results.lock(|results| results.push(result));
                }
            };
            let fibers: Vec<_> = (0..fibers).map(|_| scope.spawn_local(work)).collect();
            fibers.into_iter().for_each(|fiber| fiber.join().expect("only its scope cancels it"));
        });
        let results = results.lock(std::mem::take);
        let may_have_effect =
            results.iter().any(|it| matches!(it, Ok(_) | Err(ClerkError::OutcomeUnknown { .. })));
        let sum = results.into_iter().try_fold(0, |sum, result| match result {
            Ok(Outcome::Count(count)) => Ok(sum + count),
            Ok(other) => Err(unexpected(&other)),
            Err(error) if may_have_effect => Err(ClerkError::OutcomeUnknown {
                reason: format!("some of the keys may be removed: {error}"),
            }),
            Err(error) => Err(error),
        });
        sum.map(Outcome::Count)
    }
}
