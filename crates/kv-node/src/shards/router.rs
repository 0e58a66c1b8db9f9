//! The router sends each program of a batch to the shard that owns its slot, and returns the
//! answers in order.
//!
//! The programs for one shard keep their order, and so do those of one slot while it moves. The
//! [`Mode`] says whether different shards may work at the same time. A program is sent again only
//! after [`Redirect`].

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use fiber_runtime::time;
use kv_process::runtime::at_once;
use kv_protocol::command::program::MAX_PROGRAMS;
use kv_protocol::command::stop::OVER_BUDGET;
use kv_protocol::command::{Error, Program, Refusal, Reply};
use kv_protocol::slots::{Redirect, Routes, ShardId};
use kv_store::redis::{CROSS_SLOT, CrossSlotEffect, Route, name_of_program};
use kv_values::budget::{Part, Scratch};

use super::Shards;
use crate::group::{Answer, Answers, NOT_LOCAL, Operation, RequestOptions};

/// The first and the longest pause while a slot is frozen.
const PAUSES: [Duration; 2] = [Duration::from_millis(1), Duration::from_millis(16)];

/// The port at which a client is connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// The node answers for all shards.
    Plain,
    /// The node answers for its own shard, and with [`Redirect`] for the slots of others.
    Cluster,
}

/// What the router promises for a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// The promises of one Redis. A command is atomic or refused, and a program starts after the
    /// earlier ones of other shards have their answers.
    Ordered,
    /// Each key is linearizable. Commands are split by slot, and all shards work at the same time.
    Split,
    /// See [`Port::Cluster`].
    Cluster,
}

/// Growing pauses between attempts, until a deadline.
pub(crate) struct Backoff {
    next: Duration,
    options: RequestOptions,
    first_pause: Option<Instant>,
}

impl Backoff {
    pub(crate) fn new(options: RequestOptions) -> Backoff {
        Backoff { next: PAUSES[0], options, first_pause: None }
    }

    /// Pauses before the next attempt.
    ///
    /// # Errors
    /// No time is left for another attempt.
    pub(crate) fn pause(&mut self) -> Result<(), Error> {
        if time::now() + 2 * self.next >= self.options.deadline {
            return Err(Error::refused(Refusal::DeadlineExceeded));
        }
        time::sleep(self.next);
        self.next = (self.next * 3 / 2).min(PAUSES[1]);
        Ok(())
    }

    /// As [`Backoff::pause`]. It also fails if the client has left.
    pub(super) fn pause_for_client(&mut self, shards: &Shards) -> Result<(), Error> {
        let since = *self.first_pause.get_or_insert_with(time::now);
        self.pause()?;
        if shards.leaders.has_client_left(self.options.origin.client, since) {
            return Err(Error::refused(Refusal::DeadlineExceeded));
        }
        Ok(())
    }
}

impl Shards {
    /// Executes the first programs of a batch, at least one: see
    /// `NodeApi::run`.
    #[inline]
    pub fn run(&self, batch: &[Program], options: &RequestOptions, port: Port) -> Answers {
        let mode = match port {
            Port::Plain if self.splits_requests => Mode::Split,
            Port::Plain => Mode::Ordered,
            Port::Cluster => Mode::Cluster,
        };
        self.run_as(batch, options, mode)
    }

    /// Executes the first programs of a clerk's batch, at least one. A clerk relies only on the
    /// order for each key.
    pub fn run_for_clerk(&self, batch: &[Program], options: &RequestOptions) -> Answers {
        self.run_as(batch, options, Mode::Split)
    }

    #[inline]
    fn run_as(&self, batch: &[Program], options: &RequestOptions, mode: Mode) -> Answers {
        if self.routes().is_some() {
            return self.route(batch, options, mode).into();
        }
        let answers = self.leaders.run_here(batch, options);
        if matches!(answers.last(), Some(Err(_))) {
            self.follow_redirect(batch, options, mode, answers.into_vec()).into()
        } else {
            answers
        }
    }

    /// Retries a batch whose leader already belongs to a shard, until this node has applied the
    /// entry that has enabled sharding.
    #[cold]
    fn follow_redirect(
        &self,
        batch: &[Program],
        options: &RequestOptions,
        mode: Mode,
        mut answers: Vec<Answer<Program>>,
    ) -> Vec<Answer<Program>> {
        let mut backoff = Backoff::new(*options);
        loop {
            let redirected = answers.pop_if(|last| Redirect::of(last).is_some());
            if redirected.is_none() || !answers.is_empty() {
                return answers;
            }
            if let Err(error) = backoff.pause_for_client(self) {
                return vec![Err(error)];
            }
            if self.routes().is_some() {
                return self.route(batch, options, mode);
            }
            answers = self.leaders.run_here(batch, options).into_vec();
        }
    }

