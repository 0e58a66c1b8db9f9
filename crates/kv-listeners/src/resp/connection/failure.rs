//! The connection's side of a [`Pipeline`] that fails: which requests are refused, whether the
//! client has left, and where the refused requests end.
//!
//! # A refused change of state
//!
//! After a refused `SELECT`, `AUTH` or `MULTI`, the node cannot know which state the client
//! believes in: a pool hands the connection to its next user, and a producer reads no replies. So
//! the node refuses all further requests, and closes the connection when it has answered those
//! that have arrived.
//!
//! There is one exception. If every request of a batch was refused with a code that invites a
//! retry, the client may send that batch again. Any other request ends the connection.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{Duration, Instant};

use fiber_runtime::time;
use kv_protocol::command::{Error, Program, Refusal};
use kv_store::redis::{self, Run, Spec};

use super::resend::RETRIED;
use super::{BATCH_BYTES, ClientConnection, MIN_READ};
use crate::resp::backlog;
use crate::resp::decode::{Arguments, RequestBatch};
use crate::resp::error_line::ErrorLine;
use crate::resp::local::{self, Replies};
use crate::resp::pipeline::{PAUSE, Pipeline, changes_standing};

const ABANDONED: ErrorLine =
    ErrorLine::transient("TRYAGAIN the client has closed its side of the connection during a wait");

/// Whether a connection survives a refused change of its state.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Retry {
    /// It does if the current batch is refused as a whole.
    Possible,
    /// It does if the next batch has this [`digest`].
    Awaited(u64),
    Impossible,
}

fn digest(batch: &RequestBatch) -> u64 {
    let mut hasher = DefaultHasher::new();
    for words in batch.iter() {
        words.len().hash(&mut hasher);
        words.tail(0).for_each(|word| word.hash(&mut hasher));
    }
    hasher.finish()
}

impl ClientConnection<'_> {
    /// Begins a batch. It is refused if the client had to retry another one.
    #[inline(always)]
    pub(super) fn begin_batch(&mut self, batch: &RequestBatch) {
        self.resend.begin_batch(batch.input_bytes() + self.buffer.len());
        if matches!(self.retry, Retry::Awaited(refused) if refused != digest(batch)) {
            self.session.pipeline.miss_change();
        }
        // A retry would not repeat the earlier requests of a transaction.
        let may_retry = !self.session.pipeline.has_missed_change()
            && !self.session.is_in_transaction()
            && self.replies == Replies::Sent;
        self.retry = if may_retry { Retry::Possible } else { Retry::Impossible };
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
            Some(Error::NotExecuted { .. } | Error::OutcomeUnknown { .. }) => {
                self.session.pipeline.note(error)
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

    /// Whether the client has closed its connection during a wait that began at `since`.
    pub(super) fn has_left_since(&self, since: Instant) -> bool {
        self.server.node.has_client_left(self.connection.id, since)
    }

    /// Whether a failed pipeline refuses a request that needs no leader.
    #[cold]
    pub(super) fn is_skipped(&self, spec: &Spec) -> bool {
        // A retry of the refused request must find the same database and the same user.
        self.session.pipeline.has_missed_change() || changes_standing(spec) || self.executes_change(spec)
    }

    /// Whether a request is the `EXEC` of a transaction that changes the connection's state.
    pub(super) fn executes_change(&self, spec: &Spec) -> bool {
        matches!(spec.run, Run::Exec) && self.session.has_queued_change()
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

    /// Looks for the end of the pipeline if something depends on it. It comes before the last
    /// replies are sent, so that the client's reaction to them is not taken for a part of it.
    #[inline(always)]
    pub(super) fn end_batch(&mut self, batch: &RequestBatch) {
        if !self.has_input() {
            self.resend.note_drained();
        }
        self.session.pipeline.note_batch(batch.len());
        if self.session.pipeline.has_missed_change() {
            return self.end_missed_change(batch);
        }
        if self.resend.is_long() && (self.server.hold.is_on() || self.server.listener.is_stopping()) {
            // If the next piece were held or dropped, the client would resend this one, too.
            self.find_end(true);
        } else if self.resend.depends_on_end(&self.output) {
            self.find_end(true);
        } else if self.session.watched.has_failed() {
            self.find_end(false);
        } else {
            self.end_failure();
        }
    }

    /// Ends a batch after a refused change of state. If no input is left, the connection closes or
    /// awaits a retry.
    #[cold]
    fn end_missed_change(&mut self, batch: &RequestBatch) {
        if self.retry == Retry::Possible && self.output.count_refusals(RETRIED) == batch.len() {
            self.retry = Retry::Awaited(digest(batch));
        }
        self.find_end(self.resend.depends_on_end(&self.output));
        if self.session.pipeline.has_missed_change() {
            self.retry = Retry::Impossible;
        }
    }

    /// Ends the failure of the pipeline if no input is left.
    #[inline]
    pub(super) fn end_failure(&mut self) {
        if self.session.pipeline.failure().is_some() {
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
        self.resend.note_silence(!silence.is_zero());
        if self.session.pipeline.has_missed_change() && !matches!(self.retry, Retry::Awaited(_)) {
            tracing::debug!(
                target: "kvserver::resp::connection::failure",
                peer = %self.connection.peer,
                "client disconnected: a change of its connection's state was refused"
            );
            self.session.quit = true;
            return;
        }
        self.session.pipeline = Pipeline::Ready;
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
        let Pipeline::Failed(failure) = &self.session.pipeline else { return };
        if time::now() > failure.since + self.server.timeouts.request() {
            tracing::warn!(
                target: "kvserver::resp::connection::failure",
                peer = %self.connection.peer,
                "client disconnected: its refused pipeline does not end"
            );
            self.session.quit = true;
        }
    }
}
