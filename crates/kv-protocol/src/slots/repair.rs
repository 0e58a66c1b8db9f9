//! What the [`Map`] records about disasters: which incarnation of a shard counts, which shards are
//! given up or wait for a repair, and which slots have lost their keys.

use serde::{Deserialize, Serialize};

use super::map::{Loss, Repair};
use super::{Breach, BreachKind, FIRST_SHARD, Map, Move, Ownership, Shard, ShardId, Slots, Standing};

/// Losses that the map remembers. The oldest one is dropped.
const MAX_LOSSES: usize = 32;

/// Orders maps by their age. Versions alone do not: they go back with the log of shard 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Rank(ShardId, u64, u64);

impl Rank {
    pub(super) const MAX: Rank = Rank(ShardId::MAX, u64::MAX, u64::MAX);
}

impl Shard {
    /// The slots that its own log must have.
    pub fn held(&self) -> Slots {
        self.slots.without(&self.lost)
    }

    /// Whether it can take part in a new move.
    pub(super) fn can_move(&self) -> bool {
        !self.is_given_up && self.repair.is_none() && self.withdrawn.is_none()
    }

    /// Has the next repair give it these slots, empty.
    pub(super) fn open_empty(&mut self, slots: &Slots) {
        let earlier = self.repair.take().unwrap_or_default().empty;
        self.repair = Some(Repair { number: 0, empty: earlier.with(slots) });
        self.slots = self.slots.with(slots);
        self.lost = self.lost.without(slots);
    }
}

impl Map {
    pub fn rank(&self) -> Rank {
        Rank(self.last_id, self.finished, self.version)
    }

    /// Whether a shard has left or was given up. That is final.
    pub fn has_dropped(&self, id: ShardId) -> bool {
        self.shards.get(&id).map_or((1..=self.last_id).contains(&id), |shard| shard.is_given_up)
    }

    /// Whether `own` is of the incarnation that counts for its shard, as far as this map can know.
    pub fn recognises(&self, own: &Ownership) -> bool {
        let named = self.shards.get(&own.shard).map_or(0, |shard| shard.incarnation);
        match own.standing {
            _ if self.has_dropped(own.shard) => false,
            Standing::Active => [0, own.incarnation].contains(&named) || own.gained > self.finished,
            Standing::Recovered | Standing::Replacement => named == own.incarnation,
            Standing::Fenced => false,
        }
    }

    /// Whether `own` is fenced, or has to be. A shard that has left in order claims nothing.
    pub fn disowns(&self, own: &Ownership) -> bool {
        if self.has_dropped(own.shard) {
            !own.slots.is_empty() || own.is_moving() || !own.is_active()
        } else {
            !own.is_suspended() && !self.recognises(own)
        }
    }

    /// Fences a shard. The next repair gives its slots, empty, to the others.
    pub fn give_up(&mut self, id: ShardId) -> Result<(), String> {
        if id == FIRST_SHARD {
            return Err("shard 0 cannot be removed: if it is lost, use kvctl shard replace".to_owned());
        }
        self.remove(id)?;
        self.shards.entry(id).and_modify(|shard| shard.is_given_up = true);
        Ok(())
    }

    /// Has those of `slots` that are lost serve again, empty.
    pub fn reopen(&mut self, slots: &Slots) {
        let mut losses = Vec::new();
        for (id, shard) in &mut self.shards {
            let lost = shard.lost.within(slots);
            if !lost.is_empty() {
                shard.open_empty(&lost);
                losses.push((*id, lost));
            }
        }
        losses.into_iter().for_each(|(id, lost)| self.note_loss(id, lost));
    }

    pub(super) fn note_loss(&mut self, shard: ShardId, slots: Slots) {
        if !slots.is_empty() {
            remember(&mut self.losses, Loss { shard, slots });
        }
    }

    pub(super) fn note_rollback(&mut self, open: &Move) {
        remember(&mut self.rollbacks, Loss { shard: open.to, slots: open.slots.clone() });
    }

    /// Ends a repair that has led to `own`, unless a later one has begun.
    pub fn finish_repair(&mut self, repair: &Repair, own: &Ownership) {
        if let Some(shard) = self.shards.get_mut(&own.shard).filter(|it| it.repair.as_ref() == Some(repair)) {
            shard.repair = None;
            shard.lost = shard.slots.without(&own.slots);
        }
    }

    /// The breaches that the map alone shows.
    pub fn breaches(&self) -> impl Iterator<Item = Breach> {
        self.shards.iter().filter_map(|(id, shard)| {
            let (kind, slots) = match &shard.repair {
                _ if shard.is_given_up => (BreachKind::Repairing, &shard.slots),
                Some(repair) => (BreachKind::Repairing, &repair.empty),
                None if shard.lost.is_empty() => return None,
                None => (BreachKind::Lost, &shard.lost),
            };
            Some(Breach::new(kind, *id, slots.clone()))
        })
    }
}

fn remember(losses: &mut Vec<Loss>, loss: Loss) {
    losses.push(loss);
    losses.drain(..losses.len().saturating_sub(MAX_LOSSES));
}
