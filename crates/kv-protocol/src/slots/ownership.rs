//! `Ownership`: the slots of one shard, and its part in a move. Each [`Step`] is an entry of its
//! log.
//!
//! ```text
//!   source                                       target
//!   Offer   ─► Exporting                         Begin ─► Importing
//!                          keys, their changes ─► Part ...
//!   Freeze  ─► Frozen      the last changes    ─► Part
//!                                                Own   ─► Owned     whichever is first in the
//!                                                Abort ─► Aborted   log of the target decides
//!   End(decision) ─► Released or Thawed
//! ```
//!
//! The source learns the decision only from the target's log, never from a timer. So no slot is
//! served by two shards. Every step may be repeated or come late: it names its move, and a shard
//! refuses the steps of earlier ones. `Own` needs `Freeze`, so until then the source can `Withdraw`
//! without its target.

use serde::{Deserialize, Serialize};

use super::{ShardId, Slots, is_default};
use crate::command::program::DATABASES;

/// A number of keys for each database.
type Keys = [u64; DATABASES as usize];

/// Slots on their way from one shard to another. The numbers of moves rise, and only one move is
/// undecided at a time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    pub number: u64,
    pub from: ShardId,
    pub to: ShardId,
    pub slots: Slots,
}

/// See the module's documentation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    Exporting,
    Frozen,
    Released,
    Thawed,
    Importing,
    Owned,
    Aborted,
}

