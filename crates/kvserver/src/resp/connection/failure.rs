//! The connection's side of a [`Pipeline`] that fails: whether the client has left, and where the
//! refused requests end.
//!
//! Many tasks of a client may share one connection. So a request for another shard that is down
//! does not fail the whole pipeline: it begins an [`Outage`].

use std::time::Instant;

use fiber_runtime::time;
use kv_protocol::command::{Error, Program, Refusal};
use kv_protocol::slots::Slots;
use kv_store::redis;

use super::{MIN_READ, Serving};
use crate::resp::decode::Arguments;
use crate::resp::pipeline::Pipeline;
use crate::resp::reply;
use crate::shards::Port;

/// The slots for which the rest of a pipeline is refused, so that it has no hole for any slot.
pub(super) struct Outage {
    slots: Slots,
    /// Since when it refuses slots that could be served.
    since: Instant,
}

impl Serving<'_> {
    /// Returns how many of some programs may be executed next, at least one, and until when.
    ///
    /// # Errors
    /// The first one is refused.
    #[inline(always)]
    pub(super) fn admit(&mut self, programs: &[Program]) -> Result<(usize, Instant), Error> {
        let deadline = self.session.pipeline.deadline(&self.server.timeouts)?;
        let Some(outage) = &self.outage else { return Ok((programs.len(), deadline)) };
        std::hint::cold_path();
        match programs.iter().take_while(|it| it.slots().within(&outage.slots).is_empty()).count() {
            0 => Err(Error::refused(Refusal::Skipped)),
            count => Ok((count, deadline)),
        }
    }

    /// Notes the answer to a program: its error, if it has one.
    pub(super) fn note_answer(&mut self, program: &Program, error: Option<&Error>) {
        match error {
            Some(error @ (Error::NotExecuted { .. } | Error::OutcomeUnknown { .. })) => {
                self.note_failure(program, error);
            }
            _ => self.session.pipeline.renew(),
        }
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
        if self.port() == Port::Plain { self.server.node.unreached_slots() } else { Slots::default() }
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

    /// Ends the failure of the pipeline if no input is left. It comes before the last replies are
    /// sent, so that the client's retry is not refused.
    ///
    /// If the input does not pause within the timeout of a request, the connection is closed. To
    /// serve it again would leave a hole.
    #[inline]
    pub(super) fn end_failure(&mut self) {
        if self.session.pipeline.failure().is_some() || self.outage.is_some() {
            self.end_or_close();
        }
    }

    #[cold]
    fn end_or_close(&mut self) {
        let since = match (&self.session.pipeline, &self.outage) {
            (Pipeline::Failed { since, .. }, _) => *since,
            (_, None) => return,
            (_, Some(outage)) if outage.slots.without(&self.unreached_slots()).is_empty() => time::now(),
            (_, Some(outage)) => outage.since,
        };
        if let Some(outage) = &mut self.outage {
            outage.since = since;
        }
        if self.backlog.is_none() && self.buffer.is_empty() {
            let mut arrived = Vec::new();
            self.stream.append_arrived(&mut arrived, MIN_READ);
            self.buffer.extend_from_slice(&arrived);
        }
        let has_input = self.backlog.is_some() || !self.buffer.is_empty() || self.decoder.is_in_request();
        if !has_input {
            self.session.pipeline = Pipeline::Ready;
            self.outage = None;
        } else if time::now() > since + self.server.timeouts.request() {
            tracing::warn!(peer = %self.connection.peer, "client disconnected: its refused pipeline does not end");
            self.session.quit = true;
        }
    }
}
