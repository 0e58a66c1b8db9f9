//! `ClientConnection` serves one client: it reads requests, decodes them, executes them as one
//! batch, and sends the replies.
//!
//! This file has the loop. `read` takes input, `permit` checks what a client may do, `planner`
//! and `execute` turn the requests of a read into replies, and `send` brings these to the client.
//!
//! The connection's fiber does one thing at a time. If the client does not read its replies, a
//! [`Backlog`] sends them and keeps reading requests meanwhile.

mod changes;
mod identity;
mod permit;

mod execute;

mod failure;

mod memory;

mod moves;
mod plan;
mod planner;
mod read;
mod replicate;
mod replies;
mod resend;
mod review;
mod send;

mod subscribe;

mod wait;

use std::sync::Arc;
use std::time::Instant;

use bytes::BytesMut;
use kv_node::shards::Port;
use kv_process::net::stream::Stream;
use kv_process::runtime::placement::{Placement, Seat};

use super::access::{self, Login};
use super::backlog::Backlog;
use super::client::Client;
use super::decode::{Decoder, RequestBatch};
use super::encode::Output;
use super::local::{Replies, Session};
use super::ports::PortKind;
use super::push::queue::PushHandle;
use super::state::ServerState;
use crate::listener::Connection;
use moves::Exit;

/// The size of the first read, and of each read from a client that sends little.
const MIN_READ: usize = 4 * 1024;

/// The size of the first read of a batch from a client that sends much.
const MAX_READ: usize = 256 * 1024;

/// The most bytes that a batch takes from the socket. The rest waits for the next batch.
const BATCH_BYTES: usize = 2 * 1024 * 1024;

/// After a batch with more input than this, the connection frees its buffer instead of reusing it.
const KEPT_INPUT: usize = 64 * 1024;

/// The connection must end without an error reply, because its socket is closed or has timed out.
struct Disconnected;

/// Serves a client until it leaves, breaks the protocol or is cut off.
pub(super) fn serve(server: &Arc<ServerState>, stream: &Stream, connection: &Connection<Client>) {
    // The users must be loaded before the login. Without its configured password, `default` would
    // admit any client.
    let has_users = server.lifecycle.await_users();
    let asks_since = (!server.node.knows_users()).then(fiber_runtime::time::now);
    let login = Login::new(&server.access);
    connection.data.note_login(&login);
    let account = server.budget.client();
    let mut client = ClientConnection {
        server,
        stream,
        connection,
        placement: server.listener.placement(),
        seat: connection.seat,
        port: server.port_of(connection.local.port()),
        identity: server.ports.identity(connection.local.port()),
        decoder: if login.is_stranger() {
            Decoder::new(access::STRANGER)
        } else {
            Decoder::keeping(server.config.limits)
        },
        buffer: BytesMut::new(),
        read_bytes: MIN_READ,
        was_short: true,
        spare: None,
        last_row: None,
        partial: None,
        output: Output::new(),
        first_error: None,
        replies: Replies::Sent,
        session: Session::new(login, account.clone()),
        has_newest_users: false,
        knew_users: false,
        waits_since: None,
        users_view: permit::UsersView::default(),
        backlog: None,
        push_handle: None,
        barrier: None,
        retry: failure::Retry::Possible,
        resend: resend::Resend::default(),
        is_monitoring: false,
        memory: memory::Memory::new(account),
    };
    server.node.add_client(connection.id, stream.share());
    let admitted = if has_users { server.access.admit(connection.peer.ip()) } else { Err(access::LOADING) };
    if let Err(refusal) = admitted {
        client.output.error(refusal.text());
        client.session.quit = true;
    } else if let Some(since) = asks_since {
        client.count_wait_since(since);
    }
    // `Disconnected` needs no handling: every request that can get a reply has got one.
    let _ = client.run_on_each_seat();
}

struct ClientConnection<'a> {
    server: &'a Arc<ServerState>,
    stream: &'a Stream,
    connection: &'a Connection<Client>,
    placement: Option<&'a Placement>,
    seat: Seat,
    port: Port,
    /// See [`Ports::identity`](super::ports::Ports::identity).
    identity: Option<PortKind>,
    session: Session,
    decoder: Decoder,
    buffer: BytesMut,
    read_bytes: usize,
    /// Whether the last read was short. The next read is then tried without `buffer`.
    was_short: bool,
    /// The last plan, which is kept so that the next batch reuses its memory.
    spare: Option<Box<plan::Planned>>,
    /// The row of the last request, if that request went to the node as a single command.
    last_row: Option<planner::Row>,
    /// When the incomplete request began, and how many of its bytes have arrived.
    partial: Option<(Instant, usize)>,
    output: Output,
    /// The code of the first error that was sent, for traces.
    first_error: Option<&'static str>,
    /// Whether the replies in `output` are sent or dropped.
    replies: Replies,
    /// Whether the node is known to have the cluster's current users, for the rest of this batch.
    has_newest_users: bool,
    /// The value of `Access::knew_users` when the connection last checked for changed users.
    knew_users: bool,
    /// When the deadline of the first batch begins, if that has waited for the users.
    waits_since: Option<Instant>,
    users_view: permit::UsersView,
    /// Set while the client does not read its replies. The connection then counts as busy.
    backlog: Option<Backlog>,
    /// Set once the client has asked for data other than replies, such as pub/sub messages.
    push_handle: Option<PushHandle>,
    /// Set during a series of requests that subscribe or unsubscribe.
    barrier: Option<subscribe::Barrier>,
    retry: failure::Retry,
    resend: resend::Resend,
    /// Whether the client runs `MONITOR`, so that its push queue gets the commands of other
    /// clients.
    is_monitoring: bool,
    memory: memory::Memory,
}

