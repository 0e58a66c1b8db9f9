//! `CHANGES` outside of a transaction, which may wait. A second fiber waits for the changes, so
//! that the connection's own one notices a timeout, `CLIENT UNBLOCK`, or that the client has left.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use fiber_runtime::time;
use kv_node::changes::Reading;
use kv_process::runtime::has_stack_for_helper;
use kv_store::acl::Sight;
use kv_store::redis::Spec;
use kv_values::budget::Part;

use super::wait::Reader;
use super::{ClientConnection, Disconnected};
use crate::resp::decode::Arguments;
use crate::resp::error_line::ErrorLine;
use crate::resp::local;
use crate::resp::push::blocked::{Blocked, End, Mailbox};

/// About the memory of a reader that waits: the used part of its second stack, and its cursor.
const WAITING_BYTES: usize = 16 << 10;

/// How long after its timeout a reader waits for the cursor that its wait has reached.
const LAST_ANSWER_TIME: Duration = Duration::from_millis(300);

/// Lists a reader among the blocked clients until it is dropped.
struct Listed<'a>(&'a Blocked, u64);

impl Drop for Listed<'_> {
    fn drop(&mut self) {
        self.0.unregister(self.1);
        self.0.count.fetch_sub(1, Ordering::Relaxed);
    }
}

impl ClientConnection<'_> {
    pub(super) fn changes(&mut self, spec: &'static Spec, words: Arguments<'_>) -> Result<(), Disconnected> {
        self.wait_for_turn()?;
        let start = time::now();
        let user = self.session.login.rights();
        let mut result = local::changes::begin(self.server, words, &user);
        // As in Redis, the time that the client is blocked does not count.
        let took = time::now().saturating_duration_since(start);
        if let Ok(reading) = &mut result
            && let Some(timeout) = reading.block.filter(|_| reading.changes.is_empty())
            && let Err(error) = self.await_changes(reading, words, timeout)?
        {
            result = Err(error);
        }
        self.server.statistics.note_call(self.connection, (spec, words), took, result.is_err());
        self.follow_users()?;
        let newer = self.session.login.rights();
        if let Ok(reading) = &mut result
            && !Arc::ptr_eq(&user, &newer)
            && let Err(error) = reading.restrict(&Sight::of(&newer, &self.server.renames))
        {
            result = Err(error.into());
        }
        match result {
            Ok(reading) => {
                let _changes = self.memory.account.charge(Part::Replies).of(reading.changes.as_bytes().len());
                if self.memory.account.is_evicted() {
                    return Err(Disconnected);
                }
                local::changes::reply(&reading, &mut self.output, self.session.version);
            }
            Err(line) => {
                // The code of a refusal depends on the end of the pipeline, so the batch sends it.
                self.reply_error(&line);
                self.session.pipeline.renew();
                return Ok(());
            }
        }
        self.session.pipeline.renew();
        self.send()
    }

    /// Returns the line for the client if the wait ends with an error.
    fn await_changes(
        &mut self,
        reading: &mut Reading<'_>,
        words: Arguments<'_>,
        timeout: Duration,
    ) -> Result<Result<(), ErrorLine>, Disconnected> {
        self.send()?;
        self.end_backlog()?;
        let account = self.memory.account.clone();
        let _waiting = account.charge(Part::Requests).of(WAITING_BYTES);
        if account.is_evicted() || !has_stack_for_helper() {
            return Err(Disconnected);
        }
        let is_after_write = self.resend.is_forbidden();
        self.connection
            .data
            .note_blocked(Some(Arc::new(local::call(self.session.database, words))), is_after_write);
        self.follow_users()?;
        self.serve_inbox()?;
        self.hold_pushes(false);

        let socket = Arc::new(self.stream.share());
        let mailbox = Arc::new(Mailbox::new(&socket));
        mailbox.mail.lock(|mail| mail.connection = Some(self.connection.id));
        let blocked = &*self.server.blocked;
        blocked.count.fetch_add(1, Ordering::Relaxed);
        let _listed = Listed(blocked, blocked.register(&mailbox));
        let until = time::now().checked_add(timeout).filter(|_| !timeout.is_zero());
        let user = self.session.login.rights();
        let sight = Sight::of(&user, &self.server.renames);
        // The helper ends at `until` by itself, with a newer cursor.
        let cancel_at = until.and_then(|until| until.checked_add(LAST_ANSWER_TIME));
        let outcome = RefCell::new(None);
        let mut reader = None;
        let end = fiber_runtime::scope(|scope| {
            let helper = scope.spawn_local(|| {
                let result = reading.wait(&sight, until).map_err(ErrorLine::from);
                outcome.replace(Some(result));
                mailbox.news.notify_one();
            });
            let end = loop {
                let is_stopping = self.server.listener.is_stopping();
                let end = mailbox.mail.lock(|mail| mail.end).or(is_stopping.then_some(End::Stopping));
                if end.is_some()
                    || outcome.borrow().is_some()
                    || cancel_at.is_some_and(|it| time::now() >= it)
                {
                    break end;
                }
                Reader::sleep(&mut reader, &socket, (&mailbox, &mailbox.news), &account, cancel_at);
            };
            helper.cancel();
            end
        });
        self.connection.data.note_blocked(None, false);
        if let Some(reader) = reader {
            self.buffer.extend_from_slice(&reader.finish());
        }
        self.hold_pushes(self.session.tracking.is_some());
        match end {
            Some(End::Disconnected) => Err(Disconnected),
            Some(End::Error) => Ok(Err("UNBLOCKED client unblocked via CLIENT UNBLOCK".into())),
            // The reply has the cursor, with which the client goes on at any node.
            _ => Ok(outcome.into_inner().unwrap_or(Ok(()))),
        }
    }
}
