//! Adoption: the first record of a resource, from the volumes that an earlier one has left.
//!
//! The earlier resource may have been deleted at any step. Its claims show which shards had pods,
//! and only the slot map shows which of them belong to the cluster.
//!
//! ```text
//!   claims ──► Adopted ──► in the map ──────────► Joining, or Leaving
//!                 ▲    └─► not in it, no slot ──► Removed
//!   in the map, without claims
//! ```

use crate::step::wait;
use crate::{Claim, Entry, Facts, Map, Phase, Shard, ShardId, Step};

/// Makes the first record.
pub(crate) fn begin(facts: Facts<'_>) -> Option<Step> {
    if !facts.record.shards.is_empty() {
        return None;
    }
    let observed = &facts.observed.shards;
    if let Some((id, _)) = observed.iter().find(|(_, shard)| shard.has_set || !shard.pods.is_empty()) {
        return wait(*id, "pods of an earlier resource exist; delete their StatefulSet to adopt the volumes");
    }
    let entries: Vec<_> =
        observed.iter().filter_map(|(id, shard)| Some((*id, entry_of(facts, shard)?))).collect();
    let adopted = || entries.iter().filter(|(_, entry)| entry.phase == Phase::Adopted);
    // Other shards prove that shard 0 had a group, even if its volumes are gone.
    let has_formed = adopted().any(|(id, entry)| *id != 0 || entry.number.is_some());
    let count = adopted().count() as u32;
    let (reason, message) = match count {
        0 => ("CreateCluster", "creating the cluster".to_owned()),
        _ => ("AdoptVolumes", format!("starting on the existing volumes of {count} shard(s)")),
    };
    facts.change(reason, message, |record| {
        record.shards.extend(entries);
        let first = record.shards.entry(0).or_insert_with(|| without_volumes(facts));
        first.phase = if has_formed { Phase::Serving } else { Phase::Founding };
        record.is_restoring = has_formed && observed.get(&0).is_some_and(|shard| shard.noted_restoring);
        record.next_shard = observed.keys().last().map_or(1, |id| id + 1);
        record.scaled_shards = facts.wish.autoscaling.shards.filter(|_| has_formed).map(|_| count);
    })
}

/// The entry for the claims of a shard; `None` if they are all retired or deleted.
fn entry_of(facts: Facts<'_>, shard: &Shard) -> Option<Entry> {
    shard.claims.values().find(|claim| claim.is_in_use())?;
    // A pod that never had a volume may be one that cannot be scheduled.
    let last = shard.claims.iter().rfind(|(_, claim)| claim.is_in_use() && **claim != Claim::Pending);
    let size = last.map_or(facts.wish.voters, |(node, _)| node + 1);
    let phase = if shard.has_retired_claims() { Phase::Removed } else { Phase::Adopted };
    Some(Entry { phase, size, number: shard.noted_number.clone() })
}

fn without_volumes(facts: Facts<'_>) -> Entry {
    Entry { phase: Phase::Adopted, size: facts.wish.voters, number: None }
}

/// Records a shard of the map that has left no claims. It is then reported as without a majority,
/// and no empty shard gets its name and its clients.
pub(crate) fn record_missing(facts: Facts<'_>) -> Option<Step> {
    let id = *facts.map()?.shards.keys().find(|id| !facts.record.shards.contains_key(id))?;
    facts.change_shard(
        id,
        without_volumes(facts),
        "ShardMissing",
        "it is in the slot map, and has no volumes",
    )
}

/// Keeps an adopted shard if the map has it, and removes it otherwise. The store does not take back
/// a shard that has left, and one that has not joined yet is as good as a new one.
pub(crate) fn sort(facts: Facts<'_>, map: &Map, id: ShardId, entry: &Entry, shard: &Shard) -> Option<Step> {
    let enter = |phase, reason, message: &str| {
        facts.change_shard(id, Entry { phase, ..entry.clone() }, reason, message)
    };
    if let Some(listed) = map.shards.get(&id) {
        let phase = if listed.is_leaving { Phase::Leaving } else { Phase::Joining };
        return enter(phase, "ShardAdopted", "it is in the slot map");
    }
    let is_empty = match &shard.leader {
        Some(leader) => leader.slots.map_or(leader.keys == 0, |slots| slots == 0),
        // The number is noted before a shard joins. Without one, its group may never form.
        None => entry.number.is_none(),
    };
    if !is_empty {
        return wait(id, "it is not in the slot map; waiting for its leader to confirm that it owns no slot");
    }
    enter(Phase::Removed, "ShardRemoved", "it is not in the slot map, and owns no slot")
}