    /// Routes and executes the first programs of a batch in a cluster with shards.
    #[inline(never)]
    fn route(&self, batch: &[Program], &options: &RequestOptions, mode: Mode) -> Vec<Answer<Program>> {
        let mut routes =
            batch.iter().take(MAX_PROGRAMS).map(|program| Route::of(program, mode != Mode::Cluster));
        let mut slots: Vec<Option<u16>> = match routes.next() {
            None => return Vec::new(),
            Some(Route::MultiShard) if mode == Mode::Split => {
                return vec![self.run_multi_shard(&batch[0], options)];
            }
            Some(Route::Refused | Route::MultiShard) => return vec![Ok(Reply::Error(CROSS_SLOT.into()))],
            Some(Route::All) => return vec![self.everywhere(&batch[0], options, mode)],
            Some(Route::Shared) => return vec![self.change_shared(&batch[0], options, mode)],
            // A message that is published after a write must not overtake it.
            Some(Route::Any) => vec![None; 1 + routes.take_while(|route| *route == Route::Any).count()],
            Some(Route::Slot(first)) => {
                // Programs beyond the first one of another shard would be routed in vain.
                let known = self.routes().filter(|_| mode == Mode::Ordered);
                let owner = |slot| known.as_ref().and_then(|known| known.owner(slot));
                let first_owner = owner(first);
                let others = routes.map_while(|route| match route {
                    Route::Slot(slot) if owner(slot) == first_owner => Some(slot),
                    _ => None,
                });
                [first].into_iter().chain(others).map(Some).collect()
            }
        };
        // The shard itself refuses commands such as `SWAPDB`, but would execute the rest of their
        // transaction.
        let is_refused = |it| CrossSlotEffect::of_program(it, true) == Some(CrossSlotEffect::Refused);
        if mode == Mode::Ordered
            && let Some(index) = batch[..slots.len()].iter().position(is_refused)
        {
            if index == 0 && name_of_program(&batch[0]) == "transaction" {
                return vec![Ok(Reply::Error(CROSS_SLOT.into()))];
            }
            slots.truncate(index.max(1));
        }
        self.scatter(&batch[..slots.len()], slots, options, mode)
    }

    /// Executes programs at the owners of their slots. Returns all answers, or those up to an index
    /// after which nothing has had an effect.
    pub(super) fn scatter(
        &self,
        batch: &[Program],
        slots: Vec<Option<u16>>,
        options: RequestOptions,
        mode: Mode,
    ) -> Vec<Answer<Program>> {
        let answers = vec![None; batch.len()];
        let mut work = Scattered { batch, slots, answers, hints: BTreeMap::new(), bytes: 0, mode };
        let mut backoff = Backoff::new(options);
        let mut redirections = 0;
        let mut scratch = Scratch::default();
        while let Some(routes) = self.routes() {
            let groups = work.open_by_shard(&routes);
            if groups.is_empty() {
                break;
            }
            let run = |(shard, indices): (ShardId, Vec<usize>)| {
                let first = indices[0];
                let last = indices[indices.len() - 1];
                self.bring_scripts(shard, &batch[..=last], &indices, options);
                let answers = if last - first + 1 == indices.len() {
                    self.run_in(shard, &batch[first..=last], options)
                } else {
                    self.run_in(
                        shard,
                        &indices.iter().map(|it| batch[*it].clone()).collect::<Vec<_>>(),
                        options,
                    )
                };
                (shard, indices, answers)
            };
            let mut must_wait = false;
            for (shard, indices, answers) in at_once(groups, run) {
                self.known_scripts.note_misses(shard, &answers);
                if let Some(Redirect { owner, .. }) = work.note(&routes, shard, &indices, answers) {
                    redirections += 1;
                    must_wait |= owner.is_none()
                        || (mode != Mode::Cluster && redirections > 2 * routes.map.shards.len());
                }
            }
            // In order, the caller sees each answer before a later program goes to another shard.
            let has_prefix = mode == Mode::Ordered && work.answers[0].is_some();
            if has_prefix || work.bytes >= options.reply_bytes {
                work.shorten();
            }
            let limit = self.group.config.bounds.reply_bytes;
            if work.bytes > limit {
                let message =
                    format!("the replies exceed max_client_backlog_bytes ({limit}): ask for less at a time");
                work.fail(&Error::Rejected { message });
                continue;
            }
            let is_charged = scratch.set(&self.group.store.budget, Part::Replies, 2 * work.bytes);
            if !is_charged {
                work.fail(&Error::Rejected { message: format!("the command {OVER_BUDGET}") });
            } else if must_wait
                && !has_prefix
                && let Err(error) = backoff.pause_for_client(self)
            {
                work.fail(&error);
            }
        }
        let starting = || Err(Error::refused(Refusal::Starting));
        work.answers.into_iter().map(|answer| answer.unwrap_or_else(starting)).collect()
    }
}

