//! The channels and patterns for which a node has subscribers. The leaders of the other shards keep
//! a copy, so that their [relay](super::relay) sends that node no other message.
//!
//! Each request for events has an update: the changes since the version that the leader has last
//! named, or all names. A leader that cannot apply it sends all messages, and names no version.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use kv_protocol::command::codec::{Reader, put_bytes, put_varint};
use kv_protocol::command::events::{Message, Topic};
use kv_protocol::command::glob::Matcher;
use kv_values::tunable::Tunable;

/// A node with more bytes of names sends no update, and gets all messages. They fit any frame.
const NAME_BYTES: Tunable = Tunable::new(1_000_000, &[1_000_000, 1_000_000, 32]);

/// Most bytes of changes that a node remembers. A leader that lags more gets all names.
const CHANGE_BYTES: Tunable = Tunable::new(64 << 10, &[64 << 10, 32]);

/// The original, at the node of the subscribers.
#[derive(Default)]
pub struct Interest {
    /// Counts the changes.
    version: u64,
    name_bytes: usize,
    /// The latest ones, each with whether its name has subscribers after it.
    changes: VecDeque<(Topic, Bytes, bool)>,
    change_bytes: usize,
}

/// The copy, at the leader of another shard.
#[derive(Debug, Default)]
pub(crate) struct Filter {
    version: u64,
    names: [BTreeSet<Bytes>; Topic::ALL.len()],
}

/// The most bytes that a name takes in an update.
fn weight(name: &[u8]) -> usize {
    name.len() + 5
}

impl Interest {
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Notes that a name has got its first subscriber, or has lost its last one.
    pub fn note(&mut self, topic: Topic, name: &Bytes, is_wanted: bool) {
        self.version += 1;
        self.name_bytes =
            if is_wanted { self.name_bytes + weight(name) } else { self.name_bytes - weight(name) };
        self.changes.push_back((topic, name.clone(), is_wanted));
        self.change_bytes += weight(name);
        while self.change_bytes > CHANGE_BYTES.get() {
            let (_, oldest, _) = self.changes.pop_front().expect("the bytes are those of the changes");
            self.change_bytes -= weight(&oldest);
        }
    }

    /// Encodes the update for a filter that has at least the version `known`. It is empty if there
    /// are too many `names`.
    pub fn update<'a>(&self, known: u64, names: impl Iterator<Item = (Topic, &'a Bytes)>) -> Bytes {
        if self.name_bytes > NAME_BYTES.get() {
            return Bytes::new();
        }
        let missing = self.version.saturating_sub(known) as usize;
        let first = if known > 0 { self.changes.len().checked_sub(missing) } else { None };
        let mut out = Vec::new();
        put_varint(&mut out, if first.is_some() { known } else { 0 });
        put_varint(&mut out, self.version);
        let mut put = |topic: Topic, name: &Bytes, is_wanted: bool| {
            out.extend([topic as u8, u8::from(is_wanted)]);
            put_bytes(&mut out, name);
        };
        match first {
            Some(first) => self.changes.range(first..).for_each(|it| put(it.0, &it.1, it.2)),
            None => names.for_each(|(topic, name)| put(topic, name, true)),
        }
        out.into()
    }
}

impl Filter {
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// Applies an update, unless a later one has overtaken it. Returns the version after that, or
    /// `None` if the filter lacks earlier changes or the update cannot be read.
    pub(crate) fn apply(&mut self, update: Bytes) -> Option<u64> {
        let mut reader = Reader::new(update);
        let base = reader.varint().ok().filter(|base| *base <= self.version)?;
        let version = reader.varint().ok()?;
        if version <= self.version {
            return Some(self.version);
        }
        // After an error the filter is empty, and has the version 0.
        let former = std::mem::take(self);
        let mut names = if base == 0 { Default::default() } else { former.names };
        while reader.remaining() > 0 {
            let names = names.get_mut(usize::from(reader.byte().ok()?))?;
            let is_wanted = reader.byte().ok()? == 1;
            let name = reader.bytes("name", usize::MAX).ok()?;
            if is_wanted {
                // A slice would keep the whole frame in memory.
                names.insert(Bytes::copy_from_slice(&name));
            } else {
                names.remove(&name);
            }
        }
        *self = Filter { version, names };
        Some(version)
    }

    /// Whether the node has a subscriber for a message. It may yield.
    pub(crate) fn passes(&self, Message { is_sharded, channel, .. }: &Message) -> bool {
        let names = |topic: Topic| &self.names[topic as usize];
        if *is_sharded {
            return names(Topic::Shard).contains(channel);
        }
        let mut matcher = Matcher::default();
        names(Topic::Channel).contains(channel)
            || names(Topic::Pattern).iter().any(|pattern| matcher.matches(pattern, channel))
    }
}
