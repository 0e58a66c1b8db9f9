//! What the executor does beside members before 0.3.0. Their log has commands instead of effects,
//! and they may give an [opaque](Operation::is_opaque) command another outcome than the executor.

use kv_protocol::command::stop::Stop;
use kv_store::keyspace::Store;
use kv_store::keyspace::write_batch::MAX_WORK;
use kv_store::legacy;
use raft_core::core::Index;

use super::{Appended, JobBatch};
use crate::group::dialect::Dialect;
use crate::group::operation::{Answer, Operation};

/// Whether the pending changes of a pipeline include those of an opaque operation.
#[derive(Default)]
pub(super) struct Speculation(bool);

impl Speculation {
    /// Ends it if `store` has all entries before `next`.
    pub(super) fn advance(&mut self, store: &Store, next: Index) {
        self.0 = self.0 && store.summary().applied_index + 1 < next;
    }

    /// Whether an operation may see the pending changes: they are certain, or the log decides about
    /// this operation, too.
    pub(super) fn admits(&self, is_opaque: bool, dialect: Dialect) -> bool {
        !self.0 || (is_opaque && !dialect.has_effects())
    }
}

impl JobBatch<'_> {
    /// Queues an entry that members before 0.3.0 understand, in place of the write batch's.
    #[cold]
    pub(super) fn append_old<T: Operation>(
        &mut self,
        operation: &T,
        answer: &mut Answer<T>,
        is_refused: bool,
    ) -> Appended {
        let write_batch = &self.write_batch;
        let time = write_batch.time();
        let command = if is_refused || answer.is_err() { None } else { operation.old_command(answer) };
        let entry = match command {
            Some(command) => {
                Ok(legacy::write_entry(self.dialect.0, time, write_batch.bounds().value_bytes, command))
            }
            None if write_batch.remembers() => return Appended::Nothing,
            None => legacy::effects_entry(self.dialect.0, time, write_batch.entry().expect("it has effects")),
        };
        let entry = entry.and_then(|entry| {
            let fits = entry.len() <= self.entry_bytes && write_batch.work() <= MAX_WORK;
            if fits { Ok(entry) } else { Err(Stop::Effects) }
        });
        let position = match entry {
            Ok(entry) => self.append(Some(&entry), || operation.only_consumes()),
            Err(stop) => {
                *answer = operation.stopped(stop);
                return Appended::Nothing;
            }
        };
        if command.is_none() || !operation.is_opaque() {
            return Appended::Entry;
        }
        self.speculation.0 = true;
        Appended::Opaque(position)
    }
}
