//! The corrections with which the [audit](super::audit) changes the [`Ownership`] of a shard, and
//! its [`Standing`]: whether that record can be trusted.
//!
//! ```text
//!   Active ── kvserver recover, Suspend ──► Recovered ──┐
//!   an empty cluster ── shard replace ──► Replacement ──┴─ Align ──► Active
//!   any ── Fence ──► Fenced ── Suspend ──► Recovered
//! ```

use serde::{Deserialize, Serialize};

use super::ownership::Standing;
use super::{FIRST_SHARD, Move, Ownership, Phase, Slots};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Correction {
    /// Begins a new incarnation.
    Suspend {
        incarnation: u64,
    },
    Fence,
    /// Ends any move, and drops all slots but these. It counts as the move with this number.
    Align {
        number: u64,
        slots: Slots,
    },
    /// Adds slots without keys, after `Align` and the removal of the foreign keys.
    Take {
        number: u64,
        slots: Slots,
    },
}

impl Ownership {
    pub fn is_active(&self) -> bool {
        self.standing == Standing::Active
    }

    /// Whether it waits for the audit to make it active.
    pub fn is_suspended(&self) -> bool {
        matches!(self.standing, Standing::Recovered | Standing::Replacement)
    }

    /// Whether it has the original of the map. Its leader is the auditor.
    pub fn keeps_map(&self) -> bool {
        self.shard == FIRST_SHARD && self.standing != Standing::Fenced
    }

    /// Returns the record of a new incarnation whose log has reached `revision`.
    pub fn suspended(&self, incarnation: u64, revision: u64) -> Ownership {
        let has_original = self.shard == FIRST_SHARD && self.is_active();
        Ownership {
            standing: if self.is_suspended() { self.standing } else { Standing::Recovered },
            incarnation,
            // The original of the shared keys becomes one of their copies.
            copied: if has_original { revision } else { self.copied },
            ..self.clone()
        }
    }

    /// Returns the record after a correction at `revision`. A repeated one leaves it as it is.
    ///
    /// # Errors
    /// The correction is late or out of order.
    pub fn corrected(&self, correction: &Correction, revision: u64) -> Result<Ownership, String> {
        let refusal = |why: &str| Err(format!("shard {} refuses a correction: {why}", self.shard));
        let is_aligned = |number: u64| self.is_active() && self.number() == number;
        let mut next = self.clone();
        match correction {
            Correction::Suspend { incarnation } => next = self.suspended(*incarnation, revision),
            Correction::Fence => next.standing = Standing::Fenced,
            _ if self.standing == Standing::Fenced => return refusal("it is fenced"),
            Correction::Align { number, .. } if is_aligned(*number) => {}
            Correction::Align { number, slots } if *number >= self.number() => {
                let ended =
                    Move { number: *number, from: self.shard, to: self.shard, slots: Slots::default() };
                next.last = Some((ended, Phase::Aborted));
                next.gained = *number;
                next.handover = 0;
                next.standing = Standing::Active;
                next.slots = self.slots.within(slots);
                if next.slots != self.slots {
                    next.foreign.get_or_insert_default();
                }
            }
            Correction::Take { number, slots } if is_aligned(*number) && self.foreign.is_none() => {
                next.slots = self.slots.with(slots);
            }
            Correction::Align { .. } | Correction::Take { .. } => return refusal("it is out of order"),
        }
        Ok(next)
    }
}
