//! The connection's side of a [`Pipeline`] that fails: which requests are refused, whether the
//! client has left, and where the refused requests end.
//!
//! Many tasks of a client may share one connection. So a request for another shard that is down
//! does not fail the whole pipeline: it begins an [`Outage`].

use std::time::{Duration, Instant};

use fiber_runtime::time;
use kv_node::shards::Port;
use kv_protocol::command::{Error, Program, Refusal};
use kv_protocol::slots::Slots;
use kv_store::redis::{self, Local, Run, Spec};

use super::{BATCH_BYTES, ClientConnection, MIN_READ};
use crate::resp::decode::{Arguments, RequestBatch};
use crate::resp::error_line::ErrorLine;
use crate::resp::pipeline::{PAUSE, Pipeline};
use crate::resp::{backlog, local};

const ABANDONED: ErrorLine =
    ErrorLine::transient("TRYAGAIN the client has closed its side of the connection during a wait");

/// Whether a command changes the database, the user or the protocol of its connection.
#[inline]
pub(super) fn changes_standing(spec: &Spec) -> bool {
    matches!(spec.run, Run::Local(Local::Select | Local::Auth | Local::Hello | Local::Reset))
}

/// The slots for which the rest of a pipeline is refused, so that it has no hole for any slot.
pub(super) struct Outage {
    slots: Slots,
    /// Since when the outage refuses slots that could be served.
    since: Instant,
}

