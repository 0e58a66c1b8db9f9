//! Executes batches without a write. They pass a read barrier and read the applied state, without
//! the executor. A follower reads its own state, at a point that the leader has confirmed.
//!
//! [`early`] executes the reads of a batch with writes.
//!
//! A key expires when an entry of the log carries a time that is not before its deadline. If a read
//! meets a key that has expired by the leader's clock only, the log gets that time first. So no
//! node reads an expired key, and none reads it again, whatever happens to the clock.

mod early;

use std::sync::Arc;

use bytes::Bytes;
use fiber_runtime::time;
use kv_process::runtime;
use kv_protocol::command::backend::answer_bytes;
use kv_protocol::command::stop::{OVER_BUDGET, Stop};
use kv_protocol::command::{Error, Program, Read, ReadOutcome, Refusal, Request, Response};
use kv_store::keyspace::{Pin, Summary, View, WriteBatch};
use kv_store::redis::WRONG_TYPE;
use kv_store::requests::NOT_ROUTED;
use kv_values::budget::{Budget, Part, SMALL_BYTES, Scratch};
use kv_values::contain::contain;

use super::operation::{Answer, BackgroundTask, Operation};

use super::scripts::Context;
use super::{Group, RequestOptions};

impl Group {
    /// See [`Operation::read`].
    pub(super) fn read_programs(
        &self,
        batch: &[Program],
        has_lua: bool,
        options: RequestOptions,
    ) -> Result<Option<Vec<Answer<Program>>>, Error> {
        let deadline = options.deadline;
        let mut context = self.read_context(has_lua, options);
        self.confirm(deadline, options.read_mode)?;
        let now = self.now(deadline)?;
        let mut read = || self.read_once(batch, &mut context, now, options);
        let mut attempt = || -> Result<_, Error> {
            if !has_lua {
                return Ok(read());
            }
            let _turn = self
                .scripts
                .readers
                .acquire_until(deadline)
                .ok_or(Error::refused(Refusal::DeadlineExceeded))?;
            Ok(runtime::offload_scripts(None, &mut read))
        };
        let mut answers = attempt()?;
        if answers.is_none() && options.origin.is_shared {
            // The shared job is split, so that only the client with the expired key waits for the
            // executor.
            return Ok(Some(vec![Err(Error::refused(Refusal::Skipped))]));
        }
        if answers.is_none() {
            self.log_time(1, deadline)?;
            answers = attempt()?;
        }
        if let Some(texts) = context.texts {
            // The client does not wait for a long script of another client. If the queue is full,
            // this client gets NOSCRIPT later and sends the text again.
            self.try_queue(BackgroundTask::Keep(texts), options);
        }
        // If a script's text was missing, the executor runs the batch, because it may know a text
        // that is not applied yet.
        Ok(if context.has_missed { None } else { answers })
    }

