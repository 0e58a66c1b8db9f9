//! `Sweeps`: the keys of emptied databases, which leave memory step by step.

use std::collections::VecDeque;

use kv_protocol::command::program::DATABASES;

use crate::keyspace::contents::Contents;
use crate::keyspace::horizon::Horizon;

/// Records that one step looks at.
const STEP: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct Sweeps {
    queue: VecDeque<Sweep>,
    /// Records that batches have asked for, and that make no whole step yet.
    owed: usize,
    /// For each database in the queue, the hash at which [`Sweeps::free_unseen`] goes on.
    cursors: [Option<u64>; DATABASES as usize],
    /// About the memory that is still to be freed.
    bytes: u64,
}

/// One removal of all keys of a database.
#[derive(Debug)]
struct Sweep {
    database: u8,
    /// The revision that has emptied it.
    before: u64,
    /// The hash to go on from; `None` at the end.
    next: Option<u64>,
}

impl Sweeps {
    /// Notes that entry `index` has emptied a database whose records took `bytes`.
    pub(super) fn push(&mut self, database: u8, index: u64, bytes: u64) {
        self.queue.push_back(Sweep { database, before: index, next: Some(0) });
        self.cursors[usize::from(database)].get_or_insert(0);
        self.bytes += bytes;
    }

    /// The revision that has emptied the database which is swept next.
    pub(super) fn first(&self) -> Option<u64> {
        self.queue.front().map(|sweep| sweep.before)
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.bytes
    }

    /// Notes that a write has replaced a flushed value.
    pub(super) fn note_freed(&mut self, bytes: u64) {
        self.bytes = self.bytes.saturating_sub(bytes);
    }

    /// Takes one step, and further ones for `more` records.
    pub(super) fn run(&mut self, contents: &Contents, horizon: &Horizon, more: usize) {
        if self.queue.is_empty() {
            return;
        }
        let mut steps = (self.owed + more) / STEP;
        self.owed = (self.owed + more) % STEP;
        while let Some(sweep) = self.queue.front_mut() {
            if sweep.before > horizon.revision {
                return self.free_unseen(contents, horizon, steps);
            }
            self.bytes = self.bytes.saturating_sub(sweep.step(contents));
            if sweep.next.is_none() {
                // The last step does not count: a batch may empty a small database many times.
                self.queue.pop_front();
            } else if steps == 0 {
                return;
            } else {
                steps -= 1;
            }
            if self.queue.is_empty() {
                *self = Sweeps::default();
            } else {
                fiber_runtime::yield_now();
            }
        }
    }

    /// Frees what was written and flushed since the pin that holds the sweeps up. Otherwise memory
    /// would have no bound while a snapshot is written.
    fn free_unseen(&mut self, contents: &Contents, horizon: &Horizon, steps: usize) {
        for (database, cursor) in (0..).zip(&mut self.cursors) {
            let Some(cursor) = cursor else { continue };
            for _ in 0..steps {
                let swept = contents.database(database).sweep_unseen(*cursor, horizon, STEP);
                self.bytes = self.bytes.saturating_sub(swept.freed_bytes);
                *cursor = swept.next.unwrap_or(0);
                if swept.next.is_none() {
                    break;
                }
                fiber_runtime::yield_now();
            }
        }
    }
}

impl Sweep {
    /// Returns the bytes that it has freed.
    fn step(&mut self, contents: &Contents) -> u64 {
        let Some(from) = self.next else { return 0 };
        let swept = contents.database(self.database).sweep(from, self.before, STEP);
        self.next = swept.next;
        swept.freed_bytes
    }
}
