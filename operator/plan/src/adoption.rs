//! Adoption: the first record of a resource, from the pods and volumes of an earlier one.
//!
//! The earlier resource may have been deleted, or have lost its status, at any step. A shard that
//! is in the services stays there. Of the others, the claims show that they had pods, and only the
//! slot map shows which of them belong to the cluster.
//!
//! ```text
//!   claims ──► Adopted ──► in the map ──────────► Joining, or Leaving
//!                 ▲    └─► not in it, no slot ──► Leaving, or Removed
//!   in the map, without claims
//! ```

use crate::state::NO_RESTORE;
use crate::step::wait;
use crate::{Cause, Claim, Entry, Facts, Map, Phase, Restore, Shard, ShardId, Step};

/// Makes the first record. No object is applied before there is one.
pub(crate) fn begin(facts: Facts<'_>) -> Option<Step> {
    if !facts.record.shards.is_empty() {
        return None;
    }
    let observed = &facts.observed.shards;
    for (id, shard) in observed {
        if !shard.has_set && !shard.pods.is_empty() && shard.pods.values().all(|pod| pod.is_terminating) {
            return wait(*id, "waiting for the pods of an earlier resource to stop");
        }
        if shard.recovery == Restore::Running {
            return wait(*id, "waiting for the Job that recovers it");
        }
    }
    if let Some(cause) = other_volumes(facts) {
        return Some(Step::Hold(cause));
    }
    let (entries, has_formed) = (entries(facts), has_formed(facts));
    let count = entries.iter().filter(|(_, entry)| entry.phase != Phase::Removed).count() as u32;
    let (reason, message) = match count {
        0 => ("CreateCluster", "creating the cluster".to_owned()),
        _ if has_pods(facts) => ("AdoptPods", format!("adopting the pods of {count} shard(s)")),
        _ => ("AdoptVolumes", format!("starting on the existing volumes of {count} shard(s)")),
    };
    facts.change(reason, message, |record| {
        record.shards.extend(entries);
        let first = record.shards.entry(0).or_insert_with(|| without_volumes(facts));
        first.phase = if has_formed { Phase::Serving } else { Phase::Founding };
        let replicas = first.size.saturating_sub(facts.wish.voters);
        record.is_restoring = has_formed && is_restoring(facts);
        record.filled_by = Some(source(facts).filter(|_| has_formed).unwrap_or(NO_RESTORE).to_owned());
        record.next_shard = observed.keys().last().map_or(1, |id| id + 1);
        record.scaled_shards = facts.wish.autoscaling.shards.filter(|_| has_formed).map(|_| count);
        record.scaled_replicas = facts.wish.autoscaling.replicas.filter(|_| has_formed).map(|_| replicas);
    })
}

/// Says so if a new resource asks for a restore, and finds volumes with other data and no pods.
pub(crate) fn other_volumes(facts: Facts<'_>) -> Option<Cause> {
    let wanted = facts.wish.restore.as_deref()?;
    if !has_formed(facts) || has_pods(facts) || is_restoring(facts) || source(facts) == Some(wanted) {
        return None;
    }
    let message = format!(
        "the restore does not start, because kept PVCs have other data. Remove `restore` to start on them, \
         or delete them with their data: {}",
        deletion_command(facts)
    );
    Some(Cause::new("RestoreNotApplied", message))
}

/// The command that deletes all claims in use.
pub(crate) fn deletion_command(facts: Facts<'_>) -> String {
    let mut command = format!("kubectl delete -n {} pvc", facts.wish.namespace);
    for (id, shard) in &facts.observed.shards {
        for (node, _) in shard.claims.iter().filter(|(_, claim)| claim.is_in_use()) {
            command += &format!(" data-{}-s{id}-{node}", facts.wish.name);
        }
    }
    command
}

fn has_pods(facts: Facts<'_>) -> bool {
    facts.observed.shards.values().any(|shard| shard.pods.values().any(|pod| !pod.is_terminating))
}

/// Other shards prove that shard 0 had a group, even if its volumes are gone.
fn has_formed(facts: Facts<'_>) -> bool {
    entries(facts).iter().any(|(id, entry)| match entry.phase {
        Phase::Adopted => *id != 0 || entry.number.is_some(),
        phase => phase == Phase::Serving,
    })
}

fn is_restoring(facts: Facts<'_>) -> bool {
    facts.observed.shards.get(&0).is_some_and(|shard| shard.noted_restoring)
}

fn source(facts: Facts<'_>) -> Option<&str> {
    facts.observed.shards.get(&0)?.noted_source.as_deref()
}

fn entries(facts: Facts<'_>) -> Vec<(ShardId, Entry)> {
    facts.observed.shards.iter().filter_map(|(id, shard)| Some((*id, entry_of(facts, shard)?))).collect()
}

/// The entry for the objects of a shard; `None` if they are all retired or deleted.
fn entry_of(facts: Facts<'_>, shard: &Shard) -> Option<Entry> {
    let last_pod = shard.pods.iter().rfind(|(_, pod)| !pod.is_terminating).map(|(node, _)| node + 1);
    if !shard.has_objects_in_use() && last_pod.is_none() {
        return None;
    }
    // A claim that never had a volume may be that of a pod that cannot be scheduled.
    let last_claim = shard.claims.iter().rfind(|(_, claim)| claim.is_in_use() && **claim != Claim::Pending);
    let set_size = Some(shard.set_size).filter(|size| *size > 0);
    let size = last_claim.map(|(node, _)| node + 1).max(set_size.or(last_pod)).unwrap_or(facts.wish.voters);
    let phase = match (shard.has_retired_claims(), shard.is_in_service) {
        (true, _) => Phase::Removed,
        (false, true) => Phase::Serving,
        (false, false) => Phase::Adopted,
    };
    Some(Entry { phase, size, number: shard.noted_number.clone(), repair: None })
}

fn without_volumes(facts: Facts<'_>) -> Entry {
    Entry { phase: Phase::Adopted, size: facts.wish.voters, number: None, repair: None }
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
        None => entry.number.is_none() && shard.blindness.is_none(),
    };
    if !is_empty {
        return wait(id, "it is not in the slot map; waiting for its leader to confirm that it owns no slot");
    }
    // Clients may still use a shard that was in the store.
    if shard.leader.as_ref().is_some_and(|leader| leader.slots.is_some()) {
        return enter(Phase::Leaving, "ShardLeaving", "it is not in the slot map, and owns no slot");
    }
    enter(Phase::Removed, "ShardRemoved", "it is not in the slot map, and owns no slot")
}
