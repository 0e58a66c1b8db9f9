//! A client that does not take its replies: sending and reading go on at the same time.
//!
//! Most client libraries send a whole pipeline before they read the first reply. If the server
//! stopped reading while its replies wait, both sides would wait for each other for ever. So two
//! helper fibers take over the socket, and the connection's fiber executes requests in between:
//!
//! ```text
//!   socket ──► reader ──► waiting requests ──► connection ──► waiting replies ──► writer ──► socket
//!                         └────────────── together at most the limits ───────────────┘
//! ```
//!
//! The connection executes ahead of the client only while the waiting replies are few, or take less
//! memory than the waiting requests. A million `GET`s therefore wait as requests, a million `SET`s
//! as replies. The helpers end when all replies are sent.
//!
//! All three fibers run on one worker, so none waits for a lock. The locks let a connection be sent
//! to another worker.

use std::collections::VecDeque;
use std::io::Write as _;
use std::net::Shutdown;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use fiber_runtime::sync::{Mutex, Notify};
use fiber_runtime::{FiberBuilder, JoinHandle, time, yield_now};
use kv_process::net::stream::Stream;
use kv_values::budget::{Account, Budget, Charge, Part};

use super::config::Config;
use super::encode::Output;
use super::metrics::Metrics;
use super::push::orphans::Wait;

/// Bytes read at a time, and the size of the pieces in which requests wait.
const READ_BYTES: usize = 64 * 1024;

/// Waiting replies that never keep requests from being executed.
const AHEAD_BYTES: usize = 1024 * 1024;

/// A client with fewer waiting requests is not disconnected: its replies are on their way in the
/// usual manner, however large they are.
const SPARED_BYTES: usize = 1024 * 1024;

/// Why a backlog ends the connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// The client is gone, or too slow.
    Disconnected,
    /// More waits than is allowed. The text names the limit.
    TooMuch(String),
}

/// What the connection can do next.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// Requests were added to the buffer.
    Input,
    /// All replies are sent: the connection reads for itself again.
    Drained,
}

/// The requests and replies that wait for one client. Dropping it ends the helpers.
pub(super) struct Backlog {
    shared: Arc<Shared>,
    /// Both are there until the backlog ends.
    reader: Option<JoinHandle<()>>,
    writer: Option<JoinHandle<()>>,
}

struct Shared {
    config: Arc<Config>,
    metrics: Arc<Metrics>,
    budget: Arc<Budget>,
    state: Mutex<State>,
    /// The bytes that wait, and the charge for them.
    counted: Mutex<(usize, Charge)>,
    /// The connection waits here for a change.
    changed: Notify,
    /// The writer waits here for replies.
    replies: Notify,
}

#[derive(Default)]
struct State {
    requests: VecDeque<Vec<u8>>,
    request_bytes: usize,
    replies: VecDeque<Output>,
    /// The bytes of waiting replies, including replies that are being sent.
    reply_bytes: usize,
    /// The blocking command whose reply is the first.
    wait: Option<Wait>,
    end: Option<End>,
    /// No replies follow: the writer ends when it has sent those that wait.
    is_complete: bool,
}

impl Backlog {
    /// Sends `replies`, which the client does not take at once, and reads on meanwhile. They are
    /// empty if the stream has taken all of them and not sent the last part. Called in a fiber.
    pub(super) fn start(
        config: &Arc<Config>,
        metrics: &Arc<Metrics>,
        budget: &Arc<Budget>,
        account: &Account,
        stream: &Stream,
        replies: Output,
    ) -> Backlog {
        let shared = Arc::new(Shared {
            config: Arc::clone(config),
            metrics: Arc::clone(metrics),
            budget: Arc::clone(budget),
            state: Mutex::default(),
            counted: Mutex::new((0, account.charge(Part::Backlogs))),
            changed: Notify::new(),
            replies: Notify::new(),
        });
        shared.add(replies);
        let spawn = |name, body: fn(&Shared, &Stream)| {
            let shared = Arc::clone(&shared);
            let stream = stream.share();
            FiberBuilder::new().name(name).spawn_local(move || body(&shared, &stream))
        };
        let reader = spawn("client-reader", read_on);
        let writer = spawn("client-writer", write_on);
        Backlog { shared, reader: Some(reader), writer: Some(writer) }
    }

