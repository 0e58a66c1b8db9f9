//! `Outbox`: brings effects into the log of a shard. Each *part* of them becomes an entry, and a
//! *batch* of parts travels in one call, which keeps their order. The [`Pace`] sizes the batches.

use std::collections::BTreeMap;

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
     Fewer slots are tried";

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

/// What happens if the rest of a move, for which clients wait, does not fit into one batch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Rest {
    /// The move fails with [`TOO_BUSY`].
    Limited,
    /// The rest travels in as many batches as it needs.
    Unlimited,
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
    /// What was added since [`Outbox::begin_round`], by slot.
    round: Option<BTreeMap<u16, Load>>,
    /// Set while the outbox holds the rest back: see [`Outbox::begin_rest`].
    rest: Option<Rest>,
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
            round: None,
            rest: None,
        };
        outbox.end_part();
        outbox.send()?;
        Ok(outbox)
    }

    /// Adds an effect. If the batch is full, it is sent first.
    pub(super) fn add(&mut self, effect: &Effect<impl AsRef<[u8]>>) -> Result<(), String> {
        self.add_unlimited(effect)?;
        match self.rest.filter(|_| !self.pace.takes(self.unsent, 2)) {
            Some(Rest::Limited) => return Err(TOO_BUSY.to_owned()),
            Some(Rest::Unlimited) => self.rest = None,
            None => {}
        }
        Ok(())
    }

    /// Adds an effect without the limit of the last batch, for effects that no retry would make
    /// fewer.
    pub(super) fn add_unlimited(&mut self, effect: &Effect<impl AsRef<[u8]>>) -> Result<(), String> {
        // In two entries, a renamed value would need its memory twice.
        let ends_rename = self.ends_with_copy && matches!(effect, Effect::Remove { .. });
        if (self.part.len() >= PART_BYTES.get() || self.part_records >= PART_RECORDS) && !ends_rename {
            self.end_part();
            if self.pace.is_full(self.unsent) && !self.holds_rest() {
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
        if let (Some(round), Some((_, key))) = (&mut self.round, effect.key()) {
            round.entry(slots::slot(key.as_ref())).or_default().add(load);
        }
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

    /// Begins to count the effects of a round by slot.
    pub(super) fn begin_round(&mut self) {
        self.round = Some(BTreeMap::new());
    }

    /// Returns the slot with the most effects in this round, unless these are few.
    pub(super) fn busy_slot(&self) -> Option<u16> {
        let (slot, load) = self.round.as_ref()?.iter().max_by_key(|(_, load)| load.weight())?;
        (!self.is_small(*load)).then_some(*slot)
    }

    /// From now on clients wait. While the rest fits into one batch, nothing is sent before
    /// [`Outbox::close`].
    pub(super) fn begin_rest(&mut self, rest: Rest) {
        self.rest = Some(rest);
    }

    /// Whether the rest has begun, and fits into one batch so far.
    pub(super) fn holds_rest(&self) -> bool {
        self.rest.is_some()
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
