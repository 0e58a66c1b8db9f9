//! `MONITOR`: clients that are shown the commands of this node.
//!
//! Every connection shows the commands that it executes, and scripts show theirs. Each monitoring
//! client has a [`Feed`], and a fiber that sends what the feed has:
//!
//! ```text
//!   connections ──┐              ┌──► Feed ──► fiber "client-monitor" ──► socket
//!                 ├──► Monitors ─┤
//!   scripts ──────┘              └──► Feed ──► ...
//! ```
//!
//! Other clients do not wait for a monitoring client. If it reads too slowly, its feed grows to the
//! limit of replies that are kept, and its connection ends.

use std::collections::VecDeque;
use std::io::Write as _;
use std::sync::Arc;

use bytes::Bytes;
use fiber_runtime::sync::{Notify, Spin};
use fiber_runtime::{Fiber, FiberBuilder, JoinHandle, time};

use super::encode::Output;
use super::server::Door;
use crate::redis::monitor::Monitor;
use crate::stream::Stream;

/// Lines are gathered and sent in blocks of about so many bytes.
const BLOCK_BYTES: usize = 64 * 1024;

/// A client with less in its feed is not cut off because of what waits for others.
const SPARED_BYTES: usize = 1024 * 1024;

/// What waits for one monitoring client: lines, and the replies to its own commands.
struct Feed {
    /// The number of the client's connection.
    connection: u64,
    /// The fiber of the connection.
    fiber: Fiber,
    door: Arc<Door>,
    waiting: Spin<Waiting>,
    /// Told when something was added, and when nothing follows.
    changed: Notify,
}

#[derive(Default)]
struct Waiting {
    blocks: VecDeque<Vec<u8>>,
    /// The bytes of these, and of those that are being sent.
    bytes: usize,
    state: State,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    Open,
    /// Only replies to commands of the client itself follow.
    Ending,
    /// Nothing follows.
    Complete,
    /// The client was too slow, or is gone.
    Broken,
}

/// What is added to a feed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// A command that is shown.
    Line,
    /// Replies to commands of the client itself.
    Replies,
}

impl Waiting {
    fn accepts(&self, kind: Kind) -> bool {
        self.state == State::Open || (self.state == State::Ending && kind == Kind::Replies)
    }
}

impl Monitor for Feed {
    fn show(&self, line: &[u8]) {
        self.push(line, Kind::Line);
    }

    fn end(&self) {
        self.waiting.lock(|waiting| {
            if waiting.state == State::Open {
                waiting.state = State::Ending;
            }
        });
    }
}

impl Feed {
    /// Adds a line or replies. Ends the connection if too much waits.
    fn push(&self, part: &[u8], kind: Kind) {
        let config = &self.door.config;
        let all = usize::try_from(self.door.metrics.backlog_bytes.get()).unwrap_or(0);
        // Copied here and not under the lock.
        let mut long = (part.len() > BLOCK_BYTES).then(|| part.to_vec());
        let is_too_much = self.waiting.lock(|waiting| {
            if !waiting.accepts(kind) {
                return None;
            }
            let together = waiting.bytes + part.len();
            if together > config.max_client_backlog_bytes
                || (together > SPARED_BYTES && all > config.max_backlog_bytes)
            {
                return Some(true);
            }
            match waiting.blocks.back_mut() {
                Some(last) if last.len() + part.len() <= BLOCK_BYTES => last.extend_from_slice(part),
                _ => waiting.blocks.push_back(long.take().unwrap_or_else(|| part.to_vec())),
            }
            waiting.bytes = together;
            Some(false)
        });
        match is_too_much {
            None => {}
            Some(false) => {
                self.door.metrics.backlog_bytes.add(part.len() as i64);
                self.changed.notify_one();
            }
            Some(true) if self.give_up() => {
                tracing::warn!(
                    connection = self.connection,
                    "client disconnected: it reads the output of MONITOR too slowly"
                );
                self.fiber.cancel();
            }
            Some(true) => {}
        }
    }

