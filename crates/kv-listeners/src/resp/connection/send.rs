//! Sends the replies of a connection to its client.

use std::io::{self, IoSlice, Write};
use std::sync::Arc;

use kv_node::shards::Port;
use kv_process::net::stream::Stream;
use kv_process::runtime::has_stack_for_helper;

use super::resend::RETRIED_AT_ALL_SHARDS;
use super::{ClientConnection, Disconnected};
use crate::listener;
use crate::resp::backlog::{Backlog, End};
use crate::resp::decode::Arguments;
use crate::resp::encode::{Output, known_code};
use crate::resp::local::Replies;
use crate::resp::push::queue::{PushHandle, PushQueue};
use crate::resp::push::redirects::empty_inbox;
use crate::resp::state::ServerState;

impl ClientConnection<'_> {
    /// Sends the replies; what the client does not take at once goes to the backlog.
    pub(super) fn send(&mut self) -> Result<(), Disconnected> {
        self.send_inlined()
    }

    /// Does what [`ClientConnection::send`] does, inlined for the one call that each batch makes.
    #[inline(always)]
    pub(super) fn send_inlined(&mut self) -> Result<(), Disconnected> {
        if self.output.error_count() > 0 {
            self.settle_errors();
        }
        if self.replies != Replies::Sent || self.push_handle.is_some() || self.backlog.is_some() {
            self.pass_on();
            return Ok(());
        }
        match self.output.send(&mut AtOnce(self.stream)) {
            Ok(()) if !self.stream.has_unsent() => Ok(()),
            sent => self.begin_backlog(sent),
        }
    }

    /// Drops the replies, or gives them to the fiber that writes to the socket.
    #[inline(never)]
    fn pass_on(&mut self) {
        if self.replies != Replies::Sent {
            self.output = Output::new();
        } else if let Some(push_handle) = &self.push_handle {
            push_handle.push(&mut self.output);
        } else if let Some(backlog) = &self.backlog {
            backlog.push(std::mem::take(&mut self.output));
        }
    }

    /// Begins a backlog for the bytes that a send has left in the output or in the TLS session.
    #[cold]
    fn begin_backlog(&mut self, sent: io::Result<()>) -> Result<(), Disconnected> {
        // Only a client that has logged in may have a backlog of replies.
        if self.is_stranger() || sent.as_ref().is_err_and(|error| error.kind() != io::ErrorKind::WouldBlock) {
            return sent.map_err(|_| Disconnected);
        }
        if !has_stack_for_helper() {
            return Err(Disconnected);
        }
        let ServerState { config, metrics, budget, .. } = &**self.server;
        let rest = std::mem::take(&mut self.output);
        self.backlog = Some(Backlog::start(config, metrics, budget, &self.memory.account, self.stream, rest));
        Ok(())
    }

    /// Gives the errors among the replies their final codes, and counts them.
    #[cold]
    pub(super) fn settle_errors(&mut self) {
        self.resend.settle(&mut self.output, self.session.pipeline.failure().is_some());
        // A node that has not caught up since its start may not know of the shards.
        let may_have_shards = || self.server.node.routes().is_some() || !self.server.access.knew_users();
        if self.port == Port::Cluster && may_have_shards() {
            self.output.reword_refusals(RETRIED_AT_ALL_SHARDS, "TRYAGAIN");
        }
        let errors = self.output.take_errors();
        let Some(first) = errors.first() else { return };
        self.first_error.get_or_insert_with(|| known_code(first));
        self.server.metrics.error_replies.add(errors.len() as u64);
        self.server.statistics.errors.note(errors);
    }

    /// Sends or drops the replies so far, and then switches to the reply mode that the client has
    /// chosen.
    pub(super) fn change_replies(&mut self, words: Arguments<'_>) -> Result<(), Disconnected> {
        self.send()?;
        let were_dropped = self.replies != Replies::Sent;
        if were_dropped && self.session.replies == Replies::Sent {
            // The reply to the request that turned replies on was dropped, so it is written again.
            // The exception is a `RESET` directly after `CLIENT REPLY SKIP`, whose reply stays
            // skipped.
            let is_reset = words.get(0).eq_ignore_ascii_case(b"reset");
            if !(is_reset && self.replies == Replies::DroppedOnce) {
                self.output.simple(if is_reset { "RESET" } else { "OK" });
            }
        }
        self.session.replies = self.session.replies.next();
        self.replies = self.session.replies;
        Ok(())
    }

    /// Begins or ends `MONITOR` for this client.
    pub(super) fn change_monitoring(&mut self) -> Result<(), Disconnected> {
        self.is_monitoring = self.session.is_monitor;
        if self.is_monitoring {
            self.push_queue()?;
            self.send()?;
            self.push_handle.iter().for_each(PushHandle::monitor);
        }
        Ok(())
    }

    /// Returns the push queue of the client, and begins it if there is none.
    pub(super) fn push_queue(&mut self) -> Result<Arc<PushQueue>, Disconnected> {
        // One fiber at a time writes to the socket.
        self.end_backlog()?;
        let push_handle = self.push_handle.get_or_insert_with(|| {
            self.seat.expire();
            PushHandle::begin(
                &self.server.push_queues,
                &self.server.monitors,
                &self.memory.account,
                self.stream,
                self.connection.id,
                self.connection.owner(),
                self.session.version,
            )
        });
        Ok(Arc::clone(&push_handle.push_queue))
    }

    /// Sets whether messages and invalidations wait for the replies that are being made.
    #[inline(always)]
    pub(super) fn hold_pushes(&self, holds: bool) {
        if let Some(push_handle) = &self.push_handle {
            push_handle.update(self.session.version, self.session.is_subscribed, holds);
            empty_inbox(&self.connection.data.inbox, &push_handle.push_queue);
        }
    }

    /// Waits until the client has taken the replies that wait for it.
    pub(super) fn end_backlog(&mut self) -> Result<(), Disconnected> {
        if let Some(backlog) = &self.backlog {
            if let Err(end) = backlog.wait_until_sent() {
                return self.give_up(end);
            }
            self.backlog.take().expect("it is there").finish(&mut self.buffer);
        }
        Ok(())
    }

    /// Waits until the client has read enough of its replies to get more.
    #[inline(always)]
    pub(super) fn wait_for_turn(&mut self) -> Result<(), Disconnected> {
        if self.memory.account.is_evicted() {
            return Err(Disconnected);
        }
        let Some(backlog) = &self.backlog else { return Ok(()) };
        let turn = backlog.wait_for_turn();
        self.session.pipeline.renew();
        turn.or_else(|end| self.give_up(end))
    }

    /// Ends a connection whose backlog cannot continue. The client gets the replies so far, and
    /// then the reason.
    pub(super) fn give_up(&mut self, end: End) -> Result<(), Disconnected> {
        if let End::TooMuch(message) = end {
            tracing::warn!(
                target: "kvserver::resp::connection::send",
                peer = %self.connection.peer,
                message,
                "client disconnected"
            );
            self.output.error(&message);
            self.send()?;
            self.end_after_replies()?;
        }
        Err(Disconnected)
    }

    /// Waits until the client has taken its replies, and ends the connection so that the last of
    /// them arrives.
    pub(super) fn end_after_replies(&mut self) -> Result<(), Disconnected> {
        self.memory.owes_replies = true;
        if let Some(push_handle) = self.push_handle.take() {
            let is_sent = push_handle.finish();
            if !is_sent {
                return Err(Disconnected);
            }
        }
        match self.backlog.take() {
            backlog if self.session.has_shut_down => _ = backlog.map(|it| it.drain()),
            None => listener::linger(self.stream),
            Some(backlog) => {
                if backlog.drain() {
                    backlog.linger(self.stream, self.server.config.partial_timeout);
                }
            }
        }
        Ok(())
    }
}

/// A wrapper of a socket whose writes take what fits, and never wait.
struct AtOnce<'a>(&'a Stream);

impl Write for AtOnce<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
