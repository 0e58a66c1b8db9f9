//! `Unsent`: the memory that a gRPC peer holds by not reading, or by granting no window.
//!
//! A native reader stops reading when its outbox is full. A session must read on, because the
//! window for its replies arrives among the requests. So it stops beginning calls instead.

use crate::frame::LONG;
use crate::server::Shared;
use crate::server::session::Connection;

/// Bytes that h2 has got and not written.
pub(super) struct Unsent<'a> {
    shared: &'a Shared,
    connection: &'a Connection,
    /// The replies of unary calls.
    replies: usize,
    /// The short replies among them. A long one must not hold up the calls beside it.
    short_replies: usize,
    /// The messages of streams. Their credit bounds them.
    messages: usize,
    /// `replies` and `messages` as the limits of the server count them.
    reported: (usize, usize),
}

impl<'a> Unsent<'a> {
    pub(super) fn new(shared: &'a Shared, connection: &'a Connection) -> Unsent<'a> {
        Unsent { shared, connection, replies: 0, short_replies: 0, messages: 0, reported: (0, 0) }
    }

    pub(super) fn add_reply(&mut self, bytes: usize) {
        self.replies += bytes;
        self.short_replies += if bytes < LONG { bytes } else { 0 };
    }

    pub(super) fn remove_reply(&mut self, bytes: usize) {
        self.replies -= bytes;
        self.short_replies -= if bytes < LONG { bytes } else { 0 };
    }

    pub(super) fn add_message(&mut self, cost: u64) {
        self.messages += cost as usize;
    }

    pub(super) fn remove_message(&mut self, cost: u64) {
        self.messages -= cost as usize;
    }

    pub(super) fn has_reply(&self) -> bool {
        self.replies > 0
    }

    pub(super) fn is_empty(&self) -> bool {
        self.replies + self.messages == 0
    }

    /// Whether the replies exceed a limit, so that no call begins.
    pub(super) fn pauses_calls(&self) -> bool {
        let limits = &self.shared.limits;
        self.short_replies > limits.reply_queue_bytes || self.replies > limits.max_call_bytes_per_connection
    }

    /// Counts the bytes as held for the peer, like replies that wait for a native outbox. Most are
    /// written before the session waits again, and are never counted.
    pub(super) fn report(&mut self) {
        if self.reported == (self.replies, self.messages) {
            return;
        }
        let (replies, messages) = std::mem::replace(&mut self.reported, (self.replies, self.messages));
        let (before, now) = (replies + messages, self.replies + self.messages);
        self.connection.share.add_bytes(self.shared, now.saturating_sub(before));
        self.connection.share.give_bytes(self.shared, before.saturating_sub(now));
        self.connection.running.update_if(|running| {
            running.replies = running.replies + self.replies - replies;
            ((), self.replies < replies)
        });
    }
}

impl Drop for Unsent<'_> {
    fn drop(&mut self) {
        self.replies = 0;
        self.messages = 0;
        self.report();
    }
}
