//! Admission: the driver asks both shards before it starts a move, and applies the
//! [limits](kv_protocol::slots::limits). A move that is refused has not touched their keys.

use std::ops::RangeInclusive;
use std::time::Instant;

use bytes::Bytes;
use fiber_runtime::time;
use kv_protocol::command::Program;
use kv_protocol::slots::limits::{Vitals, check_clocks, portion};
use kv_protocol::slots::{Map, Move, ShardId, Sizes, Slots};
use serde::de::DeserializeOwned;

use super::driver::record;
use super::{Shards, command};

/// The source or the target of a move.
struct Party {
    vitals: Vitals,
    /// What its clock may have shown when the admission began: it is read at some time of a call.
    clock: RangeInclusive<i64>,
}

impl Shards {
    /// Returns the portion of a move that may start now. All of the move must fit, once the target
    /// has given away what it is to give: some portions of it would only fill the target.
    ///
    /// # Errors
    /// Why it is not admitted.
    pub(super) fn admit(&self, wanted: &Move, map: &Map) -> Result<Move, String> {
        let began = time::now();
        let target = self.party(wanted.to, began)?;
        let source = self.party(wanted.from, began)?;
        let least = source.clock.start() - target.clock.end();
        let most = source.clock.end() - target.clock.start();
        check_clocks(&format!("shard {}", wanted.from), wanted.to, 0.clamp(least, most))?;
        let sizes = self.sizes(wanted.from, &wanted.slots, self.deadline())?;
        let listed = &map.shards[&wanted.to];
        let leaving = listed.slots.without(&listed.goal);
        let freed =
            if leaving.is_empty() { Sizes::new() } else { self.sizes(wanted.to, &leaving, self.deadline())? };
        let memory = target.vitals.memory;
        let eventual = memory.without(freed.values().sum());
        eventual.check_room(wanted.to, sizes.values().sum())?;
        let slots = portion(&wanted.slots, &sizes, &source.vitals, memory);
        memory.check_room(wanted.to, slots.iter().filter_map(|slot| sizes.get(&slot)).sum())?;
        Ok(Move { slots, ..*wanted })
    }

    fn party(&self, shard: ShardId, began: Instant) -> Result<Party, String> {
        let elapsed_ms = || time::now().saturating_duration_since(began).as_millis() as i64;
        let asked_ms = elapsed_ms();
        let vitals: Vitals = self.inquire(shard, command("shardvitals", []), self.deadline())?;
        let clock = vitals.clock.cast_signed();
        Ok(Party { vitals, clock: clock - elapsed_ms()..=clock - asked_ms })
    }

    /// Returns the memory that some slots take in a shard.
    pub fn sizes(&self, shard: ShardId, slots: &Slots, deadline: Instant) -> Result<Sizes, String> {
        self.inquire(shard, command("shardsizes", [Bytes::from(slots.to_string())]), deadline)
    }

    fn inquire<T: DeserializeOwned>(
        &self,
        shard: ShardId,
        question: Program,
        deadline: Instant,
    ) -> Result<T, String> {
        record(&self.call(shard, question, deadline)?)
    }
}
