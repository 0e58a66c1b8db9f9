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
use std::fmt::Display;
use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use fiber_runtime::sync::{Notify, Spin};
use fiber_runtime::{Fiber, FiberBuilder, JoinHandle, time};

use super::encode::Output;
use super::server::Door;
use crate::acl::{Words, has_unknown_subcommand, is_administrative};
use crate::stream::Stream;

/// Lines are gathered and sent in blocks of about so many bytes.
const BLOCK_BYTES: usize = 64 * 1024;

/// A client with less in its feed is not cut off because of what waits for others.
const SPARED_BYTES: usize = 1024 * 1024;

/// What stands in the place of a password.
const REDACTED: &[u8] = b"(redacted)";

/// The clients that are shown the commands of a node.
#[derive(Default)]
pub(crate) struct Monitors {
    /// How many there are. Without any, a command costs one look at this.
    count: AtomicUsize,
    feeds: Spin<Vec<Arc<Feed>>>,
}

impl std::fmt::Debug for Monitors {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Monitors").field("count", &self.count).finish_non_exhaustive()
    }
}

impl Monitors {
    /// Whether any client monitors the others.
    pub(crate) fn are_there(&self) -> bool {
        // Relaxed: what happens after the reply to MONITOR comes after the change of the count,
        // because the reply travels through the kernel.
        self.count.load(Ordering::Relaxed) > 0
    }

    /// Shows a command of a client, or of a script, to all of them. `client` is its address, or
    /// `lua`.
    pub(crate) fn show(&self, database: u8, client: &dyn Display, words: &impl Words) {
        if let Some(line) = Line::new(database, client, words) {
            self.publish(&line);
        }
    }

    /// Adds a line to all feeds.
    pub(super) fn publish(&self, line: &Line) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let mut text = format!("+{}.{:06} ", now.as_secs(), now.subsec_micros()).into_bytes();
        text.extend_from_slice(&line.0);
        let feeds = self.feeds.lock(|feeds| feeds.clone());
        feeds.iter().for_each(|feed| feed.push(&text, Kind::Line));
    }

    fn add(&self, feed: Arc<Feed>) {
        self.feeds.lock(|feeds| {
            feeds.push(feed);
            self.count.store(feeds.len(), Ordering::Relaxed);
        });
    }

    /// Shows nothing more to the client with this number of a connection. Replies to its own
    /// commands may follow.
    pub(super) fn remove(&self, connection: u64) {
        let removed = self.feeds.lock(|feeds| {
            let place = feeds.iter().position(|feed| feed.connection == connection);
            let removed = place.map(|place| feeds.remove(place));
            self.count.store(feeds.len(), Ordering::Relaxed);
            removed
        });
        if let Some(feed) = removed {
            // Others may still have it in their copy of the list.
            feed.waiting.lock(|waiting| {
                if waiting.state == State::Open {
                    waiting.state = State::Ending;
                }
            });
        }
    }
}

/// A command as monitoring clients see it, without the time.
#[derive(Debug)]
pub(super) struct Line(Vec<u8>);

impl Line {
    /// Describes a command. `None` if it is not shown.
    pub(super) fn new(database: u8, client: &dyn Display, words: &impl Words) -> Option<Line> {
        if !is_shown(words) {
            return None;
        }
        let mut line = format!("[{database} {client}]").into_bytes();
        let mut secrets = Secrets::new(words.word(0));
        for place in 0..words.count() {
            let word = words.word(place);
            line.push(b' ');
            quote(&mut line, if secrets.has(place, word) { REDACTED } else { word });
        }
        line.extend_from_slice(b"\r\n");
        Some(Line(line))
    }
}

/// Whether a command is shown. As in Redis, those of administrators are not, and none that is
/// refused because of its subcommand: it may be a misspelt one with a password.
fn is_shown(words: &impl Words) -> bool {
    if has_unknown_subcommand(words) {
        return false;
    }
    let is_one_of =
        |names: [&str; 2]| names.iter().any(|name| words.word(0).eq_ignore_ascii_case(name.as_bytes()));
    // Only the rules of users count these two among them.
    is_one_of(["role", "lastsave"]) || !(is_administrative(words) || is_one_of(["post", "host:"]))
}

