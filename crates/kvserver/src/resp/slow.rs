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
    pub(super) words: Vec<Bytes>,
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
    /// Removes the oldest commands beyond `most`.
    pub(super) fn trim(&self, most: usize) {
        drop(self.kept.lock(|(_, entries)| entries.split_off(most.min(entries.len()))));
    }

    /// Keeps a command. Its words from `secret` on are hidden.
    pub(super) fn note(
        &self,
        (command, words, secret): (&'static str, Arguments<'_>, usize),
        took: Duration,
        peer: SocketAddr,
        name: Bytes,
    ) {
        let time = unix_time().as_secs();
        let shown = if words.len() > WORDS { WORDS - 1 } else { words.len() };
        let mut kept: Vec<Bytes> = words.tail(0).take(shown).map(cut).collect();
        kept.iter_mut().skip(secret).for_each(|word| *word = "(redacted)".into());
        if shown < words.len() {
            kept.push(format!("... ({} more arguments)", words.len() - shown).into());
        }
        let entry = Entry { id: 0, time, took, command, words: kept, peer, name };
        self.kept.lock(|(next, entries)| {
            entries.push_front(Entry { id: *next, ..entry });
            *next += 1;
        });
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

fn cut(word: &[u8]) -> Bytes {
    if word.len() <= WORD_BYTES {
        return Bytes::copy_from_slice(word);
    }
    let more = format!("... ({} more bytes)", word.len() - WORD_BYTES);
    [&word[..WORD_BYTES], more.as_bytes()].concat().into()
}
