//! The connection's side of a [`Pipeline`] that fails: whether the client has left, and where the
//! refused requests end.
//!
//! Many tasks of a client may share one connection. So a request for another shard that is down
//! does not fail the whole pipeline: it begins an [`Outage`].

use std::time::Instant;

use fiber_runtime::time;
use kv_node::shards::Port;
use kv_protocol::command::{Error, Program, Refusal};
use kv_protocol::slots::Slots;
use kv_store::redis;

use super::resend::PAUSE;
use super::{ClientConnection, MIN_READ};
use crate::resp::decode::{Arguments, Batch};
use crate::resp::pipeline::Pipeline;
use crate::resp::reply;

/// The slots for which the rest of a pipeline is refused, so that it has no hole for any slot.
pub(super) struct Outage {
    slots: Slots,
    /// Since when it refuses slots that could be served.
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

    /// Counts the error of a request, and returns its line.
    pub(super) fn error_line(&self, words: Arguments<'_>, error: &Error) -> String {
        self.server.metrics.note_error(error);
        self.moved(words, error).unwrap_or_else(|| reply::error_text(error))
    }

    /// Looks for the end of the pipeline if something depends on it. It comes before the last
    /// replies are sent, so that the client's reaction to them is not taken for a part of it.
    #[inline(always)]
    pub(super) fn end_batch(&mut self, batch: &Batch) {
        if !self.has_input() {
            self.resend.note_drained();
        }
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
        let waits = must_know && self.resend.is_long();
        if !self.has_input() {
            self.read_rest(waits);
        }
        if self.has_input() {
            return self.close_if_endless();
        }
        self.resend.note_silence(waits);
        self.session.pipeline = Pipeline::Ready;
        self.outage = None;
        self.session.forget_failed_watch();
    }

    /// Reads what has arrived, or with `waits` what arrives within [`PAUSE`].
    fn read_rest(&mut self, waits: bool) {
        let mut arrived = Vec::new();
        if waits {
            self.stream.set_read_deadline(Some(time::now() + PAUSE));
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
            (Pipeline::Failed { since, .. }, _) => *since,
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
