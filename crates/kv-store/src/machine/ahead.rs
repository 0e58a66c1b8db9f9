//! `Ahead` decodes the next entries before they are applied, and prefetches their keys.
//!
//! In a large store, a write mostly waits for memory. The waits of entries that are prefetched
//! together overlap. The state does not depend on which entries were prefetched.

use std::collections::VecDeque;

use bytes::Bytes;
use kv_protocol::command::Write;
use kv_protocol::command::codec::DecodeError;
use kv_protocol::command::effect::Effect;
use kv_protocol::command::program::{Body, Entry, Program};
use raft_core::core::{self, EntryId, EntryKind};

use crate::keyspace::contents::Contents;

/// A longer entry is decoded at its turn: it would displace the others from the cache.
const MAX_ENTRY_BYTES: usize = 16 << 10;

/// Decoded entries, in the order of the log.
#[derive(Debug, Default)]
pub(super) struct Ahead(VecDeque<(EntryId, Entry)>);

impl Ahead {
    /// Replaces the decoded entries, and prefetches their keys.
    pub(super) fn look(&mut self, entries: &[core::Entry], contents: &Contents) {
        self.0.clear();
        for core::Entry { id, kind, data } in entries {
            if *kind == EntryKind::Command && data.len() <= MAX_ENTRY_BYTES {
                // An error is reported at the entry's turn.
                self.0.extend(Entry::decode(data.clone()).map(|entry| (*id, entry)));
            }
        }
        let mut keys = Vec::with_capacity(self.0.len());
        self.0.iter().for_each(|(_, entry)| likely_keys(&entry.body, &mut keys));
        for run in keys.chunk_by(|(first, _), (second, _)| first == second) {
            contents.database(run[0].0).prefetch(run.iter().map(|(_, key)| *key));
        }
    }

    /// Returns the decoded `command` of the entry `id`.
    pub(super) fn decode(&mut self, id: EntryId, command: Bytes) -> Result<Entry, DecodeError> {
        match self.0.pop_front_if(|(next, _)| *next == id) {
            Some((_, entry)) => Ok(entry),
            None => Entry::decode(command),
        }
    }
}

/// Adds the keys that an entry is likely to use, each with its database.
fn likely_keys<'a>(body: &'a Body, found: &mut Vec<(u8, &'a Bytes)>) {
    match body {
        Body::Command(command) | Body::Bounded { command, .. } => match &command.write {
            Write::Put { key, .. }
            | Write::Append { key, .. }
            | Write::CompareAndSwap { key, .. }
            | Write::PutIf { key, .. }
            | Write::Increment { key, .. }
            | Write::Take { key } => found.push((0, key)),
            Write::Delete { keys } => found.extend(keys.iter().map(|key| (0, key))),
            Write::PutMany { pairs, .. } => found.extend(pairs.iter().map(|(key, _)| (0, key))),
            Write::OpenSession | Write::Choose(_) => {}
        },
        Body::Effects(effects) => found.extend(effects.iter().filter_map(Effect::key)),
        Body::SetBack => {}
        Body::Programs(batch) => {
            // The first argument of most commands is their key.
            let calls = batch.programs.iter().flat_map(Program::calls);
            found.extend(calls.filter_map(|call| Some((call.database, call.words.get(1)?))));
        }
    }
}