impl ClientConnection<'_> {
    /// Returns how many of some programs may be executed next, at least one, and until when.
    ///
    /// # Errors
    /// The first one is refused.
    #[inline(always)]
    pub(super) fn admit(&mut self, programs: &[Program], now: Instant) -> Result<(usize, Instant), Error> {
        let deadline = self.session.pipeline.deadline_from(now, &self.server.timeouts)?;
        let Some(outage) = &self.outage else { return Ok((programs.len(), deadline)) };
        std::hint::cold_path();
        match programs.iter().take_while(|it| it.slots().within(&outage.slots).is_empty()).count() {
            0 => Err(Error::refused(Refusal::Skipped)),
            count => Ok((count, deadline)),
        }
    }

    /// Lets the deadline of the requests that have arrived begin at `since`, when the new
    /// connection began to wait for the users.
    #[cold]
    pub(super) fn count_wait_since(&mut self, since: Instant) {
        self.read_rest(Duration::ZERO);
        self.waits_since = self.has_input().then_some(since);
    }

    /// Notes the answer to a program: its error, if it has one.
    pub(super) fn note_answer(&mut self, program: &Program, error: Option<&Error>) {
        let may_be_resent = match error {
            None => return self.note_success(!redis::only_reads(program)),
            Some(Error::OutcomeUnknown { .. }) => false,
            // `EXEC` has ended the watch, so the transaction would run again without its condition.
            Some(_) => program.watched().is_empty(),
        };
        if !may_be_resent {
            self.resend.forbid();
        }
        match error {
            Some(error @ (Error::NotExecuted { .. } | Error::OutcomeUnknown { .. })) => {
                self.note_failure(program, error);
            }
            _ => self.session.pipeline.renew(),
        }
    }

    /// Notes that a program was executed.
    pub(super) fn note_success(&mut self, writes: bool) {
        if writes {
            self.resend.forbid();
        }
        self.session.pipeline.renew();
    }

    #[cold]
    fn note_failure(&mut self, program: &Program, error: &Error) {
        if self.session.pipeline.failure().is_some() {
            return;
        }
        let needed = program.slots();
        let mut slots = self.unreached_slots();
        if let Some(outage) = &self.outage {
            slots = slots.with(&outage.slots);
        }
        if needed.within(&slots).is_empty() {
            return self.session.pipeline.note(Some(error));
        }
        if !redis::only_reads(program) {
            // The retry of an `MSET` must not overwrite later writes to its other slots.
            slots = slots.with(&needed);
        }
        let since = self.outage.as_ref().map_or_else(time::now, |outage| outage.since);
        self.outage = Some(Outage { slots, since });
        self.session.pipeline.renew();
    }

    fn unreached_slots(&self) -> Slots {
        if self.port == Port::Plain { self.server.node.unreached_slots() } else { Slots::default() }
    }

    /// Whether the client has closed its connection during a wait that began at `since`.
    pub(super) fn has_left_since(&self, since: Instant) -> bool {
        self.server.node.has_client_left(self.connection.id, since)
    }

    /// Whether an earlier request of this pipeline was refused, so that the client may resend it.
    #[inline]
    pub(super) fn is_after_refusal(&self) -> bool {
        self.session.pipeline.failure().is_some() || self.outage.is_some() || self.has_refused_answer()
    }

    /// Whether one of the replies so far is a refusal by the node. Input that never pauses counts
    /// as one pipeline only for the timeout of a request.
    #[inline]
    pub(super) fn has_refused_answer(&self) -> bool {
        self.resend.has_refusal(|| self.server.timeouts.request())
    }

    /// Whether a request [changes the standing](changes_standing), by itself or as an `EXEC`.
    pub(super) fn changes_standing(&self, spec: &Spec) -> bool {
        changes_standing(spec) || (matches!(spec.run, Run::Exec) && self.session.has_queued(changes_standing))
    }

    /// Counts the error of a request, and returns its line.
    pub(super) fn error_line(&self, words: Arguments<'_>, error: &Error) -> ErrorLine {
        self.server.metrics.note_error(error);
        self.better_line(words, error).unwrap_or_else(|| error.into())
    }

    /// Returns a line that helps the client more than that of `error`, such as a redirect.
    pub(super) fn better_line(&self, words: Arguments<'_>, error: &Error) -> Option<ErrorLine> {
        let is_skipped = matches!(error, Error::NotExecuted { reason: Refusal::Skipped, .. });
        if is_skipped && self.session.pipeline.is_abandoned() {
            return Some(ABANDONED);
        }
        local::moved(self.server, self.connection, words, error)
    }

    /// Replies with an error. A transient one fails the rest of the pipeline.
    pub(super) fn reply_error(&mut self, line: &ErrorLine) {
        self.session.pipeline.note_line(line);
        self.output.error(line.text());
    }

    /// Replies with `line` to a program that has failed with `error`.
    pub(super) fn reply_answer(&mut self, error: &Error, line: &ErrorLine) {
        // `note_answer` has failed the pipeline for a transient error, maybe only for some slots.
        if error.is_transient() { self.output.error(line.text()) } else { self.reply_error(line) }
    }

    /// Looks for the end of the pipeline if something depends on it. It comes before the last
    /// replies are sent, so that the client's reaction to them is not taken for a part of it.
    #[inline(always)]
    pub(super) fn end_batch(&mut self, batch: &RequestBatch) {
        if !self.has_input() {
            self.resend.note_drained();
        }
        self.session.pipeline.note_batch(batch.len(), self.resend.is_long());
        if self.resend.is_long() && (self.server.hold.is_on() || self.server.listener.is_stopping()) {
            // If the next piece were held or dropped, the client would resend this one, too.
            self.find_end(true);
        } else if self.resend.depends_on_end(&self.output) {
            // The replies of healthy shards do not wait for the sake of a code.
            self.find_end(self.outage.is_none() || batch.len() == 1);
        } else if self.session.watched.has_failed() {
            self.find_end(false);
        } else {
            self.end_failure();
        }
    }

    /// Ends the failure of the pipeline if no input is left.
    #[inline]
    pub(super) fn end_failure(&mut self) {
        if self.session.pipeline.failure().is_some() || self.outage.is_some() {
            self.find_end(false);
        }
    }

    #[inline(always)]
    fn has_input(&self) -> bool {
        self.backlog.is_some() || !self.buffer.is_empty() || self.decoder.is_in_request()
    }

    /// Ends all failures of the pipeline if no input is left. With `is_patient`, it waits for the
    /// next piece of long input.
    #[cold]
    fn find_end(&mut self, is_patient: bool) {
        let must_know = is_patient || self.resend.is_promised() || self.session.watched.has_failed();
        let mut silence = if must_know && self.resend.is_long() { PAUSE } else { Duration::ZERO };
        if self.buffer.is_empty() && !self.decoder.is_in_request() {
            let needed = self.session.pipeline.note_drained();
            if !needed.is_zero() {
                self.await_backlog();
            }
            silence = silence.max(needed);
        }
        if !self.has_input() {
            self.read_rest(silence);
        }
        if self.has_input() {
            return self.close_if_endless();
        }
        if self.session.pipeline.failure().is_some() || self.outage.is_some() {
            self.resend.note_refusal();
        }
        self.resend.note_silence(!silence.is_zero());
        self.session.pipeline = Pipeline::Ready;
        self.outage = None;
        self.session.forget_failed_watch();
    }

    /// Waits until the backlog has input, or the client has taken all replies of earlier batches.
    fn await_backlog(&mut self) {
        let Some(backlog) = &self.backlog else { return };
        // The next read reports a backlog that has failed.
        let next = backlog.next(&mut self.buffer, self.server.budget.batch_bytes(BATCH_BYTES));
        if let Ok(backlog::Next::Drained) = next {
            self.backlog.take().expect("it is there").finish(&mut self.buffer);
        }
    }

    /// Reads what has arrived, or else what arrives within `silence`.
    fn read_rest(&mut self, silence: Duration) {
        let mut arrived = Vec::new();
        if !silence.is_zero() {
            self.stream.set_read_deadline(Some(time::now() + silence));
            // The next read reports a broken connection.
            drop(self.stream.read_append(&mut arrived, MIN_READ));
        }
        self.stream.append_arrived(&mut arrived, MIN_READ);
        if !arrived.is_empty() {
            self.resend.note_arrival();
            self.buffer.extend_from_slice(&arrived);
        }
    }

    /// Closes the connection if refused input has not paused within the timeout of a request. To
    /// serve it again would leave a hole.
    fn close_if_endless(&mut self) {
        let since = match (&self.session.pipeline, &self.outage) {
            (Pipeline::Failed(failure), _) => failure.since,
            (_, None) => return,
            (_, Some(outage)) if outage.slots.without(&self.unreached_slots()).is_empty() => time::now(),
            (_, Some(outage)) => outage.since,
        };
        if let Some(outage) = &mut self.outage {
            outage.since = since;
        }
        if time::now() > since + self.server.timeouts.request() {
            tracing::warn!(
                target: "kvserver::resp::connection::failure",
                peer = %self.connection.peer,
                "client disconnected: its refused pipeline does not end"
            );
            self.session.quit = true;
        }
    }
}