    /// Holds the blocking command with whose reply it has started, until all of that is sent.
    pub(super) fn hold(&self, wait: Wait) {
        let mut state = self.shared.state.lock();
        if state.reply_bytes == 0 && state.end.is_none() { wait.note_sent() } else { state.wait = Some(wait) }
    }

    /// Adds replies behind those that wait.
    pub(super) fn push(&self, replies: Output) {
        self.shared.push(replies);
    }

    /// Waits until the next requests may be executed.
    pub(super) fn wait_for_turn(&self) -> Result<(), End> {
        loop {
            {
                let state = self.shared.state.lock();
                if let Some(end) = &state.end {
                    return Err(end.clone());
                }
                if state.reply_bytes < self.shared.budget.batch_bytes(AHEAD_BYTES).max(state.request_bytes) {
                    return Ok(());
                }
            }
            self.shared.changed.wait();
        }
    }

    /// Moves waiting requests to the end of `buffer`, until it has about `bytes`. Waits for them,
    /// or until all replies are sent.
    pub(super) fn next(&self, buffer: &mut BytesMut, bytes: usize) -> Result<Next, End> {
        loop {
            {
                let mut state = self.shared.state.lock();
                if let Some(end) = &state.end {
                    return Err(end.clone());
                }
                let before = buffer.len();
                while (buffer.len() == before || buffer.len() < bytes)
                    && let Some(requests) = state.requests.pop_front()
                {
                    state.request_bytes -= requests.len();
                    self.shared.uncount(requests.len());
                    buffer.extend_from_slice(&requests);
                }
                if buffer.len() > before {
                    return Ok(Next::Input);
                }
                if state.reply_bytes == 0 {
                    return Ok(Next::Drained);
                }
            }
            self.shared.changed.wait();
        }
    }

    /// Waits until all replies are sent. Further requests wait meanwhile.
    pub(super) fn wait_until_sent(&self) -> Result<(), End> {
        loop {
            {
                let state = self.shared.state.lock();
                match &state.end {
                    Some(end) => return Err(end.clone()),
                    None if state.reply_bytes == 0 => return Ok(()),
                    None => {}
                }
            }
            self.shared.changed.wait();
        }
    }

    /// Ends the helpers after all replies were sent. Requests that arrived in the last moment go to
    /// the end of `buffer`.
    pub(super) fn finish(mut self, buffer: &mut BytesMut) {
        self.shared.state.lock().is_complete = true;
        self.shared.replies.notify_one();
        if let Some(reader) = &self.reader {
            reader.cancel();
        }
        // How they end does not matter: what was read is in the list, and nothing was left to send.
        for helper in [self.reader.take(), self.writer.take()].into_iter().flatten() {
            drop(helper.join());
        }
        for requests in &self.shared.state.lock().requests {
            buffer.extend_from_slice(requests);
        }
    }

    /// Waits until the client has taken all replies. False if it was given up before. Its further
    /// requests are dropped.
    pub(super) fn drain(&self) -> bool {
        self.shared.drop_requests();
        loop {
            {
                let state = self.shared.state.lock();
                if state.end == Some(End::Disconnected) {
                    return false;
                }
                if state.reply_bytes == 0 {
                    return true;
                }
            }
            self.shared.changed.wait();
        }
    }

    /// Signals to the client that nothing more comes, and drops what it still sends until it has
    /// closed, too. A socket that is closed with unread input resets the connection, and the reset
    /// can overtake the last reply.
    pub(super) fn linger(self, stream: &Stream, timeout: Duration) {
        if stream.shutdown(Shutdown::Write).is_ok() {
            let deadline = time::now() + timeout;
            let reads = || self.reader.as_ref().is_some_and(|reader| !reader.is_finished());
            while reads() && time::now() < deadline {
                self.shared.changed.wait_until(deadline);
            }
        }
    }
}

impl Drop for Backlog {
    fn drop(&mut self) {
        [&self.reader, &self.writer].into_iter().flatten().for_each(JoinHandle::cancel);
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        let (bytes, _) = *self.counted.get_mut();
        self.uncount(bytes);
    }
}

