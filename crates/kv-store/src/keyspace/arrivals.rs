//! `Arrivals`: the last moves that have brought slots to this shard. A key of such a slot may have
//! changed in another shard, so a `WATCH` from before the move cannot be judged.

use std::collections::VecDeque;

use fiber_runtime::sync::Spin;
use kv_protocol::slots::{Ownership, Phase, Slots};

/// Moves that are remembered. The oldest one stands for all before it.
const MAX_ARRIVALS: usize = 64;

/// It is no part of the state.
#[derive(Debug, Default)]
pub(crate) struct Arrivals {
    /// Oldest first.
    moves: Spin<VecDeque<(Arrival, Slots)>>,
    /// The last move during whose import the time of the log was set back. Some of its keys may
    /// have expired too early.
    pub(crate) set_back_in: Spin<Option<u64>>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Arrival {
    /// See [`Ownership::gained`].
    pub(super) gained: u64,
    /// No later entry has imported one of its keys.
    pub(super) index: u64,
}

impl Arrivals {
    /// Notes the ownership after entry `index`.
    pub(crate) fn note(&self, index: u64, own: &Ownership) {
        self.moves.lock(|all| {
            if all.back().is_some_and(|(last, _)| last.gained == own.gained) {
                return;
            }
            all.push_back((Arrival { gained: own.gained, index }, gained_slots(own)));
            if all.len() > MAX_ARRIVALS {
                all.pop_front();
            }
            all[0].1 = Slots::all();
        });
    }

    /// Returns the last move that may have brought `slot`, and the moves after it, newest first.
    /// `own` may be ahead of the applied entries.
    pub(super) fn since_slot(&self, slot: u16, own: &Ownership) -> Vec<Arrival> {
        self.moves.lock(|all| {
            let is_pending = all.back().is_none_or(|(last, _)| last.gained < own.gained);
            let pending =
                is_pending.then(|| (Arrival { gained: own.gained, index: u64::MAX }, gained_slots(own)));
            let mut found = Vec::new();
            for (arrival, slots) in pending.iter().chain(all.iter().rev()) {
                found.push(*arrival);
                if slots.contains(slot) {
                    break;
                }
            }
            found
        })
    }
}

/// The slots that the move [`Ownership::gained`] may have brought.
fn gained_slots(own: &Ownership) -> Slots {
    own.moving(Phase::Owned).map_or_else(Slots::all, |last| last.slots.clone())
}