/// The programs of a batch that are being executed at several shards, with their answers so far.
struct Scattered<'a> {
    batch: &'a [Program],
    /// The slot of each program. A script without declared keys gets the slot that it turns out to
    /// need.
    slots: Vec<Option<u16>>,
    answers: Vec<Option<Answer<Program>>>,
    /// The owners of slots, as the redirects of shards have named them.
    hints: BTreeMap<u16, ShardId>,
    /// The size of the answers so far, in bytes.
    bytes: usize,
    mode: Mode,
}

impl Scattered<'_> {
    /// The indices of the programs without an answer, by the shard to ask.
    fn open_by_shard(&self, routes: &Routes) -> BTreeMap<ShardId, Vec<usize>> {
        let mut groups: BTreeMap<ShardId, Vec<usize>> = BTreeMap::new();
        for index in (0..self.answers.len()).filter(|index| self.answers[*index].is_none()) {
            let slot = if self.mode == Mode::Cluster { None } else { self.slots[index] };
            let owner = slot.and_then(|slot| {
                let hint = self.hints.get(&slot).filter(|hint| routes.map.shards.contains_key(hint));
                hint.copied().or_else(|| routes.owner(slot))
            });
            let shard = owner.unwrap_or(routes.own.shard);
            if self.mode == Mode::Ordered && !groups.is_empty() && !groups.contains_key(&shard) {
                break;
            }
            groups.entry(shard).or_default().push(index);
        }
        groups
    }

    /// Records the answers of a shard. Returns the last answer if its program must be sent again.
    fn note(
        &mut self,
        routes: &Routes,
        shard: ShardId,
        indices: &[usize],
        answers: Vec<Answer<Program>>,
    ) -> Option<Redirect> {
        let mut has_failed = false;
        let mut indices = indices.iter().copied();
        for (answer, index) in answers.into_iter().zip(indices.by_ref()) {
            if let Some(redirect) = Redirect::of(&answer) {
                return self.redirect(routes, shard, index, redirect);
            }
            has_failed |= matches!(answer, Err(Error::NotExecuted { .. } | Error::OutcomeUnknown { .. }));
            self.bytes += Program::answer_bytes(&answer);
            self.set_answer(index, answer);
        }
        if has_failed {
            for index in indices {
                self.set_answer(index, Err(Error::refused(Refusal::Skipped)));
            }
        }
        None
    }

    fn set_answer(&mut self, index: usize, answer: Answer<Program>) {
        let former = self.answers[index].replace(answer);
        assert!(former.is_none(), "program {index} of {} is answered twice", self.batch.len());
    }

    fn redirect(
        &mut self,
        routes: &Routes,
        shard: ShardId,
        index: usize,
        redirect: Redirect,
    ) -> Option<Redirect> {
        let Redirect { slot, owner: Some(owner) } = redirect else { return Some(redirect) };
        let own_slot = *self.slots[index].get_or_insert(slot);
        if own_slot != slot {
            // `shard` serves the program's own slot, or the redirect would name that slot. So the
            // script has used a key of another shard.
            self.set_answer(index, Ok(Reply::Error(NOT_LOCAL.into())));
            return None;
        }
        if self.mode != Mode::Cluster {
            // Programs without keys that follow must not overtake this one.
            if self.slots.get(index + 1) == Some(&None) {
                self.answers.truncate(index + 1);
            }
            self.hints.insert(slot, owner);
            return Some(redirect);
        }
        // The client's slot map is outdated, so its other programs for that owner are redirected,
        // too.
        for (answer, other) in self.answers.iter_mut().zip(&self.slots).skip(index) {
            let is_there =
                |other: &u16| *other == slot || (routes.owner(*other) == Some(owner) && owner != shard);
            *answer =
                other.filter(is_there).map(|slot| Err(Error::Moved { slot, shard: owner })).or(answer.take());
        }
        None
    }

    /// Drops the programs from the first unanswered one on, except those before an answered write.
    fn shorten(&mut self) {
        let first_open = self.answers.iter().position(Option::is_none).unwrap_or(self.answers.len());
        let has_written = |index: &usize| self.answers[*index].is_some() && self.batch[*index].needs().writes;
        let last_write = (first_open..self.answers.len()).rfind(has_written);
        self.answers.truncate(last_write.map_or(first_open, |index| index + 1).max(1));
    }

    fn fail(&mut self, error: &Error) {
        self.answers
            .iter_mut()
            .filter(|answer| answer.is_none())
            .for_each(|it| *it = Some(Err(error.clone())));
    }
}