/// What the log of a target says about a move, for ever.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Decision {
    /// The target serves the slots. The field counts the keys that it has received.
    Owned(Keys),
    Aborted,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    Offer(Move),
    Begin(Move),
    /// Comes with the effects that make keys. `checksum` is that of all parts up to this one.
    Part {
        number: u64,
        part: u64,
        checksum: u32,
    },
    Freeze {
        number: u64,
    },
    /// `time` is that of the source's log. No key that has expired there may exist again.
    Own {
        number: u64,
        parts: u64,
        checksum: u32,
        time: u64,
    },
    Abort(Move),
    /// Comes before the `End` of a move whose target owns the slots: see [`Ownership::handover`].
    Handover {
        number: u64,
        time: u64,
    },
    End(Move, Decision),
    Withdraw(Move),
    /// Comes with the effects that remove foreign keys. After the last one there is none.
    Clean {
        number: u64,
        is_last: bool,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ownership {
    /// Random, and equal in all shards of one cluster.
    pub cluster: u64,
    pub shard: ShardId,
    /// Frozen ones are among them.
    pub slots: Slots,
    /// The last move in which it had a part.
    pub last: Option<(Move, Phase)>,
    /// The last move that has brought it slots.
    pub gained: u64,
    /// Set while it may hold keys of slots that it does not own: about how many. Nobody sees them.
    pub foreign: Option<Keys>,
    /// What the last import has received.
    pub parts: u64,
    pub checksum: u32,
    pub imported: Keys,
    /// About the memory of the imported keys while they are foreign. It does not count against the
    /// writes of clients. Without `max_memory` it is 0.
    #[serde(default, skip_serializing_if = "is_default")]
    pub imported_bytes: u64,
    /// The time of the target's log at the `Own` of the last move; 0 if it is not known. The source
    /// reports the keys that expire until then, and the target the others.
    #[serde(default, skip_serializing_if = "is_default")]
    pub handover: u64,
    /// The revision of shard 0 from which it has copied the shared keys.
    pub copied: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub standing: Standing,
    /// 0 at first, and random after each recovery or replacement.
    #[serde(default, skip_serializing_if = "is_default")]
    pub incarnation: u64,
    /// For readers of changes: the last entry that has changed `slots`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub changed_at: u64,
    /// For readers of changes: the latest moves that have brought it slots while it had none, each
    /// with its entry.
    #[serde(default, skip_serializing_if = "is_default")]
    pub beginnings: Vec<(u64, u64)>,
}

impl Ownership {
    /// Whether commands for a slot are executed here.
    pub fn serves(&self, slot: u16) -> bool {
        self.is_active()
            && self.slots.contains(slot)
            && self.moving(Phase::Frozen).is_none_or(|it| !it.slots.contains(slot))
    }

    /// All such slots.
    pub fn served(&self) -> Slots {
        match self.moving(Phase::Frozen) {
            _ if !self.is_active() => Slots::default(),
            Some(frozen) => self.slots.without(&frozen.slots),
            None => self.slots.clone(),
        }
    }

    /// Whether some keys may be of slots that it does not serve.
    pub fn hides_keys(&self) -> bool {
        self.foreign.is_some() || self.moving(Phase::Frozen).is_some() || !self.is_active()
    }

    /// The shard's last move, if that is in `phase`.
    pub fn moving(&self, phase: Phase) -> Option<&Move> {
        self.last.as_ref().filter(|(_, own)| *own == phase).map(|(last, _)| last)
    }

    /// The number of its last move; 0 before the first.
    pub fn number(&self) -> u64 {
        self.last.as_ref().map_or(0, |(last, _)| last.number)
    }

    /// Whether its last move is not over for it.
    pub fn is_moving(&self) -> bool {
        matches!(self.last, Some((_, Phase::Exporting | Phase::Frozen | Phase::Importing)))
    }

    /// Whether steps of a move that are on their way could still make it the owner.
    pub(super) fn may_yet_own(&self, open: &Move) -> bool {
        let may_begin = self.number() < open.number && !self.is_moving();
        self.is_active() && (may_begin || self.moving(Phase::Importing) == Some(open))
    }

    /// What it has decided as the target of its last move.
    pub fn decision(&self) -> Option<Decision> {
        match self.last {
            Some((_, Phase::Owned)) => Some(Decision::Owned(self.imported)),
            Some((_, Phase::Aborted)) => Some(Decision::Aborted),
            _ => None,
        }
    }

    /// Returns the record after a step. A repeated step leaves it as it is.
    ///
    /// # Errors
    /// The step is late or out of order.
    pub fn after(&self, step: &Step) -> Result<Ownership, String> {
        let number = step.number();
        let mut next = self.clone();
        // The phase of the step's move; `None` if it is a later one.
        let phase = self.last.as_ref().filter(|(last, _)| last.number == number).map(|(_, phase)| *phase);
        let refusal = |why: &str| Err(format!("shard {} refuses a step of move {number}: {why}", self.shard));
        if !self.is_active() {
            return refusal("it waits for a repair, or is fenced");
        }
        if number < self.number() {
            return refusal("a later move has begun");
        }
        if phase.is_none() && self.is_moving() {
            return refusal("an earlier move has not ended");
        }
        if phase.is_none() {
            next.handover = 0;
        }
        let present = || self.last.clone().expect("it has a phase").0;
        match (step, phase) {
            (Step::Offer(new), None)
                if new.from == self.shard && new.slots.without(&self.slots).is_empty() =>
            {
                next.last = Some((new.clone(), Phase::Exporting));
            }
            (Step::Begin(_), None) if self.foreign.is_some() => return refusal("it has foreign keys"),
            (Step::Begin(new), None) if new.to == self.shard && new.slots.within(&self.slots).is_empty() => {
                next.parts = 0;
                next.checksum = 0;
                next.imported = Keys::default();
                next.last = Some((new.clone(), Phase::Importing));
                next.foreign = Some(Keys::default());
            }
            (Step::Part { part, checksum, .. }, Some(Phase::Importing)) if *part == self.parts + 1 => {
                next.parts = *part;
                next.checksum = *checksum;
            }
            (Step::Part { part, checksum, .. }, Some(Phase::Importing))
                if *part < self.parts || (*part, *checksum) == (self.parts, self.checksum) => {}
            (Step::Freeze { .. }, Some(Phase::Exporting)) => next.last = Some((present(), Phase::Frozen)),
            (Step::Own { parts, checksum, .. }, Some(Phase::Importing)) => {
                if (*parts, *checksum) != (self.parts, self.checksum) {
                    return refusal("it has not got what was sent");
                }
                next.slots = self.slots.with(&present().slots);
                next.gained = number;
                next.imported = self.foreign.unwrap_or_default();
                next.foreign = None;
                next.last = Some((present(), Phase::Owned));
            }
            (Step::Abort(new), None | Some(Phase::Importing)) if new.to == self.shard => {
                next.last = Some((new.clone(), Phase::Aborted));
            }
            (Step::Handover { time, .. }, Some(Phase::Frozen | Phase::Released)) => next.handover = *time,
            (Step::End(_, Decision::Owned(keys)), Some(Phase::Frozen)) => {
                next.slots = self.slots.without(&present().slots);
                next.foreign = Some(*keys);
                next.last = Some((present(), Phase::Released));
            }
            (Step::End(new, Decision::Aborted), None | Some(Phase::Exporting | Phase::Frozen))
            | (Step::Withdraw(new), None | Some(Phase::Exporting)) => {
                next.last = Some((new.clone(), Phase::Thawed));
            }
            (Step::Clean { is_last, .. }, Some(Phase::Released | Phase::Aborted)) => {
                next.foreign = self.foreign.filter(|_| !is_last);
            }
            (Step::Offer(_), Some(Phase::Exporting))
            | (Step::Begin(_), Some(Phase::Importing))
            | (Step::Freeze { .. }, Some(Phase::Frozen))
            | (Step::Own { .. } | Step::Abort(_), Some(Phase::Owned))
            | (Step::Abort(_), Some(Phase::Aborted))
            | (Step::End(_, Decision::Owned(_)), Some(Phase::Released))
            | (Step::End(_, Decision::Aborted) | Step::Withdraw(_), Some(Phase::Thawed)) => {}
            (_, Some(Phase::Aborted | Phase::Thawed)) => return refusal("the move is aborted"),
            _ => return refusal("it is out of order"),
        }
        if next.foreign.is_none() {
            next.imported_bytes = 0;
        }
        Ok(next)
    }
}

impl Step {
    /// The number of the move to which the step belongs.
    pub(crate) fn number(&self) -> u64 {
        match self {
            Step::Offer(it) | Step::Begin(it) | Step::Abort(it) | Step::End(it, _) | Step::Withdraw(it) => {
                it.number
            }
            Step::Part { number, .. }
            | Step::Freeze { number }
            | Step::Own { number, .. }
            | Step::Handover { number, .. }
            | Step::Clean { number, .. } => *number,
        }
    }
}

/// Only an active shard serves slots and takes steps of moves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standing {
    #[default]
    Active,
    /// The shard's log may have lost moves.
    Recovered,
    /// It is empty, and is to take the slots of a lost shard with its id.
    Replacement,
    /// The shard's slots belong to others. It keeps its keys for `kvserver backup`.
    Fenced,
}
