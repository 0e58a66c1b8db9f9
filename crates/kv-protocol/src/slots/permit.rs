//! `Permit`: the slots that one node may serve, by the newest map that it has heard of.
//!
//! The log of a shard cannot know that the shard was given up while it was stopped, or that the log
//! itself has gone back. So each node asks other shards all the time, and serves for
//! [`PERMIT_TIME`] from the beginning of such a round. A round without any answer counts, too: a
//! shard must outlive all others.

use std::time::Duration;

use super::{Map, Ownership, Phase, Rank, ShardId, Slots};

/// A repair waits longer than this before a slot gets a new owner.
pub const PERMIT_TIME: Duration = Duration::from_secs(4);

#[derive(Debug)]
pub struct Permit {
    /// The rank of the slot map from which this permit was made.
    pub rank: Rank,
    /// The map says nothing about a shard that has gained slots after this move.
    finished: u64,
    incarnation: u64,
    slots: Slots,
}

impl Permit {
    /// Allows no slot.
    pub fn none() -> Permit {
        Permit { rank: Rank::MAX, finished: u64::MAX, incarnation: 0, slots: Slots::default() }
    }

    pub fn new(map: &Map, shard: ShardId) -> Permit {
        let none = Permit { rank: map.rank(), ..Permit::none() };
        match map.shards.get(&shard) {
            _ if map.has_dropped(shard) => none,
            Some(it) => Permit {
                finished: map.finished,
                incarnation: it.incarnation,
                slots: it.slots.clone(),
                ..none
            },
            None => Permit { slots: Slots::all(), ..none },
        }
    }

    /// Leaves out the slots that another shard owns by a move which the map does not show yet.
    pub fn yielding_to(self, other: &Ownership) -> Permit {
        match other.moving(Phase::Owned).filter(|it| it.number > self.finished) {
            Some(decided) => Permit { slots: self.slots.without(&decided.slots), ..self },
            None => self,
        }
    }

    pub fn allows(&self, own: &Ownership, slot: u16) -> bool {
        own.gained > self.finished
            || (self.slots.contains(slot) && [0, own.incarnation].contains(&self.incarnation))
    }

    /// Returns a slot of `own` that is not allowed, if there is one.
    pub fn objection(&self, own: &Ownership) -> Option<u16> {
        let suspects = [own.slots.without(&self.slots).first(), own.slots.first()];
        suspects.into_iter().flatten().find(|slot| !self.allows(own, *slot))
    }
}