impl Shared {
    fn push(&self, replies: Output) {
        if !replies.is_empty() {
            self.add(replies);
        }
    }

    fn add(&self, replies: Output) {
        let bytes = weight(&replies);
        {
            let mut state = self.state.lock();
            state.reply_bytes += bytes;
            state.replies.push_back(replies);
            self.count(bytes);
        }
        self.replies.notify_one();
    }

    /// Counts bytes that wait from now on.
    fn count(&self, bytes: usize) {
        self.metrics.backlog_bytes.add(bytes as i64);
        let (all, charge) = &mut *self.counted.lock();
        *all += bytes;
        charge.set(*all);
    }

    fn uncount(&self, bytes: usize) {
        self.metrics.backlog_bytes.add(-(bytes as i64));
        let (all, charge) = &mut *self.counted.lock();
        *all -= bytes;
        charge.set(*all);
    }

    /// The error for the client, if more waits than the limits allow.
    fn excess(&self, state: &State) -> Option<String> {
        if state.request_bytes <= SPARED_BYTES {
            return None;
        }
        let config = &self.config;
        let all = usize::try_from(self.metrics.backlog_bytes.get()).unwrap_or(0);
        let (key, limit, whom) = if state.request_bytes + state.reply_bytes > config.max_client_backlog_bytes
        {
            ("max_client_backlog_bytes", config.max_client_backlog_bytes, "this client")
        } else if all > config.max_backlog_bytes {
            ("max_backlog_bytes", config.max_backlog_bytes, "all clients")
        } else {
            return None;
        };
        Some(format!(
            "ERR more than {key} ({limit}) bytes of requests and replies wait for {whom}: read replies while sending"
        ))
    }

    fn drop_requests(&self) {
        let mut state = self.state.lock();
        self.uncount(state.request_bytes);
        state.request_bytes = 0;
        state.requests.clear();
        state.end.get_or_insert(End::TooMuch(String::new()));
    }
}

/// Reads until the client ends its side, or the fiber is cancelled. Every byte that was read is in
/// the list before the fiber waits again. Once the limits are passed, what arrives is dropped.
fn read_on(shared: &Shared, stream: &Stream) {
    stream.set_read_deadline(None);
    let mut arrived = Vec::new();
    while let Ok(1..) = stream.read_append(&mut arrived, READ_BYTES) {
        {
            let mut state = shared.state.lock();
            if state.end.is_some() {
                arrived.clear();
            } else {
                let bytes = arrived.len();
                match state.requests.back_mut() {
                    Some(last) if last.capacity() - last.len() >= bytes => last.append(&mut arrived),
                    _ => state.requests.push_back(std::mem::take(&mut arrived)),
                }
                state.request_bytes += bytes;
                shared.count(bytes);
                state.end = shared.excess(&state).map(End::TooMuch);
            }
        }
        shared.changed.notify_one();
        // A client that always has more would keep the others of this worker from running.
        yield_now();
    }
    shared.changed.notify_one();
}

/// What replies count. Without any, the last bytes of others wait in the stream.
fn weight(replies: &Output) -> usize {
    replies.held_bytes().max(1)
}

/// Sends what waits, each piece within the time that it may take.
fn write_on(shared: &Shared, stream: &Stream) {
    loop {
        let (next, is_complete) = {
            let mut state = shared.state.lock();
            (state.replies.pop_front(), state.is_complete)
        };
        let Some(mut replies) = next else {
            if is_complete {
                return;
            }
            shared.replies.wait();
            continue;
        };
        let bytes = weight(&replies);
        stream.set_write_deadline(Some(time::now() + shared.config.time_to_send(bytes)));
        let mut to = stream;
        let sent = replies.send(&mut to).and_then(|()| to.flush());
        {
            let mut state = shared.state.lock();
            state.reply_bytes -= bytes;
            shared.uncount(bytes);
            if sent.is_err() {
                state.end = Some(End::Disconnected);
            } else if let Some(wait) = state.wait.take() {
                wait.note_sent();
            }
        }
        shared.changed.notify_one();
        if sent.is_err() {
            return;
        }
    }
}