    /// Sends what is added until nothing follows, or until the client is too slow.
    fn send(&self, mut stream: &Stream) {
        loop {
            let (blocks, state) =
                self.waiting.lock(|waiting| (std::mem::take(&mut waiting.blocks), waiting.state));
            if blocks.is_empty() {
                if matches!(state, State::Complete | State::Broken) {
                    return;
                }
                self.changed.wait();
                continue;
            }
            for block in blocks {
                let bytes = block.len();
                let mut output = Output::new();
                output.raw(&Bytes::from(block));
                let patience = self.door.config.time_to_send(bytes);
                stream.set_write_deadline(Some(time::now() + patience));
                if output.send(&mut stream).and_then(|()| stream.flush()).is_err() {
                    self.give_up();
                    return self.fiber.cancel();
                }
                if self.note_sent(bytes) == State::Broken {
                    return;
                }
            }
        }
    }

    fn note_sent(&self, bytes: usize) -> State {
        let (counted, state) = self.waiting.lock(|waiting| {
            let counted = bytes.min(waiting.bytes);
            waiting.bytes -= counted;
            (counted, waiting.state)
        });
        self.door.metrics.backlog_bytes.add(-(counted as i64));
        state
    }

    /// Drops what waits. Nothing more is added. False if this was done before.
    fn give_up(&self) -> bool {
        let (blocks, bytes, state) = self.waiting.lock(|waiting| {
            let state = std::mem::replace(&mut waiting.state, State::Broken);
            (std::mem::take(&mut waiting.blocks), std::mem::take(&mut waiting.bytes), state)
        });
        self.door.metrics.backlog_bytes.add(-(bytes as i64));
        drop(blocks);
        state != State::Broken
    }
}

/// A connection whose client monitors the others. All that it gets goes through its feed. Dropping
/// it ends the feed.
pub(super) struct Monitoring {
    feed: Arc<Feed>,
    /// `None` once [`Monitoring::finish`] waits for its end.
    sender: Option<JoinHandle<()>>,
    sending: Option<Fiber>,
}

impl Monitoring {
    /// From now on, the client of this fiber is shown all commands. It gets `replies` first. They
    /// are sent when the feed is known, so that a command behind them is shown.
    pub(super) fn begin(
        door: &Arc<Door>,
        stream: &Stream,
        connection: u64,
        replies: &mut Output,
    ) -> Monitoring {
        let feed = Arc::new(Feed {
            connection,
            fiber: fiber_runtime::current(),
            door: Arc::clone(door),
            waiting: Spin::default(),
            changed: Notify::new(),
        });
        let mut monitoring = Monitoring { feed: Arc::clone(&feed), sender: None, sending: None };
        monitoring.push(replies);
        door.monitors.add(connection, feed.clone());
        let stream = stream.share();
        let sender = FiberBuilder::new().name("client-monitor").spawn_local(move || feed.send(&stream));
        monitoring.sending = Some(sender.fiber().clone());
        monitoring.sender = Some(sender);
        monitoring
    }

    /// Adds replies behind what was shown so far.
    pub(super) fn push(&self, replies: &mut Output) {
        if !replies.is_empty() {
            let mut bytes = Vec::with_capacity(replies.len());
            replies.send(&mut bytes).expect("a vector takes everything");
            self.feed.push(&bytes, Kind::Replies);
        }
    }

    /// Shows nothing more, and waits until the client has taken everything. False if it does not.
    pub(super) fn finish(mut self) -> bool {
        self.feed.door.monitors.remove(self.feed.connection);
        self.feed.waiting.lock(|waiting| {
            if waiting.state != State::Broken {
                waiting.state = State::Complete;
            }
        });
        self.feed.changed.notify_one();
        let sender = self.sender.take().expect("it is there until the feed ends");
        sender.join().is_ok() && self.feed.waiting.lock(|waiting| waiting.state) == State::Complete
    }
}

impl Drop for Monitoring {
    fn drop(&mut self) {
        self.feed.door.monitors.remove(self.feed.connection);
        // Also if this connection was ended while it waited for the sender.
        if let Some(sender) = &self.sending {
            sender.cancel();
        }
        self.feed.give_up();
    }
}
