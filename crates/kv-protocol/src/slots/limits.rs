//! What a move must keep to: the memory of its target, and the clocks of both shards. The driver
//! checks before a move, the target during it, and a report warns by the same rules.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{ShardId, Slots};

/// The most by which the clocks of a source and its target may differ. A key expires at most
/// `MAX_SKEW_MS` earlier because of a move.
pub const MAX_SKEW_MS: u64 = 2000;

/// Most slots of one move.
const MOVE_SLOTS: usize = 2048;

/// An aborted move is lost work, so a move has at most `MOVE_BYTES`. But each one passes over all
/// keys of its source, so it may always have a sixteenth of their bytes.
const MOVE_BYTES: u64 = 256 << 20;

/// The memory that the keys of each slot take. Empty slots are left out.
pub type Sizes = BTreeMap<u16, u64>;

/// The memory of a shard's keys, and its `max_memory`, in bytes. 0 is no limit.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Memory {
    pub used: u64,
    pub limit: u64,
}

/// What the leader of a shard reports before a move.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Vitals {
    pub memory: Memory,
    /// Milliseconds since 1970.
    pub clock: u64,
    /// The slots of its last move, if it was the source and the move was aborted.
    pub aborted: Option<Slots>,
    /// The lowest slot of its last move, if it was the source, however the move has ended.
    pub lowest_tried: Option<u16>,
}

impl Memory {
    /// Returns the memory after keys of size `bytes` have left.
    pub fn without(self, bytes: u64) -> Memory {
        Memory { used: self.used.saturating_sub(bytes), ..self }
    }

    /// Checks that `shard` can take `bytes`, and keeps a tenth of its limit for its clients.
    pub fn check_room(self, shard: ShardId, bytes: u64) -> Result<(), String> {
        let room = (self.limit - self.limit / 10).saturating_sub(self.used);
        if self.limit == 0 || bytes <= room {
            return Ok(());
        }
        Err(format!(
            "slots with {} do not fit into shard {shard}, which has room for {}: a move leaves a tenth of \
             max_memory free, so that it causes no OOM. Raise max_memory, delete keys, or move fewer slots",
            mebibytes(bytes),
            mebibytes(room)
        ))
    }

    /// Checks that an import, which counts as used, may go on. It may take half of the reserve, so
    /// a few writes do not abort it.
    pub fn check_import(self, shard: ShardId) -> Result<(), String> {
        if self.limit == 0 || self.used <= self.limit - self.limit / 20 {
            return Ok(());
        }
        Err(format!(
            "the moving slots do not fit into shard {shard} any more, and would cause OOM. Raise max_memory, \
             delete keys, or move fewer slots"
        ))
    }
}

/// Checks the clocks of two shards. The clock of the shard named `shard` is `ahead_ms` ahead.
pub fn check_clocks(shard: &str, other: ShardId, ahead_ms: i64) -> Result<(), String> {
    if ahead_ms.unsigned_abs() <= MAX_SKEW_MS {
        return Ok(());
    }
    Err(format!(
        "the clock of {shard} is {:.0} s {} that of shard {other}, so a move would make keys expire at \
         the wrong time. Correct the dates of the nodes: the clocks may differ by {} s",
        ahead_ms.unsigned_abs() as f64 / 1000.0,
        if ahead_ms > 0 { "ahead of" } else { "behind" },
        MAX_SKEW_MS / 1000
    ))
}

/// Chooses the slots of the next move among those that are `wanted`: at least one.
pub fn portion(wanted: &Slots, sizes: &Sizes, source: &Vitals, target: Memory) -> Slots {
    // Writers may have outrun the last move, and half as many slots have fewer of them. Otherwise
    // moves go round from high slots to low ones, so that hot slots do not hold up the others.
    let aborted = source.aborted.as_ref().map(|slots| slots.within(wanted)).unwrap_or_default();
    let below: Slots = wanted.iter().take_while(|slot| Some(*slot) < source.lowest_tried).collect();
    let (choice, most_slots) = match aborted.len() {
        0 | 1 if below.is_empty() => (wanted.clone(), MOVE_SLOTS),
        0 | 1 => (below, MOVE_SLOTS),
        count => (aborted, count / 2),
    };
    let mut most_bytes = MOVE_BYTES.max(source.memory.used / 16);
    if target.limit > 0 {
        // Clients may fill the target beside an import, until that is aborted and removed.
        most_bytes = most_bytes.min(target.limit / 8);
    }
    let mut chosen = Vec::new();
    let mut bytes = 0;
    for slot in choice.iter().rev().take(most_slots) {
        let size = sizes.get(&slot).copied().unwrap_or(0);
        if bytes > 0 && size > 0 && bytes + size > most_bytes {
            break;
        }
        bytes += size;
        chosen.push(slot);
    }
    chosen.into_iter().collect()
}

/// Bytes for people.
pub fn mebibytes(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(wanted: &str, sizes: &[(u16, u64)], aborted: &str, limit: u64) -> String {
        let aborted: Slots = aborted.parse().unwrap();
        let lowest_tried = aborted.iter().next();
        let source = Vitals { aborted: Some(aborted), lowest_tried, ..Vitals::default() };
        let sizes = sizes.iter().copied().collect();
        portion(&wanted.parse().unwrap(), &sizes, &source, Memory { used: 0, limit }).to_string()
    }

    #[test]
    fn a_move_is_bounded_by_slots_and_by_bytes() {
        assert_eq!(chosen("0-4095", &[], "", 0), "2048-4095");
        assert_eq!(chosen("0-9", &[(2, 200 << 20), (7, 200 << 20)], "", 0), "3-9");
        assert_eq!(chosen("0-9", &[(2, 1), (7, 500)], "", 800), "3-9");
    }

    #[test]
    fn after_an_abort_half_of_the_slots_are_tried_and_at_last_the_others() {
        assert_eq!(chosen("0-9", &[], "2-9", 0), "6-9");
        assert_eq!(chosen("0-9", &[], "9", 0), "0-8");
        assert_eq!(chosen("0-9", &[], "8", 0), "0-7");
        assert_eq!(chosen("9", &[], "9", 0), "9");
    }

    #[test]
    fn a_full_shard_takes_only_empty_slots() {
        assert!(Memory { used: 100, limit: 100 }.check_room(1, 0).is_ok());
        assert!(Memory { used: 80, limit: 100 }.check_room(1, 10).is_ok());
        assert!(Memory { used: 80, limit: 100 }.check_room(1, 11).is_err());
    }
}
