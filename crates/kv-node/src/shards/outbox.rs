//! `Outbox`: brings effects into the log of a shard. Each *part* of them becomes an entry, and a
//! *batch* of parts travels in one call, which keeps their order. The [`Pace`] sizes the batches.

use bytes::Bytes;
use fiber_runtime::time;
use kv_protocol::command::Program;
use kv_protocol::command::edit::Edit;
use kv_protocol::command::effect::Effect;
use kv_protocol::slots::{self, Ownership, ShardId, Step};
use kv_values::tunable::Tunable;

use super::driver::record;
use super::pace::{Load, Pace};
use super::{Shards, command, words};

/// Bytes of effects in one part, about.
pub(super) const PART_BYTES: Tunable = Tunable::new(64 << 10, &[64 << 10, 256]);

/// Keys and elements in one part, about.
const PART_RECORDS: usize = 1024;

/// Why a move is aborted whose pause would be too long.
pub(super) const TOO_BUSY: &str = "clients change the moving slots faster than the target takes the changes. \
     Fewer slots are tried; if that does not help, reduce the writes to them";

/// What the effects are for.
#[derive(Clone, Copy)]
pub(super) enum Purpose {
    /// With the number and the checksum of the parts so far.
    Import {
        parts: u64,
        checksum: u32,
    },
    Clean,
}

pub(super) struct Outbox<'a> {
    shards: &'a Shards,
    to: ShardId,
    /// The number of the move.
    number: u64,
    purpose: Purpose,
    pace: Pace,
    part: Vec<u8>,
    part_records: usize,
    ends_with_copy: bool,
    batch: Vec<Program>,
    /// What `batch` and `part` hold.
    unsent: Load,
    /// What was added since [`Outbox::take_added`].
    added: Load,
    /// See [`Outbox::begin_last_batch`].
    is_last_batch: bool,
}

impl<'a> Outbox<'a> {
    /// Sends an empty part, which measures the round trip.
    pub(super) fn open(
        shards: &'a Shards,
        to: ShardId,
        number: u64,
        purpose: Purpose,
    ) -> Result<Self, String> {
        let mut outbox = Outbox {
            shards,
            to,
            number,
            purpose,
            pace: Pace::new(),
            part: Vec::new(),
            part_records: 0,
            ends_with_copy: false,
            batch: Vec::new(),
            unsent: Load::default(),
            added: Load::default(),
            is_last_batch: false,
        };
        outbox.end_part();
        outbox.send()?;
        Ok(outbox)
    }

    /// Adds an effect. If the batch is full, it is sent first.
    pub(super) fn add(&mut self, effect: &Effect<impl AsRef<[u8]>>) -> Result<(), String> {
        self.add_unlimited(effect)?;
        if self.is_last_batch && !self.pace.takes(self.unsent, 2) { Err(TOO_BUSY.to_owned()) } else { Ok(()) }
    }

    /// Adds an effect without the limit of the last batch, for effects that no retry would make
    /// fewer.
    pub(super) fn add_unlimited(&mut self, effect: &Effect<impl AsRef<[u8]>>) -> Result<(), String> {
        // In two entries, a renamed value would need its memory twice.
        let ends_rename = self.ends_with_copy && matches!(effect, Effect::Remove { .. });
        if (self.part.len() >= PART_BYTES.get() || self.part_records >= PART_RECORDS) && !ends_rename {
            self.end_part();
            if self.pace.is_full(self.unsent) && !self.is_last_batch {
                self.send()?;
            } else {
                fiber_runtime::yield_now();
            }
        }
        let start = self.part.len();
        effect.put(&mut self.part);
        let records =
            if let Effect::Edit { edits, .. } = effect { Edit::all(edits.as_ref()).count() } else { 1 };
        let load = Load { bytes: self.part.len() - start, records };
        self.part_records += records;
        self.ends_with_copy = matches!(effect, Effect::Copy { .. });
        self.unsent.add(load);
        self.added.add(load);
        Ok(())
    }

    /// Sends all that was added.
    pub(super) fn flush(&mut self) -> Result<(), String> {
        if self.unsent.bytes == 0 {
            return Ok(());
        }
        self.end_part();
        self.send().map(drop)
    }

    /// Returns what was added since the last call.
    pub(super) fn take_added(&mut self) -> Load {
        std::mem::take(&mut self.added)
    }

    /// Whether `load` takes at most half of the last batch.
    pub(super) fn is_small(&self, load: Load) -> bool {
        self.pace.takes(load, 1)
    }

    /// From now on clients wait. Nothing is sent before [`Outbox::close`], and an effect that would
    /// make them wait too long is refused.
    pub(super) fn begin_last_batch(&mut self) {
        self.is_last_batch = true;
    }

    /// Sends the rest with the last step, and returns the ownership after it. `time` is that of the
    /// log which the effects come from.
    pub(super) fn close(mut self, time: u64) -> Result<Ownership, String> {
        self.end_part();
        let last = match self.purpose {
            Purpose::Import { parts, checksum } => Step::Own { number: self.number, parts, checksum, time },
            Purpose::Clean => Step::Clean { number: self.number, is_last: true },
        };
        self.batch.push(step_with(&last, Bytes::new()));
        self.send()
    }

    fn end_part(&mut self) {
        let effects = Bytes::from(std::mem::take(&mut self.part));
        let step = match &mut self.purpose {
            Purpose::Import { parts, checksum } => {
                *parts += 1;
                *checksum = crc32c::crc32c_append(*checksum, &effects);
                Step::Part { number: self.number, part: *parts, checksum: *checksum }
            }
            Purpose::Clean => Step::Clean { number: self.number, is_last: false },
        };
        self.part_records = 0;
        self.batch.push(step_with(&step, effects));
    }

    fn send(&mut self) -> Result<Ownership, String> {
        let batch = std::mem::take(&mut self.batch);
        let began = time::now();
        let reply = self.shards.call_all(self.to, &batch, self.shards.deadline())?;
        self.pace.note(std::mem::take(&mut self.unsent), time::now().saturating_duration_since(began));
        record(&reply)
    }
}

pub(super) fn step_with(step: &Step, effects: Bytes) -> Program {
    command("shardstep", [slots::encode(step)].into_iter().chain(words(effects)))
}
