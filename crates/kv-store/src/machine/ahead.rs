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

use super::blind::BlindEntry;
use crate::keyspace::contents::Contents;

/// A longer entry is decoded at its turn: it would displace the others from the cache.
const MAX_ENTRY_BYTES: usize = 16 << 10;

/// Decoded entries, in the order of the log.
#[derive(Debug, Default)]
pub(super) struct Ahead {
    blind: VecDeque<(EntryId, BlindEntry)>,
    others: VecDeque<(EntryId, Entry)>,
    /// The databases and hashes of the blind writes.
    hashes: Vec<(u8, u64)>,
}

impl Ahead {
    /// Replaces the decoded entries, and prefetches their keys.
    pub(super) fn look(&mut self, entries: &[core::Entry], contents: &Contents) {
        self.blind.clear();
        self.others.clear();
        self.hashes.clear();
        for core::Entry { id, kind, data } in entries {
            if *kind != EntryKind::Command || data.len() > MAX_ENTRY_BYTES {
                continue;
            }
            // An error is reported at the entry's turn.
            if let Some(entry) = BlindEntry::read(data) {
                entry.writes.iter().for_each(|write| self.hashes.push((write.database, write.hash)));
                self.blind.push_back((*id, entry));
            } else if let Ok(entry) = Entry::decode(data.clone()) {
                self.others.push_back((*id, entry));
            }
        }
        for run in self.hashes.chunk_by(|(first, _), (second, _)| first == second) {
            contents.database(run[0].0).prefetch_hashes(run.iter().map(|(_, hash)| *hash));
        }
        let mut keys = Vec::with_capacity(self.others.len());
        self.others.iter().for_each(|(_, entry)| likely_keys(&entry.body, &mut keys));
        for run in keys.chunk_by(|(first, _), (second, _)| first == second) {
            contents.database(run[0].0).prefetch(run.iter().map(|(_, key)| *key));
        }
    }

    /// Returns the entry `id`, if it was announced and has only blind writes.
    #[inline]
    pub(super) fn take_blind(&mut self, id: EntryId) -> Option<BlindEntry> {
        self.blind.pop_front_if(|(next, _)| *next == id).map(|(_, entry)| entry)
    }

    /// Returns the decoded `command` of the entry `id`.
    pub(super) fn decode(&mut self, id: EntryId, command: Bytes) -> Result<Entry, DecodeError> {
        match self.others.pop_front_if(|(next, _)| *next == id) {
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
