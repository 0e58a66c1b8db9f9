//! `Monitors`: shows the commands of connections and scripts to the clients that have sent
//! `MONITOR`. `resp/push/queue.rs` sends the lines.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use fiber_runtime::sync::Spin;

use super::spec::{ADMIN, UNLISTED};
use super::{AsWords, find};

/// What stands in the place of a password.
const REDACTED: &[u8] = b"(redacted)";

/// Most bytes of the words of one command that are shown. Quoting makes them four times as long.
const SHOWN_BYTES: usize = 1 << 20;

/// A client that is shown commands.
pub trait Monitor: Send + Sync {
    /// Queues a line for it.
    fn show(&self, line: &[u8]);

    /// Ignores further lines: others may still have it in their copy of the list.
    fn end(&self);
}

/// The clients that are shown the commands of a node.
#[derive(Default)]
pub struct Monitors {
    /// How many there are. Without any, a command costs one look at this.
    count: AtomicUsize,
    /// Each with the number of its connection.
    queues: Spin<Vec<(u64, Arc<dyn Monitor>)>>,
}

impl std::fmt::Debug for Monitors {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Monitors").field("count", &self.count).finish_non_exhaustive()
    }
}

impl Monitors {
    /// Whether any client monitors the others.
    #[inline]
    pub fn are_there(&self) -> bool {
        // Relaxed: what happens after the reply to MONITOR comes after the change of the count,
        // because the reply travels through the kernel.
        self.count.load(Ordering::Relaxed) > 0
    }

    /// Shows a command of a client, or of a script, to all of them. `client` is its address, or
    /// `lua`.
    pub(crate) fn show(&self, database: u8, client: &dyn Display, words: &impl AsWords, now: Duration) {
        if let Some(line) = Line::new(database, client, words) {
            self.publish(&line, now);
        }
    }

    /// Adds a line to all queues. `now` is the time since 1970.
    pub fn publish(&self, line: &Line, now: Duration) {
        let mut text = format!("+{}.{:06} ", now.as_secs(), now.subsec_micros()).into_bytes();
        text.extend_from_slice(&line.0);
        let queues = self.queues.lock(|queues| queues.clone());
        queues.iter().for_each(|(_, queue)| queue.show(&text));
    }

    pub fn add(&self, connection: u64, queue: Arc<dyn Monitor>) {
        self.queues.lock(|queues| {
            queues.push((connection, queue));
            self.count.store(queues.len(), Ordering::Relaxed);
        });
    }

    /// Shows nothing more to the client with this number of a connection. Replies to its own
    /// commands may follow.
    pub fn remove(&self, connection: u64) {
        let removed = self.queues.lock(|queues| {
            let index = queues.iter().position(|(own, _)| *own == connection);
            let removed = index.map(|index| queues.remove(index));
            self.count.store(queues.len(), Ordering::Relaxed);
            removed
        });
        removed.into_iter().for_each(|(_, queue)| queue.end());
    }
}

/// A command as monitoring clients see it, without the time.
#[derive(Debug)]
pub struct Line(Vec<u8>);

impl Line {
    pub fn bytes(&self) -> usize {
        self.0.len()
    }

    /// Describes a command. `None` if it is not shown.
    pub fn new(database: u8, client: &dyn Display, words: &impl AsWords) -> Option<Line> {
        if !is_shown(words) {
            return None;
        }
        let mut line = format!("[{database} {client}]").into_bytes();
        let mut secrets = Secrets::new(words.word(0));
        let mut room = SHOWN_BYTES;
        for index in 0..words.count() {
            let word = words.word(index);
            line.push(b' ');
            let word = if secrets.has(index, word) { REDACTED } else { word };
            quote(&mut line, &word[..word.len().min(room)]);
            if word.len() > room {
                line.extend_from_slice(b" \"(truncated)\"");
                break;
            }
            room -= word.len();
        }
        line.extend_from_slice(b"\r\n");
        Some(Line(line))
    }
}

/// Whether a command is shown. As in Redis, those of administrators are not, and none that is
/// refused because of its subcommand: it may be a misspelt one with a password.
fn is_shown(words: &impl AsWords) -> bool {
    find(words)
        .is_none_or(|spec| !(spec.lacks_subcommand(words) || spec.has(ADMIN) || spec.command().has(UNLISTED)))
}

/// Finds the names and passwords in the words of `AUTH` and of `HELLO ... AUTH`.
struct Secrets {
    is_hello: bool,
    /// How many of the next words are secret.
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
    fn has(&mut self, index: usize, word: &[u8]) -> bool {
        if index == 0 {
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

#[cfg(test)]
mod tests {
    use bytes::Bytes;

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
    fn a_long_command_is_truncated() {
        let shown = line(&[b"mset", b"k", &vec![b'v'; 2 * SHOWN_BYTES], b"l", b"v"]).unwrap();
        assert!(shown.len() < SHOWN_BYTES + 64 && shown.ends_with("vv\" \"(truncated)\"\r\n"));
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
