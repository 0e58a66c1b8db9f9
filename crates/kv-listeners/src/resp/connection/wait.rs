//! Requests after which the connection waits: blocking commands, writes of a client that caches,
//! and those that `CLIENT PAUSE` or a change of the master holds.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use fiber_runtime::sync::Notify;
use fiber_runtime::{FiberBuilder, JoinHandle, select, time};
use kv_node::shards::Port;
use kv_process::net::stream::Stream;
use kv_process::runtime::has_stack_for_helper;
use kv_protocol::command::{Call, Program, Reply};
use kv_protocol::slots;
use kv_store::redis::{self, CROSS_SLOT, Route, Run, Spec, blocking};
use kv_values::budget::{Account, Charge, Part};

use super::{BATCH_BYTES, ClientConnection, Disconnected, MAX_READ, MIN_READ};
use crate::resp::decode::{Arguments, RequestBatch};
use crate::resp::encode::NOT_EXECUTED;
use crate::resp::local::{self, Replies};
use crate::resp::ports::PortKind;
use crate::resp::push::blocked::{End, Mailbox};
use crate::resp::push::orphans::Wait;
use crate::resp::push::request;
use crate::resp::reply;

/// About the memory for a key that a client waits for, here and in the leader's queues.
const WAITING_KEY_BYTES: usize = 512;

/// The most input that waits in the kernels of a client and of its node, by the defaults of
/// `tcp_wmem` and `tcp_rmem` in tcp(7), and the time to read it. Beyond these, the client is there.
const PILED_UP_BYTES: usize = 10 << 20;
const PILED_UP_TIME: Duration = Duration::from_millis(250);

/// Reads on while a client is blocked, to notice when it leaves: no element must go to it then.
/// It starts when the socket has input, which few blocked clients send.
pub(super) struct Reader {
    arrived: Rc<RefCell<Vec<u8>>>,
    fiber: Option<JoinHandle<()>>,
}

impl Reader {
    /// Waits for the news of a mailbox, or until `until`. Starts the reader if input comes first.
    pub(super) fn sleep(
        reader: &mut Option<Reader>,
        socket: &Stream,
        (mailbox, news): (&Arc<Mailbox>, &Notify),
        account: &Account,
        until: Option<Instant>,
    ) {
        if reader.is_none() {
            select! {
                biased;
                _ = on(socket.new_input()) => {},
                notified(news) => return,
                at(until.unwrap_or_else(time::recent)) if until.is_some() => return,
            }
            *reader = Some(Reader::start(socket, Arc::clone(mailbox), account.charge(Part::Requests)));
        }
        request::sleep(news, until);
    }

    fn start(stream: &Stream, mailbox: Arc<Mailbox>, mut charge: Charge) -> Reader {
        let stream = stream.share();
        let arrived = Rc::<RefCell<Vec<u8>>>::default();
        let all = Rc::clone(&arrived);
        let read = move || {
            if !has_stack_for_helper() {
                return mailbox.end(End::Disconnected);
            }
            stream.set_read_deadline(None);
            while all.borrow().len() < BATCH_BYTES {
                let mut more = Vec::new();
                let Ok(1..) = stream.read_append(&mut more, MIN_READ) else {
                    return mailbox.end(End::Disconnected);
                };
                all.borrow_mut().append(&mut more);
                charge.set(all.borrow().len());
            }
            // The charge lasts until the fiber is cancelled.
            Notify::new().wait();
        };
        Reader { arrived, fiber: Some(FiberBuilder::new().name("client-reader").spawn_local(read)) }
    }

    pub(super) fn finish(mut self) -> Vec<u8> {
        if let Some(fiber) = self.fiber.take() {
            fiber.cancel();
            // How it ends does not matter: what was read is kept.
            drop(fiber.join());
        }
        self.arrived.take()
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.fiber.iter().for_each(JoinHandle::cancel);
    }
}

/// Counts a paused client until it is dropped.
struct Paused<'a>(&'a AtomicUsize);

