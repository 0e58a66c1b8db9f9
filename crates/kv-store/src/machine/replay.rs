//! `Replay`: applies append-only files in a state machine of its own.
//!
//! The files set TTLs that have long passed, and renew them later. So nothing may expire before
//! their end: the machine follows them as a [source](kv_protocol::source), and its time stands
//! still in 1970. As in Redis, a relative TTL counts from the present.

use std::collections::BTreeMap;
use std::io::{self, BufRead, Seek, SeekFrom};

use bytes::Bytes;
use kv_protocol::command::Outcome;
use kv_protocol::source::{Link, Phase, Source};
use kv_values::clock::Clock;
use kv_values::rdb::{RdbError, Reader};
use kv_values::replication::append_only::{AofError, CommandReader};
use raft_core::core::EntryId;

use super::KvMachine;
use super::entries::alone;
use crate::keyspace::{Bounds, Pending, Pin, SubscriberCounts, WriteBatch};
use crate::redis::renames::Renames;
use crate::redis::replay::Applier;

/// The time of the machine, in milliseconds since 1970.
const FROZEN_MS: u64 = 1;

/// Why a file cannot be replayed.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    #[error("{error} (offset {offset} of its RDB part)")]
    Preamble { offset: u64, error: RdbError },
    #[error(transparent)]
    Commands(#[from] AofError),
    /// The store does not take a key or a command.
    #[error("{0}")]
    Refused(String),
}

impl From<String> for ReplayError {
    fn from(problem: String) -> ReplayError {
        ReplayError::Refused(problem)
    }
}

impl From<io::Error> for ReplayError {
    fn from(error: io::Error) -> ReplayError {
        AofError::from(error).into()
    }
}

/// The part of a file that follows its last complete write. It may be empty.
pub struct Tail {
    pub offset: u64,
    /// It is more than the beginning of a write.
    pub is_damaged: bool,
}

/// Holds all keys in memory. It runs scripts, so it is used on a thread without fibers. After an
/// error it is not used again.
pub struct Replay {
    machine: KvMachine,
    pending: Pending,
    applier: Applier,
    clock: Clock,
}

impl Replay {
    /// `renames` are those of the server that has written the files.
    pub fn new(clock: Clock, renames: Renames) -> Replay {
        let applier = Applier::new(clock, renames);
        let mut replay = Replay { machine: KvMachine::new(), pending: Pending::default(), applier, clock };
        let source = Source {
            copy: 0,
            address: String::new(),
            phase: Phase::Copying,
            links: Vec::new(),
            frozen_ms: FROZEN_MS,
        };
        let begin = |_: &mut Applier, batch: &mut WriteBatch<'_>| {
            batch.set_source(Some(&source));
            Ok(())
        };
        replay.entry(FROZEN_MS, begin).expect("an empty machine takes a source");
        replay
    }

    /// Applies the next file, and calls `progress` with offsets in it. Damage from the offset
    /// `tail_from` on counts as the tail of the file.
    ///
    /// # Errors
    /// The file is damaged, or has a command that fails.
    pub fn file(
        &mut self,
        mut file: impl BufRead + Seek,
        tail_from: u64,
        mut progress: impl FnMut(u64),
    ) -> Result<Tail, ReplayError> {
        file.rewind()?;
        let head = file.fill_buf()?;
        let has_preamble = head.starts_with(b"REDIS") || head.starts_with(b"VALKEY");
        let start = if has_preamble { self.preamble(&mut file, &mut progress)? } else { 0 };
        // The end is known first, so a transaction of any size needs no buffer.
        let tail = match CommandReader::new(&mut file, start).find_end() {
            Err(AofError::Malformed(damage) | AofError::Overlong(damage)) if damage >= tail_from => {
                file.seek(SeekFrom::Start(start))?;
                let intact = io::Read::take(&mut file, damage - start);
                Tail { offset: CommandReader::new(intact, start).find_end()?, is_damaged: true }
            }
            end => Tail { offset: end?, is_damaged: false },
        };
        file.seek(SeekFrom::Start(start))?;
        let mut commands = CommandReader::new(file.take(tail.offset - start), start);
        self.applier.link = Link::default();
        self.repeat(|applier, batch| {
            let result = commands.next(|offset, words| {
                progress(offset);
                applier.command(batch, words).map_err(|problem| format!("at offset {offset}, {problem}"))
            })?;
            Ok(result.transpose()?.is_some())
        })?;
        Ok(tail)
    }

    /// Counts the keys and writes that no store can hold, by reason.
    pub fn left_out(&self) -> BTreeMap<&str, u64> {
        let mut sums = BTreeMap::new();
        for (reason, count) in self.applier.left_out.values().flatten() {
            *sums.entry(reason.as_str()).or_default() += count;
        }
        sums
    }

    /// Returns the functions and the keys, also those that have expired.
    pub fn state(&self) -> Pin {
        self.machine.store.view().pin()
    }

    /// Whether the files are those of one master of a Redis Cluster.
    pub fn is_shard(&self) -> bool {
        self.applier.has_slots
    }

    /// Returns the length of the preamble.
    fn preamble(&mut self, file: impl BufRead, mut progress: impl FnMut(u64)) -> Result<u64, ReplayError> {
        let mut reader = Reader::new(file).map_err(|error| ReplayError::Preamble { offset: 0, error })?;
        reader.is_preamble = true;
        self.repeat(|applier, batch| {
            let part =
                reader.next().map_err(|error| ReplayError::Preamble { offset: reader.position(), error })?;
            progress(reader.position());
            Ok(part.map(|part| applier.part(batch, part)).transpose()?.is_some())
        })?;
        Ok(reader.position())
    }

    /// Calls `step` until it returns false, in as many entries as that takes.
    fn repeat(
        &mut self,
        mut step: impl FnMut(&mut Applier, &mut WriteBatch<'_>) -> Result<bool, ReplayError>,
    ) -> Result<(), ReplayError> {
        let mut has_more = true;
        while has_more {
            let now_ms = self.clock.unix_time().as_millis() as u64;
            has_more = self.entry(now_ms, |applier, batch| applier.fill(batch, &mut step))?;
        }
        Ok(())
    }

    /// Executes `body` as one entry, and applies that entry.
    fn entry<T>(
        &mut self,
        now_ms: u64,
        body: impl FnOnce(&mut Applier, &mut WriteBatch<'_>) -> Result<T, ReplayError>,
    ) -> Result<T, ReplayError> {
        let (pin, summary) = self.machine.store.view().pin_with_summary();
        let index = summary.applied_index + 1;
        let mut entry = Vec::new();
        let mut subscribers = SubscriberCounts::default();
        let mut batch = WriteBatch::for_reads(&pin, &summary, now_ms, Bounds::WIDEST)
            .for_writes(&mut self.pending, &mut entry, summary.time)
            .with_subscriber_counts(&mut subscribers);
        batch.begin(index);
        let result = body(&mut self.applier, &mut batch)?;
        batch.seal();
        let changes = batch.close().expect("an entry is sealed");
        drop(batch);
        drop(pin);
        let entry = Bytes::from(entry);
        self.machine.store.offers.offer(changes, &[alone(EntryId { term: 0, index }, entry.clone())]);
        if let Outcome::Failed(error) = self.machine.apply_command(index, entry) {
            return Err(format!("the changes of a command are too large: {error}").into());
        }
        self.machine.publish(index);
        Ok(result)
    }
}