/// Finds the names and passwords in the words of `AUTH` and of `HELLO ... AUTH`.
struct Secrets {
    is_hello: bool,
    /// So many of the next words are secret.
    next: usize,
    /// The next word is the name of a client.
    is_name: bool,
}

impl Secrets {
    fn new(command: &[u8]) -> Secrets {
        let next = if command.eq_ignore_ascii_case(b"auth") { usize::MAX } else { 0 };
        Secrets { is_hello: command.eq_ignore_ascii_case(b"hello"), next, is_name: false }
    }

    /// Whether the next word is secret. Called for each in turn.
    fn has(&mut self, place: usize, word: &[u8]) -> bool {
        if place == 0 {
            return false;
        }
        let is_secret = self.next > 0;
        self.next = self.next.saturating_sub(1);
        let is_option = self.is_hello && !is_secret && !std::mem::take(&mut self.is_name);
        if is_option && word.eq_ignore_ascii_case(b"auth") {
            self.next = 2;
        }
        self.is_name = is_option && word.eq_ignore_ascii_case(b"setname");
        is_secret
    }
}

/// Appends a word in the quotes of Redis.
fn quote(line: &mut Vec<u8>, word: &[u8]) {
    const HEX: &[u8; 16] = b"0123456789abcdef";
    line.push(b'"');
    for byte in word {
        match byte {
            b'\\' | b'"' => line.extend([b'\\', *byte]),
            b'\n' => line.extend(b"\\n"),
            b'\r' => line.extend(b"\\r"),
            b'\t' => line.extend(b"\\t"),
            0x07 => line.extend(b"\\a"),
            0x08 => line.extend(b"\\b"),
            b' '..=b'~' => line.push(*byte),
            _ => line.extend([b'\\', b'x', HEX[usize::from(byte >> 4)], HEX[usize::from(byte & 15)]]),
        }
    }
    line.push(b'"');
}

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
        door.monitors.add(Arc::clone(&feed));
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

#[cfg(test)]
mod tests {
    use super::*;

    fn line(words: &[&[u8]]) -> Option<String> {
        let words: Vec<Bytes> = words.iter().map(|word| Bytes::copy_from_slice(word)).collect();
        let line = Line::new(3, &"lua", &&words[..])?;
        Some(String::from_utf8(line.0).unwrap())
    }

    #[test]
    fn words_have_the_quotes_of_redis() {
        let word = b"a\"\\\n\r\t\x07\x08\x00\x7f\xff ~'";
        assert_eq!(
            line(&[b"get", word]).unwrap(),
            "[3 lua] \"get\" \"a\\\"\\\\\\n\\r\\t\\a\\b\\x00\\x7f\\xff ~'\"\r\n"
        );
    }

    #[test]
    fn secrets_are_hidden() {
        for (request, shown) in [
            ("AUTH x y", r#""AUTH" "(redacted)" "(redacted)""#),
            // Redis shows these: it finds out first that the request is wrong.
            ("auth x y z", r#""auth" "(redacted)" "(redacted)" "(redacted)""#),
            ("HELLO 3 AUTH x", r#""HELLO" "3" "AUTH" "(redacted)""#),
            ("hello 3 setname auth", r#""hello" "3" "setname" "auth""#),
            (
                "HELLO 3 SETNAME auth AUTH alice secret",
                r#""HELLO" "3" "SETNAME" "auth" "AUTH" "(redacted)" "(redacted)""#,
            ),
            (
                "HELLO 3 auth auth auth SETNAME n",
                r#""HELLO" "3" "auth" "(redacted)" "(redacted)" "SETNAME" "n""#,
            ),
            ("ECHO auth x", r#""ECHO" "auth" "x""#),
        ] {
            let words: Vec<&[u8]> = request.split(' ').map(str::as_bytes).collect();
            assert_eq!(line(&words).unwrap(), format!("[3 lua] {shown}\r\n"));
        }
        assert_eq!(line(&[b"ACL", b"SETUSER", b"u", b">secret"]), None);
        assert_eq!(line(&[b"config", b"set", b"requirepass", b"secret"]), None);
    }
}
