//! Makes and applies one entry at a time, for tests and benchmarks that have no executor.
//!
//! The entries are those of a node: they hold the effects of commands on a write batch.

use bytes::Bytes;
use kv_protocol::command::{Command, Outcome, Request, Response};

use super::KvMachine;
use crate::keyspace::{Bounds, Pending, Store, WriteBatch};
use crate::requests;

impl Store {
    /// Runs `body` on the published state, as a leader whose clock shows `now`. Returns the entry
    /// with the effects and the time, which is right only at `index`, and the result of `body`.
    pub fn make_entry<T>(
        &self,
        index: u64,
        now: u64,
        body: impl FnOnce(&mut WriteBatch<'_>) -> T,
    ) -> (Bytes, T) {
        let (pin, summary) = self.view().pin_with_summary();
        let mut pending = Pending::default();
        let mut entry = Vec::new();
        let write_batch = WriteBatch::for_reads(&pin, &summary, now, Bounds::WIDEST);
        let mut write_batch = write_batch.for_writes(&mut pending, &mut entry, summary.time);
        write_batch.begin(index);
        write_batch.log_time();
        let result = body(&mut write_batch);
        write_batch.seal();
        drop(write_batch);
        (entry.into(), result)
    }
}

impl KvMachine {
    /// Makes the next entry with [`Store::make_entry`], applies it, and publishes it.
    pub fn execute<T>(&mut self, now: u64, body: impl FnOnce(&mut WriteBatch<'_>) -> T) -> T {
        let index = self.index + 1;
        let (entry, result) = self.store.make_entry(index, now, body);
        self.apply_command(index, entry);
        self.publish(index);
        result
    }
}

impl WriteBatch<'_> {
    /// Executes a write of the Rust client in a store without shards.
    ///
    /// # Panics
    /// The write is refused.
    pub fn execute_write(&mut self, command: impl Into<Command>) -> Outcome {
        match requests::execute(self, &Request::Write(command.into())) {
            Ok(Response::Written(outcome)) => outcome,
            other => panic!("a write was answered with {other:?}"),
        }
    }
}
