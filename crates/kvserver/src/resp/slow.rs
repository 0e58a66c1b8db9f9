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
    /// The array of its words, as the client gets it.
    pub(super) words: Output,
    pub(super) peer: SocketAddr,
    /// The name that the client has given itself.
    pub(super) name: Bytes,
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
            let mut out = oldest.map(|entry| entry.words).unwrap_or_default();
            out.clear();
            encode(&mut out, words, secret);
            entries.push_front(Entry { id: *next, time, took, command, words: out, peer, name });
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

fn encode(out: &mut Output, words: Arguments<'_>, secret: usize) {
    let shown = if words.len() > WORDS { WORDS - 1 } else { words.len() };
    out.array(words.len().min(WORDS));
    for (index, word) in words.tail(0).take(shown).enumerate() {
        match word.len().saturating_sub(WORD_BYTES) {
            _ if index >= secret => out.bulk(b"(redacted)"),
            0 => out.bulk(word),
            more => out.bulk(&[&word[..WORD_BYTES], format!("... ({more} more bytes)").as_bytes()].concat()),
        }
    }
    if shown < words.len() {
        out.bulk(format!("... ({} more arguments)", words.len() - shown).as_bytes());
    }
}
