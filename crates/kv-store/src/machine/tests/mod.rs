//! The state machine against a model, its snapshots, its sessions, and readers beside the writer.

mod change_sets;

mod changes;

mod choices;

mod cleanups;

mod clock;

mod commands;

mod deadlines;

mod defragmentation;

mod effects;

mod feed;

mod fields;

pub(crate) mod turns;

mod upkeep;
mod watch;
mod work;

mod history;

mod listings;
mod lists;

mod memory;

mod model;

mod old_commands;

mod old_entries;

mod pins;

mod programs;

mod readers;

mod received;
mod redis_8;

mod released;

mod rules;

mod scan;

mod scripts;

mod sessions;

mod shards;

mod snapshots;

use bytes::Bytes;
use kv_protocol::command::{Command, Outcome, Session, Write};

use super::KvMachine;
use crate::keyspace::WriteBatch;
use programs::START;

/// Executes commands as a leader does, applies their entries at consecutive indices, and publishes
/// each. Only the methods in `old_entries.rs` make entries of releases before 0.3.0.
struct Driver {
    machine: KvMachine,
    index: u64,
}

impl Driver {
    fn new() -> Driver {
        Driver { machine: KvMachine::new(), index: 0 }
    }

    /// Makes the next entry without applying it.
    fn next_entry<T>(&self, time: u64, body: impl FnOnce(&mut WriteBatch<'_>) -> T) -> (Bytes, T) {
        self.machine.store().make_entry(self.index + 1, time, body)
    }

    fn execute<T>(&mut self, time: u64, body: impl FnOnce(&mut WriteBatch<'_>) -> T) -> T {
        let (entry, result) = self.next_entry(time, body);
        self.apply(entry);
        result
    }

    /// Executes a write, and returns its entry for other replicas.
    fn logged(&mut self, write: Write) -> Bytes {
        let (entry, _) = self.next_entry(START, |batch| batch.execute_write(write));
        self.apply(entry.clone());
        entry
    }

    fn command(&mut self, command: &Command) -> Outcome {
        self.execute(START, |batch| batch.execute_write(command.clone()))
    }

    fn write(&mut self, write: Write) -> Outcome {
        self.command(&write.into())
    }

    fn once(&mut self, client_id: u128, sequence: u64, write: Write) -> Outcome {
        self.command(&Command { session: Some(Session { client_id, sequence }), write })
    }

    fn put(&mut self, key: &str, value: &str) {
        let outcome = self.write(Write::Put { key: bytes(key), value: bytes(value) });
        assert_eq!(outcome, Outcome::Done { revision: self.index });
    }

    fn get(&self, key: &str) -> Option<Bytes> {
        self.machine.store().view().get(&bytes(key))
    }

    fn snapshot(&self) -> Vec<u8> {
        let mut file = Vec::new();
        self.machine.frozen().write(&mut file).unwrap();
        file
    }

    fn restored(snapshot: &[u8]) -> Driver {
        let mut machine = KvMachine::new();
        machine.restore_from(&mut &snapshot[..]).unwrap();
        let index = machine.summary().applied_index;
        Driver { machine, index }
    }
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}