    pub(super) fn read_context(&self, has_lua: bool, options: RequestOptions) -> Context<'_> {
        Context {
            scripts: &self.scripts,
            blocked_clients: None,
            arrived: time::recent(),
            deadline: options.deadline,
            has_lua,
            trials: None,
            texts: None,
            has_missed: false,
        }
    }

    /// See [`Operation::read_applied`].
    pub(super) fn read_once(
        &self,
        batch: &[Program],
        context: &mut Context<'_>,
        now: u64,
        options: RequestOptions,
    ) -> Option<Vec<Answer<Program>>> {
        let (pin, summary) = self.store.keys()?.pin_with_summary();
        let mut write_batch = self.read_batch(&pin, &summary, now);
        let answers = execute(&mut write_batch, context, batch, &self.store.budget, options.reply_bytes);
        (!write_batch.needs_time()).then_some(answers)
    }

    /// Returns the view through which the reads of clients see a revision.
    #[inline(always)]
    fn read_batch<'a>(&'a self, pin: &'a Pin, summary: &'a Summary, now: u64) -> WriteBatch<'a> {
        let mut write_batch = WriteBatch::for_reads(pin, summary, now, self.config.bounds);
        write_batch.note_usage();
        write_batch.stopwatch = self.store.stopwatch();
        write_batch.set_budget(&self.store.budget);
        write_batch.obey(|| self.permits.present());
        write_batch
    }

    /// Answers the first reads of clerks from the applied state.
    pub(super) fn read_requests(
        &self,
        view: &View,
        reads: &[&Read],
        options: RequestOptions,
    ) -> Vec<Answer<Request>> {
        let reply_bytes = self.store.budget.batch_bytes(options.reply_bytes);
        view.prefetch(reads.iter().copied());
        let mut answers = Vec::with_capacity(reads.len());
        let mut bytes = 0;
        for read in reads {
            let mut scratch = Scratch::default();
            if let Read::MultiGet { keys } = read
                && let Err(refusal) = self.admit_values(view, keys, &mut scratch)
            {
                answers.push(Err(refusal));
                continue;
            }
            let Some(outcome) = contain(|| view.read(read)) else {
                answers.push(Request::Read((*read).clone()).stopped(Stop::Panic));
                continue;
            };
            if let (
                Read::Get { key } | Read::Length { key },
                ReadOutcome::Value(None) | ReadOutcome::Length(0),
            ) = (read, &outcome)
                && view.value(0, key).is_some_and(|value| value.string_len().is_none())
            {
                answers.push(Err(Error::Rejected { message: WRONG_TYPE.to_owned() }));
                continue;
            }
            let answer = Ok(Response::Read(outcome));
            bytes += answer_bytes(&answer);
            answers.push(answer);
            if bytes >= reply_bytes {
                break;
            }
        }
        // This check comes last, because the cluster may have become a shard during the reads.
        if self.store.routes().is_some() { vec![Err(NOT_ROUTED)] } else { answers }
    }

    /// Charges the values of `keys` before they are read: a request may repeat a key.
    fn admit_values(&self, view: &View, keys: &[Bytes], scratch: &mut Scratch) -> Result<(), Error> {
        let size: usize = keys.iter().map(|key| view.length(key)).sum();
        let limit = self.config.bounds.reply_bytes;
        if size > limit {
            let message = format!(
                "the reply of {size} bytes exceeds max_client_backlog_bytes ({limit}): ask for less at a time"
            );
            return Err(Error::Rejected { message });
        }
        let is_charged = scratch.set(&self.store.budget, Part::Replies, size);
        if !is_charged {
            return Err(Error::Rejected { message: format!("the command {OVER_BUDGET}") });
        }
        Ok(())
    }

    /// Waits until the applied state is current, and has no expired key that `reads` would meet.
    pub(crate) fn prepare_reads(&self, reads: &[&Read], options: RequestOptions) -> Result<(), Error> {
        self.confirm(options.deadline, options.read_mode)?;
        let view = self.keys()?;
        if !view.has_deadlines() {
            return Ok(());
        }
        let now = self.now(options.deadline)?;
        if reads.iter().any(|read| view.has_expiring(read, now)) {
            self.log_time(1, options.deadline)
        } else {
            Ok(())
        }
    }
}

/// Executes programs until their replies take `reply_bytes`, and at least one.
fn execute(
    write_batch: &mut WriteBatch<'_>,
    context: &mut Context<'_>,
    batch: &[Program],
    budget: &Arc<Budget>,
    reply_bytes: usize,
) -> Vec<Answer<Program>> {
    write_batch.prefetch(batch.iter());
    let mut answers = Vec::with_capacity(batch.len());
    let mut bytes = 0;
    // The memory of the answers so far: other fibers may run during the next program.
    let mut held = 0;
    let mut charge = None;
    for program in batch {
        write_batch.restart_meter();
        if held >= SMALL_BYTES {
            charge.get_or_insert_with(|| budget.charge(Part::Replies)).set(held - held % SMALL_BYTES);
        }
        let answer = answers.push_mut(program.execute(write_batch, context));
        match write_batch.take_stop() {
            Some(stop) => *answer = program.stopped(stop),
            None => held += write_batch.held(),
        }
        bytes += Program::answer_bytes(answer) + write_batch.work();
        if bytes >= budget.batch_bytes(reply_bytes) || Program::ends_batch(answer) {
            break;
        }
    }
    answers
}
