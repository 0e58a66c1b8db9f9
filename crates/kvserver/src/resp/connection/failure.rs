//! The connection's side of a [`Pipeline`] that fails: whether the client has left, and where the
//! refused requests end.

use std::time::Instant;

use super::{MIN_READ, Serving};
use crate::command::KvError;
use crate::resp::decode::Arguments;
use crate::resp::pipeline::Pipeline;
use crate::resp::reply;

/// More input than the buffers of two sockets hold. A client whose input never pauses is served
/// again after so many bytes beyond `max_client_backlog_bytes`.
const SOCKET_BYTES: usize = 64 << 20;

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

    /// Ends the failure of the pipeline if no input is left, after `bytes` more of it were refused.
    /// It comes before the last replies are sent, so that the client's retry is not refused.
    pub(super) fn end_failure(&mut self, bytes: usize) {
        let Pipeline::Failed { refused_bytes, .. } = &mut self.session.pipeline else { return };
        *refused_bytes += bytes;
        let is_endless =
            *refused_bytes > self.door.config.max_client_backlog_bytes.saturating_add(SOCKET_BYTES);
        if self.backlog.is_none() && self.buffer.is_empty() {
            let mut arrived = Vec::new();
            self.stream.append_arrived(&mut arrived, MIN_READ);
            self.buffer.extend_from_slice(&arrived);
        }
        let has_input = self.backlog.is_some() || !self.buffer.is_empty() || self.decoder.is_in_request();
        if is_endless || !has_input {
            self.session.pipeline = Pipeline::Ready;
        }
    }
}
