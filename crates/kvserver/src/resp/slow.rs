//! The commands that took long, for `SLOWLOG`.
//!
//! The time is that from the request to the node's answer, with the log and its syncs. Requests
//! that the node executes together take the time of all of them; the first one stands for them.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use fiber_runtime::sync::Spin;

use super::decode::Arguments;
use super::encode::Output;
use crate::date::unix_time;

/// How many words of each are kept, and how many bytes of a word. The defaults of Redis.
const WORDS: usize = 32;
const WORD_BYTES: usize = 128;

/// One slow command.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    /// Counts all slow commands since the start.
    pub(super) id: u64,
    /// When it ended, in seconds since 1970.
    pub(super) time: u64,
    pub(super) took: Duration,
    /// The name of its row. Unlike the words, it is no data of the client.
    pub(super) command: &'static str,
    pub(super) words: Words,
    pub(super) peer: SocketAddr,
    /// The name that the client has given itself.
    pub(super) name: Bytes,
}

/// The beginnings of the first words of a command. Few entries are ever read, so they are encoded
/// only then.
#[derive(Clone, Debug, Default)]
pub(super) struct Words {
    bytes: Vec<u8>,
    /// The whole length of each word in `bytes`.
    lengths: Vec<usize>,
    /// How many words the command had.
    count: usize,
}

impl Words {
    /// Keeps no word from `secret` on.
    fn set(&mut self, words: Arguments<'_>, secret: usize) {
        self.bytes.clear();
        self.lengths.clear();
        self.count = words.len();
        for word in words.tail(0).take(secret.min(WORDS)) {
            self.bytes.extend_from_slice(&word[..word.len().min(WORD_BYTES)]);
            self.lengths.push(word.len());
        }
    }

    pub(super) fn encode(&self, out: &mut Output) {
        let shown = if self.count > WORDS { WORDS - 1 } else { self.count };
        out.array(self.count.min(WORDS));
        let mut rest = &self.bytes[..];
        for index in 0..shown {
            let Some(length) = self.lengths.get(index) else {
                out.bulk(b"(redacted)");
                continue;
            };
            let word = rest.split_off(..WORD_BYTES.min(*length)).expect("each length has its bytes");
            match length - word.len() {
                0 => out.bulk(word),
                more => out.bulk(&[word, format!("... ({more} more bytes)").as_bytes()].concat()),
            }
        }
        if shown < self.count {
            out.bulk(format!("... ({} more arguments)", self.count - shown).as_bytes());
        }
    }
}

/// The newest slow commands.
#[derive(Debug, Default)]
pub(super) struct SlowLog {
    /// How many there were, and those that are kept.
    kept: Spin<(u64, VecDeque<Entry>)>,
}

impl SlowLog {
    /// Keeps a command, and at most `most` in all. Its words from `secret` on are hidden. While the
    /// disk is slow every write comes here, so it takes the memory of the oldest one.
    pub(super) fn note(
        &self,
        (command, words, secret): (&'static str, Arguments<'_>, usize),
        took: Duration,
        (peer, name): (SocketAddr, Bytes),
        most: usize,
    ) {
        let time = unix_time().as_secs();
        self.kept.lock(|(next, entries)| {
            let oldest = if entries.len() >= most { entries.pop_back() } else { None };
            let mut kept = oldest.map(|entry| entry.words).unwrap_or_default();
            kept.set(words, secret);
            entries.push_front(Entry { id: *next, time, took, command, words: kept, peer, name });
            entries.truncate(most);
            *next += 1;
        });
    }

    /// Removes the oldest commands beyond `most`.
    pub(super) fn trim(&self, most: usize) {
        drop(self.kept.lock(|(_, entries)| entries.split_off(most.min(entries.len()))));
    }

    /// The newest ones, newest first.
    pub(super) fn newest(&self, count: usize) -> Vec<Entry> {
        self.kept.lock(|(_, entries)| entries.iter().take(count).cloned().collect())
    }

    pub(super) fn len(&self) -> usize {
        self.kept.lock(|(_, entries)| entries.len())
    }

    pub(super) fn clear(&self) {
        let entries = self.kept.lock(|(_, entries)| std::mem::take(entries));
        drop(entries);
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use crate::resp::decode::{Batch, Decoder, Limits};

    /// Keeps a request in `kept`, and returns the bulk strings that a client gets for it.
    fn shown(kept: &mut Words, request: &str, secret: usize) -> Vec<String> {
        let mut batch = Batch::default();
        let mut input = BytesMut::from(format!("{request}\r\n").as_str());
        Decoder::new(Limits::default()).decode(&mut input, &mut batch).unwrap();
        kept.set(batch.request(0), secret);
        let mut out = Output::new();
        kept.encode(&mut out);
        let text = String::from_utf8(out.take()).unwrap();
        let words: Vec<String> = text.lines().skip(2).step_by(2).map(str::to_owned).collect();
        assert!(text.starts_with(&format!("*{}\r\n", words.len())), "{text}");
        words
    }

    #[test]
    fn long_words_and_long_commands_are_cut_and_secrets_are_not_kept() {
        let kept = &mut Words::default();
        let fitting = "x".repeat(WORD_BYTES);
        let words = shown(kept, &format!("mset {fitting}abc {fitting} end"), usize::MAX);
        assert_eq!(words, ["mset", &format!("{fitting}... (3 more bytes)"), &fitting, "end"]);

        let numbers = |count: usize| Vec::from_iter((0..count).map(|number| number.to_string()));
        assert_eq!(shown(kept, &numbers(WORDS).join(" "), usize::MAX), numbers(WORDS));
        let cut = [numbers(WORDS - 1), vec!["... (2 more arguments)".to_owned()]].concat();
        assert_eq!(shown(kept, &numbers(WORDS + 1).join(" "), usize::MAX), cut);

        assert_eq!(shown(kept, "auth user password", 1), ["auth", "(redacted)", "(redacted)"]);
        assert_eq!(kept.bytes, b"auth");
    }
}
