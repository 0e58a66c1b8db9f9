//! The connection's side of a [`Pipeline`] that fails: whether the client has left, and where the
//! refused requests end.

use std::time::Instant;

use fiber_runtime::time;

use super::{MIN_READ, Serving};
use crate::command::KvError;
use crate::resp::decode::Arguments;
use crate::resp::pipeline::Pipeline;
use crate::resp::reply;

impl Serving<'_> {
    /// Whether the client has closed its connection during a wait that began at `since`.
    pub(super) fn has_left_since(&self, since: Instant) -> bool {
        self.door.link.as_ref().is_some_and(|link| link.has_client_left(self.connection.id, since))
    }

    /// Counts the error of a request, and returns its line.
    pub(super) fn error_line(&self, words: Arguments<'_>, error: &KvError) -> String {
        self.door.metrics.note_error(error);
        self.moved(words, error).unwrap_or_else(|| reply::error_text(error))
    }

    /// Ends the failure of the pipeline if no input is left. It comes before the last replies are
    /// sent, so that the client's retry is not refused.
    ///
    /// If the input does not pause within the timeout of a request, the connection is closed. To
    /// serve it again would leave a hole.
    pub(super) fn end_failure(&mut self) {
        let Pipeline::Failed { since, .. } = self.session.pipeline else { return };
        if self.backlog.is_none() && self.buffer.is_empty() {
            let mut arrived = Vec::new();
            self.stream.append_arrived(&mut arrived, MIN_READ);
            self.buffer.extend_from_slice(&arrived);
        }
        let has_input = self.backlog.is_some() || !self.buffer.is_empty() || self.decoder.is_in_request();
        if !has_input {
            self.session.pipeline = Pipeline::Ready;
        } else if time::now() > since + self.door.request_timeout() {
            tracing::warn!(peer = %self.connection.peer, "client disconnected: its refused pipeline does not end");
            self.session.quit = true;
        }
    }
}