impl Drop for ClientConnection<'_> {
    fn drop(&mut self) {
        if self.memory.account.is_evicted() {
            self.report_eviction();
        }
        if self.session.has_shut_down {
            #[allow(clippy::mem_forget, reason = "the end of the process closes the socket")]
            std::mem::forget(self.stream.share());
        }
        self.session.end_pushes(self.server, self.connection);
        self.server.node.remove_client(self.connection.id);
    }
}

impl ClientConnection<'_> {
    #[inline(never)]
    fn run(&mut self) -> Result<Exit, Disconnected> {
        if self.session.quit {
            self.send()?;
            return self.close();
        }
        let mut batch = RequestBatch::default();
        loop {
            // A batch that is not empty was already decoded in place, from a short read.
            let outcome =
                if batch.is_empty() { self.decoder.decode(&mut self.buffer, &mut batch) } else { Ok(()) };
            if !self.server.renames.is_empty() {
                batch.undo_renames(&self.server.renames);
            }
            self.charge_requests(&batch);
            if self.memory.account.is_evicted() {
                return Err(Disconnected);
            }
            if !batch.is_empty() {
                if !self.begin() {
                    return if self.backlog.is_some() { self.close() } else { Ok(Exit::Closed) };
                }
                if self.server.hold.is_on() && !self.connection.data.is_in_pipeline() {
                    self.wait_for_hold(&batch)?;
                }
                let was_stranger = self.is_stranger();
                self.memory.owes_replies = true;
                match &self.server.traces {
                    None => self.execute(&batch)?,
                    Some(traces) => self.execute_traced(&batch, traces)?,
                }
                self.memory.owes_replies = false;
                match (was_stranger, self.is_stranger()) {
                    (true, false) => self.decoder.keep(self.server.config.limits),
                    (false, true) => self.decoder.limit(access::STRANGER),
                    // Before the login, each request is a batch of its own, so the fiber yields
                    // after each.
                    (true, true) => fiber_runtime::yield_now(),
                    (false, false) => {}
                }
                let is_in_pipeline = !self.buffer.is_empty() || self.decoder.is_in_request();
                self.connection.data.note_pipeline(is_in_pipeline);
                let is_last = self.server.last_replies.has_begun() && !is_in_pipeline;
                if self.session.quit || (is_last && self.session.transaction_bytes() == 0) {
                    return self.close();
                }
                self.pause();
            }
            if let Err(error) = outcome {
                self.server.metrics.protocol_errors.increment();
                tracing::debug!(
                    target: "kvserver::resp::connection",
                    peer = %self.connection.peer,
                    %error,
                    "client broke the protocol"
                );
                let mut text = format!("ERR {error}");
                if self.is_stranger() && self.session.login.is_undecided(&self.server.access) {
                    // The client may need no password, and then the limits before a login would not
                    // apply.
                    text = access::NOT_READY.text().to_owned();
                } else if self.is_stranger() {
                    // These are the error texts of Redis, which show that the client has not logged
                    // in.
                    text = text.replace("invalid multibulk", "unauthenticated multibulk");
                    text = text.replace("invalid bulk", "unauthenticated bulk");
                }
                self.output.error(&text);
                self.send()?;
                return self.close();
            }
            let is_waiting = batch.is_empty() || self.buffer.is_empty();
            if !batch.is_empty() {
                self.forget(&mut batch);
                let moves = self.has_old_seat() && self.change_seat();
                if moves {
                    return Ok(Exit::Moves);
                }
            }
            if is_waiting && !self.memory.account.is_evicted() {
                self.read(&mut batch)?;
            } else {
                // At a single node a read command never waits, so the fiber must yield to let other
                // clients run.
                fiber_runtime::yield_now();
            }
        }
    }

    fn close(&mut self) -> Result<Exit, Disconnected> {
        self.end_after_replies().map(|()| Exit::Closed)
    }

    /// Whether the client still has to give the password.
    fn is_stranger(&self) -> bool {
        self.session.login.is_stranger()
    }

    /// Marks the connection as executing requests. Returns false if the server is stopping, and the
    /// requests must then not be executed.
    #[inline(always)]
    fn begin(&self) -> bool {
        if self.backlog.is_some() { !self.server.listener.is_stopping() } else { self.connection.begin() }
    }

    /// Marks the connection as having answered all requests, unless replies still wait to be sent.
    fn pause(&self) {
        if self.backlog.is_none() {
            self.connection.end();
        }
    }

    /// Clears a batch, and frees the input buffer if the batch was large.
    fn forget(&mut self, batch: &mut RequestBatch) {
        let large = batch.input_bytes() > KEPT_INPUT || self.buffer.capacity() > MAX_READ;
        // The first bytes of the next request would keep the whole large buffer allocated.
        let keeps_less = large && self.buffer.len() <= batch.input_bytes() / 2;
        self.connection.data.note_input(0);
        batch.clear();
        self.partial = None;
        if keeps_less {
            self.buffer = BytesMut::from(&self.buffer[..]);
        }
        self.charge_requests(batch);
        self.charge_session();
    }
}
