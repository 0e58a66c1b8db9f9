//! `Coverage`: which shard reports which slots of a watch. It is a pure state machine.
//!
//! A watch has one stream for each shard that holds some of its slots, and each stream reports the
//! [`SlotEpoch`]s of its shard in the order of the log.
//!
//! ```text
//!   source   changes ──► epoch without the slots ──► changes of other slots
//!                                  │ in transit
//!   target   changes of other slots ──► epoch with the slots, which waits for that ──► changes
//! ```
//!
//! So the changes of a key keep their order when it moves.

use std::collections::BTreeMap;

use kv_protocol::slots::{ShardId, SlotEpoch, Slots};

/// # Invariants
/// Each watched slot is in one entry of `streams` or of `transit`.
#[derive(Debug)]
pub(super) struct Coverage {
    watched: Slots,
    streams: BTreeMap<ShardId, Slots>,
    /// The moves that the stream of their source has passed, and that of their target has not.
    transit: BTreeMap<u64, ShardId>,
    /// For each shard, the last move to it that the watch has passed.
    gained: BTreeMap<ShardId, u64>,
    /// The last move that counts as passed for the shards that are not in `gained`.
    first_move: u64,
}

impl Coverage {
    /// Takes the first epoch of each stream. `None` unless they have each watched slot once.
    pub(super) fn begin<'a>(
        watched: &Slots,
        first: impl Iterator<Item = &'a SlotEpoch> + Clone,
    ) -> Option<Coverage> {
        let streams = first.clone().map(|it| (it.shard, it.slots.within(watched)));
        watched.is_divided_among(first.clone().map(|it| &it.slots)).then(|| Coverage {
            watched: watched.clone(),
            streams: streams.filter(|(_, slots)| !slots.is_empty()).collect(),
            transit: BTreeMap::new(),
            gained: first.clone().map(|it| (it.shard, it.gained)).collect(),
            first_move: first.map(|it| it.gained).max().unwrap_or(0),
        })
    }

    /// Whether the stream of a shard is still needed.
    pub(super) fn needs(&self, shard: ShardId) -> bool {
        self.streams.contains_key(&shard)
    }

    /// Whether one shard reports all watched slots.
    pub(super) fn is_whole(&self, shard: ShardId) -> bool {
        self.streams.get(&shard) == Some(&self.watched)
    }

    /// Takes the next epoch of a stream. Returns false if the stream must wait for another one.
    ///
    /// # Errors
    /// The changes of some slots cannot be found.
    pub(super) fn pass(&mut self, epoch: &SlotEpoch) -> Result<bool, &'static str> {
        let Some(former) = self.streams.get(&epoch.shard) else { return Ok(true) };
        let slots = epoch.slots.within(&self.watched);
        if !slots.without(former).is_empty() {
            epoch.last.ok_or("slots have lost their keys")?;
            if self.transit.remove(&epoch.gained).is_none() {
                return Ok(false);
            }
            self.gained.insert(epoch.shard, epoch.gained);
        } else if slots != *former {
            let (number, target) = epoch
                .last
                .ok_or("the shard was repaired, or the cluster has become a shard of another one")?;
            if self.gained_by(target) >= number {
                return Err("slots have moved while the watch began");
            }
            self.transit.insert(number, target);
            if slots.is_empty() {
                self.streams.remove(&epoch.shard);
                return Ok(true);
            }
        }
        self.streams.insert(epoch.shard, slots);
        Ok(true)
    }

    /// Returns a shard that needs a stream and has none. That begins with its first gain after the
    /// move with this number.
    pub(super) fn next_stream(&mut self) -> Option<(ShardId, u64)> {
        let (&number, &shard) = self.transit.iter().find(|(_, target)| !self.needs(**target))?;
        self.streams.insert(shard, Slots::default());
        // With several slots, another source may still have to report an earlier move to it.
        Some((shard, if self.watched.len() == 1 { number - 1 } else { self.gained_by(shard) }))
    }

    fn gained_by(&self, shard: ShardId) -> u64 {
        self.gained.get(&shard).copied().unwrap_or(self.first_move)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn epoch(shard: ShardId, slots: &str, gained: u64, last: (u64, ShardId)) -> SlotEpoch {
        SlotEpoch { index: 1, shard, slots: slots.parse().unwrap(), gained, last: Some(last) }
    }

    fn two_shards() -> Coverage {
        let first = [epoch(0, "0-9", 0, (1, 1)), epoch(1, "10-16383", 1, (1, 1))];
        Coverage::begin(&Slots::all(), first.iter()).unwrap()
    }

    #[test]
    fn slots_that_arrive_without_a_move_end_the_watch() {
        assert!(two_shards().pass(&SlotEpoch { last: None, ..epoch(0, "0-16383", 1001, (0, 0)) }).is_err());
    }

    #[test]
    fn a_target_waits_until_its_source_has_reported_all_changes() {
        let mut coverage = two_shards();
        let gain = epoch(1, "5-16383", 2, (2, 1));
        assert_eq!(coverage.pass(&gain), Ok(false));
        assert_eq!(coverage.pass(&epoch(0, "0-4", 0, (2, 1))), Ok(true));
        assert_eq!((coverage.next_stream(), coverage.pass(&gain)), (None, Ok(true)));
    }

    #[test]
    fn a_new_stream_includes_a_move_whose_source_lags() {
        let mut coverage = two_shards();
        assert_eq!(coverage.pass(&epoch(1, "20-16383", 1, (3, 2))), Ok(true));
        assert_eq!(coverage.next_stream(), Some((2, 1)));
        let earlier = epoch(2, "0-9", 2, (2, 2));
        assert_eq!(coverage.pass(&earlier), Ok(false));
        assert_eq!(
            coverage.pass(&SlotEpoch { slots: Slots::default(), ..epoch(0, "0", 0, (2, 2)) }),
            Ok(true)
        );
        assert_eq!((coverage.pass(&earlier), coverage.needs(0)), (Ok(true), false));
        assert_eq!(coverage.pass(&epoch(2, "0-19", 3, (3, 2))), Ok(true));
    }

    #[test]
    fn a_move_that_its_target_has_passed_before_the_watch_began_is_an_error() {
        let first = [epoch(0, "0-9", 0, (1, 1)), epoch(1, "10-16383", 2, (3, 2))];
        let mut coverage = Coverage::begin(&Slots::all(), first.iter()).unwrap();
        assert!(coverage.pass(&epoch(0, "0-4", 0, (2, 1))).is_err());
    }
}