impl Drop for Paused<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl ClientConnection<'_> {
    /// Executes a blocking command. The replies before it are sent first.
    pub(super) fn block(
        &mut self,
        spec: &'static Spec,
        words: Arguments<'_>,
        timeout: Duration,
    ) -> Result<(), Disconnected> {
        self.send()?;
        self.end_backlog()?;
        self.hold_pushes(false);
        let call = Arc::new(local::call(self.session.database, words));
        let slot = match self.server.node.routes().map(|_| spec.route(call.database, &words)) {
            Some(Route::Slot(slot)) if self.port == Port::Plain => Some(slot),
            Some(Route::Refused) => {
                self.output.error(CROSS_SLOT);
                self.note_refusal_by_shards();
                return Ok(());
            }
            _ => None,
        };
        let program = || Program::Single(Call::clone(&call));
        if let Err(error) = self.server.node.check_loaded() {
            self.note_answer(&program(), Some(&error));
            self.reply_error(&self.error_line(words, &error));
            return Ok(());
        }
        let account = self.memory.account.clone();
        let _keys = account.charge(Part::Requests).of(words.len() * WAITING_KEY_BYTES);
        if account.is_evicted() {
            return Err(Disconnected);
        }
        let is_after_write = self.resend.is_forbidden();
        self.connection.data.note_blocked(Some(Arc::clone(&call)), is_after_write);
        self.follow_users()?;
        self.serve_inbox()?;
        let socket = Arc::new(self.stream.share());
        let mut wait = Wait::new(
            &self.server.orphans,
            (self.connection.id, self.port),
            &socket,
            slot,
            Arc::clone(&call),
        );
        if spec.name == "xreadgroup" {
            wait.set_period(blocking::period_of(spec, &words.borrowed()));
        }
        let mailbox = Arc::clone(&wait.mailbox);
        let mut reader = None;
        let mut blocked_at = None;
        let start = time::now();
        let outcome = wait.run(timeout, &mut |news, until| {
            blocked_at.get_or_insert_with(time::recent);
            Reader::sleep(&mut reader, &socket, (&mailbox, news), &account, until);
        });
        // As in Redis, the time that the client is blocked does not count.
        let took = blocked_at.unwrap_or_else(time::now).saturating_duration_since(start);
        self.connection.data.note_blocked(None, false);
        if let Some(reader) = reader {
            self.buffer.extend_from_slice(&reader.finish());
        }
        self.hold_pushes(self.session.tracking.is_some());
        let answer = match outcome {
            Ok(answer) => answer,
            Err(End::Timeout) => Ok(Reply::NullArray),
            Err(End::Error) => Ok(Reply::Error("UNBLOCKED client unblocked via CLIENT UNBLOCK".into())),
            Err(End::Interrupted) => {
                self.session.pipeline.fail();
                Ok(Reply::Error(format!("{NOT_EXECUTED} the node sends its clients away").into()))
            }
            Err(End::Moved) => Ok(Reply::Error(self.redirection(spec, words).ok_or(Disconnected)?.into())),
            Err(End::Stopping | End::Disconnected) => return Err(Disconnected),
        };
        match &answer {
            Ok(_) => self.note_success(spec.writes()),
            Err(error) => self.note_answer(&program(), Some(error)),
        }
        self.server.hot_keys.note_blocking(self.connection.id, program, &answer);
        if reply::is_refusal(&answer) {
            self.server.statistics.latencies.count_rejected(spec);
        } else {
            let has_failed = matches!(answer, Ok(Reply::Error(_)) | Err(_));
            self.server.statistics.note_call(self.connection, (spec, words), took, has_failed);
        }
        match &answer {
            Ok(reply) => self.output.reply(reply, self.session.version),
            Err(error) => self.reply_error(&self.error_line(words, error)),
        }
        if wait.has_taken() { self.send_taken(wait) } else { Ok(()) }
    }

    /// Sends a reply that has taken something. That is given back unless all of it is sent.
    fn send_taken(&mut self, mut wait: Wait) -> Result<(), Disconnected> {
        if wait.is_undeliverable() {
            return Err(Disconnected);
        }
        if let (Some(push_handle), Replies::Sent) = (&self.push_handle, self.replies) {
            push_handle.push_taken(&mut self.output, Box::new(move || wait.note_sent()));
            return Ok(());
        }
        self.send()?;
        match &self.backlog {
            Some(backlog) => backlog.hold(wait),
            None => wait.note_sent(),
        }
        Ok(())
    }

    /// Waits for the invalidations that a cache must get before the replies to a batch.
    #[inline(never)]
    pub(super) fn await_invalidations(&mut self, batch: &RequestBatch) {
        let Ok(deadline) = self.session.pipeline.deadline(&self.server.timeouts) else { return };
        if self.session.may_cache(batch) {
            self.server.registrar.await_acknowledged(deadline);
        }
        self.server.registrar.await_invalidations(deadline);
    }

    /// Waits for the invalidations that a batch has caused, so that they leave with its replies.
    #[inline(never)]
    pub(super) fn await_own_invalidations(&self, batch: &RequestBatch) {
        let has_failed = self.session.pipeline.failure().is_some();
        if has_failed || !self.session.needs_own_invalidations() || !batch.iter().any(may_write) {
            return;
        }
        let mut shards = BTreeSet::new();
        if let Some(routes) = self.server.node.routes().filter(|_| self.port == Port::Plain) {
            for words in batch.iter() {
                let writer = redis::find(&words).filter(|spec| spec.writes() && spec.check(&words).is_ok());
                let Some(spec) = writer else { continue };
                shards.extend(
                    spec.keys_of(&words).filter_map(|(key, _)| routes.owner(slots::slot(words.get(key)))),
                );
            }
        }
        self.server.registrar.await_written(&shards);
    }

    /// Whether `CLIENT PAUSE` holds a request, and if so, whether that may write.
    pub(super) fn is_paused(&self, words: Arguments<'_>) -> Option<bool> {
        let spec =
            redis::find(&words).filter(|spec| spec.name != "client|unpause" && spec.check(&words).is_ok())?;
        let writes = |spec: &Spec| match spec.command().name {
            "pubsub" => false,
            // It writes in Redis.
            "pfcount" => true,
            _ => spec.writes(),
        };
        let writes =
            if matches!(spec.run, Run::Exec) { self.session.has_queued(writes) } else { writes(spec) };
        self.server.pause.holds(writes).map(|_| writes)
    }

    /// Waits for the end of the [hold](crate::resp::hold), if that applies to a batch.
    #[cold]
    pub(super) fn wait_for_hold(&mut self, batch: &RequestBatch) -> Result<(), Disconnected> {
        if self.server.ports.kind(self.connection.local.port()) != PortKind::Plain
            || !batch.iter().any(may_write)
        {
            return Ok(());
        }
        while self.server.hold.is_on() {
            self.pause();
            self.server.hold.wait();
            self.read_up_to_close(0, PILED_UP_BYTES);
            let has_begun = self.begin();
            if !has_begun || self.stream.is_peer_closed() {
                tracing::debug!(target: "kvserver::resp::connection::wait", "a held write is dropped");
                return Err(Disconnected);
            }
        }
        Ok(())
    }

    /// After a freeze of the node, lets a close arrive that waits behind the input just read.
    #[inline(never)]
    pub(super) fn read_on_after_freeze(&mut self) {
        let was_frozen = self.server.node.was_frozen();
        if was_frozen && !self.is_stranger() {
            self.read_up_to_close(self.buffer.len(), self.server.budget.batch_bytes(PILED_UP_BYTES));
        }
    }

    /// Reads the input that has piled up, because the close of a client arrives only after it.
    /// `read_bytes` of that input are in the buffer already.
    fn read_up_to_close(&mut self, read_bytes: usize, max_bytes: usize) {
        if self.backlog.is_some() {
            return;
        }
        let mut arrived = Vec::new();
        self.stream.append_arrived(&mut arrived, MIN_READ);
        self.stream.set_read_deadline(Some(time::now() + PILED_UP_TIME));
        while (MIN_READ..max_bytes).contains(&(read_bytes + arrived.len())) {
            let Ok(1..) = self.stream.read_append(&mut arrived, MAX_READ) else { break };
        }
        self.buffer.extend_from_slice(&arrived);
    }

    pub(super) fn wait_for_pause(&mut self, writes: bool) -> Result<(), Disconnected> {
        self.send()?;
        self.server.blocked.count.fetch_add(1, Ordering::Relaxed);
        let _paused = Paused(&self.server.blocked.count);
        let began = time::now();
        self.server.pause.wait(writes);
        self.session.pipeline.renew();
        if self.has_left_since(began) { Err(Disconnected) } else { Ok(()) }
    }
}

fn may_write(words: Arguments<'_>) -> bool {
    redis::find(&words).is_some_and(|spec| spec.writes() || matches!(spec.run, Run::Exec))
}
