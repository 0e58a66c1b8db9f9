//! The commands that took long, for `SLOWLOG`.
//!
//! The time is that from the request to the node's answer, with the log and its syncs. Requests
//! that the node executes together take the time of all of them; the first one stands for them. Of
//! the fast commands of several clients that have waited at the same time, one is kept.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use fiber_runtime::sync::Spin;
use fiber_runtime::time;

use super::client::Client;
use super::decode::Arguments;
use super::encode::Output;
use crate::listener::Connection;

/// How many words of each are kept, and how many bytes of a word. The defaults of Redis.
const WORDS: usize = 32;
const WORD_BYTES: usize = 128;

/// The largest request that is kept with its framing, because one copy is cheaper than one for each
/// word.
const SHORT_BYTES: usize = 256;

/// One slow command.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    /// Counts all slow commands since the start.
    pub(super) id: u64,
    ended: SystemTime,
    pub(super) took_us: u64,
    /// The name of its row. Unlike the words, it is no data of the client.
    pub(super) command: &'static str,
    pub(super) words: Words,
    pub(super) peer: SocketAddr,
    /// The name that the client has given itself.
    pub(super) name: Bytes,
}

impl Entry {
    #[cold]
    fn empty(peer: SocketAddr) -> Box<Entry> {
        let (words, name) = Default::default();
        Box::new(Entry { id: 0, ended: UNIX_EPOCH, took_us: 0, command: "", words, peer, name })
    }

    /// When it ended, in seconds since 1970.
    pub(super) fn time(&self) -> u64 {
        self.ended.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
    }
}

/// The beginnings of the first words of a command. Few entries are ever read, so they are encoded
/// only then.
#[derive(Clone, Debug, Default)]
pub(super) struct Words {
    bytes: Vec<u8>,
    /// Where each word begins in `bytes` plus `offset`, and where the whole word would end.
    spans: Vec<Range<usize>>,
    offset: usize,
    /// How many words the command had.
    count: usize,
}

impl Words {
    /// Keeps no word from `secret` on.
    fn set(&mut self, words: Arguments<'_>, secret: usize) {
        self.bytes.clear();
        self.spans.clear();
        self.count = words.len();
        let words = words.first(secret.min(WORDS));
        let (wire, spans) = words.as_received();
        if wire.len() > SHORT_BYTES {
            return self.set_beginnings(words);
        }
        self.offset = spans.first().map_or(0, |span| span.start());
        self.bytes.extend_from_slice(wire);
        self.spans.extend(spans.iter().map(|span| span.range()));
    }

    #[inline(never)]
    fn set_beginnings(&mut self, words: Arguments<'_>) {
        self.offset = 0;
        for word in words.tail(0) {
            self.spans.push(self.bytes.len()..self.bytes.len() + word.len());
            self.bytes.extend_from_slice(&word[..word.len().min(WORD_BYTES)]);
        }
    }

    pub(super) fn encode(&self, out: &mut Output) {
        let shown = if self.count > WORDS { WORDS - 1 } else { self.count };
        out.array(self.count.min(WORDS));
        for index in 0..shown {
            let Some(span) = self.spans.get(index) else {
                out.bulk(b"(redacted)");
                continue;
            };
            let word = &self.bytes[span.start - self.offset..][..span.len().min(WORD_BYTES)];
            match span.len() - word.len() {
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
    kept: Spin<(u64, VecDeque<Box<Entry>>)>,
}

impl SlowLog {
    /// Keeps a command without its secrets, and at most `most` in all. While the disk is slow every
    /// write comes here, so it takes the memory of the oldest one.
    pub(super) fn note(
        &self,
        connection: &Connection<Client>,
        command: &'static str,
        words: Arguments<'_>,
        took_us: u64,
        most: usize,
    ) {
        let secret = match command {
            "auth" | "hello" => 1,
            "acl|setuser" | "config|set" => 3,
            _ => usize::MAX,
        };
        let ended = time::date();
        let name = connection.data.name();
        let peer = &connection.peer;
        self.kept.lock(|(next, entries)| {
            let oldest = if entries.len() >= most { entries.pop_back() } else { None };
            let mut entry = oldest.unwrap_or_else(|| Entry::empty(*peer));
            entry.id = *next;
            entry.ended = ended;
            entry.took_us = took_us;
            entry.command = command;
            entry.words.set(words, secret);
            entry.peer = *peer;
            entry.name = name;
            entries.push_front(entry);
            if entries.len() > most {
                entries.truncate(most);
            }
            *next += 1;
        });
    }

    /// Removes the oldest commands beyond `most`.
    pub(super) fn trim(&self, most: usize) {
        drop(self.kept.lock(|(_, entries)| entries.split_off(most.min(entries.len()))));
    }

    /// The newest ones, newest first.
    pub(super) fn newest<T>(&self, count: usize, copy: impl Fn(&Entry) -> T) -> Vec<T> {
        self.kept.lock(|(_, entries)| entries.iter().take(count).map(|entry| copy(entry)).collect())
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
    use crate::resp::decode::{Decoder, Limits, RequestBatch};

    /// Keeps a request in `kept`, and returns the bulk strings that a client gets for it.
    fn shown(kept: &mut Words, request: &str, secret: usize) -> Vec<String> {
        let mut batch = RequestBatch::default();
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

        assert_eq!(
            shown(kept, &format!("get {fitting}a"), usize::MAX)[1],
            format!("{fitting}... (1 more bytes)")
        );

        let numbers = |count: usize| Vec::from_iter((0..count).map(|number| number.to_string()));
        assert_eq!(shown(kept, &numbers(WORDS).join(" "), usize::MAX), numbers(WORDS));
        let cut = [numbers(WORDS - 1), vec!["... (2 more arguments)".to_owned()]].concat();
        assert_eq!(shown(kept, &numbers(WORDS + 1).join(" "), usize::MAX), cut);

        assert_eq!(shown(kept, "auth user password", 1), ["auth", "(redacted)", "(redacted)"]);
        assert_eq!(kept.bytes, b"auth");
    }
}
